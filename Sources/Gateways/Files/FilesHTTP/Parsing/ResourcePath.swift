package import Core
package import HTTP
import Namespace

/// The path of a file or directory. Names are bytes, since `String` equates different normalizations.
package struct ResourcePath: Hashable, Sendable {
  package static let depthMaximum = 256
  package static let bytesMaximum = 4095

  package private(set) var names: [ByteBuffer] = []

  /// Without names it is the root.
  init(names: [ByteBuffer] = []) { self.names = names }

  /// Parses the escaped path of a URL. Empty segments are dropped.
  package init(parsing escaped: some StringProtocol) throws(HTTPError) {
    let slash = UInt8(ascii: "/")
    guard escaped.utf8.first == slash else { throw Self.malformed("the path is not absolute") }
    for segment in Array(escaped.utf8).split(separator: slash) {
      guard let name = segment.withUnsafeBytes({ PercentEncoding.decode($0) }) else {
        throw Self.malformed("the path has an invalid escape")
      }
      self = try appending(checking: ByteBuffer(name))
    }
  }

  /// Parses an absolute URL or path, as in Destination and If; nil for a URL of another server than `authority`.
  package init?(reference: String, authority: String?) throws(HTTPError) {
    var scanner = FieldScanner(reference)
    var isLocal = true
    if scanner.next != UInt8(ascii: "/") {
      guard let scheme = scanner.token()?.lowercasedASCII, scanner.take(":"), scanner.take("/"),
        scanner.take("/"), let host = scanner.take(while: { !"/?#".utf8.contains($0) })?.lowercasedASCII
      else { throw Self.malformed("neither an absolute URL nor an absolute path") }
      // The scheme is not compared: a proxy may have ended TLS.
      let own = authority?.lowercasedASCII ?? host
      let port = scheme == "https" ? ":443" : ":80"
      isLocal =
        ["http", "https"].contains(scheme) && (host == own || host == own + port || host + port == own)
    }
    let path = scanner.take { !"?#".utf8.contains($0) } ?? "/"
    if scanner.take("#") { throw Self.malformed("the URL has a fragment") }
    guard isLocal else { return nil }
    try self.init(parsing: path)
  }

  private static func malformed(_ reason: String) -> HTTPError { .badRequest(code: "malformed_path", reason) }

  var isRoot: Bool { names.isEmpty }
  /// Empty for the root.
  var name: ByteBuffer { names.last ?? ByteBuffer() }

  var parent: ResourcePath {
    var parent = self
    _ = parent.names.popLast()
    return parent
  }

  func appending(_ name: ByteBuffer) -> ResourcePath {
    var child = self
    child.names.append(name)
    return child
  }

  /// Appends a name from a client.
  func appending(checking name: ByteBuffer) throws(HTTPError) -> ResourcePath {
    let bytes = names.reduce(name.count + 1) { $0 + $1.count + 1 }
    if name.count > NamespaceLimits.nameBytesMaximum || bytes > Self.bytesMaximum
      || names.count >= Self.depthMaximum
    {
      throw HTTPError(414, code: "path_too_long", "the path or one of its names is too long")
    }
    guard (try? FileName.check(name)) != nil, String(validating: name) != nil else {
      throw Self.malformed("a name is empty, . or .., contains / or NUL, or is not UTF-8")
    }
    return appending(name)
  }

  /// True for this path and those below it.
  func contains(_ other: ResourcePath) -> Bool { other.names.starts(with: names) }

  /// The escaped path.
  package func href(isDirectory: Bool = false) -> String {
    let path = names.map { "/" + PercentEncoding.encode($0.lossyText) }.joined()
    return isDirectory || isRoot ? path + "/" : path
  }
}

extension ByteBuffer {
  /// The bytes as text, with U+FFFD for what is not UTF-8.
  var lossyText: String { withReadableBytes { String(decoding: $0, as: UTF8.self) } }
}
