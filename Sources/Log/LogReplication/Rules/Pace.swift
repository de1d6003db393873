public import LibP2P
public import Runtime

/// A detector of nodes that store records much more slowly than the other nodes. It does no I/O.
///
/// A follower's time is the latency of its acknowledgements, and the leader's time is the latency of its own
/// syncs. Each is compared with the fastest other follower, so a load that slows all nodes makes none of them
/// slow.
public struct Pace: Sendable {
  private struct Node {
    /// The writes of the present window.
    var count = 0
    var time = Duration.zero
    /// The number of windows in a row that contradict the node's present state.
    var streak = 0
    /// The last window in which a slow node was still slow; nil for other nodes.
    var lastSlow: MonotonicInstant?
  }

  private static let window = Duration.seconds(1)
  private static let windowsUntilSlow = 2
  /// The number of fast windows after which a node is no longer slow. Recovering takes longer and needs a
  /// lower latency than staying fast, so that a node does not flap.
  private static let windowsUntilFast = 10
  private static let factorOfSlow = 4
  private static let factorOfFast = 2
  /// The time after which a node no longer counts as slow. Without writes a slow node cannot prove itself,
  /// and does no harm.
  private static let forgottenAfter = Duration.seconds(30)

  private let leader: PeerID
  private let tolerance: Duration
  private var nodes: [PeerID: Node] = [:]
  private var windowStart: MonotonicInstant
  public private(set) var slow: Set<PeerID> = []

  public init(leader: PeerID, timing: ReplicationTiming, now: MonotonicInstant) {
    self.leader = leader
    tolerance = timing.acknowledgement / 100
    windowStart = now
  }

  public mutating func note(_ count: Int, writesOf node: PeerID, taking time: Duration) {
    nodes[node, default: Node()].count += count
    nodes[node]?.time += time
  }

  public mutating func tick(now: MonotonicInstant) {
    let elapsed = now.since(windowStart)
    if elapsed < Self.window { return }
    let means = nodes.filter { $1.count > 0 }.mapValues { $0.time / $0.count }
    for (id, var node) in nodes {
      let best = means.filter { $0.key != id && $0.key != leader }.values.min()
      func exceeds(_ factor: Int) -> Bool? {
        best.flatMap { best in means[id].map { $0 > best * factor + tolerance * factor / Self.factorOfSlow } }
      }
      if let since = node.lastSlow {
        if let isSlow = exceeds(Self.factorOfFast) {
          (node.streak, node.lastSlow) = isSlow ? (0, now) : (node.streak + 1, since)
        }
        if node.streak >= Self.windowsUntilFast || now.since(since) >= Self.forgottenAfter { node = Node() }
      } else if node.count > 0 {
        // A replica counts as slow only if writers spend much of their time waiting for it.
        node.streak = exceeds(Self.factorOfSlow) == true && node.time * 2 >= elapsed ? node.streak + 1 : 0
        if node.streak >= Self.windowsUntilSlow {
          node.streak = 0
          node.lastSlow = now
        }
      }
      node.count = 0
      node.time = .zero
      nodes[id] = node
    }
    slow = Set(nodes.filter { $1.lastSlow != nil }.keys)
    windowStart = now
  }
}
