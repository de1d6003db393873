public import Core
public import Namespace
import Runtime

/// The operations that a reader of files needs. A follower of a cluster has only these operations.
public protocol FileReading: Sendable {
  /// The name `..` gives the parent of the directory, and the root for the root.
  func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  /// Returns the attributes of an inode. A deleted inode has a link count of zero. The call fails with ESTALE
  /// once the inode is purged, which does not happen while the file is open.
  func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes
  /// Returns a page of entries in cookie order, without `.` and `..`. An empty page marks the end.
  ///
  /// - Parameter cookie: the last cookie of the previous page, or 0 for the first page.
  func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [DirectoryEntry]
  func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  /// Returns fewer bytes than `count` only at the end of the file.
  func read(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> ByteBuffer
  /// Closes the handle. Called after its last file descriptor was closed.
  func close(_ handle: FileHandle) async throws(FileOperationError)
  func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws(FileOperationError)
    -> ByteBuffer
  func statistics() async throws(FileOperationError) -> FileSystemStatistics
}

/// The operations of the file system, as gateways and mounts use them: on the node itself, or through its
/// gRPC service.
///
/// Names are bytes without `/` and NUL. Errors are those of the POSIX calls. A change that has returned
/// survives a crash of the node, and after a `sync` it also survives a power failure. Writes survive a crash
/// only after a `flush` or `close`, and so does a truncation to zero through a handle that is open for
/// writing.
public protocol FileOperations: FileReading {
  // MARK: Names and attributes

  /// - Parameter handle: an open file through which the size is changed, which needs no permission for the inode.
  func setAttributes(
    _ change: AttributeChange, of inode: InodeNumber, through handle: FileHandle?, as caller: Caller
  ) async throws(FileOperationError) -> FileAttributes
  func target(ofLink inode: InodeNumber) async throws(FileOperationError) -> ByteBuffer
  /// Creates a directory, a symbolic link, a pipe, a socket, a device or an empty file.
  func create(_ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  func link(_ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  /// Removes a name of anything but a directory.
  func unlink(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  func removeDirectory(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  func rename(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: RenameMode, as caller: Caller) async throws(FileOperationError)

  // MARK: Open files

  /// Creates and opens a file. An existing file is opened, unless `mode` is exclusive.
  func createAndOpen(
    _ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller
  ) async throws(FileOperationError) -> OpenedFile
  /// Returns the beginning of a file without recording an access, or nil if the caller has to use `read`.
  func prefetch(_ handle: FileHandle, count: Int) async -> ByteBuffer?
  /// Writes all bytes. A file opened for appending gets them at its end.
  func write(_ bytes: ByteBuffer, to handle: FileHandle, at offset: UInt64) async throws(FileOperationError)
  /// Waits for writes that have returned but have not reached the service yet. A mount calls this method
  /// before every request other than a write or a sync.
  func settleWrites() async throws(FileOperationError)
  /// Allocates, zeroes or removes a range, as fallocate(2) does with the same mode. Space is checked, but not reserved.
  func allocate(_ range: Range<UInt64>, mode: Int32, of handle: FileHandle) async throws(FileOperationError)
  /// Returns the first offset from `offset` on that is in a hole, or in data. The end of the file counts as a
  /// hole, and data may include zeros. Throws ENXIO if there is no such offset before the end.
  func seek(_ handle: FileHandle, from offset: UInt64, toHole: Bool) async throws(FileOperationError)
    -> UInt64
  /// Extends a file with the content that `source` has at the same offset, without storing the content again.
  ///
  /// - Returns: the number of bytes shared, which may be fewer than `count`. If it is 0, the caller has to
  ///   copy the content.
  func share(_ count: Int, at offset: UInt64, of source: FileHandle, with handle: FileHandle)
    async throws(FileOperationError) -> Int
  /// Stores what was written, and reports the errors of earlier writes. Called for each close of a descriptor.
  func flush(_ handle: FileHandle) async throws(FileOperationError)
  /// Stores what was written so that it survives a power failure.
  func sync(_ handle: FileHandle) async throws(FileOperationError)
  /// Makes all changes of names and attributes survive a power failure.
  func syncDirectory(_ inode: InodeNumber) async throws(FileOperationError)

  // MARK: Extended attributes

  func extendedAttributes(of inode: InodeNumber) async throws(FileOperationError) -> [ByteBuffer]
  func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ mode: ExtendedAttributeMode, of inode: InodeNumber,
    as caller: Caller) async throws(FileOperationError)
  func removeExtendedAttribute(_ name: ByteBuffer, of inode: InodeNumber, as caller: Caller)
    async throws(FileOperationError)

  // MARK: Locks

  /// Returns a lock that conflicts with `lock`, or nil if `lock` could be granted.
  func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError) -> RangeLock?
  /// Sets a lock, replacing any locks that the same owner has in the range.
  ///
  /// - Parameter waits: true to wait for other owners, until the task is cancelled; false to throw EAGAIN.
  func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError)
  func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)

  // MARK: The file system

  /// Delivers other clients' changes for cache invalidation, until the task is cancelled or the node is
  /// unreachable.
  func watch(_ deliver: @escaping @Sendable (FileSystemChange) async -> Void) async throws(FileOperationError)
}

public enum FileSharing {
  /// A smaller file is copied: sharing would save little, and a copy with chunks of its own can be recovered without the log.
  public static let bytesMinimum: UInt64 = 256 << 10
}

extension FileOperations {
  public func prefetch(_ handle: FileHandle, count: Int) async -> ByteBuffer? { nil }

  /// Throws ENOSPC if an upload cannot fit into its empty file. Its writes would fail too, but only after all
  /// deleted files had been purged to free space.
  public func checkSpace(forUploadOf bytes: UInt64, to handle: FileHandle) async throws(FileOperationError) {
    // A small upload purges too few deleted files to be worth an extra request.
    guard bytes > 1 << 20 else { return }
    let keepsSize: Int32 = 0x01
    try await allocate(0..<bytes, mode: keepsSize, of: handle)
  }
}

extension FileReading {
  /// Returns entries, and records the access to the directory.
  public func entries(of directory: InodeNumber, after cookie: UInt64, maximum: Int, as caller: Caller)
    async throws(FileOperationError) -> [DirectoryEntry]
  {
    try await entries(of: directory, after: cookie, maximum: maximum, keepsAccessTime: false, as: caller)
  }
}

/// An open file of a client.
public struct FileHandle: RawRepresentable, Hashable, Sendable {
  public let rawValue: UInt64

  public init(rawValue: UInt64) { self.rawValue = rawValue }
}

public struct OpenedFile: Hashable, Sendable {
  public var handle: FileHandle
  public var attributes: FileAttributes

  public init(handle: FileHandle, attributes: FileAttributes) {
    self.handle = handle
    self.attributes = attributes
  }
}

/// An inode to create.
public struct NewNode: Hashable, Sendable {
  public var kind: InodeKind
  /// 12 permission bits, with the caller's umask applied.
  public var mode: UInt32
  /// The bits that the umask has removed from `mode`. They are restored if the directory has a default ACL.
  public var maskedBits: UInt32
  /// The device number of a device.
  public var device: UInt32
  /// The target of a symbolic link.
  public var target: ByteBuffer
  /// An unused ID for the file, or nil to generate an ID.
  public var fileID: UUID?
  /// The final path of a file that WormFS's call stores. On a single node its chunks get a folder of their own, with an index.
  public var path: String?

  public init(
    _ kind: InodeKind, mode: UInt32, maskedBits: UInt32 = 0, device: UInt32 = 0,
    target: ByteBuffer = ByteBuffer(), fileID: UUID? = nil, path: String? = nil
  ) {
    self.kind = kind
    self.mode = mode
    self.maskedBits = maskedBits
    self.device = device
    self.target = target
    self.fileID = fileID
    self.path = path
  }

  /// A file or directory for which the client has named no mode: 0644 or 0755, unless its directory has a default ACL.
  public static func standard(_ kind: InodeKind) -> NewNode {
    NewNode(kind, mode: kind == .directory ? 0o755 : 0o644, maskedBits: 0o022)
  }
}

public struct OpenMode: OptionSet, Hashable, Sendable {
  public let rawValue: UInt32

  public init(rawValue: UInt32) { self.rawValue = rawValue }

  public static let read = OpenMode(rawValue: 1)
  public static let write = OpenMode(rawValue: 2)
  /// Writes go to the end of the file.
  public static let append = OpenMode(rawValue: 4)
  /// The file is emptied.
  public static let truncate = OpenMode(rawValue: 8)
  /// The file must not exist (O_EXCL with O_CREAT).
  public static let exclusive = OpenMode(rawValue: 16)
  /// The client had the file open before the node restarted, so it may be deleted.
  public static let reopen = OpenMode(rawValue: 32)
  /// Reads leave the time of the last access as it is (O_NOATIME).
  public static let keepsAccessTime = OpenMode(rawValue: 64)
  /// The caller has not cached the file, and accepts that its first reads show the file as it was when it was opened.
  public static let prefetch = OpenMode(rawValue: 128)

  /// O_NOATIME, which Glibc declares only for programs that define _GNU_SOURCE.
  public static let keepsAccessTimeFlag: Int32 = 0o1_000_000
}

/// The effect of a rename if the new name exists.
public enum RenameMode: Int, Hashable, Sendable {
  case replace = 0
  /// The rename fails with EEXIST (RENAME_NOREPLACE).
  case keep = 1
  /// The two names change places (RENAME_EXCHANGE).
  case exchange = 2
}

public struct DirectoryEntry: Hashable, Sendable {
  public var name: ByteBuffer
  /// The stable position of the entry in its directory, which is at least 2.
  public var cookie: UInt64
  public var attributes: FileAttributes
  /// False if only the inode and the kind are known, since a node has withheld the other attributes.
  public private(set) var hasAttributes = true

  public init(name: ByteBuffer, cookie: UInt64, attributes: FileAttributes) {
    self.name = name
    self.cookie = cookie
    self.attributes = attributes
  }

  /// An entry of a directory that the caller may read, but not search.
  public init(name: ByteBuffer, cookie: UInt64, inode: InodeNumber, kind: InodeKind) {
    let never = Timestamp(nanoseconds: 0)
    let attributes = FileAttributes(
      inode: inode, fileID: UUID(high: 0, low: 0), kind: kind, mode: 0, links: 0, user: 0, group: 0, size: 0,
      storedBytes: 0, accessed: never, modified: never, changed: never, created: never, generation: 0)
    self.init(name: name, cookie: cookie, attributes: attributes)
    hasAttributes = false
  }
}

/// The condition under which an extended attribute is set.
public enum ExtendedAttributeMode: Int, Hashable, Sendable {
  case createOrReplace = 0
  case create = 1
  case replace = 2
}

/// The owner of locks.
public struct LockOwner: Hashable, Sendable {
  /// The mount or client.
  public var client: UUID
  /// The client's number of the process or open file.
  public var number: UInt64
  /// True for a lock of flock(2). Such locks do not conflict with locks of fcntl(2).
  public var isWholeFile: Bool

  public init(client: UUID, number: UInt64, isWholeFile: Bool) {
    self.client = client
    self.number = number
    self.isWholeFile = isWholeFile
  }
}

/// A lock of a range of bytes.
public struct RangeLock: Hashable, Sendable {
  public var owner: LockOwner
  /// True for a write lock, which excludes all others.
  public var isExclusive: Bool
  /// The locked bytes. An upper bound of `UInt64.max` means the end of the file, even if the file grows.
  public var range: Range<UInt64>
  /// The process ID that is reported to a client whose lock conflicts with this lock.
  public var process: UInt32
  /// The lock holder that had the lock before the node restarted; nil for a new lock.
  public var reclaimer: UUID?

  public init(owner: LockOwner, isExclusive: Bool, range: Range<UInt64>, process: UInt32) {
    self.owner = owner
    self.isExclusive = isExclusive
    self.range = range
    self.process = process
  }

  /// The parts of the lock that remain when an owner unlocks a range.
  public func remainder(unlocking unlocked: Range<UInt64>, of owner: LockOwner) -> [RangeLock] {
    guard self.owner == owner && range.overlaps(unlocked) else { return [self] }
    let cut = unlocked.clamped(to: range)
    return [range.lowerBound..<cut.lowerBound, cut.upperBound..<range.upperBound].filter { !$0.isEmpty }.map {
      var part = self
      part.range = $0
      return part
    }
  }
}

/// Capacity and usage, in bytes of content: parity is not counted.
public struct FileSystemStatistics: Codable, Hashable, Sendable {
  public var totalBytes: UInt64
  public var freeBytes: UInt64
  public var files: UInt64
  /// The number of further small files for which the disks have inodes.
  public var freeFiles: UInt64

  public init(totalBytes: UInt64, freeBytes: UInt64, files: UInt64, freeFiles: UInt64) {
    self.totalBytes = totalBytes
    self.freeBytes = freeBytes
    self.files = files
    self.freeFiles = freeFiles
  }
}

/// A change that makes cached attributes, content or names invalid.
public enum FileSystemChange: Hashable, Sendable {
  /// The attributes or the content of an inode have changed.
  case inode(InodeNumber)
  /// A name was created or removed, or refers to another inode now.
  case name(ByteBuffer, in: InodeNumber)
  /// Changes were missed: nothing that is cached is valid.
  case all
}
