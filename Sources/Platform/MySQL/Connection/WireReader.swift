import Core

/// A cursor over the bytes of a packet, with the integers and strings of the MySQL protocol. Reading past the end throws.
struct WireReader {
  private(set) var base: UnsafeRawPointer
  let end: UnsafeRawPointer

  init(_ bytes: UnsafeRawBufferPointer) {
    // An empty packet has no address; any will do, because nothing is read.
    base = bytes.baseAddress ?? UnsafeRawPointer(bitPattern: 1).unsafelyUnwrapped
    end = base + bytes.count
  }

  var remaining: Int { end - base }
  var isAtEnd: Bool { base == end }

  @inline(never)
  static var truncated: MySQLError { .malformed("a packet ends too early") }

  @inline(__always)
  mutating func read<Integer: FixedWidthInteger & BitwiseCopyable>(
    _ type: Integer.Type = Integer.self
  ) throws(MySQLError) -> Integer {
    guard remaining >= MemoryLayout<Integer>.size else { throw Self.truncated }
    defer { base += MemoryLayout<Integer>.size }
    return Integer(littleEndian: base.loadUnaligned(as: Integer.self))
  }

  /// Reads an unsigned integer of up to eight bytes, least significant byte first.
  @inline(__always)
  mutating func readInteger(bytes count: Int) throws(MySQLError) -> UInt64 {
    guard count <= 8, remaining >= count else { throw Self.truncated }
    var value: UInt64 = 0
    for index in 0..<count {
      value |= UInt64(base.load(fromByteOffset: index, as: UInt8.self)) << (8 * index)
    }
    base += count
    return value
  }

  /// Reads an unsigned integer of up to eight bytes, most significant byte first.
  @inline(__always)
  mutating func readBigEndian(bytes count: Int) throws(MySQLError) -> UInt64 {
    guard count <= 8, remaining >= count else { throw Self.truncated }
    var value: UInt64 = 0
    for index in 0..<count { value = value << 8 | UInt64(base.load(fromByteOffset: index, as: UInt8.self)) }
    base += count
    return value
  }

  /// Reads a length-encoded integer.
  mutating func readLength() throws(MySQLError) -> Int {
    let first: UInt8 = try read()
    switch first {
    case 0..<251: return Int(first)
    case 252: return Int(try read(UInt16.self))
    case 253: return Int(try readInteger(bytes: 3))
    case 254:
      guard let value = Int(exactly: try read(UInt64.self)) else { throw .malformed("a length above 2^63") }
      return value
    default: throw .malformed("a length that begins with \(first)")
    }
  }

  @inline(__always)
  mutating func readBytes(_ count: Int) throws(MySQLError) -> UnsafeRawBufferPointer {
    guard count >= 0, remaining >= count else { throw Self.truncated }
    defer { base += count }
    return UnsafeRawBufferPointer(start: base, count: count)
  }

  mutating func readRemaining() -> UnsafeRawBufferPointer {
    defer { base = end }
    return UnsafeRawBufferPointer(start: base, count: remaining)
  }

  /// Reads bytes up to a zero, which is skipped; all remaining ones if there is none.
  mutating func readZeroTerminated() -> UnsafeRawBufferPointer {
    let bytes = UnsafeRawBufferPointer(start: base, count: remaining)
    let count = bytes.firstIndex(of: 0) ?? bytes.count
    base += min(count + 1, bytes.count)
    return UnsafeRawBufferPointer(rebasing: bytes[..<count])
  }

  /// Reads a length-encoded string; nil for NULL.
  @inline(__always)
  mutating func readNullableBytes() throws(MySQLError) -> UnsafeRawBufferPointer? {
    guard remaining > 0 else { throw Self.truncated }
    if base.load(as: UInt8.self) == 0xfb {
      base += 1
      return nil
    }
    return try readBytes(try readLength())
  }

  mutating func skip(_ count: Int) throws(MySQLError) { _ = try readBytes(count) }
}

extension String {
  /// Invalid sequences are replaced by U+FFFD.
  init(mysql bytes: UnsafeRawBufferPointer) { self = String(decoding: bytes, as: UTF8.self) }

  /// The name of a column or a file.
  init(mysqlName bytes: UnsafeRawBufferPointer) throws(MySQLError) {
    guard bytes.count <= MySQLLimits.nameBytesMaximum else {
      throw .malformed("a name of \(bytes.count) bytes")
    }
    self.init(mysql: bytes)
  }
}
