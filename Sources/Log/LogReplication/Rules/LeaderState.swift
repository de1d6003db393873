public import Core
public import LibP2P
public import Runtime

/// The decisions of a leader in one epoch: what is committed, when it may serve, and which replicas are in
/// the in-sync set. It does no I/O.
///
/// A record is committed when every **counted** replica has synced it. These are all replicas that etcd's set
/// may contain, now or through a request that is still under way. So a replica is counted before it is
/// proposed, and until etcd has confirmed a set without it. Whichever member wins the next election then has
/// every committed record.
public struct LeaderState: Sendable {
  public enum Action: Hashable, Sendable {
    /// The other counted replicas have synced the partition up to here. The log adds the condition that the
    /// leader has synced it too.
    case commit(PartitionKey, upTo: Int64)
    /// Send the request, and pass its outcome to `swapped`.
    case swap(LeadershipSwap)
    /// Every record that the leader had at its election is committed. The leader may serve once its own log
    /// has caught up with that.
    case activate
    /// No other leader had committed anything when this barrier, or an earlier barrier, was requested.
    case barrierPassed(UInt64)
    /// Restart the process.
    case stepDown(reason: String)
  }

  /// The response to a follower that connects.
  public enum Admission: Hashable, Sendable {
    case accepted
    /// The follower lacks records that it has acknowledged, so it must not stay in the in-sync set under its
    /// present id.
    case needsNewID
    /// The follower's join is being abandoned, and the follower cannot be reset before etcd has confirmed
    /// that.
    case later
  }

  private struct Follower {
    let node: PeerID
    var isConnected = false
    /// The ends that the follower will have after its truncations.
    var start: [PartitionKey: Int64] = [:]
    /// The follower's synced ends; nil until it has truncated its partitions in this epoch.
    var acknowledged: [PartitionKey: Int64]?
    var barrier: UInt64 = 0
    /// The messages that the follower has yet to acknowledge: whether each brought the follower up to the
    /// leader's ends, and when it was sent.
    var unacknowledged: [(isComplete: Bool, time: MonotonicInstant)] = []
    /// The time by which the follower has to connect or to acknowledge, in order to stay in the set.
    var deadline = MonotonicInstant.never
    var lastHeard: MonotonicInstant
    /// True if the follower has acknowledged all records that the leader had a moment ago.
    var isNearEnd = false
  }

  private static let rejoinBackoff = Backoff(.milliseconds(250), upTo: .seconds(10))
  /// The time after a removal from which a node rejoins without a delay.
  private static let forgivenAfter = Duration.seconds(60)
  /// The maximum delay of an acknowledgement. A later follower counts as silent even if it sends keepalives,
  /// since its disk may hang.
  private static let busyMaximum = Duration.seconds(30)

  /// The newest value of this epoch that etcd is known to have had.
  public private(set) var leadership: Leadership
  public private(set) var counted: Set<UUID>
  public private(set) var isActive = false
  /// The number of the last barrier, which every `Append` carries.
  public private(set) var barrier: UInt64 = 0
  /// The number of requests for the present change whose outcome is unknown.
  public private(set) var failures = 0
  /// The roster that the next request stores.
  public var roster: Roster
  /// The tracker of slow nodes. A slow follower stays outside the in-sync set for as long as enough other
  /// nodes are in it.
  public var pace: Pace

  private let timing: ReplicationTiming
  private var followers: [UUID: Follower] = [:]
  /// The leader's written ends.
  private var ends: [PartitionKey: Int64] = [:]
  private var committed: [PartitionKey: Int64] = [:]
  /// Partitions whose `committed` may have to rise.
  private var changed: Set<PartitionKey> = []
  private var passedBarrier: UInt64 = 0
  /// A counted replica that enters the set when it has reached the leader's ends of the moment when it was first counted.
  private var joiner: (member: Leadership.Member, ends: [PartitionKey: Int64])?
  private var removals: [PeerID: (count: Int, last: MonotonicInstant)] = [:]
  /// The version that the value in etcd has to exceed.
  private var outdatedVersion: UInt64 = 0
  private var request: LeadershipSwap?
  private var lastStoreContact: MonotonicInstant
  private var reasonToStepDown: String?

  /// - Parameters:
  ///   - leadership: the value for which etcd has confirmed the swap.
  ///   - absent: nodes that are not expected to connect.
  public init(_ leadership: Leadership, absent: Set<PeerID>, timing: ReplicationTiming, now: MonotonicInstant)
  {
    self.leadership = leadership
    self.timing = timing
    roster = leadership.roster
    lastStoreContact = now
    pace = Pace(leader: leadership.leader.node, timing: timing, now: now)
    counted = Set(leadership.inSync.map(\.replica))
    for member in leadership.inSync where member != leadership.leader {
      let deadline = absent.contains(member.node) ? now : now.advanced(by: timing.acknowledgement)
      followers[member.replica] = Follower(node: member.node, deadline: deadline, lastHeard: now)
    }
  }

  // MARK: The leader's log

  /// Records the written end of a partition. The leader must know all its partitions before the first call of `actions`.
  public mutating func written(_ partition: PartitionKey, end: Int64, highWatermark: Int64) {
    ends[partition] = end
    if committed[partition] == nil { committed[partition] = highWatermark }
    changed.insert(partition)
  }

  /// Forgets a partition that was deleted, or that is left out because it is damaged.
  public mutating func deleted(_ partition: PartitionKey) {
    ends[partition] = nil
    committed[partition] = nil
    joiner?.ends[partition] = nil
    for replica in followers.keys { followers[replica]?.acknowledged?[partition] = nil }
  }

  /// Returns the number of a barrier that begins now.
  public mutating func requestBarrier() -> UInt64 {
    barrier += 1
    return barrier
  }

  // MARK: Followers

  /// Admits a follower that connects. Its first acknowledgement confirms that it has truncated its
  /// partitions.
  ///
  /// - Parameter start: the ends of its partitions after the truncation; 0 for partitions that it has to
  ///   reset.
  public mutating func admit(_ member: Leadership.Member, start: [PartitionKey: Int64], now: MonotonicInstant)
    -> Admission
  {
    if counted.contains(member.replica), start.contains(where: { $1 < committed[$0] ?? 0 }) {
      return leadership.inSync.contains(member) ? .needsNewID : .later
    }
    var follower = Follower(node: member.node, isConnected: true, start: start, lastHeard: now)
    follower.deadline = followers[member.replica]?.deadline ?? .never
    followers[member.replica] = follower
    sent(to: member.replica, isComplete: false, now: now)
    return .accepted
  }

  /// - Parameter isComplete: true if the leader had nothing more to send.
  public mutating func sent(to replica: UUID, isComplete: Bool, now: MonotonicInstant) {
    guard let deadline = followers[replica]?.deadline else { return }
    followers[replica]?.unacknowledged.append((isComplete, now))
    followers[replica]?.deadline = min(deadline, now.advanced(by: timing.acknowledgement))
  }

  /// Records the acknowledgement of the oldest unacknowledged message.
  ///
  /// - Parameter synced: the ends that have changed.
  public mutating func acknowledged(
    by replica: UUID, _ synced: [PartitionKey: Int64], barrier: UInt64, now: MonotonicInstant
  ) {
    guard var follower = followers.removeValue(forKey: replica) else { return }
    defer { followers[replica] = follower }
    guard !follower.unacknowledged.isEmpty else { return }
    if follower.acknowledged == nil {
      follower.acknowledged = exchange(&follower.start, with: [:])
      changed.formUnion(ends.keys)
    }
    for (partition, end) in synced where ends[partition] != nil {
      follower.acknowledged?[partition] = end
      changed.insert(partition)
    }
    follower.barrier = max(follower.barrier, min(barrier, self.barrier))
    let message = follower.unacknowledged.removeFirst()
    // A node that is catching up is not measured, because it gets larger messages than the other nodes and
    // would seem slow.
    if !synced.isEmpty && (counted.contains(replica) || message.isComplete && follower.isNearEnd) {
      pace.note(1, writesOf: follower.node, taking: now.since(message.time))
    }
    follower.isNearEnd = message.isComplete && now < follower.deadline
    follower.deadline = follower.unacknowledged.isEmpty ? .never : now.advanced(by: timing.acknowledgement)
    follower.lastHeard = now
  }

  /// Records a keepalive from a follower that is busy.
  public mutating func heard(from replica: UUID, now: MonotonicInstant) {
    guard let deadline = followers[replica]?.deadline, now.since(deadline) < Self.busyMaximum else { return }
    followers[replica]?.lastHeard = now
  }

  public mutating func disconnected(_ replica: UUID, now: MonotonicInstant) {
    guard counted.contains(replica) else { return followers[replica] = nil }
    followers[replica]?.isConnected = false
    followers[replica]?.isNearEnd = false
    followers[replica]?.unacknowledged = []
    followers[replica]?.deadline = now
  }

  /// The number of records that a connected follower has not acknowledged.
  public func lag(of replica: UUID) -> Int64 {
    let synced = followers[replica]?.acknowledged ?? followers[replica]?.start
    return ends.reduce(0) { $0 + max(0, $1.value - (synced?[$1.key] ?? 0)) }
  }

  // MARK: etcd

  /// Records a `Leadership` that etcd has or once had. This never shrinks the counted replicas, because a
  /// request that adds a replica may still be under way.
  public mutating func observe(_ value: Leadership) {
    if value.generation != leadership.generation {
      reasonToStepDown = "the cluster was recovered on another node"
    } else if value.epoch > leadership.epoch {
      reasonToStepDown = "\(value.roster.name(of: value.leader.node)) has won epoch \(value.epoch)"
    } else if value.version > leadership.version {
      leadership = value
    }
  }

  /// Requests a new version in etcd, which voids the marks of all earlier clean stops.
  public mutating func renewVersion() { outdatedVersion = leadership.version }

  /// Records that etcd has a quorum.
  public mutating func reachedStore(now: MonotonicInstant) { lastStoreContact = now }

  public mutating func swapped(_ outcome: LeadershipSwap.Outcome, now: MonotonicInstant) {
    guard let request = self.request.take() else { return }
    switch outcome {
    case .unknown: return failures += 1
    case .differs(let value):
      if value.version <= request.old.version { reasonToStepDown = Election.olderState }
      observe(value)
    case .swapped:
      // All earlier requests compare with older values, so none of them can be applied any more.
      observe(request.new)
      let members = Set(request.new.inSync.map(\.replica))
      for replica in counted.subtracting(members) { noteRemoval(of: replica, now: now) }
      counted = members
      joiner = nil
      failures = 0
      changed.formUnion(ends.keys)
    }
    lastStoreContact = now
  }

  private mutating func noteRemoval(of replica: UUID, now: MonotonicInstant) {
    guard let follower = followers[replica] else { return }
    let earlier = removals[follower.node].map { now.since($0.last) < Self.forgivenAfter ? $0.count : 0 }
    removals[follower.node] = ((earlier ?? 0) + 1, now)
    if !follower.isConnected { followers[replica] = nil }
  }

  // MARK: Decisions

  /// Returns the actions that follow from the inputs so far. Call it after each input, and at least once in
  /// each heartbeat.
  public mutating func actions(now: MonotonicInstant) -> [Action] {
    if let reason = reasonToStepDown ?? blockage(now) { return [.stepDown(reason: reason)] }
    pace.tick(now: now)
    var actions: [Action] = []
    if let swap = nextSwap(now) {
      request = swap
      actions.append(.swap(swap))
    }
    let others = counted.subtracting([leadership.leader.replica]).map { followers[$0] }
    // A follower that has not truncated its log in this epoch may have other records at the same offsets.
    guard others.allSatisfy({ $0?.acknowledged != nil }) else { return actions }
    for partition in exchange(&changed, with: []) {
      guard let end = ends[partition] else { continue }
      let synced = others.reduce(end) { min($0, $1?.acknowledged?[partition] ?? 0) }
      guard synced > committed[partition] ?? 0 else { continue }
      committed[partition] = synced
      actions.append(.commit(partition, upTo: synced))
    }
    if !isActive && ends == committed {
      isActive = true
      actions.append(.activate)
    }
    if case let echoed = others.reduce(barrier, { min($0, $1?.barrier ?? 0) }), isActive,
      echoed > passedBarrier
    {
      passedBarrier = echoed
      actions.append(.barrierPassed(echoed))
    }
    return actions
  }

  /// Returns the reason to step down if a silent member blocks commits.
  ///
  /// A restart ends the requests that wait for a commit, whose clients can then try another node. A leader
  /// that is not active has no such requests. It waits for a replacement to catch up, as long as it can reach
  /// etcd to record the replacement.
  private func blockage(_ now: MonotonicInstant) -> String? {
    guard isActive || now.since(lastStoreContact) >= timing.blockage else { return nil }
    func silent(for time: Duration) -> [Follower] {
      counted.compactMap { followers[$0] }.filter { now.since($0.lastHeard) >= time }
    }
    // A leader that is in contact with a majority is not cut off, so no other node would serve its clients.
    // The members of etcd may only be restarting, as they do after each join.
    let hearsMajority = silent(for: timing.blockage / 2).count * 2 < counted.count
    let patience = hearsMajority ? timing.blockage * 3 : timing.blockage
    guard let name = silent(for: patience).map({ roster.name(of: $0.node) }).min() else { return nil }
    return "\(name) does not respond, and cannot be removed from the in-sync set "
      + (failures > 0 ? "while etcd has no quorum" : "because no other node can take its place")
  }

  private mutating func nextSwap(_ now: MonotonicInstant) -> LeadershipSwap? {
    guard request == nil else { return nil }
    func hasFailed(_ member: Leadership.Member) -> Bool {
      member != leadership.leader
        && (roster[member.node] == nil || now >= followers[member.replica]?.deadline ?? now)
    }
    if let member = joiner?.member, hasFailed(member) || leadership.inSync.contains(member) { joiner = nil }
    var members = leadership.inSync
    if let (member, target) = joiner, let synced = followers[member.replica]?.acknowledged,
      target.allSatisfy({ synced[$0] ?? 0 >= $1 })
    {
      members.append(member)
    }
    while members.count > roster.inSyncMinimum, let failed = members.firstIndex(where: hasFailed) {
      members.remove(at: failed)
    }
    while members.count > max(2, roster.inSyncMinimum),
      let slow = members.firstIndex(where: { $0 != leadership.leader && pace.slow.contains($0.node) })
    {
      members.remove(at: slow)
    }
    // Only a successful request releases a replica that is counted although it is neither a member nor joining.
    let expected = Set(members.map(\.replica) + [joiner?.member.replica].compactMap(\.self))
    guard members == leadership.inSync && counted == expected && roster == leadership.roster,
      leadership.version > outdatedVersion
    else {
      return LeadershipSwap(leadership) {
        $0.inSync = members
        $0.roster = roster
      }
    }
    failures = 0
    if joiner == nil && beginJoin(now, isReplacement: members.contains(where: hasFailed)) {
      return nextSwap(now)
    }
    return nil
  }

  /// Starts to count a follower that has nearly caught up. From here on nothing is committed without the
  /// joiner, and everything that was committed before lies below the leader's ends.
  ///
  /// - Parameter isReplacement: true if commits wait for a failed member, in which case even a slow node
  ///   joins at once.
  private mutating func beginJoin(_ now: MonotonicInstant, isReplacement: Bool) -> Bool {
    // Without etcd the join could be neither completed nor abandoned.
    guard counted.count < Leadership.inSyncMaximum, now.since(lastStoreContact) < timing.poll + timing.read
    else {
      return false
    }
    let candidates = followers.filter { replica, follower in
      let delay = removals[follower.node].map {
        $0.last.advanced(by: Self.rejoinBackoff.delay(after: $0.count))
      }
      return follower.isNearEnd && now < follower.deadline
        && (isReplacement || now >= delay ?? now && !pace.slow.contains(follower.node))
        && !counted.contains(replica)
        && roster[follower.node] != nil
    }
    guard let (replica, follower) = candidates.min(by: { $0.key < $1.key }) else { return false }
    counted.insert(replica)
    joiner = (Leadership.Member(replica: replica, node: follower.node), ends)
    return true
  }
}
