import Chunks
import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// A chunk store on directories of one file system that stand in for disks.
struct StoreFixture {
  let files: any FileSystem
  let store: ChunkStore
  let time = ManualTime()

  /// The pool of all tests.
  static let pool: BlockingPool = {
    do throws(ThreadError) {
      return try BlockingPool(name: "chunks", threads: 8, queueLimit: 1024)
    } catch {
      preconditionFailure("no threads: \(error)")
    }
  }()

  /// - Parameter isNew: false opens the disks of an earlier store.
  init(
    disks: Int = 6, files: any FileSystem = SimulatedFileSystem(), root: FilePath = "/disks",
    isNew: Bool = true,
    _ configure: (inout ChunkStoreConfiguration) -> Void = { _ in }
  ) async throws {
    self.files = files
    var configuration = ChunkStoreConfiguration(
      nodeID: "node", clusterID: "cluster",
      disks: (1...disks).map { number in
        DiskConfiguration(
          number: DiskNumber(UInt32(number)), id: "disk\(number)", path: root / "\(number)", minFreeBytes: 0)
      })
    configure(&configuration)
    store = try ChunkStore(
      configuration, files: files, pool: Self.pool, time: time, random: SeededRandom(seed: 1))
    if isNew { for disk in configuration.disks { try await store.initialize(disk.number) } }
    await store.checkDisks()
  }

  /// Writes content as a stripe of its own file.
  func write(
    _ content: ByteBuffer, _ coding: StripeCoding, index: UInt64 = 0, version: UInt64 = 1,
    path: String? = "/a"
  ) async throws -> StoredStripe {
    try await store.writeUnsynced(
      [content], of: newStripe(coding, index: index, version: version, path: path)
    ).stripe
  }

  func writeUnsynced(index: UInt64 = 0, path: String = "/a") async throws -> UnsyncedStripe {
    try await store.writeUnsynced([content(1000)], of: newStripe(.fourPlusTwo, index: index, path: path))
  }

  var salvaged: SalvagedDisks { SalvagedDisks(store.disks.map(\.configuration.path), in: files) }

  /// - Parameter path: nil for a file without a folder of its own.
  func newStripe(
    _ coding: StripeCoding, index: UInt64 = 0, version: UInt64 = 1, path: String? = "/a"
  ) -> NewStripe {
    let file = UUID(high: 1, low: 2)
    return NewStripe(
      fileID: file, folder: path.map { FolderHash(ofPath: $0).folder() } ?? FolderHash.prefix(for: file),
      index: index,
      version: version, offset: index * UInt64(coding.stripeBytes), coding: coding,
      description: FileDescription(fileBytes: 77))
  }

  func path(_ chunk: Int, of stripe: StoredStripe) throws -> FilePath {
    let disk = try #require(stripe.disks[chunk])
    let root = try #require(store.disks.first { $0.number == disk }).configuration.path
    return root / stripe.filePath(ofChunk: chunk)
  }

  /// Inverts a byte of a chunk's file, counted from its end.
  func corrupt(_ chunk: Int, of stripe: StoredStripe, fromEnd: Int = 1) throws {
    let file = try files.open(try path(chunk, of: stripe), [.read, .write])
    let offset = try file.status().bytes - fromEnd
    var byte = ByteBuffer()
    try file.read(exactly: 1, into: &byte, at: offset)
    try file.write(ByteBuffer([~byte[0]]), at: offset)
    try file.close()
  }
}

/// Repeatable content.
func content(_ count: Int, seed: UInt64 = 7) -> ByteBuffer { .random(count, seed: seed) }
