public import Core
public import Runtime

/// An open file for tasks on event loops. Operations run on the pool. Tasks may share the file.
public struct AsyncFile: Sendable {
  /// The file, for threads that may block.
  public let file: File
  private let pool: BlockingPool
  private let whenFull: BlockingPool.OverflowPolicy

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

  public func write(_ bytes: ByteBuffer, at offset: Int) async throws(FileError) {
    try await perform(.write) { file throws(FileError) in try file.write(bytes, at: offset) }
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

  public func status(of path: FilePath) async throws(FileError) -> FileStatus {
    try await perform(.status, path) { files throws(FileError) in try files.status(of: path) }
  }

  public func createDirectories(_ path: FilePath) async throws(FileError) {
    try await perform(.createDirectory, path) { files throws(FileError) in try files.createDirectories(path) }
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
