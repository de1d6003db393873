import CBOR
package import Core
import LibP2P
import LogReplication
import Observability
import Projections
import Runtime

/// Both sides of a protocol in which a follower has its leader execute a request.
///
/// A stream carries one request and one response. The leader acts only when the stream has ended behind the request, so the follower
/// knows whether a failed attempt can have had an effect.
final class Forwarding<Request: Codable & Sendable, Response: Codable & Sendable>: Sendable {
  /// Executes a request on the leader. Returns nil if it has done nothing, and the next leader should get the request. An error
  /// leaves the outcome unknown.
  typealias Handler = @Sendable (Request, EventLoop) async throws -> Response?
  private typealias Envelope = ForwardedResponse<Response>

  /// The time that a leader which stops gives to the requests that it has begun.
  private static var drainMaximum: Duration { .seconds(1) }

  private struct State {
    var relay: Relay?
    /// Set once the node leads.
    var handler: Handler?
    var isClosed = false
    var openRequests = 0
  }

  private let name: String
  private let context: NodeContext
  private let sent: Counter
  private let state = LockedValue(State())

  /// Call it in the `init` of a feature, before the relay starts.
  init(_ name: String, _ context: NodeContext) {
    (self.name, self.context) = (name, context)
    sent = context.metrics.counter(
      "varve_forwarded_requests_total", help: "Requests that the node has sent to the leader, by protocol.",
      labels: ["protocol"]
    ).with([name])
    context.provide(PeerProtocol(name: name) { [weak self] in try await self?.accept($0) })
  }

  /// True from the moment at which the node leads and the feature has taken its earlier steps as the leader.
  var isLeading: Bool { state.withLock { $0.handler != nil } }

  func start(_ scope: FeatureScope, handler: @escaping Handler) async throws {
    let relay = try await scope.need(RelayFeature.self)
    state.withLock { $0.relay = relay }
    scope.onStop { [self] in await drain(until: $0) }
    try await scope.whenLeading { [self] in
      state.withLock { ($0.handler, $0.isClosed) = (handler, false) }
    }
  }

  // MARK: On a follower

  /// Sends a request to the leader, and waits for one if there is none.
  ///
  /// - Parameter isRepeatable: true if the request may be sent again after an unknown outcome.
  /// - Returns: the response, and whether an earlier attempt may have had an effect.
  func send(_ request: Request, isRepeatable: Bool) async throws(ForwardingError) -> (
    response: Response, isRepetition: Bool
  ) {
    let deadline = context.time.monotonic.advanced(by: Failover.waitMaximum)
    var failure = ForwardingError(reason: "this node cannot reach a leader of its cluster", isCertain: true)
    repeat {
      let isSent = LockedValue(false)
      var envelope = Envelope.notLeader
      do { envelope = try await attempt(request, isSent) } catch {
        failure.reason = "the request to the leader of the cluster failed: \(error)"
        if isSent.withLock({ $0 }) { failure.isCertain = false }
        if !failure.isCertain && !isRepeatable { throw failure }
      }
      switch envelope {
      case .executed(let response): return (response, !failure.isCertain)
      case .unreadable(let reason):
        failure.reason =
          "the leader of the cluster cannot read the request, and may run another release: \(reason)"
        throw failure
      case .notLeader: break
      }
      do { try await context.time.sleep(for: Failover.retryInterval) } catch { break }
    } while context.time.monotonic < deadline
    throw failure
  }

  private func attempt(_ request: Request, _ isSent: LockedValue<Bool>) async throws -> Envelope {
    let (relay, handler) = state.withLock { ($0.relay, $0.handler) }
    if let handler {
      isSent.withLock { $0 = true }
      let response = try await handler(request, EventLoop.current ?? context.loops.next())
      return response.map { .executed($0) } ?? .notLeader
    }
    guard let relay, let leader = relay.otherLeader else { return .notLeader }
    let message = try ForwardedMessage.encode(request)
    return try await relay.withStream(toLeader: leader, protocol: name) { [sent] stream in
      try await stream.send(message)
      isSent.withLock { $0 = true }
      sent.increment()
      stream.finishWriting()
      return try ForwardedMessage.decode(Envelope.self, from: try await stream.receiveToEnd())
    }
  }

  // MARK: On the leader

  private func accept(_ stream: PeerStream) async throws {
    let message = try await stream.receiveToEnd()
    let handler = state.withLock { state in
      state.openRequests += 1
      return state.isClosed ? nil : state.handler
    }
    defer { state.withLock { $0.openRequests -= 1 } }
    var envelope = Envelope.notLeader
    if let handler {
      switch Result(catching: { try ForwardedMessage.decode(Request.self, from: message) }) {
      case .failure(let error): envelope = .unreadable(reason: "\(error)")
      case .success(let request):
        if let response = try await handler(request, stream.loop) { envelope = .executed(response) }
      }
    }
    try await stream.send(try ForwardedMessage.encode(envelope))
  }

  /// Refuses further requests, so that a planned change of the leader leaves no outcome unknown.
  private func drain(until deadline: MonotonicInstant) async {
    state.withLock { $0.isClosed = true }
    let deadline = min(deadline, context.time.monotonic.advanced(by: Self.drainMaximum))
    while state.withLock({ $0.openRequests > 0 }) && context.time.monotonic < deadline {
      do { try await context.time.sleep(for: .milliseconds(1)) } catch { return }
    }
  }
}

extension Relay {
  /// The leader, if it is another node and this one is in contact with it.
  var otherLeader: PeerID? {
    let status = replicator.status
    let leader = status.leadership.leader.node
    return status.activeLeader == leader && leader != replicator.id ? leader : nil
  }

  /// Like `withStream`, but fails when another node takes over. The connection to a leader that hangs stays open for longer than the
  /// election takes.
  func withStream<Output: Sendable>(
    toLeader leader: PeerID, protocol name: String,
    _ body: @escaping @Sendable (PeerStream) async throws -> Output
  ) async throws -> Output {
    try await withThrowingTaskGroup(of: Output.self) { group in
      group.addTask { try await self.withStream(to: leader, protocol: name, body) }
      group.addTask { [replicator] in
        for await status in replicator.statuses where status.leadership.leader.node != leader { break }
        throw Task.isCancelled
          ? NetworkError.cancelled as any Error : ReplicationError("another node has taken over")
      }
      defer { group.cancelAll() }
      guard let output = try await group.next() else { preconditionFailure("the group has tasks") }
      return output
    }
  }
}

/// A request that no leader has responded to.
struct ForwardingError: Error {
  var reason: String
  /// False if the request may have been executed.
  var isCertain: Bool
}

package enum ForwardedResponse<Response: Codable & Sendable>: Codable, Sendable {
  case executed(Response)
  /// The node does not lead, or has not finished taking over.
  case notLeader
  case unreadable(reason: String)
}

/// The encoding of forwarded requests and their responses: CBOR, as `Codable` makes it of the types. The names of their cases, labels
/// and properties are therefore part of the protocol.
package enum ForwardedMessage {
  /// The largest request of the log's port, and its envelope.
  static let bytesMaximum = 65 << 20

  private static let decoder = CBORDecoder(
    options: CBORReadingOptions(
      limits: CBORLimits(
        depthMaximum: 32, stringBytesMaximum: bytesMaximum, messageBytesMaximum: bytesMaximum),
      byteStrings: .shared))

  package static func encode(_ value: some Encodable) throws -> ByteBuffer { try CBOREncoder().encode(value) }

  package static func decode<Value: Decodable>(_ type: Value.Type, from message: ByteBuffer) throws -> Value {
    try decoder.decode(type, from: message)
  }
}

extension PeerStream {
  func receiveToEnd(until deadline: MonotonicInstant = .never) async throws(PeerError) -> ByteBuffer {
    while try await receive(until: deadline) > 0 {
      guard input.count <= ForwardedMessage.bytesMaximum else {
        throw .messageTooLarge(bytesMaximum: ForwardedMessage.bytesMaximum)
      }
    }
    return input.split(input.count)
  }
}
