/// The address of another server's WebSocket.
public struct PeerAddress: Hashable, Sendable {
  public static let bytesMaximum = 512
  /// The path of URLs without one.
  static let path = "/api/v1/federation/ws"

  public let domain: PeerDomain
  let isSecure: Bool
  let host: String
  let port: UInt16
  /// The host, with the port unless it is the scheme's default.
  let authority: String
  let path: String

  /// The URL that is signed.
  public var url: String { "\(isSecure ? "wss" : "ws")://\(authority)\(path)" }

  /// Parses a domain or URL. A domain implies TLS, except for the local machine.
  public init?(_ text: String) {
    guard text.utf8.count <= Self.bytesMaximum, text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7f }),
      let domain = PeerDomain(canonicalizing: text)
    else { return nil }
    self.domain = domain
    var remaining = text[...]
    var scheme: String?
    if let mark = remaining.firstRange(of: "://") {
      scheme = remaining[..<mark.lowerBound].lowercased()
      remaining = remaining[mark.upperBound...]
    }
    let authority = remaining.prefix { !"/?#".contains($0) }
    guard let (host, port) = Self.split(authority) else { return nil }
    self.host = host
    switch scheme {
    case nil: isSecure = !["localhost", "127.0.0.1", "::1"].contains(host)
    case "wss", "https": isSecure = true
    case "ws", "http": isSecure = false
    default: return nil
    }
    let defaultPort: UInt16 = isSecure ? 443 : 80
    self.port = port ?? defaultPort
    let name = host.contains(":") ? "[\(host)]" : host
    self.authority = self.port == defaultPort ? name : "\(name):\(self.port)"
    let path = scheme == nil ? "" : remaining.dropFirst(authority.count)
    guard !path.contains("#"), path.isEmpty || path.first == "/" else { return nil }
    self.path = path.isEmpty || path == "/" ? Self.path : String(path)
    // The URL can be longer than the text.
    if url.utf8.count > Self.bytesMaximum { return nil }
  }

  /// Splits an authority into the host, in lower case and without brackets, and the port; nil when it is
  /// invalid.
  private static func split(_ authority: Substring) -> (host: String, port: UInt16?)? {
    var host = authority
    var port = Substring?.none
    if authority.first == "[" {
      guard let end = authority.firstIndex(of: "]") else { return nil }
      host = authority[authority.index(after: authority.startIndex)..<end]
      let remaining = authority[authority.index(after: end)...]
      if !remaining.isEmpty {
        guard remaining.first == ":" else { return nil }
        port = remaining.dropFirst()
      }
    } else if let colon = authority.firstIndex(of: ":"), colon == authority.lastIndex(of: ":") {
      host = authority[..<colon]
      port = authority[authority.index(after: colon)...]
    }
    while host.last == "." { host = host.dropLast() }
    guard !host.isEmpty, host.first != ".", host.utf8.allSatisfy(isHostByte) else { return nil }
    guard let port else { return (host.lowercased(), nil) }
    guard let number = UInt16(port), number > 0 else { return nil }
    return (host.lowercased(), number)
  }

  private static func isHostByte(_ byte: UInt8) -> Bool {
    switch byte {
    case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
      UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "-"), UInt8(ascii: "."), UInt8(ascii: "_"),
      UInt8(ascii: ":"):
      true
    default: false
    }
  }
}

/// The domain of another server in canonical form.
public struct PeerDomain: Hashable, Sendable {
  /// Lower case, without scheme, path or port 443.
  public let name: String

  /// Canonicalizes a domain, with or without a port, or a URL; nil when nothing is left of it.
  public init?(canonicalizing text: String) {
    var remaining = text[...]
    if let scheme = remaining.firstRange(of: "://") { remaining = remaining[scheme.upperBound...] }
    remaining = remaining.prefix { $0 != "/" }
    while remaining.last == "." { remaining = remaining.dropLast() }
    if remaining.hasSuffix(":443") { remaining = remaining.dropLast(4) }
    if remaining.isEmpty { return nil }
    name = Self.lowercase(remaining)
  }

  init(host: Substring) { name = Self.lowercase(host) }

  /// The domain without its port. Ids of keys, which identify connecting servers, have no port.
  public var host: PeerDomain {
    if name.first == "[" { return PeerDomain(host: name.dropFirst().prefix { $0 != "]" }) }
    // Several colons are those of an IPv6 address.
    guard let colon = name.firstIndex(of: ":"), colon == name.lastIndex(of: ":") else { return self }
    return PeerDomain(host: name[..<colon])
  }

  /// Converts ASCII letters only, as DNS does.
  private static func lowercase(_ text: Substring) -> String {
    String(
      decoding: text.utf8.map { (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains($0) ? $0 | 0x20 : $0 },
      as: UTF8.self)
  }
}

extension PeerDomain: Comparable, CustomStringConvertible {
  public static func < (left: PeerDomain, right: PeerDomain) -> Bool { left.name < right.name }
  public var description: String { name }
}
