import Core
import Runtime

/// An authenticated connection to a peer: the driver that moves bytes between a socket, Noise and Yamux.
///
/// `@unchecked Sendable`: everything but the constants is used on `loop` only.
final class PeerConnection: @unchecked Sendable {
  /// The time in which the peer has to accept one piece of output, even if it keeps sending.
  static let sendTimeout = Duration.seconds(30)
  /// The bytes that one call may take from the socket while bulk data arrives.
  private static let bulkReadBytes = 256 << 10

  let loop: EventLoop
  let peer: PeerID
  let remoteAddress: SocketAddress?
  var session: YamuxSession
  /// The reason why the connection has ended.
  private(set) var failure: PeerError?

  private let options: PeerHost.Options
  private var channel: ConnectionUpgrade.Channel
  private let socket: ConnectionAbortHandle
  private let onClose: (PeerConnection, PeerError) -> Void
  private var streams: [YamuxSession.StreamID: PeerStream] = [:]
  private let hasOutput: AsyncCondition
  /// The streams that wait for space in the output, in the order of their turns.
  private var writers: [PeerStream] = []
  private var isFlushing = false
  private var lastSent = MonotonicInstant(nanoseconds: 0)
  private var lastReceived = MonotonicInstant(nanoseconds: 0)

  init(
    _ socket: borrowing Connection, _ channel: ConnectionUpgrade.Channel, isDialer: Bool,
    options: PeerHost.Options, onClose: @escaping (PeerConnection, PeerError) -> Void
  ) {
    loop = socket.loop
    peer = channel.noise.peer
    remoteAddress = socket.peerAddress
    session = YamuxSession(isDialer: isDialer, streamsMaximum: options.streamsMaximum)
    self.options = options
    self.channel = channel
    self.socket = socket.breaker
    self.onClose = onClose
    hasOutput = AsyncCondition(socket.loop)
  }

  /// Runs until the connection has ended, with a task for each stream that the peer opens. `serve` must `use` it.
  func run(_ socket: consuming Connection, serve: @escaping @Sendable (PeerStream) async -> Void) async {
    _ = await socket.split { reader in
      await self.read(from: reader, serve: serve)
    } writing: { writer in
      await write(to: writer)
    }
  }

  /// Ends the connection and all its streams. Only the first reason counts.
  func close(_ reason: PeerError) {
    precondition(loop.isCurrent, "a connection is used on its loop")
    guard failure == nil else { return }
    failure = reason
    // A peer that does not accept the current output would not get a last frame either.
    if isFlushing { socket.abort() }
    hasOutput.wake()
    for stream in streams.values { stream.wake() }
    onClose(self, reason)
  }

  /// Has the writing task send the session's output.
  func flush() {
    if !session.output.isEmpty { hasOutput.wake() }
  }

  // MARK: Streams

  func openStream() throws(PeerError) -> PeerStream {
    if let failure { throw failure }
    do {
      return add(try session.open())
    } catch {
      if error == .streamIDsExhausted { close(error) }
      throw error
    }
  }

  /// Runs `body` and releases the stream. After an error the stream is reset, so that the peer cannot take what it has
  /// received for complete.
  func use<Output>(_ stream: PeerStream, _ body: (PeerStream) async throws -> Output) async throws -> Output {
    defer {
      session.release(stream.id)
      streams[stream.id] = nil
      flush()
    }
    do {
      return try await body(stream)
    } catch {
      session.reset(stream.id)
      throw error
    }
  }

  private func add(_ id: YamuxSession.StreamID) -> PeerStream {
    let stream = PeerStream(id, of: self)
    streams[id] = stream
    return stream
  }

  // MARK: Turns of writers

  /// - Parameter isUrgent: true for a small message, such as a heartbeat, which must not wait for a turn of every bulk transfer.
  func addWriter(_ stream: PeerStream, isUrgent: Bool) {
    writers.insert(stream, at: isUrgent ? 0 : writers.count)
  }

  func removeWriter(_ stream: PeerStream) { writers.removeAll { $0 === stream } }

  /// Wakes one waiting stream if the output has space. That stream calls this again after its turn.
  func wakeNextWriter() {
    if !session.isOutputFull, !writers.isEmpty { writers.removeFirst().wake() }
  }

  // MARK: The socket

  private func read(
    from reader: consuming ConnectionReader, serve: @escaping @Sendable (PeerStream) async -> Void
  ) async {
    var reader = reader
    await withDiscardingTaskGroup { handlers in
      do {
        while failure == nil {
          try channel.noise.receiving.decryptAll(&reader.input, to: &channel.received)
          while let event = try session.receive(&channel.received) {
            switch event {
            case .changed(let id):
              streams[id]?.wake()
            case .opened(let id):
              let stream = add(id)
              handlers.addTask { await serve(stream) }
            }
          }
          flush()
          if !reader.input.isEmpty { reader.input.reserve(Self.bulkReadBytes) }
          guard try await reader.receive(until: loop.deadline(in: options.silenceMaximum)) > 0 else {
            throw NetworkError.closed
          }
          lastReceived = loop.now
        }
      } catch NetworkError.timedOut {
        close(.silent(options.silenceMaximum))
      } catch {
        close(PeerError(error))
      }
      handlers.cancelAll()
    }
  }

  private func write(to writer: consuming ConnectionWriter) async {
    var writer = writer
    var nextPing = loop.time.tick(in: options.pingInterval)
    do {
      while failure == nil {
        if loop.now >= nextPing {
          // Recent bytes in both directions have shown each side that the other is alive.
          if loop.now.since(min(lastSent, lastReceived)) >= options.pingInterval * 2 / 3 { session.ping() }
          nextPing = loop.time.tick(in: options.pingInterval)
        }
        if !session.output.isEmpty {
          try await send(to: &writer, until: loop.deadline(in: Self.sendTimeout))
        } else if await hasOutput.wait(until: nextPing) == .cancelled {
          close(.network(.cancelled))
        }
      }
      if case .protocolViolation = failure {
        session.goAway(afterProtocolError: true)
      } else {
        session.goAway(afterProtocolError: false)
      }
      // The last frame is sent only if the socket takes it at once.
      try await send(to: &writer, until: loop.now)
    } catch {
      close(PeerError(error))
    }
    writer.abort()
  }

  private func send(to writer: inout ConnectionWriter, until deadline: MonotonicInstant) async throws {
    try channel.noise.sending.encryptAll(&session.output, to: &writer.output)
    wakeNextWriter()
    lastSent = loop.now
    isFlushing = true
    defer { isFlushing = false }
    try await writer.flush(until: deadline)
  }
}

extension PeerConnection: Equatable {
  static func == (left: PeerConnection, right: PeerConnection) -> Bool { left === right }
}
