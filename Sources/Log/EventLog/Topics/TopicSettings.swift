/// The settings of a topic. They are validated as a whole, and every change is an event in the internal
/// topic.
public struct TopicSettings: Hashable, Sendable {
  /// Kafka's `cleanup.policy`.
  public enum Cleanup: String, CaseIterable, Sendable {
    /// Deletes whole segments by age and size.
    case delete
    /// Deletes records that are followed by a newer record with the same key.
    case compact
    /// Compacts records, and also deletes segments by age and size.
    case compactDelete = "compact-delete"

    public var compacts: Bool { self != .delete }
    public var deletes: Bool { self != .compact }
  }

  /// The source of a record's timestamp: Kafka's `message.timestamp.type`.
  public enum TimestampType: String, CaseIterable, Sendable {
    /// The time that the producer has set.
    case createTime = "create-time"
    /// The time at which the record was appended.
    case appendTime = "append-time"
  }

  /// Preallocation of segment files. An append into blocks that were written before does not change the
  /// file's metadata, which makes its sync several times cheaper.
  public enum Preallocation: String, CaseIterable, Sendable {
    /// Preallocates in steps that grow with the segment, while the writes are small.
    case ahead
    /// Preallocates whole segments, the next segment in the background: for topics that are written
    /// continuously.
    case segment
    case none
  }

  /// The number of partitions, which can be increased, but never decreased.
  public var partitions = 1
  /// The size limit of a segment. A segment is rolled before it exceeds this size.
  public var segmentBytes = 256 << 20
  /// The age of a segment's first record at which the segment is rolled, so that retention can delete it.
  public var segmentAge: Duration = .seconds(7 * 86_400)
  /// The age after which retention deletes records; nil keeps records forever.
  public var retentionAge: Duration?
  /// The size that retention keeps of each partition; nil keeps all records.
  public var retentionBytes: Int?
  public var cleanup = Cleanup.delete
  /// Minimum time that a tombstone stays after compaction first met it, so that every reader sees the
  /// deletion.
  public var tombstoneRetention: Duration = .seconds(86_400)
  /// Minimum age of records that compaction may remove.
  public var compactionLag: Duration = .zero
  /// Maximum time that a record stays after a newer record with its key was appended. With nil, compaction
  /// waits until there are enough new records.
  public var compactionLagMaximum: Duration?
  public var compression = Compression.none
  public var timestampType = TimestampType.createTime
  /// The time after which records that were appended with `Durability.written` are synced.
  public var flushInterval: Duration = .seconds(1)
  /// The number of bytes after which records that were appended with `Durability.written` are synced.
  public var flushBytes = 64 << 20
  public var recordBytesMaximum = 1 << 20
  /// The size limit of a batch, and so of an append. A batch that is larger than a segment gets a segment of
  /// its own.
  public var batchBytesMaximum = 4 << 20
  /// Bytes that may wait for the disk before appends wait or are refused.
  public var queueBytesMaximum = 8 << 20
  public var preallocation = Preallocation.ahead
  /// The number of idempotent producers that a partition remembers. The least recently active producers are
  /// evicted.
  public var producersMaximum = 10_000
  /// The settings that Kafka clients have set, by Kafka's names and with the values that they sent. The log only
  /// stores them, so that the Kafka port can report them back.
  public var kafkaConfigs: [String: String] = [:]
  /// The projection that alone may append to the topic. Only `EventLog.setGuard` changes it.
  public internal(set) var guardedBy: String?
  /// True while retention and compaction skip the topic on every node, as they do after a restore.
  public internal(set) var isSuspended = false

  public init() {}

  func hasSameCleanup(as other: TopicSettings) -> Bool {
    retentionAge == other.retentionAge && retentionBytes == other.retentionBytes && cleanup == other.cleanup
  }

  /// Throws for the first setting that is out of range or contradicts another.
  public func validate(topic: String) throws(LogError) {
    func check(_ holds: Bool, _ key: String, _ reason: String) throws(LogError) {
      if !holds { throw .invalidSetting(topic: topic, key: key, reason: reason) }
    }
    try check(
      (1...PartitionID.partitionsMaximum).contains(partitions), "partitions",
      "\(partitions) is not within 1 to \(PartitionID.partitionsMaximum)")
    // Kafka's index files store positions and relative offsets in 32 bits, signed in its own code.
    try check(
      (Self.segmentBytesMinimum...Self.segmentBytesMaximum).contains(segmentBytes), "segment_bytes",
      "\(segmentBytes) is not within \(Self.segmentBytesMinimum) to \(Self.segmentBytesMaximum)")
    if let guardedBy {
      try check(
        timestampType == .createTime, "timestamp_type", "the guard \(guardedBy) sets the times of the events")
    }
    try check(segmentAge >= .seconds(1), "segment_age", "it is under one second")
    try check(retentionAge.map { $0 >= .seconds(1) } ?? true, "retention_age", "it is under one second")
    try check(retentionBytes.map { $0 >= 0 } ?? true, "retention_bytes", "it is negative")
    try check(tombstoneRetention >= .zero, "tombstone_retention", "it is negative")
    try check(compactionLag >= .zero, "compaction_lag", "it is negative")
    try check(
      compactionLagMaximum.map { $0 >= compactionLag } ?? true, "compaction_lag_maximum",
      "it is under compaction_lag")
    try check(flushInterval >= .milliseconds(1), "flush_interval", "it is under one millisecond")
    try check(flushBytes >= 4096, "flush_bytes", "\(flushBytes) is under 4096")
    try check(
      (64...RecordLimits.payloadBytesMaximum).contains(batchBytesMaximum), "batch_bytes_maximum",
      "\(batchBytesMaximum) is not within 64 to \(RecordLimits.payloadBytesMaximum)")
    try check(
      (1...batchBytesMaximum).contains(recordBytesMaximum), "record_bytes_maximum",
      "\(recordBytesMaximum) is not within 1 to batch_bytes_maximum (\(batchBytesMaximum))")
    try check(
      queueBytesMaximum >= batchBytesMaximum && queueBytesMaximum <= 1 << 30, "queue_bytes_maximum",
      "\(queueBytesMaximum) is not within batch_bytes_maximum (\(batchBytesMaximum)) to \(1 << 30)")
    try check(
      (1...1_000_000).contains(producersMaximum), "producers_maximum", "it is not within 1 to 1000000")
    try check(
      kafkaConfigs.reduce(0) { $0 + $1.key.utf8.count + $1.value.utf8.count } <= Self.kafkaConfigBytesMaximum,
      "kafka_configs", "the names and values have more than \(Self.kafkaConfigBytesMaximum) bytes")
  }

  /// The number of partitions that one request of a client may add. Each partition takes several syncs, and
  /// about a millisecond of CPU.
  public static let partitionsAtOnceMaximum = 1000

  /// Throws if these settings add more partitions than one request may.
  public func validateGrowth(topic: String, from existing: Int) throws(LogError) {
    if partitions - existing <= Self.partitionsAtOnceMaximum { return }
    throw .invalidSetting(
      topic: topic, key: "partitions",
      reason:
        "one request adds at most \(Self.partitionsAtOnceMaximum) partitions; begin with "
        + "\(existing + Self.partitionsAtOnceMaximum) and increase the number in further requests")
  }

  private static let kafkaConfigBytesMaximum = 8192
  /// The longest time that can be configured: a hundred years.
  public static let durationMaximum = Duration.seconds(36_525 * 86_400)
  public static let retentionBytesMaximum = 1 << 60
  public static let flushIntervalMaximum = Duration.seconds(3600)
  /// The smallest segment size. Small segments are for tests and for topics that must roll often.
  public static let segmentBytesMinimum = 4096
  /// The largest segment size, which is the largest position that Kafka's index files can store.
  public static let segmentBytesMaximum = Int(Int32.max)
}

extension TopicSettings {
  /// Converts and validates the settings of an event or a request. Missing settings have their defaults.
  public init(_ event: Varve_Log_V1_TopicSettings, topic: String) throws(LogError) {
    self.init()
    func number(_ value: UInt64, _ fallback: Int) -> Int { value == 0 ? fallback : Int(clamping: value) }
    func duration(_ milliseconds: UInt64) -> Duration { .milliseconds(Int64(clamping: milliseconds)) }
    partitions = Int(event.partitions)
    segmentBytes = number(event.segmentBytes, segmentBytes)
    if event.segmentAgeMs > 0 { segmentAge = duration(event.segmentAgeMs) }
    retentionAge = event.hasRetentionMs ? duration(event.retentionMs) : nil
    retentionBytes = event.hasRetentionBytes ? Int(clamping: event.retentionBytes) : nil
    switch event.cleanup {
    case .delete: cleanup = .delete
    case .compact: cleanup = .compact
    case .compactDelete: cleanup = .compactDelete
    default: throw Self.unknown("cleanup", topic)
    }
    switch event.compression {
    case .none: compression = .none
    case .gzip: compression = .gzip
    case .snappy: compression = .snappy
    case .lz4: compression = .lz4
    case .zstd: compression = .zstd
    default: throw Self.unknown("compression", topic)
    }
    switch event.preallocate {
    case .ahead: preallocation = .ahead
    case .segment: preallocation = .segment
    case .none: preallocation = .none
    default: throw Self.unknown("preallocation", topic)
    }
    if event.appendTime { timestampType = .appendTime }
    if event.flushIntervalMs > 0 { flushInterval = duration(event.flushIntervalMs) }
    flushBytes = number(event.flushBytes, flushBytes)
    recordBytesMaximum = number(event.recordBytesMaximum, recordBytesMaximum)
    batchBytesMaximum = number(event.batchBytesMaximum, batchBytesMaximum)
    tombstoneRetention = duration(event.tombstoneRetentionMs)
    compactionLag = duration(event.compactionLagMs)
    compactionLagMaximum = event.hasCompactionLagMaximumMs ? duration(event.compactionLagMaximumMs) : nil
    queueBytesMaximum = number(event.queueBytesMaximum, queueBytesMaximum)
    isSuspended = event.suspended
    producersMaximum = number(event.producersMaximum, producersMaximum)
    if !event.guardedBy.isEmpty { guardedBy = event.guardedBy }
    for config in event.kafkaConfigs { kafkaConfigs[config.name] = config.value }
    try validate(topic: topic)
  }

  private static func unknown(_ key: String, _ topic: String) -> LogError {
    .invalidSetting(topic: topic, key: key, reason: "it was set by a newer version")
  }

  public var event: Varve_Log_V1_TopicSettings {
    var event = Varve_Log_V1_TopicSettings()
    event.partitions = UInt32(partitions)
    event.segmentBytes = UInt64(segmentBytes)
    event.segmentAgeMs = segmentAge.wholeMilliseconds
    if let retentionAge { event.retentionMs = retentionAge.wholeMilliseconds }
    if let retentionBytes { event.retentionBytes = UInt64(retentionBytes) }
    switch cleanup {
    case .delete: event.cleanup = .delete
    case .compact: event.cleanup = .compact
    case .compactDelete: event.cleanup = .compactDelete
    }
    switch compression {
    case .none: event.compression = .none
    case .gzip: event.compression = .gzip
    case .snappy: event.compression = .snappy
    case .lz4: event.compression = .lz4
    case .zstd: event.compression = .zstd
    }
    switch preallocation {
    case .ahead: event.preallocate = .ahead
    case .segment: event.preallocate = .segment
    case .none: event.preallocate = .none
    }
    event.appendTime = timestampType == .appendTime
    event.flushIntervalMs = flushInterval.wholeMilliseconds
    event.flushBytes = UInt64(flushBytes)
    event.recordBytesMaximum = UInt64(recordBytesMaximum)
    event.batchBytesMaximum = UInt64(batchBytesMaximum)
    event.tombstoneRetentionMs = tombstoneRetention.wholeMilliseconds
    event.compactionLagMs = compactionLag.wholeMilliseconds
    if let compactionLagMaximum { event.compactionLagMaximumMs = compactionLagMaximum.wholeMilliseconds }
    event.queueBytesMaximum = UInt64(queueBytesMaximum)
    event.suspended = isSuspended
    event.producersMaximum = UInt64(producersMaximum)
    event.guardedBy = guardedBy ?? ""
    event.kafkaConfigs = kafkaConfigs.sorted { $0.key < $1.key }.map { name, value in
      var config = Varve_Log_V1_KafkaConfig()
      config.name = name
      config.value = value
      return config
    }
    return event
  }
}

extension Duration {
  /// The duration in milliseconds, rounded down; zero if the duration is negative.
  fileprivate var wholeMilliseconds: UInt64 {
    let (seconds, attoseconds) = components
    if seconds < 0 { return 0 }
    return UInt64(seconds) * 1000 + UInt64(attoseconds / 1_000_000_000_000_000)
  }
}
