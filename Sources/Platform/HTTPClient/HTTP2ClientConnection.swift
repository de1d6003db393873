import Core
package import HTTP
package import Runtime
package import TLS

/// The client side of an HTTP/2 connection: one task reads, one writes, and callers open streams.
///
/// `@unchecked Sendable`: confined to its event loop.
package final class HTTP2ClientConnection: @unchecked Sendable {
  enum Stage {
    case open
    /// No new streams are opened; the connection closes after the last one.
    case closing
    /// Only GOAWAY is sent, after a protocol error.
    case failing
    case closed
  }

  package let loop: EventLoop
  package var limits: HTTP2Limits { session.limits }
  let options: HTTP2ClientOptions
  let session: HTTP2Session
  var stage = Stage.open
  /// nil while the connection is usable.
  package internal(set) var disconnectReason: HTTPClientError.DisconnectReason?
  /// The error code of the peer's GOAWAY; nil without an error.
  var goAway: HTTP2ErrorCode?
  /// Aborts the connection from outside its two tasks; nil while it does not run.
  var abortHandle: ConnectionAbortHandle?
  var writer: Waiter<Void>?
  var isRunning = false

  /// The time of the last input, or of the last keepalive check of an idle connection.
  var lastReceivedAt: MonotonicInstant
  /// The time of a PING that was not acknowledged.
  var pingSentAt: MonotonicInstant?
  var idleSince: MonotonicInstant
  private var lastReported = (streams: 0, isOpen: true, hasBegun: false)

  /// Called on the event loop when the number of available streams may have grown, or when no more will be
  /// accepted. It must not block.
  package var onChange: (@Sendable () -> Void)?

  /// Limit on the streams of a connection's lifetime, whose ids are odd numbers below 2^31.
  static let streamsOpenedMaximum = 1 << 30
  /// nghttp2 cannot encode a larger header list.
  static let requestListBytesMaximum = 60 << 10

  /// Must be called on `loop`.
  ///
  /// - Throws: `.connectionLost` when out of memory.
  package init(
    loop: EventLoop, limits: HTTP2Limits = HTTP2Limits(), options: HTTP2ClientOptions = HTTP2ClientOptions()
  ) throws(HTTPClientError) {
    self.loop = loop
    self.options = options
    do throws(HTTP2ConnectionError) {
      session = try HTTP2Session(.client, limits: limits)
    } catch {
      throw .connectionLost(.violation(error), mayHaveBeenProcessed: false)
    }
    lastReceivedAt = loop.now
    idleSince = loop.now
  }

  /// True once the peer's SETTINGS were received.
  package var hasBegun: Bool { session.hasBegun }

  // MARK: Streams

  /// True if the connection accepts streams, possibly after waiting for others to end.
  package var isOpen: Bool {
    stage == .open && session.violation == nil && session.streamsOpened < Self.streamsOpenedMaximum
  }

  package var streamCount: Int { session.streams.count }

  /// The peer's limit on concurrent streams; 100 until it is known.
  package var streamsMaximum: Int { session.peerStreamsMaximum }

  /// Sends a request head.
  ///
  /// - Parameter hasBody: `write` and `finish` will follow.
  /// - Throws: `.connectionClosing`, `.tooManyStreams`, or `.limitExceeded` for a header list that is too
  ///   large.
  package func open(
    _ head: HTTPRequestHead, hasBody: Bool
  ) throws(HTTPClientError) -> HTTP2ClientStream {
    precondition(loop.isCurrent, "the stream must be opened on its event loop")
    guard isOpen else { throw .connectionClosing }
    guard streamCount < streamsMaximum else { throw .tooManyStreams(limit: streamsMaximum) }
    var fields = HTTP2FieldBlock()
    fields.append(head)
    guard fields.listBytes <= Self.requestListBytesMaximum else {
      throw .limitExceeded(.requestFields, limit: Self.requestListBytesMaximum)
    }
    let stream: HTTP2Stream
    do throws(HTTP2ConnectionError) {
      stream = try session.request(fields, hasBody: hasBody)
    } catch {
      fail(error)
      throw .connectionLost(.violation(error), mayHaveBeenProcessed: false)
    }
    idleSince = loop.now
    lastReported.streams = streamCount
    wakeWriter()
    return HTTP2ClientStream(stream, self, hasBody: hasBody)
  }

  // MARK: Closing

  /// Rejects new streams and closes the connection after the open ones.
  package func close() {
    guard stage == .open else { return }
    stage = .closing
    do throws(HTTP2ConnectionError) { try session.shutDown() } catch { fail(error) }
    wakeWriter()
    reportChange()
  }

  package func abort() { disconnect(.aborted) }

  package var hasEnded: Bool { stage == .closed }

  /// The error of streams that were open when the connection ended.
  func disconnectError(mayHaveBeenProcessed: Bool) -> HTTPClientError {
    .connectionLost(disconnectReason ?? .network(.closed), mayHaveBeenProcessed: mayHaveBeenProcessed)
  }

  /// Closes all streams after the connection ended.
  func disconnect(_ reason: HTTPClientError.DisconnectReason) {
    if stage == .closed { return }
    stage = .closed
    disconnectReason = disconnectReason ?? goAway.map { .goAway($0) } ?? reason
    session.abandon()
    abortHandle?.abort()
    abortHandle = nil
    wakeWriter()
    reportChange()
  }

  /// Closes all streams after a protocol error and sends GOAWAY if possible.
  func fail(_ violation: HTTP2ConnectionError) {
    session.end(violation)
    guard stage != .failing && stage != .closed else { return }
    stage = .failing
    disconnectReason = .violation(session.violation ?? violation)
    session.abandon()
    wakeWriter()
    reportChange()
  }

  // MARK: Notifications

  /// Resumes the writer, which runs after the tasks that are ready.
  func wakeWriter() {
    guard let waiter = writer else { return }
    writer = nil
    waiter.resume(returning: ())
  }

  /// Calls `onChange` when the peer's first SETTINGS have arrived, streams have ended, or no more will be
  /// accepted.
  func reportChange() {
    let current = (streams: streamCount, isOpen: isOpen, hasBegun: hasBegun)
    let isRelevant =
      current.streams < lastReported.streams || current.isOpen != lastReported.isOpen
      || current.hasBegun != lastReported.hasBegun
    lastReported = current
    if isRelevant { onChange?() }
  }
}

extension HTTP2ClientConnection {
  /// The approximate size of a write.
  private static let batchBytes = 64 << 10
  /// Time for sending the final frames.
  private static let finalFlushTimeout = Duration.seconds(2)

  /// Runs the connection on `transport` until it ends, or until its last stream ends after `close`.
  /// Cancelling the task aborts the connection.
  package func run(_ transport: consuming Transport) async {
    precondition(transport.loop === loop && loop.isCurrent, "the connection must run on its event loop")
    precondition(!isRunning, "the connection can run only once")
    isRunning = true
    if stage != .closed {
      abortHandle = transport.breaker
      lastReceivedAt = loop.now
      idleSince = loop.now
      _ = await transport.split(
        reading: { reader in await self.read(reader) },
        writing: { writer in await self.write(writer) })
    }
    disconnect(.network(.closed))
  }

  // MARK: Writing

  private func write(_ transport: consuming TransportWriter) async {
    do throws(NetworkError) {
      while stage != .closed {
        if session.wantsToSend { fill(&transport.output) }
        if transport.outputCount > 0 {
          let timeout = stage == .failing ? Self.finalFlushTimeout : options.stallTimeout
          try await transport.flush(until: loop.deadline(in: timeout))
          continue
        }
        if isDone {
          try await transport.finish(until: loop.deadline(in: Self.finalFlushTimeout))
          break
        }
        await suspend { writer = $0 }
      }
      disconnect(.network(.closed))
    } catch {
      disconnect(.network(error))
    }
    // Ends the read of the other task.
    transport.abort()
  }

  /// True when no more output can follow.
  private var isDone: Bool {
    switch stage {
    case .failing, .closed: true
    case .closing: session.streams.isEmpty
    case .open: false
    }
  }

  private func fill(_ output: inout ByteBuffer) {
    do throws(HTTP2ConnectionError) {
      try session.send(into: &output, maximum: Self.batchBytes)
    } catch {
      fail(error)
    }
    // Errors detected by nghttp2 are known once its GOAWAY was written.
    if let violation = session.violation { fail(violation) }
    reportChange()
  }

  // MARK: Reading

  private func read(_ reader: consuming TransportReader) async {
    var reader = reader
    let began = loop.now
    do throws(NetworkError) {
      while stage != .closed {
        process(&reader.input)
        if session.violation != nil { return }
        if !session.streams.isEmpty { idleSince = loop.now }
        do throws(NetworkError) {
          if try await reader.receive(until: nextDeadline(began)) == 0 { throw .closed }
        } catch {
          guard error == .timedOut else { throw error }
          checkTimeouts(began)
        }
      }
    } catch {
      disconnect(.network(error))
    }
  }

  private func process(_ input: inout ByteBuffer) {
    if !input.isEmpty {
      lastReceivedAt = loop.now
      pingSentAt = nil
      let now = loop.now.nanoseconds
      input.withReadableBytes { session.receive($0, now: now) }
      input.clear()
    }
    while let event = session.nextEvent() {
      guard case .goingAway(_, let code) = event else { continue }
      if code != .noError { goAway = code }
      if stage == .open { stage = .closing }
    }
    if let violation = session.violation { fail(violation) }
    if session.wantsToSend || stage != .open { wakeWriter() }
    reportChange()
  }

  // MARK: Timeouts

  private func nextDeadline(_ began: MonotonicInstant) -> MonotonicInstant? {
    var deadline: MonotonicInstant?
    func consider(_ other: MonotonicInstant) { deadline = deadline.map { min($0, other) } ?? other }
    if !session.hasBegun { consider(began.advanced(by: options.settingsTimeout)) }
    if let pingSentAt {
      consider(pingSentAt.advanced(by: options.keepaliveTimeout))
    } else if let keepalive = options.keepalive {
      consider(lastReceivedAt.advanced(by: keepalive))
    }
    if let idle = options.idle, session.streams.isEmpty, stage == .open {
      consider(idleSince.advanced(by: idle))
    }
    return deadline
  }

  private func checkTimeouts(_ began: MonotonicInstant) {
    let now = loop.now
    if !session.hasBegun, began.advanced(by: options.settingsTimeout) <= now {
      return disconnect(.network(.timedOut))
    }
    if let pingSentAt {
      if pingSentAt.advanced(by: options.keepaliveTimeout) <= now { return disconnect(.keepaliveTimeout) }
    } else if let keepalive = options.keepalive, lastReceivedAt.advanced(by: keepalive) <= now {
      sendKeepalivePing(now)
    }
    if let idle = options.idle, session.streams.isEmpty, idleSince.advanced(by: idle) <= now { close() }
  }

  private func sendKeepalivePing(_ now: MonotonicInstant) {
    guard !session.streams.isEmpty || options.keepaliveWithoutStreams else {
      // An idle connection needs no PING. One that gets a stream later is checked in time as well.
      lastReceivedAt = now
      return
    }
    pingSentAt = now
    do throws(HTTP2ConnectionError) { try session.ping() } catch { fail(error) }
    wakeWriter()
  }
}

/// The keepalive and timeout settings of an HTTP/2 client connection.
package struct HTTP2ClientOptions: Hashable, Sendable {
  /// Time without input after which a PING is sent; nil disables it.
  package var keepalive: Duration?
  /// Time for the acknowledgement of the PING.
  package var keepaliveTimeout = Duration.seconds(20)
  /// Sends PINGs on idle connections as well.
  package var keepaliveWithoutStreams = false
  /// Time without streams after which the connection is closed; nil keeps it open.
  package var idle: Duration?
  /// Time for the peer's first SETTINGS.
  package var settingsTimeout = Duration.seconds(10)
  /// Time in which the peer must accept some output.
  package var stallTimeout = Duration.seconds(60)

  package init() {}
}
