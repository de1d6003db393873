import Core
import Disk
import FileInterface
import HTTP
import Namespace
import Observability
import Runtime

/// The amounts that a request holds in memory.
enum Batch {
  static let contentBytes = 1 << 20
  /// Of all requests together.
  static let totalContentBytes = 64 << 20
  static let entries = 256
  static let responseBytes = 32 << 10
}

/// Runs `body` to its end, although HTTP/2 cancels the task of a request when its stream is reset.
func uncancelled(_ body: @escaping @Sendable () async throws -> Void) async -> Result<Void, any Error> {
  guard let loop = EventLoop.current else { preconditionFailure("requests run on an event loop") }
  let provenance = Provenance.current
  return await Result { try await loop.runUncancelled { try await provenance.bind(body) } }
}

extension FileReading {
  /// Nil if there is no such name.
  func find(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller) async throws -> FileAttributes?
  {
    do { return try await lookUp(name, in: directory, as: caller) } catch {
      if [.notFound, .notDirectory, .stale].contains(error.number) { return nil }
      throw error
    }
  }

  /// Nil if the attribute does not exist, or the inode no longer does.
  func findAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws -> ByteBuffer? {
    do { return try await extendedAttribute(name, of: inode) } catch {
      if error.number == .noData || error.number == .stale { return nil }
      throw error
    }
  }

  /// Closes `file` after `body`.
  func closing<Output>(_ file: OpenedFile, after body: () async throws -> Output) async throws -> Output {
    let result = await Result { try await body() }
    let closed = await uncancelled { try await self.close(file.handle) }
    let output = try result.get()
    try closed.get()
    return output
  }

  func forEachEntry(
    of directory: InodeNumber, as caller: Caller, _ body: (FileInterface.DirectoryEntry) async throws -> Void
  ) async throws {
    var cookie: UInt64 = 0
    while true {
      let page = try await entries(of: directory, after: cookie, maximum: Batch.entries, as: caller)
      guard let last = page.last else { return }
      for entry in page { try await body(entry) }
      cookie = last.cookie
    }
  }

  /// Passes the bytes of `range` to `body`, with their offsets.
  func read(
    _ range: Range<Int64>, of file: OpenedFile, into memory: MemoryBudget.Reservation,
    _ body: (ByteBuffer, UInt64) async throws -> Void
  ) async throws {
    defer { memory.resize(to: 0) }
    var offset = range.lowerBound
    while offset < range.upperBound {
      let partBytes =
        memory.tryResize(to: Batch.contentBytes) ? Batch.contentBytes : MemoryBudget.smallMessageBytes
      // Aligned reads touch each stripe once.
      let count = min(partBytes - Int(offset) % partBytes, Int(range.upperBound - offset))
      let bytes = try await read(file.handle, at: UInt64(offset), count: count)
      if bytes.count < count { throw HTTPError.conflict("the file was truncated while it was read") }
      try await body(bytes, UInt64(offset))
      offset += Int64(count)
    }
  }
}

extension FileAttributes {
  var isDirectory: Bool { kind == .directory }

  /// False for symbolic links, pipes, sockets and devices.
  var isServed: Bool { kind == .file || kind == .directory }

  /// Not the generation, which also rises with properties and permissions. An inode's number is never used again.
  var entityTag: EntityTag? {
    kind == .file
      ? EntityTag("\(inode)-\(String(modified.nanoseconds, radix: 16))-\(String(size, radix: 16))") : nil
  }

  /// A directory has none: its listing changes with its members.
  func validators(at now: Timestamp) -> HTTPValidators {
    guard kind == .file else { return HTTPValidators() }
    return HTTPValidators(
      entityTag: entityTag, lastModified: min(modified.seconds, now.seconds),
      isLastModifiedStrong: modified.nanoseconds <= now.nanoseconds - 1_000_000_000)
  }
}
