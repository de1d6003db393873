/// The address of a master or volume server: `host:port` with the HTTP port, or `host:port.grpcPort`.
///
/// Addresses are equal when host and HTTP port are.
public struct ServerAddress: Sendable {
  /// A host name or an IP address, without brackets.
  public let host: String
  public let port: UInt16
  public let grpcPort: UInt16
  /// True when the gRPC port was given explicitly.
  private let hasExplicitGRPCPort: Bool

  /// The distance of the default gRPC port from the HTTP port.
  public static let grpcDistance: UInt16 = 10_000

  /// - Parameter grpcPort: nil for the default.
  /// - Returns: nil when the default would exceed 65535.
  public init?(host: String, port: UInt16, grpcPort: UInt16? = nil) {
    guard !host.isEmpty, port > 0, grpcPort != 0 else { return nil }
    let (standard, overflow) = port.addingReportingOverflow(Self.grpcDistance)
    guard let chosen = grpcPort ?? (overflow ? nil : standard) else { return nil }
    self.host = host
    self.port = port
    self.grpcPort = chosen
    hasExplicitGRPCPort = grpcPort != nil
  }

  /// Parses `master.example:9333`, `192.0.2.1:9333.19333` or `[2001:db8::1]:9333`.
  public init?(_ text: some StringProtocol) {
    guard let parts = Self.parse(text) else { return nil }
    self.init(host: parts.host, port: parts.port, grpcPort: parts.grpcPort)
  }

  /// Splits an address; nil for a malformed one.
  static func parse(_ text: some StringProtocol) -> (host: String, port: UInt16, grpcPort: UInt16?)? {
    guard let colon = text.lastIndex(of: ":") else { return nil }
    var host = text[..<colon]
    if host.hasPrefix("[") && host.hasSuffix("]") {
      host = host.dropFirst().dropLast()
    } else if host.contains(":") {
      return nil
    }
    let isPlain = host.utf8.allSatisfy { (0x21...0x7e).contains($0) && !"/@[]?#".utf8.contains($0) }
    let ports = text[text.index(after: colon)...].split(
      separator: ".", maxSplits: 1, omittingEmptySubsequences: false)
    guard isPlain, !host.isEmpty, let port = Self.port(ports[0]) else { return nil }
    if ports.count == 1 { return (String(host), port, nil) }
    guard let grpcPort = Self.port(ports[1]) else { return nil }
    return (String(host), port, grpcPort)
  }

  private static func port(_ text: some StringProtocol) -> UInt16? {
    guard (1...5).contains(text.utf8.count), text.utf8.allSatisfy({ (0x30...0x39).contains($0) }) else {
      return nil
    }
    return UInt16(text)
  }

  /// `host:port`, as in URLs.
  public var http: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}

extension ServerAddress: Hashable {
  public static func == (left: Self, right: Self) -> Bool {
    left.port == right.port && left.host == right.host
  }

  public func hash(into hasher: inout Hasher) {
    hasher.combine(host)
    hasher.combine(port)
  }
}

extension ServerAddress: CustomStringConvertible {
  public var description: String { hasExplicitGRPCPort ? "\(http).\(grpcPort)" : http }
}

/// The identity of a volume server in its cluster.
public struct VolumeServerIdentity: Hashable, Sendable {
  /// The host under which other servers reach it.
  public var host: String
  public var port: UInt16
  public var grpcPort: UInt16
  /// The address to which masters send clients.
  public var publicURL: String
  /// The name of the server: `host:port` unless another one is configured.
  public var id: String
  /// Empty when not configured.
  public var dataCenter: String
  /// Empty when not configured.
  public var rack: String

  public init(
    host: String, port: UInt16, grpcPort: UInt16, publicURL: String? = nil, id: String? = nil,
    dataCenter: String = "", rack: String = ""
  ) {
    self.host = host
    self.port = port
    self.grpcPort = grpcPort
    self.dataCenter = dataCenter
    self.rack = rack
    let address = host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
    self.publicURL = publicURL ?? address
    self.id = id ?? address
  }

  /// `host:port`, under which masters list the server.
  public var address: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}
