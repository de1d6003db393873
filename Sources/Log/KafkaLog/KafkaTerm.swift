import Core
import EventLog
import KafkaClient
import LibP2P
import LogReplication
import Observability
import Runtime

/// A node's time as the leader of a log in Kafka, which ends with its process. It sends the records that the
/// log writes, and lets the log commit what Kafka has committed.
///
/// `@unchecked Sendable`: it is used on the replicator's loop only.
final class KafkaTerm: @unchecked Sendable {
  private struct Follower {
    let poll: Poll
    let replica: UUID
    let time: MonotonicInstant
  }

  private static let heartbeatInterval = Duration.seconds(1)
  /// The time that a barrier waits for further callers, if the last barrier had several. A round costs as
  /// much as a read.
  private static let busyBarrierInterval = Duration.milliseconds(5)
  private static let invitationSeconds: Int64 = 600

  let writer: KafkaWriter
  private(set) var installation: Installation
  private let log: EventLog
  private let replicator: KafkaReplicator
  /// The partitions that may have something to send, in round-robin order.
  private var pending: [PartitionID] = []
  private var isPending: Set<PartitionID> = []
  /// The callers of `passBarrier` that wait for the next request.
  private var barriers: [Waiter<Bool>] = []
  /// Partitions whose records Kafka has committed, and that may not have synced them yet.
  private var unsynced: [PartitionID: (partition: Partition, end: Int64)] = [:]
  private let changed: AsyncCondition
  private var isOver = false
  private let leadershipChanges = AsyncMutex()
  private var followers: [PeerID: Follower] = [:]
  private let began: MonotonicInstant
  private let formerLeader: PeerID
  /// The offsets up to which this leader has asked Kafka to delete records.
  private var deleted: [PartitionID: Int64] = [:]
  /// The topics that were missing from Kafka's last listing, and the topics that were missing from the last
  /// two listings.
  private var unlisted: Set<String> = []
  private var lost: Set<String> = []

  init(_ installation: Installation, _ writer: KafkaWriter, log: EventLog, of replicator: KafkaReplicator) {
    self.installation = installation
    self.writer = writer
    self.log = log
    self.replicator = replicator
    began = replicator.now
    formerLeader = replicator.formerLeader
    changed = AsyncCondition(replicator.loop)
    // A former leader may have stored a deletion of records, and not sent it.
    noteProgress(of: log.partitions.map(\.id))
    writer.readBack = { [unowned writer] end in
      let follower = try await replicator.sharedWriters.awaitCopy(to: end)
      // Kafka does not fence a plain record. A later heartbeat shows a takeover instead, because every
      // candidate begins with a heartbeat.
      if end > writer.end && follower.heartbeatEnd > writer.end { throw LogError.notLeader }
    }
  }

  private var now: MonotonicInstant { replicator.now }

  var failure: String? {
    if let topic = lost.min() {
      return "it has lost the topic \(topic); see docs/guides/kafka/as-log.md#recover-from-the-loss-of-kafka"
    }
    return KafkaWriter.slowness(since: writer.busySince, now: now)
  }

  /// Returns when the task is cancelled.
  func run() async {
    await withDiscardingTaskGroup { group in
      group.addTask { await self.sendRecords() }
      group.addTask { await self.repeating("updating the nodes", .milliseconds(100), self.updateNodes) }
      group.addTask { await self.repeating("deleting records in Kafka", .seconds(1), self.deleteRecords) }
      group.addTask { await self.repeating("taking partitions back", .seconds(1), self.takeBackPartitions) }
      group.addTask {
        await self.repeating("configuring Kafka's topics", .seconds(300), self.configureTopics)
      }
      group.addTask { await self.repeating("listing Kafka's topics", .seconds(5), self.findLostTopics) }
      group.addTask {
        await self.repeating("applying retention in Kafka", self.log.maintenanceInterval) {
          try await self.replicator.records.expire(in: self.log, self.writer.bounds)
        }
      }
      await watch()
    }
  }

  private func stepDown(_ reason: String) {
    end()
    replicator.stepDown(reason)
  }

  private func end() {
    isOver = true
    for waiter in exchange(&barriers, with: []) { waiter.resume(returning: false) }
  }

  /// Sends the records whose callers have not waited, and asks a node to take over. Nothing is sent afterwards.
  func handOver(to preferred: PeerID?) async throws {
    guard await passBarrier() else { return }
    end()
    let others = installation.leadership.inSync.map(\.node).filter(replicator.peers.connectedPeers.contains)
    // Commit even without a successor, since the next leader would otherwise have to wait for the abort of an
    // open transaction.
    try await writer.commit { transaction in
      transaction.successor = others.first { $0 == preferred } ?? others.first
      return true
    }
  }

  // MARK: Sending

  func noteProgress(of partitions: some Sequence<PartitionID>) {
    for id in partitions {
      // The records of a shared partition come from Kafka, so only a defect or a deletion concerns the sender.
      if writer.isShared(id), let partition = existing(id), partition.status.error == nil,
        partition.progress.deletedBefore <= writer.bounds[id]?.deletedBefore ?? 0
      {
        continue
      }
      if isPending.insert(id).inserted { pending.append(id) }
    }
    if !pending.isEmpty { changed.wake() }
  }

  /// Returns true once a request to Kafka that began after this call has succeeded. The request would have
  /// failed if another node had taken over before.
  func passBarrier() async -> Bool {
    let hasPassed = await suspend { (waiter: Waiter<Bool>) in
      if isOver { return waiter.resume(returning: false) }
      barriers.append(waiter)
      changed.wake()
    }
    // Wait until this node has synced the records that Kafka has committed, because followers may show them
    // already.
    for (partition, end) in unsynced.values where hasPassed && partition.progress.highWatermark < end {
      // The error is ignored only if the topic was deleted.
      do { try await partition.sync() } catch {
        if error != .unknownTopic(partition.id.topic) { return false }
      }
    }
    return hasPassed
  }

  private func sendRecords() async {
    var heartbeat = now
    var nextBarrier = now
    defer { end() }
    while !Task.isCancelled && !isOver {
      let due = barriers.isEmpty ? heartbeat : nextBarrier
      if pending.isEmpty && now < due {
        _ = await changed.wait(until: due)
        continue
      }
      let waiters = exchange(&barriers, with: [])
      if waiters.count > 1 { nextBarrier = now.advanced(by: Self.busyBarrierInterval) }
      do {
        if try await send(isForced: now >= heartbeat) {
          heartbeat = now.advanced(by: Self.heartbeatInterval)
        } else if !waiters.isEmpty {
          try await writer.probe()
        }
        for waiter in waiters { waiter.resume(returning: true) }
      } catch {
        for waiter in waiters { waiter.resume(returning: false) }
        let isFenced = (error as? KafkaClientError)?.isFenced == true || error as? LogError == .notLeader
        return stepDown(isFenced ? "another node has taken over" : "a transaction in Kafka failed: \(error)")
      }
    }
  }

  /// Commits the pending records in one transaction. Returns false if there was nothing to commit.
  private func send(isForced: Bool) async throws -> Bool {
    var sent: [Partition] = []
    var isNeeded: Bool = isForced
    try await writer.commit { transaction in
      replicator.drainInbox()
      isPending = []
      var unfinished: [PartitionID] = []
      // Compaction keeps only the last end of a partition, which a writer that was frozen may have sent late.
      for id in writer.bounds.keys where isForced && writer.isShared(id) {
        storeBounds(of: id, in: &transaction)
      }
      for id in exchange(&pending, with: []) {
        guard !transaction.isFull else {
          noteProgress(of: [id])
          continue
        }
        guard let partition = existing(id) else { continue }
        do {
          if let defect = partition.status.error { throw defect }
          guard !writer.isShared(id) else {
            storeBounds(of: id, in: &transaction)
            continue
          }
          if try await !writer.collect(partition, into: &transaction) { unfinished.append(id) }
        } catch {
          if existing(id) === partition { throw error }
        }
        if transaction.bounds[id] != nil { sent.append(partition) }
      }
      // Partitions that had no turn come first next time.
      noteProgress(of: unfinished)
      isNeeded = isNeeded || !transaction.isEmpty
      return isNeeded
    }
    unsynced = unsynced.filter { $1.partition.progress.highWatermark < $1.end && existing($0) != nil }
    for partition in sent {
      guard let end = writer.bounds[partition.id]?.end else { continue }
      partition.commit(upTo: end)
      unsynced[partition.id] = (partition, end)
    }
    return isNeeded
  }

  /// Adds the bounds of a shared partition to a transaction, if its end or its deleted records have changed.
  private func storeBounds(of id: PartitionID, in transaction: inout KafkaWriter.Transaction) {
    guard var bounds = writer.bounds[id]?.extended(to: replicator.follower?.bounds[id]) else { return }
    bounds.deletedBefore = max(bounds.deletedBefore, existing(id)?.progress.deletedBefore ?? 0)
    if bounds != writer.bounds[id] { transaction.bounds[id] = bounds }
  }

  private func existing(_ id: PartitionID) -> Partition? {
    writer.bounds[id].flatMap { log.partition(id, ofTopic: $0.topicID) }
  }

  private func watch() async {
    let watchdog = WriteWatchdog(log)
    while await replicator.pause(.seconds(1)) {
      if let since = writer.busySince, now.since(since) >= KafkaLog.transactionTimeout {
        stepDown("the Kafka cluster does not commit")
      }
      if installation.leadership.inSync.count > 1, watchdog.check() != nil {
        stepDown("a write to \(log.path) does not return")
      }
      if writer.busySince == nil { writer.releaseReaders(of: log) }
    }
  }

  private func repeating(_ name: String, _ interval: Duration, _ work: () async throws -> Void) async {
    var backoff = Backoff(.seconds(1), upTo: .seconds(30))
    var pause = interval
    var lastCause = ""
    repeat {
      do {
        if !isOver { try await work() }
        backoff.reset()
        pause = interval
        lastCause = ""
      } catch {
        pause = backoff.next()
        if !isOver && !Task.isCancelled && exchange(&lastCause, with: "\(error)") != "\(error)" {
          replicator.logger.warning(
            "leader's work postponed", ["work": .string(name), "cause": .error(error)])
        }
      }
    } while await replicator.pause(pause)
  }

  // MARK: Nodes

  func note(_ poll: Poll, of node: PeerID) throws {
    followers[node] = Follower(poll: poll, replica: try UUID(field: poll.replica), time: now)
  }

  var lags: [ReplicationStatus.Follower] {
    followers.map { ReplicationStatus.Follower(node: $0, replica: $1.replica, lag: max(0, $1.poll.lag)) }
      .sorted {
        $0.replica < $1.replica
      }
  }

  private func changeLeadership(
    along further: [LeaderRecord] = [], _ change: (inout Leadership) throws -> Void
  ) async throws {
    try await changeInstallation(along: further) { try change(&$0.leadership) }
  }

  func changeInstallation(along further: [LeaderRecord] = [], _ change: (inout Installation) throws -> Void)
    async throws
  {
    await leadershipChanges.lock()
    defer { leadershipChanges.unlock() }
    var new = installation
    try change(&new)
    let roster = new.leadership.roster
    new.leadership.inSync.removeAll { roster[$0.node] == nil }
    new.leadership.ownership.balance(among: roster.nodes.map(\.id).filter(mayOwnPartitions))
    if new == installation && further.isEmpty { return }
    guard !isOver else { throw LogError.notLeader }
    new.leadership.version += 1
    try await writer.commit { transaction in
      transaction.changes = [.installation(new)] + further
      return true
    }
    installation = new
    replicator.observe(new.leadership)
  }

  private func mayOwnPartitions(_ node: PeerID) -> Bool {
    if node == replicator.id { return true }
    let timeout = replicator.timing.electionTimeout
    if let follower = followers[node] {
      return follower.poll.isCurrent && follower.poll.takesPartitions && now.since(follower.time) < timeout
    }
    // The other nodes keep their partitions until they have had the time to find the new leader.
    return node != formerLeader && now.since(began) < timeout
      && installation.leadership.ownership.groups.values.joined().contains(node)
  }

  /// Updates the in-sync set, the owners, the addresses and the invitations. On Kafka, the in-sync set only lists the
  /// nodes that could take over at once, and no commit waits for them.
  private func updateNodes() async throws {
    let connected = replicator.peers.connectedPeers
    let timeout = replicator.timing.blockage
    followers = followers.filter { connected.contains($0) && now.since($1.time) < timeout }
    let announced = replicator.takeAnnouncements()
    let wall = replicator.loop.time.wall
    try await changeLeadership(along: announced.keys.map { .announcement($0, nil) }) { leadership in
      leadership.inSync =
        [leadership.leader]
        + leadership.roster.nodes.compactMap { node in
          guard let follower = followers[node.id], follower.poll.isCurrent else { return nil }
          return Leadership.Member(replica: follower.replica, node: node.id)
        }
      for (node, address) in announced {
        if let index = leadership.roster.nodes.firstIndex(where: { $0.id == node }) {
          leadership.roster.nodes[index].address = address
        } else {
          let expires = Timestamp(nanoseconds: wall.nanoseconds + Self.invitationSeconds * 1_000_000_000)
          leadership.roster.invite(Roster.Invitation(key: node, expires: expires), now: wall)
        }
      }
    }
  }

  // MARK: Shared partitions

  /// Sends the records that the partition's own queue has taken, and then lets all nodes write the partition.
  func share(_ partition: Partition) async throws {
    let id = partition.id
    if writer.isShared(id) { return }
    try await log.setShared(true, partition)
    while partition.extent().end < partition.nextOffset {
      guard !isOver, existing(id) === partition, partition.status == .open else { throw LogError.notLeader }
      try await replicator.loop.sleep(for: .milliseconds(2))
    }
    try await writer.change([id]) { _, bounds in
      if existing(id) === partition { bounds?.isShared = true }
    }
    writer.forgetCursor(of: id)
  }

  /// Makes the leader the only writer of the partitions that have lost their guard.
  private func takeBackPartitions() async throws {
    for (id, bounds) in writer.bounds where bounds.isShared {
      guard let partition = existing(id), !partition.mayBeShared else { continue }
      try await replicator.sharedWriters.withoutWriter(of: partition) { [self] in
        try await writer.change([id]) { _, bounds in
          guard existing(id) === partition else { return }
          bounds = bounds?.extended(to: replicator.follower?.bounds[id])
          bounds?.isShared = false
        }
        do {
          try await replicator.withFollowerPaused { try await $0.releaseUnshared() }
          try await log.setShared(false, partition)
        } catch  where existing(id) === partition {
          stepDown("\(id) cannot take appends: \(error)")
        }
      }
    }
  }

  // MARK: Topics

  func prepare(_ topic: TopicName, id: UUID, _ settings: TopicSettings) async throws {
    if log.topic(id: id) == nil { _ = replicator.preparedTopics.withLock { $0.insert(id) } }
    do { try await writer.prepare(topic, id: id, settings) } catch {
      _ = replicator.preparedTopics.withLock { $0.remove(id) }
      throw error
    }
  }

  /// Reverts topic settings that would make Kafka delete records, and completes the changes that a former
  /// leader has begun.
  private func configureTopics() async throws {
    try await writer.kafka.createLeaderTopic()
    for topic in log.topicsWithList {
      // The settings may have changed during the requests for earlier topics.
      let settings = log.topic(id: topic.id)?.settings ?? topic.settings
      try await writer.kafka.configure(topic.name, settings)
    }
  }

  /// Detects topics that were deleted in Kafka, which otherwise only the next append would show. A topic has
  /// to be missing twice, because a broker may not know a new topic yet.
  private func findLostTopics() async throws {
    let names = Set(writer.bounds.keys.filter { existing($0) != nil }.map { writer.kafka.name(of: $0.topic) })
    let missing = names.subtracting(try await writer.kafka.administrator.topics().keys)
    lost = missing.intersection(unlisted)
    unlisted = missing
  }

  /// Lets Kafka follow the log's retention, and empties the topics that the log has deleted.
  private func deleteRecords() async throws {
    let prepared = replicator.preparedTopics.withLock { $0 }
    var failure: (any Error)?
    for (id, bounds) in writer.bounds where !prepared.contains(bounds.topicID) {
      do {
        if let partition = existing(id) {
          try await deleteRecords(of: partition)
        } else if log.topic(id: bounds.topicID) == nil {
          try await empty(id, of: bounds.topicID)
        }
      } catch {
        failure = ReplicationError("\(writer.kafka.name(of: id.topic)): \(error)")
      }
    }
    if let failure { throw failure }
  }

  /// Deletes a partition's expired records in Kafka. Kafka cannot fence a deletion, so the new bounds are
  /// committed first, after which the deletion is correct under any leader.
  private func deleteRecords(of partition: Partition) async throws {
    let id = partition.id
    guard let bounds = writer.bounds[id] else { return }
    let first = min(partition.extent().first.value, bounds.end)
    if first > bounds.first {
      let offset =
        first == bounds.end
        ? bounds.kafkaEnd : try await replicator.records.search(id, bounds) { $0.offset < first }.kafka
      try await writer.change([id]) { _, current in
        guard current?.topicID == bounds.topicID else { return }
        current?.first = first
        current?.kafkaFirst = offset
      }
    }
    guard let before = writer.bounds[id]?.kafkaFirst, before > deleted[id] ?? 0 else { return }
    try await writer.kafka.deleteRecords(in: id, before: before)
    deleted[id] = before
  }

  /// Deletes the records of a deleted topic's partition. The topic itself stays in Kafka, since the late
  /// request of a former leader could delete a new topic of the same name.
  private func empty(_ id: PartitionID, of topicID: UUID) async throws {
    if try await writer.kafka.hasTopic(of: id.topic) {
      try await writer.kafka.fenceWriters(of: [id], in: writer.bounds)
      let extent = try await writer.kafka.extent(of: id)
      guard await passBarrier(), writer.bounds[id]?.topicID == topicID else { return }
      if extent.first < extent.end { try await writer.kafka.deleteRecords(in: id, before: extent.end) }
    }
    try await writer.commit { transaction in
      guard writer.bounds[id]?.topicID == topicID else { return false }
      transaction.bounds[id] = .some(nil)
      transaction.changes = [.end(id, nil)]
      return true
    }
    deleted[id] = nil
  }
}

extension KafkaLog {
  fileprivate func deleteRecords(in partition: PartitionID, before offset: Int64) async throws {
    try await administrator.deleteRecords(
      before: KafkaPosition(topic: name(of: partition.topic), partition: partition.index, offset: offset))
  }
}
