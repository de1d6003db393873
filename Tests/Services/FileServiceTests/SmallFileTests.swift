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
  private static let (client, other) = (Core.UUID(high: 0, low: 1), Core.UUID(high: 0, low: 2))
  /// As a mount calls: the kernel has checked the permissions.
  private static let caller = Caller(user: 7, group: 7, needsCheck: false)
  private static let name = ByteBuffer("file")

  private static func create(_ name: ByteBuffer = name, with files: LocalFileOperations) async throws
    -> OpenedFile
  {
    try await files.createAndOpen(
      NewNode(.file, mode: 0o600), as: name, in: .root, [.write, .exclusive], as: caller)
  }

  enum Step: Sendable {
    case write
    case set(AttributeChange)
  }

  private static let past = AttributeChange.Time.at(Timestamp(nanoseconds: 5))

  /// The steps of a program on its new file. `waits` is true if the log gets nothing before the file is closed.
  private static let programs: [(steps: [Step], waits: Bool)] = [
    ([], true), ([.write], true), ([.set(AttributeChange(accessed: past, modified: past))], true),
    // tar
    (
      [
        .write, .set(AttributeChange(modified: past)), .set(AttributeChange(user: 8, group: 9)),
        .set(AttributeChange(mode: 0o644)),
      ], true
    ),
    // A later write moves the time.
    ([.set(AttributeChange(mode: 0o640, modified: past)), .write], true),
    // A write and a new owner each clear the set-user-id bit.
    ([.set(AttributeChange(mode: 0o4755)), .write], false),
    ([.write, .set(AttributeChange(mode: 0o4755))], false),
    ([.set(AttributeChange(mode: 0o4755)), .set(AttributeChange(user: 8))], false),
  ]

  @Test(arguments: programs.indices) func `a deferred creation has the result of separate commands`(
    _ row: Int
  )
    async throws
  {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      var results: [[Int64]] = []
      for defers in [false, true] {
        let files = service.connect(as: Self.client, defersCreations: defers)
        let end = service.checkpointer.end
        let opened = try await Self.create(ByteBuffer("\(defers)"), with: files)
        let inode = opened.attributes.inode
        for step in Self.programs[row].steps {
          switch step {
          case .write: try await files.write(ByteBuffer("content"), to: opened.handle, at: 0)
          case .set(let change):
            _ = try await files.setAttributes(change, of: inode, through: nil, as: Self.caller)
          }
        }
        let seen = try await files.attributes(of: inode)
        #expect((service.checkpointer.end == end) == (defers && Self.programs[row].waits))
        try await files.close(opened.handle)
        #expect(service.checkpointer.end > end)
        let stored = try await service.inode(inode).attributes
        #expect((stored.fileID, stored.created) == (opened.attributes.fileID, opened.attributes.created))
        #expect((stored.mode, stored.user, stored.modified) == (seen.mode, seen.user, seen.modified))
        let times = [stored.accessed, stored.modified].map { min($0.nanoseconds, 6) }
        results.append(
          [stored.mode, stored.user, stored.group].map(Int64.init) + [Int64(stored.size)] + times)
      }
      #expect(results[0] == results[1])
    }
    #expect(try await fixture.domain.verify().holds)
  }

  @Test func `nothing is planned from a failure until a later command has succeeded`() {
    var activity = CommandActivity()
    activity.begin()
    let early = activity.serial
    activity.begin()
    activity.noteFailure()
    activity.noteSuccess(ofCommandSentAt: early)
    activity.end()
    activity.end()
    #expect(!activity.isSettled)
    activity.begin()
    activity.noteSuccess(ofCommandSentAt: activity.serial)
    #expect(!activity.isSettled)
    activity.end()
    #expect(activity.isSettled)
  }

  @Test func `other clients find a file whose creation waits`() async throws {
    try await FileServiceFixture().withService { service in
      let (files, others) = (
        service.connect(as: Self.client, defersCreations: true), service.connect(as: Self.other)
      )
      let end = service.checkpointer.end
      let first = try await Self.create(with: files).attributes
      let changed = try await files.setAttributes(
        AttributeChange(mode: 0o400), of: first.inode, through: nil, as: Self.caller)
      #expect(service.checkpointer.end == end && changed.mode == 0o400)
      let found = try await others.lookUp(Self.name, in: .root, as: .root)
      #expect((found.inode, found.fileID, found.mode) == (first.inode, first.fileID, 0o400))

      let second = ByteBuffer("second")
      _ = try await Self.create(second, with: files)
      await #expect(throws: FileOperationError(.exists)) { try await Self.create(second, with: others) }
      await #expect(throws: FileOperationError(.exists)) { try await Self.create(second, with: files) }
    }
  }

  @Test func `clients that create the same names at once get each name and each number once`() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let created = try await service.map([1, 2, 3] as [UInt64]) { number throws(FileOperationError) in
        let files = service.connect(as: Core.UUID(high: 0, low: number), defersCreations: true)
        var created: [(name: ByteBuffer, file: FileAttributes)] = []
        for name in (0..<100).map({ ByteBuffer("\($0)") }) {
          do throws(FileOperationError) {
            let opened = try await files.createAndOpen(
              NewNode(.file, mode: 0o600), as: name, in: .root, [.write, .exclusive], as: Self.caller)
            created.append((name, opened.attributes))
            try await files.close(opened.handle)
          } catch {
            #expect(error.number == .exists)
          }
        }
        return created
      }.joined()
      #expect(created.count == 100)
      for (name, file) in created {
        #expect(try await service.connect(as: Self.other).lookUp(name, in: .root, as: .root) == file)
      }
    }
  }

  @Test(arguments: [false, true]) func `a crash loses a new file only while it is open`(isFlushed: Bool)
    async throws
  {
    let fixture = try FileServiceFixture()
    var lost = InodeNumber.root
    try await fixture.crash { service in
      let files = service.connect(as: Self.client, defersCreations: true)
      let opened = try await Self.create(with: files)
      lost = opened.attributes.inode
      if isFlushed { try await files.flush(opened.handle) }
    }
    try await fixture.withService { service in
      let found = try await service.read { queries throws(DatabaseError) in
        try await queries.lookUp(Self.name, in: .root)
      }
      #expect(found?.attributes.inode == (isFlushed ? lost : nil))
    }
  }

  @Test func `a creation that is repeated after an unknown outcome makes one file`() async throws {
    try await FileServiceFixture().withService { service in
      let files = service.connect(as: Self.client, defersCreations: true)
      let opened = try await Self.create(with: files)
      let waiting = try #require(service.deferredCreation(of: opened.attributes.inode))
      _ = try await service.send(.createFile(waiting.file), id: nil)
      try await files.write(ByteBuffer("content"), to: opened.handle, at: 0)
      try await files.close(opened.handle)
      #expect(try await files.content(of: "file") == ByteBuffer("content"))
    }
  }

  @Test func `a file and its time take one command, and reads none until a checkpoint`() async throws {
    try await FileServiceFixture().withService { service in
      let files = service.connect(as: Self.client)
      let opened = try await files.createAndOpen(
        NewNode(.file, mode: 0o644), as: ByteBuffer("file"), in: .root, [.read, .write], as: .root)
      let (inode, time, start) = (
        opened.attributes.inode, Timestamp(nanoseconds: 5), service.checkpointer.end
      )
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
        try await waitUntil { !service.isReadingAhead.load(ordering: .acquiring) }
      }
      #expect(service.counters.cacheHits.load(ordering: .relaxed) == 7)
    }
  }
}
