public import Core
public import Namespace
public import Runtime

/// The operations with which a mount creates files in its own memory, and stores each file with one call.
/// docs/internals/small-files.md has the rules.
public protocol DirectoryLeasing: FileOperations {
  /// Leases a directory. Returns nil if the directory cannot be leased now.
  ///
  /// - Parameters:
  ///   - serial: names the lease. A mount counts its requests from 1.
  ///   - block: the block of inode numbers that the mount has not used up, or 0 for none.
  func lease(_ directory: InodeNumber, serial: UInt64, block: UInt64, as caller: Caller)
    async throws(FileOperationError) -> DirectoryLease?
  /// Releases the leases with serials up to `last`, except those in `kept`. If any leases are kept, waits up
  /// to a second for recalls and returns the serials of the recalled leases.
  func keepLeases(_ kept: [UInt64], through last: UInt64) async throws(FileOperationError) -> [UInt64]
  /// Atomically creates a file with its content, and opens the file. A retry only opens the file.
  func store(_ file: NewFile, content: ByteBuffer, _ mode: OpenMode) async throws(FileOperationError)
    -> OpenedFile
  /// Creates files that have been closed, with one commit.
  ///
  /// - Returns: false if the node has refused the call, which may be a retry. `store` then shows the fate of each file.
  /// - Throws: if no node could be reached.
  func store(closed files: [ClosedFile]) async throws(FileOperationError) -> Bool

  /// Like `close`, but the node may learn of it as late as the next `keepLeases`.
  func closeLazily(_ handle: FileHandle) async throws(FileOperationError)
}

/// A new file with all its content.
public struct ClosedFile: Sendable {
  /// The limits on the files of one call.
  public static let batchMaximum = (files: 64, bytes: 512 << 10)

  public var new: NewFile
  public let content: ByteBuffer

  public init(_ new: NewFile, content: ByteBuffer) {
    self.new = new
    self.content = content
  }
}

/// The node's side of `DirectoryLeasing`, for a gateway.
public protocol LeaseGranting: DirectoryLeasing {
  /// Names a client on another machine, whose leases outlast its session and the node's process.
  func identify(as holder: UUID)
  func hasLease(of directory: InodeNumber) -> Bool
}

/// A lease on a directory. The node recalls the lease before another client changes the directory, lists it,
/// or looks up a name that is not in it.
public struct DirectoryLease: Sendable {
  /// The time for which a mount may create files under a lease, counted from its request for the lease.
  public static let term = Duration.seconds(3)
  /// The time after which the node ends a lease that the mount has not given back.
  public static let lifetime = Duration.seconds(10)
  public static let numbersPerBlock: UInt64 = 1024
  public static let namesMaximum = 256
  /// The maximum number of leases that one mount holds.
  public static let countMaximum = 1024
  public static let contentBytesMaximum = 256 << 10

  public var directory: FileAttributes
  /// The names in the directory, or nil if there are more than `namesMaximum`.
  public var names: [ByteBuffer]?
  /// The first of the reserved inode numbers.
  public var block: UInt64
  /// The time of the grant, by the node's clock.
  public var granted: Timestamp
  /// The user as whom the node makes all calls of the mount; nil if the mount may act for its local users.
  public var owner: Caller?

  public init(of directory: FileAttributes, names: [ByteBuffer]?, block: UInt64, granted: Timestamp) {
    self.directory = directory
    self.names = names
    self.block = block
    self.granted = granted
  }
}
