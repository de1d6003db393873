import Core
import EventLog
import LibP2P
import Observability
import Protobuf
import Runtime

/// The leader's end of the stream to one follower.
///
/// `@unchecked Sendable`: it is used on the replicator's loop only.
final class LeaderStream: @unchecked Sendable {
  /// The time after which the stream of a follower that acknowledges nothing is ended, so that the follower
  /// no longer holds back retention.
  private static let idleMaximum = Duration.seconds(300)
  /// The period in which the buffers and files of cursors are freed.
  private static let releaseInterval = Duration.seconds(5)
  /// The maximum number of a topic's partitions that begin a new segment in one message. Each needs syncs of
  /// its own.
  private static let rollsOfTopicMaximum = 16
  /// The time for which new high watermarks wait for the records of the next round, so that a round takes one message.
  private static let commitDelay = Duration.milliseconds(3)

  let node: PeerID
  private let replica: UUID
  private let connection: PeerStream
  private let term: LeaderTerm
  private var cursors: [PartitionKey: FollowerCursor] = [:]
  /// The partitions that begin with a reset.
  private var resets: Set<PartitionKey> = []
  /// The partitions that may have something to send, in round-robin order.
  private var pending: [PartitionKey] = []
  private var isPending: Set<PartitionKey> = []
  /// The time by which the partitions in `pending` are to be sent.
  private var pendingDue = MonotonicInstant.never
  /// The partitions whose next records are damaged. They are tried again at a heartbeat.
  private var unreadable: Set<PartitionKey> = []
  private var nextRetry = MonotonicInstant(nanoseconds: 0)
  /// The follower's ends of the partitions that the leader leaves out.
  var leftOutEnds: [PartitionKey: Int64] = [:]
  private let changed: AsyncCondition
  /// For each message that has no response yet, the ends that the follower has after it. The first entry is
  /// for the `Start` message.
  private var unacknowledged: [[PartitionKey: Int64]] = [[:]]
  private var lastAcknowledgement: MonotonicInstant
  private var sentBarrier: UInt64 = 0
  /// The follower's reads, each with the barrier that the leader has to pass for it.
  private var reads: [(number: UInt64, barrier: UInt64)] = []
  private var lastRead: UInt64 = 0
  private var isUrgent = true
  private var asksToCampaign = false
  private let closing = AsyncStream.makeStream(of: Never.self)

  init(
    _ connection: PeerStream, to member: Leadership.Member,
    starts: [PartitionKey: (start: StreamStart, purgedEnd: Int64)],
    in term: LeaderTerm
  ) {
    self.connection = connection
    self.term = term
    node = member.node
    replica = member.replica
    changed = AsyncCondition(connection.loop)
    lastAcknowledgement = term.now
    for (key, partition) in term.partitions {
      if let (start, purgedEnd) = starts[key] { begin(key, of: partition, start, purgedEnd: purgedEnd) }
      noteProgress(of: key)
    }
    term.streams[replica] = self
  }

  private func begin(_ key: PartitionKey, of partition: Partition, _ start: StreamStart, purgedEnd: Int64) {
    switch start {
    case .at(let offset): cursors[key] = FollowerCursor(partition, at: offset, purgedEnd: purgedEnd)
    case .reset: resets.insert(key)
    }
  }

  func run(after start: StartMessage) async {
    do {
      try await withThrowingTaskGroup(of: Void.self) { group in
        group.addTask {
          try await self.connection.send(start)
          try await self.sendAppends()
        }
        group.addTask { try await self.receiveAcknowledgements() }
        group.addTask { for await _ in self.closing.stream {} }
        defer { group.cancelAll() }
        try await group.next()
      }
    } catch {
      if !term.replicator.isStopping {
        term.replicator.logger.info(
          "follower's stream ended",
          ["node": .string(term.state.roster.name(of: node)), "cause": .error(error)])
      }
    }
    term.streams[replica] = nil
    term.state.disconnected(replica, now: term.now)
    term.update()
  }

  func close() { closing.continuation.finish() }

  func wake() { changed.wake() }

  func noteProgress(of key: PartitionKey) {
    if isPending.insert(key).inserted { pending.append(key) }
    let due = term.now.advanced(by: cursors[key]?.isAtEnd == true ? Self.commitDelay : .zero)
    guard due < pendingDue else { return }
    pendingDue = due
    wake()
  }

  func forget(_ key: PartitionKey) {
    if term.leftOut[key] != nil { leftOutEnds[key] = cursors[key]?.position }
    cursors[key] = nil
    resets.remove(key)
    unreadable.remove(key)
  }

  func noteActivation() {
    isUrgent = true
    wake()
  }

  func requestCampaign() {
    asksToCampaign = true
    isUrgent = true
    wake()
  }

  // MARK: Sending

  private func sendAppends() async throws {
    var heartbeat = term.now
    var release = term.now
    while true {
      try Task.checkCancellation()
      guard term.now.since(lastAcknowledgement) < Self.idleMaximum else {
        throw ReplicationError("it acknowledges nothing")
      }
      let hasWindow = unacknowledged.count < ReplicationProtocol.unacknowledgedMaximum
      guard hasWindow && (hasWork || term.now >= heartbeat) else {
        _ = await changed.wait(
          until: hasWindow ? min(heartbeat, pendingDue) : term.now.advanced(by: .seconds(1)))
        continue
      }
      let sentBefore = sentBarrier
      let wasDue = isUrgent || term.now >= heartbeat
      let (append, ends, isComplete) = try await nextAppend()
      if append.updates.isEmpty && append.read == 0 && append.barrier == sentBefore && !wasDue
        && !append.campaign
      {
        await connection.loop.yield()
        continue
      }
      heartbeat = connection.loop.time.tick(in: term.replicator.timing.heartbeat)
      unacknowledged.append(ends)
      term.state.sent(to: replica, isComplete: isComplete && mayJoin, now: term.now)
      try await connection.send(append)
      if !isComplete { try await limitRate(after: append) }
      if term.now < release { continue }
      release = term.now.advanced(by: Self.releaseInterval)
      for cursor in cursors.values { cursor.releaseReader() }
    }
  }

  /// Throttles a follower that is catching up, to leave the network and the disk to clients. There is no
  /// limit while commits wait for this follower or for a replacement.
  private func limitRate(after append: AppendMessage) async throws {
    guard let rate = term.replicator.configuration.catchUpRate, term.log.acceptsAppends,
      !term.state.counted.contains(replica), term.state.counted.allSatisfy(isLeaderOrFollows)
    else { return }
    let bytes = append.updates.reduce(0) { $0 + $1.batches.count }
    try await connection.loop.sleep(for: .seconds(Double(bytes) / Double(rate)))
  }

  private func isLeaderOrFollows(_ replica: UUID) -> Bool {
    replica == term.state.leadership.leader.replica || term.streams[replica] != nil
  }

  /// True if the follower may join the in-sync set. A member without the records of a left-out partition
  /// could later lead, and reuse their offsets for other records.
  private var mayJoin: Bool {
    term.leftOut.allSatisfy { key, partition in
      leftOutEnds[key] ?? 0
        >= (term.firstMembers.contains(replica) ? partition.progress.highWatermark : partition.progress.end)
    }
  }

  private var hasWork: Bool {
    isUrgent || term.now >= pendingDue || sentBarrier < term.state.barrier
      || reads.first?.barrier ?? .max <= term.passedBarrier
  }

  /// Returns the next message, the ends that it changes, and true if the follower will then have all records
  /// that the leader had when this was called. Records whose commit waits for this follower may be left out.
  private func nextAppend() async throws -> (AppendMessage, ends: [PartitionKey: Int64], isComplete: Bool) {
    term.replicator.drainInbox()
    // The barrier and the role are noted first, so that the offsets that follow are at least as new.
    var append = AppendMessage()
    append.barrier = term.state.barrier
    sentBarrier = term.state.barrier
    append.campaign = asksToCampaign
    asksToCampaign = false
    isUrgent = false
    let isActive = term.log.acceptsAppends
    let passedBarrier = term.passedBarrier
    if term.now >= nextRetry {
      nextRetry = term.now.advanced(by: term.replicator.timing.retry)
      for key in exchange(&unreadable, with: []) { noteProgress(of: key) }
    }
    let keys = exchange(&pending, with: []).filter { $0 != .topicList }
    isPending = []
    pendingDue = .never
    let listEnd = term.log.topicList.progress.highWatermark
    var bytes = 0
    var ends = [PartitionKey: Int64]()
    var isComplete = true
    var served = [PartitionKey]()
    var rolls = [UUID: Int]()
    let isCounted = term.state.counted.contains(replica)
    for key in [.topicList] + keys {
      guard let partition = term.partitions[key] else { continue }
      let progress = partition.progress
      let position = cursors[key]?.position ?? -1
      // Commits wait for all syncs of a message, so a topic with many new segments leaves uncommitted records
      // to the next message.
      let isDeferred =
        isCounted && position >= progress.highWatermark
        && rolls[key.topic, default: 0] >= Self.rollsOfTopicMaximum
      let end = progress.end
      let hasTurn = bytes < ReplicationProtocol.appendBytes && !isDeferred
      // The follower must know a topic before it gets its records.
      let isListed = key == .topicList || cursors[.topicList]?.position ?? 0 >= listEnd
      if !isListed && unreadable.contains(.topicList) { unreadable.insert(key) }
      if isListed, !unreadable.contains(key),
        let part = try await nextPart(key, of: partition, withBatches: hasTurn)
      {
        bytes += part.update.batches.count
        if part.update.segmentBase ?? 0 > 0 { rolls[key.topic, default: 0] += 1 }
        ends[key] = try part.end()
        append.updates.append(part.message)
      }
      if !unreadable.contains(key), !isListed || cursors[key]?.position ?? -1 < end {
        if !isDeferred { isComplete = false }
        // Partitions that had no turn come first next time.
        if hasTurn { served.append(key) } else { noteProgress(of: key) }
      }
    }
    for key in served { noteProgress(of: key) }
    isComplete = isComplete && unreadable.isEmpty
    append.isCurrent = isComplete && isActive
    append.isPartial = !term.leftOut.isEmpty
    while isComplete, let read = reads.first, read.barrier <= passedBarrier {
      append.read = reads.removeFirst().number
    }
    return (append, ends, isComplete)
  }

  private func nextPart(_ key: PartitionKey, of partition: Partition, withBatches: Bool) async throws
    -> AppendPart?
  {
    var part = AppendPart(key)
    do throws(LogError) {
      if cursors[key] == nil && !resets.contains(key) {
        begin(
          key, of: partition, StreamStart(follower: FollowerPartition(), leader: partition.progress),
          purgedEnd: 0)
      }
      if resets.contains(key) {
        guard withBatches else { return nil }
        let reset = try await partition.resetForFollower()
        resets.remove(key)
        part.reset = reset
        cursors[key] = FollowerCursor(partition, at: reset.start, purgedEnd: reset.purgedEnd)
      }
      guard let update = try await cursors[key]?.next(withBatches: withBatches) else {
        return part.reset == nil ? nil : part
      }
      part.update = update
      return part
    } catch {
      // The topic was deleted meanwhile.
      if term.partitions[key] == nil || term.log.partition(key) == nil { return nil }
      guard error.isDamage else { throw error }
      // The partition heals in the background.
      unreadable.insert(key)
      return part.reset == nil ? nil : part
    }
  }

  // MARK: Receiving

  private func receiveAcknowledgements() async throws {
    while let message = try await connection.receive(
      AcknowledgeMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum)
    {
      if message.read > lastRead {
        lastRead = message.read
        // A later barrier serves the earlier reads too, so replacing the last entry keeps the list short.
        if reads.count > 1 { reads.removeLast() }
        reads.append((lastRead, term.requestBarrier()))
      }
      if message.isKeepalive {
        term.state.heard(from: replica, now: term.now)
      } else {
        // An acknowledged end that differs from the end that was sent would commit records that the follower
        // lacks, or a part of a batch.
        let ends = try [PartitionKey: Int64](message.ends)
        guard let sent = unacknowledged.first, sent.allSatisfy({ ends[$0] ?? $1 == $1 }) else {
          throw ReplicationError.malformed("acknowledgement")
        }
        unacknowledged.removeFirst()
        lastAcknowledgement = term.now
        term.state.acknowledged(
          by: replica, sent.filter { ends[$0.key] != nil }, barrier: message.barrier, now: term.now)
      }
      wake()
      term.update()
    }
  }
}
