import Core
import LibP2P
import LogReplication
import Runtime
import Testing

@Suite struct ElectionTests {
  private typealias Opinion = Election.Opinion

  private func election(on node: Int, _ known: Leadership = Leadership(nodes: 3)) -> Election {
    Election(own: member(node), known: known, timing: ReplicationTiming(), now: at(0))
  }

  /// The first time, in steps of 100 ms, at which the node would probe.
  private func firstProbe(of election: Election) -> Int? {
    var election = election
    return stride(from: 0, through: 20_000, by: 100).first { election.tick(now: at($0)) == .probe }
  }

  private func swap(of action: Election.Action?) throws -> LeadershipSwap {
    try #require(action.flatMap { if case .swap(let swap) = $0 { swap } else { nil } })
  }

  /// Lets B campaign with the support of C.
  private func campaign(_ election: inout Election, at time: Int = 3000) throws -> LeadershipSwap {
    #expect(election.tick(now: at(time)) == .probe)
    let opinions = [Opinion(node: peers[2], hasLeader: false)]
    return try swap(of: election.probed(opinions, ends: [:], defect: nil, now: at(time)))
  }

  @Test func membersCampaignInTurnAndTheFormerLeaderLast() {
    let rows: [(node: Int, inSync: [Int], probe: Int?)] = [
      (1, [0, 1, 2], 2000), (2, [0, 1, 2], 2200), (0, [0, 1, 2], 2400),
      (2, [0, 2], 2000), (1, [0, 2], nil),
      (0, [0], 0), (1, [0], nil),
    ]
    for row in rows {
      let election = election(on: row.node, Leadership(nodes: 3, inSync: row.inSync))
      #expect(firstProbe(of: election) == row.probe, "\(row)")
    }
  }

  @Test(arguments: [false, true])
  func anUpgradedNodeShutsOutOlderNodesOnlyIfTheRestCanCommit(isTakeOver: Bool) throws {
    func attempt(upgraded: Set<PeerID>) -> Election.Action? {
      var election = election(on: 1, Leadership(nodes: 3).changed { $0.format = 0 })
      election.upgradedNodes = upgraded
      if isTakeOver { return election.takeOver() }
      #expect(election.tick(now: at(3000)) == .probe)
      return election.probed(
        [Opinion(node: peers[2], hasLeader: false)], ends: [:], defect: nil, now: at(3000))
    }
    #expect(attempt(upgraded: []) == nil)
    #expect(try swap(of: attempt(upgraded: [peers[2]])).new.format == Leadership.newestFormat)
  }

  @Test func aLeaderOrAnotherWinnerDelaysTheCampaign() {
    let known = Leadership(nodes: 3)
    let rows: [(value: Leadership, probe: Int?)] = [
      (
        known.changed {
          $0.epoch = 2
          $0.leader = member(2)
        }, 3200
      ),
      (
        known.changed {
          $0.epoch = 2
          $0.leader = member(1)
        }, 2400
      ),
      (known.changed { $0.roster.name = "renamed" }, 2000),
      (known.changed { $0.inSync.remove(at: 1) }, nil),
      (
        known.changed {
          $0.epoch = 2
          $0.generation = .zero
        }, 2000
      ),
    ]
    for (index, row) in rows.enumerated() {
      var election = election(on: 1)
      election.observe(row.value, now: at(1000))
      election.observe(known, now: at(1000))
      #expect(firstProbe(of: election) == row.probe, "row \(index)")
    }
    var election = election(on: 1)
    election.heardFromLeader(now: at(1500))
    #expect(firstProbe(of: election) == 3500)
  }

  @Test func probesCanVetoTheCampaign() {
    var known = Leadership(nodes: 4, inSync: [0, 1, 2])
    known.roster.nodes[3].isWitness = true
    func opinion(_ node: Int, hasLeader: Bool = false, _ highWatermarks: [PartitionKey: Int64] = [:])
      -> Opinion
    {
      Opinion(node: peers[node], hasLeader: hasLeader, highWatermarks: highWatermarks)
    }
    let rows: [(opinions: [Opinion], defect: String?, obstacle: String?)] = [
      ([opinion(2)], nil, nil),
      ([opinion(2, [key(0): 5, key(1): 9])], nil, nil),
      ([opinion(2)], "a partition is stopped", "a partition is stopped"),
      ([opinion(0), opinion(2, hasLeader: true)], nil, "C still has a leader"),
      (
        [opinion(2, [key(0): 6])], nil,
        "this node has lost records, and lets the others campaign first"
      ),
      ([], nil, "only 1 of the 2 nodes that a commit needs responded"),
      ([opinion(3)], nil, "only 1 of the 2 nodes that a commit needs responded"),
    ]
    for row in rows {
      var election = election(on: 1, known)
      #expect(election.tick(now: at(2000)) == .probe)
      let action = election.probed(row.opinions, ends: [key(0): 5], defect: row.defect, now: at(2000))
      #expect(election.obstacle == row.obstacle)
      #expect((action == nil) == (row.obstacle != nil))
      #expect(firstProbe(of: election) == (row.obstacle == nil ? nil : 2200))
    }
  }

  @Test func oneOfTwoNodesCampaignsAlone() {
    var election = election(on: 1, Leadership(nodes: 2))
    #expect(election.tick(now: at(2000)) == .probe)
    #expect(election.probed([], ends: [:], defect: nil, now: at(2000)) != nil)
  }

  @Test func aLeaderThatReturnsDuringTheProbeEndsTheCampaign() {
    var election = election(on: 1, Leadership(nodes: 2))
    #expect(election.tick(now: at(2000)) == .probe)
    election.heardFromLeader(now: at(2100))
    #expect(election.probed([], ends: [:], defect: nil, now: at(2200)) == nil)
  }

  @Test func theWinnerRaisesTheEpochAndKeepsTheSet() throws {
    var election = election(on: 1)
    let swap = try campaign(&election)
    #expect(
      swap.new
        == Leadership(nodes: 3).changed {
          $0.epoch = 2
          $0.leader = member(1)
        })
    #expect(election.swapped(.swapped, now: at(3000)) == .lead(swap.new, absent: [peers[0], peers[1]]))
  }

  @Test func aWinnerThatKnowsOfALaterOneDoesNotLead() throws {
    var election = election(on: 1)
    let swap = try campaign(&election)
    election.observe(
      swap.new.changed {
        $0.epoch = 3
        $0.leader = member(2)
      }, now: at(3000))
    #expect(election.swapped(.swapped, now: at(3000)) == nil)
  }

  @Test func aNodeThatHasLostTheResponseCampaignsForTheNextEpochWithMoreTime() throws {
    var election = election(on: 1)
    let lost = try campaign(&election)
    #expect(election.swapped(.unknown, now: at(3000)) == nil)
    #expect(try campaign(&election) == lost)
    #expect(election.swapped(.differs(lost.new), now: at(3000)) == nil)
    #expect(election.failures == 1)
    #expect(try campaign(&election).new.epoch == 3)
    election.heardFromLeader(now: at(3000))
    #expect(election.failures == 0)
  }

  @Test func requestsGetMoreTimeAfterSomeFailures() {
    let timeouts = [0, 4, 5, 6, 100].map { ReplicationTiming().requestTimeout(afterFailures: $0).simulated }
    #expect(timeouts == [500, 500, 1000, 1500, 5000])
  }

  @Test(arguments: [
    (1, [500, 2000, 2500, 200, 500, 2000, 5000, 5000]),
    (2, [1000, 4000, 5000, 200, 500, 2000, 5000, 5000]),
    (20, [10_000, 40_000, 50_000, 2000, 5000, 20_000, 50_000, 50_000]),
  ])
  func theElectionTimeoutScalesTheOtherTimeouts(seconds: Int, milliseconds: [Int]) {
    let timing = ReplicationTiming(electionTimeout: .seconds(seconds))
    let timeouts = [
      timing.acknowledgement, timing.blockage, timing.diskStall, timing.stagger,
      timing.requestTimeout(afterFailures: 0), timing.read, timing.peerOptions.silenceMaximum,
      timing.peerOptions.handshakeTimeout,
    ]
    #expect(timeouts == milliseconds.map { .milliseconds($0) })
  }

  @Test func anEtcdFromABackupIsReported() throws {
    let old = Leadership(nodes: 3)
    var election = election(on: 1, old.changed())
    _ = try campaign(&election)
    #expect(election.swapped(.differs(old), now: at(3000)) == nil)
    #expect(election.obstacle?.contains("varve recover") == true)
    #expect(firstProbe(of: election) == 4000)
  }

  @Test func aSuccessorRepeatsItsRequestOnlyWithinTheEpochOfItsLeader() throws {
    let known = Leadership(nodes: 3)
    let rows: [(value: Leadership, repeats: Bool)] = [
      (known.changed { $0.inSync.removeLast() }, true),
      (known.changed { $0.inSync.remove(at: 1) }, false),
      (
        known.changed {
          $0.epoch = 2
          $0.leader = member(2)
        }, false
      ),
      (Leadership(nodes: 3, inSync: [0, 1]), false),
    ]
    for (index, row) in rows.enumerated() {
      var election = election(on: 1)
      #expect(try swap(of: election.takeOver()).old == known)
      let action = election.swapped(.differs(row.value), now: at(0))
      #expect((action != nil) == row.repeats, "row \(index)")
      if row.repeats { #expect(try swap(of: action).old == row.value) }
    }
  }
}
