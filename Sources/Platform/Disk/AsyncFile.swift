public import Core
public import Runtime

/// An open file for tasks on event loops. Reads of cached pages run at once on the caller's thread;
/// everything else runs on the pool.
///
/// Tasks may share it. During a read the pool owns the caller's buffer. For direct I/O use `file` on a thread
/// that may block, or `AsyncFileSystem.perform`.
public struct AsyncFile: Sendable {
  /// The file, for threads that may block.
  public let file: File
  private let pool: BlockingPool
  private let whenFull: BlockingPool.OverflowPolicy

  /// The longest read that is tried on the caller's thread: copying more would delay its other tasks.
  public static let inlineBytesMaximum = 32 << 10

  public init(_ file: File, pool: BlockingPool, whenFull: BlockingPool.OverflowPolicy = .refuse) {
    self.file = file
    self.pool = pool
    self.whenFull = whenFull
  }

  /// Runs `body` on a thread of the pool; errors of the pool name `operation`.
  public func perform<Output: Sendable>(
    _ operation: FileOperation, _ body: @escaping @Sendable (File) throws(FileError) -> Output
  ) async throws(FileError) -> Output {
    let file = file
    return try await pool.perform(
      whenFull: whenFull, refusal: { .notRun(operation, path: file.path, $0) },
      { () throws(FileError) in try body(file) })
  }

  // MARK: Reading

  /// Reads up to `count` bytes at `offset` and appends them to `buffer`.
  ///
  /// - Returns: the number of bytes read, less than `count` only at the end of the file.
  @discardableResult
  public func read(
    into buffer: inout ByteBuffer, count: Int, at offset: Int
  ) async throws(FileError) -> Int {
    var total = 0
    if count <= Self.inlineBytesMaximum {
      switch try readCached(into: &buffer, count: count, at: offset) {
      case nil: break
      case 0?: return 0
      case let cached?: total = cached
      }
      if total == count { return total }
    }
    // Pass the storage unshared, so that filling it copies nothing.
    let transfer = BufferTransfer(buffer)
    buffer = ByteBuffer()
    defer { buffer = transfer.take() }
    let (remainder, position) = (count - total, offset + total)
    return try await total
      + perform(.read) { file throws(FileError) in
        try file.read(into: &transfer.value, count: remainder, at: position)
      }
  }

  /// Reads exactly `count` bytes at `offset` and appends them to `buffer`; an earlier end of the file is an
  /// error.
  public func read(
    exactly count: Int, into buffer: inout ByteBuffer, at offset: Int
  ) async throws(FileError) {
    let before = buffer.count
    let bytesRead = try await read(into: &buffer, count: count, at: offset)
    guard bytesRead == count else {
      buffer.truncate(to: before)
      throw .unexpectedEnd(path: file.path, offset: offset, wanted: count, got: bytesRead)
    }
  }

  /// Reads up to `count` bytes at `offset` from the page cache, without blocking.
  ///
  /// - Returns: the number of bytes read; 0 at the end of the file; nil when the first byte is not cached.
  public func readCached(
    into buffer: inout ByteBuffer, count: Int, at offset: Int
  ) throws(FileError) -> Int? {
    var cachedBytes: Int?
    _ = try buffer.withWritableBytes(minimum: count) { destination throws(FileError) in
      cachedBytes = try file.readCached(
        into: UnsafeMutableRawBufferPointer(rebasing: destination[..<count]), at: offset)
      return cachedBytes ?? 0
    }
    return cachedBytes
  }

  // MARK: Writing

  public func write(_ bytes: ByteBuffer, at offset: Int) async throws(FileError) {
    try await perform(.write) { file throws(FileError) in try file.write(bytes, at: offset) }
  }

  /// Writes `bytes` and returns when they are durable.
  public func writeDurably(_ bytes: ByteBuffer, at offset: Int) async throws(FileError) {
    try await perform(.write) { file throws(FileError) in
      try file.write(bytes, at: offset)
      try file.syncData()
    }
  }

  /// See `File.syncData` about failures.
  public func syncData() async throws(FileError) {
    try await perform(.syncData) { file throws(FileError) in try file.syncData() }
  }

  public func sync() async throws(FileError) {
    try await perform(.sync) { file throws(FileError) in try file.sync() }
  }

  public func truncate(to bytes: Int) async throws(FileError) {
    try await perform(.truncate) { file throws(FileError) in try file.truncate(to: bytes) }
  }

  public func allocate(_ allocation: Allocation, at offset: Int, length: Int) async throws(FileError) {
    try await perform(.allocate) { file throws(FileError) in
      try file.allocate(allocation, at: offset, length: length)
    }
  }

  public func status() async throws(FileError) -> FileStatus {
    try await perform(.status) { file throws(FileError) in try file.status() }
  }

  /// Closes the file on the pool: the last close of a removed file frees its blocks, which takes time.
  public func close() async throws(FileError) {
    try await perform(.close) { file throws(FileError) in try file.close() }
  }
}

/// A buffer passed to the pool and back.
///
/// `@unchecked Sendable`: the caller accesses it before it submits the job and after the job ended or was
/// refused, the pool's thread in between.
private final class BufferTransfer: @unchecked Sendable {
  var value: ByteBuffer

  init(_ value: ByteBuffer) { self.value = value }

  /// Returns the buffer, whose storage is then unshared again.
  func take() -> ByteBuffer {
    var taken = ByteBuffer()
    swap(&taken, &value)
    return taken
  }
}

/// A file system for tasks on event loops. Operations run on a thread of the pool and resume the caller on
/// its executor.
///
/// Every operation can fail with `FileError.notRun`: when the pool is full or stopped, or when the caller is
/// cancelled before a thread has begun. A begun operation runs to its end: a cancelled write may have been
/// written.
public struct AsyncFileSystem: Sendable {
  /// The file system, for threads that may block.
  public let files: any FileSystem
  public let pool: BlockingPool
  public let whenFull: BlockingPool.OverflowPolicy

  public init(_ files: any FileSystem, pool: BlockingPool, whenFull: BlockingPool.OverflowPolicy = .refuse) {
    self.files = files
    self.pool = pool
    self.whenFull = whenFull
  }

  /// Runs `body` on a thread of the pool; errors of the pool name `operation` and `path`.
  public func perform<Output: Sendable>(
    _ operation: FileOperation, _ path: FilePath,
    _ body: @escaping @Sendable (any FileSystem) throws(FileError) -> Output
  ) async throws(FileError) -> Output {
    let files = files
    return try await pool.perform(
      whenFull: whenFull, refusal: { .notRun(operation, path: path, $0) },
      { () throws(FileError) in try body(files) })
  }

  public func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode = .file
  ) async throws(FileError) -> AsyncFile {
    let file = try await perform(.open, path) { files throws(FileError) in
      try files.open(path, options, mode: mode)
    }
    return AsyncFile(file, pool: pool, whenFull: whenFull)
  }

  public func status(of path: FilePath) async throws(FileError) -> FileStatus {
    try await perform(.status, path) { files throws(FileError) in try files.status(of: path) }
  }

  /// Lists a directory, sorted by name.
  public func list(
    _ path: FilePath, entriesMaximum: Int = 1_000_000
  ) async throws(FileError) -> [DirectoryEntry] {
    try await perform(.list, path) { files throws(FileError) in
      try files.list(path, entriesMaximum: entriesMaximum)
    }
  }

  public func createDirectories(_ path: FilePath) async throws(FileError) {
    try await perform(.createDirectory, path) { files throws(FileError) in try files.createDirectories(path) }
  }

  public func renameDurably(_ path: FilePath, to target: FilePath) async throws(FileError) {
    try await perform(.rename, path) { files throws(FileError) in
      try files.renameDurably(path, to: target)
    }
  }

  public func removeDurably(_ path: FilePath) async throws(FileError) {
    try await perform(.remove, path) { files throws(FileError) in try files.removeDurably(path) }
  }

  public func replace(
    atomically path: FilePath, with bytes: ByteBuffer, mode: FileMode = .file
  ) async throws(FileError) {
    try await perform(.write, path) { files throws(FileError) in
      try files.replace(atomically: path, with: bytes, mode: mode)
    }
  }

  public func contents(of path: FilePath, bytesMaximum: Int) async throws(FileError) -> ByteBuffer {
    try await perform(.read, path) { files throws(FileError) in
      try files.contents(of: path, bytesMaximum: bytesMaximum)
    }
  }
}
