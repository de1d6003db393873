import Disk
import Glibc
import Runtime
import Synchronization

/// A call at which the process kills itself.
enum CrashPoint: Sendable {
  case none
  /// Before the call of this number, counted from 1.
  case before(Int)
  /// After the call of this number.
  case after(Int)
}

/// The machine's file system. The process kills itself at a chosen call that changes the disk, either before
/// or after the call.
struct CrashingFileSystem: FileSystem {
  let backend: any FileSystemBackend

  init(_ crashPoint: CrashPoint) { backend = CrashingFileSystemBackend(crashPoint) }
}

/// Kills this process with SIGKILL.
func killSelf() -> Never {
  kill(getpid(), SIGKILL)
  // The signal may arrive a moment after the call returns.
  while true { pause() }
}

private final class CrashingFileSystemBackend: FileSystemBackend {
  private let inner = LocalFileSystem().backend
  private let crashPoint: CrashPoint
  private let count = Atomic(0)

  init(_ crashPoint: CrashPoint) { self.crashPoint = crashPoint }

  private func counted<Output>(
    _ body: () throws(ErrorNumber) -> Output
  ) throws(ErrorNumber) -> Output {
    let number = count.add(1, ordering: .relaxed).newValue
    if case .before(number) = crashPoint { killSelf() }
    let output = try body()
    if case .after(number) = crashPoint { killSelf() }
    return output
  }

  // MARK: Calls that change the disk

  func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode
  ) throws(ErrorNumber) -> FileDescriptor {
    if options.isDisjoint(with: [.create, .truncate]) {
      return try inner.open(path, options, mode: mode)
    }
    return try counted { () throws(ErrorNumber) in try inner.open(path, options, mode: mode) }
  }

  func write(
    _ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try counted { () throws(ErrorNumber) in try inner.write(descriptor, bytes, at: offset) }
  }

  func write(
    _ descriptor: FileDescriptor, gathering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try counted { () throws(ErrorNumber) in try inner.write(descriptor, gathering: pieces, at: offset) }
  }

  func append(_ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer) throws(ErrorNumber) -> Int {
    try counted { () throws(ErrorNumber) in try inner.append(descriptor, bytes) }
  }

  func syncData(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.syncData(descriptor) }
  }

  func syncFileSystem(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.syncFileSystem(descriptor) }
  }

  func sync(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.sync(descriptor) }
  }

  func allocate(
    _ descriptor: FileDescriptor, _ allocation: Allocation, at offset: Int, length: Int
  ) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in
      try inner.allocate(descriptor, allocation, at: offset, length: length)
    }
  }

  func truncate(_ descriptor: FileDescriptor, to bytes: Int) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.truncate(descriptor, to: bytes) }
  }

  func setModified(_ descriptor: FileDescriptor, _ moment: Timestamp) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.setModified(descriptor, moment) }
  }

  func copy(
    from source: FileDescriptor, at sourceOffset: Int, to target: FileDescriptor, at targetOffset: Int,
    length: Int
  ) throws(ErrorNumber) -> Int {
    try counted { () throws(ErrorNumber) in
      try inner.copy(from: source, at: sourceOffset, to: target, at: targetOffset, length: length)
    }
  }

  func rename(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.rename(path, to: target) }
  }

  func link(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.link(path, to: target) }
  }

  func remove(_ path: FilePath) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.remove(path) }
  }

  func createDirectory(_ path: FilePath, mode: FileMode) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.createDirectory(path, mode: mode) }
  }

  func removeDirectory(_ path: FilePath) throws(ErrorNumber) {
    try counted { () throws(ErrorNumber) in try inner.removeDirectory(path) }
  }

  // MARK: Other calls

  func close(_ descriptor: FileDescriptor) -> ErrorNumber? { inner.close(descriptor) }

  func read(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int { try inner.read(descriptor, into: bytes, at: offset) }

  func read(
    _ descriptor: FileDescriptor, scattering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int { try inner.read(descriptor, scattering: pieces, at: offset) }

  func readCached(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int? { try inner.readCached(descriptor, into: bytes, at: offset) }

  func startWriteBack(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) {
    try inner.startWriteBack(descriptor, at: offset, length: length)
  }

  func advise(
    _ descriptor: FileDescriptor, _ advice: ReadAdvice, at offset: Int, length: Int
  ) throws(ErrorNumber) { try inner.advise(descriptor, advice, at: offset, length: length) }

  func map(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) -> FileMapping {
    try inner.map(descriptor, at: offset, length: length)
  }

  func lock(_ descriptor: FileDescriptor) throws(ErrorNumber) { try inner.lock(descriptor) }

  func lockOwner(of path: FilePath) throws(ErrorNumber) -> Int32? { try inner.lockOwner(of: path) }

  var isKernelBacked: Bool { inner.isKernelBacked }

  func status(_ descriptor: FileDescriptor) throws(ErrorNumber) -> FileStatus { try inner.status(descriptor) }

  func status(of path: FilePath) throws(ErrorNumber) -> FileStatus { try inner.status(of: path) }

  func entries(of path: FilePath, maximum: Int) throws(ErrorNumber) -> [DirectoryEntry] {
    try inner.entries(of: path, maximum: maximum)
  }

  func space(at path: FilePath) throws(ErrorNumber) -> StorageSpace { try inner.space(at: path) }

  func makeUniqueName() -> String { inner.makeUniqueName() }
}
