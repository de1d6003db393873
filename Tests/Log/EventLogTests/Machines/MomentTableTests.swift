import Core
import Protobuf
import Testing

@testable import EventLog

private func key(_ topic: Int64) -> LogMoment.Key { LogMoment.Key(UUID(high: 1, low: UInt64(topic)), 0) }

extension MomentTable {
  /// The first cut has one record, and each further cut has one more.
  fileprivate init(times: [Int64]) throws {
    self.init()
    for (end, time) in zip(Int64(1)..., times) { try record(LogMoment(time: time, ends: [key(0): end])) }
  }

  @discardableResult
  fileprivate mutating func record(_ moment: LogMoment, within limits: Limits = Limits()) throws -> ByteBuffer
  {
    let bytes = try #require(event(adding: moment, within: limits)).serializedBytes()
    try apply(bytes)
    return bytes
  }
}

@Suite struct MomentTableTests {
  private static let lookups: [(times: [Int64], wanted: Int64, found: Int64?, deleted: Int64)] = [
    ([10, 20, 30], 5, nil, 0),
    ([10, 20, 30], 25, 2, 2),
    // The clock was ahead, and its time has not arrived.
    ([10, 900, 901, 902], 50, 1, 1),
    ([10, 900, 901, 902, 30, 40], 35, 5, 5),
    // Its time has arrived.
    ([10, 90, 30, 40, 50], 45, 4, 1),
    // The clock was behind.
    ([10, 20, 30, 1, 2, 50], 25, 2, 2),
    ([10, 20, 30, 1, 2, 50], 5, nil, 0),
    ([10, 20, 30, 1, 2, 50], 55, 6, 6),
  ]

  @Test func aWrongClockSpoilsNoOtherMoment() throws {
    for row in Self.lookups {
      let table = try MomentTable(times: row.times)
      #expect(table.moment(at: row.wanted, now: 100)?.ends[key(0)] == row.found, "\(row)")
      #expect(table.end(of: key(0), surelyBefore: row.wanted, now: 100).value == row.deleted, "\(row)")
    }
  }

  @Test func anIdleLogGetsACutOnlyAfterTheClockWasSetBack() throws {
    let table = try MomentTable(times: [10])
    #expect(table.event(adding: LogMoment(time: 20, ends: [key(0): 1, key(1): 0])) == nil)
    #expect(table.event(adding: LogMoment(time: 5, ends: [key(0): 1])) != nil)
  }

  @Test func cutsAfterALostRecordAreSkipped() throws {
    var table = try MomentTable(times: [10])
    var repaired = table
    try table.record(LogMoment(time: 20, ends: [key(0): 2]))
    try repaired.apply(table.record(LogMoment(time: 30, ends: [key(0): 2, key(1): 1])))
    let next = LogMoment(time: 40, ends: [key(0): 2, key(1): 2])
    try repaired.record(next)
    #expect(repaired.moment(at: 35, now: 100)?.time == 10)
    #expect(repaired.moment(at: 45, now: 100) == next)
  }

  @Test(arguments: [(200, 10_000), (10_000, 800)])
  func thinningBoundsTheTableAndKeepsTrueCuts(cuts: Int, offsets: Int) throws {
    // Topics come and go all the time.
    func ends(_ time: Int64) -> [LogMoment.Key: Int64] {
      [key(0): time, key(1): time / 7 + 1, key(time + 1): 1]
    }
    var table = MomentTable()
    for time in Int64(1)...3000 {
      try table.record(LogMoment(time: time, ends: ends(time)), within: .init(cuts: cuts, offsets: offsets))
      try #require(table.count <= cuts && table.offsetCount <= offsets)
    }
    for time in stride(from: Int64(1), through: 3000, by: 37) {
      let found = try #require(table.moment(at: time, now: 3000))
      #expect(found.ends == ends(found.time))
      #expect(time - found.time <= (3000 - time) / 4)
      #expect(found.isCoarse || found.time == time)
    }
  }
}
