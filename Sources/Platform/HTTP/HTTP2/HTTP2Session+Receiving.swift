import CNghttp2
public import Core
import Runtime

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
