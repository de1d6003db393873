import Core
import Database
import Projections
public import Runtime

/// An upload that one command records from its creation to its final name. The gateway has checked the permissions.
public struct WholeFile: Hashable, Sendable {
  /// The rename from an unused name in the staging directory to the destination.
  public let rename: Rename
  public let access: FileAccess

  /// The modification time that the client has named, or nil for the time of the upload.
  public let modified: Timestamp?

  public init(_ rename: Rename, _ access: FileAccess, modified: Timestamp? = nil) {
    self.modified = modified
    self.rename = rename
    self.access = access
  }
}

/// The owner and permissions of a file.
public struct FileAccess: Hashable, Sendable {
  public let user: UInt32
  public let group: UInt32
  public let mode: UInt32
  public let acl: AccessControlList?

  public init(user: UInt32, group: UInt32, mode: UInt32, acl: AccessControlList?) {
    self.user = user
    self.group = group
    self.mode = mode
    self.acl = acl
  }
}

extension NamespaceDecider {
  /// Records a whole upload. The events are the same as for an upload in several steps, so readers of the log
  /// see no difference.
  func store(_ file: WholeFile, id: UUID, _ content: ContentChange) async throws(DecisionFailure)
    -> Decision<NamespaceDomain>
  {
    let names = file.rename
    let access = file.access
    let created = try await creation(
      of: NewInode(.file, mode: 0, fileID: id), names.name, in: names.directory, .root)
    let owned = try set(
      AttributeChange(mode: access.mode, user: access.user, group: access.group), of: created.attributes,
      .root)
    var attributes = owned.attributes
    var content = content
    content.inode = attributes.inode
    content.modified = file.modified?.nanoseconds
    var extended = try await userAttributes(replacedBy: names, for: attributes.inode)
    // The file may have inherited an ACL from the staging directory.
    if attributes.acl(.access) != access.acl {
      extended.append(
        .setting(AccessControlList.Kind.access.attribute, to: access.acl?.encoded, of: attributes.inode))
      attributes.accessACL = access.acl
    }
    attributes.generation += UInt64(extended.count)
    let written = try await write(content, to: StoredInode(attributes))
    let renamed = try await rename(names, .root, ofNew: written.attributes)
    guard case .accepted(let last, var reply) = renamed else { return renamed }
    reply.attributes = changed(written.attributes).message
    let first = created.events + owned.events + extended + written.events
    return .accepted(events(of: (first, attributes), about: attributes.inode) + last, reply: reply)
  }

  /// The events that give a new inode the `user.` attributes of the file that it replaces, among them WebDAV's dead properties.
  private func userAttributes(replacedBy names: Rename, for inode: InodeNumber) async throws(DecisionFailure)
    -> [NamespaceEvent]
  {
    guard let old = try await entry(names.newName, in: names.newDirectory)?.inode else { return [] }
    return try await read { queries throws(DatabaseError) in
      var events: [NamespaceEvent] = []
      for name in try await queries.extendedAttributes(of: old)
      where name.withReadableBytes({ $0.starts(with: "user.".utf8) }) {
        events.append(.setting(name, to: try await queries.extendedAttribute(name, of: old), of: inode))
      }
      return events
    }
  }
}
