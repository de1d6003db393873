import Core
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
  var comparison: LogComparison?
  var comparisonObstacle: String?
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
  var probedVersions: [PeerID: UInt64] = [:]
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
    (self.configuration, self.log, self.store) = (configuration, log, store)
    (self.logger, self.restart) = (logger, restart)
    id = PeerID(configuration.key.publicKey)
    var loops = EventLoopGroup.Configuration(loops: 1)
    (loops.name, loops.poolThreads, loops.time) = ("replication", 2, configuration.time)
    group = try EventLoopGroup(loops)
    loop = group.next()
    (electionDue, leaderChanged, hinted) = (AsyncCondition(loop), AsyncCondition(loop), AsyncCondition(loop))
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
    var options = PeerHost.Options()
    options.redialBackoff = Backoff(.milliseconds(50), upTo: .seconds(1))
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
      var (roster, changed) = (term.state.roster, term.state.leadership)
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
  func noteChange(since before: Leadership) {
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
        let value = try await store.read(timeout: timing.poll * 2)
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
  func noteHint(version: UInt64) {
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

  func noteStore(failure: (any Error)?) {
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
      publish { ($0.followers, $0.slow) = (term?.followers ?? [], term?.state.pace.slow ?? []) }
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
