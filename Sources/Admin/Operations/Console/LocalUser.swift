import Core
import Glibc
package import Runtime

/// A row of the kernel's table of TCP sockets, `/proc/net/tcp` or `tcp6`.
package struct SocketRow: Equatable, Sendable {
  package let local, remote: SocketAddress
  let isListening: Bool
  let user: uid_t
  /// 0 once no process has the socket. The kernel then reports root as its user.
  let inode: UInt64

  package init?(_ line: String) {
    let fields = line.split(separator: " ", maxSplits: 10)
    guard fields.count > 9, let local = Self.address(fields[1]), let remote = Self.address(fields[2]),
      let user = uid_t(fields[7]), let inode = UInt64(fields[9])
    else { return nil }
    (self.local, self.remote, self.user, self.inode) = (local, remote, user, inode)
    isListening = fields[3] == "0A"
  }

  /// The kernel prints an address as words of 32 bits in the machine's byte order.
  private static func address(_ text: Substring) -> SocketAddress? {
    let parts = text.split(separator: ":")
    guard parts.count == 2, let bits = UInt128(parts[0], radix: 16), let port = UInt16(parts[1], radix: 16)
    else { return nil }
    func word(_ index: Int) -> UInt64 { UInt64(UInt32(truncatingIfNeeded: bits >> (32 * index)).bigEndian) }
    if parts[0].count == 8 { return .ip(.v4(UInt32(word(0))), port: port) }
    let (high, low) = (word(3) << 32 | word(2), word(1) << 32 | word(0))
    return .ip(IPAddress.v6(high, low, scope: 0).canonical, port: port)
  }
}

/// Finds out whether the other end of a loopback connection belongs to the user who runs the node. All functions block.
enum LocalUser {
  /// The number that the kernel reports for all users outside the node's user namespace.
  private static let unmappedUser: uid_t = 65_534

  /// True if the client's socket is the user's.
  ///
  /// - Parameter excludesServers: also requires that its process cannot be connecting on behalf of others.
  static func owns(_ peer: SocketAddress, connectedTo listeners: [SocketAddress], excludesServers: Bool)
    -> Bool
  {
    guard let ip = peer.ip, let port = peer.port else { return false }
    let digits = String(0x10000 + Int(port), radix: 16, uppercase: true).dropFirst()
    // The table is read in pieces, and a row can be missed while other sockets close.
    for _ in 0..<5 {
      // The kernel walks its whole hash table for each reading, so one serves both checks.
      let rows = rows(containing: ":\(digits) ", orListening: excludesServers)
      let found = connections(in: rows, from: .ip(ip.canonical, port: port), to: listeners)
      if found.isEmpty { continue }
      return found.allSatisfy { $0.user == geteuid() && $0.user != unmappedUser }
        && !(excludesServers && isOfServer(found[0].inode, among: rows))
    }
    return false
  }

  /// Both ends must match, because sockets of different users can have the same local address.
  static func connections(in rows: [SocketRow], from peer: SocketAddress, to listeners: [SocketAddress])
    -> [SocketRow]
  {
    rows.filter { row in
      row.local == peer && row.inode != 0
        && listeners.contains { $0 == row.remote || $0.isWildcard && $0.port == row.remote.port }
    }
  }

  /// True if the socket belongs to a process that may connect on behalf of others: the node itself, or a server on the network. A
  /// process whose descriptors the node cannot see counts as one: servers have capabilities, change their user, or run in containers.
  private static func isOfServer(_ socket: UInt64, among rows: [SocketRow]) -> Bool {
    if sockets(ofProcess: "self").contains(socket) { return true }
    let processes = numbers(in: "/proc").reversed().lazy.map(sockets(ofProcess:))
    guard let held = processes.first(where: { $0.contains(socket) }) else { return true }
    return rows.contains {
      $0.isListening && $0.local.ip?.isLoopback == false && held.contains($0.inode)
    }
  }

  private static func rows(containing text: String, orListening: Bool) -> [SocketRow] {
    var (rows, line) = ([SocketRow](), [CChar](repeating: 0, count: 512))
    for path in ["/proc/net/tcp", "/proc/net/tcp6"] {
      // A kernel without IPv6 lacks the second table.
      guard let file = fopen(path, "re") else { continue }
      defer { fclose(file) }
      while fgets(&line, Int32(line.count), file) != nil {
        if strstr(line, text) != nil || orListening && strstr(line, " 0A ") != nil,
          let row = SocketRow(line.withUnsafeBytes(string))
        {
          rows.append(row)
        }
      }
    }
    return rows
  }

  private static func sockets(ofProcess process: String) -> Set<UInt64> {
    let inodes = numbers(in: "/proc/\(process)/fd").compactMap { descriptor -> UInt64? in
      var target = [CChar](repeating: 0, count: 32)
      guard readlink("/proc/\(process)/fd/\(descriptor)", &target, target.count) > 0,
        strncmp(target, "socket:[", 8) == 0
      else { return nil }
      return UInt64(target.withUnsafeBytes(string).dropFirst(8).dropLast())
    }
    return Set(inodes)
  }

  /// The numeric names in a directory of /proc; none for a process that has ended, or is another user's.
  private static func numbers(in path: String) -> [String] {
    guard let directory = opendir(path) else { return [] }
    defer { closedir(directory) }
    var names: [String] = []
    while let entry = readdir(directory) { names.append(withUnsafeBytes(of: &entry.pointee.d_name, string)) }
    return names.filter { Int($0) != nil }
  }

  private static func string(_ bytes: UnsafeRawBufferPointer) -> String {
    String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
  }
}

extension SocketAddress {
  var isWildcard: Bool { ip == .v4(0) || ip == .anyV6 }
}
