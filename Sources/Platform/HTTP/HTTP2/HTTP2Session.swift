import CNghttp2
import Core
import Runtime

/// One end of an HTTP/2 connection without I/O: bytes in, bytes out.
///
/// nghttp2 does framing and compression; its callbacks update the streams and events here, where frames are
/// also counted against the rate limits. Receiving is in HTTP2Session+Receiving.swift, sending in
/// HTTP2Session+Sending.swift.
///
/// `@unchecked Sendable`: confined to the event loop of its connection; no call blocks.
public final class HTTP2Session: @unchecked Sendable {
  /// The client connection preface (RFC 9113 section 3.4).
  public static let preface: StaticString = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

  public let role: HTTP2Role
  public let limits: HTTP2Limits

  /// The reason for which this side ended the connection.
  public internal(set) var violation: HTTP2ConnectionError?
  /// The open streams by id.
  @exclusivity(unchecked)
  public internal(set) var streams: [Int32: HTTP2Stream] = [:]
  /// The number of streams opened so far.
  public internal(set) var streamsOpened = 0

  let handle: OpaquePointer
  @exclusivity(unchecked)
  var events: ContiguousArray<HTTP2Event> = []
  /// The number of events already returned.
  @exclusivity(unchecked)
  var eventsTaken = 0
  /// The header section being received and its stream; 0 for none.
  @exclusivity(unchecked)
  var block = HTTP2HeaderBlock()
  var blockStream: Int32 = 0
  /// The time in nanoseconds when the current header section began.
  public internal(set) var blockBegan: UInt64?
  /// CONTINUATION frames of the current header section.
  var continuations = 0
  /// Payload bytes of the current DATA frame.
  var frameBytes = 0
  /// Time of arrival of the bytes being processed, in nanoseconds.
  var now: UInt64 = 0
  /// The output of the current `send` call.
  @exclusivity(unchecked)
  var sink: UnsafeMutablePointer<ByteBuffer>?
  /// The size of `sink` at which no further DATA frame is started.
  @exclusivity(unchecked)
  var sinkMaximum = 0
  /// True once the peer's preface and SETTINGS were received.
  public internal(set) var hasBegun = false

  var resets: TokenBucket
  var pings: TokenBucket
  var settings: TokenBucket
  var emptyData: TokenBucket
  var windowUpdates: TokenBucket
  /// WINDOW_UPDATE frames that do not count, because frames were sent.
  var windowUpdatesEarned = 0
  /// PING frames that do not count: gRPC clients send one for received data to estimate the bandwidth-delay
  /// product.
  var pingsEarned = 0
  var ignoredFrames: TokenBucket

  /// Creates a session with its SETTINGS ready to send.
  ///
  /// - Throws: `.library` when out of memory.
  public init(_ role: HTTP2Role, limits: HTTP2Limits = HTTP2Limits()) throws(HTTP2ConnectionError) {
    precondition(
      (16_384...16_777_215).contains(limits.frameBytesMaximum), "the frame size must be 16 KiB to 16 MiB")
    precondition(
      (0...Int(Int32.max)).contains(limits.streamWindowBytes)
        && (65_535...Int(Int32.max)).contains(limits.connectionWindowBytes),
      "the window size must be up to 2 GiB")
    self.role = role
    self.limits = limits
    resets = TokenBucket(limits.resets)
    pings = TokenBucket(limits.pings)
    settings = TokenBucket(limits.settings)
    emptyData = TokenBucket(limits.emptyData)
    windowUpdates = TokenBucket(limits.windowUpdates)
    ignoredFrames = TokenBucket(limits.ignoredFrames)
    handle = try Self.makeHandle(role, limits)
    nghttp2_session_set_user_data(handle, Unmanaged.passUnretained(self).toOpaque())
    let result = submitSettings()
    if result != 0 { throw .library(code: Int(result)) }
  }

  deinit { nghttp2_session_del(handle) }

  /// The first frame type that RFC 9113 does not define.
  private static let firstUnknownType: UInt8 = 10

  private static func makeHandle(_ role: HTTP2Role, _ limits: HTTP2Limits) throws(HTTP2ConnectionError)
    -> OpaquePointer
  {
    var pointer: OpaquePointer?
    var result = nghttp2_option_new(&pointer)
    guard result == 0, let options = pointer else { throw .library(code: Int(result)) }
    defer { nghttp2_option_del(options) }
    nghttp2_option_set_no_auto_window_update(options, 1)
    // Closed streams are kept for priorities only, which are not used.
    nghttp2_option_set_no_closed_streams(options, 1)
    nghttp2_option_set_max_outbound_ack(options, limits.waitingAcknowledgementsMaximum)
    nghttp2_option_set_max_settings(options, limits.settingsEntriesMaximum)
    // nghttp2 counts calls with parts of CONTINUATION frames rather than frames, so they are counted here.
    nghttp2_option_set_max_continuations(options, Int(Int32.max))
    // Some servers written in Go send field values with trailing spaces.
    if role == .client { nghttp2_option_set_no_rfc9113_leading_and_trailing_ws_validation(options, 1) }
    // Frames of unknown types are reported, so that they can be counted. Their payload is skipped.
    for type in Self.firstUnknownType...UInt8.max {
      nghttp2_option_set_user_recv_extension_type(options, type)
    }
    // Resets are counted here, including those that the peer provokes.
    nghttp2_option_set_stream_reset_rate_limit(options, UInt64(UInt32.max), UInt64(UInt32.max))
    var session: OpaquePointer?
    result =
      role == .server
      ? nghttp2_session_server_new2(&session, HTTP2Callbacks.shared.handle, nil, options)
      : nghttp2_session_client_new2(&session, HTTP2Callbacks.shared.handle, nil, options)
    guard result == 0, let session else { throw .library(code: Int(result)) }
    return session
  }

  private func submitSettings() -> Int32 {
    func entry(_ id: nghttp2_settings_id, _ value: Int) -> nghttp2_settings_entry {
      nghttp2_settings_entry(settings_id: Int32(id.rawValue), value: UInt32(clamping: value))
    }
    var entries = [
      entry(NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, limits.streamWindowBytes),
      entry(NGHTTP2_SETTINGS_MAX_FRAME_SIZE, limits.frameBytesMaximum),
      entry(NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, limits.headerListBytesMaximum),
      entry(NGHTTP2_SETTINGS_HEADER_TABLE_SIZE, limits.headerTableBytes),
      entry(NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1),
    ]
    if role == .server {
      entries.append(entry(NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, limits.concurrentStreamsMaximum))
    } else {
      entries.append(entry(NGHTTP2_SETTINGS_ENABLE_PUSH, 0))
    }
    let result = nghttp2_submit_settings(handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), &entries, entries.count)
    if result != 0 { return result }
    return nghttp2_session_set_local_window_size(
      handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), 0, Int32(clamping: limits.connectionWindowBytes))
  }

  // MARK: The connection

  public var wantsToSend: Bool { nghttp2_session_want_write(handle) != 0 }

  /// False after an error ended the connection, or after a graceful shutdown when no stream is left.
  public var wantsToReceive: Bool { violation == nil && nghttp2_session_want_read(handle) != 0 }

  /// Ends the connection with GOAWAY and closes all streams.
  public func end(_ violation: HTTP2ConnectionError) {
    if self.violation != nil { return }
    self.violation = violation
    // Fails only when out of memory; then the connection ends without GOAWAY.
    _ = nghttp2_session_terminate_session(handle, violation.code.rawValue)
  }

  /// Starts a graceful shutdown with GOAWAY for the highest stream id, so that requests in flight are still
  /// processed.
  ///
  /// Call `shutDown` after the acknowledgement of the PING that is sent with it.
  public func announceShutdown() throws(HTTP2ConnectionError) {
    try check(nghttp2_submit_shutdown_notice(handle))
    try check(nghttp2_submit_ping(handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), nil))
  }

  /// Sends GOAWAY with the last processed stream. Open streams continue to their end.
  public func shutDown() throws(HTTP2ConnectionError) {
    let last = role == .server ? nghttp2_session_get_last_proc_stream_id(handle) : 0
    try check(
      nghttp2_submit_goaway(
        handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), last, HTTP2ErrorCode.noError.rawValue, nil, 0))
  }

  /// Sends a keepalive PING. The acknowledgement is reported as `.pong`.
  public func ping() throws(HTTP2ConnectionError) {
    try check(nghttp2_submit_ping(handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), nil))
  }

  /// The peer's SETTINGS_MAX_CONCURRENT_STREAMS.
  public var peerStreamsMaximum: Int {
    Int(nghttp2_session_get_remote_settings(handle, NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS))
  }

  /// Closes all streams after the connection was lost.
  public func abandon() {
    for stream in streams.values {
      stream.wasAbandoned = true
      // A client keeps a response that is complete.
      stream.close(role == .client && stream.hasEnded ? .noError : violation?.code ?? .cancel)
    }
    streams.removeAll()
  }

  func check(_ result: Int32) throws(HTTP2ConnectionError) {
    if result != 0 { throw .library(code: Int(result)) }
  }

  // MARK: Time

  /// Resumes waiters and resets streams whose deadline has passed.
  public func expire(now: UInt64) {
    for stream in streams.values {
      if stream.readDeadline <= now { stream.resumeReader(false) }
      if stream.writeDeadline <= now {
        stream.hasTimedOut = true
        stream.writeDeadline = .max
        stream.resumeWriter(false)
        reset(stream, stream.hasSentEnd ? .noError : .cancel)
      }
    }
  }
}

/// An event of a session that concerns its driver rather than a stream.
public enum HTTP2Event: Sendable {
  /// A new stream with a complete request head. Servers only.
  case requested(HTTP2Stream)
  /// The acknowledgement of a PING that this side sent.
  case pong
  /// GOAWAY: the peer processes no streams above `lastStream`.
  case goingAway(lastStream: Int32, HTTP2ErrorCode)
}

public enum HTTP2Role: Hashable, Sendable {
  case client
  case server
}

/// The nghttp2 callback table that all sessions share. Callbacks return 0 or an nghttp2 error code.
///
/// `@unchecked Sendable`: immutable after initialization.
final class HTTP2Callbacks: @unchecked Sendable {
  static let shared = HTTP2Callbacks()

  /// nil when allocation failed; creating a session then fails.
  let handle: OpaquePointer?

  private init() {
    var pointer: OpaquePointer?
    guard nghttp2_session_callbacks_new(&pointer) == 0, let table = pointer else {
      handle = nil
      return
    }
    handle = table
    nghttp2_session_callbacks_set_on_begin_frame_callback(table) { _, header, user in
      guard let header else { return 0 }
      return HTTP2Session.of(user).didBegin(header.pointee)
    }
    nghttp2_session_callbacks_set_on_begin_headers_callback(table) { _, frame, user in
      guard let frame else { return 0 }
      return HTTP2Session.of(user).didBeginHeaders(frame.pointee)
    }
    nghttp2_session_callbacks_set_on_header_callback(table) {
      _, _, name, nameCount, value, valueCount, _, user in
      HTTP2Session.of(user).didReceiveField(
        UnsafeRawBufferPointer(start: name, count: nameCount),
        UnsafeRawBufferPointer(start: value, count: valueCount))
    }
    nghttp2_session_callbacks_set_on_invalid_header_callback(table) { _, _, _, _, _, _, _, user in
      HTTP2Session.of(user).block.fail()
      return 0
    }
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(table) { _, _, stream, bytes, count, user in
      HTTP2Session.of(user).didReceiveData(stream, UnsafeRawBufferPointer(start: bytes, count: count))
    }
    nghttp2_session_callbacks_set_on_frame_recv_callback(table) { _, frame, user in
      guard let frame else { return 0 }
      return HTTP2Session.of(user).didReceive(frame.pointee)
    }
    nghttp2_session_callbacks_set_on_invalid_frame_recv_callback(table) { _, frame, _, user in
      guard let frame else { return 0 }
      return HTTP2Session.of(user).didReceiveInvalid(frame.pointee)
    }
    nghttp2_session_callbacks_set_on_stream_close_callback(table) { _, stream, code, user in
      HTTP2Session.of(user).didClose(stream, HTTP2ErrorCode(rawValue: code))
    }
    nghttp2_session_callbacks_set_on_frame_send_callback(table) { _, frame, user in
      guard let frame else { return 0 }
      return HTTP2Session.of(user).didSend(frame.pointee)
    }
    nghttp2_session_callbacks_set_on_frame_not_send_callback(table) { _, frame, _, user in
      guard let frame else { return 0 }
      return HTTP2Session.of(user).didNotSend(frame.pointee)
    }
    nghttp2_session_callbacks_set_unpack_extension_callback(table) { _, _, _, _ in
      NGHTTP2_ERR_CANCEL.rawValue
    }
    nghttp2_session_callbacks_set_send_data_callback(table) { _, _, header, count, source, user in
      guard let header, let source else { return Int32(NGHTTP2_ERR_CALLBACK_FAILURE.rawValue) }
      return HTTP2Session.of(user).sendData(header, count, source.pointee)
    }
  }
}

extension HTTP2Session {
  /// The session that registered itself as the user data of the nghttp2 session.
  static func of(_ user: UnsafeMutableRawPointer?) -> HTTP2Session {
    guard let user else { preconditionFailure("the session is the library's user data") }
    return Unmanaged<HTTP2Session>.fromOpaque(user).takeUnretainedValue()
  }
}
