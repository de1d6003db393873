import CZlib
public import Core

/// Compressed columns: DEFLATE without a header.
public enum RawDeflate {
  private static let stepBytes = 64 << 10

  /// Nil for malformed data, and for more than `bytesMaximum`.
  public static func inflate(_ compressed: ByteBuffer, bytesMaximum: Int) -> [UInt8]? {
    var stream = z_stream()
    guard inflateInit2_(&stream, -MAX_WBITS, ZLIB_VERSION, Int32(MemoryLayout<z_stream>.size)) == Z_OK else {
      return nil
    }
    defer { inflateEnd(&stream) }
    var output: [UInt8] = []
    var input = compressed.withReadableBytes { Array($0) }
    return input.withUnsafeMutableBufferPointer { input in
      stream.next_in = input.baseAddress
      stream.avail_in = UInt32(input.count)
      while output.count <= bytesMaximum {
        let start = output.count
        output.append(contentsOf: repeatElement(0, count: stepBytes))
        let code = output.withUnsafeMutableBufferPointer { buffer in
          stream.next_out = buffer.baseAddress.map { $0 + start }
          stream.avail_out = UInt32(stepBytes)
          return CZlib.inflate(&stream, Z_NO_FLUSH)
        }
        output.removeLast(Int(stream.avail_out))
        if code == Z_STREAM_END { return output }
        guard code == Z_OK, output.count > start || stream.avail_in > 0 else { return nil }
      }
      return nil
    }
  }
}
