public import LibP2P

/// The assignment of partitions to the nodes of a cluster on Kafka. The leader changes it, and stores it in its `Leadership`.
///
/// A **group** is the work that the partitions belong to: the sync server, or a declared projection. The leader has the partitions of
/// every group that is not listed. After `balance`, the nodes' shares differ by at most one, within each group and over all groups.
///
/// The assignment only says which node should work. Kafka and PostgreSQL fence a former owner that has yet to learn of a change.
public struct Ownership: Hashable, Sendable {
  /// The owner of each partition, by the name of the group.
  public var groups: [String: [PeerID]] = [:]

  public init() {}

  /// Returns nil if the group is not listed. Partitions beyond the group's count have the same owners as the first ones.
  public func owner(of partition: Int, in group: String) -> PeerID? {
    groups[group].map { $0[partition % $0.count] }
  }

  /// Gives all partitions to `nodes`, and moves as few as an even spread allows.
  public mutating func balance(among nodes: [PeerID]) {
    precondition(!nodes.isEmpty, "the leader can always own partitions")
    let names = groups.keys.sorted()
    var totals = Dictionary(uniqueKeysWithValues: nodes.map { ($0, 0) })
    for owner in groups.values.joined() { totals[owner]? += 1 }

    func share(of node: PeerID, in name: String) -> Int { groups[name, default: []].count { $0 == node } }
    func move(from old: PeerID, to new: PeerID, in name: String) {
      guard let index = groups[name]?.lastIndex(of: old) else {
        preconditionFailure("the node has a partition")
      }
      groups[name]?[index] = new
      totals[old]? -= 1
      totals[new]? += 1
    }
    func extremes(by load: (PeerID) -> (Int, Int)) -> (least: PeerID, most: PeerID) {
      let sorted = nodes.map { (node: $0, load: load($0)) }.sorted { $0.load < $1.load }
      return (sorted[0].node, sorted[sorted.count - 1].node)
    }

    for name in names {
      while true {
        let (least, most) = extremes { (share(of: $0, in: name), totals[$0, default: 0]) }
        if let absent = groups[name]?.first(where: { totals[$0] == nil }) {
          move(from: absent, to: least, in: name)
        } else if share(of: most, in: name) > share(of: least, in: name) + 1 {
          move(from: most, to: least, in: name)
        } else {
          break
        }
      }
    }
    while case let (least, most) = extremes(by: { (totals[$0, default: 0], 0) }),
      totals[most, default: 0] > totals[least, default: 0] + 1,
      let name = names.last(where: { share(of: most, in: $0) > share(of: least, in: $0) })
    {
      move(from: most, to: least, in: name)
    }
  }
}

extension Leadership {
  /// The node that should decide, append and apply the events of a partition.
  public func owner(of partition: Int, in group: String) -> PeerID {
    ownership.owner(of: partition, in: group) ?? leader.node
  }
}

/// The replicator of a cluster whose nodes can own partitions.
public protocol PartitionAssigner: ClusterReplicator {
  /// On the leader, spreads the partitions of a group over the nodes. With a count of zero, the leader takes all partitions back.
  func spread(_ group: String, partitions count: Int) async throws

  /// Lets the leader give this node partitions for as long as a condition holds.
  func takePartitions(while isAble: @escaping @Sendable () -> Bool)
}
