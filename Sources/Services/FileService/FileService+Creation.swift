import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Projections
import Runtime

/// A file that a program has created, and that the log does not have yet.
struct DeferredCreation {
  var file: NewFile
  let path: String?
  let provenance = Provenance.current
  /// False from the first attempt to record it.
  var takesChanges = true
}

/// The commands of a service. A command that has failed may take effect all the same, so neither a plan nor the cache of a client can
/// rely on what the tables have shown meanwhile.
struct CommandActivity {
  /// A plan is outdated once this has changed.
  private(set) var serial = 0
  private var running = 0
  /// The serial at the last failure, until a later command has succeeded.
  private var failure: Int?
  /// True from a failure until the clients are told to drop their caches.
  var hasUnpublishedFailure = false

  var isSettled: Bool { running == 0 && failure == nil }

  mutating func begin() { (running, serial) = (running + 1, serial + 1) }
  mutating func end() { running -= 1 }
  mutating func outdatePlans() { serial += 1 }
  mutating func noteFailure() { (failure, hasUnpublishedFailure) = (serial, true) }

  mutating func noteSuccess(ofCommandSentAt sent: Int) {
    if let last = failure, sent > last { failure = nil }
  }
}

/// Creating a file, writing it and setting its time, owner and mode would take four commands. If one program does that alone, the
/// creation waits in memory until the file is closed, and one command records all of it.
///
/// No other program can tell: every query and every other command has the creation recorded first. So at most one waits, and the
/// tables stay as they were when it was planned.
extension FileService {
  /// Returns the attributes of a new file; nil if other commands are at work, with which it should share a transaction.
  func deferCreation(
    of node: NewInode, name: ByteBuffer, in directory: InodeNumber, as caller: Caller, by client: UUID
  ) async throws(FileOperationError) -> FileAttributes? {
    guard !chunks.isInCluster, namespace.refusal == nil,
      let serial = state.withLock({ $0.creation == nil && $0.activity.isSettled ? $0.activity.serial : nil })
    else { return nil }
    try await checkPathLocks(against: .name(name, in: directory), by: client)
    let now = clock.now()
    let (plan, parent) = try await read { queries throws(DatabaseError) in
      (
        try await queries.plan(node, name: name, in: directory, as: caller, at: now),
        try await queries.path(of: directory)
      )
    }
    let creation = DeferredCreation(
      file: try plan.get(), path: parent.map { FileName.path([name], below: $0) })
    return state.withLock { state in
      guard state.activity.serial == serial else { return nil }
      state.creation = creation
      state.activity.outdatePlans()
      return creation.file.attributes
    }
  }

  /// Returns nil unless the creation of the file waits.
  func deferredCreation(of inode: InodeNumber) -> DeferredCreation? {
    state.withLock { $0.creation?.file.attributes.inode == inode ? $0.creation : nil }
  }

  /// Adds a change of attributes to a creation that waits. Returns false if it needs a command of its own.
  func deferChange(_ change: AttributeChange, of file: OpenFile) async -> Bool {
    guard deferredCreation(of: file.inode) != nil else { return false }
    // A commit that has begun would miss the new time.
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    let now = clock.now()
    return state.withLock { state in
      // A write or a new owner clears the set-user-id bit, so with it the order of the calls matters.
      guard let creation = state.creation, creation.file.attributes.inode == file.inode,
        creation.takesChanges,
        (creation.file.attributes.mode | (change.mode ?? 0)) & 0o6000 == 0
      else { return false }
      let set = file.withBuffer { $0.set(change, at: now) }
      let earlier = creation.file.change
      state.creation?.file.change = AttributeChange(
        mode: change.mode ?? earlier.mode, user: change.user ?? earlier.user,
        group: change.group ?? earlier.group,
        accessed: change.accessed == nil ? earlier.accessed : .at(set.accessed),
        modified: change.modified == nil ? earlier.modified : .at(set.modified))
      return true
    }
  }

  /// Records the creation that waits, if any does. After an error it waits on, since no other file may get its number.
  ///
  /// - Returns: nil unless `content` belongs to that file, and was recorded with it.
  @discardableResult
  func recordCreation(with content: ContentChange? = nil) async throws(FileOperationError)
    -> NamespaceDomain.Reply?
  {
    if state.withLock({ $0.creation == nil }) { return nil }
    await recordingCreation.lock()
    defer { recordingCreation.unlock() }
    let waiting = state.withLock { state in
      state.creation?.takesChanges = false
      return state.creation
    }
    guard let waiting else { return nil }
    var file = waiting.file
    // The content has the newest time, whether a write or a call has set it.
    if content?.inode == file.attributes.inode { (file.content, file.change.modified) = (content, nil) }
    let reply = try await waiting.provenance.bind { [file] () throws(FileOperationError) in
      try await send(.createFile(file), id: nil)
    }
    state.withLock { $0.creation = nil }
    // Queries may have gone on without the file while the log was failing.
    publishFailures()
    return file.content == nil ? nil : reply
  }

  func recordCreation(of file: OpenFile) async throws(FileOperationError) {
    if deferredCreation(of: file.inode) != nil { try await recordCreation() }
  }

  /// Records the attributes that wait for the content of a file, before something is decided by the tables.
  func recordAttributes(of inode: InodeNumber) async throws(FileOperationError) {
    if let file = openFile(inode), file.withBuffer({ $0.waiting != AttributeChange() }) {
      try await commit(file)
    }
  }

  /// For queries, which go on without the log.
  func recordCreationIfPossible() async {
    if state.withLock({ $0.creation == nil }) { return }
    if namespace.refusal != nil { return state.withLock { $0.activity.noteFailure() } }
    do { try await recordCreation() } catch {
      logger.debug("recording a new file failed", ["cause": .error(error)])
    }
  }
}
