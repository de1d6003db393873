import Core
import Glibc
import HTTP
import Observability
import Runtime

/// Responds to plain GETs of an HTTP/1.1 connection on the event loop, while the connection's task sleeps.
///
/// A request is handled here if
/// - the handler is an `InlineHTTPHandler` and requests are neither logged nor traced;
/// - it is a plain GET (see `InlineHTTPHandler`), and everything after its path equals an earlier request
///   of the connection that was fully parsed;
/// - it has arrived completely, and is not the last one allowed on the connection;
/// - the handler has the response immediately.
///
/// All other requests are left to the task, with the bytes received so far. Both paths use the same functions
/// to write heads, so clients cannot tell the difference.
final class HTTP1InlineResponder: InlineReceiver {
  /// Responses are batched up to this size, except for the last one.
  private static let outputBytesMaximum = 256 << 10
  /// Longer file ranges are sent by the task, which checks whether their pages are cached.
  private static let fileBytesMaximum = 256 << 10

  private let context: HTTPServerContext
  private let handler: any InlineHTTPHandler
  /// The bytes after the path of a plain request: version, fields and empty line.
  private var expected = ByteBuffer()
  /// Time to wait for another request after each response, in nanoseconds.
  private var timeout: UInt64 = 0
  /// Requests that may still be handled during this wait, and those that were.
  private var remaining = 0
  private(set) var count = 0

  init(_ context: HTTPServerContext, _ handler: any InlineHTTPHandler) {
    self.context = context
    self.handler = handler
  }

  /// Starts a wait for requests.
  func begin(timeout: UInt64, requestsMaximum: Int) {
    self.timeout = timeout
    remaining = requestsMaximum
    count = 0
  }

  // MARK: Recognizing plain requests

  /// Remembers the bytes after the path if `request` is plain.
  func learn(_ request: HTTPRequestHead, _ framing: HTTP1Framing) {
    guard request.version == .http11, framing == HTTP1Framing() else { return }
    let head = request.fields.bytes
    let pathEnd = Int(request.pathExtent.start) + Int(request.pathExtent.count)
    let suffix = head.slice(from: pathEnd, count: head.count - pathEnd)
    if suffix == expected || !request.isPlainGet { return }
    expected = ByteBuffer(copying: suffix.readable)
  }

  /// The path of a plain request at the beginning of `input`; nil for any other request.
  private func path(in input: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
    let last = input.count - expected.count
    guard let base = input.baseAddress, last > 4, !expected.isEmpty,
      input.loadUnaligned(as: UInt32.self) == 0x2054_4547,  // "GET "
      input[4] == UInt8(ascii: "/")
    else { return nil }
    var end = 5
    while end < last, HTTPByte.isTarget(input[end]), input[end] != UInt8(ascii: "?") { end += 1 }
    guard end <= context.configuration.limits.lineBytesMaximum - 9 else { return nil }
    let isExpected = expected.withReadableBytes { memcmp($0.baseAddress!, base + end, $0.count) == 0 }
    return isExpected ? UnsafeRawBufferPointer(rebasing: input[4..<end]) : nil
  }

  // MARK: Responding

  func respond(to input: inout ByteBuffer, _ output: inout InlineOutput, on loop: EventLoop) {
    let scratch = context.loopState(of: loop)
    while remaining > 0, output.file == nil, output.queue.count < Self.outputBytesMaximum {
      let length = input.withReadableBytes { received -> Int? in
        guard let path = path(in: received) else { return nil }
        scratch.response.reset()
        guard handler.respondInline(to: path, &scratch.response, on: loop) else { return nil }
        return 4 + path.count + expected.count
      }
      guard let length, append(scratch.response, to: &output, scratch.date, on: loop) else { return }
      input.consume(length)
      remaining -= 1
      count += 1
      let took = context.time.monotonic.nanoseconds &- loop.now.nanoseconds
      context.metrics.recordResponse(category: min(scratch.response.status.category, 5), in: took)
    }
  }

  /// Writes a response. Returns false when a file range is not cached.
  private func append(
    _ response: HTTPResponse, to output: inout InlineOutput, _ date: DateHeaderCache, on loop: EventLoop
  ) -> Bool {
    let before = output.queue.staging.count
    let forbidsBody = response.status.forbidsBody
    HTTP1ServerStream.appendHead(
      response.status, response.fields, adding: HTTPFields(), context.ids.next(), date: date, now: loop.now,
      context.time,
      to: &output.queue.staging)
    HTTP1ServerStream.appendEnd(
      forbidsBody ? nil : response.body.length, isHTTP10: false, keepsAlive: true, to: &output.queue.staging)
    if forbidsBody { return true }
    switch response.body {
    case .none: break
    case .bytes(let bytes):
      output.queue.write(bytes)
      context.metrics.bodyBytesOut.increment(by: UInt64(bytes.count))
    case .file(let range):
      guard range.count <= Self.fileBytesMaximum, loop.appendInline(range, to: &output) else {
        output.queue.staging.truncate(to: before)
        return false
      }
      context.metrics.bodyBytesOut.increment(by: UInt64(range.count))
    }
    return true
  }

  // MARK: Deadlines

  func receiveDeadline(after now: MonotonicInstant) -> MonotonicInstant {
    now.advanced(nanoseconds: timeout)
  }

  func sendDeadline(for count: Int, after now: MonotonicInstant) -> MonotonicInstant {
    now.advanced(nanoseconds: context.configuration.timeouts.timeout(context.responseNanoseconds, for: count))
  }
}
