public import Core
import Crypto
public import EventLog
public import LibP2P
public import Observability
import Protobuf
public import Runtime

/// The replicator of nodes that copy the log from each other: it follows the leader, campaigns when the
/// leader is silent, and leads when it has won. `Election` and `LeaderState` make the decisions, and this
/// class does the I/O.
///
/// `@unchecked Sendable`: its variables are used on its loop only. Other threads use `inbox` and `published`.
public final class PeerReplicator: ClusterReplicator, @unchecked Sendable {
  /// The calls of other threads that the loop has yet to handle.
  struct Inbox {
    var partitions: Set<PartitionID> = []
    var hasTopicChange = false
    /// Callers of `passBarrier`.
    var barriers: [Waiter<Bool>] = []
    var isPosted = false
    var isClosed = false
  }

  public let id: PeerID
  public var peers: PeerHost {
    guard let host else { preconditionFailure("the host is created with the replicator") }
    return host
  }

  let configuration: ReplicatorConfiguration
  /// The replicated log; nil on a witness.
  let log: EventLog?
  let store: any LeadershipStore
  let logger: Logger
  public let loop: EventLoop
  private let group: EventLoopGroup
  private let restart: @Sendable (String) -> Void
  private let inbox = LockedValue(Inbox())
  private let published: PublishedStatus
  private let rosterChanges = AsyncMutex()
  private var host: PeerHost?

  var election: Election
  /// The comparison of logs, set once this node has won an election. The term begins when the comparison has
  /// ended.
  private var comparison: LogComparison?
  private var comparisonObstacle: String?
  var term: LeaderTerm?
  var stream: FollowerStream?
  /// The attempt to follow the leader that `election` knows.
  var following: Task<Void, Never>?
  /// True once this node has won an election.
  var hasWon = false
  var isStopping = false
  /// True if the leader has asked this node to take over.
  var isSuccessor = false
  /// The reason why the last stream has ended.
  var followingFailure: String?
  let electionDue: AsyncCondition
  let leaderChanged: AsyncCondition
  /// True if another node claims to know a newer `Leadership` than this node.
  private var hasHint = false
  /// The version of the `Leadership` in the last probe, or response to a probe, of each connected node.
  private var probedVersions: [PeerID: UInt64] = [:]
  private let hinted: AsyncCondition
  /// For each connected node of another release, a protocol of this release that the node lacks.
  private var missingProtocols: [PeerID: String] = [:]
  /// True while etcd has a value that this release cannot read.
  private var isOutdated = false
  private var hasRestarted = false
  private var tasks: [Task<Void, Never>] = []
  private var authorized = AuthorizedPeers()

  var timing: ReplicationTiming { configuration.timing }
  var now: MonotonicInstant { loop.time.monotonic }

  /// - Parameters:
  ///   - log: a replicated log; nil on a witness.
  ///   - restart: called once, with the reason, when the log has to be opened again and everything that uses it has to start
  ///     afresh. That is how a leader steps down: no state in memory may outlive its epoch.
  public init(
    _ configuration: ReplicatorConfiguration, log: EventLog?, store: any LeadershipStore,
    logger: Logger = .disabled,
    registry: MetricRegistry = MetricRegistry(), restart: @escaping @Sendable (String) -> Void
  ) throws {
    self.configuration = configuration
    self.log = log
    self.store = store
    self.logger = logger
    self.restart = restart
    id = PeerID(configuration.key.publicKey)
    var loops = EventLoopGroup.Configuration(loops: 1)
    loops.name = "replication"
    loops.poolThreads = 2
    loops.time = configuration.time
    group = try EventLoopGroup(loops)
    loop = group.next()
    electionDue = AsyncCondition(loop)
    leaderChanged = AsyncCondition(loop)
    hinted = AsyncCondition(loop)
    election = Election(
      own: Leadership.Member(replica: log?.replica?.replica ?? .zero, node: id),
      known: configuration.leadership,
      timing: configuration.timing, now: loop.time.monotonic)
    published = PublishedStatus(
      ReplicationStatus(role: log == nil ? .witness : .follower, leadership: configuration.leadership))
    var handlers = configuration.handlers
    handlers[ReplicationProtocol.probe] = { [weak self] in try await self?.answerProbe($0) }
    handlers[ReplicationProtocol.replicate] = { [weak self] in try await self?.serveFollower($0) }
    handlers[ReplicationProtocol.fetch] = { [weak self] in try await self?.answerFetch($0) }
    handlers[ReplicationProtocol.prepare] = { [weak self] in try await self?.answerPrepare($0) }
    let options = configuration.timing.peerOptions
    host = try PeerHost(key: configuration.key, on: group, options: options, handlers: handlers) {
      [weak self] in
      self?.handle($0)
    }
    published.registerMetrics(in: registry)
    registry.gauge("varve_cluster_etcd_up", help: "1 if the last request to etcd succeeded.") { [weak self] in
      self.map { $0.status.storeFailure == nil ? 1 : 0 }
    }
  }

  // MARK: Start and stop

  @discardableResult
  public func start() async throws -> SocketAddress {
    try await loop.run { [self] in
      let address = try peers.start(listeningAt: configuration.address)
      log?.setDelegate(self)
      log?.noteLeadership(version: election.known.version)
      updatePeers()
      tasks = [
        loop.spawn { await self.readStore() }, loop.spawn { await self.sendHeartbeats() },
        loop.spawn { await self.followHints() },
      ]
      if let log {
        tasks += [
          loop.spawn { await self.keepHealing(log) },
          loop.spawn { await self.followLeaders(log) }, loop.spawn { await self.campaignAndLead(log) },
          loop.spawn { await self.confirmSettings(of: log, logger: self.logger) },
        ]
      }
      return address
    }
  }

  public func stop(successor: PeerID? = nil) async {
    await loop.runUncancelled { [self] in
      isStopping = true
      if let term, term.handOver(to: successor) {
        // Wait for the successor's election, because this node's member of etcd may be needed for the quorum.
        let deadline = now.advanced(by: timing.electionTimeout)
        while now < deadline && election.known.leader.node == id {
          do { try await loop.sleep(for: .milliseconds(5)) } catch { break }
        }
      }
      inbox.withLock { $0.isClosed = true }
      drainInbox()
      for task in tasks { task.cancel() }
      for task in tasks { await task.value }
      await peers.stop()
      await log?.keepStanding()
    }
    log?.setDelegate(nil)
    published.finish()
    await group.shutdown()
  }

  /// Ends this node's work in its epoch.
  func stepDown(_ reason: String) {
    if exchange(&hasRestarted, with: true) || isStopping { return }
    logger.warning(hasWon ? "stepping down as leader" : "restarting", ["cause": .string(reason)])
    // A disk that hangs must not delay the restart.
    let kept = AsyncCondition(loop)
    let deadline = now.advanced(by: min(timing.request, timing.poll))
    tasks += [
      loop.spawn { [self] in
        _ = await kept.wait(until: deadline)
        restart(reason)
      },
      loop.spawn { [self] in
        await log?.keepStanding()
        kept.wake()
      },
    ]
  }

  // MARK: Status

  public var status: ReplicationStatus { published.current }

  public var statuses: AsyncStream<ReplicationStatus> { published.changes }

  func publish(_ change: (inout ReplicationStatus) -> Void = { _ in }) {
    var new = status
    if election.known.epoch != new.leadership.epoch { new.elections += 1 }
    new.leadership = election.known
    new.connected = peers.connectedPeers.filter { election.known.roster[$0] != nil }
    if hasWon { new.role = log?.acceptsAppends == true ? .leader : .elected }
    new.activeLeader = new.role == .leader ? id : stream?.activeLeader
    new.hasCaughtUp = new.hasCaughtUp || new.role == .leader || stream?.isCurrent == true
    new.obstacle = new.activeLeader == nil ? releaseMismatch ?? obstacle : nil
    change(&new)
    published.replace(with: new)
  }

  private var obstacle: String? {
    let known = election.known
    if known.roster[id] == nil { return "this node was removed from the cluster" }
    if log == nil { return nil }
    if let reason = term?.obstacle ?? comparisonObstacle { return reason }
    if stream != nil { return "\(OrdinaryObstacle.copying) \(known.roster.name(of: known.leader.node))" }
    if let reason = election.obstacle ?? followingFailure { return reason }
    if known.inSync.contains(election.own) { return OrdinaryObstacle.election }
    return "\(OrdinaryObstacle.otherLeaders): "
      + known.inSync.map {
        known.roster.name(of: $0.node) + ($0.node == id ? " (before it lost its log)" : "")
      }
      .joined(separator: ", ")
      + "; if each of them is gone or has lost its log too, see \"The majority is lost\" in docs/operating/recovery.md"
  }

  // MARK: Other releases

  /// Opens a stream to another node, and notes if its release lacks the protocol.
  func withStream<Output: Sendable>(
    to node: PeerID, protocol name: String, _ body: @escaping @Sendable (PeerStream) async throws -> Output
  ) async throws -> Output {
    do {
      return try await peers.withStream(to: node, protocol: name, body)
    } catch PeerError.unsupportedProtocol {
      let reason = mismatch(with: node, lacking: name)
      if missingProtocols[node] == nil {
        missingProtocols[node] = name
        logger.warning("node has an incompatible release", ["cause": .string(reason)])
      }
      throw ReplicationError(reason)
    }
  }

  private func mismatch(with node: PeerID, lacking name: String) -> String {
    "\(election.known.roster.name(of: node)) runs a release of Varve without the protocol \(name); "
      + "upgrade the older of the two nodes"
  }

  /// The error about an incompatible release, if any. It is reported before other obstacles, which would
  /// describe such a node, or etcd, as silent.
  private var releaseMismatch: String? {
    isOutdated ? ReplicationError.newerRelease.description : missingProtocols.map(mismatch).min()
  }

  // MARK: The roster

  public func changeRoster(_ change: @escaping @Sendable (inout Roster) throws -> Void) async throws {
    await rosterChanges.lock()
    defer { rosterChanges.unlock() }
    try await loop.run { [self] in
      guard let term else { throw LogError.notLeader }
      var roster = term.state.roster
      var changed = term.state.leadership
      try change(&roster)
      changed.roster = roster
      if let defect = term.log.defect(accepting: changed.canLead) {
        throw ReplicationError("the leader's log cannot be copied: \(defect)")
      }
      term.state.roster = roster
      term.update()
      let deadline = now.advanced(by: .seconds(15))
      while term.state.leadership.roster != roster {
        guard now < deadline else {
          throw ReplicationError(
            "etcd has not confirmed the change, which takes effect when it has a quorum again")
        }
        try await loop.sleep(for: .milliseconds(10))
      }
    }
  }

  /// Handles a `Leadership` that etcd has sent.
  func observe(_ value: Leadership) {
    let before = election.known
    election.observe(value, now: now)
    term?.state.observe(value)
    if value.generation != before.generation {
      followingFailure = "the cluster was recovered without this node; run `varve cluster join` again"
    }
    noteChange(since: before)
    // The status is published before this update, because a client's `min.insync.replicas` is compared with
    // the status after the commits that a removal allows.
    term?.update()
  }

  /// Acts on what `election` has learned.
  private func noteChange(since before: Leadership) {
    let known = election.known
    log?.noteLeadership(version: known.version)
    if known.epoch != before.epoch {
      logger.info(
        "leader elected",
        ["node": .string(known.roster.name(of: known.leader.node)), "epoch": .int(Int(known.epoch))])
      following?.cancel()
      leaderChanged.wake()
    }
    if known.inSync != before.inSync {
      let names = known.inSync.map { known.roster.name(of: $0.node) }
      logger.info("in-sync set changed", ["nodes": .string(names.joined(separator: ","))])
    }
    updatePeers()
    publish()
  }

  private func updatePeers() { authorized.update(peers, to: election.known.roster, now: loop.time.wall) }

  private func handle(_ event: PeerEvent) {
    if case .disconnected(let peer, _) = event {
      missingProtocols[peer] = nil
      probedVersions[peer] = nil
    }
    if case .connected = event { leaderChanged.wake() }
    if !isStopping { logger.report(event, among: election.known.roster) }
    publish()
  }

  // MARK: Polling

  private func readStore() async {
    repeat {
      do {
        let value = try await store.read(timeout: timing.read)
        term?.state.reachedStore(now: now)
        observe(value)
        noteStore(failure: nil)
      } catch {
        noteStore(failure: error)
      }
    } while await tick(timing.poll)
  }

  /// Notes that another node knows a newer version. The claim is not trusted, and only triggers an immediate
  /// read from etcd.
  private func noteHint(version: UInt64) {
    guard version > election.known.version else { return }
    hasHint = true
    hinted.wake()
  }

  /// Reads from etcd after each hint. This is a separate task, because the regular read may be waiting for a
  /// member of etcd that has failed together with the leader.
  private func followHints() async {
    while !Task.isCancelled {
      if exchange(&hasHint, with: false) { await refresh() } else { _ = await hinted.wait(until: .never) }
    }
  }

  /// Reads the `Leadership` from etcd at once. Failures are ignored, because the regular read reports them.
  func refresh() async {
    for _ in 0..<3 {
      if let value = try? await store.read(timeout: timing.request) { return observe(value) }
    }
  }

  private func noteStore(failure: (any Error)?) {
    if Task.isCancelled { return }
    let isNew = (failure == nil) != (status.storeFailure == nil)
    isOutdated = failure as? ReplicationError == .newerRelease
    publish { $0.storeFailure = failure.map { "\($0)" } }
    guard isNew else { return }
    guard let failure else { return logger.info("etcd available") }
    logger.warning("etcd unavailable, so no leader can be elected or replaced", ["cause": .error(failure)])
  }

  private func sendHeartbeats() async {
    repeat {
      // A probe carries only a hint, which is of no use between nodes that know the same version.
      let known = election.known
      if peers.connectedPeers.contains(where: {
        known.roster[$0] != nil && probedVersions[$0] != known.version
      }) {
        _ = await probe(asCandidate: false)
      }
      updatePeers()
      publish {
        $0.followers = term?.followers ?? []
        $0.slow = term?.state.pace.slow ?? []
      }
    } while await tick(timing.poll)
  }

  // MARK: The log's side

  private func post(_ change: (inout Inbox) -> Void) {
    let isFirst = inbox.withLock { inbox in
      change(&inbox)
      return !inbox.isClosed && !exchange(&inbox.isPosted, with: true)
    }
    if isFirst { loop.post { _ in self.drainInbox() } }
  }

  func drainInbox() {
    let taken = inbox.withLock { exchange(&$0, with: Inbox(isClosed: $0.isClosed)) }
    if let term, !taken.isClosed { return term.take(taken) }
    if let stream, !taken.isClosed { return stream.requestRead(for: taken.barriers) }
    for waiter in taken.barriers { waiter.resume(returning: false) }
  }
}

extension PeerReplicator: ReplicationDelegate {
  public func noteProgress(of partition: PartitionID) { post { $0.partitions.insert(partition) } }

  public func noteTopicChange() { post { $0.hasTopicChange = true } }

  public func restart(because reason: String) { loop.post { _ in self.stepDown(reason) } }

  public func passBarrier() async throws(LogError) {
    let hasPassed = await suspend { (waiter: Waiter<Bool>) in
      var isClosed = false
      post { inbox in
        isClosed = inbox.isClosed
        if !isClosed { inbox.barriers.append(waiter) }
      }
      if isClosed { waiter.resume(returning: false) }
    }
    if !hasPassed { throw .notLeader }
  }
}

extension EventLog {
  /// The partitions by the names that nodes use for them.
  var partitionsByKey: [PartitionKey: Partition] {
    var partitions = [PartitionKey.topicList: topicList]
    for topic in topics {
      for partition in topic.partitions {
        partitions[PartitionKey(topic: topic.id, index: partition.id.index)] = partition
      }
    }
    return partitions
  }

  func key(of partition: Partition) -> PartitionKey? {
    if partition === topicList { return .topicList }
    let key = (try? topic(partition.id.topic)).map { PartitionKey(topic: $0.id, index: partition.id.index) }
    return key.flatMap(self.partition) === partition ? key : nil
  }

  func partition(_ key: PartitionKey) -> Partition? {
    if key == .topicList { return topicList }
    return topic(id: key.topic).flatMap { key.index < $0.partitions.count ? $0.partitions[key.index] : nil }
  }

  /// The error of a partition that takes no records, unless its state is acceptable.
  package func defect(accepting isAcceptable: (Partition.Status) -> Bool = { _ in false }) -> LogError? {
    partitions.lazy.map(\.status).first { $0.error != nil && !isAcceptable($0) }?.error
  }
}

// MARK: Prepare

/// The request by which followers create the partitions of a large topic outside their replication stream.
/// Nothing depends on its success: a follower that has not prepared the partitions creates them when the
/// topic is committed.
extension PeerReplicator {
  private static let preparationTimeout = Duration.seconds(120)

  public func prepareFollowers(forTopic record: ByteBuffer) async {
    await loop.run { [self] in
      await withDiscardingTaskGroup { group in
        for member in election.known.inSync where member.node != id {
          group.addTask { await self.prepare(record, whileInSync: member) }
        }
      }
    }
  }

  private func prepare(_ record: ByteBuffer, whileInSync member: Leadership.Member) async {
    await withTaskGroup(of: Void.self) { group in
      group.addTask { await self.prepare(record, on: member.node) }
      group.addTask { [self] in
        while !isStopping, election.known.inSync.contains(member), await pause(timing.retry) { continue }
      }
      await group.next()
      group.cancelAll()
    }
  }

  private func prepare(_ record: ByteBuffer, on node: PeerID) async {
    let deadline = now.advanced(by: Self.preparationTimeout)
    do {
      try await peers.withStream(to: node, protocol: ReplicationProtocol.prepare) { stream in
        var request = PrepareMessage()
        request.topic = record
        try await stream.send(request, until: deadline)
        _ = try await stream.receive(until: deadline)
      }
    } catch {
      let name = election.known.roster.name(of: node)
      logger.debug("partitions not prepared", ["node": .string(name), "cause": .error(error)])
    }
  }

  private func answerPrepare(_ stream: PeerStream) async throws {
    guard stream.peer == election.known.leader.node,
      let request = try await stream.receive(PrepareMessage.self, until: now.advanced(by: timing.blockage))
    else { return }
    try await log?.prepareTopic(request.topic) { [self, epoch = election.known.epoch] in
      status.leadership.epoch > epoch
    }
  }
}

// MARK: Election

extension PeerReplicator {
  /// Campaigns whenever `election` says so, and leads after a win. Returns when the task is cancelled.
  private func campaignAndLead(_ log: EventLog) async {
    while !Task.isCancelled {
      if isSuccessor && !election.known.inSync.contains(election.own) {
        // A node that has just entered the set learns of that only at its next poll, and the leader asks it
        // to take over only once.
        let epoch = election.known.epoch
        await refresh()
        if election.known.epoch != epoch { isSuccessor = false }
      }
      var action =
        isStopping ? nil : exchange(&isSuccessor, with: false) ? election.takeOver() : election.tick(now: now)
      while let current = action.take() {
        switch current {
        case .probe:
          async let opinions = probe(asCandidate: true)
          let defect = await defect(of: log)
          action = election.probed(
            await opinions, ends: log.partitionsByKey.mapValues(\.progress.end), defect: defect,
            isDamaged: log.defect() != nil, now: now)
        case .swap(let request):
          let outcome = await swap(request, failures: election.failures)
          let before = election.known
          action = election.swapped(outcome, now: now)
          noteChange(since: before)
        case .lead(let leadership, let absent):
          return await lead(log, leadership, absent: absent)
        }
        publish()
      }
      let earliest = stream?.lastAppend.advanced(by: timing.electionTimeout) ?? now
      if !isSuccessor { _ = await electionDue.wait(until: max(earliest, now.advanced(by: timing.retry))) }
    }
  }

  private func defect(of log: EventLog) async -> String? {
    do {
      try await log.applyCommitted()
      if let defect = log.defect(accepting: election.known.canLead) {
        return "this node cannot lead: \(defect)"
      }
      // Test a write first, because a winner whose disk is full or hangs would only delay the other nodes.
      try await log.updateReplica { _ in }
      return nil
    } catch {
      return "this node cannot lead: \(error)"
    }
  }

  func swap(_ request: LeadershipSwap, failures: Int) async -> LeadershipSwap.Outcome {
    do {
      let current = try await store.swap(request, timeout: timing.requestTimeout(afterFailures: failures))
      noteStore(failure: nil)
      return current.map { .differs($0) } ?? .swapped
    } catch {
      noteStore(failure: error)
      return .unknown
    }
  }

  private func lead(_ log: EventLog, _ leadership: Leadership, absent: Set<PeerID>) async {
    hasWon = true
    // Stop following first, because the ends of the partitions must not change once this node leads.
    following?.cancel()
    await following?.value
    do {
      guard let record = log.replica, record.epoch < leadership.epoch,
        record.replica == leadership.leader.replica
      else {
        throw ReplicationError("a later leader was elected meanwhile")
      }
      try await log.updateReplica { $0.epoch = leadership.epoch }
      comparison = LogComparison(leadership, standing: log.standing, absent: absent, timing: timing, now: now)
      // Announce the win, because the other nodes connect as soon as they know the winner.
      async let announcement = probe(asCandidate: false)
      try await completeLog(log, epoch: leadership.epoch)
      if log.mayLackRecords && comparison?.hasHeardUndamagedMember == false {
        logger.error(
          "write-ahead files damaged on all nodes in sync, so any record that all of them lack is lost",
          ["epoch": .int(Int(leadership.epoch))])
      }
      let silent = absent.filter { comparison?.hasHeard($0) != true }
      let term = LeaderTerm(
        LeaderState(leadership, absent: silent, timing: timing, now: now), log: log, of: self)
      self.term = term
      term.state.observe(election.known)
      await term.run()
      _ = await announcement
    } catch {
      stepDown("\(error)")
    }
  }

  // MARK: Probes

  /// Sends the newest `Leadership` to all connected nodes, and returns the opinions of the nodes that respond
  /// in time.
  func probe(asCandidate: Bool) async -> [Election.Opinion] {
    var request = probeMessage(withHighWatermarks: false)
    request.isCandidate = asCandidate
    let nodes = peers.connectedPeers.filter { election.known.roster[$0] != nil }
    return await withTaskGroup(of: Election.Opinion?.self) { [request] group in
      for node in nodes {
        // A node that does not respond has no opinion, and `peers` reports the end of its connection.
        group.addTask { try? await self.probe(node, request) }
      }
      group.addTask {
        _ = await self.pause(self.timing.request); return nil
      }
      var opinions: [Election.Opinion] = []
      let deadline = now.advanced(by: timing.request)
      for _ in nodes where now < deadline {
        if let opinion = await group.next() ?? nil { opinions.append(opinion) }
      }
      group.cancelAll()
      return opinions
    }
  }

  private func probe(_ node: PeerID, _ request: ProbeMessage) async throws -> Election.Opinion {
    try await withStream(to: node, protocol: ReplicationProtocol.probe) { stream in
      try await stream.send(request)
      let response = try await self.receiveProbe(from: stream)
      return Election.Opinion(
        node: node, hasLeader: response.hasLeader, highWatermarks: try .init(response.highWatermarks))
    }
  }

  private func answerProbe(_ stream: PeerStream) async throws {
    let request = try await receiveProbe(from: stream)
    try await stream.send(
      probeMessage(withHighWatermarks: request.isCandidate), until: now.advanced(by: timing.blockage))
  }

  private func receiveProbe(from stream: PeerStream) async throws -> ProbeMessage {
    try requireNode(stream.peer)
    let message = try await stream.receive(
      ProbeMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum,
      until: now.advanced(by: timing.blockage))
    guard let message, try UUID(field: message.cluster) == configuration.cluster else {
      throw ReplicationError("\(stream.peer) belongs to another cluster")
    }
    let value = try Leadership(message.leadership)
    // Only etcd can tell which generation is current, since either node may have been left behind by a
    // recovery.
    guard value.generation == election.known.generation else {
      throw ReplicationError("\(stream.peer) has another generation")
    }
    probedVersions[stream.peer] = value.version
    if message.knownFormat >= Leadership.newestFormat { election.upgradedNodes.insert(stream.peer) }
    noteHint(version: value.version)
    return message
  }

  private func probeMessage(withHighWatermarks: Bool) -> ProbeMessage {
    var message = ProbeMessage()
    message.cluster = configuration.cluster.field
    message.leadership = election.known.message
    message.knownFormat = Leadership.newestFormat
    message.hasLeader =
      !isStopping && (hasWon || stream.map { now.since($0.lastAppend) < timing.electionTimeout / 2 } == true)
    if withHighWatermarks, let log {
      message.highWatermarks = log.partitionsByKey.mapValues(\.progress.highWatermark).positions
    }
    return message
  }

  /// Throws unless the peer is in the roster. The holder of an invitation can connect, but is refused here.
  private func requireNode(_ peer: PeerID) throws {
    if election.known.roster[peer] == nil { throw ReplicationError("\(peer) is not a node of this cluster") }
  }
}

// MARK: Admission

extension PeerReplicator {
  /// Responds to a node that wants to follow, and sends it the log until the stream fails.
  private func serveFollower(_ connection: PeerStream) async throws {
    try requireNode(connection.peer)
    let deadline = now.advanced(by: timing.blockage)
    guard
      let follow = try await connection.receive(
        FollowMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum, until: deadline)
    else { return }
    let member = Leadership.Member(replica: try UUID(field: follow.replica), node: connection.peer)
    // A follower has one stream at a time, so an older stream is dead. Its end must be recorded before the
    // new stream begins.
    while let old = term?.streams.values.first(where: { $0.node == member.node }), now < deadline {
      old.close()
      try await loop.sleep(for: .milliseconds(5))
    }
    let states = try follow.states()
    if term == nil, try refusal(of: member, follow).refusal.isEmpty {
      comparison?.heard(member, states, mayLackRecords: follow.mayLackRecords)
      electionDue.wake()
      // The wait is limited. Afterwards the node sends a new request, which includes the partitions that have
      // healed meanwhile.
      let end = now.advanced(by: timing.poll)
      while term == nil && now < end { try await loop.sleep(for: .milliseconds(5)) }
    }
    for (key, state) in states where state.isStopped {
      try await term?.partitions[key]?.stopIfBeyondHealing()
    }
    var start = try refusal(of: member, follow)
    if start.refusal.isEmpty, let term,
      let stream = admit(member, states, to: term, on: connection, response: &start)
    {
      return await stream.run(after: start)
    }
    if start.refusal.isEmpty { start.refusal = "it is \(comparisonObstacle ?? "not the leader")" }
    try await connection.send(start, until: now.advanced(by: timing.blockage))
  }

  /// Returns the response to a node that wants to follow. Its `refusal` is empty if that node may follow this
  /// node.
  private func refusal(of member: Leadership.Member, _ follow: FollowMessage) throws -> StartMessage {
    var response = StartMessage()
    let leadership = term?.state.leadership ?? election.known
    if comparison == nil || leadership.leader.node != id || term?.isLeading == false
      || follow.epoch > leadership.epoch
    {
      response.refusal = "it is not the leader"
    } else if try UUID(field: follow.cluster) != configuration.cluster {
      response.refusal = "this node's log belongs to another cluster"
    } else if try UUID(field: follow.generation) != leadership.generation {
      response.refusal = "the cluster was recovered without this node; run `varve cluster join` again"
    } else if follow.knownFormat < leadership.format {
      response.refusal = ReplicationError.newerRelease.description
    } else if leadership.roster[member.node]?.isWitness == true {
      response.refusal = "this node has joined as a witness, which keeps no log"
    } else if member.replica == leadership.leader.replica
      || term?.streams[member.replica].map({ $0.node != member.node }) == true
      || leadership.inSync.contains(where: { $0.replica == member.replica && $0 != member })
    {
      response.refusal = "this node's log is a copy of another node's"
      response.needsNewID = true
    } else if term?.streams[member.replica] != nil {
      response.refusal = "its former stream to this node has not ended yet"
    }
    return response
  }

  /// The reason why a follower's partition cannot continue from the leader's.
  private func objection(to state: FollowerPartition, of node: PeerID, _ partition: Partition) -> String? {
    if state.isStopped { return "this node's \(partition.id) has to heal first" }
    switch state.relation(to: partition.progress) {
    case .behind: return nil
    case .ahead(let shared) where shared >= state.highWatermark: return nil
    case .ahead where comparison?.hasHeard(node) != true:
      // Withdrawing the standing forces a comparison of the logs before this node can lead again.
      log?.withdrawStanding()
      term?.stepDown(
        "\(election.known.roster.name(of: node)) has committed records of \(partition.id) that this node lacks"
      )
      return "it lacks committed records, and steps down"
    case .ahead, .contradicts:
      return
        "its \(partition.id) differs from this node's in records that were committed. Nothing was changed. "
        + "Compare the records of both with `varve log export`. If the leader's are right, replace this node with "
        + "`varve cluster join --replace`; otherwise recover the cluster on this node"
    }
  }

  private func admit(
    _ member: Leadership.Member, _ reported: [PartitionKey: FollowerPartition], to term: LeaderTerm,
    on connection: PeerStream, response: inout StartMessage
  ) -> LeaderStream? {
    drainInbox()
    let leadership = term.state.leadership
    let states = reported.filter { term.leftOut[$0.key] == nil }
    let contradicting = states.filter { key, state in
      !state.isStopped && term.partitions[key].map { state.relation(to: $0.progress) } == .contradicts
    }
    response.contradictions = contradicting.keys.map(\.message)
    // If the node contradicts the leader in some partition, its report about its other partitions is not
    // trusted.
    for (key, state) in contradicting.isEmpty ? states : contradicting {
      guard let partition = term.partitions[key],
        let reason = objection(to: state, of: member.node, partition)
      else { continue }
      response.refusal = reason
      return nil
    }
    var ends = [PartitionKey: Int64]()
    var truncations = [PartitionKey: Int64]()
    var starts: [PartitionKey: (start: StreamStart, purgedEnd: Int64)] = [:]
    for (key, state) in states {
      let start = StreamStart(follower: state, leader: term.partitions[key]?.progress)
      starts[key] = (start, state.purgedEnd)
      ends[key] = 0
      guard case .at(let offset) = start else { continue }
      if term.partitions[key] != nil { ends[key] = offset }
      if offset < state.end && !state.isStopped { truncations[key] = offset }
    }
    // A follower may know of a deletion that a new leader has yet to apply. Otherwise a missing partition is
    // treated as empty.
    if term.log.acceptsAppends { ends.merge(term.partitions.mapValues { _ in 0 }) { listed, _ in listed } }
    switch term.state.admit(member, start: ends, now: now) {
    case .accepted:
      response.epoch = leadership.epoch
      response.truncations = truncations.positions
      if term.state.isActive && leadership.inSync.contains(member) { term.state.renewVersion() }
      let stream = LeaderStream(connection, to: member, starts: starts, in: term)
      stream.leftOutEnds = reported.filter { states[$0.key] == nil }.mapValues(\.end)
      return stream
    case .needsNewID:
      response.refusal =
        "this node lacks records that it had acknowledged, so it leaves the in-sync set and catches up"
      response.needsNewID = true
    case .later: response.refusal = "it waits for etcd"
    }
    return nil
  }
}

// MARK: Fetch

/// The one request by which a node gets records that it has lost: for a partition that heals, and for the winner of an election.
extension PeerReplicator {
  public func sources(of partition: Partition) -> [CopySource] {
    guard let key = log?.key(of: partition) else { return [] }
    let status = status
    let leader = status.leadership.leader.node
    let nodes = status.leadership.roster.dataNodes.map(\.id).filter(status.connected.contains)
    return (nodes.filter { $0 == leader } + nodes.filter { $0 != leader }).map { node in
      { @Sendable range in try await self.loop.run { try await self.fetch(range, of: key, from: node) } }
    }
  }

  private func fetch(_ range: Range<Int64>, of key: PartitionKey, from node: PeerID) async throws
    -> PartitionCopy
  {
    try await withStream(to: node, protocol: ReplicationProtocol.fetch) { [self] stream in
      let deadline = now.advanced(by: timing.blockage * 2)
      try await stream.send(
        FetchMessage(range, of: key, generation: election.known.generation), until: deadline)
      guard
        let response = try await stream.receive(
          CopyMessage.self, bytesMaximum: ReplicationProtocol.appendBytesMaximum, until: deadline)
      else { throw ReplicationError("\(election.known.roster.name(of: node)) does not have the partition") }
      var copy = try PartitionCopy(response)
      // Check the epoch, because a leader that was replaced does not learn that at once.
      copy.isAuthoritative =
        response.hasLeaderEpoch && response.leaderEpoch >= max(election.known.epoch, log?.replica?.epoch ?? 0)
      return copy
    }
  }

  private func answerFetch(_ stream: PeerStream) async throws {
    try requireNode(stream.peer)
    guard
      let request = try await stream.receive(
        FetchMessage.self, bytesMaximum: 1024, until: now.advanced(by: timing.blockage)),
      try UUID(field: request.generation) == log?.replica?.generation,
      let partition = log?.partition(try PartitionKey(request.partition))
    else { return }
    // A leader may need this very node in order to become active, so its copy is authoritative as soon as it
    // has compared its log.
    let epoch = term?.state.leadership.epoch
    var response = try await partition.copy(of: try request.range()).message
    if let epoch, term?.isLeading == true, partition.status == .open, partition.damage == nil {
      response.leaderEpoch = epoch
    }
    try await stream.send(response, until: now.advanced(by: timing.blockage * 2))
  }

  /// Adopts the leader's epochs if the leader has the same last committed batch. The stored epochs are then
  /// outdated, not the records.
  func correctEpochs(of partition: Partition, _ key: PartitionKey, in log: EventLog, from leader: PeerID)
    async throws
  {
    let committed = partition.progress.highWatermark
    let last = max(0, committed - 1)..<committed
    let own = try await partition.copy(of: last)
    let other = try await fetch(last, of: key, from: leader)
    if own.batches.isEmpty || other.batches.isEmpty { return }
    var mine = try RecordBatchHeader(parsing: own.batches.readable)
    let theirs = try RecordBatchHeader(parsing: other.batches.readable)
    mine.leaderEpoch = theirs.leaderEpoch
    guard mine == theirs, other.progress.lastEpoch > partition.progress.lastEpoch else { return }
    logger.warning("outdated leader epochs replaced", ["partition": .describing(partition.id)])
    log.withdrawStanding()
    try await partition.truncate(to: committed)
    try await log.record([(partition, other.progress.epochs)])
  }

  // MARK: After an election

  /// Performs the steps of `comparison`, and returns when the node may lead. The log must not change before the term begins.
  private func completeLog(_ log: EventLog, epoch: Int32) async throws {
    var hasHealed = false
    while true {
      try Task.checkCancellation()
      guard election.known.epoch == epoch else {
        throw ReplicationError("a later leader was elected meanwhile")
      }
      try await log.applyCommitted()
      let partitions = log.partitionsByKey.filter { $1.status == .open }
      switch comparison?.next(partitions.mapValues(\.progress), now: now) ?? .lead {
      case .lead:
        // The other nodes are connected now. A partition that is still damaged afterwards is left out.
        if log.defect() == nil || exchange(&hasHealed, with: true) { return }
        await log.heal(isUrgent: true)
      case .stepDown(let reason): throw ReplicationError(reason)
      case .stop(let key, let committed): try await partitions[key]?.noteLoss(before: committed)
      case .wait(let reason):
        if exchange(&comparisonObstacle, with: reason) != reason { publish() }
        _ = await electionDue.wait(until: now.advanced(by: timing.retry))
      case .take(let tails, let node):
        for tail in tails where comparison?.hasHeard(node) == true {
          if let partition = partitions[tail.partition] {
            try await take(tail, into: partition, of: log, from: node)
          }
        }
      }
    }
  }

  private func take(
    _ tail: LogComparison.Tail, into partition: Partition, of log: EventLog, from node: PeerID
  ) async throws {
    let name = LoggingValue.string(election.known.roster.name(of: node))
    if tail.shared < tail.end {
      logger.info(
        "fetching records that may have been committed",
        [
          "partition": .describing(partition.id), "node": name, "from": .int(Int(tail.shared)),
          "to": .int(Int(tail.end)),
        ])
    }
    try await partition.truncate(beforeBatchAt: tail.shared)
    while case let own = partition.progress, own.end < tail.end {
      let copy: PartitionCopy
      do { copy = try await fetch(own.end..<tail.end, of: tail.partition, from: node) } catch {
        logger.warning("fetching records failed", ["node": name, "cause": .error(error)])
        comparison?.forget(node)
        return
      }
      let other = copy.progress
      if StreamStart(follower: FollowerPartition(own), leader: other) == .reset {
        if own.end > own.first {
          try await partition.startOver(because: "no other node has the records that follow its end")
          throw ReplicationError("\(partition.id) has lost records")
        }
        let reset = PartitionReset(start: other.first, purgedEnd: other.purgedEnd, epochs: other.epochs)
        guard try await log.reset(partition, reset) else {
          throw ReplicationError("the topic list is copied again")
        }
        continue
      }
      if copy.batches.isEmpty { break }
      var update = PartitionUpdate()
      update.batches = copy.batches
      update.segmentBase = copy.segmentBase
      update.highWatermark = tail.highWatermark
      update.epochs = other.epochs
      update.gaps = copy.gaps == .none ? nil : copy.gaps
      _ = try await partition.append(update)
    }
    var update = PartitionUpdate()
    update.highWatermark = tail.highWatermark
    update.deletedBefore = tail.deletedBefore
    let end = try await partition.append(update)
    comparison?.exhausted(node, tail.partition, at: end)
  }
}
