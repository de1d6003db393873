package import Core
import HTTP

/// The address of a service and the account to use: `scheme://user:password@host:port/path`.
package struct ServiceURL: Hashable, Sendable {
  package let scheme: String
  package let user: String
  package let password: String
  package let host: String
  package let port: UInt16
  /// Without its first slash and without a query.
  package let path: String

  /// - Parameter defaultPort: for an address without a port.
  package init(parsing text: String, defaultPort: UInt16) throws(ValueFormatError) {
    let parts = text.split(separator: "/", maxSplits: 3, omittingEmptySubsequences: false)
    guard parts.count >= 3, parts[0].hasSuffix(":"), parts[0].count > 1, parts[1].isEmpty else {
      throw .malformed("is not a URL like \(#"scheme://user:password@host:port/path"#)")
    }
    scheme = parts[0].dropLast().lowercased()
    var authority = parts[2]
    var login = Substring()
    if let at = authority.lastIndex(of: "@") {
      login = authority[..<at]
      authority = authority[authority.index(after: at)...]
    }
    let colon = login.firstIndex(of: ":") ?? login.endIndex
    user = try Self.decoded(login[..<colon])
    password = try Self.decoded(login[colon...].dropFirst())
    let hasPort = authority.last != "]" && authority.contains(":")
    let address = try HostPort(parsing: hasPort ? String(authority) : "\(authority):\(defaultPort)")
    host = address.host
    port = address.port
    path = parts.count > 3 ? String(parts[3].prefix { $0 != "?" }) : ""
  }

  private static func decoded(_ text: Substring) throws(ValueFormatError) -> String {
    var text = String(text)
    guard let decoded = text.withUTF8({ PercentEncoding.decode(UnsafeRawBufferPointer($0)) }) else {
      throw .malformed("has an invalid escape in its user name or password")
    }
    return decoded
  }
}
