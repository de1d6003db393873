public import Core
public import Database
import Disk
import Projections
public import Runtime

/// A file that a mount has created in its memory. One command records its name, its attributes and its first content.
public struct NewFile: Hashable, Sendable {
  /// One of the numbers that were reserved for the mount.
  public let inode: InodeNumber
  public var node: NewInode
  public var name: ByteBuffer
  public let directory: InodeNumber
  public let caller: Caller
  public let created: Timestamp
  /// The attributes that were set since the creation, and the time of the last write.
  public var change = AttributeChange()

  public init(
    _ inode: InodeNumber, _ node: NewInode, name: ByteBuffer, in directory: InodeNumber, as caller: Caller,
    at created: Timestamp
  ) {
    self.inode = inode
    self.node = node
    self.name = name
    self.directory = directory
    self.caller = caller
    self.created = created
  }
}

extension FileAttributes {
  /// The attributes of an empty file without privileges that a user creates in a directory.
  public init(_ file: NewFile, in directory: FileAttributes, of owner: Caller) {
    let (mode, list) = directory.inheritance(mode: file.node.mode, maskedBits: file.node.maskedBits)
    self.init(
      inode: file.inode, fileID: file.node.fileID ?? .zero, kind: .file, mode: mode, links: 1,
      user: owner.user,
      group: directory.mode & 0o2000 != 0 ? directory.group : owner.group, size: 0, storedBytes: 0,
      accessed: file.created, modified: file.created, changed: file.created, created: file.created,
      generation: 0)
    accessACL = list
  }
}

extension NamespaceQueries {
  /// Returns the attributes that a file would get before its content, or the reason why the file would be refused.
  public func plan(_ file: NewFile, at now: Timestamp) async throws(DatabaseError)
    -> Result<FileAttributes, FileOperationError>
  {
    let decider = NamespaceDecider(queries: self, now: now) { .zero }
    do {
      return .success(try await decider.creation(of: file).attributes)
    } catch {
      switch error {
      case .refused(let error): return .failure(error)
      case .database(let error): throw error
      }
    }
  }
}

extension NamespaceDecider {
  /// Creates a file with its attributes and content. The events are the same as for three separate commands,
  /// so readers of the log see no difference.
  func create(_ file: NewFile, with content: ContentChange) async throws(DecisionFailure)
    -> Decision<NamespaceDomain>
  {
    var file = file
    if content.size > 0 { file.change.modified = nil }
    var (events, attributes) = try await creation(of: file)
    if content.size > 0 {
      // The content is written last, so that it is never under permissions that its writer has withdrawn.
      let written = try await write(content, to: StoredInode(attributes))
      events = events + self.events(of: written, about: file.inode)
      attributes = written.attributes
    }
    var reply = Reply()
    reply.attributes = attributes.message
    return .accepted(events, reply: reply)
  }

  /// Creates several files, or refuses all of them.
  func create(_ files: [ContentChange]) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let created = files.compactMap(\.request.creation)
    // The tables do not show the earlier files of this command.
    let names = Dictionary(grouping: created, by: \.directory).values.reduce(0) {
      $0 + Set($1.map(\.name)).count
    }
    guard names == files.count, Set(created.map(\.inode)).count == files.count else {
      throw refuse(.exists, "two new files have the same name or number")
    }
    var events: [NewEvent<NamespaceEvent>] = []
    for (file, content) in zip(created, files) {
      let decision = try await create(file, with: content)
      guard case .accepted(let more, _) = decision else { return decision }
      events += more
    }
    return .accepted(events, reply: Reply())
  }

  fileprivate func creation(of file: NewFile) async throws(DecisionFailure)
    -> (events: [NewEvent<NamespaceEvent>], attributes: FileAttributes)
  {
    let isTaken = try await read { queries throws(DatabaseError) in
      if try await queries.inode(file.inode) != nil { return true }
      // The number is also the position of the name, which a rename may have passed on from a former file.
      let next = try await queries.entries(of: file.directory, after: file.inode.rawValue - 1, maximum: 1)
      return next.first?.cookie == file.inode.rawValue
    }
    if isTaken { throw refuse(.exists, "the number \(file.inode) is in use") }
    // The directory gets this time too, and its times must rise.
    let earliest = Timestamp(nanoseconds: try await existing(file.directory).changed.nanoseconds + 1)
    let earlier = NamespaceDecider(
      queries: queries, now: min(max(file.created, earliest), now), newIdentifier: newIdentifier)
    let created = try await earlier.creation(
      of: file.node, file.name, in: file.directory, file.caller, reserved: file.inode)
    let first = earlier.events(of: created, about: file.directory)
    if file.change == AttributeChange() { return (first, created.attributes) }
    let changed = try set(file.change, of: created.attributes, file.caller)
    return (first + events(of: changed, about: file.inode), changed.attributes)
  }
}
