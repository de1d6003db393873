import Core
import FileInterface
import Namespace
import Runtime
import Testing

@testable import Mount

final class HeldFilesTests {
  private var held = HeldFiles()
  private var now = MonotonicInstant(nanoseconds: 1)
  private let directory = InodeNumber(2)
  private let wall = Timestamp(nanoseconds: 1000)
  private let caller = Caller(user: 7, group: 7)

  private func lease(
    names: [String]? = [], owner: Caller? = nil, nodeTime: Int64 = 1000, isRecalled: Bool = false
  ) {
    let past = Timestamp(nanoseconds: 0)
    let attributes = FileAttributes(
      inode: directory, fileID: .zero, kind: .directory, mode: 0o2777, links: 2, user: 0, group: 9, size: 0,
      storedBytes: 0, accessed: past, modified: past, changed: past, created: past, generation: 1)
    var lease = DirectoryLease(
      of: attributes, names: names?.map { ByteBuffer($0) }, block: 100,
      granted: Timestamp(nanoseconds: nodeTime))
    lease.owner = owner
    _ = held.beginRequest(of: directory, at: now)
    if isRecalled { _ = held.beginEnding(directory) }
    held.didGrant(lease, sent: Timestamp(nanoseconds: 900), received: wall)
  }

  private func create(_ name: String = "new") -> FileAttributes? {
    held.create(
      NewNode(.file, mode: 0o600), as: ByteBuffer(name), in: directory, .write, as: caller, at: now,
      wall: wall)
  }

  private func write(to inode: InodeNumber, at offset: UInt64) -> Bool {
    held.write(ByteBuffer("a"), to: inode, at: offset, wall: wall)
  }

  private func set(_ change: AttributeChange, of inode: InodeNumber) -> Bool {
    held.set(change, of: inode, wall: wall) != nil
  }

  @Test func `only a name that the lease proves free is created`() {
    lease(names: ["old"])
    held.noteChange(of: ByteBuffer("linked"), in: directory)
    #expect(["old", "linked", "a/b", "new", "new"].map { create($0)?.group } == [nil, nil, nil, 9, nil])
    held.remove(InodeNumber(100))
    #expect(create() == nil)
    now = now.advanced(by: DirectoryLease.term)
    #expect(create("late") == nil)
  }

  @Test func `a large directory needs a lookup under the same lease`() {
    lease(names: nil)
    for serial: UInt64? in [nil, 2, 1] {
      held.noteAbsence(of: ByteBuffer("new"), in: directory, serial: serial)
      #expect((create() != nil) == (serial == 1))
    }
  }

  private func createClosed(_ name: String) throws -> InodeNumber {
    let inode = try #require(create(name)).inode
    let isClosed = held.close(inode) && held.release(inode)
    #expect(isClosed)
    return inode
  }

  private func apply(_ change: HeldFiles.NameChange, to inode: InodeNumber) -> Bool {
    held.apply(change, to: inode, in: directory, at: now, wall: wall) != nil
  }

  private func beginBatch() -> [String] {
    held.beginBatch().map { String(decoding: [UInt8]($0.new.name), as: UTF8.self) }
  }

  @Test func `a batch has the closed files in their order, up to one that is still in use`() throws {
    lease()
    let late = try #require(create("late")).inode
    _ = try createClosed("first")
    _ = held.close(late)
    _ = try createClosed("last")
    #expect(beginBatch() == ["first"])
    _ = held.release(late)
    #expect(beginBatch() == ["first", "late", "last"])
  }

  @Test func `a batch has a limit`() throws {
    lease()
    for number in 0...ClosedFile.batchMaximum.files { _ = try createClosed("\(number)") }
    #expect(beginBatch().count == ClosedFile.batchMaximum.files)
  }

  @Test func `a closed file takes only a free name, and only until it is sent`() throws {
    lease(names: ["old"])
    let inode = try createClosed("temporary")
    #expect(!apply(.rename(to: ByteBuffer("old")), to: inode))
    #expect(!apply(.unlink(ByteBuffer("temporary")), to: inode))
    #expect(apply(.link(ByteBuffer("final")), to: inode))
    #expect(create("final") == nil)
    #expect(beginBatch().isEmpty)
    #expect(apply(.unlink(ByteBuffer("temporary")), to: inode))
    #expect(beginBatch() == ["final"])
    #expect(!apply(.rename(to: ByteBuffer("later")), to: inode))
  }

  @Test func `a recall may overtake its lease`() {
    lease(isRecalled: true)
    #expect(create() == nil)
  }

  @Test func `each number is used once`() {
    lease()
    let numbers = (0..<1100).compactMap {
      create("\($0)").flatMap { held.remove($0.inode)?.new.inode.rawValue }
    }
    #expect(numbers == Array(100..<1124))
  }

  @Test func `a file takes what the node would allow, until it is first sent`() throws {
    lease(owner: caller)
    let inode = try #require(create()).inode
    let changes: [AttributeChange] = [
      .init(mode: 0o400), .init(user: 7), .init(user: 8), .init(mode: 0o4700), .init(size: 0),
    ]
    #expect(changes.map { set($0, of: inode) } == [true, true, false, false, false])
    #expect(write(to: inode, at: 0))
    _ = held.beginStoring(inode)
    #expect(!write(to: inode, at: 1) && !write(to: inode, at: 9) && !set(changes[0], of: inode))
    #expect(held.files[inode]?.includesContent == true)
  }

  @Test(arguments: [(950, 1000), (5000, 5000), (100, 200)] as [(Int64, Int64)])
  func `times follow the clock of the node`(nodeTime: Int64, expected: Int64) {
    lease(nodeTime: nodeTime)
    #expect(create()?.created.nanoseconds == expected)
  }
}
