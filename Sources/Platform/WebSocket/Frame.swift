public import Core
public import Runtime

/// A frame header (RFC 6455 section 5.2). Parsing checks everything that does not depend on earlier frames.
public struct FrameHeader: Hashable, Sendable {
  /// Two bytes, an eight-byte length and a mask key.
  public static let bytesMaximum = 14
  public static let controlBytesMaximum = 125

  public var isFinal: Bool
  public var opcode: Opcode
  public var payloadCount: Int
  /// nil for an unmasked payload.
  public var maskKey: MaskKey?

  public init(
    isFinal: Bool = true, opcode: Opcode, payloadCount: Int,
    maskKey: MaskKey? = nil
  ) {
    precondition(payloadCount >= 0, "the payload size must not be negative")
    precondition(
      !opcode.isControl || (isFinal && payloadCount <= Self.controlBytesMaximum),
      "a control frame must be short and unfragmented")
    self.isFinal = isFinal
    self.opcode = opcode
    self.payloadCount = payloadCount
    self.maskKey = maskKey
  }

  // MARK: Parsing

  /// Parses the header at the beginning of `bytes`; nil when more bytes are needed.
  ///
  /// - Parameter sender: clients must mask their frames, servers must not.
  /// - Returns: the header and its length.
  public static func parse(
    _ bytes: UnsafeRawBufferPointer, from sender: WebSocketRole
  ) throws(WebSocketError) -> (header: FrameHeader, count: Int)? {
    guard let first = bytes.first else { return nil }
    let isFinal = first & 0x80 != 0
    // Invalid regardless of further bytes.
    guard let opcode = Opcode(rawValue: first & 0x0f) else { throw .violation(.reservedOpcode) }
    if first & 0x70 != 0 { throw .violation(.reservedBit) }
    if opcode.isControl && !isFinal { throw .violation(.fragmentedControl) }
    guard bytes.count >= 2 else { return nil }
    let second = bytes[1]
    let isMasked = second & 0x80 != 0
    if isMasked != (sender == .client) { throw .violation(isMasked ? .masked : .unmasked) }
    let short = Int(second & 0x7f)
    if opcode.isControl && short > controlBytesMaximum { throw .violation(.longControl) }
    let lengthCount = short == 127 ? 8 : short == 126 ? 2 : 0
    let count = 2 + lengthCount + (isMasked ? 4 : 0)
    guard bytes.count >= count else { return nil }
    let payloadCount = try length(short, bytes)
    var key: MaskKey?
    if isMasked { key = MaskKey(wire: bytes.loadUnaligned(fromByteOffset: 2 + lengthCount, as: UInt32.self)) }
    let header = FrameHeader(
      isFinal: isFinal, opcode: opcode, payloadCount: payloadCount, maskKey: key)
    return (header, count)
  }

  /// Parses the payload length, which must have the shortest encoding.
  private static func length(
    _ short: Int, _ bytes: UnsafeRawBufferPointer
  ) throws(WebSocketError) -> Int {
    switch short {
    case 126:
      let length = Int(UInt16(bigEndian: bytes.loadUnaligned(fromByteOffset: 2, as: UInt16.self)))
      if length < 126 { throw .violation(.lengthNotMinimal) }
      return length
    case 127:
      let length = UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: 2, as: UInt64.self))
      if length > UInt64(Int.max) { throw .violation(.lengthOverflow) }
      if length <= UInt64(UInt16.max) { throw .violation(.lengthNotMinimal) }
      return Int(length)
    default:
      return short
    }
  }

  // MARK: Writing

  /// The length of the encoded header.
  public var count: Int {
    2 + (payloadCount < 126 ? 0 : payloadCount <= Int(UInt16.max) ? 2 : 8) + (maskKey == nil ? 0 : 4)
  }

  public func write(to buffer: inout ByteBuffer) {
    buffer.reserve(Self.bytesMaximum)
    buffer.append((isFinal ? 0x80 : 0) | opcode.rawValue)
    let mask: UInt8 = maskKey == nil ? 0 : 0x80
    if payloadCount < 126 {
      buffer.append(mask | UInt8(payloadCount))
    } else if payloadCount <= Int(UInt16.max) {
      buffer.append(mask | 126)
      buffer.append(bigEndian: UInt16(payloadCount))
    } else {
      buffer.append(mask | 127)
      buffer.append(bigEndian: UInt64(payloadCount))
    }
    if let maskKey { buffer.append(littleEndian: maskKey.littleEndianValue) }
  }
}

/// RFC 6455 section 5.2.
public enum Opcode: UInt8, CaseIterable, Sendable {
  /// Continues a fragmented text or binary message.
  case continuation = 0x0
  case text = 0x1
  case binary = 0x2
  case close = 0x8
  case ping = 0x9
  /// The response to a ping, or an unsolicited heartbeat.
  case pong = 0xa

  /// Control frames are short, unfragmented and allowed between the fragments of a message.
  public var isControl: Bool { rawValue & 0x8 != 0 }
}

/// The key that a client masks its payload with by exclusive or (RFC 6455 section 5.3).
public struct MaskKey: Hashable, Sendable {
  /// The first byte of the key is the lowest.
  let littleEndianValue: UInt32

  /// - Parameter wire: the key as loaded from memory in native byte order.
  init(wire: UInt32) { littleEndianValue = UInt32(littleEndian: wire) }

  public init(littleEndian value: UInt32) { littleEndianValue = value }

  /// Masks or unmasks `bytes` in place.
  ///
  /// - Parameter offset: the offset of `bytes` in the payload.
  public func apply(to bytes: UnsafeMutableRawBufferPointer, offset: Int = 0) {
    guard let base = bytes.baseAddress else { return }
    // Rotate the key so that its lowest byte applies to the first byte.
    let shift = UInt32(truncatingIfNeeded: offset & 3) * 8
    let key = shift == 0 ? littleEndianValue : littleEndianValue >> shift | littleEndianValue << (32 - shift)
    let wide = (UInt64(key) << 32 | UInt64(key)).littleEndian
    var index = 0
    let wideEnd = bytes.count & ~7
    while index < wideEnd {
      let word = (base + index).loadUnaligned(as: UInt64.self)
      (base + index).storeBytes(of: word ^ wide, as: UInt64.self)
      index &+= 8
    }
    var remainingKey = key
    while index < bytes.count {
      let byte = (base + index).load(as: UInt8.self)
      (base + index).storeBytes(of: byte ^ UInt8(truncatingIfNeeded: remainingKey), as: UInt8.self)
      remainingKey = remainingKey >> 8 | remainingKey << 24
      index &+= 1
    }
  }
}

/// An encoder for the frames of one endpoint. Clients mask them with unpredictable keys (RFC 6455 section
/// 10.3), which are read from the random source in batches.
public struct FrameEncoder: Sendable {
  private static let keyBatchCount = 64

  public let role: WebSocketRole
  private let random: any RandomSource
  private var keys: ContiguousArray<UInt32> = []

  public init(role: WebSocketRole, random: any RandomSource = SystemRandom()) {
    self.role = role
    self.random = random
  }

  public mutating func append(
    _ opcode: Opcode, _ payload: UnsafeRawBufferPointer, isFinal: Bool = true,
    to buffer: inout ByteBuffer
  ) {
    let key = nextKey()
    let header = FrameHeader(
      isFinal: isFinal, opcode: opcode, payloadCount: payload.count, maskKey: key)
    buffer.reserve(FrameHeader.bytesMaximum + payload.count)
    header.write(to: &buffer)
    let start = buffer.count
    buffer.append(payload)
    if let key {
      buffer.withMutableReadableBytes { bytes in
        key.apply(to: UnsafeMutableRawBufferPointer(rebasing: bytes[start...]))
      }
    }
  }

  public mutating func append(
    _ opcode: Opcode, _ payload: ByteBuffer, isFinal: Bool = true,
    to buffer: inout ByteBuffer
  ) {
    payload.withReadableBytes {
      append(opcode, $0, isFinal: isFinal, to: &buffer)
    }
  }

  private mutating func nextKey() -> MaskKey? {
    guard role == .client else { return nil }
    if keys.isEmpty {
      let random = random
      keys.append(contentsOf: repeatElement(0, count: Self.keyBatchCount))
      keys.withUnsafeMutableBytes { random.fill($0) }
    }
    return MaskKey(littleEndian: keys.removeLast())
  }
}

/// An endpoint of a connection. Clients mask their frames; the server closes the TCP connection first.
public enum WebSocketRole: Hashable, Sendable {
  case server
  case client

  public var peer: WebSocketRole { self == .server ? .client : .server }
}
