public import Core
public import Disk

/// Prints the files of a partition as they are, including invalid data. It takes no lock: while a writer is
/// running, the last batch may be incomplete.
public struct PartitionDump {
  public struct Options: Hashable, Sendable {
    /// Includes the records of each batch.
    public var records = false

    public init() {}
  }

  private let files: any FileSystem
  private let options: Options

  /// The size limit of files other than segments. Larger files are refused.
  private static let sideFileBytesMaximum = 64 << 20
  /// Size of reads that look for the end of zeros.
  private static let zeroBlockBytes = 1 << 20

  public init(_ files: any FileSystem, options: Options = Options()) {
    self.files = files
    self.options = options
  }

  /// The files in a partition's directory that can be dumped, segments first. With `base`, only the files of
  /// one segment are listed.
  public func contents(of directory: FilePath, base: Int64? = nil) throws(FileError) -> [FilePath] {
    let names = try files.list(directory).filter { $0.kind == .file }.map(\.name)
    let order = SegmentFileName.Kind.allCases
    let segments = names.compactMap { name -> (base: Int64, rank: Int, name: String)? in
      guard let file = SegmentFileName.parse(name), base == nil || file.base == base,
        let rank = order.firstIndex(of: file.kind)
      else { return nil }
      return (file.base, rank, name)
    }.sorted { ($0.base, $0.rank) < ($1.base, $1.rank) }.map(\.name)
    let own = [
      SegmentDirectory.durableEndName, SegmentDirectory.logStartName, SegmentDirectory.cleanShutdownName,
      SegmentDirectory.leaderEpochName, SegmentDirectory.metadataName, SegmentDirectory.manifestName,
      SegmentDirectory.purgedEndName, SegmentDirectory.resetName,
    ].filter(names.contains)
    return (segments + (base == nil ? own : [])).map { directory / $0 }
  }

  /// Dumps one file, whose name determines its format.
  public func run(_ path: FilePath, _ show: (DumpRow) throws -> Void) throws {
    let file = try files.open(path, .read)
    let bytes = try file.status().bytes
    try show(.file(path, bytes: bytes))
    if path.name == SegmentDirectory.durableEndName {
      if let offset = try offset(try contents(path), show) { try show(.highWatermark(offset)) }
    } else if path.name == SegmentDirectory.logStartName {
      if let offset = try offset(try contents(path), show) { try show(.logStart(offset)) }
    } else if path.name == SegmentDirectory.purgedEndName {
      if let offset = try offset(try contents(path), show) { try show(.text("purged end \(offset)")) }
    } else if let (base, kind) = SegmentFileName.parse(path.name) {
      switch kind {
      case .log: try segment(file, bytes, show)
      case .index: try offsetIndex(try contents(path), base, show)
      case .timeindex: try timeIndex(try contents(path), base, show)
      case .snapshot: try snapshot(try contents(path), show)
      case .txnindex: try transactions(try contents(path), show)
      case .keys: try show(.unreadable(position: 0, count: bytes, reason: "is not shown"))
      }
    } else {
      try text(try contents(path), show)
    }
    try file.close()
  }

  private func contents(_ path: FilePath) throws(FileError) -> ByteBuffer {
    try files.contents(of: path, bytesMaximum: Self.sideFileBytesMaximum)
  }

  private func transactions(_ bytes: ByteBuffer, _ show: (DumpRow) throws -> Void) throws {
    guard let entries = AbortedTransactionFiles.parse(bytes) else {
      return try show(
        .unreadable(position: 0, count: bytes.count, reason: "is not a valid list of aborted transactions"))
    }
    for entry in entries {
      let text =
        "aborted transaction of producer \(entry.producerID): offsets \(entry.firstOffset) to \(entry.lastOffset)"
      try show(.text(text))
    }
  }

  // MARK: Segments

  private func segment(_ file: File, _ bytes: Int, _ show: (DumpRow) throws -> Void) throws {
    var position = 0
    while position < bytes {
      var head = ByteBuffer()
      try file.read(into: &head, count: RecordBatchHeader.byteCount, at: position)
      let header: RecordBatchHeader
      do throws(RecordError) {
        header = try RecordBatchHeader(parsing: head.readable)
      } catch {
        return try remainder(file, from: position, to: bytes, because: error, show)
      }
      if header.totalBytes > bytes - position {
        let error = RecordError.truncated(needed: header.totalBytes, got: bytes - position)
        return try show(
          .unreadable(position: position, count: bytes - position, reason: error.description))
      }
      try batch(file, header, head, at: position, show)
      position += header.totalBytes
    }
  }

  private func batch(
    _ file: File, _ header: RecordBatchHeader, _ head: ByteBuffer, at position: Int,
    _ show: (DumpRow) throws -> Void
  ) throws {
    var whole = ByteBuffer(capacity: header.totalBytes)
    try file.read(exactly: header.totalBytes, into: &whole, at: position)
    let isRight = whole.withReadableBytes { RecordBatch.checksumIsRight(header, $0) }
    try show(.batch(position: position, header, headerBytes: head, isChecksumRight: isRight))
    guard options.records, isRight else { return }
    do {
      var records = try RecordCursor(RecordBatch(trusted: header, bytes: whole))
      while let record = try records.next() { try show(.record(record)) }
    } catch let error as RecordError {
      try show(.unreadable(position: position, count: header.totalBytes, reason: error.description))
    }
  }

  /// Prints what follows the last valid batch: preallocated space or invalid data.
  private func remainder(
    _ file: File, from position: Int, to end: Int, because error: RecordError,
    _ show: (DumpRow) throws -> Void
  ) throws {
    var at = position
    while at < end {
      var block = ByteBuffer()
      try file.read(into: &block, count: min(Self.zeroBlockBytes, end - at), at: at)
      let zeros = block.withReadableBytes { BatchScanner.leadingZeros($0) }
      at += zeros
      if zeros < block.count || block.isEmpty { break }
    }
    if at > position { try show(.zeros(position: position, count: at - position)) }
    if at < end {
      try show(.unreadable(position: at, count: end - at, reason: error.description))
    }
  }

  // MARK: Side files

  private func offsetIndex(
    _ bytes: ByteBuffer, _ base: Int64, _ show: (DumpRow) throws -> Void
  ) throws {
    try rows(of: bytes, OffsetIndexEntry.byteCount, show) { row, memory in
      let entry = try OffsetIndexEntry(parsing: memory)
      return .offsetEntry(row: row, offset: base + Int64(entry.relativeOffset), position: Int(entry.position))
    }
  }

  private func timeIndex(_ bytes: ByteBuffer, _ base: Int64, _ show: (DumpRow) throws -> Void) throws {
    try rows(of: bytes, TimeIndexEntry.byteCount, show) { row, memory in
      let entry = try TimeIndexEntry(parsing: memory)
      return .timeEntry(row: row, timestamp: entry.timestamp, offset: base + Int64(entry.relativeOffset))
    }
  }

  private func rows(
    of bytes: ByteBuffer, _ byteCount: Int, _ show: (DumpRow) throws -> Void,
    _ parse: (Int, UnsafeRawBufferPointer) throws -> DumpRow
  ) throws {
    for row in 0..<(bytes.count / byteCount) {
      let slice = bytes.slice(from: row * byteCount, count: byteCount)
      do {
        try show(try slice.withReadableBytes { try parse(row, $0) })
      } catch let error as RecordError {
        try show(.unreadable(position: row * byteCount, count: byteCount, reason: error.description))
      }
    }
    let remaining = bytes.count % byteCount
    if remaining > 0 {
      try show(
        .unreadable(position: bytes.count - remaining, count: remaining, reason: "is shorter than an entry"))
    }
  }

  private func snapshot(_ bytes: ByteBuffer, _ show: (DumpRow) throws -> Void) throws {
    let snapshot: ProducerSnapshot
    do throws(RecordError) {
      snapshot = try ProducerSnapshot.parse(bytes.readable)
    } catch {
      return try show(.unreadable(position: 0, count: bytes.count, reason: error.description))
    }
    for entry in snapshot.entries { try show(.producer(entry)) }
  }

  /// The offset in a file, even if the magic number or the checksum is invalid.
  private func offset(_ bytes: ByteBuffer, _ show: (DumpRow) throws -> Void) throws -> Int64? {
    var reader = ByteReader(bytes.readable)
    do throws(ByteReaderError) {
      try reader.skip(4)
      return try reader.readBigEndian()
    } catch {
      try show(.unreadable(position: 0, count: bytes.count, reason: "is shorter than an offset"))
      return nil
    }
  }

  private func text(_ bytes: ByteBuffer, _ show: (DumpRow) throws -> Void) throws {
    guard let text = String(validating: bytes) else {
      return try show(.unreadable(position: 0, count: bytes.count, reason: "is not text"))
    }
    for line in text.split(separator: "\n", omittingEmptySubsequences: false) where !line.isEmpty {
      try show(.text(String(line)))
    }
  }
}

/// A part of a file in a dump.
public enum DumpRow: Sendable {
  case file(FilePath, bytes: Int)
  /// A batch with its position, its header, the raw bytes of the header, and the result of the checksum.
  case batch(position: Int, RecordBatchHeader, headerBytes: ByteBuffer, isChecksumRight: Bool)
  /// A record of the preceding batch.
  case record(StoredRecord)
  /// Preallocated space.
  case zeros(position: Int, count: Int)
  /// Invalid data. After an invalid batch this is the rest of the file.
  case unreadable(position: Int, count: Int, reason: String)
  case offsetEntry(row: Int, offset: Int64, position: Int)
  case timeEntry(row: Int, timestamp: Int64, offset: Int64)
  case producer(ProducerSnapshot.Entry)
  case highWatermark(Int64)
  case logStart(Int64)
  case text(String)
}
