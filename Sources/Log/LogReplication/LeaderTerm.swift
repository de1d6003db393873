import Core
import EventLog
import LibP2P
import Observability
import Protobuf
import Runtime

/// A node's time as leader, which ends with its process. It gives `LeaderState` its inputs, and performs its actions.
///
/// `@unchecked Sendable`: it is used on the replicator's loop only.
final class LeaderTerm: @unchecked Sendable {
  var state: LeaderState
  let log: EventLog
  let replicator: PeerReplicator
  private(set) var partitions: [PartitionKey: Partition] = [:]
  /// The partitions that take no records. They are neither sent nor committed, and the followers keep their copies as they are.
  private(set) var leftOut: [PartitionKey: Partition] = [:]
  /// The in-sync set at the election.
  let firstMembers: Set<UUID>
  private(set) var passedBarrier: UInt64 = 0
  /// The streams to the followers, by replica id.
  var streams: [UUID: LeaderStream] = [:]
  /// True until the node steps down.
  private(set) var isLeading = true

  private let doubts: Int
  private var keys: [PartitionID: PartitionKey] = [:]
  /// The callers of `passBarrier`.
  private var rounds: [(barrier: UInt64, waiters: [Waiter<Bool>])] = []
  private var echoedBarrier: UInt64 = 0
  private var request: LeadershipSwap?
  private let requested: AsyncCondition
  private var hasCommits = true
  private let committed: AsyncCondition

  init(_ state: LeaderState, log: EventLog, of replicator: PeerReplicator) {
    self.state = state
    self.log = log
    self.replicator = replicator
    doubts = log.doubts
    requested = AsyncCondition(replicator.loop)
    committed = AsyncCondition(replicator.loop)
    firstMembers = state.counted
    listPartitions()
  }

  var now: MonotonicInstant { replicator.now }

  var followers: [ReplicationStatus.Follower] {
    streams.map { ReplicationStatus.Follower(node: $1.node, replica: $0, lag: state.lag(of: $0)) }.sorted {
      $0.replica < $1.replica
    }
  }

  /// The reason why the leader is not active yet.
  var obstacle: String {
    let leadership = state.leadership
    let missing = leadership.inSync.filter { $0 != leadership.leader && streams[$0.replica] == nil }
    if missing.isEmpty { return "elected, and waiting until the followers have all records" }
    return
      "elected, and waiting for \(missing.map { leadership.roster.name(of: $0.node) }.joined(separator: ", ")), "
      + "or for another node to catch up and take its place"
  }

  /// Runs the term until the task is cancelled.
  func run() async {
    await withDiscardingTaskGroup { group in
      group.addTask { await self.sendRequests() }
      group.addTask { await self.applyCommits() }
      await watchClock()
    }
    end()
  }

  func stepDown(_ reason: String) {
    end()
    replicator.stepDown(reason)
  }

  private func end() {
    isLeading = false
    for stream in streams.values { stream.close() }
    for waiter in exchange(&rounds, with: []).flatMap(\.waiters) { waiter.resume(returning: false) }
  }

  /// Asks a member to campaign. Returns false if none is connected.
  func handOver(to preferred: PeerID?) -> Bool {
    let members = state.leadership.inSync.compactMap { streams[$0.replica] }
    guard isLeading, let successor = members.first(where: { $0.node == preferred }) ?? members.first else {
      return false
    }
    successor.requestCampaign()
    return true
  }

  // MARK: Inputs and actions

  func take(_ inbox: PeerReplicator.Inbox) {
    if inbox.hasTopicChange || inbox.partitions.contains(where: { keys[$0] == nil }) { listPartitions() }
    for key in inbox.partitions.compactMap({ keys[$0] }) { noteProgress(of: key) }
    if !isLeading {
      for waiter in inbox.barriers { waiter.resume(returning: false) }
    } else if !inbox.barriers.isEmpty {
      rounds.append((requestBarrier(), inbox.barriers))
    }
    update()
  }

  func requestBarrier() -> UInt64 {
    for stream in streams.values { stream.wake() }
    return state.requestBarrier()
  }

  private func listPartitions() {
    let all = log.partitionsByKey
    leftOut = all.filter { leftOut[$0] != nil || $1.isStoppedByDamage }
    if !leftOut.isEmpty { log.withdrawStanding() }
    if let error = leftOut[.topicList]?.status.error { stepDown("\(error)") }
    let before = exchange(&partitions, with: all.filter { leftOut[$0.key] == nil })
    keys = Dictionary(all.map { ($1.id, $0) }) { _, last in last }
    for key in before.keys where partitions[key] == nil {
      state.deleted(key)
      for stream in streams.values { stream.forget(key) }
    }
    for key in partitions.keys where before[key] == nil { noteProgress(of: key) }
  }

  private func noteProgress(of key: PartitionKey) {
    if let healed = leftOut[key] ?? partitions[key], healed.status == .open,
      leftOut[key] != nil || log.acceptsAppends && healed.leaderEpoch == nil
    {
      return stepDown("\(healed.id) has healed, and has to be compared with the other nodes")
    }
    guard let partition = partitions[key] else { return }
    switch partition.status {
    case .stopped(let error) where !canLead(with: .stopped(error)): return stepDown("\(error)")
    case .readOnly(.damaged): return listPartitions()
    case .open, .stopped, .readOnly: break
    }
    let progress = partition.progress
    state.written(key, end: progress.end, highWatermark: progress.highWatermark)
    for stream in streams.values { stream.noteProgress(of: key) }
    if key == .topicList || !log.acceptsAppends { noteCommit() }
  }

  private func canLead(with status: Partition.Status) -> Bool {
    // The requested roster counts too, because etcd may apply a request that adds a node at any time.
    var requested = state.leadership
    requested.roster = state.roster
    return state.leadership.canLead(with: status) && requested.canLead(with: status)
  }

  private func noteCommit() {
    hasCommits = true
    committed.wake()
  }

  /// Performs the actions that follow from the inputs so far.
  func update() {
    guard isLeading else { return }
    let actions = state.actions(now: now)
    if !actions.isEmpty { log.inOneRound { perform(actions) } }
  }

  private func perform(_ actions: [LeaderState.Action]) {
    for action in actions {
      switch action {
      case .commit(let key, let offset): partitions[key]?.commit(upTo: offset)
      case .swap(let swap):
        request = swap
        requested.wake()
      case .activate: noteCommit()
      case .barrierPassed(let barrier):
        echoedBarrier = barrier
        passBarriers()
      case .stepDown(let reason): stepDown(reason)
      }
    }
  }

  /// Resumes the callers whose barrier has passed. They wait until the log accepts appends, because before
  /// that its writers may not have raised the high watermarks to the former leader's.
  private func passBarriers() {
    guard log.acceptsAppends else { return }
    passedBarrier = echoedBarrier
    while let round = rounds.first, round.barrier <= passedBarrier {
      for waiter in rounds.removeFirst().waiters { waiter.resume(returning: true) }
    }
    for stream in streams.values { stream.wake() }
  }

  // MARK: Tasks

  private func sendRequests() async {
    while !Task.isCancelled {
      guard let swap = request.take() else {
        _ = await requested.wait(until: .never)
        continue
      }
      let outcome = await replicator.swap(swap, failures: state.failures)
      // Pause before the retry, because a refused connection fails at once and would make this a busy loop.
      if outcome == .unknown { _ = await replicator.pause(replicator.timing.retry / 2) }
      state.swapped(outcome, now: now)
      if case .differs(let value) = outcome {
        replicator.observe(value)
      } else {
        replicator.observe(state.leadership)
      }
    }
  }

  /// Applies the topic list, and opens the log for appends once all of it is committed.
  private func applyCommits() async {
    while !Task.isCancelled {
      guard exchange(&hasCommits, with: false) else {
        _ = await committed.wait(until: .never)
        continue
      }
      do {
        try await log.applyCommitted()
        guard isLeading, state.isActive, !log.acceptsAppends,
          partitions.values.allSatisfy({ $0.progress.highWatermark == $0.progress.end })
        else { continue }
        if leftOut.isEmpty { log.setStanding(.confirmed, asOf: doubts) }
        try await log.lead(epoch: state.leadership.epoch)
        replicator.logger.info("leading", ["epoch": .int(Int(state.leadership.epoch))])
        replicator.publish()
        for stream in streams.values { stream.noteActivation() }
        passBarriers()
      } catch {
        if !Task.isCancelled { stepDown("applying a change of a topic failed: \(error)") }
      }
    }
  }

  private func watchClock() async {
    var step = log.writerStep
    var since = now
    // Discard the syncs that this node made as a follower, so that they do not count towards the leader's
    // pace.
    _ = log.takeSyncs()
    repeat {
      let syncs = log.takeSyncs()
      state.pace.note(syncs.count, writesOf: replicator.id, taking: syncs.time)
      update()
      if case let present = log.writerStep, present == nil || present != step {
        step = present
        since = now
      }
      if state.leadership.inSync.count > 1 && now.since(since) >= replicator.timing.diskStall {
        stepDown("a write to \(log.path) does not return")
      }
    } while await replicator.tick(replicator.timing.heartbeat)
  }
}

extension Partition {
  fileprivate var isStoppedByDamage: Bool { if case .readOnly(.damaged) = status { true } else { false } }
}
