import Core
import EventLog
import KafkaProtocol
import Testing

@testable import KafkaGateway

/// The settings of topics under Kafka's names.
@Suite struct TopicConfigTests {
  private func settings(
    _ changes: [String: String?], of settings: TopicSettings = TopicSettings()
  ) throws -> TopicSettings {
    var settings = settings
    try TopicConfig.apply(changes.map { ($0.key, $0.value) }, to: &settings, defaults: TopicSettings())
    try settings.validate(topic: "t")
    // As after a restart.
    return try TopicSettings(settings.event, topic: "t")
  }

  @Test(arguments: [
    ("min.insync.replicas", "2"), ("local.retention.ms", "1000"), ("compression.zstd.level", "-5"),
    ("unclean.leader.election.enable", "TRUE"), ("remote.log.delete.on.disable", "false"),
    ("min.cleanable.dirty.ratio", "0.01"), ("leader.replication.throttled.replicas", "0:1,1:1"),
    ("max.compaction.lag.ms", "5000"), ("max.compaction.lag.ms", "9223372036854775807"),
    ("flush.ms", "9223372036854775807"), ("segment.ms", "100"), ("segment.bytes", "14"),
    ("max.message.bytes", "2147483647"), ("max.message.bytes", "0"), ("retention.ms", "-1"),
    ("retention.bytes", "9223372036854775807"), ("compression.type", "uncompressed"),
    ("cleanup.policy", "delete,compact"),
  ])
  func valueIsReportedBackUntilItIsDeleted(name: String, value: String) throws {
    let config = try #require(TopicConfig.byName[name])
    let defaults = TopicSettings()
    let changed = try settings([name: value])
    #expect(config.value(in: changed) == value && config.source(in: changed, defaults: defaults) == .topic)
    let deleted = try settings([name: nil], of: changed)
    #expect(config.value(in: deleted) == config.value(in: defaults))
    #expect(config.source(in: deleted, defaults: defaults) == .default)
  }

  @Test(arguments: [
    ["min.insync.replicas": "two"], ["preallocate": "yes"], ["min.cleanable.dirty.ratio": "nan"],
    ["max.compaction.lag.ms": "0"], ["message.timestamp.after.max.ms": "-1"], ["segment.bytes": "2147483648"],
    ["max.compaction.lag.ms": "1000", "min.compaction.lag.ms": "2000"],
    ["message.format.version": String(repeating: "3", count: 10_000)],
  ])
  func invalidValueIsRefused(changes: [String: String]) {
    #expect(throws: (any Error).self) { try settings(changes) }
  }

  @Test func changeByOtherMeansReplacesTheValueOfAClient() throws {
    var changed = try settings(["retention.ms": "5000"])
    changed.retentionAge = .seconds(9)
    #expect(TopicConfig.byName["retention.ms"]?.value(in: changed) == "9000")
  }

  @Test(
    arguments: [
      (["after": "10"], [0, 1010], [1011, Int64.max]), (["before": "10"], [990, Int64.max], [989, 0]),
      (["difference": "10", "after": "20"], [990, 1020], [989, 1021]),
      (["before": "9223372036854775806", "after": "9223372036854775806"], [0, Int64.max], [Int64.min]),
    ] as [([String: String], [Int64], [Int64])])
  func timestampsAreLimited(limits: [String: String], accepted: [Int64], refused: [Int64]) throws {
    var changes: [String: String?] = [:]
    for (name, value) in limits { changes["message.timestamp.\(name).max.ms"] = value }
    var settings = try settings(changes)
    let found = try #require(TimestampLimits(settings, now: 1000))
    for timestamp in accepted + refused {
      let error = found.check(min(timestamp, 1000)...max(timestamp, 1000))?.error
      #expect(error == (refused.contains(timestamp) ? .invalidTimestamp : nil))
    }
    settings.timestampType = .appendTime
    #expect(TimestampLimits(settings, now: 1000) == nil)
  }
}
