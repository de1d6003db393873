import Chunks
import Core
import Database
import Disk
import FileInterface
public import Namespace
import Runtime

/// Restores a file or a tree to its state in a snapshot. No content is copied: the restored files share their
/// stripes with the snapshot.
///
/// Each file is replaced as a whole by a rename. An interruption leaves a part of the tree restored, and a
/// second run completes it.
public struct SnapshotRestorer: Sendable {
  /// The progress, counted in names.
  public struct Report: Hashable, Sendable {
    /// The name of the snapshot that was taken before the restoration, or nil if the restoration replaces
    /// nothing.
    public var backup: String?
    public var restored = 0
    public var removed = 0
    public var unchanged = 0
  }

  /// A directory in the snapshot, and the live directory that is to be restored from it.
  private typealias Pair = (original: FileAttributes, copy: InodeNumber)

  /// The number of files that are restored concurrently. In a cluster each command waits for a sync, which
  /// concurrent commands share.
  private static let entriesAtOnce = 64
  /// Names that are never restored. They belong to the node, whose other components would not notice a
  /// rollback.
  private static let reservedNames = [FileName.staging, ByteBuffer(FileService.blobDirectory)]

  private let service: FileService
  private let files: LocalFileOperations
  private let report = LockedValue(Report())
  /// The restored inode of each original that has several hard links.
  private let linked = LockedValue<[InodeNumber: InodeNumber]>([:])

  public init(_ service: FileService) {
    self.service = service
    files = service.connect(as: .zero)
  }

  /// - Parameter destination: an unused path in an existing directory, or nil to replace the file or tree at
  ///   `path`.
  public func restore(_ path: String, from name: String, to destination: String?, progress: (Report) -> Void)
    async throws(FileOperationError) -> Report
  {
    service.maintenance.snapshots.withLock { $0.beingRestored.append(name) }
    defer {
      service.maintenance.snapshots.withLock { state in
        if let index = state.beingRestored.firstIndex(of: name) {
          state.beingRestored.remove(at: index)
        }
      }
    }
    guard let snapshot = try await service.snapshots().first(where: { $0.name == name }) else {
      throw .noSnapshot(name)
    }
    let names = try PathResolver.names(of: path)
    var originals = [try await service.inode(snapshot.inode(.root)).attributes]
    for part in names {
      guard let found = try await lookUp(part, in: originals[originals.count - 1].inode) else {
        throw FileOperationError(
          .notFound, "the snapshot \(name) does not have this path; symbolic links are not followed")
      }
      originals.append(found)
    }
    let target = try destination.map(PathResolver.names(of:)) ?? names
    if let first = target.first, Self.reservedNames.contains(first) {
      throw FileOperationError(.notPermitted, "the destination is reserved for the node")
    }
    var pending: [Pair] = []
    if let destination {
      let entry: PathResolver.Entry
      do {
        entry = try await PathResolver(files: files, caller: .root, followsLinks: false).entry(
          at: destination)
      } catch {
        throw FileOperationError(error.number, "the directory of \(destination) cannot be used")
      }
      if try await lookUp(entry.name, in: entry.directory) != nil {
        throw FileOperationError(.exists, "\(destination) exists")
      }
      pending += try await place(originals[names.count], as: entry.name, in: entry.directory)
    } else {
      try await checkProtection(originals, along: names)
      let backup = try await backUp()
      report.withLock { $0.backup = backup }
      progress(report.withLock { $0 })
      pending = try await place(originals, along: names)
    }
    while let pair = pending.popLast() {
      pending += try await fill(pair) { progress(report.withLock { $0 }) }
    }
    try await service.checkpointer.sync()
    return report.withLock { $0 }
  }

  /// Refuses a path on which a private directory has been made public or replaced, since the files that it
  /// used to hide would be restored within reach of other users.
  private func checkProtection(_ originals: [FileAttributes], along names: [ByteBuffer])
    async throws(FileOperationError)
  {
    var present = try await service.inode(.root).attributes
    for (depth, (name, original)) in zip(names, originals).enumerated() {
      if !present.mayStandIn(for: original) {
        let path = FileName.path(Array(names.prefix(depth)), below: "/")
        throw FileOperationError(
          .notPermitted,
          "\(path) has another owner or wider permissions than it had: restore it too, or choose another path"
        )
      }
      guard let next = try await lookUp(name, in: present.inode), next.kind == .directory else { return }
      present = next
    }
  }

  private func backUp() async throws(FileOperationError) -> String {
    let stem = SnapshotSchedule.name("before-restore", at: service.time.wall)
    let taken = Set(try await service.snapshots().map(\.name))
    var name = stem
    var number = 0
    while taken.contains(name) {
      number += 1
      name = "\(stem).\(number)"
    }
    return try await service.createSnapshot(name).name
  }

  /// Restores the last component of a path. Missing parent directories get their former permissions, so that
  /// they protect the restored file as before.
  private func place(_ originals: [FileAttributes], along names: [ByteBuffer])
    async throws(FileOperationError) -> [Pair]
  {
    guard let last = names.last else { return [(originals[0], .root)] }
    var directory = InodeNumber.root
    for (name, original) in zip(names.dropLast(), originals.dropFirst()) {
      if let found = try await lookUp(name, in: directory) {
        guard found.kind == .directory else {
          throw FileOperationError(.notDirectory, "a file is in the way now")
        }
        directory = found.inode
      } else {
        directory = try await files.create(
          NewNode(.directory, mode: 0o700), as: name, in: directory, as: .root
        ).inode
        try await files.copyAccess(of: original, to: directory)
      }
    }
    return try await place(originals[names.count], as: last, in: directory)
  }

  // MARK: Directories

  /// Gives a directory the names and attributes of its original, and returns its subdirectories.
  private func fill(_ pair: Pair, progress: () -> Void) async throws(FileOperationError) -> [Pair] {
    let (original, copy) = pair
    func isRestored(_ entry: StoredEntry) -> Bool {
      let file = entry.inode.attributes
      let isReserved =
        (copy == .root || original.inode.live == .root) && Self.reservedNames.contains(entry.name)
      return !isReserved && !FileName.isUpload(entry.name, ofAnyStateOf: file.fileID)
    }
    // Newer files are removed before the permissions change, which may open the directory to more users.
    try await forEachPage(of: copy) { entries throws(FileOperationError) in
      for entry in entries where isRestored(entry) {
        if try await lookUp(entry.name, in: original.inode) != nil { continue }
        // Without this check, a snapshot that was deleted meanwhile would look empty, and every file would be
        // removed.
        _ = try await service.inode(original.inode)
        try await remove(entry.name, entry.inode.attributes, from: copy)
      }
      progress()
    }
    try await files.copyAccess(of: original, to: copy)
    var subdirectories: [Pair] = []
    try await forEachPage(of: original.inode) { entries throws(FileOperationError) in
      @Sendable func place(_ entry: StoredEntry) async throws(FileOperationError) -> [Pair] {
        try await self.place(entry.inode.attributes, as: entry.name, in: copy)
      }
      // The hard links of one file are restored in turn, so that all but the first become links.
      let wanted = entries.filter(isRestored)
      let isLinked = { (entry: StoredEntry) in entry.inode.attributes.hasSeveralNames }
      subdirectories += try await service.map(wanted.filter { !isLinked($0) }, place).joined()
      for entry in wanted where isLinked(entry) { _ = try await place(entry) }
      progress()
    }
    _ = try await service.inode(original.inode)
    if try await service.inode(copy).attributes.modified != original.modified {
      try await copyTimes(of: original, to: copy)
    }
    return subdirectories
  }

  private func forEachPage(
    of directory: InodeNumber, _ body: ([StoredEntry]) async throws(FileOperationError) -> Void
  )
    async throws(FileOperationError)
  {
    var cookie: UInt64 = 0
    while true {
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      let after = cookie
      let entries = try await service.read { queries throws(DatabaseError) in
        try await queries.entries(of: directory, after: after, maximum: Self.entriesAtOnce)
      }
      guard let last = entries.last else { return }
      try await body(entries)
      cookie = last.cookie
    }
  }

  private func remove(_ name: ByteBuffer, _ file: FileAttributes, from directory: InodeNumber)
    async throws(FileOperationError)
  {
    if file.kind == .directory {
      try await forEachPage(of: file.inode) { entries throws(FileOperationError) in
        for entry in entries { try await remove(entry.name, entry.inode.attributes, from: file.inode) }
      }
      try await files.removeDirectory(name, in: directory, as: .root)
    } else {
      try await files.unlink(name, in: directory, as: .root)
    }
    report.withLock { $0.removed += 1 }
  }

  // MARK: Names

  /// Restores one name from `original`. A directory is returned, since it has yet to be filled.
  private func place(_ original: FileAttributes, as name: ByteBuffer, in directory: InodeNumber)
    async throws(FileOperationError) -> [Pair]
  {
    let present = try await lookUp(name, in: directory).map(service.current)
    // A directory that is less restrictive than its original is replaced, since other users may have its
    // subdirectories open.
    if let present,
      original.kind == .directory ? present.mayStandIn(for: original) : present.isUnchanged(since: original)
    {
      report.withLock { $0.unchanged += 1 }
      if original.hasSeveralNames { linked.withLock { $0[original.inode] = present.inode } }
      return original.kind == .directory ? [(original, present.inode)] : []
    }
    let other = linked.withLock { $0[original.inode] }
    if let present, original.kind != .file || present.kind == .directory || other != nil {
      try await remove(name, present, from: directory)
    }
    let copy: InodeNumber
    if let other {
      copy = try await files.link(other, as: name, in: directory, as: .root).inode
    } else if original.kind == .file {
      copy = try await restoreFile(original, as: name, in: directory)
    } else {
      var node = NewNode(
        original.kind, mode: original.kind == .symbolicLink ? original.mode : 0o700, device: original.device)
      if original.kind == .symbolicLink { node.target = try await files.target(ofLink: original.inode) }
      copy = try await files.create(node, as: name, in: directory, as: .root).inode
      try await files.copyAccess(of: original, to: copy)
      try await copyTimes(of: original, to: copy)
    }
    if original.hasSeveralNames { linked.withLock { $0[original.inode] = copy } }
    report.withLock { $0.restored += 1 }
    return original.kind == .directory ? [(original, copy)] : []
  }

  /// Restores a regular file. Until it is complete, the file has the name of an upload, which the next start
  /// would remove.
  private func restoreFile(_ original: FileAttributes, as name: ByteBuffer, in directory: InodeNumber)
    async throws(FileOperationError) -> InodeNumber
  {
    let id = UUID.random()
    let temporary = FileName.upload(of: id)
    let copy = try await files.create(
      NewNode(.file, mode: 0o600, fileID: id), as: temporary, in: directory, as: .root
    ).inode
    do {
      try await shareContent(of: original, with: copy)
      try await files.copyAccess(of: original, to: copy)
      try await copyTimes(of: original, to: copy)
      // Without this check, a snapshot that was deleted meanwhile would leave the file without its
      // attributes.
      _ = try await service.inode(original.inode)
      try await files.rename(temporary, in: directory, to: name, in: directory, .replace, as: .root)
    } catch {
      try await service.group.next().runUncancelled { [files] () throws(FileOperationError) in
        try await files.unlink(temporary, in: directory, as: .root)
      }
      throw error
    }
    return copy
  }

  private func shareContent(of original: FileAttributes, with copy: InodeNumber)
    async throws(FileOperationError)
  {
    if original.size == 0 { return }
    let file = try await service.open(try await service.inode(copy), writes: true)
    let result = await Result { () async throws(FileOperationError) in
      var refusals = 0
      while case let done = file.attributes.size, done < original.size {
        if Task.isCancelled { throw FileOperationError(.interrupted) }
        // A repair may encode a stripe again between the query and the command.
        let shared = try await service.share(
          done..<original.size, of: original.inode, with: file, followsPolicy: false)
        refusals = shared == 0 ? refusals + 1 : 0
        if refusals == 10 { throw FileOperationError(.stale, "the snapshot was deleted meanwhile") }
      }
    }
    try await service.close(file)
    try result.get()
  }

  private func copyTimes(of original: FileAttributes, to copy: InodeNumber) async throws(FileOperationError) {
    let times = AttributeChange(accessed: .at(original.accessed), modified: .at(original.modified))
    _ = try await files.setAttributes(times, of: copy, through: nil, as: .root)
  }

  private func lookUp(_ name: ByteBuffer, in directory: InodeNumber) async throws(FileOperationError)
    -> FileAttributes?
  {
    try await service.read { queries throws(DatabaseError) in try await queries.lookUp(name, in: directory) }?
      .attributes
  }
}

extension FileAttributes {
  fileprivate var hasSeveralNames: Bool { kind != .directory && links > 1 }

  /// True for a directory that hides its content as well as `original` did.
  fileprivate func mayStandIn(for original: FileAttributes) -> Bool {
    let wasPrivate = original.mode & 0o011 != 0o011 || original.accessACL != nil
    return kind == .directory && (!wasPrivate || protects(asWellAs: original))
  }

  /// True if the file is the same as in the snapshot. Uncommitted writes change only the time, and not the
  /// generation.
  fileprivate func isUnchanged(since original: FileAttributes) -> Bool {
    (inode, generation, modified) == (original.inode.live, original.generation, original.modified)
  }
}
