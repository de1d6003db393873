import Chunks
import Core
import Database
import Disk
import DomainTestKit
import FileInterface
import FilesTestKit
import Foundation
import Namespace
import Projections
import Runtime
import TestKit
import Testing

@testable import FileService

@Suite("File service") struct FileServiceTests {
  private static let client = UUID(high: 0, low: 1)

  @Test("Random operations have the results of the model", arguments: 1...UInt64(TestLength.isLong ? 4 : 2))
  func randomOperations(seed: UInt64) async throws {
    let fixture = try FileServiceFixture()
    let model = ModelFileSystem()
    // Each round is a run of the node.
    for round in 0..<4 {
      try await fixture.withService { service in
        let client = service.connect(as: Self.client)
        let comparison = FileSystemComparison(
          seed: seed * 10 + UInt64(round), model, client, bytesMaximum: 5000)
        try await comparison.compareAll()
        try await comparison.run(400)
        try await comparison.compareAll()
        try await comparison.closeAll()
        try await comparison.compareAll()
      }
    }
    let verification = try await fixture.domain.verify()
    #expect(verification.holds, "\(verification)")
  }

  @Test("PostgreSQL has the same results") func postgres() async throws {
    let fixture = try FileServiceFixture(.postgres)
    try await fixture.withService { service in
      let comparison = FileSystemComparison(
        seed: 7, ModelFileSystem(), service.connect(as: Self.client), bytesMaximum: 5000)
      try await comparison.run(400)
      try await comparison.compareAll()
      try await comparison.closeAll()
    }
    let verification = try await fixture.domain.verify()
    #expect(verification.holds, "\(verification)")
    let (all, regular) = try await fixture.domain.withDomain { namespace, _ in
      try await namespace.read { tables throws(DatabaseError) in
        let queries = NamespaceQueries(tables)
        let all = try await queries.deletedFiles(until: .max, maximum: 1000)
        let regular = try await queries.deletedFiles(until: .max, onlyRegular: true, maximum: 1000)
        return (all, regular)
      }
    }
    #expect(!regular.isEmpty && regular.map(\.inode) == all.filter { $0.kind == .file }.map(\.inode))
  }

  @Test("Files are read with as many disks lost as there are parity chunks") func lostDisks() async throws {
    let fixture = try FileServiceFixture(dataChunks: 3, parityChunks: 2, disks: 6)
    let content = ByteBuffer((0..<10_000).map { UInt8(truncatingIfNeeded: $0 &* 31) })
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      for name in 0..<20 { try await client.write(content, as: "f\(name)") }
    }
    for disk in [2, 5] { try FileManager.default.removeItem(atPath: fixture.disk(disk)) }
    try await fixture.withService(creatingDisks: false) { service in
      let client = service.connect(as: Self.client)
      for name in 0..<20 { #expect(try await client.content(of: "f\(name)") == content) }
      // Writes avoid the lost disks.
      try await client.write(content, as: "new")
      #expect(try await client.content(of: "new") == content)
    }
  }

  @Test("Chunks of deleted and overwritten files are removed") func garbage() async throws {
    let fixture = try FileServiceFixture()
    let content = ByteBuffer((0..<5000).map { UInt8(truncatingIfNeeded: $0) })
    try await fixture.withService {
      $0.deletedFilesKept = .zero
    } _: { service in
      let client = service.connect(as: Self.client)
      for _ in 0..<3 { try await client.write(content, as: "file") }
      await service.removeUnused()
      #expect(fixture.chunkFiles() == 5 * 3)
      try await client.unlink(ByteBuffer("file"), in: .root, as: .root)
      await service.removeUnused()
      #expect(fixture.chunkFiles() == 0)
    }
  }

  @Test("A file that is deleted while it is open can be used until it is closed") func deletedWhileOpen()
    async throws
  {
    let fixture = try FileServiceFixture()
    try await fixture.withService {
      $0.deletedFilesKept = .zero
    } _: { service in
      let client = service.connect(as: Self.client)
      let opened = try await client.createAndOpen(
        NewNode(.file, mode: 0o600), as: ByteBuffer("file"), in: .root, [.read, .write], as: .root)
      try await client.write(ByteBuffer("before"), to: opened.handle, at: 0)
      try await client.unlink(ByteBuffer("file"), in: .root, as: .root)
      await service.removeUnused()
      try await client.write(ByteBuffer(" and after"), to: opened.handle, at: 6)
      try await client.flush(opened.handle)
      #expect(try await client.read(opened.handle, at: 0, count: 100) == ByteBuffer("before and after"))
      #expect(try await client.attributes(of: opened.attributes.inode).links == 0)
      try await client.close(opened.handle)
      await service.removeUnused()
      #expect(fixture.chunkFiles() == 0)
      await #expect(throws: FileOperationError.self) {
        try await client.attributes(of: opened.attributes.inode)
      }
    }
  }

  @Test("A granted lock that replaces an exclusive lock unblocks older requests") func downgrade() {
    func lock(_ owner: UInt64, _ range: Range<UInt64>, isExclusive: Bool) -> RangeLock {
      RangeLock(
        owner: LockOwner(client: Self.client, number: owner, isWholeFile: false), isExclusive: isExclusive,
        range: range, process: 1)
    }
    var locks = RangeLocks()
    locks.set(lock(1, 0..<10, isExclusive: true))
    var waiting = [lock(2, 0..<10, isExclusive: false), lock(1, 0..<20, isExclusive: false)]
    let granted = locks.grant(&waiting) { $0 }
    #expect(granted.map(\.owner.number) == [1, 2] && waiting.isEmpty)
  }

  @Test("Locks wait until conflicting ones are removed") func locks() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let first = service.connect(as: Self.client)
      let second = service.connect(as: UUID(high: 0, low: 2))
      try await first.write(ByteBuffer("x"), as: "file")
      let inode = try await first.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
      let held = try await first.open(inode, [.read, .write], as: .root).handle
      let wanted = try await second.open(inode, [.read, .write], as: .root).handle
      func lock(_ client: LocalFileOperations) -> RangeLock {
        RangeLock(
          owner: LockOwner(client: client.id, number: 1, isWholeFile: false), isExclusive: true,
          range: 0..<10,
          process: 1)
      }
      try await first.lock(lock(first), of: held, waits: false)
      await #expect(throws: FileOperationError(.wouldBlock)) {
        try await second.lock(lock(second), of: wanted, waits: false)
      }
      #expect(try await second.conflict(with: lock(second), of: wanted)?.owner.client == first.id)
      async let granted: Void = second.lock(lock(second), of: wanted, waits: true)
      // Closing the file releases the lock.
      try await first.close(held)
      try await granted
      // A file has at most 1,000 locks.
      var next = lock(second)
      await #expect(throws: FileOperationError(.noLocks)) {
        for offset in stride(from: UInt64(20), to: 40_000, by: 2) {
          next.range = offset..<offset + 1
          try await second.lock(next, of: wanted, waits: false)
        }
      }
      #expect(next.range.lowerBound == 20 + 2 * 999)
      try await second.close(wanted)
    }
  }
}

extension LocalFileOperations {
  /// Creates or replaces a file in the root directory.
  func write(_ content: ByteBuffer, as name: String) async throws {
    let opened = try await createAndOpen(
      NewNode(.file, mode: 0o644), as: ByteBuffer(name), in: .root, [.write, .truncate], as: .root)
    try await write(content, to: opened.handle, at: 0)
    try await close(opened.handle)
  }

  func content(of name: String) async throws -> ByteBuffer {
    let inode = try await lookUp(ByteBuffer(name), in: .root, as: .root).inode
    let opened = try await open(inode, .read, as: .root)
    let content = try await read(opened.handle, at: 0, count: 1 << 30)
    try await close(opened.handle)
    return content
  }
}
