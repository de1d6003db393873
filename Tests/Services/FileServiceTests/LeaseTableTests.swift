import Core
import Namespace
import Runtime
import Testing

@testable import FileService

struct LeaseTableTests {
  private static let own = Core.UUID(high: 1, low: 0)
  private static let other = Core.UUID(high: 2, low: 0)
  private let directory = InodeNumber(2)
  private let holder = LeaseTable.Holder(own, isRemote: true)

  private func at(_ seconds: UInt64) -> MonotonicInstant {
    MonotonicInstant(nanoseconds: seconds * 1_000_000_000)
  }

  private func leased() -> LeaseTable {
    var table = LeaseTable()
    table.reserve(100, for: holder)
    _ = table.grant(
      .init(holder: holder, client: Self.own, serial: 5, block: 100, end: at(10)), of: directory, at: at(0))
    return table
  }

  private static let requests:
    [(use: LeaseTable.Use, client: Core.UUID, waits: Bool, waitsAfterStart: Bool)] = [
      (.visit, own, false, false), (.visit, other, true, false), (.addName, own, false, true),
      (.addName, other, true, true),
      (.changeAttributes, other, true, true), (.remove, own, true, true),
      (.store(InodeNumber(1123)), other, false, false), (.store(InodeNumber(1124)), other, true, false),
    ]

  @Test(arguments: requests.indices) func `a request waits until the lease is back or over`(_ row: Int) {
    let (use, client, waits, waitsAfterStart) = Self.requests[row]
    let restarted = LeaseTable(records: Array(leased().records), end: at(10))
    for (first, waits) in [(leased(), waits), (restarted, waitsAfterStart)] {
      var table = first
      let late = table.admit(use, of: directory, by: client, at: at(10))
      let recalled = Set(table.admit(use, of: directory, by: client, at: at(9)))
      table.keep([5], through: 5, of: holder)
      #expect(late.isEmpty && table.awaits(recalled) == waits)
      if waits { #expect(table.recalls(of: holder, keeping: [5]) == [5]) }
      #expect(!table.mayGrant(directory, to: Self.other, at: at(9)))
      table.keep([], through: 5, of: holder)
      #expect(
        !table.awaits(recalled) && table.records.isEmpty && table.hasReserved(InodeNumber(100), for: holder))
    }
  }

  @Test func `an older call gives no newer lease back`() {
    var table = leased()
    table.keep([], through: 4, of: holder)
    #expect(table.records.count == 1)
    table.expire(at: at(10))
    #expect(table.isEmpty)
  }

  @Test func `neither the root nor a directory that others use is leased`() {
    var table = LeaseTable()
    for client in [Self.other, Self.own] { _ = table.admit(.visit, of: directory, by: client, at: at(1)) }
    #expect([60, 61].map { table.mayGrant(directory, to: Self.own, at: at($0)) } == [false, true])
    #expect(!table.mayGrant(.root, to: Self.own, at: at(61)))
  }
}
