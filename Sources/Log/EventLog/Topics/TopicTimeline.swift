import Core
public import Disk
import Observability
import Protobuf
import Runtime

/// The history to which the offsets of a topic belong. After a loss of records, new records get the offsets of the lost records, so
/// an offset that is kept outside the log is meaningful only together with its timeline.
public struct TopicTimeline: Hashable, Sendable {
  /// The ID of a timeline. It is random, because two restores of one backup know nothing of each other, and
  /// it is never 0.
  public struct ID: Hashable, Sendable, CustomStringConvertible {
    public let value: UInt32

    /// Creates an ID; nil for 0, which formats use for a position without a timeline.
    public init?(value: some BinaryInteger) {
      guard let value = UInt32(exactly: value), value != 0 else { return nil }
      self.value = value
    }

    /// Parses the format of `description`.
    public init?(_ text: Substring) {
      self.init(value: UInt32(text, radix: 16) ?? 0)
      if description != text { return nil }
    }

    init(from random: UUID) { value = max(1, UInt32(truncatingIfNeeded: random.low)) }

    /// Eight hexadecimal digits.
    public var description: String {
      withUnsafeBytes(of: value.bigEndian) { Hex.encode($0.bytes) }
    }
  }

  private struct Ancestor: Hashable {
    let id: ID
    /// For each partition, the end of the records that the ancestor shares with this timeline.
    let ends: [Int64]
  }

  static let ancestorsMaximum = 16

  public let id: ID
  /// The time at which the timeline began, in milliseconds since 1970; 0 for the timeline with which the
  /// topic was created.
  public private(set) var beganAt: Int64 = 0
  /// The earlier timelines, newest first.
  private var ancestors: [Ancestor] = []

  /// The first timeline of a topic, which differs from the timelines of other topics of the same name.
  init(ofNewTopic topicID: UUID) { id = ID(from: topicID) }

  /// The timeline that continues `parent` at the ends of its partitions.
  init(_ id: ID, after parent: TopicTimeline, at ends: [Int64], time: Int64) {
    self.id = id
    beganAt = max(time, parent.beganAt + 1)
    let earlier = parent.ancestors.prefix(Self.ancestorsMaximum - 1)
    ancestors =
      [Ancestor(id: parent.id, ends: ends)]
      + earlier.map { Ancestor(id: $0.id, ends: zip($0.ends, ends).map { min($0, $1) }) }
  }

  /// The offset from which a reader misses no record, if the reader has come to `offset` on the timeline `origin`. The result is
  /// less than `offset` if the reader may have seen records that this timeline lacks.
  public func resumption(of offset: Int64, in partition: Int, from origin: ID) -> Int64 {
    if origin == id { return offset }
    let ends = ancestors.first { $0.id == origin }?.ends ?? []
    return min(offset, ends.indices.contains(partition) ? ends[partition] : 0)
  }

  /// True if this timeline has parted from `origin`, as far as the topic remembers.
  public func descends(from origin: ID) -> Bool { ancestors.contains { $0.id == origin } }

  init(_ event: Varve_Log_V1_TopicTimeline, of topicID: UUID) {
    id = ID(value: event.id) ?? ID(from: topicID)
    beganAt = event.beganAtMs
    ancestors = event.ancestors.compactMap { stored in
      ID(value: stored.id).map { Ancestor(id: $0, ends: stored.ends.map { max(0, $0) }) }
    }
  }

  var event: Varve_Log_V1_TopicTimeline {
    var event = Varve_Log_V1_TopicTimeline()
    event.id = id.value
    event.beganAtMs = beganAt
    event.ancestors = ancestors.map { ancestor in
      var stored = Varve_Log_V1_TopicAncestor()
      stored.id = ancestor.id.value
      stored.ends = ancestor.ends
      return stored
    }
    return event
  }
}

/// The empty files by which a tool makes a closed log begin new timelines before its next append. All calls block.
public struct TopicTimelineMarks: Sendable {
  private static let suffix = ".fork"

  private let log: FilePath
  private let files: any FileSystem

  public init(in log: FilePath, files: any FileSystem) {
    self.log = log
    self.files = files
  }

  /// Marks a topic for a new timeline. Call this before the loss takes effect, so that a crash cannot hide
  /// the loss.
  ///
  /// - Parameter topic: the internal topic stands for all topics.
  public func place(on topic: TopicName = .metadata) throws(LogError) {
    try LogError.wrapFileErrors { () throws(FileError) in
      try files.open(log / (topic.text + Self.suffix), [.write, .create]).close()
      try files.syncDirectory(log)
    }
    // Kafka's clients know no timelines, and notice a loss by the leader epoch. In a cluster, the election raises the epoch.
    if try isReplicated { return }
    let epoch = try RestoredLog.epoch(of: log, files: files) + 1
    try LogError.wrapFileErrors { () throws(FileError) in try RestoredLog.store(epoch, in: log, files: files)
    }
  }

  /// Marks a topic whose end a repair is about to remove. A node of a cluster gets the records back from the other nodes, and no
  /// client keeps an offset of the internal topic.
  public func place(beforeRepairOf topic: TopicName) throws(LogError) {
    let isInLog = try LogError.wrapFileErrors { () throws(FileError) in
      try files.exists(log / PartitionID(.metadata, 0).directoryName)
    }
    if isInLog, topic != .metadata, try !isReplicated { try place(on: topic) }
  }

  private var isReplicated: Bool {
    get throws(LogError) { try ReplicaRecord.read(in: log, files: files) != nil }
  }

  /// The names of the marked topics.
  public func topics() throws(LogError) -> Set<String> {
    let entries = try LogError.wrapFileErrors { () throws(FileError) in try files.list(log) }
    return Set(
      entries.filter { $0.name.hasSuffix(Self.suffix) }.map { String($0.name.dropLast(Self.suffix.count)) })
  }

  fileprivate func remove(_ topics: Set<String>) throws(FileError) {
    for topic in topics { try files.removeDurably(log / (topic + Self.suffix)) }
  }
}

extension Topic {
  /// The timeline with which the topic was created.
  public var firstTimeline: TopicTimeline.ID { TopicTimeline.ID(from: id) }
}

extension LogDirectory {
  public func timelines() throws(LogError) -> [TopicName: TopicTimeline] {
    Dictionary(uniqueKeysWithValues: try catalogue().topics.map { ($0.name, $0.timeline) })
  }
}

extension EventLog {
  public var timelines: [TopicName: TopicTimeline] { state.withLock { $0.topics }.mapValues(\.timeline) }

  /// The current timeline of a topic; nil if the topic does not exist.
  public func timeline(of topic: TopicName) -> TopicTimeline? {
    state.withLock { $0.topics[topic]?.timeline }
  }

  /// The offset to which a client has to go back because the log has lost records before its position; nil if
  /// the position is still valid.
  public func divergence(of offset: LogOffset, in partition: PartitionID, from origin: TopicTimeline.ID)
    async throws(LogError) -> LogOffset?
  {
    func find() -> LogOffset? {
      let shared = timeline(of: partition.topic)?.resumption(
        of: offset.value, in: partition.index, from: origin)
      return shared.flatMap { $0 < offset.value ? LogOffset($0) : nil }
    }
    if find() == nil { return nil }
    // The client may have learned of a new timeline from another node.
    try await passBarrier()
    try await applyCommitted()
    return find()
  }

  /// Begins a new timeline of a topic after an operator has given up some of its records. No offset is
  /// assigned again from here on, so the positions of running readers stay valid.
  public func beginTimeline(of topic: TopicName) async throws(LogError) {
    try await changeTopics { () throws(LogError) in
      try await self.beginTimeline(of: try self.topic(topic), cutsPositions: false, isRestore: false)
    }
  }

  /// Begins the marked timelines of a log outside a cluster, and closes the log if that fails, because the
  /// log must not be used without its new timelines.
  func beginMarkedTimelinesOrClose() async throws(LogError) {
    do throws(LogError) { try await beginMarkedTimelines(asLeaderIn: nil) } catch {
      try await close()
      throw error
    }
  }

  /// Begins the timelines that tools have marked. No record may have been appended to their topics since the log was opened.
  func beginMarkedTimelines(asLeaderIn epoch: Int32?) async throws(LogError) {
    let marks = TopicTimelineMarks(in: path, files: shared.files)
    let marked = try await shared.pool.perform { () throws(LogError) in try marks.topics() }
    if marked.isEmpty { return }
    if let epoch { try await begin(epoch, in: [metadata]) }
    let isWholeLog = marked.contains(TopicName.metadata.text)
    try await withLock { () throws(LogError) in
      for topic in self.topics where isWholeLog || marked.contains(topic.name.text) {
        try await self.beginTimeline(
          of: topic, cutsPositions: true, isRestore: isWholeLog && self.shared.replica == nil)
      }
    }
    try await changeDirectories { _ throws(FileError) in try marks.remove(marked) }
  }

  private func beginTimeline(of topic: Topic, cutsPositions: Bool, isRestore: Bool) async throws(LogError) {
    guard var entry = try entry(topic.name) else { throw .unknownTopic(topic.name) }
    entry.laterTimeline = TopicTimeline(
      TopicTimeline.ID(from: UUID.random()), after: topic.timeline,
      at: topic.partitions.map { cutsPositions ? $0.extent().end.value : .max },
      time: shared.time.wall.milliseconds)
    entry.revision += 1
    if isRestore { entry.restoreEpoch = shared.restoredEpoch }
    let begun = try await set(entry, keeping: topic.partitions).timeline
    shared.logger.info(
      "topic begins a new timeline", ["topic": .describing(topic.name), "timeline": .describing(begun.id)])
  }
}
