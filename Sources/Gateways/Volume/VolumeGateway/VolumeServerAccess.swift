import Core
import Crypto
import HTTP
import Identity
import JSON
import Needles
public import Runtime

/// A key for the tokens (JWT) of a volume server.
public struct JWTSigningKey: Hashable, Sendable {
  public var secret: [UInt8]
  /// The lifetime of tokens that this server issues.
  public var lifetime: Duration

  public init(secret: [UInt8], lifetime: Duration) {
    self.secret = secret
    self.lifetime = lifetime
  }
}

/// The access rules of a volume server, which can be reloaded while it runs.
public struct VolumeServerAccess: Hashable, Sendable {
  /// The clients that may write by HTTP and administer by gRPC.
  public var whiteList = IPAllowlist()
  /// The key for tokens of writes; nil when they need none.
  public var writeKey: JWTSigningKey?
  /// The key for tokens of reads; nil when they need none.
  public var readKey: JWTSigningKey?
  /// True to show the status page although there is a key for writes.
  public var showsInterface = false

  /// Rules that allow everything.
  public init() {}
}

/// A list of addresses and networks that may access the server, such as `10.0.0.0/8,192.0.2.7`. An empty list
/// allows everyone.
public struct IPAllowlist: Hashable, Sendable {
  private var networks: [NetworkPrefix] = []
  /// True once an entry was added, even an invalid one: a list of nothing but mistakes allows no one.
  private var isRestricting = false

  public init() {}

  /// Adds entries that are separated by commas.
  ///
  /// - Returns: the invalid entries, which match no address.
  public mutating func add(_ text: some StringProtocol) -> [String] {
    var invalid: [String] = []
    for entry in text.split(separator: ",") {
      let entry = entry.drop { $0 == " " }
      let name = entry.prefix { $0 != " " }
      guard !name.isEmpty else { continue }
      isRestricting = true
      if let network = NetworkPrefix(around: name) {
        networks.append(network)
      } else {
        invalid.append(String(name))
      }
    }
    return invalid
  }

  /// Returns whether a client may access the server. One without an address needs an empty list.
  public func admits(_ address: IPAddress?) -> Bool {
    guard isRestricting else { return true }
    guard let address else { return false }
    return networks.contains { $0.contains(address) }
  }
}

/// The JWT of a request. Its claim `fid` names the one file that it authorizes access to.
enum AccessToken {
  /// The file ID in the request's token; nil without a valid token.
  ///
  /// - Parameter seconds: the current time, in seconds since 1970.
  static func fileID(
    of request: HTTPRequestHead, _ query: RequestQuery, _ key: JWTSigningKey, now seconds: Int64
  ) -> String? {
    guard let text = text(of: request.fields, query) else { return nil }
    do {
      let token = try JSONWebToken(parsing: text)
      let secret = key.secret.withUnsafeBytes { SecretBytes(copying: RawSpan(_unsafeBytes: $0)) }
      guard token.isSigned(with: secret), token.isCurrent(at: seconds) else { return nil }
      return token.claims["fid"]?.string
    } catch {
      // The client is not told why a malformed token is refused.
      return nil
    }
  }

  /// - Parameters:
  ///   - volume: the volume ID as written in the path.
  ///   - needle: key and cookie as written in the path, without the extension.
  ///   - seconds: the current time, in seconds since 1970.
  static func allows(
    _ request: HTTPRequestHead, _ query: RequestQuery, _ key: JWTSigningKey, volume: String, needle: String,
    now seconds: Int64
  ) -> Bool {
    fileID(of: request, query, key, now: seconds) == "\(volume),\(withoutSuffix(needle))"
  }

  /// File IDs assigned together (`_1`, `_2`) share the token of the first.
  static func withoutSuffix(_ text: String) -> String {
    guard let suffix = text.lastIndex(of: "_"), suffix > text.startIndex else { return text }
    return String(text[..<suffix])
  }

  /// The token from the query parameter `jwt`, else from `Authorization`, else from the cookie `AT`. Only the
  /// first one found is checked.
  static func text(of fields: HTTPFields, _ query: RequestQuery) -> String? {
    let parameter = query["jwt"]
    if !parameter.isEmpty { return parameter }
    if let bearer = fields.withValue(of: "authorization", bearer) ?? nil { return bearer }
    return cookie(fields)
  }

  /// The token that follows `Bearer`. As in SeaweedFS, any byte may separate the two.
  private static func bearer(_ field: UnsafeRawBufferPointer) -> String? {
    guard field.count > 7, HTTPByte.equalIgnoringCase(UnsafeRawBufferPointer(rebasing: field[..<6]), "bearer")
    else {
      return nil
    }
    return String(decoding: field[7...], as: UTF8.self)
  }

  private static func cookie(_ fields: HTTPFields) -> String? {
    guard fields.contains("cookie") else { return nil }
    do {
      return try HTTPCookies(fields)["AT"]
    } catch {
      // Too many cookies: the request is refused for lack of a token.
      return nil
    }
  }
}

extension Needle {
  /// As in SeaweedFS, an empty needle accepts any cookie, but not where requests need tokens: the suffix `_N` extends a token to
  /// every higher needle ID, so only the cookie keeps it from the files of others.
  func accepts(_ given: NeedleCookie, needsToken: @autoclosure () -> Bool) -> Bool {
    cookie == given || (size == 0 && !needsToken())
  }
}
