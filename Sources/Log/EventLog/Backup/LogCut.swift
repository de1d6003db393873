public import Core
public import Disk
import Runtime

/// The durable records of a partition at one instant, for a backup.
public struct PartitionCut: Sendable {
  /// The metadata of a cut that cannot be derived from its batches.
  public struct Extent: Hashable, Sendable {
    public let topicID: UUID
    public let index: Int
    public var first: Int64
    public var end: Int64
    public var gaps: KnownGaps

    public var key: LogMoment.Key { LogMoment.Key(topicID, index) }

    public init(topicID: UUID, index: Int, first: Int64, end: Int64, gaps: KnownGaps = .none) {
      self.topicID = topicID
      self.index = index
      self.first = first
      self.end = end
      self.gaps = gaps
    }
  }

  public struct Segment: Sendable {
    public let base: Int64
    public let path: FilePath
    /// The size of the segment. The last segment may have batches after the end of the cut.
    public let bytes: Int
  }

  public let partition: Partition
  let first: Int64
  /// The offset before which a request has deleted the records. Unlike `first`, it does not rise by retention.
  public let deletedBefore: Int64
  public var end: Int64

  public var key: LogMoment.Key { LogMoment.Key(partition.topicID, partition.id.index) }

  /// True if the topic has been deleted since the cut. Its paths may then belong to a new topic.
  public var isDeleted: Bool { partition.table.isRetired }

  /// The offsets of the cut that are only in the remote store, and in no local segment.
  public var remoteOffsets: Range<Int64> {
    let remote = partition.remoteOffsets
    return remote.isEmpty ? remote : (min(first, end)..<end).clamped(to: 0..<remote.upperBound)
  }

  /// The segments that hold the records of the cut. Their files stay unchanged only within
  /// `EventLog.withoutMaintenance`.
  public var segments: [Segment] {
    if partition.isTracked { return [] }
    let directory = partition.directory
    let all = partition.table.segments
    let start = all.last { $0.base <= first }?.base ?? 0
    return all.filter { $0.base >= start && $0.base < end }.map {
      Segment(
        base: $0.base, path: $0.isSwap ? directory.swap($0.base) : directory.log($0.base), bytes: $0.bytes)
    }
  }

  /// Returns the metadata of the cut. It blocks to read the known gaps.
  public func extent() throws(FileError) -> Extent {
    Extent(
      topicID: partition.topicID, index: partition.id.index, first: min(end, first), end: end,
      gaps: try KnownGaps.load(partition.directory).gaps)
  }
}

/// Suspends a kind of deletion for as long as a backup may still have to read the data.
public struct Hold: Sendable {
  private let holders = LockedValue(0)

  public init() {}

  public var isHeld: Bool { holders.withLock { $0 > 0 } }

  public static func during<Output>(_ holds: [Hold], _ body: () async throws -> Output) async rethrows
    -> Output
  {
    for hold in holds { hold.holders.withLock { $0 += 1 } }
    defer { for hold in holds { hold.holders.withLock { $0 -= 1 } } }
    return try await body()
  }
}

extension EventLog {
  /// Runs `body` while neither retention nor compaction changes a segment.
  public func withoutMaintenance<Output>(_ body: () async throws -> Output) async throws -> Output {
    try await Hold.during([shared.maintenanceHold]) {
      // An empty job on the scheduler waits for the maintenance that is already running. That may take minutes, so the wait is one
      // that a cancellation ends.
      let turn = AsyncStream.makeStream(of: Never.self)
      shared.scheduler.submitLong {
        turn.continuation.finish()
      } orElse: {
        turn.continuation.finish()
      }
      for await _ in turn.stream {}
      try Task.checkCancellation()
      return try await body()
    }
  }

  /// A number that rises whenever a cut would differ from the last cut.
  public var changeCount: Int { shared.committing.withLock { $0.count } }

  /// Sets a step that precedes the deletion of a topic, so that a backup can take the last records.
  public func beforeDeletingTopic(_ step: (@Sendable () async -> Void)?) {
    shared.hooks.withLock { $0.beforeDeletion = step }
  }

  var partitionsByTopic: [(UUID, [Partition])] {
    [(EventLogOpener.metadataID, [metadata])] + unsortedTopics.map { ($0.id, $0.partitions) }
  }

  func syncPartitions() async throws(LogError) {
    for partition in partitions
    where partition.status == .open && partition.extent().end < partition.nextOffset {
      do { try await partition.sync() } catch {
        guard case .unknownTopic = error else { throw error }
      }
    }
  }

  /// Returns the ends of all partitions at one instant, with every record that was acknowledged before the call. The topic list is first.
  ///
  /// A power failure could leave the same ends, so transactions and consumers recover from them as they do after a crash.
  public func cut() async throws(LogError) -> [PartitionCut] {
    try await awaitAcknowledged()
    return currentCut
  }

  /// Returns when every record that was acknowledged before the call is durable on this node.
  public func awaitAcknowledged() async throws(LogError) {
    try await passBarrier()
    try await syncPartitions()
  }

  /// Like `cut`, with the records that are durable now.
  public var currentCut: [PartitionCut] {
    shared.committing.withLock { _ in
      partitionsByTopic.flatMap { _, partitions in
        partitions.map { partition in
          // A journal is cut at offset 0, because its entries would continue a restored topic beyond the
          // restored content.
          let extent = partition.id.topic.isJournal ? nil : partition.extent()
          return PartitionCut(
            partition: partition, first: extent?.first.value ?? 0,
            deletedBefore: extent == nil ? 0 : partition.progress.deletedBefore, end: extent?.end.value ?? 0)
        }
      }
    }
  }
}

/// Divides the bytes of a segment into batches as they arrive, and verifies their checksums. It does no I/O.
public struct BatchSplitter: Sendable {
  private var pending = ByteBuffer()

  public init() {}

  public var isWithinBatch: Bool { !pending.isEmpty }

  /// Returns the batches that these bytes complete, with their headers.
  @discardableResult
  public mutating func add(_ bytes: ByteBuffer) throws(RecordError) -> (
    bytes: ByteBuffer, headers: [RecordBatchHeader]
  ) {
    if pending.isEmpty { pending = bytes } else { pending.append(bytes) }
    var rest = pending
    var headers = [RecordBatchHeader]()
    while rest.count >= RecordBatchHeader.byteCount {
      let length = try RecordBatchHeader(parsing: rest.readable).totalBytes
      if length > rest.count { break }
      headers.append(try RecordBatch(validating: rest.split(length)).header)
    }
    return (headers.isEmpty ? ByteBuffer() : pending.split(pending.count - rest.count), headers)
  }
}
