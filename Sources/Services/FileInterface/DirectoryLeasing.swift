public import Core
public import Namespace
public import Runtime

/// The operations with which a mount creates files in its own memory, and stores each file with one call.
/// docs/internals/small-files.md has the rules.
public protocol DirectoryLeasing: FileOperations {
  /// Returns nil if the directory cannot be leased now.
  ///
  /// - Parameters:
  ///   - serial: names the lease. A mount counts its requests from 1.
  ///   - block: the block of which the mount has numbers left; 0 for none.
  func lease(_ directory: InodeNumber, serial: UInt64, block: UInt64, as caller: Caller)
    async throws(FileOperationError) -> DirectoryLease?
  /// Gives all other leases up to the serial `last` back. If any are kept, waits up to a second for recalls, and returns these.
  func keepLeases(_ kept: [UInt64], through last: UInt64) async throws(FileOperationError) -> [UInt64]
  /// Creates a file with its content, or changes nothing, and opens the file. A repetition only opens the file.
  func store(_ file: NewFile, content: ByteBuffer, _ mode: OpenMode) async throws(FileOperationError)
    -> OpenedFile
  /// Like `close`, but the node may learn of it as late as the next `keepLeases`.
  func closeLazily(_ handle: FileHandle) async throws(FileOperationError)
}

/// The node's side of `DirectoryLeasing`, for a gateway.
public protocol LeaseGranting: DirectoryLeasing {
  /// Names a client on another machine, whose leases outlast its session and the node's process.
  func identify(as holder: UUID)
  func hasLease(of directory: InodeNumber) -> Bool
}

/// The promise that no other client changes a directory, lists it or misses a name in it without a recall.
public struct DirectoryLease: Sendable {
  /// The time from its request for which a mount creates files under a lease.
  public static let term = Duration.seconds(3)
  /// The time after which the node ends a lease that the mount has not given back.
  public static let lifetime = Duration.seconds(10)
  public static let numbersPerBlock: UInt64 = 1024
  public static let namesMaximum = 256
  /// The leases of one mount.
  public static let countMaximum = 1024
  public static let contentBytesMaximum = 256 << 10

  public var directory: FileAttributes
  /// Nil if the directory has too many.
  public var names: [ByteBuffer]?
  /// The first of the reserved inode numbers.
  public var block: UInt64
  /// By the node's clock.
  public var granted: Timestamp
  /// The user as whom the node makes all calls of the mount; nil if the mount may act for its local users.
  public var owner: Caller?

  public init(of directory: FileAttributes, names: [ByteBuffer]?, block: UInt64, granted: Timestamp) {
    (self.directory, self.names, self.block, self.granted) = (directory, names, block, granted)
  }
}
