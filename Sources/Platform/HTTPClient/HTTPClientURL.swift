public import HTTP

/// An `http` or `https` URL (RFC 3986) without user information and fragment.
public struct HTTPClientURL: Hashable, Sendable {
  public let scheme: HTTPScheme
  /// A lowercase name or an address, without the brackets of IPv6.
  public let host: String
  public let port: UInt16
  /// The escaped path and query.
  public let target: String

  static let bytesMaximum = 8 << 10

  /// - Throws: `.malformedURL`.
  public init(_ text: String) throws(HTTPClientError) {
    guard text.utf8.count <= Self.bytesMaximum, let colon = text.range(ofFirst: "://"),
      let scheme = HTTPScheme(rawValue: text[..<colon.lowerBound].lowercased())
    else { throw .malformedURL(text) }
    let remainder = text[colon.upperBound...]
    let end = remainder.firstIndex { $0 == "/" || $0 == "?" || $0 == "#" } ?? remainder.endIndex
    guard let url = HTTPClientURL(scheme, authority: remainder[..<end], reference: remainder[end...]) else {
      throw .malformedURL(text)
    }
    self = url
  }

  private init?(_ scheme: HTTPScheme, authority: Substring, reference: Substring) {
    var authority = String(authority)
    let isValid = authority.withUTF8 {
      HTTPAuthority.isValid(UnsafeRawBufferPointer($0), needsPort: false)
    }
    guard isValid else { return nil }
    var host = authority[...]
    var port = scheme == .http ? UInt16(80) : 443
    if let colon = authority.lastIndex(of: ":"), !authority[colon...].contains("]") {
      host = authority[..<colon]
      let digits = authority[authority.index(after: colon)...]
      if !digits.isEmpty {
        guard let number = UInt16(digits), number > 0 else { return nil }
        port = number
      }
    }
    if host.hasPrefix("[") { host = host.dropFirst().dropLast() }
    let path = reference.prefix { $0 != "#" }
    self.init(scheme, host.lowercased(), port, path.hasPrefix("/") ? String(path) : "/" + path)
  }

  private init?(_ scheme: HTTPScheme, _ host: String, _ port: UInt16, _ target: String) {
    guard target.utf8.allSatisfy(HTTPByte.isTarget) else { return nil }
    self.scheme = scheme
    self.host = host
    self.port = port
    self.target = target
  }

  /// Host and port for Host and `:authority`; a default port is omitted.
  public var authority: String {
    let name = host.contains(":") ? "[\(host)]" : host
    return port == (scheme == .http ? 80 : 443) ? name : "\(name):\(port)"
  }
}

extension HTTPClientURL: CustomStringConvertible {
  public var description: String { "\(scheme.rawValue)://\(authority)\(target)" }
}

extension String {
  fileprivate func range(ofFirst other: StaticString) -> Range<Index>? {
    var index = utf8.startIndex
    while index < utf8.endIndex {
      let part = utf8[index...].prefix(other.utf8CodeUnitCount)
      let matches = other.withUTF8Buffer { part.elementsEqual($0) }
      if matches { return index..<part.endIndex }
      index = utf8.index(after: index)
    }
    return nil
  }
}
