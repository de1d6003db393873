import Chunks
import Core
import Disk
import DomainTestKit
import FileInterface
import FilesProtocol
import Foundation
import HTTP
import HTTPServer
import Namespace
import Observability
import Projections
import Runtime
import TestKit
import Testing

@testable import FileService
@testable import FilesHTTP

@Suite("A COPY notices what happens while it runs") struct CopyTests {
  enum Event: CaseIterable {
    case nothing, revocation, lock

    var status: Int { self == .nothing ? 204 : self == .revocation ? 401 : 423 }
  }

  @Test(arguments: Event.allCases) func aFileReplacesItsDestinationOnlyIfItStillMay(event: Event) async throws
  {
    try await withFiles { files in
      let source = try await files.create(
        NewNode(.file, mode: 0o644), as: ByteBuffer("source"), in: .root, as: .root)
      _ = try await files.setAttributes(AttributeChange(size: 10), of: source.inode, through: nil, as: .root)
      _ = try await files.create(NewNode(.file, mode: 0o644), as: ByteBuffer("copy"), in: .root, as: .root)
      let status = try await Self.copy(in: files, during: event)
      let size = try await files.lookUp(ByteBuffer("copy"), in: .root, as: .root).size
      #expect(status == event.status)
      #expect(size == (event == .nothing ? 10 : 0))
    }
  }

  @Test(arguments: Event.allCases) func aTreeGetsMembersOnlyIfItStillMay(event: Event) async throws {
    try await withFiles { files in
      let node = NewNode(.directory, mode: 0o755)
      let source = try await files.create(node, as: ByteBuffer("source"), in: .root, as: .root)
      _ = try await files.create(node, as: ByteBuffer("member"), in: source.inode, as: .root)
      _ = try await files.create(node, as: ByteBuffer("copy"), in: .root, as: .root)
      let status = try await Self.copy(in: files, during: event)
      let copy = try await files.lookUp(ByteBuffer("copy"), in: .root, as: .root)
      let member = try await files.find(ByteBuffer("member"), in: copy.inode, as: .root)
      #expect(status == (event == .lock ? 207 : event.status))
      #expect((member != nil) == (event == .nothing))
    }
  }

  /// Copies /source to /copy, and returns the status. The event happens when the running request asks for its user.
  private static func copy(in files: LocalFileOperations, during event: Event) async throws -> Int {
    let user = try FileUser(
      name: "eve", parsing: ByteBuffer(String(repeating: "ab", count: 32) + "\nuid=1002\n"))
    let server = FilesHTTPHandler(
      .init(fileBytesMaximum: 1000, uploadsKept: .seconds(3600)), files: files, time: SystemTime(),
      logger: .disabled
    ) { _ in
      if event == .lock {
        let lock = PathLock(
          token: "token", root: [ByteBuffer("copy")], isDirectory: false, isExclusive: true, isDeep: true,
          user: "bob",
          expiry: .never)
        files.service.locks.updatePaths { _ = $0.add(lock, at: SystemTime().monotonic) }
      }
      return event == .revocation ? nil : user
    }
    let head = HTTPRequestHead(
      try #require(HTTPMethod("COPY")), "/source", authority: "node", fields: ["Destination": "/copy"])
    let request = try FileRequest(
      head, path: try ResourcePath(parsing: "/source"), user: user, server: server)
    do { return try await request.copy().status.code } catch { return HTTPError(mapping: error).status.code }
  }

  private func withFiles(_ body: @escaping @Sendable (LocalFileOperations) async throws -> Void) async throws
  {
    let domain = try DomainFixture(try NamespaceDomain(), .sqlite)
    try await domain.withDomain { namespace, _ in
      let disks = try (1...2).map { number in
        let path = domain.folder.path("disk\(number)")
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        return DiskConfiguration(
          number: DiskNumber(UInt32(number)), id: "disk\(number)", path: FilePath(path), minFreeBytes: 1)
      }
      let chunks = try ChunkStore(
        ChunkStoreConfiguration(nodeID: "node", clusterID: "cluster", disks: disks), files: LocalFileSystem(),
        pool: domain.pool,
        time: SystemTime())
      for disk in chunks.disks { try await chunks.initialize(disk.number) }
      await chunks.checkDisks()
      _ = try await namespace.submit(.createRoot(mode: 0o777, user: 0, group: 0))
      let group = try EventLoopGroup()
      let service = FileService(
        .init(coding: try StripeCoding(dataChunks: 1, parityChunks: 1, stripeBytes: 1000)),
        namespace: namespace, chunks: chunks,
        on: group, time: SystemTime(), logger: .disabled)
      do {
        try await service.start()
        try await group.next().runUncancelled {
          try await body(service.connect(as: PathLocks.gateway))
        }
      } catch {
        Issue.record(error)
      }
      await group.shutdown()
    }
  }
}
