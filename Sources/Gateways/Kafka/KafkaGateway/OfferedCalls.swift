import Core
import EventLog
import KafkaProtocol

/// The calls that clients may use, with their versions and the operations for which a client needs the right.
///
/// Clients take the highest version that both sides have, and switch features on by the ranges. Announce only what is
/// complete. What is missing, and why, is in docs/reference/kafka.md.
struct OfferedCalls: Sendable {
  private typealias Responder =
    @Sendable (KafkaBroker, RequestFrame, CallContext) async -> Result<[ByteBuffer], MessageCodingError>

  private struct Offer: Sendable {
    let call: KafkaCall
    let versions: ClosedRange<Int16>
    /// The range that clients see, if it is larger.
    let announced: ClosedRange<Int16>
    let operations: CallOperations
    /// Nil for Produce, which `KafkaConnection` hands to the broker itself, to keep several requests in flight.
    let respond: Responder?
  }

  private var offers: [Int16: Offer] = [:]

  static let all = OfferedCalls()

  private init() {
    // librdkafka before 2.11.1 compresses only for brokers that announce Produce from version 0 on.
    offers[ProduceRequest.call.key] = Offer(
      call: ProduceRequest.call, versions: 3...12, announced: 0...12,
      operations: .init(topic: .append, transactionalID: .append), respond: nil)
    offer(4...18, .init(topic: .read)) { (broker, request: FetchRequest, context) in
      await broker.fetch(request, context)
    }
    offer(1...11, .init(topic: .describe)) { (broker, request: ListOffsetsRequest, context) in
      await broker.listOffsets(request, context)
    }
    offer(0...13, .init(topic: .describe)) { (broker, request: MetadataRequest, context) in
      await broker.metadata(request, context)
    }
    // Sarama sends version 1 of OffsetCommit and version 0 of DescribeConfigs without asking.
    offer(1...9, .init(topic: .read, group: .read)) { (broker, request: OffsetCommitRequest, context) in
      await broker.commitOffsets(request, context)
    }
    offer(1...9, .init(topic: .describe, group: .describe)) {
      (broker, request: OffsetFetchRequest, context) in
      await broker.fetchOffsets(request, context)
    }
    offer(0...6, .init(cluster: .describe)) { (broker, request: FindCoordinatorRequest, context) in
      await broker.findCoordinator(request, context)
    }
    offer(0...9, .init(group: .read)) { (broker, request: JoinGroupRequest, context) in
      await broker.joinGroup(request, context)
    }
    offer(0...4, .init(group: .read)) { (broker, request: HeartbeatRequest, context) in
      await broker.heartbeat(request, context)
    }
    offer(0...5, .init(group: .read)) { (broker, request: LeaveGroupRequest, context) in
      broker.leaveGroup(request, context)
    }
    offer(0...5, .init(group: .read)) { (broker, request: SyncGroupRequest, context) in
      await broker.syncGroup(request, context)
    }
    offer(0...6, .init(group: .describe)) { (broker, request: DescribeGroupsRequest, context) in
      broker.describeGroups(request, context)
    }
    offer(0...5, .init(group: .describe)) { (broker, request: ListGroupsRequest, context) in
      broker.listGroups(request, context)
    }
    offer(0...1, .init(cluster: nil)) { (broker, request: SaslHandshakeRequest, context) in
      broker.saslHandshake(request, context)
    }
    offer(0...4, .init(cluster: nil)) { (broker, request: ApiVersionsRequest, context) in
      broker.apiVersions(request, context)
    }
    // Faust sends version 1 without asking.
    offer(1...7, .init(topic: .manage)) { (broker, request: CreateTopicsRequest, context) in
      await broker.createTopics(request, context)
    }
    offer(1...6, .init(topic: .manage)) { (broker, request: DeleteTopicsRequest, context) in
      await broker.deleteTopics(request, context)
    }
    offer(0...2, .init(topic: .manage)) { (broker, request: DeleteRecordsRequest, context) in
      await broker.deleteRecords(request, context)
    }
    offer(0...5, .init(cluster: .append, transactionalID: .append)) {
      (broker, request: InitProducerIdRequest, context) in
      await broker.initProducerID(request, context)
    }
    offer(0...3, .init(topic: .append, transactionalID: .append)) {
      (broker, request: AddPartitionsToTxnRequest, context) in
      await broker.addPartitionsToTransaction(request, context)
    }
    offer(0...4, .init(group: .read, transactionalID: .append)) {
      (broker, request: AddOffsetsToTxnRequest, context) in
      await broker.addOffsetsToTransaction(request, context)
    }
    offer(0...5, .init(transactionalID: .append)) { (broker, request: EndTxnRequest, context) in
      await broker.endTransaction(request, context)
    }
    offer(0...5, .init(topic: .read, group: .read, transactionalID: .append)) {
      (broker, request: TxnOffsetCommitRequest, context) in
      await broker.commitOffsetsInTransaction(request, context)
    }
    offer(0...0, .init(topic: .read)) { (broker, request: DescribeProducersRequest, context) in
      broker.describeProducers(request, context)
    }
    offer(0...0, .init(transactionalID: .describe)) {
      (broker, request: DescribeTransactionsRequest, context) in
      broker.describeTransactions(request, context)
    }
    offer(0...2, .init(transactionalID: .describe)) { (broker, request: ListTransactionsRequest, context) in
      broker.listTransactions(request, context)
    }
    offer(2...4, .init(topic: .read)) { (broker, request: OffsetForLeaderEpochRequest, context) in
      await broker.offsetsForLeaderEpochs(request, context)
    }
    offer(1...3, .init(cluster: .describe)) { (broker, request: DescribeAclsRequest, context) in
      broker.describeACLs(request, context)
    }
    offer(0...4, .init(topic: .describe)) { (broker, request: DescribeConfigsRequest, context) in
      await broker.describeConfigs(request, context)
    }
    offer(0...2, .init(topic: .manage)) { (broker, request: AlterConfigsRequest, context) in
      await broker.alterConfigs(request, context)
    }
    offer(1...4, .init(topic: .describe)) { (broker, request: DescribeLogDirsRequest, context) in
      broker.describeLogDirs(request, context)
    }
    offer(0...2, .init(cluster: nil)) { (broker, request: SaslAuthenticateRequest, context) in
      await broker.saslAuthenticate(request, context)
    }
    offer(0...3, .init(topic: .manage)) { (broker, request: CreatePartitionsRequest, context) in
      await broker.createPartitions(request, context)
    }
    offer(0...2, .init(group: .manage)) { (broker, request: DeleteGroupsRequest, context) in
      await broker.deleteGroups(request, context)
    }
    offer(0...1, .init(topic: .manage)) { (broker, request: IncrementalAlterConfigsRequest, context) in
      await broker.incrementalAlterConfigs(request, context)
    }
    offer(0...0, .init(cluster: .describe)) { (broker, request: ListPartitionReassignmentsRequest, context) in
      broker.listPartitionReassignments(request, context)
    }
    offer(0...0, .init(topic: .read, group: .manage)) { (broker, request: OffsetDeleteRequest, context) in
      await broker.deleteOffsets(request, context)
    }
    offer(0...2, .init(cluster: .describe)) { (broker, request: DescribeClusterRequest, context) in
      await broker.describeCluster(request, context)
    }
    offer(0...1, .init(topic: .read, group: .read)) {
      (broker, request: ConsumerGroupHeartbeatRequest, context) in
      await broker.consumerGroupHeartbeat(request, context)
    }
    offer(0...1, .init(group: .describe)) { (broker, request: ConsumerGroupDescribeRequest, context) in
      broker.describeConsumerGroups(request, context)
    }
    offer(0...1, .init(topic: .describe)) { (broker, request: ListConfigResourcesRequest, context) in
      broker.listConfigResources(request, context)
    }
    offer(0...0, .init(topic: .describe)) { (broker, request: DescribeTopicPartitionsRequest, context) in
      await broker.describeTopicPartitions(request, context)
    }
  }

  private mutating func offer<Request: KafkaRequest>(
    _ versions: ClosedRange<Int16>, _ operations: CallOperations,
    _ respond: @escaping @Sendable (KafkaBroker, Request, CallContext) async -> Request.Response
  ) {
    offers[Request.call.key] = Offer(
      call: Request.call, versions: versions, announced: versions, operations: operations
    ) { broker, frame, context in
      let request: Request
      do throws(MessageCodingError) { request = try frame.message() } catch { return .failure(error) }
      return .success(frame.response(to: Request.self, await respond(broker, request, context)))
    }
  }

  // MARK: Use

  func call(of frame: RequestFrame) -> KafkaCall? { offers[frame.key]?.call }

  /// True for the calls of clients that are not authenticated.
  func authenticates(_ frame: RequestFrame) -> Bool {
    offers[frame.key].map { $0.operations.cluster == nil } ?? false
  }

  /// The context of a request; nil if its call or version is not offered.
  func context(of frame: RequestFrame, _ session: ClientSession) -> CallContext? {
    guard let offer = offers[frame.key], offer.versions.contains(frame.version) else { return nil }
    return CallContext(version: frame.version, operations: offer.operations, session: session)
  }

  /// The explanation for a request whose call or version is not offered.
  func unsupportedReason(_ frame: RequestFrame) -> String {
    guard let offer = offers[frame.key] else { return "the call with the key \(frame.key) is not supported" }
    return "version \(frame.version) of \(offer.call.name) is not supported, only "
      + "\(offer.versions.lowerBound) to \(offer.versions.upperBound)"
  }

  /// The response to a request; nil if its call or version is not offered.
  func respond(
    to frame: RequestFrame, _ broker: KafkaBroker, _ session: ClientSession
  ) async -> Result<[ByteBuffer], MessageCodingError>? {
    guard let offer = offers[frame.key], let respond = offer.respond else { return nil }
    if let context = context(of: frame, session) { return await respond(broker, frame, context) }
    guard frame.key == ApiVersionsRequest.call.key else { return nil }
    // The client knows only the layout of version 0 for sure, and tries again with a version of this range.
    let response = ApiVersionsResponse {
      $0.errorCode = .unsupportedVersion
      $0.calls = [Self.range(offer)]
    }
    return .success(frame.response(to: ApiVersionsRequest.self, response, version: 0))
  }

  var ranges: [ApiVersionsResponse.Call] {
    offers.values.sorted { $0.call.key < $1.call.key }.map { Self.range($0) }
  }

  private static func range(_ offer: Offer) -> ApiVersionsResponse.Call {
    ApiVersionsResponse.Call {
      $0.apiKey = offer.call.key
      $0.minVersion = offer.announced.lowerBound
      $0.maxVersion = offer.announced.upperBound
    }
  }
}
