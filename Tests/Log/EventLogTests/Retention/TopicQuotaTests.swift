import Testing

@testable import EventLog

@Suite struct TopicQuotaTests {
  @Test func theLargestTopicIsRefusedFirstAndResumesWithAMargin() throws {
    // The sizes are in MiB, and each row continues from the row before.
    let rows: [(sizes: [Int], free: Int, full: [Int], all: Bool)] = [
      ([900, 50], 100, [], false), ([900, 50], 99, [0], false), ([900, 50], 112, [0], false),
      ([900, 50], 113, [], false), ([900, 50], 49, [0], true), ([0, 50], 949, [], false),
      ([190, 190, 190], 30, [], false), ([190, 190, 190], 29, [], true), ([16], 0, [], false),
      ([9_000_000], 16_384, [], false), ([9_000_000], 16_383, [0], false), ([9_000_000], 8191, [0], true),
    ]
    var quota = TopicQuota()
    let names = try ["a", "b", "c"].map { try TopicName($0) }
    for row in rows {
      let sizes = Dictionary(uniqueKeysWithValues: zip(names, row.sizes.map { $0 << 20 }))
      let wasRefusing = quota.refusal != nil
      quota.update(sizes: sizes, freeBytes: row.free << 20)
      #expect(quota.fullTopics == Set(row.full.map { names[$0] }) && quota.areAllFull == row.all, "\(row)")
      if quota.refusal == nil || wasRefusing { continue }
      #expect(TopicQuota.isInReach(usedBytes: sizes.values.reduce(0, +), freeBytes: row.free << 20))
    }
  }
}
