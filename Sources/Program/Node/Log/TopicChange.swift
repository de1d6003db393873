import AdminGateway
import ClusterSettings
package import CommandLine
package import Configuration
package import EventLog

/// An amount or no limit.
package enum Limit<Amount: Hashable & Sendable>: Hashable, Sendable {
  case unlimited
  case amount(Amount)

  package var amount: Amount? {
    if case .amount(let amount) = self { amount } else { nil }
  }
}

/// A change of topic settings; nil leaves a setting as it is. Declared once for the section `topics`
/// of the configuration and the options of `varve log topic create` and `alter`.
package struct TopicChange: Hashable, Sendable {
  package var partitions: Int?
  package var segmentBytes: ByteSize?
  package var segmentAge: Duration?
  package var retentionAge: Limit<Duration>?
  package var retentionBytes: Limit<ByteSize>?
  package var cleanup: TopicSettings.Cleanup?
  package var tombstoneRetention: Duration?
  package var compactionLag: Duration?
  package var compactionLagMaximum: Limit<Duration>?
  package var compression: CompressionChoice?
  package var timestampType: TopicSettings.TimestampType?
  package var flushInterval: Duration?
  package var flushBytes: ByteSize?
  package var recordBytesMaximum: ByteSize?
  package var batchBytesMaximum: ByteSize?
  package var queueBytesMaximum: ByteSize?
  package var preallocation: TopicSettings.Preallocation?
  package var producersMaximum: Int?

  package enum CompressionChoice: String, CaseIterable, Sendable {
    case none, gzip, snappy, lz4, zstd

    package init(_ compression: Compression) {
      switch compression {
      case .none: self = .none
      case .gzip: self = .gzip
      case .snappy: self = .snappy
      case .lz4: self = .lz4
      case .zstd: self = .zstd
      }
    }

    var compression: Compression {
      switch self {
      case .none: .none
      case .gzip: .gzip
      case .snappy: .snappy
      case .lz4: .lz4
      case .zstd: .zstd
      }
    }
  }

  package init() {}

  package init(_ settings: TopicSettings) {
    partitions = settings.partitions
    segmentBytes = ByteSize(bytes: settings.segmentBytes)
    segmentAge = settings.segmentAge
    retentionAge = settings.retentionAge.map { .amount($0) } ?? .unlimited
    retentionBytes = settings.retentionBytes.map { .amount(ByteSize(bytes: $0)) } ?? .unlimited
    cleanup = settings.cleanup
    tombstoneRetention = settings.tombstoneRetention
    compactionLag = settings.compactionLag
    compactionLagMaximum = settings.compactionLagMaximum.map { .amount($0) } ?? .unlimited
    compression = CompressionChoice(settings.compression)
    timestampType = settings.timestampType
    flushInterval = settings.flushInterval
    flushBytes = ByteSize(bytes: settings.flushBytes)
    recordBytesMaximum = ByteSize(bytes: settings.recordBytesMaximum)
    batchBytesMaximum = ByteSize(bytes: settings.batchBytesMaximum)
    queueBytesMaximum = ByteSize(bytes: settings.queueBytesMaximum)
    preallocation = settings.preallocation
    producersMaximum = settings.producersMaximum
  }

  package func apply(to settings: inout TopicSettings) {
    if let partitions { settings.partitions = partitions }
    if let segmentBytes { settings.segmentBytes = segmentBytes.bytes }
    if let segmentAge { settings.segmentAge = segmentAge }
    if let retentionAge { settings.retentionAge = retentionAge.amount }
    if let retentionBytes { settings.retentionBytes = retentionBytes.amount?.bytes }
    if let cleanup { settings.cleanup = cleanup }
    if let tombstoneRetention { settings.tombstoneRetention = tombstoneRetention }
    if let compactionLag { settings.compactionLag = compactionLag }
    if let compactionLagMaximum { settings.compactionLagMaximum = compactionLagMaximum.amount }
    if let compression { settings.compression = compression.compression }
    if let timestampType { settings.timestampType = timestampType }
    if let flushInterval { settings.flushInterval = flushInterval }
    if let flushBytes { settings.flushBytes = flushBytes.bytes }
    if let recordBytesMaximum { settings.recordBytesMaximum = recordBytesMaximum.bytes }
    if let batchBytesMaximum {
      settings.batchBytesMaximum = batchBytesMaximum.bytes
      settings.queueBytesMaximum = max(settings.queueBytesMaximum, batchBytesMaximum.bytes)
    }
    if let queueBytesMaximum { settings.queueBytesMaximum = queueBytesMaximum.bytes }
    if let preallocation { settings.preallocation = preallocation }
    if let producersMaximum { settings.producersMaximum = producersMaximum }
  }
}

// MARK: Declaration

/// Visits the declarations of all settings.
private protocol TopicSettingVisitor {
  mutating func visit<Value: Sendable>(
    _ name: String, _ field: FieldPath<TopicChange, Value?>, _ format: ValueFormat<Value>,
    _ meaning: String)
}

extension TopicChange {
  private static func visit(_ visitor: inout some TopicSettingVisitor) {
    let durationMaximum = TopicSettings.durationMaximum
    let segment = ByteSize(bytes: TopicSettings.segmentBytesMinimum)
    let anySize = ByteSize(bytes: 1)...ByteSize(bytes: 1 << 30)
    visitor.visit(
      "partitions", \.partitions, .integer(1...PartitionID.partitionsMaximum),
      "Number of partitions; can only grow. A new topic has 1.")
    visitor.visit(
      "cleanup", \.cleanup, .choice,
      "Cleanup policy: delete old segments, compact to the latest record of each key, or both.")
    visitor.visit(
      "retention_age", \.retentionAge,
      ValueFormat<Duration>.duration(.seconds(1)...durationMaximum).orUnlimited("forever"),
      "Retention time of records.")
    visitor.visit(
      "retention_bytes", \.retentionBytes,
      ValueFormat<ByteSize>.byteSize(
        ByteSize(bytes: 0)...ByteSize(bytes: TopicSettings.retentionBytesMaximum)
      ).orUnlimited("all"),
      "Maximum size of a partition before old segments are deleted.")
    visitor.visit(
      "compression", \.compression, .choice, "Compression of batches.")
    visitor.visit(
      "timestamp_type", \.timestampType, .choice,
      "Timestamp of records: the time that the producer gives, or the time of the append.")
    visitor.visit(
      "segment_bytes", \.segmentBytes,
      .byteSize(segment...ByteSize(bytes: TopicSettings.segmentBytesMaximum)),
      "Maximum size of a segment.")
    visitor.visit(
      "segment_age", \.segmentAge, .duration(.seconds(1)...durationMaximum),
      "Maximum age of the active segment.")
    visitor.visit(
      "flush_interval", \.flushInterval, .duration(.milliseconds(1)...TopicSettings.flushIntervalMaximum),
      "Maximum time before appends that do not wait for durability are synced.")
    visitor.visit(
      "flush_bytes", \.flushBytes, .byteSize(.kibibytes(4) ... .gibibytes(64)),
      "Maximum number of unsynced bytes of appends that do not wait for durability.")
    visitor.visit(
      "record_bytes_maximum", \.recordBytesMaximum, .byteSize(anySize), "Maximum size of a record.")
    visitor.visit(
      "batch_bytes_maximum", \.batchBytesMaximum, .byteSize(anySize),
      "Maximum size of a batch, and so of an append.")
    visitor.visit(
      "queue_bytes_maximum", \.queueBytesMaximum, .byteSize(anySize),
      "Maximum number of bytes queued for the disk before appends wait.")
    visitor.visit(
      "preallocation", \.preallocation, .choice,
      "Preallocation of segment files: in steps, the whole segment, or none.")
    visitor.visit(
      "tombstone_retention", \.tombstoneRetention, .duration(.zero...durationMaximum),
      "Retention time of tombstones after compaction.")
    visitor.visit(
      "compaction_lag", \.compactionLag, .duration(.zero...durationMaximum),
      "Minimum age of a record before compaction.")
    visitor.visit(
      "compaction_lag_maximum", \.compactionLagMaximum,
      ValueFormat<Duration>.duration(.milliseconds(1)...durationMaximum).orUnlimited("none"),
      "Maximum time until compaction removes a record that was replaced or deleted.")
    visitor.visit(
      "producers_maximum", \.producersMaximum, .integer(1...1_000_000),
      "Maximum number of tracked idempotent producers.")
  }
}

extension TopicChange: ConfigurationSection {
  /// The settings that the configuration has. Commands and clients can change all settings.
  private static let configured: Set<String> = [
    "partitions", "cleanup", "retention_age", "retention_bytes", "compression", "segment_bytes",
    "record_bytes_maximum", "batch_bytes_maximum",
  ]

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    struct Visitor: TopicSettingVisitor {
      var section: SectionDeclaration<TopicChange>

      mutating func visit<Value: Sendable>(
        _ name: String, _ field: FieldPath<TopicChange, Value?>, _ format: ValueFormat<Value>,
        _ meaning: String
      ) {
        if TopicChange.configured.contains(name) { section.key(name, field, format, meaning) }
      }
    }
    var visitor = Visitor(section: section)
    visit(&visitor)
    section = visitor.section
  }
}

extension TopicChange: ArgumentGroup {
  package static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    struct Visitor: TopicSettingVisitor {
      var arguments: ArgumentDeclaration<TopicChange>

      mutating func visit<Value: Sendable>(
        _ name: String, _ field: FieldPath<TopicChange, Value?>, _ format: ValueFormat<Value>,
        _ meaning: String
      ) {
        let option = String(name.map { $0 == "_" ? "-" : $0 })
        arguments.option(option, field, format, meaning)
      }
    }
    var visitor = Visitor(arguments: arguments)
    visit(&visitor)
    arguments = visitor.arguments
  }
}

// MARK: Text

extension TopicChange {
  /// The changed settings as keys and values: `retention_age` and `7d`.
  package var texts: [(key: String, text: String)] {
    struct Visitor: TopicSettingVisitor {
      let change: TopicChange
      var texts: [(key: String, text: String)] = []

      mutating func visit<Value: Sendable>(
        _ name: String, _ field: FieldPath<TopicChange, Value?>, _ format: ValueFormat<Value>,
        _ meaning: String
      ) {
        if let value = change[keyPath: field] { texts.append((name, format.write(value))) }
      }
    }
    var visitor = Visitor(change: self)
    Self.visit(&visitor)
    return visitor.texts
  }

  package var textsByKey: [String: String] {
    Dictionary(uniqueKeysWithValues: texts.map { ($0.key, $0.text) })
  }

  /// All settings, with their meanings and the values that they accept.
  package static var descriptions: [(key: String, meaning: String, accepted: String)] {
    struct Visitor: TopicSettingVisitor {
      var descriptions: [(key: String, meaning: String, accepted: String)] = []

      mutating func visit<Value: Sendable>(
        _ name: String, _ field: FieldPath<TopicChange, Value?>, _ format: ValueFormat<Value>,
        _ meaning: String
      ) {
        descriptions.append((name, meaning, format.accepted))
      }
    }
    var visitor = Visitor()
    visit(&visitor)
    return visitor.descriptions
  }

  /// Parses the result of `texts`; unknown keys are ignored.
  package init(texts: [String: String]) throws(ValueFormatError) {
    struct Visitor: TopicSettingVisitor {
      let texts: [String: String]
      var change = TopicChange()
      var failure: ValueFormatError?

      mutating func visit<Value: Sendable>(
        _ name: String, _ field: FieldPath<TopicChange, Value?>, _ format: ValueFormat<Value>,
        _ meaning: String
      ) {
        guard let text = texts[name] else { return }
        do {
          change[keyPath: field] = try format.read(text)
        } catch {
          failure = failure ?? error
        }
      }
    }
    var visitor = Visitor(texts: texts)
    Self.visit(&visitor)
    if let failure = visitor.failure { throw failure }
    self = visitor.change
  }
}

extension ValueFormat where Value: Hashable {
  /// Accepts a word for no limit besides the values of this format.
  func orUnlimited(_ word: String) -> ValueFormat<Limit<Value>> {
    let read = read
    let write = write
    return ValueFormat<Limit<Value>>(
      name: name, accepted: "\(accepted), or \(word)", placeholder: placeholder, role: role,
      read: { text throws(ValueFormatError) in text == word ? .unlimited : .amount(try read(text)) },
      write: { $0.amount.map(write) ?? word })
  }
}

extension ValueFormat where Value == TopicName {
  package static var topicName: ValueFormat {
    ValueFormat(
      name: "topic", accepted: "1 to 249 letters, digits, dots, dashes and underscores", placeholder: "TOPIC",
      read: { text throws(ValueFormatError) in
        do throws(LogError) {
          return try TopicName(text)
        } catch {
          throw .malformed("is not a valid topic name")
        }
      },
      write: \.text)
  }
}

/// The name of an entry in the section `topics`.
enum ConfiguredTopic: Hashable, Sendable {
  case topic(TopicName)
  case defaults
}

extension ValueFormat where Value == ConfiguredTopic {
  static var configuredTopic: ValueFormat {
    let names = ValueFormat<TopicName>.topicName
    return ValueFormat(
      name: names.name, accepted: "\(names.accepted), or *", placeholder: names.placeholder,
      read: { text throws(ValueFormatError) in text == "*" ? .defaults : .topic(try names.read(text)) },
      write: { entry in
        guard case .topic(let name) = entry else { return "*" }
        return name.text
      })
  }
}

extension TopicChange {
  /// Throws if the change could make the node lose its settings, or make the audit refuse entries.
  package func requireHarmless(ifAppliedTo topic: TopicName) throws(LogError) {
    if topic.text == SharedSettings.topicText || topic == .moments {
      throw .notAllowed("only the node creates and changes the topic \(topic)")
    }
    guard topic.text == AuditTopic.text else { return }
    if cleanup?.compacts == true {
      throw .invalidSetting(
        topic: topic.text, key: "cleanup", reason: "entries have no keys, so they cannot be compacted")
    }
    let limits = [
      ("record_bytes_maximum", recordBytesMaximum), ("batch_bytes_maximum", batchBytesMaximum),
      ("queue_bytes_maximum", queueBytesMaximum),
    ]
    for (key, limit) in limits where limit?.bytes ?? .max < 64 << 10 {
      throw .invalidSetting(topic: topic.text, key: key, reason: "entries need at least 64 KiB")
    }
  }
}
