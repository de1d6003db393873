import CNghttp2
public import Core
public import Runtime

/// One end of an HTTP/2 connection without I/O: bytes in, bytes out.
///
/// nghttp2 does framing and compression; its callbacks update the streams and events here, where frames are
/// also counted against the rate limits.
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
  private var blockStream: Int32 = 0
  /// The time in nanoseconds when the current header section began.
  public internal(set) var blockBegan: UInt64?
  /// CONTINUATION frames of the current header section.
  var continuations = 0
  /// Payload bytes of the current DATA frame.
  private var frameBytes = 0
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
  private var pingsEarned = 0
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

// MARK: Receiving

extension HTTP2Session {
  /// Processes all bytes received from the peer. The results are in the streams and in `nextEvent`, and there
  /// may be frames to send.
  ///
  /// - Parameter now: time of arrival in nanoseconds.
  public func receive(_ bytes: UnsafeRawBufferPointer, now: UInt64) {
    if violation != nil || bytes.isEmpty { return }
    self.now = now
    let result = nghttp2_session_mem_recv(
      handle, bytes.bindMemory(to: UInt8.self).baseAddress, bytes.count)
    if result < 0 { end(Self.violation(of: result)) }
  }

  private static func violation(of result: Int) -> HTTP2ConnectionError {
    switch Int32(truncatingIfNeeded: result) {
    case Int32(NGHTTP2_ERR_FLOODED.rawValue): .flood(.acknowledgements)
    case Int32(NGHTTP2_ERR_BAD_CLIENT_MAGIC.rawValue): .protocolError(.protocolError)
    default: .library(code: result)
    }
  }

  /// Removes the next event from the queue.
  public func nextEvent() -> HTTP2Event? {
    guard eventsTaken < events.count else {
      if eventsTaken > 0 {
        events.removeAll(keepingCapacity: events.count <= limits.concurrentStreamsMaximum)
        eventsTaken = 0
      }
      return nil
    }
    defer { eventsTaken += 1 }
    return events[eventsTaken]
  }

  /// Removes all events from the queue.
  public func takeEvents() -> [HTTP2Event] { Array(sequence(state: ()) { _ in self.nextEvent() }) }

  /// Takes the received bytes of `stream` and returns their flow-control window to the peer.
  public func take(from stream: HTTP2Stream) -> ByteBuffer {
    let taken = stream.inbound
    stream.inbound = ByteBuffer()
    if taken.count > 0 && stream.unconsumed > 0 {
      let count = min(taken.count, stream.unconsumed)
      stream.unconsumed -= count
      consumed(nghttp2_session_consume(handle, stream.id, count))
    }
    return taken
  }

  private func consumed(_ result: Int32) {
    if result != 0 { end(.library(code: Int(result))) }
  }

  // MARK: nghttp2 callbacks

  /// A frame header was received.
  func didBegin(_ header: nghttp2_frame_hd) -> Int32 {
    let isAcknowledgement = header.flags & UInt8(NGHTTP2_FLAG_ACK.rawValue) != 0
    frameBytes = 0
    switch UInt32(header.type) {
    case NGHTTP2_DATA.rawValue, NGHTTP2_GOAWAY.rawValue, NGHTTP2_PUSH_PROMISE.rawValue:
      return 0
    case NGHTTP2_WINDOW_UPDATE.rawValue:
      guard windowUpdatesEarned > 0 else { return spend(\.windowUpdates, .windowUpdates) }
      windowUpdatesEarned -= 1
      return 0
    case NGHTTP2_HEADERS.rawValue:
      continuations = 0
      return 0
    case NGHTTP2_CONTINUATION.rawValue:
      continuations += 1
      return continuations <= limits.continuationsMaximum ? 0 : stop(.continuations)
    case NGHTTP2_RST_STREAM.rawValue:
      // A server may reset any stream, and some reset closed ones. It can only harm streams that the client
      // itself opened.
      if role == .client { return 0 }
      return spend(\.resets, .resets)
    case NGHTTP2_PING.rawValue:
      if isAcknowledgement { return 0 }
      guard pingsEarned > 0 else { return spend(\.pings, .pings) }
      pingsEarned -= 1
      return 0
    case NGHTTP2_SETTINGS.rawValue:
      return isAcknowledgement ? 0 : spend(\.settings, .settings)
    default:
      return spend(\.ignoredFrames, .ignoredFrames)
    }
  }

  private func spend(
    _ bucket: ReferenceWritableKeyPath<HTTP2Session, TokenBucket>, _ flood: HTTP2ConnectionError.Flood
  ) -> Int32 {
    self[keyPath: bucket].take(at: MonotonicInstant(nanoseconds: now)) ? 0 : stop(flood)
  }

  /// Ends the connection. The result makes nghttp2 stop processing input.
  private func stop(_ flood: HTTP2ConnectionError.Flood) -> Int32 {
    end(.flood(flood))
    return Int32(NGHTTP2_ERR_CALLBACK_FAILURE.rawValue)
  }

  /// A header section begins.
  func didBeginHeaders(_ frame: nghttp2_frame) -> Int32 {
    guard UInt32(frame.hd.type) == NGHTTP2_HEADERS.rawValue else { return 0 }
    blockStream = frame.hd.stream_id
    blockBegan = now
    let kind: HTTP2HeaderBlock.Kind
    if let stream = streams[blockStream] {
      kind = role == .client && stream.response == nil ? .response : .trailers
    } else {
      kind = .request
      interleaveResponse(of: blockStream)
    }
    let isTrailers = kind == .trailers
    block.begin(
      kind, bytesMaximum: isTrailers ? limits.trailerBytesMaximum : limits.headerListBytesMaximum,
      fieldsMaximum: isTrailers ? limits.trailersMaximum : limits.headerFieldsMaximum)
    return 0
  }

  /// Makes a response take turns with the others, unless its request has a `priority` field. By default nghttp2 sends the oldest
  /// stream that has data (RFC 9218), so a few long downloads would keep all later responses of the connection waiting.
  private func interleaveResponse(of id: Int32) {
    var priority = nghttp2_extpri(urgency: UInt32(NGHTTP2_EXTPRI_DEFAULT_URGENCY), inc: 1)
    // If this fails, the response is only sent in its turn.
    _ = nghttp2_session_change_extpri_stream_priority(handle, id, &priority, 0)
  }

  func didReceiveField(_ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Int32 {
    block.add(name, value) ? 0 : stop(.headers)
  }

  /// Part of the payload of a DATA frame was received.
  func didReceiveData(_ id: Int32, _ bytes: UnsafeRawBufferPointer) -> Int32 {
    frameBytes += bytes.count
    guard let stream = streams[id], !stream.isClosed else {
      // The data is discarded.
      return nghttp2_session_consume_connection(handle, bytes.count)
    }
    if stream.isDraining { return discard(bytes.count, on: stream) }
    stream.inbound.append(bytes)
    stream.unconsumed += bytes.count
    stream.resumeReader()
    return 0
  }

  private func discard(_ count: Int, on stream: HTTP2Stream) -> Int32 {
    stream.drainBytesLeft -= count
    limitDraining(of: stream)
    // The peer may send what it has a window for, but no more.
    return stream.awaitsReset
      ? nghttp2_session_consume_connection(handle, count)
      : nghttp2_session_consume(handle, stream.id, count)
  }

  /// A complete frame was received.
  func didReceive(_ frame: nghttp2_frame) -> Int32 {
    switch UInt32(frame.hd.type) {
    case NGHTTP2_HEADERS.rawValue:
      return didReceiveHeaders(frame.hd)
    case NGHTTP2_DATA.rawValue:
      if frame.hd.flags & UInt8(NGHTTP2_FLAG_END_STREAM.rawValue) != 0 {
        didEnd(frame.hd.stream_id)
      } else if frameBytes == 0 {
        return spend(\.emptyData, .emptyData)
      }
    case NGHTTP2_SETTINGS.rawValue:
      hasBegun = true
    case NGHTTP2_PING.rawValue:
      if frame.hd.flags & UInt8(NGHTTP2_FLAG_ACK.rawValue) != 0 { didReceivePong(frame.ping) }
    case NGHTTP2_GOAWAY.rawValue:
      events.append(
        .goingAway(lastStream: frame.goaway.last_stream_id, HTTP2ErrorCode(rawValue: frame.goaway.error_code))
      )
    default:
      break
    }
    return 0
  }

  private func didReceivePong(_ ping: nghttp2_ping) {
    let id = withUnsafeBytes(of: ping.opaque_data) { $0.loadUnaligned(as: UInt64.self) }
    if id == 0 { return events.append(.pong) }
    if let stream = streams[Int32(truncatingIfNeeded: id)], stream.awaitsReset { reset(stream, .noError) }
  }

  /// A frame or header section with a stream error was received.
  func didReceiveInvalid(_ frame: nghttp2_frame) -> Int32 {
    blockBegan = nil
    // Provoking resets counts like sending them.
    return spend(\.resets, .resets)
  }

  private func didEnd(_ id: Int32) {
    guard let stream = streams[id] else { return }
    stream.hasEnded = true
    stream.resumeReader()
  }

  // MARK: Header sections

  private func didReceiveHeaders(_ header: nghttp2_frame_hd) -> Int32 {
    blockBegan = nil
    guard blockStream == header.stream_id else { return 0 }
    blockStream = 0
    block.finish()
    let ends = header.flags & UInt8(NGHTTP2_FLAG_END_STREAM.rawValue) != 0
    if case .malformed? = block.error {
      submitReset(header.stream_id, .protocolError)
      return spend(\.resets, .resets)
    }
    switch block.kind {
    case .request: receiveRequest(header.stream_id, ends: ends)
    case .response: receiveResponse(header.stream_id, ends: ends)
    case .trailers: receiveTrailers(header.stream_id)
    }
    return 0
  }

  private var messageError: HTTP2Stream.MessageError? {
    switch block.error {
    case .tooLarge?: .fieldsTooLarge
    case .tooManyFields?: .tooManyFields
    case .malformed?, nil: nil
    }
  }

  private func receiveRequest(_ id: Int32, ends: Bool) {
    let stream = HTTP2Stream(id, role)
    stream.messageError = messageError
    // A section over the limits is incomplete.
    if stream.messageError == nil { stream.request = block.head }
    stream.contentLength = block.contentLength
    stream.expectsContinue = block.expectsContinue && !ends
    stream.hasEnded = ends
    block = HTTP2HeaderBlock()
    streams[id] = stream
    streamsOpened += 1
    events.append(.requested(stream))
  }

  private func receiveResponse(_ id: Int32, ends: Bool) {
    guard let stream = streams[id], let status = block.status else { return }
    guard status >= 100 else { return reset(stream, .protocolError) }
    let head = HTTPResponseHead(HTTPStatus(status), fields: block.head.fields)
    if head.status.isInformational && !ends {
      if stream.informational.count < limits.informationalMaximum {
        stream.informational.append(head)
      } else {
        reset(stream, .enhanceYourCalm)
      }
    } else {
      stream.messageError = messageError
      stream.response = head
      stream.contentLength = block.contentLength
      if ends { stream.hasEnded = true }
    }
    block = HTTP2HeaderBlock()
    stream.resumeReader()
  }

  private func receiveTrailers(_ id: Int32) {
    guard let stream = streams[id] else { return }
    if block.error == nil { stream.trailers = block.head.fields } else { stream.messageError = messageError }
    block = HTTP2HeaderBlock()
    stream.hasEnded = true
    stream.resumeReader()
  }

  /// A stream was closed.
  func didClose(_ id: Int32, _ code: HTTP2ErrorCode) -> Int32 {
    guard let stream = streams.removeValue(forKey: id) else { return 0 }
    let unconsumed = stream.unconsumed
    stream.close(code)
    return unconsumed > 0 ? nghttp2_session_consume_connection(handle, unconsumed) : 0
  }
}

// MARK: Sending

extension HTTP2Session {
  private static let dataHeaderBytes = 9

  /// Appends pending frames to `output` until it has `maximum` bytes or one frame more.
  public func send(into output: inout ByteBuffer, maximum: Int) throws(HTTP2ConnectionError) {
    let failure: Int = withUnsafeMutablePointer(to: &output) { output in
      sink = output
      sinkMaximum = maximum
      defer { sink = nil }
      while output.pointee.count < maximum {
        var bytes: UnsafePointer<UInt8>?
        let count = nghttp2_session_mem_send(handle, &bytes)
        if count < 0 { return count }
        if count == 0 { return 0 }
        output.pointee.append(UnsafeRawBufferPointer(start: bytes, count: count))
      }
      return 0
    }
    if failure != 0 { throw .library(code: failure) }
  }

  // MARK: Messages

  /// Sends a response head.
  ///
  /// - Parameters:
  ///   - fields: `:status` and the header fields.
  ///   - hasBody: `write` and `finish` will follow.
  public func respond(
    _ fields: HTTP2FieldBlock, on stream: HTTP2Stream, hasBody: Bool
  ) throws(HTTP2ConnectionError) {
    precondition(role == .server, "only servers send responses")
    if stream.isClosed { return }
    if !hasBody { stream.hasFinished = true }
    var source = Self.source(of: stream)
    let id = stream.id
    try check(
      fields.withPairs { pairs, count in
        withUnsafePointer(to: &source) {
          nghttp2_submit_response(handle, id, pairs, count, hasBody ? $0 : nil)
        }
      })
  }

  /// Sends a 1xx response.
  public func sendInformational(_ fields: HTTP2FieldBlock, on stream: HTTP2Stream)
    throws(HTTP2ConnectionError)
  {
    if stream.isClosed { return }
    let id = stream.id
    try check(
      fields.withPairs { pairs, count in
        min(
          0,
          nghttp2_submit_headers(
            handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), id, nil, pairs, count, nil))
      })
  }

  /// Opens a stream with a request head.
  ///
  /// - Parameters:
  ///   - fields: `:method`, `:scheme`, `:authority`, `:path` and the header fields.
  ///   - hasBody: `write` and `finish` will follow.
  public func request(_ fields: HTTP2FieldBlock, hasBody: Bool) throws(HTTP2ConnectionError) -> HTTP2Stream {
    precondition(role == .client, "only clients send requests")
    // nghttp2 assigns the stream id on submission and reads from the source only later.
    let next = Int32(truncatingIfNeeded: nghttp2_session_get_next_stream_id(handle))
    let stream = HTTP2Stream(next, role)
    if !hasBody { stream.hasFinished = true }
    var source = Self.source(of: stream)
    let id = fields.withPairs { pairs, count in
      withUnsafePointer(to: &source) {
        nghttp2_submit_request(handle, nil, pairs, count, hasBody ? $0 : nil, nil)
      }
    }
    guard id == next else { throw .library(code: Int(min(id, 0))) }
    streams[id] = stream
    streamsOpened += 1
    return stream
  }

  /// Queues bytes of the body.
  public func write(_ buffer: ByteBuffer, on stream: HTTP2Stream) throws(HTTP2ConnectionError) {
    precondition(!stream.hasFinished, "the body was finished")
    if stream.isClosed || buffer.isEmpty { return }
    stream.outbound.append(buffer)
    try resume(stream)
  }

  /// Ends the body, optionally with trailers.
  public func finish(_ stream: HTTP2Stream, trailers: HTTP2FieldBlock? = nil) throws(HTTP2ConnectionError) {
    if stream.isClosed || stream.hasFinished { return }
    stream.hasFinished = true
    stream.trailersToSend = trailers
    try resume(stream)
  }

  /// Discards the rest of the peer's message. If more than `count` bytes follow, the stream is reset with
  /// NO_ERROR once the peer has our message, so that it can stop sending (RFC 9113 section 8.1).
  public func drain(_ stream: HTTP2Stream, upTo count: Int, until deadline: MonotonicInstant) {
    if stream.isClosed { return }
    stream.isDraining = true
    stream.drainBytesLeft = count - take(from: stream).count
    if stream.hasEnded { return }
    if stream.writeDeadline == .max { stream.writeDeadline = deadline.nanoseconds }
    limitDraining(of: stream)
  }

  /// Ends a message of the peer that is too long to be discarded.
  ///
  /// Some clients, such as curl 7.88, lose a response that they read together with the reset. So a PING is sent behind the
  /// response, and its acknowledgement causes the reset.
  private func limitDraining(of stream: HTTP2Stream) {
    guard stream.drainBytesLeft < 0, stream.hasSentEnd, !stream.hasEnded, !stream.awaitsReset else { return }
    stream.awaitsReset = true
    let result = withUnsafeBytes(of: UInt64(stream.id)) {
      nghttp2_submit_ping(
        handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), $0.bindMemory(to: UInt8.self).baseAddress)
    }
    if result != 0 { end(.library(code: Int(result))) }
  }

  /// Resets a stream in both directions.
  public func reset(_ stream: HTTP2Stream, _ code: HTTP2ErrorCode) {
    if stream.isClosed { return }
    submitReset(stream.id, code)
  }

  private func submitReset(_ id: Int32, _ code: HTTP2ErrorCode) {
    let result = nghttp2_submit_rst_stream(handle, UInt8(NGHTTP2_FLAG_NONE.rawValue), id, code.rawValue)
    if result != 0 { end(.library(code: Int(result))) }
  }

  private func resume(_ stream: HTTP2Stream) throws(HTTP2ConnectionError) {
    guard stream.isDeferred else { return }
    stream.isDeferred = false
    let result = nghttp2_session_resume_data(handle, stream.id)
    // The stream is being reset and will be closed soon.
    if result == Int32(NGHTTP2_ERR_INVALID_ARGUMENT.rawValue) { return }
    try check(result)
  }

  // MARK: nghttp2 callbacks

  private static func source(of stream: HTTP2Stream) -> nghttp2_data_provider {
    var provider = nghttp2_data_provider()
    // The library uses the pointer only while the stream is open.
    provider.source.ptr = Unmanaged.passUnretained(stream).toOpaque()
    provider.read_callback = { _, _, _, length, flags, source, user in
      guard let pointer = source?.pointee.ptr, let flags else {
        return Int(NGHTTP2_ERR_CALLBACK_FAILURE.rawValue)
      }
      let stream = Unmanaged<HTTP2Stream>.fromOpaque(pointer).takeUnretainedValue()
      return HTTP2Session.of(user).offer(stream, upTo: length, flags)
    }
    return provider
  }

  /// Returns the length of the next DATA frame to nghttp2.
  private func offer(
    _ stream: HTTP2Stream, upTo length: Int, _ flags: UnsafeMutablePointer<UInt32>
  ) -> Int {
    let count = min(length, stream.outbound.count)
    let isLast = stream.hasFinished && count == stream.outbound.count
    if count == 0 && !isLast {
      stream.isDeferred = true
      return Int(NGHTTP2_ERR_DEFERRED.rawValue)
    }
    flags.pointee |= NGHTTP2_DATA_FLAG_NO_COPY.rawValue
    guard isLast else { return count }
    flags.pointee |= NGHTTP2_DATA_FLAG_EOF.rawValue
    if let trailers = stream.trailersToSend {
      flags.pointee |= NGHTTP2_DATA_FLAG_NO_END_STREAM.rawValue
      stream.trailersToSend = nil
      let result = trailers.withPairs { nghttp2_submit_trailer(handle, stream.id, $0, $1) }
      if result != 0 { return Int(result) }
    }
    return count
  }

  /// Writes a DATA frame.
  func sendData(_ header: UnsafePointer<UInt8>, _ count: Int, _ source: nghttp2_data_source) -> Int32 {
    guard let sink, let pointer = source.ptr else { return Int32(NGHTTP2_ERR_CALLBACK_FAILURE.rawValue) }
    // nghttp2 continues with the next DATA frame without returning.
    if sink.pointee.count >= sinkMaximum { return Int32(NGHTTP2_ERR_WOULDBLOCK.rawValue) }
    let stream = Unmanaged<HTTP2Stream>.fromOpaque(pointer).takeUnretainedValue()
    sink.pointee.append(UnsafeRawBufferPointer(start: header, count: Self.dataHeaderBytes))
    stream.outbound.move(count, to: &sink.pointee)
    if stream.outbound.count == 0 || count >= HTTP2Limits.earningBytesMinimum {
      expectControlFrames()
    }
    if stream.outbound.count <= stream.writeMark { stream.resumeWriter() }
    return 0
  }

  /// Credits the control frames that a peer may send in reply to a frame.
  private func expectControlFrames() {
    windowUpdatesEarned += HTTP2Limits.windowUpdatesEarned
    pingsEarned += 1
  }

  /// A frame was sent.
  func didSend(_ frame: nghttp2_frame) -> Int32 {
    switch UInt32(frame.hd.type) {
    case NGHTTP2_GOAWAY.rawValue:
      let code = HTTP2ErrorCode(rawValue: frame.goaway.error_code)
      // nghttp2 detected a protocol error itself.
      if code != .noError && violation == nil { violation = .protocolError(code) }
    case NGHTTP2_RST_STREAM.rawValue:
      streams[frame.hd.stream_id]?.wasResetHere = true
    case NGHTTP2_DATA.rawValue, NGHTTP2_HEADERS.rawValue:
      if UInt32(frame.hd.type) == NGHTTP2_HEADERS.rawValue {
        streams[frame.hd.stream_id]?.hasSentHead = true
        expectControlFrames()
      }
      guard frame.hd.flags & UInt8(NGHTTP2_FLAG_END_STREAM.rawValue) != 0,
        let stream = streams[frame.hd.stream_id]
      else { break }
      stream.hasSentEnd = true
      limitDraining(of: stream)
    default: break
    }
    return 0
  }

  /// A frame was dropped: a request after the server's GOAWAY.
  func didNotSend(_ frame: nghttp2_frame) -> Int32 {
    guard role == .client, UInt32(frame.hd.type) == NGHTTP2_HEADERS.rawValue,
      let stream = streams[frame.hd.stream_id], stream.response == nil
    else { return 0 }
    return didClose(stream.id, .refusedStream)
  }
}
