import Core
import EventLog
import GRPC
import LogProtocol
import Protobuf
import Runtime

/// A client for the event log of another process, with the methods and errors of `EventLog`.
struct RemoteLog: Sendable {
  /// Timeout of unary calls.
  var timeout = Duration.seconds(30)
  let client: Varve_Log_V1_LogServiceClient

  init(_ transport: any GRPCTransport) { client = Varve_Log_V1_LogServiceClient(transport) }

  /// Options of unary calls.
  private var options: GRPCCallOptions {
    var options = GRPCCallOptions(timeout: timeout)
    options.limits.receivedMessageBytesMaximum = Self.messageBytesMaximum
    return options
  }

  /// The largest batch of a log and the fields around it.
  static let messageBytesMaximum = RecordLimits.batchBytesMaximum + (1 << 20)

  // MARK: Topics

  struct Topic: Sendable {
    let description: TopicDescription
    var name: TopicName { description.name }
    /// By index. `trouble` is the reason why a partition refuses appends.
    let partitions: [(extent: OffsetRange, trouble: String?)]
  }

  func topics() async throws(LogError) -> [Topic] {
    try await mapError { () throws(GRPCStatus) in
      try await client.topics(Varve_Log_V1_TopicsRequest(), options)
    }.topics.map { listing throws(LogError) in try Topic(listing) }
  }

  /// Throws `LogError.unknownTopic` if there is none.
  func topic(_ name: TopicName) async throws(LogError) -> Topic {
    try Topic(try await listing(name))
  }

  private func listing(_ name: TopicName) async throws(LogError) -> Varve_Log_V1_TopicListing {
    let response = try await mapError { () throws(GRPCStatus) in try await listings(of: name) }
    guard let listing = response.first else { throw .unknownTopic(name) }
    return listing
  }

  func listings(of name: TopicName) async throws(GRPCStatus) -> [Varve_Log_V1_TopicListing] {
    var request = Varve_Log_V1_TopicsRequest()
    request.topic = name.text
    return try await client.topics(request, options).topics
  }

  @discardableResult
  func createTopic(_ name: TopicName, _ settings: TopicSettings) async throws(LogError) -> Topic {
    var request = Varve_Log_V1_CreateTopicRequest()
    request.name = name.text
    request.settings = settings.event
    let response = try await mapError { () throws(GRPCStatus) in
      try await client.createTopic(request, options)
    }
    return try Topic(response.topic)
  }

  /// Attempts to change settings that others change concurrently.
  private static let attemptsMaximum = 8

  /// Applies `change` to the topic's current settings.
  @discardableResult
  func alterTopic(
    _ name: TopicName, _ change: (inout TopicSettings) -> Void
  ) async throws(LogError) -> Topic {
    for attempt in 1... {
      let listing = try await listing(name)
      var settings = try TopicSettings(listing.settings, topic: name.text)
      change(&settings)
      var request = Varve_Log_V1_AlterTopicRequest()
      request.name = name.text
      request.settings = settings.event
      request.previous = listing.settings
      let response: Varve_Log_V1_AlterTopicResponse
      do {
        response = try await client.alterTopic(request, options)
      } catch {
        if error.code != .aborted || attempt == Self.attemptsMaximum { throw LogError(error) }
        continue
      }
      return try Topic(response.topic)
    }
    preconditionFailure("the last attempt returns or throws")
  }

  /// Deletes a topic with its records.
  func deleteTopic(_ name: TopicName) async throws(LogError) {
    var request = Varve_Log_V1_DeleteTopicRequest()
    request.name = name.text
    _ = try await mapError { () throws(GRPCStatus) in try await client.deleteTopic(request, options) }
  }

  // MARK: Records

  /// Appends records atomically as one batch.
  ///
  /// After an error the records may have been appended. Retries need a `producer` in the options, which makes
  /// them idempotent.
  func append(
    _ records: [Record], to partition: PartitionID, _ options: AppendOptions = .durable
  ) async throws(LogError) -> AppendReceipt {
    var request = Varve_Log_V1_AppendRequest()
    request.topic = partition.topic.text
    request.partition = UInt32(partition.index)
    request.records = records.map { Varve_Log_V1_Record($0) }
    request.durability = options.durability == .durable ? .durable : .written
    if let next = options.expectedNext { request.expectedNext = next.value }
    if let producer = options.producer {
      var producerStamp = Varve_Log_V1_ProducerStamp()
      producerStamp.id = producer.id
      producerStamp.epoch = Int32(producer.epoch)
      producerStamp.sequence = producer.sequence
      request.producer = producerStamp
    }
    let response = try await mapError { () throws(GRPCStatus) in
      try await client.append(request, self.options)
    }
    return AppendReceipt(
      first: try LogOffset(received: response.first), count: Int(response.count),
      isDuplicate: response.isDuplicate)
  }

  func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange {
    let topic = try await topic(partition.topic)
    guard topic.partitions.indices.contains(partition.index) else { throw .unknownPartition(partition) }
    return topic.partitions[partition.index].extent
  }

  /// The offset of the first record at or after a time; the end if there is none.
  func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset {
    var request = Varve_Log_V1_FindOffsetRequest()
    request.topic = partition.topic.text
    request.partition = UInt32(partition.index)
    request.timeMs = time
    let response = try await mapError { () throws(GRPCStatus) in
      try await client.findOffset(request, options)
    }
    return try LogOffset(received: response.offset)
  }

  /// Subscribes to batches from `offset` on, the first of which may begin before it. After a lost connection
  /// the subscription continues without gaps and duplicates.
  ///
  /// - Parameters:
  ///   - lossesMaximum: consecutive failed calls without a batch before the error is thrown; nil for any number.
  ///   - controlBatches: true to get the markers of transactions too.
  func subscribe(
    to partition: PartitionID, from offset: LogOffset, lossesMaximum: Int? = nil, controlBatches: Bool = false
  ) async throws(LogError) -> RemoteSubscription {
    // Checks the offset here, so that an invalid one is reported at once.
    let extent = try await extent(of: partition)
    guard offset >= extent.first && offset <= extent.end else {
      throw .offsetOutOfRange(partition, requested: offset, first: extent.first, end: extent.end)
    }
    return RemoteSubscription(
      self, partition, from: offset, lossesMaximum: lossesMaximum, controlBatches: controlBatches)
  }

  // MARK: Positions

  /// A consumer's position and its lag; the lag is nil if the partition cannot be read.
  typealias ConsumerStatus = (position: ConsumerPosition, lag: Int?)

  func consumers() async throws(LogError) -> [ConsumerStatus] {
    let response = try await mapError { () throws(GRPCStatus) in
      try await client.positions(Varve_Log_V1_PositionsRequest(), options)
    }
    return try response.positions.map { position throws(LogError) in
      let partition = PartitionID(try TopicName(allowingInternal: position.topic), Int(position.partition))
      let consumer = ConsumerPosition(
        name: try ConsumerName(position.consumer), kind: position.kind == .snapshot ? .snapshot : .consumer,
        partition: partition, position: try LogOffset(received: position.position),
        committedAt: position.committedAtMs)
      return (consumer, position.lag < 0 ? nil : Int(position.lag))
    }
  }

  func commit(
    _ consumer: ConsumerName, _ partition: PartitionID, position: LogOffset, kind: ConsumerKind = .consumer
  ) async throws(LogError) {
    var request = Varve_Log_V1_CommitPositionRequest()
    request.consumer = consumer.text
    request.topic = partition.topic.text
    request.partition = UInt32(partition.index)
    request.position = position.value
    request.kind = kind == .snapshot ? .snapshot : .consumer
    _ = try await mapError { () throws(GRPCStatus) in try await client.commitPosition(request, options) }
  }

  /// Removes a consumer's positions in all topics, in one topic or in one partition.
  ///
  /// - Returns: the number of removed positions.
  func removeConsumer(
    _ consumer: ConsumerName, topic: TopicName? = nil, partition: Int? = nil
  ) async throws(LogError) -> Int {
    var request = Varve_Log_V1_RemovePositionRequest()
    request.consumer = consumer.text
    if let topic { request.topic = topic.text }
    if let partition { request.partition = UInt32(partition) }
    return Int(
      try await mapError { () throws(GRPCStatus) in try await client.removePosition(request, options) }.count)
  }
}

extension RemoteLog.Topic {
  init(_ listing: Varve_Log_V1_TopicListing) throws(LogError) {
    guard let id = UUID(bytes: listing.topicID.readable) else {
      throw .remote("invalid topic id of \(listing.topicID.count) bytes for \(listing.name)")
    }
    description = TopicDescription(
      name: try TopicName(allowingInternal: listing.name), id: id,
      settings: try TopicSettings(listing.settings, topic: listing.name))
    partitions = try listing.partitions.map { partition throws(LogError) in
      (try OffsetRange(partition.extent), partition.trouble.isEmpty ? nil : partition.trouble)
    }
  }
}

extension LogOffset {
  /// An offset in a response.
  init(received value: Int64) throws(LogError) {
    guard (0...Self.maximum.value).contains(value) else {
      throw .remote("the response has the invalid offset \(value)")
    }
    self.init(value)
  }
}

extension OffsetRange {
  init(_ extent: Varve_Log_V1_Extent) throws(LogError) {
    self.init(
      first: try LogOffset(received: extent.first),
      end: try LogOffset(received: max(extent.end, extent.first)))
  }
}

/// Throws a failed call's status as a `LogError`.
func mapError<Result>(_ body: () async throws(GRPCStatus) -> Result) async throws(LogError) -> Result {
  do { return try await body() } catch { throw LogError(error) }
}

extension LogError {
  /// The error for a failed call: the log's own error if the details have it.
  init(_ status: GRPCStatus) {
    if status.code == .cancelled && Task.isCancelled {
      self = .cancelled
      return
    }
    if let detailedError = Self.detailedError(of: status) {
      self = detailedError
    } else if status.code == .unauthenticated || status.code == .permissionDenied {
      self = .notAllowed(status.message)
    } else {
      self = .remote(status.description)
    }
  }

  private static func detailedError(of status: GRPCStatus) -> LogError? {
    let refusal: Varve_Log_V1_LogRefusal
    do {
      guard let detail = try status.detail(Varve_Log_V1_LogRefusal.self) else { return nil }
      refusal = detail
    } catch {
      // Unreadable details are ignored: the status has a message.
      return nil
    }
    let partition: PartitionID
    let extent: OffsetRange
    do {
      extent = try OffsetRange(refusal.extent)
      let name = refusal.topic.isEmpty ? TopicName.metadata : try TopicName(allowingInternal: refusal.topic)
      guard refusal.partition < PartitionID.partitionsMaximum else { return nil }
      partition = PartitionID(name, Int(refusal.partition))
    } catch {
      return nil
    }
    // The offset is the one of the request, which may be any.
    guard refusal.offset >= 0 else { return nil }
    switch refusal.reason {
    case .unknownTopic: return .unknownTopic(partition.topic)
    case .unknownPartition: return .unknownPartition(partition)
    case .topicExists: return .topicExists(partition.topic)
    case .offsetOutOfRange:
      return .offsetOutOfRange(
        partition, requested: LogOffset(refusal.offset), first: extent.first, end: extent.end)
    case .conflict: return .conflict(partition, expectedNext: LogOffset(refusal.offset), next: extent.end)
    case .unspecified, .unknownConsumer, .notWritable, .closed, .UNRECOGNIZED: return nil
    }
  }
}

extension GRPCStatus {
  /// True if a retry may succeed, for example after a restart of the node.
  var isTransient: Bool {
    switch code {
    case .unavailable, .deadlineExceeded: true
    // A server that is cut off while it responds may only report a cancellation.
    case .cancelled: !Task.isCancelled
    default: false
    }
  }
}
