import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// The topic list against the directories: only a deletion removes records, and the list can be rebuilt.
@Suite("Topic list")
struct TopicListTests {
  private let files = SimulatedFileSystem()
  private let fixture: LogFixture
  private let orders: TopicName
  private let list = PartitionID(.metadata, 0)
  private let listSegment: FilePath = "/log/__varve-0/00000000000000000000.log"

  init() throws {
    fixture = try LogFixture(files)
    orders = try TopicName("orders")
  }

  /// Creates a topic with two partitions, of which the second has a record, and then raises its retention.
  @discardableResult
  private func fill(_ name: TopicName) async throws -> TopicEntry {
    try await fixture.withLog { log in
      var settings = smallSegments()
      settings.partitions = 2
      settings.retentionAge = .seconds(60)
      try await log.createTopic(name, settings).partitions[1].append(Record("kept"))
      try await log.alterTopic(name) { $0.retentionAge = .seconds(86_400) }
      return try #require(log.state.withLock { $0.catalogue.topic(name) })
    }
  }

  /// The error with which the log refuses to open.
  private func refusal() async throws -> String {
    let error = await #expect(throws: LogError.self) { try await fixture.withLog { _ in } }
    return try #require(error).description
  }

  /// Repairs the list as `varve log repair __varve --yes` does, and compares the result with the plan.
  @discardableResult
  private func repairList() async throws -> [TopicListRepair.Restoration] {
    let directory = try LogDirectory(path: fixture.path, files: files)
    _ = try DirectoryRepair(directory).run(allowsLoss: true)
    let partition = PartitionRepair(try directory.partition(list), time: ManualTime())
    let repair = TopicListRepair(directory, hasLostRecords: try !partition.plan().lost.isEmpty)
    let planned = try repair.plan()
    _ = try partition.run()
    #expect(try await repair.run(pool: fixture.pool) == planned)
    return planned
  }

  private func expectIntact(_ entry: TopicEntry) async throws {
    try await fixture.withLog { log in
      let topic = try log.topic(entry.name)
      #expect(topic.id == entry.id && topic.settings == entry.settings)
      #expect(try topic.partitions[1].contents().map(\.text) == ["kept"])
    }
  }

  private func names() throws -> [String] {
    try files.list(fixture.path).filter { $0.kind == .directory && $0.name != list.directoryName }.map(\.name)
  }

  /// Copies a directory without subdirectories.
  private func copy(_ directory: FilePath, to target: FilePath) throws {
    try files.createDirectory(target)
    for file in try files.list(directory) {
      try files.replace(
        atomically: target / file.name,
        with: try files.contents(of: directory / file.name, bytesMaximum: 1 << 20))
    }
  }

  private func damageRecord(_ index: Int) throws {
    try files.flipBit(in: listSegment, at: try files.batchPositions(in: listSegment)[index] + 80)
  }

  // MARK: A damaged list

  @Test(arguments: 0..<4)
  func anyRecordOfTheListCanBeLost(_ index: Int) async throws {
    let entries = [try await fill(orders), try await fill(TopicName("users"))]
    try await fixture.withLog {
      try await $0.commit(ConsumerName("reader"), PartitionID(orders, 1), position: 1)
    }
    try damageRecord(index)
    #expect(try await refusal().contains("`varve log repair __varve --partition 0`"))
    try await repairList()
    for entry in entries { try await expectIntact(entry) }
    #expect(try await fixture.withLog { $0.consumers }.count == 1)
  }

  @Test func lostListIsRebuilt() async throws {
    let entry = try await fill(orders)
    try files.removeTree("/log/__varve-0")
    let message = try await refusal()
    #expect(
      message.contains("/log/orders-1 has the topic id \(entry.id)") && message.contains("repair __varve`"))
    #expect(try names() == ["orders-0", "orders-1"])
    #expect(try await repairList().map(\.hasSettings) == [true])
    try await expectIntact(entry)
  }

  @Test(arguments: [false, true])
  func topicWithUnknownSettingsKeepsAllRecords(isListLost: Bool) async throws {
    let entry = try await fill(orders)
    try files.remove("/log/orders-0/topic")
    if isListLost { try files.removeTree("/log/__varve-0") } else { try damageRecord(1) }
    _ = try await refusal()
    #expect(try await repairList().map(\.hasSettings) == [false])
    try await fixture.withLog { log in
      let topic = try log.topic(orders)
      #expect(topic.id == entry.id && topic.settings.retentionAge == nil)
      #expect(try topic.partitions[1].contents().count == 1)
    }
  }

  @Test func olderListTakesNewerSettingsFromTheCopy() async throws {
    let entry = try await fill(orders)
    try damageRecord(1)
    // The repair is interrupted before it has restored the topic.
    _ = try PartitionRepair(try LogDirectory(path: fixture.path, files: files).partition(list)).run()
    try await expectIntact(entry)
    #expect(try LogDirectory(path: fixture.path, files: files).topic(orders).settings == entry.settings)
  }

  /// The first settings of `orders` would remove records, and the second keep them. Both their record and their
  /// copy are lost.
  @Test(arguments: [TopicSettings.Cleanup.delete, .compact], ["flipped", "interrupted", "removed"])
  func outdatedSettingsDeleteNothingUntilTheyAreConfirmed(_ cleanup: TopicSettings.Cleanup, loss: String)
    async throws
  {
    let copyPath: FilePath = "/log/orders-0/topic"
    let oldCopy = try await fixture.withLog { log in
      var settings = smallSegments()
      settings.cleanup = cleanup
      settings.retentionBytes = 0
      let partition = try await log.createTopic(orders, settings).partitions[0]
      let oldCopy = try files.contents(of: copyPath, bytesMaximum: 4096)
      try await log.alterTopic(orders) {
        $0.cleanup = .delete
        $0.retentionBytes = nil
      }
      for _ in 0..<10 { try await partition.append(Record(String(repeating: "x", count: 900), key: "same")) }
      return oldCopy
    }
    try files.replace(atomically: copyPath, with: oldCopy)
    if loss == "removed" { try files.removeTree("/log/__varve-0") } else { try damageRecord(1) }
    _ = try await refusal()
    if loss == "interrupted" {
      _ = try PartitionRepair(try PartitionInspector(path: listSegment.parent, files: files)).run()
    } else {
      try await repairList()
    }
    func recordsAfterMaintenance(_ log: EventLog) async throws -> Int {
      try await log.applyRetention(orders)
      try await log.compact(orders)
      return try log.topic(orders).partitions[0].contents().count
    }
    for _ in 0..<2 { #expect(try await fixture.withLog(recordsAfterMaintenance) == 10) }
    if loss == "removed" {
      try files.remove("/log/orders.hold")
    } else {
      try await fixture.withLog { try await $0.alterTopic(orders) { $0.retentionBytes = 1 } }
    }
    #expect(try await fixture.withLog(recordsAfterMaintenance) < 10)
  }

  // MARK: Directories

  /// A directory is its name, the number of its topic id, the index in its manifest, and `empty` if it has no records. The list has
  /// the topic `a` with the id 1.
  @Test(arguments: [
    (["a-0 1 0", "a-1 ? ?", "b-0 2 0"], [String]()),
    (["a-0 1 1", "a-1 ? 0"], ["a-0 a-1", "a-1 a-0"]),
    (["b-3 1 ?"], ["b-3 a-3"]),
    (["a-0 1 1", "a-1 1 1"], ["a-0 aside"]),
    (["a-0 1 0 empty", "b-0 1 0"], ["a-0 aside", "b-0 a-0"]),
    (["a-0 2 0", "a-1 1 1 empty"], ["a-0 aside"]),
    (["a-0 2 0", "a-1 2 1"], []),
    (["b-0 2 0 empty", "b-1 3 1"], ["b-0 aside"]),
    (["b-1 2 1", "c-0 2 0", "c-1 2 1"], ["b-1 aside"]),
    (["__varve-0 1 1"], ["__varve-0 a-1"]),
    (["__varve-0 1 0", "__varve-1 ? 1"], ["__varve-1 aside"]),
  ])
  func eachDirectoryGetsOnePlaceOrNone(directories: [String], moves: [String]) throws {
    let claims = try directories.map { line in
      let words = line.split(separator: " ")
      return DirectoryPlaces.Claim(
        name: try #require(PartitionID(directoryName: String(words[0]))),
        topicID: UInt64(words[1]).map { UUID(high: $0, low: $0) }, index: Int(words[2]),
        hasRecords: words.count == 3)
    }
    let places = DirectoryPlaces(claims, listed: [try TopicName("a"): UUID(high: 1, low: 1)])
    let planned = places.moves.map { "\($0.from) \($0.to?.description ?? "aside")" }
    #expect(planned == moves)
  }

  @Test(
    arguments: [
      ["orders-1", "other-1"], ["orders-1", "x", "users-1", "orders-1", "x", "users-1"],
      ["orders-1", "x", "orders-0", "orders-1", "x", "orders-0"],
    ], [false, true])
  func renamedDirectoriesGetTheirNamesDespiteACrash(renames: [String], isListLost: Bool) async throws {
    let entries = [try await fill(orders), try await fill(TopicName("users"))]
    let directory = try LogDirectory(path: fixture.path, files: files)
    for step in stride(from: 0, to: renames.count, by: 2) {
      try files.renameDurably(fixture.path / renames[step], to: fixture.path / renames[step + 1])
    }
    if isListLost { try files.removeTree("/log/__varve-0") }
    #expect(try await refusal().contains("`varve log repair __varve`"))
    let uninterrupted = files.copy()
    let repair = DirectoryRepair(try LogDirectory(path: fixture.path, files: uninterrupted))
    let start = uninterrupted.faults.calls
    _ = try repair.run(allowsLoss: false)
    // The renames are among the last calls.
    for call in (1...(uninterrupted.faults.calls - start)).suffix(16) {
      let disk = files.copy()
      let failing = DirectoryRepair(try LogDirectory(path: fixture.path, files: disk))
      disk.faults.add(FaultRule(.fail(.noSpace), at: .call(call)))
      _ = try? failing.run(allowsLoss: false)
      disk.faults.removeAll()
      for survival in [Survival.everything, .nothing] {
        let log = try LogDirectory(path: fixture.path, files: disk.afterCrash(survival))
        _ = try DirectoryRepair(log).run(allowsLoss: false)
        for entry in entries {
          let claims = entry.partitions.map(log.directories.claim)
          #expect(
            claims.map(\.topicID) == [entry.id, entry.id] && claims.map(\.index) == [0, 1], "call \(call)")
        }
      }
    }
    #expect(try await repairList().count == (isListLost ? 2 : 0))
    try directory.checkDirectories()
    for entry in entries { try await expectIntact(entry) }
  }

  @Test func everyBitOfTheSideFilesIsHarmless() async throws {
    let entry = try await fill(orders)
    let paths: [FilePath] = [
      "/log/orders-1/partition.metadata", "/log/__varve-0/partition.metadata", "/log/orders-0/topic",
    ]
    for path in paths {
      let intact = try files.contents(of: path, bytesMaximum: 4096)
      // The offset and the leader epoch of the copy's batch mean nothing.
      for position in stride(from: 16, to: intact.count, by: TestLength.isLong ? 1 : 7) {
        try files.flipBit(in: path, at: position)
        try await expectIntact(entry)
        #expect(try files.contents(of: path, bytesMaximum: 4096) == intact, "\(path) at \(position)")
      }
    }
  }

  @Test func missingDirectoryStopsTheStartUntilItIsGivenUp() async throws {
    try await fill(orders)
    try files.removeTree("/log/orders-1")
    let message = try await refusal()
    #expect(message.contains("/log/orders-1 is missing") && message.contains("`varve log repair orders`"))
    let directory = try LogDirectory(path: fixture.path, files: files)
    #expect(try directory.missingPartitions(of: orders) == [PartitionID(orders, 1)])
    try directory.createMissing([PartitionID(orders, 1)])
    let ends = try await fixture.withLog { try $0.topic(orders).partitions.map { $0.extent().end } }
    #expect(ends == [0, 0])
  }

  @Test func copyOfAnotherTopicIsNeitherRemovedNorRestored() async throws {
    let entry = try await fill(orders)
    try files.createDirectory("/log/backup-1")
    for file in try files.list("/log/orders-1") {
      try files.link(FilePath("/log/orders-1") / file.name, to: FilePath("/log/backup-1") / file.name)
    }
    #expect(try await repairList().isEmpty)
    #expect(try names().contains("\(entry.id)-1.unlisted"))
    try await expectIntact(entry)
  }

  // MARK: Deleting

  @Test(arguments: [false, true])
  func deletedTopicComesBackFromABackup(isCreatedAgain: Bool) async throws {
    let entry = try await fill(orders)
    for index in 0..<2 { try copy(fixture.path / "orders-\(index)", to: FilePath("/backup-\(index)")) }
    try await fixture.withLog { try await $0.deleteTopic(orders) }
    if isCreatedAgain {
      try await fill(orders)
      try await fixture.withLog { log in
        try await log.alterTopic(orders) { $0.partitions = 3 }
        try await log.commit(ConsumerName("reader"), PartitionID(orders, 1), position: 1)
        try await log.commit(ConsumerName("reader"), PartitionID(orders, 2), position: 0)
      }
      for index in 0..<3 { try files.removeTree(fixture.path / "orders-\(index)") }
    }
    for index in 0..<2 { try copy(FilePath("/backup-\(index)"), to: fixture.path / "orders-\(index)") }
    let message = try await refusal()
    #expect(message.contains("deleted topic") && message.contains("run `varve log repair __varve`"))
    let restorations = try await repairList()
    #expect(restorations.map(\.isHeld) == [true])
    #expect(restorations.flatMap(\.droppedPositions).count == (isCreatedAgain ? 2 : 0))
    #expect(try await fixture.withLog { $0.consumers }.isEmpty)
    try await expectIntact(entry)
  }

  @Test func restoringTheFirstPartitionCallsOffAnInterruptedDeletion() async throws {
    let entry = try await fill(orders)
    try copy("/log/orders-0", to: "/backup")
    let directory = try LogDirectory(path: fixture.path, files: files)
    try directory.directories.beginDeletion(of: entry)
    #expect(try directory.topics().isEmpty)
    try files.removeTree("/log/orders-0")
    try copy("/backup", to: "/log/orders-0")
    try await expectIntact(entry)
    #expect(try !files.list(fixture.path).contains { $0.name.hasSuffix(".deleting") })
  }

  @Test func failedDeletionLeavesTheWholeTopicOrNothing() async throws {
    try await fill(orders)
    try await fixture.withLog {
      try await $0.commit(ConsumerName("reader"), PartitionID(orders, 1), position: 1)
    }
    for call in 1... {
      let disk = files.copy()
      let log = try await LogFixture(disk, pool: fixture.pool).open()
      disk.faults.add(FaultRule(.fail(.noSpace), at: .call(call)))
      let start = disk.faults.calls
      var hasFailed = false
      do throws(LogError) { try await log.deleteTopic(orders) } catch { hasFailed = true }
      let isDone = disk.faults.calls - start < call
      disk.faults.removeAll()
      for survival in [Survival.everything, .nothing] {
        let crashed = disk.afterCrash(survival)
        try await LogFixture(crashed, pool: fixture.pool).withLog { reopened in
          guard reopened.hasTopic(orders) else {
            #expect(!log.hasTopic(orders) && reopened.consumers.isEmpty, "call \(call), \(survival)")
            let names = try crashed.list("/log").map(\.name)
            #expect(names == [".lock", list.directoryName])
            return
          }
          #expect(hasFailed && reopened.consumers.count == 1, "call \(call), \(survival)")
          let records = try reopened.topic(orders).partitions[1].contents()
          #expect(records.count == 1)
        }
      }
      if log.hasTopic(orders) { try await log.deleteTopic(orders) }
      try await log.createTopic(orders)
      #expect(log.consumers.isEmpty, "call \(call)")
      try await log.close()
      if isDone { return #expect(call > 20) }
    }
  }

  @Test func longestNameCanBeDeleted() async throws {
    let name = try TopicName(String(repeating: "t", count: TopicName.bytesMaximum))
    try await fill(name)
    try await fixture.withLog { try await $0.deleteTopic(name) }
    #expect(try names().isEmpty)
  }

  @Test func idOfDeletedTopicRemovesNothingOfItsSuccessor() async throws {
    let path: FilePath = "/log/orders-1/partition.metadata"
    let deleted = try await fill(orders)
    let old = try files.contents(of: path, bytesMaximum: 4096)
    try await fixture.withLog { try await $0.deleteTopic(orders) }
    try await fill(orders)
    try files.replace(atomically: path, with: old)
    #expect(try await refusal().contains("belongs to the deleted topic"))
    #expect(try await repairList().isEmpty)
    #expect(
      try files.batchPositions(in: fixture.path / "\(deleted.id)-1.unlisted" / listSegment.name).isEmpty
        == false)
    #expect(try await refusal().contains("`varve log repair orders`"))
  }

  @Test func tombstoneOfAnotherIDRemovesNothing() async throws {
    try await fill(orders)
    try await fixture.withLog { try await $0.commit(.topicDeleted(orders, id: UUID(high: 1, low: 2))) }
    _ = try await refusal()
    #expect(try names() == ["orders-0", "orders-1"])
  }

  // MARK: Failing changes

  private func change(_ log: EventLog, creates: Bool) async throws(LogError) {
    var settings = smallSegments()
    settings.partitions = 3
    if creates {
      try await log.createTopic(TopicName("new"), settings)
    } else {
      try await log.alterTopic(orders) { $0.partitions = 4 }
    }
  }

  @Test(arguments: [false, true], [ErrorNumber.noSpace, .tooManyOpenFiles])
  func failedChangeLeavesNothingThatStopsTheStart(creates: Bool, _ number: ErrorNumber) async throws {
    try await fill(orders)
    let before = 2
    let after = creates ? 5 : 4
    let step = TestLength.isLong ? 1 : 5
    for call in stride(from: TestSeed.number(in: 1...step), to: .max, by: step) {
      let disk = files.copy()
      let log = try await LogFixture(disk, pool: fixture.pool).open()
      disk.faults.add(FaultRule(.fail(number), at: .call(call)))
      let start = disk.faults.calls
      var hasFailed = false
      do throws(LogError) { try await change(log, creates: creates) } catch { hasFailed = true }
      let isDone = disk.faults.calls - start < call
      disk.faults.removeAll()
      #expect(log.topics.flatMap(\.partitions).count == (hasFailed ? before : after), "call \(call)")
      for survival in [Survival.everything, .nothing] {
        let counts = try await LogFixture(disk.afterCrash(survival), pool: fixture.pool).withLog { log in
          #expect(log.partitions.allSatisfy { $0.status == .open })
          return log.topics.flatMap(\.partitions).count
        }
        // A commit whose sync has failed may be durable all the same.
        let allowed = !hasFailed ? [after] : log.metadata.status == .open ? [before] : [before, after]
        #expect(allowed.contains(counts), "call \(call), \(survival)\n\(disk.faults.transcript(last: 20))")
      }
      if hasFailed {
        try await waitUntil {
          log.runMaintenance()
          return log.metadata.status == .open
        }
        try await change(log, creates: creates)
      }
      try await log.close()
      if isDone { return #expect(call > 50) }
    }
  }
}
