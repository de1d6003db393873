import Core
import HTTP
import Observability
import Runtime
import TLS

/// The server side of an HTTP/2 connection: one task reads, one writes, and others serve the streams.
///
/// `@unchecked Sendable`: confined to the event loop of the connection.
final class HTTP2Connection: @unchecked Sendable {
  /// The approximate size of a write.
  static let batchBytes = 64 << 10

  enum Stage {
    case serving
    /// GOAWAY for the highest stream id was sent; new streams are still accepted.
    case shutdownAnnounced
    /// GOAWAY for the last processed stream was sent.
    case shuttingDown
    /// Only pending output is sent.
    case closing
    case closed
  }

  let session: HTTP2Session
  let context: HTTPServerContext
  let loop: EventLoop
  let client: HTTPServerConnection
  /// Nil if the client has logged in with TLS: its connection may have a session, so it never counts as idle.
  private var activity: ConnectionActivity?
  var stage = Stage.serving
  /// The number of streams with a task or waiting for one.
  var tasks = 0
  /// The number of those that do not keep the connection busy: see `DuplexExchange.isDispensable`.
  var dispensableStreams = 0
  /// Requests without a task, at most one per allowed stream; those before `pendingTaken` are consumed.
  var pending: ContiguousArray<HTTP2Stream> = []
  var pendingTaken = 0
  /// Tasks that wait for another stream.
  var idleTasks: ContiguousArray<Waiter<HTTP2Stream?>> = []
  /// The time of the last input, and of a keepalive PING that was not acknowledged.
  var lastReceivedAt = MonotonicInstant(nanoseconds: 0)
  var pingSentAt: MonotonicInstant?
  /// The time of the last request.
  var lastRequestAt = MonotonicInstant(nanoseconds: 0)
  /// Reused for response heads.
  var fields = HTTP2FieldBlock()
  var scratch = ByteBuffer()
  private var writer: Waiter<Void>?

  private init(
    _ session: HTTP2Session, _ context: HTTPServerContext, _ loop: EventLoop, _ client: HTTPServerConnection
  ) {
    self.session = session
    self.context = context
    self.loop = loop
    self.client = client
  }

  var peer: SocketAddress? { client.peer }

  static func serve(_ transport: consuming Transport, _ context: HTTPServerContext) async {
    let session: HTTP2Session
    do throws(HTTP2ConnectionError) {
      session = try HTTP2Session(.server, limits: context.configuration.http2 ?? HTTP2Limits())
    } catch {
      context.logger.error("creating HTTP/2 session failed", ["cause": .error(error)])
      return
    }
    let client = HTTPServerConnection(transport)
    defer { client.close() }
    context.configuration.onHTTP2Connection?(client)
    let connection = HTTP2Connection(session, context, transport.loop, client)
    if client.security?.peerCertificate == nil && client.security?.preSharedKeyIdentity == nil {
      connection.activity = transport.activity
    } else {
      transport.activity.markBusy()
    }
    _ = await transport.split(
      reading: { reader in await connection.read(reader) },
      writing: { writer in await connection.write(writer) })
  }

  /// True while the server or this connection shuts down.
  var isDraining: Bool {
    if case .serving = stage { return false }
    return true
  }

  /// Calls `body` with the session. An error ends the connection.
  func withSession(_ body: (HTTP2Session) throws(HTTP2ConnectionError) -> Void) throws(HTTPError) {
    do throws(HTTP2ConnectionError) {
      try body(session)
    } catch {
      session.end(error)
      wakeWriter()
      throw .connectionLost(.closed)
    }
  }

  // MARK: Writing

  /// Fills `fields` with the head of a response, `:status` first.
  func prepareHead(
    _ status: HTTPStatus, _ own: HTTPFields, adding added: HTTPFields, _ length: HTTPBodyLength, id: RequestID
  ) {
    fields.removeAll()
    fields.append(":status", status.code)
    context.dateHeader(of: loop).withValue(now: loop.now, context.time) { fields.append("date", $0) }
    fields.append(added, isResponse: true)
    fields.append(own, isResponse: true)
    scratch.clear()
    id.append(to: &scratch)
    scratch.withReadableBytes { fields.append("x-request-id", $0, isTransient: true) }
    if status.forbidsBody { return }
    switch length {
    case .none: fields.append("content-length", 0)
    case .exactly(let count): fields.append("content-length", count)
    case .unknown: break
    }
  }

  /// Resumes the writer, which runs after the tasks that are ready.
  func wakeWriter() {
    guard let waiter = writer else { return }
    writer = nil
    waiter.resume(returning: ())
  }

  /// Sends the output of the session until the connection ends.
  private func write(_ transport: consuming TransportWriter) async {
    do throws(NetworkError) {
      while true {
        if case .closed = stage { break }
        if session.wantsToSend { try fill(&transport.output) }
        if transport.outputCount > 0 {
          try await transport.flush(until: deadline(for: transport.outputCount))
          continue
        }
        if isDone {
          try await transport.finish(until: deadline(for: 0))
          return
        }
        await suspend { writer = $0 }
      }
    } catch {
      logDisconnect(error)
      disconnect()
    }
    transport.abort()
  }

  /// True when no more output can follow.
  private var isDone: Bool {
    switch stage {
    case .closing: true
    case .shuttingDown: tasks == 0 && session.streams.isEmpty
    case .serving, .shutdownAnnounced, .closed: false
    }
  }

  private func fill(_ output: inout ByteBuffer) throws(NetworkError) {
    do throws(HTTP2ConnectionError) {
      try session.send(into: &output, maximum: Self.batchBytes)
    } catch {
      context.logger.error("writing HTTP/2 frames failed", ["cause": .error(error)])
      throw .closed
    }
  }

  func deadline(for count: Int) -> MonotonicInstant {
    loop.now.advanced(
      nanoseconds: context.configuration.timeouts.timeout(context.responseNanoseconds, for: count))
  }

  // MARK: Closing

  /// Closes all streams after the connection was lost.
  func disconnect() {
    stage = .closed
    session.abandon()
    wakeWriter()
  }

  /// Logs the end of a connection. Only errors of the kernel are warnings; clients may disconnect at any
  /// time.
  func logDisconnect(_ error: NetworkError) {
    if case .system(let cause) = error {
      context.logger.warning("connection failed", ["cause": .error(cause)])
    } else {
      context.logger.debug("connection ended", ["cause": .error(error)])
    }
  }
}

extension HTTP2Connection {
  /// The precision of stream deadlines, and the timeout for the acknowledgement of the shutdown PING.
  private static let tickNanoseconds: UInt64 = 1_000_000_000

  /// The reason for the end of reading.
  private enum ReadEnd {
    /// Pending output may still be sent.
    case graceful
    case closed
  }

  /// Receives frames and runs the tasks of streams until the connection ends.
  func read(_ reader: consuming TransportReader) async {
    var reader = reader
    await withDiscardingTaskGroup { group in
      let end = await serve(&reader, &group)
      switch end {
      case .closed:
        disconnect()
        endIdleTasks()
        group.cancelAll()
      case .graceful:
        stage = .closing
        endIdleTasks()
        session.abandon()
        wakeWriter()
        await linger(&reader)
        group.cancelAll()
      }
    }
    // Errors detected by nghttp2 are known once its GOAWAY was written.
    if let violation = session.violation {
      context.metrics.recordRejection(violation.label)
      context.logger.debug("connection refused", ["cause": .error(violation)])
    }
  }

  private func serve(_ reader: inout TransportReader, _ group: inout DiscardingTaskGroup) async -> ReadEnd {
    let began = loop.now
    lastReceivedAt = began
    var idleSince = began
    var announcedAt = began
    while true {
      process(&reader.input)
      while let event = session.nextEvent() {
        switch event {
        case .requested(let stream):
          activity?.markBusy()
          if !respondInline(to: stream) { accept(stream) }
        case .pong: if case .shutdownAnnounced = stage { shutDown() }
        case .goingAway: break
        }
      }
      await respondToPending(&group)
      if session.streamsOpened >= context.configuration.requestsPerConnectionMaximum {
        announceShutdown(&announcedAt)
      }
      session.expire(now: loop.now.nanoseconds)
      if session.wantsToSend { wakeWriter() }
      if session.violation != nil { return .graceful }
      // After GOAWAY a client may still send frames, even without open streams.
      if case .serving = stage, !session.wantsToReceive { return .graceful }
      let isIdle = tasks == 0 && session.streams.isEmpty
      if !isIdle { idleSince = loop.now }
      if tasks == dispensableStreams && session.streams.count <= dispensableStreams { activity?.markIdle() }
      if isIdle, case .shuttingDown = stage { return .graceful }
      do throws(NetworkError) {
        let deadline = nextDeadline(began, idleSince: isIdle ? idleSince : nil)
        let count = try await reader.receive(until: deadline, yieldsToDraining: !isDraining)
        if count == 0 { return .closed }
      } catch {
        switch error {
        case .draining: announceShutdown(&announcedAt)
        case .timedOut:
          if !checkTimeouts(began, idleSince: isIdle ? idleSince : nil, announcedAt) { return .graceful }
          if !isIdle && !checkKeepalive() { return .closed }
        default:
          logDisconnect(error)
          return .closed
        }
      }
    }
  }

  private func process(_ input: inout ByteBuffer) {
    if input.isEmpty { return }
    lastReceivedAt = loop.now
    pingSentAt = nil
    let now = loop.now.nanoseconds
    input.withReadableBytes { session.receive($0, now: now) }
    input.clear()
  }

  // MARK: Time

  /// - Parameter idleSince: nil while there are open streams.
  private func nextDeadline(_ began: MonotonicInstant, idleSince: MonotonicInstant?) -> MonotonicInstant {
    if !session.hasBegun { return began.advanced(nanoseconds: context.headNanoseconds) }
    if !idleTasks.isEmpty { return loop.now.advanced(nanoseconds: Self.idleTaskNanoseconds) }
    guard let idleSince, session.blockBegan == nil, case .serving = stage else {
      return loop.now.advanced(nanoseconds: Self.tickNanoseconds)
    }
    return idleSince.advanced(nanoseconds: context.idleNanoseconds)
  }

  /// Enforces the timeouts. Returns false when the connection must end.
  private func checkTimeouts(
    _ began: MonotonicInstant, idleSince: MonotonicInstant?, _ announcedAt: MonotonicInstant
  ) -> Bool {
    let now = loop.now
    if lastRequestAt.advanced(nanoseconds: Self.idleTaskNanoseconds) <= now { endIdleTasks() }
    session.expire(now: now.nanoseconds)
    let head = context.headNanoseconds
    if !session.hasBegun, began.advanced(nanoseconds: head) <= now {
      session.end(.protocolError(.settingsTimeout))
    } else if let block = session.blockBegan, now.nanoseconds - min(block, now.nanoseconds) >= head {
      session.end(.flood(.slowHeaders))
    } else if case .shutdownAnnounced = stage, announcedAt.advanced(nanoseconds: Self.tickNanoseconds) <= now
    {
      shutDown()
    } else if let idleSince, idleSince.advanced(nanoseconds: context.idleNanoseconds) <= now {
      shutDown()
      return false
    }
    return true
  }

  /// Sends keepalive PINGs. Returns false after the keepalive timeout, which detects unplugged peers of
  /// long-lived streams.
  private func checkKeepalive() -> Bool {
    let timeouts = context.configuration.timeouts
    if let pingSentAt {
      if loop.now < pingSentAt.advanced(by: timeouts.keepaliveTimeout) { return true }
      context.logger.debug("keepalive timeout")
      return false
    }
    if loop.now >= lastReceivedAt.advanced(by: timeouts.keepaliveInterval) {
      pingSentAt = loop.now
      do throws(HTTP2ConnectionError) { try session.ping() } catch { session.end(error) }
      wakeWriter()
    }
    return true
  }

  // MARK: Shutdown

  /// Announces a graceful shutdown.
  private func announceShutdown(_ at: inout MonotonicInstant) {
    guard case .serving = stage else { return }
    at = loop.now
    stage = .shutdownAnnounced
    do throws(HTTP2ConnectionError) { try session.announceShutdown() } catch { session.end(error) }
    wakeWriter()
  }

  /// Sends the final GOAWAY. Open streams continue.
  private func shutDown() {
    stage = .shuttingDown
    do throws(HTTP2ConnectionError) { try session.shutDown() } catch { session.end(error) }
    wakeWriter()
  }

  /// Closing while the client still sends would cause a reset that can overtake the GOAWAY. Draining does not
  /// shorten this, because the GOAWAY may still be unsent.
  private func linger(_ reader: inout TransportReader) async {
    let deadline = loop.deadline(in: context.configuration.timeouts.linger)
    reader.input.clear()
    do throws(NetworkError) {
      while try await reader.receive(until: deadline, yieldsToDraining: false) > 0 { reader.input.clear() }
    } catch {
      logDisconnect(error)
    }
    disconnect()
  }
}

/// Assignment of streams to tasks.
///
/// One task serves all requests of a read, one after the other: its memory stays in the processor cache, and
/// it is suspended and resumed only once. When a handler suspends, the requests after it get tasks of their
/// own. Creating a task costs a dozen allocations, so idle tasks wait briefly for another request.
extension HTTP2Connection {
  /// Limit on tasks per allowed stream. Tasks of reset streams run until their handlers notice.
  private static let tasksPerStream = 2
  /// Time without requests after which idle tasks end; each keeps about 15 KiB.
  static let idleTaskNanoseconds: UInt64 = 200_000_000

  /// Queues a request for `respondToPending`.
  func accept(_ stream: HTTP2Stream) {
    if tasks >= Self.tasksPerStream * session.limits.concurrentStreamsMaximum {
      return session.reset(stream, .refusedStream)
    }
    tasks += 1
    lastRequestAt = loop.now
    pending.append(stream)
  }

  /// Assigns the queued requests to one task, and to others once its handler suspends.
  func respondToPending(_ group: inout DiscardingTaskGroup) async {
    guard let first = nextPending() else { return }
    respond(to: first, &group)
    if pending.isEmpty { return }
    await loop.yield()
    while let stream = nextPending() { respond(to: stream, &group) }
  }

  private func respond(to stream: HTTP2Stream, _ group: inout DiscardingTaskGroup) {
    if let waiter = idleTasks.popLast() { return waiter.resume(returning: stream) }
    group.addTask { await self.serveStreams(stream) }
  }

  private func nextPending() -> HTTP2Stream? {
    guard pendingTaken < pending.count else { return nil }
    defer {
      pendingTaken += 1
      if pendingTaken == pending.count {
        pending.removeAll(keepingCapacity: true)
        pendingTaken = 0
      }
    }
    return pending[pendingTaken]
  }

  /// Serves `first` and further requests.
  private func serveStreams(_ first: HTTP2Stream) async {
    let current = CurrentRequest()
    await LoggingContext.with(current) {
      var next: HTTP2Stream? = first
      while let stream = next {
        await Exchange.serve(HTTP2ServerStream(stream, self, current))
        tasks -= 1
        // Resetting a stream cancels its task, which must not affect the next request.
        next = Task.isCancelled ? nil : nextPending()
        if next == nil { next = await waitForStream() }
      }
    }
  }

  /// Waits for another stream; nil when the task should end.
  private func waitForStream() async -> HTTP2Stream? {
    if Task.isCancelled || idleTasks.count >= session.limits.concurrentStreamsMaximum { return nil }
    switch stage {
    case .closing, .closed: return nil
    case .serving, .shutdownAnnounced, .shuttingDown: return await suspend { idleTasks.append($0) }
    }
  }

  func endIdleTasks() {
    for waiter in idleTasks { waiter.resume(returning: nil) }
    idleTasks.removeAll()
  }
}

extension HTTP2Connection {
  /// Longer bodies are sent by a task, which waits for the flow-control window.
  private static let inlineBodyBytesMaximum = 64 << 10

  /// Responds to a plain GET without a task if the handler has the response immediately (see
  /// `InlineHTTPHandler`).
  func respondInline(to stream: HTTP2Stream) -> Bool {
    guard let handler = context.inlineHandler, !context.recordsRequests, stream.hasEnded,
      stream.messageError == nil,
      stream.request.isPlainGet
    else { return false }
    let state = context.loopState(of: loop)
    state.response.reset()
    let hasResponse = stream.request.withPath { path in
      handler.respondInline(to: path, &state.response, on: loop)
    }
    guard hasResponse, let body = inlineBody(of: state.response) else { return false }
    let status = state.response.status
    prepareHead(
      status, state.response.fields, adding: HTTPFields(), state.response.body.length, id: context.ids.next())
    let hasBody = !status.forbidsBody && !body.isEmpty
    do throws(HTTP2ConnectionError) {
      try session.respond(fields, on: stream, hasBody: hasBody)
      if hasBody {
        try session.write(body, on: stream)
        try session.finish(stream)
        stream.expectSent(by: deadline(for: body.count))
      }
    } catch {
      session.end(error)
    }
    if hasBody { context.metrics.bodyBytesOut.increment(by: UInt64(body.count)) }
    context.metrics.recordResponse(
      category: min(status.category, 5), in: context.time.monotonic.nanoseconds &- loop.now.nanoseconds)
    return true
  }

  /// The body in memory; nil when it is too long or not in the page cache.
  private func inlineBody(of response: HTTPResponse) -> ByteBuffer? {
    switch response.body {
    case .none: return ByteBuffer()
    case .bytes(let bytes): return bytes.count <= Self.inlineBodyBytesMaximum ? bytes : nil
    case .file(let range):
      guard range.count <= Self.inlineBodyBytesMaximum else { return nil }
      var bytes = ByteBuffer(capacity: range.count)
      return EventLoop.appendCached(range, to: &bytes) ? bytes : nil
    }
  }
}
