import Core
import HTTP
import Runtime
import TLS

/// The protocol-specific part of an exchange.
///
/// `HTTP1ServerStream` is stored in memory that the function serving the connection allocates. As a class,
/// each access would pay for exclusivity checks and reference counts; in an enum that owns it, it would be
/// moved with every call.
enum HTTPStream {
  case http1(UnsafeMutablePointer<HTTP1ServerStream>)
  case http2(HTTP2ServerStream)

  // MARK: The connection

  var context: HTTPServerContext {
    switch self {
    case .http1(let httpStream): httpStream.pointee.context
    case .http2(let httpStream): httpStream.connection.context
    }
  }

  var loop: EventLoop {
    switch self {
    case .http1(let httpStream): httpStream.pointee.loop
    case .http2(let httpStream): httpStream.connection.loop
    }
  }

  var peer: SocketAddress? {
    switch self {
    case .http1(let httpStream): httpStream.pointee.peer
    case .http2(let httpStream): httpStream.connection.peer
    }
  }

  var accepted: AcceptedConnection? {
    switch self {
    case .http1(let httpStream): httpStream.pointee.activity.accepted
    case .http2(let httpStream): httpStream.connection.client.accepted
    }
  }

  var isDraining: Bool {
    switch self {
    case .http1(let httpStream): httpStream.pointee.transport.isDraining
    case .http2(let httpStream): httpStream.connection.isDraining
    }
  }

  // MARK: The request

  var bodyLength: HTTPBodyLength {
    switch self {
    case .http1(let httpStream): httpStream.pointee.framing.body
    case .http2(let httpStream): httpStream.bodyLength
    }
  }

  var trailers: HTTPFields {
    switch self {
    case .http1(let httpStream): httpStream.pointee.trailers
    case .http2(let httpStream): httpStream.stream.trailers
    }
  }

  var bodyBytesIn: Int {
    switch self {
    case .http1(let httpStream): httpStream.pointee.bodyBytesIn
    case .http2(let httpStream): httpStream.bodyBytesIn
    }
  }

  var bodyBytesOut: Int {
    switch self {
    case .http1(let httpStream): httpStream.pointee.bodyBytesOut
    case .http2(let httpStream): httpStream.bodyBytesOut
    }
  }

  @inline(__always)
  func nextChunk(hasResponded: Bool) async throws(HTTPError) -> ByteBuffer? {
    switch self {
    case .http1(let httpStream): try await httpStream.pointee.nextChunk(hasResponded: hasResponded)
    case .http2(let httpStream): try await httpStream.nextChunk(hasResponded: hasResponded)
    }
  }

  // MARK: The response

  var hasFinished: Bool {
    switch self {
    case .http1(let httpStream): httpStream.pointee.hasFinished
    case .http2(let httpStream): httpStream.hasFinished
    }
  }

  /// Marks the response as incomplete, so that the connection or stream is aborted.
  func abortResponse() {
    switch self {
    case .http1(let httpStream): httpStream.pointee.writing = .broken
    case .http2(let httpStream): httpStream.writing = .broken
    }
  }

  /// Closes an HTTP/1.1 connection after the response, when the start of the next request is unknown.
  func closeAfterwards() {
    if case .http1(let httpStream) = self { httpStream.pointee.framing.keepsAlive = false }
  }

  @inline(__always)
  func write(_ buffer: ByteBuffer) throws(HTTPError) {
    switch self {
    case .http1(let httpStream): try httpStream.pointee.write(buffer)
    case .http2(let httpStream): try httpStream.write(buffer)
    }
  }

  @inline(__always)
  func send(_ range: FileRange) async throws(HTTPError) {
    switch self {
    case .http1(let httpStream): try await httpStream.pointee.send(range)
    case .http2(let httpStream): try await httpStream.send(range)
    }
  }

  @inline(__always)
  func flush() async throws(HTTPError) {
    switch self {
    case .http1(let httpStream): try await httpStream.pointee.flush()
    case .http2(let httpStream): try httpStream.flush()
    }
  }

  @inline(__always)
  func flushIfFull() async throws(HTTPError) {
    switch self {
    case .http1(let httpStream): try await httpStream.pointee.flushIfFull()
    case .http2(let httpStream): try await httpStream.flushIfFull()
    }
  }

  @inline(__always)
  func finish(trailers: HTTPFields?) async throws(HTTPError) {
    switch self {
    case .http1(let httpStream): try await httpStream.pointee.finish(trailers: trailers)
    case .http2(let httpStream): try await httpStream.finish(trailers: trailers)
    }
  }
}
