import Disk
import Runtime
import TestKit

extension DiskImage {
  // MARK: Syncing

  /// Syncs an open file or directory.
  mutating func sync(_ descriptor: FileDescriptor, model: CrashModel) throws(ErrorNumber) {
    let handle = try handle(descriptor)
    if handle.isDirectory { return syncNames(of: handle.inode, model: model) }
    change(handle.inode) { $0.sync() }
    // Each descriptor reports a sync failure of the file once.
    let file = file(handle.inode)
    if handle.syncFailuresSeen < file.syncFailures {
      handles[descriptor]?.syncFailuresSeen = file.syncFailures
      throw file.lastSyncFailure
    }
  }

  /// Syncs all files and directories.
  mutating func syncAll() {
    for inode in files.keys { change(inode) { $0.sync() } }
    makeDurable { _, _ in true }
    collectGarbage()
  }

  /// Simulates a failed sync of all files: of each, a part of the pending changes becomes durable, and the
  /// others are dropped. Changed names stay pending.
  mutating func failSyncOfAll(_ survival: Survival, model: CrashModel, with error: ErrorNumber) {
    for inode in files.keys.sorted() where !file(inode).pending.isEmpty {
      change(inode) { $0.failSync(survival, inode: inode, model: model, with: error) }
    }
  }

  /// Simulates a failed sync: a part of the pending changes becomes durable, and the others are dropped.
  mutating func failSync(
    _ descriptor: FileDescriptor, _ survival: Survival, model: CrashModel, with error: ErrorNumber
  ) {
    guard let handle = handles[descriptor] else { return }
    if handle.isDirectory {
      let affected = nameChanges.indices.filter { index in
        nameChanges[index].bindings.contains { $0.directory == handle.inode }
      }
      let kept = NameSurvival.choose(survival, count: affected.count, model: model.names)
      let keptIndices = Set(zip(affected, kept).filter(\.1).map(\.0))
      makeDurable { index, binding in binding.directory == handle.inode && keptIndices.contains(index) }
      forgetChanges { $0.directory == handle.inode }
    } else {
      let failures = change(handle.inode) { file in
        file.failSync(survival, inode: handle.inode, model: model, with: error)
        return file.syncFailures
      }
      handles[descriptor]?.syncFailuresSeen = failures
    }
  }

  private mutating func syncNames(of directory: Int, model: CrashModel) {
    switch model.names {
    case .journaled:
      let last = nameChanges.lastIndex { $0.bindings.contains { $0.directory == directory } }
      if let last { makeDurable { index, _ in index <= last } }
    case .unordered:
      let changes = nameChanges
      makeDurable { index, binding in
        binding.directory == directory
          || (changes[index].isAtomic && changes[index].bindings.contains { $0.directory == directory })
      }
    }
    collectGarbage()
  }

  /// Makes the selected bindings durable, and removes them and older ones of the same names from the pending
  /// changes.
  private mutating func makeDurable(_ isChosen: (Int, NameChange.Binding) -> Bool) {
    struct Key: Hashable {
      let directory: Int
      let name: String
    }
    var persisted: [Key: Int] = [:]
    for (index, change) in nameChanges.enumerated() {
      for binding in change.bindings where isChosen(index, binding) {
        directories[binding.directory]?.durable[binding.name] = binding.inode
        persisted[Key(directory: binding.directory, name: binding.name)] = index
      }
    }
    guard !persisted.isEmpty else { return }
    for index in nameChanges.indices {
      nameChanges[index].bindings.removeAll { binding in
        persisted[Key(directory: binding.directory, name: binding.name)].map { index <= $0 } ?? false
      }
    }
    nameChanges.removeAll { $0.bindings.isEmpty }
  }

  private mutating func forgetChanges(_ isForgotten: (NameChange.Binding) -> Bool) {
    for index in nameChanges.indices { nameChanges[index].bindings.removeAll(where: isForgotten) }
    nameChanges.removeAll { $0.bindings.isEmpty }
  }

  /// Removes files and directories that are not reachable by a current or durable name or a descriptor.
  private mutating func collectGarbage() {
    var named: Set<Int> = [Self.root]
    for directory in directories.values {
      named.formUnion(directory.entries.values)
      named.formUnion(directory.durable.values)
    }
    for change in nameChanges { named.formUnion(change.bindings.compactMap(\.inode)) }
    for handle in handles.values { named.insert(handle.inode) }
    for inode in files.keys where !named.contains(inode) { files[inode] = nil }
    for inode in directories.keys where !named.contains(inode) { directories[inode] = nil }
  }

  // MARK: Crashing

  /// The disk after a power cut: no open descriptors or locks, and all remaining changes durable.
  func afterCrash(_ survival: Survival, model: CrashModel, now: Timestamp) -> DiskImage {
    var survivor = self
    let kept = NameSurvival.choose(survival, count: nameChanges.count, model: model.names)
    let splits = Self.splits(survival)
    survivor.makeDurable { index, binding in
      guard model.names == .unordered, !nameChanges[index].isAtomic, let splits else { return kept[index] }
      // A move between directories consists of two writes.
      return splits.next() & 1 == 0
    }
    survivor.nameChanges.removeAll()
    survivor.handles.removeAll()
    survivor.rebuildFromDurable(survival, model: model)
    return survivor
  }

  private static func splits(_ survival: Survival) -> SeededRandom? {
    guard case .random(let seed) = survival else { return nil }
    return SeededRandom(seed: seed &+ 0x6861_6c66)
  }

  /// Keeps only the files and directories reachable by durable names, with their durable content.
  private mutating func rebuildFromDurable(_ survival: Survival, model: CrashModel) {
    var keptFiles: [Int: SimulatedFile] = [:]
    var keptDirectories: [Int: SimulatedDirectory] = [:]
    var queue: [(inode: Int, parent: Int)] = [(Self.root, Self.root)]
    var visited: Set<Int> = [Self.root]
    while let (inode, parent) = queue.popLast() {
      guard var directory = directories[inode] else { continue }
      directory.parent = parent
      directory.isRemoved = false
      directory.entries = [:]
      // Sorted, so that a seed always results in the same disk.
      for name in directory.durable.keys.sorted() {
        guard let child = directory.durable[name] else { continue }
        if let file = files[child] {
          keptFiles[child, default: file.afterCrash(survival, inode: child, model: model)].links += 1
          directory.entries[name] = child
        } else if directories[child] != nil, visited.insert(child).inserted {
          // A directory has one name: fsck would remove a second one left by a torn move.
          directory.entries[name] = child
          queue.append((child, inode))
        }
      }
      directory.durable = directory.entries
      keptDirectories[inode] = directory
    }
    files = keptFiles
    directories = keptDirectories
    usedPages = files.values.reduce(0) { $0 + $1.content.allocatedPages }
  }
}
