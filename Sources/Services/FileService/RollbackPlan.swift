import Core
import Namespace

/// The events since the last sync that the log has recorded, sorted by what they change.
struct UnsyncedEvents {
  private(set) var files: [InodeNumber: ContentHistory] = [:]
  private(set) var names = NameHistory()
  /// The offset from which chunks may be leaked; nil if the node was stopped cleanly.
  private(set) var leaksFrom: Int64?
  /// The ends of the ranges that were synced nevertheless, by their starts.
  private var kept: [Int64: Int64] = [:]
  /// The ends of the log at these syncs, in ascending order.
  private var syncs: [Int64] = []

  /// All events before this offset were synced beyond doubt. They are here only because some of their chunks were not examined.
  var syncedUntil: Int64 { kept[0] ?? 0 }

  mutating func add(_ event: NamespaceEvent, at offset: Int64) {
    switch event {
    case .written(let event):
      files[InodeNumber(event.inode), default: ContentHistory()].add(event, at: offset)
    case .stripesMoved(let event): files[InodeNumber(event.inode)]?.move(event.stripes)
    case .removed(let event): for inode in event.inodes { files[InodeNumber(inode)] = nil }
    case .chunksSynced(let event):
      let record = DiskSync(event)
      if !record.kept.isEmpty {
        kept[record.kept.lowerBound] = record.kept.upperBound
        syncs.append(record.kept.upperBound)
      }
      leaksFrom = record.leaksFrom.map { min($0, leaksFrom ?? $0) }
    default: break
    }
    names.add(event, at: offset)
  }

  /// True for an event that a sync has covered, so that it must not be undone.
  func isKept(_ offset: Int64) -> Bool { kept.contains { $0.key <= offset && offset < $0.value } }

  /// The end of the log at the last sync before an event.
  func lastSync(before offset: Int64) -> Int64 { syncs.last { $0 <= offset } ?? 0 }
}

/// The result of reading the chunks of a stripe.
enum StripeCondition: Hashable {
  /// Also a stripe that has to stay as it is, because something other than a power failure has taken its chunks.
  case readable
  case torn
  /// Disks that may have the missing chunks are offline, or fail to read.
  case unknown
}

/// The changes that undo what a power failure has torn.
///
/// A file with a torn stripe goes back to its state at the last sync as a whole. Later states may be readable too, but they may
/// also be the middle of a save, such as the empty file after a truncation. If the file has taken the name of another one,
/// that one gets it back. If that one was written in the meantime, it goes back too, or the name would get a content that it
/// has never had. It may in turn have taken a name, and so on. Nothing changes unless a stripe is torn.
///
/// A tear never reaches behind the last sync that precedes the torn write. That is the last sync of all, unless an earlier start
/// has lacked the disks to decide. A plan goes back to one sync only, so files that were torn before it wait for the next start.
///
/// A plan is applied with ordinary events, the names first. If the power fails again, the next plan finds these events among
/// the unsynced ones, and leads to the same state.
struct RollbackPlan: Equatable {
  /// A name that a synced file has lost to a torn one, or loses by the rollback.
  struct LostName: Equatable {
    let name: NameHistory.Name
    /// False if the file's content may be one that it has never had under this name.
    let isUnchanged: Bool
  }

  var names: [NameHistory.Change] = []
  /// The files that must not be left without any name, since deleted files expire.
  var displaced: [InodeNumber: LostName] = [:]
  var files: [InodeNumber: ContentHistory.Rollback] = [:]
  /// Files that may be torn.
  var undecided: Set<InodeNumber> = []
  /// Files that are to go back, as far as their former stripes allow it.
  var affected: Set<InodeNumber> = []

  /// - Parameter condition: is called for the `stripes` of each file, and for the `formerStripes` of the `affected` ones.
  init(_ events: UnsyncedEvents, condition: (InodeNumber, FileStripe) -> StripeCondition) {
    var torn: [Int64: [InodeNumber: ContentHistory]] = [:]
    for (inode, history) in events.files {
      guard let offset = history.tornWrite(isKept: events.isKept, condition: { condition(inode, $0) }) else {
        continue
      }
      torn[events.lastSync(before: offset), default: [:]][inode] = history
    }
    for (sync, files) in torn.sorted(by: { $0.key > $1.key }) {
      if self.files.isEmpty && names.isEmpty {
        undo(files, backTo: sync, in: events, condition: condition)
      } else {
        undecided.formUnion(files.keys)
      }
    }
    for (inode, history) in events.files where !affected.contains(inode) {
      if history.stripes.contains(where: { condition(inode, $0) == .unknown }) { undecided.insert(inode) }
    }
  }

  private mutating func undo(
    _ torn: [InodeNumber: ContentHistory], backTo sync: Int64, in events: UnsyncedEvents,
    condition: (InodeNumber, FileStripe) -> StripeCondition
  ) {
    var (pending, undone) = (torn, Set<InodeNumber>())
    let isKept: (Int64) -> Bool = { $0 < sync || events.isKept($0) }
    while !pending.isEmpty {
      for (inode, history) in pending {
        // Every sync has covered a file that is intact.
        let limit = torn[inode] == nil ? events.lastSync(before: .max) : sync
        let decision = history.decide(
          isKept: { $0 < limit || events.isKept($0) }, condition: { condition(inode, $0) })
        affected.insert(inode)
        files[inode] = decision.rollback
        if decision.isUndone { undone.insert(inode) }
        if decision.isUndecided { undecided.insert(inode) }
      }
      let reversal = events.names.reversal(for: undone, isKept: isKept) { inode, offset in
        events.files[inode]?.isWritten(before: offset, isKept: isKept) ?? false
      }
      names = reversal.changes
      pending = events.files.filter { inode, history in
        guard !affected.contains(inode), let lost = reversal.returning[inode] else { return false }
        return history.isWritten(after: lost)
      }
    }
    var lost = events.names.displaced(by: undone, isKept: isKept)
    for change in names {
      if let file = change.from, lost[file] == nil, events.names.isSyncedFile(file, isKept: isKept) {
        lost[file] = change.name
      }
    }
    for (file, name) in lost {
      displaced[file] = LostName(name: name, isUnchanged: events.files[file] == nil)
    }
  }
}

/// The unsynced writes of a file.
struct ContentHistory {
  typealias Write = (offset: Int64, event: Varve_Files_V1_ContentWritten)

  /// A state of the file, as far as the writes have changed it.
  struct Content: Equatable {
    /// A missing index is a hole.
    var stripes: [UInt64: FileStripe] = [:]
    var size: UInt64 = 0
    var stripeBytes: UInt64 = 0
    /// In nanoseconds since 1970.
    var modified: Int64 = 0
  }

  struct Rollback: Equatable {
    /// It has only the stripes that come back.
    var content: Content
    /// The stripes that are replaced or removed.
    var discarded: [FileStripe]
  }

  private var writes: [Write] = []
  private var current = Content()

  /// The stripes that were written and are still part of the file.
  var stripes: [FileStripe] { Array(current.stripes.values) }

  /// The stripes that were replaced or removed.
  var formerStripes: [FileStripe] { writes.flatMap(\.event.formerStripes) }

  mutating func add(_ event: Varve_Files_V1_ContentWritten, at offset: Int64) {
    writes.append((offset, event))
    if case let removed = event.removedRanges, !removed.isEmpty {
      current.stripes = current.stripes.filter { index, _ in !removed.contains { $0.contains(index) } }
    }
    for stripe in event.stripes { current.stripes[stripe.index] = FileStripe(stored: stripe) }
    (current.size, current.stripeBytes, current.modified) = (event.size, event.stripeBytes, event.modifiedNs)
  }

  mutating func move(_ stripes: [Varve_Files_V1_Stripe]) {
    for stripe in stripes where current.stripes[stripe.index] != nil {
      current.stripes[stripe.index] = FileStripe(stored: stripe)
    }
  }

  /// The indexes of the stripes that were written since the last sync.
  func unsyncedStripes(isKept: (Int64) -> Bool) -> Set<UInt64> {
    Set(writes.reversed().prefix { !isKept($0.offset) }.flatMap { $0.event.stripes.map(\.index) })
  }

  func isWritten(after offset: Int64) -> Bool { writes.last.map { $0.offset > offset } ?? false }

  func isWritten(before offset: Int64, isKept: (Int64) -> Bool) -> Bool {
    writes.contains { $0.offset < offset && !isKept($0.offset) }
  }

  /// Returns the offset of the last write with a torn stripe; nil if there is nothing to undo. If the power has failed again during
  /// a rollback, it is the last write before that.
  func tornWrite(isKept: (Int64) -> Bool, condition: (FileStripe) -> StripeCondition) -> Int64? {
    if writes.contains(where: { $0.event.isRollback && !isKept($0.offset) }) {
      return (writes.last { !$0.event.isRollback } ?? writes.first)?.offset
    }
    let torn = Set(stripes.filter { condition($0) == .torn }.map(\.index))
    return writes.last { $0.event.stripes.contains { torn.contains($0.index) } }?.offset
  }

  /// Takes the file back to its state at the last sync, or as near to it as can be read.
  func decide(
    isKept: (Int64) -> Bool, condition: (FileStripe) -> StripeCondition
  ) -> (rollback: Rollback?, isUndone: Bool, isUndecided: Bool) {
    var (content, remaining) = (current, writes[...])
    while let (offset, event) = remaining.last, event.hasFormer, !isKept(offset) {
      content.undo(event)
      remaining.removeLast()
    }
    // An intact file is never given up for a damaged one.
    if tornWrite(isKept: isKept, condition: condition) == nil,
      content.stripes.values.contains(where: { condition($0) == .torn })
    {
      return (nil, false, stripes.contains { condition($0) == .unknown })
    }
    // If the old content is damaged too, a stripe of the new one may be all that can be read.
    let isNewNeeded = stripes.contains { new in
      guard condition(new) != .torn, let old = content.stripes[new.index], old != new else { return false }
      return condition(old) == .torn
    }
    if isNewNeeded { (content, remaining) = (current, writes[...]) }
    var isUndecided = false
    let written = Set(remaining.flatMap { $0.event.stripes.map(\.index) })
    // In descending order, since a torn stripe at the end shortens the file.
    for index in written.sorted(by: >) {
      if !content.replaceIfTorn(index, after: remaining, isKept: isKept, condition: condition) {
        isUndecided = true
      }
    }
    let isUndone = remaining.count < writes.count
    if content == current { return (nil, isUndone, isUndecided) }
    let discarded = stripes.filter { content.stripes[$0.index] != $0 }.sorted { $0.index < $1.index }
    content.stripes = content.stripes.filter { current.stripes[$0.key] != $0.value }
    return (Rollback(content: content, discarded: discarded), isUndone, isUndecided)
  }
}

extension ContentHistory.Content {
  fileprivate mutating func undo(_ event: Varve_Files_V1_ContentWritten) {
    for stripe in event.stripes { stripes[stripe.index] = nil }
    for stripe in event.formerStripes { stripes[stripe.index] = stripe }
    (size, modified) = (event.formerSize, event.former.modifiedNs)
    if event.former.stripeBytes > 0 { stripeBytes = event.former.stripeBytes }
  }

  /// Replaces a torn stripe by its newest readable version. This is for writes that cannot be undone as a whole, say because the
  /// file was synced again while its disks were away. Returns false if disks are needed to decide.
  ///
  /// Without a readable version, the stripe gets the last one that was synced. It then counts as lost until its disks return,
  /// whereas a hole would pass for content.
  fileprivate mutating func replaceIfTorn(
    _ index: UInt64, after writes: ArraySlice<ContentHistory.Write>, isKept: (Int64) -> Bool,
    condition: (FileStripe) -> StripeCondition
  ) -> Bool {
    guard let listed = stripes[index] else { return true }
    guard condition(listed) == .torn else { return condition(listed) == .readable }
    var (version, formerSize) = (FileStripe?.some(listed), size)
    var kept: FileStripe?
    // The patches that each version had when it was replaced.
    var patches: [FileStripe: [FileStripe]] = [:]
    for (offset, event) in writes.reversed() where event.stripes.contains(where: { $0.index == index }) {
      guard let torn = version, condition(torn) == .torn else { break }
      if kept == nil && isKept(offset) { kept = torn }
      version = event.formerStripes.first { $0.index == index }
      formerSize = event.formerSize
      if let version { patches[version] = event.formerStripes.filter { $0.isPatch && $0.base == index } }
    }
    if version.map(condition) == .unknown { return false }
    stripes[index] = version.map(condition) == .readable ? version : kept ?? version
    if stripes[index] == listed || listed.isPatch { return true }
    // Newer patches would be parts of a write whose other parts are gone.
    stripes = stripes.filter { !StripeIndex.patches(of: index).contains($0.key) }
    for patch in stripes[index].flatMap({ patches[$0] }) ?? [] { stripes[patch.index] = patch }
    let start = index * stripeBytes
    if size <= start + stripeBytes {
      let end = stripes.values.filter { $0.base == index }.map { start + UInt64($0.end) }.max() ?? 0
      size = max(end, min(size, max(formerSize, start)))
    }
    return true
  }
}

extension Varve_Files_V1_ContentWritten {
  fileprivate var formerStripes: [FileStripe] { (replaced + former.removed).map { FileStripe(stored: $0) } }
}
