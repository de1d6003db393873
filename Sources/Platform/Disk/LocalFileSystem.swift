import CLinux
import Glibc
import Runtime
import Synchronization

/// The file systems of this machine, through the kernel.
public struct LocalFileSystem: FileSystem {
  public var backend: any FileSystemBackend { LocalFileSystemBackend.shared }

  public init() {}
}

/// The backend that makes one Linux system call per operation.
final class LocalFileSystemBackend: FileSystemBackend {
  static let shared = LocalFileSystemBackend()
  /// The number of temporary names given by this process.
  let uniqueNames = Atomic<UInt64>(0)

  private init() {}

  func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode
  ) throws(ErrorNumber) -> FileDescriptor {
    let flags = flags(of: options)
    let result = try withPath(path) { cfiles_open($0, flags, mode.rawValue) }
    return FileDescriptor(rawValue: result)
  }

  private func flags(of options: OpenOptions) -> Int32 {
    var flags = options.contains(.write) ? (options.contains(.read) ? O_RDWR : O_WRONLY) : O_RDONLY
    if options.contains(.create) { flags |= O_CREAT }
    if options.contains(.exclusive) { flags |= O_EXCL }
    if options.contains(.truncate) { flags |= O_TRUNC }
    if options.contains(.append) { flags |= O_APPEND }
    if options.contains(.direct) { flags |= cfiles_open_direct }
    if options.contains(.directory) { flags |= O_DIRECTORY }
    return flags
  }

  func close(_ descriptor: FileDescriptor) -> ErrorNumber? {
    // A child process holds a copy of the descriptor, and with it the lock, until exec.
    _ = flock(descriptor.rawValue, LOCK_UN)
    // Linux frees the number even when close is interrupted; a retry could close another file.
    if Glibc.close(descriptor.rawValue) == 0 || errno == EINTR { return nil }
    return .last
  }

  // MARK: Bytes

  func read(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try count(pread(descriptor.rawValue, bytes.baseAddress, bytes.count, offset))
  }

  func read(
    _ descriptor: FileDescriptor, scattering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try count(preadv(descriptor.rawValue, pieces.baseAddress, Int32(pieces.count), offset))
  }

  func readCached(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int? {
    let bytesRead = cfiles_read_nowait(descriptor.rawValue, bytes.baseAddress, bytes.count, offset)
    if bytesRead >= 0 { return bytesRead }
    // EOPNOTSUPP: the file system does not support RWF_NOWAIT.
    let error = ErrorNumber.last
    if error == .wouldBlock || error == .notSupported { return nil }
    throw error
  }

  func write(
    _ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try count(pwrite(descriptor.rawValue, bytes.baseAddress, bytes.count, offset))
  }

  func write(
    _ descriptor: FileDescriptor, gathering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try count(pwritev(descriptor.rawValue, pieces.baseAddress, Int32(pieces.count), offset))
  }

  func append(_ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer) throws(ErrorNumber) -> Int {
    try count(Glibc.write(descriptor.rawValue, bytes.baseAddress, bytes.count))
  }

  // MARK: Durability, size, blocks

  func syncData(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    try check(fdatasync(descriptor.rawValue))
  }

  func sync(_ descriptor: FileDescriptor) throws(ErrorNumber) { try check(fsync(descriptor.rawValue)) }

  func syncFileSystem(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    try check(cfiles_sync_file_system(descriptor.rawValue))
  }

  func startWriteBack(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) {
    try check(cfiles_start_writeback(descriptor.rawValue, offset, length))
  }

  func allocate(
    _ descriptor: FileDescriptor, _ allocation: Allocation, at offset: Int, length: Int
  ) throws(ErrorNumber) {
    let mode: Int32 =
      switch allocation {
      case .reserve: 0
      case .reserveKeepingSize: cfiles_keep_size
      case .punchHole: cfiles_punch_hole
      case .zeroRange: cfiles_zero_range
      }
    try check(cfiles_fallocate(descriptor.rawValue, mode, offset, length))
  }

  func truncate(_ descriptor: FileDescriptor, to bytes: Int) throws(ErrorNumber) {
    try check(ftruncate(descriptor.rawValue, bytes))
  }

  func setModified(_ descriptor: FileDescriptor, _ moment: Timestamp) throws(ErrorNumber) {
    let (seconds, remainder) = moment.nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
    // Before 1970 the seconds are rounded down, and the nanoseconds stay positive.
    let isNegative = remainder < 0
    try check(
      cfiles_set_modified(
        descriptor.rawValue, isNegative ? seconds - 1 : seconds,
        isNegative ? remainder + 1_000_000_000 : remainder))
  }

  func copy(
    from source: FileDescriptor, at sourceOffset: Int, to target: FileDescriptor, at targetOffset: Int,
    length: Int
  ) throws(ErrorNumber) -> Int {
    try count(cfiles_copy_range(source.rawValue, sourceOffset, target.rawValue, targetOffset, length))
  }

  func advise(
    _ descriptor: FileDescriptor, _ advice: ReadAdvice, at offset: Int, length: Int
  ) throws(ErrorNumber) {
    let flag =
      switch advice {
      case .normal: POSIX_FADV_NORMAL
      case .sequential: POSIX_FADV_SEQUENTIAL
      case .random: POSIX_FADV_RANDOM
      case .willNeed: POSIX_FADV_WILLNEED
      case .dontNeed: POSIX_FADV_DONTNEED
      }
    // posix_fadvise returns the error instead of setting errno.
    let result = posix_fadvise(descriptor.rawValue, offset, length, flag)
    if result != 0 { throw ErrorNumber(rawValue: result) }
  }

  func map(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) -> FileMapping {
    guard offset >= 0, length > 0 else { throw .invalid }
    // The kernel maps whole pages; the range begins inside the first.
    let inside = offset % Int(getpagesize())
    let (bytes, tooLong) = length.addingReportingOverflow(inside)
    guard !tooLong else { throw .invalid }
    let start = mmap(nil, bytes, PROT_READ, MAP_SHARED, descriptor.rawValue, offset - inside)
    guard let start, start != MAP_FAILED else { throw .last }
    return FileMapping(
      base: UnsafeRawPointer(start) + inside, count: length, release: .unmap(start: start, bytes: bytes))
  }

  func lock(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    try check(flock(descriptor.rawValue, LOCK_EX | LOCK_NB))
  }

  func status(_ descriptor: FileDescriptor) throws(ErrorNumber) -> FileStatus {
    var info = stat()
    try check(fstat(descriptor.rawValue, &info))
    return FileStatus(info)
  }

  // MARK: Results of system calls

  @inline(__always)
  func count(_ result: Int) throws(ErrorNumber) -> Int {
    if result < 0 { throw .last }
    return result
  }

  @inline(__always)
  func check(_ result: Int32) throws(ErrorNumber) {
    if result < 0 { throw .last }
  }

  /// Calls `call` with the path as a C string; a path with a zero byte is invalid.
  func withPath(_ path: FilePath, _ call: (UnsafePointer<CChar>) -> Int32) throws(ErrorNumber) -> Int32 {
    if path.string.utf8.contains(0) { throw .invalid }
    let (result, error) = path.string.withCString { pointer in
      let result = call(pointer)
      return (result, result < 0 ? errno : 0)
    }
    if result < 0 { throw ErrorNumber(rawValue: error) }
    return result
  }
}

extension FileStatus {
  init(_ info: stat) {
    self.init(
      kind: FileKind(mode: info.st_mode), bytes: Int(info.st_size),
      allocatedBytes: Int(info.st_blocks) * 512, links: Int(info.st_nlink),
      mode: FileMode(rawValue: info.st_mode), inode: UInt64(info.st_ino), device: UInt64(info.st_dev),
      modified: Timestamp(
        nanoseconds: Int64(info.st_mtim.tv_sec) &* 1_000_000_000 &+ Int64(info.st_mtim.tv_nsec)))
  }
}

extension FileKind {
  init(mode: mode_t) {
    switch mode & S_IFMT {
    case S_IFREG: self = .file
    case S_IFDIR: self = .directory
    case S_IFLNK: self = .symbolicLink
    default: self = .other
    }
  }
}

extension LocalFileSystemBackend {
  func status(of path: FilePath) throws(ErrorNumber) -> FileStatus {
    var info = stat()
    _ = try withPath(path) { stat($0, &info) }
    return FileStatus(info)
  }

  func rename(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    try withPaths(path, target) { Glibc.rename($0, $1) }
  }

  func link(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    try withPaths(path, target) { Glibc.link($0, $1) }
  }

  func remove(_ path: FilePath) throws(ErrorNumber) { _ = try withPath(path) { unlink($0) } }

  func createDirectory(_ path: FilePath, mode: FileMode) throws(ErrorNumber) {
    _ = try withPath(path) { mkdir($0, mode.rawValue) }
  }

  func removeDirectory(_ path: FilePath) throws(ErrorNumber) { _ = try withPath(path) { rmdir($0) } }

  func entries(of path: FilePath, maximum: Int) throws(ErrorNumber) -> [DirectoryEntry] {
    // Opened with `open` and not with opendir, so that it is closed on exec and every error is reported.
    let descriptor = try open(path, [.read, .directory], mode: .file)
    guard let stream = fdopendir(descriptor.rawValue) else {
      let error = ErrorNumber.last
      _ = close(descriptor)
      throw error
    }
    defer { closedir(stream) }
    var entries: [DirectoryEntry] = []
    while entries.count <= maximum {
      errno = 0
      guard let next = readdir(stream) else {
        if errno != 0 { throw .last }
        break
      }
      guard let name = name(of: next) else { throw .illegalName }
      if name == "." || name == ".." { continue }
      let kind = try kind(of: next, in: descriptor)
      entries.append(DirectoryEntry(name: name, kind: kind))
    }
    return entries
  }

  private func name(of entry: UnsafeMutablePointer<dirent>) -> String? {
    guard let offset = MemoryLayout<dirent>.offset(of: \.d_name) else { return nil }
    let start = (UnsafeRawPointer(entry) + offset).assumingMemoryBound(to: CChar.self)
    return String(validatingCString: start)
  }

  private func kind(
    of entry: UnsafeMutablePointer<dirent>, in directory: FileDescriptor
  ) throws(ErrorNumber) -> FileKind {
    switch Int(entry.pointee.d_type) {
    case Int(DT_REG): return .file
    case Int(DT_DIR): return .directory
    case Int(DT_LNK): return .symbolicLink
    case Int(DT_UNKNOWN): break
    default: return .other
    }
    // Some file systems do not return the type in the listing.
    guard let offset = MemoryLayout<dirent>.offset(of: \.d_name) else { return .other }
    let name = (UnsafeRawPointer(entry) + offset).assumingMemoryBound(to: CChar.self)
    var info = stat()
    try check(fstatat(directory.rawValue, name, &info, AT_SYMLINK_NOFOLLOW))
    return FileKind(mode: info.st_mode)
  }

  func space(at path: FilePath) throws(ErrorNumber) -> StorageSpace {
    var info = statvfs()
    _ = try withPath(path) { statvfs($0, &info) }
    let block = UInt64(info.f_frsize)
    return StorageSpace(
      totalBytes: UInt64(info.f_blocks) * block, freeBytes: UInt64(info.f_bfree) * block,
      availableBytes: UInt64(info.f_bavail) * block, blockBytes: Int(block),
      availableInodes: info.f_files == 0 ? nil : UInt64(info.f_favail))
  }

  var isKernelBacked: Bool { true }

  func lockOwner(of path: FilePath) throws(ErrorNumber) -> Int32? {
    let fileStatus = try status(of: path)
    let device = dev_t(fileStatus.device)
    let file = "\(hex(cfiles_device_major(device))):\(hex(cfiles_device_minor(device))):\(fileStatus.inode)"
    // The kernel writes /proc/locks a page at a time, and may miss a lock between two pages while others come
    // and go. Only a list read in one piece, or several that agree, prove that there is none.
    for _ in 0..<Self.lockReadsMaximum {
      let (text, reads) = try text(of: "/proc/locks")
      if strstr(text, file) != nil, let owner = Self.owner(in: text, of: file) { return owner }
      // A full page also looks like the whole list if the list has shrunk before the next read.
      if reads <= 1 && text.utf8.count < Self.halfPageBytes { return nil }
    }
    return nil
  }

  /// Each reading may miss the lock among hundreds that come and go. Repeating a read of 50 µs is cheap
  /// compared with treating a locked log as free.
  private static let lockReadsMaximum = 64
  private static let halfPageBytes = 2048

  private static func owner(in locks: String, of file: String) -> Int32? {
    // A line is "2: FLOCK  ADVISORY  WRITE 3739 fe:00:16225101 0 EOF"; waiters have an arrow after the
    // number.
    for line in locks.split(separator: "\n") {
      let words = line.split(separator: " ")
      if words.count == 8, words[1] == "FLOCK", words[5] == file { return Int32(words[4]) }
    }
    return nil
  }

  private func hex(_ number: UInt32) -> String {
    let digits = String(number, radix: 16)
    return digits.utf8.count < 2 ? "0" + digits : digits
  }

  /// Reads a file of procfs, whose size is unknown, and returns the number of reads that it took.
  private func text(of path: FilePath) throws(ErrorNumber) -> (text: String, reads: Int) {
    let descriptor = try open(path, .read, mode: .file)
    defer { _ = close(descriptor) }
    var bytes: [UInt8] = []
    var reads = 0
    while bytes.count < Self.procFileBytesMaximum {
      let chunk = [UInt8](unsafeUninitializedCapacity: 65_536) { buffer, count in
        count = max(0, Glibc.read(descriptor.rawValue, buffer.baseAddress, buffer.count))
      }
      if chunk.isEmpty { break }
      bytes += chunk
      reads += 1
    }
    return (String(decoding: bytes, as: UTF8.self), reads)
  }

  private static let procFileBytesMaximum = 16 << 20

  func makeUniqueName() -> String {
    let number = uniqueNames.wrappingAdd(1, ordering: .relaxed).newValue
    return "\(getpid())-\(number)"
  }

  private func withPaths(
    _ path: FilePath, _ target: FilePath,
    _ call: (UnsafePointer<CChar>, UnsafePointer<CChar>) -> Int32
  ) throws(ErrorNumber) {
    if target.string.utf8.contains(0) { throw .invalid }
    _ = try withPath(path) { first in target.string.withCString { call(first, $0) } }
  }
}
