public import Core
import Crypto
public import EventLog
import KafkaClient
public import LibP2P
public import LogReplication
public import Observability
import Protobuf
public import Runtime

/// The replicator of nodes whose log is in a Kafka cluster. A record is committed when Kafka has committed it, and the leader is the
/// node whose producer Kafka accepts. Every node keeps a cache of the log, which it can lose at any time.
///
/// `@unchecked Sendable`: its variables are used on its loop only. Other threads use `inbox` and `published`.
public final class KafkaReplicator: PartitionAssigner, @unchecked Sendable {
  private struct Ability {
    var takesPartitions: @Sendable () -> Bool = { false }
  }

  private struct Inbox {
    var partitions: Set<PartitionID> = []
    var isPosted = false
    var isClosed = false
  }

  /// Callers of `passBarrier` on a follower, who wait until it has copied `varve.leader` up to an offset.
  private struct Round {
    let end: Int64
    let since: MonotonicInstant
    let waiters: [Waiter<Bool>]
  }

  private static let tick = Duration.milliseconds(25)
  /// The time for a leader's last transaction.
  private static let handoverMaximum = Duration.seconds(3)

  public let id: PeerID
  public let loop: EventLoop
  public var peers: PeerHost {
    guard let host else { preconditionFailure("the host is created with the replicator") }
    return host
  }

  public var status: ReplicationStatus { published.current }
  public var statuses: AsyncStream<ReplicationStatus> { published.changes }
  /// The last time at which the log was known to have all records that Kafka has. The node stores it for its
  /// next start.
  public var currentAt: Timestamp? { lastCurrent.withLock { $0 } }

  let logger: Logger
  let timing: ReplicationTiming
  let records: KafkaRecords
  let kafka: KafkaLog
  let log: EventLog
  /// The ids of topics that have bounds, and that the topic list is about to get. Any other topic that has only bounds was deleted.
  let preparedTopics = LockedValue<Set<UUID>>([])
  private let configuration: ReplicatorConfiguration
  private let advertised: HostPort
  private let group: EventLoopGroup
  private let restart: @Sendable (String) -> Void
  private let inbox = LockedValue(Inbox())
  private let published: PublishedStatus
  private let lastCurrent: LockedValue<Timestamp?>
  private let mayTrack: @Sendable (TopicName) -> Bool
  private let ability = LockedValue(Ability())
  private var host: PeerHost?
  private var authorized = AuthorizedPeers()
  private var tasks: [Task<Void, Never>] = []
  private var isStopping = false
  private var hasRestarted = false

  private(set) var known: Leadership
  /// The leader before this node's last candidacy.
  private(set) lazy var formerLeader = id
  private var election: KafkaElection
  private var term: KafkaTerm?
  private(set) var follower: KafkaFollower?
  private(set) lazy var sharedWriters = SharedWriters(kafka, log: log, of: self)
  /// Held while the follower changes the log.
  private let copying = AsyncMutex()
  /// Woken when the log or `varve.leader` has grown.
  private lazy var progressed = AsyncCondition(loop)
  /// True once this node has committed its election.
  private var hasWon = false
  private var (followingFailure, electionFailure, storeFailure): (String?, String?, String?)

  private var lastResponse: (leader: PeerID, time: MonotonicInstant)?
  /// An offset of `varve.leader` that the leader has reported and that the follower has yet to reach.
  private var awaited: (end: Int64, since: MonotonicInstant)?
  /// The offset at which the log will have everything that was committed before this process began.
  private var catchUpEnd: Int64?
  private var hasCaughtUp = false
  private var barriers: [Waiter<Bool>] = []
  private var rounds: [Round] = []
  private let barrierRequested: AsyncCondition
  /// The running request for a barrier. It is kept so that it can be cancelled, because a frozen leader never
  /// responds.
  private var barrierPoll: Task<Void, Never>?

  var now: MonotonicInstant { loop.time.monotonic }

  /// - Parameters:
  ///   - advertised: the address at which other nodes reach this node now.
  ///   - currentAt: the value of `currentAt` from the node's last run.
  ///   - mayTrack: true for the topics whose records the node copies only while it reads them.
  ///   - restart: see `PeerReplicator`.
  public init(
    _ configuration: ReplicatorConfiguration, advertised: HostPort, log: EventLog, in kafka: KafkaLog,
    currentAt: Timestamp?, mayTrack: @escaping @Sendable (TopicName) -> Bool = { _ in false },
    logger: Logger = .disabled, registry: MetricRegistry = MetricRegistry(),
    restart: @escaping @Sendable (String) -> Void
  ) throws {
    self.configuration = configuration
    self.advertised = advertised
    self.log = log
    self.kafka = kafka
    self.logger = logger
    self.restart = restart
    self.mayTrack = mayTrack
    timing = configuration.timing
    known = configuration.leadership
    id = PeerID(configuration.key.publicKey)
    records = log.remote as? KafkaRecords ?? KafkaRecords(kafka.configuration)
    records.areBoundsCurrent.withLock { $0 = true }
    var loops = EventLoopGroup.Configuration(loops: 1)
    loops.name = "replication"
    loops.poolThreads = 2
    loops.time = configuration.time
    group = try EventLoopGroup(loops)
    loop = group.next()
    barrierRequested = AsyncCondition(loop)
    lastCurrent = LockedValue(currentAt)
    election = KafkaElection(own: id, timeout: configuration.timing.electionTimeout, now: loop.time.monotonic)
    published = PublishedStatus(ReplicationStatus(role: .follower, leadership: configuration.leadership))
    var handlers = configuration.handlers
    handlers[Poll.protocolName] = { [weak self] in try await self?.respond(to: $0) }
    let options = configuration.timing.peerOptions
    host = try PeerHost(key: configuration.key, on: group, options: options, handlers: handlers) {
      [weak self] in
      guard let self, !isStopping else { return }
      logger.report($0, among: known.roster)
      publish()
    }
    published.registerMetrics(in: registry)
    registry.gauge(
      "varve_cluster_kafka_up", help: "1 if the Kafka cluster with the log responds, and commits."
    ) { [weak self] in
      self.map { $0.status.storeFailure == nil ? 1 : 0 }
    }
  }

  // MARK: Start and stop

  @discardableResult
  public func start() async throws -> SocketAddress {
    try await loop.run { [self] in
      let address = try peers.start(listeningAt: configuration.address)
      log.setDelegate(self)
      authorized.update(peers, to: known.roster, now: loop.time.wall)
      tasks = [
        loop.spawn { await self.follow() }, loop.spawn { await self.campaignAndLead() },
        loop.spawn { await self.pollLeader() }, loop.spawn { await self.requestBarriers() },
        loop.spawn { await self.confirmSettings(of: self.log, logger: self.logger) },
        loop.spawn { await self.checkKafka() }, loop.spawn { await self.keepHealing(self.log) },
        loop.spawn { await self.keepCache() },
      ]
      return address
    }
  }

  public func stop(successor: PeerID? = nil) async {
    await loop.runUncancelled { [self] in
      isStopping = true
      // librdkafka cannot be interrupted while it commits, so a watchdog ends the process. That is safe,
      // because everything that the node has acknowledged is in Kafka.
      let watchdog = loop.spawn { [self] in
        guard await pause(Self.handoverMaximum), term?.writer.busySince != nil || sharedWriters.isBusy else {
          return
        }
        logger.warning("stopping without the Kafka cluster")
        restart("the Kafka cluster does not commit")
      }
      await sharedWriters.close()
      do { try await term?.handOver(to: successor) } catch {
        logger.warning("handing over failed", ["cause": .error(error)])
      }
      inbox.withLock { $0.isClosed = true }
      for task in tasks { task.cancel() }
      // One of the tasks may be waiting for a barrier, which no cancellation ends.
      failBarriers()
      for task in tasks { await task.value }
      watchdog.cancel()
      await peers.stop()
      await term?.writer.close()
    }
    log.setDelegate(nil)
    published.finish()
    await group.shutdown()
  }

  func stepDown(_ reason: String) {
    if exchange(&hasRestarted, with: true) || isStopping { return }
    logger.warning(hasWon ? "stepping down as leader" : "restarting", ["cause": .string(reason)])
    restart(reason)
  }

  // MARK: Status

  /// Records a `Leadership` that is committed in Kafka.
  func observe(_ value: Leadership) {
    let before = exchange(&known, with: value)
    if value.epoch != before.epoch {
      logger.info(
        "leader elected",
        ["node": .string(value.roster.name(of: value.leader.node)), "epoch": .int(Int(value.epoch))])
      lastResponse = nil
      electionFailure = nil
      barrierPoll?.cancel()
    }
    publish()
  }

  private func publish() {
    authorized.update(peers, to: known.roster, now: loop.time.wall)
    var new = status
    if known.epoch != new.leadership.epoch { new.elections += 1 }
    new.leadership = known
    new.hasCaughtUp = hasCaughtUp
    new.connected = peers.connectedPeers.filter { known.roster[$0] != nil }
    if hasWon { new.role = term == nil ? .elected : .leader }
    new.activeLeader = term != nil ? id : isCurrent ? respondingLeader : nil
    new.followers = term?.lags ?? []
    new.storeFailure = storeFailure ?? term?.failure ?? sharedWriters.failure
    new.obstacle = new.activeLeader == nil ? obstacle : nil
    published.replace(with: new)
  }

  private var respondingLeader: PeerID? {
    guard let (leader, time) = lastResponse, leader == known.leader.node else { return nil }
    return now.since(time) < timing.electionTimeout ? leader : nil
  }

  private var isCurrent: Bool {
    hasCaughtUp && followingFailure == nil && awaited.map { now.since($0.since) < timing.blockage } != false
  }

  var obstacle: String {
    if known.roster[id] == nil { return "this node was removed from the cluster" }
    if let storeFailure { return "the Kafka cluster is unavailable: \(storeFailure)" }
    if let reason = followingFailure ?? follower?.obstacle { return reason }
    if follower?.hasReadLeaderTopic != true || follower?.lag != 0 {
      return "\(OrdinaryObstacle.copying) the Kafka cluster"
    }
    if let electionFailure { return electionFailure }
    let leader = known.leader.node
    guard leader != id, !peers.connectedPeers.contains(leader), let address = known.roster[leader]?.address
    else {
      return OrdinaryObstacle.election
    }
    return "it has no connection to \(known.roster.name(of: leader)) at \(address), which has led last"
  }

  /// Checks regularly that Kafka responds, and announces this node's new address to the leader. The client
  /// library retries silently, so nothing else reports the reason for an outage.
  private func checkKafka() async {
    repeat {
      var failure: String?
      do {
        _ = try await kafka.administrator.end(topic: kafka.leaderTopic, partition: 0)
        if follower?.installation?.cluster == configuration.cluster,
          follower?.announcements[id] != advertised,
          known.roster[id].map({ $0.address != advertised }) == true
        {
          try await kafka.announce(id, at: advertised)
        }
      } catch {
        if Task.isCancelled { return }
        let isUnknown = (error as? KafkaClientError)?.isUnknownTopic == true
        failure = isUnknown ? "it has no topic \(kafka.leaderTopic); check event_log.kafka" : "\(error)"
      }
      if (failure == nil) != (storeFailure == nil) {
        if let failure {
          logger.warning("Kafka cluster unavailable", ["cause": .string(failure)])
        } else {
          logger.info("Kafka cluster available")
        }
      }
      storeFailure = failure
      await sharedWriters.closeOutdated()
    } while await pause(timing.poll)
  }

  // MARK: Following

  private func follow() async {
    repeat {
      do {
        let target = KafkaFollower.Target(log, currentAt: currentAt, mayTrack: mayTrack)
        let started = try KafkaFollower(kafka, into: target, time: loop.time, logger: logger)
        if hasWon { started.beginLeading() }
        follower = started
        catchUpEnd = nil
        try await withCleanup({ try await advance(started) }, cleanup: { await started.close() })
      } catch let error as KafkaFollower.NeedsReopening {
        return stepDown(error.description)
      } catch {
        if !Task.isCancelled && exchange(&followingFailure, with: "\(error)") != "\(error)" {
          logger.warning("copying from the Kafka cluster failed", ["cause": .error(error)])
        }
      }
      follower = nil
    } while await pause(timing.poll)
  }

  private func advance(_ follower: KafkaFollower) async throws {
    while !Task.isCancelled {
      let heartbeats = follower.heartbeats
      let copiedEnd = follower.copiedEnd
      await copying.lock()
      do {
        defer { copying.unlock() }
        try await follower.advance()
      }
      if follower.heartbeats > heartbeats { election.noteHeartbeat(successor: follower.successor, now: now) }
      if follower.hasReadLeaderTopic, let found = follower.installation,
        found.cluster == configuration.cluster,
        found.leadership.generation == known.generation, found.leadership.version > known.version
      {
        if let term, found.leadership.epoch > term.installation.leadership.epoch {
          stepDown("another node has taken over")
        }
        observe(found.leadership)
      }
      guard follower.copiedEnd > copiedEnd else { continue }
      followingFailure = nil
      let time = hasWon ? loop.time.wall : follower.currentAt
      lastCurrent.withLock { $0 = time }
      progressed.wake()
      sharedWriters.noteCopied()
      noteCopied()
    }
  }

  /// Runs `body` between two steps of the follower.
  func withFollowerPaused(_ body: (KafkaFollower) async throws -> Void) async throws {
    await copying.lock()
    defer { copying.unlock() }
    guard let follower, follower.hasReadLeaderTopic else { throw ReplicationError(obstacle) }
    try await body(follower)
  }

  /// Trims the cache after the log has grown. The writes during the pause share a round. The leader's next
  /// heartbeat repeats a round that has failed or has missed a write.
  private func keepCache() async {
    var lastCause: String?
    while await progressed.wait(until: .never) == .woken, await pause(.milliseconds(100)) {
      guard let follower, follower.hasReadLeaderTopic, term?.failure == nil else { continue }
      records.bounds.withLock { $0 = follower.bounds }
      do {
        try await follower.trimCache(of: log)
        lastCause = nil
      } catch {
        if !Task.isCancelled && exchange(&lastCause, with: "\(error)") != lastCause {
          logger.warning("trimming the cache failed", ["cause": .error(error)])
        }
      }
    }
  }

  private func noteCopied() {
    let copiedEnd = follower?.copiedEnd ?? -1
    if awaited?.end ?? .max <= copiedEnd { awaited = nil }
    if !hasCaughtUp && catchUpEnd ?? .max <= copiedEnd {
      hasCaughtUp = true
      publish()
    }
    while let round = rounds.first, round.end <= copiedEnd || now.since(round.since) >= timing.blockage {
      for waiter in rounds.removeFirst().waiters { waiter.resume(returning: round.end <= copiedEnd) }
    }
  }

  /// The announcements that have arrived since the last call.
  func takeAnnouncements() -> [PeerID: HostPort] { follower?.takeAnnouncements() ?? [:] }

  // MARK: Polls

  /// Returns the leader's offset in `varve.leader`; nil if that node does not lead, or does not respond in
  /// time.
  private func poll(isBarrier: Bool) async -> Int64? {
    let leader = known.leader.node
    guard leader != id, !hasWon else { return nil }
    var request = Poll()
    request.isBarrier = isBarrier
    request.isCurrent = isCurrent
    request.takesPartitions = !isStopping && ability.withLock { $0 }.takesPartitions()
    request.lag = follower?.lag ?? 0
    request.replica = (log.replica?.replica ?? .zero).field
    let timeout = isBarrier ? timing.blockage : timing.electionTimeout
    return await peers.send(request, to: leader, within: timeout)?.end
  }

  private func pollLeader() async {
    repeat {
      let leader = known.leader.node
      guard let end = await poll(isBarrier: false) else { continue }
      lastResponse = (leader, now)
      election.heardFromLeader(now: now)
      awaited = awaited ?? (end, now)
      if !hasCaughtUp && catchUpEnd == nil { barrierRequested.wake() }
      noteCopied()
      publish()
    } while await pause(isInSync ? min(timing.electionTimeout / 4, .milliseconds(500)) : .milliseconds(50))
  }

  /// True if the leader knows that this node follows it, or if polling more often would not help.
  private var isInSync: Bool {
    hasWon || respondingLeader != nil && (follower?.lag != 0 || known.inSync.contains { $0.node == id })
  }

  private func respond(to stream: PeerStream) async throws {
    let deadline = now.advanced(by: timing.blockage)
    guard known.roster[stream.peer] != nil,
      let poll = try await stream.receive(Poll.self, bytesMaximum: Poll.bytesMaximum, until: deadline)
    else { return }
    var response = PollResponse()
    if poll.isCandidacy {
      response.isAhead = follower?.isAheadOfKafka == true
      response.knownFormat = Leadership.newestFormat
    } else {
      guard let term, !isStopping else { return }
      try term.note(poll, of: stream.peer)
      if poll.isBarrier, await !term.passBarrier() { return }
      response.end = term.writer.changesEnd
    }
    try await stream.send(response, until: now.advanced(by: timing.blockage))
  }

  // MARK: The barrier

  private func requestBarriers() async {
    while !Task.isCancelled {
      if barriers.isEmpty, await barrierRequested.wait(until: .never) != .woken { return }
      let waiters = exchange(&barriers, with: [])
      let request = loop.spawn { [self] in
        guard let end = await poll(isBarrier: true), !isStopping else {
          for waiter in waiters { waiter.resume(returning: false) }
          return
        }
        catchUpEnd = catchUpEnd ?? end
        rounds.append(Round(end: end, since: now, waiters: waiters))
        noteCopied()
      }
      barrierPoll = request
      await withTaskCancellationHandler {
        await request.value
      } onCancel: {
        request.cancel()
      }
    }
  }

  private func failBarriers() {
    for waiter in exchange(&barriers, with: []) + exchange(&rounds, with: []).flatMap(\.waiters) {
      waiter.resume(returning: false)
    }
  }

  // MARK: Elections

  private var isElectionDue: Bool {
    !isStopping && follower?.hasLastHeartbeat == true
      && election.isDue(known, connected: peers.connectedPeers, now: now)
  }

  private func campaignAndLead() async {
    var lastPublished = now
    while await pause(Self.tick) {
      noteCopied()
      if now.since(lastPublished) >= timing.retry {
        lastPublished = now
        publish()
      }
      guard isElectionDue else { continue }
      do {
        guard let won = try await campaign() else { continue }
        return await lead(won.installation, won.writer)
      } catch {
        if Task.isCancelled { return }
        if exchange(&electionFailure, with: "this node cannot lead: \(error)") != electionFailure {
          logger.warning("taking over failed", ["cause": .error(error)])
        }
        election.noteFailure(now: now)
      }
    }
  }

  private func lead(_ installation: Installation, _ writer: KafkaWriter) async {
    hasWon = true
    await copying.lock()
    follower?.beginLeading()
    copying.unlock()
    let epoch = installation.leadership.epoch
    let term = KafkaTerm(installation, writer, log: log, of: self)
    do {
      // A faster node may have taken over, and this node may have copied its first records.
      guard try elected(installation, writer.bounds).leadership.epoch > known.epoch else {
        throw ReplicationError("a later leader was elected meanwhile")
      }
      try await log.updateReplica { $0.epoch = epoch }
      try await log.lead(epoch: epoch)
    } catch {
      await writer.close()
      return stepDown("\(error)")
    }
    self.term = term
    hasCaughtUp = true
    failBarriers()
    logger.info("leading", ["epoch": .int(Int(epoch))])
    observe(installation.leadership)
    async let _: Void = { while await pause(timing.retry) { publish() } }()
    await term.run()
  }

  public func changeRoster(_ change: @escaping @Sendable (inout Roster) throws -> Void) async throws {
    try await changeInstallation { try change(&$0.leadership.roster) }
  }

  package func changeInstallation(_ change: @escaping @Sendable (inout Installation) throws -> Void)
    async throws
  {
    try await loop.runUncancelled { [self] in
      guard let term else { throw LogError.notLeader }
      try await term.changeInstallation(change)
    }
  }

  public func spread(_ group: String, partitions count: Int) async throws {
    try await changeInstallation { [id] installation in
      guard installation.leadership.ownership.groups[group]?.count ?? 0 != count else { return }
      installation.leadership.ownership.groups[group] = count == 0 ? nil : Array(repeating: id, count: count)
    }
  }

  public func takePartitions(while isAble: @escaping @Sendable () -> Bool) {
    ability.withLock { $0.takesPartitions = isAble }
  }

  package func installation() async -> Installation? {
    await loop.runUncancelled { [self] in
      term?.installation ?? (follower?.hasReadLeaderTopic == true ? follower?.installation : nil)
    }
  }

  // MARK: The log's side

  func drainInbox() {
    progressed.wake()
    guard let term else { return inbox.withLock { $0.isPosted = false } }
    let taken = inbox.withLock { exchange(&$0, with: Inbox(isClosed: $0.isClosed)) }
    term.noteProgress(of: taken.partitions)
  }
}

extension KafkaReplicator: ReplicationDelegate {
  public func noteProgress(of partition: PartitionID) {
    let isFirst = inbox.withLock { inbox in
      inbox.partitions.insert(partition)
      return !inbox.isClosed && !exchange(&inbox.isPosted, with: true)
    }
    if isFirst { loop.post { _ in self.drainInbox() } }
  }

  public func noteTopicChange() {
    preparedTopics.withLock { $0 = $0.filter { log.topic(id: $0) == nil } }
  }

  public func append(_ records: [Record], to partition: Partition, at expected: LogOffset?)
    async throws(LogError) -> LogOffset
  {
    if inbox.withLock({ $0.isClosed }) { throw .notLeader }
    return try await loop.runUncancelled { [self] () throws(LogError) in
      try await sharedWriters.append(records, to: partition, at: expected)
    }
  }

  public func takeOver(_ partition: Partition, isForced: Bool) async throws(LogError) {
    if inbox.withLock({ $0.isClosed }) { throw .notLeader }
    try await loop.runUncancelled { [self] () throws(LogError) in
      try await sharedWriters.takeOver(partition, isForced: isForced)
    }
  }

  public func share(_ partition: Partition) async throws(LogError) {
    try await asLeader("has not shared \(partition.id)") { try await $0.share(partition) }
  }

  public func sources(of partition: Partition) -> [CopySource] {
    [{ [self] range in try await loop.run { [self] in try await kafka.copy(range, of: partition, in: log) } }]
  }

  public func restart(because reason: String) { loop.post { _ in self.stepDown(reason) } }

  public func passBarrier() async throws(LogError) {
    let hasPassed = await suspend { (waiter: Waiter<Bool>) in
      let isPosted = loop.post { [self] _ in
        if isStopping { return waiter.resume(returning: false) }
        guard let term else {
          barriers.append(waiter)
          return barrierRequested.wake()
        }
        loop.spawn { waiter.resume(returning: await term.passBarrier()) }
      }
      if !isPosted { waiter.resume(returning: false) }
    }
    if !hasPassed { throw .notLeader }
  }

  public func prepare(_ topic: TopicName, id: UUID, _ settings: TopicSettings) async throws(LogError) {
    try await asLeader("has not accepted the topic \(topic)") {
      try await $0.prepare(topic, id: id, settings)
    }
  }

  /// The work cannot be cancelled, because a client that gives up would otherwise cancel a transaction and end the term.
  private func asLeader(_ failure: String, _ work: @escaping @Sendable (KafkaTerm) async throws -> Void)
    async throws(LogError)
  {
    if inbox.withLock({ $0.isClosed }) { throw .notLeader }
    try await loop.runUncancelled { [self] () throws(LogError) in
      guard let term else { throw .notLeader }
      do { try await work(term) } catch {
        throw error as? LogError ?? .remote("the Kafka cluster \(failure): \(error)")
      }
    }
  }
}

// MARK: Campaign

extension KafkaReplicator {
  /// Fences the former leader, and commits this node's election. Returns nil if there is a leader after all.
  func campaign() async throws -> (installation: Installation, writer: KafkaWriter)? {
    guard let follower else { return nil }
    if let defect = log.defect() { throw defect }
    // Test a write first, because a winner whose disk is full or hangs would only delay the other nodes.
    try await log.updateReplica { _ in }
    let responses = await peers.announceCandidacy(to: status.connected)
    if let objection = KafkaElection.objection(in: responses, known) { throw ReplicationError(objection) }
    follower.isCandidate = true
    defer { follower.isCandidate = false }
    try await withFollowerPaused { try await $0.releaseUnshared() }
    // After an outage of its own network, this node may not have read yet that the leader is still working.
    let committedEnd = try await follower.committedEnd()
    let limit = now.advanced(by: timing.electionTimeout)
    while follower.copiedEnd < committedEnd && now < limit { try await loop.sleep(for: .milliseconds(2)) }
    guard follower.copiedEnd >= committedEnd, isElectionDue else { return nil }
    formerLeader = known.leader.node
    let writer = try await KafkaWriter(fencing: kafka, time: loop.time)
    do {
      let deadline = now.advanced(by: KafkaLog.transactionTimeout)
      try await writer.commit()
      let fencedEnd = writer.end
      var heartbeat = now
      while follower.copiedEnd < fencedEnd {
        guard self.follower === follower, now < deadline else { throw ReplicationError(obstacle) }
        if now.since(heartbeat) >= timing.electionTimeout / 2 {
          try await writer.commit()
          heartbeat = now
        }
        try await loop.sleep(for: .milliseconds(2))
      }
      // The former leader may have taken a partition back meanwhile.
      try await withFollowerPaused { try await $0.releaseUnshared() }
      writer.bounds = follower.bounds
      let installation = try elected(follower.installation, writer.bounds)
      try await writer.commit(installation)
      return (installation, writer)
    } catch {
      await writer.close()
      throw error
    }
  }

  /// Returns the `Installation` with which this node begins its epoch. Throws unless its log is exactly what
  /// Kafka has. The owners of shared partitions go on writing during an election.
  private func elected(_ found: Installation?, _ bounds: [PartitionID: PartitionBounds]) throws
    -> Installation
  {
    guard var installation = found, let replica = log.replica,
      let index = installation.leadership.roster.nodes.firstIndex(where: { $0.id == id })
    else { throw ReplicationError("it was removed from the cluster") }
    for topic in log.topicsWithList {
      for partition in topic.partitions where !partition.isWrittenByAllNodes {
        let own = partition.progress
        let kafka = bounds[partition.id]
        guard kafka?.topicID == topic.id, kafka?.end == own.end, own.highWatermark == own.end else {
          throw ReplicationError("its \(partition.id) does not end where that of the Kafka cluster does")
        }
      }
    }
    var value = installation.leadership
    value.epoch = value.epoch + 1
    value.version = value.version + 1
    value.leader = Leadership.Member(replica: replica.replica, node: id)
    value.inSync = [value.leader]
    value.format = Leadership.newestFormat
    value.roster.nodes[index].address = advertised
    installation.leadership = value
    return installation
  }
}
