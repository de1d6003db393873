/// The policy for etcd's members: it compares them with the cluster's nodes, and returns one change at a time.
///
/// It keeps 1, 3 or 5 voters, since an even number tolerates no more failures than one voter less. A voter that is merely down
/// keeps its place until its node is removed.
public struct EtcdMembership: Sendable {
  /// A node that may run a member.
  public struct Node: Hashable, Sendable {
    public var name: String
    public var peerURL: String
    /// True if the node has no usable data of etcd. That is an error only if it has a member that has started.
    public var lacksData: Bool

    public init(name: String, peerURL: String, lacksData: Bool = false) {
      self.name = name
      self.peerURL = peerURL
      self.lacksData = lacksData
    }
  }

  public enum Step: Hashable, Sendable {
    case addLearner(Node)
    case promote(EtcdMember.ID)
    case remove(EtcdMember.ID)
    /// The members are as they should be, or no change is safe now.
    case nothing
  }

  public static let votersMaximum = 5

  private let nodes: [Node]
  private let members: [EtcdMember]
  private let alive: Set<String>

  /// - Parameters:
  ///   - nodes: the cluster's nodes in the order of joining, including witnesses.
  ///   - members: from a read that is not serializable.
  ///   - alive: the names of the nodes that respond, including removed ones that still run their member.
  public init(nodes: [Node], members: [EtcdMember], alive: Set<String>) {
    self.nodes = nodes
    self.members = members
    self.alive = alive
  }

  public var nextStep: Step {
    let voters = members.filter { !$0.isLearner }
    guard hasQuorum(voters) else { return .nothing }
    // Removals come first, because etcd adds no member while a voter is down.
    if let voter = firstRemovable(of: voters.filter { !isWanted($0) }, from: voters) {
      return .remove(voter.id)
    }

    // The nodes that have a voter, and those that could get one now. Growth begins only if it can reach an odd number.
    let kept = nodes.compactMap { node in voters.first { isWanted($0) && $0.peerURL == node.peerURL } }
    let candidates = nodes.filter { node in
      alive.contains(node.name) && !voters.contains { $0.peerURL == node.peerURL }
    }
    let possible = min(kept.count + candidates.count, Self.votersMaximum)
    let goal = possible.isMultiple(of: 2) ? max(possible - 1, 1) : possible

    if let learner = members.first(where: \.isLearner) {
      guard kept.count < goal, isWanted(learner),
        candidates.contains(where: { $0.peerURL == learner.peerURL })
      else { return .remove(learner.id) }
      return learner.hasStarted ? .promote(learner.id) : .nothing
    }
    if kept.count < goal, let node = candidates.first { return .addLearner(node) }
    if kept.count > goal, let voter = firstRemovable(of: kept.reversed(), from: voters) {
      return .remove(voter.id)
    }
    return .nothing
  }

  /// The name is compared too, because a new node may have the address of a removed one.
  private func isWanted(_ member: EtcdMember) -> Bool {
    nodes.contains { node in
      node.peerURL == member.peerURL && (!member.hasStarted || node.name == member.name && !node.lacksData)
    }
  }

  private func isRunning(_ voter: EtcdMember) -> Bool {
    alive.contains(voter.name) && !nodes.contains { $0.name == voter.name && $0.lacksData }
  }

  private func hasQuorum(_ voters: [EtcdMember]) -> Bool { voters.count(where: isRunning) > voters.count / 2 }

  /// The first of `choices` without which the voters keep their quorum. Those that are down are preferred.
  private func firstRemovable(of choices: [EtcdMember], from voters: [EtcdMember]) -> EtcdMember? {
    (choices.filter { !isRunning($0) } + choices.filter(isRunning)).first { choice in
      hasQuorum(voters.filter { $0.id != choice.id })
    }
  }
}
