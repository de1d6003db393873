import Core
import KafkaProtocol
import Runtime
import TestKit
import Testing

@testable import KafkaGateway

/// The errors of group calls. Clients react to each in another way.
@Suite struct GroupRefusalTests {
  private func error(_ fixture: GroupFixture, _ ticket: GroupFixture.Ticket) -> KafkaError? {
    fixture.joins[ticket]?.errorCode ?? fixture.syncs[ticket]?.errorCode
  }

  @Test func sessionTimeoutsHaveLimits() {
    var fixture = GroupFixture()
    for (seconds, expected) in [
      (5, KafkaError.invalidSessionTimeout), (6, nil), (1800, nil), (1801, .invalidSessionTimeout),
    ] {
      let ticket = fixture.join(session: .seconds(seconds))
      #expect(error(fixture, ticket) == expected, "\(seconds)")
    }
  }

  @Test func membersNeedACommonProtocol() throws {
    var fixture = GroupFixture()
    let none = fixture.join(protocols: [])
    let untyped = fixture.join(type: "")
    #expect(error(fixture, none) == .inconsistentGroupProtocol)
    #expect(error(fixture, untyped) == .inconsistentGroupProtocol)
    #expect(fixture.group.isEmpty)
    try fixture.stabilize(2, [("range", "a"), ("sticky", "a")])
    let other = fixture.join(protocols: [("new", "a")])
    let connect = fixture.join(type: "connect")
    #expect(error(fixture, other) == .inconsistentGroupProtocol)
    #expect(error(fixture, connect) == .inconsistentGroupProtocol)
    let changed = fixture.join("m0", protocols: [("new", "a")])
    #expect(error(fixture, changed) == .inconsistentGroupProtocol)
    #expect(fixture.group.state == .stable)
    // Once empty, the group takes any protocol.
    let ids = fixture.group.members.keys
    for id in ids { #expect(fixture.leave(id) == .none) }
    let new = fixture.join(protocols: [("new", "a")], type: "connect")
    fixture.advance(by: .milliseconds(100))
    #expect(error(fixture, new) == KafkaError.none && fixture.joins[new]?.protocolType == "connect")
  }

  @Test func groupsHaveALimitOfMembers() throws {
    var limits = ClassicGroup.Limits()
    limits.membersMaximum = 2
    var fixture = GroupFixture(limits)
    try fixture.stabilize(1)
    let second = fixture.join(version: 4)
    #expect(error(fixture, second) == .memberIDRequired)
    let third = fixture.join()
    #expect(error(fixture, third) == .groupMaximumSizeReached)
    let known = fixture.join("m1", version: 4)
    #expect(error(fixture, known) == nil)
  }

  @Test func unknownMembersAndWrongGenerations() throws {
    var fixture = GroupFixture()
    #expect(fixture.heartbeat("m0", 1) == .unknownMemberID)
    #expect(fixture.leave("m0") == .unknownMemberID)
    try fixture.stabilize(1)
    let join = fixture.join("other")
    let sync = fixture.sync("other", 1)
    #expect(error(fixture, join) == .unknownMemberID && error(fixture, sync) == .unknownMemberID)
    #expect(
      fixture.heartbeat("other", 1) == .unknownMemberID && fixture.commit("other", 1) == .unknownMemberID)
    for generation in [Int32(0), 2, -1] {
      let sync = fixture.sync("m0", generation)
      #expect(error(fixture, sync) == .illegalGeneration)
      #expect(fixture.heartbeat("m0", generation) == .illegalGeneration)
      #expect(fixture.commit("m0", generation) == .illegalGeneration)
    }
  }

  @Test func assignmentsOfAnotherProtocol() throws {
    var fixture = GroupFixture()
    _ = fixture.join()
    fixture.advance(by: .milliseconds(100))
    let wrongType = fixture.sync("m0", 1) { $0.protocolType = "connect" }
    let wrongName = fixture.sync("m0", 1) { $0.protocolName = "sticky" }
    #expect(error(fixture, wrongType) == .inconsistentGroupProtocol)
    #expect(error(fixture, wrongName) == .inconsistentGroupProtocol)
    let right = fixture.sync("m0", 1) {
      $0.protocolType = "consumer"
      $0.protocolName = "range"
    }
    #expect(error(fixture, right) == KafkaError.none)
  }

  @Test func commitsDuringARebalance() throws {
    var fixture = GroupFixture()
    #expect(fixture.commit("", -1) == .none, "a consumer without a group")
    let join = fixture.join()
    fixture.advance(by: .milliseconds(100))
    try #require(error(fixture, join) == KafkaError.none)
    #expect(fixture.commit("m0", 1) == .rebalanceInProgress)
    try fixture.assign(["m0"])
    #expect(fixture.commit("m0", 1) == .none)
    #expect(fixture.commit("", -1) == .unknownMemberID)
    _ = fixture.join()
    #expect(fixture.group.state == .preparingRebalance && fixture.commit("m0", 1) == .none)
    let sync = fixture.sync("m0", 1)
    #expect(error(fixture, sync) == .rebalanceInProgress)
  }
}

/// Members with an instance id, which keep their partitions when they restart.
@Suite struct StaticMemberTests {
  @Test func aRestartWithinTheSessionChangesNothing() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2, instances: ["x", "y"])
    let join = fixture.join(instance: "y", version: 5)
    let response = try #require(fixture.joins[join])
    #expect(response.errorCode == KafkaError.none && response.generationID == 1 && response.memberID == "m2")
    #expect(fixture.group.state == .stable && fixture.heartbeat("m0", 1, instance: "x") == .none)
    let sync = fixture.sync("m2", 1, instance: "y")
    #expect(fixture.syncs[sync]?.text == "1")
    // The old one must end.
    #expect(fixture.heartbeat("m1", 1, instance: "y") == .fencedInstanceID)
    #expect(fixture.commit("m1", 1, instance: "y") == .fencedInstanceID)
    let oldJoin = fixture.join("m1", instance: "y")
    let oldSync = fixture.sync("m1", 1, instance: "y")
    #expect(fixture.joins[oldJoin]?.errorCode == .fencedInstanceID)
    #expect(fixture.syncs[oldSync]?.errorCode == .fencedInstanceID)
    #expect(fixture.leave("m1", instance: "y") == .fencedInstanceID)
    #expect(fixture.stored.last?.text == fixture.group.metadata.text)
  }

  @Test(arguments: [Int16(5), 9])
  func aLeaderThatRestartsKeepsTheAssignments(version: Int16) throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2, instances: ["x", "y"])
    let join = fixture.join(instance: "x", version: version)
    let response = try #require(fixture.joins[join])
    #expect(response.generationID == 1 && response.memberID == "m2")
    #expect(response.skipAssignment == (version >= 9))
    // Older clients would assign partitions if they saw that they are the leader.
    #expect(response.leader == (version >= 9 ? "m2" : "m0"))
    #expect(response.members.count == (version >= 9 ? 2 : 0))
    let sync = fixture.sync("m2", 1, instance: "x")
    #expect(fixture.syncs[sync]?.text == "0")
    // It leads the next generation, too.
    let again = fixture.join("m2", instance: "x", version: version)
    #expect(fixture.joins[again] == nil && fixture.group.state == .preparingRebalance)
  }

  @Test func anotherSubscriptionStartsARebalance() throws {
    var fixture = GroupFixture()
    func subscription(_ topics: [String], owned: [Int32]) -> String {
      let value = ConsumerProtocolSubscription {
        $0.topics = topics
        $0.userData = ByteBuffer()
        $0.ownedPartitions = owned.map { partition in
          ConsumerProtocolSubscription.OwnedPartition {
            $0.name = "a"
            $0.partitions = [partition]
          }
        }
      }.encoded(version: 1)
      return String(validating: value) ?? ""
    }
    try fixture.stabilize(2, instances: ["x", "y"], [("sticky", subscription(["a", "b"], owned: [1]))])
    // A consumer that restarts owns no partitions yet.
    let restarted = fixture.join(
      instance: "y", protocols: [("sticky", subscription(["b", "a"], owned: []))], version: 5)
    #expect(fixture.joins[restarted]?.generationID == 1 && fixture.group.state == .stable)
    let changed = fixture.join(
      instance: "y", protocols: [("sticky", subscription(["a", "c"], owned: []))], version: 5)
    #expect(fixture.joins[changed] == nil && fixture.group.state == .preparingRebalance)
  }

  @Test func requestsOfAReplacedMemberAreAnswered() throws {
    var fixture = GroupFixture()
    let first = fixture.join(instance: "x")
    let second = fixture.join(instance: "x")
    #expect(fixture.joins[first]?.errorCode == .fencedInstanceID)
    fixture.advance(by: .milliseconds(100))
    fixture.advance(by: .milliseconds(100))
    #expect(fixture.joins[second]?.memberID == "m1" && fixture.joins[second]?.members.count == 1)
    fixture.storesAtOnce = false
    let sync = fixture.sync("m1", 1, instance: "x", ["m1": "x"])
    _ = fixture.join(instance: "x")
    #expect(fixture.syncs[sync]?.errorCode == .fencedInstanceID)
  }

  @Test func aMemberThatIsRestartingKeepsItsPlaceInARebalance() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2, instances: ["x", nil])
    let third = fixture.join(rebalance: .seconds(5))
    let second = fixture.join("m1", rebalance: .seconds(5))
    // The session of x is longer than its rebalance timeout.
    let restarted = fixture.join(instance: "x", session: .seconds(100), rebalance: .seconds(5))
    try #require([second, third, restarted].allSatisfy { fixture.joins[$0]?.generationID == 2 })
    try fixture.assign(["m1", "m2", "m3"])
    let fourth = fixture.join(rebalance: .seconds(5))
    let others = [fixture.join("m1", rebalance: .seconds(5)), fixture.join("m2", rebalance: .seconds(5))]
    fixture.advance(by: .seconds(5))
    #expect(
      others.allSatisfy { fixture.joins[$0]?.generationID == 3 } && fixture.joins[fourth]?.generationID == 3)
    #expect(fixture.group.members.values.contains { $0.instanceID == "x" })
  }

  @Test func operatorsRemoveMembersByTheirInstance() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2, instances: ["x", "y"])
    #expect(fixture.leave("", instance: "z") == .unknownMemberID)
    #expect(fixture.leave("", instance: "x") == .none)
    #expect(fixture.heartbeat("m1", 1, instance: "y") == .rebalanceInProgress)
  }
}

/// Groups that are restored from what is stored.
@Suite struct RestoredGroupTests {
  @Test func membersContinueWithoutARebalance() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(3, instances: ["x", nil, nil])
    let before = fixture.group.metadata.text
    fixture.restart()
    #expect(fixture.group.metadata.text == before && fixture.group.state == .stable)
    #expect(fixture.heartbeat("m0", 1, instance: "x") == .none && fixture.heartbeat("m1", 1) == .none)
    #expect(fixture.commit("m1", 1) == .none)
    let sync = fixture.sync("m1", 1)
    #expect(fixture.syncs[sync]?.text == "1")
    fixture.advance(by: .seconds(9))
    #expect(fixture.heartbeat("m0", 1) == .none && fixture.heartbeat("m1", 1) == .none)
    // The third does not return.
    fixture.advance(by: .seconds(1))
    #expect(fixture.heartbeat("m0", 1) == .rebalanceInProgress)
    try fixture.rejoin(["m0", "m1"])
    #expect(fixture.group.generation == 2)
  }

  /// A new id is stored with the next generation, so the group may have an earlier one.
  @Test func aStaticMemberThatTheNodeKnowsByAnEarlierIDJoinsAgain() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(1, instances: ["x"])
    fixture.storesAtOnce = false
    let join = fixture.join(instance: "x")
    #expect(fixture.joins[join]?.memberID == "m1")
    fixture.restart()
    #expect(fixture.heartbeat("m1", 1, instance: "x") == .unknownMemberID)
    let late = fixture.join("m1", instance: "x")
    let again = fixture.join(instance: "x")
    #expect(fixture.joins[late]?.errorCode == .unknownMemberID)
    #expect(fixture.joins[again]?.errorCode == KafkaError.none && fixture.joins[again]?.generationID == 1)
    #expect(fixture.heartbeat("m1", 1, instance: "x") == .fencedInstanceID)
  }

  @Test func aNewIDThatCannotBeStoredIsStoredLater() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(1, instances: ["x"])
    fixture.storesAtOnce = false
    _ = fixture.join(instance: "x")
    fixture.store(.storageError)
    #expect(fixture.unstored.isEmpty && fixture.stored.last?.text != fixture.group.metadata.text)
    fixture.advance(by: .seconds(1))
    fixture.store()
    #expect(fixture.stored.last?.text == fixture.group.metadata.text && fixture.group.state == .stable)
  }

  @Test func aFollowerWithSeveralProtocolsContinuesToo() throws {
    var fixture = GroupFixture()
    let protocols = [("range", "a"), ("roundrobin", "a")]
    try fixture.stabilize(2, protocols)
    fixture.restart()
    // Only the selected protocol is stored, so the member seems to have changed. It must not end with an error.
    let follower = fixture.join("m1", protocols: protocols)
    let leader = fixture.join("m0", protocols: protocols)
    #expect(fixture.joins[follower]?.errorCode == KafkaError.none)
    #expect(fixture.joins[leader]?.errorCode == KafkaError.none)
  }

  @Test func emptyGroupsKeepTheirGeneration() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(1)
    #expect(fixture.leave("m0") == .none)
    fixture.restart()
    #expect(fixture.group.isEmpty && fixture.group.state == .empty)
    let join = fixture.join(type: "connect")
    fixture.advance(by: .milliseconds(100))
    #expect(fixture.joins[join]?.generationID == 3)
  }
}
