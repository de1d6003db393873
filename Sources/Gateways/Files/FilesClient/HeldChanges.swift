import Core
import FileInterface
import Namespace
import Runtime

/// The attributes that wait for the first flush of a new file, so that one call and one commit store them with the content.
///
/// Programs that unpack or copy a file write it, set its time, owner and mode, and close it. Any other use of the file ends the wait.
/// The node knows nothing of a change until then, so it cannot lose one.
final class HeldChanges: Sendable {
  struct Held: Sendable {
    let change: AttributeChange
    let before: FileAttributes
    let caller: Caller

    func applied(to file: FileAttributes) -> FileAttributes { change.applied(to: file, at: file.changed) }
  }

  private struct State {
    /// The files to which nothing has happened but their creation and its writes.
    var new: [InodeNumber: FileAttributes] = [:]
    var held: [InodeNumber: Held] = [:]
  }

  /// Held while a change is sent. A second flush with the same change could arrive after later ones.
  let sending = KeyedMutex<InodeNumber>()
  private let state = LockedValue(State())

  var all: [InodeNumber: Held] { state.withLock { $0.held } }

  func add(new file: FileAttributes) { state.withLock { $0.new[file.inode] = file } }

  /// Returns the attributes after the change; nil if the change cannot wait.
  func hold(_ change: AttributeChange, of file: RemoteFile, as caller: Caller) -> FileAttributes? {
    // A file with writes is flushed within seconds.
    let (writes, end, written) = (file.writes, file.end, file.version.modified)
    guard !writes.isEmpty, writes.allSatisfy(\.isDone), caller == file.caller else { return nil }
    return state.withLock { state in
      let whole = state.held[file.inode]?.change.followed(by: change) ?? change
      guard var before = state.new[file.inode], change.size == nil, whole.modified != nil,
        whole.mayWait(on: before)
      else { return nil }
      (before.size, before.changed) = (end, max(before.changed, written))
      before.storedBytes = min(end, UInt64(writes.reduce(0) { $0 + $1.bytes.count }))
      let held = Held(change: whole, before: before, caller: caller)
      state.held[file.inode] = held
      return held.applied(to: before)
    }
  }

  /// Lets no further change of a file wait, or with nil of any file that is open now.
  func seal(_ inode: InodeNumber?) {
    state.withLock { if let inode { $0.new[inode] = nil } else { $0.new = [:] } }
  }

  func remove(_ inode: InodeNumber) { state.withLock { ($0.new[inode], $0.held[inode]) = (nil, nil) } }
}

extension RemoteFileSystem {
  /// Precedes a call whose effect or permission depends on the attributes of a file.
  func storeHeldChange(of inode: InodeNumber) async throws(FileOperationError) {
    files.changes.seal(inode)
    if files.changes.all[inode] != nil { try await storeWrites(of: inode) }
  }

  func storeHeldChange(of name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    files.changes.seal(nil)
    if files.changes.all.isEmpty { return }
    try await storeHeldChange(of: try await lookUp(name, in: directory, as: caller).inode)
  }
}
