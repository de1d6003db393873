import Core
import HTTP
import Observability
import Runtime

/// An HTTP/2 stream of the server: reads the request body and writes the response.
///
/// `@unchecked Sendable`: used by the task of the stream, on the connection's event loop.
final class HTTP2ServerStream: @unchecked Sendable {
  /// The state of the response.
  enum WriteState {
    case nothing
    /// The remaining bytes of Content-Length.
    case left(Int)
    case open
    /// For HEAD and statuses without a body.
    case discarded
    case finished
    /// The response is incomplete.
    case broken
  }

  let stream: HTTP2Stream
  let connection: HTTP2Connection
  /// The request id for log lines.
  let current: CurrentRequest
  let began: MonotonicInstant
  let bodyLength: HTTPBodyLength
  var writing = WriteState.nothing
  var bodyBytesIn = 0
  var bodyBytesOut = 0
  /// The total time spent waiting for the request body.
  private var waitedNanoseconds: UInt64 = 0

  init(_ stream: HTTP2Stream, _ connection: HTTP2Connection, _ current: CurrentRequest) {
    self.stream = stream
    self.connection = connection
    self.current = current
    began = connection.loop.now
    bodyLength =
      if let count = stream.contentLength, count > 0 {
        .exactly(count)
      } else {
        stream.hasEnded || stream.contentLength == 0 ? .none : .unknown
      }
  }

  /// An error that is known before the handler runs, such as a field or body over its limit.
  var headError: HTTPError? {
    if let error = Self.messageError(of: stream) { return error }
    let limit = connection.context.configuration.limits.bodyBytesMaximum
    if let count = stream.contentLength, count > limit { return .bodyTooLarge(limit: limit) }
    return nil
  }

  private static func messageError(of stream: HTTP2Stream) -> HTTPError? {
    switch stream.messageError {
    case .fieldsTooLarge?: HTTPError(431, code: "fields_too_large", "the fields are too large")
    case .tooManyFields?: HTTPError(431, code: "too_many_fields", "there are too many fields")
    case nil: nil
    }
  }

  // MARK: The request body

  /// The next piece of the request body; nil at its end.
  ///
  /// - Parameter hasResponded: the response has begun, which makes 100 (Continue) obsolete.
  func nextChunk(hasResponded: Bool) async throws(HTTPError) -> ByteBuffer? {
    while true {
      if stream.wasReset { throw lost() }
      let piece = connection.session.take(from: stream)
      if !piece.isEmpty {
        stream.expectsContinue = false
        bodyBytesIn += piece.count
        connection.wakeWriter()
        let limit = connection.context.configuration.limits.bodyBytesMaximum
        if bodyBytesIn > limit { throw .bodyTooLarge(limit: limit) }
        return piece
      }
      if stream.hasEnded {
        // The trailers may have exceeded their limit.
        if let error = Self.messageError(of: stream) { throw error }
        return nil
      }
      try requestBody(hasResponded: hasResponded)
      try await waitForBody()
    }
  }

  private func requestBody(hasResponded: Bool) throws(HTTPError) {
    guard stream.expectsContinue && !hasResponded else { return }
    stream.expectsContinue = false
    var fields = HTTP2FieldBlock()
    fields.append(":status", 100)
    try connection.withSession { session throws(HTTP2ConnectionError) in
      try session.sendInformational(fields, on: stream)
    }
  }

  /// Waits for more of the body. The minimum data rate applies to the time that the server waited, not to the
  /// time that the handler took between two pieces.
  func waitForBody() async throws(HTTPError) {
    let context = connection.context
    let loop = connection.loop
    let start = loop.now
    let allowed = context.configuration.timeouts.timeout(context.bodyNanoseconds, for: bodyBytesIn)
    let left = allowed > waitedNanoseconds ? allowed - waitedNanoseconds : 0
    let hasArrived = await stream.waitToRead(until: start.advanced(nanoseconds: left))
    waitedNanoseconds += loop.now.nanoseconds - start.nanoseconds
    if !hasArrived { throw HTTPError(408, code: "body_timeout", "the body did not arrive in time") }
  }

  /// The error for a stream that was closed during the request.
  func lost() -> HTTPError {
    .connectionLost(stream.hasTimedOut ? .timedOut : .closed)
  }

  // MARK: The end

  /// Discards the rest of the request after the handler has returned.
  func end() {
    if hasFinished {
      let context = connection.context
      connection.session.drain(
        stream, upTo: stream.expectsContinue ? -1 : context.configuration.unreadBodyBytesMaximum,
        until: connection.loop.now.advanced(nanoseconds: context.bodyNanoseconds))
    } else {
      connection.session.reset(stream, .internalError)
    }
    connection.wakeWriter()
  }
}

extension HTTP2ServerStream {
  /// The number of unsent bytes above which handlers wait.
  private static let highWaterBytes = 64 << 10
  /// The size of file reads.
  private static let fileChunkBytes = 64 << 10

  var hasFinished: Bool {
    if case .finished = writing { return true }
    return false
  }

  func start(
    _ status: HTTPStatus, _ fields: HTTPFields, adding added: HTTPFields, _ length: HTTPBodyLength,
    id: RequestID, isHead: Bool
  ) throws(HTTPError) {
    if stream.wasReset { throw lost() }
    connection.prepareHead(status, fields, adding: added, length, id: id)
    let isEmpty = isHead || status.forbidsBody || length == .none || length == .exactly(0)
    if isHead || status.forbidsBody {
      writing = .discarded
    } else {
      writing =
        switch length {
        case .none: .left(0)
        case .exactly(let count): .left(count)
        case .unknown: .open
        }
    }
    try connection.withSession { session throws(HTTP2ConnectionError) in
      try session.respond(connection.fields, on: stream, hasBody: !isEmpty)
    }
  }

  func write(_ buffer: ByteBuffer) throws(HTTPError) {
    switch writing {
    case .discarded:
      return
    case .left(let count):
      guard buffer.count <= count else { throw failResponse(.wroteTooMuch) }
      writing = .left(count - buffer.count)
    case .open:
      break
    case .nothing:
      preconditionFailure("the response has not begun")
    case .finished, .broken:
      throw failResponse(.wroteAfterEnd)
    }
    if buffer.isEmpty { return }
    if stream.wasReset {
      writing = .broken
      throw lost()
    }
    try connection.withSession { session throws(HTTP2ConnectionError) in try session.write(buffer, on: stream)
    }
    bodyBytesOut += buffer.count
  }

  /// Sends part of a file at the pace of the client.
  func send(_ range: FileRange) async throws(HTTPError) {
    if case .discarded = writing { return }
    if case .left(let count) = writing, range.count > count { throw failResponse(.wroteTooMuch) }
    var offset = range.offset
    var left = range.count
    while left > 0 {
      let count = min(left, Self.fileChunkBytes)
      var piece = ByteBuffer(capacity: count)
      do throws(NetworkError) {
        let part = FileRange(descriptor: range.descriptor, offset: offset, count: count)
        try await connection.loop.read(part, into: &piece)
      } catch {
        writing = .broken
        throw .connectionLost(error)
      }
      try write(piece)
      try await flushIfFull()
      offset += Int64(count)
      left -= count
    }
  }

  /// Ends the response and waits until most of it was sent.
  func finish(trailers: HTTPFields?) async throws(HTTPError) {
    var block: HTTP2FieldBlock?
    switch writing {
    case .left(let count) where count > 0: throw failResponse(.wroteTooLittle(bytesMissing: count))
    case .open:
      if let trailers, !trailers.isEmpty {
        block = HTTP2FieldBlock()
        block?.append(trailers, isResponse: true)
      }
    case .nothing: preconditionFailure("the response has not begun")
    case .finished: return
    case .broken: throw failResponse(.wroteAfterEnd)
    case .left, .discarded: break
    }
    try connection.withSession { session throws(HTTP2ConnectionError) in
      try session.finish(stream, trailers: block)
    }
    writing = .finished
    try await flushIfFull()
    if stream.outboundCount > 0 { stream.expectSent(by: deadline) }
  }

  private func failResponse(_ error: HandlerError) -> HTTPError {
    writing = .broken
    return .internalFailure(error)
  }

  // MARK: Sending

  /// Sends buffered output as far as the flow-control window allows.
  func flush() throws(HTTPError) {
    if stream.wasReset {
      writing = .broken
      throw lost()
    }
    connection.wakeWriter()
  }

  /// Waits while too many bytes are unsent.
  func flushIfFull() async throws(HTTPError) {
    connection.wakeWriter()
    guard stream.outboundCount > Self.highWaterBytes else { return }
    let wasInTime = await stream.waitToWrite(below: Self.highWaterBytes / 2, until: deadline)
    if !wasInTime || stream.wasReset {
      writing = .broken
      throw lost()
    }
  }

  /// The deadline for sending the buffered output.
  private var deadline: MonotonicInstant {
    let context = connection.context
    let allowance = context.configuration.timeouts.timeout(
      context.responseNanoseconds, for: stream.outboundCount)
    return connection.loop.now.advanced(nanoseconds: allowance)
  }
}

extension Exchange {
  /// Serves the request of an HTTP/2 stream.
  static func serve(_ httpStream: HTTP2ServerStream) async {
    var exchange = Exchange(.http2(httpStream), id: httpStream.connection.context.ids.next())
    exchange.request = httpStream.stream.request
    if let id = exchange.acceptedID { exchange.id = id }
    exchange.recordForwarding()
    exchange.begin(as: httpStream.current)
    await exchange.runHandler(httpStream)
  }

  private mutating func runHandler(_ httpStream: HTTP2ServerStream) async {
    let context = httpStream.connection.context
    context.metrics.requestsInFlight.increment()
    var failure: HTTPError?
    do throws(HTTPError) {
      if let error = httpStream.headError {
        context.metrics.recordRejection(error.code)
        throw error
      }
      try await context.handler.respond(to: &self)
      if status == nil { throw .internalFailure(HandlerError.didNotRespond) }
      if !httpStream.hasFinished { try await httpStream.finish(trailers: nil) }
    } catch {
      failure = error
      await sendErrorResponse(error)
    }
    httpStream.end()
    context.metrics.requestsInFlight.decrement()
    record(httpStream.began, failure)
  }
}
