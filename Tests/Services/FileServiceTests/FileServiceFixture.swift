import Chunks
import Core
import Disk
import DomainTestKit
import EventLog
import FileInterface
import FileService
import Foundation
import Namespace
import Observability
import Projections
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// A file service on a log, tables and disks in a temporary folder, which tests stop and start again.
final class FileServiceFixture {
  let domain: DomainFixture<NamespaceDomain>
  let coding: StripeCoding
  let disks: Int
  /// That of the disks.
  let files: FaultyFileSystem
  /// The clock for the deadlines of the disks.
  var diskTime: any TimeSource = SystemTime()
  var configureStore: (inout ChunkStoreConfiguration) -> Void = { _ in }

  init(
    dataChunks: Int = 2, parityChunks: Int = 1, stripeBytes: Int = 1000, disks: Int = 4,
    _ kind: StoreKind = .sqlite, delay: @escaping @Sendable (Duration) -> Void = blockThread
  )
    throws
  {
    domain = try DomainFixture(try NamespaceDomain(), kind)
    coding = try StripeCoding(dataChunks: dataChunks, parityChunks: parityChunks, stripeBytes: stripeBytes)
    self.disks = disks
    files = FaultyFileSystem(wrapping: LocalFileSystem(), random: SystemRandom(), delay: delay)
  }

  func disk(_ number: Int) -> String { domain.folder.path("disk\(number)") }

  func withService<Result>(
    creatingDisks: Bool = true, _ configure: (inout FileService.Configuration) -> Void = { _ in },
    _ body: (FileService) async throws -> Result
  ) async throws -> Result {
    try await domain.withDomain { namespace, _ in
      let group = try EventLoopGroup()
      var store = ChunkStoreConfiguration(
        nodeID: "node", clusterID: "cluster",
        disks: (1...disks).map { number in
          DiskConfiguration(
            number: DiskNumber(UInt32(number)), id: "disk\(number)", path: FilePath(disk(number)),
            minFreeBytes: 1)
        })
      // These tests damage and count the files of chunks.
      store.packsChunks = false
      configureStore(&store)
      let chunks = try ChunkStore(store, files: files, pool: domain.pool, time: diskTime)
      for disk in chunks.disks
      where creatingDisks && !FileManager.default.fileExists(atPath: self.disk(Int(disk.number.rawValue))) {
        try FileManager.default.createDirectory(
          atPath: self.disk(Int(disk.number.rawValue)), withIntermediateDirectories: true)
        try await chunks.initialize(disk.number)
      }
      await chunks.checkDisks()
      var configuration = FileService.Configuration(coding: coding)
      configure(&configuration)
      _ = try await namespace.submit(.createRoot(mode: 0o755, user: 0, group: 0))
      let service = FileService(
        configuration, namespace: namespace, chunks: chunks, on: group, time: SystemTime(), logger: .disabled)
      do {
        try await service.start()
        let result = try await body(service)
        await service.checkpoint()
        await group.shutdown()
        return result
      } catch {
        await group.shutdown()
        throw error
      }
    }
  }

  /// Runs the service, and ends it without a checkpoint or closing its files.
  func crash(creatingDisks: Bool = true, after body: (FileService) async throws -> Void) async throws {
    struct Crash: Error {}
    do {
      try await withService(creatingDisks: creatingDisks) { service in
        try await body(service)
        throw Crash()
      }
    } catch is Crash {}
  }

  /// Starts the service again, and compares a file.
  func expect(_ content: ByteBuffer, in name: String) async throws {
    let found = try await withService {
      try await $0.connect(as: Core.UUID(high: 0, low: 2)).content(of: name)
    }
    #expect(found == content)
  }

  /// The chunk files on all disks.
  func chunkPaths() -> [String] {
    (1...disks).flatMap { number in
      let files = FileManager.default.enumerator(atPath: disk(number))?.compactMap { $0 as? String } ?? []
      return files.filter { $0.hasSuffix(".dat") }.map { "\(disk(number))/\($0)" }
    }
  }

  func chunkFiles() -> Int { chunkPaths().count }
}
