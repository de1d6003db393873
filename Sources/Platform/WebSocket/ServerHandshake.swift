public import Core
import Crypto
public import HTTP
public import HTTPServer
import TLS

extension Exchange {
  /// Upgrades the connection to a WebSocket. After the request handler has returned, `handler` gets the
  /// connection.
  ///
  /// - Parameters:
  ///   - ended: called with the close status when the connection ends.
  /// - Throws: 400, 403, 405 or 426 when the handshake is refused.
  public mutating func upgradeToWebSocket(
    _ handshake: ServerHandshake = ServerHandshake(),
    configuration: WebSocketConfiguration = WebSocketConfiguration(),
    ended: @escaping @Sendable (WebSocketCloseStatus) -> Void = { _ in },
    handler: @escaping WebSocketConnection.Handler
  ) async throws(HTTPError) {
    let acceptance: ServerHandshake.Acceptance
    do throws(WebSocketError) {
      let method = request.method.name
      let fields = request.fields
      acceptance = try handshake.decide(method: method) { fields.values(of: $0) }
    } catch {
      guard case .handshake(let failure) = error else { throw .internalFailure(error) }
      throw HTTPError(rejecting: failure)
    }
    var fields = HTTPFields()
    for (name, value) in acceptance.fields { fields.append(name, value) }
    let negotiated = acceptance.negotiated
    try await upgrade(fields) { transport in
      ended(
        await WebSocketConnection.run(transport, negotiated, configuration: configuration, handler: handler))
    }
  }
}

extension HTTPError {
  /// The response to a request that is refused the upgrade.
  init(rejecting failure: WebSocketHandshakeError) {
    let explanation =
      switch failure {
      case .method: "the WebSocket handshake needs the method GET"
      case .notAnUpgrade: "this resource supports only the WebSocket protocol"
      case .version: "the supported WebSocket version is 13"
      case .key: "Sec-WebSocket-Key must be 16 bytes in base64"
      case .origin: "this origin is not allowed"
      case .malformed(let field): "\(field) is malformed"
      case .subprotocol: "none of the subprotocols is supported"
      // Errors of clients.
      case .malformedResponse, .refused, .accept, .unexpectedExtension, .unexpectedSubprotocol:
        "the handshake failed"
      }
    var fields = HTTPFields()
    for (name, value) in failure.fields { fields.append(name, value) }
    self.init(HTTPStatus(failure.status), code: "websocket_handshake", explanation, fields: fields)
  }
}

/// The server side of the opening handshake (RFC 6455 section 4.2).
public struct ServerHandshake: Sendable {
  /// Supported subprotocols in order of preference.
  public var subprotocols: [String] = []
  public var requiresSubprotocol = false
  /// Decides on the value of Origin, which is nil for most clients other than browsers.
  public var allowsOrigin: @Sendable (String?) -> Bool = { _ in true }

  public init() {}

  public struct Acceptance: Sendable {
    public let negotiated: NegotiatedOptions
    /// The fields of the 101 response.
    public let fields: [(name: StaticString, value: String)]

    /// Appends the 101 response.
    public func write(to buffer: inout ByteBuffer) {
      buffer.append("HTTP/1.1 101 Switching Protocols\r\n" as StaticString)
      for (name, value) in fields {
        buffer.append(name)
        buffer.append(": " as StaticString)
        buffer.append(value)
        buffer.append("\r\n" as StaticString)
      }
      buffer.append("\r\n" as StaticString)
    }
  }

  /// Evaluates a request.
  ///
  /// - Parameter values: returns the values of all fields with a name, ignoring case.
  public func decide(
    method: String, values: (StaticString) -> [String]
  ) throws(WebSocketError) -> Acceptance {
    guard method == "GET" else { throw .handshake(.method) }
    guard Self.contains("websocket", values("Upgrade")), Self.contains("upgrade", values("Connection")) else {
      throw .handshake(.notAnUpgrade)
    }
    guard values("Sec-WebSocket-Version") == ["13"] else { throw .handshake(.version) }
    let keys = values("Sec-WebSocket-Key")
    guard keys.count == 1, WebSocketKey.isValid(keys[0]) else { throw .handshake(.key) }
    let origins = values("Origin")
    guard origins.count <= 1 else { throw .handshake(.malformed("Origin")) }
    guard allowsOrigin(origins.first) else { throw .handshake(.origin) }

    var negotiated = NegotiatedOptions(role: .server)
    var fields: [(name: StaticString, value: String)] = [
      ("Upgrade", "websocket"), ("Connection", "Upgrade"),
      ("Sec-WebSocket-Accept", WebSocketKey.accept(keys[0])),
    ]
    negotiated.subprotocol = try chooseSubprotocol(values("Sec-WebSocket-Protocol"))
    if let chosen = negotiated.subprotocol { fields.append(("Sec-WebSocket-Protocol", chosen)) }
    return Acceptance(negotiated: negotiated, fields: fields)
  }

  private func chooseSubprotocol(_ values: [String]) throws(WebSocketError) -> String? {
    guard let offered = Self.tokens(values), Set(offered).count == offered.count else {
      throw .handshake(.malformed("Sec-WebSocket-Protocol"))
    }
    let chosen = subprotocols.first { offered.contains($0) }
    if chosen == nil && requiresSubprotocol { throw .handshake(.subprotocol) }
    return chosen
  }

  /// Searches comma-separated lists for a token in lowercase, ignoring case.
  static func contains(_ token: String, _ values: [String]) -> Bool {
    Self.tokens(values)?.contains { $0.lowercased() == token } ?? false
  }

  /// The tokens of the comma-separated lists in `values`; nil when a list is malformed.
  private static func tokens(_ values: [String]) -> [String]? {
    var tokens: [String] = []
    for value in values {
      var scanner = FieldScanner(value)
      repeat {
        scanner.skipBlanks()
        // Empty list elements are allowed (RFC 9110 section 5.6.1).
        if let token = scanner.token() { tokens.append(token) }
        scanner.skipBlanks()
      } while scanner.take(",")
      guard scanner.isAtEnd else { return nil }
    }
    return tokens
  }
}

/// The result of an opening handshake.
public struct NegotiatedOptions: Hashable, Sendable {
  public var role: WebSocketRole
  public var subprotocol: String?

  public init(role: WebSocketRole, subprotocol: String? = nil) {
    self.role = role
    self.subprotocol = subprotocol
  }
}

/// Sec-WebSocket-Key and Sec-WebSocket-Accept (RFC 6455 section 1.3).
///
/// They prove that the server supports WebSocket and have no secrecy.
enum WebSocketKey {
  static let keyBytes = 16
  private static let suffix: StaticString = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"

  static func key(_ bytes: ByteBuffer) -> String {
    precondition(bytes.count == keyBytes, "a key has 16 bytes")
    return Base64.standard.encode(bytes.readable)
  }

  /// Accepts 16 bytes in base64.
  static func isValid(_ key: String) -> Bool {
    guard key.utf8.count == 24 else { return false }
    do throws(TextError) {
      return try Base64.standard.decode(key).count == keyBytes
    } catch {
      return false
    }
  }

  /// The value of Sec-WebSocket-Accept.
  static func accept(_ key: String) -> String {
    var text = ByteBuffer(capacity: 64)
    text.append(key)
    text.append(suffix)
    return SHA1.hash(text).withBytes { Base64.standard.encode($0) }
  }
}
