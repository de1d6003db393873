/// Another program's topic, which declared projections read in place. Its records are not copied into the log.
public protocol ExternalTopic: Sendable {
  var name: TopicName { get }

  /// Returns the last known metadata. Throws if the topic's server has never responded.
  func metadata() throws(LogError) -> ExternalTopicMetadata

  /// Returns the partitions and their ends as of this call or later.
  ///
  /// - Parameter isFull: true if the first offsets and the settings have to be refreshed too.
  @discardableResult
  func refresh(isFull: Bool) async throws(LogError) -> ExternalTopicMetadata

  /// Keeps the metadata current until the task is cancelled.
  func watch() async

  /// Calls `function` at the next change of the offsets, or at once if the partition has another end already.
  ///
  /// - Returns: a ticket for `cancelNotification`.
  func notify(from end: LogOffset, of partition: Int, _ function: @escaping @Sendable () -> Void) -> UInt64
  func cancelNotification(_ ticket: UInt64)

  /// For each partition, the offset of the first record at or after a time; the partition's end if there is no such record.
  func offsets(notBefore time: Int64) async throws(LogError) -> [LogOffset]

  func makeCursor() throws -> any ExternalCursor
}

extension ExternalTopic {
  @discardableResult
  public func refresh() async throws(LogError) -> ExternalTopicMetadata { try await refresh(isFull: false) }
}

/// The last known state of an external topic.
public struct ExternalTopicMetadata: Sendable {
  /// The offsets of each partition, up to the first open transaction. The list is empty if the topic does not exist.
  public var extents: [OffsetRange]
  public var settings: TopicSettings
  /// A counter that grows whenever the topic may have been replaced or truncated unnoticed.
  public var interruptions = 0
  /// The error of the last refresh.
  public var failure: LogError?

  public init(extents: [OffsetRange] = [], settings: TopicSettings = TopicSettings()) {
    self.extents = extents
    self.settings = settings
  }
}

/// One reader's positions in the partitions of an external topic. It returns committed records only.
public protocol ExternalCursor: AnyObject {
  /// Begins to fetch partitions from the given offsets. Starting them together saves a request for each.
  func seek(to offsets: [Int: Int64]) async throws(LogError)

  /// Returns the next batch that has records from `offsets.lowerBound` on, or nil if the offsets have no further record. Throws
  /// `offsetOutOfRange` if the records were deleted.
  func batch(of partition: Int, in offsets: Range<Int64>) async throws(LogError) -> RecordBatch?
}

extension EventLog {
  /// Returns the external topic of this name; nil unless the configuration lists the topic and the log has no topic of that name.
  public func externalTopic(_ name: TopicName) -> (any ExternalTopic)? {
    shared.externalTopics[name].flatMap { hasTopic(name) ? nil : $0 }
  }
}
