import Core
import LibP2P
import LogReplication
import Runtime
import Testing

/// A's `LeaderState` with one partition, whose connected followers acknowledge a heartbeat every 100 ms.
private struct Leader {
  var state: LeaderState
  var time = 0
  var connected: Set<Int> = []
  var reachesEtcd = true

  init(_ value: Leadership, absent: [Int] = [], end: Int64 = 0) {
    state = LeaderState(value, absent: Set(absent.map { peers[$0] }), timing: ReplicationTiming(), now: at(0))
    state.written(key(0), end: end, highWatermark: 0)
  }

  /// An active leader to which all members are connected.
  init(nodes: Int, inSync: [Int]? = nil) {
    self.init(Leadership(nodes: nodes, inSync: inSync))
    for node in (inSync ?? Array(0..<nodes)).dropFirst() { connect(node) }
    #expect(actions() == [.activate])
  }

  mutating func actions() -> [LeaderState.Action] { state.actions(now: at(time)) }

  mutating func connect(_ node: Int, end: Int64 = 0) {
    #expect(state.admit(member(node), start: [key(0): end], now: at(time)) == .accepted)
    state.acknowledged(by: member(node).replica, [:], barrier: 0, now: at(time))
    connected.insert(node)
  }

  mutating func disconnect(_ node: Int) {
    state.disconnected(member(node).replica, now: at(time))
    connected.remove(node)
  }

  /// Sends a message that is never acknowledged.
  mutating func hang(_ node: Int) {
    state.sent(to: member(node).replica, isComplete: true, now: at(time))
    connected.remove(node)
  }

  mutating func acknowledge(_ node: Int, end: Int64? = nil, barrier: UInt64 = 0) {
    state.sent(to: member(node).replica, isComplete: true, now: at(time))
    state.acknowledged(
      by: member(node).replica, end.map { [key(0): $0] } ?? [:], barrier: barrier, now: at(time))
  }

  mutating func respond(_ outcome: LeadershipSwap.Outcome) { state.swapped(outcome, now: at(time)) }

  /// Lets time pass until there is an action, and returns it with the time that has passed.
  mutating func next(busy: Int? = nil) -> Step? {
    for delay in stride(from: 0, through: 40_000, by: 100) {
      if reachesEtcd { state.reachedStore(now: at(time)) }
      for node in connected { acknowledge(node) }
      if let busy { state.heard(from: member(busy).replica, now: at(time)) }
      switch actions().first {
      case .swap(let swap):
        return .propose(swap.new.inSync.map { peers.firstIndex(of: $0.node)! }, after: delay)
      case .stepDown(let reason): return .stepDown(reason, after: delay)
      case .some: return .other
      case nil: time += 100
      }
    }
    return nil
  }

  enum Step: Equatable {
    case propose([Int], after: Int)
    case stepDown(String, after: Int)
    case other
  }
}

@Suite struct LeaderStateTests {
  private let blocked = "does not respond, and cannot be removed from the in-sync set"

  @Test func aNewLeaderIsActiveWhenAllMembersHaveItsWholeLog() {
    var leader = Leader(Leadership(nodes: 3), end: 5)
    leader.connect(1, end: 5)
    #expect(leader.actions() == [])
    leader.connect(2, end: 3)
    #expect(leader.actions() == [.commit(key(0), upTo: 3)])
    leader.acknowledge(2, end: 5)
    #expect(leader.actions() == [.commit(key(0), upTo: 5), .activate])
  }

  @Test func aNewLeaderWaitsOnlyForNodesThatRespondedToItsProbe() {
    for (absent, delay) in [([2], 0), ([], 1000)] {
      var leader = Leader(Leadership(nodes: 3), absent: absent)
      leader.connect(1)
      #expect(leader.next() == .propose([0, 1], after: delay))
    }
  }

  @Test func aMemberIsRemovedWhenItsStreamEndsOrAnAcknowledgementIsLate() {
    var closed = Leader(nodes: 3)
    var late = Leader(nodes: 3)
    var healthy = Leader(nodes: 3)
    closed.disconnect(1)
    late.hang(1)
    #expect(closed.next() == .propose([0, 2], after: 0))
    #expect(late.next(busy: 1) == .propose([0, 2], after: 1000))
    #expect(healthy.next() == nil)
  }

  @Test func aRemovalTakesEffectOnlyWithASuccessfulRequest() {
    var leader = Leader(nodes: 3)
    let removed = leader.state.leadership.changed { $0.inSync.removeLast() }
    leader.disconnect(2)
    leader.state.written(key(0), end: 1, highWatermark: 0)
    leader.acknowledge(1, end: 1)
    for outcome in [LeadershipSwap.Outcome.unknown, .differs(removed), .swapped] {
      #expect(leader.next() == .propose([0, 1], after: 0))
      #expect(leader.actions() == [])
      #expect(leader.state.failures == (outcome == .unknown ? 0 : 1))
      leader.respond(outcome)
    }
    #expect(leader.actions() == [.commit(key(0), upTo: 1)])
    #expect(leader.state.failures == 0)
  }

  @Test func aNodeThatLeavesTheRosterLeavesTheSet() {
    var leader = Leader(nodes: 3)
    leader.state.roster.nodes.remove(at: 1)
    #expect(leader.next() == .propose([0, 2], after: 0))
  }

  @Test func aJoinerIsCountedBeforeItIsProposed() {
    var leader = Leader(nodes: 3, inSync: [0, 1])
    leader.connect(2)
    leader.acknowledge(2)
    leader.state.written(key(0), end: 2, highWatermark: 0)
    leader.acknowledge(1, end: 2)
    #expect(leader.actions() == [])
    leader.acknowledge(2, end: 1)
    #expect(leader.actions() == [.commit(key(0), upTo: 1)])
    leader.acknowledge(2, end: 2)
    #expect(leader.next() == .propose([0, 1, 2], after: 0))
  }

  @Test func anAbandonedJoinNeedsASuccessfulRequest() {
    var leader = Leader(nodes: 3, inSync: [0, 1])
    leader.connect(2)
    #expect(leader.next() == .propose([0, 1, 2], after: 0))
    leader.respond(.unknown)
    leader.disconnect(2)
    #expect(leader.next() == .propose([0, 1], after: 0))
    #expect(leader.state.counted.count == 3)
    leader.respond(.swapped)
    #expect(leader.state.counted.count == 2)
  }

  @Test func nobodyJoinsAFullSetOrWithoutEtcd() {
    var full = Leader(nodes: 6, inSync: [0, 1, 2, 3, 4])
    var cut = Leader(nodes: 3, inSync: [0, 1])
    cut.reachesEtcd = false
    cut.time = 3000
    full.connect(5)
    cut.connect(2)
    #expect(full.next() == nil)
    #expect(cut.next() == nil)
  }

  @Test func theDelayBeforeARejoinGrowsUntilTheNodeWasStableForAMinute() {
    var leader = Leader(nodes: 3)
    for (stable, delay) in [
      (0, 300), (0, 500), (0, 1000), (0, 2000), (0, 4000), (0, 8000), (0, 10_000), (60_000, 300),
    ] {
      leader.time += stable
      leader.acknowledge(2)
      leader.disconnect(2)
      #expect(leader.next() == .propose([0, 1], after: 0))
      leader.respond(.swapped)
      leader.connect(2)
      #expect(leader.next() == .propose([0, 1, 2], after: delay))
      leader.respond(.swapped)
    }
  }

  @Test func aReplacementJoinsWithoutADelayInOneRequest() {
    var leader = Leader(nodes: 3)
    leader.disconnect(1)
    leader.disconnect(2)
    #expect(leader.next() == .propose([0, 2], after: 0))
    leader.respond(.swapped)
    leader.connect(1)
    #expect(leader.next() == .propose([0, 1], after: 0))
  }

  @Test func aLeaderStepsDownWhenItCannotRemoveASilentMember() {
    let reason = "B \(blocked) because no other node can take its place"
    var silent = Leader(nodes: 3, inSync: [0, 1])
    var busy = Leader(nodes: 3, inSync: [0, 1])
    silent.hang(1)
    busy.hang(1)
    #expect(silent.next() == .stepDown(reason, after: 4000))
    #expect(busy.next(busy: 1) == .stepDown(reason, after: 34_900))

    for (absent, patience) in [([1], 12_000), ([1, 2], 4000)] {
      var cut = Leader(nodes: 3)
      for node in absent { cut.disconnect(node) }
      #expect(cut.next() == .propose([0, 2], after: 0))
      cut.respond(.unknown)
      #expect(cut.next() == .propose([0, 2], after: 0))
      #expect(cut.next() == .stepDown("B \(blocked) while etcd has no quorum", after: patience))
    }
  }

  @Test func aLeaderThatIsNotActiveWaitsForAsLongAsItReachesEtcd() {
    var leader = Leader(Leadership(nodes: 3, inSync: [0, 1]))
    #expect(leader.next() == nil)
    leader.reachesEtcd = false
    #expect(leader.next() == .stepDown("B \(blocked) because no other node can take its place", after: 3900))
  }

  @Test func aLeaderStepsDownForAnotherEpochOrHistory() {
    let known = Leadership(nodes: 3)
    let rows: [(value: Leadership, reason: String)] = [
      (
        known.changed {
          $0.epoch = 2
          $0.leader = member(1)
        }, "B has won epoch 2"
      ),
      (known.changed { $0.generation = .zero }, "the cluster was recovered on another node"),
      (
        Leadership(nodes: 3, inSync: [0, 1]),
        "etcd has another history of the cluster than this node; if it was restored from a backup, run `varve recover`"
      ),
    ]
    for row in rows {
      var leader = Leader(nodes: 3)
      leader.disconnect(1)
      #expect(leader.next() == .propose([0, 2], after: 0))
      leader.respond(.differs(row.value))
      #expect(leader.actions() == [.stepDown(reason: row.reason)])
    }
  }

  @Test func aCountedReplicaThatLacksCommittedRecordsIsRefused() {
    var leader = Leader(nodes: 4, inSync: [0, 1])
    leader.state.written(key(0), end: 2, highWatermark: 0)
    leader.acknowledge(1, end: 2)
    #expect(leader.actions() == [.commit(key(0), upTo: 2)])
    leader.connect(2)
    leader.acknowledge(2)
    #expect(leader.actions() == [])
    let admissions = (1...3).map { leader.state.admit(member($0), start: [key(0): 1], now: at(0)) }
    #expect(admissions == [.needsNewID, .later, .accepted])
  }

  @Test func aBarrierPassesWhenAllCountedFollowersHaveEchoedIt() {
    var leader = Leader(nodes: 3)
    leader.acknowledge(1, barrier: 9)
    let first = leader.state.requestBarrier()
    let second = leader.state.requestBarrier()
    leader.acknowledge(2, barrier: second)
    #expect(leader.actions() == [])
    leader.acknowledge(1, barrier: first)
    #expect(leader.actions() == [.barrierPassed(first)])
  }

  @Test func aDeletedPartitionDoesNotDelayTheActivation() {
    var leader = Leader(Leadership(nodes: 2), end: 5)
    leader.connect(1)
    #expect(leader.actions() == [])
    leader.state.deleted(key(0))
    #expect(leader.actions() == [.activate])
  }
}
