import Configuration
import EventLog
import FileService

/// The keys of the configuration that concern the whole cluster, as the texts that the log has. None of them is a secret.
package struct SharedConfiguration: Sendable {
  private static let durations = ValueFormat<Duration>.duration(.seconds(1) ... .seconds(3650 * 86_400))
  private static let counts = ValueFormat<Int>.integer(BackupConfiguration.counts)

  let values: [String: String]

  init(_ values: [String: String]) { self.values = values }

  init(of node: NodeConfiguration) {
    var values: [String: String] = [:]
    for (key, limit) in node.history.limits {
      values["history.\(key)"] = limit.amount.map(Self.durations.write)
    }
    values["backup.interval"] = node.backup.interval.map(Self.durations.write)
    values["backup.history"] = node.backup.history.map(Self.durations.write)
    values["backup.keep"] = node.backup.keep.map(Self.counts.write)
    for (name, schedule) in node.files.snapshots {
      values["files.snapshots.\(name.text).every"] = Self.durations.write(schedule.interval)
      values["files.snapshots.\(name.text).keep"] = Self.counts.write(schedule.keep)
    }
    for (topic, change) in node.topicEntries {
      let name = ValueFormat<ConfiguredTopic>.configuredTopic.write(topic)
      for (key, text) in change.texts + [(key: "listed", text: "true")] {
        values["topics.\(name).\(key)"] = text
      }
    }
    self.values = values
  }

  package var backupInterval: Duration? { get throws { try value("backup.interval", Self.durations) } }
  package var backupHistory: Duration {
    get throws { try value("backup.history", Self.durations) ?? BackupConfiguration.standardHistory }
  }
  package var backupsKept: Int? { get throws { try value("backup.keep", Self.counts) } }

  func history(of topic: String) throws -> Duration? {
    try HistoryConfiguration.keys[topic].flatMap { try value("history.\($0)", Self.durations) }
  }

  var snapshotSchedules: [SnapshotSchedule] {
    get throws {
      try sections(under: "files.snapshots.").sorted { $0.key < $1.key }.compactMap { name, keys in
        // One node may have removed the schedule before another node has edited one of its keys.
        guard let every = keys["every"], let keep = keys["keep"] else { return nil }
        return SnapshotSchedule(
          name: name, every: try Self.durations.read(every), keep: try Self.counts.read(keep))
      }
    }
  }

  /// The settings of each entry under `topics`, including `*`.
  var topics: [String: [String: String]] { sections(under: "topics.") }

  private func sections(under prefix: String) -> [String: [String: String]] {
    var sections: [String: [String: String]] = [:]
    for (key, text) in entries(under: prefix) {
      guard let dot = key.lastIndex(of: ".") else { continue }
      sections[String(key[..<dot]), default: [:]][String(key[dot...].dropFirst())] = text
    }
    return sections
  }

  /// The settings of new topics. Throws if they contradict each other.
  var topicDefaults: TopicSettings {
    get throws {
      var settings = TopicSettings()
      try TopicChange(texts: Dictionary(uniqueKeysWithValues: entries(under: "topics.*."))).apply(
        to: &settings)
      try settings.validate(topic: "*")
      return settings
    }
  }

  private func value<Value: Sendable>(_ key: String, _ format: ValueFormat<Value>) throws -> Value? {
    guard let text = values[key] else { return nil }
    return try format.read(text)
  }

  private func entries(under prefix: String) -> [(String, String)] {
    values.filter { $0.key.hasPrefix(prefix) }.sorted { $0.key < $1.key }.map {
      (String($0.key.dropFirst(prefix.count)), $0.value)
    }
  }
}
