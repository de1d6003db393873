internal import Glibc

/// Memory that encoders write to, one check of the capacity for several writes: `reserve` first, then `put`.
@frozen
public struct ByteSink: ~Copyable {
  @usableFromInline var start: UnsafeMutableRawPointer
  @usableFromInline var cursor: UnsafeMutableRawPointer
  @usableFromInline var limit: UnsafeMutableRawPointer

  public init(capacity: Int) {
    start = .allocate(byteCount: max(capacity, 64), alignment: 16)
    cursor = start
    limit = start + max(capacity, 64)
  }

  deinit { start.deallocate() }

  /// The number of written bytes.
  @inlinable public var count: Int { cursor - start }

  /// The written bytes, until the next write.
  @inlinable public var bytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: start, count: count) }

  /// Drops the bytes from a position on, and keeps the memory.
  @inlinable
  public mutating func truncate(to count: Int) {
    precondition(count >= 0 && count <= self.count, "truncating to more than was written")
    cursor = start + count
  }

  /// Provides space for `count` more bytes.
  @inlinable
  @inline(__always)
  public mutating func reserve(_ count: Int) {
    if limit - cursor < count { grow(count) }
  }

  @usableFromInline
  mutating func grow(_ count: Int) {
    let written = self.count
    let capacity = max((limit - start) * 2, self.count + count)
    let grown = UnsafeMutableRawPointer.allocate(byteCount: capacity, alignment: 16)
    memcpy(grown, start, written)
    start.deallocate()
    start = grown
    cursor = grown + written
    limit = grown + capacity
  }

  /// Writes a byte, for which space was reserved.
  @inlinable
  @inline(__always)
  public mutating func put(_ byte: UInt8) {
    cursor.storeBytes(of: byte, as: UInt8.self)
    cursor += 1
  }

  /// Writes an integer, most significant byte first, for which space was reserved.
  @inlinable
  @inline(__always)
  public mutating func put<Integer: FixedWidthInteger & BitwiseCopyable>(bigEndian value: Integer) {
    cursor.storeBytes(of: value.bigEndian, as: Integer.self)
    cursor += MemoryLayout<Integer>.size
  }

  /// Writes an unsigned LEB128 varint of up to ten bytes, for which space was reserved.
  @inlinable
  @inline(__always)
  public mutating func put(varint value: UInt64) {
    var remaining = value
    while remaining >= 0x80 {
      put(UInt8(truncatingIfNeeded: remaining) | 0x80)
      remaining >>= 7
    }
    put(UInt8(truncatingIfNeeded: remaining))
  }

  /// Writes bytes for which space was reserved.
  @inlinable
  @inline(__always)
  public mutating func put(_ bytes: UnsafeRawBufferPointer) {
    guard let source = bytes.baseAddress else { return }
    cursor.copyMemory(from: source, byteCount: bytes.count)
    cursor += bytes.count
  }

  /// Writes bytes, and provides the space.
  @inlinable
  public mutating func append(_ bytes: UnsafeRawBufferPointer) {
    reserve(bytes.count)
    put(bytes)
  }

  /// The address of the next byte, for which space was reserved. `advance` then counts what was written there.
  @inlinable
  public var cursorForWriting: UnsafeMutableRawPointer { cursor }

  @inlinable
  @inline(__always)
  public mutating func advance(_ count: Int) { cursor += count }

  /// Changes written bytes.
  @inlinable
  public mutating func withWrittenBytes(_ body: (UnsafeMutableRawBufferPointer) -> Void) {
    body(UnsafeMutableRawBufferPointer(start: start, count: count))
  }
}
