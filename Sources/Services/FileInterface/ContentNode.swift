public import Core
import Disk
public import Namespace
public import Runtime

/// A node of a cluster, through which large content bypasses the leader: see docs/internals/large-content.md.
public protocol ContentNode: Sendable {
  var deposits: DepositTable { get }

  /// Reads a range of the extent that `ticket` grants access to, and verifies its checksums.
  func read(_ range: Range<Int>, with ticket: ByteBuffer, as user: String) async throws -> ByteBuffer

  /// On the leader, returns the size of an open file and the extents that overlap a range of the file.
  func locate(
    _ handle: FileHandle, of files: any FileOperations, at offset: UInt64, count: Int, for user: String
  )
    async throws(FileOperationError) -> (size: UInt64, extents: [FileExtent])

  /// On the leader, writes a deposit from any node to an open file and releases the deposit. A write that
  /// fails may have been done in part.
  func write(_ deposit: Deposit, to handle: FileHandle, of files: any FileOperations, at offset: UInt64)
    async throws(FileOperationError)
}

/// A range of a file that is stored in a single chunk.
public struct FileExtent: Sendable {
  public let offset: UInt64
  public let count: Int
  public let node: String
  public let ticket: ByteBuffer

  public init(offset: UInt64, count: Int, node: String, ticket: ByteBuffer) {
    self.offset = offset
    self.count = count
    self.node = node
    self.ticket = ticket
  }
}

/// A reference to uploaded content that waits in the memory of a node. Its name cannot be guessed, and
/// knowing the name grants access to the content.
public struct Deposit: Hashable, Sendable {
  /// Deposits end at file offsets that are multiples of this size, and therefore at the ends of stripes.
  public static let bytesMaximum = 8 << 20
  /// Smaller content is not worth the extra requests that a deposit takes.
  public static let bytesMinimum = 1 << 20
  public static let nameBytesMaximum = 256

  public let node: String
  public let count: Int
  private let id: UUID

  public init(on node: String, count: Int) {
    self.node = node
    self.count = count
    id = UUID.random()
  }

  public init(name: ByteBuffer) throws(FileOperationError) {
    let words =
      name.count <= Self.nameBytesMaximum
      ? String(decoding: [UInt8](name), as: UTF8.self).split(separator: " ") : []
    guard words.count == 3, let count = Int(words[1]), 1...Self.bytesMaximum ~= count,
      let id = UUID(String(words[2]))
    else { throw FileOperationError(.invalid, "the name of a deposit is malformed") }
    node = String(words[0])
    self.count = count
    self.id = id
  }

  public var name: ByteBuffer { ByteBuffer("\(node) \(count) \(id.text())") }
}

/// The deposits of a node.
public final class DepositTable: Sendable {
  private struct Entry {
    let content: ByteBuffer
    let onRemoval: @Sendable () -> Void
  }

  /// The ID of the node.
  public let node: String
  /// Callers reserve the memory before they receive content.
  public let memory = MemoryBudget(bytesMaximum: 128 << 20)
  private let entries = LockedValue<[Deposit: Entry]>([:])

  public init(of node: String) { self.node = node }

  public subscript(deposit: Deposit) -> ByteBuffer? { entries.withLock { $0[deposit]?.content } }

  public func add(_ content: ByteBuffer, as deposit: Deposit, onRemoval: @escaping @Sendable () -> Void) {
    precondition(content.count == deposit.count, "a deposit has the length that its name states")
    entries.withLock { $0[deposit] = Entry(content: content, onRemoval: onRemoval) }
  }

  public func remove(_ deposit: Deposit) { entries.withLock { $0.removeValue(forKey: deposit) }?.onRemoval() }
}
