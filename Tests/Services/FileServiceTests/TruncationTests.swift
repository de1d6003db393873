import Core
import Disk
import FileInterface
import FileService
import Namespace
import Runtime
import SimulatedDisk
import Testing

@Suite("A truncation is committed with the content that follows it") struct TruncationTests {
  private static let old = ByteBuffer((0..<2500).map { UInt8(truncatingIfNeeded: $0 &* 7 + 1) })
  private static let new = ByteBuffer([UInt8](repeating: 9, count: 1200))

  /// A file with the old content that a client has emptied through a handle.
  private struct Emptied {
    let client: LocalFileOperations
    let before: FileAttributes
    let handle: FileHandle

    var inode: InodeNumber { before.inode }

    init(_ service: FileService, atOpen: Bool = true) async throws {
      client = service.connect(as: UUID(high: 0, low: 1))
      try await client.write(TruncationTests.old, as: "file")
      before = try await client.lookUp(ByteBuffer("file"), in: .root, as: .root)
      handle = try await client.open(before.inode, atOpen ? [.write, .truncate] : .write, as: .root).handle
      if atOpen { return }
      _ = try await client.setAttributes(
        AttributeChange(size: 0), of: before.inode, through: handle, as: .root)
    }
  }

  @Test("Others see it at once, and one event has both", arguments: [false, true])
  func oneEvent(atOpen: Bool) async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let file = try await Emptied(service, atOpen: atOpen)
      let other = service.connect(as: UUID(high: 0, low: 2))
      let emptied = try await other.attributes(of: file.inode)
      #expect(emptied.size == 0 && emptied.storedBytes == 0 && emptied.modified > file.before.modified)
      #expect(try await other.content(of: "file").isEmpty)
      try await file.client.write(Self.new, to: file.handle, at: 0)
      #expect(try await other.content(of: "file") == Self.new)
      try await file.client.close(file.handle)
      #expect(try await other.attributes(of: file.inode).generation == file.before.generation + 1)
    }
    #expect(fixture.chunkFiles() == 3 + 2)
    try await fixture.expect(Self.new, in: "file")
  }

  @Test("The late release of the former save does not commit it") func lateRelease() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.crash { service in
      let former = try await Emptied(service)
      try await former.client.write(Self.new, to: former.handle, at: 0)
      try await former.client.flush(former.handle)
      _ = try await former.client.open(former.inode, [.write, .truncate], as: .root)
      try await former.client.close(former.handle)
    }
    try await fixture.expect(Self.new, in: "file")
  }

  enum Step: CaseIterable {
    case write, changeMode, periodicCheckpoint, twoPeriodicCheckpoints, checkpoint, flush, close, setTime
  }

  @Test("A crash leaves the old file until the next commit", arguments: Step.allCases)
  func crash(after step: Step) async throws {
    let fixture = try FileServiceFixture()
    try await fixture.crash { service in
      let file = try await Emptied(service)
      switch step {
      case .write: try await file.client.write(Self.new.slice(from: 0, count: 10), to: file.handle, at: 0)
      case .changeMode, .setTime:
        let change = step == .setTime ? AttributeChange(modified: .now) : AttributeChange(mode: 0o600)
        _ = try await file.client.setAttributes(change, of: file.inode, through: nil, as: .root)
      case .periodicCheckpoint: await service.checkpoint(mayPostpone: true)
      case .twoPeriodicCheckpoints: for _ in 1...2 { await service.checkpoint(mayPostpone: true) }
      case .checkpoint: await service.checkpoint()
      case .flush: try await file.client.flush(file.handle)
      case .close: try await file.client.close(file.handle)
      }
    }
    let keepsOld = [.write, .changeMode, .periodicCheckpoint].contains(step)
    try await fixture.expect(keepsOld ? Self.old : ByteBuffer(), in: "file")
  }

  enum Exposure: CaseIterable { case file, parent, ancestor, movedParent, otherDirectory }

  @Test("A crash does not bring the old content back under wider permissions", arguments: Exposure.allCases)
  func exposure(_ exposure: Exposure) async throws {
    let fixture = try FileServiceFixture()
    let name = ByteBuffer("inner")
    let inode = LockedValue(InodeNumber.root)
    try await fixture.crash { service in
      let client = service.connect(as: UUID(high: 0, low: 1))
      let directory = NewNode(.directory, mode: 0o700)
      let other = try await client.create(directory, as: ByteBuffer("other"), in: .root, as: .root).inode
      let ancestor = try await client.create(directory, as: ByteBuffer("outer"), in: .root, as: .root).inode
      let parent = try await client.create(directory, as: name, in: ancestor, as: .root).inode
      try await client.write(Self.old, as: "file")
      let file = try await client.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
      inode.withLock { $0 = file }
      try await client.rename(ByteBuffer("file"), in: .root, to: name, in: parent, .replace, as: .root)
      await service.checkpoint()
      _ = try await client.open(file, [.write, .truncate], as: .root)
      let opened: [Exposure: InodeNumber] = [
        .file: file, .parent: parent, .ancestor: ancestor, .otherDirectory: other,
      ]
      if let opened = opened[exposure] {
        _ = try await client.setAttributes(AttributeChange(mode: 0o777), of: opened, through: nil, as: .root)
      } else {
        try await client.rename(name, in: ancestor, to: name, in: .root, .replace, as: .root)
      }
    }
    try await fixture.withService { service in
      let size = try await service.connect(as: UUID(high: 0, low: 1)).attributes(of: inode.withLock { $0 })
        .size
      #expect(size == (exposure == .otherDirectory ? UInt64(Self.old.count) : 0))
    }
  }

  @Test("The old file stays if the new content cannot be stored") func failedContent() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let file = try await Emptied(service)
      await service.removeUnused()
      fixture.files.faults.add(FaultRule(.fail(.tooManyOpenFiles), on: [.open], of: .suffix(".dat")))
      try await file.client.write(Self.new, to: file.handle, at: 0)
      await #expect(throws: FileOperationError.self) { try await file.client.close(file.handle) }
      fixture.files.faults.removeAll()
    }
    try await fixture.expect(Self.old, in: "file")
  }

  @Test("An emptied file takes a policy with another size of stripes") func newPolicy() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let file = try await Emptied(service)
      try await file.client.setExtendedAttribute(
        ByteBuffer("user.wormfs.policy"), to: ByteBuffer("2+1/65536"), .createOrReplace, of: file.inode,
        as: .root)
      try await file.client.write(Self.new, to: file.handle, at: 0)
      try await file.client.close(file.handle)
    }
    #expect(fixture.chunkFiles() == 2)
    try await fixture.expect(Self.new, in: "file")
  }

  @Test("Zeroing a range that extends the file is one event") func zeroRange() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let client = service.connect(as: UUID(high: 0, low: 1))
      try await client.write(Self.old, as: "file")
      let before = try await client.lookUp(ByteBuffer("file"), in: .root, as: .root)
      let handle = try await client.open(before.inode, .write, as: .root).handle
      try await client.allocate(1500..<4000, mode: 0x10, of: handle)
      #expect(try await client.attributes(of: before.inode).generation == before.generation + 1)
    }
    var expected = Self.old.slice(from: 0, count: 1500)
    expected.append(repeating: 0, count: 2500)
    try await fixture.expect(expected, in: "file")
  }
}
