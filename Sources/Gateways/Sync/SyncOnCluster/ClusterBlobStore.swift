package import ClusterCalls
import Core
import Disk
package import Features
package import FileService
package import FilesOnCluster
package import Runtime
package import SyncGateway

/// The sync server's blobs in the file system of a cluster, where every node finds them.
///
/// Each step is a request to the leader's `BlobDirectory` that can be repeated, so an upload outlasts a failover.
package struct ClusterBlobStore: BlobStore {
  package typealias Requests = PeerMethod<BlobDirectory.Request, FileOutcome<BlobDirectory.Response>>

  /// The content of one request, which is also the memory of one upload.
  private static let pieceBytes = 1 << 20

  private let requests: Requests
  private let reads: ClusterReads
  /// The blobs that this node has had as a single node, until `moveFormerBlobs` has succeeded.
  private let former: DiskBlobStore?
  private let hasMovedAll = LockedValue(false)
  private let ownID: String
  private let unmoved = LockedValue<[String]?>(nil)

  package init(
    _ requests: Requests, former: DiskBlobStore?, files: FeatureReference<LocalFileOperations>,
    reads: ClusterReads, ownID: String, _ scope: FeatureScope
  ) async throws {
    self.requests = requests
    self.former = former
    self.reads = reads
    self.ownID = ownID
    let recording = AsyncMutex()
    try await requests.start(scope) { [unmoved] request, _ in
      try await FileOutcome(in: files) { client in
        let directory = try await BlobDirectory(in: client)
        guard case .setUnmoved = request else {
          let response = try await directory.execute(request)
          // A restore to a moment must find the blob that an event of the sync server names.
          if case .finish = request { try await client.flushJournal() }
          return response
        }
        await recording.lock()
        defer { recording.unlock() }
        let response = try await directory.execute(request)
        unmoved.withLock { $0 = response.nodes }
        return response
      }
    }
    let isIdle = { @Sendable [unmoved] in unmoved.withLock { $0 != nil } || !scope.features.isLeading }
    scope.every(.milliseconds(500), "sync-unmoved-blobs", isIdle: isIdle()) { [self] in
      if nodesWithUnmovedBlobs == nil && files.started() != nil {
        _ = try await findNodesWithUnmovedBlobs()
      }
    }
  }

  /// The peer IDs of the nodes that have blobs outside the cluster. Only the leader knows them, from soon after its start.
  package var nodesWithUnmovedBlobs: [String]? { unmoved.withLock { $0 } }

  package func findNodesWithUnmovedBlobs() async throws(BlobError) -> [String] {
    try await send(.setUnmoved(node: ownID, nil)).nodes ?? []
  }

  @discardableResult
  private func send(_ request: BlobDirectory.Request) async throws(BlobError) -> BlobDirectory.Response {
    do { return try await requests.callLeader(request, isRepeatable: true).response.get() } catch {
      throw .cluster("\(error)")
    }
  }

  package func begin(_ blob: BlobName, bytes: Int) async throws(BlobError) -> (any BlobWriter)? {
    try await content(of: blob) == nil ? Writer(store: self, blob: blob, replaces: false) : nil
  }

  package func replace(_ blob: BlobName) async throws(BlobError) -> any BlobWriter {
    Writer(store: self, blob: blob, replaces: true)
  }

  package func content(of blob: BlobName) async throws(BlobError) -> BlobContent? {
    if isMoving, let content = try await former?.content(of: blob) { return content }
    guard let file = try await send(.find(BlobDirectory.Name(blob))).file else { return nil }
    return .remote(bytes: Int(clamping: file.bytes)) { [reads] range throws(BlobError) in
      do {
        return try await reads.read(inode: file.inode, at: UInt64(range.lowerBound), count: range.count)
      } catch {
        throw .cluster("\(error)")
      }
    }
  }

  package func remove(_ blob: BlobName) async throws(BlobError) {
    try await former?.remove(blob)
    try await send(.remove(BlobDirectory.Name(blob)))
  }

  package func list(storedBefore moment: Timestamp, from next: String?) async throws(BlobError) -> BlobPage {
    let response = try await send(.list(before: moment.nanoseconds, cookie: next.flatMap { UInt64($0) } ?? 0))
    var page = BlobPage()
    page.blobs = response.names.map(\.blob)
    page.next = response.cookie.map { "\($0)" }
    return page
  }

  /// True while some blobs may be on this node only.
  package var isMoving: Bool { former != nil && !hasMovedAll.withLock { $0 } }

  /// Moves the blobs of the former single node into the cluster, and returns their number.
  package func moveFormerBlobs(pool: BlockingPool) async throws -> Int {
    guard let former else { return 0 }
    var next = String?.none
    var moved = 0
    repeat {
      let page = try await former.list(storedBefore: Timestamp(nanoseconds: .max), from: next)
      if moved == 0 && !page.blobs.isEmpty { try await send(.setUnmoved(node: ownID, true)) }
      for blob in page.blobs {
        guard case .file(let file, let bytes) = try await former.content(of: blob) else { continue }
        var writer = Writer(store: self, blob: blob, replaces: false)
        do {
          for offset in stride(from: 0, to: bytes, by: Self.pieceBytes) {
            let piece = try await pool.perform {
              var piece = ByteBuffer()
              try file.read(exactly: min(Self.pieceBytes, bytes - offset), into: &piece, at: offset)
              return piece
            }
            try await writer.write(piece)
          }
          _ = try await writer.finish()
        } catch {
          await writer.abandon()
          throw error
        }
        try await former.remove(blob)
        moved += 1
      }
      next = page.next
    } while next != nil
    hasMovedAll.withLock { $0 = true }
    try await send(.setUnmoved(node: ownID, false))
    return moved
  }

  private struct Writer: BlobWriter {
    let store: ClusterBlobStore
    let blob: BlobName
    let replaces: Bool
    let upload = UUID(high: .random(in: 0 ... .max), low: .random(in: 0 ... .max))
    var buffer = ByteBuffer()
    var written: UInt64 = 0

    mutating func write(_ piece: ByteBuffer) async throws(BlobError) {
      buffer.append(piece)
      while buffer.count >= ClusterBlobStore.pieceBytes { try await flush(ClusterBlobStore.pieceBytes) }
    }

    private mutating func flush(_ count: Int) async throws(BlobError) {
      let content = buffer.split(count)
      try await store.send(.write(upload: upload, offset: written, content))
      written += UInt64(count)
    }

    mutating func finish() async throws(BlobError) -> Bool {
      if !buffer.isEmpty || written == 0 { try await flush(buffer.count) }
      let response = try await store.send(
        .finish(upload: upload, BlobDirectory.Name(blob), replaces: replaces))
      if replaces { try await store.former?.remove(blob) }
      return response.file != nil
    }

    mutating func abandon() async {
      buffer = ByteBuffer()
      // The search for orphaned blobs removes what is left.
      _ = try? await store.send(.abandon(upload: upload))
    }
  }
}
