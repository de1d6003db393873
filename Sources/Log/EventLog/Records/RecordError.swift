/// An error in stored or received records.
public enum RecordError: Error, Equatable, Sendable {
  case truncated(needed: Int, got: Int)
  /// The batch has a format version other than 2.
  case wrongMagic(UInt8)
  /// The length field is below the size of a header or above the limit.
  case lengthOutOfRange(Int32)
  /// The bytes do not match their checksum. `expected` is the stored CRC.
  case checksumMismatch(expected: UInt32, computed: UInt32)
  /// The batch begins below the expected offset.
  case offsetOutOfOrder(expected: Int64, found: Int64)
  /// The fields of a header contradict each other.
  case malformedHeader(String)
  /// A record cannot be decoded. `index` counts from 0 within the batch.
  case malformedRecord(index: Int, reason: String)
  case malformedControlRecord(String)
  /// A malformed index, snapshot or checkpoint file.
  case malformedSideFile(file: String, reason: String)
  /// The batch has an unknown compression code.
  case unsupportedCompression(UInt8)
  /// The compression library returned an error or had no memory.
  case compressionFailed(String)
  /// The records exceed this limit after decompression.
  case decompressedTooLarge(bytesMaximum: Int)
}

extension RecordError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .truncated(let needed, let got): "truncated: \(needed) bytes are needed, \(got) are available"
    case .wrongMagic(let magic): "the batch has format version \(magic); only version 2 is supported"
    case .lengthOutOfRange(let length): "the batch's length field is out of range: \(length)"
    case .checksumMismatch(let expected, let computed):
      "the stored checksum is \(Self.hex(expected)), the bytes have \(Self.hex(computed))"
    case .offsetOutOfOrder(let expected, let found):
      "the batch begins at offset \(found), below the expected \(expected)"
    case .malformedHeader(let reason): "the batch header is malformed: \(reason)"
    case .malformedRecord(let index, let reason): "record \(index) of the batch is malformed: \(reason)"
    case .malformedControlRecord(let reason): "the control record is malformed: \(reason)"
    case .malformedSideFile(let file, let reason): "the \(file) is malformed: \(reason)"
    case .unsupportedCompression(let code): "the records have the unknown compression \(code)"
    case .compressionFailed(let reason): "compression or decompression failed: \(reason)"
    case .decompressedTooLarge(let maximum): "the records take more than \(maximum) bytes uncompressed"
    }
  }

  private static func hex(_ value: UInt32) -> String {
    let digits = String(value, radix: 16)
    return String(repeating: "0", count: 8 - digits.count) + digits
  }
}

/// Limits of the record format, which bound what a parser accepts. Appends are limited further by topic
/// settings.
public enum RecordLimits {
  /// The size limit of a batch, including its header.
  public static let batchBytesMaximum = 256 << 20
  /// Default limit of a batch's records after decompression.
  public static let payloadBytesMaximum = 128 << 20
  /// The largest zstd window as a power of two: the default of the zstd tools.
  public static let zstdWindowLogMaximum: Int32 = 27
  public static let leaderEpochsMaximum = 1 << 20
  public static let producersMaximum = 1 << 20
}
