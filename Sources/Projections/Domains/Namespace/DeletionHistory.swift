public import Core
public import Database
public import Runtime

/// The deleted names at and below a path, with the directories that lead to them. Reading it takes time in proportion to that tree.
public struct DeletionHistory: Sendable {
  /// An entry that exists.
  struct Entry: Sendable {
    let directory: InodeNumber
    let name: ByteBuffer
    let file: FileAttributes
  }

  /// The content of a directory, as far as it matters to a restoration.
  struct Directory: Sendable {
    /// The deleted names, the oldest first.
    var deleted: [DeletedName] = []
    /// Subdirectories, and files that were overwritten since `asOf`.
    var entries: [Entry] = []
    var lastExpired: Timestamp?
  }

  /// A directory above the path.
  struct Ancestor: Sendable {
    let name: ByteBuffer
    let inode: InodeNumber
    /// The deleted name of the directory, or nil if it does not need to be restored.
    let deleted: DeletedName?
  }

  let path: [ByteBuffer]
  let asOf: Timestamp?
  /// The entry that has the path now, and the deleted names that had it.
  private(set) var target = Directory()
  /// The directories that have, or had, the path of the target's parent, each with its ancestors from the
  /// root down.
  private(set) var parents: [InodeNumber: [Ancestor]] = [.root: []]
  /// The directory in `parents` that has the parent's path now.
  private(set) var currentParent: InodeNumber? = .root
  private(set) var directories: [InodeNumber: Directory] = [:]

  private static let entriesPerQuery = 1000

  /// - Parameters:
  ///   - path: the names from the root on. Symbolic links are not followed.
  ///   - asOf: the time to return to; nil for the last deletion.
  ///   - destination: a directory into which the tree is restored. It is not part of the tree, even if it is below the path.
  public init(
    of path: [ByteBuffer], asOf: Timestamp?, destination: InodeNumber? = nil,
    reading queries: NamespaceQueries
  ) async throws(DatabaseError) {
    self.path = path
    self.asOf = asOf
    for name in path.dropLast() { try await enter(name, queries) }
    try await readTarget(queries)
    var waiting = Self.subdirectories(of: target)
    while let inode = waiting.popLast() {
      if Task.isCancelled { throw .cancelled }
      if directories[inode] != nil { continue }
      let directory = try await read(inode, except: destination, queries)
      directories[inode] = directory
      waiting += Self.subdirectories(of: directory)
    }
  }

  /// Goes down from `parents` to their subdirectories with a name.
  private mutating func enter(_ name: ByteBuffer, _ queries: NamespaceQueries) async throws(DatabaseError) {
    var next: [InodeNumber: [Ancestor]] = [:]
    for (parent, way) in parents {
      for deleted in try await queries.deletedNames(name, in: parent) where deleted.file.kind == .directory {
        let inode = deleted.file.inode
        next[inode] = way + [Ancestor(name: name, inode: inode, deleted: deleted.isRestored ? nil : deleted)]
      }
    }
    if let parent = currentParent, let way = parents[parent],
      let current = try await queries.lookUp(name, in: parent)?.attributes, current.kind == .directory
    {
      next[current.inode] = way + [Ancestor(name: name, inode: current.inode, deleted: nil)]
      currentParent = current.inode
    } else {
      currentParent = nil
    }
    parents = next
  }

  private mutating func readTarget(_ queries: NamespaceQueries) async throws(DatabaseError) {
    guard let name = path.last else {
      if let root = try await queries.inode(.root) {
        target.entries = [Entry(directory: .root, name: ByteBuffer(), file: root.attributes)]
      }
      return
    }
    for parent in parents.keys { target.deleted += try await queries.deletedNames(name, in: parent) }
    target.deleted.sort { ($0.deleted, $0.file.inode) < ($1.deleted, $1.file.inode) }
    if let currentParent, let current = try await queries.lookUp(name, in: currentParent) {
      target.entries = [Entry(directory: currentParent, name: name, file: current.attributes)]
    }
  }

  private func read(
    _ inode: InodeNumber, except destination: InodeNumber?, _ queries: NamespaceQueries
  ) async throws(DatabaseError) -> Directory {
    var directory = Directory(
      deleted: try await queries.deletedNames(in: inode),
      lastExpired: try await queries.lastExpiredDeletion(in: inode))
    var page: [StoredEntry] = []
    repeat {
      page = try await queries.entries(
        of: inode, after: page.last?.cookie ?? 0, maximum: Self.entriesPerQuery)
      for entry in page {
        let file = entry.inode.attributes
        if file.kind == .directory ? file.inode != destination : isOverwritten(file) {
          directory.entries.append(Entry(directory: inode, name: entry.name, file: file))
        }
      }
    } while page.count == Self.entriesPerQuery
    return directory
  }

  private static func subdirectories(of directory: Directory) -> [InodeNumber] {
    (directory.entries.map(\.file) + directory.deleted.map(\.file)).filter { $0.kind == .directory }.map(
      \.inode)
  }

  /// True if a file existed at `asOf`, and has been written since. A modification time after the last change
  /// is ignored, since a program has set it.
  func isOverwritten(_ file: FileAttributes) -> Bool {
    guard let asOf, file.kind == .file else { return false }
    return file.created < asOf && asOf <= file.modified && file.modified <= file.changed
  }
}
