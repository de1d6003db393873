import Observability

/// The rules for topics from which tables are computed: `EventLog.Configuration.completeTopics`.
extension TopicSettings {
  /// The settings with which a topic would lose or change records, or would not have them in one order.
  public var obstaclesToReplay: [(key: String, reason: String)] {
    let retention = "has a retention limit but must keep all events"
    let rules = [
      (partitions != 1, "partitions", "has \(partitions) partitions but must have one"),
      (cleanup.compacts, "cleanup", "is compacted but must not be"),
      (cleanup.deletes && retentionAge != nil, "retention_age", retention),
      (cleanup.deletes && retentionBytes != nil, "retention_bytes", retention),
      (
        timestampType != .createTime, "timestamp_type",
        "has the times of appends but must keep those of the events"
      ),
    ]
    return rules.filter(\.0).map { (key: $0.1, reason: $0.2) }
  }
}

extension TopicName {
  /// The beginning of the names of the topics with a declared projection's order of events. They are complete topics too.
  public static let orderPrefix = "varve.order."
}

extension EventLog {
  /// Refuses settings with which tables could not be computed from a complete topic, or from a change topic.
  ///
  /// - Parameter old: the settings so far. Their number of partitions cannot be taken back.
  func checkCompleteness(of name: TopicName, _ settings: TopicSettings, old: TopicSettings? = nil)
    throws(LogError)
  {
    if let old, old.changeSources != nil, name.text.hasPrefix(TopicName.changesPrefix),
      settings.cleanup != .compact || settings.partitions != old.partitions
    {
      throw .invalidSetting(
        topic: name.text, key: settings.cleanup != .compact ? "cleanup" : "partitions",
        reason: "a change topic keeps the latest record of every row, in one partition")
    }
    guard configuration.completeTopics.contains(name.text) || name.text.hasPrefix(TopicName.orderPrefix)
    else { return }
    let isPartitioned = configuration.partitionedTopics.contains(name.text)
    let keepsPartitions = old.map { $0.partitions == settings.partitions } ?? isPartitioned
    if let obstacle = settings.obstaclesToReplay.first(where: { $0.key != "partitions" || !keepsPartitions })
    {
      throw .invalidSetting(
        topic: name.text, key: obstacle.key,
        reason: "tables are computed from this topic, so it keeps all events unchanged and in "
          + (isPartitioned ? "the partitions that it was created with" : "one partition"))
    }
  }

  /// Takes back retention and compaction that a command with `--log` has stored for a complete topic.
  public func restoreCompleteTopics() async throws(LogError) {
    for topic in topics where configuration.completeTopics.contains(topic.name.text) {
      let keys = topic.settings.obstaclesToReplay.map(\.key).filter { $0 != "partitions" }
      if keys.isEmpty { continue }
      try await alterTopic(topic.name) { settings in
        (settings.retentionAge, settings.retentionBytes) = (nil, nil)
        (settings.cleanup, settings.timestampType) = (.delete, .createTime)
      }
      shared.logger.warning(
        "stored settings removed from a topic that must keep all events",
        ["topic": .string(topic.name.text), "settings": .string(keys.joined(separator: ", "))])
    }
  }
}
