import LibP2P
import LogReplication
import Runtime

/// A state machine that decides when a follower fences the leader's producer. It does no I/O.
///
/// Any node may do that at any time without harm to the log, because Kafka has all committed records and lets
/// only the newest producer commit. These rules only keep nodes from deposing a leader that works, and from
/// fencing each other in turn.
struct KafkaElection {
  /// The time that a candidate gets for its first transaction, before the next candidate tries.
  private static let stagger = Duration.seconds(2)
  /// The highest rank that has a delay of its own. Candidates beyond this rank try at the same time.
  private static let rankMaximum = 5

  private let own: PeerID
  private let timeout: Duration
  /// The start of the node, or the last time at which a leader or a candidate was at work.
  private var silentSince: MonotonicInstant
  private var notBefore: MonotonicInstant
  private var isSuccessor = false

  init(own: PeerID, timeout: Duration, now: MonotonicInstant) {
    self.own = own
    self.timeout = timeout
    silentSince = now
    notBefore = now
  }

  /// Records that the leader has responded to a poll. While Kafka is slow, this keeps the leader in place
  /// until it steps down by itself.
  mutating func heardFromLeader(now: MonotonicInstant) { silentSince = now }

  /// Records that a transaction was committed. This also counts for a leader that this node cannot reach.
  mutating func noteHeartbeat(successor: PeerID?, now: MonotonicInstant) {
    silentSince = now
    isSuccessor = successor == own
  }

  mutating func noteFailure(now: MonotonicInstant) {
    silentSince = now
    notBefore = now.advanced(by: .seconds(1))
    isSuccessor = false
  }

  func isDue(_ known: Leadership, connected: Set<PeerID>, now: MonotonicInstant) -> Bool {
    guard known.roster[own] != nil, now >= notBefore else { return false }
    if isSuccessor || known.roster.nodes.count == 1 { return true }
    return now.since(silentSince) >= timeout + Self.stagger
      * min(rank(in: known, connected), Self.rankMaximum)
  }

  /// Returns the reason why the responses of the other nodes keep a candidate from leading.
  static func objection(in responses: [PeerID: PollResponse], _ known: Leadership) -> String? {
    // A new leader would reuse the offsets of the lost records for other records.
    if let node = responses.first(where: \.value.isAhead)?.key {
      let guide = "docs/guides/kafka/as-log.md#recover-from-the-loss-of-kafka"
      return "\(known.roster.name(of: node)) has records that the Kafka cluster lacks; see \(guide)"
    }
    // A win shuts out the nodes of older releases, and cannot be undone. Most of the running nodes must be able to go on.
    let shutOut = responses.values.count { $0.knownFormat < Leadership.newestFormat }
    let remaining = 1 + responses.count - shutOut
    return known.format == Leadership.newestFormat || remaining > shutOut
      ? nil : "too few nodes have been upgraded"
  }

  /// Returns this node's place in the order of candidates. Nodes in sync come first. The former leader comes
  /// last, because whatever made it step down may still be there.
  private func rank(in known: Leadership, _ connected: Set<PeerID>) -> Int {
    let inSync = known.inSync.map(\.node)
    let others = (inSync + known.roster.nodes.map(\.id).filter { !inSync.contains($0) }).filter {
      $0 != known.leader.node && ($0 == own || connected.contains($0))
    }
    return others.firstIndex(of: own) ?? others.count
  }
}
