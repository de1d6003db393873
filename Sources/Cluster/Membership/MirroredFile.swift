import CommandLine
package import Core
package import Disk
import Runtime

/// A small file that is kept twice, so that it outlasts the damage, the loss or an older version of either copy. All calls block.
///
/// docs/reference/formats/cluster.md describes the format.
package struct MirroredFile: Sendable {
  struct Copy: Equatable {
    var content: ByteBuffer
    var sequence: UInt64
  }

  private static let bytesMaximum = 64 << 20
  /// The lock that keeps two changes from starting with the same content. The lock of the data directory
  /// keeps other processes out.
  private static let changing = LockedValue(())

  let path: FilePath
  private let files = LocalFileSystem()

  package init(_ path: FilePath) { self.path = path }

  private var paths: [FilePath] { [path, path.parent / "\(path.name).copy"] }

  /// Returns the content of the newest intact copy. Returns nil if neither copy exists, and throws if neither
  /// is intact.
  package func read() throws -> ByteBuffer? { try newest()?.content }

  /// Replaces the content, even if both copies are damaged.
  package func write(_ content: ByteBuffer) throws {
    try Self.changing.withLock { _ in try store(content, after: try? newest()) }
  }

  func update(_ change: (ByteBuffer?) throws -> ByteBuffer) throws {
    try Self.changing.withLock { _ in
      let old = try newest()
      let new = try change(old?.content)
      if new != old?.content { try store(new, after: old) }
    }
  }

  /// Writes the newest intact copy over a copy that differs, and returns the paths that were rewritten.
  package func repair() throws -> [FilePath] {
    try Self.changing.withLock { _ in
      guard let bytes = try newest()?.encoded(name: path.name) else { return [] }
      return try paths.filter { try files.restore($0, to: bytes) }
    }
  }

  private func store(_ content: ByteBuffer, after old: Copy?) throws {
    // The sequence number is at least the time, so that a file that was deleted and created again still
    // continues above its earlier versions.
    let sequence = max((old?.sequence ?? 0) &+ 1, UInt64(clamping: SystemTime().wall.nanoseconds))
    let bytes = Copy(content: content, sequence: sequence).encoded(name: path.name)
    for path in paths { try files.replace(atomically: path, with: bytes) }
  }

  private func newest() throws -> Copy? {
    var intact: [Copy] = []
    var failure: (any Error)?
    for place in paths {
      do throws(FileError) {
        let bytes = try files.contents(of: place, bytesMaximum: Self.bytesMaximum)
        if let copy = Copy(bytes, name: path.name) {
          intact.append(copy)
        } else {
          failure = CommandFailure(.data, "both copies of \(path) are damaged")
        }
      } catch {
        if !error.isNotFound { failure = error }
      }
    }
    if intact.isEmpty, let failure { throw failure }
    return intact.max { $0.sequence < $1.sequence }
  }
}

extension MirroredFile.Copy {
  private static let trailerBytes = 12

  init?(_ bytes: ByteBuffer, name: String) {
    let count = bytes.count - Self.trailerBytes
    guard count >= 0 else { return nil }
    let sequence = [UInt8](bytes.slice(from: count, count: 8)).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
    self.init(content: bytes.slice(from: 0, count: count), sequence: sequence)
    guard encoded(name: name) == bytes else { return nil }
  }

  /// Returns the stored form of the copy. The checksum covers the file's name, so that the bytes of another
  /// file are not accepted.
  func encoded(name: String) -> ByteBuffer {
    var bytes = content
    var checksum = CRC32C()
    bytes.append(bigEndian: sequence)
    for part in [ByteBuffer(name), bytes] { checksum.update(part.readable) }
    bytes.append(bigEndian: checksum.value)
    return bytes
  }
}

extension FileSystem {
  /// Writes `content` to a file. Returns false if the file already had that content.
  func restore(_ path: FilePath, to content: ByteBuffer) throws -> Bool {
    // A file that cannot be read is written again too.
    if (try? contents(of: path, bytesMaximum: content.count)) == content { return false }
    try createDirectories(path.parent)
    try replace(atomically: path, with: content)
    return true
  }
}
