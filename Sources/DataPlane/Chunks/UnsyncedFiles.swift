import Core
import Disk
import Runtime

/// The files of a disk that have been written since its last sync, so that the next one need not wait for the data of other programs.
///
/// They stay open, because the kernel reports a failed write-back only to the descriptors that were open at the time.
final class UnsyncedFiles: Sendable {
  private struct State {
    var files: [FilePath: File] = [:]
    var directories: Set<FilePath> = []
    /// An earlier process may have left anything unsynced.
    var needsAll = true
  }

  /// Each of them costs a flush of the device, so for more one sync of the whole file system is faster.
  static let filesMaximum = 12

  private let state = LockedValue(State())

  /// Takes over a file that has just been written, and closes it when it is no longer needed.
  ///
  /// - Parameter directories: those that have got a new name on the way to it.
  func add(_ file: File, at path: FilePath, newIn directories: [FilePath] = []) throws(FileError) {
    let isKept = state.withLock { state in
      if state.needsAll { return false }
      state.directories.formUnion(directories)
      // The older descriptor has seen more errors, unless the path is that of a new file.
      if state.files[path] != nil && directories.isEmpty { return false }
      state.needsAll = state.files.count == Self.filesMaximum
      if !state.needsAll { state.files[path] = file }
      return !state.needsAll
    }
    if !isKept { try file.close() }
  }

  /// Removes a file, and returns false if there was none. The next sync makes that durable: without a journal, a name that came back
  /// after a power cut could point to the inode of a newer chunk.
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

  /// Has the next sync cover the whole file system, and closes all files.
  func includeAll() { _ = state.withLock { exchange(&$0, with: State()) } }

  /// Makes all that was added durable. Blocks.
  ///
  /// - Parameter root: a descriptor that has been open since the disk was first used.
  func sync(_ root: File, in fileSystem: any FileSystem, _ progress: () -> Void) throws(FileError) {
    let taken = state.withLock { exchange(&$0, with: State(needsAll: false)) }
    do throws(FileError) {
      if taken.needsAll {
        try root.syncFileSystem()
        // Older kernels report success for an ext4 that was shut down, but not to this call.
        return try root.sync()
      }
      for directory in taken.directories {
        do throws(FileError) { try fileSystem.syncDirectory(directory) } catch {
          guard error.isNotFound else { throw error }
          // A folder goes with its last chunk.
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
      // The root would report the same error to a later sync, whose files it does not concern.
      if !taken.needsAll { try root.syncFileSystem() }
      includeAll()
      throw error
    }
  }
}
