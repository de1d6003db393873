public import EventLog
import Runtime

/// Settings of a topic in a Kafka cluster: cleanup, retention and maximum sizes. Replication, placement and storage are each
/// cluster's own.
extension TopicSettings {
  /// Returns the settings by Kafka's names.
  ///
  /// - Parameter addedBytes: added to the maximum size of a batch.
  public func kafkaSettings(addedBytes: Int = 0) -> [(name: String, value: String)] {
    let cleanup =
      switch cleanup {
      case .delete: "delete"
      case .compact: "compact"
      case .compactDelete: "compact,delete"
      }
    return [
      ("cleanup.policy", cleanup), ("retention.ms", Self.milliseconds(retentionAge)),
      ("retention.bytes", retentionBytes.map { String($0) } ?? "-1"),
      ("delete.retention.ms", Self.milliseconds(tombstoneRetention)),
      ("min.compaction.lag.ms", Self.milliseconds(compactionLag)),
      ("max.compaction.lag.ms", compactionLagMaximum.map { Self.milliseconds($0) } ?? String(Int64.max)),
      ("max.message.bytes", String(batchBytesMaximum + addedBytes)),
      ("message.timestamp.type", "CreateTime"),
    ]
  }

  /// The settings that differ from a topic's current settings in Kafka. A higher `max.message.bytes` in Kafka
  /// is kept.
  public func kafkaChanges(of current: [String: String]) -> [String: String] {
    var changes: [String: String] = [:]
    for (name, value) in kafkaSettings() {
      guard let now = current[name], now != value else { continue }
      if name == "max.message.bytes", let now = Int(now), let value = Int(value), now >= value { continue }
      if name == "cleanup.policy", Self.policies(now) == Self.policies(value) { continue }
      changes[name] = value
    }
    return changes
  }

  /// Takes over the settings of a topic in Kafka. Missing and unreadable settings are left as they are.
  ///
  /// - Parameter addedBytes: added to the maximum size of a batch.
  public mutating func apply(kafka: [String: String], addedBytes: Int = 0) {
    if let text = kafka["cleanup.policy"] {
      switch Self.policies(text) {
      case ["delete"]: cleanup = .delete
      case ["compact"]: cleanup = .compact
      case ["compact", "delete"]: cleanup = .compactDelete
      default: break
      }
    }
    if let value = Self.number("retention.ms", kafka) {
      retentionAge = value < 0 ? nil : max(.seconds(1), Self.duration(value))
    }
    if let value = Self.number("retention.bytes", kafka) { retentionBytes = value < 0 ? nil : Int(value) }
    if let value = Self.number("delete.retention.ms", kafka), value >= 0 {
      tombstoneRetention = Self.duration(value)
    }
    if let value = Self.number("min.compaction.lag.ms", kafka), value >= 0 {
      compactionLag = Self.duration(value)
    }
    if let value = Self.number("max.compaction.lag.ms", kafka), value > 0 {
      compactionLagMaximum = value == .max ? nil : Self.duration(value)
    }
    if let value = Self.number("max.message.bytes", kafka), value > 0 {
      let bytes = min(Int(value) + addedBytes, RecordLimits.payloadBytesMaximum)
      batchBytesMaximum = max(batchBytesMaximum, bytes)
      recordBytesMaximum = max(recordBytesMaximum, bytes)
      queueBytesMaximum = max(queueBytesMaximum, batchBytesMaximum)
    }
  }

  private static func policies(_ text: String) -> [String] {
    text.split(separator: ",").map { String($0.filter { $0 != " " }) }.sorted()
  }

  private static func number(_ name: String, _ settings: [String: String]) -> Int64? {
    settings[name].flatMap { Int64($0) }
  }

  private static func duration(_ milliseconds: Int64) -> Duration {
    min(.milliseconds(milliseconds), durationMaximum)
  }

  private static func milliseconds(_ duration: Duration?) -> String {
    duration.map { String($0.wholeNanoseconds / 1_000_000) } ?? "-1"
  }
}
