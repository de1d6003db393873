import Core
import EventLog
import LibP2P
import LogReplication
import Runtime

/// A node's time as leader: the counterpart of `LeaderTerm` and `LeaderStream`.
final class SimulatedTerm {
  /// The leader's end of a stream.
  private final class Follower {
    /// The position in a partition; nil before a reset.
    typealias Cursor = (position: Int, sentHighWatermark: Int)?

    weak var stream: SimulatedStream?
    let member: Leadership.Member
    var cursors: [Cursor]
    /// The ends that it has acknowledged, for the planted bugs.
    var acknowledged = [Int](repeating: 0, count: SimulatedPartition.count)
    var unacknowledged = 1
    var sentBarrier: UInt64 = 0
    var reads: [(barrier: UInt64, end: () -> Void)] = []
    var isDue = true
    var asksToCampaign = false

    init(_ member: Leadership.Member, on stream: SimulatedStream, cursors: [Cursor]) {
      self.member = member
      self.stream = stream
      self.cursors = cursors
    }
  }

  /// The offsets of one partition in an append. They are few, so that catching up takes many messages.
  private static let offsetsMaximum = 4

  var state: LeaderState
  let epoch: Int32
  private(set) var isServing = false

  private unowned let process: SimulatedProcess
  private var followers: [Follower] = []
  private var passedBarrier: UInt64 = 0
  private var reads: [(barrier: UInt64, end: () -> Void)] = []
  /// The time since which the writer is at work.
  private var writingSince: Int?

  init(_ value: Leadership, absent: Set<PeerID>, of process: SimulatedProcess) {
    self.process = process
    epoch = value.epoch
    state = LeaderState(value, absent: absent, timing: process.simulation.timing, now: process.simulation.now)
    for log in node.partitions { noteProgress(of: log) }
    if bug == .shrinkBelowMinimum { state.roster.nodes[state.roster.nodes.count - 1].isWitness = true }
  }

  var node: SimulatedNode { process.node }
  private var simulation: Simulation { process.simulation }
  private var bug: PlantedBug? { simulation.bug }
  private var now: MonotonicInstant { simulation.now }

  // MARK: Clients and operators

  @discardableResult
  func write(
    to partition: Int, key: Int = 0, isTombstone: Bool = false, effect: SimulatedRecord.Effect = .tableRow
  ) -> SimulatedRecord? {
    guard isServing, !process.isPaused, !process.isStopping else { return nil }
    let log = node.partitions[partition]
    let record = SimulatedRecord(
      partition: partition, offset: log.end, epoch: epoch, key: key, isTombstone: isTombstone, effect: effect)
    simulation.history.noteWritten(record)
    log.epochs = log.epochs.adding(epoch, at: Int64(log.end))
    log.records.append(record)
    if let early = bug?.earlyEffect { log.applyEffects(before: log.end, only: early) }
    if bug == .replyBeforeCommit { simulation.show(log, upTo: log.end, on: node) }
    noteProgress(of: log)
    wakeWriter()
    update()
    return record
  }

  func passBarrier(then end: @escaping () -> Void) {
    if bug == .readWithoutBarrier && isServing { return end() }
    reads.append((state.requestBarrier(), end))
    update()
  }

  func changeRoster(_ change: (inout Roster) -> Void) {
    change(&state.roster)
    process.perform(update)
  }

  /// Asks a member to campaign, and ends the process when it has won or after the election timeout.
  func handOver() {
    let members = followers.filter { state.leadership.inSync.contains($0.member) }
    guard !members.isEmpty, !process.isStopping else { return }
    let successor = members[simulation.number(0...members.count - 1)]
    simulation.note("\(node.name) hands over to \(simulation.node(successor.member.node).name)")
    process.isStopping = true
    successor.asksToCampaign = true
    successor.isDue = true
    process.after(simulation.timing.electionTimeout.simulated) { [self] in
      simulation.restart(node, because: "it was stopped")
    }
    update()
  }

  /// The offset from which maintenance spares the records for a follower.
  func firstUnsent(in partition: Int) -> Int? {
    followers.compactMap { $0.cursors[partition]?.position }.min()
  }

  // MARK: The log

  private func noteProgress(of log: SimulatedPartition) {
    state.written(key(log.index), end: Int64(log.end), highWatermark: Int64(log.highWatermark))
  }

  /// The writer syncs and raises the high watermarks on a thread of its own, so both happen later.
  private func wakeWriter() {
    guard writingSince == nil else { return }
    writingSince = simulation.time
    process.afterSync { [self] in
      writingSince = nil
      for log in node.partitions {
        log.sync()
        simulation.advance(log, on: node)
      }
      update()
    }
  }

  private func commit(_ partition: Int, upTo offset: Int) {
    let log = node.partitions[partition]
    guard offset > log.commitLimit else { return }
    log.commitLimit = offset
    if bug == .leaderSkipsOwnSync { simulation.show(log, upTo: offset, on: node) }
    wakeWriter()
  }

  // MARK: Decisions

  func tick() {
    for follower in followers { follower.isDue = true }
    if let writingSince, simulation.time - writingSince >= simulation.timing.diskStall.simulated,
      state.leadership.inSync.count > 1
    {
      return simulation.restart(node, because: "a write does not return")
    }
    update()
  }

  func update() {
    guard process.isAlive else { return }
    // The order of the commits is that of a `Set`. They must not draw different random numbers for different orders.
    for action in state.actions(now: now) {
      switch action {
      case .commit(let partition, let offset): commit(partition.index, upTo: Int(offset))
      case .swap(let swap): send(swap)
      case .activate: break
      case .barrierPassed(let barrier): passedBarrier = barrier
      case .stepDown(let reason): return simulation.restart(node, because: reason)
      }
    }
    commitWithoutCounted()
    if !isServing { activate() }
    while let read = reads.first, hasPassed(read.barrier) { reads.removeFirst().end() }
    for follower in followers { sendAppends(to: follower) }
  }

  /// The high watermarks of a leader that does not serve yet may be behind those of the former leader.
  private func hasPassed(_ barrier: UInt64) -> Bool {
    barrier <= passedBarrier && (isServing || bug == .barrierBeforeOwnCommit)
  }

  private func activate() {
    if bug == .serveBeforeActivation {
      for log in node.partitions { simulation.show(log, upTo: log.end, on: node) }
    } else if !state.isActive && bug != .activationSkipsIdlePartition {
      return
    }
    guard node.partitions.allSatisfy({ $0.highWatermark == $0.end }) else { return }
    simulation.note("\(node.name) is active")
    simulation.history.noteActivation(of: node, epoch: epoch)
    isServing = true
    node.standing = .confirmed
  }

  private func send(_ swap: LeadershipSwap) {
    if bug == .removeBeforeResponse && swap.new.inSync.count < swap.old.inSync.count {
      state.swapped(.swapped, now: now)
    }
    simulation.swap(swap, for: process, failures: state.failures) { [self] outcome in
      state.swapped(outcome, now: now)
      if case .differs(let value) = outcome {
        process.observe(value)
      } else {
        process.observe(state.leadership)
      }
      update()
    }
  }

  /// The planted bugs that wait for fewer replicas than `LeaderState` counts.
  private func commitWithoutCounted() {
    guard
      bug == .commitOnMajority || bug == .joinNotCounted
        || bug == .trustReadAfterTimeout && state.failures > 0
    else { return }
    let others = state.leadership.inSync.filter { $0 != state.leadership.leader }
    for log in node.partitions {
      let ends = others.map { member in followers.first { $0.member == member }?.acknowledged[log.index] ?? 0
      }
      commit(log.index, upTo: (bug == .commitOnMajority ? ends.max() : ends.min()) ?? log.end)
    }
  }

  // MARK: Streams

  /// Takes a follower's `Follow`.
  func admit(
    _ member: Leadership.Member, epoch: Int32, _ states: [FollowerPartition], on stream: SimulatedStream
  ) {
    for old in followers where old.member.node == member.node {
      old.stream?.close(by: process)
      remove(old)
    }
    guard process.isAlive, process.accepts(stream.follower.node), epoch <= self.epoch,
      !states.contains(where: \.isStopped)
    else {
      return stream.close(by: process)
    }
    if zip(states, node.partitions).contains(where: { $0.relation(to: $1.progress) == .contradicts }) {
      simulation.note("\(stream.follower.node.name) contradicts \(node.name)")
      return stream.close(by: process)
    }
    let starts = node.partitions.map { log in
      var progress = log.progress
      if bug == .noResetAfterPurge { progress.purgedEnd = 0 }
      return StreamStart(follower: states[log.index], leader: progress)
    }
    let cursors = starts.map { start -> Follower.Cursor in
      if case .at(let offset) = start { (Int(offset), 0) } else { nil }
    }
    switch state.admit(member, start: process.offsets { cursors[$0.index]?.position ?? 0 }, now: now) {
    case .accepted:
      followers.append(Follower(member, on: stream, cursors: cursors))
      let epoch = self.epoch
      let highWatermarks = node.partitions.map(\.highWatermark)
      stream.send(to: stream.follower) {
        stream.follower.begin(epoch: epoch, starts: starts, highWatermarks: highWatermarks)
      }
      update()
    case .needsNewID: stream.send(to: stream.follower, stream.follower.takeNewID)
    case .later: stream.close(by: process)
    }
  }

  private func follower(on stream: SimulatedStream) -> Follower? { followers.first { $0.stream === stream } }

  func noteEnd(of stream: SimulatedStream) {
    if let follower = follower(on: stream) { remove(follower) }
  }

  private func remove(_ follower: Follower) {
    guard let index = followers.firstIndex(where: { $0 === follower }) else { return }
    state.disconnected(followers.remove(at: index).member.replica, now: now)
    update()
  }

  private func sendAppends(to follower: Follower) {
    guard let stream = follower.stream else { return }
    while follower.unacknowledged < 2 {
      var append = SimulatedAppend(barrier: state.barrier)
      var isComplete = true
      for log in node.partitions {
        if let part = nextPart(of: log, for: follower) { append.parts.append(part) }
        if follower.cursors[log.index]?.position != log.end { isComplete = false }
      }
      while isComplete, let read = follower.reads.first, hasPassed(read.barrier) {
        append.reads.append(follower.reads.removeFirst().end)
      }
      guard
        follower.isDue || !append.parts.isEmpty || !append.reads.isEmpty
          || follower.sentBarrier < append.barrier
      else { return }
      append.asksToCampaign = exchange(&follower.asksToCampaign, with: false)
      follower.isDue = false
      follower.sentBarrier = append.barrier
      append.isCurrent = isComplete && isServing
      follower.unacknowledged += 1
      state.sent(to: follower.member.replica, isComplete: isComplete || bug?.forgesJoin == true, now: now)
      stream.send(to: stream.follower) { [append] in stream.follower.receive(append) }
    }
  }

  private func nextPart(of log: SimulatedPartition, for follower: Follower) -> SimulatedAppend.Part? {
    let cursor = follower.cursors[log.index]
    if let cursor, cursor == (log.end, log.highWatermark) { return nil }
    var part = SimulatedAppend.Part(
      partition: log.index, base: cursor?.position ?? log.first, highWatermark: log.highWatermark)
    if cursor == nil {
      let start = Int64(log.first)
      part.reset = PartitionReset(
        start: start, purgedEnd: Int64(log.purgedEnd), epochs: log.epochs.prefix(before: start))
    }
    let end = min(log.end, part.base + Self.offsetsMaximum)
    part.records = Array(log.records[part.base..<end])
    part.epochs = log.epochs.prefix(before: Int64(end))
    follower.cursors[log.index] = (end, log.highWatermark)
    return part
  }

  func acknowledged(_ ends: [PartitionKey: Int64], barrier: UInt64, on stream: SimulatedStream) {
    guard let follower = follower(on: stream) else { return }
    follower.unacknowledged -= 1
    for (partition, end) in ends { follower.acknowledged[partition.index] = Int(end) }
    state.acknowledged(by: follower.member.replica, ends, barrier: barrier, now: now)
    if bug?.forgesJoin == true && !state.leadership.inSync.contains(follower.member) {
      forgeJoin(of: follower)
    }
    update()
  }

  /// The planted bugs that take a follower for caught up too early.
  private func forgeJoin(of follower: Follower) {
    let isCaughtUp =
      bug == .joinChecksOnePartition
      ? follower.acknowledged[0] >= node.partitions[0].end
      : node.partitions.allSatisfy { follower.acknowledged[$0.index] >= $0.highWatermark }
    guard isCaughtUp else { return }
    state.sent(to: follower.member.replica, isComplete: true, now: now)
    state.acknowledged(by: follower.member.replica, process.offsets(\.end), barrier: 0, now: now)
  }

  func noteKeepalive(on stream: SimulatedStream) {
    if let follower = follower(on: stream) { state.heard(from: follower.member.replica, now: now) }
  }

  func requestRead(_ end: @escaping () -> Void, on stream: SimulatedStream) {
    follower(on: stream)?.reads.append((state.requestBarrier(), end))
    update()
  }
}
