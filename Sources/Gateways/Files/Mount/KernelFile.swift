import CFuse
import Core
import FileInterface
import Glibc
import Namespace
import Runtime
import Synchronization

/// A file as the kernel has opened it, with one handle of `FileOperations`. The kernel names it by its address.
final class KernelFile: Sendable {
  /// The properties of a handle that decide what a write through it does.
  private struct Access: Hashable {
    let appends: Bool
    /// Only the writes of root leave the set-user-id bit.
    let isRoot: Bool
  }

  let handle: FileHandle
  let inode: InodeNumber
  let mode: OpenMode
  /// The size when it was opened.
  let size: UInt64
  private let opener: Caller
  /// The number of writes that have ended.
  private let writes = Atomic(0)
  /// The number of writes that a flush has stored.
  private let flushedWrites = Atomic(0)
  /// The same file, opened for the writes that `handle` does not suit.
  private let counterparts = LockedValue<[Access: FileHandle]>([:])
  /// The attributes at the last lock.
  private let observed = LockedValue<FileAttributes?>(nil)

  init(_ opened: OpenedFile, _ mode: OpenMode, by opener: Caller) {
    handle = opened.handle
    inode = opened.attributes.inode
    self.mode = mode
    size = opened.attributes.size
    self.opener = opener
  }

  /// The handle of an open directory whose listing leaves its access time as it is. Other directories have 0.
  static let directoryKeepingAccessTime: UInt64 = 1

  /// The file of a request; nil for a directory.
  static func of(_ information: UnsafePointer<fuse_file_info>?) -> KernelFile? {
    guard let information, information.pointee.fh != directoryKeepingAccessTime,
      let file = UnsafeRawPointer(bitPattern: UInt(information.pointee.fh))
    else {
      return nil
    }
    // Safe: `KernelFileTable` keeps the object until the kernel releases the file, which it does once and last.
    return Unmanaged<KernelFile>.fromOpaque(file).takeUnretainedValue()
  }

  func write(
    _ bytes: ByteBuffer, through handle: FileHandle, at offset: UInt64, _ operations: any FileOperations
  ) async throws(FileOperationError) {
    // A write that fails may have been done in part.
    defer { writes.add(1, ordering: .releasing) }
    try await operations.write(bytes, to: handle, at: offset)
  }

  /// True until a flush has succeeded, not just begun: a copy of the descriptor that is closed meanwhile must wait for the
  /// content too, and report its errors.
  var needsFlush: Bool { flushedWrites.load(ordering: .acquiring) < writes.load(ordering: .acquiring) }

  /// A new file may be held until its first flush.
  func noteCreation() { writes.add(1, ordering: .releasing) }

  func flush(_ operations: any FileOperations) async throws(FileOperationError) {
    let count = writes.load(ordering: .acquiring)
    for handle in handles { try await operations.flush(handle) }
    flushedWrites.max(count, ordering: .releasing)
  }

  /// Returns true if the content may have changed since the last call.
  func observe(_ attributes: FileAttributes) -> Bool {
    observed.withLock { last in
      defer { last = attributes }
      return last?.generation != attributes.generation || last?.modified != attributes.modified
    }
  }

  var handles: [FileHandle] { [handle] + counterparts.withLock { Array($0.values) } }

  /// The handle for a write. A program may have changed O_APPEND since it opened the file, or passed the descriptor to another user.
  /// Pages that were changed through a memory mapping are written to their place, through whichever open file the kernel finds.
  func handle(appends: Bool, for writer: Caller, _ operations: any FileOperations)
    async throws(FileOperationError)
    -> FileHandle
  {
    let user = opener.user == 0 ? writer : opener
    let access = Access(appends: appends, isRoot: user.user == 0)
    if access == Access(appends: mode.contains(.append), isRoot: opener.user == 0) { return handle }
    if let existing = counterparts.withLock({ $0[access] }) { return existing }
    let mode = mode.subtracting([.append, .truncate, .exclusive]).union(appends ? .append : [])
    let caller = Caller(user: user.user, group: user.group, needsCheck: false)
    let opened = try await operations.open(inode, mode, as: caller).handle
    let used = counterparts.withLock { counterparts in
      if counterparts[access] == nil { counterparts[access] = opened }
      return counterparts[access] ?? opened
    }
    // Another write was first.
    if used != opened { try await operations.close(opened) }
    return used
  }

  /// The handle for a change that does not depend on O_APPEND.
  func handle(for writer: Caller, _ operations: any FileOperations) async throws(FileOperationError)
    -> FileHandle
  {
    try await handle(appends: mode.contains(.append), for: writer, operations)
  }
}

extension OpenMode {
  /// The flags of open(2).
  init(_ flags: Int32, on mount: Mount) {
    switch flags & O_ACCMODE {
    case O_RDONLY: self = .read
    case O_WRONLY: self = .write
    default: self = [.read, .write]
    }
    if flags & O_TRUNC != 0 { insert(.truncate) }
    if flags & O_APPEND != 0 { insert(.append) }
    if mount.keepsAccessTime(flags) { insert(.keepsAccessTime) }
  }
}

/// The open files of a mount.
final class KernelFileTable: Sendable {
  private struct State {
    var files: [UInt64: KernelFile] = [:]
    /// Files that were created by their open handle and have no extended attributes yet.
    var new: Set<InodeNumber> = []
    /// The generations of files whose content the kernel may have cached. Uncommitted changes only move the time.
    var generations: [InodeNumber: (UInt64, modified: Timestamp)] = [:]
    /// Those of them that were last opened for reading, and that the kernel has not forgotten since.
    var cached: Set<InodeNumber> = []
  }

  private static let generationsMaximum = 65_536
  private let state = LockedValue(State())

  var inodes: Set<InodeNumber> { state.withLock { Set($0.files.values.map(\.inode)) } }

  /// Adds a file and sets what the kernel needs to know of it.
  func add(_ opened: OpenedFile, _ mode: OpenMode, by caller: Caller, _ information: inout fuse_file_info)
    -> KernelFile
  {
    let file = KernelFile(opened, mode, by: caller)
    information.fh = UInt64(UInt(bitPattern: Unmanaged.passUnretained(file).toOpaque()))
    let address = information.fh
    let generation = (opened.attributes.generation, opened.attributes.modified)
    let isUnchanged = state.withLock { state in
      state.files[address] = file
      if state.generations.count >= Self.generationsMaximum {
        state.generations.removeAll(keepingCapacity: true)
        state.cached.removeAll(keepingCapacity: true)
      }
      if mode.contains(.write) { state.cached.remove(file.inode) } else { state.cached.insert(file.inode) }
      return state.generations.updateValue(generation, forKey: file.inode).map { $0 == generation } ?? false
    }
    // Close-to-open consistency: a file that is opened shows what other clients wrote before they closed it.
    information.keep_cache = isUnchanged ? 1 : 0
    return file
  }

  func remove(_ file: KernelFile) {
    let address = UInt64(UInt(bitPattern: Unmanaged.passUnretained(file).toOpaque()))
    state.withLock { state in
      state.files[address] = nil
      state.new.remove(file.inode)
    }
  }

  func isCached(_ inode: InodeNumber) -> Bool { state.withLock { $0.cached.contains(inode) } }

  func forget(_ inode: InodeNumber) { state.withLock { _ = $0.cached.remove(inode) } }

  func isNew(_ inode: InodeNumber) -> Bool { state.withLock { $0.new.contains(inode) } }

  func setNew(_ inode: InodeNumber, _ isNew: Bool) {
    state.withLock { state in
      if isNew { state.new.insert(inode) } else { state.new.remove(inode) }
    }
  }

  func removeAll() -> [KernelFile] {
    state.withLock { state in
      defer { state.files = [:] }
      return Array(state.files.values)
    }
  }
}
