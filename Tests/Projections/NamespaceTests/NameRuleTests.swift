import Core
import Disk
import Namespace
import Testing

@Suite struct NameRuleTests {
  @Test func create() async throws {
    try await NamespaceFixture.with { tree in
      let missing = InodeNumber(999)
      let name = ByteBuffer("name")
      let identified = NewInode(.file, mode: 0o600, fileID: UUID(high: 1, low: 2))
      try await tree.check(
        Rule(.alice, .mkdir("/a")),
        Rule(.alice, .mkdir("/private", mode: 0o700)),
        Rule(.alice, .create("/private/f")),
        Rule(.alice, .create("/a/f")),
        Rule(.alice, .create("/a/f"), .exists),
        Rule(.alice, .create("/a/f/g"), .notDirectory),
        Rule(.bob, .create("/a/g"), .accessDenied),
        // An existing name is reported before the permission to write, and after the permission to search.
        Rule(.bob, .create("/a/f"), .exists),
        Rule(.bob, .create("/private/f"), .accessDenied),
        Rule(Caller(user: 2, group: 20, needsCheck: false), .create("/private/checked")),
        Rule(.root, .create("/private/pipe", .pipe)),
        Rule(.alice, .create("/a/"), .invalid),
        Rule(.alice, .create("/a/."), .invalid),
        Rule(.alice, .create("/a/.."), .invalid),
        Rule(.alice, .create("/a/...")),
        Rule(.alice, .create("/a/nul\0"), .invalid),
        Rule(.alice, .create("/a/" + String(repeating: "n", count: 255))),
        Rule(.alice, .create("/a/" + String(repeating: "n", count: 256)), .nameTooLong),
        Rule(.alice, .symlink("/a/empty", to: ""), .notFound),
        Rule(.alice, .symlink("/a/long", to: String(repeating: "t", count: 4096)), .nameTooLong),
        Rule(.alice, .symlink("/a/long", to: String(repeating: "t", count: 4095))),
        Rule(.root, .command(.create(identified, name: name, in: missing, .root)), .stale),
        Rule(.root, .command(.create(identified, name: name, in: .root, .root))),
        Rule(.root, .command(.create(identified, name: ByteBuffer("other"), in: .root, .root)), .exists))
      let root = try await tree.attributes("/")
      let file = try await tree.attributes("/a/f")
      #expect(root.links == 4)
      #expect((file.user, file.group, file.mode, file.links) == (1, 10, 0o644, 1))
    }
  }

  @Test func setGroupIDDirectories() async throws {
    try await NamespaceFixture.with { tree in
      try await tree.run(.mkdir("/shared", mode: 0o2777), as: .alice)
      let rows: [(Caller, InodeKind, mode: UInt32, expected: UInt32)] = [
        (.bob, .directory, 0o755, 0o2755),
        (.bob, .file, 0o644, 0o644),
        // Only members may create programs that run with the group.
        (.bob, .file, 0o2755, 0o755),
        (.bob, .file, 0o2644, 0o2644),
        (.carol, .file, 0o2755, 0o2755),
        (.root, .file, 0o2755, 0o2755),
      ]
      for (index, (caller, kind, mode, expected)) in rows.enumerated() {
        try await tree.run(.create("/shared/\(index)", kind, mode: mode), as: caller)
        let created = try await tree.attributes("/shared/\(index)")
        #expect((created.user, created.group, created.mode) == (caller.user, 10, expected), "row \(index)")
      }
    }
  }

  @Test func linkAndUnlink() async throws {
    try await NamespaceFixture.with { tree in
      try await tree.run(
        .mkdir("/a"), .mkdir("/a/d"), .create("/a/f"), .create("/a/open", mode: 0o666),
        .create("/a/program", mode: 0o4777), as: .alice)
      let file = try await tree.inode("/a/f")
      let directory = try await tree.inode("/a/d")
      let name = ByteBuffer("name")
      try await tree.check(
        Rule(.alice, .link("/a/f", as: "/a/g")),
        Rule(.alice, .link("/a/f", as: "/a/g"), .exists),
        Rule(.root, .link("/a/d", as: "/d"), .notPermitted),
        Rule(.bob, .link("/a/f", as: "/kept"), .notPermitted),
        Rule(.bob, .link("/a/program", as: "/kept"), .notPermitted),
        Rule(.bob, .link("/a/open", as: "/a/kept"), .accessDenied),
        Rule(.bob, .link("/a/open", as: "/kept")),
        Rule(.bob, .unlink("/a/f"), .accessDenied),
        Rule(.alice, .unlink("/a/missing"), .notFound),
        Rule(.alice, .unlink("/a/d"), .isDirectory),
        Rule(.alice, .rmdir("/a/f"), .notDirectory),
        Rule(.alice, .rmdir("/a"), .notEmpty),
        Rule(.alice, .rmdir("/a/d")),
        Rule(.root, .command(.create(NewInode(.file, mode: 0), name: name, in: directory, .root)), .notFound),
        Rule(.root, .command(.link(file, name: name, in: directory, .root)), .notFound),
        Rule(.alice, .unlink("/a/f")))
      #expect(try await tree.attributes("/a/g").links == 1)
      #expect(try await tree.attributes("/a").links == 2)
      try await tree.check(
        Rule(.alice, .unlink("/a/g")),
        Rule(.root, .command(.link(file, name: name, in: .root, .root)), .notFound),
        Rule(.root, .command(.removeDeleted([file]))),
        Rule(.root, .command(.link(file, name: name, in: .root, .root)), .stale))
    }
  }

  @Test func stickyDirectories() async throws {
    try await NamespaceFixture.with { tree in
      try await tree.run(.mkdir("/tmp", mode: 0o1777), as: .carol)
      try await tree.run(
        .create("/tmp/1", mode: 0o666), .create("/tmp/2"), .create("/tmp/3"), .mkdir("/tmp/d"), as: .alice)
      try await tree.check(
        Rule(.bob, .create("/tmp/own")),
        Rule(.bob, .unlink("/tmp/1"), .notPermitted),
        Rule(.bob, .rmdir("/tmp/d"), .notPermitted),
        Rule(.bob, .rename("/tmp/1", to: "/tmp/new"), .notPermitted),
        Rule(.bob, .rename("/tmp/own", to: "/tmp/1"), .notPermitted),
        Rule(.bob, .rename("/tmp/own", to: "/tmp/1", .exchange), .notPermitted),
        Rule(.bob, .setAttribute("/tmp", name: "user.a"), .notPermitted),
        Rule(.alice, .unlink("/tmp/1")),
        Rule(.carol, .unlink("/tmp/2")),
        Rule(.root, .unlink("/tmp/3")))
    }
  }

  @Test func rename() async throws {
    try await NamespaceFixture.with { tree in
      try await tree.run(
        .mkdir("/a"), .mkdir("/a/b"), .mkdir("/a/b/c"), .mkdir("/empty"), .create("/a/f"), .create("/a/g"),
        .link("/a/f", as: "/a/link"), as: .alice)
      let file = try await tree.inode("/a/f")
      let replaced = try await tree.inode("/a/g")
      try await tree.check(
        Rule(.alice, .rename("/a/missing", to: "/a/new"), .notFound),
        Rule(.alice, .rename("/a/f", to: "/a/g", .keep), .exists),
        Rule(.alice, .rename("/a/f", to: "/a/new", .exchange), .notFound),
        Rule(.alice, .rename("/a/f", to: "/a/g/new"), .notDirectory),
        Rule(.alice, .rename("/a/f", to: "/empty"), .isDirectory),
        Rule(.alice, .rename("/empty", to: "/a/f"), .notDirectory),
        Rule(.alice, .rename("/empty", to: "/a/b"), .notEmpty),
        Rule(.alice, .rename("/a", to: "/a/b/c/new"), .invalid),
        Rule(.alice, .rename("/a/b/c", to: "/a"), .notEmpty),
        Rule(.alice, .rename("/a/b/c", to: "/a", .exchange), .invalid),
        Rule(.alice, .rename("/a", to: "/a/b/c", .exchange), .invalid),
        Rule(.bob, .rename("/a/f", to: "/new"), .accessDenied),
        Rule(.bob, .mkdir("/bob")),
        Rule(.bob, .create("/bob/f")),
        Rule(.bob, .rename("/bob/f", to: "/a/new"), .accessDenied),
        // Moving a directory changes its entry `..`, while renaming it in place does not.
        Rule(.bob, .rename("/empty", to: "/bob/empty"), .accessDenied),
        Rule(.bob, .rename("/bob/f", to: "/empty", .exchange), .accessDenied),
        Rule(.bob, .rename("/empty", to: "/bare", .keep)),
        // Both names of one file stay.
        Rule(.alice, .rename("/a/f", to: "/a/link")),
        Rule(.alice, .rename("/a/f", to: "/a/g")),
        Rule(.alice, .rename("/bare", to: "/a/b/c")),
        Rule(.root, .rename("/a/b", to: "/bob/f", .exchange)))
      #expect(try await tree.names(in: "/a") == ["b", "g", "link"])
      #expect(try await tree.inode("/a/g") == file)
      #expect(try await tree.attributes(of: replaced)?.links == 0)
      for (path, links) in [("/", 4), ("/a", 2), ("/a/b", 1), ("/a/g", 2), ("/bob", 3), ("/bob/f", 3)] {
        #expect(try await tree.attributes(path).links == UInt32(links), "\(path)")
      }
    }
  }

  @Test("No file gets the name of its upload, with which the next start would remove it") func uploadNames()
    async throws
  {
    try await NamespaceFixture.with { tree in
      try await tree.run(.create("/victim"), .create("/other"))
      let upload = "/.upload-\(try await tree.attributes("/victim").fileID)"
      try await tree.check(
        Rule(.root, .link("/victim", as: upload), .invalid),
        Rule(.bob, .rename("/victim", to: upload), .invalid),
        Rule(.bob, .rename("/other", to: upload)),
        Rule(.bob, .rename("/victim", to: upload), .invalid),
        Rule(.bob, .rename("/victim", to: upload, .exchange), .invalid),
        Rule(.bob, .rename(upload, to: "/victim", .exchange), .invalid))
    }
  }
}
