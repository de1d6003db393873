import Core
import Disk
import EventLog
import LogReplication
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// The harm that a disk does to a file or a directory.
enum Harm: CaseIterable {
  case flip, truncate, delete, age

  /// - Parameter older: the disk at an earlier time.
  func apply(to path: FilePath, on files: SimulatedFileSystem, older: SimulatedFileSystem) throws {
    if try files.status(of: path).kind == .directory {
      for entry in try files.list(path) { try apply(to: path / entry.name, on: files, older: older) }
      if try files.list(path).isEmpty { try files.removeDirectory(path) }
      return
    }
    var bytes = Array(try files.contents(of: path, bytesMaximum: 1 << 20))
    // The rest of a segment is preallocated.
    let middle = (bytes.lastIndex { $0 != 0 } ?? 0) / 2
    switch self {
    case .flip: if !bytes.isEmpty { bytes[middle] ^= 4 }
    case .truncate: bytes.removeLast(bytes.count - middle)
    case .age where try older.exists(path): bytes = Array(try older.contents(of: path, bytesMaximum: 1 << 20))
    case .age, .delete: return try files.removeDurably(path)
    }
    try files.replace(atomically: path, with: ByteBuffer(bytes))
  }
}

@Suite struct HealingTests {
  private let events: PartitionID
  private let other: PartitionID
  private let directory = TestCluster.path / "events-0"

  init() throws {
    events = PartitionID(try TopicName("events"), 0)
    other = PartitionID(try TopicName("other"), 0)
  }

  /// Eight of these records fill a segment.
  private func fill(_ partition: Partition, _ numbers: Range<Int>) async throws {
    for number in numbers {
      try await partition.append(record("<\(number)>" + String(repeating: ".", count: 400), key: "\(number)"))
    }
  }

  private func create(on cluster: TestCluster, records: Int) async throws -> Partition {
    var settings = TopicSettings()
    settings.segmentBytes = TopicSettings.segmentBytesMinimum
    let partition = try await cluster[0].log.createTopic(events.topic, settings).partitions[0]
    try await fill(partition, 0..<records)
    return partition
  }

  /// Changes one bit of a record in place.
  private func damage(_ number: Int, on files: SimulatedFileSystem) throws {
    let path = directory / SegmentFileName.name(Int64(number / 8 * 8), .log)
    let found = Array(try files.contents(of: path, bytesMaximum: 1 << 20)).firstRange(
      of: Array("<\(number)>".utf8))
    let file = try files.open(path, .write)
    try file.write(ByteBuffer("="), at: try #require(found).lowerBound)
    try file.sync()
  }

  /// Reads all partitions as clients do, who wait for healing.
  private func contents(of log: EventLog) async throws -> [String] {
    try await waitUntil { (try? await log.passBarrier()) != nil }
    var found: [String] = []
    for partition in log.partitions {
      let extent = partition.extent()
      found.append(
        "\(partition.id) \(extent) \(partition.abortedTransactions(in: extent.first..<extent.end))")
      var reader = try partition.subscription(from: extent.first)
      while let batch = try await reader.nextIfAny() {
        found.append("\(batch.header.baseOffset): \(CRC32C.checksum(of: batch.bytes.readable))")
      }
    }
    return found
  }

  private func expectHealed(_ cluster: TestCluster, _ expected: [String], _ note: String = "") async throws {
    try await cluster.settle()
    for index in 0..<3 {
      #expect(try await contents(of: cluster[index].log) == expected, "\(note) on node \(index)")
      try await waitUntil { cluster[index].log.partitions.allSatisfy { $0.damage == nil } }
    }
  }

  @Test(arguments: Harm.allCases, [true, false])
  func aNodeWithAnyDamagedFileLeadsAndNothingIsLost(harm: Harm, isClean: Bool) async throws {
    try await TestCluster.with(3) { cluster in
      _ = try await create(on: cluster, records: 3)
      try await cluster[0].log.deleteRecords(in: events, before: 1)
      try await cluster.stopAll(isClean: true)
      let older = cluster.disks[1].afterCrash(.everything)
      try await cluster.settle()
      let log = cluster[try await cluster.leader()].log
      let partition = try log.partition(events)
      for batch in [
        try RecordBatch(transactional: [record("aborted")], producerID: 7, producerEpoch: 0, timestamp: 1),
        try RecordBatch(ending: .abort, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 1),
      ] { try await partition.append(partition.admit(batch)) }
      try await fill(partition, 3..<22)
      try await log.deleteRecords(in: events, before: 2)
      var settings = TopicSettings()
      settings.partitions = 2
      let partitions = try await [partition] + log.createTopic(other.topic, settings).partitions
      try await waitUntil {
        for _ in 0..<3 { try await log.appendInOneRound("x", to: partitions) }
        return try cluster.disks[1].list(TestCluster.path).contains { $0.name.hasSuffix(".wal") }
      }
      let expected = try await contents(of: log)
      try await cluster.stopAll(isClean: isClean)

      let disks = cluster.disks
      let value = cluster.store.value.withLock { $0 }
      let folders = [TestCluster.path, directory, TestCluster.path / "__varve-0"]
      let paths = try folders.flatMap { folder in try disks[1].list(folder).map { folder / $0.name } }
      #expect(paths.count > 20)
      for path in paths {
        cluster.disks = disks.map { $0.afterCrash(.everything) }
        cluster.store.value.withLock { $0 = value }
        try cluster.disks[1].bringBackDeletedFiles()
        try harm.apply(to: path, on: cluster.disks[1], older: older)
        // A node that has lost a whole write-ahead file leaves the in-sync set, so another node has to lead.
        let copy = cluster.disks[1].afterCrash(.everything)
        let leaves =
          path.name.hasSuffix(".wal") && harm != .flip
          && (try? LogDirectory(path: TestCluster.path, files: copy)) == nil
        let favourite = leaves ? 0 : 1
        cluster.favour(favourite)
        cluster.removesSilentMembers = leaves
        do { try await expectHealed(cluster, expected, path.string) } catch {
          Issue.record(error, "\(path): \(cluster.obstacles)")
        }
        #expect(cluster.store.value.withLock { $0.leader.node } == cluster.roster.nodes[favourite].id)
        try await cluster.stopAll(isClean: true)
      }
    }
  }

  /// All these files have valid checksums.
  @Test(arguments: [
    "0.log", "8.log", "16.log", "log-start", "snapshot", "no manifest", "old epochs", "not compacted",
  ])
  func aFileThatIsValidButWrongChangesNothing(fault: String) async throws {
    try await TestCluster.with(3) { cluster in
      _ = try await create(on: cluster, records: 12)
      try await cluster.stopAll(isClean: true)
      let older = cluster.disks[1].afterCrash(.everything)
      try await cluster.settle()
      let log = cluster[try await cluster.leader()].log
      try await fill(log.partition(events), 2..<10)
      let foreign = try await log.createTopic(other.topic, log.topic(events.topic).settings).partitions[0]
      try await foreign.append(
        foreign.admit(
          RecordBatch(
            transactional: [record(String(repeating: ".", count: 400))], producerID: 7, producerEpoch: 0,
            timestamp: 1)))
      try await fill(foreign, 100..<119)
      try await log.deleteRecords(in: other, before: 5)
      if fault == "not compacted" {
        try await log.alterTopic(events.topic) { $0.cleanup = .compact }
        try await cluster.waitUntilEqual()
        for index in 0..<3 { try await cluster[index].log.compact(events.topic) }
      }
      let expected = try await contents(of: log)
      try await cluster.waitUntilEqual()
      try await cluster.stopAll(isClean: true)

      let files = cluster.disks[1]
      let first = directory / SegmentFileName.name(0, .log)
      let outdated = [
        "old epochs": [TestCluster.path / "replica", TestCluster.path / "leader-epochs"],
        "not compacted": [first],
      ]
      for path in outdated[fault] ?? [] { try Harm.age.apply(to: path, on: files, older: older) }
      for path in fault == "no manifest" ? [first, directory / "manifest"] : [] { try files.remove(path) }
      for entry in try files.list(foreign.directory.path) where entry.name.hasSuffix(fault) {
        try files.replace(
          atomically: directory / entry.name,
          with: files.contents(of: foreign.directory.path / entry.name, bytesMaximum: 1 << 20))
      }
      cluster.favour(fault == "old epochs" ? 0 : 1)
      try await expectHealed(cluster, expected)
      #expect(try cluster[1].log.partition(events).producers.isEmpty)
    }
  }

  @Test func aNodeWithoutTheRecordsOfAStoppedPartitionStaysOutsideTheSet() async throws {
    try await TestCluster.with(3) { cluster in
      _ = try await create(on: cluster, records: 6)
      try await cluster.stopAll(isClean: false)
      for files in cluster.disks { try damage(2, on: files) }
      try await cluster.settle()
      let leader = try await cluster.leader()
      let new = (leader + 1) % 3
      try await cluster.kill(new)
      try await cluster.waitUntilInSync(2)
      cluster.disks[new] = SimulatedFileSystem()
      try await cluster.start(new)
      // Each round lasts until the nodes have read etcd again, so together they outlast the delay of a join.
      for number in 0..<4 {
        let end = try await cluster[leader].log.topic(other.topic, creating: TopicSettings()).partitions[0]
          .append(record("\(number)")).next
        try await waitUntil { (try? cluster[new].log.partition(other))?.extent().end == end }
        let reads = cluster.store.reads.withLock { $0 }
        try await waitUntil { cluster.store.reads.withLock { $0 } > reads + 3 }
      }
      #expect(cluster.store.value.withLock { $0.inSync.count } == 2)
    }
  }

  /// Nil stands for nodes that keep running.
  @Test(arguments: [true, false, nil]) func damageOnAllNodesHealsIfEachBatchHasOneGoodCopy(isClean: Bool?)
    async throws
  {
    try await TestCluster.with(3) { cluster in
      _ = try await create(on: cluster, records: 23)
      let expected = try await contents(of: cluster[0].log)
      if let isClean { try await cluster.stopAll(isClean: isClean) }
      for (files, numbers) in zip(cluster.disks, [[1, 3, 17, 19], [1, 5, 17, 21], [3, 5, 19, 21]]) {
        for number in numbers { try damage(number, on: files) }
      }
      try await waitUntil {
        try await cluster.settle()
        return (0..<3).allSatisfy { cluster[$0].log.standing == .confirmed }
      }
      try await expectHealed(cluster, expected)
    }
  }

  /// Writes rounds to four partitions, until the write-ahead file of each node has all rounds of one attempt.
  ///
  /// - Returns: the texts of these rounds.
  private func fillWriteAheadFiles(of cluster: TestCluster) async throws -> [String] {
    var settings = TopicSettings()
    settings.partitions = 4
    let partitions = try await cluster[0].log.createTopic(events.topic, settings).partitions
    var texts: [String] = []
    var attempt = 0
    try await waitUntil {
      attempt += 1
      texts = (0..<5).map { "<\(attempt).\($0)>" }
      for text in texts { try await cluster[0].log.appendInOneRound(text, to: partitions) }
      return try cluster.disks.allSatisfy { files in
        try texts.allSatisfy { try writeAheadEntries(with: $0, on: files).count == partitions.count }
      }
    }
    return texts
  }

  private func writeAheadEntries(with text: String, on files: SimulatedFileSystem) throws -> [(FilePath, Int)]
  {
    let paths = try files.list(TestCluster.path).map { TestCluster.path / $0.name }
    return try paths.filter { $0.name.hasSuffix(".wal") }.flatMap { path in
      let bytes = Array(try files.contents(of: path, bytesMaximum: 1 << 20))
      return bytes.ranges(of: Array(text.utf8)).map { (path, $0.lowerBound) }
    }
  }

  /// Changes one bit in each write-ahead entry with a text.
  private func damageEntries(with text: String, on files: SimulatedFileSystem) throws {
    for (path, position) in try writeAheadEntries(with: text, on: files) {
      let file = try files.open(path, .write)
      try file.write(ByteBuffer("="), at: position)
      try file.sync()
    }
  }

  /// Each number is the round in which a node has a damaged entry of every partition.
  @Test(arguments: [Survival.everything, .nothing], [[0, 1, 2], [3, 2, 1], [2, 2, 3]])
  func damageInTheWriteAheadFilesOfAllNodesHeals(survival: Survival, rounds: [Int]) async throws {
    try await TestCluster.with(3, isTimeless: true) { cluster in
      let texts = try await fillWriteAheadFiles(of: cluster)
      let expected = try await contents(of: cluster[0].log)
      let survivors = cluster.disks.map { $0.afterCrash(survival) }
      try await cluster.stopAll(isClean: false)
      cluster.disks = survivors
      for (files, round) in zip(cluster.disks, rounds) { try damageEntries(with: texts[round], on: files) }
      cluster.timeOfLogs = SystemTime()
      try await expectHealed(cluster, expected)
    }
  }

  @Test func twoNodesWithDamagedWriteAheadFilesWaitForTheThirdEvenAfterARestart() async throws {
    try await TestCluster.with(3, isTimeless: true) { cluster in
      let texts = try await fillWriteAheadFiles(of: cluster)
      var settings = TopicSettings()
      settings.partitions = 4
      // The later entries are of another topic, so nothing shows that the first topic has lost its end.
      let later = try await cluster[0].log.createTopic(other.topic, settings).partitions
      try await waitUntil {
        try await cluster[0].log.appendInOneRound("<later>", to: later)
        return try cluster.disks.allSatisfy { try !writeAheadEntries(with: "<later>", on: $0).isEmpty }
      }
      let expected = try await contents(of: cluster[0].log)
      try await cluster.stopAll(isClean: false)
      for files in cluster.disks[0...1] { try damageEntries(with: texts[4], on: files) }
      cluster.timeOfLogs = SystemTime()
      for index in 0...1 { try await cluster.start(index) }
      try await cluster.stopAll(isClean: false)
      for index in 0...1 { try await cluster.start(index) }
      try await waitUntil {
        cluster[0].isLeading || cluster.obstacles[0]?.contains("elected, and waiting for n2,") == true
      }
      try await expectHealed(cluster, expected)
    }
  }

  @Test func aBatchWithoutAGoodCopyStopsOnlyItsPartition() async throws {
    try await TestCluster.with(3) { cluster in
      _ = try await create(on: cluster, records: 6)
      try await cluster.stopAll(isClean: false)
      for files in cluster.disks { try damage(2, on: files) }
      try await cluster.settle()
      let log = cluster[try await cluster.leader()].log
      try await fill(log.createTopic(other.topic).partitions[0], 0..<3)
      try await waitUntil {
        try log.partition(events).damage?.description.contains("the offsets 2 to 2") == true
      }
      await #expect(throws: LogError.self) { try await log.partition(events).append(record("refused")) }
      for index in 0..<3 { #expect(try cluster[index].log.partition(events).progress.end == 6) }
    }
  }

  @Test func aNewNodeCopiesFromADamagedLeaderWithoutAFailover() async throws {
    try await TestCluster.with(3) { cluster in
      _ = try await create(on: cluster, records: 23)
      let expected = try await contents(of: cluster[0].log)
      try await cluster.kill(2)
      cluster.disks[2] = SimulatedFileSystem()
      try damage(3, on: cluster.disks[0])
      try damage(4, on: cluster.disks[1])
      // No batch is invalid in this segment, which must not pass for a compacted one.
      try cluster.disks[0].open(directory / SegmentFileName.name(8, .log), .write).truncate(to: 0)
      try await expectHealed(cluster, expected)
      #expect(cluster.store.value.withLock { $0.epoch } == 1)
    }
  }

  @Test func aPartitionThatCannotBeMendedIsCopiedAgainAndItsSegmentsAreKept() async throws {
    try await TestCluster.with(3) { cluster in
      _ = try await create(on: cluster, records: 23)
      try await cluster.kill(2)
      try await cluster[0].log.deleteRecords(in: events, before: 16)
      for index in 0..<2 { try await cluster[index].log.applyRetention() }
      try cluster.disks[2].removeDurably(directory / SegmentFileName.name(8, .log))
      try await expectHealed(cluster, try await contents(of: cluster[0].log))
      #expect(try cluster.disks[2].list(directory / "aside" / "segments").count == 2)
    }
  }
}
