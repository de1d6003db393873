import Core
import Disk
import FileInterface
import FilesProtocol
import GRPC
import Namespace
import Observability
import Runtime

/// Keeps a session with one of the nodes: renews it, opens another when it has ended, and goes to the next node when one is away.
final class NodeConnector: Sendable {
  /// Restores the open files in a new session.
  typealias Recovery = @Sendable (NodeSession) async throws(CallError) -> Void

  private enum Stage {
    /// There is no session.
    case connecting
    case connected(NodeSession)
    /// The session has to be renewed first: it is new, or the connection was lost and it may have ended.
    case unconfirmed(NodeSession)
    case closed
  }

  private struct State {
    var stage = Stage.connecting
    /// Tasks that wait for a session.
    var waiting: [UInt64: (loop: EventLoop, condition: AsyncCondition)] = [:]
    var nextWaiter: UInt64 = 0
    /// The task that connects, once it was needed.
    var task: Task<Void, Never>?
    /// The reason for which there is no session.
    var failure: String?
  }

  private enum Limit {
    static let backoff = Backoff(.milliseconds(50), upTo: .seconds(1))
    static let callTimeout = Duration.seconds(5)
  }

  private let channels: NodeChannels
  private let nodes: [String]
  /// The name by which the node knows this client after a restart.
  private let client: String
  private let loop: EventLoop
  private let logger: Logger
  private let state = LockedValue(State())
  /// Signalled on `loop` when the stage changes.
  private let changed: AsyncCondition
  /// Set once, before the first call.
  private let recover: Recovery

  /// - Parameter nodes: the addresses, for messages.
  init(
    _ channels: NodeChannels, nodes: [String], on loop: EventLoop, logger: Logger, recover: @escaping Recovery
  ) {
    self.channels = channels
    self.nodes = nodes
    client = "\(UUID.random())"
    self.loop = loop
    self.logger = logger
    self.recover = recover
    changed = AsyncCondition(loop)
  }

  // MARK: For calls

  /// Returns the session, and waits for one if there is none.
  ///
  /// - Throws: EIO after `deadline`, EINTR when the task is cancelled.
  func session(until deadline: () -> MonotonicInstant) async throws(FileOperationError) -> NodeSession {
    while true {
      if let session = try current() { return session }
      guard let loop = channels.currentLoop else {
        preconditionFailure("a session is awaited on an event loop")
      }
      let condition = AsyncCondition(loop)
      let number = state.withLock { state in
        state.nextWaiter += 1
        state.waiting[state.nextWaiter] = (loop, condition)
        return state.nextWaiter
      }
      // It may have connected before this task was registered.
      let outcome = try current() == nil ? await condition.wait(until: deadline()) : .woken
      let failure = state.withLock { state in
        state.waiting[number] = nil
        return state.failure
      }
      switch outcome {
      case .woken: continue
      case .cancelled: throw FileOperationError(.interrupted)
      case .timedOut: throw FileOperationError(.inputOutput, failure ?? "no node has responded")
      }
    }
  }

  /// The session; nil while there is none.
  private func current() throws(FileOperationError) -> NodeSession? {
    try state.withLock { (state) throws(FileOperationError) in
      switch state.stage {
      case .connected(let session): return session
      case .closed: throw FileOperationError(.inputOutput, "the file system is disconnected")
      case .connecting, .unconfirmed:
        if state.task == nil { state.task = loop.spawn { await self.run() } }
        return nil
      }
    }
  }

  /// Reports that a call of a session had no response.
  func report(_ session: NodeSession, _ error: CallError) {
    let isNew = state.withLock { state in
      guard case .connected(let current) = state.stage, current === session else { return false }
      switch error {
      case .failed: return false
      case .sessionEnded: state.stage = .connecting
      case .disconnected(let status, _):
        state.stage = .unconfirmed(session)
        state.failure = "\(nodes[session.node]): \(status)"
      }
      return true
    }
    if isNew { loop.post { _ in self.changed.wake() } }
  }

  /// Ends the session.
  func close() async {
    let (task, session) = state.withLock { state -> (Task<Void, Never>?, NodeSession?) in
      defer { state.stage = .closed }
      if case .connected(let session) = state.stage { return (state.task, session) }
      return (state.task, nil)
    }
    wakeWaiting()
    task?.cancel()
    await task?.value
    if let session {
      await loop.run {
        do throws(CallError) {
          _ = try await session.call(
            Wormfs_WormFSService.Methods.closeSession, Wormfs_Empty(), timeout: Limit.callTimeout)
        } catch {
          self.logger.debug("closing a session failed", ["cause": .describing("\(error)")])
        }
      }
    }
  }

  // MARK: Connecting

  private func run() async {
    var node = 0
    var backoff = Limit.backoff
    var last = NodeSession?.none
    while !Task.isCancelled {
      switch state.withLock({ $0.stage }) {
      case .closed: return
      case .connected(let session):
        node = session.node
        backoff.reset()
        if await changed.wait(until: loop.deadline(in: session.lifetime / 3)) != .timedOut { continue }
        await renew(session)
      case .unconfirmed(let session):
        if await renew(session) { continue }
        node = session.node
        await pause(for: backoff.next())
      case .connecting:
        if await connect(to: node, replacing: &last) { continue }
        node = (node + 1) % nodes.count
        await pause(for: backoff.next())
      }
    }
  }

  private func pause(for delay: Duration) async {
    // Ended by cancellation, which `run` checks.
    do { try await loop.sleep(for: delay) } catch { return }
  }

  /// Renews a session, and returns whether it goes on. The first renewal ends the client's grace period.
  @discardableResult
  private func renew(_ session: NodeSession) async -> Bool {
    do {
      var request = Wormfs_LockRequest()
      request.reclaim = true
      _ = try await session.call(
        Wormfs_WormFSService.Methods.renewLock, request, timeout: min(session.lifetime / 2, Limit.callTimeout)
      )
      set(.connected(session), if: session)
      return true
    } catch {
      switch error {
      case .disconnected(let status, _):
        set(.unconfirmed(session), if: session, "\(nodes[session.node]): \(status)")
        // If only a follower of a cluster has failed, the session and its locks go on through another node.
        session.node = (session.node + 1) % nodes.count
      case .sessionEnded: set(.connecting, if: session, "the session has ended")
      case .failed(let cause): set(.connecting, if: session, "\(nodes[session.node]): \(cause)")
      }
      return false
    }
  }

  /// Opens a session and restores the open files.
  private func connect(to node: Int, replacing last: inout NodeSession?) async -> Bool {
    last?.abandon()
    let reconnects = last != nil
    do {
      var request = Wormfs_OpenSessionRequest()
      request.previous = last?.name ?? ""
      request.client = client
      let call = try await channels.start(
        Wormfs_WormFSService.Methods.openSession, GRPCCallOptions(timeout: Limit.callTimeout), node: node,
        lane: .main)
      let response = try await call.call { () throws(GRPCStatus) in
        try await call.requests.send(request)
        try await call.requests.finish()
        return try await call.only()
      }
      let session = try NodeSession(response, node: node, channels)
      last = session
      try await recover(session)
      logger.info("connected", ["node": .string(nodes[node]), "reconnects": .bool(reconnects)])
      state.withLock { if case .connecting = $0.stage { $0.stage = .unconfirmed(session) } }
      return true
    } catch {
      let cause = "\(nodes[node]): \(error)"
      state.withLock { $0.failure = cause }
      logger.debug("connecting failed", ["cause": .string(cause)])
      return false
    }
  }

  /// Changes the stage, unless another session has taken the place of this one.
  private func set(_ stage: Stage, if session: NodeSession, _ failure: String? = nil) {
    let isConnected = state.withLock { state in
      switch state.stage {
      case .connected(let current), .unconfirmed(let current):
        guard current === session else { return false }
      case .connecting, .closed: return false
      }
      state.stage = stage
      state.failure = failure
      if case .connected = stage { return true }
      return false
    }
    if isConnected { wakeWaiting() }
  }

  private func wakeWaiting() {
    for (loop, condition) in state.withLock({ Array($0.waiting.values) }) {
      loop.post { _ in condition.wake() }
    }
  }
}
