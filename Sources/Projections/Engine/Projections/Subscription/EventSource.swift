import Core
import Disk
public import EventLog
import Runtime

/// A source of events: the log of this process, or a log directory on disk. It returns whole batches as
/// stored.
public protocol EventSource: Sendable {
  /// Returns the range of readable offsets.
  func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange
  /// Returns a topic's number of partitions; throws `LogError.unknownTopic` if it does not exist.
  func partitions(of topic: TopicName) async throws(LogError) -> Int
  /// Returns the offset of the first record at or after a time, in milliseconds since 1970; the partition's
  /// end if there is no such record.
  func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset
  /// Returns the cuts that the log has recorded.
  func moments() async throws(LogError) -> MomentTable
  /// Returns the batches from `offset` on, the first of which may start before it. A source that has a
  /// `PartitionHistory` includes transaction markers, so an offset without a batch means that a record is
  /// gone.
  func subscribe(to partition: PartitionID, from offset: LogOffset) async throws(LogError)
    -> any EventSubscription
  /// Returns the identity and the known losses of a partition; nil if the log cannot tell.
  func history(of partition: PartitionID) async throws(LogError) -> PartitionHistory?
  /// Makes a partition's written events durable, and thereby readable, if this process writes them.
  func sync(_ partition: PartitionID) async throws(LogError)
  /// On a follower in a cluster, waits for the events that the leader has committed. Tables that the nodes share may have them first.
  func awaitLeader() async throws(LogError)
}

extension BatchReader.Options {
  static var withControlBatches: Self {
    var options = Self()
    options.controlBatches = true
    return options
  }
}

/// The facts that show whether a partition still has the events that it once had.
public struct PartitionHistory: Sendable {
  let topicID: UUID
  /// The offsets that repairs have removed between other events.
  var gaps: [Range<LogOffset>] = []
  /// The error of a partition that is known to be damaged.
  var damage: LogError?

  /// Reads the gaps after a partition's first offset from its directory.
  init(topicID: UUID, _ directory: SegmentDirectory, first: () throws(LogError) -> LogOffset) throws(LogError)
  {
    self.topicID = topicID
    do { gaps = try KnownGaps.load(directory).gaps.ranges } catch { throw .file(error) }
    if gaps.isEmpty { return }
    let first = try first()
    gaps.removeAll { $0.upperBound <= first }
  }
}

extension EventSource {
  public func sync(_ partition: PartitionID) async throws(LogError) {}
  public func awaitLeader() async throws(LogError) {}

  /// Returns the readable offsets. If the log ends before `position`, a follower first waits for the events
  /// that its leader has committed.
  func extent(of partition: PartitionID, reaching position: Int64) async throws(LogError) -> OffsetRange {
    let known = try await extent(of: partition)
    if known.end.value >= position { return known }
    try await awaitLeader()
    return try await extent(of: partition)
  }

  public func contains(_ topic: TopicName) async throws(LogError) -> Bool {
    do { return try await partitions(of: topic) > 0 } catch .unknownTopic { return false }
  }

  /// The partitions of a topic, in order.
  func partitionList(of topic: TopicName) async throws(EngineError) -> [PartitionID] {
    do {
      return (0..<(try await partitions(of: topic))).map { PartitionID(topic, $0) }
    } catch {
      throw .log(error)
    }
  }

  package func ends(of partitions: some Sequence<PartitionID>) async throws(EngineError) -> [PartitionID:
    LogOffset]
  {
    var ends: [PartitionID: LogOffset] = [:]
    for partition in partitions {
      do { ends[partition] = try await extent(of: partition).end } catch {
        throw .log(error)
      }
    }
    return ends
  }

  /// Returns the end of a partition in a cut.
  func end(of partition: PartitionID, in moment: LogMoment?) async throws(LogError) -> LogOffset {
    guard let moment, let id = try await history(of: partition)?.topicID else { return .zero }
    return LogOffset(moment.ends[LogMoment.Key(id, partition.index)] ?? 0)
  }

  /// Throws `.ahead` if the log ends before one of the tables' positions.
  func requireEnds(_ positions: Positions) async throws(EngineError) {
    for (partition, position) in positions {
      let end: LogOffset
      do { end = try await extent(of: partition, reaching: position).end } catch { throw .log(error) }
      if end.value < position { throw .ahead(partition, tables: LogOffset(position), log: end) }
    }
  }

  /// Waits until the log reaches the positions of some tables that a running node writes. Release 0.1.0 commits
  /// its tables before the log's sync, and may be running while this program rebuilds them. Throws `.ahead` after `syncTimeout`.
  func awaitEnds(_ positions: Positions) async throws(EngineError) {
    let time = SystemTime()
    let deadline = time.monotonic.advanced(by: syncTimeout)
    while true {
      do {
        return try await requireEnds(positions)
      } catch .ahead(let partition, let tables, let log) {
        if time.monotonic >= deadline { throw .ahead(partition, tables: tables, log: log) }
        do { try await sync(partition) } catch { throw .log(error) }
      }
      do { try await time.sleep(for: .milliseconds(1)) } catch {
        throw .log(.cancelled)
      }
    }
  }
}

/// The time that another process allows a running node for syncing its log.
private let syncTimeout = Duration.seconds(5)

/// A stream of a partition's batches.
public protocol EventSubscription: Sendable {
  /// Waits for the next batch. Throws `LogError.cancelled` if the task is cancelled.
  mutating func next() async throws(LogError) -> RecordBatch
  /// Returns the next batch; nil at the end.
  mutating func nextIfAny() async throws(LogError) -> RecordBatch?
}

extension LogSubscription: EventSubscription {}

/// The log of this process.
public struct LocalEventSource: EventSource {
  private let log: EventLog

  public init(_ log: EventLog) { self.log = log }

  public func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange {
    try log.partition(partition).extent()
  }

  public func partitions(of topic: TopicName) async throws(LogError) -> Int {
    try log.topic(topic).partitions.count
  }

  public func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset {
    try await log.partition(partition).subscribe(from: .time(time)).nextOffset
  }

  public func moments() async throws(LogError) -> MomentTable { try await log.withMoments { $0 } }

  public func subscribe(
    to partition: PartitionID, from offset: LogOffset
  ) async throws(LogError) -> any EventSubscription {
    try await log.partition(partition).subscribe(from: .offset(offset), options: .withControlBatches)
  }

  public func sync(_ partition: PartitionID) async throws(LogError) {
    try await log.partition(partition).sync()
  }

  public func awaitLeader() async throws(LogError) {
    if log.mayLag { try await log.passBarrierWaitingForLeader(time: SystemTime()) }
  }

  public func history(of partition: PartitionID) async throws(LogError) -> PartitionHistory? {
    let open = try log.partition(partition)
    var history = try PartitionHistory(topicID: try log.topic(partition.topic).id, open.directory) {
      open.extent().first
    }
    if case .readOnly(let error) = open.status, case .damaged = error { history.damage = error }
    return history
  }
}
