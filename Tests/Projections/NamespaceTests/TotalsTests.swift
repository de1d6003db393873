import Core
import Database
import DomainTestKit
import Namespace
import Projections
import Runtime
import TestKit
import Testing

struct TotalsTests {
  private static func stripe(_ index: UInt64, version: UInt64, bytes: Int = 10, disks: [UInt32] = [1, 2])
    -> FileStripe
  {
    FileStripe(
      index: index, version: version, contentBytes: bytes, chunkBytes: bytes, dataChunks: 1,
      parityChunks: disks.count - 1, checksum: 0, disks: disks)
  }

  @Test(arguments: StoreKind.tested)
  func `the totals are those of the rows after any change`(_ kind: StoreKind) async throws {
    try await NamespaceFixture.with(kind) { tree in
      let random = SeededRandom(seed: 1)
      var files: [FileAttributes] = []
      for step in UInt64(1)...300 {
        if step % 25 == 1 {
          try await tree.run(.create("/\(files.count)"))
          files.append(try await tree.attributes("/\(files.count)"))
        }
        func choose() -> Int { max(0, files.count - 1 - Int(random.next(below: 3))) }
        let number = choose()
        let other = choose()
        let index = random.next(below: 3)
        let file = files[number].inode
        let original = files[other]
        let disks = Array(1...UInt32(2 + random.next(below: 3)))
        let new = Self.stripe(index, version: step, bytes: Int(step), disks: disks)
        var old = try await tree.read { queries throws(DatabaseError) in
          try await queries.stripes(of: original.inode, maximum: 1).first ?? new
        }
        var change = ContentChange(file, size: step << 29, stripeBytes: 1000, stripes: [new])
        var command: Step?
        switch random.next(below: 16) {
        case 0: command = .unlink("/\(number)")
        case 1: command = .rename("/\(number)", to: "/\(other)")
        case 2: command = .command(.restore(file, name: ByteBuffer("\(number)"), in: .root))
        case 3: command = .command(.removeDeleted([file]))
        case 4, 5: command = .command(.createSnapshot("s\(index)"))
        case 6: command = .command(.deleteSnapshot("s\(index)"))
        case 7: change.removedFrom = index
        case 8, 9:
          old.disks = disks
          old.parityChunks = disks.count - 1
          command = .command(
            .moveStripe(old, replacing: old.version, origin: old.origin?.fileID ?? original.fileID))
        case 10, 11:
          old.origin = old.origin ?? FileStripe.Origin(fileID: original.fileID, folder: "")
          change.stripes = [old]
        default: break
        }
        _ = try await tree.refusal(of: command ?? .command(.write(change)))
        let (kept, counted) = try await tree.service.read { tables throws(DatabaseError) in
          let kept = try await Self.kept(by: NamespaceQueries(tables))
          let counted = try await Self.counted(in: tables)
          return (kept, counted)
        }
        try #require(kept == counted, "step \(step)")
      }
    }
  }

  private static func kept(by queries: NamespaceQueries) async throws(DatabaseError) -> Set<[Int]> {
    let totals = try await queries.totals()
    let deleted = Int(try await queries.deletedBytes())
    let groups = try await queries.stripeGroups().map { [$0.parityChunks, $0.stripes, $0.contentBytes] }
    return Set(
      groups + [
        [-1, totals.files, totals.bytes], [-2, totals.storedBytes, deleted],
        [-3, totals.stripes, totals.chunks],
      ])
  }

  private static func counted(in tables: TableReader) async throws(DatabaseError) -> Set<[Int]> {
    let rows = try await tables.rows(
      """
      SELECT a, CAST(coalesce(b, 0) AS INTEGER), CAST(coalesce(c, 0) AS INTEGER) FROM (
        SELECT parity_chunks AS a, COUNT(*) AS b, SUM(content_bytes) AS c FROM (
          SELECT parity_chunks, content_bytes FROM stripes
          UNION ALL SELECT parity_chunks, content_bytes FROM kept_stripes
          WHERE EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)) s GROUP BY 1
        UNION ALL SELECT -1, COUNT(*), SUM(size) FROM inodes WHERE kind = 1 AND links > 0
        UNION ALL SELECT -2, SUM(stored_bytes), (SELECT SUM(stored_bytes) FROM inodes WHERE links = 0) FROM inodes WHERE links > 0
        UNION ALL SELECT -3, COUNT(*), SUM(1 + parity_chunks) FROM stripes s JOIN inodes i ON i.inode = s.inode WHERE links > 0) r
      """
    ) { row throws(DatabaseError) in [try row.take(Int.self), try row.take(Int.self), try row.take(Int.self)]
    }
    return Set(rows)
  }

  @Test func `the queries of a start and of the health take no more steps with twice as many files`()
    async throws
  {
    try await NamespaceFixture.with { tree in
      var steps: [Int] = []
      for numbers in [0..<300, 300..<600] {
        for number in numbers {
          try await tree.run(.create("/\(number)"))
          let change = ContentChange(
            try await tree.inode("/\(number)"), size: 10, stripeBytes: 1000,
            stripes: [Self.stripe(0, version: 1)])
          try await tree.run(.command(.write(change)))
          if number.isMultiple(of: 4) { try await tree.run(.unlink("/\(number)")) }
        }
        let (taken, ahead) = try await tree.service.read { tables throws(DatabaseError) in
          let queries = NamespaceQueries(tables)
          let before = try await Self.steps(of: tables)
          _ = try await (Self.kept(by: queries), queries.uploads(), queries.lastChange())
          _ = try await queries.sampleOfStripes(places: 2, stripesEach: 4)
          _ = try await queries.patchedStripe(after: nil, ignoring: 0...0)
          let ahead = try await queries.stripeCount(after: .start)
          let after = try await Self.steps(of: tables)
          return (after - before, ahead)
        }
        #expect(ahead == numbers.upperBound)
        steps.append(taken)
      }
      #expect(steps[0] > 0 && steps[1] < steps[0] + 100)
    }
  }

  @Test func `no partial index has the query for stripes compiled again for each run`() async throws {
    try await NamespaceFixture.with { tree in
      let isRecompiled = try await tree.service.read { tables throws(DatabaseError) in
        for _ in 0..<10 { _ = try await NamespaceQueries(tables).stripes(of: .root, maximum: 1) }
        return try await tables.hasRow("SELECT 1 FROM sqlite_stmt WHERE reprep > 5")
      }
      #expect(!isRecompiled)
    }
  }

  /// The instructions that SQLite has run on this connection.
  private static func steps(of tables: TableReader) async throws(DatabaseError) -> Int {
    try await tables.first("SELECT coalesce(SUM(nstep), 0) FROM sqlite_stmt WHERE NOT busy") {
      row throws(DatabaseError) in try row.take(Int.self)
    } ?? 0
  }
}
