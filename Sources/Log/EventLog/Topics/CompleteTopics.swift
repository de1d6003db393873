import Observability

/// The rules for topics from which tables are computed: `EventLog.Configuration.completeTopics`.
extension TopicSettings {
  /// The settings that prevent a replay, because the topic would lose or change records, or would not have
  /// them in one order.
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

/// A way in which a topic loses records.
public enum RecordRemoval: Sendable {
  case compaction, deletion
}

extension TopicSettings {
  public var expiresEvents: Bool { cleanup.deletes && (retentionAge != nil || retentionBytes != nil) }

  /// The settings that remove records which the former settings would keep.
  func removals(since old: TopicSettings) -> [(key: String, removal: RecordRemoval)] {
    func isLowered<Limit: Comparable>(_ limit: Limit?, from former: Limit?) -> Bool {
      guard cleanup.deletes, let limit else { return false }
      return !old.cleanup.deletes || former.map { limit < $0 } ?? true
    }
    let rules: [(Bool, String, RecordRemoval)] = [
      (cleanup.compacts && !old.cleanup.compacts, "cleanup", .compaction),
      (isLowered(retentionAge, from: old.retentionAge), "retention_age", .deletion),
      (isLowered(retentionBytes, from: old.retentionBytes), "retention_bytes", .deletion),
    ]
    return rules.filter(\.0).map { (key: $0.1, removal: $0.2) }
  }
}

extension TopicName {
  /// The name prefix of the topics that store a declared projection's order of events. They are complete
  /// topics too.
  public static let orderPrefix = "varve.order."
  /// The name prefix of journals, the topics through which the events of a domain pass. Their records never
  /// leave the cluster.
  public static let journalPrefix = "varve.journal."

  public var journal: TopicName { get throws(LogError) { try TopicName(Self.journalPrefix + text) } }
  public var isJournal: Bool { text.hasPrefix(Self.journalPrefix) }
  var ownerOfJournal: TopicName? {
    isJournal ? try? TopicName(String(text.dropFirst(Self.journalPrefix.count))) : nil
  }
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
    if let old, name.isJournal, case let lowersRecords = settings.recordBytesMaximum < old.recordBytesMaximum,
      lowersRecords || settings.batchBytesMaximum < old.batchBytesMaximum
    {
      throw .invalidSetting(
        topic: name.text, key: lowersRecords ? "record_bytes_maximum" : "batch_bytes_maximum",
        reason: "a journal must take every batch of commands")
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

  /// Refuses new settings of a topic after which a declared projection could not be rebuilt.
  public func requireRebuilds(from name: TopicName, with settings: TopicSettings) async throws(LogError) {
    for (key, removal) in settings.removals(since: try topic(name).settings) {
      guard let reason = await objection(to: removal, in: name) else { continue }
      throw .invalidSetting(
        topic: name.text, key: key,
        reason:
          "\(reason); `varve log erase` removes one key, and `varve log topic alter` with --accept-loss makes this change anyway"
      )
    }
  }

  /// The reason why a topic must keep the records that a removal would delete; nil if no projection needs the
  /// records.
  public func objection(to removal: RecordRemoval, in name: TopicName) async -> String? {
    do {
      let names = try await configuration.dependents(self, name, removal)
      return names.isEmpty
        ? nil
        : "the tables of \(names.joined(separator: ", ")) could not be rebuilt without the removed events"
    } catch {
      return "declared projections may need the events, and their list cannot be read: \(error)"
    }
  }

  /// Resets the retention and compaction settings that a command with `--log` has stored for a complete
  /// topic.
  public func restoreCompleteTopics() async throws(LogError) {
    for topic in topics where configuration.completeTopics.contains(topic.name.text) {
      let keys = topic.settings.obstaclesToReplay.map(\.key).filter { $0 != "partitions" }
      if keys.isEmpty { continue }
      try await alterTopic(topic.name) { settings in
        settings.retentionAge = nil
        settings.retentionBytes = nil
        settings.cleanup = .delete
        settings.timestampType = .createTime
      }
      shared.logger.warning(
        "stored settings removed from a topic that must keep all events",
        ["topic": .string(topic.name.text), "settings": .string(keys.joined(separator: ", "))])
    }
  }
}
