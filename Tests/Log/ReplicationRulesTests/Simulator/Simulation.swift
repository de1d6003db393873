import Core
import EventLog
import LibP2P
import LogReplication
import Runtime
import TestKit

/// A machine of the simulated cluster: its disk, the faults that it has at present, and its process.
final class SimulatedNode {
  enum EtcdLink {
    case working
    /// Requests are lost.
    case cut
    /// Only swaps are lost.
    case losesSwaps
    /// Reads work, but swaps time out and are applied at `releaseSwaps`.
    case holdsSwaps
    /// Swaps are applied, and time out.
    case losesResponses
  }

  let index: Int
  var partitions = (0..<SimulatedPartition.count).map(SimulatedPartition.init)
  var own: Leadership.Member
  var storedEpoch: Int32 = 0
  /// The value with which its next process starts.
  var cached: Leadership
  var process: SimulatedProcess? { didSet { oldValue?.dispose() } }
  var standing = LogStanding.remembered(version: 1) {
    didSet { if standing == .confirmed { hasLied = false } }
  }
  /// True from a lie of its disk until its log is confirmed again.
  var hasLied = false
  var diskHangs = false
  /// The milliseconds that a sync takes in addition.
  var syncDelay = 0
  var etcdLink = EtcdLink.working
  /// The nodes that its messages do not reach.
  var unreachable: Set<Int> = []

  init(_ index: Int, cached: Leadership) {
    self.index = index
    own = member(index)
    self.cached = cached
  }

  var name: String { ReplicationRulesTests.name(of: index) }
  var id: PeerID { own.node }
}

/// A cluster on one thread, with a clock in milliseconds, a network and an etcd. A seed determines everything that happens in it.
///
/// The nodes make their decisions with the real `Election`, `LogComparison`, `LeaderState` and `StreamStart`. `SimulatedProcess` and
/// `SimulatedTerm` take the place of the classes that do the I/O, and must change when these do.
final class Simulation {
  private final class Event {
    let time: Int
    let run: () -> Void

    init(time: Int, run: @escaping () -> Void) {
      self.time = time
      self.run = run
    }
  }

  /// A swap that etcd has yet to execute.
  private final class Request {
    let swap: LeadershipSwap
    var isHeld = false

    init(_ swap: LeadershipSwap) { self.swap = swap }
  }

  let bug: PlantedBug?
  let timing = ReplicationTiming()
  let history = History()
  let nodes: [SimulatedNode]
  var random: SeededGenerator
  private(set) var time = 0
  private(set) var trace: [String] = []

  /// The longest time that a message or a sync takes.
  var latency = 3
  /// The time that etcd takes in addition.
  var etcdDelay = 0
  var hasStaleReads = false
  /// Called when a swap is sent or executed, and when a node begins to lead. Faults are most harmful then.
  var onTransition: (SimulatedNode) -> Void = { _ in }

  /// All values that etcd has had.
  private(set) var values: [Leadership]
  private(set) var streams: [SimulatedStream] = []
  private var requests: [Request] = []
  /// The next event is the last.
  private var events: [Event] = []

  /// All nodes start in sync, and A wins the first election unless a fault prevents it.
  init(nodes count: Int, seed: UInt64, bug: PlantedBug? = nil) {
    let value = Leadership(nodes: count, leader: count - 1)
    self.bug = bug
    random = SeededGenerator(seed: seed)
    values = [value]
    nodes = (0..<count).map { SimulatedNode($0, cached: value) }
    for node in nodes { start(node) }
  }

  deinit {
    for stream in streams { stream.discardMessages() }
    for node in nodes { node.process = nil }
  }

  var now: MonotonicInstant { at(time) }
  var stored: Leadership { values[values.count - 1] }

  /// The active leader with the highest epoch.
  var leader: SimulatedTerm? {
    nodes.compactMap { $0.process?.term }.filter(\.isServing).max { $0.epoch < $1.epoch }
  }

  func node(_ id: PeerID) -> SimulatedNode { nodes[peers.firstIndex(of: id)!] }

  func note(_ text: String) { trace.append("\(time) ms: \(text)") }

  // MARK: Time

  func number(_ range: ClosedRange<Int>) -> Int {
    range.lowerBound + Int(random.next() % UInt64(range.upperBound - range.lowerBound + 1))
  }

  func chance(_ percent: Int) -> Bool { number(0...99) < percent }

  func delay() -> Int { number(1...latency) }

  func after(_ delay: Int, _ run: @escaping () -> Void) {
    var low = 0
    var high = events.count
    while low < high {
      let middle = (low + high) / 2
      if events[middle].time > time + delay { low = middle + 1 } else { high = middle }
    }
    events.insert(Event(time: time + delay, run: run), at: low)
  }

  /// Runs until the time has passed, the condition holds, or an invariant is violated.
  func run(for milliseconds: Int, until isDone: () -> Bool = { false }) {
    let end = time + milliseconds
    while history.violation == nil && !isDone() {
      guard let event = events.last, event.time <= end else { return time = end }
      time = events.removeLast().time
      event.run()
    }
  }

  // MARK: Commits

  /// Raises a high watermark as far as it may rise.
  func advance(_ log: SimulatedPartition, on node: SimulatedNode) {
    show(log, upTo: min(log.commitLimit, log.synced), on: node)
  }

  func show(_ log: SimulatedPartition, upTo end: Int, on node: SimulatedNode) {
    guard end > log.highWatermark else { return }
    let isNew = end > history.committed[log.index].count
    history.show(log.highWatermark..<end, of: log, on: node)
    log.applyEffects(before: end)
    log.highWatermark = end
    history.checkEffects(of: log, on: node)
    if isNew { checkMembers() }
  }

  func checkMembers() {
    let members = nodes.filter { stored.inSync.contains($0.own) }
    history.require(!members.isEmpty, .durability, "no member of the in-sync set is left")
    for node in members where !node.hasLied {
      history.require(
        history.isComplete(node), .durability, "the member \(node.name) lacks a committed record")
    }
  }

  // MARK: etcd

  func read(for process: SimulatedProcess, _ completion: @escaping (Leadership) -> Void) {
    if process.node.etcdLink == .cut { return }
    let value = values[max(0, values.count - 1 - (hasStaleReads ? number(0...3) : 0))]
    process.after(delay() + etcdDelay) { completion(value) }
  }

  func swap(
    _ swap: LeadershipSwap, for process: SimulatedProcess, failures: Int,
    _ completion: @escaping (LeadershipSwap.Outcome) -> Void
  ) {
    var isAwaited = true
    let finish = { (outcome: LeadershipSwap.Outcome) in
      if exchange(&isAwaited, with: false) { completion(outcome) }
    }
    process.after(timing.requestTimeout(afterFailures: failures).simulated) { finish(.unknown) }
    let request = Request(swap)
    let node = process.node
    let link = process.node.etcdLink
    if link == .cut || link == .losesSwaps { return }
    requests.append(request)
    onTransition(node)
    if link == .holdsSwaps { return request.isHeld = true }
    after(delay() + etcdDelay / 2) { [unowned self] in
      let outcome = execute(request)
      if link == .working { process.after(delay() + etcdDelay / 2) { finish(outcome) } }
    }
  }

  private func execute(_ request: Request) -> LeadershipSwap.Outcome {
    requests.removeAll { $0 === request }
    let old = request.swap.old
    let new = request.swap.new
    let isEqual = bug == .electOutsideSet ? old.version == stored.version : old == stored
    guard isEqual || bug == .writeWithoutCompare else { return .differs(stored) }
    values.append(new)
    let members = new.inSync.map { node($0.node).name + (node($0.node).own == $0 ? "" : " (lost)") }
    note(
      "etcd stores epoch \(new.epoch) of \(node(new.leader.node).name), in sync \(members.joined(separator: " ")), "
        + "\(new.roster.nodes.count) nodes")
    checkMembers()
    onTransition(node(new.leader.node))
    return .swapped
  }

  var holdsSwaps: Bool { requests.contains(where: \.isHeld) }

  func releaseSwaps(shuffled: Bool = false) {
    let held = requests.filter(\.isHeld)
    for request in shuffled ? held.shuffled(using: &random) : held { _ = execute(request) }
  }

  // MARK: The network

  /// Delivers a message that is not repeated if it is lost.
  func send(
    from sender: SimulatedNode, to node: SimulatedNode, _ receive: @escaping (SimulatedProcess) -> Void
  ) {
    guard let process = node.process, !sender.unreachable.contains(node.index) else { return }
    process.after(delay()) { receive(process) }
  }

  func add(_ stream: SimulatedStream) {
    streams.removeAll(where: \.isClosed)
    streams.append(stream)
  }

  func cut(from sender: SimulatedNode, to receiver: SimulatedNode) {
    note("messages of \(sender.name) do not reach \(receiver.name)")
    sender.unreachable.insert(receiver.index)
  }

  /// Cuts a node off from the other nodes, but not from etcd.
  func isolate(_ node: SimulatedNode) {
    note("\(node.name) is isolated")
    for other in nodes where other !== node {
      other.unreachable.insert(node.index)
      node.unreachable.insert(other.index)
    }
  }

  func reconnect(_ node: SimulatedNode) {
    note("\(node.name) is connected to all nodes")
    node.unreachable = []
    for other in nodes { other.unreachable.remove(node.index) }
  }

  // MARK: Processes and disks

  func start(_ node: SimulatedNode) {
    guard node.process == nil else { return }
    note("\(node.name) starts")
    // Recovery syncs what the former process has written.
    for log in node.partitions {
      log.sync()
      log.commitLimit = log.highWatermark
    }
    node.process = SimulatedProcess(on: node, in: self)
  }

  /// Ends a node's process, whose streams the kernel closes, and starts the next one.
  func restart(_ node: SimulatedNode, because reason: String) {
    guard let process = node.process.take() else { return }
    if node.standing == .confirmed { node.standing = .remembered(version: process.known.version) }
    note("\(node.name) restarts: \(reason)")
    for stream in streams { stream.close(by: process) }
    after(number(20...300)) { [unowned self] in start(node) }
  }

  /// - Parameter losesAll: false if some of what was not synced may survive.
  func powerOff(_ node: SimulatedNode, losesAll: Bool = true) {
    note("\(node.name) loses power")
    if let process = node.process.take() {
      for stream in streams where stream.follower === process || stream.leader === process {
        stream.fail(within: losesAll ? 3000...3000 : 1...3000)
      }
    }
    for log in node.partitions { log.losePower { losesAll ? $0.lowerBound : number($0) } }
    node.diskHangs = false
    node.standing = .claim
    checkMembers()
  }

  func emptyDisk(of node: SimulatedNode) {
    powerOff(node)
    note("the disk of \(node.name) is emptied")
    node.partitions = (0..<SimulatedPartition.count).map(SimulatedPartition.init)
    node.storedEpoch = 0
    if bug != .sameIDAfterEmptiedDisk {
      node.own = Leadership.Member(replica: UUID(version4: &random), node: node.id)
    }
    checkMembers()
  }

  /// True if a member remains without this node's disk, whichever of the swaps under way is executed.
  func survivesLoss(of node: SimulatedNode) -> Bool {
    ([stored] + requests.map(\.swap).filter { $0.old == stored }.map(\.new)).allSatisfy { value in
      nodes.contains {
        $0 !== node && !$0.hasLied && value.inSync.contains($0.own) && value.roster[$0.id] != nil
      }
    }
  }

  // MARK: The end

  /// Ends all faults, and checks that the cluster recovers.
  func finish() {
    note("all faults end")
    onTransition = { _ in }
    latency = 3
    etcdDelay = 0
    hasStaleReads = false
    releaseSwaps(shuffled: true)
    for node in nodes {
      node.unreachable = []
      node.diskHangs = false
      node.syncDelay = 0
      node.etcdLink = .working
      node.process?.resume()
      start(node)
    }
    requireWrite(within: 10_000)
    // A node that was removed as slow waits 30 s before it joins an idle cluster again.
    let deadline = time + 35_000
    while time < deadline && history.violation == nil && !hasConverged {
      let missing = nodes.filter { leader?.state.roster[$0.id] == nil }
      leader?.changeRoster { $0.nodes += missing.map { rosterEntry($0.index) } }
      run(for: 100)
    }
    history.require(hasConverged, .liveness, "the nodes are not equal and in sync")
    // No comparison is skipped because a record lay below a high watermark that was stored earlier.
    for node in nodes {
      for log in node.partitions { history.show(0..<log.highWatermark, of: log, on: node) }
    }
  }

  func requireWrite(within milliseconds: Int) {
    let deadline = time + milliseconds
    let partition = SimulatedPartition.retained
    var written: [SimulatedRecord] = []
    var isCommitted: Bool { written.contains { $0 === history.committed[partition].last } }
    while time < deadline && history.violation == nil && !isCommitted {
      if let record = leader?.write(to: partition) { written.append(record) }
      run(for: 100)
    }
    history.require(isCommitted, .liveness, "no write is committed within \(milliseconds) ms")
  }

  private var hasConverged: Bool {
    leader?.state.leadership == stored && stored.inSync.count == nodes.count
      && nodes.allSatisfy { node in
        stored.inSync.contains(node.own) && stored.roster[node.id] != nil
          && node.partitions.allSatisfy {
            $0.highWatermark == $0.end && $0.end == history.committed[$0.index].count
          }
      }
  }
}

extension Duration {
  /// The whole milliseconds.
  var simulated: Int { Int(wholeNanoseconds / 1_000_000) }
}

/// A stream between a follower and the node that it takes for the leader. Messages arrive in order, or the stream fails.
final class SimulatedStream {
  /// One direction.
  private final class Pipe {
    var messages: [() -> Void] = []
    /// True if the receiver has closed the stream, or has seen its end.
    var isClosed = false
  }

  /// The time after which keepalives end a connection whose messages are lost.
  private static let stallMaximum = 5000

  let follower: SimulatedProcess
  let leader: SimulatedProcess
  private unowned let simulation: Simulation
  private let toLeader = Pipe()
  private let toFollower = Pipe()

  init(from follower: SimulatedProcess, to leader: SimulatedProcess, in simulation: Simulation) {
    self.follower = follower
    self.leader = leader
    self.simulation = simulation
    simulation.add(self)
  }

  var isClosed: Bool { toLeader.isClosed && toFollower.isClosed }

  func send(to receiver: SimulatedProcess, _ message: @escaping () -> Void) {
    if pipe(to: receiver).isClosed { return }
    pipe(to: receiver).messages.append(message)
    simulation.after(simulation.delay()) { self.deliver(to: receiver, stalled: 0) }
  }

  private func pipe(to process: SimulatedProcess) -> Pipe { process === leader ? toLeader : toFollower }

  private func peer(of process: SimulatedProcess) -> SimulatedProcess {
    process === leader ? follower : leader
  }

  private func deliver(to receiver: SimulatedProcess, stalled: Int) {
    let pipe = pipe(to: receiver)
    if pipe.messages.isEmpty { return }
    if peer(of: receiver).node.unreachable.contains(receiver.node.index) {
      if stalled >= Self.stallMaximum { return fail(within: 1...500) }
      return simulation.after(100) { self.deliver(to: receiver, stalled: stalled + 100) }
    }
    let message = pipe.messages.removeFirst()
    if !pipe.isClosed { receiver.perform { if !pipe.isClosed { message() } } }
  }

  /// Closes one end. The other end sees that after the messages under way.
  func close(by process: SimulatedProcess) {
    guard process === leader || process === follower else { return }
    let peer = peer(of: process)
    let wasOpen = !pipe(to: process).isClosed
    // A process that gives up a failed stream does not wait until it would have noticed the failure.
    end(at: process)
    if wasOpen { send(to: peer) { self.end(at: peer) } }
  }

  /// Loses the messages under way. Each end notices after a time of its own.
  func fail(within delay: ClosedRange<Int>) {
    discardMessages()
    toLeader.isClosed = true
    toFollower.isClosed = true
    for process in [leader, follower] {
      process.after(simulation.number(delay)) { process.noteEnd(of: self) }
    }
  }

  func discardMessages() {
    toLeader.messages = []
    toFollower.messages = []
  }

  private func end(at process: SimulatedProcess) {
    pipe(to: process).isClosed = true
    pipe(to: process).messages = []
    if process.isAlive { process.noteEnd(of: self) }
  }
}
