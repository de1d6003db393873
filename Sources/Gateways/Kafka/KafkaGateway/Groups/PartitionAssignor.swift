import Core

/// Partitions by the ids of their topics.
typealias PartitionSets = [UUID: Set<Int32>]

/// Divides partitions among the members of a consumer group.
enum PartitionAssignor: String, CaseIterable, Sendable {
  /// Equal numbers of partitions, of which as few as possible move.
  case uniform
  /// For each topic consecutive partitions, in the order of the members' ids.
  case range

  struct Member {
    let id: String
    let topics: Set<UUID>
    /// The partitions that it should keep.
    let previous: PartitionSets
  }

  struct Topic: Hashable, Sendable {
    let id: UUID
    let partitions: Int32
  }

  /// Returns the partitions of each member.
  ///
  /// - Parameters:
  ///   - members: in the order of their ids.
  ///   - topics: all to which members subscribe, in the order of their names.
  func assign(_ topics: [Topic], to members: [Member]) -> [String: PartitionSets] {
    switch self {
    case .range: Self.assignRanges(topics, to: members)
    case .uniform: Self.assignUniformly(topics, to: members)
    }
  }

  private static func assignRanges(_ topics: [Topic], to members: [Member]) -> [String: PartitionSets] {
    var result: [String: PartitionSets] = [:]
    for topic in topics {
      let subscribers = members.filter { $0.topics.contains(topic.id) }
      var first: Int32 = 0
      for (index, member) in subscribers.enumerated() {
        let (quota, rest) = topic.partitions.quotientAndRemainder(dividingBy: Int32(subscribers.count))
        let count = quota + (index < rest ? 1 : 0)
        if count > 0 { result[member.id, default: [:]][topic.id] = Set(first..<first + count) }
        first += count
      }
    }
    return result
  }

  private struct Partition {
    let topic: UUID
    let index: Int32
    /// Indices of members.
    let subscribers: [Int]
    var owner: Int?
  }

  private static func assignUniformly(_ topics: [Topic], to members: [Member]) -> [String: PartitionSets] {
    var counts = [Int](repeating: 0, count: members.count)
    let total = topics.reduce(0) { $0 + Int($1.partitions) }
    // With equal subscriptions nobody needs more.
    let hasEqualSubscriptions = members.allSatisfy { $0.topics == members[0].topics }
    let quota = hasEqualSubscriptions ? (total + members.count - 1) / max(members.count, 1) : total
    var partitions: [Partition] = []
    partitions.reserveCapacity(total)
    for topic in topics {
      let subscribers = members.indices.filter { members[$0].topics.contains(topic.id) }
      var owners: [Int32: Int] = [:]
      for member in subscribers {
        for index in members[member].previous[topic.id] ?? [] { owners[index] = member }
      }
      for index in 0..<topic.partitions {
        var partition = Partition(topic: topic.id, index: index, subscribers: subscribers)
        if let owner = owners[index], counts[owner] < quota {
          partition.owner = owner
          counts[owner] += 1
        }
        partitions.append(partition)
      }
    }
    for index in partitions.indices where partitions[index].owner == nil {
      guard let member = partitions[index].subscribers.min(by: { counts[$0] < counts[$1] }) else { continue }
      partitions[index].owner = member
      counts[member] += 1
    }
    balance(&partitions, &counts)
    var result: [String: PartitionSets] = [:]
    for partition in partitions {
      guard let owner = partition.owner else { continue }
      result[members[owner].id, default: [:]][partition.topic, default: []].insert(partition.index)
    }
    return result
  }

  /// Moves partitions until no move makes two members more equal.
  private static func balance(_ partitions: inout [Partition], _ counts: inout [Int]) {
    var hasMoved = true
    while hasMoved {
      hasMoved = false
      guard let least = counts.min(), let most = counts.max(), most > least + 1 else { return }
      for index in partitions.indices {
        guard let owner = partitions[index].owner, counts[owner] > least + 1,
          let other = partitions[index].subscribers.min(by: { counts[$0] < counts[$1] }),
          counts[owner] > counts[other] + 1
        else { continue }
        partitions[index].owner = other
        counts[owner] -= 1
        counts[other] += 1
        hasMoved = true
      }
    }
  }
}
