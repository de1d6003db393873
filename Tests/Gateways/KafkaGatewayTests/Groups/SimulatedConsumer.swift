import Core
import KafkaProtocol
import Testing

@testable import KafkaGateway

/// A consumer that behaves as Kafka's clients do. It assigns partitions when it leads the group.
struct SimulatedConsumer {
  enum Phase: Equatable {
    /// Will join, with its id if it has one.
    case outside
    case joining(GroupFixture.Ticket)
    case syncing(GroupFixture.Ticket)
    case member
    /// Another consumer has its instance id, or its process has ended.
    case ended
  }

  let instance: String?
  /// Keeps its partitions while others join, and joins again after it has lost some.
  let isCooperative: Bool
  let version: Int16
  private(set) var phase = Phase.outside
  private(set) var id = ""
  private(set) var generation: Int32 = -1
  private(set) var partitions: Set<Int32> = []

  static let partitionCount: Int32 = 5

  init(instance: String?, isCooperative: Bool, version: Int16) {
    self.instance = instance
    self.isCooperative = isCooperative
    self.version = version
  }

  private var protocols: [(String, String)] {
    [(isCooperative ? "cooperative-sticky" : "range", isCooperative ? Self.text(partitions) : "")]
  }

  static func text(_ partitions: Set<Int32>) -> String {
    partitions.sorted().map(String.init).joined(separator: " ")
  }

  static func partitions(_ text: String) -> Set<Int32> {
    Set(text.split(separator: " ").compactMap { Int32($0) })
  }

  /// Sends the next request, or acts on the response to the last one.
  mutating func step(_ fixture: inout GroupFixture) {
    switch phase {
    case .outside:
      phase = .joining(
        fixture.join(id, instance: instance, protocols: protocols, rebalance: .seconds(20), version: version))
    case .joining(let ticket):
      guard let response = fixture.joins[ticket] else { return }
      if response.errorCode == .memberIDRequired {
        id = response.memberID
        phase = .outside
      } else if accepts(response.errorCode) {
        id = response.memberID
        generation = response.generationID
        let leads = response.leader == id && !response.skipAssignment
        phase = .syncing(
          fixture.sync(id, generation, instance: instance, leads ? assignments(response.members) : [:]))
      }
    case .syncing(let ticket):
      guard let response = fixture.syncs[ticket], accepts(response.errorCode) else { return }
      let assigned = Self.partitions(response.text)
      // The lost partitions are free once the group knows that nobody has them.
      let hasLost = isCooperative && !partitions.isSubset(of: assigned)
      partitions = assigned
      phase = hasLost ? .outside : .member
    case .member:
      let error = fixture.heartbeat(id, generation, instance: instance)
      if error == .rebalanceInProgress && !isCooperative { partitions = [] }
      _ = accepts(error)
    case .ended: break
    }
  }

  /// Reacts to an error.
  private mutating func accepts(_ error: KafkaError) -> Bool {
    switch error {
    case .none: return true
    case .rebalanceInProgress, .storageError: phase = .outside
    case .unknownMemberID, .illegalGeneration:
      partitions = []
      if error == .unknownMemberID { id = "" }
      phase = .outside
    case .fencedInstanceID: end()
    default:
      Issue.record("unexpected \(error)")
      end()
    }
    return false
  }

  private func assignments(_ members: [JoinGroupResponse.Member]) -> [String: String] {
    var owners: [Int32: String] = [:]
    if isCooperative {
      for member in members {
        for partition in Self.partitions(String(validating: member.metadata) ?? "") {
          owners[partition] = member.memberID
        }
      }
    }
    let ids = members.map(\.memberID).sorted()
    var assigned: [String: Set<Int32>] = [:]
    for partition in 0..<Self.partitionCount {
      let target = ids[Int(partition) % ids.count]
      // A partition that another member has must be given up first.
      if let owner = owners[partition], owner != target { continue }
      assigned[target, default: []].insert(partition)
    }
    return assigned.mapValues { Self.text($0) }
  }

  /// Ends without a word, as if it were killed.
  mutating func end() {
    phase = .ended
    partitions = []
  }

  /// Starts again after its end.
  mutating func restart() {
    phase = .outside
    id = ""
    generation = -1
    partitions = []
  }

  /// Learns that its connection was cut, and repeats its request.
  mutating func disconnect(_ fixture: inout GroupFixture) {
    switch phase {
    case .joining(let ticket), .syncing(let ticket):
      if fixture.joins[ticket] == nil && fixture.syncs[ticket] == nil { fixture.abandon(ticket) }
      phase = .outside
    case .outside, .member, .ended: break
    }
  }

  mutating func leave(_ fixture: inout GroupFixture) {
    // Static members leave without a word.
    if instance == nil && !id.isEmpty { _ = fixture.leave(id) }
    end()
  }
}
