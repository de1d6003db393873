import Core
import Disk
import Protobuf
import Runtime

/// A disk of a cluster, as its leader knows it.
public struct HeldDisk: Sendable {
  public var configuration: DiskConfiguration
  public var marker: DiskMarker
  /// The client of the disk's node, or nil if no node of the cluster has the disk.
  public var holder: HolderClient?

  public init(_ configuration: DiskConfiguration, marker: DiskMarker, holder: HolderClient?) {
    self.configuration = configuration
    self.marker = marker
    self.holder = holder
  }
}

/// A disk of a `ChunkHolder`.
///
/// The holder may lose power while the leader runs on. So each write names the incarnation of the disk that
/// the leader knows, and any response with another incarnation counts as the loss of all unsynced chunks.
final class RemoteChunkDisk: ChunkDisk {
  let holder: HolderClient?
  let marker: DiskMarker
  private let number: DiskNumber
  private let lastDevice = LockedValue<UInt64?>(nil)
  private let lastIncarnation = LockedValue<UInt64>(0)
  private let syncs: SyncRounds
  private let onStall: @Sendable () -> Void

  init(_ disk: HeldDisk, syncs: SyncRounds, onStall: @escaping @Sendable () -> Void) {
    self.syncs = syncs
    holder = disk.holder
    marker = disk.marker
    number = disk.configuration.number
    self.onStall = onStall
  }

  var isBusy: Bool { holder?.isBusy ?? false }

  var device: UInt64? { lastDevice.withLock { $0 } }

  var incarnation: UInt64 { lastIncarnation.withLock { $0 } }

  private func noteIncarnation(in response: ChunkResponse) {
    // The loss is recorded under the lock, so that no sync succeeds in the new incarnation before that.
    lastIncarnation.withLock { last in
      if last != 0 && last != response.incarnation {
        syncs.recordLoss(on: number, reason: "the disk or its node has restarted")
      }
      last = response.incarnation
    }
  }

  private func call(
    _ request: ChunkRequest, content: [ByteBuffer] = [], _ patience: Patience = .untilStalled
  ) async throws(ChunkError) -> ChunkReply {
    guard let holder else { throw .disk(.stalled(number)) }
    do { return try await holder.call(request, content: content, on: number, patience) } catch {
      if error.isStall && holder.isStalled(marker.diskID) && !holder.isOffline { onStall() }
      throw error
    }
  }

  // MARK: Checks

  func initialize() async throws(ChunkError) { _ = try await call(ChunkRequest(.initialize, on: marker)) }

  func hasLostMarker() async throws(ChunkError) -> Bool {
    try await call(ChunkRequest(.checkMarker, on: marker)).response.isMarkerLost
  }

  func check(writes: Bool) async throws(ChunkError) -> StorageSpace {
    let response = try await call(ChunkRequest(writes ? .probe : .check, on: marker)).response
    noteIncarnation(in: response)
    let space = response.space
    lastDevice.withLock { $0 = space.device }
    // The size is capped, so that the sum over all disks cannot overflow.
    let total = min(space.totalBytes, 1 << 50)
    let available = min(space.availableBytes, total)
    return StorageSpace(
      totalBytes: total, freeBytes: available, availableBytes: available, blockBytes: 4096,
      availableInodes: space.hasAvailableInodes ? space.availableInodes : nil)
  }

  func sample() async throws(ChunkError) -> (chunks: Int, corrupt: Int) {
    let response = try await call(ChunkRequest(.sample, on: marker)).response
    return (Int(response.sampled), Int(response.corrupt))
  }

  // MARK: Chunks

  func write(
    _ pieces: [ByteBuffer], as name: ChunkFileName, of fileID: UUID, _ patience: Patience
  ) async throws(ChunkError) {
    var request = ChunkRequest(.write, on: marker, [name])
    request.fileID = fileID.text()
    request.incarnation = incarnation
    _ = try await call(request, content: pieces, patience)
  }

  func sync(_ patience: Patience) async throws(ChunkError) {
    // Without an incarnation, each write was synced at once.
    if incarnation == 0 { return }
    guard holder?.isOffline == false else {
      throw .disk(.offline(number, reason: "its node does not respond"))
    }
    noteIncarnation(in: try await call(ChunkRequest(.sync, on: marker), patience).response)
  }

  func pack(_ chunks: [SmallChunk]) async throws(ChunkError) {
    var request = ChunkRequest(.write, on: marker, chunks.map(\.name))
    request.lengths = chunks.map { UInt32($0.bytes.count) }
    _ = try await call(request, content: [chunks.reduce(into: ByteBuffer()) { $0.append($1.bytes) }])
  }

  func read(
    _ name: ChunkFileName, into shard: ShardBuffer, _ patience: Patience
  ) async throws(ChunkError) -> Result<ChunkHeader, ChunkDamage.Kind> {
    let bytes: ByteBuffer
    do {
      bytes = try await contents(
        of: name, bytesMaximum: shard.bytes.count + ChunkHeader.bytesMaximum, patience)
    } catch {
      guard case .file(.fileTooLarge(_, let length, _)) = error else { throw error }
      return .failure(.wrongLength(length))
    }
    do throws(ChunkFormatError) {
      let file = try ChunkFile(parsing: bytes)
      guard file.data.count == shard.bytes.count else { return .failure(.wrongLength(bytes.count)) }
      file.data.withReadableBytes { shard.memory.copyMemory(from: $0) }
      withExtendedLifetime(shard) {}
      return .success(file.header)
    } catch {
      return .failure(.corrupt(error))
    }
  }

  func examine(_ chunks: [ChunkProbe], _ depth: CheckDepth, _ patience: Patience) async throws(ChunkError)
    -> [Result<ExaminedChunk, ChunkError>]
  {
    await concurrently(chunks) { [self] chunk throws(ChunkError) in try await examine(chunk, depth, patience)
    }
  }

  private func examine(_ chunk: ChunkProbe, _ depth: CheckDepth, _ patience: Patience)
    async throws(ChunkError)
    -> ExaminedChunk
  {
    switch depth {
    case .quick: return .length(try await length(of: chunk.name, patience))
    case .shallow: return ExaminedChunk(try await verify(chunk.name, dataBytes: chunk.dataBytes, patience))
    case .deep:
      let shard = ShardBuffer(bytes: ShardBuffer.allocate(chunk.dataBytes))
      return ExaminedChunk(try await read(chunk.name, into: shard, patience), data: shard.bytes)
    }
  }

  func read(_ range: Range<Int>, of name: ChunkFileName, dataBytes: Int) async throws(ChunkError)
    -> ByteBuffer
  {
    let request = ChunkRequest(.read, on: marker, [name]).limited(to: range, dataBytes: dataBytes)
    return try await call(request, .untilLate).content
  }

  /// Lets the holder verify a chunk. Only a damaged chunk is transferred, to find out what is wrong with it.
  func verify(
    _ name: ChunkFileName, dataBytes: Int, _ patience: Patience
  ) async throws(ChunkError) -> Result<ChunkHeader, ChunkDamage.Kind> {
    var request = ChunkRequest(.verify, on: marker, [name])
    request.fileBytesMaximum = UInt32(clamping: dataBytes)
    if let found = try await call(request, patience).response.headers.first,
      case .success(let header) = try FoundChunk(found, on: number).header
    {
      return .success(header)
    }
    return try await read(name, into: ShardBuffer(bytes: ShardBuffer.allocate(dataBytes)), patience)
  }

  func dropCache(of names: [ChunkFileName]) async throws(ChunkError) {
    _ = try await call(ChunkRequest(.dropCache, on: marker, names))
  }

  func contents(of name: ChunkFileName, bytesMaximum: Int) async throws(ChunkError) -> ByteBuffer {
    try await contents(of: name, bytesMaximum: bytesMaximum, .untilStalled)
  }

  private func contents(of name: ChunkFileName, bytesMaximum: Int, _ patience: Patience)
    async throws(ChunkError) -> ByteBuffer
  {
    var request = ChunkRequest(.read, on: marker, [name])
    request.fileBytesMaximum = UInt32(clamping: bytesMaximum)
    return try await call(request, patience).content
  }

  func length(of name: ChunkFileName, _ patience: Patience) async throws(ChunkError) -> Int {
    Int(clamping: try await call(ChunkRequest(.length, on: marker, [name]), patience).response.fileBytes)
  }

  func remove(_ names: [ChunkFileName]) async throws(ChunkError) {
    _ = try await call(ChunkRequest(.delete, on: marker, names))
  }

  func list(_ directory: String) async throws(ChunkError) -> (names: [ChunkFileName], folders: [String]) {
    var request = ChunkRequest(.list, on: marker)
    request.directory = directory
    let response = try await call(request).response
    let names = try response.names.map { name throws(ChunkError) in try ChunkFileName(name) }
    return (names, response.folders)
  }

  func headers(of names: [ChunkFileName]) async throws(ChunkError) -> [FoundChunk] {
    let headers = try await call(ChunkRequest(.readHeaders, on: marker, names)).response.headers
    return try headers.map { header throws(ChunkError) in try FoundChunk(header, on: number) }
  }
}

extension ChunkStore {
  /// Sets the disks of a cluster. Returns when the new disks have been checked.
  ///
  /// - Parameter nodesMinimum: see `PlacementPolicy.nodesMinimum`.
  public func setDisks(_ held: [HeldDisk], nodesMinimum: Int) async {
    let added = state.withLock { state in
      state.strategy.policy.nodesMinimum = nodesMinimum
      state.monitor.setDisks(held.map(\.configuration))
      let former = exchange(&state.disks, with: [:])
      var added: [DiskNumber] = []
      for disk in held {
        let number = disk.configuration.number
        if let known = former[number] as? RemoteChunkDisk, known.holder === disk.holder {
          state.disks[number] = known
        } else {
          if former[number] != nil { syncs.recordLoss(on: number, reason: "another node has the disk now") }
          state.disks[number] = RemoteChunkDisk(disk, syncs: syncs) { [weak self] in
            self?.recordStall(of: number, true)
          }
          added.append(number)
        }
      }
      return added
    }
    followHolders()
    _ = await concurrently(added) { [self] in await check($0) }
  }

  /// Sets the states of a cluster's disks by the last heartbeats.
  public func followHolders() {
    for case (let number, let disk as RemoteChunkDisk) in state.withLock({ $0.disks }) {
      if let holder = disk.holder, !holder.isOffline {
        let isStalled = holder.isStalled(disk.marker.diskID)
        let info = state.withLock { $0.monitor[number] }
        if isStalled != info?.isStalled || info?.isUnreachable == true { recordStall(of: number, isStalled) }
      } else {
        let reason =
          disk.holder == nil ? "no node of the cluster has it" : "its node does not respond"
        report(state.withLock { $0.monitor.setUnreachable(number, reason: reason) })
      }
    }
  }
}
