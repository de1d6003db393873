public import Core
public import Protobuf
public import Runtime

/// A stream of one protocol to a peer. Like a TCP connection it carries bytes in both directions, each with its own end. At
/// most one task reads and one writes at a time.
///
/// `@unchecked Sendable`: it is used on its connection's loop only, where `PeerHost` runs all code that gets a stream. Each call
/// checks that.
public final class PeerStream: @unchecked Sendable {
  /// The default limit on a received message.
  public static let messageBytesMaximum = 1 << 20
  private static let urgentBytesMaximum = 4 << 10

  /// Received bytes that are not consumed yet.
  public var input = ByteBuffer()

  let id: YamuxSession.StreamID
  let connection: PeerConnection
  private let readable: AsyncCondition
  private let writable: AsyncCondition

  init(_ id: YamuxSession.StreamID, of connection: PeerConnection) {
    self.id = id
    self.connection = connection
    readable = AsyncCondition(connection.loop)
    writable = AsyncCondition(connection.loop)
  }

  /// The authenticated identity of the other side.
  public var peer: PeerID { connection.peer }

  public var loop: EventLoop { connection.loop }

  // MARK: Bytes

  /// Appends received bytes to `input`, waiting for the first.
  ///
  /// - Returns: the number of added bytes; 0 at the end of the stream.
  public func receive(until deadline: MonotonicInstant = .never) async throws(PeerError) -> Int {
    precondition(loop.isCurrent, "a stream is used on its loop")
    let before = input.count
    while let data = try connection.session.read(id) {
      connection.flush()
      if input.isEmpty { input = data } else { input.append(data) }
      if input.count > before { break }
      connection.session.swapUnread(of: id, with: &input)
      defer { connection.session.swapUnread(of: id, with: &input) }
      try await wait(for: readable, until: deadline)
    }
    return input.count - before
  }

  /// Sends bytes, suspending while the peer has too many unread. A failure resets the stream, since a part may have been sent.
  public func send(_ data: ByteBuffer, until deadline: MonotonicInstant = .never) async throws(PeerError) {
    precondition(loop.isCurrent, "a stream is used on its loop")
    if let failure = connection.failure { throw failure }
    var data = data
    defer { connection.wakeNextWriter() }
    do {
      while true {
        try connection.session.write(&data, to: id)
        connection.flush()
        if data.isEmpty { return }
        if connection.session.isOutputFull {
          connection.addWriter(self, isUrgent: data.count <= Self.urgentBytesMaximum)
        } else {
          // This stream waits for its window.
          connection.wakeNextWriter()
        }
        defer { connection.removeWriter(self) }
        try await wait(for: writable, until: deadline)
      }
    } catch {
      connection.session.reset(id)
      connection.flush()
      readable.wake()
      throw error
    }
  }

  /// Ends the sending direction. Reading stays possible.
  public func finishWriting() {
    precondition(loop.isCurrent, "a stream is used on its loop")
    connection.session.finish(id)
    connection.flush()
  }

  // MARK: Messages

  /// Sends a message, preceded by its length.
  public func send(_ message: some Message, until deadline: MonotonicInstant = .never) async throws {
    var head = ByteBuffer()
    var rest = try message.serializedBytes()
    head.append(varint: UInt64(rest.count))
    // A small message takes one frame, and a large message is not copied.
    if rest.count <= Self.urgentBytesMaximum { head.append(rest.split(rest.count)) }
    try await send(head, until: deadline)
    if !rest.isEmpty { try await send(rest, until: deadline) }
  }

  /// Returns the next message, or nil at the end of the stream.
  public func receive<Received: Message>(
    _ type: Received.Type, bytesMaximum: Int = messageBytesMaximum, until deadline: MonotonicInstant = .never
  ) async throws(PeerError) -> Received? {
    repeat {
      if let bytes = try input.takeDelimited(bytesMaximum: bytesMaximum) {
        do {
          return try Received(
            serializedBytes: bytes,
            limits: ProtobufDecodingLimits(messageBytes: bytesMaximum, fieldBytes: bytesMaximum))
        } catch {
          throw .protocolViolation("a message is malformed: \(error)")
        }
      }
    } while try await receive(until: deadline) > 0
    guard input.isEmpty else { throw .protocolViolation("a stream ended inside a message") }
    return nil
  }

  // MARK: Internal

  /// Agrees with the peer on the stream's protocol, and returns its name.
  ///
  /// - Parameter onlyMessage: all that this side has to say, which is sent together with its proposal.
  func negotiate(
    _ role: Multistream.Role, sending onlyMessage: ByteBuffer? = nil, until deadline: MonotonicInstant
  ) async throws(PeerError) -> String {
    var output = ByteBuffer()
    var selection = Multistream(role, output: &output)
    if let onlyMessage {
      output.appendDelimited(onlyMessage)
      try await send(output.split(output.count), until: deadline)
      finishWriting()
    }
    repeat {
      let selected = try selection.receive(&input, output: &output)
      if !output.isEmpty { try await send(output.split(output.count), until: deadline) }
      if let selected { return selected }
    } while try await receive(until: deadline) > 0
    throw .streamReset
  }

  /// Has the waiting tasks look at the stream again.
  func wake() {
    readable.wake()
    writable.wake()
  }

  private func wait(for condition: AsyncCondition, until deadline: MonotonicInstant) async throws(PeerError) {
    if let failure = connection.failure { throw failure }
    switch await condition.wait(until: deadline) {
    case .woken: return
    case .timedOut: throw .network(.timedOut)
    case .cancelled: throw connection.failure ?? .network(.cancelled)
    }
  }
}
