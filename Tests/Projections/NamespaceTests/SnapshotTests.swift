import Core
import Database
import Disk
import DomainTestKit
import Namespace
import Testing

struct SnapshotTests {
  @Test func `nothing changes a snapshot or takes its names`() async throws {
    try await NamespaceFixture.with { tree in
      try await tree.run(.mkdir("/d"), .create("/d/f"), .create("/g"), .command(.createSnapshot("s")))
      let file = try await tree.inode("/.snapshots/s/d/f")
      try await tree.check(
        Rule(.root, .create("/.snapshots"), .exists), Rule(.root, .mkdir("/.snapshots/t"), .readOnly),
        Rule(.root, .rmdir("/.snapshots"), .readOnly), Rule(.root, .rmdir("/.snapshots/s"), .readOnly),
        Rule(.root, .rename("/.snapshots", to: "/other"), .readOnly),
        Rule(.root, .rename("/d", to: "/.snapshots"), .readOnly),
        Rule(.root, .link("/g", as: "/.snapshots"), .readOnly),
        Rule(.root, .create("/.snapshots/s/new"), .readOnly),
        Rule(.root, .unlink("/.snapshots/s/d/f"), .readOnly),
        Rule(.root, .rename("/.snapshots/s/g", to: "/g"), .readOnly),
        Rule(.root, .link("/.snapshots/s/g", as: "/h"), .readOnly),
        Rule(.root, .set("/.snapshots/s/g", AttributeChange(mode: 0)), .readOnly),
        Rule(.root, .setAttribute("/.snapshots/s/g", name: "user.a"), .readOnly),
        Rule(.root, .command(.write(ContentChange(file, size: 1, stripeBytes: 100))), .readOnly),
        Rule(.root, .command(.createSnapshot("s")), .exists),
        Rule(.root, .command(.createSnapshot("")), .invalid),
        Rule(.root, .command(.createSnapshot("..")), .invalid),
        Rule(.root, .command(.createSnapshot("a/b")), .invalid),
        Rule(.root, .command(.deleteSnapshot("t")), .notFound), Rule(.root, .mkdir("/d/.snapshots")))
      #expect(try await tree.names(in: "/") == ["d", "g"])
    }
  }

  @Test(arguments: StoreKind.tested)
  func `a snapshot keeps names and attributes, and its deletion only those of the others`(_ kind: StoreKind)
    async throws
  {
    try await NamespaceFixture.with(kind) { tree in
      try await tree.run(
        .mkdir("/d"), .create("/d/a"), .link("/d/a", as: "/b"), .symlink("/l", to: "d/a"),
        .setAttribute("/b", name: "user.x"))
      let before = try await tree.attributes("/b")
      let directory = try await tree.attributes("/d")
      try await tree.run(
        .command(.createSnapshot("one")), .rename("/d/a", to: "/l", .exchange),
        .command(.createSnapshot("two")),
        .removeAttribute("/b", name: "user.x"), .unlink("/b"), .unlink("/l"), .rename("/d", to: "/e"),
        .mkdir("/d"),
        .command(.removeDeleted([before.inode])), .command(.createSnapshot("three")),
        .command(.deleteSnapshot("two")),
        .command(.pruneSnapshots((1...10).map { InodeNumber($0) })))

      #expect(try await tree.names(in: "/.snapshots") == ["one", "three"])
      #expect(try await tree.names(in: "/.snapshots/one") == ["d", "b", "l"])
      #expect(try await tree.names(in: "/.snapshots/three") == ["e", "d"])
      var kept = try await tree.attributes("/.snapshots/one/d/a")
      let file = kept.inode
      let link = try await tree.inode("/.snapshots/one/l")
      #expect(try await tree.inode("/.snapshots/one/b") == file && kept.fileID != before.fileID)
      kept.inode = file.live
      kept.fileID = before.fileID
      #expect(kept == before)
      #expect(try await tree.attributes("/.snapshots/one/d").modified == directory.modified)
      let (names, target, path, unpruned) = try await tree.read { queries throws(DatabaseError) in
        let names = try await queries.extendedAttributes(of: file)
        var unpruned: [InodeNumber] = []
        for table in NamespaceQueries.KeptRows.allCases {
          unpruned += try await queries.inodesToPrune(in: table, after: InodeNumber(0), maximum: 10)
        }
        return (names, try await queries.target(ofLink: link), try await queries.path(of: link), unpruned)
      }
      #expect(
        names == [ByteBuffer("user.x")] && target == ByteBuffer("d/a") && path == "/.snapshots/one/l"
          && unpruned == [])
    }
  }

  @Test(arguments: StoreKind.tested)
  func `a snapshot holds what was replaced since, but not what was deleted before it`(_ kind: StoreKind)
    async throws
  {
    try await NamespaceFixture.with(kind) { tree in
      try await tree.run(.create("/a"), .create("/b"))
      let a = try await tree.inode("/a")
      let b = try await tree.inode("/b")
      func write(_ file: InodeNumber, _ index: UInt64, version: UInt64, bytes: Int) -> Step {
        let stripe = FileStripe(
          index: index, version: version, contentBytes: bytes, chunkBytes: bytes, dataChunks: 1,
          parityChunks: 1, checksum: 0,
          disks: [1, 2])
        return .command(.write(ContentChange(file, size: 2000, stripeBytes: 1000, stripes: [stripe])))
      }
      try await tree.run(
        write(a, 0, version: 1, bytes: 1), write(a, 1, version: 1, bytes: 10),
        write(b, 0, version: 1, bytes: 100),
        .command(.createSnapshot("one")), write(a, 0, version: 2, bytes: 1000), .unlink("/b"),
        .command(.createSnapshot("two")),
        write(a, 1, version: 2, bytes: 1))
      for step in [nil, Step.command(.removeDeleted([b]))] {
        if let step { try await tree.run(step) }
        let space = try await tree.read { queries throws(DatabaseError) in try await queries.snapshotSpace() }
        #expect(space.mapValues { [$0.heldBytes, $0.ownBytes] } == [1: [111, 101], 2: [10, 0]])
      }
    }
  }

  @Test func `the number of snapshots is limited, and the slot of an open file is not used again`()
    async throws
  {
    try await NamespaceFixture.with { tree in
      func create(_ number: Int, open: Set<InodeNumber> = []) -> Step {
        .command(.createSnapshot("s\(number)", openInodes: open))
      }
      for number in 0..<NamespaceLimits.snapshotsMaximum { try await tree.run(create(number)) }
      try await tree.check(Rule(.root, create(-1), .quotaExceeded))
      let open = try await tree.inode("/.snapshots/s0")
      for number in 0..<30 {
        try await tree.run(.command(.deleteSnapshot("s\(number)")), create(1000 + number, open: [open]))
      }
      #expect(try await tree.attributes(of: open) == nil)
      #expect(try await tree.names(in: "/.snapshots").count == NamespaceLimits.snapshotsMaximum)
    }
  }
}
