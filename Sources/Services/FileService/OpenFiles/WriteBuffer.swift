import Chunks
import Core
import Disk
import Namespace
import Runtime

/// The changes of an open file that are not in the log yet: a state machine without I/O, which `FileService`
/// drives.
///
/// A written stripe is first `dirty` in memory, then `storing` while its chunks are written, and then
/// `stored` until a commit records the chunks in the log. Reads look there in this order, and then at the
/// committed stripes.
///
/// Patches pass through the same states under their own indexes. A stripe that is written again, or removed,
/// takes all its earlier patches with it.
///
/// The driver holds the file's mutex for the events that change content, and from `beginCommit` to the
/// commit's result.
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

  /// A stripe or a patch, as far as it lies in the range of a read.
  struct Layer: Equatable {
    let index: UInt64
    /// The range of the stripe in which the layer has content.
    let extent: Range<Int>
    /// The chunks of the layer, or nil if the layer is in memory.
    let chunks: FileStripe?
    /// The bytes in the range of the read, if the layer is in memory.
    let bytes: ByteBuffer?
  }

  private struct Version: Hashable {
    let index: UInt64
    let version: UInt64

    init(_ stripe: FileStripe) {
      index = stripe.index
      version = stripe.version
    }
  }

  /// The number of committed stripes and patches to remember.
  static let committedMaximum = 16_384
  /// Patches may cover a quarter of a stripe, which then takes 1.5 times its space at 4+2. The next write merges them.
  private static let blocksPerPatch = 4
  private static let patchesMaximum = 256
  /// More new patches in one commit take longer to store than their stripe.
  private static let dirtyPatchesMaximum = 16

  /// The attributes with the size, stored bytes and times of uncommitted changes.
  private(set) var attributes: FileAttributes
  private(set) var coding: StripeCoding
  /// True if there is something to commit.
  private(set) var isModified = false
  /// True while no stripe of a new file was ever replaced or removed, so that the chunk names of version 1
  /// are still unused.
  private(set) var hasFreshNames: Bool
  /// True if the file may have stripes that it got as a copy; nil until the tables were queried. Only
  /// emptying the file clears the flag.
  var isCopy: Bool?
  /// A counter that rises whenever the committed stripes change, which invalidates queries that began
  /// earlier.
  private(set) var commits = 0
  /// The details of the client's request that go into the next commit.
  var request = ContentChange.Request()

  private var dirty: [UInt64: StripeBuffer] = [:]
  private var storing: [UInt64: StripeBuffer] = [:]
  private var stored: [UInt64: FileStripe] = [:]
  /// The next commit removes the committed stripes from this index on, and the stripes in `removed`.
  private var removedFrom: UInt64?
  private var removed: Set<UInt64> = []
  /// A cache of the tables that maps each stripe's index to the stripe and its patches, keyed by their
  /// indexes. A hole has an empty entry.
  private var committed: [UInt64: [UInt64: FileStripe]] = [:]
  /// An upper bound on the number of entries in `committed`.
  private var rememberedCount = 0
  /// True if the cache may have stripes that another file has written.
  private var hasSharedStripes = false
  /// The stripes that failed commits would have added or replaced. Their events may have reached the log all the same, so
  /// it is unknown which of them are live until a commit succeeds.
  private var doubtful: [Version: FileStripe] = [:]
  /// True if a user other than root has written since the last commit.
  private var dropsPrivileges = false
  private var isPostponed = false
  /// The time of the last uncommitted change, if a program has set another modification time since.
  private var lastChange: Timestamp?
  /// The reason why a stripe last returned from `storing` to `dirty`.
  private var storingError: FileOperationError?

  init(_ attributes: FileAttributes, coding: StripeCoding, isNew: Bool) {
    self.attributes = attributes
    self.coding = coding
    hasFreshNames = isNew
    if isNew { isCopy = false }
  }

  var stripeBytes: UInt64 { UInt64(coding.stripeBytes) }

  var uncommittedStripes: Int { dirty.count + storing.count + stored.count }

  /// The indexes of the stripes that have new content or new patches.
  var changedStripes: Set<UInt64> {
    Set((Array(dirty.keys) + storing.keys + stored.keys).map(StripeIndex.base(of:)))
  }
  /// True from a truncation to zero until its commit: the log still has the old content.
  var replacesContent: Bool { removedFrom == 0 }

  /// True if a commit would only empty the file.
  var holdsOnlyTruncation: Bool { replacesContent && attributes.size == 0 && !dropsPrivileges }

  /// True if a commit would remove the old content without storing any new content.
  var awaitsContent: Bool { replacesContent && uncommittedStripes == 0 }

  // MARK: Attributes

  /// Adopts stored attributes if they are newer, keeping the values of uncommitted changes.
  mutating func update(_ newer: FileAttributes) {
    if newer.generation <= attributes.generation { return }
    let own = attributes
    attributes = newer
    if isModified {
      attributes.size = own.size
      attributes.storedBytes = own.storedBytes
      attributes.modified = own.modified
      attributes.changed = max(own.changed, newer.changed)
    }
    if dropsPrivileges { attributes.dropPrivileges() }
  }

  mutating func update(_ inode: StoredInode) {
    update(inode.attributes)
    if isModified || attributes.storedBytes == 0 || inode.attributes.storedBytes == 0 { return }
    coding = coding.with(stripeBytes: inode.stripeBytes)
  }

  /// Uses a policy for new stripes, unless it would move the boundaries of existing stripes.
  mutating func adopt(_ policy: StripeCoding) {
    if policy.stripeBytes == coding.stripeBytes || (attributes.size == 0 && !isModified) { coding = policy }
  }

  /// Sets the time that the next commit records.
  mutating func setModified(_ time: Timestamp) {
    lastChange = written
    attributes.modified = time
    isModified = true
  }

  /// The time for new chunks, by which a salvage finds the newest content.
  var written: Timestamp { lastChange ?? attributes.modified }

  mutating func recordAccess(at time: Timestamp) { attributes.accessed = time }

  /// Clears the set-user-id bit with the next commit.
  mutating func dropPrivileges() {
    if !attributes.hasPrivileges { return }
    attributes.dropPrivileges()
    dropsPrivileges = true
    isModified = true
  }

  mutating func forgetFreshNames() { hasFreshNames = false }

  private mutating func touch(at time: Timestamp) {
    attributes.modified = time
    attributes.changed = time
    lastChange = nil
    isModified = true
  }

  // MARK: Reading

  func source(of index: UInt64) -> Source {
    if dirty[index] != nil || storing[index] != nil { return .memory }
    if let stripe = stored[index] { return .chunks(stripe) }
    return isSuperseded(StripeIndex.base(of: index)) ? .hole : committedSource(of: index)
  }

  /// True if the next commit replaces or removes a stripe, and so its committed patches.
  private func isSuperseded(_ stripe: UInt64) -> Bool {
    stripe >= removedFrom ?? .max || removed.contains(stripe) || hasUncommittedContent(of: stripe)
  }

  /// Returns the stripe that the log has, whatever has been written or removed since.
  func committedSource(of index: UInt64) -> Source {
    guard let known = committed(StripeIndex.base(of: index)) else { return .unknown }
    return known[index].map { .chunks($0) } ?? .hole
  }

  /// Returns a stripe and its patches as the log has them; nil if they are not cached.
  func committed(_ stripe: UInt64) -> [UInt64: FileStripe]? {
    // A new file has no stripes other than those that were committed here.
    committed[stripe] ?? (hasFreshNames ? [:] : nil)
  }

  /// Returns the indexes of the patches that lie on a stripe now; nil if they are unknown.
  private func patches(of stripe: UInt64) -> Set<UInt64>? {
    let indexes = StripeIndex.patches(of: stripe)
    guard let known = isSuperseded(stripe) ? [:] : committed(stripe) else { return nil }
    var patches = Set(known.keys.lazy.filter(indexes.contains))
    for keys in [dirty.keys, storing.keys] { patches.formUnion(keys.lazy.filter(indexes.contains)) }
    return patches.union(stored.keys.lazy.filter(indexes.contains))
  }

  /// Returns the indexes of the patches that may matter for a read, in order. For a few blocks, their cost does not depend on the
  /// other patches of the stripe.
  private func patches(of stripe: UInt64, for range: Range<Int>) -> [UInt64]? {
    // Beyond the stripe's own content, later patches determine whether the range reads as zeros or is past
    // the end.
    guard 1...Self.dirtyPatchesMaximum * StripeIndex.blockBytes ~= range.count,
      case .chunks(let base) = source(of: stripe),
      range.upperBound <= min(base.contentBytes, StripeIndex.patchedBytesMaximum)
    else { return patches(of: stripe)?.sorted() }
    return StripeIndex.blocks(of: range).map { StripeIndex.patch(ofBlock: $0, in: stripe) }
  }

  /// Returns a stripe and its patches, in this order, as far as they make up a range or show where it ends; nil if they are unknown.
  mutating func layers(of stripe: UInt64, in range: Range<Int>) -> [Layer]? {
    guard let patches = patches(of: stripe, for: range) else { return nil }
    var layers: [Layer] = []
    for index in [stripe] + patches {
      let start = StripeIndex.start(of: index)
      switch source(of: index) {
      case .unknown: return nil
      case .hole: continue
      case .chunks(let found):
        layers.append(
          Layer(index: index, extent: start..<start + found.contentBytes, chunks: found, bytes: nil))
      case .memory:
        let extent = start..<start + (dirty[index] ?? storing[index] ?? StripeBuffer()).count
        let part = range.clamped(to: extent)
        let bytes = read(part.lowerBound - start..<part.upperBound - start, of: index)
        layers.append(Layer(index: index, extent: extent, chunks: nil, bytes: bytes))
      }
    }
    return layers.filter { $0.extent.upperBound > range.lowerBound }
  }

  /// Returns the part of a range that a stripe in memory has; nil if the stripe is not in memory.
  mutating func read(_ range: Range<Int>, of index: UInt64) -> ByteBuffer? {
    dirty[index]?.slice(clamped: range) ?? storing[index]?.slice(clamped: range)
  }

  /// All committed stripes. The list is complete only while `hasFreshNames` is true.
  var committedStripes: [FileStripe] { committed.values.flatMap(\.values) }

  /// Caches stripes with all their patches, unless the committed stripes have changed since their query
  /// began.
  mutating func remember(_ stripes: [FileStripe], in range: Range<UInt64>, commits: Int) {
    if self.commits != commits { return }
    if rememberedCount > Self.committedMaximum {
      // An arbitrary quarter is evicted, since files that outgrow the cache are read either randomly or only
      // once.
      for (position, index) in Array(committed.keys).enumerated() where position.isMultiple(of: 4) {
        committed[index] = nil
      }
      rememberedCount = committed.values.reduce(0) { $0 + max(1, $1.count) }
    }
    rememberedCount += range.count + stripes.count(where: \.isPatch)
    for index in range { committed[index] = [:] }
    for stripe in stripes { committed[stripe.base]?[stripe.index] = stripe }
    hasSharedStripes = hasSharedStripes || stripes.contains { $0.origin != nil }
  }

  /// Records that chunks of a stripe that this file has written were moved.
  mutating func remember(moved stripe: FileStripe) {
    commits += 1
    if let known = committed[stripe.base]?[stripe.index], known.version == stripe.version, known.origin == nil
    {
      committed[stripe.base]?[stripe.index] = stripe
    }
    if stored[stripe.index]?.version == stripe.version { stored[stripe.index] = stripe }
    if doubtful[Version(stripe)] != nil { doubtful[Version(stripe)] = stripe }
  }

  /// Drops the cache of the tables, which may have other versions now.
  mutating func forgetCommittedStripes() {
    committed = [:]
    rememberedCount = 0
    hasFreshNames = false
    commits += 1
  }

  mutating func forgetSharedStripes() {
    if hasSharedStripes { forgetCommittedStripes() }
  }

  /// Returns true if a stripe has new content that the log does not have yet.
  func hasUncommittedContent(of index: UInt64) -> Bool {
    dirty[index] != nil || storing[index] != nil || stored[index] != nil
  }

  // MARK: Changing content

  /// Marks the file as modified, and returns the stripe size. From now on, a new policy cannot change that
  /// size, and the file's new chunks do not count as orphans.
  mutating func beginChange() -> UInt64 {
    isModified = true
    return stripeBytes
  }

  /// Makes `content`, which includes the patches, the content of a stripe, without changing the size or the times.
  mutating func load(_ content: ByteBuffer, as index: UInt64) -> Effects {
    precondition(!isStoring(index), "a stripe does not change while it is stored")
    isModified = true
    let former = dirty.updateValue(StripeBuffer(content), forKey: index)
    var effects = Effects(dirtyBytes: content.count - (former?.count ?? 0))
    dropPatches(of: index, &effects)
    return effects
  }

  /// Returns true if a write should become patches, or nil if the committed stripe has to be loaded first.
  func takesPatches(for range: Range<Int>, of index: UInt64) -> Bool? {
    let blocks = StripeIndex.blocks(of: range)
    guard blocks.count <= Self.dirtyPatchesMaximum, coding.stripeBytes <= StripeIndex.patchedBytesMaximum
    else { return false }
    guard case .chunks(let stripe) = source(of: index) else {
      return source(of: index) == .unknown ? nil : false
    }
    guard let present = patches(of: index) else { return nil }
    let new = Set(blocks.map { StripeIndex.patch(ofBlock: $0, in: index) })
    let maximum = min(stripe.contentBytes / StripeIndex.blockBytes / Self.blocksPerPatch, Self.patchesMaximum)
    return new.union(present).count <= maximum
      && new.union(present.filter { dirty[$0] != nil }).count <= Self.dirtyPatchesMaximum
  }

  /// Writes bytes into one block, which becomes a patch.
  ///
  /// - Parameter former: the content of the block, unless the bytes replace all of it.
  mutating func patch(_ bytes: ByteBuffer, at offset: UInt64, over former: ByteBuffer, time: Timestamp)
    -> Effects
  {
    let (block, start) = Int(offset % stripeBytes).quotientAndRemainder(dividingBy: StripeIndex.blockBytes)
    let index = StripeIndex.patch(ofBlock: block, in: offset / stripeBytes)
    precondition(start + bytes.count <= StripeIndex.blockBytes, "a write stays within its block")
    precondition(storing[index] == nil, "a patch does not change while it is stored")
    var content = StripeBuffer(former)
    content.write(bytes, at: start)
    let replaced = dirty.updateValue(content, forKey: index)
    attributes.size = max(attributes.size, offset + UInt64(bytes.count))
    touch(at: time)
    return Effects(dirtyBytes: content.count - (replaced?.count ?? 0))
  }

  /// Writes bytes into one stripe. Content that they do not replace must have been loaded.
  ///
  /// - Parameter replacedBytes: the length of a stripe that was not loaded, because the bytes replace all of it.
  mutating func write(
    _ bytes: ByteBuffer, at offset: UInt64, replacedBytes: Int = 0, time: Timestamp
  ) -> Effects {
    let index = offset / stripeBytes
    let start = Int(offset % stripeBytes)
    precondition(start + bytes.count <= coding.stripeBytes, "a write stays within its stripe")
    precondition(storing[index] == nil, "a stripe does not change while it is stored")
    let growth = max(0, start + bytes.count - dirtyBytes(of: index))
    var effects = Effects(dirtyBytes: growth)
    if dirty[index] == nil { dropPatches(of: index, &effects) }
    dirty[index, default: StripeBuffer()].write(bytes, at: start)
    attributes.size = max(attributes.size, offset + UInt64(bytes.count))
    attributes.storedBytes += UInt64(growth - replacedBytes)
    touch(at: time)
    return effects
  }

  /// Extends the file by a stripe whose chunks another node has written.
  mutating func append(_ stripe: FileStripe, time: Timestamp) {
    precondition(stripe.index * stripeBytes >= attributes.size, "the stripe replaces no content")
    stored[stripe.index] = stripe
    attributes.size = stripe.index * stripeBytes + UInt64(stripe.contentBytes)
    attributes.storedBytes += UInt64(stripe.contentBytes)
    touch(at: time)
  }

  /// Cuts or extends the file.
  ///
  /// - Parameter last: a new version of the stripe in which the cut falls, without the bytes after the end.
  mutating func truncate(to size: UInt64, last: FileStripe? = nil, time: Timestamp) -> Effects {
    var effects = Effects()
    if size <= attributes.size {
      let end = (size + stripeBytes - 1) / stripeBytes
      removedFrom = min(removedFrom ?? end, end)
      for index in Array(dirty.keys) + stored.keys where StripeIndex.base(of: index) >= last?.index ?? end {
        drop(index, &effects)
      }
      precondition(storing.isEmpty, "a file is not cut while stripes are stored")
      if let last { stored[last.index] = last }
    }
    if size < attributes.size { hasFreshNames = false }
    if size == 0 { isCopy = false }
    attributes.size = size
    attributes.storedBytes = min(attributes.storedBytes, size)
    touch(at: time)
    return effects
  }

  /// Turns a whole stripe into a hole.
  mutating func punch(_ index: UInt64, time: Timestamp) -> Effects {
    precondition(!isStoring(index), "a stripe does not change while it is stored")
    var effects = Effects()
    drop(index, &effects)
    dropPatches(of: index, &effects)
    removed.insert(index)
    hasFreshNames = false
    touch(at: time)
    return effects
  }

  /// Discards the changes that could not be committed, after the last handle is closed.
  mutating func close() -> Effects {
    var effects = Effects()
    for index in Array(dirty.keys) + stored.keys { drop(index, &effects) }
    removedFrom = nil
    removed = []
    isModified = false
    return effects
  }

  private mutating func dropPatches(of stripe: UInt64, _ effects: inout Effects) {
    let indexes = StripeIndex.patches(of: stripe)
    for index in dirty.keys.filter(indexes.contains) + stored.keys.filter(indexes.contains) {
      drop(index, &effects)
    }
  }

  private mutating func drop(_ index: UInt64, _ effects: inout Effects) {
    effects.dirtyBytes -= dirty.removeValue(forKey: index)?.count ?? 0
    if let stripe = stored.removeValue(forKey: index), doubtful[Version(stripe)] == nil {
      effects.garbage.insert(stripe)
    }
  }

  // MARK: Storing

  func dirtyBytes(of index: UInt64) -> Int { dirty[index]?.count ?? 0 }

  func dirtyStripes(below end: UInt64) -> [UInt64] {
    dirty.keys.filter { StripeIndex.base(of: $0) < end }.sorted()
  }

  /// Returns true while the chunks of a stripe or its patches are being written. A nil `index` means any
  /// stripe.
  func isStoring(_ index: UInt64?) -> Bool {
    storing.keys.contains { index == nil || StripeIndex.base(of: $0) == index }
  }

  /// Returns the reason why stripes are still dirty after an attempt to store them.
  func storingError(below end: UInt64) -> FileOperationError? {
    dirty.keys.contains { StripeIndex.base(of: $0) < end } ? storingError : nil
  }

  /// The offset at which newly stored stripes end and the first dirty stripe begins; nil if there is no such
  /// place.
  var storedEnd: UInt64? {
    guard storing.isEmpty, let first = dirty.keys.map(StripeIndex.base(of:)).min(), first > 0,
      stored[first - 1] != nil
    else {
      return nil
    }
    return first * stripeBytes
  }

  /// Hands out a dirty stripe, whose chunks the driver writes. The driver then calls `didStore` or
  /// `storingFailed`.
  mutating func takeForStoring(_ index: UInt64) -> (content: StripeBuffer, Effects)? {
    guard var content = dirty.removeValue(forKey: index) else { return nil }
    // A partial stripe is cached afterwards. Joining its pieces lets the encoder, readers and the cache share
    // one buffer.
    if content.count < coding.stripeBytes { content.flatten() }
    storing[index] = content
    return (content, Effects(dirtyBytes: -content.count))
  }

  /// Returns the version for new chunks of a stripe: `proposed`, or 1 for a new file's first chunks, which
  /// have the plain names of WormFS.
  func version(of index: UInt64, proposed: UInt64) -> UInt64 {
    hasFreshNames && !StripeIndex.isPatch(index) && stored[index] == nil
      && committedSource(of: index) == .hole ? 1 : proposed
  }

  mutating func didStore(_ stripe: FileStripe) -> Effects {
    var effects = Effects()
    drop(stripe.index, &effects)
    storing[stripe.index] = nil
    stored[stripe.index] = stripe
    return effects
  }

  /// Puts a new version with the same content in the place of a stripe that is about to be committed.
  mutating func replace(_ stripe: FileStripe, with recoded: FileStripe) -> Effects {
    stored[stripe.index]?.version == stripe.version ? didStore(recoded) : Effects(garbage: [stripe])
  }

  /// Makes a stripe dirty again, so that its content is kept for the next attempt.
  mutating func storingFailed(_ index: UInt64, _ error: FileOperationError) -> Effects {
    storingError = error
    hasFreshNames = false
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
    var change = ContentChange(
      attributes.inode, size: attributes.size, stripeBytes: coding.stripeBytes,
      stripes: stored.values.sorted { $0.index < $1.index }, removedFrom: removedFrom,
      removed: removed.sorted(), modified: attributes.modified.nanoseconds, dropsPrivileges: dropsPrivileges)
    change.request = request
    return change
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
    // After a failed commit, `replaced` may contain the very stripes that this commit has repeated.
    let garbage = (replaced + doubtful.values).filter { stored[$0.index]?.version != $0.version }
    let effects = Effects(garbage: Set(garbage))
    removedFrom = nil
    removed = []
    doubtful = [:]
    isPostponed = false
    commits += 1
    if let first = change.removedFrom { committed = committed.filter { $0.key < first } }
    for index in change.removed { committed[index] = [:] }
    // Stripes come before their patches. A stripe that is not in `stored` comes from a merge or is shared.
    for stripe in change.stripes {
      if !stripe.isPatch { committed[stripe.index] = [:] }
      let located = stored.removeValue(forKey: stripe.index) ?? stripe
      committed[stripe.base]?[stripe.index] = located
      hasSharedStripes = hasSharedStripes || stripe.origin != nil
    }
    rememberedCount += change.stripes.count
    attributes.size = max(attributes.size, change.size)
    // A writer that waits for the mutex may have dropped the privileges meanwhile.
    if change.dropsPrivileges { dropsPrivileges = false }
    let isComplete = uncommittedStripes == 0 && change.size == attributes.size
    if isComplete {
      attributes.storedBytes = result.storedBytes
      lastChange = nil
    }
    isModified = !isComplete || dropsPrivileges
    update(result)
    return effects
  }

  /// Keeps all changes for the next commit, and notes the stripes whose state in the log is unknown.
  mutating func commitFailed(_ change: ContentChange, replaced: [FileStripe], _ error: FileOperationError) {
    // Only a refusal proves that there is no event.
    if error.number == .stale { return }
    for stripe in change.stripes + replaced { doubtful[Version(stripe)] = stripe }
    forgetCommittedStripes()
  }
}
