public import Core
public import Database
import Disk

/// A POSIX access control list (ACL), which has permissions for users and groups beyond the bits of the mode.
///
/// The entries for the owner, the mask and others are also in the mode of the file. The mode takes
/// precedence, so chmod does not need to change the list: see `applying(mode:)`.
public struct AccessControlList: Hashable, Sendable {
  /// The two lists of an inode.
  public enum Kind: CaseIterable, Sendable {
    case access
    /// The list that new inodes in a directory inherit.
    case `default`

    private static let names = (ByteBuffer("system.posix_acl_access"), ByteBuffer("system.posix_acl_default"))

    /// The name of the extended attribute through which programs read and set the list.
    public var attribute: ByteBuffer { self == .access ? Self.names.0 : Self.names.1 }

    /// Returns nil if the extended attribute is not an ACL.
    public init?(attribute name: ByteBuffer) {
      guard name == Self.names.0 || name == Self.names.1 else { return nil }
      self = name == Self.names.0 ? .access : .default
    }
  }

  /// The subject of an entry, with the numbers of Linux. Entries are in this order.
  private enum Tag: UInt16 {
    case owner = 1
    case user = 2
    case owningGroup = 4
    case group = 8
    /// The upper limit for named users and for all groups.
    case mask = 16
    case others = 32

    var isNamed: Bool { self == .user || self == .group }
  }

  private struct Entry: Hashable {
    var tag: Tag
    var permissions: UInt32
    var id: UInt32
  }

  private static let version: UInt32 = 2
  private static let headerBytes = 4
  private static let entryBytes = 8
  /// The ID in entries that name no user or group.
  private static let noID = UInt32.max

  /// The entries, with the owner first and others last. The next to last entry is the mask, or the owning
  /// group in a list of three entries.
  private var entries: [Entry]

  // MARK: The extended attribute

  /// Reads the value of an extended attribute: a version, and then the tag, permissions and id of each entry.
  ///
  /// - Returns: nil for a value without entries, which removes a list.
  public static func parse(_ value: ByteBuffer) throws(FileOperationError) -> AccessControlList? {
    func number(at offset: Int, bytes: Int) -> UInt32 {
      (0..<bytes).reduce(0) { $0 | UInt32(value[offset + $1]) << (8 * $1) }
    }
    if value.isEmpty { return nil }
    if value.count % entryBytes != headerBytes { throw invalid("has 4 bytes, and 8 for each entry") }
    if number(at: 0, bytes: 4) != version {
      throw FileOperationError(.notSupported, "an ACL must have version \(version)")
    }
    if value.count / entryBytes > NamespaceLimits.aclEntriesMaximum {
      throw FileOperationError(.noSpace, "an ACL may have \(NamespaceLimits.aclEntriesMaximum) entries")
    }
    var entries: [Entry] = []
    for offset in stride(from: headerBytes, to: value.count, by: entryBytes) {
      let permissions = number(at: offset + 2, bytes: 2)
      let id = number(at: offset + 4, bytes: 4)
      guard let tag = Tag(rawValue: UInt16(number(at: offset, bytes: 2))), permissions <= 7,
        !tag.isNamed || id != noID
      else { throw invalid("has an entry with an invalid tag, permission or ID") }
      if let last = entries.last?.tag, tag.rawValue < last.rawValue || (tag == last && !tag.isNamed) {
        throw invalid("lists the owner, users, the owning group, groups, the mask and others, in this order")
      }
      entries.append(Entry(tag: tag, permissions: permissions, id: tag.isNamed ? id : noID))
    }
    if entries.isEmpty { return nil }
    let tags = Set(entries.map(\.tag))
    if !tags.isSuperset(of: [.owner, .owningGroup, .others]) {
      throw invalid("needs entries for the owner, the owning group and others")
    }
    if entries.count > 3 && !tags.contains(.mask) { throw invalid("with named users or groups needs a mask") }
    return AccessControlList(entries: entries)
  }

  private static func invalid(_ rule: String) -> FileOperationError {
    FileOperationError(.invalid, "an ACL \(rule)")
  }

  /// The value of the extended attribute. Events, tables and the API have the same bytes.
  public var encoded: ByteBuffer {
    var value = ByteBuffer(capacity: encodedBytes)
    value.append(littleEndian: Self.version)
    for entry in entries {
      value.append(littleEndian: entry.tag.rawValue)
      value.append(littleEndian: UInt16(entry.permissions))
      value.append(littleEndian: entry.id)
    }
    return value
  }

  public var encodedBytes: Int { Self.headerBytes + entries.count * Self.entryBytes }

  // MARK: The mode

  /// The nine permission bits that correspond to the list.
  public var mode: UInt32 {
    entries[0].permissions << 6 | entries[entries.count - 2].permissions << 3
      | entries[entries.count - 1].permissions
  }

  /// True if the list grants nothing that the mode cannot express.
  public var isMinimal: Bool { entries.count == 3 }

  /// Returns the list with the permissions of a mode for the owner, the mask and others.
  public func applying(mode: UInt32) -> AccessControlList {
    var list = self
    list.entries[0].permissions = mode >> 6 & 7
    list.entries[entries.count - 2].permissions = mode >> 3 & 7
    list.entries[entries.count - 1].permissions = mode & 7
    return list
  }

  /// The permissions of the owning group, before the mask.
  var owningGroupPermissions: UInt32 { entries.first { $0.tag == .owningGroup }?.permissions ?? 0 }

  // MARK: Checking

  /// True if the list of a file grants permissions to a caller who is not its owner.
  ///
  /// An entry for the user decides alone. Otherwise one of the user's groups must have all the permissions,
  /// and only a user in none of the groups gets the permissions of others.
  func grants(_ wanted: UInt32, to caller: Caller, of file: FileAttributes) -> Bool {
    let mask = file.mode >> 3 & 7
    var isInGroup = false
    for entry in entries {
      let isGranted = entry.permissions & mask & wanted == wanted
      switch entry.tag {
      case .user: if entry.id == caller.user { return isGranted }
      case .owningGroup, .group:
        guard caller.isMember(of: entry.tag == .group ? entry.id : file.group) else { continue }
        if isGranted { return true }
        isInGroup = true
      case .owner, .mask, .others: break
      }
    }
    return !isInGroup && file.mode & wanted == wanted
  }
}

extension AccessControlList: SQLConvertible {
  public var sqlValue: SQLValue { .bytes(encoded) }

  public init?(sqlValue: SQLValue) {
    guard case .bytes(let value) = sqlValue, let list = try? Self.parse(value) else { return nil }
    self = list
  }
}

extension FileAttributes {
  /// Returns a list as programs see it.
  public func acl(_ kind: AccessControlList.Kind) -> AccessControlList? {
    kind == .access ? accessACL?.applying(mode: mode) : defaultACL
  }

  /// The nine permission bits for a copy without the ACL, in which the owning group must not get the permissions of the mask.
  public var permissionsWithoutACL: UInt32 { mode & (0o707 | (accessACL?.owningGroupPermissions ?? 7) << 3) }

  /// Returns the mode and the access ACL of a new inode in this directory. A default ACL takes the place of the umask.
  ///
  /// - Parameter maskedBits: the bits that the umask has removed from `mode`.
  public func inheritance(
    mode: UInt32, maskedBits: UInt32
  ) -> (mode: UInt32, accessACL: AccessControlList?) {
    guard let defaultACL else { return (mode & 0o7777, nil) }
    let mode = mode & 0o7000 | (mode | maskedBits) & defaultACL.mode
    return (mode, defaultACL.isMinimal ? nil : defaultACL.applying(mode: mode))
  }
}
