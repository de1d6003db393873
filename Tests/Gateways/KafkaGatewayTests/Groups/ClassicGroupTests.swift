import Core
import KafkaProtocol
import Runtime
import TestKit
import Testing

@testable import KafkaGateway

/// Joining, leaving and rebalancing as Kafka's clients expect it.
@Suite struct ClassicGroupTests {
  // MARK: Joining

  @Test func newMembersReceiveAnIDWithWhichTheyJoin() throws {
    var fixture = GroupFixture()
    let first = fixture.join(version: 4)
    #expect(fixture.joins[first]?.errorCode == .memberIDRequired)
    #expect(fixture.joins[first]?.memberID == "m0")
    #expect(!fixture.group.isEmpty && fixture.group.state == .empty)
    let second = fixture.join("m0", version: 4)
    #expect(fixture.joins[second] == nil && fixture.group.state == .preparingRebalance)
    fixture.advance(by: .milliseconds(100))
    let response = try #require(fixture.joins[second])
    #expect(response.errorCode == KafkaError.none && response.generationID == 1 && response.memberID == "m0")
    #expect(response.leader == "m0" && response.members.map(\.memberID) == ["m0"])
    #expect(response.protocolName == "range" && response.protocolType == "consumer")
  }

  @Test func staticMembersAndOldClientsJoinInOneStep() {
    for (instance, version) in [("i", Int16(9)), (nil, 3)] {
      var fixture = GroupFixture()
      let ticket = fixture.join(instance: instance, version: version)
      fixture.advance(by: .milliseconds(100))
      #expect(fixture.joins[ticket]?.errorCode == KafkaError.none)
    }
  }

  @Test func emptyGroupsWaitForFurtherMembers() {
    var fixture = GroupFixture()
    var tickets = [fixture.join()]
    for _ in 0..<4 {
      fixture.advance(by: .milliseconds(60))
      tickets.append(fixture.join())
    }
    #expect(fixture.joins.isEmpty)
    fixture.advance(by: .milliseconds(100))
    fixture.advance(by: .milliseconds(100))
    #expect(tickets.allSatisfy { fixture.joins[$0]?.generationID == 1 })
  }

  @Test func theInitialDelayHasALimit() {
    var fixture = GroupFixture()
    let first = fixture.join()
    for _ in 0..<40 {
      fixture.advance(by: .milliseconds(75))
      _ = fixture.join()
    }
    #expect(fixture.joins[first]?.generationID == 1)
  }

  @Test func aNewMemberMakesAllOthersJoinAgain() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2)
    let third = fixture.join()
    #expect(fixture.heartbeat("m0", 1) == .rebalanceInProgress)
    #expect(fixture.heartbeat("m1", 1) == .rebalanceInProgress)
    let first = fixture.join("m0")
    #expect(fixture.joins[first] == nil)
    let second = fixture.join("m1")
    #expect([first, second, third].map { fixture.joins[$0]?.generationID } == [2, 2, 2])
    // Only the leader receives the members.
    #expect([first, second, third].map { fixture.joins[$0]?.members.count } == [3, 0, 0])
    #expect([first, second, third].allSatisfy { fixture.joins[$0]?.leader == "m0" })
    try fixture.assign(["m0", "m1", "m2"])
  }

  @Test func membersThatDoNotJoinAgainAreRemoved() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2)
    let third = fixture.join(rebalance: .seconds(20))
    let first = fixture.join("m0", rebalance: .seconds(5))
    // The longest timeout counts, that of m1. It lives, but it does not join.
    for _ in 0..<11 {
      fixture.advance(by: .seconds(5))
      #expect(fixture.heartbeat("m1", 1) == .rebalanceInProgress)
    }
    #expect(fixture.joins[first] == nil)
    fixture.advance(by: .seconds(5))
    #expect(fixture.joins[first]?.generationID == 2 && fixture.joins[third]?.generationID == 2)
    #expect(fixture.joins[first]?.members.map(\.memberID) == ["m0", "m2"])
    #expect(fixture.heartbeat("m1", 1) == .unknownMemberID)
    let late = fixture.join("m1")
    #expect(fixture.joins[late]?.errorCode == .unknownMemberID)
  }

  @Test func aMemberThatReceivedAnIDAndDoesNotJoinDelaysOthersForItsSessionOnly() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(1)
    _ = fixture.join(version: 4)
    let second = fixture.join()
    let first = fixture.join("m0")
    #expect(fixture.joins[first] == nil)
    fixture.advance(by: GroupFixture.session)
    #expect(fixture.joins[first]?.generationID == 2 && fixture.joins[second]?.generationID == 2)
    let late = fixture.join("m1", version: 4)
    #expect(fixture.joins[late]?.errorCode == .unknownMemberID)
  }

  @Test func theProtocolOfMostMembersIsSelected() throws {
    let cases: [([[String]], String)] = [
      ([["range", "sticky"]], "range"),
      ([["range", "sticky"], ["sticky", "range"], ["sticky", "range"]], "sticky"),
      // The favourite of most is unknown to one.
      ([["new", "range"], ["new", "range"], ["range"]], "range"),
      ([["b", "a"], ["a", "b"]], "a"),
    ]
    for (members, selected) in cases {
      var fixture = GroupFixture()
      let tickets = members.map { names in fixture.join(protocols: names.map { ($0, "\($0) of \(names[0])") })
      }
      fixture.advance(by: .milliseconds(100))
      fixture.advance(by: .milliseconds(100))
      #expect(tickets.allSatisfy { fixture.joins[$0]?.protocolName == selected }, "\(members)")
      // The leader receives the metadata of this protocol.
      let metadata = fixture.joins[tickets[0]]?.members.map { String(validating: $0.metadata) }
      #expect(metadata == members.map { "\(selected) of \($0[0])" })
    }
  }

  // MARK: Assignments

  @Test func assignmentsAreSentOnceTheGenerationIsStored() throws {
    var fixture = GroupFixture()
    fixture.storesAtOnce = false
    let tickets = (0..<3).map { _ in fixture.join() }
    fixture.advance(by: .milliseconds(100))
    fixture.advance(by: .milliseconds(100))
    try #require(tickets.allSatisfy { fixture.joins[$0] != nil })
    let follower = fixture.sync("m1", 1)
    let leader = fixture.sync("m0", 1, ["m0": "x", "m1": "y"])
    #expect(fixture.syncs.isEmpty && fixture.group.state == .completingRebalance)
    fixture.store()
    #expect(fixture.group.state == .stable)
    #expect(fixture.syncs[leader]?.text == "x" && fixture.syncs[follower]?.text == "y")
    // It requests its assignment later, and has none.
    let late = fixture.sync("m2", 1)
    #expect(fixture.syncs[late]?.errorCode == KafkaError.none && fixture.syncs[late]?.text == "")
  }

  @Test func aGenerationThatCannotBeStoredIsRepeated() throws {
    var fixture = GroupFixture()
    fixture.storesAtOnce = false
    _ = fixture.join()
    fixture.advance(by: .milliseconds(100))
    let sync = fixture.sync("m0", 1, ["m0": "x"])
    fixture.store(.storageError)
    #expect(fixture.syncs[sync]?.errorCode == .storageError)
    #expect(fixture.heartbeat("m0", 1) == .rebalanceInProgress)
    let join = fixture.join("m0")
    #expect(fixture.joins[join]?.generationID == 2)
  }

  @Test func aLeaderThatSendsNoAssignmentsIsReplaced() throws {
    var fixture = GroupFixture()
    let tickets = (0..<2).map { _ in fixture.join() }
    fixture.advance(by: .milliseconds(100))
    fixture.advance(by: .milliseconds(100))
    try #require(tickets.allSatisfy { fixture.joins[$0]?.leader == "m0" })
    let follower = fixture.sync("m1", 1)
    fixture.advance(by: GroupFixture.session)
    #expect(fixture.syncs[follower]?.errorCode == .rebalanceInProgress)
    let join = fixture.join("m1")
    #expect(fixture.joins[join]?.leader == "m1" && fixture.joins[join]?.generationID == 2)
  }

  @Test func aLeaderThatLivesButSendsNoAssignmentsIsReplaced() throws {
    var fixture = GroupFixture()
    let tickets = (0..<2).map { _ in fixture.join() }
    fixture.advance(by: .milliseconds(100))
    fixture.advance(by: .milliseconds(100))
    try #require(tickets.allSatisfy { fixture.joins[$0]?.leader == "m0" })
    let follower = fixture.sync("m1", 1)
    for _ in 0..<11 {
      fixture.advance(by: .seconds(5))
      #expect(fixture.heartbeat("m0", 1) == .none)
    }
    fixture.advance(by: .seconds(5))
    #expect(fixture.syncs[follower]?.errorCode == .rebalanceInProgress)
    #expect(fixture.heartbeat("m0", 1) == .unknownMemberID)
  }

  @Test func aJoiningMemberInterruptsAssignments() throws {
    var fixture = GroupFixture()
    fixture.storesAtOnce = false
    _ = fixture.join()
    fixture.advance(by: .milliseconds(100))
    let sync = fixture.sync("m0", 1, ["m0": "x"])
    let second = fixture.join()
    #expect(fixture.syncs[sync]?.errorCode == .rebalanceInProgress)
    // Too late: its generation has ended.
    fixture.store()
    #expect(fixture.group.state == .preparingRebalance)
    let first = fixture.join("m0")
    #expect(fixture.joins[first]?.generationID == 2 && fixture.joins[second]?.generationID == 2)
  }

  // MARK: Members

  @Test func joiningAgainStartsARebalanceOnlyIfSomethingChanged() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2)
    let follower = fixture.join("m1")
    #expect(fixture.joins[follower]?.generationID == 1 && fixture.group.state == .stable)
    let assignment = fixture.sync("m1", 1)
    #expect(fixture.syncs[assignment]?.text == "1")
    // The leader requests a rebalance that way, for example for new partitions.
    let leader = fixture.join("m0")
    #expect(fixture.joins[leader] == nil && fixture.group.state == .preparingRebalance)
    let other = fixture.join("m1")
    #expect(fixture.joins[leader]?.generationID == 2 && fixture.joins[other]?.generationID == 2)
    // The response was lost: the member joins again and receives it.
    let repeated = fixture.join("m1")
    #expect(fixture.joins[repeated]?.generationID == 2)
    try fixture.assign(["m0", "m1"])
    let changed = fixture.join("m1", protocols: [("range", "a,b")])
    #expect(fixture.joins[changed] == nil && fixture.heartbeat("m0", 2) == .rebalanceInProgress)
  }

  /// Members keep their partitions, revoke what the leader takes away, and join a second time.
  @Test func cooperativeMembersJoinTwice() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(1, [("cooperative-sticky", "owned: ")])
    let second = fixture.join(protocols: [("cooperative-sticky", "owned: ")])
    #expect(fixture.commit("m0", 1) == .none, "commits are taken while the others join")
    let first = fixture.join("m0", protocols: [("cooperative-sticky", "owned: 0, 1")])
    #expect(fixture.joins[first]?.generationID == 2 && fixture.joins[second]?.generationID == 2)
    #expect(fixture.commit("m0", 2) == .rebalanceInProgress)
    _ = fixture.sync("m1", 2)
    let revoking = fixture.sync("m0", 2, ["m0": "0"])
    #expect(fixture.syncs[revoking]?.text == "0" && fixture.group.state == .stable)
    #expect(fixture.commit("m0", 2) == .none)
    let again = fixture.join("m0", protocols: [("cooperative-sticky", "owned: 0")])
    #expect(fixture.joins[again] == nil, "not the generation that the member wants to leave")
    let other = fixture.join("m1", protocols: [("cooperative-sticky", "owned: ")])
    #expect(fixture.joins[again]?.generationID == 3 && fixture.joins[other]?.generationID == 3)
    _ = fixture.sync("m0", 3, ["m0": "0", "m1": "1"])
    let assigned = fixture.sync("m1", 3)
    #expect(fixture.syncs[assigned]?.text == "1")
  }

  @Test func allRequestsOfAMemberProlongItsSession() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2)
    for step in 0..<8 {
      fixture.advance(by: .seconds(9))
      #expect(fixture.heartbeat("m0", 1) == .none)
      switch step % 4 {
      case 0: #expect(fixture.heartbeat("m1", 1) == .none)
      case 1: #expect(fixture.commit("m1", 1) == .none)
      case 2:
        let sync = fixture.sync("m1", 1)
        #expect(fixture.syncs[sync]?.text == "1")
      default:
        let join = fixture.join("m1")
        #expect(fixture.joins[join]?.generationID == 1)
      }
    }
    fixture.advance(by: .seconds(9))
    #expect(fixture.heartbeat("m0", 1) == .none)
    fixture.advance(by: .seconds(1))
    #expect(fixture.heartbeat("m0", 1) == .rebalanceInProgress)
    #expect(fixture.heartbeat("m1", 1) == .unknownMemberID)
  }

  @Test func membersThatLeaveMakeRoomAtOnce() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(3)
    #expect(fixture.leave("m0") == .none)
    #expect(fixture.leave("m0") == .unknownMemberID)
    #expect(fixture.heartbeat("m1", 1) == .rebalanceInProgress)
    try fixture.rejoin(["m1", "m2"])
    #expect(fixture.group.leader == "m1")
    #expect(fixture.leave("m1") == .none)
    #expect(fixture.leave("m2") == .none)
    #expect(fixture.group.isEmpty && fixture.group.state == .empty)
    #expect(fixture.stored.last?.members.count == 0 && fixture.group.rebalanceDeadline == nil)
  }

  @Test func aMemberMayLeaveBeforeItHasJoined() {
    var fixture = GroupFixture()
    _ = fixture.join(version: 4)
    #expect(fixture.leave("m0") == .none)
    #expect(fixture.group.isEmpty)
  }

  @Test func aMemberThatDisconnectsHasItsSessionToReturn() throws {
    var fixture = GroupFixture()
    try fixture.stabilize(2)
    let lost = fixture.join("m0")
    fixture.abandon(lost)
    fixture.advance(by: .seconds(9))
    let second = fixture.join("m1")
    #expect(fixture.joins[second] == nil)
    let first = fixture.join("m0")
    #expect(fixture.joins[first]?.generationID == 2 && fixture.joins[second]?.generationID == 2)
    #expect(fixture.joins[lost] == nil)
    let sync = fixture.sync("m1", 2)
    fixture.abandon(sync)
    fixture.advance(by: .seconds(9))
    #expect(fixture.heartbeat("m1", 2) == .none)
  }
}
