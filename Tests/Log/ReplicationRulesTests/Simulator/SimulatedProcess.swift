import Core
import EventLog
import LibP2P
import LogReplication
import Runtime

/// The counterpart of `AppendMessage`.
struct SimulatedAppend {
  struct Part {
    let partition: Int
    var reset: PartitionReset?
    var base = 0
    var records: [SimulatedRecord?] = []
    var epochs = LeaderEpochCheckpoint()
    var highWatermark = 0
  }

  var parts: [Part] = []
  var barrier: UInt64 = 0
  /// The follower's reads that end when it has stored this message.
  var reads: [() -> Void] = []
  var asksToCampaign = false
  var isCurrent = false
}

/// A node's process: the counterpart of `PeerReplicator` and `FollowerStream`.
final class SimulatedProcess {
  unowned let node: SimulatedNode
  unowned let simulation: Simulation
  private(set) var term: SimulatedTerm?
  /// True after it has asked another node to take over.
  var isStopping = false

  private var election: Election
  private var comparison: LogComparison?
  private var reported: [PeerID: [FollowerPartition]] = [:]
  private var hasWon = false
  private var isSuccessor = false
  /// The events that wait for the end of a pause; nil if it is not paused.
  private var backlog: [() -> Void]?
  private var ticks = 0

  private var stream: SimulatedStream?
  /// Nil until the leader has accepted the stream.
  private var lastAppend: Int?
  private var appends: [SimulatedAppend] = []
  /// True while it syncs an append, which the end of the stream does not interrupt.
  private var isStoring = false
  private var lastLeader: Int?

  init(on node: SimulatedNode, in simulation: Simulation) {
    self.node = node
    self.simulation = simulation
    election = Election(own: node.own, known: node.cached, timing: simulation.timing, now: simulation.now)
    after(simulation.number(1...20), tick)
  }

  var isAlive: Bool { node.process === self }
  var isPaused: Bool { backlog != nil }
  var known: Leadership { election.known }
  private var bug: PlantedBug? { simulation.bug }
  private var now: MonotonicInstant { simulation.now }

  // MARK: Scheduling

  func perform(_ work: @escaping () -> Void) {
    guard isAlive else { return }
    if backlog == nil { work() } else { backlog?.append(work) }
  }

  func after(_ delay: Int, _ work: @escaping () -> Void) { simulation.after(delay) { self.perform(work) } }

  /// Calls `work` when the disk has done a write and a sync.
  func afterSync(_ work: @escaping () -> Void) {
    after(node.diskHangs ? 100 : simulation.delay() + node.syncDelay) { [self] in
      node.diskHangs ? afterSync(work) : work()
    }
  }

  /// Breaks the cycles of references of a process that has ended.
  func dispose() {
    stream = nil
    backlog = nil
    appends = []
  }

  func pause() { backlog = backlog ?? [] }

  func resume() {
    for work in backlog.take() ?? [] { perform(work) }
  }

  private func tick() {
    after(simulation.timing.retry.simulated, tick)
    if ticks.isMultiple(of: 10) { poll() }
    ticks += 1
    if hasWon { return term?.tick() ?? () }
    if isStoring && ticks.isMultiple(of: 5), let stream, lastAppend != nil {
      noteLeader()
      stream.send(to: stream.leader) { stream.leader.term?.noteKeepalive(on: stream) }
    }
    heal()
    follow()
    campaign()
  }

  private func poll() {
    simulation.read(for: self) { [self] value in
      term?.state.reachedStore(now: now)
      observe(value)
      if bug == .resumeEpoch && !hasWon && value.leader == node.own && value.epoch == node.storedEpoch {
        lead(value, absent: [])
      }
    }
    probe(nil)
  }

  private var isDamaged: Bool { node.partitions.contains { !$0.holes.isEmpty } }

  private func noteHint(_ value: Leadership) {
    guard value.version > known.version else { return }
    if bug == .probeTrusted { observe(value) } else { simulation.read(for: self, observe) }
  }

  func takeNewID() {
    simulation.history.require(node.hasLied, .durability, "\(node.name) has to take a new id")
    node.own = Leadership.Member(replica: UUID(version4: &simulation.random), node: node.id)
    election.own = node.own
    stream?.close(by: self)
  }

  func observe(_ value: Leadership) {
    guard value.version > known.version else { return }
    var value = value
    if bug == .electOutsideSet && !value.inSync.contains(node.own) { value.inSync.append(node.own) }
    let before = known
    election.observe(value, now: now)
    term?.state.observe(value)
    term?.update()
    noteChange(since: before)
  }

  private func noteChange(since before: Leadership) {
    guard isAlive else { return }
    node.cached = known
    for stream in simulation.streams where !accepts(stream.leader.node) || !accepts(stream.follower.node) {
      stream.close(by: self)
    }
    if known.epoch == before.epoch { return }
    stream?.close(by: self)
    follow()
  }

  func accepts(_ other: SimulatedNode) -> Bool { other === node || known.roster[other.id] != nil }

  // MARK: Elections

  private func campaign() {
    if hasWon || node.diskHangs || isDamaged { return }
    act(on: exchange(&isSuccessor, with: false) ? election.takeOver() : election.tick(now: now))
  }

  private func act(on action: Election.Action?) {
    switch action {
    case nil: break
    case .probe:
      probe { [self] in
        act(on: election.probed($0, ends: offsets(\.end), defect: nil, now: now))
      }
    case .swap(let swap):
      simulation.note("\(node.name) campaigns for epoch \(swap.new.epoch)")
      simulation.swap(swap, for: self, failures: election.failures) { [self] outcome in
        let before = known
        let action = election.swapped(outcome, now: now)
        noteChange(since: before)
        act(on: action)
      }
    case .lead(let value, let absent): lead(value, absent: absent)
    }
  }

  func offsets(_ offset: (SimulatedPartition) -> Int) -> [PartitionKey: Int64] {
    Dictionary(uniqueKeysWithValues: node.partitions.map { (key($0.index), Int64(offset($0))) })
  }

  /// - Parameter completion: nil unless the node is a candidate.
  private func probe(_ completion: (([Election.Opinion]) -> Void)?) {
    let others = simulation.nodes.filter { $0 !== node && $0.process != nil && accepts($0) }
    var opinions = [Election.Opinion]()
    var completion = completion
    let value = known
    let isCandidate = completion != nil
    for other in others {
      simulation.send(from: node, to: other) { [self] peer in
        guard peer.accepts(node) else { return }
        peer.noteHint(value)
        let value = peer.known
        let opinion = isCandidate ? peer.opinion : nil
        simulation.send(from: other, to: node) { [self] receiver in
          guard receiver === self else { return }
          noteHint(value)
          if let opinion { opinions.append(opinion) }
          if opinions.count == others.count { completion.take()?(opinions) }
        }
      }
    }
    guard isCandidate else { return }
    after(others.isEmpty ? 0 : simulation.timing.request.simulated) { completion.take()?(opinions) }
  }

  private var opinion: Election.Opinion {
    let isRecent = lastAppend.map { simulation.time - $0 < simulation.timing.electionTimeout.simulated / 2 }
    return Election.Opinion(
      node: node.id, hasLeader: !isStopping && (hasWon || isRecent == true),
      highWatermarks: offsets(\.highWatermark))
  }

  private func lead(_ value: Leadership, absent: Set<PeerID>) {
    hasWon = true
    stream?.close(by: self)
    afterSync { [self] in
      if isStoring { return lead(value, absent: absent) }
      guard node.storedEpoch < value.epoch || bug == .resumeEpoch, node.own == value.leader else {
        return simulation.restart(node, because: "a later leader was elected meanwhile")
      }
      store(epoch: value.epoch)
      simulation.note("\(node.name) leads epoch \(value.epoch)")
      comparison = LogComparison(
        value, standing: bug == .claimTrusted ? .confirmed : node.standing, absent: absent,
        timing: simulation.timing, now: now)
      probe(nil)
      completeLog(value, absent: absent)
    }
  }

  private func completeLog(_ value: Leadership, absent: Set<PeerID>) {
    guard known.epoch == value.epoch else {
      return simulation.restart(node, because: "a later leader was elected")
    }
    let own = Dictionary(uniqueKeysWithValues: node.partitions.map { (key($0.index), $0.progress) })
    switch comparison?.next(own, now: now) ?? .lead {
    case .wait: break
    case .stepDown(let reason): return simulation.restart(node, because: reason)
    case .stop: simulation.history.require(false, .durability, "no node has the committed records")
    case .take(let tails, let id):
      if let other = reachable.first(where: { $0.node.id == id }), other.states == reported[id] {
        take(tails[0], from: other.node)
        comparison?.exhausted(
          id, tails[0].partition, at: Int64(node.partitions[tails[0].partition.index].end))
      } else {
        comparison?.forget(id)
      }
    case .lead:
      let term = SimulatedTerm(value, absent: absent.filter { comparison?.hasHeard($0) != true }, of: self)
      self.term = term
      term.state.observe(known)
      term.update()
      return simulation.onTransition(node)
    }
    after(10) { self.completeLog(value, absent: absent) }
  }

  private var states: [FollowerPartition] {
    node.partitions.map { log in
      var state = FollowerPartition(log.progress)
      state.isStopped = !log.holes.isEmpty
      return state
    }
  }

  /// Takes a follower's `Follow`.
  private func serve(
    _ member: Leadership.Member, epoch: Int32, _ states: [FollowerPartition], on stream: SimulatedStream
  ) {
    if let term { return term.admit(member, epoch: epoch, states, on: stream) }
    if epoch <= known.epoch && accepts(stream.follower.node) {
      reported[member.node] = states
      comparison?.heard(member, Dictionary(uniqueKeysWithValues: states.enumerated().map { (key($0), $1) }))
    }
    stream.close(by: self)
  }

  private func store(epoch: Int32) {
    if bug != .epochNotStored { node.storedEpoch = epoch }
  }

  // MARK: Following

  private func follow() {
    guard stream == nil, !hasWon, !isStoring, known.leader.node != node.id,
      let leader = simulation.node(known.leader.node).process, accepts(leader.node)
    else { return }
    if bug == .truncateToHighWatermark {
      for log in node.partitions { log.truncate(to: log.highWatermark) }
      simulation.checkMembers()
    }
    let stream = SimulatedStream(from: self, to: leader, in: simulation)
    self.stream = stream
    let own = node.own
    let epoch = bug == .acceptOldEpoch ? 0 : node.storedEpoch
    stream.send(to: leader) { [states] in leader.serve(own, epoch: epoch, states, on: stream) }
  }

  func noteEnd(of ended: SimulatedStream) {
    term?.noteEnd(of: ended)
    if stream === ended {
      stream = nil
      lastAppend = nil
      appends = []
    }
  }

  /// Takes the leader's `Start`.
  ///
  /// - Parameter highWatermarks: the leader's, which a correct follower does not get before its truncation.
  func begin(epoch: Int32, starts: [StreamStart], highWatermarks: [Int]) {
    guard let stream else { return }
    guard epoch == known.epoch else { return stream.close(by: self) }
    store(epoch: epoch)
    let isSameLeader = exchange(&lastLeader, with: stream.leader.node.index) == stream.leader.node.index
    for log in node.partitions {
      guard case .at(let offset) = starts[log.index], offset < log.end else { continue }
      switch bug {
      case .noTruncation: continue
      case .noTruncationForSameLeader where isSameLeader: continue
      case .truncationNotSynced: log.beforeTruncation = log.records
      case .highWatermarkBeforeTruncation:
        simulation.show(log, upTo: min(log.end, highWatermarks[log.index]), on: node)
      default: break
      }
      simulation.note("\(node.name) truncates partition \(log.index) from \(log.end) to \(offset)")
      guard offset >= log.highWatermark else {
        return simulation.history.require(false, .agreement, "\(node.name) has to truncate committed records")
      }
      log.truncate(to: Int(offset))
      simulation.checkMembers()
    }
    lastAppend = simulation.time
    acknowledge([:], barrier: 0, on: stream)
  }

  func receive(_ append: SimulatedAppend) {
    appends.append(append)
    storeNext()
  }

  private func storeNext() {
    guard !isStoring, !appends.isEmpty, let stream else { return }
    let append = appends.removeFirst()
    noteLeader()
    if known.inSync.contains(node.own),
      append.parts.contains(where: { $0.reset != nil && node.partitions[$0.partition].end > 0 })
    {
      return stream.close(by: self)
    }
    var ends: [PartitionKey: Int64] = [:]
    for part in append.parts {
      let log = node.partitions[part.partition]
      if let reset = part.reset {
        simulation.note("\(node.name) resets partition \(log.index) to \(reset.start)")
        log.reset(reset)
        simulation.checkMembers()
      }
      // Only a follower that has not truncated its log has some of the offsets already.
      log.records += part.records.dropFirst(log.end - part.base)
      if !part.records.isEmpty { log.epochs = part.epochs }
      log.commitLimit = max(log.commitLimit, part.highWatermark)
      ends[key(log.index)] = Int64(log.end)
    }
    if bug == .acknowledgeBeforeSync { acknowledge(ends, barrier: append.barrier, on: stream) }
    let finish = { [self] in
      isStoring = false
      for part in append.parts {
        node.partitions[part.partition].sync()
        simulation.advance(node.partitions[part.partition], on: node)
      }
      guard self.stream === stream else { return }
      if bug != .acknowledgeBeforeSync { acknowledge(ends, barrier: append.barrier, on: stream) }
      if append.isCurrent { node.standing = .confirmed }
      for read in append.reads { read() }
      if append.asksToCampaign {
        isSuccessor = true
        campaign()
      }
      storeNext()
    }
    isStoring = true
    if append.parts.isEmpty { finish() } else { afterSync(finish) }
  }

  private func noteLeader() {
    lastAppend = simulation.time
    election.heardFromLeader(now: now)
  }

  private func acknowledge(_ ends: [PartitionKey: Int64], barrier: UInt64, on stream: SimulatedStream) {
    stream.send(to: stream.leader) { stream.leader.term?.acknowledged(ends, barrier: barrier, on: stream) }
  }

  // MARK: Clients

  /// Begins a read behind the barrier. It is dropped if the node has no leader.
  func read() {
    let read = simulation.history.beginRead(on: node)
    if let term { return term.passBarrier(then: read) }
    guard let stream, lastAppend != nil else { return }
    stream.send(to: stream.leader) { stream.leader.term?.requestRead(read, on: stream) }
  }
}
