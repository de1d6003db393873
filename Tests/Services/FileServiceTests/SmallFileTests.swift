import Core
import Database
import Disk
import DomainTestKit
import FileInterface
import Namespace
import Projections
import Runtime
import Synchronization
import TestKit
import Testing

@testable import FileService

struct SmallFileTests {
  private static let client = Core.UUID(high: 0, low: 1)

  @Test func `only a change that leaves a directory as it is takes no commit`() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let files = service.connect(as: Self.client)
      var directory = try await files.create(
        NewNode(.directory, mode: 0o700), as: ByteBuffer("d"), in: .root, as: .root)
      let same = AttributeChange(mode: 0o700, user: 0, group: 0)
      let inode = directory.inode
      // The second may end between two attempts.
      try await waitUntil {
        let end = service.checkpointer.end
        _ = try await files.setAttributes(same, of: inode, through: nil, as: .root)
        return service.checkpointer.end == end
      }
      directory.user = 7
      directory.group = 7
      directory.changed = Timestamp(nanoseconds: 0)
      let owner = AttributeChange(user: 7)
      let cases: [(AttributeChange, Caller, milliseconds: Int64, isRedundant: Bool)] = [
        (owner, .root, 999, true), (owner, .root, 1000, false), (owner, Caller(user: 7, group: 7), 0, true),
        (owner, Caller(user: 8, group: 7), 0, false), (AttributeChange(group: 8), .root, 0, false),
        (AttributeChange(mode: 0o755), .root, 0, false), (AttributeChange(modified: .now), .root, 0, false),
      ]
      for (change, caller, milliseconds, isRedundant) in cases {
        let now = Timestamp(nanoseconds: milliseconds * 1_000_000)
        #expect(
          change.isRedundant(for: directory, as: caller, at: now) == isRedundant, "\(change) by \(caller)")
      }
    }
  }

  @Test func `a held file is stored once, and only as its creator may`() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let files = service.connect(as: Self.client)
      let user = Caller(user: 7, group: 7)
      let directory = try await files.create(
        NewNode(.directory, mode: 0o777), as: ByteBuffer("d"), in: .root, as: .root
      ).inode
      let block = try #require(try await files.lease(directory, serial: 1, block: 0, as: user)).block
      func store(_ number: UInt64, _ name: String, in parent: InodeNumber, owner: UInt32 = 7) async
        -> ErrorNumber?
      {
        var file = NewFile(
          InodeNumber(number), NewInode(.file, mode: 0o600), name: ByteBuffer(name), in: parent, as: user,
          at: service.clock.now())
        file.change = AttributeChange(mode: 0, user: owner)
        do throws(FileOperationError) {
          let handle = try await files.store(file, content: ByteBuffer("content"), [.read, .write]).handle
          let content = try await files.read(handle, at: 0, count: 9)
          try await files.close(handle)
          #expect(content == ByteBuffer("content"))
          return nil
        } catch { return error.number }
      }
      #expect(await store(block, "a", in: directory) == nil)
      let end = service.checkpointer.end
      #expect(await store(block, "a", in: directory) == nil)
      #expect(await store(block + 1, "a", in: directory) == .exists)
      #expect(await store(block + 1, "b", in: .root) == .accessDenied)
      #expect(await store(block + 1, "b", in: directory, owner: 0) == .notPermitted)
      #expect(await store(block + DirectoryLease.numbersPerBlock, "b", in: directory) == .inputOutput)
      #expect(service.checkpointer.end == end)
      _ = try await files.setAttributes(
        AttributeChange(mode: 0o666, user: 8), of: InodeNumber(block), through: nil, as: .root)
      #expect(await store(block, "a", in: directory) == .exists)
    }
    #expect(try await fixture.domain.verify().holds)
  }

  @Test func `a file and its time take one command, and reads none until a checkpoint`() async throws {
    try await FileServiceFixture().withService { service in
      let files = service.connect(as: Self.client)
      let opened = try await files.createAndOpen(
        NewNode(.file, mode: 0o644), as: ByteBuffer("file"), in: .root, [.read, .write], as: .root)
      let inode = opened.attributes.inode
      let time = Timestamp(nanoseconds: 5)
      let start = service.checkpointer.end
      try await files.write(ByteBuffer([1]), to: opened.handle, at: 0)
      _ = try await files.setAttributes(
        AttributeChange(modified: .at(time)), of: inode, through: nil, as: .root)
      _ = try await files.read(opened.handle, at: 0, count: 1)
      try await files.close(opened.handle)
      let seen = try await files.attributes(of: inode)
      #expect(service.checkpointer.end == start + 2)
      #expect(seen.modified == time && seen.size == 1 && seen.accessed > seen.changed)
      await service.checkpoint()
      #expect(try await service.inode(inode).attributes == seen)
    }
  }

  @Test func `the neighbours of small files that are read come from the cache`() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let files = service.connect(as: Self.client)
      for number in 0..<10 {
        try await files.write(ByteBuffer("content \(number)"), as: "\(number)")
      }
    }
    try await fixture.withService { service in
      let files = service.connect(as: Self.client)
      for number in 0..<10 {
        #expect(try await files.content(of: "\(number)") == ByteBuffer("content \(number)"))
        try await waitUntil { !service.stripeIO.isReadingAhead.load(ordering: .acquiring) }
      }
      #expect(service.counters.cacheHits.load(ordering: .relaxed) == 7)
    }
  }
}
