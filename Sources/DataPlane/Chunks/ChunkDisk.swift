import Core
import Disk
import Runtime

/// The interface between a `ChunkStore` and one disk. It writes, reads and removes chunks; placement is left
/// to the store.
///
/// No call waits forever. A disk is *stalled* while one of its calls makes no progress past its deadline, and
/// calls then throw `DiskError.stalled`. A change that was given up may still take effect, but always before
/// any change that is requested later. A call that has begun ignores the cancellation of its task.
protocol ChunkDisk: Sendable {
  /// True while calls wait for their turn at a disk that makes progress.
  var isBusy: Bool { get }
  /// The device number, which is equal for the disks of a node that share a file system. Nil before the first
  /// check.
  var device: UInt64? { get }

  /// Prepares a new disk, see `DiskMarker.initialize`.
  func initialize() async throws(ChunkError)
  /// Returns whether the marker is missing or malformed, while the directories of the chunks are still there.
  func hasLostMarker() async throws(ChunkError) -> Bool
  /// Checks the marker, opens the disk and returns its space.
  ///
  /// - Parameter writes: also checks that the disk stores a file.
  func check(writes: Bool) async throws(ChunkError) -> StorageSpace
  /// Reads a sample of the chunks, and counts the corrupt chunks.
  func sample() async throws(ChunkError) -> (chunks: Int, corrupt: Int)

  /// Writes a chunk, replacing an existing chunk with this name that belongs to the same file. The chunk is
  /// durable after the next `sync`.
  func write(
    _ pieces: [ByteBuffer], as name: ChunkFileName, of fileID: UUID, _ patience: Patience
  ) async throws(ChunkError)
  /// Makes all earlier writes durable. After any error but a stall, some of them may be lost.
  func sync(_ patience: Patience) async throws(ChunkError)

  /// Appends chunks to a pack, replacing any chunks with the same names, and makes them durable.
  func pack(_ chunks: [SmallChunk]) async throws(ChunkError)
  /// Reads the data of a chunk, and verifies it against its header, which is returned without the description.
  func read(
    _ name: ChunkFileName, into shard: ShardBuffer, _ patience: Patience
  ) async throws(ChunkError) -> Result<ChunkHeader, ChunkDamage.Kind>
  /// Returns the header of a chunk, followed by a range of its data, without verifying them. It waits `untilLate`, and returns nothing
  /// if the chunk cannot be read in part.
  func read(_ range: Range<Int>, of name: ChunkFileName, dataBytes: Int) async throws(ChunkError)
    -> ByteBuffer
  /// Examines chunks. A thrown error applies to all of the chunks.
  func examine(_ chunks: [ChunkProbe], _ depth: CheckDepth, _ patience: Patience) async throws(ChunkError)
    -> [Result<ExaminedChunk, ChunkError>]
  /// Drops chunks from the page cache, so that the next reads come from the device. Dirty pages stay in the
  /// cache.
  func dropCache(of names: [ChunkFileName]) async throws(ChunkError)
  /// Reads a whole chunk file without verifying it.
  func contents(of name: ChunkFileName, bytesMaximum: Int) async throws(ChunkError) -> ByteBuffer
  /// Removes chunks, and the folders that this empties. A stalled disk throws, and may remove them later.
  func remove(_ names: [ChunkFileName]) async throws(ChunkError)

  /// Lists the chunk files of a directory, and its folders. A missing directory has none.
  func list(_ directory: String) async throws(ChunkError) -> (names: [ChunkFileName], folders: [String])
  /// Reads the headers of chunks. Missing chunks are left out.
  func headers(of names: [ChunkFileName]) async throws(ChunkError) -> [FoundChunk]
}

/// A chunk to examine.
struct ChunkProbe: Sendable {
  let name: ChunkFileName
  let dataBytes: Int
}

enum ExaminedChunk: Sendable {
  /// The length of the chunk file, from a quick check.
  case length(Int)
  /// An intact chunk. Only a deep check returns the data and the description in the header.
  case intact(ChunkHeader, data: ByteBuffer)
  case damaged(ChunkDamage.Kind)

  init(_ header: Result<ChunkHeader, ChunkDamage.Kind>, data: ByteBuffer = ByteBuffer()) {
    switch header {
    case .success(let header): self = .intact(header, data: data)
    case .failure(let damage): self = .damaged(damage)
    }
  }
}

/// The time for which a caller waits for a disk. It depends on what else the caller could do.
enum Patience: Hashable, Sendable {
  /// Waits until a read of the disk is late. Used when parity can take the place of the chunk.
  case untilLate
  /// Waits until the disk is stalled.
  case untilStalled
  /// Keeps waiting for this long while the disk is stalled. Used when the caller has no alternative to the
  /// disk.
  case beyondStall(Duration)

  /// The patience for the next attempt. It grows, so that a disk which is slower than its deadlines still
  /// serves its callers, and it has a limit, so that callers notice other disks that return, and their own
  /// cancellation.
  var extended: Patience {
    guard case .beyondStall(let duration) = self else { return .beyondStall(.seconds(1)) }
    return .beyondStall(min(duration * 2, .seconds(16)))
  }
}

/// The name of a chunk's file, with its folder or prefix.
struct ChunkFileName: Hashable, Sendable {
  let folder: String
  let name: ChunkName

  var hasOwnFolder: Bool { !FolderHash.isPrefix(folder) }

  /// The path relative to the root of a disk.
  var path: String { hasOwnFolder ? folder + "/" + name.text : folder + name.text }
}

extension StoredStripe {
  func fileName(ofChunk chunk: Int) -> ChunkFileName {
    ChunkFileName(folder: folder, name: ChunkName(stripe: index, chunk: chunk, version: version))
  }
}

/// Memory for the data of one chunk, which a disk fills.
///
/// The buffer may be a part of a stripe's content, so that the chunks need not be copied together. A read
/// that was given up may fill it at any later time: `bytes` may be used only after the read has succeeded.
struct ShardBuffer: Sendable {
  let bytes: ByteBuffer

  /// Returns a buffer with undefined content, to be divided into shards.
  static func allocate(_ count: Int) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: count)
    bytes.withWritableBytes(minimum: count) { _ in count }
    return bytes
  }

  /// The shard's memory for a read to fill. This is safe because `bytes` keeps the memory alive, and only the
  /// read that was given this shard uses its range.
  var memory: UnsafeMutableRawBufferPointer {
    bytes.withReadableBytes { UnsafeMutableRawBufferPointer(mutating: $0) }
  }
}

extension ChunkError {
  var isStall: Bool {
    if case .disk(.stalled) = self { true } else { false }
  }
}

/// Runs `work` for all inputs at the same time, so that no disk waits for another, and returns the results in their order.
func concurrently<Input: Sendable, Output: Sendable>(
  _ inputs: [Input], _ work: @escaping @Sendable (Input) async throws(ChunkError) -> Output
) async -> [Result<Output, ChunkError>] {
  let results = LockedValue([Result<Output, ChunkError>?](repeating: nil, count: inputs.count))
  @Sendable func run(_ index: Int) async {
    let result = await Result { () async throws(ChunkError) in try await work(inputs[index]) }
    results.withLock { $0[index] = result }
  }
  if inputs.count == 1 {
    await run(0)
  } else {
    await withDiscardingTaskGroup { group in
      for index in inputs.indices { group.addTask { await run(index) } }
    }
  }
  return results.withLock { $0.compactMap(\.self) }
}
