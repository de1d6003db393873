import Core
public import Disk

/// The file `durable-end` with a partition's high watermark: all records before that offset are durable.
///
/// The writer overwrites the file after every sync and before it acknowledges appends. Readers in other
/// processes thus see all acknowledged records, and none that a power failure could undo. The file is synced
/// only when it is created, so after a power failure its offset may be outdated, but is still a lower bound
/// for recovery.
///
/// The file has sixteen bytes, big-endian: `VDE1`, the offset in 64 bits, and the CRC-32C of those twelve
/// bytes.
public struct HighWatermark {
  private static let magic: UInt32 = 0x5644_4531

  let file: File

  init(_ directory: SegmentDirectory) throws(FileError) {
    file = try directory.files.open(directory.highWatermark, [.read, .write, .create])
  }

  func write(_ offset: Int64) throws(FileError) {
    try file.write(Self.encoded(offset), at: 0)
  }

  private static func encoded(_ offset: Int64) -> ByteBuffer {
    ChecksummedOffset.encode(offset, magic: magic)
  }

  public static func load(_ directory: SegmentDirectory) throws(FileError) -> OffsetFileContent {
    try ChecksummedOffset.load(directory.highWatermark, magic: magic, from: directory.files)
  }

  /// Reads the high watermark; nil if the file is missing or invalid.
  static func read(_ directory: SegmentDirectory) throws(FileError) -> Int64? {
    if case .offset(let offset) = try load(directory) { return offset }
    return nil
  }

  /// The state of the file, as far as it limits what recovery may truncate.
  enum Evidence: Equatable {
    case offset(Int64)
    /// One byte is wrong, and the offset was reconstructed with the checksum.
    case restored(Int64)
    /// The file is a mix of several valid contents, as a power cut may leave it on a disk that tears sectors.
    case torn
    case missing
    /// No power cut explains the content.
    case damaged

    var offset: Int64? {
      switch self {
      case .offset(let offset), .restored(let offset): offset
      case .torn, .missing, .damaged: nil
      }
    }
  }

  static func examine(_ directory: SegmentDirectory) throws(FileError) -> Evidence {
    switch try load(directory) {
    case .missing: return .missing
    case .offset(let offset): return .offset(offset)
    case .malformed: break
    }
    let byteCount = ChecksummedOffset.byteCount
    guard try directory.files.status(of: directory.highWatermark).bytes == byteCount else { return .damaged }
    let content = try directory.files.contents(of: directory.highWatermark, bytesMaximum: byteCount)
    let bytes = content.withReadableBytes { Array($0) }
    for position in bytes.indices {
      var candidate = bytes
      for value in UInt8.min...UInt8.max {
        candidate[position] = value
        if let offset = ChecksummedOffset.parse(ByteBuffer(candidate), magic: magic) {
          return .restored(offset)
        }
      }
    }
    return bytes.prefix(4).reduce(UInt32(0)) { $0 << 8 | UInt32($1) } == magic ? .torn : .damaged
  }

  /// Replaces the file durably. Only a repair may decrease the high watermark.
  public static func replace(with end: Int64, in directory: SegmentDirectory) throws(FileError) {
    try directory.files.replace(atomically: directory.highWatermark, with: encoded(end))
  }

  /// Writes the file unless it has the value already.
  static func publish(_ end: Int64, _ directory: SegmentDirectory) throws(FileError) {
    let before = try read(directory)
    if before == end { return }
    let highWatermark = try HighWatermark(directory)
    let byteCount = ChecksummedOffset.byteCount
    if try highWatermark.file.status().bytes > byteCount { try highWatermark.file.truncate(to: byteCount) }
    try highWatermark.write(end)
    // From here on a power cut cannot leave the file without its size and its magic number.
    if before == nil { try highWatermark.file.sync() }
    try highWatermark.file.close()
  }
}
