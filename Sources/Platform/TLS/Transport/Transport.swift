public import Core
public import Runtime

/// A connection, plain or encrypted by TLS, owned by one task that reads and writes it in turn. Its interface
/// is that of `Connection`.
public struct Transport: ~Copyable {
  @usableFromInline var connection: Connection
  /// Nil for a plain connection.
  @usableFromInline let secure: TLSStream?

  @inlinable
  public init(_ connection: consuming Connection) {
    self.connection = connection
    secure = nil
  }

  init(_ connection: consuming Connection, secure: TLSStream) {
    self.connection = connection
    self.secure = secure
  }

  // MARK: Reading and writing

  @inlinable
  public var input: ByteBuffer {
    _read {
      if let secure { yield secure.input } else { yield connection.reader.input }
    }
    _modify {
      if let secure { yield &secure.input } else { yield &connection.reader.input }
    }
  }

  /// Limit of the unread bytes in `input`.
  public var inputBytesMaximum: Int {
    get { connection.reader.inputBytesMaximum }
    set { connection.reader.inputBytesMaximum = newValue }
  }

  /// The bytes to be sent. Only append to it.
  public var output: ByteBuffer {
    unsafeAddress { UnsafePointer(secure?.outputPointer ?? connection.writer.outputPointer) }
    unsafeMutableAddress { secure?.writableOutputPointer ?? connection.writer.writableOutputPointer }
  }

  public var outputCount: Int { (secure?.outputCount ?? 0) + connection.writer.outputCount }

  /// The size of the pending output from which on `flushIfFull` sends it.
  public var highWaterBytes: Int {
    get { connection.writer.highWaterBytes }
    set { connection.writer.highWaterBytes = newValue }
  }

  /// Appends received bytes to `input`, waiting for some.
  ///
  /// While it waits with nothing unread, the connection holds no buffer.
  ///
  /// - Parameters:
  ///   - deadline: when to give up with `.timedOut`.
  ///   - yieldsToDraining: give up with `.draining` once the server drains; for waits between requests.
  /// - Returns: the number of bytes added; 0 when the peer has finished writing.
  public mutating func receive(
    until deadline: MonotonicInstant? = nil, yieldsToDraining: Bool = false
  ) async throws(NetworkError) -> Int {
    guard let secure else {
      return try await connection.reader.receive(until: deadline, yieldsToDraining: yieldsToDraining)
    }
    try await secure.sendPending(&connection.writer, until: deadline)
    return try await secure.receive(
      &connection.reader, until: deadline, yieldsToDraining: yieldsToDraining)
  }

  /// Appends the next `count` bytes to `buffer` without passing them through `input`. For encrypted connections only.
  ///
  /// - Throws: `.closed` if the peer finishes before.
  public mutating func receive(
    exactly count: Int, into buffer: inout ByteBuffer, until deadline: MonotonicInstant,
    yieldsToDraining: Bool = false
  ) async throws(NetworkError) {
    guard let secure else { preconditionFailure("the connection is not encrypted") }
    try await secure.receive(
      exactly: count, into: &buffer, &connection.reader, until: deadline, yieldsToDraining: yieldsToDraining)
  }

  /// Waits like `receive`, while `receiver` responds on the event loop: see `ConnectionReader`. For plain
  /// connections only.
  package mutating func receive(
    until deadline: MonotonicInstant, yieldsToDraining: Bool, inline receiver: any InlineReceiver
  ) async throws(NetworkError) -> Int? {
    precondition(secure == nil, "received bytes have to be decrypted first")
    return try await connection.reader.receive(
      until: deadline, yieldsToDraining: yieldsToDraining, inline: receiver)
  }

  /// Appends `buffer` to the output, without copying when that is cheaper.
  public mutating func write(_ buffer: ByteBuffer) {
    guard let secure else { return connection.writer.write(buffer) }
    secure.write(buffer)
  }

  /// Sends the pending output, suspending while the peer accepts no more.
  public mutating func flush(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    guard let secure else { return try await connection.writer.flush(until: deadline) }
    try await secure.flush(&connection.writer, until: deadline)
  }

  /// Sends the pending output if it has reached `highWaterBytes`.
  public mutating func flushIfFull(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    if outputCount >= highWaterBytes { try await flush(until: deadline) }
  }

  /// Sends the pending output and then part of a file.
  ///
  /// - Throws: `.fileTruncated` when the file ends first. The connection is then unusable, because the peer
  ///   waits for the missing bytes.
  public mutating func send(
    _ range: FileRange, until deadline: MonotonicInstant? = nil
  ) async throws(NetworkError) {
    guard let secure else { return try await connection.writer.send(range, until: deadline) }
    try await secure.send(range, &connection.writer, until: deadline)
  }

  /// Sends the pending output, then ends the write side. Reading goes on.
  public mutating func finishWriting(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    guard let secure else { return try await connection.writer.finish(until: deadline) }
    try await secure.finish(&connection.writer, until: deadline)
  }

  /// Ends the connection in both directions at once and cancels all waits.
  public func abort() { connection.writer.abort() }

  /// Reads and writes at the same time: `reading` runs as a child task on the same loop, `writing` in this
  /// one. Each half can end the other by `abort`. The socket closes when this returns, with both results.
  public consuming func split<Read: Sendable, Written>(
    reading: @escaping @Sendable (consuming TransportReader) async -> Read,
    writing: (consuming TransportWriter) async -> Written
  ) async -> (Read, Written) {
    let secure = secure
    return await connection.split(
      reading: { await reading(TransportReader($0, secure: secure)) },
      writing: { await writing(TransportWriter($0, secure: secure)) })
  }

  // MARK: Properties of the connection

  /// Nil for a plain connection.
  public var security: TLSInfo? { secure?.info }

  public var loop: EventLoop { connection.loop }

  /// Lets other tasks abort the connection.
  public var breaker: ConnectionAbortHandle { connection.breaker }

  public var activity: ConnectionActivity { connection.activity }

  public var isDraining: Bool { connection.isDraining }

  public var localAddress: SocketAddress? { connection.localAddress }

  /// Nil once the connection is broken.
  public var peerAddress: SocketAddress? { connection.peerAddress }

}

extension Transport {
  /// Performs the server's side of a handshake.
  ///
  /// - Parameters:
  ///   - connection: closed when the handshake fails.
  ///   - deadline: when to give up with `.timedOut`; nil for the context's own timeout.
  public static func accept(
    _ connection: consuming Connection, _ context: TLSServerContext,
    until deadline: MonotonicInstant? = nil
  ) async throws(NetworkError) -> Transport {
    let stream = TLSStream(context.makeSession(), on: connection.loop)
    let limit = connection.loop.deadline(in: context.configuration.handshakeTimeout)
    try await stream.handshake(&connection, until: deadline ?? limit)
    if let admits = context.configuration.admitsClient, let certificate = stream.info?.peerCertificate,
      !admits(certificate)
    {
      throw .tls(
        .certificate(reason: "client not authorized", subject: certificate.subject, alert: nil))
    }
    return Transport(connection, secure: stream)
  }

  /// Performs the client's side of a handshake.
  ///
  /// - Parameters:
  ///   - connection: closed when the handshake fails.
  ///   - host: the name or address that the server's certificate must be for.
  ///   - applicationProtocols: ALPN names in order of preference: "h2", "http/1.1".
  ///   - deadline: when to give up with `.timedOut`; nil for the context's own timeout.
  public static func connect(
    _ connection: consuming Connection, _ context: TLSClientContext, host: String,
    applicationProtocols: [String] = [], until deadline: MonotonicInstant? = nil
  ) async throws(NetworkError) -> Transport {
    let session: TLSSession
    do throws(TLSConnectionError) {
      session = try context.makeSession(host: host, applicationProtocols: applicationProtocols)
    } catch {
      throw .tls(error)
    }
    let stream = TLSStream(session, on: connection.loop)
    let limit = connection.loop.deadline(in: context.configuration.handshakeTimeout)
    try await stream.handshake(&connection, until: deadline ?? limit)
    return Transport(connection, secure: stream)
  }
}

extension Transport {
  /// Encrypts a plain connection from here on, as protocols do that begin without TLS: see `connect`.
  ///
  /// - Throws: `.closed` if unread bytes were received before, because anyone may have sent them.
  public consuming func secured(
    by context: TLSClientContext, host: String, until deadline: MonotonicInstant? = nil
  ) async throws(NetworkError) -> Transport {
    precondition(secure == nil, "the connection is encrypted already")
    guard connection.reader.input.isEmpty else { throw .closed }
    return try await Transport.connect(connection, context, host: host, until: deadline)
  }
}

/// The reading half of a `Transport`.
public struct TransportReader: ~Copyable {
  @usableFromInline var connection: ConnectionReader
  @usableFromInline let secure: TLSStream?

  init(_ connection: consuming ConnectionReader, secure: TLSStream?) {
    self.connection = connection
    self.secure = secure
  }

  @inlinable
  public var input: ByteBuffer {
    _read {
      if let secure { yield secure.input } else { yield connection.input }
    }
    _modify {
      if let secure { yield &secure.input } else { yield &connection.input }
    }
  }

  /// Limit of the unread bytes in `input`.
  public var inputBytesMaximum: Int {
    get { connection.inputBytesMaximum }
    set { connection.inputBytesMaximum = newValue }
  }

  /// Appends received bytes to `input`, waiting for some: see `Transport.receive`.
  ///
  /// Responses of TLS itself (a key update, an alert) are sent with the writing half's next flush.
  public mutating func receive(
    until deadline: MonotonicInstant? = nil, yieldsToDraining: Bool = false
  ) async throws(NetworkError) -> Int {
    guard let secure else {
      return try await connection.receive(until: deadline, yieldsToDraining: yieldsToDraining)
    }
    return try await secure.receive(&connection, until: deadline, yieldsToDraining: yieldsToDraining)
  }

  /// Ends the connection in both directions at once; the other half stops waiting.
  public func abort() { connection.abort() }

  public var loop: EventLoop { connection.loop }
}

/// The writing half of a `Transport`.
public struct TransportWriter: ~Copyable {
  @usableFromInline var connection: ConnectionWriter
  @usableFromInline let secure: TLSStream?

  init(_ connection: consuming ConnectionWriter, secure: TLSStream?) {
    self.connection = connection
    self.secure = secure
  }

  /// The bytes to be sent. Only append to it.
  public var output: ByteBuffer {
    unsafeAddress { UnsafePointer(secure?.outputPointer ?? connection.outputPointer) }
    unsafeMutableAddress { secure?.writableOutputPointer ?? connection.writableOutputPointer }
  }

  public var outputCount: Int { (secure?.outputCount ?? 0) + connection.outputCount }

  /// The size of the pending output from which on `flushIfFull` sends it.
  public var highWaterBytes: Int {
    get { connection.highWaterBytes }
    set { connection.highWaterBytes = newValue }
  }

  /// Appends `buffer` to the output, without copying when that is cheaper.
  public mutating func write(_ buffer: ByteBuffer) {
    guard let secure else { return connection.write(buffer) }
    secure.write(buffer)
  }

  /// Sends the pending output, suspending while the peer accepts no more.
  public mutating func flush(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    guard let secure else { return try await connection.flush(until: deadline) }
    try await secure.flush(&connection, until: deadline)
  }

  /// Sends the pending output if it has reached `highWaterBytes`.
  public mutating func flushIfFull(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    if outputCount >= highWaterBytes { try await flush(until: deadline) }
  }

  /// Sends the pending output and then part of a file: see `Transport.send`.
  public mutating func send(
    _ range: FileRange, until deadline: MonotonicInstant? = nil
  ) async throws(NetworkError) {
    guard let secure else { return try await connection.send(range, until: deadline) }
    try await secure.send(range, &connection, until: deadline)
  }

  /// Sends the pending output, then ends the write side. Reading goes on.
  public mutating func finish(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    guard let secure else { return try await connection.finish(until: deadline) }
    try await secure.finish(&connection, until: deadline)
  }

  /// Ends the connection in both directions at once; the other half stops waiting.
  public func abort() { connection.abort() }

  public var loop: EventLoop { connection.loop }
}
