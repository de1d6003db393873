import CZlib
import Core

enum Gzip {
  /// The largest window size, plus 16, which makes zlib use the header and trailer of gzip.
  fileprivate static let windowBits = MAX_WBITS + 16

  /// The largest compressed size of `count` bytes. Deflate adds 5 bytes for each block of 16 KiB that it
  /// cannot compress, and the header and trailer take 18 bytes.
  static func bound(_ count: Int) -> Int { count + (count >> 10) + 64 }

  static func compress(
    _ source: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer
  ) throws(RecordError) -> Int {
    var stream = z_stream()
    try check(
      deflateInit2_(
        &stream, Z_DEFAULT_COMPRESSION, Z_DEFLATED, windowBits, 8, Z_DEFAULT_STRATEGY, ZLIB_VERSION,
        Int32(MemoryLayout<z_stream>.size)))
    defer { deflateEnd(&stream) }
    stream.next_in = input(source)
    stream.avail_in = UInt32(source.count)
    stream.next_out = target.baseAddress?.assumingMemoryBound(to: UInt8.self)
    stream.avail_out = UInt32(target.count)
    guard deflate(&stream, Z_FINISH) == Z_STREAM_END else {
      throw .compressionFailed("gzip: the output buffer is too small")
    }
    return target.count - Int(stream.avail_out)
  }

  /// Casts the input to a mutable pointer. zlib's interface lacks `const`, but zlib does not change its
  /// input.
  fileprivate static func input(_ source: UnsafeRawBufferPointer) -> UnsafeMutablePointer<UInt8>? {
    UnsafeMutableRawPointer(mutating: source.baseAddress)?.assumingMemoryBound(to: UInt8.self)
  }

  fileprivate static func check(_ result: Int32) throws(RecordError) {
    if result != Z_OK && result != Z_STREAM_END && result != Z_BUF_ERROR {
      throw .compressionFailed("gzip: " + String(cString: zError(result)))
    }
  }
}

/// Decompresses consecutive members of a gzip file.
final class GzipDecompressor {
  private var stream = z_stream()

  init() throws(RecordError) {
    try Gzip.check(
      inflateInit2_(&stream, Gzip.windowBits, ZLIB_VERSION, Int32(MemoryLayout<z_stream>.size)))
  }

  deinit { inflateEnd(&stream) }

  func step(
    into target: UnsafeMutableRawBufferPointer, from source: UnsafeRawBufferPointer
  ) throws(RecordError) -> Decompression.Step {
    stream.next_in = Gzip.input(source)
    stream.avail_in = UInt32(clamping: source.count)
    stream.next_out = target.baseAddress?.assumingMemoryBound(to: UInt8.self)
    stream.avail_out = UInt32(clamping: target.count)
    let input = Int(stream.avail_in)
    let output = Int(stream.avail_out)
    let result = inflate(&stream, Z_NO_FLUSH)
    try Gzip.check(result)
    if result == Z_STREAM_END { try Gzip.check(inflateReset(&stream)) }
    return Decompression.Step(
      read: input - Int(stream.avail_in), written: output - Int(stream.avail_out),
      endsFrame: result == Z_STREAM_END)
  }
}
