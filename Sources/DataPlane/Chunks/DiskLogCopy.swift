public import Core
public import Disk
import Observability
public import Runtime

/// A topic of which disks keep copies.
public enum CopiedTopic: String, CaseIterable, Sendable {
  case cluster, files
  /// The baseline topics, which exist only if the history of their topic is limited.
  case clusterBaselines = "varve.baseline.cluster"
  case filesBaselines = "varve.baseline.files"

  /// The topic that holds this topic's baselines, or nil if this is a baseline topic.
  public var baselines: CopiedTopic? {
    switch self {
    case .cluster: .clusterBaselines
    case .files: .filesBaselines
    case .clusterBaselines, .filesBaselines: nil
    }
  }

  public var isOfBaselines: Bool { baselines == nil }
}

/// A write to a segment of a topic's copy.
public struct SegmentWrite: Equatable, Sendable {
  /// The offset of the segment's first event.
  public var base: Int64
  /// The position in the segment. At 0 the segment is created, or replaced.
  public var position: Int
  public var bytes = ByteBuffer()
  /// The base offset of the segment before a new segment, if that earlier segment may not be durable yet.
  public var previous: Int64?

  public init(base: Int64, position: Int, previous: Int64? = nil) {
    self.base = base
    self.position = position
    self.previous = previous
  }
}

/// The last batch of the topic `files` that a disk has seen. Every disk records it, whether it has a copy or not.
public struct LogEnd: Hashable, Sendable {
  public static let byteCount = 24

  /// The offset after the batch.
  public let next: Int64
  /// The batch's CRC.
  public let checksum: UInt32
  /// The time of the batch's last event, in milliseconds since 1970.
  public let milliseconds: Int64

  public init(next: Int64, checksum: UInt32, milliseconds: Int64) {
    self.next = next
    self.checksum = checksum
    self.milliseconds = milliseconds
  }

  /// Returns nil for bytes that are torn or damaged.
  public init?(parsing bytes: ByteBuffer) {
    var reader = ByteReader(bytes.readable)
    do throws(ByteReaderError) {
      self.init(
        next: try reader.readBigEndian(), checksum: try reader.readBigEndian(),
        milliseconds: try reader.readBigEndian())
    } catch {
      return nil
    }
    guard next > 0, encoded == bytes else { return nil }
  }

  public var encoded: ByteBuffer {
    var bytes = ByteBuffer(capacity: Self.byteCount)
    bytes.append(bigEndian: next)
    bytes.append(bigEndian: checksum)
    bytes.append(bigEndian: milliseconds)
    let own = CRC32C.checksum(of: bytes.readable)
    bytes.append(bigEndian: own)
    return bytes
  }
}

/// The copy of the log on one disk. Its calls run on the disk's queue and have its deadlines.
public struct DiskLogCopy: Sendable {
  /// The name of the copy's directory, at the root of the disk.
  public static let directoryName = "log-copy"
  public static let journalBytesMaximum = 4 << 20
  /// The alignment of writes to the journal's copy.
  public static let sectorBytes = 512

  private let disk: LocalChunkDisk
  /// Called before a segment takes an inode.
  fileprivate var willCreate: @Sendable () -> Void = {}
  private var directory: LogCopyDirectory { LogCopyDirectory(onDisk: disk.root, in: disk.files) }

  init(_ disk: LocalChunkDisk) { self.disk = disk }

  /// Opens the copy on a disk that no store has yet, whichever cluster its marker names.
  public init(onDisk root: FilePath, time: any TimeSource) throws(ChunkError) {
    disk = try LocalChunkDisk(
      DiskConfiguration(number: DiskNumber(1), id: root.string, path: root),
      of: ChunkStoreConfiguration(nodeID: "", clusterID: "", disks: []), files: LocalFileSystem(), time: time,
      random: SystemRandom(), log: .disabled, onStall: { _ in })
  }

  /// Returns the base offsets of the segments, in order.
  public func segments(of topic: CopiedTopic) async throws(ChunkError) -> [Int64] {
    try await disk.run(.read) { _ throws(FileError) in try directory.segments(of: topic) }
  }

  public func read(_ base: Int64, of topic: CopiedTopic) async throws(ChunkError) -> ByteBuffer {
    try await disk.run(.read) { _ throws(FileError) in try directory.read(base, of: topic) }
  }

  /// Writes to a segment. Bytes that are appended to an existing segment are durable after the next sync of
  /// the disk.
  ///
  /// - Parameter segmentBytes: the space to allocate for a new segment, and again for the next segment.
  public func write(_ write: SegmentWrite, to topic: CopiedTopic, segmentBytes: Int) async throws(ChunkError)
  {
    if write.position == 0 {
      willCreate()
      // A full sync is needed, since the segment may take the path of a file that is still open, and its
      // directory may be new.
      disk.unsynced.includeAll()
    }
    try await disk.run(write.position == 0 ? .sync : .change, bytes: write.bytes.count) {
      _ throws(FileError) in
      try directory.write(write, to: topic, segmentBytes: segmentBytes) { file throws(FileError) in
        try disk.unsynced.add(file)
      }
    }
  }

  /// Renames the copy of a topic, so that it is kept but no longer used.
  public func setAside(_ topic: CopiedTopic, as name: String) async throws(ChunkError) {
    try await disk.run(.sync) { _ throws(FileError) in try directory.setAside(topic, as: name) }
  }

  public func remove(_ topic: CopiedTopic) async throws(ChunkError) {
    try await disk.run(.change) { progress throws(FileError) in
      try directory.remove(topic) { progress.record() }
    }
  }

  /// Removes the segments that begin before an offset.
  public func removeSegments(of topic: CopiedTopic, before start: Int64) async throws(ChunkError) {
    try await disk.run(.sync) { progress throws(FileError) in
      try directory.removeSegments(of: topic, before: start) { progress.record() }
    }
  }

  /// Returns the data directory of the node that wrote the copy last.
  public func dataDirectory() async throws(ChunkError) -> FilePath? {
    try await disk.run(.read) { _ throws(FileError) in try directory.dataDirectory() }
  }

  public func setDataDirectory(_ data: FilePath) async throws(ChunkError) {
    if try await dataDirectory() == data { return }
    try await disk.run(.sync) { _ throws(FileError) in try directory.setDataDirectory(data) }
  }

  public func logEnd() async throws(ChunkError) -> LogEnd? {
    try await disk.run(.read) { _ throws(FileError) in try directory.logEnd() }
  }

  /// Durably replaces the record of the log's end, or removes the record if `end` is nil.
  public func setLogEnd(_ end: LogEnd?) async throws(ChunkError) {
    try await disk.run(.sync) { _ throws(FileError) in try directory.setLogEnd(end) }
  }

  public func journal() async throws(ChunkError) -> ByteBuffer? {
    try await disk.run(.read) { _ throws(FileError) in try directory.journal() }
  }

  public func removeJournal() async throws(ChunkError) {
    try await disk.run(.change) { _ throws(FileError) in try directory.removeJournal() }
  }

  /// Writes to the copy of the journal durably. A write at 0 first gives the file its `capacity`.
  public func writeJournal(_ bytes: ByteBuffer, at position: Int, capacity: Int) async throws(ChunkError) {
    let isInPlace = try await disk.run(.change, bytes: bytes.count) { _ throws(FileError) in
      if position == 0 { try directory.prepareJournal(bytes: capacity) }
      try directory.writeJournal(bytes, at: position)
      return disk.isInPlace
    }
    if !isInPlace { throw .disk(.remounted(disk.number)) }
  }

  /// Returns whether the disk has the mark that the node's log has failed a write.
  public func hasFailureMark() async throws(ChunkError) -> Bool {
    try await disk.run(.read) { _ throws(FileError) in try directory.hasFailureMark() }
  }

  public func setFailureMark(_ isSet: Bool) async throws(ChunkError) {
    if try await hasFailureMark() == isSet { return }
    try await disk.run(.sync) { _ throws(FileError) in try directory.setFailureMark(isSet) }
  }
}

extension ChunkStore {
  public func logCopy(on number: DiskNumber) throws(ChunkError) -> DiskLogCopy {
    var copy = DiskLogCopy(try localDisk(number))
    // Between two checks of the disk, chunks would otherwise take the inodes that are to stay free.
    copy.willCreate = { [weak self] in self?.state.withLock { $0.monitor.used(0, on: number) } }
    return copy
  }
}

/// The files of the log's copy on one disk, as docs/reference/formats/log-copy.md describes them. All calls block.
public struct LogCopyDirectory: Sendable {
  /// The name of the preallocated file that becomes the next segment.
  private static let reserveName = "reserve"
  private static let dataDirectoryName = "data-directory"
  public static let logEndName = "end"
  private static let journalName = "journal"
  private static let failureMarkName = "log-failed"
  private static let digits = 20
  private static let suffix = ".log"
  /// A segment exceeds its usual size only if it is a single batch, and no batch is larger than this.
  private static let segmentBytesMaximum = 256 << 20

  private let root: FilePath
  private let files: any FileSystem
  private var path: FilePath { root / DiskLogCopy.directoryName }

  public init(onDisk root: FilePath, in files: any FileSystem) {
    self.root = root
    self.files = files
  }

  private func path(_ base: Int64, of topic: CopiedTopic) -> FilePath {
    let number = String(base)
    return path / topic.rawValue
      / (String(repeating: "0", count: Self.digits - number.count) + number + Self.suffix)
  }

  // MARK: Segments

  public func segments(of topic: CopiedTopic) throws(FileError) -> [Int64] {
    let entries = try FileError.nilIfNotFound { () throws(FileError) in try files.list(path / topic.rawValue)
    }
    return (entries ?? []).compactMap { entry in
      guard let base = Int64(entry.name.prefix(Self.digits)), base >= 0 else { return nil }
      return path(base, of: topic).name == entry.name ? base : nil
    }
  }

  /// Reads a segment from the device, since the page cache would hide damage.
  public func read(_ base: Int64, of topic: CopiedTopic) throws(FileError) -> ByteBuffer {
    try files.open(path(base, of: topic), .read).advise(.dontNeed)
    return try files.contents(of: path(base, of: topic), bytesMaximum: Self.segmentBytesMaximum)
  }

  /// - Parameter finish: takes over an existing segment that was appended to.
  public func write(
    _ write: SegmentWrite, to topic: CopiedTopic, segmentBytes: Int,
    finish: (File) throws(FileError) -> Void = { file throws(FileError) in try file.close() }
  ) throws(FileError) {
    if write.position == 0 { return try create(write, in: topic, segmentBytes: segmentBytes) }
    let file = try files.open(path(write.base, of: topic), .write)
    try file.write(write.bytes, at: write.position)
    try finish(file)
  }

  /// Creates a segment. The segment gets its name only when its first batches and all earlier batches are
  /// durable. So a power failure can tear nothing but the end of the last segment.
  private func create(_ write: SegmentWrite, in topic: CopiedTopic, segmentBytes: Int) throws(FileError) {
    if let previous = write.previous {
      let file = try files.open(path(previous, of: topic), .write)
      try file.syncData()
      try file.close()
    }
    let directory = path / topic.rawValue
    try createOnMountedDisk(directory)
    let reserve = directory / Self.reserveName
    let file = try files.open(reserve, [.write, .create])
    try file.write(write.bytes, at: 0)
    // An interrupted attempt may have left more bytes.
    if try file.status().bytes > write.bytes.count { try file.truncate(to: write.bytes.count) }
    try allocate(segmentBytes, in: reserve)
    try file.syncData()
    try file.close()
    try files.renameDurably(reserve, to: path(write.base, of: topic))
    try allocate(segmentBytes, in: reserve)
  }

  private func createOnMountedDisk(_ directory: FilePath) throws(FileError) {
    // Without its marker the disk is not mounted, and the copy would go to the file system beneath the mount
    // point.
    _ = try files.status(of: root / DiskMarker.fileName)
    try files.createDirectories(directory)
  }

  /// Preallocates space where that is possible, so that the copy can go on when chunks have filled the disk.
  private func allocate(_ bytes: Int, in path: FilePath) throws(FileError) {
    do {
      let file = try files.open(path, [.write, .create])
      try file.allocate(.reserveKeepingSize, at: 0, length: bytes)
      try file.close()
    } catch {
      guard error.isOutOfSpace || error.number == .notSupported else { throw error }
    }
  }

  public func setAside(_ topic: CopiedTopic, as name: String) throws(FileError) {
    try files.renameDurably(path / topic.rawValue, to: path / name)
  }

  /// Removes the copy of a topic, from its end, so that an interruption leaves a shorter copy.
  public func remove(_ topic: CopiedTopic, progress: () -> Void) throws(FileError) {
    for base in try segments(of: topic).reversed() {
      try files.remove(path(base, of: topic))
      progress()
    }
    _ = try FileError.nilIfNotFound { () throws(FileError) in try files.removeTree(path / topic.rawValue) }
  }

  /// Removes the segments before `start`. Each removal is durable before the next, so that an interruption
  /// leaves a copy without a hole.
  func removeSegments(of topic: CopiedTopic, before start: Int64, progress: () -> Void) throws(FileError) {
    for base in try segments(of: topic) where base < start {
      try files.removeDurably(path(base, of: topic))
      progress()
    }
  }

  // MARK: The journal

  func journal() throws(FileError) -> ByteBuffer? {
    try FileError.nilIfNotFound { () throws(FileError) in
      try files.contents(of: path / Self.journalName, bytesMaximum: DiskLogCopy.journalBytesMaximum)
    }
  }

  func removeJournal() throws(FileError) {
    _ = try FileError.nilIfNotFound { () throws(FileError) in try files.removeDurably(path / Self.journalName)
    }
  }

  /// Fills the journal's file with zeros in advance, since syncing blocks that were written before needs no
  /// commit of the file system's own journal.
  func prepareJournal(bytes: Int) throws(FileError) {
    let journal = path / Self.journalName
    if try files.exists(journal), try files.status(of: journal).bytes >= bytes { return }
    var zeros = ByteBuffer()
    zeros.append(repeating: 0, count: bytes)
    try files.replace(atomically: journal, with: zeros)
  }

  /// Writes and syncs bytes of the journal. The write bypasses the page cache if the device allows that,
  /// since the cache writes whole pages.
  func writeJournal(_ bytes: ByteBuffer, at position: Int) throws(FileError) {
    var aligned = AlignedBuffer(bytes: bytes.count)
    aligned.withMutableBytes { target in bytes.withReadableBytes { target.copyMemory(from: $0) } }
    try aligned.withBytes { memory throws(FileError) in
      func write(isDirect: Bool) throws(FileError) {
        let file = try files.open(path / Self.journalName, isDirect ? [.write, .direct] : .write)
        try file.write(UnsafeRawBufferPointer(rebasing: memory[..<bytes.count]), at: position)
        try file.syncData()
        try file.close()
      }
      do throws(FileError) { try write(isDirect: true) } catch {
        guard error.number == .invalid else { throw error }
        try write(isDirect: false)
      }
    }
  }

  // MARK: The end of the log

  /// Reads the record of the log's end. Returns nil if the record is missing or damaged.
  public func logEnd() throws(FileError) -> LogEnd? {
    try FileError.nilIfNotFound { () throws(FileError) in
      let file = try files.open(path / Self.logEndName, .read)
      var bytes = ByteBuffer(capacity: LogEnd.byteCount)
      try file.read(into: &bytes, count: LogEnd.byteCount, at: 0)
      try file.close()
      return bytes
    }.flatMap(LogEnd.init(parsing:))
  }

  public func setLogEnd(_ end: LogEnd?) throws(FileError) {
    let record = path / Self.logEndName
    guard let end else { return try files.removeDurably(record) }
    guard try files.exists(record) else {
      try createOnMountedDisk(path)
      return try files.replace(atomically: record, with: end.encoded)
    }
    // Overwriting a part of one sector needs neither free space nor a commit of the file system's journal.
    let file = try files.open(record, .write)
    try file.write(end.encoded, at: 0)
    try file.syncData()
    try file.close()
  }

  // MARK: The data directory

  public func dataDirectory() throws(FileError) -> FilePath? {
    let bytes = try FileError.nilIfNotFound { () throws(FileError) in
      try files.contents(of: path / Self.dataDirectoryName, bytesMaximum: FilePath.bytesMaximum)
    }
    guard let text = bytes.flatMap({ String(validating: $0) }), text.utf8.starts(with: "/".utf8),
      !text.utf8.contains(0)
    else { return nil }
    return FilePath(text)
  }

  public func setDataDirectory(_ data: FilePath) throws(FileError) {
    try files.replace(atomically: path / Self.dataDirectoryName, with: ByteBuffer(data.string))
  }

  func hasFailureMark() throws(FileError) -> Bool { try files.exists(path / Self.failureMarkName) }

  func setFailureMark(_ isSet: Bool) throws(FileError) {
    guard isSet else { return try files.remove(path / Self.failureMarkName) }
    try files.replace(atomically: path / Self.failureMarkName, with: ByteBuffer())
  }
}
