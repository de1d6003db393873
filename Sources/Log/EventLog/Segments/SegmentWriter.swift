import Core
import Disk
import Runtime

/// Writes the active segment: its file, preallocated space in it, and its index. One thread at a time uses
/// this object: the writer thread, or the thread that opens the partition.
final class SegmentWriter {
  let directory: SegmentDirectory
  let base: Int64
  /// The segment's index, which is shared with the readers of this process.
  let index: ActiveIndex
  /// The size of the segment's batches, without preallocated space.
  private(set) var bytes: Int
  /// End of the blocks that were written before, with zeros or batches. Writes up to there change no
  /// metadata.
  private(set) var preallocatedEnd: Int
  /// The number of bytes that are synced, in the segment or in the write-ahead log.
  private var durableBytes: Int
  /// The end of the bytes whose write-back has been started.
  private var writeBackEnd: Int
  let syncs = SegmentSyncs()

  /// The position of the last boundary that was added to `RecentWrites`.
  var lastBoundary: Int?

  /// The open file; nil while the partition is idle.
  private var file: File?
  /// The index files, which the first write creates. Until then, the index files of the previous process are
  /// valid.
  private var indexFiles: IndexFiles?

  /// Continues a segment whose batches end at `bytes`, where its file was truncated.
  ///
  /// - Parameter preallocatedEnd: the size of the file.
  init(
    _ directory: SegmentDirectory, file: File, index: ActiveIndex, bytes: Int, preallocatedEnd: Int
  ) {
    precondition(bytes <= preallocatedEnd, "the batches are within the file")
    self.directory = directory
    self.base = index.base
    self.index = index
    self.bytes = bytes
    durableBytes = bytes
    writeBackEnd = bytes
    self.preallocatedEnd = preallocatedEnd
    self.file = file
  }

  /// Creates the segment with base offset `base`, durably.
  ///
  /// - Parameter preallocated: a preallocated file, which becomes the segment.
  static func begin(
    _ directory: SegmentDirectory, base: Int64, preallocated: PreallocatedSegment?
  ) throws(FileError) -> SegmentWriter {
    let path = directory.log(base)
    var preallocated = preallocated
    if let ready = preallocated {
      do {
        try directory.files.rename(ready.path, to: path)
      } catch {
        // Recovery removes preallocated files when the partition is reopened after a failure.
        if !error.isNotFound { throw error }
        preallocated = nil
      }
    }
    var options: OpenOptions = [.read, .write, .create]
    if preallocated == nil { options.insert(.truncate) }
    let file = try directory.files.open(path, options)
    let writer = SegmentWriter(
      directory, file: file, index: ActiveIndex(IndexBuilder(base: base)), bytes: 0,
      preallocatedEnd: preallocated?.bytes ?? 0)
    // The name must be durable before records in the file are acknowledged.
    try directory.files.syncDirectory(directory.path)
    return writer
  }

  // MARK: The descriptor

  var isOpen: Bool { file != nil }

  /// Closes the file until the next write.
  func closeFile() throws(FileError) { try file.take()?.close() }

  private func openFile() throws(FileError) -> File {
    if let file { return file }
    let opened = try directory.files.open(directory.log(base), [.read, .write])
    file = opened
    return opened
  }

  // MARK: Writing

  /// Appends whole batches.
  ///
  /// - Parameters:
  ///   - headers: the headers of the batches, in order.
  ///   - batches: the bytes of the batches.
  ///   - preallocationBytes: the space to preallocate if too little is left.
  func write(
    _ headers: some Collection<RecordBatchHeader>, _ batches: UnsafeRawBufferPointer, preallocationBytes: Int
  ) throws(FileError) {
    precondition(headers.allSatisfy { $0.baseOffset >= base }, "a segment has no record before its base")
    precondition(
      headers.reduce(0) { $0 + $1.totalBytes } == batches.count, "the headers are those of the batches")
    let file = try openFile()
    if indexFiles == nil { indexFiles = try IndexFiles(directory, base: base) }
    let end = bytes + batches.count
    if end > preallocatedEnd && preallocationBytes > 0 {
      try writePreallocating(batches, zeros: preallocationBytes, to: file)
    } else {
      try file.write(batches, at: bytes)
      preallocatedEnd = max(preallocatedEnd, end)
    }
    index.note(headers, from: bytes)
    bytes = end
    try indexFiles?.write(index.entries)
  }

  /// Writes batches followed by zeros, which preallocate space for the next batches.
  private func writePreallocating(
    _ batches: UnsafeRawBufferPointer, zeros: Int, to file: File
  ) throws(FileError) {
    var buffers = [batches]
    var remaining = zeros
    while remaining > 0 {
      let count = min(remaining, Self.zeros.count)
      buffers.append(UnsafeRawBufferPointer(rebasing: Self.zeros.bytes[..<count]))
      remaining -= count
    }
    do {
      try file.write(gathering: buffers, at: bytes)
      preallocatedEnd = bytes + batches.count + zeros
    } catch {
      // The disk may have space for the batches without the zeros.
      guard error.isOutOfSpace else { throw error }
      try file.write(batches, at: bytes)
      preallocatedEnd = bytes + batches.count
    }
  }

  private static let zeros = Zeros(count: 1 << 20)

  var unsynced: Range<Int> { durableBytes..<bytes }

  func sync() throws(FileError) {
    try syncs.perform(try openFile().syncData)
    recordDurable()
  }

  func readUnsynced(into buffer: inout ByteBuffer) throws(FileError) {
    // A round may have more partitions than the log may have open files.
    let file = if let file { file } else { try directory.files.open(directory.log(base), .read) }
    try file.read(exactly: unsynced.count, into: &buffer, at: durableBytes)
    // After a failed write-back the kernel may have dropped these pages, which only a sync of the segment would report.
    var rest = buffer.slice(from: buffer.count - unsynced.count, count: unsynced.count)
    while !rest.isEmpty {
      guard let header = BatchDetector.header(rest), header.totalBytes <= rest.count,
        rest.split(header.totalBytes).withReadableBytes({ RecordBatch.checksumIsRight(header, $0) })
      else {
        throw .failed(
          .read, path: directory.log(base), offset: durableBytes, length: unsynced.count, .inputOutput)
      }
    }
  }

  func recordDurable() { durableBytes = bytes }

  /// Starts to write whole steps of bytes to the disk that are durable only in the write-ahead log. A checkpoint would otherwise
  /// sync many megabytes at once, and the syncs of rounds would wait behind them.
  func startWriteBack() throws(FileError) {
    let end = bytes - bytes % Self.writeBackStepBytes
    guard end > writeBackEnd, let file else { return }
    try file.startWriteBack(at: writeBackEnd, length: end - writeBackEnd)
    writeBackEnd = end
  }

  private static let writeBackStepBytes = 256 << 10

  /// Preallocates `count` bytes after the batches, durably.
  func preallocate(_ count: Int) throws(FileError) {
    let file = try openFile()
    precondition(preallocatedEnd >= bytes, "zeros never overwrite batches")
    var end = preallocatedEnd
    while end < bytes + count {
      let length = min(bytes + count - end, Self.zeros.count)
      try file.write(UnsafeRawBufferPointer(rebasing: Self.zeros.bytes[..<length]), at: end)
      end += length
    }
    try file.sync()
    preallocatedEnd = end
  }

  /// Truncates preallocated space, syncs and closes the files.
  func close() throws(FileError) {
    let file = try openFile()
    index.seal()
    if preallocatedEnd > bytes { try file.truncate(to: bytes) }
    try syncs.perform(file.sync)
    recordDurable()
    if indexFiles == nil { indexFiles = try IndexFiles(directory, base: base) }
    try indexFiles?.seal(index.entries)
    try closeFile()
  }
}

/// The syncs of one segment, by its writer and by checkpoints. The kernel may report a lost write only to the
/// first of these syncs, so the syncs take turns, and all later syncs fail after a failure.
final class SegmentSyncs: Sendable {
  private let turn = LockedValue(())
  private let failure = LockedValue<FileError?>(nil)

  func check() throws(FileError) {
    if let failure = failure.withLock({ $0 }) { throw failure }
  }

  func perform(_ sync: () throws(FileError) -> Void) throws(FileError) {
    try turn.withLock { _ throws(FileError) in
      try check()
      do throws(FileError) { try sync() } catch {
        failure.withLock { $0 = error }
        throw error
      }
    }
  }
}

/// A block of zeros for preallocation.
///
/// `@unchecked Sendable`: allocated once, never written after `init`, never freed.
private struct Zeros: @unchecked Sendable {
  let bytes: UnsafeRawBufferPointer
  var count: Int { bytes.count }

  init(count: Int) {
    let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: count, alignment: 4096)
    memory.initializeMemory(as: UInt8.self, repeating: 0)
    bytes = UnsafeRawBufferPointer(memory)
  }
}

/// A file of zeros that becomes a segment.
struct PreallocatedSegment: Sendable {
  let path: FilePath
  let bytes: Int
}
