import CLinux
import Glibc
import Runtime

/// A source of a file that is not on a disk of this machine. `File(reading:path:)` makes it readable like a
/// local file, on threads that may block.
public protocol RemoteFileProvider: Sendable {
  /// The file's size, modification time and so on; available without I/O.
  var status: FileStatus { get }
  /// Fills `bytes` from `offset`; the range lies inside the file. May block.
  func read(into bytes: UnsafeMutableRawBufferPointer, at offset: Int) throws(ErrorNumber)
}

extension File {
  /// A read-only file backed by a remote provider.
  ///
  /// - Parameter path: the name of the file in errors.
  public convenience init(reading source: any RemoteFileProvider, path: FilePath) {
    self.init(RemoteFileSystemBackend(source), FileDescriptor(rawValue: 0), path: path, options: .read)
  }
}

/// A read-only backend for the one file of a `RemoteFileProvider`.
final class RemoteFileSystemBackend: FileSystemBackend {
  private let source: any RemoteFileProvider

  init(_ source: any RemoteFileProvider) { self.source = source }

  var isKernelBacked: Bool { false }

  // MARK: Reading

  func close(_ descriptor: FileDescriptor) -> ErrorNumber? { nil }

  func status(_ descriptor: FileDescriptor) throws(ErrorNumber) -> FileStatus { source.status }

  func read(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    let count = min(bytes.count, source.status.bytes - offset)
    guard count > 0 else { return 0 }
    try source.read(into: UnsafeMutableRawBufferPointer(rebasing: bytes[..<count]), at: offset)
    return count
  }

  func read(
    _ descriptor: FileDescriptor, scattering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    // A call may transfer less than requested, so one buffer suffices.
    guard let buffer = pieces.first(where: { $0.iov_len > 0 }) else { return 0 }
    return try read(
      descriptor, into: UnsafeMutableRawBufferPointer(start: buffer.iov_base, count: buffer.iov_len),
      at: offset
    )
  }

  /// A remote read always blocks.
  func readCached(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int? { nil }

  func advise(
    _ descriptor: FileDescriptor, _ advice: ReadAdvice, at offset: Int, length: Int
  ) throws(ErrorNumber) {}

  func map(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) -> FileMapping {
    throw .notSupported
  }

  func copy(
    from source: FileDescriptor, at sourceOffset: Int, to target: FileDescriptor, at targetOffset: Int,
    length: Int
  ) throws(ErrorNumber) -> Int { throw .notSupported }

  // MARK: No-ops

  func syncData(_ descriptor: FileDescriptor) throws(ErrorNumber) {}
  func sync(_ descriptor: FileDescriptor) throws(ErrorNumber) {}
  func syncFileSystem(_ descriptor: FileDescriptor) throws(ErrorNumber) {}
  func startWriteBack(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) {}

  // MARK: Writing

  func write(
    _ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int { throw .readOnly }

  func write(
    _ descriptor: FileDescriptor, gathering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int { throw .readOnly }

  func append(_ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer) throws(ErrorNumber) -> Int {
    throw .readOnly
  }

  func allocate(
    _ descriptor: FileDescriptor, _ allocation: Allocation, at offset: Int, length: Int
  ) throws(ErrorNumber) { throw .readOnly }

  func truncate(_ descriptor: FileDescriptor, to bytes: Int) throws(ErrorNumber) { throw .readOnly }
  func setModified(_ descriptor: FileDescriptor, _ moment: Timestamp) throws(ErrorNumber) { throw .readOnly }
  func lock(_ descriptor: FileDescriptor) throws(ErrorNumber) { throw .notSupported }

  // MARK: Paths

  // The file has no name in a file system.

  func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode
  ) throws(ErrorNumber) -> FileDescriptor { throw .notFound }

  func status(of path: FilePath) throws(ErrorNumber) -> FileStatus { throw .notFound }
  func lockOwner(of path: FilePath) throws(ErrorNumber) -> Int32? { nil }
  func rename(_ path: FilePath, to target: FilePath) throws(ErrorNumber) { throw .notFound }
  func link(_ path: FilePath, to target: FilePath) throws(ErrorNumber) { throw .notFound }
  func remove(_ path: FilePath) throws(ErrorNumber) { throw .notFound }
  func createDirectory(_ path: FilePath, mode: FileMode) throws(ErrorNumber) { throw .readOnly }
  func removeDirectory(_ path: FilePath) throws(ErrorNumber) { throw .notFound }
  func entries(of path: FilePath, maximum: Int) throws(ErrorNumber) -> [DirectoryEntry] { throw .notFound }
  func space(at path: FilePath) throws(ErrorNumber) -> StorageSpace { throw .notFound }
  func makeUniqueName() -> String { preconditionFailure("a remote file has no directory") }
}
