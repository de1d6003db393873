import CLz4
import CSnappy
import CZlib
import CZstd
import Core

/// The types of compression; raw values as in the batch attributes.
@frozen public enum Compression: UInt8, CaseIterable, Sendable {
  case none = 0
  case gzip = 1
  /// A Snappy block, or several in the frames of snappy-java.
  case snappy = 2
  /// One LZ4 frame.
  case lz4 = 3
  /// One Zstandard frame.
  case zstd = 4
}

extension Compression: LosslessStringConvertible {
  public init?(_ description: String) {
    guard let found = Self.allCases.first(where: { $0.description == description }) else { return nil }
    self = found
  }

  public var description: String {
    switch self {
    case .none: "none"
    case .gzip: "gzip"
    case .snappy: "snappy"
    case .lz4: "lz4"
    case .zstd: "zstd"
    }
  }
}

/// Reusable state of the compressors, which saves allocating and clearing a few hundred kilobytes for each
/// batch. Confined to one thread at a time.
public final class CompressionContext {
  private var lz4Context: OpaquePointer?
  private var zstdContext: OpaquePointer?

  /// Allocates on the first use of each type of compression.
  public init() {}

  deinit {
    // Both functions accept nil, and there is no error to handle.
    LZ4F_freeCompressionContext(lz4Context)
    ZSTD_freeCCtx(zstdContext)
  }

  // MARK: LZ4

  /// Independent blocks of 64 KiB without checksums, as Kafka's clients write them.
  private static var lz4Preferences: LZ4F_preferences_t {
    var preferences = LZ4F_preferences_t()
    preferences.frameInfo.blockSizeID = LZ4F_max64KB
    preferences.frameInfo.blockMode = LZ4F_blockIndependent
    preferences.autoFlush = 1
    return preferences
  }

  static func lz4Bound(_ count: Int) -> Int {
    var preferences = lz4Preferences
    return LZ4F_compressFrameBound(count, &preferences)
  }

  func lz4(
    _ source: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer
  ) throws(RecordError) -> Int {
    if lz4Context == nil {
      try Self.checkLz4(LZ4F_createCompressionContext(&lz4Context, UInt32(LZ4F_VERSION)))
    }
    guard let context = lz4Context, let start = target.baseAddress else {
      throw .compressionFailed("lz4: no memory")
    }
    var preferences = Self.lz4Preferences
    var written = try Self.checkLz4(LZ4F_compressBegin(context, start, target.count, &preferences))
    written += try Self.checkLz4(
      LZ4F_compressUpdate(
        context, start + written, target.count - written, source.baseAddress, source.count, nil))
    written += try Self.checkLz4(LZ4F_compressEnd(context, start + written, target.count - written, nil))
    return written
  }

  @discardableResult
  static func checkLz4(_ result: Int) throws(RecordError) -> Int {
    if LZ4F_isError(result) == 0 { return result }
    throw .compressionFailed("lz4: " + String(cString: LZ4F_getErrorName(result)))
  }

  // MARK: Zstandard

  /// The default compression level of Kafka's clients.
  private static let zstdLevel: Int32 = 3

  static func zstdBound(_ count: Int) -> Int { ZSTD_compressBound(count) }

  func zstd(
    _ source: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer
  ) throws(RecordError) -> Int {
    if zstdContext == nil {
      guard let created = ZSTD_createCCtx() else { throw .compressionFailed("zstd: no memory") }
      zstdContext = created
      try Self.checkZstd(ZSTD_CCtx_setParameter(created, ZSTD_c_compressionLevel, Self.zstdLevel))
    }
    return try Self.checkZstd(
      ZSTD_compress2(zstdContext, target.baseAddress, target.count, source.baseAddress, source.count))
  }

  @discardableResult
  static func checkZstd(_ result: Int) throws(RecordError) -> Int {
    if ZSTD_isError(result) == 0 { return result }
    throw .compressionFailed("zstd: " + String(cString: ZSTD_getErrorName(result)))
  }
}

/// Decompresses records up to an output limit. Working memory comes on top: some 8 MiB for LZ4, and for
/// Zstandard the frame's window, which has a limit of its own.
enum Decompression {
  /// - Parameter isStrict: refuses the forms that the libraries can read but some of Kafka's consumers cannot.
  static func records(
    _ compression: Compression, _ source: UnsafeRawBufferPointer, bytesMaximum: Int, isStrict: Bool
  ) throws(RecordError) -> ByteBuffer {
    if isStrict { try checkHeader(compression, source) }
    switch compression {
    case .none:
      if source.count > bytesMaximum { throw .decompressedTooLarge(bytesMaximum: bytesMaximum) }
      return ByteBuffer(copying: source)
    case .gzip:
      let members = try GzipDecompressor()
      return try drain(source, bytesMaximum: bytesMaximum, isStrict: isStrict) {
        target, input throws(RecordError) in
        try members.step(into: target, from: input)
      }
    case .snappy: return try Snappy.decompress(source, bytesMaximum: bytesMaximum)
    case .lz4:
      let frames = try LZ4Decompressor()
      return try drain(source, bytesMaximum: bytesMaximum, isStrict: isStrict) {
        target, input throws(RecordError) in
        try frames.step(into: target, from: input)
      }
    case .zstd:
      let frames = try ZstdDecompressor()
      if let whole = try frames.whole(source, bytesMaximum: bytesMaximum) { return whole }
      return try drain(source, bytesMaximum: bytesMaximum, isStrict: isStrict) {
        target, input throws(RecordError) in
        try frames.step(into: target, from: input)
      }
    }
  }

  private static func checkHeader(_ compression: Compression, _ source: UnsafeRawBufferPointer)
    throws(RecordError)
  {
    switch compression {
    case .none, .gzip: break
    case .snappy: try Snappy.checkVersion(of: source)
    case .lz4:
      // The flags follow the magic number.
      let independentBlocks: UInt8 = 0x20
      let dictionary: UInt8 = 0x01
      guard source.count > 4, source[4] & (independentBlocks | dictionary) == independentBlocks else {
        throw .compressionFailed("lz4: the frame must have independent blocks and no dictionary")
      }
    case .zstd:
      // The library may also read the formats from before its version 0.8.
      let magic: [UInt8] = [0x28, 0xb5, 0x2f, 0xfd]
      guard source.starts(with: magic) else {
        throw .compressionFailed("zstd: the records are not a standard frame")
      }
    }
  }

  /// Progress of one call into a library.
  struct Step {
    let read: Int
    let written: Int
    let endsFrame: Bool
  }

  /// Calls `step` until all input is consumed and the last frame has ended.
  private static func drain(
    _ source: UnsafeRawBufferPointer, bytesMaximum: Int, isStrict: Bool,
    _ step: (UnsafeMutableRawBufferPointer, UnsafeRawBufferPointer) throws(RecordError) -> Step
  ) throws(RecordError) -> ByteBuffer {
    // The limit is one byte more than allowed, to distinguish output of exactly the maximum size from larger
    // output.
    let limit = Swift.min(bytesMaximum, Int.max - 1) + 1
    var output = ByteBuffer(capacity: Swift.min(limit, Swift.max(source.count * 4, 4096)))
    var position = 0
    var isFrameOpen = false
    while position < source.count || isFrameOpen {
      let capacity = limit - output.count
      let growth = Swift.min(capacity, Swift.max(output.count, 4096))
      let input = UnsafeRawBufferPointer(rebasing: source[position...])
      var isStuck = false
      try output.withWritableBytes(minimum: growth) { target throws(RecordError) in
        let done = try step(UnsafeMutableRawBufferPointer(rebasing: target.prefix(capacity)), input)
        position += done.read
        isFrameOpen = !done.endsFrame
        isStuck = done.read == 0 && done.written == 0
        return done.written
      }
      if output.count > bytesMaximum { throw .decompressedTooLarge(bytesMaximum: bytesMaximum) }
      // librdkafka reads only the first frame, and then skips the other records, stops or crashes.
      if isStrict && !isFrameOpen && position < source.count {
        throw .compressionFailed("the records must be a single frame or gzip member, with nothing after it")
      }
      if isStuck && (isFrameOpen || position < source.count) {
        throw .compressionFailed("the compressed records are truncated")
      }
    }
    return output
  }
}

/// Decompresses consecutive LZ4 frames.
private final class LZ4Decompressor {
  private var context: OpaquePointer?

  init() throws(RecordError) {
    try CompressionContext.checkLz4(LZ4F_createDecompressionContext(&context, UInt32(LZ4F_VERSION)))
  }

  deinit { LZ4F_freeDecompressionContext(context) }

  func step(
    into target: UnsafeMutableRawBufferPointer, from input: UnsafeRawBufferPointer
  ) throws(RecordError) -> Decompression.Step {
    var written = target.count
    var read = input.count
    let hint = try CompressionContext.checkLz4(
      LZ4F_decompress(context, target.baseAddress, &written, input.baseAddress, &read, nil))
    return Decompression.Step(read: read, written: written, endsFrame: hint == 0)
  }
}

/// Decompresses consecutive Zstandard frames.
private final class ZstdDecompressor {
  private let context: OpaquePointer

  init() throws(RecordError) {
    guard let created = ZSTD_createDCtx() else { throw .compressionFailed("zstd: no memory") }
    context = created
    try CompressionContext.checkZstd(
      ZSTD_DCtx_setParameter(created, ZSTD_d_windowLogMax, RecordLimits.zstdWindowLogMaximum))
  }

  deinit { ZSTD_freeDCtx(context) }

  /// The content if `source` is a single frame that states its content size, as most are; otherwise nil. Such
  /// a frame needs no window of its own: the output is the window.
  func whole(_ source: UnsafeRawBufferPointer, bytesMaximum: Int) throws(RecordError) -> ByteBuffer? {
    guard ZSTD_findFrameCompressedSize(source.baseAddress, source.count) == source.count,
      let count = Int(exactly: ZSTD_getFrameContentSize(source.baseAddress, source.count))
    else { return nil }  // the codes for unknown and invalid sizes do not fit in Int
    if count > bytesMaximum { throw .decompressedTooLarge(bytesMaximum: bytesMaximum) }
    var output = ByteBuffer(capacity: count)
    try output.withWritableBytes(minimum: count) { target throws(RecordError) in
      try CompressionContext.checkZstd(
        ZSTD_decompressDCtx(context, target.baseAddress, count, source.baseAddress, source.count))
    }
    return output
  }

  func step(
    into target: UnsafeMutableRawBufferPointer, from input: UnsafeRawBufferPointer
  ) throws(RecordError) -> Decompression.Step {
    var output = ZSTD_outBuffer(dst: target.baseAddress, size: target.count, pos: 0)
    var source = ZSTD_inBuffer(src: input.baseAddress, size: input.count, pos: 0)
    let hint = try CompressionContext.checkZstd(ZSTD_decompressStream(context, &output, &source))
    return Decompression.Step(read: source.pos, written: output.pos, endsFrame: hint == 0)
  }
}
