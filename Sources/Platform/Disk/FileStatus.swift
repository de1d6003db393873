public import Runtime

/// The type of a directory entry.
public enum FileKind: String, Hashable, Sendable {
  case file
  case directory
  /// Reported only by directory listings; all other operations follow symbolic links.
  case symbolicLink
  case other
}

/// The result of stat(2).
public struct FileStatus: Hashable, Sendable {
  public var kind: FileKind
  /// The file's size.
  public var bytes: Int
  /// The allocated disk space: less than `bytes` for a sparse file.
  public var allocatedBytes: Int
  /// The number of hard links.
  public var links: Int
  public var mode: FileMode
  /// The inode number, unique within the device.
  public var inode: UInt64
  /// The device number of the file system.
  public var device: UInt64
  /// The modification time.
  public var modified: Timestamp

  public init(
    kind: FileKind, bytes: Int, allocatedBytes: Int, links: Int, mode: FileMode, inode: UInt64,
    device: UInt64, modified: Timestamp
  ) {
    self.kind = kind
    self.bytes = bytes
    self.allocatedBytes = allocatedBytes
    self.links = links
    self.mode = mode
    self.inode = inode
    self.device = device
    self.modified = modified
  }
}

/// An entry of a directory listing.
public struct DirectoryEntry: Hashable, Sendable {
  /// The name without the directory's path.
  public let name: String
  public let kind: FileKind

  public init(name: String, kind: FileKind) {
    self.name = name
    self.kind = kind
  }
}

/// Capacity and free space of a file system.
public struct StorageSpace: Hashable, Sendable {
  public var totalBytes: UInt64
  /// Free space, including blocks reserved for the superuser.
  public var freeBytes: UInt64
  /// Free space for unprivileged processes.
  public var availableBytes: UInt64
  /// The allocation unit.
  public var blockBytes: Int
  /// The number of files that can still be created; nil if the file system has no limit for them.
  public var availableInodes: UInt64?

  public init(
    totalBytes: UInt64, freeBytes: UInt64, availableBytes: UInt64, blockBytes: Int,
    availableInodes: UInt64? = nil
  ) {
    self.totalBytes = totalBytes
    self.freeBytes = freeBytes
    self.availableBytes = availableBytes
    self.blockBytes = blockBytes
    self.availableInodes = availableInodes
  }
}
