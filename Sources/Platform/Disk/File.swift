public import Core
import Glibc
public import Runtime
import Synchronization

/// An open file.
///
/// Owns one descriptor. Reads and writes take an offset, so threads may share the file; they loop over short
/// transfers and interruptions.
///
/// Only the owner may close it. Using a file after `close()`, or closing it while another thread is inside a
/// call, is a programmer error and ends the process: the descriptor number could by then belong to another
/// file.
public final class File: Sendable {
  /// The path at the time of opening.
  public let path: FilePath
  public let options: OpenOptions

  let backend: any FileSystemBackend
  private let descriptor: FileDescriptor
  /// The number of calls in progress, and `closedMark` once closed.
  private let uses = Atomic<Int>(0)

  init(_ backend: any FileSystemBackend, _ descriptor: FileDescriptor, path: FilePath, options: OpenOptions) {
    self.backend = backend
    self.descriptor = descriptor
    self.path = path
    self.options = options
  }

  deinit {
    // An error cannot matter here: durable data was synced, and a sync reports its own errors. Call `close()`
    // to get the error.
    _ = closeIfOpen()
  }

  /// Closes the descriptor. An error means that earlier writes failed late (network file systems, quotas);
  /// the file is closed all the same.
  public func close() throws(FileError) {
    precondition(!isClosed, "\(path) is closed twice")
    if let number = closeIfOpen() {
      throw .failed(.close, path: path, offset: nil, length: nil, number)
    }
  }

  /// Closes the file unless it is closed already, and returns the error of close(2).
  func closeIfOpen() -> ErrorNumber? {
    let previous = uses.bitwiseOr(closedMark, ordering: .acquiringAndReleasing).oldValue
    if previous & closedMark != 0 { return nil }
    precondition(previous == 0, "\(path) is closed while \(previous) calls on it are in progress")
    return backend.close(descriptor)
  }

  /// The kernel's descriptor, for sendfile; nil for a file of another backend. It is valid while this object
  /// is retained and not closed.
  public var kernelDescriptor: Int32? { backend.isKernelBacked ? descriptor.rawValue : nil }

  var isClosed: Bool { uses.load(ordering: .acquiring) & closedMark != 0 }

  /// Runs one backend call, retries it after interruptions, and wraps its error with path and range.
  @inline(__always)
  func attempt<Result: ~Copyable>(
    _ operation: FileOperation, at offset: Int? = nil, length: Int? = nil,
    _ call: (any FileSystemBackend, FileDescriptor) throws(ErrorNumber) -> Result
  ) throws(FileError) -> Result {
    try use { descriptor throws(FileError) in
      do throws(ErrorNumber) {
        return try retrying { () throws(ErrorNumber) in try call(backend, descriptor) }
      } catch {
        throw .failed(operation, path: path, offset: offset, length: length, error)
      }
    }
  }

  /// Prevents the descriptor from being closed during `body`.
  @inline(__always)
  func use<Result: ~Copyable>(
    _ body: (FileDescriptor) throws(FileError) -> Result
  ) throws(FileError) -> Result {
    let previous = uses.wrappingAdd(1, ordering: .acquiring).oldValue
    precondition(previous & closedMark == 0, "\(path) is used after it was closed")
    defer { uses.wrappingSubtract(1, ordering: .releasing) }
    return try body(descriptor)
  }

  // MARK: Durability

  /// Makes the data durable, and the metadata needed to read it.
  ///
  /// After an error, never retry and trust the second result: the kernel may have dropped the dirty pages
  /// that failed, so that the next sync succeeds without writing them.
  public func syncData() throws(FileError) {
    try attempt(.syncData) { backend, descriptor throws(ErrorNumber) in try backend.syncData(descriptor) }
  }

  /// Makes data and metadata durable; of a directory, its entries. After an error see `syncData`.
  public func sync() throws(FileError) {
    try attempt(.sync) { backend, descriptor throws(ErrorNumber) in try backend.sync(descriptor) }
  }

  /// Makes everything durable that was written before to the file system with this file or directory. It
  /// reports failed writes since the file was opened, or since its last call. After an error see `syncData`.
  public func syncFileSystem() throws(FileError) {
    try attempt(.syncFileSystem) { backend, descriptor throws(ErrorNumber) in
      try backend.syncFileSystem(descriptor)
    }
  }

  /// Starts writing dirty pages of a range without waiting. It spreads the disk's load and guarantees
  /// nothing.
  public func startWriteBack(at offset: Int, length: Int) throws(FileError) {
    try attempt(.writeBack, at: offset, length: length) { backend, descriptor throws(ErrorNumber) in
      try backend.startWriteBack(descriptor, at: offset, length: length)
    }
  }

  // MARK: Size and blocks

  public func status() throws(FileError) -> FileStatus {
    try attempt(.status) { backend, descriptor throws(ErrorNumber) in try backend.status(descriptor) }
  }

  /// Sets the size; a grown file reads as zeros there.
  public func truncate(to bytes: Int) throws(FileError) {
    try attempt(.truncate, length: bytes) { backend, descriptor throws(ErrorNumber) in
      try backend.truncate(descriptor, to: bytes)
    }
  }

  /// Sets the modification time, as for copies that preserve it. The next write changes it.
  public func setModified(_ moment: Timestamp) throws(FileError) {
    try attempt(.setModified) { backend, descriptor throws(ErrorNumber) in
      try backend.setModified(descriptor, moment)
    }
  }

  /// Reserves, punches or zeroes a range of blocks.
  public func allocate(_ allocation: Allocation, at offset: Int, length: Int) throws(FileError) {
    try attempt(.allocate, at: offset, length: length) { backend, descriptor throws(ErrorNumber) in
      try backend.allocate(descriptor, allocation, at: offset, length: length)
    }
  }

  /// Passes a read-ahead hint to the kernel. A length of 0 means to the end.
  public func advise(_ advice: ReadAdvice, at offset: Int = 0, length: Int = 0) throws(FileError) {
    try attempt(.advise, at: offset, length: length) { backend, descriptor throws(ErrorNumber) in
      try backend.advise(descriptor, advice, at: offset, length: length)
    }
  }

  /// Takes an exclusive lock against all other opens of the file, in this process or another; throws
  /// `wouldBlock` when it is locked. `FileLock` manages a whole lock file.
  public func lock() throws(FileError) {
    try attempt(.lock) { backend, descriptor throws(ErrorNumber) in try backend.lock(descriptor) }
  }
}

/// The bit of `File.uses` that marks the file as closed: far above any number of threads.
private let closedMark = 1 << 62

extension File {
  /// Reads at `offset` until `bytes` is full or the file ends.
  ///
  /// - Returns: the number of bytes read, less than requested only at the end of the file.
  public func read(into bytes: UnsafeMutableRawBufferPointer, at offset: Int) throws(FileError) -> Int {
    var total = 0
    while total < bytes.count {
      let remainder = UnsafeMutableRawBufferPointer(rebasing: bytes[total...])
      let position = offset + total
      let bytesRead = try attempt(.read, at: position, length: remainder.count) {
        backend, descriptor throws(ErrorNumber) in
        try backend.read(descriptor, into: remainder, at: position)
      }
      if bytesRead == 0 { break }
      total += bytesRead
    }
    return total
  }

  /// Reads exactly `bytes.count` bytes at `offset`; an earlier end of the file is an error.
  public func read(exactly bytes: UnsafeMutableRawBufferPointer, at offset: Int) throws(FileError) {
    let bytesRead = try read(into: bytes, at: offset)
    guard bytesRead == bytes.count else {
      throw .unexpectedEnd(path: path, offset: offset, wanted: bytes.count, got: bytesRead)
    }
  }

  /// Reads up to `count` bytes at `offset` and appends them to `buffer`.
  ///
  /// - Returns: the number of bytes read, less than `count` only at the end of the file.
  @discardableResult
  public func read(into buffer: inout ByteBuffer, count: Int, at offset: Int) throws(FileError) -> Int {
    try buffer.withWritableBytes(minimum: count) { destination throws(FileError) in
      try read(into: UnsafeMutableRawBufferPointer(rebasing: destination[..<count]), at: offset)
    }
  }

  /// Reads exactly `count` bytes at `offset` and appends them to `buffer`. An earlier end of the file is an
  /// error, which leaves the buffer unchanged.
  public func read(exactly count: Int, into buffer: inout ByteBuffer, at offset: Int) throws(FileError) {
    _ = try buffer.withWritableBytes(minimum: count) { destination throws(FileError) in
      try read(exactly: UnsafeMutableRawBufferPointer(rebasing: destination[..<count]), at: offset)
      return count
    }
  }

  /// Reads a range of the file into several buffers, until all are full or the file ends.
  ///
  /// - Returns: the total number of bytes read.
  public func read(
    scattering pieces: [UnsafeMutableRawBufferPointer], at offset: Int
  ) throws(FileError) -> Int {
    var vectors = IOVectorQueue(pieces)
    var total = 0
    while !vectors.isEmpty {
      let position = offset + total
      let bytesRead = try attempt(.read, at: position, length: vectors.bytes) {
        backend, descriptor throws(ErrorNumber) in
        try vectors.withFront { pieces throws(ErrorNumber) in
          try backend.read(descriptor, scattering: pieces, at: position)
        }
      }
      if bytesRead == 0 { break }
      vectors.consume(bytesRead)
      total += bytesRead
    }
    return total
  }

  /// Reads only from the page cache, so an event loop may call it.
  ///
  /// - Returns: the number of bytes read, possibly fewer than requested; 0 at the end of the file; nil when
  ///   the first byte is not cached, or the file system does not support RWF_NOWAIT.
  public func readCached(
    into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(FileError) -> Int? {
    if bytes.isEmpty { return 0 }
    return try attempt(.readCached, at: offset, length: bytes.count) {
      backend, descriptor throws(ErrorNumber) in
      try backend.readCached(descriptor, into: bytes, at: offset)
    }
  }

  /// Reads exactly `count` bytes from the page cache; nil when some are not cached or lie past the end of the
  /// file.
  public func readCached(exactly count: Int, at offset: Int) throws(FileError) -> ByteBuffer? {
    var bytes = ByteBuffer(capacity: count)
    let bytesRead = try bytes.withWritableBytes(minimum: count) { destination throws(FileError) in
      try readCached(into: UnsafeMutableRawBufferPointer(rebasing: destination[..<count]), at: offset) ?? 0
    }
    return bytesRead == count ? bytes : nil
  }

  /// Maps a range that lies inside the file. `FileMapping` says which files may be mapped.
  public func map(at offset: Int, length: Int) throws(FileError) -> FileMapping {
    precondition(offset >= 0 && length > 0, "a mapping is not empty")
    let bytes = try status().bytes
    guard offset <= bytes, length <= bytes - offset else {
      throw .unexpectedEnd(path: path, offset: offset, wanted: length, got: max(0, bytes - offset))
    }
    return try attempt(.map, at: offset, length: length) { backend, descriptor throws(ErrorNumber) in
      try backend.map(descriptor, at: offset, length: length)
    }
  }
}

/// The remaining buffers of a scattered read or gathered write.
struct IOVectorQueue {
  private var pieces: [iovec]
  private var first = 0
  /// The total size of the remaining buffers.
  private(set) var bytes: Int

  init(_ pieces: [UnsafeMutableRawBufferPointer]) {
    self.pieces = pieces.filter { !$0.isEmpty }.map { iovec(iov_base: $0.baseAddress, iov_len: $0.count) }
    bytes = pieces.reduce(0) { $0 + $1.count }
  }

  init(_ pieces: [UnsafeRawBufferPointer]) {
    self.init(pieces.map { UnsafeMutableRawBufferPointer(mutating: $0) })
  }

  var isEmpty: Bool { first == pieces.count }

  /// Calls `body` with the first `ioVectorsMaximum` buffers.
  func withFront<Result>(
    _ body: (UnsafeBufferPointer<iovec>) throws(ErrorNumber) -> Result
  ) throws(ErrorNumber) -> Result {
    let end = min(pieces.count, first + ioVectorsMaximum)
    return try pieces.withUnsafeBufferPointer { all throws(ErrorNumber) in
      try body(UnsafeBufferPointer(rebasing: all[first..<end]))
    }
  }

  /// Removes `count` transferred bytes from the front.
  mutating func consume(_ count: Int) {
    precondition(count <= bytes, "a call transferred more than requested")
    bytes -= count
    var remaining = count
    while remaining > 0 {
      let length = pieces[first].iov_len
      if remaining < length {
        pieces[first].iov_base = pieces[first].iov_base.map { $0 + remaining }
        pieces[first].iov_len = length - remaining
        return
      }
      remaining -= length
      first += 1
    }
  }
}

extension File {
  /// Writes all of `bytes` at `offset`. After an error an unknown part of them is written. Nothing is durable
  /// before `syncData` or `sync`.
  public func write(_ bytes: UnsafeRawBufferPointer, at offset: Int) throws(FileError) {
    precondition(!options.contains(.append), "\(path) appends: the kernel would ignore the offset")
    var total = 0
    while total < bytes.count {
      let remainder = UnsafeRawBufferPointer(rebasing: bytes[total...])
      let position = offset + total
      let written = try attempt(.write, at: position, length: remainder.count) {
        backend, descriptor throws(ErrorNumber) in
        try backend.write(descriptor, remainder, at: position)
      }
      guard written > 0 else {
        throw .noProgress(.write, path: path, offset: position, length: remainder.count)
      }
      total += written
    }
  }

  public func write(_ bytes: RawSpan, at offset: Int) throws(FileError) {
    try bytes.withUnsafeBytes { pointer throws(FileError) in try write(pointer, at: offset) }
  }

  public func write(_ bytes: ByteBuffer, at offset: Int) throws(FileError) {
    try bytes.withReadableBytes { pointer throws(FileError) in try write(pointer, at: offset) }
  }

  /// Writes several buffers consecutively from `offset`, in as few system calls as possible.
  public func write(gathering pieces: [UnsafeRawBufferPointer], at offset: Int) throws(FileError) {
    precondition(!options.contains(.append), "\(path) appends: the kernel would ignore the offset")
    var vectors = IOVectorQueue(pieces)
    var position = offset
    while !vectors.isEmpty {
      let written = try attempt(.write, at: position, length: vectors.bytes) {
        backend, descriptor throws(ErrorNumber) in
        try vectors.withFront { pieces throws(ErrorNumber) in
          try backend.write(descriptor, gathering: pieces, at: position)
        }
      }
      guard written > 0 else {
        throw .noProgress(.write, path: path, offset: position, length: vectors.bytes)
      }
      vectors.consume(written)
      position += written
    }
  }

  public func write(gathering buffers: [ByteBuffer], at offset: Int) throws(FileError) {
    if buffers.count == 1 { return try write(buffers[0], at: offset) }
    // Safe: the array retains the unchanged buffers, and so their storage, until the call is over.
    let pieces = buffers.map { buffer in buffer.withReadableBytes { $0 } }
    try withExtendedLifetime(buffers) { () throws(FileError) in try write(gathering: pieces, at: offset) }
  }

  /// Writes all of `bytes` at the end of a file opened with `.append`. Bytes that another process appends may
  /// come between them when the kernel accepts only a part at a time.
  public func append(_ bytes: UnsafeRawBufferPointer) throws(FileError) {
    precondition(options.contains(.append), "\(path) was not opened for appending")
    var total = 0
    while total < bytes.count {
      let remainder = UnsafeRawBufferPointer(rebasing: bytes[total...])
      let written = try attempt(.append, length: remainder.count) { backend, descriptor throws(ErrorNumber) in
        try backend.append(descriptor, remainder)
      }
      guard written > 0 else {
        throw .noProgress(.append, path: path, offset: total, length: remainder.count)
      }
      total += written
    }
  }

  public func append(_ bytes: RawSpan) throws(FileError) {
    try bytes.withUnsafeBytes { pointer throws(FileError) in try append(pointer) }
  }

  /// Copies up to `length` bytes to `target`, inside the kernel where it supports that.
  ///
  /// - Returns: the number of bytes copied, less than `length` only at the end of this file.
  @discardableResult
  public func copy(
    at offset: Int, length: Int, to target: File, at targetOffset: Int
  ) throws(FileError) -> Int {
    guard backend === target.backend else {
      return try copyThroughMemory(at: offset, length: length, to: target, at: targetOffset)
    }
    var total = 0
    while total < length {
      do {
        let bytesRead = try copyOnce(
          at: offset + total, length: length - total, to: target, at: targetOffset + total)
        if bytesRead == 0 { break }
        total += bytesRead
      } catch {
        // The files are on different file systems, or the file system does not support it: copy through
        // memory.
        guard let number = error.number, [.crossDevice, .notSupported, .notImplemented].contains(number)
        else {
          throw error
        }
        return try total
          + copyThroughMemory(
            at: offset + total, length: length - total, to: target, at: targetOffset + total)
      }
    }
    return total
  }

  private func copyOnce(
    at offset: Int, length: Int, to target: File, at targetOffset: Int
  ) throws(FileError) -> Int {
    // `use` on both files, so that neither can be closed during the call.
    try target.use { targetDescriptor throws(FileError) in
      try attempt(.copy, at: offset, length: length) { backend, descriptor throws(ErrorNumber) in
        try backend.copy(from: descriptor, at: offset, to: targetDescriptor, at: targetOffset, length: length)
      }
    }
  }

  private func copyThroughMemory(
    at offset: Int, length: Int, to target: File, at targetOffset: Int
  ) throws(FileError) -> Int {
    var block = AlignedBuffer(bytes: min(max(length, 1), copyBufferBytes))
    var total = 0
    while total < length {
      let partLength = min(block.count, length - total)
      let bytesRead = try block.withMutableBytes { memory throws(FileError) in
        try read(into: UnsafeMutableRawBufferPointer(rebasing: memory[..<partLength]), at: offset + total)
      }
      if bytesRead == 0 { break }
      try block.withBytes { memory throws(FileError) in
        try target.write(UnsafeRawBufferPointer(rebasing: memory[..<bytesRead]), at: targetOffset + total)
      }
      total += bytesRead
    }
    return total
  }
}

/// The buffer size of a copy through memory.
private let copyBufferBytes = 1 << 20
