public import Core
public import HTTP
import Runtime

/// A response whose head has arrived and whose body is read on demand. Releasing it before the end cancels
/// the request.
///
/// `@unchecked Sendable`: used by one task at a time; its stream is confined to the event loop of the
/// connection.
public final class HTTPClientResponse: @unchecked Sendable {
  public let head: HTTPResponseHead
  public let version: HTTPVersion
  /// The body length stated by the server; 0 for HEAD, whose fields describe the response to GET.
  public let contentLength: Int?

  private let stream: any ClientStream
  private let loop: EventLoop
  private let limits: Limits
  /// Retained so that the request body continues to be sent while the response is read.
  private let sending: BodySender?
  private var hasEnded = false
  private var count = 0

  struct Limits {
    var bodyBytesMaximum: Int
    var timeout: Duration
    var deadline: MonotonicInstant
  }

  /// - Parameter hasBody: the method and status allow a body.
  init(
    _ head: HTTPResponseHead, _ stream: any ClientStream, on loop: EventLoop, sending: BodySender?,
    hasBody: Bool, limits: Limits
  ) {
    version = stream.version
    self.stream = stream
    self.loop = loop
    self.sending = sending
    self.limits = limits
    contentLength = hasBody ? stream.contentLength : 0
    self.head = head
  }

  public var status: HTTPStatus { head.status }

  public var fields: HTTPFields { head.fields }

  /// The trailer fields, available at the end of the body.
  public var trailers: HTTPFields { hasEnded ? stream.trailers : HTTPFields() }

  // MARK: The body

  /// The next piece of the body; nil at its end. Flow control applies while it is not called.
  public func nextChunk() async throws(HTTPClientError) -> ByteBuffer? {
    if loop.isCurrent { return try await pull() }
    return try await loop.run { () async throws(HTTPClientError) in try await self.pull() }
  }

  /// Reads the rest of the body.
  ///
  /// - Throws: `.limitExceeded(.responseBody)` over `limit` bytes; then the request is cancelled.
  public func collect(limit: Int) async throws(HTTPClientError) -> ByteBuffer {
    if loop.isCurrent { return try await pullAll(limit) }
    return try await loop.run { () async throws(HTTPClientError) in try await self.pullAll(limit) }
  }

  /// Cancels the request.
  public func cancel() async {
    if loop.isCurrent { return stream.cancel() }
    await loop.run { self.stream.cancel() }
  }

  private func pullAll(_ limit: Int) async throws(HTTPClientError) -> ByteBuffer {
    if let contentLength, contentLength > limit {
      stream.cancel()
      throw .limitExceeded(.responseBody, limit: limit)
    }
    var body = ByteBuffer()
    while let piece = try await pull() {
      guard piece.count <= limit - body.count else {
        stream.cancel()
        throw .limitExceeded(.responseBody, limit: limit)
      }
      if body.isEmpty { body = piece } else { body.append(piece) }
    }
    return body
  }

  private func pull() async throws(HTTPClientError) -> ByteBuffer? {
    if hasEnded { return nil }
    let deadline = loop.deadline(in: limits.timeout)
    let piece: ByteBuffer?
    do throws(HTTPClientError) {
      piece = try await stream.nextChunk(until: min(deadline, limits.deadline))
    } catch {
      stream.cancel()
      if case .timedOut(_, let mayHaveBeenProcessed) = error, limits.deadline < deadline {
        throw .timedOut(.request, mayHaveBeenProcessed: mayHaveBeenProcessed)
      }
      throw error
    }
    guard let piece else {
      hasEnded = true
      return nil
    }
    count += piece.count
    if count > limits.bodyBytesMaximum {
      stream.cancel()
      throw .limitExceeded(.responseBody, limit: limits.bodyBytesMaximum)
    }
    return piece
  }

  // MARK: Discarding

  /// Limit on the rest of an unwanted response that is read to reuse the connection.
  private static let discardedBytesMaximum = 64 << 10

  /// Reads a short rest of the response, or cancels the request. Must be called on the event loop.
  func discard() async {
    var left = Self.discardedBytesMaximum
    if let length = stream.contentLength, length > left { return stream.cancel() }
    do throws(HTTPClientError) {
      while let piece = try await pull() {
        left -= piece.count
        if left < 0 { return stream.cancel() }
      }
    } catch {
      stream.cancel()
    }
  }
}
