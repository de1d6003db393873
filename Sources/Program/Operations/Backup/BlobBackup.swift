import Backup
import CommandLine
import Core
import Database
import Disk
import EventLog
import Features
import Node
import NodeTables
import Projections
import Runtime
import Sync
import SyncGateway
import SyncOnCluster

/// The blobs of the sync server on their way to and from a backup. Those in the file system of a cluster travel with its files.
struct BlobBackup {
  private struct Blob {
    let name: BlobName
    /// Nil if the file is deleted, and its content is about to be removed.
    let file: StoredFile?

    var key: BackupEntry.Key { BackupEntry.Key(.blob, name.path) }
  }

  let spaces: DomainService<SyncDomain>
  /// Nil unless the sync server is running.
  private(set) var collector: BlobGarbageCollector?
  private var store: (any BlobStore)?
  private let pool: BlockingPool

  init(in features: Features, _ configuration: NodeConfiguration) async throws {
    guard features.isServing && SyncFeature.isEnabled(in: configuration) else {
      self.init(
        try await features.running(ProjectionsFeature.self).open(try configuration.sync.domain), in: features)
      store = try await configuration.sync.blobs.open(
        configuration.blobStore, in: features.context, metrics: nil)
      return
    }
    self.init(try await features.running(SyncFeature.self), in: features)
    guard let cluster = collector?.files as? ClusterBlobStore else { return }
    guard !cluster.isMoving, try await cluster.findNodesWithUnmovedBlobs().isEmpty else {
      throw CommandFailure(
        .temporary, "blobs of the sync server are still moving into the cluster",
        hint: "`varve cluster status --wait-all` waits for them")
    }
  }

  /// Nil unless the sync server is running.
  init?(running features: Features) {
    guard let spaces = features.started(SyncFeature.self) else { return nil }
    self.init(spaces, in: features)
  }

  private init(_ spaces: DomainService<SyncDomain>, in features: Features) {
    self.spaces = spaces
    pool = features.context.loops.pool
    collector = features.context.provided(BlobGarbageCollector.self).last
    if !(collector?.files is ClusterBlobStore) { store = collector?.files }
  }

  var hasOwnStore: Bool { store != nil }

  /// Returns the blobs that the first events in a range name, and the offset of the next page.
  func newBlobs(in offsets: Range<Int64>, of partition: Partition) async throws -> ([NamedContent], Int64) {
    guard let store else { return ([], offsets.upperBound) }
    let page = try await SyncEvent.recordedFiles(in: offsets, of: partition)
    let blobs = page.files.map { file in
      let name = BlobName(space: file.space, file: file.id)
      return NamedContent(
        at: file.offset, BackupEntry.Key(.blob, name.path), version: "\(file.cursor) \(file.size)",
        bytes: file.size
      ) { [pool] in
        switch try await store.content(of: name) {
        case nil: nil
        case .file(let file, let bytes): try await pool.perform { try file.contents(in: 0..<bytes) }
        case .remote(let bytes, let read): try await read(0..<bytes)
        }
      }
    }
    return (blobs, page.next)
  }

  /// Lists the blobs of all files, and of the deleted ones, which may have existed when the log was cut.
  private func list() async throws -> [Blob] {
    try await spaces.read { tables throws(DatabaseError) in
      let queries = SyncQueries(tables)
      var blobs = [Blob]()
      var lastSpace = SpaceID?.none
      var lastPurge = PendingPurge?.none
      while case let page = try await queries.spaces(after: lastSpace), !page.isEmpty {
        for space in page {
          var last: StoredFile?
          while case let files = try await queries.files(of: space.id, after: last), !files.isEmpty {
            blobs += files.map { Blob(name: BlobName(space: space.id.uuid, file: $0.id), file: $0) }
            last = files.last
          }
        }
        lastSpace = page.last?.id
      }
      while case let page = try await queries.purges(after: lastPurge), !page.isEmpty {
        blobs += page.map { Blob(name: BlobName(space: $0.space.uuid, file: $0.file), file: nil) }
        lastPurge = page.last
      }
      return blobs
    }
  }

  func add(to writer: BackupWriter) async throws {
    guard let store else { return }
    writer.manifest.hasBlobs = true
    let blobs = try await list()
    writer.begin("copying blobs", bytes: blobs.reduce(0) { $0 + ($1.file?.size ?? 0) })
    for blob in blobs {
      let version = blob.file.map { "\($0.cursor.value) \($0.size)" } ?? "deleted"
      if writer.reuse(blob.key, version: version) { continue }
      guard let content = try await store.content(of: blob.name),
        content.bytes == blob.file?.size ?? content.bytes
      else {
        if blob.file != nil {
          writer.manifest.omit("the \(blob.key) is missing or truncated in the store of sync.blobs")
        }
        continue
      }
      switch content {
      case .file(let file, _): try await writer.add(blob.key, file: file, file.status(), version: version)
      case .remote(let bytes, let read):
        try await writer.add(blob.key, version: version, bytes: bytes) { try await read($0) }
      }
    }
  }

  func restore(_ source: RestoreSource) async throws {
    guard source.last.hasBlobs else { return }
    let blobs = try await list().filter { $0.file != nil }
    let entries = source.entries(of: .blob)
    if blobs.isEmpty { return }
    guard let store else {
      return try source.lose("the sync server's blobs: sync.blobs.store must be disk or s3")
    }
    let advance = source.repository.observer.begin(
      "restoring blobs", blobs.reduce(0) { $0 + ($1.file?.size ?? 0) })
    try await forEach(blobs, ahead: 4) { blob in
      guard let entry = entries[blob.key.name]?.first else {
        return source.lack("the \(blob.key), whose content has not reached the backup")
      }
      guard let upload = try await store.begin(blob.name, bytes: entry.bytes) else { return }
      do { try await copy(entry, from: source, to: upload, advance) } catch let damage as BackupDamage {
        try source.lose("a blob: \(damage)")
      }
    } take: { _, outcome in
      try outcome.get()
      return true
    }
  }

  /// Adds the blobs that the store lacks. Returns their number, and the number of those that the backup lacks too.
  func restoreMissing(from source: RestoreSource?) async throws -> (restored: Int, lost: Int) {
    guard let store else { return (0, 0) }
    let entries = source?.entries(of: .blob) ?? [:]
    var restored = 0
    var lost = 0
    for blob in try await list() {
      guard let size = blob.file?.size, try await store.content(of: blob.name)?.bytes != size else {
        continue
      }
      guard let source, let entry = entries[blob.key.name]?.first(where: { $0.bytes == size }) else {
        lost += 1
        continue
      }
      do {
        try await copy(entry, from: source, to: store.replace(blob.name)) { _ in }
        restored += 1
      } catch let damage as BackupDamage {
        source.repository.observer.warn(damage.description)
        lost += 1
      }
    }
    return (restored, lost)
  }

  private func copy(
    _ entry: BackupEntry, from source: RestoreSource, to writer: any BlobWriter,
    _ advance: BackupObserver.Advance
  ) async throws {
    var upload = writer
    do {
      try await source.repository.read(entry) { piece in
        try await upload.write(piece)
        advance(piece.count)
        return true
      }
      _ = try await upload.finish()
    } catch {
      await upload.abandon()
      throw error
    }
  }
}
