public import Core

/// A file system: `LocalFileSystem`, `SimulatedFileSystem` or `FaultyFileSystem`.
///
/// Every operation is synchronous and may block: call it from a writer thread or a pool thread, or use
/// `AsyncFileSystem` on an event loop.
public protocol FileSystem: Sendable {
  /// The system calls on which all operations are built.
  var backend: any FileSystemBackend { get }
}

extension FileSystem {
  /// Opens a file. Contradictory options are a programmer error.
  public func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode = .file
  ) throws(FileError) -> File {
    precondition(options.areValid, "contradictory open options")
    let descriptor = try attempt(.open, path) { backend throws(ErrorNumber) in
      try backend.open(path, options, mode: mode)
    }
    return File(backend, descriptor, path: path, options: options)
  }

  /// The status of the entry at `path`; symbolic links are followed.
  public func status(of path: FilePath) throws(FileError) -> FileStatus {
    try attempt(.status, path) { backend throws(ErrorNumber) in try backend.status(of: path) }
  }

  /// Returns whether an entry exists; throws when that is unknown.
  public func exists(_ path: FilePath) throws(FileError) -> Bool {
    do {
      _ = try status(of: path)
      return true
    } catch {
      if error.isNotFound { return false }
      throw error
    }
  }

  /// Renames an entry and replaces an existing target. Not durable before the directory is synced: see
  /// `renameDurably`.
  public func rename(_ path: FilePath, to target: FilePath) throws(FileError) {
    try attempt(.rename, path) { backend throws(ErrorNumber) in try backend.rename(path, to: target) }
  }

  /// Creates a hard link. Not durable before the directory is synced.
  public func link(_ path: FilePath, to target: FilePath) throws(FileError) {
    try attempt(.link, path) { backend throws(ErrorNumber) in try backend.link(path, to: target) }
  }

  /// Removes a file. Not durable before the directory is synced.
  public func remove(_ path: FilePath) throws(FileError) {
    try attempt(.remove, path) { backend throws(ErrorNumber) in try backend.remove(path) }
  }

  /// Creates one directory in an existing parent. Not durable before the parent is synced.
  public func createDirectory(_ path: FilePath, mode: FileMode = .directory) throws(FileError) {
    try attempt(.createDirectory, path) { backend throws(ErrorNumber) in
      try backend.createDirectory(path, mode: mode)
    }
  }

  /// Removes an empty directory. Not durable before the parent is synced.
  public func removeDirectory(_ path: FilePath) throws(FileError) {
    try attempt(.removeDirectory, path) { backend throws(ErrorNumber) in try backend.removeDirectory(path) }
  }

  /// Lists a directory, without `.` and `..`.
  ///
  /// - Parameters:
  ///   - entriesMaximum: a directory with more entries is an error, so that memory stays bounded.
  ///   - sorted: sorts by the bytes of the name.
  public func list(
    _ path: FilePath, entriesMaximum: Int = 1_000_000, sorted: Bool = true
  ) throws(FileError) -> [DirectoryEntry] {
    var entries = try attempt(.list, path) { backend throws(ErrorNumber) in
      try backend.entries(of: path, maximum: entriesMaximum)
    }
    guard entries.count <= entriesMaximum else {
      throw .directoryTooLarge(path: path, entriesMaximum: entriesMaximum)
    }
    if sorted { entries.sort { $0.name.utf8.lexicographicallyPrecedes($1.name.utf8) } }
    return entries
  }

  /// The capacity and free space of the file system that holds `path`.
  public func space(at path: FilePath) throws(FileError) -> StorageSpace {
    try attempt(.space, path) { backend throws(ErrorNumber) in try backend.space(at: path) }
  }

  /// Runs one backend call, retries it after interruptions, and wraps its error with the path.
  func attempt<Result>(
    _ operation: FileOperation, _ path: FilePath,
    _ call: (any FileSystemBackend) throws(ErrorNumber) -> Result
  ) throws(FileError) -> Result {
    let backend = backend
    do {
      return try retrying { () throws(ErrorNumber) in try call(backend) }
    } catch {
      throw .failed(operation, path: path, offset: nil, length: nil, error)
    }
  }
}

/// The number of consecutive EINTR after which `retrying` gives up.
let interruptionsMaximum = 10_000

/// Repeats a call while it fails with EINTR.
@inline(__always)
func retrying<Result: ~Copyable>(
  _ call: () throws(ErrorNumber) -> Result
) throws(ErrorNumber) -> Result {
  var interruptions = 0
  while true {
    do {
      return try call()
    } catch {
      interruptions += 1
      guard error == .interrupted, interruptions < interruptionsMaximum else { throw error }
    }
  }
}

extension FileSystem {
  public func syncDirectory(_ path: FilePath) throws(FileError) {
    let directory = try open(path, [.read, .directory])
    try directory.sync()
    try directory.close()
  }

  /// Renames an entry, replaces an existing target, and returns when the rename is durable. The file's bytes
  /// must have been synced before.
  ///
  /// After an error it is unknown whether the rename happened and will last.
  public func renameDurably(_ path: FilePath, to target: FilePath) throws(FileError) {
    try rename(path, to: target)
    // Sync the new name first: a crash between the two syncs leaves both names, never none.
    try syncDirectory(target.parent)
    if path.parent != target.parent { try syncDirectory(path.parent) }
  }

  /// Removes a file and returns when that is durable.
  public func removeDurably(_ path: FilePath) throws(FileError) {
    try remove(path)
    try syncDirectory(path.parent)
  }

  /// Replaces a file atomically: readers see all of the old bytes or all of the new, even after a crash. The
  /// bytes are written to a temporary file in the same directory, which is synced and renamed.
  ///
  /// After an error the old file is in place, unless syncing the directory failed; then a crash may leave
  /// either.
  public func replace(
    atomically path: FilePath, with bytes: RawSpan, mode: FileMode = .file
  ) throws(FileError) {
    let directory = path.parent
    let (file, temporary) = try createTemporaryFile(in: directory, for: path.name, mode: mode)
    do {
      try file.write(bytes, at: 0)
      try file.sync()
      try file.close()
      try rename(temporary, to: path)
    } catch {
      // Throw the error of the write. If the temporary file cannot be removed either, a later start finds it
      // by `isTemporaryName`.
      _ = file.closeIfOpen()
      _ = backend.removeQuietly(temporary)
      throw error
    }
    try syncDirectory(directory)
  }

  public func replace(
    atomically path: FilePath, with bytes: ByteBuffer, mode: FileMode = .file
  ) throws(FileError) {
    try replace(atomically: path, with: bytes.readable, mode: mode)
  }

  /// Reads a whole file of at most `bytesMaximum` bytes.
  public func contents(of path: FilePath, bytesMaximum: Int) throws(FileError) -> ByteBuffer {
    let file = try open(path, .read)
    let bytes = try file.status().bytes
    guard bytes <= bytesMaximum else {
      throw .fileTooLarge(path: path, bytes: bytes, bytesMaximum: bytesMaximum)
    }
    var buffer = ByteBuffer(capacity: bytes)
    try file.read(into: &buffer, count: bytes, at: 0)
    try file.close()
    return buffer
  }

  // MARK: Temporary files

  /// Creates a new file with a unique name.
  ///
  /// - Parameters:
  ///   - directory: the directory of the final file, since a rename must stay on one file system.
  ///   - purpose: the final name, which becomes part of the temporary one.
  public func createTemporaryFile(
    in directory: FilePath, for purpose: String, mode: FileMode = .file
  ) throws(FileError) -> (file: File, path: FilePath) {
    // Truncated, so that the temporary name is not too long.
    let label = String(decoding: purpose.utf8.prefix(128), as: UTF8.self)
    var collisions = 0
    while true {
      let path = directory / "\(temporaryPrefix)\(label).\(backend.makeUniqueName())"
      do {
        return (try open(path, [.read, .write, .create, .exclusive], mode: mode), path)
      } catch {
        collisions += 1
        guard error.number == .exists, collisions < nameCollisionsMaximum else { throw error }
      }
    }
  }

  /// Removes the temporary files that earlier processes left in a directory. Call it only with the
  /// directory's lock: another process's open file looks the same.
  ///
  /// - Returns: the number of removed files.
  @discardableResult
  public func removeTemporaryFiles(in directory: FilePath) throws(FileError) -> Int {
    var removed = 0
    for entry in try list(directory) where entry.kind == .file && isTemporaryName(entry.name) {
      try remove(directory / entry.name)
      removed += 1
    }
    return removed
  }
}

private let temporaryPrefix = ".tmp-"

/// The limit of attempts to find a unique name: only leftovers of a process with the same id collide.
private let nameCollisionsMaximum = 1000

/// True for names given by `createTemporaryFile`.
public func isTemporaryName(_ name: String) -> Bool { name.hasPrefix(temporaryPrefix) }

extension FileSystemBackend {
  /// Removes a file and returns the error instead of throwing it, for callers that throw another one already.
  func removeQuietly(_ path: FilePath) -> ErrorNumber? {
    do {
      try remove(path)
      return nil
    } catch {
      return error
    }
  }
}

extension FileSystem {
  /// Creates a directory and its missing parents, and returns when all are durable. Existing directories are
  /// not changed.
  public func createDirectories(_ path: FilePath, mode: FileMode = .directory) throws(FileError) {
    var missing: [FilePath] = []
    var level = path
    while true {
      do throws(FileError) {
        let status = try status(of: level)
        guard status.kind == .directory else {
          throw .failed(.createDirectory, path: level, offset: nil, length: nil, .notDirectory)
        }
        break
      } catch {
        guard error.isNotFound, level.parent != level else { throw error }
        missing.append(level)
        level = level.parent
      }
    }
    // The process that created the deepest existing directory may have died before syncing its parent.
    if level.parent != level { try syncDirectory(level.parent) }
    for directory in missing.reversed() {
      do {
        try createDirectory(directory, mode: mode)
      } catch {
        // Another process created it first; the sync below makes it durable for this one too.
        guard error.number == .exists else { throw error }
      }
      try syncDirectory(directory.parent)
    }
  }

  /// Creates an empty directory with a unique name. The caller removes it (`removeTree`).
  public func createTemporaryDirectory(
    in directory: FilePath, prefix: String
  ) throws(FileError) -> FilePath {
    var collisions = 0
    while true {
      let path = directory / "\(prefix)\(backend.makeUniqueName())"
      do {
        try createDirectory(path)
        return path
      } catch {
        collisions += 1
        guard error.number == .exists, collisions < nameCollisionsMaximum else { throw error }
      }
    }
  }

  /// Removes a file, or a directory with all its content; symbolic links are removed, not followed. It is not
  /// durable before the parent is synced, and stops at the first error.
  public func removeTree(_ path: FilePath) throws(FileError) {
    do {
      // Try it as a file first: `status` would follow a symbolic link.
      try remove(path)
    } catch {
      guard error.number == .isDirectory else { throw error }
      try removeTree(path, kind: .directory, depth: 0)
    }
  }

  private func removeTree(_ path: FilePath, kind: FileKind, depth: Int) throws(FileError) {
    guard kind == .directory else { return try remove(path) }
    guard depth < treeDepthMaximum else { throw .tooDeep(path: path, depthMaximum: treeDepthMaximum) }
    for entry in try list(path) {
      try removeTree(path / entry.name, kind: entry.kind, depth: depth + 1)
    }
    try removeDirectory(path)
  }
}

/// The deepest directory that `removeTree` enters.
private let treeDepthMaximum = 256
