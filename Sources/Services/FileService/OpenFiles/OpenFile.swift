import Chunks
import Core
import Namespace
import Observability
import Runtime

/// A file that is open, shared by all its handles.
final class OpenFile: Sendable {
  struct State: ~Copyable {
    var buffer: WriteBuffer
    var handles = 0
    /// The last version of each stripe that was written, until a commit has made that version durable.
    var unsynced: [UInt64: UnsyncedStripe] = [:]
    /// The value of `PolicyState.policyChanges` when the buffer's policy was looked up.
    var policyChanges = 0
    /// True if a call has failed for lack of disks or space while a truncation was not committed. The `close`
    /// that follows must not commit the truncation.
    var isReplacementRefused = false
    /// The principals of the changes that are not committed. Any task may commit these changes.
    var writers: Set<String> = []
    /// The offset after the last read.
    var readEnd: UInt64 = 0
    /// Tasks that wait until stripes are stored.
    fileprivate var waiting: [Waiter<Bool>] = []
  }

  let inode: InodeNumber
  let fileID: UUID
  /// The folder of the chunks on each disk.
  let folder: String
  let state: LockedValue<State>
  /// Held while the content is changed or committed.
  let mutex = AsyncMutex()

  init(_ attributes: FileAttributes, coding: StripeCoding, folder: String, isNew: Bool) {
    inode = attributes.inode
    fileID = attributes.fileID
    self.folder = folder
    state = LockedValue(State(buffer: WriteBuffer(attributes, coding: coding, isNew: isNew)))
  }

  func withBuffer<Output>(_ body: (inout WriteBuffer) -> Output) -> Output {
    state.withLock { body(&$0.buffer) }
  }

  var attributes: FileAttributes { withBuffer { $0.attributes } }
  var coding: StripeCoding { withBuffer { $0.coding } }
  var isModified: Bool { withBuffer { $0.isModified } }
  var isClosed: Bool { state.withLock { $0.handles == 0 } }

  /// Records that the current request changes the content. The caller holds the mutex, or is the only user of the file.
  func noteWriter() {
    guard let actor = Provenance.current.actor else { return }
    state.withLock { _ = $0.writers.insert(actor) }
  }

  /// The provenance for the event that commits the changes.
  var provenance: Provenance {
    let writers = state.withLock { $0.writers }
    return writers.isEmpty ? .current : Provenance.current.by(writers.sorted().joined(separator: ","))
  }

  /// Clears the set-user-id bit with the next commit.
  func dropPrivileges() { withBuffer { $0.dropPrivileges() } }

  /// Adopts stored attributes if they are newer, keeping the values of uncommitted changes, and returns the
  /// result.
  @discardableResult
  func update(_ attributes: FileAttributes) -> FileAttributes {
    withBuffer { buffer in
      buffer.update(attributes)
      return buffer.attributes
    }
  }

  /// The content of deferred stripes, which goes into the journal with each attempt to commit these stripes.
  func journaled(of stripes: [FileStripe]) -> [ByteBuffer] {
    state.withLock { state in stripes.compactMap { state.unsynced[$0.index]?.journaled } }
  }

  /// Records that chunks of a stripe were moved.
  func remember(_ moved: FileStripe) { withBuffer { $0.remember(moved: moved) } }

  /// The location of a stripe's chunks.
  func location(of stripe: FileStripe) -> StoredStripe {
    StoredStripe(
      stripe, of: stripe.origin ?? FileStripe.Origin(fileID: fileID, folder: folder),
      stripeBytes: coding.stripeBytes)
  }

  /// Waits while the chunks of a stripe are being written. If `index` is nil, waits for all stripes.
  func awaitStoring(of index: UInt64? = nil) async {
    var isStoring = withBuffer { $0.isStoring(index) }
    while isStoring {
      isStoring = await suspend { (waiter: Waiter<Bool>) in
        let waits = state.withLock { state in
          let waits = state.buffer.isStoring(index)
          if waits { state.waiting.append(waiter) }
          return waits
        }
        if !waits { waiter.resume(returning: false) }
      }
    }
  }

  /// Makes the callers of `awaitStoring` check again.
  func wakeWaiters() {
    let waiting = state.withLock { state in
      defer { state.waiting = [] }
      return state.waiting
    }
    for waiter in waiting { waiter.resume(returning: true) }
  }
}
