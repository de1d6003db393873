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
/// knows whether a failed attempt can have had an effect. For requests that any node can execute, the sender may prefer another one.
final class Forwarding<Request: Codable & Sendable, Response: Codable & Sendable>: Sendable {
  /// Executes a request on the leader. Returns nil if it has done nothing, and the next leader should get the request. An error
  /// leaves the outcome unknown.
  typealias Handler = @Sendable (Request, EventLoop) async throws -> Response?
  private typealias Envelope = ForwardedResponse<Response>

  /// The time that a leader which stops gives to the requests that it has begun.
  private static var drainMaximum: Duration { .seconds(1) }

  /// The time for which the leader stands in for a follower that has not responded.
  private static var avoidance: Duration { .seconds(10) }

  private struct State {
    var relay: Relay?
    /// Set once the node executes requests.
    var handler: Handler?
    var isLeading = false
    var isClosed = false
    var openRequests = 0
    var avoidedUntil: [PeerID: MonotonicInstant] = [:]
  }

  private let name: String
  private let context: NodeContext
  private let sent: Counter
  private let state = LockedValue(State())

  /// Call it in the `init` of a feature, before the relay starts.
  init(_ name: String, _ context: NodeContext) {
    (self.name, self.context) = (name, context)
    sent = context.metrics.counter(
      "varve_forwarded_requests_total", help: "Requests that the node has sent to a leader, by protocol.",
      labels: ["protocol"]
    ).with([name])
    context.provide(PeerProtocol(name: name) { [weak self] in try await self?.accept($0) })
  }

  /// True from the moment at which the node leads and the feature has taken its earlier steps as the leader.
  var isLeading: Bool { state.withLock { $0.isLeading } }

  /// - Parameter onFollowers: true if this node executes the requests that it gets even while it does not lead.
  func start(_ scope: FeatureScope, onFollowers: Bool = false, handler: @escaping Handler) async throws {
    let relay = try await scope.need(RelayFeature.self)
    state.withLock { state in
      state.relay = relay
      if onFollowers { (state.handler, state.isClosed) = (handler, false) }
    }
    scope.onStop { [self] in await drain(until: $0) }
    try await scope.whenLeading { [self] in
      state.withLock { ($0.handler, $0.isClosed, $0.isLeading) = (handler, false, true) }
    }
  }

  /// The node that leads a partition; nil if the leader of the cluster should be asked, or waited for.
  func follower(leading partition: Int) -> PeerID? {
    guard let status = state.withLock({ $0.relay })?.replicator.status, let leader = status.activeLeader
    else { return nil }
    let node = status.leadership.leader(ofPartition: partition)
    let isAvoided = state.withLock { $0.avoidedUntil[node] }.map { context.time.monotonic < $0 } ?? false
    return node == leader || isAvoided ? nil : node
  }

  // MARK: On a follower

  /// Sends a request to the leader, and waits for one if there is none.
  ///
  /// - Parameters:
  ///   - isRepeatable: true if the request may be sent again after an unknown outcome.
  ///   - follower: a node that gets the first attempt.
  /// - Returns: the response, and whether an earlier attempt may have had an effect.
  func send(_ request: Request, isRepeatable: Bool, preferring follower: PeerID? = nil)
    async throws(ForwardingError) -> (
      response: Response, isRepetition: Bool
    )
  {
    var (follower, deadline) = (follower, context.time.monotonic.advanced(by: Failover.waitMaximum))
    var failure = ForwardingError(reason: "this node cannot reach a leader of its cluster", isCertain: true)
    repeat {
      let isSent = LockedValue(false)
      var envelope = Envelope.notLeader
      do { envelope = try await attempt(request, on: follower, isSent) } catch {
        failure.reason =
          "the request to the leader of \(follower == nil ? "the cluster" : "a partition") failed: \(error)"
        if isSent.withLock({ $0 }) { failure.isCertain = false }
        if let follower, error is FollowerTimeout {
          state.withLock { $0.avoidedUntil[follower] = context.time.monotonic.advanced(by: Self.avoidance) }
        }
        if !failure.isCertain && !isRepeatable { throw failure }
      }
      switch envelope {
      case .executed(let response): return (response, !failure.isCertain)
      case .unreadable(let reason) where follower == nil:
        failure.reason =
          "the leader of the cluster cannot read the request, and may run another release: \(reason)"
        throw failure
      case .notLeader, .unreadable: break
      }
      if follower.take() != nil {
        deadline = context.time.monotonic.advanced(by: Failover.waitMaximum)
        continue
      }
      do { try await context.time.sleep(for: Failover.retryInterval) } catch { break }
    } while context.time.monotonic < deadline
    throw failure
  }

  private func attempt(_ request: Request, on follower: PeerID?, _ isSent: LockedValue<Bool>) async throws
    -> Envelope
  {
    let (relay, handler, isLeading) = state.withLock { ($0.relay, $0.handler, $0.isLeading) }
    if let handler, follower.map({ $0 == relay?.replicator.id }) ?? isLeading {
      isSent.withLock { $0 = true }
      let response = try await handler(request, EventLoop.current ?? context.loops.next())
      return response.map { .executed($0) } ?? .notLeader
    }
    guard let relay, let node = follower ?? relay.otherLeader else { return .notLeader }
    let message = try ForwardedMessage.encode(request)
    @Sendable func exchange(on stream: PeerStream) async throws -> Envelope {
      try await stream.send(message)
      isSent.withLock { $0 = true }
      sent.increment()
      stream.finishWriting()
      return try ForwardedMessage.decode(Envelope.self, from: try await stream.receiveToEnd())
    }
    return follower == nil
      ? try await relay.withStream(toLeader: node, protocol: name, exchange)
      : try await relay.withStream(toFollower: node, protocol: name, exchange)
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
    try await withStream(to: leader, protocol: name, body) { [replicator] in
      for await status in replicator.statuses where status.leadership.leader.node != leader { break }
      return ReplicationError("another node has taken over")
    }
  }

  /// Like `withStream`, but fails if a follower hangs. That shows earlier if it has left the in-sync set too. The set alone does not
  /// tell: on Kafka it is empty for a moment after an election, and a node that is cut off from its tables stays in it.
  fileprivate func withStream<Output: Sendable>(
    toFollower node: PeerID, protocol name: String,
    _ body: @escaping @Sendable (PeerStream) async throws -> Output
  ) async throws -> Output {
    try await withStream(to: node, protocol: name, body) { [replicator] in
      let time = SystemTime()
      // It may itself be waiting for a leader.
      let deadline = time.monotonic.advanced(by: Failover.waitMaximum + .seconds(1))
      try await time.sleep(for: .seconds(2))
      while time.monotonic < deadline,
        replicator.status.leadership.inSync.contains(where: { $0.node == node })
      {
        try await time.sleep(for: .milliseconds(100))
      }
      return FollowerTimeout()
    }
  }

  /// - Parameter failure: waits for a reason to give up, and returns it as an error.
  private func withStream<Output: Sendable>(
    to node: PeerID, protocol name: String, _ body: @escaping @Sendable (PeerStream) async throws -> Output,
    until failure: @escaping @Sendable () async throws -> any Error
  ) async throws -> Output {
    try await withThrowingTaskGroup(of: Output.self) { group in
      group.addTask { try await self.withStream(to: node, protocol: name, body) }
      group.addTask {
        let error = try await failure()
        throw Task.isCancelled ? NetworkError.cancelled : error
      }
      defer { group.cancelAll() }
      guard let output = try await group.next() else { preconditionFailure("the group has tasks") }
      return output
    }
  }
}

private struct FollowerTimeout: Error, CustomStringConvertible {
  let description = "that node does not respond"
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
