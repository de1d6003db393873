import Chunks
import Core
import FileInterface
import Files
import Namespace
import Runtime

/// A file that is open, with the content that is not in the log yet.
///
/// Written content goes through three places: `buffers` in memory, `encoding` while its chunks are written, and `stored`
/// until a commit tells the log of the chunks. Reads look there in this order, and then at the committed stripes.
final class OpenFile: Sendable {
  struct State: ~Copyable {
    /// With the size and times of uncommitted writes.
    var attributes: FileAttributes
    /// The bytes of a stripe that is not the last.
    var coding: StripeCoding
    /// The folder of the chunks on each disk.
    let folder: String
    var handles = 0
    var buffers: [UInt64: StripeBuffer] = [:]
    var encoding: [UInt64: StripeBuffer] = [:]
    var stored: [UInt64: FileStripe] = [:]
    /// Committed stripes that the next commit removes, because their range was emptied.
    var removed: Set<UInt64> = []
    /// Committed stripes that were looked up; nil: there is none.
    var committed: [UInt64: FileStripe?] = [:]
    /// True if the size, the content or the times have changed since the last commit.
    var isModified = false
    /// True if another user than root has written since the last commit.
    var dropsPrivileges = false
    /// True while no stripe of the file was ever written and replaced, so that the names of its first chunks are free.
    var hasFreshNames: Bool
    var commits = 0
    /// True if a commit has failed whose event may reach the log all the same.
    var isCommitUncertain = false
    /// The path for the headers of chunks; nil until it is needed.
    var path: String?
    /// The reason why a stripe last returned from `encoding` to `buffers`.
    var error: FileOperationError?
    /// The number of failed syncs of the disks before the first uncommitted chunk was written.
    var syncFailures: Int?
    /// They check again when a stripe is stored.
    var waiting: [Waiter<Bool>] = []

    var uncommittedStripes: Int { buffers.count + encoding.count + stored.count }

    /// True while the size of stripes may still change.
    var isEmpty: Bool { attributes.size == 0 && !isModified }
  }

  let inode: InodeNumber
  let fileID: UUID
  let state: LockedValue<State>
  /// Held while the content is changed or committed.
  let mutex = AsyncMutex()

  /// Committed stripes to remember.
  private static let committedMaximum = 4096

  init(_ attributes: FileAttributes, coding: StripeCoding, folder: String, isNew: Bool) {
    inode = attributes.inode
    fileID = attributes.fileID
    state = LockedValue(State(attributes: attributes, coding: coding, folder: folder, hasFreshNames: isNew))
  }

  var attributes: FileAttributes { state.withLock { $0.attributes } }

  /// Clears the set-user-id bit with the next commit.
  func dropPrivileges() {
    state.withLock { state in
      if !state.attributes.hasPrivileges { return }
      state.attributes.dropPrivileges()
      (state.dropsPrivileges, state.isModified) = (true, true)
    }
  }

  /// Takes over stored attributes if they are newer, except those of uncommitted writes, and returns the result.
  @discardableResult
  func update(_ attributes: FileAttributes) -> FileAttributes {
    state.withLock { state in
      if attributes.generation <= state.attributes.generation { return state.attributes }
      let (size, modified) = (state.attributes.size, state.attributes.modified)
      state.attributes = attributes
      if state.isModified { (state.attributes.size, state.attributes.modified) = (size, modified) }
      if state.dropsPrivileges { state.attributes.dropPrivileges() }
      return state.attributes
    }
  }

  func update(_ inode: StoredInode) {
    if update(inode.attributes).storedBytes == 0 || inode.attributes.storedBytes == 0 { return }
    state.withLock { $0.coding = $0.coding.with(stripeBytes: inode.stripeBytes) }
  }

  // MARK: Committed stripes

  /// Keeps the result of a query, unless the file has had another commit since it began.
  func remember(_ stripes: [FileStripe], in range: Range<UInt64>, commits: Int) {
    state.withLock { state in
      if state.commits != commits { return }
      if state.committed.count > Self.committedMaximum { state.committed = [:] }
      for index in range { state.committed[index] = .some(nil) }
      for stripe in stripes { state.committed[stripe.index] = stripe }
    }
  }

  /// Records that chunks of a stripe were moved.
  func remember(_ moved: FileStripe) {
    state.withLock { state in
      state.commits += 1
      if (state.committed[moved.index] ?? nil)?.version == moved.version {
        state.committed[moved.index] = moved
      }
    }
  }

  // MARK: Chunks that are being written

  /// Waits until a stripe, or none at all, is being encoded.
  func awaitEncoding(of stripe: UInt64? = nil) async {
    var isDone = false
    while !isDone {
      isDone = await suspend { (waiter: Waiter<Bool>) in
        let isDone = state.withLock { state in
          let isDone = stripe.map { state.encoding[$0] == nil } ?? state.encoding.isEmpty
          if !isDone { state.waiting.append(waiter) }
          return isDone
        }
        if isDone { waiter.resume(returning: true) }
      }
    }
  }

  /// Records the result of storing a stripe, and wakes those who wait for it.
  func finishEncoding(_ index: UInt64, _ result: Result<FileStripe, FileOperationError>) {
    let waiting = state.withLock { state in
      let buffer = state.encoding.removeValue(forKey: index)
      switch result {
      case .success(let stripe): state.stored[index] = stripe
      case .failure(let error):
        state.error = error
        state.hasFreshNames = false
        // Kept for the next attempt, unless it was written again.
        if let buffer, state.buffers[index] == nil { state.buffers[index] = buffer }
      }
      defer { state.waiting = [] }
      return state.waiting
    }
    for waiter in waiting { waiter.resume(returning: false) }
  }
}
