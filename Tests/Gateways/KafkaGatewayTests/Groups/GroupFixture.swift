import Core
import KafkaProtocol
import Runtime
import Testing

@testable import KafkaGateway

/// A consumer group with a clock, and the responses that it has sent.
struct GroupFixture {
  typealias Ticket = ClassicGroup.Ticket

  var group: ClassicGroup
  private(set) var now = MonotonicInstant(nanoseconds: 1_000_000_000_000)
  private(set) var joins: [Ticket: JoinGroupResponse] = [:]
  private(set) var syncs: [Ticket: SyncGroupResponse] = [:]
  /// The generations that were stored, and those that wait for it.
  private(set) var stored: [GroupMetadataValue] = []
  private(set) var unstored: [GroupMetadataValue] = []
  /// Requests that nobody waits for.
  private var abandoned: Set<Ticket> = []
  /// Stores generations at once.
  var storesAtOnce = true
  private var ticket: Ticket = 0
  private var nextMember = 0

  static let session = Duration.seconds(10)
  static let rebalance = Duration.seconds(60)

  init(_ limits: ClassicGroup.Limits = .init()) { group = ClassicGroup(id: "g", limits: limits) }

  // MARK: Requests

  /// - Parameter id: empty for a new member, whose id will be `m0`, `m1` and so on.
  mutating func join(
    _ id: String = "", instance: String? = nil, protocols: [(String, String)] = [("range", "a")],
    session: Duration = Self.session, rebalance: Duration = Self.rebalance, type: String = "consumer",
    version: Int16 = 3
  ) -> Ticket {
    let request = ClassicGroup.JoinRequest(
      memberID: id, instanceID: instance, clientID: "client", clientHost: "/127.0.0.1",
      sessionTimeout: session, rebalanceTimeout: rebalance, protocolType: type,
      protocols: protocols.map { name, metadata in
        JoinGroupRequest.SupportedProtocol {
          $0.name = name
          $0.metadata = ByteBuffer(metadata)
        }
      }, requiresMemberID: version >= 4, canSkipAssignment: version >= 9)
    ticket += 1
    let newID = "m\(nextMember)"
    if id.isEmpty { nextMember += 1 }
    perform(group.join(request, newID: newID, ticket: ticket, now: now))
    return ticket
  }

  /// - Parameter assignments: by member; only the leader has any.
  mutating func sync(
    _ id: String, _ generation: Int32, instance: String? = nil, _ assignments: [String: String] = [:],
    change: (inout SyncGroupRequest) -> Void = { _ in }
  ) -> Ticket {
    var request = SyncGroupRequest {
      $0.memberID = id
      $0.groupInstanceID = instance
      $0.generationID = generation
      $0.assignments = assignments.map { member, assignment in
        SyncGroupRequest.Assignment {
          $0.memberID = member
          $0.assignment = ByteBuffer(assignment)
        }
      }
    }
    change(&request)
    ticket += 1
    perform(group.sync(request, ticket: ticket, now: now))
    return ticket
  }

  mutating func heartbeat(_ id: String, _ generation: Int32, instance: String? = nil) -> KafkaError {
    let request = HeartbeatRequest {
      $0.memberID = id
      $0.generationID = generation
      $0.groupInstanceID = instance
    }
    return group.heartbeat(request, now: now)
  }

  mutating func commit(_ id: String, _ generation: Int32, instance: String? = nil) -> KafkaError {
    group.validateCommit(memberID: id, instanceID: instance, generation: generation, now: now)
  }

  mutating func leave(_ id: String, instance: String? = nil) -> KafkaError {
    let (error, actions) = group.leave(memberID: id, instanceID: instance, now: now)
    perform(actions)
    return error
  }

  mutating func abandon(_ ticket: Ticket) {
    abandoned.insert(ticket)
    group.abandon(ticket, now: now)
  }

  // MARK: Time and storage

  mutating func advance(by duration: Duration) {
    now = now.advanced(by: duration)
    perform(group.expire(now: now))
  }

  /// Stores the oldest generation that waits for it.
  mutating func store(_ error: KafkaError = .none) {
    let generation = unstored.removeFirst()
    if error == .none { stored.append(generation) }
    perform(group.recordStored(generation: generation.generation, error, now: now))
  }

  /// Restores the group from what was stored last. Requests are lost.
  mutating func restart(_ limits: ClassicGroup.Limits = .init()) {
    unstored = []
    group =
      stored.last.map { ClassicGroup(id: "g", $0, limits: limits, now: now) }
      ?? ClassicGroup(id: "g", limits: limits)
  }

  private mutating func perform(_ actions: ClassicGroup.Actions) {
    for ticket in actions.joins.map(\.ticket) + actions.syncs.map(\.ticket) {
      let isWaiting = ticket <= self.ticket && !abandoned.contains(ticket)
      #expect(isWaiting && joins[ticket] == nil && syncs[ticket] == nil, "one response each")
    }
    for (ticket, response) in actions.joins { joins[ticket] = response }
    for (ticket, response) in actions.syncs { syncs[ticket] = response }
    guard let generation = actions.stored else { return }
    unstored.append(generation)
    if storesAtOnce { store() }
  }

  // MARK: Steps of several members

  /// Has members join an empty group, and assigns `0`, `1` and so on to them.
  mutating func stabilize(
    _ count: Int, instances: [String?] = [], _ protocols: [(String, String)] = [("range", "a")]
  ) throws {
    let tickets = (0..<count).map { index in
      join(instance: instances.indices.contains(index) ? instances[index] : nil, protocols: protocols)
    }
    advance(by: .milliseconds(100))
    advance(by: .milliseconds(100))
    let ids = try tickets.map { try #require(joins[$0]).memberID }
    try assign(ids)
  }

  /// Requests the assignments of all members.
  mutating func assign(_ ids: [String]) throws {
    let leader = try #require(group.leader)
    let assignments = Dictionary(uniqueKeysWithValues: ids.enumerated().map { ($1, "\($0)") })
    for id in ids { _ = sync(id, group.generation, id == leader ? assignments : [:]) }
    try #require(group.state == .stable)
  }

  /// Has all members of a stable group join again.
  mutating func rejoin(_ ids: [String]) throws {
    let tickets = ids.map { join($0) }
    for ticket in tickets { #expect(joins[ticket]?.errorCode == KafkaError.none) }
    try assign(ids)
  }
}

extension GroupMetadataValue {
  var text: String { Hex.encode(encoded(version: 3).readable) }
}

extension SyncGroupResponse {
  var text: String { String(validating: assignment) ?? "" }
}
