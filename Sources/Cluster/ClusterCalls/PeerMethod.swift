import Core
public import LibP2P
import LogReplication
public import Observability
public import Runtime

/// Both sides of a method that the data nodes of a cluster call on each other.
///
/// One rule covers all retries: a call is sent again if it has certainly not been executed, or if its caller
/// declares that a second execution does no harm. Otherwise the caller learns that the outcome is unknown.
public final class PeerMethod<Request: Codable & Sendable, Response: Codable & Sendable>: Sendable {
  /// Executes a request. Returns nil if it has done nothing, and the request should go to the next leader. An error leaves the outcome
  /// unknown.
  public typealias Handler = @Sendable (Request, CallSource) async throws -> Response?

  public struct Outcome: Sendable {
    public let response: Response
    /// The node that has responded; nil if this node has responded itself.
    public let node: PeerID?
    /// True if an earlier attempt may have had an effect.
    public let isRepetition: Bool
  }

  private static var retryInterval: Duration { .milliseconds(20) }
  private static var handoverTime: Duration { .milliseconds(500) }
  /// The time for which the leader gets the calls meant for a follower that has not responded.
  private static var avoidance: Duration { .seconds(10) }
  private static var notServing: CallError {
    CallError(.declined, "that node does not take such requests at present")
  }

  private struct State {
    var handler: Handler?
    var isLeading = false
    var isClosed = false
    var openCalls = 0
    var avoidedUntil: [PeerID: MonotonicInstant] = [:]
  }

  private let name: String
  private let router: CallRouter
  private let sent: Counter
  private let state = LockedValue(State())
  private var now: MonotonicInstant { router.time.monotonic }

  /// Registers the method, which must happen before the router starts. The method declines all calls until
  /// `serve`.
  public init(_ name: String, _ router: CallRouter) {
    self.name = name
    self.router = router
    sent = router.metrics.counter(
      "varve_peer_calls_total", help: "Calls that the node has made to other nodes.", labels: ["method"]
    ).with([name])
    router.offer(name) { [weak self] in await self?.accept($0, from: $1) ?? .failure(Self.notServing) }
  }

  // MARK: Serving

  /// True once this node serves the method as the leader.
  public var isLeading: Bool { state.withLock { $0.isLeading } }

  public func serve(asLeader: Bool = false, _ handler: @escaping Handler) {
    state.withLock {
      $0.handler = handler
      $0.isClosed = false
      $0.isLeading = asLeader
    }
  }

  /// Declines further calls of other nodes, and waits a moment for calls that have begun.
  public func close(by deadline: MonotonicInstant) async {
    state.withLock { $0.isClosed = true }
    await router.drain(until: deadline) { state.withLock { $0.openCalls == 0 } }
  }

  private func accept(_ call: Calls.Call, from source: CallSource) async -> CallResult {
    let isClosed = state.withLock { state in
      state.openCalls += 1
      return state.isClosed
    }
    defer { state.withLock { $0.openCalls -= 1 } }
    if isClosed { return .failure(Self.notServing) }
    let span = beginSpan(.server, under: TraceParent(call.traceparent.utf8))
    defer { span.end() }
    do throws(CallError) {
      let request = try Self.coding(.refused) { try CallBody.decode(Request.self, from: call.request) }
      let response = try await Provenance(trace: span.context).bind { () throws(CallError) in
        try await execute(request, from: source)
      }
      return .success(try Self.coding(.unknown) { try CallBody.encode(response) })
    } catch {
      span.fail("\(error.kind)")
      return .failure(error)
    }
  }

  private func beginSpan(_ kind: Span.Kind, under parent: TraceParent?) -> Span {
    let span = Tracer.process.begin(kind, "varve.call/\(name)", under: parent)
    span.add(["rpc.system": "varve", "rpc.service": "varve.call", "rpc.method": .string(name)])
    return span
  }

  private func execute(_ request: Request, from source: CallSource) async throws(CallError) -> Response {
    do {
      if let response = try await state.withLock({ $0.handler })?(request, source) { return response }
    } catch {
      throw CallError(.unknown, "\(error)")
    }
    throw Self.notServing
  }

  private static func coding<Value>(_ kind: CallError.Kind, _ body: () throws -> Value) throws(CallError)
    -> Value
  {
    do { return try body() } catch let error as CallError {
      throw CallError(kind, error.reason)
    } catch {
      throw CallError(kind, "a message is not understood, so the nodes may run different releases: \(error)")
    }
  }

  // MARK: Calling the leader

  /// Calls the leader, which may be this node, and waits for a leader if no leader is known.
  ///
  /// - Parameters:
  ///   - isRepeatable: true if the request may be sent again after an unknown outcome.
  ///   - follower: a node that gets the first attempt, if any node can execute the request.
  ///   - waits: false to make a single attempt.
  public func callLeader(
    _ request: Request, isRepeatable: Bool, preferring follower: PeerID? = nil, waits: Bool = true
  )
    async throws(CallError) -> Outcome
  {
    var reason = "this node cannot reach a leader of its cluster"
    var isRepetition = false
    if let follower {
      do throws(CallError) {
        let response = try await call(request, on: follower) { try await self.waitUntilHanging(follower) }
        return Outcome(
          response: response, node: follower == router.ownID ? nil : follower, isRepetition: false)
      } catch {
        reason = "the request to the leader of a partition failed: \(error)"
        isRepetition = !error.isCertain
      }
    }
    let deadline = now.advanced(by: waits ? router.patience : .zero)
    while isRepeatable || !isRepetition {
      if case let leader = router.leader, isLeading || leader != nil {
        let node = isLeading || leader == router.ownID ? nil : leader
        do throws(CallError) {
          let response = try await attempt(request, on: node, isForLeader: true)
          return Outcome(response: response, node: node, isRepetition: isRepetition)
        } catch {
          reason = "the request to the leader of the cluster failed: \(error)"
          isRepetition = isRepetition || !error.isCertain
          if error.kind == .refused { throw CallError(isRepetition ? .unknown : .refused, reason) }
        }
      }
      guard now < deadline else { break }
      do { try await router.time.sleep(for: Self.retryInterval) } catch { break }
    }
    throw CallError(isRepetition ? .unknown : .declined, reason)
  }

  /// Calls the owner of a partition, which may be this node, and follows the partition when it moves.
  ///
  /// - Parameter isRepeatable: true if the request may be sent again after an unknown outcome.
  public func callOwner(_ request: Request, of partition: Int, in group: String, isRepeatable: Bool)
    async throws(CallError) -> Response
  {
    var reason = "this node knows no owner of the partition"
    var isRepetition = false
    let deadline = now.advanced(by: router.patience)
    @Sendable func owner() -> PeerID? { router.status?.leadership.owner(of: partition, in: group) }
    while isRepeatable || !isRepetition {
      if let node = owner() {
        do throws(CallError) {
          // A node that hands a partition over still responds, and a frozen node never does.
          return try await call(request, on: node) { [self] in
            while owner() == node { try await router.time.sleep(for: Self.handoverTime) }
            try await router.time.sleep(for: Self.handoverTime)
          }
        } catch {
          reason = "the request to the owner of the partition failed: \(error)"
          isRepetition = isRepetition || !error.isCertain
          if error.kind == .refused { throw CallError(isRepetition ? .unknown : .refused, reason) }
        }
      }
      guard now < deadline else { break }
      do { try await router.time.sleep(for: Self.retryInterval) } catch { break }
    }
    throw CallError(isRepetition ? .unknown : .declined, reason)
  }

  /// The follower that owns a partition which any node may decide; nil if the leader of the cluster should be called, or waited for.
  public func follower(owning partition: Int, in group: String) -> PeerID? {
    guard let status = router.status, let leader = status.activeLeader else { return nil }
    let node = status.leadership.owner(of: partition, in: group)
    let isAvoided = state.withLock { $0.avoidedUntil[node] }.map { now < $0 } ?? false
    return node == leader || isAvoided ? nil : node
  }

  /// Returns when a follower is considered hung, which happens earlier if it has left the in-sync set too.
  /// The set alone is not enough: on Kafka it is empty for a moment after an election, and a node that is cut
  /// off from its tables stays in the set.
  private func waitUntilHanging(_ follower: PeerID) async throws {
    // The follower may itself be waiting for a leader.
    let deadline = now.advanced(by: router.patience + .seconds(1))
    try await router.time.sleep(for: .seconds(2))
    while now < deadline, router.status?.leadership.inSync.contains(where: { $0.node == follower }) == true {
      try await router.time.sleep(for: .milliseconds(100))
    }
    state.withLock { state in
      state.avoidedUntil = state.avoidedUntil.filter { now < $0.value }
      state.avoidedUntil[follower] = now.advanced(by: Self.avoidance)
    }
  }

  // MARK: Calling other nodes

  /// Calls a node once.
  ///
  /// - Parameter timeout: nil to wait for as long as the node stays connected.
  public func call(_ request: Request, on node: PeerID, within timeout: Duration? = nil)
    async throws(CallError) -> Response
  {
    guard let timeout else { return try await attempt(request, on: node) }
    return try await call(request, on: node) { try await self.router.time.sleep(for: timeout) }
  }

  /// Calls all other data nodes that are connected, and returns the responses by the names of the nodes. A node that fails is left out.
  public func callOthers(_ request: Request, within timeout: Duration, logger: Logger) async
    -> [String: (response: Response, roundTrip: Duration)]
  {
    guard let status = router.status else { return [:] }
    return await withTaskGroup(of: (String, Result<Response, CallError>, Duration).self) { group in
      for node in status.leadership.roster.dataNodes where status.connected.contains(node.id) {
        group.addTask { [self] in
          let start = now
          let result = await Result { () async throws(CallError) in
            try await call(request, on: node.id, within: timeout)
          }
          return (node.name, result, now.since(start))
        }
      }
      var outcomes: [String: (response: Response, roundTrip: Duration)] = [:]
      for await (node, result, time) in group {
        do { outcomes[node] = (try result.get(), time) } catch {
          logger.debug(
            "call failed", ["method": .string(name), "node": .string(node), "cause": .error(error)])
        }
      }
      return outcomes
    }
  }

  /// - Parameter givingUp: returns when the call should end.
  private func call(
    _ request: Request, on node: PeerID, givingUp: @escaping @Sendable () async throws -> Void
  )
    async throws(CallError) -> Response
  {
    if node == router.ownID { return try await attempt(request, on: nil) }
    return try await withTaskGroup(of: Result<Response, CallError>?.self) { group in
      group.addTask {
        await Result { () async throws(CallError) in try await self.attempt(request, on: node) }
      }
      group.addTask {
        // The wait fails only if it is cancelled.
        try? await givingUp()
        return nil
      }
      for await result in group {
        group.cancelAll()
        if let result { return result }
      }
      preconditionFailure("the attempt has a result")
    }.get()
  }

  /// - Parameter node: nil for this node.
  private func attempt(_ request: Request, on node: PeerID?, isForLeader: Bool = false)
    async throws(CallError) -> Response
  {
    guard let node, node != router.ownID else {
      return try await execute(
        request, from: CallSource(peer: nil, loop: EventLoop.current ?? router.loops.next()))
    }
    var call = Calls.Call()
    call.method = name
    call.request = try Self.coding(.refused) { try CallBody.encode(request) }
    let span = beginSpan(.client, under: Provenance.current.trace)
    call.traceparent = span.context?.description ?? ""
    sent.increment()
    let result = await router.send(call, to: node, isForLeader: isForLeader)
    if case .failure(let error) = result { span.fail("\(error.kind)") }
    span.end()
    let response = try result.get()
    return try Self.coding(.unknown) { try CallBody.decode(Response.self, from: response) }
  }
}
