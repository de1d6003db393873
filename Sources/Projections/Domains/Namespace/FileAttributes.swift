public import Core
public import Database
public import Disk
public import Runtime

/// The number of an inode. It is unique in a file system and never used again.
public struct InodeNumber: RawRepresentable, Hashable, Comparable, Sendable {
  public let rawValue: UInt64

  public init(rawValue: UInt64) { self.rawValue = rawValue }

  public init(_ value: UInt64) { rawValue = value }

  public static let root = InodeNumber(1)

  public static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}

extension InodeNumber: CustomStringConvertible {
  public var description: String { "\(rawValue)" }
}

extension InodeNumber: SQLConvertible {
  public var sqlValue: SQLValue { .integer(Int64(bitPattern: rawValue)) }

  public init?(sqlValue: SQLValue) {
    guard case .integer(let value) = sqlValue else { return nil }
    rawValue = UInt64(bitPattern: value)
  }
}

public enum InodeKind: Int, Hashable, Sendable, CaseIterable {
  case file = 1
  case directory = 2
  case symbolicLink = 3
  case pipe = 4
  case socket = 5
  case characterDevice = 6
  case blockDevice = 7
}

extension InodeKind: SQLConvertible {
  public var sqlValue: SQLValue { .integer(Int64(rawValue)) }

  public init?(sqlValue: SQLValue) {
    guard case .integer(let value) = sqlValue else { return nil }
    self.init(rawValue: Int(value))
  }
}

public struct FileAttributes: Hashable, Sendable {
  public var inode: InodeNumber
  public var fileID: UUID
  public var kind: InodeKind
  /// The permission bits with set-user-id, set-group-id and sticky bit: 12 bits.
  public var mode: UInt32
  public var links: UInt32
  public var user: UInt32
  public var group: UInt32
  /// The length of a file, or of a symbolic link's target.
  public var size: UInt64
  /// The bytes of the file that are stored, without holes and parity.
  public var storedBytes: UInt64
  public var accessed: Timestamp
  public var modified: Timestamp
  public var changed: Timestamp
  public var created: Timestamp
  /// A counter that rises with each change of the content or the attributes.
  public var generation: UInt64
  /// The device number of a device; otherwise 0.
  public var device: UInt32
  /// The access ACL, or nil if the mode expresses all permissions.
  public var accessACL: AccessControlList?
  public var defaultACL: AccessControlList?
  /// True if the extended attribute `security.capability` exists. Only the node itself knows this.
  public var hasCapabilities = false

  public init(
    inode: InodeNumber, fileID: UUID, kind: InodeKind, mode: UInt32, links: UInt32, user: UInt32,
    group: UInt32, size: UInt64, storedBytes: UInt64, accessed: Timestamp, modified: Timestamp,
    changed: Timestamp, created: Timestamp, generation: UInt64, device: UInt32 = 0
  ) {
    self.inode = inode
    self.fileID = fileID
    self.kind = kind
    self.mode = mode
    self.links = links
    self.user = user
    self.group = group
    self.size = size
    self.storedBytes = storedBytes
    self.accessed = accessed
    self.modified = modified
    self.changed = changed
    self.created = created
    self.generation = generation
    self.device = device
  }
}

/// A change of attributes; nil leaves an attribute unchanged.
public struct AttributeChange: Hashable, Sendable {
  public enum Time: Hashable, Sendable {
    case now
    case at(Timestamp)
  }

  public var mode: UInt32?
  public var user: UInt32?
  public var group: UInt32?
  /// Truncates or extends the file.
  public var size: UInt64?
  public var accessed: Time?
  public var modified: Time?

  public init(
    mode: UInt32? = nil, user: UInt32? = nil, group: UInt32? = nil, size: UInt64? = nil,
    accessed: Time? = nil, modified: Time? = nil
  ) {
    self.mode = mode
    self.user = user
    self.group = group
    self.size = size
    self.accessed = accessed
    self.modified = modified
  }
}

/// The user for whom an operation is done.
public struct Caller: Hashable, Sendable {
  public var user: UInt32
  public var group: UInt32
  /// Groups in addition to `group`.
  public var groups: [UInt32]
  /// False if the kernel has checked the permissions already, as it does for a mount.
  public var needsCheck: Bool

  public init(user: UInt32, group: UInt32, groups: [UInt32] = [], needsCheck: Bool = true) {
    self.user = user
    self.group = group
    self.groups = groups
    self.needsCheck = needsCheck
  }

  /// The user root, who may do everything.
  public static let root = Caller(user: 0, group: 0)
}

/// An error of a file operation: an errno value, with a reason if the errno is not specific enough.
public struct FileOperationError: Error, Hashable, Sendable {
  public let number: ErrorNumber
  public let reason: String?

  public init(_ number: ErrorNumber, _ reason: String? = nil) {
    self.number = number
    self.reason = reason
  }
}

extension FileOperationError: CustomStringConvertible {
  public var description: String { reason.map { "\(number): \($0)" } ?? "\(number)" }
}

extension AttributeChange {
  /// Combines this change with a later change, for a file without privileges. Neither change may set a size.
  public func followed(by later: AttributeChange) -> AttributeChange {
    AttributeChange(
      mode: later.mode ?? mode, user: later.user ?? user, group: later.group ?? group,
      accessed: later.accessed ?? accessed, modified: later.modified ?? modified)
  }

  /// Returns the attributes of a file without privileges after this change, which has no size.
  public func applied(to file: FileAttributes, at time: Timestamp) -> FileAttributes {
    var file = file
    file.mode = (mode ?? file.mode) & 0o7777
    file.user = user ?? file.user
    file.group = group ?? file.group
    file.accessed = accessed?.timestamp(time) ?? file.accessed
    file.modified = modified?.timestamp(time) ?? file.modified
    file.changed = time
    return file
  }
}

extension AttributeChange {
  /// True if the change gives a directory the owner and the mode that the directory has, as `tar` and `cp -a` do just after setting its
  /// times. Such a change would only move `ctime` within its second, which POSIX does not require.
  public func isRedundant(for file: FileAttributes, as caller: Caller, at now: Timestamp) -> Bool {
    guard file.kind == .directory, !file.inode.isInSnapshot, now.seconds == file.changed.seconds else {
      return false
    }
    // Any other caller may be refused, or clear the set-group-id bit.
    guard caller.user == 0 || caller.user == file.user && caller.group == file.group else { return false }
    let present = AttributeChange(mode: file.mode, user: file.user, group: file.group)
    return present.followed(by: self) == present
  }
}
