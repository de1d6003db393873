import Core
import Disk

/// A segment, as the entries of a write-ahead file name it.
struct SegmentID: Hashable, Sendable {
  let partition: PartitionID
  let topicID: UUID
  let base: Int64
}

/// A copy of bytes that were appended to a segment. docs/reference/formats/log-directory.md describes the format.
public struct WriteAheadEntry: Equatable {
  static let headerBytes = 62
  /// The size limit of an entry's content. A partition with more unsynced bytes syncs its own segment, which
  /// costs less than writing the bytes twice.
  static let contentBytesMaximum = 256 << 10
  static let bytesMaximum = headerBytes + 512 + contentBytesMaximum

  let segment: SegmentID
  /// The positions of the content in the segment.
  let range: Range<Int>
  /// The partition's high watermark before this entry.
  let highWatermark: Int64
  /// The length of the write-ahead file that was durable before this entry was written.
  var syncedBytes = 0

  /// - Parameter appendContent: adds the bytes of `range`.
  func encode(
    into bytes: inout ByteBuffer, fileID: UInt64, appendContent: (inout ByteBuffer) throws(FileError) -> Void
  ) throws(FileError) {
    let start = bytes.count
    let name = segment.partition.directoryName
    bytes.append(bigEndian: fileID)
    for number in [0, range.count, syncedBytes] { bytes.append(bigEndian: UInt32(number)) }
    segment.topicID.append(to: &bytes)
    for number in [segment.base, Int64(range.lowerBound), highWatermark] { bytes.append(bigEndian: number) }
    bytes.append(bigEndian: UInt16(name.utf8.count))
    bytes.append(name)
    try appendContent(&bytes)
    bytes.withMutableReadableBytes { memory in
      let checksum = CRC32C.checksum(of: UnsafeRawBufferPointer(rebasing: memory[(start + 12)...]))
      memory.storeBytes(of: checksum.bigEndian, toByteOffset: start + 8, as: UInt32.self)
    }
  }

  /// Returns the entry at the beginning of `bytes` and its length, or nil if no intact entry of the file begins there.
  public static func parse(_ bytes: UnsafeRawBufferPointer, fileID: UInt64) -> (entry: Self, length: Int)? {
    guard bytes.count >= headerBytes, let start = bytes.baseAddress, start.bigEndian(at: 0) == fileID else {
      return nil
    }
    let count: UInt32 = start.bigEndian(at: 12)
    let synced: UInt32 = start.bigEndian(at: 16)
    let base: Int64 = start.bigEndian(at: 36)
    let position: Int64 = start.bigEndian(at: 44)
    let highWatermark: Int64 = start.bigEndian(at: 52)
    let nameBytes: UInt16 = start.bigEndian(at: 60)
    let nameEnd = headerBytes + Int(nameBytes)
    let offsets = 0...LogOffset.maximum.value
    guard case let length = nameEnd + Int(count), length <= bytes.count,
      CRC32C.checksum(of: UnsafeRawBufferPointer(rebasing: bytes[12..<length])) == start.bigEndian(at: 8),
      offsets.contains(base), offsets.contains(highWatermark), 0...Int64(UInt32.max) ~= position,
      let name = String(validating: bytes[headerBytes..<nameEnd], as: UTF8.self),
      let partition = PartitionID(directoryName: name)
    else { return nil }
    let topicID = UUID(high: start.bigEndian(at: 20), low: start.bigEndian(at: 28))
    let entry = Self(
      segment: SegmentID(partition: partition, topicID: topicID, base: base),
      range: Int(position)..<Int(position) + Int(count), highWatermark: highWatermark,
      syncedBytes: Int(synced))
    return (entry, length)
  }
}

/// One file of the write-ahead log. Its name is a number with which each entry begins. Clients cannot guess the
/// number, so the content of a record cannot pose as an entry.
struct WriteAheadFile: Hashable, Sendable {
  let log: FilePath
  let id: UInt64

  var path: FilePath { log / (String(id, radix: 16) + ".wal") }
  /// An empty marker file that exists while `path` has durable entries, and so reveals the loss of `path`.
  var mark: FilePath { log / (String(id, radix: 16) + ".used") }
  /// The place at which a repair keeps a damaged file.
  var aside: FilePath { log / (String(id, radix: 16) + Self.asideSuffix) }
  static let asideSuffix = ".wal.aside"

  /// Lists the write-ahead files of a log, including files of which only the mark is left.
  static func all(in log: FilePath, _ files: any FileSystem) throws(FileError) -> Set<WriteAheadFile> {
    Set(
      try files.list(log, sorted: false).filter { $0.kind == .file }.compactMap {
        let file = UInt64($0.name.prefix(16), radix: 16).map { WriteAheadFile(log: log, id: $0) }
        return [file?.path.name, file?.mark.name].contains($0.name) ? file : nil
      })
  }

  /// Lists the files that are not obsolete, in the order of their replay.
  static func live(in log: FilePath, _ files: any FileSystem) throws(FileError) -> [WriteAheadFile] {
    let all = try all(in: log, files)
    return all.isEmpty ? [] : WriteAheadStart(in: log, files).live(among: all)
  }

  /// Opens the file for reading; nil if the file is missing.
  func read(from files: any FileSystem) throws(FileError) -> WriteAheadReader? {
    try FileError.nilIfNotFound { () throws(FileError) in try WriteAheadReader(self, files) }
  }

  /// True if durable entries have been lost, or cannot be replayed because a segment has other records.
  func isDamaged(on files: any FileSystem) throws(FileError) -> Bool {
    if let reader = try read(from: files), reader.hasHole || !reader.segments.isEmpty {
      return reader.hasHole || reader.contradictsSegments()
    }
    return try FileError.nilIfNotFound { () throws(FileError) in try files.status(of: mark).bytes } == 0
  }

  /// Removes the file and its mark. A crash may bring the names back, so each file first gets a length that
  /// makes it meaningless: one byte for the mark, and zero for the entries.
  func remove(from files: any FileSystem) throws(FileError) {
    for (path, bytes) in [(mark, 1), (path, 0)] where try files.exists(path) {
      let file = try files.open(path, .write)
      try file.truncate(to: bytes)
      try file.sync()
      try files.remove(path)
    }
  }
}

/// Appends rounds of entries to a new write-ahead file.
struct WriteAheadWriter {
  private static let blockBytes = 512 << 10
  /// The size below which a round preallocates zeros, so that the syncs of later rounds change no metadata of
  /// the file.
  private static let smallRoundBytes = 64 << 10

  let name: WriteAheadFile
  private(set) var syncedBytes = 0
  private let file: File
  private let files: any FileSystem
  private var writtenBytes = 0
  private var fileBytes = 0
  private var block = ByteBuffer()

  init(creating name: WriteAheadFile, _ files: any FileSystem) throws(FileError) {
    self.name = name
    self.files = files
    file = try files.open(name.path, [.write, .create, .exclusive])
    try files.syncDirectory(name.log)
  }

  mutating func add(_ entry: WriteAheadEntry, appendContent: (inout ByteBuffer) throws(FileError) -> Void)
    throws(FileError)
  {
    var entry = entry
    entry.syncedBytes = syncedBytes
    try entry.encode(into: &block, fileID: name.id, appendContent: appendContent)
    if block.count >= Self.blockBytes { try writeBlock(zeros: 0) }
  }

  mutating func sync() throws(FileError) {
    let end = writtenBytes + block.count
    let preallocates = end > fileBytes && end - syncedBytes < Self.smallRoundBytes
    try writeBlock(zeros: preallocates ? min(end, Self.blockBytes) : 0)
    try file.syncData()
    if syncedBytes == 0 { try files.open(name.mark, [.write, .create]).close() }
    syncedBytes = end
  }

  private mutating func writeBlock(zeros: Int) throws(FileError) {
    let start = exchange(&writtenBytes, with: writtenBytes + block.count)
    block.append(repeating: 0, count: zeros)
    try file.write(block, at: start)
    fileBytes = max(fileBytes, writtenBytes + zeros)
    block.clear()
  }
}

/// Reads a write-ahead file, and writes the content of its entries to their segments again.
struct WriteAheadReader {
  private struct Piece {
    let range: Range<Int>
    let highWatermark: Int64
    /// The position of the content in the write-ahead file.
    let position: Int
  }

  /// The state of the segment that some entries name.
  private enum Destination {
    case active(File)
    /// The partition has lost the file of its active segment.
    case missing
    /// The segment was sealed, and thereby synced, or the partition no longer has the segment.
    case obsolete
    /// The directory is missing or empty, or belongs to another partition. An operator may yet bring the right directory back.
    case absent
  }

  /// True if durable entries are unreadable. A power cut can only tear the last round.
  private(set) var hasHole = false
  private var pieces: [SegmentID: [Piece]] = [:]
  private let file: File
  private let directories: TopicDirectories

  var segments: some Collection<SegmentID> { pieces.keys }

  init(_ name: WriteAheadFile, _ files: any FileSystem) throws(FileError) {
    file = try files.open(name.path, .read)
    directories = TopicDirectories(path: name.log, files: files)
    var reader = SegmentFileReader(file, count: try file.status().bytes)
    var position = 0
    var intactEnd = 0
    while position < reader.count {
      let window: ByteBuffer
      do { window = try reader.window(at: position, minimum: WriteAheadEntry.bytesMaximum) } catch {
        guard error.number == .inputOutput else { throw error }
        hasHole = true
        position = position + SegmentFileReader.blockBytes
        continue
      }
      if window.isEmpty { break }
      position += window.withReadableBytes { bytes in
        guard let (entry, length) = WriteAheadEntry.parse(bytes, fileID: name.id) else {
          return bytes[1...].firstIndex(of: UInt8(name.id >> 56)) ?? bytes.count
        }
        if position == intactEnd { intactEnd += length }
        if entry.syncedBytes > intactEnd { hasHole = true }
        let content = position + length - entry.range.count
        pieces[entry.segment, default: []].append(
          Piece(range: entry.range, highWatermark: entry.highWatermark, position: content))
        return length
      }
    }
  }

  private func open(_ segment: SegmentID, _ options: OpenOptions) throws(FileError) -> Destination {
    let directory = directories.directory(of: segment.partition)
    let files = directories.files
    if try files.exists(directory.reset) { return .obsolete }
    // The file is opened first: if the checks below pass afterwards, no compaction and no new topic can have replaced the file.
    let file = try FileError.nilIfNotFound { () throws(FileError) in
      try files.open(directory.log(segment.base), options)
    }
    guard try directories.mayBe(segment.partition, ofTopic: segment.topicID) else { return .absent }
    let names = try files.list(directory.path).compactMap { SegmentFileName.parse($0.name) }
    if names.contains(where: { $0.kind == .log && $0.base > segment.base }) { return .obsolete }
    if let file { return .active(file) }
    // A directory without a manifest was created in place of a lost directory.
    return try files.exists(directory.manifest) ? .missing : .obsolete
  }

  /// Writes the entries of a segment to the segment's file, unless they contradict that file. Returns false if the entries have to wait,
  /// because the partition's directory is absent.
  @discardableResult
  func replay(_ segment: SegmentID) throws(FileError) -> Bool {
    switch try open(segment, [.read, .write]) {
    case .active(let target): if try !contradicts(segment, in: target) { try replay(segment, into: target) }
    case .missing:
      let directory = directories.directory(of: segment.partition)
      try replay(segment, into: directory.files.open(directory.log(segment.base), [.write, .create]))
      try directory.files.syncDirectory(directory.path)
    case .obsolete: break
    case .absent: return false
    }
    return true
  }

  /// Writes all entries of a segment, even the bytes that the segment seems to have, since a failed sync
  /// leaves clean pages that never reached the disk.
  private func replay(_ segment: SegmentID, into target: File) throws(FileError) {
    for piece in pieces[segment] ?? [] {
      try target.write(try content(of: piece), at: piece.range.lowerBound)
    }
    try target.syncData()
    // If an earlier entry was damaged, recovery must not mistake the hole for an interrupted write.
    let directory = directories.directory(of: segment.partition)
    if let end = pieces[segment]?.last?.highWatermark, try HighWatermark.read(directory) ?? end < end {
      let highWatermark = try HighWatermark(directory)
      try highWatermark.write(end)
      try highWatermark.file.syncData()
    }
  }

  /// True if the entries of a segment would change one of its intact batches. A crash leaves no such batch,
  /// because a truncation is synced before any later entry is written. So the file or the segment is outdated.
  private func contradicts(_ segment: SegmentID, in target: File) throws(FileError) -> Bool {
    do throws(FileError) {
      for piece in pieces[segment] ?? [] {
        var stored = ByteBuffer()
        try target.extend(&stored, to: piece.range.count, at: piece.range.lowerBound)
        let content = try content(of: piece)
        if stored == content { continue }
        let difference = stored.withReadableBytes { stored in
          content.withReadableBytes { content in stored.indices.first { stored[$0] != content[$0] } }
        }
        guard let index = difference else { continue }
        let intact = try SegmentScanner(isContiguous: false).run(target, offset: segment.base) { _, _ in }
        return piece.range.lowerBound + index < intact.position
      }
    } catch {
      // Bytes that cannot be read are not intact, and the replay may mend them.
      guard error.number == .inputOutput else { throw error }
    }
    return false
  }

  func contradictsSegments() -> Bool {
    // The replay meets any error again, and then stops only that partition.
    segments.contains { segment in
      guard case .active(let target)? = try? open(segment, .read) else { return false }
      return (try? contradicts(segment, in: target)) == true
    }
  }

  /// True if the segments have the content of all entries, as after a crash of the process alone.
  func matchesSegments() throws(FileError) -> Bool {
    for (segment, pieces) in pieces {
      guard case .active(let target) = try open(segment, .read) else { continue }
      for piece in pieces {
        var stored = ByteBuffer()
        try target.extend(&stored, to: piece.range.count, at: piece.range.lowerBound)
        if try stored != content(of: piece) { return false }
      }
    }
    return true
  }

  func copy(_ segment: SegmentID, to writer: inout WriteAheadWriter) throws(FileError) {
    for piece in pieces[segment] ?? [] {
      let entry = WriteAheadEntry(segment: segment, range: piece.range, highWatermark: piece.highWatermark)
      try writer.add(entry) { bytes throws(FileError) in bytes.append(try content(of: piece)) }
    }
  }

  private func content(of piece: Piece) throws(FileError) -> ByteBuffer {
    var bytes = ByteBuffer()
    try file.read(exactly: piece.range.count, into: &bytes, at: piece.position)
    return bytes
  }
}
