import Core
import Disk

/// An upload in a file without a name, for operations that check all of it before they change anything. A crash leaves nothing
/// behind.
struct Spool: Sendable {
  private let file: File
  private let node: OperatedNode
  private(set) var byteCount = 0

  init(in directory: FilePath, _ node: OperatedNode) async throws {
    self.node = node
    file = try await node.blocking {
      let (file, path) = try LocalFileSystem().createTemporaryFile(in: directory, for: "upload")
      try LocalFileSystem().remove(path)
      return file
    }
  }

  func close() async throws { try await node.blocking { [file] in try file.close() } }

  mutating func append(_ block: ByteBuffer) async throws {
    try await node.blocking { [file, byteCount] in try file.write(block, at: byteCount) }
    byteCount += block.count
  }

  /// Blocks the thread.
  func read(_ place: Range<Int>) throws -> ByteBuffer {
    var block = ByteBuffer()
    try file.read(exactly: place.count, into: &block, at: place.lowerBound)
    return block
  }
}
