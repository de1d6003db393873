import Disk
import Runtime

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
