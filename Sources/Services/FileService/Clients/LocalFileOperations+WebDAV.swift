import Chunks
public import Core
import Database
import Disk
public import FileInterface
public import Namespace
import Protobuf
import Runtime

/// Path locks work like the share modes of SMB: a lock and another client's use of a file exclude each other,
/// and the first wins.
///
/// Both sides register in the lock table before they check for a conflict, so at least one side always
/// detects it.
extension LocalFileOperations: WebDAVOperations {
  /// A mount closes a file shortly after close(2) has returned, so a lock waits up to a second for a file that is in use.
  private static let closingPolls = 20
  private static let pollInterval = Duration.milliseconds(50)

  public var pathLocks: PathLocks { service.locks.paths }

  public func refresh(_ lock: PathLock) async throws(FileOperationError) -> Bool {
    await service.locks.recordingPaths.lock()
    defer { service.locks.recordingPaths.unlock() }
    guard
      pathLocks.covering(lock.root, at: service.time.monotonic).contains(where: { $0.token == lock.token })
    else { return false }
    try await service.record([lock], areRemoved: false)
    service.locks.updatePaths { $0.refresh(lock) }
    return true
  }

  public func unlock(_ locks: [PathLock]) async throws(FileOperationError) {
    if locks.isEmpty { return }
    await service.locks.recordingPaths.lock()
    defer { service.locks.recordingPaths.unlock() }
    try await service.record(locks, areRemoved: true)
    service.locks.updatePaths { for lock in locks { $0.remove(lock) } }
  }

  public func hasRangeLocks(_ inode: InodeNumber) -> Bool { service.locks.isLocked(inode) }

  public func lock(_ lock: PathLock) async throws(FileOperationError) -> PathLocks.Refusal? {
    if lock.root.first == FileName.snapshots { throw .snapshotIsReadOnly }
    try await service.gracePeriod.admit(reclaimer: nil)
    try await service.recallAllLeases()
    var used = try await usedFiles(under: lock)
    for _ in 0..<Self.closingPolls where !used.isEmpty {
      guard await service.pause(Self.pollInterval) else { throw FileOperationError(.interrupted) }
      used.formIntersection(service.locks.usedFiles(except: id))
    }
    if !used.isEmpty { return .inUse }
    let now = service.time.monotonic
    if let refusal = service.locks.updatePaths({ $0.add(lock, at: now) }) { return refusal }
    var isGranted = false
    defer { if !isGranted { service.locks.updatePaths { $0.remove(lock) } } }
    // Changes that were admitted before the lock must finish before the lock's holder reads the file.
    try await service.recallAllLeases()
    try await service.awaitCommands()
    if try await usedFiles(under: lock).isEmpty { isGranted = try await refresh(lock) }
    return isGranted ? nil : .inUse
  }

  /// The files in the scope of a lock that other clients write or have locked.
  private func usedFiles(under lock: PathLock) async throws(FileOperationError) -> Set<InodeNumber> {
    let used = service.locks.usedFiles(except: id)
    if used.isEmpty { return [] }
    let isTree = lock.isDirectory && lock.isDeep
    return try await service.read(isBrief: !isTree) { queries throws(DatabaseError) in
      var found = Set<InodeNumber>()
      if let root = try await queries.inode(at: lock.root), used.contains(root) { found.insert(root) }
      for file in used where isTree {
        if try await queries.paths(of: file).contains(where: { $0.starts(with: lock.root) }) {
          found.insert(file)
        }
      }
      return found
    }
  }

  public func remove(
    _ name: ByteBuffer, in directory: InodeNumber, for replacement: Replacement, as caller: Caller
  ) async throws(FileOperationError) {
    publish(try await service.submit(.removeReplaced(name: name, in: directory, replacement, caller), by: id))
    publish(.name(name, in: directory), .inode(directory))
  }

  public func store(_ bytes: ByteBuffer, as file: WholeFile, like model: InodeNumber)
    async throws(FileOperationError) -> FileAttributes
  {
    let reply = try await service.store(bytes, as: file, like: model, by: id)
    let names = file.rename
    publish(reply)
    publish(.name(names.newName, in: names.newDirectory), .inode(names.directory), .inode(names.newDirectory))
    try await service.durability.sync(service)
    return try reply.changedAttributes()
  }

  /// Waits until no path lock of another client protects a file, or throws EAGAIN.
  func awaitPathLocks(of inode: InodeNumber, waits: Bool) async throws(FileOperationError) {
    while let lock = try await service.pathLock(against: .inode(inode), by: id) {
      if !waits { throw FileOperationError(.wouldBlock) }
      // The expiry of a lock triggers no event, so it has to be polled for.
      while pathLocks.covering(lock.root, at: service.time.monotonic).contains(where: {
        $0.token == lock.token
      }) {
        guard await service.pause(Self.pollInterval) else { throw FileOperationError(.interrupted) }
      }
    }
  }
}

extension FileService {
  /// Takes over the locks that an earlier run or leader has granted.
  func loadPathLocks() async throws(FileOperationError) {
    let now = time.wall.milliseconds
    for stored in try await read({ queries throws(DatabaseError) in try await queries.pathLocks(at: now) }) {
      let event: Varve_Files_V1_PathLockChanged
      do { event = try Varve_Files_V1_PathLockChanged(serializedBytes: stored) } catch {
        throw FileOperationError(.inputOutput, "the tables have a malformed lock: \(error)")
      }
      // A clock that was set back must not extend the lock beyond its timeout.
      let left = event.expiresMs - max(now, event.changedMs)
      let lock = PathLock(
        token: event.token,
        root: [UInt8](event.path).split(separator: UInt8(ascii: "/")).map { ByteBuffer($0) },
        isDirectory: event.isDirectory, isExclusive: event.isExclusive, isDeep: event.isDeep,
        user: event.user,
        owner: event.owner, expiry: time.monotonic.advanced(by: .milliseconds(left)))
      locks.updatePaths { $0.insert(lock) }
    }
  }

  fileprivate func record(_ locks: [PathLock], areRemoved: Bool) async throws(FileOperationError) {
    let events = locks.map { lock in
      var event = Varve_Files_V1_PathLockChanged()
      event.token = lock.token
      event.changedMs = time.wall.milliseconds
      if areRemoved { return event }
      event.expiresMs = event.changedMs + Int64(lock.expiry.since(time.monotonic) / .milliseconds(1))
      for name in lock.root {
        event.path.append(UInt8(ascii: "/"))
        event.path.append(name)
      }
      event.isDirectory = lock.isDirectory
      event.isExclusive = lock.isExclusive
      event.isDeep = lock.isDeep
      event.user = lock.user
      event.owner = lock.owner
      return event
    }
    _ = try await submit(.recordPathLocks(events))
  }

  /// Returns a lock of another client that forbids a change. While there are no path locks, the check needs
  /// no query.
  func pathLock(against change: FileSystemChange, by client: UUID) async throws(FileOperationError)
    -> PathLock?
  {
    guard let binding = locks.paths(binding: client), binding.mayBind(at: time.monotonic) else { return nil }
    let now = time.monotonic
    return try await read { queries throws(DatabaseError) -> PathLock? in
      switch change {
      case .inode(let inode):
        return try await queries.paths(of: inode).flatMap { binding.covering($0, at: now) }.first
      case .name(let name, let directory):
        guard let parent = try await queries.paths(of: directory).first else { return nil }
        return binding.protecting(parent + [name], changesName: true, at: now).first?.first
      case .all: return nil
      }
    }
  }

  /// Throws EBUSY if a lock of another client forbids a change.
  func checkPathLocks(against change: FileSystemChange, by client: UUID) async throws(FileOperationError) {
    guard let lock = try await pathLock(against: change, by: client) else { return }
    let root = FileName.path(lock.root, below: "/")
    throw FileOperationError(.busy, "\(lock.user) has locked \(root) through WebDAV")
  }

  func checkPathLocks(for command: NamespaceCommand, by client: UUID) async throws(FileOperationError) {
    switch command {
    case .create(_, let name, let directory, _), .link(_, let name, let directory, _),
      .unlink(let name, let directory, _), .removeDirectory(let name, let directory, _),
      .removeReplaced(let name, let directory, _, _):
      try await checkPathLocks(against: .name(name, in: directory), by: client)
    case .storeFile(let file, _, _):
      try await checkPathLocks(against: .name(file.rename.newName, in: file.rename.newDirectory), by: client)
    case .rename(let rename, _):
      try await checkPathLocks(against: .name(rename.name, in: rename.directory), by: client)
      try await checkPathLocks(against: .name(rename.newName, in: rename.newDirectory), by: client)
    case .setAttributes(_, let inode, _), .setExtendedAttribute(_, _, _, let inode, _),
      .removeExtendedAttribute(_, let inode, _):
      try await checkPathLocks(against: .inode(inode), by: client)
    // The other commands are the service's own. Content is protected when a file is opened.
    default: break
    }
  }
}

extension NamespaceQueries {
  /// The paths of all names of an inode.
  fileprivate func paths(of inode: InodeNumber) async throws(DatabaseError) -> [PathLock.Path] {
    if inode == .root { return [[]] }
    var paths: [PathLock.Path] = []
    for link in try await names(of: inode) {
      var reversed = [link.name]
      var directory = link.directory
      while let parent = try await name(of: directory) {
        reversed.append(parent.name)
        directory = parent.directory
      }
      paths.append(reversed.reversed())
    }
    return paths
  }

  fileprivate func inode(at path: PathLock.Path) async throws(DatabaseError) -> InodeNumber? {
    var inode = InodeNumber.root
    for name in path {
      guard let found = try await lookUp(name, in: inode) else { return nil }
      inode = found.attributes.inode
    }
    return inode
  }
}
