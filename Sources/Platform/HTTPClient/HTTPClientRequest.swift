public import Core
public import HTTP
import Runtime

/// A request to send.
public struct HTTPClientRequest: Sendable {
  public var method: HTTPMethod
  public var url: HTTPClientURL
  /// Header fields. Fields that the client writes itself (Host, Content-Length, Transfer-Encoding, Connection
  /// and the like) are dropped.
  public var fields: HTTPFields
  public var body: HTTPRequestBody
  /// The total time, from waiting for a connection to the end of the response; nil for the client's default.
  public var timeout: Duration?

  public init(
    _ method: HTTPMethod = .get, _ url: HTTPClientURL, fields: HTTPFields = HTTPFields(),
    body: HTTPRequestBody = .none
  ) {
    self.method = method
    self.url = url
    self.fields = fields
    self.body = body
  }

  /// - Throws: `.malformedURL`.
  public init(
    _ method: HTTPMethod = .get, _ url: String, fields: HTTPFields = HTTPFields(),
    body: HTTPRequestBody = .none
  ) throws(HTTPClientError) {
    self.init(method, try HTTPClientURL(url), fields: fields, body: body)
  }
}

extension HTTPClientRequest {
  /// Fields that the client writes itself.
  private static let ownFields: [StaticString] = [
    "host", "content-length", "transfer-encoding", "connection", "keep-alive", "proxy-connection",
    "upgrade", "te", "trailer", "expect",
  ]

  var bodyLength: HTTPBodyLength {
    switch body {
    // Servers may require a Content-Length even for an empty body (RFC 9110 section 8.6).
    case .none: method == .post || method == .put || method == .patch ? .exactly(0) : .none
    case .bytes(let bytes): .exactly(bytes.count)
    case .producer(let producer): producer.length.map { .exactly($0) } ?? .unknown
    }
  }

  /// True if data follows the head.
  var hasBody: Bool {
    switch body {
    case .none: false
    case .bytes(let bytes): !bytes.isEmpty
    case .producer: true
    }
  }

  func head(_ configuration: HTTPClient.Configuration, _ version: HTTPVersion) -> HTTPRequestHead {
    var fields = fields
    for name in Self.ownFields where fields.contains(name) { fields.remove(name) }
    if let agent = configuration.userAgent, !fields.contains("user-agent") {
      fields.append("User-Agent", agent)
    }
    if version == .http2, case .exactly(let count) = bodyLength {
      fields.append("Content-Length", "\(count)")
    }
    return HTTPRequestHead(
      method, url.target, authority: url.authority, scheme: url.scheme, fields: fields)
  }
}

public enum HTTPRequestBody: Sendable {
  case none
  case bytes(ByteBuffer)
  case producer(HTTPBodyProducer)

  var isReplayable: Bool {
    if case .producer(let producer) = self { producer.isReplayable } else { true }
  }
}

/// A function that writes a request body incrementally.
public struct HTTPBodyProducer: Sendable {
  /// The exact length; nil if unknown.
  public var length: Int?
  /// True if `produce` can be called again for a retry.
  public var isReplayable: Bool
  /// Writes the body and returns optional trailers. Called on an event loop, it must not block.
  public var produce: @Sendable (HTTPBodySink) async throws -> HTTPFields?

  public init(
    length: Int? = nil, isReplayable: Bool = false,
    _ produce: @escaping @Sendable (HTTPBodySink) async throws -> HTTPFields?
  ) {
    self.length = length
    self.isReplayable = isReplayable
    self.produce = produce
  }
}

/// A producer that wrote a different length than announced.
public enum HTTPBodyError: Error, Hashable, Sendable {
  case wroteTooMuch
  case wroteTooLittle(bytesMissing: Int)
}

extension HTTPBodyError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .wroteTooMuch: "the body is longer than announced"
    case .wroteTooLittle(let bytes): "the body is \(bytes) bytes shorter than announced"
    }
  }
}

/// The destination for a request body that is written incrementally, with flow control.
///
/// `@unchecked Sendable`: confined to its event loop, which each call checks.
public final class HTTPBodySink: @unchecked Sendable {
  private let stream: any ClientStream
  private let loop: EventLoop
  private let timeout: Duration
  private let deadline: MonotonicInstant
  /// The remaining bytes of the announced length.
  private var remaining: Int?
  /// The error of the first failed write.
  private(set) var failure: HTTPClientError?

  init(
    _ stream: any ClientStream, on loop: EventLoop, length: Int?, timeout: Duration,
    until deadline: MonotonicInstant
  ) {
    self.stream = stream
    self.loop = loop
    self.timeout = timeout
    self.deadline = deadline
    remaining = length
  }

  /// Sends a piece, and suspends while too many bytes are unsent.
  ///
  /// - Throws: when the body can no longer be sent. Producers can rethrow the error: the response
  ///   determines the outcome of the request.
  public func write(_ piece: ByteBuffer) async throws(HTTPClientError) {
    precondition(loop.isCurrent, "the body must be written on its event loop")
    if let failure { throw failure }
    do throws(HTTPClientError) {
      if let remaining {
        guard piece.count <= remaining else { throw .bodyFailed(HTTPBodyError.wroteTooMuch) }
        self.remaining = remaining - piece.count
      }
      try await stream.write(piece, until: min(deadline, loop.deadline(in: timeout)))
    } catch {
      failure = error
      throw error
    }
  }

  func finish(_ trailers: HTTPFields?) throws(HTTPClientError) {
    do throws(HTTPClientError) {
      if let failure { throw failure }
      if let remaining, remaining > 0 {
        throw .bodyFailed(HTTPBodyError.wroteTooLittle(bytesMissing: remaining))
      }
      try stream.finish(trailers: trailers)
    } catch {
      failure = error
      throw error
    }
  }
}

/// A task that runs a body producer.
///
/// `@unchecked Sendable`: confined to its event loop, except for the release of the last reference.
final class BodySender: @unchecked Sendable {
  private var task: Task<Void, Never>?
  private(set) var isDone = false
  /// An error of this side; nil when the stream reports the reason itself.
  private(set) var failure: HTTPClientError?

  init(_ producer: HTTPBodyProducer, to sink: HTTPBodySink, _ stream: any ClientStream, on loop: EventLoop) {
    task = loop.spawn { [weak self] in
      do {
        try sink.finish(try await producer.produce(sink))
        self?.isDone = true
      } catch {
        self?.isDone = true
        switch sink.failure {
        // The stream reports the reason.
        case .respondedEarly?, .connectionLost?, .reset?, .cancelled?, .malformedResponse?: return
        case let failure?: self?.failure = failure
        case nil: self?.failure = .bodyFailed(error)
        }
        stream.cancel()
      }
    }
  }

  deinit { task?.cancel() }
}
