public import Core
public import Database
import Disk
import Projections
public import Runtime

/// A file whose creation, attributes and first content are recorded by one command.
///
/// Its creator has been told the number, the ID and the time beforehand. So no other command may be decided between
/// `NamespaceQueries.plan` and this one.
public struct NewFile: Hashable, Sendable {
  let node: NewInode
  let name: ByteBuffer
  let directory: InodeNumber
  let caller: Caller
  /// Those of the empty file.
  public let attributes: FileAttributes
  /// Its permissions are not checked.
  public var change = AttributeChange()
  public var content: ContentChange?
}

extension NamespaceQueries {
  /// Decides the creation of a file without recording it. It is refused by the rules of `NamespaceCommand.create`.
  public func plan(
    _ node: NewInode, name: ByteBuffer, in directory: InodeNumber, as caller: Caller, at now: Timestamp
  ) async throws(DatabaseError) -> Result<NewFile, FileOperationError> {
    let decider = NamespaceDecider(queries: self, now: now) {
      // Like the IDs that commands draw, it begins with the time. That keeps new rows together in the index.
      var random = SystemRandomNumberGenerator()
      return UUID(version7: now.milliseconds, random: (random.next(), random.next()))
    }
    do {
      let attributes = try await decider.creation(of: node, name, in: directory, caller).attributes
      return .success(
        NewFile(node: node, name: name, directory: directory, caller: caller, attributes: attributes))
    } catch {
      switch error {
      case .refused(let error): return .failure(error)
      case .database(let error): throw error
      }
    }
  }
}

extension NamespaceDecider {
  /// The events are those of the three separate commands, so readers of the log see no difference.
  func create(_ file: NewFile) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let planned = file.attributes
    var events: [NewEvent<NamespaceEvent>] = []
    var stored = StoredInode(planned)
    func add(_ change: Change, about inode: InodeNumber, at time: Timestamp) {
      events += change.events.map { NewEvent($0.at(time.nanoseconds), about: EventKey.inode(inode.rawValue)) }
      stored.attributes = change.attributes
    }
    let found = try await read { queries throws(DatabaseError) in try await queries.inode(planned.inode) }
    if let found, found.attributes.fileID == planned.fileID {
      // This repeats a command that failed although its events were recorded.
      stored = found
    } else {
      let earlier = NamespaceDecider(queries: queries, now: planned.created) { planned.fileID }
      let creation = try await earlier.creation(of: file.node, file.name, in: file.directory, file.caller)
      guard creation.attributes == planned else {
        throw refuse(.stale, "the file system has changed meanwhile")
      }
      add(creation, about: file.directory, at: planned.created)
    }
    if file.change != AttributeChange() {
      add(try set(file.change, of: stored.attributes, .root), about: planned.inode, at: now)
    }
    // Last, so that the content is never under permissions that its writer has withdrawn.
    if let content = file.content { add(try await write(content, to: stored), about: planned.inode, at: now) }
    var reply = Reply()
    reply.attributes = stored.attributes.message
    return .accepted(events, reply: reply)
  }
}
