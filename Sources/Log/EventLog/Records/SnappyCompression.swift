import CSnappy
import Core

/// Snappy as Kafka's clients use it. librdkafka writes a single block. Java clients write the frames of
/// snappy-java: a header, and then blocks that are each preceded by their length.
enum Snappy {
  /// The header of snappy-java: 8 bytes of magic, a version and the oldest compatible version.
  private static let magic: [UInt8] = [0x82, 0x53, 0x4e, 0x41, 0x50, 0x50, 0x59, 0x00]
  private static let headerBytes = 16

  static func bound(_ count: Int) -> Int { snappy_max_compressed_length(count) }

  static func compress(
    _ source: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer
  ) throws(RecordError) -> Int {
    var count = target.count
    let result = snappy_compress(
      source.baseAddress?.assumingMemoryBound(to: CChar.self), source.count,
      target.baseAddress?.assumingMemoryBound(to: CChar.self), &count)
    guard result == SNAPPY_OK else { throw .compressionFailed("snappy: the output buffer is too small") }
    return count
  }

  private static func isFramed(_ source: UnsafeRawBufferPointer) -> Bool {
    source.count >= headerBytes && source.starts(with: magic)
  }

  /// Refuses the versions that snappy-java does not read.
  static func checkVersion(of source: UnsafeRawBufferPointer) throws(RecordError) {
    guard isFramed(source) else { return }
    let version = Int32(bigEndian: source.loadUnaligned(fromByteOffset: magic.count, as: Int32.self))
    if version < 1 { throw .compressionFailed("snappy: the header has the invalid version \(version)") }
  }

  static func decompress(
    _ source: UnsafeRawBufferPointer, bytesMaximum: Int
  ) throws(RecordError) -> ByteBuffer {
    var output = ByteBuffer()
    guard isFramed(source) else {
      try append(source, to: &output, bytesMaximum: bytesMaximum)
      return output
    }
    var position = headerBytes
    while position < source.count {
      guard source.count - position >= 4 else { throw malformed }
      let length = Int32(bigEndian: source.loadUnaligned(fromByteOffset: position, as: Int32.self))
      position += 4
      guard length >= 0, Int(length) <= source.count - position else { throw malformed }
      let block = UnsafeRawBufferPointer(rebasing: source[position..<position + Int(length)])
      try append(block, to: &output, bytesMaximum: bytesMaximum)
      position += Int(length)
    }
    return output
  }

  private static var malformed: RecordError {
    .compressionFailed("snappy: the compressed records are malformed")
  }

  private static func append(
    _ block: UnsafeRawBufferPointer, to output: inout ByteBuffer, bytesMaximum: Int
  ) throws(RecordError) {
    let input = block.baseAddress?.assumingMemoryBound(to: CChar.self)
    var count = 0
    guard snappy_uncompressed_length(input, block.count, &count) == SNAPPY_OK else { throw malformed }
    if count > bytesMaximum - output.count { throw .decompressedTooLarge(bytesMaximum: bytesMaximum) }
    // A block of n bytes has at most some 21 n bytes of content, so a false length reserves little memory.
    if count > block.count * 64 + 64 { throw malformed }
    try output.withWritableBytes(minimum: count) { target throws(RecordError) in
      var written = target.count
      let result = snappy_uncompress(
        input, block.count, target.baseAddress?.assumingMemoryBound(to: CChar.self), &written)
      guard result == SNAPPY_OK else { throw malformed }
      return written
    }
  }
}
