import Core
import Database
import DomainTestKit
import Projections
import Sync
import Testing

/// Random changes with restarts: replies and pulled entries must match a model, and a rebuild must give the
/// same tables.
@Suite("Random changes of spaces") struct RandomChangeTests {
  /// A seeded generator, SplitMix64.
  private struct Numbers: RandomNumberGenerator {
    var state: UInt64

    mutating func next() -> UInt64 {
      state &+= 0x9e37_79b9_7f4a_7c15
      var mixed = (state ^ state >> 30) &* 0xbf58_476d_1ce4_e5b9
      mixed = (mixed ^ mixed >> 27) &* 0x94d0_49bb_1331_11eb
      return mixed ^ mixed >> 31
    }

    mutating func pick(_ count: Int) -> Int { Int.random(in: 0..<count, using: &self) }
  }

  /// A random change, mostly a valid one, of few records, so that conflicts are frequent.
  private func change(_ numbers: inout Numbers, of space: SpaceModel) -> SpaceChange {
    func id() -> UUID { .test(UInt64(numbers.pick(12))) }
    func key() -> WrappedKey {
      .test(Int32(numbers.pick(5) == 0 ? numbers.pick(6) : space.generation), UInt8(numbers.pick(9)))
    }
    if numbers.pick(100) == 0 {
      return .renewCursors(after: SpaceCursor(space.cursor + Int64(numbers.pick(5))))
    }
    switch numbers.pick(21) {
    case 0..<10:
      return .push(
        (0..<numbers.pick(4)).map { _ in
          let record = id()
          let known = numbers.pick(12) == 0 ? Int64(numbers.pick(9)) : space.records[record]?.cursor ?? 0
          let content = numbers.pick(3) == 0 ? nil : ByteBuffer(repeating: 5, count: numbers.pick(40))
          return RecordChange(
            record, expecting: SpaceCursor(known), content, key: numbers.pick(3) == 0 ? nil : key())
        })
    case 10..<13: return .recordFile(NewFile(id(), of: id(), size: numbers.pick(99), key: key()))
    case 13, 14: return .member(space.members.count + (numbers.pick(5) == 0 ? 2 : 1))
    case 15: return .beginEpoch(space.generation + numbers.pick(2), raisesMinimum: numbers.pick(2) == 0)
    case 16, 17: return .completeEpoch(space.generation)
    case 18: return .rewrapRecords((0..<numbers.pick(3)).map { _ in ReplacedKey(id(), key()) })
    case 19: return .deleteFile(id())
    default: return .rewrapFiles((0..<numbers.pick(2)).map { _ in ReplacedKey(id(), key()) })
    }
  }

  private func submit(_ command: SyncCommand, of sync: SyncDomainService) async throws -> SpaceModel.Reply {
    do throws(CommandError<SyncError>) {
      let reply = try await sync.submit(command).reply
      return reply.unchanged ? .unchanged : .done(cursor: reply.cursor)
    } catch .refused(let refusal) {
      return .refused(refusal)
    }
  }

  private static let runs: [(StoreKind, UInt64)] =
    [(.sqlite, 1), (.sqlite, 2)] + zip(StoreKind.tested, [3, 4])

  @Test(arguments: runs)
  func tablesMatchModelAndRebuild(_ kind: StoreKind, seed: UInt64) async throws {
    let fixture = try SyncFixture(kind)
    var numbers = Numbers(state: seed)
    var spaces = [(SpaceID.one, SpaceModel(isShared: true)), (.two, SpaceModel(isShared: false))]
    try await fixture.withDomain { sync, _ in try await sync.create(.one) }
    for _ in 0..<4 {
      try await fixture.withDomain { sync, _ in
        for step in 0..<150 {
          let index = numbers.pick(2)
          let id = spaces[index].0
          let change = change(&numbers, of: spaces[index].1)
          let expected = spaces[index].1.apply(change)
          let caller = SyncCaller(personalClient: index == 1 ? "app" : nil)
          let found = try await submit(.change(id, change, by: caller), of: sync)
          #expect(found == expected, "seed \(seed): \(change)")
          if step % 30 == 29 {
            let files = Array(spaces[index].1.purges.prefix(3))
            try await sync.submit(.recordPurged(id, files: files))
            spaces[index].1.purges.subtract(files)
          }
        }
        for (id, model) in spaces {
          for since in [0, model.cursor / 2] {
            let limit = PageLimit(count: 1 + numbers.pick(9), bytes: numbers.pick(200))
            let entries = try await sync.pull(id, since: SpaceCursor(since), page: limit)
            #expect(entries.map { SpaceModel.line($0) } == model.pull(since: since), "seed \(seed)")
          }
        }
      }
    }
    let verification = try await fixture.verify()
    #expect(verification.holds, "seed \(seed): \(verification.tables.compactMap(\.difference))")
    for table in ["spaces", "records", "files", "members"] {
      #expect(verification.tables.contains { $0.live.table == table && $0.live.rows > 0 }, "\(table)")
    }
  }
}
