public import Glibc
public import Runtime

/// An open file of a `FileSystemBackend`, which alone interprets the number.
public struct FileDescriptor: RawRepresentable, Hashable, Sendable {
  public let rawValue: Int32
  @inlinable
  public init(rawValue: Int32) { self.rawValue = rawValue }
}

/// An operation on a range of a file's blocks, as for fallocate(2).
public enum Allocation: String, Hashable, Sendable {
  /// Reserve blocks that read as zeros, and extend the file when the range passes its end.
  case reserve
  /// Reserve blocks, also past the end, without changing the size.
  case reserveKeepingSize
  /// Free the blocks: the range reads as zeros, the size stays.
  case punchHole
  /// Zero the range and keep or reserve its blocks; extends the file like `reserve`.
  case zeroRange
}

/// A read-ahead hint, as for posix_fadvise(2).
public enum ReadAdvice: String, Hashable, Sendable {
  /// No hint.
  case normal
  /// Sequential access: read ahead more.
  case sequential
  /// Random access: do not read ahead.
  case random
  /// Read the range now.
  case willNeed
  /// The range is not needed again: clean cached pages may be dropped.
  case dontNeed
}

/// The system calls of a file system, without loops or other logic: a call may transfer less than requested
/// or be interrupted. `FileSystem` and `File`, built on top, are for all other code.
///
/// Every call may block except `readCached`. `LocalFileSystem` calls the kernel, `SimulatedFileSystem` keeps
/// files in memory and simulates crashes, `FaultyFileSystem` injects faults into another backend.
public protocol FileSystemBackend: AnyObject, Sendable {
  /// Opens `path` with close-on-exec.
  func open(_ path: FilePath, _ options: OpenOptions, mode: FileMode) throws(ErrorNumber) -> FileDescriptor
  /// Closes the descriptor in any case; the result is a late error of an earlier write.
  func close(_ descriptor: FileDescriptor) -> ErrorNumber?

  /// Reads up to `bytes.count` bytes at `offset`; returns 0 only at the end.
  func read(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int
  /// Reads into several buffers, at most `ioVectorsMaximum`.
  func read(
    _ descriptor: FileDescriptor, scattering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int
  /// Reads without blocking; nil when the first byte is not cached, or the file system does not support it.
  func readCached(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int?
  func write(
    _ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int
  /// Writes several buffers consecutively, at most `ioVectorsMaximum`.
  func write(
    _ descriptor: FileDescriptor, gathering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int
  func append(_ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer) throws(ErrorNumber) -> Int

  /// Makes data durable, and the metadata needed to read it.
  func syncData(_ descriptor: FileDescriptor) throws(ErrorNumber)
  /// Makes data and metadata durable; of a directory, its entries.
  func sync(_ descriptor: FileDescriptor) throws(ErrorNumber)
  /// Makes everything durable that was written before to the file system with this file or directory.
  func syncFileSystem(_ descriptor: FileDescriptor) throws(ErrorNumber)
  /// Starts writing dirty pages of a range without waiting; guarantees nothing.
  func startWriteBack(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber)
  func allocate(
    _ descriptor: FileDescriptor, _ allocation: Allocation, at offset: Int, length: Int
  ) throws(ErrorNumber)
  /// Sets the size; a grown file reads as zeros there.
  func truncate(_ descriptor: FileDescriptor, to bytes: Int) throws(ErrorNumber)
  func setModified(_ descriptor: FileDescriptor, _ moment: Timestamp) throws(ErrorNumber)
  /// Copies inside the kernel; returns 0 at the end of the source.
  func copy(
    from source: FileDescriptor, at sourceOffset: Int, to target: FileDescriptor, at targetOffset: Int,
    length: Int
  ) throws(ErrorNumber) -> Int
  /// Passes a read-ahead hint; a length of 0 means to the end.
  func advise(
    _ descriptor: FileDescriptor, _ advice: ReadAdvice, at offset: Int, length: Int
  ) throws(ErrorNumber)
  /// Maps a range, which must lie inside the file, for reading.
  func map(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) -> FileMapping
  /// Takes an exclusive lock against all other opens of the file; throws `.wouldBlock` when it is locked. The
  /// lock ends with the descriptor, and so with the process.
  func lock(_ descriptor: FileDescriptor) throws(ErrorNumber)
  /// The process that holds the lock on the file at `path`; nil when there is none visible from here. It does
  /// not try the lock, which could for a moment refuse the next owner.
  func lockOwner(of path: FilePath) throws(ErrorNumber) -> Int32?
  /// True when the kernel manages these files: their descriptors are valid for system calls, and `FileWatch`
  /// works.
  var isKernelBacked: Bool { get }

  func status(_ descriptor: FileDescriptor) throws(ErrorNumber) -> FileStatus
  /// The status of the entry at `path`; symbolic links are followed.
  func status(of path: FilePath) throws(ErrorNumber) -> FileStatus
  /// Renames an entry and replaces an existing target.
  func rename(_ path: FilePath, to target: FilePath) throws(ErrorNumber)
  /// Creates a hard link.
  func link(_ path: FilePath, to target: FilePath) throws(ErrorNumber)
  /// Removes a name of a file; its blocks are freed with the last name and descriptor.
  func remove(_ path: FilePath) throws(ErrorNumber)
  func createDirectory(_ path: FilePath, mode: FileMode) throws(ErrorNumber)
  func removeDirectory(_ path: FilePath) throws(ErrorNumber)
  /// Lists a directory without `.` and `..`, unsorted; stops after `maximum` + 1 entries.
  func entries(of path: FilePath, maximum: Int) throws(ErrorNumber) -> [DirectoryEntry]
  func space(at path: FilePath) throws(ErrorNumber) -> StorageSpace

  /// A unique part for names of temporary files.
  func makeUniqueName() -> String
}

/// The maximum number of buffers of a scattered read or gathered write (IOV_MAX); `File` splits longer ones.
public let ioVectorsMaximum = 1024

/// Options for opening a file.
public struct OpenOptions: OptionSet, Hashable, Sendable {
  /// Own bits, not the kernel's O_ flags.
  public let rawValue: UInt16

  public init(rawValue: UInt16) { self.rawValue = rawValue }

  public static let read = OpenOptions(rawValue: 1)
  public static let write = OpenOptions(rawValue: 2)
  /// O_CREAT: create the file when it is missing.
  public static let create = OpenOptions(rawValue: 4)
  /// O_EXCL: with `create`, fail when the file exists.
  public static let exclusive = OpenOptions(rawValue: 8)
  /// O_TRUNC.
  public static let truncate = OpenOptions(rawValue: 16)
  /// O_APPEND: every write goes to the current end of the file.
  public static let append = OpenOptions(rawValue: 32)
  /// O_DIRECT: bypass the page cache. Memory, offset and length must be aligned (`AlignedBuffer`).
  public static let direct = OpenOptions(rawValue: 64)
  /// O_DIRECTORY: the path must be a directory, which can be synced and not read.
  public static let directory = OpenOptions(rawValue: 128)

  /// False for contradictory options, which are a programmer error.
  var areValid: Bool {
    guard contains(.read) || contains(.write) else { return false }
    if contains(.directory) { return self == [.read, .directory] }
    if contains(.exclusive) && !contains(.create) { return false }
    return contains(.write) || isDisjoint(with: [.create, .truncate, .append])
  }
}

/// Permission bits of a new file or directory, before the umask.
public struct FileMode: RawRepresentable, Hashable, Sendable {
  public let rawValue: UInt32

  public init(rawValue: UInt32) { self.rawValue = rawValue & 0o7777 }

  /// 0600, the default: nearly every file has data of users, or secrets.
  public static let file = FileMode(rawValue: 0o600)
  /// 0700, the default.
  public static let directory = FileMode(rawValue: 0o700)
  /// 0666, for a file that a command writes for its user. The umask decides, as it does for cp(1).
  public static let userFile = FileMode(rawValue: 0o666)
  /// 0777, for a directory of such files.
  public static let userDirectory = FileMode(rawValue: 0o777)
}
