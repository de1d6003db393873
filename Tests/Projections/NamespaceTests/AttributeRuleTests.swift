import Core
import Database
import Disk
import DomainTestKit
import Namespace
import Projections
import Runtime
import TestKit
import Testing

@Suite struct AttributeRuleTests {
  @Test func ownersModesAndTimes() async throws {
    try await NamespaceFixture.with { tree in
      let past = AttributeChange.Time.at(Timestamp(nanoseconds: -1))
      try await tree.run(.create("/f", mode: 0o664), as: .alice)
      try await tree.check(
        Rule(.carol, .set("/f", AttributeChange(mode: 0o777)), .notPermitted),
        Rule(.alice, .set("/f", AttributeChange(user: 2)), .notPermitted),
        Rule(.bob, .set("/f", AttributeChange(user: 1)), .notPermitted),
        Rule(.alice, .set("/f", AttributeChange(user: 1, group: 10))),
        Rule(.alice, .set("/f", AttributeChange(group: 20)), .notPermitted),
        Rule(.carol, .set("/f", AttributeChange(group: 30)), .notPermitted),
        Rule(.carol, .set("/f", AttributeChange(accessed: .now, modified: .now))),
        Rule(.carol, .set("/f", AttributeChange(modified: .now)), .notPermitted),
        Rule(.carol, .set("/f", AttributeChange(accessed: past, modified: past)), .notPermitted),
        Rule(.bob, .set("/f", AttributeChange(accessed: .now, modified: .now)), .accessDenied),
        Rule(.alice, .set("/f", AttributeChange(modified: past))),
        Rule(.root, .set("/f", AttributeChange(user: 3))),
        Rule(.carol, .set("/f", AttributeChange(group: 30))))
      let file = try await tree.attributes("/f")
      #expect((file.user, file.group, file.modified.nanoseconds) == (3, 30, -1))
    }
  }

  @Test func privileges() async throws {
    try await NamespaceFixture.with { tree in
      let rows: [(InodeKind, mode: UInt32, Caller, AttributeChange, expected: UInt32)] = [
        (.file, 0o6755, .root, AttributeChange(user: 2), 0o755),
        (.file, 0o2644, .root, AttributeChange(user: 2), 0o2644),
        (.directory, 0o6755, .root, AttributeChange(user: 2), 0o6755),
        (.file, 0o755, .alice, AttributeChange(mode: 0o2755), 0o2755),
        (.file, 0o755, Caller(user: 1, group: 99), AttributeChange(mode: 0o2755), 0o755),
        (.file, 0o755, .root, AttributeChange(mode: 0o104_755, user: 2), 0o4755),
      ]
      for (index, (kind, mode, caller, change, expected)) in rows.enumerated() {
        try await tree.run(.create("/\(index)", kind, mode: mode), as: .alice)
        try await tree.run(.set("/\(index)", change), as: caller)
        #expect(try await tree.attributes("/\(index)").mode == expected, "row \(index)")
      }
    }
  }

  @Test func extendedAttributes() async throws {
    try await NamespaceFixture.with { tree in
      let half = String(repeating: "v", count: (64 << 10) - "user.a".count)
      try await tree.run(.create("/f"), .create("/full"), .symlink("/link", to: "f"), as: .alice)
      try await tree.check(
        Rule(.alice, .setAttribute("/f", name: "user.a", .mustExist), .noData),
        Rule(.alice, .setAttribute("/f", name: "user.a", .mustNotExist)),
        Rule(.alice, .setAttribute("/f", name: "user.a", .mustNotExist), .exists),
        Rule(.alice, .setAttribute("/f", name: "user.a", value: "", .mustExist)),
        Rule(.bob, .setAttribute("/f", name: "user.b"), .accessDenied),
        Rule(.bob, .removeAttribute("/f", name: "user.a"), .accessDenied),
        Rule(.alice, .setAttribute("/link", name: "user.a"), .notPermitted),
        Rule(.alice, .setAttribute("/f", name: "trusted.a"), .notPermitted),
        Rule(.root, .setAttribute("/link", name: "trusted.a")),
        Rule(.root, .setAttribute("/f", name: "other.a"), .notSupported),
        Rule(.root, .setAttribute("/f", name: "user." + String(repeating: "n", count: 251)), .outOfRange),
        Rule(.alice, .removeAttribute("/f", name: "user.a")),
        Rule(.alice, .removeAttribute("/f", name: "user.a"), .noData),
        Rule(.alice, .setAttribute("/full", name: "user.a", value: half + "1234567"), .noSpace),
        Rule(.alice, .setAttribute("/full", name: "user.a", value: half)),
        Rule(.alice, .setAttribute("/full", name: "user.b", value: half)),
        // The value that is replaced does not count.
        Rule(.alice, .setAttribute("/full", name: "user.b", value: half)),
        Rule(.alice, .setAttribute("/full", name: "user.c", value: ""), .noSpace))
    }
  }

  @Test func content() async throws {
    try await NamespaceFixture.with { tree in
      try await tree.run(.create("/f", mode: 0o4755))
      let file = try await tree.inode("/f")
      let id = try await tree.attributes("/f").fileID
      func stripe(_ index: UInt64, version: UInt64, bytes: Int = 100) -> FileStripe {
        FileStripe(
          index: index, version: version, contentBytes: bytes, chunkBytes: bytes, dataChunks: 1,
          parityChunks: 1, checksum: UInt32(bytes), disks: [1, 2])
      }
      func change(
        _ stripes: FileStripe..., stripeBytes: Int = 100, from: UInt64? = nil, removed: [UInt64] = []
      ) -> NamespaceCommand {
        .write(
          ContentChange(
            file, size: 400, stripeBytes: stripeBytes, stripes: stripes, removedFrom: from, removed: removed,
            dropsPrivileges: true))
      }
      let rows: [(NamespaceCommand, ErrorNumber?, storedBytes: UInt64)] = [
        (change(stripe(0, version: 1), stripe(1, version: 1), stripe(3, version: 1)), nil, 300),
        (change(stripe(0, version: 1, bytes: 10)), .stale, 300),
        // A command may be repeated.
        (change(stripe(0, version: 1)), nil, 300),
        (change(stripe(2, version: 1), stripeBytes: 200), .stale, 300),
        (change(stripe(0, version: 2, bytes: 10)), nil, 210),
        (.moveStripe(stripe(0, version: 1), replacing: 1, origin: id), .stale, 210),
        (.moveStripe(stripe(2, version: 1), replacing: 1, origin: id), .stale, 210),
        (.moveStripe(stripe(1, version: 1), replacing: 1, origin: id), nil, 210),
        // A patch stays until its stripe is written or removed.
        (change(stripe(StripeIndex.patch(ofBlock: 0, in: 1), version: 1, bytes: 7)), nil, 217),
        (change(stripe(StripeIndex.patch(ofBlock: 0, in: 3), version: 1, bytes: 3)), nil, 220),
        (change(stripe(3, version: 2, bytes: 5), from: 2, removed: [2, 3]), nil, 122),
        (change(stripe(1, version: 2, bytes: 50), removed: [1]), nil, 65),
        (change(removed: [1, 1, 2]), nil, 15),
        (change(from: 0), nil, 0),
        (change(stripe(0, version: 3), stripeBytes: 200), nil, 100),
        (.write(ContentChange(.root, size: 0, stripeBytes: 100)), .stale, 100),
      ]
      for (index, (command, error, storedBytes)) in rows.enumerated() {
        #expect(try await tree.refusal(of: .command(command)) == error, "row \(index)")
        let stripes = try await tree.read { queries throws(DatabaseError) in
          try await queries.stripes(of: file, in: 0..<StripeIndex.firstPatch * 2, maximum: 10)
        }
        #expect(stripes.reduce(0) { $0 + UInt64($1.contentBytes) } == storedBytes, "row \(index)")
        #expect(try await tree.attributes("/f").storedBytes == storedBytes, "row \(index)")
      }
      #expect(try await tree.attributes("/f").mode == 0o755)
    }
  }

  @Test("Times rise within a millisecond, and when the system's clock is set back") func times() async throws
  {
    try await NamespaceFixture.with { tree in
      let start = tree.time.wall
      var times: [Timestamp] = []
      for (index, offset) in [123_456, 123_456, 123_999, -5_000_000_000 as Int64].enumerated() {
        tree.time.setWall(Timestamp(nanoseconds: start.nanoseconds + offset))
        try await tree.run(.create("/\(index)"))
        let created = try await tree.attributes("/\(index)")
        let written = tree.service.domain.clock.now()
        let change = ContentChange(created.inode, size: 1, stripeBytes: 100, modified: written.nanoseconds)
        try await tree.run(.command(.write(change)))
        times += [created.modified, written, try await tree.attributes("/\(index)").changed]
      }
      #expect(times[0].nanoseconds == start.nanoseconds + 123_456)
      #expect(zip(times, times.dropFirst()).allSatisfy { $0 < $1 }, "\(times)")
    }
  }

  @Test(arguments: StoreKind.tested)
  func totalSizeOfSparseFilesSaturates(_ kind: StoreKind) async throws {
    try await NamespaceFixture.with(kind) { tree in
      let size = (1 << 62) - 1
      for (index, total) in [size, 2 * size, Int.max].enumerated() {
        try await tree.run(.create("/\(index)"))
        let change = ContentChange(try await tree.inode("/\(index)"), size: UInt64(size), stripeBytes: 100)
        try await tree.run(.command(.write(change)))
        let totals = try await tree.read { queries throws(DatabaseError) in try await queries.totals() }
        #expect(totals.bytes == total && totals.files == index + 1 && totals.storedBytes == 0)
      }
    }
  }
}
