import ClusterSettings
import CommandLine
import EventLog
import Observability

/// Carries out the section `topics` on the leader.
struct ConfiguredTopics: Sendable {
  let log: EventLog
  let reserved: ReservedNames
  let logger: Logger

  /// Gives the topics the settings that have changed. The other settings stay, because a client may have altered them.
  func apply(_ change: SharedSettings.Change) async throws -> [String: SharedSettings.Refusal] {
    let all = SharedConfiguration(change.all)
    let entries = all.topics
    let defaults = try all.topicDefaults
    var refusals: [String: SharedSettings.Refusal] = [:]
    for (text, changed) in SharedConfiguration(change.changed).topics.sorted(by: { $0.key < $1.key })
    where text != "*" {
      let name = try TopicName(text)
      let refusal = try await attempt(on: name) {
        if log.hasTopic(name) { return try await alter(name, TopicChange(texts: changed)) }
        try await create(name, TopicChange(texts: entries[text] ?? [:]), defaults)
      }
      for key in changed.keys { refusals["topics.\(text).\(key)"] = refusal }
    }
    return refusals
  }

  /// Creates the listed topics that are missing, and alters none.
  func createMissing(of inForce: SharedConfiguration) async throws {
    for (text, entry) in inForce.topics.sorted(by: { $0.key < $1.key }) where text != "*" {
      let name = try TopicName(text)
      let change = try TopicChange(texts: entry)
      guard log.hasTopic(name) else {
        _ = try await attempt(on: name) { try await create(name, change, log.topicDefaults) }
        continue
      }
      let existing = try log.topic(name).settings
      if Self.settings(existing, after: change) == existing { continue }
      logger.warning(
        "topic differs from the configuration, and keeps its settings",
        ["topic": .string(text), "hint": "varve log topic alter"])
    }
  }

  /// A wrong setting ends the start of a single node. In a cluster, one leader after another would end.
  private func attempt(on name: TopicName, _ body: () async throws -> Void) async throws -> SharedSettings
    .Refusal?
  {
    do {
      try await body()
      return nil
    } catch {
      try Task.checkCancellation()
      var refusal = SharedSettings.Refusal("topics.\(name) was not applied: \(error)", isFinal: false)
      if case LogError.invalidSetting(_, let key, let reason) = error {
        let message = "topics.\(name).\(key) is refused: \(reason)"
        if log.replica == nil {
          throw CommandFailure(.configuration, message, hint: "nothing of it was stored")
        }
        refusal = SharedSettings.Refusal(message, isFinal: true)
      }
      logger.error(
        "applying a configured topic failed", ["topic": .string(name.text), "cause": .error(error)])
      return refusal
    }
  }

  private func create(_ name: TopicName, _ change: TopicChange, _ defaults: TopicSettings) async throws {
    try change.requireHarmless(ifAppliedTo: name)
    var settings = reserved.settings(ofNew: name, defaults: defaults)
    change.apply(to: &settings)
    try await log.createTopic(name, settings)
    logger.info("topic created", ["topic": .string(name.text), "partitions": .int(settings.partitions)])
  }

  private func alter(_ name: TopicName, _ change: TopicChange) async throws {
    try change.requireHarmless(ifAppliedTo: name)
    try await log.alterTopic(name) { settings in
      let stored = settings
      settings = Self.settings(stored, after: change)
      do { try settings.validate(topic: name.text) } catch {
        // These limit each other, and a client may have changed one that the configuration does not name.
        settings.recordBytesMaximum = stored.recordBytesMaximum
        settings.batchBytesMaximum = stored.batchBytesMaximum
        settings.queueBytesMaximum = stored.queueBytesMaximum
        logger.warning(
          "topic keeps its size limits, because the configured settings do not fit",
          ["topic": .string(name.text), "cause": .error(error), "hint": "varve log topic alter"])
      }
    }
  }

  private static func settings(_ stored: TopicSettings, after change: TopicChange) -> TopicSettings {
    var settings = stored
    change.apply(to: &settings)
    // A client may have added partitions.
    settings.partitions = max(settings.partitions, stored.partitions)
    return settings
  }
}
