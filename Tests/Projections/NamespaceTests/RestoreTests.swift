import Core
import Database
import Disk
import DomainTestKit
import EventLog
import Namespace
import Projections
import Protobuf
import Runtime
import TestKit
import Testing

@Suite struct RestoreTests {
  @Test func rules() async throws {
    try await NamespaceFixture.with { tree in
      try await tree.run(.mkdir("/d"), .create("/d/f"), .create("/live"), .link("/live", as: "/link"))
      let directory = try await tree.attributes("/d")
      let file = try await tree.attributes("/d/f")
      let live = try await tree.inode("/live")
      try await tree.run(.unlink("/d/f"), .rmdir("/d"), .unlink("/link"))
      let deleted = try await tree.read { queries throws(DatabaseError) in
        try await queries.deletedNames(in: .root)
      }
      func restore(
        _ inode: InodeNumber, _ name: String, in parent: InodeNumber = .root, _ former: DeletedName? = nil
      ) -> Step {
        .command(.restore(inode, name: ByteBuffer(name), in: parent, former: former))
      }
      try await tree.check(
        Rule(.root, restore(file.inode, "f", in: directory.inode), .notFound),
        Rule(.root, restore(file.inode, "f", in: live), .notDirectory),
        Rule(.root, restore(file.inode, "live"), .exists),
        Rule(.root, restore(file.inode, ".."), .invalid),
        Rule(.root, restore(file.inode, ".upload-\(file.fileID)"), .invalid),
        Rule(.root, restore(InodeNumber(999), "f"), .stale),
        Rule(.root, restore(live, "link"), .exists),
        Rule(.root, restore(live, "link", deleted[1])),
        Rule(.root, restore(directory.inode, "d", deleted[0])),
        Rule(.root, restore(directory.inode, "twice", deleted[0]), .exists),
        Rule(.root, restore(file.inode, "f", in: directory.inode)),
        // A restored file is not removed with the deleted ones.
        Rule(.root, .command(.removeDeleted([file.inode, directory.inode]))))
      for (path, links) in [("/", 3), ("/d", 2), ("/d/f", 1), ("/link", 2)] {
        #expect(try await tree.attributes(path).links == UInt32(links), "\(path)")
      }
      #expect(try await tree.attributes("/d").fileID != directory.fileID)
      #expect(try await tree.attributes("/d/f").fileID == file.fileID)
    }
  }

  @Test(
    "The last deletion goes back to a pause, and has the newest file of each name",
    arguments: StoreKind.tested)
  func lastDeletion(_ kind: StoreKind) async throws {
    try await NamespaceFixture.with(kind) { tree in
      try await tree.run(
        .mkdir("/p"), .mkdir("/p/q"), .create("/p/old"), .create("/p/q/f"), .create("/p/q/new"),
        .create("/p/g"),
        .link("/p/g", as: "/p/q/link"), .create("/other"), .unlink("/p/old"))
      tree.advanceClock(by: .seconds(11))
      try await tree.run(.rename("/p/q/new", to: "/p/q/f"))
      let newest = try await tree.inode("/p/q/f")
      for step in [
        Step.unlink("/p/q/link"), .unlink("/p/q/f"), .rmdir("/p/q"), .unlink("/p/g"), .rmdir("/p"),
      ] {
        tree.advanceClock(by: .seconds(9))
        try await tree.run(step)
      }
      tree.advanceClock(by: .seconds(60))
      try await tree.run(.unlink("/other"))
      let rows: [(path: String, names: [String], older: Int)] = [
        ("/p", ["/p", "/p/g", "/p/q", "/p/q/f", "/p/q/link"], 2),
        ("/p/q/f", ["/p", "/p/q", "/p/q/f"], 1),
        ("/p/old", ["/p", "/p/old"], 0),
        ("/", ["/other"], 1),
        ("/p/missing", [], 0),
        ("/other/f", [], 0),
      ]
      for row in rows {
        let plan = try await tree.plan(row.path)
        #expect((plan.paths, plan.older) == (row.names, row.older), "\(row.path)")
      }
      #expect(try await tree.plan("/p/q/f").steps.last?.inode == newest)
      #expect(
        try await tree.read { queries throws(DatabaseError) in try await queries.lastPath(of: newest) }
          == "/p/q/f")
    }
  }

  @Test("A second run has the rest of the same deletion, and never an older one") func interruption()
    async throws
  {
    try await NamespaceFixture.with { tree in
      try await tree.run(.mkdir("/p"), .create("/p/old"), .create("/p/a"), .create("/p/b"), .unlink("/p/old"))
      let modified = try await tree.attributes("/p").modified
      tree.advanceClock(by: .seconds(5))
      for step in [Step.unlink("/p/a"), .unlink("/p/b"), .rmdir("/p")] {
        tree.advanceClock(by: .seconds(9))
        try await tree.run(step)
      }
      for (done, rest) in [["/p", "/p/a", "/p/b"], ["/p/a", "/p/b"], ["/p/b"], []].enumerated() {
        let plan = try await tree.plan("/p")
        #expect((plan.paths, plan.restoredBefore, plan.older) == (rest, done, 1))
        #expect(plan.steps[plan.target].modified == modified)
        guard let deleted = plan.steps.compactMap(\.deleted).first else { continue }
        // The directory returns under another name, and is still found under its former one.
        let name = done == 0 ? ByteBuffer("copy") : deleted.name
        try await tree.run(
          .command(.restore(deleted.file.inode, name: name, in: deleted.directory, former: deleted)))
      }
      #expect(try await tree.names(in: "/copy") == ["a", "b"])
    }
  }

  @Test("As of a time, the files of that time return, and overwritten ones are reported") func asOf()
    async throws
  {
    try await NamespaceFixture.with { tree in
      try await tree.run(
        .create("/before"), .create("/doc"), .create("/moved"), .create("/written"), .unlink("/before"))
      let time = tree.service.domain.clock.now()
      let original = try await tree.inode("/doc")
      for _ in 0..<2 {
        tree.advanceClock(by: .seconds(60))
        try await tree.run(.create("/new"), .rename("/new", to: "/doc"))
      }
      try await tree.run(
        .mkdir("/later"), .rename("/moved", to: "/later/moved"), .unlink("/later/moved"), .rmdir("/later"),
        .mkdir("/temporary"), .rmdir("/temporary"),
        .command(.write(ContentChange(try await tree.inode("/written"), size: 1, stripeBytes: 100))))
      let plan = try await tree.plan("/", asOf: time)
      #expect(plan.paths == ["/doc", "/later", "/later/moved"])
      #expect(plan.steps.contains { $0.deleted?.file.inode == original })
      #expect(plan.losses.map { plan.path(of: $0.step) } == ["/written"])
      #expect(plan.losses.map(\.loss) == [.overwritten(try await tree.attributes("/written").modified)])
    }
  }

  @Test(
    "Directories from which a part of the deletion has expired are reported", arguments: StoreKind.tested)
  func expiry(_ kind: StoreKind) async throws {
    try await NamespaceFixture.with(kind) { tree in
      try await tree.run(
        .mkdir("/p"), .mkdir("/p/q"), .create("/p/old"), .create("/p/q/a"), .create("/p/q/b"))
      let files = [try await tree.inode("/p/old"), try await tree.inode("/p/q/a")]
      let start = tree.service.domain.clock.now()
      try await tree.run(.unlink("/p/old"))
      tree.advanceClock(by: .seconds(60))
      try await tree.run(.unlink("/p/q/a"))
      let expired = try await tree.attributes("/p/q").modified
      try await tree.run(
        .unlink("/p/q/b"), .rmdir("/p/q"), .rmdir("/p"), .command(.expireNames(until: expired)),
        .command(.removeDeleted(files + files)))
      let last = try await tree.plan("/p")
      let all = try await tree.plan("/p", asOf: start)
      #expect(last.paths == ["/p", "/p/q", "/p/q/b"] && all.paths == last.paths)
      #expect(
        last.losses.map { last.path(of: $0.step) } == ["/p/q"]
          && last.losses.map(\.loss) == [.expired(expired)])
      #expect(all.losses.map { all.path(of: $0.step) } == ["/p", "/p/q"])
      #expect(try await tree.read { queries throws(DatabaseError) in try await queries.inodeCount() } == 4)
    }
  }
}

extension NamespaceFixture {
  fileprivate func plan(_ path: String, asOf: Timestamp? = nil) async throws -> RestorePlan {
    let names = path.split(separator: "/").map { ByteBuffer(String($0)) }
    return try await read { queries throws(DatabaseError) in
      RestorePlan(try await DeletionHistory(of: names, asOf: asOf, reading: queries))
    }
  }
}

extension RestorePlan {
  fileprivate func path(of step: Int) -> String { FileName.path(names(of: step), below: "/") }

  /// The names to restore, sorted.
  fileprivate var paths: [String] {
    steps.indices.filter { steps[$0].isNeeded && steps[$0].deleted != nil }.map(path).sorted()
  }
}
