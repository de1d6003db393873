import Core
import Namespace

/// The unsynced changes of names.
///
/// Programs replace a file in many ways: `mv new f`, `mv f f~; mv new f`, `rm f` and a new `f`, an exchange. In all of them a
/// name passes from one file to another. If the new file is torn, that name and all names that renames connect with it get the
/// files back that they had at the last sync.
struct NameHistory {
  struct Name: Hashable {
    var directory: InodeNumber
    var name: ByteBuffer
  }

  /// A name passes from one inode to another; nil if it is free.
  struct Change: Hashable {
    var name: Name
    var from: InodeNumber?
    var to: InodeNumber?

    fileprivate var inodes: [InodeNumber] { [from, to].compactMap(\.self) }
  }

  struct Reversal {
    var changes: [Change] = []
    /// The files that get names back, each with the offset at which it first lost one of them.
    var returning: [InodeNumber: Int64] = [:]
  }

  private typealias Event = (offset: Int64, changes: [Change])

  private var events: [Event] = []
  /// Inodes whose names are never changed back: directories, and those that were removed for good.
  private var fixed: Set<InodeNumber> = []
  private var removedDirectories: Set<InodeNumber> = []
  /// The offsets at which inodes were created.
  private var creations: [InodeNumber: Int64] = [:]

  mutating func add(_ event: NamespaceEvent, at offset: Int64) {
    var changes: [Change] = []
    func change(_ name: ByteBuffer, in directory: UInt64, from: UInt64 = 0, to: UInt64 = 0) {
      changes.append(
        Change(
          name: Name(directory: InodeNumber(directory), name: name),
          from: from == 0 ? nil : InodeNumber(from),
          to: to == 0 ? nil : InodeNumber(to)))
    }
    switch event {
    case .created(let event):
      change(event.name, in: event.directory, to: event.inode)
      creations[InodeNumber(event.inode)] = offset
      if event.kind == .directory { fixed.insert(InodeNumber(event.inode)) }
    case .linked(let event): change(event.name, in: event.directory, to: event.inode)
    case .restored(let event):
      change(event.name, in: event.directory, to: event.inode)
      if !event.directoryID.isEmpty { fixed.insert(InodeNumber(event.inode)) }
    case .unlinked(let event):
      change(event.name, in: event.directory, from: event.inode)
      if event.isDirectory { removedDirectories.insert(InodeNumber(event.inode)) }
    case .renamed(let event):
      change(event.name, in: event.directory, from: event.inode)
      change(event.newName, in: event.newDirectory, from: event.replaced, to: event.inode)
      if event.isDirectory { fixed.insert(InodeNumber(event.inode)) }
      if event.replacedIsDirectory { removedDirectories.insert(InodeNumber(event.replaced)) }
    case .exchanged(let event):
      change(event.name, in: event.directory, from: event.inode, to: event.otherInode)
      change(event.otherName, in: event.otherDirectory, from: event.otherInode, to: event.inode)
      if event.isDirectory { fixed.insert(InodeNumber(event.inode)) }
      if event.otherIsDirectory { fixed.insert(InodeNumber(event.otherInode)) }
    case .removed(let event): fixed.formUnion(event.inodes.map { InodeNumber($0) })
    default: break
    }
    if !changes.isEmpty { events.append((offset, changes)) }
  }

  /// Takes back the names that files whose writes are undone have taken from others.
  ///
  /// - Parameter isWrittenBefore: tells whether a file has unsynced writes before an offset.
  func reversal(
    for undone: Set<InodeNumber>, isKept: (Int64) -> Bool, isWrittenBefore: (InodeNumber, Int64) -> Bool
  ) -> Reversal {
    // For each name the change from its present file to that of the last sync.
    var reversals: [Name: Change] = [:]
    var neighbours: [Name: [Name]] = [:]
    var firstChanges: [Name: Int64] = [:]
    var lastNamed: [InodeNumber: Int64] = [:]
    var taken: [Name] = []
    for (offset, changes) in undoable(isKept: isKept) {
      for change in changes {
        if firstChanges[change.name] == nil { firstChanges[change.name] = offset }
        if let file = change.to { lastNamed[file] = offset }
        let original = reversals[change.name].map(\.to) ?? change.from
        reversals[change.name] = Change(name: change.name, from: change.to, to: original)
        neighbours[change.name, default: []] += changes.map(\.name).filter { $0 != change.name }
        guard let file = change.to, undone.contains(file), let former = original ?? change.from else {
          continue
        }
        if former != file { taken.append(change.name) }
      }
    }
    var (result, visited) = (Reversal(), Set<Name>())
    for name in taken where visited.insert(name).inserted {
      var (connected, next) = ([name], 0)
      while next < connected.count {
        connected += neighbours[connected[next], default: []].filter { visited.insert($0).inserted }
        next += 1
      }
      var changes = connected.compactMap { reversals[$0] }.filter { $0.from != $0.to }
      // A file that was written in order to take another name can do without its former one.
      let forgone = Set(
        changes.filter { change in
          guard !isPossible(change), let file = change.to, let named = lastNamed[file] else { return false }
          return undone.contains(file) && isWrittenBefore(file, named)
        }.map(\.name))
      changes.removeAll { forgone.contains($0.name) }
      let staying = forgone.union(blocked(among: changes))
      result.changes += changes.filter { !staying.contains($0.name) }
      // This includes names that have their files already, since an interrupted rollback may have given them back.
      for name in connected where !staying.contains(name) {
        guard let file = reversals[name]?.to, let offset = firstChanges[name] else { continue }
        result.returning[file] = min(offset, result.returning[file] ?? offset)
      }
    }
    return result
  }

  /// Finds the files of the last sync after which a file whose writes are undone has had a name, each with that name. `reversal`
  /// cannot always give them their former names: their directories may be gone, or they may have been moved by a link and an unlink.
  func displaced(by undone: Set<InodeNumber>, isKept: (Int64) -> Bool) -> [InodeNumber: Name] {
    var (holders, displaced) = ([Name: InodeNumber](), [InodeNumber: Name]())
    for change in events.filter({ !isKept($0.offset) }).flatMap(\.changes) {
      if let file = change.from, isSyncedFile(file, isKept: isKept) { holders[change.name] = file }
      if let file = change.to, undone.contains(file), let former = holders[change.name], former != file {
        displaced[former] = change.name
      }
    }
    return displaced
  }

  func isSyncedFile(_ inode: InodeNumber, isKept: (Int64) -> Bool) -> Bool {
    (creations[inode].map(isKept) ?? true) && !fixed.contains(inode) && !removedDirectories.contains(inode)
  }

  /// Returns the events that were not synced, and on whose names no synced event builds.
  private func undoable(isKept: (Int64) -> Bool) -> [Event] {
    var (undoable, settled) = ([Event](), Set<Name>())
    for (offset, changes) in events.reversed() {
      if isKept(offset) || changes.contains(where: { settled.contains($0.name) }) {
        settled.formUnion(changes.map(\.name))
      } else {
        undoable.append((offset, changes))
      }
    }
    return undoable.reversed()
  }

  /// The names that cannot be changed back, and those that depend on them: a file must not lose its present name without getting
  /// its former one, nor end up with both.
  private func blocked(among changes: [Change]) -> Set<Name> {
    var changesOfFiles: [InodeNumber: [Change]] = [:]
    for change in changes { for file in change.inodes { changesOfFiles[file, default: []].append(change) } }
    var (pending, blocked) = (changes.filter { !isPossible($0) }, Set<Name>())
    while let change = pending.popLast() {
      blocked.insert(change.name)
      for file in change.inodes { pending += changesOfFiles.removeValue(forKey: file) ?? [] }
    }
    return blocked
  }

  private func isPossible(_ change: Change) -> Bool {
    !removedDirectories.contains(change.name.directory)
      && !change.inodes.contains { fixed.contains($0) || removedDirectories.contains($0) }
  }
}
