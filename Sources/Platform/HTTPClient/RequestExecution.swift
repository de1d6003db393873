import Core
import HTTP
import Observability
import Runtime

/// One call of `HTTPClient.execute`, with its retries. Confined to one event loop.
struct RequestExecution {
  private let pools: PerLoopPool
  private let loop: EventLoop
  private let settings: ClientSettings
  private let began: MonotonicInstant
  private let deadline: MonotonicInstant
  private var request: HTTPClientRequest
  /// The body was started and can be sent again only if it is replayable.
  private var hasBegunBody = false

  private init(_ request: HTTPClientRequest, on pools: PerLoopPool) {
    self.request = request
    self.pools = pools
    loop = pools.loop
    settings = pools.settings
    began = pools.loop.now
    let timeout = request.timeout ?? pools.settings.configuration.timeouts.request
    deadline = timeout.map { pools.loop.deadline(in: $0) } ?? MonotonicInstant(nanoseconds: .max)
  }

  private var configuration: HTTPClient.Configuration { settings.configuration }
  private var canSendBody: Bool { !hasBegunBody || request.body.isReplayable }

  static func run(
    _ request: HTTPClientRequest, on pools: PerLoopPool
  ) async throws(HTTPClientError) -> HTTPClientResponse {
    var execution = RequestExecution(request, on: pools)
    do throws(HTTPClientError) {
      let response = try await execution.retry()
      let took = pools.loop.now.since(execution.began).wholeNanoseconds
      pools.settings.metrics?.recordResponse(response.status, in: took)
      return response
    } catch {
      pools.settings.metrics?.recordFailure(error)
      throw error
    }
  }

  private mutating func retry() async throws(HTTPClientError) -> HTTPClientResponse {
    let policy = configuration.retries
    var attempt = 1
    while true {
      let pause: Duration
      do throws(HTTPClientError) {
        let response = try await send()
        let now = settings.time.wall.seconds
        guard
          let delay = policy.pause(
            response: response.head, request.method, attempt: attempt, canSendBody: canSendBody, now: now),
          loop.deadline(in: delay) < deadline
        else { return response }
        pause = delay
        await response.discard()
      } catch {
        guard policy.retries(error, request.method, attempt: attempt, canSendBody: canSendBody) else {
          throw error
        }
        pause = policy.pause(after: error, attempt: attempt, settings.random)
        if loop.deadline(in: pause) >= deadline { throw error }
      }
      settings.metrics?.retries.increment()
      attempt += 1
      do {
        try await loop.sleep(for: pause)
      } catch {
        throw .cancelled
      }
    }
  }

  // MARK: One attempt

  private mutating func send() async throws(HTTPClientError) -> HTTPClientResponse {
    if deadline <= loop.now { throw .timedOut(.request, mayHaveBeenProcessed: false) }
    let stream = try await open()
    var sending: BodySender?
    do throws(HTTPClientError) {
      sending = try sendBody(to: stream)
      let head = try await response(on: stream, sending)
      let limits = HTTPClientResponse.Limits(
        bodyBytesMaximum: configuration.limits.bodyBytesMaximum, timeout: configuration.timeouts.body,
        deadline: deadline)
      return HTTPClientResponse(
        head, stream, on: loop, sending: sending,
        hasBody: request.method != .head && !head.status.forbidsBody, limits: limits)
    } catch {
      stream.cancel()
      throw sending?.failure ?? error
    }
  }

  private func open() async throws(HTTPClientError) -> any ClientStream {
    let pool = try pools.pool(for: Origin(request.url))
    switch try await pool.acquire(until: deadline) {
    case .http1(let connection):
      return try connection.open(request.head(configuration, .http11), body: request.bodyLength)
    case .http2(let connection):
      return try connection.open(request.head(configuration, .http2), hasBody: request.hasBody)
    }
  }

  private mutating func sendBody(to stream: any ClientStream) throws(HTTPClientError) -> BodySender? {
    switch request.body {
    case .none: return nil
    case .bytes(let bytes):
      if !bytes.isEmpty { try stream.writeAll(bytes) }
      return nil
    case .producer(let producer):
      hasBegunBody = true
      let sink = HTTPBodySink(
        stream, on: loop, length: producer.length, timeout: configuration.timeouts.sending,
        until: deadline)
      return BodySender(producer, to: sink, stream, on: loop)
    }
  }

  /// Waits for the response head. The timeout restarts while the request body is being sent.
  private func response(
    on stream: any ClientStream, _ sending: BodySender?
  ) async throws(HTTPClientError) -> HTTPResponseHead {
    var unsent = stream.unsentCount
    while true {
      let timeout = loop.deadline(in: configuration.timeouts.head)
      do throws(HTTPClientError) {
        return try await stream.response(until: min(timeout, deadline))
      } catch {
        guard case .timedOut(_, let mayHaveBeenProcessed) = error else { throw error }
        if deadline <= loop.now { throw .timedOut(.request, mayHaveBeenProcessed: mayHaveBeenProcessed) }
        let isSending = sending.map { !$0.isDone } ?? false
        let left = stream.unsentCount
        guard isSending || left < unsent else { throw error }
        unsent = left
      }
    }
  }
}

/// A request and its response, on any version of HTTP. Confined to its event loop; one task may write while
/// another reads. Releasing it cancels the request.
protocol ClientStream: AnyObject, Sendable {
  var version: HTTPVersion { get }
  /// Waits for the final response head.
  func response(until deadline: MonotonicInstant) async throws(HTTPClientError) -> HTTPResponseHead
  /// The next piece of the response body; nil at its end.
  func nextChunk(until deadline: MonotonicInstant) async throws(HTTPClientError) -> ByteBuffer?
  var trailers: HTTPFields { get }
  var contentLength: Int? { get }
  /// Sends a piece of the request body, and waits while too many bytes are unsent.
  func write(_ buffer: ByteBuffer, until deadline: MonotonicInstant) async throws(HTTPClientError)
  /// Queues the rest of the request body without waiting.
  func writeAll(_ buffer: ByteBuffer) throws(HTTPClientError)
  func finish(trailers: HTTPFields?) throws(HTTPClientError)
  var unsentCount: Int { get }
  /// Cancels the request and wakes waiting tasks.
  func cancel()
}

extension HTTP2ClientStream: ClientStream {
  var version: HTTPVersion { .http2 }

  func writeAll(_ buffer: ByteBuffer) throws(HTTPClientError) {
    try enqueue(buffer)
    try finish(trailers: nil)
  }

  func cancel() { cancel(.cancel) }
}
