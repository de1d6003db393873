import Core
import Runtime
import TestKit
import Testing

@testable import EventLog

@Suite("Maximum compaction lag")
struct CompactionDeadlineTests {
  private static let name = TopicName.test("users")
  /// The default of the log.
  private static let interval = 30

  private static func settings(maximum: Int?, minimum: Int = 0) -> TopicSettings {
    var settings = TopicSettings()
    settings.cleanup = .compact
    settings.compactionLag = .seconds(minimum)
    settings.compactionLagMaximum = maximum.map { .seconds($0) }
    settings.tombstoneRetention = .seconds(3000)
    return settings
  }

  /// Runs maintenance at its interval until `isDone`. Returns the seconds that have passed, or nil after `limit` seconds.
  private func maintain(
    _ log: EventLog, _ fixture: MaintenanceFixture, limit: Int, until isDone: ([String]) -> Bool
  ) async throws -> Int? {
    let partition = try log.topic(Self.name).partitions[0]
    for seconds in stride(from: Self.interval, through: limit, by: Self.interval) {
      fixture.time.advance(by: .seconds(Self.interval))
      log.runMaintenance()
      // The writer thread rolls the segment before it serves a later append.
      try await partition.append(Record("tick", key: "tick"))
      if isDone(try partition.contents().filter { $0.text != "tick" }.map(\.text)) { return seconds }
    }
    return nil
  }

  private func delete(in partition: Partition) async throws {
    // A timestamp in the future must not postpone the deletion.
    let timestamp: Int64? = partition.settings.compactionLag == .zero ? 1 << 50 : nil
    try await partition.append(Record("secret", key: "a", timestamp: timestamp))
    try await partition.append([Record(key: ByteBuffer("a"), value: nil), Record("kept", key: "b")])
  }

  @Test(arguments: [(60, 0), (100, 0), (300, 0), (300, 120), (300, 240)], [0, 30, 90])
  func deletedValueIsRemovedInTime(lag: (maximum: Int, minimum: Int), after delay: Int) async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      let settings = Self.settings(maximum: lag.maximum, minimum: lag.minimum)
      let partition = try await log.createTopic(Self.name, settings).partitions[0]
      _ = try await maintain(log, fixture, limit: delay) { _ in false }
      try await delete(in: partition)
      let seconds = try await maintain(log, fixture, limit: lag.maximum) { $0 == ["-", "kept"] }
      #expect(try #require(seconds) >= lag.minimum)
    }
  }

  @Test func withoutLimitLittleIsNotCompacted() async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      try await delete(in: try await log.createTopic(Self.name, Self.settings(maximum: nil)).partitions[0])
      let seconds = try await maintain(log, fixture, limit: 300) { $0.count < 3 }
      #expect(seconds == nil)
    }
  }

  @Test func restartDoesNotPostponeTheDeletion() async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      try await delete(in: try await log.createTopic(Self.name, Self.settings(maximum: 86_400)).partitions[0])
    }
    try await fixture.withLog { log in
      let seconds = try await maintain(log, fixture, limit: 300) { $0 == ["-", "kept"] }
      #expect(seconds == 2 * Self.interval)
    }
  }

  @Test func expiredTombstoneIsRemovedAlthoughNothingIsNew() async throws {
    let fixture = try MaintenanceFixture()
    try await fixture.withLog { log in
      let partition = try await log.createTopic(Self.name, Self.settings(maximum: 86_400)).partitions[0]
      try await delete(in: partition)
      _ = try await maintain(log, fixture, limit: 300) { $0 == ["-", "kept"] }
      fixture.time.advance(by: .seconds(2900))
      let seconds = try await maintain(log, fixture, limit: 300) { $0 == ["kept"] }
      // The first pass ran after 60 seconds, and the tombstone stays for 3000 from then.
      #expect(seconds == 120)
      // A long limit does not make every run roll a segment.
      #expect(partition.table.segments.count == 2)
    }
  }
}
