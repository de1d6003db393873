import Core
import Disk
import Observability
import Runtime

/// A fence that keeps delayed requests from changing a disk.
///
/// A deletion may be delayed until its chunk has moved back to the disk, and would then remove a chunk that
/// the log names. So each change carries a fencing token, which rises with every leader and whenever a leader
/// gives up waiting for a change. The disk refuses lower tokens than it has seen, and finishes the changes of
/// one token before it begins the changes of the next token.
final class ChunkFence: Sendable {
  struct Token: Comparable, Sendable {
    var epoch: UInt32
    var session: UInt64

    static func < (left: Self, right: Self) -> Bool {
      (left.epoch, left.session) < (right.epoch, right.session)
    }
  }

  private static let changesMaximum = 1024

  private let epoch: StoredEpoch
  private let highest: LockedValue<Token>
  /// A change holds one permit, and raising the token takes all permits.
  private let permits = AsyncSemaphore(permits: ChunkFence.changesMaximum)

  /// Starts with the stored epoch. Sessions need not be stored, since the requests that were under way end
  /// with the connections of the process.
  init(_ epoch: StoredEpoch) {
    self.epoch = epoch
    highest = LockedValue(Token(epoch: epoch.value, session: 0))
  }

  /// Runs a change, or throws `ChunkError.fenced`.
  func admit(_ token: Token, _ change: () async throws(ChunkError) -> Void) async throws(ChunkError) {
    if token > highest.withLock({ $0 }) {
      try await epoch.raise(to: token.epoch)
      try await acquire(Self.changesMaximum)
      highest.withLock { $0 = max($0, token) }
      permits.release(Self.changesMaximum)
    }
    try await acquire(1)
    defer { permits.release() }
    guard token == highest.withLock({ $0 }) else { throw .fenced }
    try await change()
  }

  private func acquire(_ count: Int) async throws(ChunkError) {
    do { try await permits.acquire(count) } catch { throw .notRun(.cancelled) }
  }
}

/// The highest leader epoch from which a holder has accepted a change. The file has its four bytes and their CRC-32.
final class StoredEpoch: Sendable {
  private let path: FilePath
  private let files: any FileSystem
  private let pool: BlockingPool
  private let stored: LockedValue<UInt32>
  private let storing = AsyncMutex()

  /// Reads the epoch from its file. This call blocks.
  init(at path: FilePath, files: any FileSystem, pool: BlockingPool, log: Logger) throws(FileError) {
    self.path = path
    self.files = files
    self.pool = pool
    let found = try FileError.nilIfNotFound { () throws(FileError) in
      try files.contents(of: path, bytesMaximum: 1 << 20)
    }
    let bytes = found ?? Self.encode(0)
    let epoch = [UInt8](bytes).prefix(4).reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
    let isIntact = bytes == Self.encode(epoch)
    // Ignoring a damaged file is safe: the node still refuses all but the newest leader that it knows, and
    // that leader's first change rewrites the file.
    if !isIntact { log.warning("damaged chunk epoch ignored", ["path": .describing(path)]) }
    stored = LockedValue(isIntact ? epoch : 0)
  }

  var value: UInt32 { stored.withLock { $0 } }

  func raise(to epoch: UInt32) async throws(ChunkError) {
    await storing.lock()
    defer { storing.unlock() }
    if epoch <= value { return }
    try await pool.perform(whenFull: .wait, refusal: { ChunkError.notRun($0) }) {
      [self] () throws(ChunkError) in
      do throws(FileError) { try files.replace(atomically: path, with: Self.encode(epoch)) } catch {
        // Reported as a file error, the failure would be blamed on the disk with the chunks.
        throw .holder("storing the leader's epoch failed: \(error)")
      }
    }
    stored.withLock { $0 = epoch }
  }

  private static func encode(_ epoch: UInt32) -> ByteBuffer {
    var bytes = ByteBuffer()
    bytes.append(bigEndian: epoch)
    let checksum = CRC32.checksum(of: bytes.readable)
    bytes.append(bigEndian: checksum)
    return bytes
  }
}
