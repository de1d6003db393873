import Core
import EventLog
import LibP2P
import LogReplication
import Runtime
import Testing

/// A has won. B and C are members of the in-sync set, and D is not.
@Suite struct LogComparisonTests {
  /// A partition with one digit for each record, which is its epoch. The records before `|` are committed.
  private func log(_ text: String) -> ReplicaProgress {
    let records = text.compactMap(\.wholeNumberValue)
    return ReplicaProgress(
      end: Int64(records.count), highWatermark: Int64(text.prefix { $0 != "|" }.count),
      epochs: records.enumerated().reduce(LeaderEpochCheckpoint()) {
        $0.adding(Int32($1.element), at: Int64($1.offset))
      })
  }

  private func step(
    _ standing: LogStanding, _ own: String, _ others: [Int: String], responding: [Int] = [],
    exhausted: Bool = false, damaged: [Int] = [], time: Int = 0
  ) -> String {
    var comparison = LogComparison(
      Leadership(nodes: 4, inSync: [0, 1, 2]).changed(), standing: standing,
      absent: Set(peers).subtracting(responding.map { peers[$0] }),
      timing: ReplicationTiming(), now: at(0))
    for (node, text) in others.sorted(by: { $0.key < $1.key }) {
      comparison.heard(
        member(node), [key(0): FollowerPartition(log(text))], mayLackRecords: damaged.contains(node))
      if exhausted { comparison.exhausted(peers[node], key(0), at: log(own).end) }
    }
    return switch comparison.next([key(0): log(own)], now: at(time)) {
    case .take(let tails, let node):
      "take \(tails[0].shared) to \(tails[0].end) from \(name(of: peers.firstIndex(of: node)!))"
    case .stop(_, let committed): "stop before \(committed)"
    case .wait: "wait"
    case .stepDown: "step down"
    case .lead: "lead"
    }
  }

  @Test func theWinnerTakesEveryTailThatMayHaveBeenCommitted() {
    #expect(step(.claim, "|11", [1: "|1111"]) == "take 2 to 4 from B")
    #expect(step(.claim, "|11", [1: "|11", 2: "|111"]) == "take 2 to 3 from C")
    #expect(step(.claim, "1|111", [1: "|112"]) == "take 2 to 3 from B")
    #expect(step(.claim, "|112", [1: "1|111"]) == "lead")
    #expect(step(.claim, "|11", [1: "|11", 3: "111|1"]) == "take 2 to 3 from D")
    #expect(step(.claim, "|11", [1: "|11", 3: "11|11"]) == "lead")
    #expect(step(.remembered(version: 1), "11|", [1: "111|"]) == "take 2 to 3 from B")
    #expect(step(.confirmed, "|11", [1: "|1111"]) == "lead")
  }

  @Test func aClaimWaitsForAnotherMemberAndAnyStartForTheNodesThatResponded() {
    #expect(step(.claim, "|1", [3: "|1"], time: 1_000_000) == "wait")
    #expect(step(.remembered(version: 1), "1|", [:]) == "lead")
    #expect(step(.remembered(version: 0), "1|", [:], time: 1_000_000) == "wait")
    #expect(step(.remembered(version: 1), "1|", [:], responding: [1], time: 3999) == "wait")
    #expect(step(.claim, "|1", [1: "|1"], responding: [1, 2], time: 3999) == "wait")
    #expect(step(.claim, "|1", [1: "|1"], responding: [1, 2], time: 4000) == "lead")
  }

  @Test func aMemberThatHasLostWriteAheadEntriesGivesItsRecordsButConfirmsNothing() {
    #expect(step(.claim, "|1", [1: "|11"], damaged: [1]) == "take 1 to 2 from B")
    #expect(step(.claim, "|1", [1: "|1"], damaged: [1], time: 1_000_000) == "wait")
    #expect(step(.claim, "|1", [1: "|1"], damaged: [2]) == "lead")
    #expect(step(.claim, "|1", [1: "|1", 2: "|1"], damaged: [1, 2]) == "lead")
    #expect(step(.remembered(version: 1), "1|", [1: "|1"], damaged: [1]) == "lead")
  }

  @Test func aContradictionCountsAgainstTheWinnerUnlessAnotherMemberAgrees() {
    #expect(step(.claim, "55|", [1: "11|", 2: "11|"]) == "step down")
    #expect(step(.claim, "11|", [1: "55|", 2: "11|"]) == "lead")
  }

  @Test func committedRecordsThatNoNodeCanGiveStopTheirPartition() {
    #expect(step(.claim, "|1", [1: "111|"], exhausted: true) == "wait")
    #expect(step(.claim, "|1", [1: "111|", 2: "11|1"], exhausted: true) == "stop before 3")
    #expect(step(.claim, "|1", [1: "111|", 2: "|1"], exhausted: true) == "lead")
  }
}

@Suite struct PaceTests {
  /// Runs seconds in which the writes of the leader A and of B and C take the given milliseconds, and returns the slow nodes.
  private func slow(after phases: (seconds: Int, writes: Int, times: [Int])...) -> [Int] {
    var pace = Pace(leader: peers[0], timing: ReplicationTiming(), now: at(0))
    var now = 0
    for phase in phases.flatMap({ Array(repeating: $0, count: $0.seconds) }) {
      for (node, time) in phase.times.enumerated() {
        pace.note(phase.writes, writesOf: peers[node], taking: .milliseconds(time * phase.writes))
      }
      now += 1000
      pace.tick(now: at(now))
    }
    return (0..<3).filter { pace.slow.contains(peers[$0]) }
  }

  @Test func aNodeIsSlowIfWritersKeepWaitingForItAlone() {
    #expect(slow(after: (2, 5, [1, 2, 200])) == [2])
    #expect(slow(after: (2, 5, [200, 2, 2])) == [0])
    #expect(slow(after: (1, 5, [1, 2, 200]), (1, 500, [1, 2, 2]), (1, 5, [1, 2, 200])) == [])
    #expect(slow(after: (9, 5, [1, 150, 200])) == [])
    #expect(slow(after: (9, 100, [1, 1, 9])) == [])
    #expect(slow(after: (9, 1, [1, 2, 200])) == [])
  }

  @Test func aSlowNodeReturnsOnlyAfterAGoodOrIdleWhile() {
    let onset = (2, 5, [1, 2, 200])
    #expect(slow(after: onset, (99, 50, [1, 2, 12])) == [2])
    #expect(slow(after: onset, (9, 500, [1, 2, 2])) == [2])
    #expect(slow(after: onset, (10, 500, [1, 2, 2])) == [])
    #expect(slow(after: onset, (30, 0, [0, 0, 0])) == [])
  }
}
