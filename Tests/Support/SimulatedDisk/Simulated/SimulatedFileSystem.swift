import CLinux
import Core
public import Disk
import Glibc
public import Runtime
public import TestKit

/// A file system in memory that behaves like Linux's, injects faults by rule, and simulates crashes.
///
/// It is deterministic: a single thread, or threads in a fixed order, get the same run from the same seed.
public final class SimulatedFileSystem: FileSystem {
  private let simulated: SimulatedFileSystemBackend
  /// The fault rules and the record of backend.
  public let faults: FaultPlan
  public var backend: any FileSystemBackend { simulated }
  public var model: CrashModel { simulated.model }
  /// The number of open files and directories.
  public var openDescriptors: Int { simulated.disk.withLock { $0.handles.count } }

  /// The default size of a disk: enough for tests, and bounded for the machine's memory.
  public static let capacityBytesDefault = 4 << 30

  /// Creates an empty disk.
  ///
  /// - Parameters:
  ///   - random: the source for faults by probability and for the partial effect of failed syncs.
  ///   - model: the possible effects of a crash.
  ///   - capacityBytes: the size, in whole pages of 4096 bytes.
  ///   - time: the clock for file times; slow calls advance a `ManualTime`.
  public init(
    random: any RandomSource, model: CrashModel = .hostile,
    capacityBytes: Int = SimulatedFileSystem.capacityBytesDefault, time: any TimeSource = ManualTime()
  ) {
    faults = FaultPlan(random: random, delay: Self.delay(on: time))
    simulated = SimulatedFileSystemBackend(
      disk: DiskImage(capacityBytes: capacityBytes, now: time.wall), plan: faults, model: model,
      time: time, random: random)
  }

  /// Creates an empty disk with a random source seeded by `seed`.
  public convenience init(
    seed: UInt64 = 0, model: CrashModel = .hostile,
    capacityBytes: Int = SimulatedFileSystem.capacityBytesDefault, time: any TimeSource = ManualTime()
  ) {
    self.init(
      random: SeededRandom(seed: seed), model: model, capacityBytes: capacityBytes, time: time)
  }

  private init(disk: DiskImage, like other: SimulatedFileSystem, seed: UInt64) {
    let time = other.simulated.time
    let random = SeededRandom(seed: seed)
    faults = FaultPlan(random: random, delay: Self.delay(on: time))
    simulated = SimulatedFileSystemBackend(
      disk: disk, plan: faults, model: other.model, time: time, random: random)
  }

  private static func delay(on time: any TimeSource) -> @Sendable (Duration) -> Void {
    { duration in (time as? ManualTime)?.advance(by: duration) }
  }

  // MARK: Crashes and copies

  /// The disk after a power cut now, mounted by a restarted machine: without rules, descriptors and locks.
  /// This file system does not change, so a test can crash it in many ways at one point.
  public func afterCrash(_ survival: Survival) -> SimulatedFileSystem {
    let now = simulated.time.wall
    let survivor = simulated.disk.withLock { $0.afterCrash(survival, model: model, now: now) }
    return SimulatedFileSystem(disk: survivor, like: self, seed: survival.seed)
  }

  /// A copy of the disk, with the same durable and pending changes and without rules and open files.
  public func copy(seed: UInt64 = 0) -> SimulatedFileSystem {
    let copy = simulated.disk.withLock { $0.withoutHandles() }
    return SimulatedFileSystem(disk: copy, like: self, seed: seed)
  }

  // MARK: Lost deletions

  /// Makes this disk, its copies and its survivors remember the matching files that are deleted from now on.
  public func rememberDeletedFiles(_ patterns: PathPattern...) {
    simulated.disk.withLock { $0.recoverable += patterns }
  }

  /// Brings the remembered files back durably, as a lost deletion or a partial restore does. Each file has the
  /// content from before its first truncation, so emptying a file does not keep its bytes away.
  ///
  /// - Returns: the paths of the files that are back.
  @discardableResult
  public func bringBackDeletedFiles() throws(FileError) -> [FilePath] {
    let contents = simulated.disk.withLock { $0.formerContents }
    var paths: [FilePath] = []
    for (path, content) in contents.sorted(by: { $0.key.string < $1.key.string }) {
      guard try exists(path.parent), try !exists(path) else { continue }
      try replace(atomically: path, with: ByteBuffer(content.bytes(in: 0..<content.size)))
      paths.append(path)
    }
    return paths
  }

  // MARK: Other processes

  /// Simulates another process that holds the lock on a file, which is created if missing.
  public func lockFromOtherProcess(_ path: FilePath, by holder: LockHolder) throws(FileError) {
    let file = try open(path, [.write, .create, .truncate])
    try file.write(holder.text, at: 0)
    try file.close()
    try setLock(.anotherProcess, of: path)
  }

  /// Simulates that process's end: the lock is released, the content stays.
  public func unlockFromOtherProcess(_ path: FilePath) throws(FileError) { try setLock(nil, of: path) }

  private func setLock(_ owner: FileLockOwner?, of path: FilePath) throws(FileError) {
    do throws(ErrorNumber) {
      try simulated.disk.withLock { disk throws(ErrorNumber) in
        let inode = try disk.lookUp(path)
        guard disk.files[inode] != nil else { throw .isDirectory }
        disk.change(inode) { $0.lock = owner }
      }
    } catch {
      throw .failed(.lock, path: path, offset: nil, length: nil, error)
    }
  }
}

extension Survival {
  fileprivate var seed: UInt64 {
    if case .random(let seed) = self { return seed }
    return 0
  }
}

/// The system calls on a simulated disk: each evaluates the fault plan, then changes the disk under a lock.
final class SimulatedFileSystemBackend: FileSystemBackend {
  let disk: LockedValue<DiskImage>
  let plan: FaultPlan
  let model: CrashModel
  let time: any TimeSource
  private let random: any RandomSource

  init(
    disk: DiskImage, plan: FaultPlan, model: CrashModel, time: any TimeSource, random: any RandomSource
  ) {
    self.disk = LockedValue(disk)
    self.plan = plan
    self.model = model
    self.time = time
    self.random = random
  }

  /// The path with which the descriptor was opened, for rules and the record.
  func path(of descriptor: FileDescriptor) -> FilePath {
    disk.withLock { $0.handles[descriptor]?.path } ?? FilePath("a descriptor that is not open")
  }

  /// Evaluates the fault plan and then runs `body` on the disk under its lock.
  private func perform<Result: ~Copyable>(
    _ operation: FileOperation, _ descriptor: FileDescriptor, at offset: Int? = nil, length: Int? = nil,
    _ body: (inout DiskImage, FaultPlan.Decision) throws(ErrorNumber) -> Result
  ) throws(ErrorNumber) -> Result {
    let decision = try plan.evaluate(operation, path(of: descriptor), at: offset, length: length)
    return try disk.withLock { disk throws(ErrorNumber) in try body(&disk, decision) }
  }

  private func checkDirect(
    _ handle: SimulatedHandle, _ address: UnsafeRawPointer?, _ count: Int, _ offset: Int
  ) throws(ErrorNumber) {
    guard handle.options.contains(.direct) else { return }
    let sector = DiskImage.sectorBytes
    guard offset % sector == 0, count % sector == 0, Int(bitPattern: address) % sector == 0 else {
      throw .invalid
    }
  }

  // MARK: Bytes

  func read(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try perform(.read, descriptor, at: offset, length: bytes.count) { disk, decision throws(ErrorNumber) in
      try self.read(&disk, descriptor, into: bytes, at: offset, decision)
    }
  }

  private func read(
    _ disk: inout DiskImage, _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer,
    at offset: Int, _ decision: FaultPlan.Decision
  ) throws(ErrorNumber) -> Int {
    guard offset >= 0 else { throw .invalid }
    let handle = try disk.file(descriptor, for: .read)
    try checkDirect(handle, bytes.baseAddress, bytes.count, offset)
    let count = min(bytes.count, decision.bytesMaximum)
    let requested = UnsafeMutableRawBufferPointer(rebasing: bytes[..<count])
    let bytesRead = disk.file(handle.inode).content.read(into: requested, at: offset)
    decision.corrupt(UnsafeMutableRawBufferPointer(rebasing: requested[..<bytesRead]), readAt: offset)
    return bytesRead
  }

  func read(
    _ descriptor: FileDescriptor, scattering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    let length = pieces.reduce(0) { $0 + $1.iov_len }
    return try perform(.read, descriptor, at: offset, length: length) { disk, decision throws(ErrorNumber) in
      var remaining = decision
      var total = 0
      for piece in pieces {
        remaining.bytesMaximum = decision.bytesMaximum - total
        if remaining.bytesMaximum == 0 { break }
        let memory = UnsafeMutableRawBufferPointer(start: piece.iov_base, count: piece.iov_len)
        let bytesRead = try self.read(
          &disk, descriptor, into: memory, at: offset.saturatingAdd(total), remaining)
        total += bytesRead
        if bytesRead < memory.count { break }
      }
      return total
    }
  }

  func readCached(
    _ descriptor: FileDescriptor, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int? {
    try perform(.readCached, descriptor, at: offset, length: bytes.count) {
      disk, decision throws(ErrorNumber) in
      guard decision.isCached else { return nil }
      return try self.read(&disk, descriptor, into: bytes, at: offset, decision)
    }
  }

  func write(
    _ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) -> Int {
    try perform(.write, descriptor, at: offset, length: bytes.count) { disk, decision throws(ErrorNumber) in
      try self.write(&disk, descriptor, bytes, at: offset, decision.bytesMaximum)
    }
  }

  private func write(
    _ disk: inout DiskImage, _ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer,
    at offset: Int, _ bytesMaximum: Int
  ) throws(ErrorNumber) -> Int {
    guard offset >= 0 else { throw .invalid }
    let handle = try disk.file(descriptor, for: .write)
    try checkDirect(handle, bytes.baseAddress, bytes.count, offset)
    // Linux ignores the offset for files opened with O_APPEND.
    let position = handle.options.contains(.append) ? disk.file(handle.inode).content.size : offset
    let accepted = UnsafeRawBufferPointer(rebasing: bytes[..<min(bytes.count, bytesMaximum)])
    return try disk.write(handle.inode, accepted, at: position, now: time.wall)
  }

  func write(
    _ descriptor: FileDescriptor, gathering pieces: UnsafeBufferPointer<iovec>, at offset: Int
  ) throws(ErrorNumber) -> Int {
    let length = pieces.reduce(0) { $0 + $1.iov_len }
    return try perform(.write, descriptor, at: offset, length: length) { disk, decision throws(ErrorNumber) in
      var total = 0
      for piece in pieces where total < decision.bytesMaximum {
        let memory = UnsafeRawBufferPointer(start: piece.iov_base, count: piece.iov_len)
        let accepted: Int
        do throws(ErrorNumber) {
          accepted = try self.write(
            &disk, descriptor, memory, at: offset.saturatingAdd(total), decision.bytesMaximum - total)
        } catch {
          // Report the buffers written so far; the next call fails with the error.
          if total > 0 { return total }
          throw error
        }
        total += accepted
        if accepted < memory.count { break }
      }
      return total
    }
  }

  func append(_ descriptor: FileDescriptor, _ bytes: UnsafeRawBufferPointer) throws(ErrorNumber) -> Int {
    try perform(.append, descriptor, length: bytes.count) { disk, decision throws(ErrorNumber) in
      try self.write(&disk, descriptor, bytes, at: 0, decision.bytesMaximum)
    }
  }

  func copy(
    from source: FileDescriptor, at sourceOffset: Int, to target: FileDescriptor, at targetOffset: Int,
    length: Int
  ) throws(ErrorNumber) -> Int {
    try perform(.copy, source, at: sourceOffset, length: length) { disk, decision throws(ErrorNumber) in
      guard sourceOffset >= 0, targetOffset >= 0 else { throw .invalid }
      // copy_file_range checks the file type before the access mode, unlike read and write.
      let kinds = (try disk.handle(source).isDirectory, try disk.handle(target).isDirectory)
      if kinds.0 || kinds.1 { throw .isDirectory }
      let from = try disk.file(source, for: .read)
      let to = try disk.file(target, for: .write)
      guard !to.options.contains(.append) else { throw .badDescriptor }
      let available = max(0, disk.file(from.inode).content.size - sourceOffset)
      let requested = min(length, available)
      if from.inode == to.inode, sourceOffset < targetOffset.saturatingAdd(requested),
        targetOffset < sourceOffset.saturatingAdd(requested)
      {
        throw .invalid
      }
      var bytes = disk.file(from.inode).content.bytes(
        in: sourceOffset..<sourceOffset + min(requested, decision.bytesMaximum))
      bytes.withUnsafeMutableBytes { decision.corrupt($0, readAt: sourceOffset) }
      return try disk.write(to.inode, bytes, at: targetOffset, now: time.wall)
    }
  }

  func map(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) -> FileMapping {
    try perform(.map, descriptor, at: offset, length: length) { disk, decision throws(ErrorNumber) in
      guard offset >= 0, length > 0 else { throw .invalid }
      let handle = try disk.file(descriptor, for: .read)
      // Part of the range is unreadable: reading the mapping would end the process.
      guard decision.bytesMaximum >= length else { throw .inputOutput }
      let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: length, alignment: 16)
      _ = memory.initializeMemory(as: UInt8.self, repeating: 0)
      _ = disk.file(handle.inode).content.read(into: memory, at: offset)
      decision.corrupt(memory, readAt: offset)
      let number = disk.nextMapping
      disk.nextMapping += 1
      disk.change(handle.inode) { $0.mappings[number] = offset + length }
      guard let base = memory.baseAddress else { throw .invalid }
      return FileMapping(
        base: UnsafeRawPointer(base), count: length,
        release: .deallocate(base) { [self] in
          self.disk.withLock { disk in
            if disk.files[handle.inode] != nil { disk.change(handle.inode) { $0.mappings[number] = nil } }
          }
        })
    }
  }

  // MARK: Durability, size, blocks

  func syncData(_ descriptor: FileDescriptor) throws(ErrorNumber) { try sync(.syncData, descriptor) }

  func sync(_ descriptor: FileDescriptor) throws(ErrorNumber) { try sync(.sync, descriptor) }

  private func sync(_ operation: FileOperation, _ descriptor: FileDescriptor) throws(ErrorNumber) {
    let path = self.path(of: descriptor)
    do throws(ErrorNumber) {
      _ = try plan.evaluate(operation, path)
    } catch {
      // After an interruption or without power the call did nothing; any other failure loses dirty pages.
      if error != .interrupted, !plan.isOff {
        let survival = Survival.random(seed: random.next())
        disk.withLock { $0.failSync(descriptor, survival, model: model, with: error) }
      }
      throw error
    }
    // Data is durable only with its size, and times are not modelled: both syncs have the same effect.
    try disk.withLock { disk throws(ErrorNumber) in try disk.sync(descriptor, model: model) }
  }

  func syncFileSystem(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    do throws(ErrorNumber) {
      _ = try plan.evaluate(.syncFileSystem, path(of: descriptor))
    } catch {
      if error != .interrupted, !plan.isOff {
        let survival = Survival.random(seed: random.next())
        disk.withLock { $0.failSyncOfAll(survival, model: model, with: error) }
      }
      throw error
    }
    try disk.withLock { disk throws(ErrorNumber) in
      _ = try disk.handle(descriptor)
      disk.syncAll()
    }
  }

  func startWriteBack(_ descriptor: FileDescriptor, at offset: Int, length: Int) throws(ErrorNumber) {
    try perform(.writeBack, descriptor, at: offset, length: length) { disk, _ throws(ErrorNumber) in
      guard offset >= 0, length >= 0 else { throw .invalid }
      _ = try disk.handle(descriptor)
    }
  }

  func allocate(
    _ descriptor: FileDescriptor, _ allocation: Allocation, at offset: Int, length: Int
  ) throws(ErrorNumber) {
    try perform(.allocate, descriptor, at: offset, length: length) { disk, _ throws(ErrorNumber) in
      guard offset >= 0, length > 0 else { throw .invalid }
      let handle = try disk.file(descriptor, for: .write)
      try disk.allocate(handle.inode, allocation, at: offset, length: length, now: time.wall)
    }
  }

  func truncate(_ descriptor: FileDescriptor, to bytes: Int) throws(ErrorNumber) {
    try perform(.truncate, descriptor, length: bytes) { disk, _ throws(ErrorNumber) in
      let handle = try disk.file(descriptor, for: .write, otherwise: .invalid)
      guard bytes >= 0 else { throw .invalid }
      guard bytes <= DiskImage.fileBytesMaximum else { throw .fileTooBig }
      disk.keepContent(of: handle.inode, at: handle.path)
      disk.change(handle.inode) { $0.truncate(to: bytes, now: time.wall) }
    }
  }

  func setModified(_ descriptor: FileDescriptor, _ moment: Timestamp) throws(ErrorNumber) {
    try perform(.setModified, descriptor) { disk, _ throws(ErrorNumber) in
      let handle = try disk.handle(descriptor)
      disk.change(handle.inode) { $0.modified = moment }
    }
  }

  func advise(
    _ descriptor: FileDescriptor, _ advice: ReadAdvice, at offset: Int, length: Int
  ) throws(ErrorNumber) {
    try perform(.advise, descriptor, at: offset, length: length) { disk, _ throws(ErrorNumber) in
      guard length >= 0 else { throw .invalid }
      _ = try disk.handle(descriptor)
    }
  }

  func lock(_ descriptor: FileDescriptor) throws(ErrorNumber) {
    try perform(.lock, descriptor) { disk, _ throws(ErrorNumber) in
      let handle = try disk.handle(descriptor)
      guard !handle.isDirectory else { throw .notSupported }
      let owner = disk.file(handle.inode).lock
      guard owner == nil || owner == .descriptor(descriptor) else { throw .wouldBlock }
      disk.change(handle.inode) { $0.lock = .descriptor(descriptor) }
    }
  }

  func status(_ descriptor: FileDescriptor) throws(ErrorNumber) -> FileStatus {
    try perform(.status, descriptor) { disk, _ throws(ErrorNumber) in
      disk.status(inode: try disk.handle(descriptor).inode)
    }
  }
}

extension SimulatedFileSystemBackend {
  private func perform<Result>(
    _ operation: FileOperation, _ path: FilePath, changesDisk: Bool? = nil,
    _ body: (inout DiskImage) throws(ErrorNumber) -> Result
  ) throws(ErrorNumber) -> Result {
    _ = try plan.evaluate(operation, path, changesDisk: changesDisk)
    return try disk.withLock { disk throws(ErrorNumber) in try body(&disk) }
  }

  func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode
  ) throws(ErrorNumber) -> FileDescriptor {
    let changesDisk = !options.isDisjoint(with: [.create, .truncate])
    return try perform(.open, path, changesDisk: changesDisk) { disk throws(ErrorNumber) in
      try disk.open(path, options, mode: mode, now: time.wall)
    }
  }

  func close(_ descriptor: FileDescriptor) -> ErrorNumber? {
    var fault: ErrorNumber?
    do throws(ErrorNumber) {
      _ = try plan.evaluate(.close, path(of: descriptor))
    } catch {
      // A machine without power reports no error.
      fault = plan.isOff ? nil : error
    }
    return disk.withLock { $0.close(descriptor) } ?? fault
  }

  func status(of path: FilePath) throws(ErrorNumber) -> FileStatus {
    try perform(.status, path) { disk throws(ErrorNumber) in disk.status(inode: try disk.lookUp(path)) }
  }

  var isKernelBacked: Bool { false }

  func lockOwner(of path: FilePath) throws(ErrorNumber) -> Int32? {
    try perform(.status, path) { disk throws(ErrorNumber) in
      let inode = try disk.lookUp(path)
      guard let owner = disk.files[inode]?.lock else { return nil }
      return owner == .anotherProcess ? getppid() : getpid()
    }
  }

  func rename(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    try perform(.rename, path) { disk throws(ErrorNumber) in
      try disk.rename(path, to: target, now: time.wall)
    }
  }

  func link(_ path: FilePath, to target: FilePath) throws(ErrorNumber) {
    try perform(.link, path) { disk throws(ErrorNumber) in try disk.link(path, to: target, now: time.wall) }
  }

  func remove(_ path: FilePath) throws(ErrorNumber) {
    try perform(.remove, path) { disk throws(ErrorNumber) in try disk.remove(path, now: time.wall) }
  }

  func createDirectory(_ path: FilePath, mode: FileMode) throws(ErrorNumber) {
    try perform(.createDirectory, path) { disk throws(ErrorNumber) in
      try disk.createDirectory(path, mode: mode, now: time.wall)
    }
  }

  func removeDirectory(_ path: FilePath) throws(ErrorNumber) {
    try perform(.removeDirectory, path) { disk throws(ErrorNumber) in
      try disk.removeDirectory(path, now: time.wall)
    }
  }

  func entries(of path: FilePath, maximum: Int) throws(ErrorNumber) -> [DirectoryEntry] {
    try perform(.list, path) { disk throws(ErrorNumber) in try disk.entries(of: path, maximum: maximum) }
  }

  func space(at path: FilePath) throws(ErrorNumber) -> StorageSpace {
    try perform(.space, path) { disk throws(ErrorNumber) in
      _ = try disk.lookUp(path)
      return disk.space
    }
  }

  func makeUniqueName() -> String { disk.withLock { $0.makeName() } }
}
