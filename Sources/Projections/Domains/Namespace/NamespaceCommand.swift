public import Core
public import Runtime

/// A command that changes names, attributes, or the location of contents.
///
/// Errors are those of the POSIX calls. The caller's permissions are checked if `Caller.needsCheck` is true.
public enum NamespaceCommand: Hashable, Sendable {
  /// Creates the root directory; changes nothing if it exists.
  case createRoot(mode: UInt32, user: UInt32, group: UInt32)
  case create(NewInode, name: ByteBuffer, in: InodeNumber, Caller)
  /// Creates a file with its content and moves it to its final name. The inode in the `ContentChange` is
  /// ignored.
  case storeFile(WholeFile, id: UUID, ContentChange)
  /// Creates all files or none. Each change has its file in `request.creation`.
  case createFiles([ContentChange])
  case link(InodeNumber, name: ByteBuffer, in: InodeNumber, Caller)
  case unlink(name: ByteBuffer, in: InodeNumber, Caller)
  case removeDirectory(name: ByteBuffer, in: InodeNumber, Caller)
  /// Removes a file or an empty directory, unless that could harm the source of the replacement.
  case removeReplaced(name: ByteBuffer, in: InodeNumber, Replacement, Caller)
  case rename(Rename, Caller)
  /// Sets attributes other than the size.
  case setAttributes(AttributeChange, InodeNumber, Caller)
  /// Sets the time of the last access, in nanoseconds since 1970, which does not count as a change of the
  /// inode.
  case access(InodeNumber, at: Int64)
  case write(ContentChange)
  /// Replaces the chunks of a version of a stripe with other chunks of the same content, in all files and
  /// snapshots that share the stripe. Chunks with another encoding have a new version.
  case moveStripe(FileStripe, replacing: UInt64, origin: UUID)
  case setExtendedAttribute(name: ByteBuffer, value: ByteBuffer, ExistenceRule, InodeNumber, Caller)
  case removeExtendedAttribute(name: ByteBuffer, InodeNumber, Caller)
  /// Purges deleted files. Inodes that have a name, or do not exist, are ignored.
  case removeDeleted([InodeNumber])
  /// Gives a deleted inode a name, or brings back a deleted hard link. It never replaces a name.
  case restore(
    InodeNumber, name: ByteBuffer, in: InodeNumber, former: DeletedName? = nil,
    directoryModified: Timestamp? = nil)
  /// Forgets the names that were deleted up to a time.
  case expireNames(until: Timestamp)
  /// Returns the number of a disk, and assigns a number first if the disk has none.
  case numberDisk(UUID)
  /// Skips at least `count` inode numbers, and all numbers below `next`. Only a `NewFile` can get a skipped
  /// number.
  case skipNumbers(count: UInt64, next: UInt64)
  case recordRun(ServiceRun)
  case recordScrub(ScrubCursor)
  case recordLockHolder(UUID, isPresent: Bool)
  case recordPathLocks([Varve_Files_V1_PathLockChanged])
  case createSnapshot(String, schedule: String = "", openInodes: Set<InodeNumber> = [])
  case deleteSnapshot(String)
  /// Removes the kept rows of inodes, if no snapshot refers to these rows any more.
  case pruneSnapshots([InodeNumber])

  /// The inode or directory whose commands are decided in order.
  public var subject: InodeNumber {
    switch self {
    case .createRoot, .removeDeleted, .expireNames, .numberDisk, .skipNumbers, .recordRun, .recordScrub,
      .recordLockHolder, .recordPathLocks, .createFiles, .moveStripe, .createSnapshot, .deleteSnapshot,
      .pruneSnapshots:
      .root
    case .create(_, _, let directory, _), .link(_, _, let directory, _), .unlink(_, let directory, _),
      .removeDirectory(_, let directory, _), .restore(_, _, let directory, _, _):
      directory
    case .storeFile(let file, _, _): file.rename.newDirectory
    case .removeReplaced(_, let directory, _, _): directory
    case .rename(let rename, _): rename.directory
    case .setAttributes(_, let inode, _), .access(let inode, _),
      .setExtendedAttribute(_, _, _, let inode, _), .removeExtendedAttribute(_, let inode, _):
      inode
    case .write(let change): change.inode
    }
  }
}

extension Varve_Files_V1_PathLockChanged: Hashable {
  public func hash(into hasher: inout Hasher) { hasher.combine(token) }
}

/// An inode to create.
public struct NewInode: Hashable, Sendable {
  public var kind: InodeKind
  /// 12 permission bits.
  public var mode: UInt32
  /// The bits that the umask has removed from `mode`. They are restored if the directory has a default ACL.
  public var maskedBits: UInt32
  public var device: UInt32
  public var target: ByteBuffer
  /// The folder of the chunks, if it does not follow from the file's id.
  public var folder: String
  /// The ID of the file, or nil to generate an ID.
  public var fileID: UUID?

  public init(
    _ kind: InodeKind, mode: UInt32, maskedBits: UInt32 = 0, device: UInt32 = 0,
    target: ByteBuffer = ByteBuffer(), folder: String = "", fileID: UUID? = nil
  ) {
    self.kind = kind
    self.mode = mode
    self.maskedBits = maskedBits
    self.device = device
    self.target = target
    self.folder = folder
    self.fileID = fileID
  }
}

public struct Rename: Hashable, Sendable {
  /// The effect if the new name exists.
  public enum Mode: Int, Hashable, Sendable {
    case replace = 0
    /// The command fails.
    case keep = 1
    /// The names change places.
    case exchange = 2
  }

  public var name: ByteBuffer
  public var directory: InodeNumber
  public var newName: ByteBuffer
  public var newDirectory: InodeNumber
  public var mode: Mode

  public init(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: Mode = .replace
  ) {
    self.name = name
    self.directory = directory
    self.newName = newName
    self.newDirectory = newDirectory
    self.mode = mode
  }
}

/// A change of a file's content. Its chunks are already durable, unless their content is in `journaled`.
public struct ContentChange: Hashable, Sendable {
  public var inode: InodeNumber
  public var size: UInt64
  public var stripeBytes: Int
  /// The new stripes. Each stripe must have a higher version than the stripe that it replaces, unless it
  /// repeats that stripe. A stripe with an origin must still be in another file or in a snapshot. A stripe
  /// that is written or removed loses its former patches.
  public var stripes: [FileStripe]
  /// Stripes from this index on are removed.
  public var removedFrom: UInt64?
  /// Further removed stripes.
  public var removed: [UInt64]
  /// The modification time in nanoseconds since 1970, or nil for the time of the event.
  public var modified: Int64?
  /// True if a user other than root has written.
  public var dropsPrivileges: Bool
  /// True if the change brings back the stripes of an earlier backup, which may have older versions and another size.
  public var isFromBackup = false
  /// True if the change only merges patches into their stripe.
  public var isMerge = false
  /// The content of the stripes that have no chunks yet.
  public var journaled: [ByteBuffer] = []
  public var request = Request()

  /// The request of a client that is committed with the content.
  public struct Request: Hashable, Sendable {
    /// The idempotency key of the command.
    public var key: ByteBuffer?
    /// The attributes to set after the content is written.
    public var attributes = AttributeChange()
    public var caller = Caller.root
    /// The file, if the same command creates it.
    public var creation: NewFile?

    public init() {}
  }

  public init(
    _ inode: InodeNumber, size: UInt64, stripeBytes: Int, stripes: [FileStripe] = [],
    removedFrom: UInt64? = nil, removed: [UInt64] = [], modified: Int64? = nil, dropsPrivileges: Bool = false
  ) {
    self.inode = inode
    self.size = size
    self.stripeBytes = stripeBytes
    self.stripes = stripes
    self.removedFrom = removedFrom
    self.removed = removed
    self.modified = modified
    self.dropsPrivileges = dropsPrivileges
  }
}

/// A run of a single node, as the event `RunChanged` describes it.
public struct ServiceRun: Hashable, Sendable {
  public let generation: UUID
  public let isRunning: Bool

  public init(generation: UUID, isRunning: Bool) {
    self.generation = generation
    self.isRunning = isRunning
  }
}

/// The condition under which an extended attribute is set.
public enum ExistenceRule: Int, Hashable, Sendable {
  case any = 0
  case mustNotExist = 1
  case mustExist = 2
}

public enum NamespaceLimits {
  public static let nameBytesMaximum = 255
  public static let targetBytesMaximum = 4095
  public static let linksMaximum = 65_000
  public static let extendedAttributeNameBytesMaximum = 255
  /// The largest value that Linux can read.
  public static let extendedAttributeValueBytesMaximum = 64 << 10
  /// The limit on all extended attributes of an inode together, including their names.
  public static let extendedAttributeBytesMaximum = 128 << 10
  /// The maximum number of entries in an ACL, which is read with the attributes of its inode.
  public static let aclEntriesMaximum = 128
  public static let snapshotsMaximum = 1000
  public static let snapshotNameBytesMaximum = 100
}
