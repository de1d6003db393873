import Core
import Disk
import Runtime

/// The files of a disk that have been written since its last sync, so that the next sync can cover only these
/// files and need not wait for the data of other programs.
///
/// The files stay open, because the kernel reports a failed write-back only to the descriptors that were open
/// at the time.
final class UnsyncedFiles: Sendable {
  private struct State {
    var files: [FilePath: File] = [:]
    var directories: Set<FilePath> = []
    /// True if the next sync has to cover the whole file system. It starts as true, since an earlier process
    /// may have left anything unsynced.
    var needsAll = true
    /// True if a commit may be waiting for the next sync.
    var hasChunks = false
  }

  /// The limit on files that are synced individually. Each costs a flush of the device, so beyond this number
  /// one sync of the whole file system is faster.
  static let filesMaximum = 12
  /// The limit on the files and directories together, in a sync of new chunks.
  private static let syncsOfChunksMaximum = 2
  /// The length from which the write-back of chunks starts at once, and not with the next sync.
  private static let writeBackBytes = 64 << 10

  private let state = LockedValue(State())

  /// Like `add`, for a file to which chunks have been written.
  func add(chunksIn file: File, from start: Int, count: Int, newIn directories: [FilePath]) throws(FileError)
  {
    if count >= Self.writeBackBytes { try file.startWriteBack(at: start, length: count) }
    try add(file, newIn: directories)
    state.withLock { $0.hasChunks = true }
  }

  /// Takes over a file that has just been written, and closes it when it is no longer needed.
  ///
  /// - Parameter directories: the directories on the file's path that have a new entry.
  func add(_ file: File, newIn directories: [FilePath] = []) throws(FileError) {
    let path = file.path
    let isKept = state.withLock { state in
      if state.needsAll { return false }
      state.directories.formUnion(directories)
      // The older descriptor is kept because it has seen more errors, unless the path now belongs to a new
      // file.
      if state.files[path] != nil && directories.isEmpty { return false }
      state.needsAll = state.files.count == Self.filesMaximum
      if !state.needsAll { state.files[path] = file }
      return !state.needsAll
    }
    if !isKept { try file.close() }
  }

  /// Removes a file, and returns false if it did not exist. The next sync makes the removal durable.
  /// Otherwise, on a file system without a journal, a name that came back after a power failure could point
  /// to the inode of a newer chunk.
  @discardableResult
  func remove(_ path: FilePath, in fileSystem: any FileSystem) throws(FileError) -> Bool {
    // The descriptor would keep the space in use.
    _ = state.withLock { $0.files.removeValue(forKey: path) }
    guard try FileError.nilIfNotFound({ () throws(FileError) in try fileSystem.remove(path) }) != nil else {
      return false
    }
    state.withLock { state in
      if !state.needsAll { state.directories.insert(path.parent) }
      if state.directories.count > Self.filesMaximum { state.needsAll = true }
    }
    return true
  }

  /// Makes the next sync cover the whole file system, and closes all files.
  func includeAll() { _ = state.withLock { exchange(&$0, with: State()) } }

  /// Makes all added files and directories durable. This call blocks.
  ///
  /// - Parameter root: a descriptor that has been open since the disk was first used.
  func sync(_ root: File, in fileSystem: any FileSystem, _ progress: () -> Void) throws(FileError) {
    var taken = state.withLock { exchange(&$0, with: State(needsAll: false)) }
    if taken.hasChunks && taken.files.count + taken.directories.count > Self.syncsOfChunksMaximum {
      taken.needsAll = true
    }
    do throws(FileError) {
      if taken.needsAll {
        try root.syncFileSystem()
        // Older kernels report success from syncfs(2) for an ext4 that was shut down, but an error from
        // fsync(2).
        return try root.sync()
      }
      for directory in taken.directories {
        do throws(FileError) { try fileSystem.syncDirectory(directory) } catch {
          guard error.isNotFound else { throw error }
          // A folder is removed with its last chunk, and then its parent has to be synced instead.
          _ = try FileError.nilIfNotFound { () throws(FileError) in
            try fileSystem.syncDirectory(directory.parent)
          }
        }
        progress()
      }
      for file in taken.files.values {
        try file.syncData()
        progress()
      }
    } catch {
      if error.isOutOfDescriptors { return try root.syncFileSystem() }
      // The root's descriptor would otherwise report the same error to a later sync of unrelated files.
      if !taken.needsAll { try root.syncFileSystem() }
      includeAll()
      throw error
    }
  }
}
