import EventLog
import LogReplication
import Testing

@Suite struct StreamStartTests {
  /// Epoch 1 begins at offset 0, epoch 3 at 10, and the log ends at 20. An entry of epoch 4 has no records.
  private func leader(first: Int64 = 0, purgedEnd: Int64 = 0) -> ReplicaProgress {
    let epochs = LeaderEpochCheckpoint().adding(1, at: 0).adding(3, at: 10).adding(4, at: 25)
    return ReplicaProgress(first: first, end: 20, highWatermark: 15, purgedEnd: purgedEnd, epochs: epochs)
  }

  @Test func aFollowerKeepsTheRecordsOfEpochsThatBothHave() {
    let rows: [(end: Int64, lastEpoch: Int32, start: Int64)] = [
      (0, 0, 0), (7, 1, 7), (10, 1, 10), (14, 1, 10), (14, 2, 10), (14, 3, 14), (20, 3, 20), (30, 3, 20),
    ]
    for row in rows {
      let follower = FollowerPartition(end: row.end, lastEpoch: row.lastEpoch)
      #expect(StreamStart(follower: follower, leader: leader()) == .at(row.start), "\(row)")
    }
  }

  @Test func aPartitionThatTheLeaderLacksKeepsItsCommittedRecords() {
    #expect(StreamStart(follower: FollowerPartition(end: 9, highWatermark: 4), leader: nil) == .at(4))
  }

  @Test func aFollowerIsResetIfItWouldMissRecordsOrTombstones() {
    let rows: [(end: Int64, purgedEnd: Int64, leader: ReplicaProgress, start: StreamStart)] = [
      (5, 0, leader(first: 5), .at(5)),
      (4, 0, leader(first: 5), .reset),
      (14, 0, leader(first: 12), .reset),
      (8, 0, leader(purgedEnd: 8), .at(8)),
      (7, 0, leader(purgedEnd: 8), .reset),
      (9, 8, leader(), .at(9)),
      // These were reset before, and have not caught up since.
      (3, 8, leader(purgedEnd: 8), .at(3)),
      (3, 8, leader(purgedEnd: 9), .reset),
      (3, 8, leader(purgedEnd: 2), .reset),
    ]
    for (index, row) in rows.enumerated() {
      let follower = FollowerPartition(end: row.end, lastEpoch: 1, purgedEnd: row.purgedEnd)
      #expect(StreamStart(follower: follower, leader: row.leader) == row.start, "row \(index)")
    }
  }
}
