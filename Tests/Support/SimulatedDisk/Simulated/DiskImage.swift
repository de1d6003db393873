import Disk
import Runtime

/// A directory's current and durable entries, by name.
struct SimulatedDirectory: Sendable {
  var entries: [String: Int] = [:]
  var durable: [String: Int] = [:]
  /// The parent; the root is its own.
  var parent: Int
  var mode: FileMode
  var modified: Timestamp
  /// A removed directory may still be open.
  var isRemoved = false
}

/// A change of directory entries that is not durable yet.
struct NameChange: Sendable {
  struct Binding: Sendable {
    let directory: Int
    let name: String
    let inode: Int?
  }

  var bindings: [Binding]
  /// True when its bindings become durable together whatever the model.
  let isAtomic: Bool
}

/// An open descriptor.
struct SimulatedHandle: Sendable {
  let inode: Int
  let isDirectory: Bool
  let path: FilePath
  let options: OpenOptions
  /// The number of sync failures that this descriptor has reported.
  var syncFailuresSeen: Int
}

/// A file system in memory as one value: files, directories, descriptors and changes that are not durable
/// yet. Copying it takes a snapshot. `SimulatedFileSystemBackend` adds a lock and a `FaultPlan`.
struct DiskImage: Sendable {
  static let root = 1
  static let descriptorsMaximum = 65_536
  static let fileBytesMaximum = 1 << 44
  /// The alignment of memory, offset and length for direct I/O.
  static let sectorBytes = 512

  let capacityPages: Int
  var files: [Int: SimulatedFile] = [:]
  var directories: [Int: SimulatedDirectory] = [:]
  var handles: [FileDescriptor: SimulatedHandle] = [:]
  var nameChanges: [NameChange] = []
  var usedPages = 0
  private var nextInode = root + 1
  private var nextDescriptor: Int32 = 3
  private var nextName = 1
  var nextMapping = 1

  init(capacityBytes: Int, now: Timestamp) {
    capacityPages = capacityBytes / SparseBytes.pageBytes
    directories[Self.root] = SimulatedDirectory(parent: Self.root, mode: .directory, modified: now)
  }

  var freePages: Int { max(0, capacityPages - usedPages) }

  mutating func makeInode() -> Int {
    defer { nextInode += 1 }
    return nextInode
  }

  mutating func makeName() -> String {
    defer { nextName += 1 }
    return "simulated-\(nextName)"
  }

  // MARK: Descriptors

  mutating func makeHandle(_ handle: SimulatedHandle) -> FileDescriptor {
    let descriptor = FileDescriptor(rawValue: nextDescriptor)
    // Numbers are not reused, so a stale descriptor is invalid.
    nextDescriptor += 1
    handles[descriptor] = handle
    if !handle.isDirectory { change(handle.inode) { $0.opens += 1 } }
    return descriptor
  }

  func handle(_ descriptor: FileDescriptor) throws(ErrorNumber) -> SimulatedHandle {
    guard let handle = handles[descriptor] else { throw .badDescriptor }
    return handle
  }

  /// The open file, checked for its access mode.
  func file(
    _ descriptor: FileDescriptor, for access: OpenOptions, otherwise: ErrorNumber = .badDescriptor
  ) throws(ErrorNumber) -> SimulatedHandle {
    let handle = try handle(descriptor)
    guard handle.options.isSuperset(of: access) else { throw otherwise }
    guard !handle.isDirectory else { throw .isDirectory }
    return handle
  }

  mutating func close(_ descriptor: FileDescriptor) -> ErrorNumber? {
    guard let handle = handles.removeValue(forKey: descriptor) else { return .badDescriptor }
    guard !handle.isDirectory else { return nil }
    change(handle.inode) {
      $0.opens -= 1
      if $0.lock == .descriptor(descriptor) { $0.lock = nil }
    }
    return nil
  }

  // MARK: Files

  /// The file with an inode number, which must exist.
  func file(_ inode: Int) -> SimulatedFile {
    guard let file = files[inode] else { preconditionFailure("no file has the number \(inode)") }
    return file
  }

  /// Changes a file in place and updates the count of used pages.
  mutating func change<Result>(_ inode: Int, _ body: (inout SimulatedFile) -> Result) -> Result {
    guard let index = files.index(forKey: inode) else {
      preconditionFailure("no file has the number \(inode)")
    }
    let previous = files.values[index].isCounted ? files.values[index].content.allocatedPages : 0
    let result = body(&files.values[index])
    let current = files.values[index].isCounted ? files.values[index].content.allocatedPages : 0
    usedPages += current - previous
    return result
  }

  // MARK: Bytes

  /// Writes as much as there is space for.
  mutating func write(
    _ inode: Int, _ bytes: UnsafeRawBufferPointer, at offset: Int, now: Timestamp
  ) throws(ErrorNumber) -> Int {
    guard bytes.count <= Self.fileBytesMaximum, offset <= Self.fileBytesMaximum - bytes.count else {
      throw .fileTooBig
    }
    let free = freePages
    let range = offset..<offset + bytes.count
    let count = file(inode).content.writableCount(of: range, newPages: free)
    if count == 0, !bytes.isEmpty { throw .noSpace }
    if count > 0 {
      change(inode) { $0.write(UnsafeRawBufferPointer(rebasing: bytes[..<count]), at: offset, now: now) }
    }
    return count
  }

  mutating func write(_ inode: Int, _ bytes: [UInt8], at offset: Int, now: Timestamp) throws(ErrorNumber)
    -> Int
  {
    try bytes.withUnsafeBufferPointer { bytes throws(ErrorNumber) in
      try write(inode, UnsafeRawBufferPointer(bytes), at: offset, now: now)
    }
  }

  mutating func allocate(
    _ inode: Int, _ allocation: Allocation, at offset: Int, length: Int, now: Timestamp
  ) throws(ErrorNumber) {
    guard offset >= 0, length > 0 else { throw .invalid }
    guard length <= Self.fileBytesMaximum, offset <= Self.fileBytesMaximum - length else { throw .fileTooBig }
    let range = offset..<offset + length
    if allocation != .punchHole, file(inode).content.missingPages(in: range) > freePages { throw .noSpace }
    change(inode) { $0.allocate(allocation, range, now: now) }
  }

  // MARK: Status

  func status(inode: Int, device: UInt64 = 1) -> FileStatus {
    if let directory = directories[inode] {
      let children = directory.entries.values.count { directories[$0] != nil }
      return FileStatus(
        kind: .directory, bytes: SparseBytes.pageBytes, allocatedBytes: SparseBytes.pageBytes,
        links: directory.isRemoved ? 0 : 2 + children, mode: directory.mode, inode: UInt64(inode),
        device: device, modified: directory.modified)
    }
    let file = file(inode)
    return FileStatus(
      kind: .file, bytes: file.content.size,
      allocatedBytes: file.content.allocatedPages * SparseBytes.pageBytes, links: file.links, mode: file.mode,
      inode: UInt64(inode), device: device, modified: file.modified)
  }

  var space: StorageSpace {
    let page = UInt64(SparseBytes.pageBytes)
    return StorageSpace(
      totalBytes: UInt64(capacityPages) * page, freeBytes: UInt64(freePages) * page,
      availableBytes: UInt64(freePages) * page, blockBytes: SparseBytes.pageBytes)
  }
}

extension DiskImage {
  /// A copy without open descriptors and mappings.
  func withoutHandles() -> DiskImage {
    var copy = self
    for descriptor in handles.keys { _ = copy.close(descriptor) }
    for inode in copy.files.keys { copy.change(inode) { $0.mappings.removeAll() } }
    return copy
  }
}
