import CLinux
public import Disk
import Glibc
public import Runtime

/// A wrapper that injects faults into the calls of any file system. It cannot crash a real disk:
/// `SimulatedFileSystem` can, and takes the same rules itself.
public struct FaultyFileSystem: FileSystem {
  /// The rules and the record of calls. Turning the machine off makes every later call fail, as if the
  /// process had died: written data stays with the kernel.
  public let faults: FaultPlan
  public let backend: any FileSystemBackend

  /// - Parameters:
  ///   - random: the source for probabilities.
  ///   - capacityBytes: the simulated disk size, by this layer's count of written bytes; removing and
  ///     truncating files frees space. Nil for no limit.
  ///   - delay: implements slow calls; by default blocks the thread.
  public init(
    wrapping files: some FileSystem, random: any RandomSource, capacityBytes: Int? = nil,
    delay: @escaping @Sendable (Duration) -> Void = blockThread
  ) {
    let faults = FaultPlan(random: random, delay: delay)
    self.faults = faults
    backend = FaultyFileSystemBackend(files.backend, faults, capacityBytes: capacityBytes)
  }
}

public func blockThread(for duration: Duration) {
  let nanoseconds = duration.wholeNanoseconds
  var remaining = timespec(
    tv_sec: Int(nanoseconds / 1_000_000_000), tv_nsec: Int(nanoseconds % 1_000_000_000))
  var requested = remaining
  while nanosleep(&requested, &remaining) != 0 && errno == EINTR {  // lint:allow-sleep: a slow disk
    requested = remaining
  }
}

/// A backend that applies a fault plan to each call before it passes the call on.
final class FaultyFileSystemBackend: FileSystemBackend {
  let inner: any FileSystemBackend
  let plan: FaultPlan
  private let paths = LockedValue<[FileDescriptor: FilePath]>([:])
  /// The number of bytes that may still be written; nil for no limit.
  private let capacity: LockedValue<Int?>

  init(_ inner: any FileSystemBackend, _ plan: FaultPlan, capacityBytes: Int?) {
    self.inner = inner
    self.plan = plan
    capacity = LockedValue(capacityBytes)
  }

  func evaluate(
    _ operation: FileOperation, _ descriptor: FileDescriptor, at offset: Int? = nil, length: Int? = nil
  ) throws(ErrorNumber) -> FaultPlan.Decision {
    let path = paths.withLock { $0[descriptor] } ?? FilePath("a descriptor that is not open")
    return try plan.evaluate(operation, path, at: offset, length: length)
  }

  func recordPath(_ descriptor: FileDescriptor, _ path: FilePath) {
    paths.withLock { $0[descriptor] = path }
  }

  func close(_ descriptor: FileDescriptor) -> ErrorNumber? {
    var fault: ErrorNumber?
    do throws(ErrorNumber) {
      _ = try evaluate(.close, descriptor)
    } catch {
      // The descriptor is closed all the same, as in the kernel.
      fault = plan.isOff ? nil : error
    }
    paths.withLock { $0[descriptor] = nil }
    return inner.close(descriptor) ?? fault
  }

  // MARK: Capacity

  /// Reserves capacity for up to `bytes` bytes, at least one, and returns the granted number.
  private func takeCapacity(_ bytes: Int) throws(ErrorNumber) -> Int {
    try capacity.withLock { capacity throws(ErrorNumber) in
      guard let remaining = capacity else { return bytes }
      if remaining <= 0, bytes > 0 { throw .noSpace }
      let taken = min(remaining, bytes)
      capacity = remaining - taken
      return taken
    }
  }

  func returnCapacity(_ bytes: Int) {
    capacity.withLock { capacity in capacity = capacity.map { $0.saturatingAdd(max(0, bytes)) } }
  }

  /// True when removed bytes have to be counted.
  var hasCapacityLimit: Bool { capacity.withLock { $0 != nil } }

  /// Writes as much as the decision and the capacity allow, and returns unused capacity.
  private func writing(
    _ requested: Int, _ decision: FaultPlan.Decision, _ body: (Int) throws(ErrorNumber) -> Int
  ) throws(ErrorNumber) -> Int {
    let granted = try takeCapacity(min(requested, decision.bytesMaximum))
    do throws(ErrorNumber) {
      let written = try body(granted)
      returnCapacity(granted - written)
      return written
    } catch {
      returnCapacity(granted)
      throw error
    }
  }

  // MARK: Bytes

  func read(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    let decision = try evaluate(.read, descriptor, at: offset, length: bytes.count)
    let requested = UnsafeMutableRawBufferPointer(rebasing: bytes[..<min(bytes.count, decision.bytesMaximum)])
    let bytesRead = try inner.read(descriptor, into: requested, at: offset)
    decision.corrupt(UnsafeMutableRawBufferPointer(rebasing: requested[..<bytesRead]), readAt: offset)
    return bytesRead
  }

  func read(
    _ descriptor: FileDescriptor, scattering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    let decision = try evaluate(
      .read, descriptor, at: offset, length: pieces.reduce(0) { $0 + $1.iov_len })
    return try withFirst(decision.bytesMaximum, of: pieces) { front throws(ErrorNumber) in
      let bytesRead = try inner.read(descriptor, scattering: front, at: offset)
      var total = 0
      for piece in front where total < bytesRead {
        let part = UnsafeMutableRawBufferPointer(
          start: piece.iov_base, count: min(piece.iov_len, bytesRead - total))
        decision.corrupt(part, readAt: offset + total)
        total += part.count
      }
      return bytesRead
    }
  }

  func readCached(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int? {
    let decision = try evaluate(.readCached, descriptor, at: offset, length: bytes.count)
    guard decision.isCached else { return nil }
    let requested = UnsafeMutableRawBufferPointer(rebasing: bytes[..<min(bytes.count, decision.bytesMaximum)])
    guard let bytesRead = try inner.readCached(descriptor, into: requested, at: offset) else { return nil }
    decision.corrupt(UnsafeMutableRawBufferPointer(rebasing: requested[..<bytesRead]), readAt: offset)
    return bytesRead
  }

  func write(
    _ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    let decision = try evaluate(.write, descriptor, at: offset, length: bytes.count)
    return try writing(bytes.count, decision) { count throws(ErrorNumber) in
      try inner.write(descriptor, UnsafeRawBufferPointer(rebasing: bytes[..<count]), at: offset)
    }
  }

  func write(
    _ descriptor: FileDescriptor, gathering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    let length = pieces.reduce(0) { $0 + $1.iov_len }
    let decision = try evaluate(.write, descriptor, at: offset, length: length)
    return try writing(length, decision) { count throws(ErrorNumber) in
      try withFirst(count, of: pieces) { front throws(ErrorNumber) in
        try inner.write(descriptor, gathering: front, at: offset)
      }
    }
  }

  func append(_ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer) throws(ErrorNumber) -> Int {
    let decision = try evaluate(.append, descriptor, length: bytes.count)
    return try writing(bytes.count, decision) { count throws(ErrorNumber) in
      try inner.append(descriptor, UnsafeRawBufferPointer(rebasing: bytes[..<count]))
    }
  }

  /// Calls `body` with the first `bytes` bytes of the buffers.
  private func withFirst(
    _ bytes: Int, of pieces: UnsafeBufferPointer<iovec>,
    _ body: (UnsafeBufferPointer<iovec>) throws(ErrorNumber) -> Int
  ) throws(ErrorNumber) -> Int {
    var front: [iovec] = []
    var remaining = bytes
    for piece in pieces where remaining > 0 {
      front.append(iovec(iov_base: piece.iov_base, iov_len: min(remaining, piece.iov_len)))
      remaining -= min(remaining, piece.iov_len)
    }
    return try front.withUnsafeBufferPointer { front throws(ErrorNumber) in try body(front) }
  }

  func copy(
    from source: FileDescriptor, at sourceOffset: Int, to target: FileDescriptor, at targetOffset: Int,
    length: Int
  ) throws(ErrorNumber) -> Int {
    let decision = try evaluate(.copy, source, at: sourceOffset, length: length)
    // Bits can be flipped only in memory: the caller then copies by reads and writes, which are corrupted.
    guard decision.flips.isEmpty else { throw .notSupported }
    return try writing(length, decision) { count throws(ErrorNumber) in
      try inner.copy(
        from: source, at: sourceOffset, to: target, at: targetOffset, length: count)
    }
  }

  func map(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) -> FileMapping {
    let decision = try evaluate(.map, descriptor, at: offset, length: length)
    guard decision.bytesMaximum >= length else { throw .inputOutput }
    if decision.flips.isEmpty { return try inner.map(descriptor, at: offset, length: length) }
    // Return a copy, since the mapping itself is read-only.
    let mapping = try inner.map(descriptor, at: offset, length: length)
    let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: length, alignment: 16)
    mapping.withBytes { memory.copyMemory(from: $0) }
    decision.corrupt(memory, readAt: offset)
    guard let base = memory.baseAddress else { throw .invalid }
    return FileMapping(base: UnsafeRawPointer(base), count: length, release: .deallocate(base) {})
  }

  // MARK: Durability, size, blocks

  func syncData(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    _ = try evaluate(.syncData, descriptor)
    try inner.syncData(descriptor)
  }

  func sync(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    _ = try evaluate(.sync, descriptor)
    try inner.sync(descriptor)
  }

  func syncFileSystem(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    _ = try evaluate(.syncFileSystem, descriptor)
    try inner.syncFileSystem(descriptor)
  }

  func startWriteBack(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) {
    _ = try evaluate(.writeBack, descriptor, at: offset, length: length)
    try inner.startWriteBack(descriptor, at: offset, length: length)
  }

  func allocate(
    _ descriptor: FileDescriptor, _ allocation: Allocation, at offset: Int, length: Int
  ) throws(ErrorNumber) {
    _ = try evaluate(.allocate, descriptor, at: offset, length: length)
    try inner.allocate(descriptor, allocation, at: offset, length: length)
  }

  func truncate(_ descriptor: FileDescriptor, to bytes: Int) throws(ErrorNumber) {
    _ = try evaluate(.truncate, descriptor, length: bytes)
    let before = hasCapacityLimit ? try inner.status(descriptor).bytes : 0
    try inner.truncate(descriptor, to: bytes)
    returnCapacity(before - bytes)
  }

  func setModified(_ descriptor: FileDescriptor, _ moment: Timestamp) throws(ErrorNumber) {
    _ = try evaluate(.setModified, descriptor)
    try inner.setModified(descriptor, moment)
  }

  func advise(
    _ descriptor: FileDescriptor, _ advice: ReadAdvice, at offset: Int, length: Int
  ) throws(ErrorNumber) {
    _ = try evaluate(.advise, descriptor, at: offset, length: length)
    try inner.advise(descriptor, advice, at: offset, length: length)
  }

  func lock(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    _ = try evaluate(.lock, descriptor)
    try inner.lock(descriptor)
  }

  func status(_ descriptor: FileDescriptor) throws(ErrorNumber) -> FileStatus {
    _ = try evaluate(.status, descriptor)
    return try inner.status(descriptor)
  }
}

extension FaultyFileSystemBackend {
  func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode
  ) throws(ErrorNumber) -> FileDescriptor {
    _ = try plan.evaluate(.open, path, changesDisk: !options.isDisjoint(with: [.create, .truncate]))
    let freed =
      options.contains(.truncate) && hasCapacityLimit ? bytesFreed(byRemoving: path, links: .max) : 0
    let descriptor = try inner.open(path, options, mode: mode)
    recordPath(descriptor, path)
    returnCapacity(freed)
    return descriptor
  }

  func status(of path: FilePath) throws(ErrorNumber) -> FileStatus {
    _ = try plan.evaluate(.status, path)
    return try inner.status(of: path)
  }

  func rename(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    _ = try plan.evaluate(.rename, path)
    let freed = hasCapacityLimit && path != target ? bytesFreed(byRemoving: target, links: 1) : 0
    try inner.rename(path, to: target)
    returnCapacity(freed)
  }

  func link(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    _ = try plan.evaluate(.link, path)
    try inner.link(path, to: target)
  }

  func remove(_ path: FilePath) throws(ErrorNumber) {
    _ = try plan.evaluate(.remove, path)
    let freed = hasCapacityLimit ? bytesFreed(byRemoving: path, links: 1) : 0
    try inner.remove(path)
    returnCapacity(freed)
  }

  /// The bytes freed by removing one name of a file: none while it has more than `links` names. A real file
  /// system frees the blocks of an open file only when it is closed, which makes no difference to tests.
  private func bytesFreed(byRemoving path: FilePath, links: Int) -> Int {
    do throws(ErrorNumber) {
      let status = try inner.status(of: path)
      return status.kind == .file && status.links <= links ? status.bytes : 0
    } catch {
      // The file is missing or inaccessible: the call itself reports that.
      return 0
    }
  }

  func createDirectory(_ path: FilePath, mode: FileMode) throws(ErrorNumber) {
    _ = try plan.evaluate(.createDirectory, path)
    try inner.createDirectory(path, mode: mode)
  }

  func removeDirectory(_ path: FilePath) throws(ErrorNumber) {
    _ = try plan.evaluate(.removeDirectory, path)
    try inner.removeDirectory(path)
  }

  func entries(of path: FilePath, maximum: Int) throws(ErrorNumber) -> [DirectoryEntry] {
    _ = try plan.evaluate(.list, path)
    return try inner.entries(of: path, maximum: maximum)
  }

  func space(at path: FilePath) throws(ErrorNumber) -> StorageSpace {
    _ = try plan.evaluate(.space, path)
    return try inner.space(at: path)
  }

  var isKernelBacked: Bool { inner.isKernelBacked }

  func lockOwner(of path: FilePath) throws(ErrorNumber) -> Int32? {
    _ = try plan.evaluate(.status, path)
    return try inner.lockOwner(of: path)
  }

  func makeUniqueName() -> String { inner.makeUniqueName() }
}
