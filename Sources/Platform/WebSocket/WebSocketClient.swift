public import Core
import HTTP
public import Runtime
public import TLS

public enum WebSocketClient {
  /// Connects to a server and runs `handler` on the connection. Must be called on `loop`.
  ///
  /// - Parameter tls: the TLS configuration for `wss`; the certificate must be valid for `host`.
  public static func connect(
    toHost host: String, port: UInt16, _ request: ClientHandshake.Request, on loop: EventLoop,
    tls: TLSClientContext? = nil, configuration: WebSocketConfiguration = WebSocketConfiguration(),
    handler: @escaping WebSocketConnection.Handler
  ) async throws(WebSocketError) -> WebSocketCloseStatus {
    let deadline = loop.deadline(in: configuration.timeouts.connect)
    let transport: Transport
    do throws(NetworkError) {
      transport = try await open(host, port, on: loop, tls, until: deadline)
    } catch {
      throw .network(error)
    }
    return try await upgrade(
      transport, request, until: deadline, configuration: configuration, handler: handler)
  }

  private static func open(
    _ host: String, _ port: UInt16, on loop: EventLoop, _ tls: TLSClientContext?,
    until deadline: MonotonicInstant
  ) async throws(NetworkError) -> Transport {
    let connection = try await loop.connect(toHost: host, port: port, until: deadline)
    guard let tls else { return Transport(connection) }
    return try await Transport.connect(
      connection, tls, host: host, applicationProtocols: ["http/1.1"], until: deadline)
  }

  /// Performs the opening handshake on a new connection and runs `handler` on it.
  ///
  /// - Parameter deadline: the deadline of the handshake.
  public static func upgrade(
    _ transport: consuming Transport, _ request: ClientHandshake.Request, until deadline: MonotonicInstant,
    configuration: WebSocketConfiguration = WebSocketConfiguration(),
    handler: @escaping WebSocketConnection.Handler
  ) async throws(WebSocketError) -> WebSocketCloseStatus {
    var transport = transport
    let handshake = ClientHandshake(request, random: configuration.random)
    handshake.write(to: &transport.output)
    do throws(NetworkError) {
      try await transport.flush(until: deadline)
    } catch {
      throw .network(error)
    }
    let negotiated = try await receive(handshake, on: &transport, until: deadline)
    return await WebSocketConnection.run(
      transport, negotiated, configuration: configuration, handler: handler)
  }

  private static func receive(
    _ handshake: ClientHandshake, on transport: inout Transport, until deadline: MonotonicInstant
  ) async throws(WebSocketError) -> NegotiatedOptions {
    var searched = 0
    while true {
      if let response = try UpgradeResponse.take(from: &transport.input, searched: &searched) {
        return try handshake.conclude(status: response.status, values: response.values)
      }
      do throws(NetworkError) {
        if try await transport.receive(until: deadline) == 0 { throw .closed }
      } catch {
        throw .network(error)
      }
    }
  }
}

/// The client side of the opening handshake (RFC 6455 section 4.1).
public struct ClientHandshake: Sendable {
  public struct Request: Sendable {
    /// Host and port; a default port is omitted: `example.org:8080`.
    public var authority: String
    public var target: String
    /// Supported subprotocols in order of preference.
    public var subprotocols: [String] = []
    /// Additional fields, such as Origin and Authorization.
    public var fields: [(name: String, value: String)] = []

    public init(authority: String, target: String = "/") {
      self.authority = authority
      self.target = target
    }
  }

  private let request: Request
  let key: String

  public init(_ request: Request, random: any RandomSource = SystemRandom()) {
    precondition(
      Self.isVisible(request.authority) && Self.isVisible(request.target) && request.target.hasPrefix("/"),
      "authority and target must be visible ASCII, and the target must begin with a slash")
    for (name, value) in request.fields {
      precondition(
        !name.isEmpty && name.utf8.allSatisfy(HTTPByte.isToken)
          && value.utf8.allSatisfy { $0 == 0x09 || ($0 >= 0x20 && $0 != 0x7f) },
        "malformed header field")
    }
    precondition(
      request.subprotocols.allSatisfy { !$0.isEmpty && $0.utf8.allSatisfy(HTTPByte.isToken) },
      "a subprotocol must be a token")
    self.request = request
    var bytes = ByteBuffer()
    bytes.withWritableBytes(minimum: WebSocketKey.keyBytes) { target in
      random.fill(UnsafeMutableRawBufferPointer(rebasing: target[..<WebSocketKey.keyBytes]))
      return WebSocketKey.keyBytes
    }
    key = WebSocketKey.key(bytes)
  }

  private static func isVisible(_ text: String) -> Bool {
    !text.isEmpty && text.utf8.allSatisfy { $0 > 0x20 && $0 < 0x7f }
  }

  public func write(to buffer: inout ByteBuffer) {
    var fields = [
      (name: "Host", value: request.authority), ("Upgrade", "websocket"), ("Connection", "Upgrade"),
      ("Sec-WebSocket-Key", key), ("Sec-WebSocket-Version", "13"),
    ]
    if !request.subprotocols.isEmpty {
      fields.append(("Sec-WebSocket-Protocol", request.subprotocols.joined(separator: ", ")))
    }
    buffer.append("GET " as StaticString)
    buffer.append(request.target)
    buffer.append(" HTTP/1.1\r\n" as StaticString)
    for (name, value) in fields + request.fields {
      buffer.append(name)
      buffer.append(": " as StaticString)
      buffer.append(value)
      buffer.append("\r\n" as StaticString)
    }
    buffer.append("\r\n" as StaticString)
  }

  /// Evaluates the response.
  ///
  /// - Parameter values: returns the values of all fields with a name, ignoring case.
  public func conclude(
    status: Int, values: (StaticString) -> [String]
  ) throws(WebSocketError) -> NegotiatedOptions {
    guard status == 101 else { throw .handshake(.refused(status: status)) }
    guard ServerHandshake.contains("websocket", values("Upgrade")),
      ServerHandshake.contains("upgrade", values("Connection"))
    else { throw .handshake(.malformedResponse("not an upgrade to websocket")) }
    guard values("Sec-WebSocket-Accept") == [WebSocketKey.accept(key)] else { throw .handshake(.accept) }
    var negotiated = NegotiatedOptions(role: .client)
    let protocols = values("Sec-WebSocket-Protocol")
    if let chosen = protocols.first {
      guard protocols.count == 1, request.subprotocols.contains(chosen) else {
        throw .handshake(.unexpectedSubprotocol)
      }
      negotiated.subprotocol = chosen
    }
    guard values("Sec-WebSocket-Extensions").allSatisfy(\.isEmpty) else {
      throw .handshake(.unexpectedExtension)
    }
    return negotiated
  }
}

/// The head of a response to an upgrade request, parsed strictly.
public struct UpgradeResponse: Sendable {
  public static let headBytesMaximum = 16 << 10
  public static let fieldsMaximum = 100

  public let status: Int
  private var fields: [(name: String, value: String)] = []

  /// The values of all fields named `name`, ignoring case.
  public func values(of name: StaticString) -> [String] {
    let name = name.withUTF8Buffer { String(decoding: $0, as: UTF8.self).lowercased() }
    return fields.filter { $0.name == name }.map(\.value)
  }

  /// Consumes a response head from `input`; nil when more bytes are needed.
  ///
  /// - Parameter searched: the number of bytes searched by earlier calls; initially zero.
  public static func take(
    from input: inout ByteBuffer, searched: inout Int
  ) throws(WebSocketError) -> UpgradeResponse? {
    let from = searched
    let end = input.withReadableBytes { bytes -> Int? in
      var index = max(3, from)
      while index < bytes.count {
        if bytes[index] == 0x0a && bytes[index - 1] == 0x0d && bytes[index - 2] == 0x0a
          && bytes[index - 3] == 0x0d
        {
          return index + 1
        }
        index += 1
      }
      return nil
    }
    if (end ?? input.count) > headBytesMaximum {
      throw .handshake(.malformedResponse("the head is over \(headBytesMaximum) bytes"))
    }
    guard let end else {
      searched = input.count
      return nil
    }
    let head = input.split(end)
    return try UpgradeResponse(head)
  }

  private init(_ head: ByteBuffer) throws(WebSocketError) {
    // The head ends with two line breaks, which belong to no line.
    let lines = try Self.lines([UInt8](head).dropLast(4))
    guard let first = lines.first else { throw .handshake(.malformedResponse("missing status line")) }
    status = try Self.status(first)
    guard lines.count - 1 <= Self.fieldsMaximum else {
      throw .handshake(.malformedResponse("more than \(Self.fieldsMaximum) fields"))
    }
    for line in lines.dropFirst() {
      guard let colon = line.firstIndex(of: UInt8(ascii: ":")), colon > line.startIndex,
        line[..<colon].allSatisfy(HTTPByte.isToken)
      else { throw .handshake(.malformedResponse("a field has no name")) }
      var value = line[line.index(after: colon)...]
      while let blank = value.first, blank == 0x20 || blank == 0x09 { value = value.dropFirst() }
      while let blank = value.last, blank == 0x20 || blank == 0x09 { value = value.dropLast() }
      fields.append(
        (
          String(decoding: line[..<colon], as: UTF8.self).lowercased(),
          String(decoding: value, as: UTF8.self)
        ))
    }
  }

  /// Splits lines at CRLF. Control characters, including bare line breaks, are errors.
  private static func lines(_ bytes: ArraySlice<UInt8>) throws(WebSocketError) -> [ArraySlice<UInt8>] {
    var lines: [ArraySlice<UInt8>] = []
    var start = bytes.startIndex
    var index = start
    while index < bytes.endIndex {
      let byte = bytes[index]
      if byte == 0x0d, index + 1 < bytes.endIndex, bytes[index + 1] == 0x0a {
        lines.append(bytes[start..<index])
        index += 2
        start = index
        continue
      }
      if (byte < 0x20 && byte != 0x09) || byte == 0x7f {
        throw .handshake(.malformedResponse("control character in the head"))
      }
      index += 1
    }
    lines.append(bytes[start...])
    return lines
  }

  /// Parses `HTTP/1.1 101 Switching Protocols`.
  private static func status(_ line: ArraySlice<UInt8>) throws(WebSocketError) -> Int {
    let prefix = Array("HTTP/1.1 ".utf8)
    let digits = line.dropFirst(prefix.count).prefix(3)
    let reason = line.dropFirst(prefix.count + 3)
    guard line.starts(with: prefix), digits.count == 3, digits.allSatisfy({ $0 >= 0x30 && $0 <= 0x39 }),
      reason.isEmpty || reason.first == 0x20
    else { throw .handshake(.malformedResponse("malformed HTTP/1.1 status line")) }
    return digits.reduce(0) { $0 * 10 + Int($1 - 0x30) }
  }
}
