import CLinux
import Glibc
import Runtime

/// Waits for changes of files and directories by any process on this machine (inotify). It reports that
/// something changed, not what.
///
/// One thread waits at a time. Changes since the last wait, or since the watch was added, end the next wait
/// at once, so none is missed between checking and waiting.
public final class FileWatch: Sendable {
  private let descriptor: Int32
  private let path: FilePath

  /// Creates a watch without files; nil when the file system is not the kernel's.
  ///
  /// - Parameter path: the path that errors name.
  public init?(_ files: any FileSystem, for path: FilePath) throws(FileError) {
    guard files.backend.isKernelBacked else { return nil }
    self.path = path
    descriptor = cfiles_watch_open()
    if descriptor < 0 { throw Self.failure(path) }
  }

  deinit { _ = close(descriptor) }

  /// Watches the content of the file that is now at `path`. Adding it again is cheap and has no effect.
  public func watchFile(_ path: FilePath) throws(FileError) {
    let result = path.string.withCString { cfiles_watch_file(descriptor, $0) }
    if result < 0 { throw Self.failure(path) }
  }

  /// Watches a directory for entries that are created, removed or renamed.
  public func watchDirectory(_ path: FilePath) throws(FileError) {
    let result = path.string.withCString { cfiles_watch_directory(descriptor, $0) }
    if result < 0 { throw Self.failure(path) }
  }

  /// Waits for a change, up to `duration`.
  ///
  /// - Returns: false on timeout.
  public func wait(for duration: Duration) throws(FileError) -> Bool {
    // Rounded up: repeated waits of zero milliseconds would be a busy loop.
    let milliseconds = (duration.wholeNanoseconds + 999_999) / 1_000_000
    var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
    let ready = poll(&entry, 1, Int32(clamping: milliseconds))
    if ready < 0 {
      // Return, since the signal may concern the caller.
      if errno == EINTR { return false }
      throw Self.failure(path)
    }
    return ready == 0 ? false : try drain()
  }

  /// Reads all queued events: one wakeup covers them.
  private func drain() throws(FileError) -> Bool {
    let (count, error) = withUnsafeTemporaryAllocation(byteCount: 16_384, alignment: 8) { buffer in
      var count = 0
      repeat { count = read(descriptor, buffer.baseAddress, buffer.count) } while count > 0
      return (count, errno)
    }
    if count < 0 && error != EAGAIN && error != EINTR {
      throw .failed(.watch, path: path, offset: nil, length: nil, ErrorNumber(rawValue: error))
    }
    return true
  }

  private static func failure(_ path: FilePath) -> FileError {
    .failed(.watch, path: path, offset: nil, length: nil, .last)
  }
}
