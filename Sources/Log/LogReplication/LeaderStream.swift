import Core
import LibP2P
import Log
import Observability
import Protobuf
import Runtime

extension PeerReplicator {
  /// Answers a node that wants to follow, and sends it the log until the stream fails.
  func serveFollower(_ connection: PeerStream) async throws {
    try requireNode(connection.peer)
    let deadline = now.advanced(by: timing.blockage)
    guard
      let follow = try await connection.receive(
        FollowMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum, until: deadline)
    else { return }
    let member = Leadership.Member(replica: try UUID(field: follow.replica), node: connection.peer)
    // A follower has one stream at a time, so an older one is dead. Its end must be recorded before the new one begins.
    while let old = term?.streams.values.first(where: { $0.node == member.node }), now < deadline {
      old.close()
      try await loop.sleep(for: .milliseconds(5))
    }
    var start = StartMessage()
    if let term, let stream = try admit(member, follow, to: term, on: connection, response: &start) {
      return await stream.run(after: start)
    }
    if start.refusal.isEmpty { start.refusal = "it is not the leader" }
    try await connection.send(start, until: deadline)
  }

  private func admit(
    _ member: Leadership.Member, _ follow: FollowMessage, to term: LeaderTerm, on connection: PeerStream,
    response: inout StartMessage
  ) throws -> LeaderStream? {
    let leadership = term.state.leadership
    if try UUID(field: follow.cluster) != configuration.cluster {
      response.refusal = "this node's log belongs to another cluster"
    } else if try UUID(field: follow.generation) != leadership.generation {
      response.refusal = "the cluster was recovered without this node; run `varve cluster join` again"
    } else if leadership.roster[member.node]?.isWitness == true {
      response.refusal = "this node has joined as a witness, which keeps no log"
    } else if member.replica == leadership.leader.replica
      || term.streams[member.replica].map({ $0.node != member.node }) == true
      || leadership.inSync.contains(where: { $0.replica == member.replica && $0 != member })
    {
      (response.refusal, response.needsNewID) = ("this node's log is a copy of another node's", true)
    } else if term.streams[member.replica] != nil {
      response.refusal = "its former stream to this node has not ended yet"
    }
    guard response.refusal.isEmpty, term.isLeading, follow.epoch <= leadership.epoch else { return nil }
    drainInbox()
    let states = try follow.states()
    var (ends, truncations) = ([PartitionKey: Int64](), [PartitionKey: Int64]())
    var starts: [PartitionKey: (start: StreamStart, purgedEnd: Int64)] = [:]
    for (key, state) in states {
      let start = StreamStart(follower: state, leader: term.partitions[key]?.progress)
      (starts[key], ends[key]) = ((start, state.purgedEnd), 0)
      guard case .at(let offset) = start else { continue }
      if term.partitions[key] != nil { ends[key] = offset }
      if offset < state.end { truncations[key] = offset }
    }
    // A follower may know of a deletion that a new leader has yet to apply. Otherwise a missing partition is an empty one.
    if term.log.acceptsAppends { ends.merge(term.partitions.mapValues { _ in 0 }) { listed, _ in listed } }
    switch term.state.admit(member, start: ends, now: now) {
    case .accepted:
      (response.epoch, response.truncations) = (leadership.epoch, truncations.positions)
      return LeaderStream(connection, to: member, starts: starts, in: term)
    case .needsNewID:
      response.refusal =
        "this node lacks records that it had acknowledged, so it leaves the in-sync set and catches up"
      response.needsNewID = true
    case .later: response.refusal = "it waits for etcd"
    }
    return nil
  }
}

/// The leader's end of the stream to one follower.
///
/// `@unchecked Sendable`: it is used on the replicator's loop only.
final class LeaderStream: @unchecked Sendable {
  /// A follower that acknowledges nothing for this long no longer holds back retention.
  private static let idleMaximum = Duration.seconds(300)
  /// The period in which the buffers and files of cursors are freed.
  private static let releaseInterval = Duration.seconds(5)

  let node: PeerID
  private let replica: UUID
  private let connection: PeerStream
  private let term: LeaderTerm
  private var cursors: [PartitionKey: FollowerCursor] = [:]
  /// The partitions that begin with a reset.
  private var resets: Set<PartitionKey> = []
  /// The partitions that may have something to send, in turn.
  private var pending: [PartitionKey] = []
  private var isPending: Set<PartitionKey> = []
  private let changed: AsyncCondition
  /// For each message that has no response yet, the ends that the follower has after it. The first is `Start`.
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
    (self.connection, self.term, node, replica) = (connection, term, member.node, member.replica)
    (changed, lastAcknowledgement) = (AsyncCondition(connection.loop), term.now)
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
    wake()
  }

  func forget(_ key: PartitionKey) {
    cursors[key] = nil
    resets.remove(key)
  }

  func noteActivation() {
    isUrgent = true
    wake()
  }

  func requestCampaign() {
    (asksToCampaign, isUrgent) = (true, true)
    wake()
  }

  // MARK: Sending

  private func sendAppends() async throws {
    var (heartbeat, release) = (term.now, term.now)
    while true {
      try Task.checkCancellation()
      guard term.now.since(lastAcknowledgement) < Self.idleMaximum else {
        throw ReplicationError("it acknowledges nothing")
      }
      let hasWindow = unacknowledged.count < ReplicationProtocol.unacknowledgedMaximum
      guard hasWindow && (hasWork || term.now >= heartbeat) else {
        _ = await changed.wait(until: hasWindow ? heartbeat : term.now.advanced(by: .seconds(1)))
        continue
      }
      let (sentBefore, wasDue) = (sentBarrier, isUrgent || term.now >= heartbeat)
      let (append, ends, isComplete) = try await nextAppend()
      if append.updates.isEmpty && append.read == 0 && append.barrier == sentBefore && !wasDue
        && !append.campaign
      {
        await connection.loop.yield()
        continue
      }
      heartbeat = term.now.advanced(by: term.replicator.timing.heartbeat)
      unacknowledged.append(ends)
      term.state.sent(to: replica, isComplete: isComplete, now: term.now)
      try await connection.send(append)
      if !isComplete { try await limitRate(after: append) }
      if term.now < release { continue }
      release = term.now.advanced(by: Self.releaseInterval)
      for cursor in cursors.values { cursor.releaseReader() }
    }
  }

  /// Leaves the network and the disk to clients while the follower catches up, unless commits wait for it or for a replacement.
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

  private var hasWork: Bool {
    isUrgent || !pending.isEmpty || sentBarrier < term.state.barrier
      || reads.first?.barrier ?? .max <= term.passedBarrier
  }

  /// Returns the message, the ends that it changes, and true if it has all that the leader had when this was called.
  private func nextAppend() async throws -> (AppendMessage, ends: [PartitionKey: Int64], isComplete: Bool) {
    term.replicator.drainInbox()
    // The barrier and the role are noted first, so that the offsets that follow are at least as new.
    var append = AppendMessage()
    (append.barrier, sentBarrier) = (term.state.barrier, term.state.barrier)
    (append.campaign, asksToCampaign, isUrgent) = (asksToCampaign, false, false)
    let (isActive, passedBarrier) = (term.log.acceptsAppends, term.passedBarrier)
    let keys = exchange(&pending, with: []).filter { $0 != .topicList }
    isPending = []
    let listEnd = term.log.topicList.progress.highWatermark
    var (bytes, ends, isComplete) = (0, [PartitionKey: Int64](), true)
    var served: [PartitionKey] = []
    for key in [.topicList] + keys {
      guard let partition = term.partitions[key] else { continue }
      let (end, hasTurn) = (partition.progress.end, bytes < ReplicationProtocol.appendBytes)
      // The follower must know a topic before it gets its records.
      let isListed = key == .topicList || cursors[.topicList]?.position ?? 0 >= listEnd
      if isListed, let part = try await nextPart(key, of: partition, withBatches: hasTurn) {
        bytes += part.update.batches.count
        ends[key] = try part.end()
        append.updates.append(part.message)
      }
      if !isListed || cursors[key]?.position ?? -1 < end {
        isComplete = false
        // Partitions that had no turn come first next time.
        if hasTurn { served.append(key) } else { noteProgress(of: key) }
      }
    }
    for key in served { noteProgress(of: key) }
    append.isCurrent = isComplete && isActive
    while isComplete, let read = reads.first, read.barrier <= passedBarrier {
      append.read = reads.removeFirst().number
    }
    return (append, ends, isComplete)
  }

  private func nextPart(_ key: PartitionKey, of partition: Partition, withBatches: Bool) async throws
    -> AppendPart?
  {
    var part = AppendPart(key)
    do {
      if cursors[key] == nil && !resets.contains(key) {
        begin(
          key, of: partition, StreamStart(follower: FollowerPartition(), leader: partition.progress),
          purgedEnd: 0)
      }
      if resets.contains(key) {
        guard withBatches else { return nil }
        let reset = try await partition.resetForFollower()
        resets.remove(key)
        (part.reset, cursors[key]) = (
          reset, FollowerCursor(partition, at: reset.start, purgedEnd: reset.purgedEnd)
        )
      }
      guard let update = try await cursors[key]?.next(withBatches: withBatches) else {
        return part.reset == nil ? nil : part
      }
      part.update = update
      return part
    } catch {
      // The topic was deleted meanwhile.
      if term.log.partition(key) == nil { return nil }
      throw error
    }
  }

  // MARK: Receiving

  private func receiveAcknowledgements() async throws {
    while let message = try await connection.receive(
      AcknowledgeMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum)
    {
      if message.read > lastRead {
        lastRead = message.read
        // A later barrier serves the earlier reads too, which limits the list.
        if reads.count > 1 { reads.removeLast() }
        reads.append((lastRead, term.requestBarrier()))
      }
      if message.isKeepalive {
        term.state.heard(from: replica, now: term.now)
      } else {
        // Any other end than the one that was sent would commit records that the follower lacks, or a part of a batch.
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
