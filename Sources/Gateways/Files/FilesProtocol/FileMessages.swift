public import Core
import Crypto
public import FileInterface
import Glibc
public import Namespace
import Protobuf
public import Runtime

/// Conversions between the types of `FileOperations` and the messages of the API. Messages come from a peer, so that each
/// conversion from one checks it.

// MARK: Attributes

extension Wormfs_Time {
  public init(_ timestamp: Timestamp) {
    self.init()
    sec = timestamp.seconds
    nsec = UInt32(timestamp.nanosecondOfSecond)
  }
}

extension Timestamp {
  /// nil if the time is outside the years 1677 to 2262, or has more than a second of nanoseconds.
  public init?(_ time: Wormfs_Time) {
    guard time.nsec < 1_000_000_000 else { return nil }
    self.init(seconds: time.sec, nanoseconds: Int64(time.nsec))
  }
}

extension Wormfs_Attr.Kind {
  public init(_ kind: InodeKind) { self = Self(rawValue: kind.rawValue) ?? .unspecified }
}

extension Wormfs_Attr {
  /// The I/O size that programs should prefer.
  private static let preferredBytes: UInt32 = 1 << 20

  public init(_ attributes: FileAttributes) {
    self.init()
    ino = attributes.inode.rawValue
    fileID = attributes.fileID.bytes
    kind = Kind(attributes.kind)
    mode = attributes.mode
    nlink = attributes.links
    uid = attributes.user
    gid = attributes.group
    size = attributes.size
    blocks = attributes.storedBytes / 512 + (attributes.storedBytes.isMultiple(of: 512) ? 0 : 1)
    atime = Wormfs_Time(attributes.accessed)
    mtime = Wormfs_Time(attributes.modified)
    ctime = Wormfs_Time(attributes.changed)
    crtime = Wormfs_Time(attributes.created)
    generation = attributes.generation
    blksize = Self.preferredBytes
    rdev = attributes.device
    storedBytes = attributes.storedBytes
    if let list = attributes.acl(.access) { accessAcl = list.encoded }
    if let list = attributes.acl(.default) { defaultAcl = list.encoded }
  }
}

extension FileAttributes {
  /// nil for an invalid message.
  public init?(_ message: Wormfs_Attr) {
    guard let kind = InodeKind(rawValue: message.kind.rawValue),
      let fileID = UUID(bytes: message.fileID.readable),
      let accessed = Timestamp(message.atime), let modified = Timestamp(message.mtime),
      let changed = Timestamp(message.ctime), let created = Timestamp(message.crtime)
    else { return nil }
    self.init(
      inode: InodeNumber(message.ino), fileID: fileID, kind: kind, mode: message.mode, links: message.nlink,
      user: message.uid, group: message.gid, size: message.size, storedBytes: message.storedBytes,
      accessed: accessed, modified: modified, changed: changed, created: created,
      generation: message.generation, device: message.rdev)
    do {
      accessACL = try AccessControlList.parse(message.accessAcl)
      defaultACL = try AccessControlList.parse(message.defaultAcl)
    } catch {
      return nil
    }
  }
}

extension UUID {
  public var bytes: ByteBuffer {
    var buffer = ByteBuffer(capacity: 16)
    append(to: &buffer)
    return buffer
  }
}

/// The bits of `SetAttrRequest.valid`.
public struct AttributeMask: OptionSet, Sendable {
  public let rawValue: UInt32

  public init(rawValue: UInt32) { self.rawValue = rawValue }

  public static let mode = AttributeMask(rawValue: 1)
  public static let user = AttributeMask(rawValue: 2)
  public static let group = AttributeMask(rawValue: 4)
  public static let size = AttributeMask(rawValue: 8)
  public static let accessed = AttributeMask(rawValue: 16)
  public static let modified = AttributeMask(rawValue: 32)
  public static let accessedNow = AttributeMask(rawValue: 64)
  public static let modifiedNow = AttributeMask(rawValue: 128)
  public static let all = AttributeMask(rawValue: 255)
}

extension Wormfs_SetAttrRequest {
  public init(_ change: AttributeChange) {
    self.init()
    var mask = AttributeMask()
    var attributes = Wormfs_Attr()
    if let mode = change.mode {
      mask.insert(.mode)
      attributes.mode = mode
    }
    if let user = change.user {
      mask.insert(.user)
      attributes.uid = user
    }
    if let group = change.group {
      mask.insert(.group)
      attributes.gid = group
    }
    if let size = change.size {
      mask.insert(.size)
      attributes.size = size
    }
    switch change.accessed {
    case .now: mask.insert(.accessedNow)
    case .at(let time):
      mask.insert(.accessed)
      attributes.atime = Wormfs_Time(time)
    case nil: break
    }
    switch change.modified {
    case .now: mask.insert(.modifiedNow)
    case .at(let time):
      mask.insert(.modified)
      attributes.mtime = Wormfs_Time(time)
    case nil: break
    }
    valid = mask.rawValue
    attr = attributes
  }
}

extension AttributeChange {
  /// nil for an invalid request.
  public init?(_ request: Wormfs_SetAttrRequest) {
    let mask = AttributeMask(rawValue: request.valid)
    guard mask.isSubset(of: .all) else { return nil }
    self.init()
    let attributes = request.attr
    if mask.contains(.mode) { mode = attributes.mode }
    if mask.contains(.user) { user = attributes.uid }
    if mask.contains(.group) { group = attributes.gid }
    if mask.contains(.size) { size = attributes.size }
    if mask.contains(.accessed) {
      guard let time = Timestamp(attributes.atime) else { return nil }
      accessed = .at(time)
    }
    if mask.contains(.modified) {
      guard let time = Timestamp(attributes.mtime) else { return nil }
      modified = .at(time)
    }
    if mask.contains(.accessedNow) { accessed = .now }
    if mask.contains(.modifiedNow) { modified = .now }
  }
}

// MARK: Callers and open files

extension Wormfs_Caller {
  public init(_ caller: Caller) {
    self.init()
    uid = caller.user
    gid = caller.group
    groups = caller.groups
    checked = !caller.needsCheck
  }
}

extension OpenMode {
  /// The flags of open(2).
  public var flags: UInt32 {
    var flags = contains(.write) ? (contains(.read) ? O_RDWR : O_WRONLY) : O_RDONLY
    if contains(.append) { flags |= O_APPEND }
    if contains(.truncate) { flags |= O_TRUNC }
    if contains(.exclusive) { flags |= O_EXCL }
    if contains(.keepsAccessTime) { flags |= Self.keepsAccessTimeFlag }
    return UInt32(flags)
  }

  /// Flags of open(2); nil for an invalid access mode. Those that do not concern the file system are ignored.
  public init?(flags: UInt32) {
    let flags = Int32(bitPattern: flags)
    switch flags & O_ACCMODE {
    case O_RDONLY: self = .read
    case O_WRONLY: self = .write
    case O_RDWR: self = [.read, .write]
    default: return nil
    }
    if flags & O_APPEND != 0 { insert(.append) }
    if flags & O_TRUNC != 0 { insert(.truncate) }
    if flags & O_EXCL != 0 { insert(.exclusive) }
    if flags & Self.keepsAccessTimeFlag != 0 { insert(.keepsAccessTime) }
  }
}

/// The cursor of a directory entry.
public enum DirectoryCursor {
  public static func bytes(_ cookie: UInt64) -> ByteBuffer {
    var buffer = ByteBuffer(capacity: 8)
    buffer.append(bigEndian: cookie)
    return buffer
  }

  /// The beginning for an empty cursor; nil for an invalid one.
  public static func cookie(_ cursor: ByteBuffer) -> UInt64? {
    if cursor.isEmpty { return 0 }
    guard cursor.count == 8 else { return nil }
    return cursor.withReadableBytes { UInt64(bigEndian: $0.loadUnaligned(as: UInt64.self)) }
  }
}

// MARK: Locks

extension Wormfs_LockInfo {
  public init(_ lock: RangeLock) {
    self.init()
    mode = lock.isExclusive ? .write : .read
    start = lock.range.lowerBound
    end = lock.range.upperBound == .max ? 0 : lock.range.upperBound
    owner = lock.owner.client.text()
    ownerNumber = lock.owner.number
    wholeFile = lock.owner.isWholeFile
    process = lock.process
  }

  /// nil unless the range has a byte.
  public var range: Range<UInt64>? {
    let end = end == 0 ? UInt64.max : end
    return start < end ? start..<end : nil
  }
}

extension RangeLock {
  /// nil for an invalid lock.
  ///
  /// - Parameter client: the owner in place of the one in the message.
  public init?(_ message: Wormfs_LockInfo, client: UUID? = nil) {
    guard let range = message.range, let client = client ?? UUID(message.owner) else { return nil }
    switch message.mode {
    case .read, .write: break
    case .unspecified, .UNRECOGNIZED: return nil
    }
    let owner = LockOwner(client: client, number: message.ownerNumber, isWholeFile: message.wholeFile)
    self.init(owner: owner, isExclusive: message.mode == .write, range: range, process: message.process)
  }
}

// MARK: The file system

extension Wormfs_StatFsResponse {
  private static let blockBytes: UInt64 = 4096

  public init(_ statistics: FileSystemStatistics) {
    self.init()
    blocks = statistics.totalBytes / Self.blockBytes
    bfree = statistics.freeBytes / Self.blockBytes
    bavail = bfree
    files = statistics.files &+ statistics.freeFiles
    ffree = statistics.freeFiles
    bsize = UInt32(Self.blockBytes)
    namemax = UInt32(NamespaceLimits.nameBytesMaximum)
    totalBytes = statistics.totalBytes
    freeBytes = statistics.freeBytes
  }
}

extension FileSystemStatistics {
  public init(_ message: Wormfs_StatFsResponse) {
    self.init(
      totalBytes: message.totalBytes, freeBytes: message.freeBytes,
      files: message.files - min(message.files, message.ffree), freeFiles: message.ffree)
  }
}

extension Wormfs_MetaEvent {
  public init(_ change: FileSystemChange, sequence: UInt64) {
    self.init()
    seq = sequence
    switch change {
    case .inode(let inode):
      kind = .inode
      ino = inode.rawValue
    case .name(let name, in: let directory):
      kind = .name
      parent = directory.rawValue
      self.name = name
    case .all:
      kind = .all
    }
  }
}

extension FileSystemChange {
  /// A change of an unknown kind may concern everything.
  public init(_ event: Wormfs_MetaEvent) {
    switch event.kind {
    case .inode: self = .inode(InodeNumber(event.ino))
    case .name: self = .name(event.name, in: InodeNumber(event.parent))
    case .all, .unspecified, .UNRECOGNIZED: self = .all
    }
  }
}

/// The metadata of calls that belong to a session.
public enum FileSessionMetadata {
  /// The session's name. A call fails with ESTALE and the trailer `ended` if there is no such session.
  public static let name = "wormfs-session"
  public static let ended = "ended"
}

/// News of a handle that is not worth a call. It travels in the metadata of other calls, until one has the trailer.
public enum HandleNotice: String, CaseIterable, Sendable {
  /// A program has read the content that came with `Open`.
  case read = "wormfs-read"
  case released = "wormfs-released"

  public static let trailer = "wormfs-noticed"
  /// The handles of each kind in one call.
  public static let handlesMaximum = 32

  public static func text(of handles: Set<UUID>) -> String {
    handles.map { $0.text() }.joined(separator: ",")
  }

  public static func handles(in text: String) -> [UUID] {
    text.utf8.split(separator: UInt8(ascii: ",")).prefix(handlesMaximum).compactMap {
      UUID(String(Substring($0)))
    }
  }
}

extension Wormfs_FileInfo {
  public init(_ file: FileSummary) {
    self.init()
    fileID = file.fileID.bytes
    path = file.path
    size = file.size
    stripeCount = file.stripes
    chunkCount = file.chunks
    created = Wormfs_Time(file.created)
    checksum = file.checksum ?? 0
  }
}

extension UUID {
  /// The ID of a numbered request in the namespace of its session. A file that the request creates gets this ID too.
  public init(request number: UInt64, in namespace: UUID) {
    self.init(version5: namespace, name: String(number))
  }
}
