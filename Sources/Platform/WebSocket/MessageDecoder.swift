public import Core

/// An incremental decoder for messages and control frames.
///
/// Payloads are unmasked and validated as they arrive. Invalid text fails at its first invalid
/// byte, and the memory of a frame grows with its received bytes, not with its declared length.
public struct MessageDecoder: ~Copyable {
  /// Larger buffers are released after each message.
  private static let keptBytesMaximum = 1 << 10

  private let sender: WebSocketRole
  /// A change applies to the frames that begin afterwards.
  public var limits: WebSocketLimits

  /// The frame being received, and its received payload bytes.
  private var frame: FrameHeader?
  private var arrived = 0

  /// The message being received; nil between messages.
  private var kind: WebSocketMessage.Kind?
  private var message = ByteBuffer()
  private var sentBytes = 0
  private var fragments = 0
  private var validator = UTF8Validator()

  private var control = ByteBuffer()
  private var hasEnded = false

  /// - Parameter sender: the endpoint that the input comes from.
  public init(from sender: WebSocketRole, limits: WebSocketLimits) {
    self.sender = sender
    self.limits = limits
  }

  /// The memory that the message being received may need.
  var neededBytes: Int { kind == nil ? 0 : sentBytes }

  /// Consumes input up to the next event; nil when more bytes are needed.
  ///
  /// Bytes of an incomplete frame are consumed as well. After a close frame or an error all input is
  /// discarded.
  public mutating func next(from input: inout ByteBuffer) throws(WebSocketError) -> WebSocketEvent? {
    if hasEnded {
      input.consume(input.count)
      return nil
    }
    do throws(WebSocketError) {
      return try decode(&input)
    } catch {
      hasEnded = true
      throw error
    }
  }

  private mutating func decode(_ input: inout ByteBuffer) throws(WebSocketError) -> WebSocketEvent? {
    while true {
      if frame == nil { try begin(&input) }
      guard let header = frame else { return nil }
      let count = min(header.payloadCount - arrived, input.count)
      if count > 0 {
        try take(count, of: header, &input)
        arrived += count
      }
      if arrived < header.payloadCount { return nil }
      frame = nil
      if let event = try finish(header) { return event }
    }
  }

  // MARK: Frames

  /// Parses a frame header and checks it against the current message.
  private mutating func begin(_ input: inout ByteBuffer) throws(WebSocketError) {
    let sender = sender
    let parsed = try input.withReadableBytes { bytes throws(WebSocketError) in
      try FrameHeader.parse(bytes, from: sender)
    }
    guard let (header, count) = parsed else { return }
    input.consume(count)
    if header.opcode.isControl {
      control.clear()
    } else {
      try beginData(header)
    }
    frame = header
    arrived = 0
  }

  private mutating func beginData(_ header: FrameHeader) throws(WebSocketError) {
    switch (header.opcode, kind) {
    case (.continuation, nil): throw .violation(.strayContinuation)
    case (.continuation, _): break
    case (_, .some): throw .violation(.messageInMessage)
    default:
      kind = header.opcode == .text ? .text : .binary
      message.clear()
      validator = UTF8Validator()
      sentBytes = 0
      fragments = 0
    }
    fragments += 1
    if fragments > limits.fragmentsMaximum { throw .tooManyFragments(maximum: limits.fragmentsMaximum) }
    if header.payloadCount > limits.frameBytesMaximum {
      throw .frameTooLarge(bytesMaximum: limits.frameBytesMaximum)
    }
    if header.payloadCount > limits.messageBytesMaximum - sentBytes {
      throw .messageTooLarge(bytesMaximum: limits.messageBytesMaximum)
    }
    sentBytes += header.payloadCount
  }

  private mutating func take(
    _ count: Int, of header: FrameHeader, _ input: inout ByteBuffer
  ) throws(WebSocketError) {
    let offset = arrived
    if let key = header.maskKey {
      input.withMutableReadableBytes { bytes in
        key.apply(to: UnsafeMutableRawBufferPointer(rebasing: bytes[..<count]), offset: offset)
      }
    }
    try input.withReadableBytes { bytes throws(WebSocketError) in
      let part = UnsafeRawBufferPointer(rebasing: bytes[..<count])
      if header.opcode.isControl {
        control.append(part)
      } else {
        try add(part)
      }
    }
    input.consume(count)
  }

  private mutating func finish(_ header: FrameHeader) throws(WebSocketError) -> WebSocketEvent? {
    switch header.opcode {
    case .ping: return .ping(control)
    case .pong: return .pong(control)
    case .close:
      let frame = try CloseFrame(parsing: control)
      hasEnded = true
      return .close(frame)
    case .continuation, .text, .binary:
      return header.isFinal ? .message(try finishMessage()) : nil
    }
  }

  // MARK: Messages

  private mutating func add(_ part: UnsafeRawBufferPointer) throws(WebSocketError) {
    if kind == .text && !validator.accept(part) { throw .invalidText }
    message.append(part)
  }

  private mutating func finishMessage() throws(WebSocketError) -> WebSocketMessage {
    guard let kind else { preconditionFailure("the message has not begun") }
    if kind == .text && !validator.isComplete { throw .invalidText }
    self.kind = nil
    let result = WebSocketMessage(kind, message)
    // The buffer of a small message is reused if the application has released it by then.
    if message.capacity > Self.keptBytesMaximum { message = ByteBuffer() }
    return result
  }
}

/// A message or control frame that was received.
public enum WebSocketEvent: Hashable, Sendable {
  case message(WebSocketMessage)
  case ping(ByteBuffer)
  case pong(ByteBuffer)
  case close(CloseFrame)
}

/// An incremental UTF-8 validator. Input may be split within characters, and fails at the first invalid byte,
/// including overlong forms, surrogates and values above U+10FFFF (Unicode 15, table 3-7).
public struct UTF8Validator: Sendable {
  /// Missing bytes of the current character.
  private var missing: UInt8 = 0
  /// The valid range of the next byte.
  private var lowest: UInt8 = 0x80
  private var highest: UInt8 = 0xbf

  public init() {}

  /// True between characters.
  public var isComplete: Bool { missing == 0 }

  /// Validates more bytes; false for invalid UTF-8.
  public mutating func accept(_ bytes: UnsafeRawBufferPointer) -> Bool {
    var index = 0
    while index < bytes.count {
      if missing == 0 {
        while index &+ 8 <= bytes.count,
          bytes.loadUnaligned(fromByteOffset: index, as: UInt64.self) & 0x8080_8080_8080_8080 == 0
        {
          index &+= 8
        }
        guard index < bytes.count else { return true }
        if !begin(bytes[index]) { return false }
      } else {
        let byte = bytes[index]
        guard byte >= lowest && byte <= highest else { return false }
        lowest = 0x80
        highest = 0xbf
        missing &-= 1
      }
      index &+= 1
    }
    return true
  }

  /// Validates the first byte of a character.
  @inline(__always)
  private mutating func begin(_ byte: UInt8) -> Bool {
    switch byte {
    case 0x00...0x7f: return true
    case 0xc2...0xdf: missing = 1
    case 0xe0:
      missing = 2
      lowest = 0xa0
    case 0xe1...0xec, 0xee, 0xef: missing = 2
    case 0xed:
      missing = 2
      highest = 0x9f
    case 0xf0:
      missing = 3
      lowest = 0x90
    case 0xf1...0xf3: missing = 3
    case 0xf4:
      missing = 3
      highest = 0x8f
    default: return false
    }
    return true
  }
}
