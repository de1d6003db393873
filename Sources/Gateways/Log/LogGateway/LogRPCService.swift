import Core
public import EventLog
public import GRPC
public import LogProtocol
import Runtime

/// The gRPC service of an event log, defined in Schemas/varve/log.proto.
public struct LogRPCService: Sendable {
  public struct Configuration: Sendable {
    public var access = LogAccess()
    /// Returns the rights of a token of an identity provider, or nil if the token is not valid.
    public var providerRights: (@Sendable (_ token: String) async throws -> LogAccess.Rights?)?
    /// The interval at which a tail without new records reports its position, and checks for a shutdown.
    public var tailInterval = Duration.seconds(2)
    /// Limit of the batches and unsent responses that all reads and tails hold together.
    public var readBytesMaximum = 256 << 20
    /// Nil outside a cluster.
    public var leader: (any LogLeader)?

    /// Denies all calls.
    public init() {}
  }

  /// Nil while the log is not open.
  private let source: @Sendable () -> EventLog?
  let configuration: Configuration
  let readMemory: MemoryBudget

  /// - Parameter source: returns the log; nil while it is not open.
  public init(_ configuration: Configuration, _ source: @escaping @Sendable () -> EventLog?) {
    self.configuration = configuration
    self.source = source
    readMemory = MemoryBudget(bytesMaximum: configuration.readBytesMaximum)
  }

  public var service: GRPCService {
    let own = Varve_Log_V1_LogService.service(self)
    if let leader = configuration.leader { return forwarding(own, to: leader) }
    return own.intercepted(by: LogAccessInterceptor(configuration: configuration))
  }

  /// The log and the caller's rights, if the caller may perform an operation on a resource. Calls have no other way to the log. Those
  /// that find their resources in the log or in a stream begin with the cluster, and then check each of them.
  func authorize(
    _ call: GRPCCall, _ operation: LogOperation, on resource: LogResource
  ) async throws(GRPCStatus) -> (log: EventLog, rights: LogAccess.Rights) {
    let rights = try await configuration.rights(of: call)
    call.accepted?.identify(user: rights.name)
    try rights.check(operation, on: resource)
    guard let log = source() else { throw GRPCStatus(.unavailable, "the log is not open") }
    // An append shows by its commit that this node still leads its cluster. A follower has passed the barrier before it has looked up
    // the token.
    if operation != .append && configuration.leader?.isThisNode != false {
      do { try await log.passBarrier() } catch { throw GRPCStatus(error) }
    }
    return (log, rights)
  }
}

extension LogRPCService: Varve_Log_V1_LogServiceProvider {
  // MARK: Topics

  public func topics(
    _ request: Varve_Log_V1_TopicsRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_TopicsResponse {
    let (log, rights) = try await authorize(call, .describe, on: .cluster)
    var response = Varve_Log_V1_TopicsResponse()
    response.defaults = log.topicDefaults.event
    if request.topic.isEmpty {
      response.topics = log.topics.filter { rights.allows(.describe, on: .topic($0.name.text)) }
        .map { Self.listing($0) }
    } else {
      try rights.check(.describe, on: .topic(request.topic))
      response.topics = [Self.listing(try await topic(request.topic, in: log))]
    }
    return response
  }

  public func createTopic(
    _ request: Varve_Log_V1_CreateTopicRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_CreateTopicResponse {
    let log = try await authorize(call, .manage, on: .topic(request.name)).log
    var response = Varve_Log_V1_CreateTopicResponse()
    response.topic = try await mapError { () throws(LogError) in
      let name = try TopicName(request.name)
      let defaults = configuration.access.reserved.settings(ofNew: name, defaults: log.topicDefaults)
      let settings = request.hasSettings ? try Self.settings(request.settings, name) : defaults
      // The operator has chosen the default.
      if settings.partitions > defaults.partitions { try settings.validateGrowth(topic: name.text, from: 0) }
      try await log.createTopic(name, settings)
      return Self.listing(try log.topic(name))
    }
    return response
  }

  public func alterTopic(
    _ request: Varve_Log_V1_AlterTopicRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_AlterTopicResponse {
    let log = try await authorize(call, .manage, on: .topic(request.name)).log
    let name = try await mapError { () throws(LogError) in try TopicName(request.name) }
    let newSettings = try await mapError { () throws(LogError) in try Self.settings(request.settings, name) }
    let expected = request.hasPrevious ? request.previous : nil
    let isStale = LockedValue(false)
    try await mapError { () throws(LogError) in
      if log.hasTopic(name) {
        try newSettings.validateGrowth(topic: name.text, from: try log.topic(name).partitions.count)
      }
      _ = try await log.alterTopic(name) { settings in
        if let expected, settings.event != expected {
          isStale.withLock { $0 = true }
        } else {
          settings = newSettings
        }
      }
    }
    if isStale.withLock({ $0 }) {
      throw GRPCStatus(.aborted, "the settings of \(name) were changed concurrently: read them again")
    }
    var response = Varve_Log_V1_AlterTopicResponse()
    response.topic = Self.listing(try await mapError { () throws(LogError) in try log.topic(name) })
    return response
  }

  public func deleteTopic(
    _ request: Varve_Log_V1_DeleteTopicRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_DeleteTopicResponse {
    let log = try await authorize(call, .manage, on: .topic(request.name)).log
    try await mapError { () throws(LogError) in try await log.deleteTopic(try TopicName(request.name)) }
    return Varve_Log_V1_DeleteTopicResponse()
  }

  /// Zero selects the default of a setting.
  private static func settings(
    _ message: Varve_Log_V1_TopicSettings, _ name: TopicName
  ) throws(LogError) -> TopicSettings {
    var message = message
    message.suspended = false
    if message.partitions == 0 { message.partitions = UInt32(TopicSettings().partitions) }
    return try TopicSettings(message, topic: name.text)
  }

  func topic(_ name: String, in log: EventLog) async throws(GRPCStatus) -> Topic {
    try await mapError { () throws(LogError) in
      try log.topic(try TopicName(allowingInternal: name))
    }
  }

  private static func listing(_ topic: Topic) -> Varve_Log_V1_TopicListing {
    var listing = Varve_Log_V1_TopicListing()
    listing.name = topic.name.text
    topic.id.append(to: &listing.topicID)
    listing.timeline = topic.timeline.id.value
    listing.settings = topic.settings.event
    listing.partitions = topic.partitions.map { partition in
      var listing = Varve_Log_V1_PartitionListing()
      listing.extent = Varve_Log_V1_Extent(partition.extent())
      switch partition.status {
      case .open: break
      case .stopped(let error), .readOnly(let error): listing.trouble = error.description
      }
      return listing
    }
    return listing
  }

  // MARK: Positions

  public func positions(
    _ request: Varve_Log_V1_PositionsRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_PositionsResponse {
    let (log, rights) = try await authorize(call, .describe, on: .cluster)
    try checkLengths(of: request.consumer)
    var response = Varve_Log_V1_PositionsResponse()
    let positions = log.consumers.filter { request.consumer.isEmpty || $0.name.text == request.consumer }
    for position in try rights.visible(positions) {
      var message = Varve_Log_V1_Position()
      message.consumer = position.name.text
      message.kind = position.kind == .consumer ? .consumer : .snapshot
      message.topic = position.partition.topic.text
      message.partition = UInt32(position.partition.index)
      message.position = position.position.value
      message.committedAtMs = position.committedAt
      do { message.lag = Int64(try log.lag(of: position)) } catch { message.lag = -1 }
      response.positions.append(message)
    }
    return response
  }

  public func commitPosition(
    _ request: Varve_Log_V1_CommitPositionRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_CommitPositionResponse {
    let resource = LogResource.position(consumer: request.consumer, topic: request.topic)
    let (log, rights) = try await authorize(call, .append, on: resource)
    let kind: ConsumerKind
    switch request.kind {
    case .consumer: kind = .consumer
    case .snapshot: kind = .snapshot
    case .UNRECOGNIZED(let number):
      throw GRPCStatus(.invalidArgument, "unknown kind of consumer \(number)")
    }
    let position = try LogOffset(request.position, field: "position")
    let partition = try await mapError { () throws(LogError) in
      try Self.partition(request.topic, request.partition)
    }
    try await requireRecords(before: position, of: request.timeline, in: partition, log)
    try await mapError { () throws(LogError) in
      try await log.commit(
        try ConsumerName(request.consumer), partition, position: position, kind: kind)
    }
    await rights.claim(resource)
    return Varve_Log_V1_CommitPositionResponse()
  }

  public func removePosition(
    _ request: Varve_Log_V1_RemovePositionRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_RemovePositionResponse {
    let (log, rights) = try await authorize(call, .append, on: .cluster)
    try checkLengths(of: request.consumer, request.topic)
    if request.hasPartition && request.topic.isEmpty {
      throw GRPCStatus(.invalidArgument, "a partition requires a topic")
    }
    let consumer = try await mapError { () throws(LogError) in try ConsumerName(request.consumer) }
    let named = log.consumers.filter {
      $0.name == consumer && (request.topic.isEmpty || $0.partition.topic.text == request.topic)
        && (!request.hasPartition || $0.partition.index == Int(request.partition))
    }
    let found = try rights.visible(named)
    if found.isEmpty { throw GRPCStatus(LogError.unknownConsumer(consumer.text)) }
    for position in found { try rights.check(.append, on: position.resource) }
    try await mapError { () throws(LogError) in
      for position in found { try await log.removeConsumer(consumer, position.partition) }
    }
    var response = Varve_Log_V1_RemovePositionResponse()
    response.count = UInt32(found.count)
    return response
  }

  static func partition(_ topic: String, _ index: UInt32) throws(LogError) -> PartitionID {
    let name = try TopicName(allowingInternal: topic)
    guard index < PartitionID.partitionsMaximum else {
      throw .unknownPartition(PartitionID(name, PartitionID.partitionsMaximum))
    }
    return PartitionID(name, Int(index))
  }
}

extension ConsumerPosition {
  var resource: LogResource { .position(consumer: name.text, topic: partition.topic.text) }
}

extension GRPCStatus {
  /// The status of a failed operation: a code for callers, a message for people, and a `LogRefusal` for
  /// programs.
  init(_ error: LogError) {
    self.init(Self.code(of: error), error.description, details: [Varve_Log_V1_LogRefusal(error)])
  }

  private static func code(of error: LogError) -> GRPCCode {
    switch error {
    case .invalidTopicName, .invalidSetting, .invalidConsumerName, .noRecords, .keyRequired, .recordTooLarge,
      .tooManyHeaders, .batchTooLarge:
      .invalidArgument
    case .internalTopic, .notAllowed: .permissionDenied
    case .topicExists: .alreadyExists
    case .unknownTopic, .unknownPartition, .unknownConsumer: .notFound
    case .overloaded, .notRun: .resourceExhausted
    case .cancelled: .cancelled
    case .conflict, .producerFenced: .aborted
    case .sequenceGap, .sequenceTooOld, .readOnly: .failedPrecondition
    case .stopped, .closed, .notLeader, .remote: .unavailable
    case .offsetOutOfRange: .outOfRange
    case .damaged, .record, .malformedFile: .dataLoss
    case .file, .thread: .internal
    }
  }
}

extension Varve_Log_V1_LogRefusal {
  fileprivate init(_ error: LogError) {
    self.init()
    switch error {
    case .unknownTopic(let name):
      reason = .unknownTopic
      topic = name.text
    case .topicExists(let name):
      reason = .topicExists
      topic = name.text
    case .unknownPartition(let id): self.init(.unknownPartition, id)
    case .offsetOutOfRange(let id, let requested, let first, let end):
      self.init(.offsetOutOfRange, id)
      offset = requested.value
      extent = Varve_Log_V1_Extent(first: first, end: end)
    case .conflict(let id, let expected, let next):
      self.init(.conflict, id)
      offset = expected.value
      extent = Varve_Log_V1_Extent(first: .zero, end: next)
    case .unknownConsumer: reason = .unknownConsumer
    case .stopped(let id, _), .readOnly(let id): self.init(.notWritable, id)
    case .damaged(let damage): self.init(.notWritable, damage.partition)
    case .closed: reason = .closed
    default: break
    }
  }

  private init(_ reason: Reason, _ partition: PartitionID) {
    self.init()
    self.reason = reason
    topic = partition.topic.text
    self.partition = UInt32(partition.index)
  }
}

extension Varve_Log_V1_Extent {
  init(first: LogOffset, end: LogOffset) {
    self.init()
    self.first = first.value
    self.end = end.value
  }

  init(_ extent: OffsetRange) { self.init(first: extent.first, end: extent.end) }
}

/// Throws a `LogError` as a gRPC status.
func mapError<Result>(_ body: () async throws(LogError) -> Result) async throws(GRPCStatus) -> Result {
  do { return try await body() } catch { throw GRPCStatus(error) }
}
