import Core
public import LibP2P
public import LogReplication
public import Observability
public import Runtime

/// The node that has made a call, and the loop on which the call is executed.
public struct CallSource: Sendable {
  /// The calling node; nil if the node has called itself.
  public let peer: PeerID?
  public let loop: EventLoop
}

/// A node's streams for calls to and from the other data nodes, and the methods that it offers to them. Callers use `PeerMethod`.
public final class CallRouter: Sendable {
  public static let protocolName = "/varve/call/1"
  /// The time that a stopping node allows for finishing the calls that it has begun.
  private static let drainMaximum = Duration.seconds(1)

  typealias Method = @Sendable (Calls.Call, CallSource) async -> CallResult

  private struct State {
    var host: PeerHost?
    var status: ReplicationStatus?
    var isStopping = false
    var methods: [String: Method] = [:]
    var outgoing: [PeerID: OutgoingCalls] = [:]
    var incoming: [IncomingCalls] = []
  }

  let loops: EventLoopGroup
  let metrics: MetricRegistry
  let patience: Duration
  private let state = LockedValue(State())

  /// - Parameter patience: the time for which a call waits for a leader.
  public init(on loops: EventLoopGroup, metrics: MetricRegistry, patience: Duration) {
    self.loops = loops
    self.metrics = metrics
    self.patience = patience
  }

  var time: any TimeSource { loops.loops[0].time }
  public var ownID: PeerID? { state.withLock { $0.host?.id } }
  public var status: ReplicationStatus? { state.withLock { $0.status } }

  /// The leader, if this node is that leader or is in contact with it.
  public var leader: PeerID? {
    status.flatMap { $0.activeLeader == $0.leadership.leader.node ? $0.activeLeader : nil }
  }

  // MARK: Life cycle

  /// - Parameter host: the host that passes the streams of `protocolName` to `accept`.
  public func start(with host: PeerHost) {
    state.withLock {
      $0.host = host
      $0.isStopping = false
    }
  }

  /// Tracks the leader, and abandons calls to a deposed leader. Call it with each new status of the
  /// replicator.
  public func update(_ status: ReplicationStatus) {
    let leader = status.leadership.leader.node
    let deposed = state.withLock { state in
      let former = exchange(&state.status, with: status)?.leadership.leader.node
      return former.flatMap { $0 == leader ? nil : state.outgoing[$0] }
    }
    deposed?.abandonCallsForLeader()
  }

  /// Asks the other nodes to end their streams, so that a planned stop leaves no outcome unknown. Call it
  /// before the host stops.
  public func stop() async {
    let streams = state.withLock { state in
      state.isStopping = true
      return state.incoming
    }
    for stream in streams { stream.announceStop() }
    await drain(until: .never) { state.withLock { $0.incoming.isEmpty } }
    state.withLock { $0.host = nil }
  }

  func drain(until deadline: MonotonicInstant, _ isDrained: () -> Bool) async {
    let deadline = min(deadline, time.monotonic.advanced(by: Self.drainMaximum))
    while !isDrained() && time.monotonic < deadline {
      do { try await time.sleep(for: .milliseconds(1)) } catch { return }
    }
  }

  // MARK: Being called

  func offer(_ name: String, _ method: @escaping Method) { state.withLock { $0.methods[name] = method } }

  public func accept(_ stream: PeerStream) async throws {
    let calls = IncomingCalls()
    let source = CallSource(peer: stream.peer, loop: stream.loop)
    let isStopping = state.withLock { state in
      state.incoming.append(calls)
      return state.isStopping
    }
    defer { state.withLock { $0.incoming.removeAll { $0 === calls } } }
    if isStopping { return }
    try await calls.run(on: stream) { [state] call in
      if let method = state.withLock({ $0.methods[call.method] }) {
        return await method(call, source)
      }
      return .failure(
        CallError(
          .refused, "that node does not offer \(call.method); give all nodes the same release and services"))
    }
  }

  // MARK: Calling

  /// Sends a call once. If the task is cancelled, the call ends here, but may still be executed.
  ///
  /// - Parameter isForLeader: ends the call as soon as another node leads.
  func send(_ call: Calls.Call, to node: PeerID, isForLeader: Bool) async -> CallResult {
    let queued = LockedValue<(calls: OutgoingCalls, id: UInt64)?>(nil)
    @Sendable func cancel() {
      if let (calls, id) = queued.withLock({ $0 }) {
        calls.abandon(id, because: "that node has not responded")
      }
    }
    return await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<CallResult>) in
        do throws(CallError) {
          let calls = try stream(to: node)
          let id = try calls.add(call, isForLeader: isForLeader, waiter)
          queued.withLock { $0 = (calls, id) }
          // The task may have been cancelled, or the leader may have changed, before the call was queued.
          if Task.isCancelled { cancel() }
          if isForLeader && status?.leadership.leader.node != node { calls.abandonCallsForLeader() }
        } catch {
          waiter.resume(returning: .failure(error))
        }
      }
    } onCancel: {
      cancel()
    }
  }

  private func stream(to node: PeerID) throws(CallError) -> OutgoingCalls {
    try state.withLock { state throws(CallError) in
      if let calls = state.outgoing[node], !calls.hasEnded { return calls }
      guard let host = state.host else { throw CallError(.declined, "this node is starting or stopping") }
      let calls = OutgoingCalls()
      state.outgoing = state.outgoing.filter { !$0.value.hasEnded }
      state.outgoing[node] = calls
      loops.next().spawn {
        do {
          try await host.withStream(to: node, protocol: Self.protocolName) { try await calls.run(on: $0) }
          calls.end(because: "that node is stopping")
        } catch {
          calls.end(because: "\(error)")
        }
      }
      return calls
    }
  }
}
