import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("The write-ahead log") struct WriteAheadTests {
  private static let topic = TopicName.test("wide")

  private let pool: BlockingPool

  init() throws { pool = try BlockingPool(name: "write-ahead", threads: 2, queueLimit: 64) }

  /// The clock stands still, so only the test starts checkpoints.
  private func open(_ files: SimulatedFileSystem, openFilesMaximum: Int = 256) async throws -> EventLog {
    var configuration = EventLog.Configuration(path: "/log")
    configuration.openFilesMaximum = openFilesMaximum
    return try await EventLog.open(configuration, files: files, pool: pool, time: ManualTime())
  }

  private func disk(partitions: Int, _ settings: TopicSettings = smallSegments()) async throws
    -> SimulatedFileSystem
  {
    var settings = settings
    settings.partitions = partitions
    let files = SimulatedFileSystem()
    files.rememberDeletedFiles(.suffix(".wal"), .suffix(".used"))
    try await withLog(open(files)) { _ = try await $0.createTopic(Self.topic, settings) }
    return files
  }

  @discardableResult
  private func round(_ text: String, in log: EventLog) async throws -> [Int] {
    try await log.offerInOneRound(text, to: log.topic(Self.topic).partitions)
  }

  private func texts(on files: SimulatedFileSystem) async throws -> [[String]] {
    try await withLog(open(files)) { log throws in
      try log.topic(Self.topic).partitions.map { partition in
        if let error = partition.status.error { throw error }
        return try partition.contents().map(\.text)
      }
    }
  }

  private func paths(on files: SimulatedFileSystem) throws -> [FilePath] {
    try WriteAheadFile.all(in: "/log", files).map(\.path)
  }

  /// A disk on which only the write-ahead log has the records.
  private func afterPowerCut(_ texts: [String]) async throws -> SimulatedFileSystem {
    let files = try await disk(partitions: 3)
    return try await withLog(open(files)) { log throws in
      for text in texts { try await round(text, in: log) }
      try files.syncDirectory("/log")
      let survivor = files.afterCrash(.nothing)
      #expect(try survivor.status(of: log.topic(Self.topic).partitions[0].directory.log(0)).bytes == 0)
      return survivor
    }
  }

  // MARK: Counts

  @Test(arguments: [8, 1024]) func `a round to 100 partitions takes one sync`(openFiles: Int) async throws {
    let files = try await disk(partitions: 100)
    try await withLog(open(files, openFilesMaximum: openFiles)) { log throws in
      // The first round also removes the markers of the clean shutdown, and creates the write-ahead file.
      for (text, expected) in [("a", 3), ("b", 1)] {
        #expect(try await files.syncs { try await round(text, in: log) } == expected)
      }
      #expect(try await texts(on: files.afterCrash(.nothing)).allSatisfy { $0 == ["a", "b"] })
    }
    #expect(try paths(on: files) == [])
  }

  @Test func `rounds start the write-back that a checkpoint would wait for`() async throws {
    let files = try await disk(partitions: 3, TopicSettings())
    try await withLog(open(files)) { log throws in
      for expected in [0, 0, 3, 0] {
        let before = files.faults.calls
        try await round(String(repeating: ".", count: 100_000), in: log)
        #expect(files.faults.record.count { $0.number > before && $0.operation == .writeBack } == expected)
      }
    }
  }

  @Test func `large batches are written once`() async throws {
    let files = try await disk(partitions: 3, TopicSettings())
    try await withLog(open(files)) { log throws in
      let text = String(repeating: ".", count: WriteAheadEntry.contentBytesMaximum)
      #expect(try await round(text, in: log).count == 3)
      #expect(try paths(on: files) == [])
    }
  }

  // MARK: Crashes and errors

  /// Rounds with a checkpoint and a roll between them. Partitions that fail are reopened.
  private func work(on files: SimulatedFileSystem, acknowledged: inout [[String]]) async throws {
    try await withLog(open(files)) { log throws in
      for number in 0..<6 {
        let text = "\(number)" + String(repeating: ".", count: 900 - number)
        for index in try await round(text, in: log) { acknowledged[index].append(text) }
        if number == 1 { log.shared.writeAhead.checkpoint() }
        for partition in log.partitions where partition.status != .open { await partition.reopen() }
      }
    }
  }

  /// - Parameter hasCurrentStart: false if the last checkpoint could not store the start. Until the recovery has stored it, an old mark
  ///   beside its emptied file cannot be told from a loss of entries, and the log reports damage.
  private func expect(
    _ acknowledged: [[String]], on files: SimulatedFileSystem, hasCurrentStart: Bool = true, _ note: String
  ) async {
    do {
      let withOldFiles = files.copy()
      let texts = try await texts(on: files)
      let isComplete = zip(texts, acknowledged).allSatisfy { found, expected in
        found.filter(expected.contains) == expected && found == Set(found).sorted()
      }
      #expect(isComplete, "\(note)")
      #expect(try paths(on: files) == [], "\(note)")
      // Deleted files change nothing, whether they return with the crash or after the recovery.
      for disk in hasCurrentStart ? [withOldFiles, files] : [files]
      where try !disk.bringBackDeletedFiles().isEmpty {
        #expect(try await self.texts(on: disk) == texts, "with deleted files, \(note)")
        #expect(try paths(on: disk) == [], "with deleted files, \(note)")
      }
    } catch {
      Issue.record(error, "\(note)")
    }
  }

  @Test func `a power cut at any step loses no acknowledged record`() async throws {
    for run in CrashExplorer(
      of: try await disk(partitions: 3), every: TestLength.isLong ? 1 : 7, seed: TestSeed.value)
    {
      var acknowledged: [[String]] = [[], [], []]
      try await run.attempt { try await work(on: run.files, acknowledged: &acknowledged) }
      for survivor in run.survivors(random: TestLength.isLong ? 8 : 1) {
        await expect(acknowledged, on: survivor.files, "\(survivor)")
      }
    }
  }

  @Test func `a power cut during the replay loses nothing`() async throws {
    for run in CrashExplorer(of: try await afterPowerCut(["a", "b"]), every: TestLength.isLong ? 1 : 2) {
      try run.attempt { _ = try WriteAheadLog(in: "/log", files: run.files) }
      for survivor in run.survivors(random: 1) {
        await expect(Array(repeating: ["a", "b"], count: 3), on: survivor.files, "\(survivor)")
      }
    }
  }

  @Test(arguments: [ErrorNumber.inputOutput, .noSpace])
  func `a failed write or sync loses no acknowledged record`(number: ErrorNumber) async throws {
    let start = try await disk(partitions: 3)
    let step = TestLength.isLong ? 1 : 8
    for call in stride(from: TestSeed.number(in: 1...step), to: 200, by: step) {
      let files = start.afterCrash(.everything)
      var acknowledged: [[String]] = [[], [], []]
      files.faults.add(FaultRule(.fail(number), on: [.write, .sync, .syncData], at: .call(call)))
      let result = await Result { try await work(on: files, acknowledged: &acknowledged) }
      let lastOfStart = files.faults.record.last {
        $0.path.name == WriteAheadStart.fileName && [.write, .syncData].contains($0.operation)
      }
      await expect(
        acknowledged, on: files.afterCrash(.nothing), hasCurrentStart: lastOfStart?.fault != .noSpace,
        "call \(call): \(result)")
    }
  }

  @Test func `a failing write-ahead file stops no partition`() async throws {
    let files = try await disk(partitions: 3)
    try await withLog(open(files)) { log throws in
      files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], of: .suffix(".wal")))
      for text in ["a", "b"] { #expect(try await round(text, in: log).count == 3) }
      #expect(try await texts(on: files.afterCrash(.nothing)).allSatisfy { $0 == ["a", "b"] })
    }
  }

  @Test func `bytes that the page cache has lost are not copied`() async throws {
    let files = try await disk(partitions: 3)
    try await withLog(open(files)) { log throws in
      let rule = files.faults.add(FaultRule(.flippedBits(64..<65, mask: 1), of: .suffix(".log")))
      #expect(try await round("a", in: log).count == 3)
      files.faults.remove(rule)
      #expect(try await texts(on: files.afterCrash(.nothing)) == [["a"], ["a"], ["a"]])
    }
  }

  @Test func `a segment that cannot be synced keeps its entries, and stops only its partition`() async throws
  {
    let files = try await disk(partitions: 4)
    try await withLog(open(files)) { log throws in
      try await round("a", in: log)
      files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], of: .inside("/log/wide-0")))
      #expect(log.shared.writeAhead.checkpoint().keys.map(\.index) == [0])
      #expect(try await round("b", in: log).sorted() == [1, 2, 3])
      try log.shared.writeAhead.release(PartitionID(Self.topic, 1))
      #expect(try await texts(on: files.afterCrash(.nothing)).map(\.count) == [1, 2, 2, 2])
    }
  }

  // MARK: Outdated entries

  @Test func `a deleted topic leaves nothing to its successor`() async throws {
    let files = try await disk(partitions: 4)
    try await withLog(open(files)) { log throws in
      try await round("old", in: log)
      try await log.deleteTopic(Self.topic)
      let withoutTopic = files.afterCrash(.nothing)
      try await open(withoutTopic).close()
      #expect(try paths(on: withoutTopic) == [])
      try await log.createTopic(Self.topic)
      #expect(try await texts(on: files.afterCrash(.nothing)) == [[]])
    }
  }

  @Test func `a compacted segment stays as it is`() async throws {
    let files = try await disk(partitions: 3, compactedSegments())
    try await withLog(open(files)) { log throws in
      for text in ["replaced", "new"] { try await round(text, in: log) }
      for partition in try log.topic(Self.topic).partitions {
        partition.updateWriterRequests { $0.seal = true }
        await partition.settle()
      }
      try await log.compact()
      #expect(try paths(on: files).count == 1)
      #expect(try await texts(on: files.afterCrash(.nothing)).allSatisfy { $0 == ["new"] })
    }
  }

  @Test func `a follower syncs once, and its truncated records do not return`() async throws {
    var settings = smallSegments()
    settings.partitions = 10
    try await withReplicas(settings) { leader, follower in
      leader.holdCommits()
      var updates: [(Partition, PartitionUpdate)] = []
      for source in try leader.log.topic(ReplicaNode.events.topic).partitions {
        await source.begin(Record("uncommitted"))
        let calls = leader.files.faults.calls
        let update = try #require(try await FollowerCursor(source, at: 0, purgedEnd: 0).next())
        #expect(leader.files.faults.calls == calls, "the leader sends from its memory")
        updates.append((try follower.log.partition(source.id), update))
      }
      // The other sync creates the write-ahead file.
      #expect(try await follower.files.syncs { _ = try await Partition.append(updates) } == 2)
      follower.files.rememberDeletedFiles(.suffix(".wal"))
      try await follower.events.truncate(to: 0)
      try await follower.crash(.nothing) { try follower.files.bringBackDeletedFiles() }
      let ends = try follower.log.topic(ReplicaNode.events.topic).partitions.map(\.progress.end)
      #expect(ends == [0] + Array(repeating: 1, count: 9))
    }
  }

  /// The state of the file `write-ahead-start` when a deleted write-ahead file comes back.
  enum Start: CaseIterable {
    case current, older, damaged, missing
  }

  /// Writes a record to each partition without committing it, and lets the follower take all of them in one round.
  private func copy(_ text: String, from source: ReplicaNode, to follower: ReplicaNode) async throws {
    source.holdCommits()
    var updates: [(Partition, PartitionUpdate)] = []
    for partition in try source.log.topic(ReplicaNode.events.topic).partitions {
      let cursor = FollowerCursor(partition, at: partition.progress.end, purgedEnd: 0)
      await partition.begin(Record(text))
      updates.append((try follower.log.partition(partition.id), try #require(try await cursor.next())))
    }
    _ = try await Partition.append(updates)
  }

  /// Makes a follower take a record into a write-ahead file, and then the record of a later leader in its place.
  private func withReplacedRecord(
    by text: String, _ body: (_ follower: ReplicaNode, _ older: SimulatedFileSystem) async throws -> Void
  ) async throws {
    var settings = smallSegments()
    settings.partitions = 3
    try await withReplicas(settings) { leader, follower in
      follower.files.rememberDeletedFiles(.suffix(".wal"), .suffix(".used"))
      try await copy("first", from: leader, to: follower)
      follower.log.shared.writeAhead.checkpoint()
      let successor = try await ReplicaNode(
        leader.files.afterCrash(.everything), time: leader.time, pool: leader.pool)
      try await closing([successor]) {
        try await copy("never committed", from: leader, to: follower)
        let older = follower.files.afterCrash(.everything)
        for partition in try follower.log.topic(ReplicaNode.events.topic).partitions {
          try await partition.truncate(to: 1)
        }
        try await successor.lead(epoch: 2)
        try await copy(text, from: successor, to: follower)
        try await body(follower, older)
      }
    }
  }

  /// The texts are shorter than the replaced text, as long, and longer.
  @Test(arguments: Start.allCases, ["kept", "is acknowledged", "is acknowledged and stays so"])
  func `a deleted file that comes back replaces no record`(start: Start, text: String) async throws {
    // After a power cut, only the newest write-ahead file has the record.
    for survival in [Survival.everything, .nothing] {
      try await withReplacedRecord(by: text) { follower, older in
        let replica = follower.log.replica?.replica
        try await follower.crash(survival) {
          let files = follower.files
          #expect(try files.bringBackDeletedFiles().count == 4)
          let path: FilePath = "/log/write-ahead-start"
          switch start {
          case .current: break
          case .older: try files.replace(atomically: path, with: older.contents(of: path, bytesMaximum: 16))
          case .damaged: try files.flipBit(in: path, at: 6)
          case .missing: try files.remove(path)
          }
        }
        #expect(follower.log.replica?.replica == replica)
        try await follower.lead(epoch: 3)
        for partition in try follower.log.topic(ReplicaNode.events.topic).partitions {
          #expect(try partition.contents().map(\.text) == ["first", text], "\(survival)")
        }
      }
    }
  }

  /// Release 0.1.0 has named its files at random, and has no `write-ahead-start`.
  @Test(arguments: [nil, 0, Int64.max]) func `a file with an unrelated number is replayed`(start: Int64?)
    async throws
  {
    let files = try await afterPowerCut(["a"])
    if let start {
      try files.replace(
        atomically: "/log/write-ahead-start", with: ChecksummedOffset.encode(start, magic: 0x5657_5331))
    }
    #expect(try await texts(on: files) == [["a"], ["a"], ["a"]])
    #expect(try paths(on: files) == [])
  }

  @Test func `a file that contradicts a segment is reported as damaged`() async throws {
    let files = try await disk(partitions: 3)
    let other = files.afterCrash(.everything)
    try await withLog(open(files)) { try await round("a", in: $0) }
    try await withLog(open(other)) { log throws in
      try await round("b", in: log)
      let path = try #require(try paths(on: other).first)
      try files.replace(atomically: path, with: other.contents(of: path, bytesMaximum: 1 << 20))
    }
    await #expect(throws: LogError.self) { try await open(files).close() }
    #expect(try WriteAheadRepair(in: "/log", files: files).acceptLoss().count == 1)
    #expect(try await texts(on: files) == [["a"], ["a"], ["a"]])
  }

  // MARK: Damage and tools

  /// Nothing opens the log until the loss is accepted. Returns the number of partitions that then have both of their records.
  private func acceptLoss(on files: SimulatedFileSystem) async throws -> Int {
    #expect(throws: LogError.self) { try LogDirectory(path: "/log", files: files) }
    await #expect(throws: LogError.self) { try await open(files).close() }
    #expect(try WriteAheadRepair(in: "/log", files: files).acceptLoss().count == 1)
    #expect(try TopicTimelineMarks(in: "/log", files: files).topics() == ["__varve"])
    return try await withLog(open(files)) { log throws in
      let aside = try log.copiesSetAside(of: log.topic(Self.topic))
      #expect(
        try aside.count == files.list("/log").count { $0.name.hasSuffix(".aside") }, "an erasure has to know")
      return try log.topic(Self.topic).partitions.count { try $0.status == .open && $0.contents().count == 2 }
    }
  }

  @Test func `a flipped bit is reported, and costs one partition its records`() async throws {
    let start = try await afterPowerCut(["a", "b"])
    let path = try #require(try paths(on: start).first)
    for position in stride(from: 0, to: 400, by: TestLength.isLong ? 1 : 23) {
      let files = start.afterCrash(.everything)
      try files.flipBit(in: path, at: position)
      #expect(try await acceptLoss(on: files) == 2, "at \(position)")
    }
  }

  @Test(arguments: [true, false]) func `a missing or emptied file is reported`(isMissing: Bool) async throws {
    let files = try await afterPowerCut(["a", "b"])
    let path = try #require(try paths(on: files).first)
    if isMissing { try files.remove(path) } else { try files.open(path, .write).truncate(to: 0) }
    #expect(try await acceptLoss(on: files) == 0)
  }

  @Test func `an unreadable file is reported`() async throws {
    let files = try await afterPowerCut(["a", "b"])
    files.faults.add(FaultRule(.unreadable(0..<1), of: .suffix(".wal")))
    #expect(try await acceptLoss(on: files) == 0)
  }

  @Test func `a node of a cluster goes on without a file only if another node has a copy`() async throws {
    let files = try await afterPowerCut(["a"])
    try files.remove(#require(try paths(on: files).first))
    let record = try await ReplicaRecord(
      adopting: "/log", cluster: .zero, generation: .zero, files: disk(partitions: 3))
    try record.store(in: "/log", files: files)
    #expect(throws: LogError.self) { try LogDirectory(path: "/log", files: files) }
    var configuration = EventLog.Configuration(path: "/log")
    configuration.isReplicated = true
    configuration.isOnlyCopy = true
    let error = await #expect(throws: LogError.self) {
      try await EventLog.open(configuration, files: files, pool: pool, time: ManualTime()).close()
    }
    #expect(error?.description.contains(".wal") == true)
    configuration.isOnlyCopy = false
    try await EventLog.open(configuration, files: files, pool: pool, time: ManualTime()).close()
    #expect(try #require(try ReplicaRecord.read(in: "/log", files: files)).replica != record.replica)
  }

  @Test(arguments: [true, false])
  func `a node of a cluster doubts its log after a hole, until the log is known to be complete`(
    isKilled: Bool
  )
    async throws
  {
    let start = try await disk(partitions: 3)
    try start.createDirectories(ReplicaNode.memory)
    let node = try await ReplicaNode(start, time: ManualTime(), pool: pool)
    try await closing([node]) {
      try await node.lead(epoch: 1)
      node.log.noteLeadership(version: 5)
      node.log.setStanding(.confirmed, asOf: node.log.doubts)
      // The writer may still be serving a partition for the new epoch. The rest of that round is then too small for the write-ahead log.
      while try paths(on: node.files).isEmpty { try await round("a", in: node.log) }
      try await round("b", in: node.log)
      let replica = node.log.replica?.replica
      try await node.crash(isKilled ? .everything : .nothing) {
        try node.files.flipBit(in: #require(try paths(on: node.files).first), at: 100)
      }
      #expect(node.log.replica?.replica == replica)
      // After a kill, the mark in memory shows that the segments have every record.
      #expect(node.log.mayLackRecords == !isKilled)
      try await node.crash(.everything)
      #expect(node.log.mayLackRecords == !isKilled)
      node.log.setStanding(.confirmed, asOf: node.log.doubts)
      node.log.runMaintenance()
      try await node.crash(.nothing) { try node.files.removeTree(ReplicaNode.memory) }
      #expect(!node.log.mayLackRecords)
    }
  }

  /// The leader may have committed both records without the follower's knowledge.
  @Test func `a follower does not take a lost entry for an interrupted write`() async throws {
    var settings = TopicSettings()
    settings.partitions = 3
    try await withReplicas(settings) { leader, follower in
      for text in [String(repeating: "a", count: 2000), "b"] {
        try await copy(text, from: leader, to: follower)
      }
      try await follower.crash(.nothing) {
        try follower.files.flipBit(in: #require(try paths(on: follower.files).first), at: 100)
      }
      let partitions = try follower.log.topic(ReplicaNode.events.topic).partitions
      #expect(partitions.map(\.progress.end) == [2, 2, 2])
      #expect(partitions.count { $0.damage != nil } == 1)
    }
  }

  @Test func `a missing segment is written again`() async throws {
    let files = try await afterPowerCut(["a"])
    try files.remove("/log/wide-1" / SegmentFileName.name(0, .log))
    #expect(try await texts(on: files) == [["a"], ["a"], ["a"]])
  }

  @Test func `the topic list syncs its own segment`() async throws {
    let files = try await disk(partitions: 3)
    try await withLog(open(files)) { log throws in
      try await log.appendInOneRound("a", to: log.topic(Self.topic).partitions + [log.metadata])
      let segments = try WriteAheadFile.all(in: "/log", files).first?.read(from: files)?.segments
      #expect(segments?.map(\.partition.topic) == Array(repeating: Self.topic, count: 3))
    }
  }

  @Test func `a tool finds all records after a power cut`() async throws {
    let files = try await afterPowerCut(["a", "b"])
    let rule = files.faults.add(FaultRule(.fail(.readOnly), on: [.write]))
    #expect(throws: LogError.self) { try LogDirectory(path: "/log", files: files) }
    files.faults.remove(rule)
    let partition = try LogDirectory(path: "/log", files: files).partition(PartitionID(Self.topic, 2))
    #expect(try partition.extent().end == 2)
    #expect(try paths(on: files).count == 1, "only the log's owner replaces the file")
  }

  @Test func `entries wait for a directory that is away`() async throws {
    let files = try await afterPowerCut(["a"])
    try files.rename("/log/wide-1", to: "/away")
    await #expect(throws: LogError.self) { try await open(files) }
    // This is how a disk looks that is not mounted.
    try files.createDirectories("/log/wide-1")
    await #expect(throws: LogError.self) { try await open(files) }
    try files.removeTree("/log/wide-1")
    try files.rename("/away", to: "/log/wide-1")
    #expect(try await texts(on: files) == [["a"], ["a"], ["a"]])
  }
}

extension SimulatedFileSystem {
  fileprivate func syncs(during body: () async throws -> Void) async rethrows -> Int {
    let before = faults.calls
    try await body()
    return faults.syncs(after: before)
  }
}
