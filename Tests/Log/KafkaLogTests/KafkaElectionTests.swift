import Core
import Crypto
import LibP2P
import LogReplication
import Runtime
import Testing

@testable import KafkaLog

@Suite struct KafkaElectionTests {
  private let peers: [PeerID]
  private let start = SystemTime().monotonic

  init() throws { peers = try (0..<4).map { _ in PeerID(try Ed25519.PrivateKey().publicKey) } }

  private func at(_ seconds: Int) -> MonotonicInstant { start.advanced(by: .seconds(seconds)) }

  private func election(on node: Int) -> KafkaElection {
    KafkaElection(own: peers[node], timeout: .seconds(2), now: start)
  }

  /// Node 0 has led.
  private func leadership(nodes: Int) -> Leadership {
    let roster = Roster(
      name: "lake",
      nodes: (0..<nodes).map {
        Roster.Node(id: peers[$0], name: "n\($0)", address: HostPort(host: "h", port: 1))
      })
    return Leadership(
      founder: Leadership.Member(replica: .zero, node: peers[0]), generation: .zero, roster: roster)
  }

  /// The first second at which a node would campaign.
  private func firstCampaign(
    of election: KafkaElection, nodes: Int = 3, inSync: [Int] = [0, 1, 2], connected: [Int] = [0, 1, 2]
  ) -> Int? {
    var known = leadership(nodes: nodes)
    known.inSync = inSync.map { Leadership.Member(replica: .zero, node: peers[$0]) }
    return (0...20).first { election.isDue(known, connected: Set(connected.map { peers[$0] }), now: at($0)) }
  }

  @Test func anUpgradedNodeLeadsOnlyIfMostOfTheRunningNodesCanFollow() {
    let new = Leadership.newestFormat
    let rows: [(cluster: UInt32, others: [UInt32], leads: Bool)] = [
      (0, [], true), (0, [new], true), (0, [new, 0], true),
      (0, [0], false), (0, [0, 0], false), (0, [new, 0, 0], false),
      // The older nodes are shut out already, and cannot lead instead.
      (new, [0, 0], true),
    ]
    for row in rows {
      var known = leadership(nodes: 4)
      known.format = row.cluster
      var responses: [PeerID: PollResponse] = [:]
      for (peer, format) in zip(peers, row.others) {
        responses[peer, default: PollResponse()].knownFormat = format
      }
      let expected = row.leads ? nil : "too few nodes have been upgraded"
      #expect(KafkaElection.objection(in: responses, known) == expected, "\(row)")
    }
  }

  @Test func nodesCampaignInTurnAndTheFormerLeaderLast() {
    let rows: [(node: Int, inSync: [Int], connected: [Int], second: Int?)] = [
      (1, [0, 1, 2], [0, 2], 2), (2, [0, 1, 2], [0, 1], 4), (0, [0, 1, 2], [1, 2], 6),
      // Nobody waits for a node that cannot be reached.
      (2, [0, 1, 2], [], 2), (0, [0, 1, 2], [], 2),
      (2, [0, 2], [1], 2), (1, [0, 2], [2], 4),
      (3, [0], [], nil),
    ]
    for row in rows {
      #expect(
        firstCampaign(of: election(on: row.node), inSync: row.inSync, connected: row.connected) == row.second,
        "\(row)")
    }
    #expect(firstCampaign(of: election(on: 0), nodes: 1, inSync: [0]) == 0)
  }

  @Test func aResponseOrATransactionKeepsTheLeader() {
    var polled = election(on: 1)
    var written = election(on: 1)
    polled.heardFromLeader(now: at(5))
    written.noteHeartbeat(successor: peers[2], now: at(7))
    #expect([firstCampaign(of: polled), firstCampaign(of: written)] == [7, 9])
  }

  @Test func aSuccessorCampaignsAtOnceButOnlyOnce() {
    var election = election(on: 2)
    election.noteHeartbeat(successor: peers[2], now: at(0))
    #expect(firstCampaign(of: election) == 0)
    election.noteFailure(now: at(1))
    #expect(firstCampaign(of: election) == 5)
  }
}
