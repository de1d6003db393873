import Glibc
public import Runtime

/// An error of a file operation, with the path and range that an operator needs.
public enum FileError: Error, Equatable, Sendable {
  /// A system call failed. `offset` and `length` are set for calls that have them.
  case failed(FileOperation, path: FilePath, offset: Int?, length: Int?, ErrorNumber)
  /// The file ended before the requested bytes.
  case unexpectedEnd(path: FilePath, offset: Int, wanted: Int, got: Int)
  /// The kernel accepted no bytes and reported no error; a retry could loop forever.
  case noProgress(FileOperation, path: FilePath, offset: Int, length: Int)
  /// Another process, or another open file of this one, holds the lock; `holder` is nil when the lock file
  /// has no valid content.
  case locked(path: FilePath, holder: LockHolder?)
  /// The directory has more entries than the caller allows.
  case directoryTooLarge(path: FilePath, entriesMaximum: Int)
  /// The file has more bytes than the caller allows.
  case fileTooLarge(path: FilePath, bytes: Int, bytesMaximum: Int)
  /// The directory tree is too deep.
  case tooDeep(path: FilePath, depthMaximum: Int)
  /// The blocking pool did not run the operation: its queue is full, the caller was cancelled, or the pool is
  /// stopped.
  case notRun(FileOperation, path: FilePath, PoolError)

  /// The errno of a failed system call.
  public var number: ErrorNumber? {
    if case .failed(_, _, _, _, let number) = self { return number }
    return nil
  }

  public var isNotFound: Bool { number == .notFound }

  public var isOutOfSpace: Bool { number == .noSpace || number == .quotaExceeded }

  /// True if the process or the system has too many open files, which says nothing about the disk.
  public var isOutOfDescriptors: Bool { number == .tooManyOpenFiles || number == .tooManyOpenFilesInSystem }

  /// True for a lack of space or descriptors. Unlike other errors, it ends without a repair or a restart.
  public var isOutOfResources: Bool { isOutOfSpace || isOutOfDescriptors }
}

extension FileError {
  /// Runs `operation`; returns nil when it fails with ENOENT.
  public static func nilIfNotFound<Output>(
    _ operation: () throws(FileError) -> Output
  ) throws(FileError) -> Output? {
    do throws(FileError) {
      return try operation()
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }
}

/// An error type with a case for file errors.
public protocol FileErrorWrapper: Error {
  static func file(_ error: FileError) -> Self
}

extension FileErrorWrapper {
  /// Runs `operation` and wraps a `FileError` in this type.
  @inlinable
  @inline(__always)
  public static func wrapFileErrors<Output: ~Copyable>(
    _ operation: () throws(FileError) -> Output
  ) throws(Self) -> Output {
    do throws(FileError) { return try operation() } catch { throw .file(error) }
  }
}

extension FileError: CustomStringConvertible {
  /// For example `pwrite /data/0.log, 512 bytes at 4096: ENOSPC (No space left on device)`.
  public var description: String {
    switch self {
    case .failed(let operation, let path, let offset, let length, let number):
      "\(operation) \(path)\(Self.range(offset, length)): \(number)"
    case .unexpectedEnd(let path, let offset, let wanted, let got):
      "\(path) ends early: wanted \(wanted) bytes at \(offset), got \(got)"
    case .noProgress(let operation, let path, let offset, let length):
      "\(operation) \(path)\(Self.range(offset, length)): the kernel accepted no bytes and reported no error"
    case .locked(let path, let holder):
      "\(path) is locked by \(holder.map(\.description) ?? "an unknown process")"
    case .directoryTooLarge(let path, let entriesMaximum):
      "\(path) has more than \(entriesMaximum) entries"
    case .fileTooLarge(let path, let bytes, let bytesMaximum):
      "\(path) has \(bytes) bytes, more than the \(bytesMaximum) that are allowed"
    case .tooDeep(let path, let depthMaximum):
      "\(path) is nested more than \(depthMaximum) directories deep"
    case .notRun(let operation, let path, .saturated(let queued)):
      "\(operation) \(path): not run, \(queued) operations are queued"
    case .notRun(let operation, let path, .cancelled): "\(operation) \(path): cancelled before it began"
    case .notRun(let operation, let path, .shutDown): "\(operation) \(path): not run, shutting down"
    }
  }

  private static func range(_ offset: Int?, _ length: Int?) -> String {
    switch (offset, length) {
    case (let offset?, let length?): ", \(length) bytes at \(offset)"
    case (let offset?, nil): " at \(offset)"
    case (nil, let length?): ", \(length) bytes"
    case (nil, nil): ""
    }
  }
}

/// The operations of a file system, as named in errors, fault rules and recorded calls. The raw value is the
/// name of the system call.
public enum FileOperation: String, Hashable, Sendable, CaseIterable, CustomStringConvertible {
  case open
  case close
  case read = "pread"
  /// A read of the page cache only.
  case readCached = "preadv2(RWF_NOWAIT)"
  case write = "pwrite"
  /// A write to a file opened with `.append`.
  case append = "write"
  case syncData = "fdatasync"
  case sync = "fsync"
  case syncFileSystem = "syncfs"
  case allocate = "fallocate"
  case truncate = "ftruncate"
  case setModified = "futimens"
  case status = "stat"
  case rename
  case link
  case remove = "unlink"
  case createDirectory = "mkdir"
  case removeDirectory = "rmdir"
  case list = "readdir"
  case space = "statfs"
  case copy = "copy_file_range"
  case writeBack = "sync_file_range"
  case advise = "posix_fadvise"
  case map = "mmap"
  case lock = "flock"
  case watch = "inotify"

  public var description: String { rawValue }
}

/// An errno value, as thrown by `FileSystemBackend`. `FileError` adds the operation and path.
public struct ErrorNumber: Error, RawRepresentable, Hashable, Sendable {
  public let rawValue: Int32

  @inlinable
  public init(rawValue: Int32) { self.rawValue = rawValue }

  /// The errno of the calling thread's last failed call.
  static var last: ErrorNumber { ErrorNumber(rawValue: errno) }

  /// EPERM: not permitted, for example a hard link to a directory.
  public static let notPermitted = ErrorNumber(rawValue: EPERM)
  public static let notFound = ErrorNumber(rawValue: ENOENT)
  /// EINTR: interrupted by a signal before the call did anything.
  public static let interrupted = ErrorNumber(rawValue: EINTR)
  /// EIO: device error.
  public static let inputOutput = ErrorNumber(rawValue: EIO)
  /// EBADF: the descriptor is closed, or not open for this operation.
  public static let badDescriptor = ErrorNumber(rawValue: EBADF)
  /// EAGAIN (EWOULDBLOCK).
  public static let wouldBlock = ErrorNumber(rawValue: EAGAIN)
  /// EACCES: permission denied.
  public static let accessDenied = ErrorNumber(rawValue: EACCES)
  /// EBUSY: in use by the system, such as a mount point.
  public static let busy = ErrorNumber(rawValue: EBUSY)
  public static let exists = ErrorNumber(rawValue: EEXIST)
  /// EXDEV: the paths are on different file systems.
  public static let crossDevice = ErrorNumber(rawValue: EXDEV)
  /// ENODEV: no such device. Every call on a simulated machine without power fails with it.
  public static let noDevice = ErrorNumber(rawValue: ENODEV)
  /// ENOTDIR: a component of the path is not a directory.
  public static let notDirectory = ErrorNumber(rawValue: ENOTDIR)
  public static let isDirectory = ErrorNumber(rawValue: EISDIR)
  /// EINVAL: invalid argument, or not aligned for direct I/O.
  public static let invalid = ErrorNumber(rawValue: EINVAL)
  /// EMFILE: the process has reached its limit of open files.
  public static let tooManyOpenFiles = ErrorNumber(rawValue: EMFILE)
  /// ENFILE: the system has reached its limit of open files.
  public static let tooManyOpenFilesInSystem = ErrorNumber(rawValue: ENFILE)
  public static let fileTooBig = ErrorNumber(rawValue: EFBIG)
  public static let noSpace = ErrorNumber(rawValue: ENOSPC)
  /// EROFS: the file system is read-only.
  public static let readOnly = ErrorNumber(rawValue: EROFS)
  /// ENAMETOOLONG: a name of more than 255 bytes or a path of more than 4095.
  public static let nameTooLong = ErrorNumber(rawValue: ENAMETOOLONG)
  /// ENOSYS: the kernel does not have the system call.
  public static let notImplemented = ErrorNumber(rawValue: ENOSYS)
  public static let notEmpty = ErrorNumber(rawValue: ENOTEMPTY)
  /// ELOOP: the file is a symbolic link, or a path has too many.
  public static let tooManySymbolicLinks = ErrorNumber(rawValue: ELOOP)
  /// EMLINK: the inode has as many names as it can have.
  public static let tooManyLinks = ErrorNumber(rawValue: EMLINK)
  /// ENODATA: the extended attribute does not exist.
  public static let noData = ErrorNumber(rawValue: ENODATA)
  /// ENXIO: there is no further data or hole in the file.
  public static let noDeviceOrAddress = ErrorNumber(rawValue: ENXIO)
  /// ENOLCK: there are too many locks.
  public static let noLocks = ErrorNumber(rawValue: ENOLCK)
  /// ERANGE: the value does not fit.
  public static let outOfRange = ErrorNumber(rawValue: ERANGE)
  /// ESTALE: the handle or what it refers to is gone.
  public static let stale = ErrorNumber(rawValue: ESTALE)
  /// EOPNOTSUPP: the file system does not support the operation.
  public static let notSupported = ErrorNumber(rawValue: EOPNOTSUPP)
  /// EREMOTEIO: the remote provider of the bytes failed.
  public static let remoteFailure = ErrorNumber(rawValue: EREMOTEIO)
  public static let quotaExceeded = ErrorNumber(rawValue: EDQUOT)
  /// EILSEQ: a name in a directory is not UTF-8.
  public static let illegalName = ErrorNumber(rawValue: EILSEQ)

  /// The symbolic name, `ENOSPC`; `errno 999` for an unknown number.
  public var name: String { SystemError(code: rawValue, operation: "").name }
}

extension ErrorNumber: CustomStringConvertible {
  /// For example `ENOSPC (No space left on device)`.
  public var description: String {
    let error = SystemError(code: rawValue, operation: "")
    return "\(error.name) (\(error.text))"
  }
}
