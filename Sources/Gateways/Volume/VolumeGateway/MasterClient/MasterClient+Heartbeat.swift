import GRPC
import Observability
import Runtime
import VolumeProtocol

extension MasterClient {
  /// The reason why the heartbeats ended.
  public enum End: Hashable, Sendable {
    /// The server has left its master, or the task was cancelled.
    case left
    /// Another server uses the same data directories.
    case duplicateDirectories([String])
  }

  /// Sends heartbeats until the server leaves. May be called only once.
  public func heartbeat(for store: any HeartbeatSource) async -> End {
    await channels.loop.run { await self.heartbeatOnLoop(store) }
  }

  private func heartbeatOnLoop(_ store: any HeartbeatSource) async -> End {
    var discovery = LeaderDiscovery(seeds)
    var step = discovery.begin()
    var duplicates: [String] = []
    while true {
      guard case .connect(let master, let wait) = step else {
        logger.critical(
          "another server uses the same data directories",
          ["uuids": .string(duplicates.joined(separator: ","))])
        return .duplicateDirectories(duplicates)
      }
      let start = channels.loop.now.advanced(by: wait)
      while !hasLeft && channels.loop.now < start {
        if await changes.signal.wait(until: start) == .cancelled { return .left }
      }
      if hasLeft { return .left }
      let stream = HeartbeatStream(self, master, store)
      let end = await stream.run()
      shared.withLock { $0.isBeating = false }
      switch end {
      case nil: return .left
      case .broken(let status):
        disconnections.with(master.http).increment()
        logger.warning(
          "heartbeat stream failed",
          ["master": .string(master.description), "cause": .error(status)])
        step = discovery.step(after: .broken, with: master)
      case .redirected(let leader):
        logger.info(
          "leader changed",
          ["master": .string(master.description), "leader": .string(leader.description)])
        step = discovery.step(after: .redirected(leader), with: master)
      case .duplicate(let uuids):
        duplicates = uuids
        step = discovery.step(after: .duplicate, with: master)
      }
    }
  }
}

/// One heartbeat stream. Confined to its event loop.
private final class HeartbeatStream {
  enum End {
    case broken(GRPCStatus)
    case redirected(ServerAddress)
    case duplicate([String])
  }

  /// The responses that were received but not processed yet.
  private final class ReceivedResponses: Sendable {
    let state = LockedValue<(responses: [MasterPb_HeartbeatResponse], end: GRPCStatus?)>(([], nil))
  }

  private let client: MasterClient
  private let master: ServerAddress
  private let store: any HeartbeatSource
  private var machine: HeartbeatStateMachine

  init(_ client: MasterClient, _ master: ServerAddress, _ store: any HeartbeatSource) {
    self.client = client
    self.master = master
    self.store = store
    machine = HeartbeatStateMachine(client.server, to: master)
  }

  /// - Returns: nil when the server has left its master.
  func run() async -> End? {
    let loop = client.channels.loop
    do throws(GRPCStatus) {
      let call = try await client.channels.master(master).sendHeartbeat(.betweenServers())
      // The full heartbeat that comes first covers the pending changes.
      _ = client.changes.take()
      let report = await store.report()
      try await call.requests.send(machine.heartbeat(report))
      try await call.requests.send(machine.shardHeartbeat(report))
      client.shared.withLock { $0.current = master }
      let received = ReceivedResponses()
      let responses = call.responses
      let signal = client.changes.signal
      let receiver = loop.spawn {
        do throws(GRPCStatus) {
          while let response = try await responses.next() {
            received.state.withLock { $0.responses.append(response) }
            signal.wake()
          }
          received.state.withLock { $0.end = GRPCStatus(.unavailable, "the master has ended the stream") }
        } catch {
          received.state.withLock { $0.end = error }
        }
        signal.wake()
      }
      defer { receiver.cancel() }
      return try await sendHeartbeats(call.requests, received, loop)
    } catch {
      return Task.isCancelled ? nil : .broken(error)
    }
  }

  private func sendHeartbeats(
    _ requests: GRPCRequestWriter<MasterPb_Heartbeat>, _ received: ReceivedResponses, _ loop: EventLoop
  ) async throws(GRPCStatus) -> End? {
    var pulse = loop.now.advanced(by: MasterClient.HeartbeatIntervals.pulse)
    var shards = loop.now.advanced(by: MasterClient.HeartbeatIntervals.shards)
    while true {
      let (responses, end) = received.state.withLock { state in
        defer { state.responses = [] }
        return (state.responses, state.end)
      }
      for response in responses {
        switch machine.receive(response, rules: client.rules) {
        case .duplicate(let uuids): return .duplicate(uuids)
        case .redirect(let leader): return .redirected(leader)
        case .goOn(let rules):
          client.shared.withLock { ($0.rules, $0.isBeating) = (rules, true) }
          if await store.adopt(rules) { pulse = loop.now }
        }
      }
      if let end { return .broken(end) }
      if client.hasLeft || Task.isCancelled {
        try await requests.send(machine.finalHeartbeat())
        try await requests.finish()
        return nil
      }
      if let changes = client.changes.take() {
        for heartbeat in machine.deltaHeartbeats(for: changes) { try await requests.send(heartbeat) }
      } else {
        machine.resetReportedState()
        pulse = loop.now
      }
      if loop.now >= pulse {
        try await requests.send(machine.heartbeat(await store.report()))
        pulse = loop.now.advanced(by: MasterClient.HeartbeatIntervals.pulse)
      }
      if loop.now >= shards {
        try await requests.send(machine.shardHeartbeat(await store.report()))
        shards = loop.now.advanced(by: MasterClient.HeartbeatIntervals.shards)
      }
      // Nothing else runs on the loop between this check and the wait: later events wake it by a task there.
      if !client.hasLeft, client.changes.isEmpty,
        received.state.withLock({ $0.responses.isEmpty && $0.end == nil })
      {
        _ = await client.changes.signal.wait(until: min(pulse, shards))
      }
    }
  }
}

/// The selection of the master that receives the heartbeats, without I/O and clock.
struct LeaderDiscovery {
  /// The reason why a heartbeat stream ended.
  enum End: Hashable {
    /// The connection failed.
    case broken
    /// The master named the leader.
    case redirected(ServerAddress)
    /// The master has the same data directories from another server.
    case duplicate
  }

  enum Step: Hashable {
    /// Open a stream after a pause.
    case connect(ServerAddress, after: Duration)
    /// Another server uses the same data directories, and one of the two has to be stopped.
    case giveUp
  }

  /// The interval between heartbeats, and the pause before the next master is tried.
  static let pulse = Duration.seconds(5)
  /// The pause before the leader is tried.
  static let redirectWait = Duration.seconds(3)
  /// The pauses after `duplicate`. For a moment a restarted server may conflict with its own former
  /// connection.
  static let duplicateWaits = [Duration.seconds(2), .seconds(4), .seconds(8)]

  private let seeds: [ServerAddress]
  private var next = 0
  private(set) var duplicates = 0

  init(_ seeds: [ServerAddress]) {
    precondition(!seeds.isEmpty, "there is a master to begin with")
    self.seeds = seeds
  }

  mutating func begin() -> Step { .connect(seed(), after: .zero) }

  /// The step that follows the end of a stream to `master`.
  mutating func step(after end: End, with master: ServerAddress) -> Step {
    switch end {
    case .broken:
      duplicates = 0
      return .connect(seed(), after: Self.pulse)
    case .redirected(let leader):
      duplicates = 0
      return .connect(leader, after: Self.redirectWait)
    case .duplicate:
      duplicates += 1
      guard duplicates <= Self.duplicateWaits.count else { return .giveUp }
      return .connect(master, after: Self.duplicateWaits[duplicates - 1])
    }
  }

  private mutating func seed() -> ServerAddress {
    defer { next = (next + 1) % seeds.count }
    return seeds[next]
  }
}

/// A queue of changes for the heartbeat task, in order.
final class ChangeQueue: Sendable {
  /// The maximum number of changes. One more drops them all, and the next heartbeat has the full state.
  static let countMaximum = 1024

  private struct PendingChanges {
    var changes: [StoreChange] = []
    var hasOverflowed = false
  }

  private let loop: EventLoop
  private let pending = LockedValue(PendingChanges())
  /// Wakes the heartbeat task. Used on the loop only.
  let signal: AsyncCondition

  init(_ loop: EventLoop) {
    self.loop = loop
    signal = AsyncCondition(loop)
  }

  func append(_ change: StoreChange) {
    pending.withLock { pending in
      if pending.changes.count >= Self.countMaximum {
        pending.changes = []
        pending.hasOverflowed = true
      }
      if !pending.hasOverflowed { pending.changes.append(change) }
    }
    wake()
  }

  var isEmpty: Bool { pending.withLock { $0.changes.isEmpty && !$0.hasOverflowed } }

  /// Removes and returns all changes; nil after an overflow.
  func take() -> [StoreChange]? {
    pending.withLock { pending in
      defer { pending = PendingChanges() }
      return pending.hasOverflowed ? nil : pending.changes
    }
  }

  func wake() { loop.spawn { self.signal.wake() } }
}
