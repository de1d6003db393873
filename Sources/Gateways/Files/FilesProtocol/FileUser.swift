public import Core
public import Crypto
public import EventLog
public import Namespace

/// A principal as the file system's ports see it. It can be parsed from a key file `<name>.psk`.
///
/// The first line is the pre-shared key in hexadecimal. Further lines are `uid=`, `gid=`, `groups=`, `role=` and `disabled`.
public struct FileUser: Equatable, Sendable {
  /// The words of key files and of the protocol for the permissions `manage`, `append` and `read`.
  public enum Role: String, CaseIterable, Sendable {
    /// May act as every user, and administer the cluster.
    case admin
    case user
    /// May not change anything.
    case readonly

    init?(_ permission: LogAccess.Permission) {
      switch permission {
      case .manage, .node: self = .admin
      case .append: self = .user
      case .read: self = .readonly
      case .none, .report, .observe: return nil
      }
    }

    var permission: LogAccess.Permission {
      switch self {
      case .admin: .manage
      case .user: .append
      case .readonly: .read
      }
    }
  }

  public enum Limit {
    /// The length of keys.
    public static let keyBytes = 32...64
    public static let fileBytes = 4096
    /// Supplementary groups. With ten digits each, they still fit into a file.
    public static let groups = 256
  }

  /// The error of a file, with the line.
  public struct ParsingError: Error, Hashable, CustomStringConvertible {
    public let line: Int
    public let reason: String
    public var description: String { "line \(line): \(reason)" }
  }

  /// The user of files whose user is not known.
  private static let nobody: UInt32 = 65534
  public static let fileExtension = ".psk"

  /// The identity in the TLS handshake.
  public let name: String
  public let key: SecretBytes
  public var user: UInt32
  public var group: UInt32
  /// The supplementary groups.
  public var groups: [UInt32] = []
  public var role = Role.user
  public var isDisabled = false

  /// Nil if the principal may not use the file system, or this node does not know its key.
  public init?(_ principal: Principal) {
    guard let files = principal.files, let key = files.key,
      let role = Role(files.permission)
    else { return nil }
    name = principal.name
    self.key = key
    self.role = role
    user = files.user
    group = files.group
    groups = files.groups
  }

  /// A user within the node, whose key nobody knows.
  public init(name: String, actingAs caller: Caller) {
    self.name = name
    key = SecretBytes(randomCount: Limit.keyBytes.lowerBound)
    user = caller.user
    group = caller.group
    groups = caller.groups
  }

  /// Parses the content of a file. Without `uid`, an admin is root and others are nobody (65534); without `gid`, the group
  /// has the number of the user.
  public init(name: String, parsing content: ByteBuffer) throws(ParsingError) {
    guard let text = String(validating: content) else {
      throw ParsingError(line: 1, reason: "not valid text")
    }
    var lines = text.split(separator: "\n", omittingEmptySubsequences: false).map { line in
      line.last == "\r" ? line.dropLast() : line
    }[...]
    key = try Self.key(lines.popFirst() ?? "")
    var (user, group): (UInt32?, UInt32?)
    for (index, line) in zip(2..., lines) {
      if line.isEmpty || line.first == "#" { continue }
      let parts = line.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
      switch (parts[0], parts.count == 2 ? parts[1] : nil) {
      case ("uid", let value?): user = try Self.number(value, line: index)
      case ("gid", let value?): group = try Self.number(value, line: index)
      case ("groups", let value?):
        let numbers = value.isEmpty ? [] : value.split(separator: ",", omittingEmptySubsequences: false)
        guard numbers.count <= Limit.groups else {
          throw ParsingError(line: index, reason: "a user may have \(Limit.groups) groups")
        }
        groups = try numbers.map { text throws(ParsingError) in try Self.number(text, line: index) }
      case ("role", let value?):
        guard let role = Role(rawValue: String(value)) else {
          throw ParsingError(line: index, reason: "the role is none of admin, user and readonly")
        }
        self.role = role
      case ("disabled", nil): isDisabled = true
      default: throw ParsingError(line: index, reason: "none of uid=, gid=, groups=, role= and disabled")
      }
    }
    self.name = name
    self.user = user ?? (role == .admin ? 0 : Self.nobody)
    self.group = group ?? self.user
  }

  /// A key file gives no permission on the event log.
  public var principal: Principal {
    var principal = Principal(.none, name: name)
    principal.files = Principal.Files(role.permission, user: user, group: group, groups: groups, key: key)
    return principal
  }

  /// The user as the file system checks its permissions.
  public var caller: Caller { Caller(user: user, group: group, groups: groups) }

  private static func key(_ line: Substring) throws(ParsingError) -> SecretBytes {
    // The reasons do not quote the key.
    guard line.utf8.count % 2 == 0, Limit.keyBytes.contains(line.utf8.count / 2) else {
      throw ParsingError(
        line: 1,
        reason:
          "the key needs \(2 * Limit.keyBytes.lowerBound) to \(2 * Limit.keyBytes.upperBound) hexadecimal digits"
      )
    }
    var bytes = ByteBuffer(capacity: line.utf8.count / 2)
    do {
      try Hex.decode(ByteBuffer(String(line)).readable, into: &bytes)
    } catch {
      throw ParsingError(line: 1, reason: "the key is not hexadecimal")
    }
    return SecretBytes(copying: bytes.readable)
  }

  private static func number(_ text: Substring, line: Int) throws(ParsingError) -> UInt32 {
    // 2^32 - 1 means "unchanged" in chown(2).
    guard text.utf8.allSatisfy({ (0x30...0x39).contains($0) }), let number = UInt32(text), number != .max
    else {
      throw ParsingError(line: line, reason: "not a user or group number")
    }
    // One flipped bit would otherwise turn the user 1000 into root.
    guard number != 0 || text == "0" else {
      throw ParsingError(line: line, reason: "write root's number as 0")
    }
    return number
  }
}

extension PrincipalTable {
  /// Nil for a user that cannot sign in to the file system.
  public func user(_ name: String) -> FileUser? { fileUser(named: name).flatMap { FileUser($0.principal) } }
}
