import Core
public import EventLog
public import Runtime

/// A reader of the log's directory on disk, which works with or without a running node. Rebuilds use it.
public struct DirectoryEventSource: EventSource {
  private let directory: LogDirectory
  private let pool: BlockingPool
  private let writer: EventLog?

  /// - Parameters:
  ///   - directory: the log's directory.
  ///   - pool: runs the blocking reads.
  ///   - writer: the log, if this process has it open.
  public init(_ directory: LogDirectory, pool: BlockingPool, writer: EventLog? = nil) {
    self.directory = directory
    self.pool = pool
    self.writer = writer
  }

  public func sync(_ partition: PartitionID) async throws(LogError) {
    // In a cluster, tables have committed events only.
    if writer?.replica == nil { try await writer?.partition(partition).sync() }
  }

  public func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange {
    try await onPool { directory throws(LogError) in try directory.partition(partition).extent() }
  }

  public func partitions(of topic: TopicName) async throws(LogError) -> Int {
    try await onPool { directory throws(LogError) in try directory.topic(topic).settings.partitions }
  }

  /// Returns the offset of the first record at or after a time, in milliseconds since 1970.
  public func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset {
    try await onPool { directory throws(LogError) in
      try directory.partition(partition).reader(from: .time(time)).nextOffset
    }
  }

  public func moments() async throws(LogError) -> MomentTable {
    try await onPool { directory throws(LogError) in try directory.moments() }
  }

  /// Returns the batches from `offset` on.
  public func subscribe(
    to partition: PartitionID, from offset: LogOffset
  ) async throws(LogError) -> any EventSubscription {
    try await onPool { directory throws(LogError) in
      let inspector = try directory.partition(partition)
      return DirectorySubscription(
        inspector: inspector,
        reader: try inspector.reader(from: .offset(offset), options: .withControlBatches), pool: pool)
    }
  }

  public func history(of partition: PartitionID) async throws(LogError) -> PartitionHistory? {
    try await onPool { directory throws(LogError) in
      let id = try directory.topic(partition.topic).id
      let inspector = try directory.partition(partition)
      return try PartitionHistory(topicID: id, inspector.directory) { () throws(LogError) in
        try inspector.extent().first
      }
    }
  }

  private func onPool<Output: Sendable>(
    _ work: @escaping @Sendable (LogDirectory) throws(LogError) -> Output
  ) async throws(LogError) -> Output {
    let directory = directory
    return try await pool.perform { () throws(LogError) in try work(directory) }
  }
}

/// A subscription to a partition on disk.
struct DirectorySubscription: EventSubscription {
  let inspector: PartitionInspector
  var reader: BatchReader
  let pool: BlockingPool
  /// Batches read ahead, in reverse order: one call to the pool reads many small batches.
  private var waiting: [RecordBatch] = []

  /// The longest wait for new records, after which the task checks for cancellation.
  private static let timeout = Duration.milliseconds(200)
  /// The number of bytes after which one call to the pool stops reading.
  private static let bytesAtOnce = 256 << 10

  init(inspector: PartitionInspector, reader: BatchReader, pool: BlockingPool) {
    self.inspector = inspector
    self.reader = reader
    self.pool = pool
  }

  mutating func next() async throws(LogError) -> RecordBatch {
    while true {
      if let batch = try await nextIfAny() { return batch }
      if Task.isCancelled { throw .cancelled }
      let inspector = inspector
      let position = reader.nextOffset
      _ = try await pool.perform { () throws(LogError) in
        try inspector.waitForMore(from: position, timeout: Self.timeout)
      }
    }
  }

  mutating func nextIfAny() async throws(LogError) -> RecordBatch? {
    if let batch = waiting.popLast() { return batch }
    let before = reader
    let (after, batches) = try await pool.perform { () throws(LogError) in
      var reader = before
      var batches: [RecordBatch] = []
      var bytes = 0
      while bytes < Self.bytesAtOnce, let batch = try reader.next() {
        bytes += batch.bytes.count
        batches.append(batch)
      }
      return (reader, batches)
    }
    reader = after
    waiting = batches.reversed()
    return waiting.popLast()
  }
}
