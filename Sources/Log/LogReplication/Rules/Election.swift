public import LibP2P
public import Runtime

/// A state machine that decides when a node that does not lead campaigns, and whether it has won. It does no
/// I/O.
///
/// Only a member of the in-sync set campaigns, since only members are sure to have every committed record.
/// The candidate raises the epoch by one, names itself, and keeps the set.
public struct Election: Sendable {
  public enum Action: Hashable, Sendable {
    /// Probe all nodes, and pass their responses to `probed`.
    case probe
    /// Send the request, and pass its outcome to `swapped`.
    case swap(LeadershipSwap)
    /// End the stream from the former leader, store the epoch unless a higher epoch is stored by then, and
    /// lead.
    ///
    /// - Parameter absent: the nodes for which the new leader need not wait.
    case lead(Leadership, absent: Set<PeerID>)
  }

  /// The response of a node to a probe.
  public struct Opinion: Hashable, Sendable {
    public var node: PeerID
    /// True if the node leads, or has just received a message from a leader.
    public var hasLeader: Bool
    public var highWatermarks: [PartitionKey: Int64]

    public init(node: PeerID, hasLeader: Bool, highWatermarks: [PartitionKey: Int64] = [:]) {
      self.node = node
      self.hasLeader = hasLeader
      self.highWatermarks = highWatermarks
    }
  }

  static let olderState =
    "etcd has another history of the cluster than this node; if it was restored from a backup, run `varve recover`"

  private enum Phase {
    case waiting
    case probing
    case swapping(LeadershipSwap, absent: Set<PeerID>, isTakeOver: Bool)
  }

  /// The newest `Leadership` that the node has seen.
  public private(set) var known: Leadership
  /// The reason why the node did not campaign at its last attempt.
  public private(set) var obstacle: String?
  /// The number of requests with an unknown outcome since the node last had a leader. A failed comparison
  /// does not reset it: with a slow etcd it is the result of a request that had timed out, and the next
  /// request needs as much time.
  public private(set) var failures = 0
  /// The node's replica. Its id changes when it may have lost records.
  public var own: Leadership.Member
  /// The other nodes that have shown that they know the newest format.
  public var upgradedNodes: Set<PeerID> = []
  private let timing: ReplicationTiming
  private var phase = Phase.waiting
  /// The start of the leader's silence: the time of the node's start, of the last message of a leader, or of
  /// the last election result.
  private var silentSince: MonotonicInstant
  private var notBefore: MonotonicInstant
  /// The time at which the node would have campaigned if its log were complete.
  private var yieldingSince: MonotonicInstant?

  public init(own: Leadership.Member, known: Leadership, timing: ReplicationTiming, now: MonotonicInstant) {
    self.own = own
    self.known = known
    self.timing = timing
    silentSince = now
    notBefore = now
  }

  /// Records a `Leadership` that etcd has or once had.
  public mutating func observe(_ value: Leadership, now: MonotonicInstant) {
    guard value.generation == known.generation, value.version > known.version else { return }
    // The winner gets the whole timeout. A node that finds its own name has lost the response, and must campaign again.
    if value.epoch > known.epoch && value.leader != own { silentSince = now }
    known = value
  }

  public mutating func heardFromLeader(now: MonotonicInstant) {
    silentSince = now
    obstacle = nil
    failures = 0
  }

  public mutating func tick(now: MonotonicInstant) -> Action? {
    guard case .waiting = phase, now >= notBefore, isDue(now) else { return nil }
    phase = .probing
    return .probe
  }

  private func isDue(_ now: MonotonicInstant) -> Bool {
    guard known.inSync.contains(own) else { return false }
    if known.inSync.count == 1 { return true }
    // The former leader comes last, because whatever made it step down may still be there.
    let others = known.inSync.filter { $0 != known.leader }
    return now.since(silentSince) >= timing.electionTimeout + timing.stagger
      * (others.firstIndex(of: own) ?? others.count)
  }

  /// - Parameters:
  ///   - ends: the ends of this node's partitions.
  ///   - defect: the reason why this node could not lead, such as a stopped partition.
  ///   - isDamaged: true if a partition has yet to heal.
  public mutating func probed(
    _ opinions: [Opinion], ends: [PartitionKey: Int64], defect: String?, isDamaged: Bool = false,
    now: MonotonicInstant
  ) -> Action? {
    guard case .probing = phase else { return nil }
    phase = .waiting
    notBefore = now.advanced(by: timing.stagger)
    guard isDue(now) else { return nil }
    obstacle = defect ?? objection(of: opinions)
    // A node that lacks records could lead too, but the cluster would wait while it fetches them. So it
    // campaigns only after the other nodes.
    let lacksRecords = isDamaged || opinions.contains { $0.highWatermarks.contains { $1 > ends[$0] ?? .max } }
    if obstacle == nil && lacksRecords && known.inSync.count > 1 {
      let since = yieldingSince.flatMap { $0 >= silentSince ? $0 : nil } ?? now
      yieldingSince = since
      if now.since(since) < timing.electionTimeout {
        obstacle = "this node has lost records, and lets the others campaign first"
      }
    }
    guard obstacle == nil else { return nil }
    return campaign(
      absent: Set(known.inSync.map(\.node) + known.roster.dataNodes.map(\.id)).subtracting(
        opinions.map(\.node)))
  }

  private func objection(of opinions: [Opinion]) -> String? {
    let roster = known.roster
    // A sole member has no leader to disturb.
    if known.inSync.count > 1, let other = opinions.first(where: \.hasLeader) {
      return "\(roster.name(of: other.node)) still has a leader"
    }
    let present = opinions.map(\.node).filter { roster[$0]?.isWitness == false }
    guard 1 + present.count >= neededNodes else {
      return "only \(1 + present.count) of the \(neededNodes) nodes that a commit needs responded"
    }
    return couldCommit(with: present) ? nil : "too few nodes have been upgraded for this node to lead"
  }

  private var neededNodes: Int { min(known.roster.inSyncMinimum, known.inSync.count) }

  /// A win shuts out the nodes of older releases, and cannot be undone. The cluster must be able to go on without these nodes.
  private func couldCommit(with others: [PeerID]) -> Bool {
    known.format == Leadership.newestFormat || 1 + others.count(where: upgradedNodes.contains) >= neededNodes
  }

  /// Campaigns at once, because the leader has requested a takeover.
  public mutating func takeOver() -> Action? {
    guard case .waiting = phase, known.inSync.contains(own), couldCommit(with: known.inSync.map(\.node))
    else { return nil }
    return campaign(absent: [known.leader.node], isTakeOver: true)
  }

  private mutating func campaign(absent: Set<PeerID>, isTakeOver: Bool = false) -> Action {
    let swap = LeadershipSwap(known) {
      $0.epoch = $0.epoch + 1
      $0.leader = own
      $0.format = Leadership.newestFormat
    }
    phase = .swapping(swap, absent: absent, isTakeOver: isTakeOver)
    return .swap(swap)
  }

  /// Handles the outcome of a swap. Only etcd's own response makes a leader. A node that has restarted does
  /// not know which records it sent in its epoch, and must not reuse their offsets for other records in the
  /// same epoch.
  public mutating func swapped(_ outcome: LeadershipSwap.Outcome, now: MonotonicInstant) -> Action? {
    guard case .swapping(let swap, let absent, let isTakeOver) = phase else { return nil }
    phase = .waiting
    notBefore = now
    switch outcome {
    case .unknown:
      failures = failures + 1
      obstacle = "etcd does not respond, or has no quorum"
      return nil
    case .differs(let value):
      if value.generation != known.generation || value.version <= swap.old.version {
        obstacle = Self.olderState
        notBefore = now.advanced(by: timing.poll)
        return nil
      }
      observe(value, now: now)
      // The leader has changed the value a moment before its request to take over, and still waits.
      return isTakeOver && known.epoch == swap.old.epoch ? takeOver() : nil
    case .swapped:
      failures = 0
      observe(swap.new, now: now)
      silentSince = now
      guard known.epoch == swap.new.epoch, swap.new.leader == own else { return nil }
      return .lead(swap.new, absent: absent)
    }
  }
}
