import Core
import Disk
import Observability
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Maintenance of a log")
struct MaintenanceTests {
  private static let name = TopicName.test("events")

  private static func fill(_ partition: Partition, _ count: Int, keys: Int = 5) async throws {
    for index in 0..<count {
      try await partition.append(
        Record(String(repeating: "v", count: 200) + "\(index)", key: "k\(index % keys)"))
    }
  }

  @Test func deletesExpiredSegments() async throws {
    let fixture = try MaintenanceFixture()
    let registry = MetricRegistry()
    try await fixture.withLog(registry: registry) { log in
      var settings = smallSegments()
      settings.retentionAge = .seconds(60)
      let partition = try await log.createTopic(Self.name, settings).partitions[0]
      try await Self.fill(partition, 60)
      #expect(try await log.applyRetention().segments == 0)
      let before = partition.table.segments
      fixture.time.advance(by: .seconds(61))
      let report = try await log.applyRetention(Self.name)
      #expect(report.segments == before.count - 1)
      #expect(report.bytes == before.dropLast().reduce(0) { $0 + $1.bytes })
      #expect(report.partitions[0].first.value == before[before.count - 1].base)
      #expect(partition.extent().first == report.partitions[0].first)
      #expect(
        registry.scrape().contains(
          "varve_log_deleted_bytes_total{topic=\"events\"} \(report.bytes)"))
    }
    try await fixture.withLog { log in
      let partition = try log.topic(Self.name).partitions[0]
      #expect(try partition.contents().last?.offset == 59)
      #expect(partition.status == .open)
    }
  }

  @Test func consumersAndSnapshotsBlockRetentionUnlessForced() async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      var settings = smallSegments()
      settings.retentionBytes = 0
      let partition = try await log.createTopic(Self.name, settings).partitions[0]
      try await Self.fill(partition, 60)
      try await log.commit(try ConsumerName("fast"), partition.id, position: 50)
      try await log.commit(try ConsumerName("search"), partition.id, position: 20, kind: .snapshot)
      var part = try await log.applyRetention().partitions.first { $0.partition == partition.id }
      #expect(part?.heldBack?.name.text == "search")
      #expect(part?.heldBack?.kind == .snapshot)
      #expect(try #require(part?.first) <= 20)
      #expect(try #require(part?.segments) > 0)
      try await log.removeConsumer(try ConsumerName("search"))
      part = try await log.applyRetention().partitions.first { $0.partition == partition.id }
      #expect(part?.heldBack?.name.text == "fast")
      part = try await log.applyRetention(force: true).partitions.first { $0.partition == partition.id }
      #expect(part?.heldBack == nil)
      #expect(partition.table.segments.count == 1)
    }
  }

  @Test func compactionReportsSavings() async throws {
    let fixture = try MaintenanceFixture()
    let registry = MetricRegistry()
    try await fixture.withLog(registry: registry) { log in
      var settings = smallSegments()
      settings.cleanup = .compact
      let partition = try await log.createTopic(Self.name, settings).partitions[0]
      try await log.createTopic(.test("other"), smallSegments())
      try await Self.fill(partition, 100)
      let report = try await log.compact()
      #expect(Set(report.partitions.map(\.partition.topic)) == [Self.name, .metadata])
      let part = try #require(report.partitions.first { $0.partition == partition.id })
      #expect(part.before.records == Int(part.compactedEnd.value))
      #expect(part.after.records == 5)
      #expect(report.after.bytes < report.before.bytes)
      #expect(
        registry.scrape().contains(
          "varve_log_compacted_bytes_total{topic=\"events\"} \(part.before.bytes - part.after.bytes)"))
      try await Self.fill(partition, 10)
      #expect(try partition.contents().suffix(10).map(\.offset) == Array(100..<110))
    }
  }

  @Test func runsAutomatically() async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      var settings = TopicSettings()
      settings.segmentBytes = 256 << 10
      settings.batchBytesMaximum = 64 << 10
      settings.recordBytesMaximum = 64 << 10
      settings.cleanup = .compact
      let large = try await log.createTopic(.test("large"), settings).partitions[0]
      settings.segmentBytes = 128 << 10
      let small = try await log.createTopic(.test("small"), settings).partitions[0]
      settings.cleanup = .delete
      settings.retentionAge = .seconds(5)
      let old = try await log.createTopic(.test("old"), settings).partitions[0]
      let value = ByteBuffer(String(repeating: "v", count: 50_000))
      for index in 0..<30 {
        try await large.append(Record(key: ByteBuffer("k\(index % 3)"), value: value))
      }
      for index in 0..<6 {
        try await small.append(Record(key: ByteBuffer("k\(index % 3)"), value: value))
        try await old.append(Record(key: nil, value: value))
      }
      fixture.time.advance(by: .seconds(6))
      log.runMaintenance()
      #expect(try large.contents().count < 10)
      #expect(try small.contents().count == 6)
      #expect(old.table.segments.count == 1)
    }
  }

  @Test func compactedTopicRequiresKeys() async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      for cleanup in TopicSettings.Cleanup.allCases {
        var settings = smallSegments()
        settings.cleanup = cleanup
        let partition = try await log.createTopic(.test(cleanup.rawValue), settings).partitions[0]
        try await partition.append([Record("1", key: "a"), Record("2", key: "")])
        if cleanup == .delete {
          try await partition.append(Record("3"))
        } else {
          await #expect(throws: LogError.keyRequired(partition.id)) {
            try await partition.append([Record("3", key: "a"), Record("4")])
          }
          await #expect(throws: LogError.keyRequired(partition.id)) {
            try await partition.append([Record("5")], .written)
          }
        }
        #expect(try partition.contents().count == (cleanup == .delete ? 3 : 2))
      }
      try await log.alterTopic(.test("delete")) { $0.cleanup = .compact }
      let partition = try log.topic(.test("delete")).partitions[0]
      await #expect(throws: LogError.keyRequired(partition.id)) { try await partition.append(Record("6")) }
    }
    #expect(
      LogError.keyRequired(BarePartition.id).description
        == "events-0 is compacted, so every record needs a key")
  }

  @Test func compactsMetadataTopic() async throws {
    let fixture = try MaintenanceFixture()
    var topics: [TopicEntry] = []
    var consumers: [ConsumerPosition] = []
    try await fixture.withLog { log in
      for round in 0..<3 {
        for index in 0..<6 {
          let name = TopicName.test("topic-\(index)")
          if round == 0 { try await log.createTopic(name, smallSegments()) }
          let partition = try log.topic(name).partitions[0]
          for _ in 0..<10 {
            let end = try await partition.append(Record("v")).next
            try await log.commit(
              try ConsumerName("c\(index % 2)"), partition.id, position: end, durability: .written)
          }
        }
        try await log.alterTopic(.test("topic-1")) { $0.retentionBytes = round }
        if round == 1 { try await log.deleteTopic(.test("topic-5")) }
        if round == 1 { try await log.createTopic(.test("topic-5"), smallSegments()) }
        if round == 2 {
          try await log.removeConsumer(try ConsumerName("c0"), PartitionID(.test("topic-2"), 0))
        }
        // The segment is now old enough to be rolled.
        fixture.time.advance(by: .seconds(8 * 86_400))
        log.runMaintenance()
        try await log.metadata.sync()
      }
      #expect(log.metadata.table.segments.count == 4)
      (topics, consumers) = log.state.withLock { ($0.catalogue.topics, $0.catalogue.consumers) }
      var part = try #require(try await log.compact(.metadata).partitions.first)
      #expect(part.before.segments == 3)
      #expect(part.after.records < part.before.records / 4)
      // Compacts again when the tombstones have expired.
      fixture.time.advance(by: .seconds(2 * 86_400))
      let records = part.after.records
      part = try #require(try await log.compact(.metadata).partitions.first)
      #expect(part.after.records == records - 1)
      #expect(part.after.records == topics.count + consumers.count)
    }
    try await fixture.withLog { log in
      let found = log.state.withLock { ($0.catalogue.topics, $0.catalogue.consumers) }
      #expect(found.0 == topics)
      #expect(found.1 == consumers)
      #expect(!topics.isEmpty && !consumers.isEmpty)
      try await log.createTopic(.test("one-more"))
    }
  }

  @Test func readersAndWritersContinueDuringCompaction() async throws {
    let files = SimulatedFileSystem()
    let pool = try BlockingPool(name: "test", threads: 2, queueLimit: 64)
    let log = try await EventLog.open(.init(path: "/log"), files: files, pool: pool)
    var settings = smallSegments()
    settings.cleanup = .compactDelete
    let partition = try await log.createTopic(Self.name, settings).partitions[0]
    let count = 600
    let seen = try await withThrowingTaskGroup(of: [StoredRecord].self) { group in
      for _ in 0..<3 {
        group.addTask {
          var subscription = try await partition.subscribe(from: .beginning, options: .init(blockBytes: 512))
          var found: [StoredRecord] = []
          while subscription.nextOffset < LogOffset(Int64(count)) {
            found += try await subscription.next().records()
          }
          return found
        }
      }
      group.addTask {
        while partition.extent().end < LogOffset(Int64(count)) { try await log.compact(Self.name) }
        return []
      }
      for index in 0..<count {
        try await partition.append(
          Record(String(repeating: "v", count: index % 100) + "/\(index)", key: "k\(index % 13)"))
      }
      return try await group.reduce(into: []) { $0.append($1) }
    }
    let expected = CompactionTests.state(try partition.contents())
    #expect(expected.count == 13)
    for found in seen where !found.isEmpty {
      #expect(CompactionTests.state(found) == expected)
      #expect(zip(found, found.dropFirst()).allSatisfy { $0.offset < $1.offset })
    }
    #expect(seen.filter { !$0.isEmpty }.count == 3)
    try await log.compact(Self.name)
    #expect(CompactionTests.state(try partition.contents()) == expected)
    try await log.close()
  }

  @Test func failureDoesNotStopOtherPartitions() async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      var settings = smallSegments()
      settings.retentionBytes = 0
      let names = ["a", "b", "c"].map { TopicName.test($0) }
      for name in names {
        try await Self.fill(try await log.createTopic(name, settings).partitions[0], 40)
      }
      let rule = fixture.files.faults.add(
        FaultRule(.fail(.inputOutput), on: [.rename], of: .inside("/log/b-0")))
      let error = await #expect(throws: LogError.self) { try await log.applyRetention() }
      guard case .file(let cause)? = error else {
        Issue.record("\(String(describing: error))")
        return
      }
      #expect(cause.number == .inputOutput)
      fixture.files.faults.remove(rule)
      let counts = try names.map { try log.topic($0).partitions[0].table.segments.count }
      #expect(counts[0] == 1 && counts[1] > 1 && counts[2] == 1)
      try await log.applyRetention()
      #expect(try log.topic(names[1]).partitions[0].table.segments.count == 1)
    }
  }

  @Test func rejectsUnknownTopicsAndClosedLog() async throws {
    let fixture = try MaintenanceFixture()
    let log = try await fixture.open()
    await #expect(throws: LogError.unknownTopic(Self.name)) { try await log.compact(Self.name) }
    await #expect(throws: LogError.unknownTopic(Self.name)) { try await log.applyRetention(Self.name) }
    try await log.close()
    await #expect(throws: LogError.closed) { try await log.compact() }
    await #expect(throws: LogError.closed) { try await log.applyRetention() }
  }

  @Test func topicDeletionWaitsForRunningMaintenance() async throws {
    let maintenance = PartitionMaintenance()
    let events = LockedValue<[String]>([])
    let begun = ThreadSemaphore()
    let proceed = ThreadSemaphore()
    let worker = try SystemThread.start(name: "maintenance") {
      _ = maintenance.perform { _ in
        begun.signal()
        proceed.wait()
        events.withLock { $0.append("left") }
      }
    }
    begun.wait()
    let remover = try SystemThread.start(name: "remover") {
      maintenance.retire()
      events.withLock { $0.append("set aside") }
    }
    proceed.signal()
    worker.join()
    remover.join()
    #expect(events.withLock { $0 } == ["left", "set aside"])
    #expect(maintenance.perform { _ in true } == nil)
  }

  @Test func shortJobsRunBetweenSegmentsOfLongOnes() throws {
    let scheduler = try MaintenanceScheduler(name: "scheduler", interval: .seconds(1), time: ManualTime())
    let events = LockedValue<[String]>([])
    let begun = ThreadSemaphore()
    let proceed = ThreadSemaphore()
    scheduler.submitLong {
      begun.signal()
      proceed.wait()
      scheduler.runShortJobs()
      events.withLock { $0.append("long") }
      begun.signal()
      proceed.wait()
    } orElse: {
      events.withLock { $0.append("dropped") }
    }
    begun.wait()
    scheduler.submit { events.withLock { $0.append("short") } }
    proceed.signal()
    begun.wait()
    scheduler.submitLong {
      events.withLock { $0.append("second") }
    } orElse: {
      events.withLock { $0.append("second dropped") }
      proceed.signal()
    }
    scheduler.stop()
    scheduler.submitLong {
      events.withLock { $0.append("third") }
    } orElse: {
      events.withLock { $0.append("third dropped") }
    }
    #expect(events.withLock { $0 } == ["short", "long", "second dropped", "third dropped"])
  }
}

/// A log with a manual clock, so that maintenance runs only when the test requests it.
struct MaintenanceFixture {
  let time = ManualTime()
  let files: SimulatedFileSystem
  let pool: BlockingPool

  init() throws {
    files = SimulatedFileSystem(time: time)
    pool = try BlockingPool(name: "test", threads: 2, queueLimit: 64)
  }

  func open(
    keysMaximum: Int = 1000, registry: MetricRegistry = MetricRegistry()
  ) async throws -> EventLog {
    var configuration = EventLog.Configuration(path: "/log")
    configuration.compactionKeysMaximum = keysMaximum
    return try await EventLog.open(
      configuration, files: files, pool: pool, time: time, registry: registry)
  }

  /// Opens the log, runs `body`, and closes it.
  func withLog<Result>(
    registry: MetricRegistry = MetricRegistry(), _ body: (EventLog) async throws -> Result
  ) async throws -> Result {
    try await TestKit.withLog(open(registry: registry), body)
  }
}

extension TopicName {
  static func test(_ text: String) -> TopicName {
    do throws(LogError) { return try TopicName(text) } catch { preconditionFailure("\(error)") }
  }
}

extension MetricRegistry {
  /// The metrics as text.
  func scrape() -> String {
    var text = ByteBuffer()
    render(into: &text)
    return String(validating: text) ?? ""
  }
}
