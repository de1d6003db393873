import Core

/// The streams of one connection, multiplexed with Yamux, without I/O.
///
/// Each stream has a window in each direction: a side sends only as many bytes as the other has granted, and grants more when
/// its application has read. A stream whose reader is slow therefore never delays the others.
struct YamuxSession {
  typealias StreamID = UInt32

  enum Event: Equatable {
    /// The peer has opened a stream. It exists until `release`.
    case opened(StreamID)
    /// The stream has new data, has ended or may send more.
    case changed(StreamID)
  }

  /// The window with which every stream begins, by the specification.
  static let initialWindowBytes = 256 << 10
  /// The window that this side grants, which is also the limit on the unread bytes of a stream.
  static let windowBytes = 1 << 20
  /// The default limit on the streams that each side has opened.
  static let streamsMaximum = 256
  /// With its header, a frame of this size fills one Noise message.
  static let frameBytesMaximum = NoiseCipher.plaintextBytesMaximum - YamuxHeader.byteCount
  /// Streams send nothing while this much output waits, so that a small message never queues behind much bulk data.
  static let outputBytesHighWater = 128 << 10
  /// Only responses to the peer's frames can grow the output this far, if the peer does not read them.
  static let outputBytesMaximum = 1 << 20

  private struct Stream {
    var unread = ByteBuffer()
    var receiveWindow = windowBytes
    var sendWindow = initialWindowBytes
    var hasFinished = false
    var peerHasFinished = false
    var isReset = false
  }

  /// Frames to send.
  var output = ByteBuffer()

  private var streams: [StreamID: Stream] = [:]
  private var ownStreamCount = 0
  /// The dialer has the odd IDs and the listener the even ones. None is used twice.
  private var nextID: UInt64

  private let streamsMaximum: Int

  init(isDialer: Bool, streamsMaximum: Int = YamuxSession.streamsMaximum) {
    nextID = isDialer ? 1 : 2
    self.streamsMaximum = streamsMaximum
  }

  // MARK: The application's side

  var isOutputFull: Bool { output.count >= Self.outputBytesHighWater }

  mutating func open() throws(PeerError) -> StreamID {
    guard let id = StreamID(exactly: nextID) else { throw .streamIDsExhausted }
    guard ownStreamCount < streamsMaximum else { throw .tooManyStreams(maximum: streamsMaximum) }
    nextID += 2
    ownStreamCount += 1
    add(id, announcing: .syn)
    return id
  }

  /// Sends as much of `data` as the window and the output allow, and consumes it.
  mutating func write(_ data: inout ByteBuffer, to id: StreamID) throws(PeerError) {
    guard var window = streams[id]?.sendWindow, streams[id]?.isReset == false else { throw .streamReset }
    precondition(streams[id]?.hasFinished == false, "a stream is not written after its end")
    while !data.isEmpty, window > 0, !isOutputFull {
      let count = min(data.count, window, Self.frameBytesMaximum)
      send(.data, stream: id, length: count)
      output.append(data.split(count))
      window -= count
    }
    streams[id]?.sendWindow = window
  }

  /// Returns the unread bytes, which may be none, or nil at the end of the stream.
  mutating func read(_ id: StreamID) throws(PeerError) -> ByteBuffer? {
    guard var stream = streams[id] else { throw .streamReset }
    // A peer that has sent its whole response may reset the stream, because it does not want the rest of the request.
    guard !stream.isReset || stream.peerHasFinished else { throw .streamReset }
    let data = stream.unread
    stream.unread = ByteBuffer()
    if stream.receiveWindow <= Self.windowBytes / 2, !stream.peerHasFinished {
      send(.windowUpdate, stream: id, length: Self.windowBytes - stream.receiveWindow)
      stream.receiveWindow = Self.windowBytes
    }
    streams[id] = stream
    return data.isEmpty && stream.peerHasFinished ? nil : data
  }

  /// Swaps the unread bytes with a buffer of the reader. A waiting reader lends its buffer, so that frames are copied straight into it.
  mutating func swapUnread(of id: StreamID, with buffer: inout ByteBuffer) {
    if let index = streams.index(forKey: id) { swap(&streams.values[index].unread, &buffer) }
  }

  /// Ends the sending direction.
  mutating func finish(_ id: StreamID) {
    guard let stream = streams[id], !stream.hasFinished, !stream.isReset else { return }
    streams[id]?.hasFinished = true
    send(.windowUpdate, .fin, stream: id)
  }

  /// Aborts both directions.
  mutating func reset(_ id: StreamID) {
    guard streams[id]?.isReset == false else { return }
    streams[id]?.isReset = true
    send(.windowUpdate, .rst, stream: id)
  }

  /// Finishes a stream and forgets it. As in TCP, a peer whose data is not read gets a reset, or it could wait forever for
  /// a window.
  mutating func release(_ id: StreamID) {
    finish(id)
    if let stream = streams[id], !stream.unread.isEmpty, !stream.peerHasFinished { reset(id) }
    if streams.removeValue(forKey: id) != nil, isOwn(id) { ownStreamCount -= 1 }
  }

  /// Requests a response, so that a peer that is alive is never silent for long.
  mutating func ping() { send(.ping, .syn, stream: 0) }

  mutating func goAway(afterProtocolError: Bool) {
    send(.goAway, stream: 0, length: afterProtocolError ? 1 : 0)
  }

  // MARK: The peer's side

  /// Consumes frames up to the next event, and returns nil when no complete frame is left. An error ends the session.
  mutating func receive(_ input: inout ByteBuffer) throws(PeerError) -> Event? {
    while let header = try YamuxHeader(peeking: input) {
      guard output.count <= Self.outputBytesMaximum else {
        throw .protocolViolation("it sends frames without reading the responses")
      }
      let length = header.kind == .data ? Int(header.length) : 0
      guard length <= streams[header.stream]?.receiveWindow ?? Self.windowBytes else {
        throw .protocolViolation("it has exceeded the window of a stream")
      }
      guard input.count >= YamuxHeader.byteCount + length else { return nil }
      input.consume(YamuxHeader.byteCount)
      switch header.kind {
      case .data, .windowUpdate:
        if let event = try receive(header, data: input.split(length)) { return event }
      case .ping:
        if header.flags.contains(.syn) { send(.ping, .ack, stream: 0, length: Int(header.length)) }
      case .goAway:
        throw .closedByPeer
      }
    }
    return nil
  }

  private mutating func receive(_ header: YamuxHeader, data: ByteBuffer) throws(PeerError) -> Event? {
    let id = header.stream
    let isNew = header.flags.contains(.syn)
    if isNew {
      guard id != 0, !isOwn(id), streams[id] == nil else {
        throw .protocolViolation("it has opened a stream with an invalid ID")
      }
      if streams.count - ownStreamCount < streamsMaximum { add(id, announcing: .ack) }
    }
    // Removing the stream keeps its buffer uniquely referenced, so that appending does not copy it.
    guard var stream = streams.removeValue(forKey: id) else {
      if isNew || !data.isEmpty, !header.flags.contains(.rst) { send(.windowUpdate, .rst, stream: id) }
      return nil
    }
    defer { streams[id] = stream }
    guard !stream.isReset else { return nil }
    guard data.isEmpty || !stream.peerHasFinished else {
      throw .protocolViolation("it has sent data after the end of a stream")
    }
    stream.unread.append(data)
    stream.receiveWindow -= data.count
    if header.kind == .windowUpdate {
      stream.sendWindow = min(stream.sendWindow + Int(header.length), Int(UInt32.max))
    }
    if header.flags.contains(.fin) { stream.peerHasFinished = true }
    if header.flags.contains(.rst) { stream.isReset = true }
    return isNew ? .opened(id) : .changed(id)
  }

  private func isOwn(_ id: StreamID) -> Bool { UInt64(id) % 2 == nextID % 2 }

  private mutating func add(_ id: StreamID, announcing flag: YamuxHeader.Flags) {
    streams[id] = Stream()
    send(.windowUpdate, flag, stream: id, length: Self.windowBytes - Self.initialWindowBytes)
  }

  private mutating func send(
    _ kind: YamuxHeader.Kind, _ flags: YamuxHeader.Flags = [], stream: StreamID, length: Int = 0
  ) {
    YamuxHeader(kind: kind, flags: flags, stream: stream, length: UInt32(length)).write(to: &output)
  }
}

/// The header of a frame: version, kind, flags, stream ID and length, all big-endian.
struct YamuxHeader {
  enum Kind: UInt8 {
    case data, windowUpdate, ping, goAway
  }

  struct Flags: OptionSet {
    let rawValue: UInt16

    static let syn = Flags(rawValue: 1)
    static let ack = Flags(rawValue: 2)
    static let fin = Flags(rawValue: 4)
    static let rst = Flags(rawValue: 8)
  }

  static let byteCount = 12

  let kind: Kind
  let flags: Flags
  let stream: UInt32
  /// By kind: the bytes that follow, the increase of the window, the value to echo, or an error code.
  let length: UInt32

  func write(to output: inout ByteBuffer) {
    output.append(bigEndian: UInt16(kind.rawValue))
    output.append(bigEndian: flags.rawValue)
    output.append(bigEndian: stream)
    output.append(bigEndian: length)
  }
}

extension YamuxHeader {
  /// Reads the header at the beginning of `input`; nil if it is incomplete.
  init?(peeking input: ByteBuffer) throws(PeerError) {
    guard input.count >= Self.byteCount else { return nil }
    guard input[0] == 0, let kind = Kind(rawValue: input[1]) else {
      throw .protocolViolation("a Yamux frame has an unknown version or type")
    }
    func number(_ range: Range<Int>) -> UInt32 { range.reduce(0) { $0 << 8 | UInt32(input[$1]) } }
    self.init(
      kind: kind, flags: Flags(rawValue: UInt16(number(2..<4))), stream: number(4..<8), length: number(8..<12)
    )
  }
}
