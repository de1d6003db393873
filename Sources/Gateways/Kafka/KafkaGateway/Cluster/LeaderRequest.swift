public import Core
import EventLog
import KafkaProtocol

/// A change that clients may ask of any broker, and that only the leader can make. The broker that the client has asked checks its
/// rights.
struct LeaderRequest: RecordStructure {
  enum Kind: Int8 {
    /// Creates the topic `name` with the leader's defaults, unless it exists.
    case createTopic = 1
    /// Applies `changes` to the settings of the topic `name`.
    case alterTopic
    /// Makes the principal `name` the owner of `producerID`. Anonymous clients have the empty name.
    case assignProducerID
  }

  static let layout = RecordLayout(versions: 0...0, flexibleFrom: 0)

  /// Nil for a kind that a later version has added.
  var kind: Kind?
  var name = ""
  var changes: [ConfigChange] = []
  var producerID: Int64 = -1

  mutating func code(_ coder: inout MessageCoder) throws(MessageCodingError) {
    var number = kind?.rawValue ?? 0
    try coder.int8(&number)
    kind = Kind(rawValue: number)
    try coder.string(&name)
    try coder.array(&changes)
    try coder.int64(&producerID)
    try coder.tags()
  }
}

private struct LeaderResponse: RecordStructure {
  static let layout = LeaderRequest.layout

  var error = KafkaError.none
  var message: String?

  mutating func code(_ coder: inout MessageCoder) throws(MessageCodingError) {
    try coder.error(&error)
    try coder.nullableString(&message)
    try coder.tags()
  }
}

extension KafkaBroker {
  /// Makes a change, on this node or on the leader. Afterwards this node's log has it.
  ///
  /// - Throws: `notController` if no leader has confirmed it.
  func perform(_ request: LeaderRequest) async throws(CallFailure) {
    guard isFollower, let cluster else { return try await performAsLeader(request) }
    let response: LeaderResponse?
    do {
      response = try LeaderResponse(decoding: await cluster.sendToLeader(request.encoded(version: 0)))
      try await log.passBarrier()
    } catch {
      throw CallFailure(.notController, "passing the request to the leader failed: \(error)")
    }
    guard let response else { throw CallFailure(.unsupportedVersion, "the leader has a later version") }
    if response.error != .none { throw CallFailure(response.error, response.message) }
  }

  /// Performs the request of another node of the cluster, which is trusted.
  public func respond(toFollower bytes: ByteBuffer) async throws -> ByteBuffer {
    let request = try LeaderRequest(decoding: bytes) ?? LeaderRequest()
    var response = LeaderResponse()
    do throws(CallFailure) { try await performAsLeader(request) } catch {
      response.error = error.error
      response.message = error.message
    }
    return response.encoded(version: 0)
  }

  private func performAsLeader(_ request: LeaderRequest) async throws(CallFailure) {
    try requireController()
    switch request.kind {
    case .createTopic:
      do { _ = try await log.topic(TopicName(request.name), creating: log.topicDefaults) } catch {
        throw CallFailure(controlling: error)
      }
    case .alterTopic: try await alterTopic(request.name, request.changes, validateOnly: false)
    case .assignProducerID:
      let access = authenticator.access
      let entry = access.principals.clients.first { $0.principal.name == request.name }
      // The principal was added or revoked a moment ago.
      if entry == nil && !request.name.isEmpty { throw CallFailure(.notController) }
      await (entry.map(access.rights(of:)) ?? access.anonymousRights).assign(producerID: request.producerID)
    case nil: throw CallFailure(.unsupportedVersion, "the leader has an earlier version")
    }
  }
}
