import Core
import EventLog
import KafkaProtocol

/// A setting of topics by its name in Kafka.
struct TopicConfig: Sendable {
  /// The types that clients know.
  enum Kind: Int8 {
    case boolean = 1
    case string, integer
    case long = 5
    case double
    case list
  }

  let name: String
  let kind: Kind
  let documentation: String
  /// The value that is in force, or the default of a setting that the log does not have.
  private let read: @Sendable (TopicSettings) -> String
  /// Applies a new value; false if it is invalid.
  private let write: @Sendable (String, inout TopicSettings) -> Bool

  private init(
    _ name: String, _ kind: Kind, _ documentation: String,
    read: @escaping @Sendable (TopicSettings) -> String,
    write: @escaping @Sendable (String, inout TopicSettings) -> Bool
  ) {
    self.name = name
    self.kind = kind
    self.documentation = documentation
    self.read = read
    self.write = write
  }

  /// A setting that the log does not have, and that is only kept in `kafkaConfigs`. Programs and MirrorMaker set such ones on
  /// their topics, and fail if they are refused.
  private static func stored(
    _ name: String, _ kind: Kind, _ value: String, _ documentation: String = "Has no effect."
  ) -> TopicConfig {
    TopicConfig(name, kind, documentation, read: { _ in value }, write: { text, _ in kind.accepts(text) })
  }

  private static func timestampLimit(_ name: String, _ documentation: String) -> TopicConfig {
    TopicConfig(
      name, .long, documentation, read: { _ in String(Int64.max) },
      write: { text, _ in Int64(text).map { $0 >= 0 } ?? false })
  }

  /// - Parameter range: values outside of it, which Kafka accepts, are replaced by its nearest end.
  private static func duration(
    _ name: String, _ documentation: String, _ path: any WritableKeyPath<TopicSettings, Duration> & Sendable,
    in range: ClosedRange<Duration> = .zero...TopicSettings.durationMaximum
  ) -> TopicConfig {
    TopicConfig(name, .long, documentation, read: { String($0[keyPath: path].milliseconds) }) {
      text, settings in
      guard let value = Int64(text), value >= 0 else { return false }
      settings[keyPath: path] = range.nearest(to: .milliseconds(value))
      return true
    }
  }

  private static let fromOneSecond = Duration.seconds(1)...TopicSettings.durationMaximum

  /// The settings of Kafka 3.9 and 4, by name.
  static let all: [TopicConfig] = [
    TopicConfig(
      "cleanup.policy", .list,
      "delete: by age and size; compact: keep the newest record of each key; or both.",
      read: { $0.cleanup.kafkaName }
    ) { text, settings in
      guard let cleanup = TopicSettings.Cleanup(kafkaName: text) else { return false }
      settings.cleanup = cleanup
      return true
    },
    stored("compression.gzip.level", .integer, "-1"),
    stored("compression.lz4.level", .integer, "9"),
    TopicConfig(
      "compression.type", .string,
      "producer keeps batches as clients send them. Others apply to the node's own records.",
      read: { $0.compression == .none ? "producer" : $0.compression.description }
    ) { text, settings in
      guard
        let compression = ["producer", "uncompressed"].contains(text) ? Compression.none : Compression(text)
      else { return false }
      settings.compression = compression
      return true
    },
    stored("compression.zstd.level", .integer, "3"),
    duration("delete.retention.ms", "Time that tombstones stay in a compacted topic.", \.tombstoneRetention),
    stored("file.delete.delay.ms", .long, "0"),
    stored("flush.messages", .long, "1"),
    duration(
      "flush.ms", "Time after which records are synced that no client waits for.", \.flushInterval,
      in: .milliseconds(1)...TopicSettings.flushIntervalMaximum),
    stored("follower.replication.throttled.replicas", .list, ""),
    stored("index.interval.bytes", .integer, "4096"),
    stored("leader.replication.throttled.replicas", .list, ""),
    stored("local.retention.bytes", .long, "-2"),
    stored("local.retention.ms", .long, "-2"),
    TopicConfig(
      "max.compaction.lag.ms", .long, "Time within which compaction removes a replaced or deleted record.",
      read: { String($0.compactionLagMaximum?.milliseconds ?? .max) }
    ) { text, settings in
      guard let value = Int64(text), value > 0 else { return false }
      settings.compactionLagMaximum =
        value == .max ? nil : min(.milliseconds(value), TopicSettings.durationMaximum)
      return true
    },
    TopicConfig(
      "max.message.bytes", .integer, "Limit of a batch, compressed.", read: { String($0.batchBytesMaximum) }
    ) { text, settings in
      guard let value = Int32(text), value >= 0 else { return false }
      let bytes = (64...RecordLimits.payloadBytesMaximum).nearest(to: Int(value))
      settings.batchBytesMaximum = bytes
      // Kafka has one limit for batches and records.
      settings.recordBytesMaximum = bytes
      settings.queueBytesMaximum = max(settings.queueBytesMaximum, bytes)
      return true
    },
    stored("message.downconversion.enable", .boolean, "false"),
    stored("message.format.version", .string, "3.0-IV1"),
    timestampLimit(
      TimestampLimits.after, "Time by which a record's timestamp may be ahead of the node's clock."),
    timestampLimit(
      TimestampLimits.before, "Time by which a record's timestamp may be behind the node's clock."),
    timestampLimit(TimestampLimits.difference, "Limit in both directions, unless they have their own."),
    TopicConfig(
      "message.timestamp.type", .string, "CreateTime: as producers say; LogAppendTime: of the append.",
      read: { $0.timestampType.kafkaName }
    ) { text, settings in
      guard let type = TopicSettings.TimestampType.allCases.first(where: { $0.kafkaName == text }) else {
        return false
      }
      settings.timestampType = type
      return true
    },
    stored("min.cleanable.dirty.ratio", .double, "0.5"),
    duration("min.compaction.lag.ms", "Age below which records are not compacted.", \.compactionLag),
    stored(
      "min.insync.replicas", .integer, "1",
      "Nodes that must be in sync for acks=all. Has no effect outside a cluster."),
    stored("preallocate", .boolean, "false"),
    stored("remote.log.copy.disable", .boolean, "false"),
    stored("remote.log.delete.on.disable", .boolean, "false"),
    stored("remote.storage.enable", .boolean, "false"),
    TopicConfig(
      "retention.bytes", .long, "Size of a partition above which old segments are deleted; -1: none.",
      read: { $0.retentionBytes.map { String($0) } ?? "-1" }
    ) { text, settings in
      guard let value = Int(text) else { return false }
      settings.retentionBytes = value < 0 ? nil : min(value, TopicSettings.retentionBytesMaximum)
      return true
    },
    TopicConfig(
      "retention.ms", .long, "Age at which segments are deleted; -1: never.",
      read: { $0.retentionAge.map { String($0.milliseconds) } ?? "-1" }
    ) { text, settings in
      guard let value = Int64(text), value >= -1 else { return false }
      settings.retentionAge = value < 0 ? nil : fromOneSecond.nearest(to: .milliseconds(value))
      return true
    },
    TopicConfig(
      "segment.bytes", .integer, "Size at which the next segment begins.", read: { String($0.segmentBytes) }
    ) { text, settings in
      guard let value = Int32(text), value > 0 else { return false }
      settings.segmentBytes = max(Int(value), TopicSettings.segmentBytesMinimum)
      return true
    },
    stored("segment.index.bytes", .integer, "10485760"),
    stored("segment.jitter.ms", .long, "0"),
    duration("segment.ms", "Age at which the next segment begins.", \.segmentAge, in: fromOneSecond),
    stored("unclean.leader.election.enable", .boolean, "false"),
  ]

  static let byName = Dictionary(uniqueKeysWithValues: all.map { ($0.name, $0) })

  /// The value that clients see. Tools compare it with the one that they sent, so that one is reported while it is in force.
  func value(in settings: TopicSettings) -> String { sentValue(in: settings) ?? read(settings) }

  func source(in settings: TopicSettings, defaults: TopicSettings) -> ConfigSource {
    sentValue(in: settings) == nil && read(settings) == read(defaults) ? .default : .topic
  }

  /// Nil if no client has set a value, or if it was replaced since, for example by `varve log topic alter`.
  private func sentValue(in settings: TopicSettings) -> String? {
    guard let text = settings.kafkaConfigs[name] else { return nil }
    var applied = settings
    return write(text, &applied) && read(applied) == read(settings) ? text : nil
  }

  /// Applies settings by name. Those without a value get their defaults.
  static func apply(
    _ changes: [(name: String, value: String?)], to settings: inout TopicSettings, defaults: TopicSettings
  ) throws(CallFailure) {
    for (name, value) in changes {
      guard let config = byName[name] else {
        throw CallFailure(.invalidConfig, "unknown topic setting \(name)")
      }
      let text = value ?? config.read(defaults)
      if !config.write(text, &settings) { throw CallFailure(.invalidConfig, "\(name) cannot be \(text)") }
      settings.kafkaConfigs[name] = value
    }
  }
}

/// The range of timestamps that a topic accepts from Kafka clients.
struct TimestampLimits {
  fileprivate static let before = "message.timestamp.before.max.ms"
  fileprivate static let after = "message.timestamp.after.max.ms"
  fileprivate static let difference = "message.timestamp.difference.max.ms"

  /// In milliseconds since 1970.
  private let range: ClosedRange<Int64>

  /// Nil if the topic accepts all timestamps.
  init?(_ settings: TopicSettings, now: @autoclosure () -> Int64) {
    guard !settings.kafkaConfigs.isEmpty, settings.timestampType == .createTime else { return nil }
    func limit(_ name: String) -> Int64? {
      settings.kafkaConfigs[name].flatMap { Int64($0) }.flatMap { (0..<Int64.max).contains($0) ? $0 : nil }
    }
    let both = limit(Self.difference)
    let behind = limit(Self.before) ?? both
    let ahead = limit(Self.after) ?? both
    if behind == nil && ahead == nil { return nil }
    let now = max(0, now())
    range = (now - (behind ?? .max))...(now + min(ahead ?? .max, .max - now))
  }

  /// Refuses a batch with a timestamp that is out of range.
  func check(_ timestamps: ClosedRange<Int64>?) -> CallFailure? {
    guard let timestamps,
      let refused = [timestamps.lowerBound, timestamps.upperBound].first(where: { !range.contains($0) })
    else { return nil }
    return CallFailure(
      .invalidTimestamp, "the timestamp \(refused) is not within \(range.lowerBound) to \(range.upperBound)")
  }
}

extension TopicConfig.Kind {
  fileprivate func accepts(_ text: String) -> Bool {
    switch self {
    case .boolean: ["true", "false"].contains(text.lowercased())
    case .integer: Int32(text) != nil
    case .long: Int64(text) != nil
    case .double: Double(text)?.isFinite ?? false
    case .string, .list: true
    }
  }
}

extension ClosedRange {
  fileprivate func nearest(to value: Bound) -> Bound { Swift.min(Swift.max(value, lowerBound), upperBound) }
}

extension TopicSettings.TimestampType {
  fileprivate var kafkaName: String {
    switch self {
    case .createTime: "CreateTime"
    case .appendTime: "LogAppendTime"
    }
  }
}

extension TopicSettings.Cleanup {
  fileprivate var kafkaName: String {
    switch self {
    case .delete: "delete"
    case .compact: "compact"
    case .compactDelete: "compact,delete"
    }
  }

  fileprivate init?(kafkaName: String) {
    switch Set(kafkaName.split(separator: ",").map { $0.filter { $0 != " " } }) {
    case ["delete"]: self = .delete
    case ["compact"]: self = .compact
    case ["compact", "delete"]: self = .compactDelete
    default: return nil
    }
  }
}

extension Duration {
  var milliseconds: Int64 { components.seconds * 1000 + components.attoseconds / 1_000_000_000_000_000 }
}
