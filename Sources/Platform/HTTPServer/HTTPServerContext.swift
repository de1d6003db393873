import Core
import HTTP
import Observability
import Runtime
import TLS

/// The configuration and shared state of a server.
final class HTTPServerContext: Sendable {
  let configuration: HTTPServer.Configuration
  let time: any TimeSource
  let handler: any HTTPHandler
  let ids: RequestIDSource
  let metrics: HTTPServerMetrics
  let logger: Logger
  /// The handler, when it can be called on the event loop. TLS connections never use it, because their input
  /// must be decrypted first.
  let inlineHandler: (any InlineHTTPHandler)?
  /// Indexed by event loop.
  private let loopStates: [LoopState]
  // In nanoseconds: a `Duration` has 128 bits, and these are added for every request.
  let headNanoseconds: UInt64
  let idleNanoseconds: UInt64
  let bodyNanoseconds: UInt64
  let responseNanoseconds: UInt64

  init(
    _ configuration: HTTPServer.Configuration, loops: Int, time: any TimeSource, handler: any HTTPHandler,
    metrics: MetricRegistry, logger: Logger
  ) {
    self.configuration = configuration
    self.time = time
    self.handler = handler
    self.logger = logger
    self.metrics = HTTPServerMetrics(server: configuration.name, registry: metrics)
    ids = RequestIDSource(time: time)
    loopStates = (0..<loops).map { _ in LoopState() }
    inlineHandler = configuration.tls == nil ? handler as? any InlineHTTPHandler : nil
    headNanoseconds = configuration.timeouts.head.wholeNanoseconds
    idleNanoseconds = configuration.timeouts.idle.wholeNanoseconds
    bodyNanoseconds = configuration.timeouts.body.wholeNanoseconds
    responseNanoseconds = configuration.timeouts.response.wholeNanoseconds
  }

  /// Serves a connection with the protocol that the client negotiated.
  ///
  /// - Returns: the upgrade to another protocol, if the client requested one.
  func serve(_ transport: consuming Transport) async -> ConnectionUpgrade? {
    if configuration.http2 != nil, transport.security?.applicationProtocol == "h2" {
      await HTTP2Connection.serve(transport, self)
      return nil
    }
    return await Exchange.serve(transport, self)
  }

  /// True if requests get log lines or spans, which inline responses lack.
  var recordsRequests: Bool {
    Tracer.process.isStarted || configuration.accessLogLevel.map(logger.isEnabled) ?? false
  }

  func loopState(of loop: EventLoop) -> LoopState { loopStates[loop.index] }

  func dateHeader(of loop: EventLoop) -> DateHeaderCache { loopStates[loop.index].date }
}

/// The state of a server that is confined to one event loop.
final class LoopState: @unchecked Sendable {
  let date = DateHeaderCache()
  /// Reused for inline responses.
  var response = HTTPResponse()
}

extension MonotonicInstant {
  /// Saturates instead of overflowing.
  @inline(__always)
  func advanced(nanoseconds: UInt64) -> MonotonicInstant {
    let (sum, overflow) = self.nanoseconds.addingReportingOverflow(nanoseconds)
    return MonotonicInstant(nanoseconds: overflow ? .max : sum)
  }
}

/// The Date header line of one event loop, formatted once per second.
///
/// `@unchecked Sendable`: confined to its event loop.
final class DateHeaderCache: @unchecked Sendable {
  private var line = ByteBuffer(capacity: HTTPDate.bytes + 8)
  private var validUntil: UInt64 = 0

  func append(to output: inout ByteBuffer, now: MonotonicInstant, _ time: any TimeSource) {
    if now.nanoseconds >= validUntil { write(now, time.wall) }
    output.append(line)
  }

  /// Calls `body` with the field value.
  func withValue(now: MonotonicInstant, _ time: any TimeSource, _ body: (UnsafeRawBufferPointer) -> Void) {
    if now.nanoseconds >= validUntil { write(now, time.wall) }
    line.withReadableBytes { body(UnsafeRawBufferPointer(rebasing: $0[6..<6 + HTTPDate.bytes])) }
  }

  private func write(_ now: MonotonicInstant, _ wall: Timestamp) {
    let second: Int64 = 1_000_000_000
    let seconds = wall.nanoseconds >= 0 ? wall.nanoseconds / second : (wall.nanoseconds - second + 1) / second
    line.clear()
    line.append("Date: ")
    HTTPDate.append(seconds: seconds, to: &line)
    line.append("\r\n")
    validUntil = now.nanoseconds + UInt64(second - (wall.nanoseconds - seconds * second))
  }
}
