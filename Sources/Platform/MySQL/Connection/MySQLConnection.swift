public import Core
public import Runtime
public import TLS

/// The address of a MySQL or MariaDB server, and the account to use.
public struct MySQLSettings: Sendable {
  public var host: String
  public var port: UInt16
  public var user: String
  public var password: Secret
  /// Nil: a connection without TLS.
  public var tls: TLSClientContext?
  /// Time for connecting and authenticating.
  public var connectTimeout = Duration.seconds(10)
  /// Time for the whole response to a statement, or for each row of a result that is streamed.
  public var responseTimeout = Duration.seconds(300)
  /// The largest packet that is accepted. A server sends a row, or an event of the binlog, as one packet.
  public var packetBytesMaximum = MySQLLimits.packetBytesMaximum

  public init(
    host: String = "127.0.0.1", port: UInt16 = 3306, user: String, password: String = "",
    tls: TLSClientContext? = nil
  ) {
    self.host = host
    self.port = port
    self.user = user
    self.password = Secret(password)
    self.tls = tls
  }

  /// True if a PEM file has only the authority that a MySQL server creates at its first start. That authority signs no other server's
  /// certificate, and the certificate has no host name to check.
  public static func isAuthorityOfOneServer(_ pem: String) -> Bool {
    let parts = pem.split(separator: "-----", omittingEmptySubsequences: false)
    guard parts.count == 5,
      let certificate = try? Base64.standard.decode(String(parts[2]).filter { !$0.isWhitespace })
    else { return false }
    return certificate.withReadableBytes { String(decoding: $0, as: UTF8.self) }.contains(
      "_Auto_Generated_CA_Certificate")
  }
}

/// A connection to a MySQL or MariaDB server, owned by one task on the connection's event loop.
public struct MySQLConnection: ~Copyable {
  /// The received bytes that are read at once while a result or the binlog is streamed.
  private static var streamedBytes: Int { 256 << 10 }

  private var transport: Transport
  private var framing: PacketFraming
  private let responseTimeout: Duration
  /// For example 8.4.2, or 10.11.19-MariaDB.
  public let serverVersion: String
  public let connectionID: UInt32
  /// True if a backslash in a string literal stands for itself (sql_mode NO_BACKSLASH_ESCAPES).
  public private(set) var hasPlainBackslashes = false

  public var isMariaDB: Bool { serverVersion.contains("MariaDB") }

  // MARK: Connecting

  /// Connects and authenticates. Call it on `loop`.
  public init(_ settings: MySQLSettings, on loop: EventLoop) async throws(MySQLError) {
    let deadline = loop.deadline(in: settings.connectTimeout)
    let host = settings.host
    let port = settings.port
    var transport = try await Self.network { () throws(NetworkError) in
      Transport(try await loop.connect(toHost: host, port: port, until: deadline))
    }
    transport.inputBytesMaximum = settings.packetBytesMaximum + Self.streamedBytes
    var framing = PacketFraming(bytesMaximum: 1 << 20)
    let first = try await Self.receive(&transport, &framing, until: deadline)
    if let error = ServerResponse.error(first) { throw error }
    let greeting = try Greeting(parsing: first)
    guard greeting.capabilities.isSuperset(of: [.protocol41, .secureConnection, .authenticationPlugins])
    else {
      throw .unsupported("server version \(greeting.version)")
    }
    var login = Login(settings, greeting, isLocal: transport.peerAddress?.ip?.isLoopback == true)
    if let context = settings.tls {
      guard greeting.capabilities.contains(.tls) else {
        throw .authentication("the server has no TLS, which the configuration demands")
      }
      framing.append(login.request, to: &transport.output)
      try await Self.flush(&transport, until: deadline)
      transport = try await Self.secured(transport, context, host: settings.host, until: deadline)
      transport.inputBytesMaximum = settings.packetBytesMaximum + Self.streamedBytes
    }
    framing.append(try login.response(), to: &transport.output)
    try await Self.flush(&transport, until: deadline)
    login: while true {
      switch try login.next(try await Self.receive(&transport, &framing, until: deadline)) {
      case .authenticated: break login
      case .wait: continue
      case .send(let response):
        framing.append(response, to: &transport.output)
        try await Self.flush(&transport, until: deadline)
      }
    }
    framing.bytesMaximum = settings.packetBytesMaximum
    self.transport = transport
    self.framing = framing
    responseTimeout = settings.responseTimeout
    serverVersion = greeting.version
    connectionID = greeting.connectionID
  }

  private static func secured(
    _ transport: consuming Transport, _ context: TLSClientContext, host: String,
    until deadline: MonotonicInstant
  ) async throws(MySQLError) -> Transport {
    do throws(NetworkError) {
      return try await transport.secured(by: context, host: host, until: deadline)
    } catch {
      throw .network(error)
    }
  }

  private static func network<Output: ~Copyable>(
    _ body: () async throws(NetworkError) -> Output
  ) async throws(MySQLError) -> Output {
    do throws(NetworkError) { return try await body() } catch { throw .network(error) }
  }

  // MARK: Packets

  private var responseDeadline: MonotonicInstant { transport.loop.deadline(in: responseTimeout) }

  private static func receive(
    _ transport: inout Transport, _ framing: inout PacketFraming, until deadline: MonotonicInstant
  ) async throws(MySQLError) -> ByteBuffer {
    while true {
      if let packet = try framing.next(from: &transport.input) { return packet }
      do throws(NetworkError) {
        // The socket notices these only while it waits, which it never does for a server that keeps sending.
        if Task.isCancelled { throw .cancelled }
        if transport.loop.now >= deadline { throw .timedOut }
        if try await transport.receive(until: deadline) == 0 { throw .closed }
        // A full buffer may hold tens of thousands of rows, so other work on the loop gets its turn before each.
        if transport.input.count >= streamedBytes / 4 { await transport.loop.yield() }
      } catch {
        throw .network(error)
      }
    }
  }

  private static func flush(
    _ transport: inout Transport, until deadline: MonotonicInstant
  ) async throws(MySQLError) {
    do throws(NetworkError) { try await transport.flush(until: deadline) } catch { throw .network(error) }
  }

  /// The next packet, an error of the server included. Drop it before the next call, so that its memory is used again.
  ///
  /// - Parameter deadline: nil for the response timeout.
  public mutating func receivePacket(until deadline: MonotonicInstant? = nil) async throws(MySQLError)
    -> ByteBuffer
  {
    if let packet = try receivedPacket() { return packet }
    let deadline = deadline ?? responseDeadline
    return try await Self.receive(&transport, &framing, until: deadline)
  }

  /// The next packet if it was received already.
  public mutating func receivedPacket() throws(MySQLError) -> ByteBuffer? {
    try framing.next(from: &transport.input)
  }

  /// Provides space for long reads.
  public mutating func prepareStreaming() {
    if transport.input.capacity < Self.streamedBytes { transport.input.reserve(Self.streamedBytes) }
  }

  /// Makes `receivePacket` return the beginning of a packet that is too large, instead of failing.
  mutating func truncateLargePackets() { framing.truncates = true }

  /// Sends a command with its parameters.
  public mutating func send(_ command: MySQLCommand, _ parameters: ByteBuffer) async throws(MySQLError) {
    framing.reset()
    var payload = ByteBuffer(capacity: parameters.count + 1)
    payload.append(command.rawValue)
    payload.append(parameters)
    framing.append(payload, to: &transport.output)
    let deadline = responseDeadline
    try await Self.flush(&transport, until: deadline)
  }

  /// Sends a packet that is no command.
  mutating func sendUnasked(_ payload: ByteBuffer) async throws(MySQLError) {
    var framing = PacketFraming(bytesMaximum: 0)
    framing.append(payload, to: &transport.output)
    let deadline = responseDeadline
    try await Self.flush(&transport, until: deadline)
  }

  // MARK: Statements

  /// Runs a statement without a result.
  ///
  /// - Returns: the number of changed rows, and the id that the server gave to a new row.
  @discardableResult
  public mutating func execute(_ sql: String) async throws(MySQLError) -> (rows: Int, insertID: UInt64) {
    try await send(.query, ByteBuffer(sql))
    let packet = try await receivePacket()
    guard let done = try ServerResponse.ok(packet) else {
      throw .malformed("rows in response to: \(sql.prefix(80))")
    }
    hasPlainBackslashes = done.status & 0x200 != 0
    return (done.rows, done.insertID)
  }

  /// Runs a query and returns its rows, as text.
  ///
  /// - Parameters:
  ///   - columns: the least number of values that each row has.
  ///   - isIncluded: selects the rows to return.
  public mutating func query(
    _ sql: String, columns: Int = 1, where isIncluded: ([String?]) -> Bool = { _ in true }
  ) async throws(MySQLError) -> [[String?]] {
    try await collect(sql) { row throws(MySQLError) in
      let texts = try row.texts()
      guard texts.count >= columns else {
        throw .malformed("\(texts.count) columns in response to: \(sql.prefix(80))")
      }
      return isIncluded(texts) ? texts : nil
    }
  }

  /// Runs a query and returns all rows, as text by the names of their columns. NULLs are left out.
  public mutating func namedRows(_ sql: String) async throws(MySQLError) -> [[String: String]] {
    try await collect(sql) { row throws(MySQLError) in
      var named: [String: String] = [:]
      for (name, text) in zip(row.names, try row.texts()) { named[name] = text }
      return named
    }
  }

  /// Runs a query and returns its converted rows, except those for which `convert` returns nil. The whole result is limited in size and
  /// in time.
  public mutating func collect<Row>(
    _ sql: String, _ convert: (MySQLRow) throws(MySQLError) -> Row?
  ) async throws(MySQLError) -> [Row] {
    var rows: [Row] = []
    var bytes = 0
    let deadline = responseDeadline
    try await query(sql, until: deadline) { (row: MySQLRow) throws(MySQLError) in
      guard let converted = try convert(row) else { return true }
      // Even an empty value takes memory.
      bytes += row.bytes.count + (row.names.count + 2) * 32
      if bytes > MySQLLimits.resultBytesMaximum {
        throw .unsupported("a result of more than \(MySQLLimits.resultBytesMaximum) bytes")
      }
      rows.append(converted)
      return true
    }
    return rows
  }

  /// Runs a query, and passes the rows to `body` as they arrive, until it returns false.
  ///
  /// - Parameter deadline: for the whole result; nil if it may take any time as long as rows arrive.
  /// - Returns: false if `body` did. The connection must then be closed, because the server goes on sending rows.
  @discardableResult
  public mutating func query(
    _ sql: String, until deadline: MonotonicInstant? = nil,
    _ body: (MySQLRow) async throws(MySQLError) -> Bool
  ) async throws(MySQLError) -> Bool {
    try await send(.query, ByteBuffer(sql))
    let first = try await receivePacket(until: deadline)
    if try ServerResponse.ok(first) != nil { throw .malformed("no rows in response to: \(sql.prefix(80))") }
    let columns = try first.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      return try reader.readLength()
    }
    guard (1...MySQLLimits.columnsMaximum).contains(columns) else {
      throw .malformed("a result with \(columns) columns")
    }
    var names: [String] = []
    for _ in 0..<columns {
      names.append(try MySQLRow.columnName(in: try await receivePacket(until: deadline)))
    }
    // The end of the list.
    if let error = ServerResponse.error(try await receivePacket(until: deadline)) { throw error }
    while true {
      prepareStreaming()
      let packet = try await receivePacket(until: deadline)
      if let error = ServerResponse.error(packet) { throw error }
      if ServerResponse.isEnd(packet) { return true }
      if try await !body(MySQLRow(packet, names: names)) { return false }
    }
  }

  /// Ends the session. It closes when the value is released.
  public mutating func quit() async {
    // The server notices the end of the connection as well.
    do throws(MySQLError) { try await send(.quit, ByteBuffer()) } catch { transport.abort() }
  }
}

/// Commands of the protocol.
public enum MySQLCommand: UInt8, Sendable {
  case quit = 1
  case query = 3
  case ping = 14
  case binlogDump = 18
  case registerReplica = 21
  case binlogDumpGTID = 30
}

/// A row of a result, in the text protocol.
public struct MySQLRow: Sendable {
  public let bytes: ByteBuffer
  /// The names of the columns.
  public let names: [String]

  init(_ bytes: ByteBuffer, names: [String]) {
    self.bytes = bytes
    self.names = names
  }

  /// The name in the description of a column, after the names of its catalogue, database and tables.
  static func columnName(in packet: ByteBuffer) throws(MySQLError) -> String {
    if let error = ServerResponse.error(packet) { throw error }
    return try packet.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      for _ in 0..<4 { _ = try reader.readNullableBytes() }
      return try reader.readNullableBytes().map { bytes throws(MySQLError) in try String(mysqlName: bytes) }
        ?? ""
    }
  }

  public func texts() throws(MySQLError) -> [String?] {
    try bytes.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      var texts: [String?] = []
      for _ in names { texts.append(try reader.readNullableBytes().map { String(mysql: $0) }) }
      return texts
    }
  }
}

/// The kinds of packets with which a server responds to a command.
public enum ServerResponse {
  /// Nil unless the packet reports an error.
  public static func error(_ packet: ByteBuffer) -> MySQLError? {
    guard packet.count >= 3, packet[0] == 0xff else { return nil }
    let code = Int(packet[1]) | Int(packet[2]) << 8
    var text = packet.slice(from: 3, count: packet.count - 3)
    var state = "HY000"
    if text.count >= 6, text[0] == UInt8(ascii: "#") {
      state = text.slice(from: 1, count: 5).withReadableBytes { String(mysql: $0) }
      text.consume(6)
    }
    let message = text.split(min(text.count, MySQLLimits.nameBytesMaximum))
    return .server(code: code, state: state, message: message.withReadableBytes { String(mysql: $0) })
  }

  /// True for the packet that ends a list of rows or of columns.
  public static func isEnd(_ packet: ByteBuffer) -> Bool {
    packet.count < 9 && packet.count > 0 && packet[0] == 0xfe
  }

  /// The outcome of a statement; nil if the packet begins a result with rows. Throws the server's error.
  static func ok(_ packet: ByteBuffer) throws(MySQLError) -> (rows: Int, insertID: UInt64, status: UInt16)? {
    if let error = error(packet) { throw error }
    guard packet.count >= 7, packet[0] == 0 else { return nil }
    return try packet.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      try reader.skip(1)
      let rows = try reader.readLength()
      let insertID = UInt64(try reader.readLength())
      return (rows, insertID, try reader.read())
    }
  }
}
