import Core
public import Disk

/// Writes an index under a temporary name, and renames it when it is complete and durable.
public struct IndexFile: ~Copyable {
  private let files: any FileSystem
  private let file: File
  private let temporary: TemporaryName
  private let target: FilePath
  private let width: OffsetWidth
  private var buffer: ByteBuffer
  private(set) var bytes = 0

  private static let blockBytes = 1 << 20

  /// Creates the temporary file beside `target`.
  public init(_ files: any FileSystem, at target: FilePath, width: OffsetWidth) throws(FileError) {
    self.files = files
    self.target = target
    self.width = width
    let path: FilePath
    (file, path) = try files.createTemporaryFile(in: target.parent, for: target.name)
    temporary = TemporaryName(files, path)
    buffer = ByteBuffer(capacity: Self.blockBytes)
  }

  public mutating func append(_ row: IndexEntry) throws(FileError) {
    row.append(to: &buffer, width: width)
    if buffer.count > Self.blockBytes - width.rowBytes { try flush() }
  }

  /// Appends the first `count` bytes of another index.
  mutating func append(copying other: File, count: Int) throws(FileError) {
    try flush()
    bytes += try other.copy(at: 0, length: count, to: file, at: bytes)
  }

  private mutating func flush() throws(FileError) {
    try file.write(buffer, at: bytes)
    bytes += buffer.count
    buffer.clear()
  }

  /// Syncs the file and renames it to `target`.
  public consuming func finish() throws(FileError) {
    try flush()
    try file.sync()
    try file.close()
    try files.renameDurably(temporary.path, to: target)
    temporary.isGone = true
  }

  /// Unlinks the file and returns it. Its space is freed when it is closed.
  consuming func finishUnlinked() throws(FileError) -> File {
    try flush()
    try files.remove(temporary.path)
    temporary.isGone = true
    return file
  }
}

/// Removes a temporary file that was not renamed.
private final class TemporaryName {
  let path: FilePath
  var isGone = false
  private let files: any FileSystem

  init(_ files: any FileSystem, _ path: FilePath) {
    self.files = files
    self.path = path
  }

  deinit {
    if isGone { return }
    do {
      try files.remove(path)
    } catch {
      // A deinitializer cannot report errors. The next start removes temporary files.
    }
  }
}

/// Reads an index file row by row.
struct IndexIterator: Sendable {
  private let file: File
  private let width: OffsetWidth
  private let end: Int
  /// Offset of the next block in the file.
  private var offset = 0
  private var block = ByteBuffer()
  /// Offset of the next row in the block.
  private var rowOffset = 0
  /// Some callers read a single row, so the first block has only one.
  private var nextBlockRows = 1

  private static let blockRowsMaximum = 1 << 16

  /// Reads the first `bytes` of a file.
  init(_ file: File, bytes: Int, width: OffsetWidth) {
    self.file = file
    self.width = width
    end = bytes
  }

  /// The next row; nil at the end. An incomplete row is ignored.
  mutating func next() throws(FileError) -> IndexEntry? {
    if rowOffset + width.rowBytes > block.count {
      block.clear()
      rowOffset = 0
      let count = min(nextBlockRows, (end - offset) / width.rowBytes) * width.rowBytes
      guard count > 0, try file.read(into: &block, count: count, at: offset) >= width.rowBytes else {
        return nil
      }
      offset += block.count / width.rowBytes * width.rowBytes
      nextBlockRows = Self.blockRowsMaximum
    }
    defer { rowOffset += width.rowBytes }
    return block.withReadableBytes { IndexEntry($0, at: rowOffset, width: width) }
  }
}
