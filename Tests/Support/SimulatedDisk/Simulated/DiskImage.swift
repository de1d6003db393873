import Disk
import Runtime
import TestKit

/// A directory's current and durable entries, by name.
struct SimulatedDirectory: Sendable {
  var entries: [String: Int] = [:]
  var durable: [String: Int] = [:]
  /// The parent; the root is its own.
  var parent: Int
  var mode: FileMode
  var modified: Timestamp
  /// A removed directory may still be open.
  var isRemoved = false
}

/// A change of directory entries that is not durable yet.
struct NameChange: Sendable {
  struct Binding: Sendable {
    let directory: Int
    let name: String
    let inode: Int?
  }

  var bindings: [Binding]
  /// True when its bindings become durable together whatever the model.
  let isAtomic: Bool
}

/// An open descriptor.
struct SimulatedHandle: Sendable {
  let inode: Int
  let isDirectory: Bool
  let path: FilePath
  let options: OpenOptions
  /// The number of sync failures that this descriptor has reported.
  var syncFailuresSeen: Int
}

/// A file system in memory as one value: files, directories, descriptors and changes that are not durable
/// yet. Copying it takes a snapshot. `SimulatedFileSystemBackend` adds a lock and a `FaultPlan`.
struct DiskImage: Sendable {
  private static let root = 1
  private static let descriptorsMaximum = 65_536
  static let fileBytesMaximum = 1 << 44
  /// The alignment of memory, offset and length for direct I/O.
  static let sectorBytes = 512

  let capacityPages: Int
  var files: [Int: SimulatedFile] = [:]
  var directories: [Int: SimulatedDirectory] = [:]
  var handles: [FileDescriptor: SimulatedHandle] = [:]
  var nameChanges: [NameChange] = []
  var usedPages = 0
  /// The paths of the files that can be brought back after their deletion.
  var recoverable: [PathPattern] = []
  /// The content of such files before their first truncation or their deletion.
  private(set) var formerContents: [FilePath: SparseBytes] = [:]
  private var nextInode = root + 1
  private var nextDescriptor: Int32 = 3
  private var nextName = 1
  var nextMapping = 1

  init(capacityBytes: Int, now: Timestamp) {
    capacityPages = capacityBytes / SparseBytes.pageBytes
    directories[Self.root] = SimulatedDirectory(parent: Self.root, mode: .directory, modified: now)
  }

  var freePages: Int { max(0, capacityPages - usedPages) }

  private mutating func makeInode() -> Int {
    defer { nextInode += 1 }
    return nextInode
  }

  mutating func makeName() -> String {
    defer { nextName += 1 }
    return "simulated-\(nextName)"
  }

  // MARK: Descriptors

  private mutating func makeHandle(_ handle: SimulatedHandle) -> FileDescriptor {
    let descriptor = FileDescriptor(rawValue: nextDescriptor)
    // Numbers are not reused, so a stale descriptor is invalid.
    nextDescriptor += 1
    handles[descriptor] = handle
    if !handle.isDirectory { change(handle.inode) { $0.opens += 1 } }
    return descriptor
  }

  func handle(_ descriptor: FileDescriptor) throws(ErrorNumber) -> SimulatedHandle {
    guard let handle = handles[descriptor] else { throw .badDescriptor }
    return handle
  }

  /// The open file, checked for its access mode.
  func file(
    _ descriptor: FileDescriptor, for access: OpenOptions, otherwise: ErrorNumber = .badDescriptor
  ) throws(ErrorNumber) -> SimulatedHandle {
    let handle = try handle(descriptor)
    guard handle.options.isSuperset(of: access) else { throw otherwise }
    guard !handle.isDirectory else { throw .isDirectory }
    return handle
  }

  mutating func close(_ descriptor: FileDescriptor) -> ErrorNumber? {
    guard let handle = handles.removeValue(forKey: descriptor) else { return .badDescriptor }
    guard !handle.isDirectory else { return nil }
    change(handle.inode) {
      $0.opens -= 1
      if $0.lock == .descriptor(descriptor) { $0.lock = nil }
    }
    return nil
  }

  // MARK: Files

  /// The file with an inode number, which must exist.
  func file(_ inode: Int) -> SimulatedFile {
    guard let file = files[inode] else { preconditionFailure("no file has the number \(inode)") }
    return file
  }

  /// Changes a file in place and updates the count of used pages.
  mutating func change<Result>(_ inode: Int, _ body: (inout SimulatedFile) -> Result) -> Result {
    guard let index = files.index(forKey: inode) else {
      preconditionFailure("no file has the number \(inode)")
    }
    let previous = files.values[index].isCounted ? files.values[index].content.allocatedPages : 0
    let result = body(&files.values[index])
    let current = files.values[index].isCounted ? files.values[index].content.allocatedPages : 0
    usedPages += current - previous
    return result
  }

  /// Keeps the content of a recoverable file that is about to be truncated or deleted.
  mutating func keepContent(of inode: Int, at path: FilePath) {
    guard formerContents[path] == nil, recoverable.contains(where: { $0.matches(path) }) else { return }
    formerContents[path] = file(inode).content
  }

  // MARK: Bytes

  /// Writes as much as there is space for.
  mutating func write(
    _ inode: Int, _ bytes: UnsafeRawBufferPointer, at offset: Int, now: Timestamp
  ) throws(ErrorNumber) -> Int {
    guard bytes.count <= Self.fileBytesMaximum, offset <= Self.fileBytesMaximum - bytes.count else {
      throw .fileTooBig
    }
    let free = freePages
    let range = offset..<offset + bytes.count
    let count = file(inode).content.writableCount(of: range, newPages: free)
    if count == 0, !bytes.isEmpty { throw .noSpace }
    if count > 0 {
      change(inode) { $0.write(UnsafeRawBufferPointer(rebasing: bytes[..<count]), at: offset, now: now) }
    }
    return count
  }

  mutating func write(_ inode: Int, _ bytes: [UInt8], at offset: Int, now: Timestamp) throws(ErrorNumber)
    -> Int
  {
    try bytes.withUnsafeBufferPointer { bytes throws(ErrorNumber) in
      try write(inode, UnsafeRawBufferPointer(bytes), at: offset, now: now)
    }
  }

  mutating func allocate(
    _ inode: Int, _ allocation: Allocation, at offset: Int, length: Int, now: Timestamp
  ) throws(ErrorNumber) {
    guard offset >= 0, length > 0 else { throw .invalid }
    guard length <= Self.fileBytesMaximum, offset <= Self.fileBytesMaximum - length else { throw .fileTooBig }
    let range = offset..<offset + length
    if allocation != .punchHole, file(inode).content.missingPages(in: range) > freePages { throw .noSpace }
    change(inode) { $0.allocate(allocation, range, now: now) }
  }

  // MARK: Status

  func status(inode: Int, device: UInt64 = 1) -> FileStatus {
    if let directory = directories[inode] {
      let children = directory.entries.values.count { directories[$0] != nil }
      return FileStatus(
        kind: .directory, bytes: SparseBytes.pageBytes, allocatedBytes: SparseBytes.pageBytes,
        links: directory.isRemoved ? 0 : 2 + children, mode: directory.mode, inode: UInt64(inode),
        device: device, modified: directory.modified)
    }
    let file = file(inode)
    return FileStatus(
      kind: .file, bytes: file.content.size,
      allocatedBytes: file.content.allocatedPages * SparseBytes.pageBytes, links: file.links, mode: file.mode,
      inode: UInt64(inode), device: device, modified: file.modified)
  }

  var space: StorageSpace {
    let page = UInt64(SparseBytes.pageBytes)
    return StorageSpace(
      totalBytes: UInt64(capacityPages) * page, freeBytes: UInt64(freePages) * page,
      availableBytes: UInt64(freePages) * page, blockBytes: SparseBytes.pageBytes)
  }
}

extension DiskImage {
  /// A copy without open descriptors and mappings.
  func withoutHandles() -> DiskImage {
    var copy = self
    for descriptor in handles.keys { _ = copy.close(descriptor) }
    for inode in copy.files.keys { copy.change(inode) { $0.mappings.removeAll() } }
    return copy
  }
}

// MARK: Crash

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

// MARK: Names

extension DiskImage {
  // MARK: Lookup

  /// The result of a path lookup: the parent directory, and the entry's name and inode.
  private struct ResolvedPath {
    let directory: Int
    /// `.` for the root.
    let name: String
    /// Nil when the entry does not exist.
    let inode: Int?
  }

  private func resolve(_ path: FilePath) throws(ErrorNumber) -> ResolvedPath {
    guard !path.string.isEmpty else { throw .notFound }
    guard !path.string.utf8.contains(0) else { throw .invalid }
    guard path.string.utf8.count <= FilePath.bytesMaximum else { throw .nameTooLong }
    // A relative path begins at the root, since there is no working directory.
    var components = path.components[...]
    guard let last = components.popLast() else {
      return ResolvedPath(directory: Self.root, name: ".", inode: Self.root)
    }
    var directory = Self.root
    for component in components {
      guard let next = try child(component, of: directory) else { throw .notFound }
      directory = next
    }
    return ResolvedPath(directory: directory, name: String(last), inode: try child(last, of: directory))
  }

  private func child(_ name: Substring, of directory: Int) throws(ErrorNumber) -> Int? {
    guard let entries = directories[directory] else { throw .notDirectory }
    guard name.utf8.count <= FilePath.nameBytesMaximum else { throw .nameTooLong }
    switch name {
    case ".": return directory
    case "..": return entries.parent
    default: return entries.entries[String(name)]
    }
  }

  /// The inode at a path.
  func lookUp(_ path: FilePath) throws(ErrorNumber) -> Int {
    guard let inode = try resolve(path).inode else { throw .notFound }
    return inode
  }

  // MARK: Binding

  /// Changes directory entries and records the change as not durable.
  private mutating func bind(_ bindings: [NameChange.Binding], isAtomic: Bool, now: Timestamp) {
    for binding in bindings {
      directories[binding.directory]?.entries[binding.name] = binding.inode
      directories[binding.directory]?.modified = now
    }
    nameChanges.append(NameChange(bindings: bindings, isAtomic: isAtomic))
  }

  mutating func open(
    _ path: FilePath, _ options: OpenOptions, mode: FileMode, now: Timestamp
  ) throws(ErrorNumber) -> FileDescriptor {
    guard handles.count < Self.descriptorsMaximum else { throw .tooManyOpenFiles }
    let entry = try resolve(path)
    let inode: Int
    if let found = entry.inode {
      if options.isSuperset(of: [.create, .exclusive]) { throw .exists }
      let isDirectory = directories[found] != nil
      if isDirectory && !options.isDisjoint(with: [.write, .create]) { throw .isDirectory }
      if !isDirectory && options.contains(.directory) { throw .notDirectory }
      inode = found
    } else {
      guard options.contains(.create) else { throw .notFound }
      inode = makeInode()
      files[inode] = SimulatedFile(mode: mode, now: now)
      change(inode) { $0.links = 1 }
      bind(
        [.init(directory: entry.directory, name: entry.name, inode: inode)], isAtomic: true, now: now)
    }
    let isDirectory = directories[inode] != nil
    if options.contains(.truncate), file(inode).content.size > 0 {
      change(inode) { $0.truncate(to: 0, now: now) }
    }
    return makeHandle(
      SimulatedHandle(
        inode: inode, isDirectory: isDirectory, path: path, options: options,
        syncFailuresSeen: isDirectory ? 0 : file(inode).syncFailures))
  }

  mutating func createDirectory(_ path: FilePath, mode: FileMode, now: Timestamp) throws(ErrorNumber) {
    let entry = try resolve(path)
    guard entry.inode == nil else { throw .exists }
    let inode = makeInode()
    directories[inode] = SimulatedDirectory(parent: entry.directory, mode: mode, modified: now)
    bind([.init(directory: entry.directory, name: entry.name, inode: inode)], isAtomic: true, now: now)
  }

  mutating func removeDirectory(_ path: FilePath, now: Timestamp) throws(ErrorNumber) {
    let entry = try resolve(path)
    guard let inode = entry.inode else { throw .notFound }
    guard let directory = directories[inode] else { throw .notDirectory }
    if inode == Self.root { throw .busy }
    if entry.name == "." { throw .invalid }
    guard entry.name != "..", directory.entries.isEmpty else { throw .notEmpty }
    directories[inode]?.isRemoved = true
    bind([.init(directory: entry.directory, name: entry.name, inode: nil)], isAtomic: true, now: now)
  }

  mutating func remove(_ path: FilePath, now: Timestamp) throws(ErrorNumber) {
    let entry = try resolve(path)
    guard let inode = entry.inode else { throw .notFound }
    guard directories[inode] == nil else { throw .isDirectory }
    keepContent(of: inode, at: path)
    bind([.init(directory: entry.directory, name: entry.name, inode: nil)], isAtomic: true, now: now)
    change(inode) { $0.links -= 1 }
  }

  mutating func link(_ path: FilePath, to target: FilePath, now: Timestamp) throws(ErrorNumber) {
    let inode = try lookUp(path)
    let entry = try resolve(target)
    guard entry.inode == nil else { throw .exists }
    guard directories[inode] == nil else { throw .notPermitted }
    bind([.init(directory: entry.directory, name: entry.name, inode: inode)], isAtomic: true, now: now)
    change(inode) { $0.links += 1 }
  }

  mutating func rename(_ path: FilePath, to target: FilePath, now: Timestamp) throws(ErrorNumber) {
    let source = try resolve(path)
    let destination = try resolve(target)
    if [".", ".."].contains(source.name) || [".", ".."].contains(destination.name) { throw .busy }
    guard let inode = source.inode else { throw .notFound }
    let isDirectory = directories[inode] != nil
    if isDirectory && isInside(destination.directory, inode) { throw .invalid }
    if let replaced = destination.inode {
      if directories[replaced] != nil, isInside(source.directory, replaced) { throw .notEmpty }
      if replaced == inode { return }
      if let directory = directories[replaced] {
        guard isDirectory else { throw .isDirectory }
        guard directory.entries.isEmpty else { throw .notEmpty }
        directories[replaced]?.isRemoved = true
      } else {
        guard !isDirectory else { throw .notDirectory }
        change(replaced) { $0.links -= 1 }
      }
    }
    if isDirectory { directories[inode]?.parent = destination.directory }
    bind(
      [
        .init(directory: destination.directory, name: destination.name, inode: inode),
        .init(directory: source.directory, name: source.name, inode: nil),
      ], isAtomic: isDirectory || source.directory == destination.directory, now: now)
  }

  /// True when `directory` is `other` or below it.
  private func isInside(_ directory: Int, _ other: Int) -> Bool {
    var level = directory
    while level != other {
      guard level != Self.root, let parent = directories[level]?.parent else { return false }
      level = parent
    }
    return true
  }

  func entries(of path: FilePath, maximum: Int) throws(ErrorNumber) -> [DirectoryEntry] {
    guard let directory = directories[try lookUp(path)] else { throw .notDirectory }
    // Sorted, so that a seed always results in the same run.
    return directory.entries.keys.sorted().prefix(maximum.saturatingAdd(1)).map { name in
      let isDirectory = directory.entries[name].map { directories[$0] != nil } ?? false
      return DirectoryEntry(name: name, kind: isDirectory ? .directory : .file)
    }
  }
}
