import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

/// Restores deleted files and trees. Each name is restored by a separate command, so the namespace decides
/// all races, and an interruption leaves a part of the tree that a second run completes.
struct FileRestorer: Sendable {
  private enum Outcome: Sendable {
    /// The name exists, with this inode.
    case placed(InodeNumber)
    case refused(FileOperationError)
  }

  /// The number of concurrent commands. They share log writes, and are too few to delay other clients.
  private static let stepsAtOnce = 128
  private static let foreignDirectory = FileOperationError(
    .exists, "a directory with another owner or wider permissions is in the place of the original one")

  private let service: FileService
  private let files: LocalFileOperations

  init(_ service: FileService, as client: UUID) {
    self.service = service
    files = service.connect(as: client)
  }

  /// Makes restored names durable, and records the log's end on every disk, so that a log without these names
  /// is recognized as outdated.
  private func sync() async throws(FileOperationError) {
    let end = service.checkpointer.end
    try await service.checkpointer.sync()
    await service.logCopies?.recordEnd(end)
  }

  // MARK: Files by their IDs

  /// Restores a deleted file and returns its new path.
  ///
  /// - Parameter path: the path to restore to, or nil for the file's last path.
  func restore(_ fileID: UUID, as path: String?) async throws(FileOperationError) -> String {
    let found = try await service.read {
      queries throws(DatabaseError) -> (InodeNumber, PathResolver.Entry)? in
      guard let inode = try await queries.inode(withID: fileID)?.attributes.inode,
        let (name, directory) = try await queries.lastName(of: inode)
      else { return nil }
      return (inode, (directory, name))
    }
    guard let (inode, last) = found else {
      throw FileOperationError(.notFound, "there is no deleted file \(fileID)")
    }
    let entry =
      if let path { try await resolver.entry(at: path, createsDirectories: true) } else {
        (directory: try await restoreDirectory(last.directory), name: last.name)
      }
    try await restore(inode, as: entry.name, in: entry.directory)
    try await sync()
    return try await service.read { queries throws(DatabaseError) in try await queries.path(of: inode) } ?? ""
  }

  /// Restores a directory and its ancestors if they are deleted, and returns the directory that now has its
  /// path.
  private func restoreDirectory(_ inode: InodeNumber) async throws(FileOperationError) -> InodeNumber {
    let (top, way) = try await service.read(isBrief: false) { queries throws(DatabaseError) in
      var top = inode
      var way = [DeletedName]()
      while let (name, parent) = try await queries.lastName(of: top),
        let deleted = try await queries.deletedNames(name, in: parent).first(where: { $0.file.inode == top })
      {
        way.append(deleted)
        top = parent
      }
      return (try await queries.inode(top)?.attributes, way)
    }
    guard let top, top.links > 0 else {
      throw FileOperationError(
        .notFound, "the file's directory can no longer be restored: choose another path")
    }
    var directory = top.inode
    for deleted in way.reversed() { directory = try await restore(deleted, as: deleted.name, in: directory) }
    return directory
  }

  // MARK: Trees

  func restore(
    _ request: RestoreRequest, report send: (RestoreReport) async -> Void
  ) async throws(FileOperationError) {
    let plan = try await plan(for: request)
    let first = request.destination == nil ? 1 : plan.target
    var pending = plan.steps.indices.filter { $0 >= first && plan.steps[$0].isNeeded }[...]
    var report = RestoreReport(plan, total: pending.count { plan.steps[$0].deleted != nil })
    // The inode that each finished step has left at its path.
    var placed: [Int: InodeNumber] = request.destination == nil ? [0: .root] : [:]
    var start: PathResolver.Entry?
    if let path = request.destination, !pending.isEmpty {
      start = try await resolver.entry(at: path, createsDirectories: true)
    }
    await send(report)
    while let next = pending.first {
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      // A step has to wait for the step that restores its parent directory.
      let indices = pending.prefix(Self.stepsAtOnce).prefix { $0 == next || plan.steps[$0].parent < next }
      pending = pending.dropFirst(indices.count)
      var entries: [Int: PathResolver.Entry] = [:]
      for index in indices {
        let step = plan.steps[index]
        entries[index] = (index == plan.target ? start : nil) ?? placed[step.parent].map { ($0, step.name) }
      }
      let outcomes = await run(entries, of: plan, hasDestination: start != nil)
      report.problems = []
      for index in indices {
        let count = plan.steps[index].deleted == nil ? 0 : 1
        switch outcomes[index] {
        case .placed(let inode):
          placed[index] = inode
          report.restored += count
        case .refused(let error):
          let names = plan.names(of: index, below: request.destination == nil ? 0 : plan.target)
          report.problems.append(
            try Self.problem(error, at: FileName.path(names, below: request.destination ?? "/")))
          report.skipped += count
        // The step was skipped because its parent directory failed, which has been reported already.
        case nil: report.skipped += count
        }
      }
      await send(report)
    }
    try await sync()
  }

  private func plan(for request: RestoreRequest) async throws(FileOperationError) -> RestorePlan {
    let path = try PathResolver.names(of: request.path)
    let destination = try await existing(at: request.destination)
    return try await service.scan { queries throws(DatabaseError) in
      RestorePlan(
        try await DeletionHistory(of: path, asOf: request.asOf, destination: destination, reading: queries))
    }
  }

  /// Runs steps concurrently. They are not cancelled, since mounts must be notified of every restored name.
  private func run(_ entries: [Int: PathResolver.Entry], of plan: RestorePlan, hasDestination: Bool) async
    -> [Int: Outcome]
  {
    await (EventLoop.current ?? service.group.next()).runUncancelled { [provenance = Provenance.current] in
      await withTaskGroup(of: (Int, Outcome).self) { group in
        for (index, entry) in entries {
          group.addTask {
            do throws(FileOperationError) {
              let inode = try await provenance.bind { () throws(FileOperationError) in
                try await place(index, of: plan, at: entry, hasDestination: hasDestination)
              }
              return (index, .placed(inode))
            } catch {
              return (index, .refused(error))
            }
          }
        }
        var outcomes: [Int: Outcome] = [:]
        for await (index, outcome) in group { outcomes[index] = outcome }
        return outcomes
      }
    }
  }

  private func place(
    _ index: Int, of plan: RestorePlan, at entry: PathResolver.Entry, hasDestination: Bool
  ) async throws(FileOperationError) -> InodeNumber {
    let step = plan.steps[index]
    let parent = plan.steps[plan.steps[index].parent]
    // Unless the request names a destination, a file is restored only into a directory that is at least as
    // restrictive as its original directory.
    if entry.directory != step.origin && !(index == plan.target && hasDestination) {
      let origin = try await service.inode(step.origin).attributes
      let directory = try await service.inode(entry.directory).attributes
      if !directory.protects(asWellAs: origin) { throw Self.foreignDirectory }
    }
    guard let deleted = step.deleted else { return try await copyDirectory(step.inode, to: entry) }
    return try await restore(
      deleted, as: entry.name, in: entry.directory,
      directoryModified: entry.directory == parent.inode ? parent.modified : nil)
  }

  /// Describes the refusal of one name. Other errors, such as a failure of the log, end the restoration.
  private static func problem(
    _ error: FileOperationError, at path: String
  ) throws(FileOperationError) -> RestoreReport.Problem {
    switch error.number {
    case .exists where error == foreignDirectory: .init(.exists, path, error.reason ?? "")
    case .exists: .init(.exists, path, "another file has this path, and is left as it is")
    case .stale: .init(.expired, path, "it was removed for good during the restoration")
    case .notFound, .tooManyLinks, .notDirectory, .nameTooLong: .init(.failed, path, "\(error)")
    default: throw error
    }
  }

  // MARK: Single names

  private var resolver: PathResolver {
    PathResolver(files: files, caller: service.configuration.owner, followsLinks: false)
  }

  /// Restores a name and returns the inode that has the name afterwards. An existing directory with that name
  /// takes the place of a deleted directory if it is at least as restrictive.
  private func restore(
    _ deleted: DeletedName, as name: ByteBuffer, in directory: InodeNumber,
    directoryModified: Timestamp? = nil
  ) async throws(FileOperationError) -> InodeNumber {
    do {
      try await restore(
        deleted.file.inode, as: name, in: directory, former: deleted, directoryModified: directoryModified)
      return deleted.file.inode
    } catch {
      guard error.number == .exists, let other = try await existing((directory, name)),
        other.inode == deleted.file.inode || (other.kind == .directory && deleted.file.kind == .directory)
      else { throw error }
      if other.inode != deleted.file.inode && !other.protects(asWellAs: deleted.file) {
        throw Self.foreignDirectory
      }
      return other.inode
    }
  }

  private func restore(
    _ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, former: DeletedName? = nil,
    directoryModified: Timestamp? = nil
  ) async throws(FileOperationError) {
    _ = try await service.submit(
      .restore(inode, name: name, in: directory, former: former, directoryModified: directoryModified))
    service.changes.publish([.name(name, in: directory), .inode(directory), .inode(inode)], from: files.id)
  }

  /// Returns the directory at `entry`. If the directory is missing, it is created empty, with the owner and
  /// the permissions of `source`.
  private func copyDirectory(
    _ source: InodeNumber, to entry: PathResolver.Entry
  ) async throws(FileOperationError) -> InodeNumber {
    if let other = try await existing(entry) {
      if other.kind != .directory { throw FileOperationError(.exists) }
      return other.inode
    }
    let original = try await service.inode(source).attributes
    // The copy has its owner from the start, so that a second run accepts a copy that a crash has left
    // unfinished.
    let owner = Caller(user: original.user, group: original.group, needsCheck: false)
    let copy = try await files.create(
      NewNode(.directory, mode: 0o700), as: entry.name, in: entry.directory, as: owner)
    try await files.copyAccess(of: original, to: copy.inode)
    return copy.inode
  }

  private func existing(at path: String?) async throws(FileOperationError) -> InodeNumber? {
    guard let path else { return nil }
    do { return try await resolver.inode(at: path, followsLast: false) } catch {
      if error.number == .notFound { return nil }
      throw error
    }
  }

  private func existing(_ entry: PathResolver.Entry) async throws(FileOperationError) -> FileAttributes? {
    try await service.read { queries throws(DatabaseError) in
      try await queries.lookUp(entry.name, in: entry.directory)
    }?.attributes
  }
}

extension RestoreReport {
  /// The report before the first step.
  fileprivate init(_ plan: RestorePlan, total: Int) {
    self.init()
    since = plan.since
    self.total = total
    restoredBefore = plan.restoredBefore
    older = plan.older
    problems = plan.losses.map { step, loss in
      let path = FileName.path(plan.names(of: step), below: "/")
      return switch loss {
      case .expired(let time):
        Problem(
          .expired, path,
          "what was deleted from this directory up to \(time) is gone: files.keep_deleted has passed, or a disk was full"
        )
      case .overwritten(let time):
        Problem(.overwritten, path, "the file was written at \(time), and its former content is not kept")
      }
    }
  }
}

extension FileService {
  /// Forgets the names that were deleted up to a time in milliseconds. This comes before their files are
  /// purged, so that their directories record the loss.
  func expireNames(until time: Int64) async throws(FileOperationError) {
    let end = Timestamp(nanoseconds: time * 1_000_000 + 999_999)
    while !Task.isCancelled {
      let times = try await read { queries throws(DatabaseError) in
        try await queries.deletionTimes(until: end, maximum: 2000)
      }
      guard let last = times.last else { return }
      _ = try await submit(.expireNames(until: last))
    }
  }
}
