import Chunks
import Core
import Disk
import Namespace
import Runtime

/// The changes of an open file that are not in the log yet: a state machine without I/O, which `FileService` drives.
///
/// A written stripe is first `dirty` in memory, then `storing` while its chunks are written, and then `stored` until a commit
/// records the chunks in the log. Reads look there in this order, and then at the committed stripes.
///
/// The driver holds the file's mutex for the events that change content, and from `beginCommit` to the commit's result.
struct WriteBuffer: Sendable {
  /// The work that an event leaves to the driver.
  struct Effects: Equatable {
    /// The growth of the dirty stripes, which count towards the limit for all files.
    var dirtyBytes = 0
    /// Stripes whose chunks can be removed after the next sync.
    var garbage: Set<FileStripe> = []
  }

  /// The location of a stripe's newest content.
  enum Source: Equatable {
    case memory
    case chunks(FileStripe)
    case hole
    /// The driver must query the tables, and pass the result to `remember`.
    case unknown
  }

  private struct Version: Hashable {
    let index: UInt64
    let version: UInt64

    init(_ stripe: FileStripe) { (index, version) = (stripe.index, stripe.version) }
  }

  /// The number of committed stripes to remember.
  static let committedMaximum = 4096

  /// The attributes with the size, stored bytes and times of uncommitted changes.
  private(set) var attributes: FileAttributes
  private(set) var coding: StripeCoding
  /// True if there is something to commit.
  private(set) var isModified = false
  /// True while no stripe of a new file was ever replaced or removed, so that the names of its first chunks are free.
  private(set) var hasFreshNames: Bool
  /// Rises whenever the committed stripes change, which invalidates queries that began before.
  private(set) var commits = 0

  private var dirty: [UInt64: StripeBuffer] = [:]
  private var storing: [UInt64: StripeBuffer] = [:]
  private var stored: [UInt64: FileStripe] = [:]
  /// The next commit removes the committed stripes from this index on, and those in `removed`.
  private var removedFrom: UInt64?
  private var removed: Set<UInt64> = []
  /// A cache of the tables; a nil value is a hole.
  private var committed: [UInt64: FileStripe?] = [:]
  /// The stripes that failed commits would have added or replaced. Their events may have reached the log all the same, so
  /// it is unknown which of them are live until a commit succeeds.
  private var doubtful: [Version: FileStripe] = [:]
  /// True if a user other than root has written since the last commit.
  private var dropsPrivileges = false
  private var isPostponed = false
  /// The reason why a stripe last returned from `storing` to `dirty`.
  private var storingError: FileOperationError?

  init(_ attributes: FileAttributes, coding: StripeCoding, isNew: Bool) {
    self.attributes = attributes
    self.coding = coding
    hasFreshNames = isNew
  }

  var stripeBytes: UInt64 { UInt64(coding.stripeBytes) }

  var uncommittedStripes: Int { dirty.count + storing.count + stored.count }

  /// True from a truncation to zero until its commit: the log still has the old content.
  var replacesContent: Bool { removedFrom == 0 }

  /// True if a commit would only empty the file.
  var holdsOnlyTruncation: Bool { replacesContent && attributes.size == 0 && !dropsPrivileges }

  /// True if a commit would remove the old content without storing any new one.
  var awaitsContent: Bool { replacesContent && uncommittedStripes == 0 }

  // MARK: Attributes

  /// Takes over stored attributes if they are newer, except those of uncommitted changes.
  mutating func update(_ newer: FileAttributes) {
    if newer.generation <= attributes.generation { return }
    let own = attributes
    attributes = newer
    if isModified {
      (attributes.size, attributes.storedBytes) = (own.size, own.storedBytes)
      (attributes.modified, attributes.changed) = (own.modified, max(own.changed, newer.changed))
    }
    if dropsPrivileges { attributes.dropPrivileges() }
  }

  mutating func update(_ inode: StoredInode) {
    update(inode.attributes)
    if isModified || attributes.storedBytes == 0 || inode.attributes.storedBytes == 0 { return }
    coding = coding.with(stripeBytes: inode.stripeBytes)
  }

  /// Uses a policy for new stripes, unless it would move the boundaries of existing ones.
  mutating func adopt(_ policy: StripeCoding) {
    if policy.stripeBytes == coding.stripeBytes || (attributes.size == 0 && !isModified) { coding = policy }
  }

  mutating func recordAccess(at time: Timestamp) { attributes.accessed = time }

  /// Clears the set-user-id bit with the next commit.
  mutating func dropPrivileges() {
    if !attributes.hasPrivileges { return }
    attributes.dropPrivileges()
    (dropsPrivileges, isModified) = (true, true)
  }

  mutating func forgetFreshNames() { hasFreshNames = false }

  private mutating func touch(at time: Timestamp) {
    (attributes.modified, attributes.changed, isModified) = (time, time, true)
  }

  // MARK: Reading

  func source(of index: UInt64) -> Source {
    if dirty[index] != nil || storing[index] != nil { return .memory }
    if let stripe = stored[index] { return .chunks(stripe) }
    return index >= removedFrom ?? .max || removed.contains(index) ? .hole : committedSource(of: index)
  }

  /// Returns the stripe that the log has, whatever has been written or removed since.
  func committedSource(of index: UInt64) -> Source {
    // A new file has no stripes other than those that were committed here.
    guard let known = committed[index] else { return hasFreshNames ? .hole : .unknown }
    return known.map { .chunks($0) } ?? .hole
  }

  /// Returns the part of a range that a stripe in memory has; nil if the stripe is not in memory.
  mutating func read(_ range: Range<Int>, of index: UInt64) -> ByteBuffer? {
    dirty[index]?.slice(clamped: range) ?? storing[index]?.slice(clamped: range)
  }

  /// All stripes of a file that has fresh names.
  var committedStripes: [FileStripe] { committed.values.compactMap(\.self) }

  /// Keeps the result of a query, unless the committed stripes have changed since it began.
  mutating func remember(_ stripes: [FileStripe], in range: Range<UInt64>, commits: Int) {
    if self.commits != commits { return }
    if committed.count > Self.committedMaximum { committed = [:] }
    for index in range { committed[index] = .some(nil) }
    for stripe in stripes { committed[stripe.index] = stripe }
  }

  /// Records that chunks of a committed stripe were moved.
  mutating func remember(moved stripe: FileStripe) {
    commits += 1
    if (committed[stripe.index] ?? nil)?.version == stripe.version { committed[stripe.index] = stripe }
    if stored[stripe.index]?.version == stripe.version { stored[stripe.index] = stripe }
    if doubtful[Version(stripe)] != nil { doubtful[Version(stripe)] = stripe }
  }

  /// Drops the cache of the tables, which may have other versions now.
  mutating func forgetCommittedStripes() {
    (committed, hasFreshNames) = ([:], false)
    commits += 1
  }

  /// Returns true if a stripe has new content that the log does not have yet.
  func hasUncommittedContent(of index: UInt64) -> Bool {
    dirty[index] != nil || storing[index] != nil || stored[index] != nil
  }

  // MARK: Changing content

  /// Announces a change, and returns the size of stripes, which a new policy no longer affects. New chunks are not orphans.
  mutating func beginChange() -> UInt64 {
    isModified = true
    return stripeBytes
  }

  /// Makes `content` the content of a stripe, without changing the size or the times.
  mutating func load(_ content: ByteBuffer, as index: UInt64) -> Effects {
    precondition(storing[index] == nil, "a stripe does not change while it is stored")
    isModified = true
    let former = dirty.updateValue(StripeBuffer(content), forKey: index)
    return Effects(dirtyBytes: content.count - (former?.count ?? 0))
  }

  /// Writes bytes into one stripe. Content that they do not replace must have been loaded.
  ///
  /// - Parameter replacedBytes: the length of a stripe that was not loaded, because the bytes replace all of it.
  mutating func write(
    _ bytes: ByteBuffer, at offset: UInt64, replacedBytes: Int = 0, time: Timestamp
  ) -> Effects {
    let (index, start) = (offset / stripeBytes, Int(offset % stripeBytes))
    precondition(start + bytes.count <= coding.stripeBytes, "a write stays within its stripe")
    precondition(storing[index] == nil, "a stripe does not change while it is stored")
    let growth = max(0, start + bytes.count - dirtyBytes(of: index))
    dirty[index, default: StripeBuffer()].write(bytes, at: start)
    attributes.size = max(attributes.size, offset + UInt64(bytes.count))
    attributes.storedBytes += UInt64(growth - replacedBytes)
    touch(at: time)
    return Effects(dirtyBytes: growth)
  }

  /// Cuts or extends the file.
  ///
  /// - Parameter last: a new version of the stripe in which the cut falls, without the bytes after the end.
  mutating func truncate(to size: UInt64, last: FileStripe? = nil, time: Timestamp) -> Effects {
    var effects = Effects()
    if size <= attributes.size {
      let end = (size + stripeBytes - 1) / stripeBytes
      removedFrom = min(removedFrom ?? end, end)
      for index in Array(dirty.keys) + stored.keys where index >= last?.index ?? end { drop(index, &effects) }
      precondition(storing.isEmpty, "a file is not cut while stripes are stored")
      if let last { stored[last.index] = last }
    }
    if size < attributes.size { hasFreshNames = false }
    (attributes.size, attributes.storedBytes) = (size, min(attributes.storedBytes, size))
    touch(at: time)
    return effects
  }

  /// Turns a whole stripe into a hole.
  mutating func punch(_ index: UInt64, time: Timestamp) -> Effects {
    precondition(storing[index] == nil, "a stripe does not change while it is stored")
    var effects = Effects()
    drop(index, &effects)
    removed.insert(index)
    hasFreshNames = false
    touch(at: time)
    return effects
  }

  /// Gives up what could not be committed, after the last handle is closed.
  mutating func close() -> Effects {
    var effects = Effects()
    for index in Array(dirty.keys) + stored.keys { drop(index, &effects) }
    (removedFrom, removed, isModified) = (nil, [], false)
    return effects
  }

  private mutating func drop(_ index: UInt64, _ effects: inout Effects) {
    effects.dirtyBytes -= dirty.removeValue(forKey: index)?.count ?? 0
    if let stripe = stored.removeValue(forKey: index), doubtful[Version(stripe)] == nil {
      effects.garbage.insert(stripe)
    }
  }

  // MARK: Storing

  func dirtyBytes(of index: UInt64) -> Int { dirty[index]?.count ?? 0 }

  func dirtyStripes(below end: UInt64) -> [UInt64] { dirty.keys.filter { $0 < end }.sorted() }

  /// Returns true while the chunks of a stripe, or with nil those of any stripe, are being written.
  func isStoring(_ index: UInt64?) -> Bool { index.map { storing[$0] != nil } ?? !storing.isEmpty }

  /// Returns the reason why stripes are still dirty after an attempt to store them.
  func storingError(below end: UInt64) -> FileOperationError? {
    dirty.keys.contains { $0 < end } ? storingError : nil
  }

  /// The offset at which newly stored stripes end and the first dirty one begins; nil if there is no such place.
  var storedEnd: UInt64? {
    guard storing.isEmpty, let first = dirty.keys.min(), first > 0, stored[first - 1] != nil else {
      return nil
    }
    return first * stripeBytes
  }

  /// Hands out a dirty stripe, whose chunks the driver writes. Then it calls `didStore` or `storingFailed`.
  mutating func takeForStoring(_ index: UInt64) -> (content: StripeBuffer, Effects)? {
    guard var content = dirty.removeValue(forKey: index) else { return nil }
    // A partial stripe is cached afterwards. In one piece, the encoder, readers and the cache all share it.
    if content.count < coding.stripeBytes { content.flatten() }
    storing[index] = content
    return (content, Effects(dirtyBytes: -content.count))
  }

  /// Returns the version for new chunks of a stripe: `proposed`, or 1 for the first ones, which have the plain names of WormFS.
  func version(of index: UInt64, proposed: UInt64) -> UInt64 {
    hasFreshNames && stored[index] == nil && committedSource(of: index) == .hole ? 1 : proposed
  }

  mutating func didStore(_ stripe: FileStripe) -> Effects {
    var effects = Effects()
    drop(stripe.index, &effects)
    (storing[stripe.index], stored[stripe.index]) = (nil, stripe)
    return effects
  }

  /// Keeps the content for the next attempt.
  mutating func storingFailed(_ index: UInt64, _ error: FileOperationError) -> Effects {
    (storingError, hasFreshNames) = (error, false)
    dirty[index] = storing.removeValue(forKey: index)
    return Effects(dirtyBytes: dirtyBytes(of: index))
  }

  // MARK: Committing

  /// Returns true if a periodic commit should leave the file out, which happens once while its content is being replaced. The
  /// commit might fall just after the truncation, and make an empty or partial file durable.
  mutating func postponeCommit() -> Bool {
    if !replacesContent || isPostponed { return false }
    isPostponed = true
    return true
  }

  /// Returns the change for the log, once all stripes are stored. A retry contains all that the failed commit had.
  func beginCommit() -> ContentChange {
    precondition(dirty.isEmpty && storing.isEmpty, "stripes are stored before their commit")
    return ContentChange(
      attributes.inode, size: attributes.size, stripeBytes: coding.stripeBytes,
      stripes: stored.values.sorted { $0.index < $1.index }, removedFrom: removedFrom,
      removed: removed.sorted(), modified: attributes.modified.nanoseconds, dropsPrivileges: dropsPrivileges)
  }

  /// Returns a change that only empties the file, to free space for its new content; nil unless `replacesContent`.
  func beginCommitOfTruncation() -> ContentChange? {
    guard replacesContent else { return nil }
    return ContentChange(
      attributes.inode, size: 0, stripeBytes: coding.stripeBytes, removedFrom: 0,
      modified: attributes.modified.nanoseconds)
  }

  /// - Parameters:
  ///   - replaced: the committed stripes that the change has replaced or removed.
  ///   - result: the attributes after the change.
  mutating func commitSucceeded(
    _ change: ContentChange, replaced: [FileStripe], result: FileAttributes
  ) -> Effects {
    // After a failed commit, `replaced` may contain the very stripes that this one has repeated.
    let garbage = (replaced + doubtful.values).filter { stored[$0.index]?.version != $0.version }
    let effects = Effects(garbage: Set(garbage))
    (removedFrom, removed, doubtful, isPostponed) = (nil, [], [:], false)
    commits += 1
    if let first = change.removedFrom { committed = committed.filter { $0.key < first } }
    for index in change.removed { committed[index] = .some(nil) }
    for stripe in change.stripes { committed[stripe.index] = stored.removeValue(forKey: stripe.index) }
    // A writer that waits for the mutex may have dropped the privileges meanwhile.
    if change.dropsPrivileges { dropsPrivileges = false }
    let isComplete = uncommittedStripes == 0 && change.size == attributes.size
    if isComplete { attributes.storedBytes = result.storedBytes }
    isModified = !isComplete || dropsPrivileges
    update(result)
    return effects
  }

  /// Keeps everything for the next commit.
  mutating func commitFailed(_ change: ContentChange, replaced: [FileStripe], _ error: FileOperationError) {
    // Only a refusal proves that there is no event.
    if error.number == .stale { return }
    for stripe in change.stripes + replaced { doubtful[Version(stripe)] = stripe }
    forgetCommittedStripes()
  }
}
