import BucketTestKit
import Core
import Disk
import Runtime
import S3
import SimulatedDisk
import TestKit
import Testing

@testable import SyncGateway

@Suite("Blob stores") struct BlobStoreTests {
  private static let blob = BlobName(space: UUID(high: 1, low: 2), file: UUID(high: 3, low: 4))

  /// Stores a blob in parts. Returns nil when it exists already.
  @discardableResult
  static func upload(
    _ content: ByteBuffer, as blob: BlobName, in store: any BlobStore, pieceBytes: Int = 60_000
  ) async throws -> Bool? {
    guard var writer = try await store.begin(blob, bytes: content.count) else { return nil }
    var rest = content
    while !rest.isEmpty { try await writer.write(rest.split(min(pieceBytes, rest.count))) }
    return try await writer.finish()
  }

  /// The parts of a name that come from clients are UUIDs, so that no path leads out of the store.
  @Test(arguments: [
    "", "spaces", "spaces/../files/\(id)", "spaces/\(id)/files/..", "spaces/\(id)/files/a/../\(id)",
    "spaces/\(id)/files/\(id)/..", "/spaces/\(id)/files/\(id)", "../\(id)/files/\(id)",
    "spaces/\(id)/other/\(id)", "spaces/\(id)/files/\(id)\0",
  ]) func refusesOtherPaths(_ path: String) { #expect(BlobName(path: path) == nil) }

  private static let id = "00000000-0000-0001-0000-000000000002"

  /// All blobs stored before a time, by default tomorrow, in the order of their files.
  static func list(
    _ store: any BlobStore, storedBefore moment: Timestamp = Timestamp(nanoseconds: .max)
  ) async throws -> [BlobName] {
    var found: [BlobName] = []
    var next: String? = nil
    repeat {
      let page = try await store.list(storedBefore: moment, from: next)
      found += page.blobs
      next = page.next
    } while next != nil
    return found.sorted { $0.file < $1.file }
  }

  static func read(
    _ blob: BlobName, _ range: Range<Int>? = nil, from store: any BlobStore
  ) async throws -> ByteBuffer? {
    guard let content = try await store.content(of: blob) else { return nil }
    let range = range ?? 0..<content.bytes
    switch content {
    case .file(let file, _):
      var bytes = ByteBuffer()
      try file.read(into: &bytes, count: range.count, at: range.lowerBound)
      return bytes
    case .remote(_, let read): return range.isEmpty ? ByteBuffer() : try await read(range)
    }
  }

  /// Checks the requirements of every blob store.
  static func check(_ store: any BlobStore) async throws {
    let other = BlobName(space: blob.space, file: UUID(high: 3, low: 5))
    #expect(try await store.content(of: blob) == nil, "nothing is there")
    try await store.remove(blob)

    for count in [0, 1, 300_000, 2 * ObjectUpload.partBytes, 2 * ObjectUpload.partBytes + 1] {
      let content = ByteBuffer.random(count)
      #expect(try await upload(content, as: blob, in: store) == true, "\(count) bytes")
      #expect(try await read(blob, from: store) == content, "\(count) bytes")
      #expect(try await upload(ByteBuffer.random(10, seed: 9), as: blob, in: store) == nil, "the first stays")
      if count > 100 {
        #expect(
          try await read(blob, 50..<99, from: store) == content.slice(from: 50, count: 49), "\(count) bytes")
      }
      try await store.remove(blob)
      #expect(try await store.content(of: blob) == nil, "\(count) bytes are gone")
    }

    #expect(try await list(store).isEmpty)
    try await upload(ByteBuffer.random(3), as: blob, in: store)
    try await upload(ByteBuffer.random(3), as: other, in: store)
    #expect(try await list(store) == [blob, other])
    #expect(try await list(store, storedBefore: Timestamp(nanoseconds: 0)).isEmpty, "they are younger")
    for kept in [blob, other] { try await store.remove(kept) }

    // Concurrent uploads of one blob are possible until the first has finished.
    var first = try #require(try await store.begin(blob, bytes: 3))
    var second = try #require(try await store.begin(blob, bytes: 3))
    try await first.write(ByteBuffer("one"))
    try await second.write(ByteBuffer("two"))
    #expect(try await store.content(of: blob) == nil, "nothing is to be seen before the end")
    #expect(try await second.finish())
    #expect(try await !first.finish(), "the other was faster")
    var repair = try await store.replace(blob)
    try await repair.write(ByteBuffer("three"))
    #expect(try await read(blob, from: store) == ByteBuffer("two"))
    #expect(try await repair.finish())
    #expect(try await read(blob, from: store) == ByteBuffer("three"))

    for count in [10, 2 * ObjectUpload.partBytes + 1] {
      var abandoned = try #require(try await store.begin(other, bytes: count))
      try await abandoned.write(ByteBuffer.random(count))
      await abandoned.abandon()
      #expect(try await store.content(of: other) == nil, "\(count) bytes")
    }
  }

  @Test func storesBlobsOnDisk() async throws {
    let folder = try TemporaryFolder()
    let store = try await DiskBlobStore(
      FilePath(folder.path("blobs")), files: AsyncFileSystem(LocalFileSystem(), pool: DiskBlobStoreTests.pool)
    )
    try await Self.check(store)
    let incoming = FilePath(folder.path("blobs/incoming"))
    #expect(try LocalFileSystem().list(incoming).isEmpty, "nothing is left over")
    #expect(
      try LocalFileSystem().exists(FilePath(folder.path("blobs/\(Self.blob.path)"))),
      "where other servers of the protocol would look")
  }

  @Test(arguments: ObjectService.Maker.allCases) func storesBlobsInBucket(
    _ maker: ObjectService.Maker
  ) async throws {
    try await ObjectService.with(maker) { bucket, _ in try await Self.check(BucketBlobStore(bucket)) }
  }
}

@Suite("Blob store on disk") struct DiskBlobStoreTests {
  /// The pool of all tests.
  static let pool: BlockingPool = {
    do throws(ThreadError) {
      return try BlockingPool(name: "blobs", threads: 4, queueLimit: 256)
    } catch {
      preconditionFailure("no threads: \(error)")
    }
  }()

  private static func store(_ files: any FileSystem) async throws -> DiskBlobStore {
    try await DiskBlobStore("/blobs", files: AsyncFileSystem(files, pool: pool, whenFull: .wait))
  }

  @Test(arguments: [CrashModel.hostile, .journaled])
  func storedBlobsSurvivePowerCutsCompletely(_ model: CrashModel) async throws {
    let content = ByteBuffer.random(300_000)
    let names = (0..<3).map {
      BlobName(space: UUID(high: 1, low: UInt64($0 / 2)), file: UUID(high: 0, low: UInt64($0)))
    }
    for run in CrashExplorer(of: SimulatedFileSystem(model: model)) {
      var stored = 0
      try await run.attempt {
        let store = try await Self.store(run.files)
        for name in names {
          try await BlobStoreTests.upload(content, as: name, in: store)
          stored += 1
        }
      }
      for survivor in run.survivors() {
        let store = try await Self.store(survivor.files)
        for (index, name) in names.enumerated() {
          let found = try await BlobStoreTests.read(name, from: store)
          if index < stored { #expect(found == content, "\(survivor)") }
          #expect(found == nil || found == content, "never a part: \(survivor)")
        }
        #expect(try survivor.files.list("/blobs/incoming").isEmpty, "\(survivor)")
      }
    }
  }
}
