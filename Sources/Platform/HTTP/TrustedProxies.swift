public import Runtime

/// The origin of a request as reported by trusted proxies.
public struct ForwardedClient: Hashable, Sendable {
  /// nil when the peer has no IP address.
  public let address: IPAddress?
  /// The scheme that the client used to reach the outermost trusted proxy; nil when not reported.
  public let scheme: HTTPScheme?
}

/// The proxies whose forwarding fields are trusted (RFC 7239).
///
/// Anyone can send such a field, so it is evaluated from the last hop back, only as far as trusted proxies
/// wrote it.
public struct TrustedProxies: Sendable {
  /// The field that the proxies write. The others can be forged by clients and are ignored.
  public enum Field: Sendable {
    case forwarded
    /// `X-Forwarded-For` and `X-Forwarded-Proto`.
    case xForwarded
    /// `CF-Connecting-IP` and `X-Forwarded-Proto`, as Cloudflare sets them.
    case cloudflare
  }

  /// Maximum number of hops to evaluate.
  public static let hopsMaximum = 32

  private let networks: [NetworkPrefix]
  private let field: Field

  public init(networks: [NetworkPrefix], field: Field) {
    self.networks = networks
    self.field = field
  }

  private struct Hop {
    var address: IPAddress?
    var scheme: HTTPScheme?
  }

  /// Determines the client of a request that `peer` sent with `fields`.
  public func client(peer: IPAddress?, _ fields: HTTPFields) -> ForwardedClient {
    var client = ForwardedClient(address: peer?.canonical, scheme: nil)
    guard let peer, isTrusted(peer) else { return client }
    let hops =
      switch field {
      case .forwarded: Self.forwarded(fields)
      case .xForwarded: Self.hops(in: "x-forwarded-for", fields)
      case .cloudflare: Self.hops(in: "cf-connecting-ip", fields)
      }
    // The last hop is what the nearest proxy saw. The first hop that is not a trusted proxy is the client. A
    // hop with a hidden or unknown address ends the chain.
    for hop in hops.suffix(Self.hopsMaximum).reversed() {
      guard let address = hop.address else {
        return ForwardedClient(address: client.address, scheme: hop.scheme ?? client.scheme)
      }
      client = ForwardedClient(address: address, scheme: hop.scheme)
      if !isTrusted(address) { break }
    }
    return client
  }

  private func isTrusted(_ address: IPAddress) -> Bool { networks.contains { $0.contains(address) } }

  // MARK: Fields

  private static func forwarded(_ fields: HTTPFields) -> [Hop] {
    guard let list = fields.list(of: "forwarded") else { return [] }
    var scanner = FieldScanner(list)
    var hops = [Hop]()
    repeat {
      // The parameter grammar, but without a semicolon before the first.
      var hop = Hop()
      repeat {
        scanner.skipBlanks()
        guard let name = scanner.token()?.lowercasedASCII, scanner.take("="), let value = scanner.word()
        else {
          break
        }
        if name == "for" { hop.address = node(value) }
        if name == "proto" { hop.scheme = scheme(value) }
        scanner.skipBlanks()
      } while scanner.take(";")
      if !(scanner.isAtEnd || scanner.next == UInt8(ascii: ",")) { hop = Hop() }
      hops.append(hop)
    } while scanner.skipToNextMember()
    return hops
  }

  /// The hops of a field that lists addresses.
  private static func hops(in name: StaticString, _ fields: HTTPFields) -> [Hop] {
    var hops = members(fields, name).map { Hop(address: node($0)) }
    let schemes = members(fields, "x-forwarded-proto")
    // Each proxy appends to both fields, or only the nearest one sets the scheme.
    for index in hops.indices {
      hops[index].scheme = schemes.count == hops.count ? scheme(schemes[index]) : schemes.last.flatMap(scheme)
    }
    return hops
  }

  private static func members(_ fields: HTTPFields, _ name: StaticString) -> [String] {
    guard let list = fields.list(of: name) else { return [] }
    func isBlank(_ byte: UInt8) -> Bool { byte == UInt8(ascii: " ") || byte == UInt8(ascii: "\t") }
    // A client could end its value with a letter that forms one `Character` with the comma that a proxy appends.
    return list.utf8.split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false).map { member in
      let trimmed: [UInt8] = member.drop(while: isBlank).reversed().drop(while: isBlank).reversed()
      return String(decoding: trimmed, as: UTF8.self)
    }
  }

  private static func scheme(_ text: String) -> HTTPScheme? {
    switch text.lowercasedASCII {
    case "http": .http
    case "https": .https
    default: nil
    }
  }

  /// Parses `192.0.2.1`, `192.0.2.1:80`, `[2001:db8::1]:80` or `2001:db8::1`; nil for obfuscated and unknown
  /// nodes.
  private static func node(_ text: String) -> IPAddress? {
    if text.hasPrefix("[") {
      guard let end = text.firstIndex(of: "]") else { return nil }
      let rest = text[text.index(after: end)...]
      guard rest.isEmpty || rest.hasPrefix(":"), case .v6? = IPAddress(text[..<end].dropFirst()) else {
        return nil
      }
      return IPAddress(text[..<end].dropFirst())?.canonical
    }
    let colons = text.utf8.count { $0 == UInt8(ascii: ":") }
    if colons == 1 { return IPAddress(text.prefix { $0 != ":" })?.canonical }
    return IPAddress(text)?.canonical
  }
}

/// An IP network in CIDR notation: `10.0.0.0/8`.
public struct NetworkPrefix: Hashable, Sendable {
  private let address: IPAddress
  private let bits: Int

  /// Parses a network or a single address. Returns nil when bits after the prefix are set, which is usually a
  /// mistake.
  public init?(_ text: String) {
    guard let (parsed, bits) = Self.read(text), parsed == parsed.canonical else { return nil }
    if case .v6(_, _, let scope) = parsed, scope != 0 { return nil }
    self.init(parsed, bits)
    if address != parsed { return nil }
  }

  /// Parses like `init(_:)` but masks the bits after the prefix, as other programs do: `10.0.0.7/8` is
  /// `10.0.0.0/8`. IPv4 may be written as IPv4-mapped IPv6; the prefix length has up to three digits.
  public init?(around text: some StringProtocol) {
    guard let (parsed, bits) = Self.read(text),
      text.split(separator: "/").dropFirst().allSatisfy({ $0.utf8.count <= 3 })
    else { return nil }
    self.init(parsed.canonical, bits)
  }

  /// - Parameter bits: the prefix length; nil for a single address.
  private init?(_ address: IPAddress, _ bits: Int?) {
    let width = if case .v4 = address { 32 } else { 128 }
    self.bits = bits ?? width
    guard self.bits <= width else { return nil }
    self.address = Self.masked(address, self.bits)
  }

  private static func read(_ text: some StringProtocol) -> (address: IPAddress, bits: Int?)? {
    let parts = text.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
    guard let address = IPAddress(parts[0]) else { return nil }
    if parts.count == 1 { return (address, nil) }
    guard parts[1].utf8.allSatisfy(HTTPByte.isDigit), let bits = Int(parts[1]) else { return nil }
    return (address, bits)
  }

  /// Tests `address`, taking IPv4-mapped IPv6 for IPv4.
  public func contains(_ address: IPAddress) -> Bool {
    Self.masked(address.canonical, bits) == self.address
  }

  private static func masked(_ address: IPAddress, _ bits: Int) -> IPAddress {
    switch address {
    case .v4(let all): .v4(bits == 0 ? 0 : all & ~UInt32(0) << UInt32(max(0, 32 - bits)))
    case .v6(let high, let low, _):
      .v6(
        bits >= 64 ? high : high & upper(bits), bits <= 64 ? 0 : low & upper(bits - 64), scope: 0)
    }
  }

  /// A word with the `bits` upper bits set.
  private static func upper(_ bits: Int) -> UInt64 { bits <= 0 ? 0 : ~UInt64(0) << UInt64(64 - bits) }
}

extension NetworkPrefix: CustomStringConvertible {
  public var description: String { "\(address)/\(bits)" }
}
