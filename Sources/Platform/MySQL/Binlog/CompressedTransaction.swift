import CZstd
import Core

/// The events of one packet.
protocol EventSequence: AnyObject {
  func next() throws(MySQLError) -> ByteBuffer?
}

final class SingleEvent: EventSequence {
  private var event: ByteBuffer?

  init(_ event: ByteBuffer) { self.event = event }

  func next() -> ByteBuffer? {
    defer { event = nil }
    return event
  }
}

/// The events of a transaction that MySQL has compressed (`binlog_transaction_compression`). They are expanded one after the
/// other, so that a large transaction needs no more memory than a small one.
final class CompressedTransaction: EventSequence {
  private let context: OpaquePointer?
  private var source: ByteBuffer
  private var expanded = ByteBuffer()
  private var isAtEnd = false
  /// The bytes of a truncated event that are still to be skipped.
  private var excess = 0

  init(_ body: ByteBuffer) throws(MySQLError) {
    var compression = 255
    var size: Int?
    let payload = try body.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      while true {
        // Fields of a type, a length and a value; type 0 ends them.
        let type = try reader.readLength()
        if type == 0 { break }
        var field = WireReader(try reader.readBytes(try reader.readLength()))
        switch type {
        case 1: size = try field.readLength()
        case 2: compression = try field.readLength()
        default: break
        }
      }
      return bytes.count - reader.remaining
    }
    source = body.slice(from: payload, count: body.count - payload)
    if let size, size != source.count {
      throw .malformed("a compressed transaction of \(source.count) bytes whose header says \(size)")
    }
    switch compression {
    case 0:
      guard let created = ZSTD_createDCtx() else { throw .malformed("zstd has no memory") }
      context = created
    case 255:
      context = nil
      expanded = source
      isAtEnd = true
    default: throw .unsupported("compression \(compression) of transactions")
    }
  }

  deinit { ZSTD_freeDCtx(context) }

  /// Returns only the beginning of an event that is too large, as the connection does.
  func next() throws(MySQLError) -> ByteBuffer? {
    while true {
      let skipped = min(excess, expanded.count)
      expanded.consume(skipped)
      excess -= skipped
      if expanded.count >= BinlogEventHeader.byteCount {
        let size = expanded.withReadableBytes {
          Int(UInt32(littleEndian: $0.loadUnaligned(fromByteOffset: 9, as: UInt32.self)))
        }
        guard size >= BinlogEventHeader.byteCount else {
          throw .malformed("an event of \(size) bytes in a compressed transaction")
        }
        let kept = size > MySQLLimits.packetBytesMaximum ? 1024 : size
        if expanded.count >= kept {
          excess = size - kept
          return expanded.split(kept)
        }
      }
      if isAtEnd {
        if expanded.isEmpty && excess == 0 { return nil }
        throw .malformed("a compressed transaction that ends within an event")
      }
      try expand()
    }
  }

  private func expand() throws(MySQLError) {
    var failure: String?
    var read = 0
    source.withReadableBytes { bytes in
      var input = ZSTD_inBuffer(src: bytes.baseAddress, size: bytes.count, pos: 0)
      expanded.withWritableBytes(minimum: 128 << 10) { target in
        var output = ZSTD_outBuffer(dst: target.baseAddress, size: target.count, pos: 0)
        let result = ZSTD_decompressStream(context, &output, &input)
        if ZSTD_isError(result) != 0 { failure = String(cString: ZSTD_getErrorName(result)) }
        if input.pos == input.size && output.pos < output.size { isAtEnd = true }
        read = input.pos
        return output.pos
      }
    }
    source.consume(read)
    if let failure { throw .malformed("a compressed transaction: \(failure)") }
  }
}
