import Core
import HTTP
import Observability
import Runtime
import TLS

/// The server side of an HTTP/1.1 connection: reads request bodies, writes responses, and tracks whether the
/// connection can be reused.
struct HTTP1ServerStream: ~Copyable {
  /// The state of the request body.
  enum ReadState {
    case ended
    case left(Int)
    case chunked
    /// The body is malformed or incomplete, so the start of the next request is unknown.
    case failed
  }

  /// The state of the response.
  enum WriteState {
    case nothing
    /// The remaining bytes of Content-Length.
    case left(Int)
    case chunked
    case untilClose
    /// For HEAD and statuses without a body.
    case discarded
    case finished
    /// The response is incomplete.
    case broken
  }

  var transport: Transport
  /// Cached: it is read several times per request.
  let loop: EventLoop
  let activity: ConnectionActivity
  let context: HTTPServerContext
  /// The request id for log lines.
  let current = CurrentRequest()
  var parser: HTTP1RequestParser
  var framing = HTTP1Framing()
  var reading = ReadState.ended
  var writing = WriteState.nothing
  var chunks: HTTP1ChunkedDecoder
  var trailers = HTTPFields()
  /// The client waits for 100 (Continue).
  var awaitsContinue = false
  /// The connection can be reused, as announced in the response head.
  var keepsAlive = false
  var requests = 0
  var bodyBytesIn = 0
  var bodyBytesOut = 0
  /// The total time spent waiting for the request body.
  private var waitedNanoseconds: UInt64 = 0
  private var cachedPeer: SocketAddress?
  /// Created by the first request that could have been handled inline.
  private var inlineResponder: HTTP1InlineResponder?
  /// Receives the connection after the handler has upgraded it.
  var upgradeHandler: (@Sendable (consuming Transport) async -> Void)?
  /// Writes the rest of the response after the handler has returned.
  var streamedBody: ResponseWriter.Body?

  init(_ transport: consuming Transport, _ context: HTTPServerContext) {
    loop = transport.loop
    activity = transport.activity
    self.transport = transport
    self.context = context
    parser = HTTP1RequestParser(limits: context.configuration.limits)
    chunks = HTTP1ChunkedDecoder(limits: context.configuration.limits)
  }

  /// The address of the peer, requested from the kernel only once.
  var peer: SocketAddress? {
    mutating get {
      if cachedPeer == nil { cachedPeer = transport.peerAddress }
      return cachedPeer
    }
  }

  // MARK: Waiting for a request

  /// True when `awaitRequest` may handle requests on the event loop.
  var respondsInline: Bool { inlineResponder != nil }

  /// Waits for a request, while the event loop responds to plain ones (see `HTTP1InlineResponder`).
  ///
  /// - Parameters:
  ///   - deadline: the deadline for the first request.
  ///   - timeout: the time to wait after each inline response, in nanoseconds.
  /// - Returns: the number of bytes received, 0 at the end of the stream, nil when the caller must wait
  ///   again.
  mutating func awaitRequest(
    until deadline: MonotonicInstant, timeout: UInt64
  ) async throws(NetworkError) -> Int? {
    // The last response on a connection must announce its end, which inline responses do not.
    let remaining = context.configuration.requestsPerConnectionMaximum - 1 - requests
    guard let inlineResponder, remaining > 0, !context.recordsRequests else {
      // A server without addresses gets each connection for a request that is on its way, so a new connection is not idle.
      let isIdle = requests > 0 || !context.configuration.addresses.isEmpty
      return try await transport.receive(until: deadline, yieldsToDraining: isIdle)
    }
    inlineResponder.begin(timeout: timeout, requestsMaximum: remaining)
    defer { requests += inlineResponder.count }
    return try await transport.receive(until: deadline, yieldsToDraining: true, inline: inlineResponder)
  }

  mutating func begin(_ request: HTTPRequestHead, _ framing: HTTP1Framing) {
    if let handler = context.inlineHandler, request.method == .get {
      if inlineResponder == nil { inlineResponder = HTTP1InlineResponder(context, handler) }
      inlineResponder?.learn(request, framing)
    }
    begin(framing)
  }

  mutating func begin(_ framing: HTTP1Framing) {
    self.framing = framing
    requests += 1
    writing = .nothing
    bodyBytesIn = 0
    bodyBytesOut = 0
    awaitsContinue = framing.expectsContinue
    switch framing.body {
    case .none:
      reading = .ended
      return
    case .exactly(let count):
      reading = .left(count)
    case .unknown:
      reading = .chunked
      chunks = HTTP1ChunkedDecoder(limits: context.configuration.limits)
    }
    waitedNanoseconds = 0
    trailers = HTTPFields()
  }

  // MARK: The request body

  var hasFinished: Bool {
    if case .finished = writing { return true }
    return false
  }

  var hasReadBody: Bool {
    if case .ended = reading { return true }
    return false
  }

  /// The next piece of the request body; nil at its end.
  ///
  /// - Parameter hasResponded: the response has begun, which makes 100 (Continue) obsolete.
  mutating func nextChunk(hasResponded: Bool) async throws(HTTPError) -> ByteBuffer? {
    while true {
      switch reading {
      case .ended:
        return nil
      case .failed:
        throw HTTP1Error.malformed("the body is malformed").asHTTPError
      case .left(let count):
        if let piece = takePiece(count) { return piece }
      case .chunked:
        let step: HTTP1ChunkedDecoder.Step
        do throws(HTTP1Error) {
          step = try chunks.next(from: &transport.input)
        } catch {
          throw fail(error.asHTTPError)
        }
        switch step {
        case .data(let piece):
          return count(piece)
        case .end(let fields):
          trailers = fields
          reading = .ended
          return nil
        case .needsMore:
          break
        }
      }
      try await receive(hasResponded: hasResponded)
    }
  }

  /// The received part of the `left` remaining bytes; nil when there is none.
  private mutating func takePiece(_ left: Int) -> ByteBuffer? {
    if transport.input.isEmpty { return nil }
    let piece = transport.input.split(min(left, transport.input.count))
    reading = piece.count == left ? .ended : .left(left - piece.count)
    return count(piece)
  }

  private mutating func count(_ piece: ByteBuffer) -> ByteBuffer {
    awaitsContinue = false
    bodyBytesIn += piece.count
    return piece
  }

  /// Waits for more of the body. The minimum data rate applies to the time that the server waited, not to the
  /// time that the handler took between two pieces.
  private mutating func receive(hasResponded: Bool) async throws(HTTPError) {
    if awaitsContinue && !hasResponded {
      awaitsContinue = false
      transport.output.append("HTTP/1.1 100 Continue\r\n\r\n")
    }
    // The client may wait for buffered output before it sends more.
    if transport.outputCount > 0 { try await flush() }
    let began = loop.now
    let allowed = context.configuration.timeouts.timeout(context.bodyNanoseconds, for: bodyBytesIn)
    let left = allowed > waitedNanoseconds ? allowed - waitedNanoseconds : 0
    // Otherwise clients could occupy all connections of a port by announcing bodies. After the response, sending slowly does not help.
    if hasResponded || bodyBytesIn == 0 { activity.markIdle() }
    defer { if !hasResponded { activity.markBusy() } }
    let received: Int
    do throws(NetworkError) {
      received = try await transport.receive(until: began.advanced(nanoseconds: left))
    } catch {
      throw fail(error == .timedOut ? Self.bodyTimedOut : .connectionLost(error))
    }
    waitedNanoseconds += loop.now.nanoseconds - began.nanoseconds
    if received == 0 { throw fail(HTTP1Error.truncated.asHTTPError) }
  }

  private mutating func fail(_ error: HTTPError) -> HTTPError {
    reading = .failed
    return error
  }

  private static var bodyTimedOut: HTTPError {
    HTTPError(408, code: "body_timeout", "the body did not arrive in time", connection: .close)
  }
}

/// A contract violation of a handler.
enum HandlerError: Error {
  case wroteAfterEnd
  case wroteTooMuch
  case wroteTooLittle(bytesMissing: Int)
  case didNotRespond
}

extension HTTP1ServerStream {
  /// Writes the response head and decides whether the connection is kept.
  ///
  /// - Parameter isComplete: the whole body follows now, so no more of the request body will be read.
  mutating func start(
    _ status: HTTPStatus, _ fields: HTTPFields, adding added: HTTPFields, _ length: HTTPBodyLength,
    id: RequestID, isHead: Bool, isHTTP10: Bool, isComplete: Bool
  ) {
    let forbidsBody = status.forbidsBody
    let delimitsByClosing = length == .unknown && isHTTP10 && !isHead && !forbidsBody
    keepsAlive = canKeepAlive(isComplete: isComplete) && !delimitsByClosing
    Self.appendHead(
      status, fields, adding: added, id, date: context.dateHeader(of: loop), now: loop.now, context.time,
      to: &transport.output)
    // Upgrade must be listed in Connection (RFC 9110 section 7.8). Only 426 responses have it here.
    if status.code == 426 { transport.output.append("Connection: Upgrade\r\n") }
    Self.appendEnd(
      forbidsBody ? nil : length, isHTTP10: isHTTP10, keepsAlive: keepsAlive, to: &transport.output)
    if isHead || forbidsBody {
      writing = .discarded
    } else {
      writing =
        switch length {
        case .none: .left(0)
        case .exactly(let count): .left(count)
        case .unknown: isHTTP10 ? .untilClose : .chunked
        }
    }
  }

  mutating func startUpgrade(_ fields: HTTPFields, adding added: HTTPFields, id: RequestID) {
    Self.appendHead(
      101, fields, adding: added, id, date: context.dateHeader(of: loop), now: loop.now, context.time,
      to: &transport.output)
    transport.output.append("Connection: Upgrade\r\n\r\n")
    writing = .finished
    keepsAlive = false
  }

  // Static, with one buffer for the whole head: each access to the connection's output is a call.

  static func appendHead(
    _ status: HTTPStatus, _ fields: HTTPFields, adding added: HTTPFields, _ id: RequestID,
    date: DateHeaderCache,
    now: MonotonicInstant, _ time: any TimeSource, to output: inout ByteBuffer
  ) {
    HTTP1Writer.append(status, to: &output)
    date.append(to: &output, now: now, time)
    if !added.isEmpty { HTTP1Writer.append(response: added, to: &output) }
    if !fields.isEmpty { HTTP1Writer.append(response: fields, to: &output) }
    output.append("X-Request-Id: ")
    id.append(to: &output)
    output.append("\r\n")
  }

  /// - Parameter length: nil when the status forbids a body.
  static func appendEnd(
    _ length: HTTPBodyLength?, isHTTP10: Bool, keepsAlive: Bool, to output: inout ByteBuffer
  ) {
    switch length {
    case HTTPBodyLength.none?: output.append("Content-Length: 0\r\n")
    case .exactly(let count)?: HTTP1Writer.append(contentLength: count, to: &output)
    case .unknown? where !isHTTP10: output.append("Transfer-Encoding: chunked\r\n")
    case .unknown?, nil: break
    }
    if !keepsAlive {
      output.append("Connection: close\r\n\r\n")
    } else if isHTTP10 {
      output.append("Connection: keep-alive\r\n\r\n")
    } else {
      output.append("\r\n")
    }
  }

  private func canKeepAlive(isComplete: Bool) -> Bool {
    guard framing.keepsAlive, requests < context.configuration.requestsPerConnectionMaximum,
      !transport.isDraining
    else { return false }
    switch reading {
    case .ended: return true
    case .failed: return false
    // A client that never received 100 (Continue) may or may not send the body.
    case .left, .chunked: break
    }
    if awaitsContinue { return false }
    guard isComplete, case .left(let count) = reading else { return true }
    return count <= context.configuration.unreadBodyBytesMaximum + transport.input.count
  }

  // MARK: The body

  mutating func write(_ buffer: ByteBuffer) throws(HTTPError) {
    switch writing {
    case .discarded:
      return
    case .left(let count):
      guard buffer.count <= count else { throw failResponse(.wroteTooMuch) }
      writing = .left(count - buffer.count)
      transport.write(buffer)
    case .chunked:
      if buffer.isEmpty { return }
      HTTP1Writer.append(chunkOf: buffer.count, to: &transport.output)
      transport.write(buffer)
      HTTP1Writer.appendChunkEnd(to: &transport.output)
    case .untilClose:
      transport.write(buffer)
    case .nothing:
      preconditionFailure("the response has not begun")
    case .finished, .broken:
      throw failResponse(.wroteAfterEnd)
    }
    bodyBytesOut += buffer.count
  }

  mutating func send(_ range: FileRange) async throws(HTTPError) {
    switch writing {
    case .discarded:
      return
    case .left(let count):
      guard range.count <= count else { throw failResponse(.wroteTooMuch) }
      writing = .left(count - range.count)
    case .chunked:
      if range.count == 0 { return }
      HTTP1Writer.append(chunkOf: range.count, to: &transport.output)
    case .untilClose:
      break
    case .nothing:
      preconditionFailure("the response has not begun")
    case .finished, .broken:
      throw failResponse(.wroteAfterEnd)
    }
    do throws(NetworkError) {
      try await transport.send(range, until: responseDeadline(for: range.count + transport.outputCount))
    } catch {
      writing = .broken
      throw .connectionLost(error)
    }
    bodyBytesOut += range.count
    if case .chunked = writing { HTTP1Writer.appendChunkEnd(to: &transport.output) }
  }

  mutating func finish(trailers: HTTPFields?) async throws(HTTPError) {
    switch writing {
    case .left(let count) where count > 0: throw failResponse(.wroteTooLittle(bytesMissing: count))
    case .chunked: HTTP1Writer.appendLastChunk(trailers: trailers ?? HTTPFields(), to: &transport.output)
    case .nothing: preconditionFailure("the response has not begun")
    case .finished: return
    case .broken: throw failResponse(.wroteAfterEnd)
    case .left, .discarded, .untilClose: break
    }
    writing = .finished
    try await flush()
  }

  private mutating func failResponse(_ error: HandlerError) -> HTTPError {
    writing = .broken
    keepsAlive = false
    return .internalFailure(error)
  }

  // MARK: Sending

  mutating func flush() async throws(HTTPError) {
    do throws(NetworkError) {
      try await transport.flush(until: responseDeadline(for: transport.outputCount))
    } catch {
      writing = .broken
      throw .connectionLost(error)
    }
  }

  mutating func flushIfFull() async throws(HTTPError) {
    do throws(NetworkError) {
      try await transport.flushIfFull(until: responseDeadline(for: transport.outputCount))
    } catch {
      writing = .broken
      throw .connectionLost(error)
    }
  }

  private func responseDeadline(for count: Int) -> MonotonicInstant {
    let allowance = context.configuration.timeouts.timeout(context.responseNanoseconds, for: count)
    return loop.now.advanced(nanoseconds: allowance)
  }
}
