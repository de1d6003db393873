import Core
public import EventLog
public import GRPC
public import LogProtocol
import Protobuf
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
  private func authorize(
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

// MARK: Records

extension LogRPCService {
  /// Approximate size of the records in one response.
  private static let responseBytes = 256 << 10
  /// The same while the memory for reads is used up.
  private static let smallResponseBytes = 16 << 10

  // MARK: Appending

  public func append(
    _ request: Varve_Log_V1_AppendRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_AppendResponse {
    try Self.checkMarks(request)
    let (log, rights) = try await authorize(call, .append, on: .topic(request.topic))
    return try await append(request, to: log, rights)
  }

  public func appendAll(
    _ requests: GRPCRequestStream<Varve_Log_V1_AppendRequest>,
    _ responses: GRPCResponseWriter<Varve_Log_V1_AppendResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let (log, rights) = try await authorize(call, .append, on: .cluster)
    for try await request in requests {
      try Self.checkMarks(request)
      try rights.check(.append, on: .topic(request.topic))
      if let leader = configuration.leader, !leader.isThisNode {
        try await responses.send(
          try await leader.forward(Varve_Log_V1_LogService.Methods.append, request, call))
      } else {
        try await responses.send(try await append(request, to: log, rights))
      }
    }
  }

  /// The decoder does not check an append, because the names of its headers are content.
  public static let requestsWithContent = [ObjectIdentifier(Varve_Log_V1_AppendRequest.self)]

  private static func checkMarks(_ request: Varve_Log_V1_AppendRequest) throws(GRPCStatus) {
    if CombiningMarks.exceedLimit(in: request.topic) {
      throw GRPCStatus(.invalidArgument, "the topic has \(CombiningMarks.excess)")
    }
  }

  private func append(
    _ request: Varve_Log_V1_AppendRequest, to log: EventLog, _ rights: LogAccess.Rights
  ) async throws(GRPCStatus) -> Varve_Log_V1_AppendResponse {
    var options = AppendOptions()
    switch request.durability {
    case .durable: options.durability = .durable
    case .written: options.durability = .written
    case .UNRECOGNIZED(let number):
      throw GRPCStatus(.invalidArgument, "unknown durability \(number)")
    }
    if request.hasExpectedNext {
      options.expectedNext = try LogOffset(request.expectedNext, field: "expected_next")
    }
    if request.hasProducer {
      let producer = request.producer
      guard producer.id >= 0, let epoch = Int16(exactly: producer.epoch), epoch >= 0, producer.sequence >= 0
      else {
        throw GRPCStatus(
          .invalidArgument, "a producer's id, epoch (up to 32767) and sequence must not be negative")
      }
      options.producer = ProducerSequence(id: producer.id, epoch: epoch, sequence: producer.sequence)
    }
    let topic = try await topic(request.topic, in: log)
    if let producer = options.producer,
      let denial = await rights.claim(producerID: producer.id, in: topic.name)
    {
      throw GRPCStatus(denial == .ownersUnknown ? .unavailable : .permissionDenied, denial.description)
    }
    let records = request.records.map { Record($0) }
    let index = try partition(for: request, records, of: topic)
    guard topic.partitions.indices.contains(index) else {
      throw GRPCStatus(
        LogError.unknownPartition(PartitionID(topic.name, min(index, PartitionID.partitionsMaximum))))
    }
    let appendOptions = options
    let receipt = try await mapError { () throws(LogError) in
      try await topic.partitions[index].append(records, appendOptions)
    }
    var response = Varve_Log_V1_AppendResponse()
    response.partition = UInt32(index)
    response.first = receipt.first.value
    response.count = UInt32(receipt.count)
    response.timeline = topic.timeline.id.value
    response.isDuplicate = receipt.isDuplicate
    return response
  }

  /// The partition in the request, or that of all keys.
  private func partition(
    for request: Varve_Log_V1_AppendRequest, _ records: [Record], of topic: Topic
  ) throws(GRPCStatus) -> Int {
    if request.hasPartition { return Int(request.partition) }
    var found: Int?
    for record in records {
      let index = record.key.map { KeyPartitioning.index(of: $0, partitions: topic.partitions.count) } ?? 0
      guard found ?? index == index else {
        throw GRPCStatus(
          .invalidArgument,
          "the keys belong to several partitions, but an append is one batch of one partition")
      }
      found = index
    }
    return found ?? 0
  }

  // MARK: Reading

  /// Returns records up to the current end.
  public func read(
    _ request: Varve_Log_V1_ReadRequest, _ responses: GRPCResponseWriter<Varve_Log_V1_ReadResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let (log, partition, rights) = try await partition(request, call)
    var stream = try await RecordStream(request, log, partition, rights, .init(readMemory, user: call.user))
    stream.end = min(stream.end, partition.extent().end.value)
    while let response = try await stream.next() { try await responses.send(response) }
    // An empty read returns the position too.
    if !stream.hasResponded { try await responses.send(stream.emptyResponse) }
  }

  /// Returns records as they are appended.
  public func tail(
    _ request: Varve_Log_V1_ReadRequest, _ responses: GRPCResponseWriter<Varve_Log_V1_ReadResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let (log, partition, rights) = try await partition(request, call)
    var stream = try await RecordStream(request, log, partition, rights, .init(readMemory, user: call.user))
    // The first response reports the position, even if no record follows for a long time.
    try await responses.send(stream.emptyResponse)
    while true {
      while let response = try await stream.next() {
        // A follower may get a record a moment before it applies an earlier revocation.
        if rights.name != nil { try await catchUpAsFollower(rights) }
        try await responses.send(response)
      }
      if stream.isDone { return }
      if call.isDraining {
        throw GRPCStatus(.unavailable, "the node is shutting down: retry later or on another node")
      }
      if try await !stream.waitForMore(atMost: configuration.tailInterval) {
        // The clients of a follower that is cut off must not take its silence for an idle topic.
        try await catchUpAsFollower(rights)
        try await responses.send(stream.emptyResponse)
      }
    }
  }

  private func catchUpAsFollower(_ rights: LogAccess.Rights) async throws(GRPCStatus) {
    guard let leader = configuration.leader, !leader.isThisNode else { return }
    try await leader.catchUp()
    try rights.checkNotRevoked()
  }

  public func findOffset(
    _ request: Varve_Log_V1_FindOffsetRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Varve_Log_V1_FindOffsetResponse {
    let log = try await authorize(call, .read, on: .topic(request.topic)).log
    var response = Varve_Log_V1_FindOffsetResponse()
    response.offset = try await mapError { () throws(LogError) in
      let id = try Self.partition(request.topic, request.partition)
      return try await log.partition(id).subscribe(from: .time(request.timeMs)).nextOffset.value
    }
    return response
  }

  private func partition(
    _ request: Varve_Log_V1_ReadRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> (EventLog, Partition, LogAccess.Rights) {
    let (log, rights) = try await authorize(call, .read, on: .topic(request.topic))
    let partition = try await mapError { () throws(LogError) in
      try log.partition(try Self.partition(request.topic, request.partition))
    }
    if case .offset(let offset) = request.from {
      try await requireRecords(
        before: try LogOffset(offset, field: "offset"), of: request.timeline, in: partition.id, log)
    }
    return (log, partition, rights)
  }

  /// Refuses an offset that follows records which the log has lost.
  private func requireRecords(
    before offset: LogOffset, of timeline: UInt32, in id: PartitionID, _ log: EventLog
  )
    async throws(GRPCStatus)
  {
    guard let origin = TopicTimeline.ID(value: timeline) else { return }
    let shared = try await mapError { () throws(LogError) in
      try await log.divergence(of: offset, in: id, from: origin)
    }
    guard let shared else { return }
    let first = try await mapError { () throws(LogError) in try log.partition(id).extent().first }
    let end = max(first, shared)
    var refusal = Varve_Log_V1_LogRefusal()
    refusal.reason = .offsetOutOfRange
    refusal.topic = id.topic.text
    refusal.partition = UInt32(id.index)
    refusal.offset = offset.value
    refusal.extent = Varve_Log_V1_Extent(OffsetRange(first: first, end: end))
    throw GRPCStatus(
      .outOfRange, "offset \(offset) of \(id) belongs to another timeline: read again from offset \(end)",
      details: [refusal])
  }

  /// The responses of a read.
  private struct RecordStream {
    /// The read ends before this offset.
    var end: Int64
    private(set) var hasResponded = false
    private let log: EventLog
    private let partition: Partition
    private let rights: LogAccess.Rights
    private let givesBatches: Bool
    private var subscription: LogSubscription
    private var recordsLeft: UInt64
    /// The records of the last batch that did not fit into a response.
    private var pending: RecordCursor?
    /// A batch that waits for the end of its transaction, with the end of the partition before it was found open.
    private var held: (batch: RecordBatch, end: LogOffset)?
    private var position: Int64
    /// Covers `pending` and the last response, until the next one is asked for.
    private let memory: MemoryBudget.Reservation
    /// The uncompressed or stored sizes of the batches that were read for the current response: their sum, and the largest.
    private var batchBytes = (sum: 0, largest: 0)

    init(
      _ request: Varve_Log_V1_ReadRequest, _ log: EventLog, _ partition: Partition,
      _ rights: LogAccess.Rights,
      _ memory: MemoryBudget.Reservation
    ) async throws(GRPCStatus) {
      let start: ReadStart =
        switch request.from {
        case .offset(let offset): .offset(try LogOffset(offset, field: "offset"))
        case .beginning, nil: .beginning
        case .end: .end
        case .timeMs(let time): .time(time)
        }
      switch request.form {
      case .batches: givesBatches = true
      case .records: givesBatches = false
      case .UNRECOGNIZED(let number): throw GRPCStatus(.invalidArgument, "unknown form \(number)")
      }
      self.log = log
      self.partition = partition
      self.rights = rights
      self.memory = memory
      var options = BatchReader.Options()
      options.controlBatches = givesBatches && request.controlBatches
      subscription = try await mapError { [options] () throws(LogError) in
        try await partition.subscribe(from: start, options: options)
      }
      position = subscription.nextOffset.value
      recordsLeft = request.recordsMaximum == 0 ? .max : request.recordsMaximum
      end = request.until == 0 ? .max : try LogOffset(request.until, field: "until").value
    }

    var isDone: Bool { recordsLeft == 0 || position >= end }

    /// A response without records, which reports the position.
    var emptyResponse: Varve_Log_V1_ReadResponse {
      var response = Varve_Log_V1_ReadResponse()
      response.next = position
      response.timeline = log.timeline(of: partition.id.topic)?.id.value ?? 0
      response.extent = Varve_Log_V1_Extent(partition.extent())
      return response
    }

    mutating func waitForMore(atMost timeout: Duration) async throws(GRPCStatus) -> Bool {
      do {
        if let held { return try await partition.subscription(from: held.end).waitForMore(atMost: timeout) }
        return try await subscription.waitForMore(atMost: timeout)
      } catch {
        throw GRPCStatus(error)
      }
    }

    /// The next response; nil at the current end.
    mutating func next() async throws(GRPCStatus) -> Varve_Log_V1_ReadResponse? {
      if isDone { return nil }
      let size = memory.hasCapacity ? LogRPCService.responseBytes : LogRPCService.smallResponseBytes
      // Records are slices of their batch, so a response keeps all the batches from which it has any.
      batchBytes = (pending?.byteCount ?? 0, 0)
      let response: Varve_Log_V1_ReadResponse?
      do {
        response = givesBatches ? try await nextBatches(size) : try await nextRecords(size)
      } catch {
        throw GRPCStatus(error)
      }
      // After the reading, so that no record leaves that was appended after the caller lost its right.
      try rights.check(.read, on: .topic(partition.id.topic.text))
      guard batchBytes.largest <= MemoryBudget.smallMessageBytes || memory.hasCapacity else {
        throw GRPCStatus(
          .unavailable, "the memory for reading large batches is held by other reads: retry later")
      }
      memory.resize(to: response.map { batchBytes.sum + $0.serializedSize } ?? 0)
      return response
    }

    private mutating func countBatch(bytes: Int) {
      batchBytes = (batchBytes.sum + bytes, max(batchBytes.largest, bytes))
    }

    private mutating func nextBatches(_ size: Int) async throws(LogError) -> Varve_Log_V1_ReadResponse? {
      var bytes = ByteBuffer()
      while !isDone && bytes.count < size {
        guard let batch = try await subscription.nextIfAny() else { break }
        countBatch(bytes: batch.bytes.count)
        // Most responses have one batch, which is not copied.
        if bytes.isEmpty { bytes = batch.bytes } else { bytes.append(batch.bytes) }
        position = batch.header.nextOffset
        recordsLeft -= min(recordsLeft, UInt64(batch.header.recordCount))
      }
      if bytes.isEmpty { return nil }
      var response = emptyResponse
      response.batches = bytes
      hasResponded = true
      return response
    }

    /// Skips aborted transactions; nil at the current end, or at a transaction that may be open.
    private mutating func nextCommitted() async throws(LogError) -> RecordBatch? {
      while !isDone {
        var next = held.take()?.batch
        if next == nil { next = try await subscription.nextIfAny() }
        guard let batch = next, batch.header.attributes.isTransactional else { return next }
        let end = partition.extent().end
        if batch.header.nextOffset > partition.lastStableOffset.value {
          held = (batch, end)
          return nil
        }
        if !partition.isAborted(batch.header) { return batch }
        position = min(batch.header.nextOffset, self.end)
      }
      return nil
    }

    private mutating func nextRecords(_ size: Int) async throws(LogError) -> Varve_Log_V1_ReadResponse? {
      var records = [Varve_Log_V1_Record]()
      var bytes = 0
      while !isDone && bytes < size {
        let stored: StoredRecord?
        do { stored = try pending?.next() } catch {
          throw .record(partition.id, LogOffset(position), error)
        }
        guard let stored else {
          pending = nil
          guard let batch = try await nextCommitted() else { break }
          do { pending = try RecordCursor(batch) } catch {
            throw .record(partition.id, LogOffset(batch.header.baseOffset), error)
          }
          countBatch(bytes: pending?.byteCount ?? 0)
          continue
        }
        // Batches are returned whole, so the first records may be before the requested offset.
        if stored.offset < position { continue }
        position = stored.offset
        if isDone { break }
        position += 1
        recordsLeft -= 1
        let record = Varve_Log_V1_Record(stored)
        bytes += record.serializedSize
        records.append(record)
      }
      if records.isEmpty { return nil }
      var response = emptyResponse
      response.records = records
      hasResponded = true
      return response
    }
  }
}

extension LogOffset {
  /// An offset in a request.
  init(_ value: Int64, field: String) throws(GRPCStatus) {
    if value < 0 { throw GRPCStatus(.invalidArgument, "\(field) must not be negative, but is \(value)") }
    self.init(value)
  }
}

extension Record {
  fileprivate init(_ message: Varve_Log_V1_Record) {
    self.init(
      key: message.hasKey ? message.key : nil, value: message.hasValue ? message.value : nil,
      headers: message.headers.map { RecordHeader(key: $0.name, value: $0.hasValue ? $0.value : nil) },
      timestamp: message.hasTimestampMs ? message.timestampMs : nil)
  }
}

extension Varve_Log_V1_Record {
  fileprivate init(_ stored: StoredRecord) {
    self.init(stored.record)
    timestampMs = stored.timestamp
    offset = stored.offset
  }
}
