import Core
import Database
import Disk
import Projections
import Protobuf
public import Runtime

/// The decider of the namespace's commands.
struct NamespaceDecider {
  typealias Reply = NamespaceDomain.Reply

  /// Events that take effect together, and the attributes of their inode afterwards.
  typealias Change = (events: [NamespaceEvent], attributes: FileAttributes)

  let queries: NamespaceQueries
  let now: Timestamp
  let newIdentifier: () -> UUID

  func decide(_ command: NamespaceCommand) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    switch command {
    case .createRoot(let mode, let user, let group): try await createRoot(mode, user, group)
    case .create(let node, let name, let directory, let caller):
      accepted(try await creation(of: node, name, in: directory, caller), about: directory)
    case .storeFile(let file, let id, let content): try await store(file, id: id, content)
    case .link(let inode, let name, let directory, let caller):
      try await link(inode, name, in: directory, caller)
    case .unlink(let name, let directory, let caller): try await unlink(name, in: directory, caller)
    case .removeDirectory(let name, let directory, let caller):
      try await removeDirectory(name, in: directory, caller)
    case .removeReplaced(let name, let directory, let replacement, let caller):
      try await remove(name, in: directory, for: replacement, caller)
    case .rename(let rename, let caller): try await self.rename(rename, caller)
    case .setAttributes(let change, let inode, let caller):
      accepted(try set(change, of: try await existing(inode), caller), about: inode)
    case .access(let inode, let time): access(inode, at: time)
    case .write(let change):
      if let file = change.request.creation {
        try await create(file, with: change)
      } else {
        accepted(try await write(change, to: try await file(change.inode)), about: change.inode)
      }
    case .moveStripe(let stripe, let version, let origin):
      try await move(stripe, replacing: version, of: origin)
    case .setExtendedAttribute(let name, let value, let rule, let inode, let caller):
      try await setExtendedAttribute(name, to: value, rule, of: inode, caller)
    case .removeExtendedAttribute(let name, let inode, let caller):
      try await removeExtendedAttribute(name, of: inode, caller)
    case .removeDeleted(let inodes): try await removeDeleted(inodes)
    case .restore(let inode, let name, let directory, let former, let modified):
      try await restore(inode, name, in: directory, former, directoryModified: modified)
    case .expireNames(let time): expireNames(until: time)
    case .numberDisk(let disk): try await number(disk)
    case .skipNumbers(let count, let next): try await skipNumbers(count, upTo: next)
    case .recordRun(let run): recordRun(run)
    case .recordScrub(let cursor): recordScrub(cursor)
    case .recordLockHolder(let client, let isPresent): recordLockHolder(client, isPresent)
    case .recordPathLocks(let changes):
      .accepted(changes.map { NewEvent(.pathLockChanged($0), about: EventKey.locks) }, reply: Reply())
    case .createFiles(let files): try await create(files)
    case .createSnapshot(let name, let schedule, let open):
      try await createSnapshot(name, schedule: schedule, openInodes: open)
    case .deleteSnapshot(let name): try await deleteSnapshot(name)
    case .pruneSnapshots(let inodes): pruneSnapshots(inodes)
    }
  }

  // MARK: Helpers

  func read<Output>(
    _ query: (NamespaceQueries) async throws(DatabaseError) -> Output
  ) async throws(DecisionFailure) -> Output {
    do { return try await query(queries) } catch { throw .database(error) }
  }

  func check(_ body: () throws(FileOperationError) -> Void) throws(DecisionFailure) {
    do { try body() } catch { throw .refused(error) }
  }

  func refuse(_ number: ErrorNumber, _ reason: String? = nil) -> DecisionFailure {
    .refused(FileOperationError(number, reason))
  }

  func accepted(
    _ event: NamespaceEvent, about inode: InodeNumber, _ attributes: FileAttributes? = nil,
    renamed: [UInt64] = []
  ) -> Decision<NamespaceDomain> {
    var reply = Reply()
    if let attributes { reply.attributes = attributes.message }
    reply.renamed = renamed
    return .accepted(
      [NewEvent(event.at(now.nanoseconds), about: EventKey.inode(inode.rawValue))], reply: reply)
  }

  /// Accepts a command that is not about one inode.
  func accepted(_ event: NamespaceEvent, key: ByteBuffer) -> Decision<NamespaceDomain> {
    .accepted([NewEvent(event.at(now.nanoseconds), about: key)], reply: Reply())
  }

  /// Returns attributes as they are after an event that changes their inode.
  func changed(_ attributes: FileAttributes) -> FileAttributes {
    var attributes = attributes
    attributes.changed = now
    attributes.generation += 1
    return attributes
  }

  func accepted(_ change: Change, about inode: InodeNumber) -> Decision<NamespaceDomain> {
    var reply = Reply()
    reply.attributes = change.attributes.message
    return .accepted(events(of: change, about: inode), reply: reply)
  }

  func events(of change: Change, about inode: InodeNumber) -> [NewEvent<NamespaceEvent>] {
    change.events.map { NewEvent($0.at(now.nanoseconds), about: EventKey.inode(inode.rawValue)) }
  }

  /// Returns an inode that is about to change.
  func existing(_ number: InodeNumber) async throws(DecisionFailure) -> FileAttributes {
    if number.isInSnapshot { throw .refused(.snapshotIsReadOnly) }
    guard let inode = try await read({ queries throws(DatabaseError) in try await queries.inode(number) })
    else { throw refuse(.stale) }
    return inode.attributes
  }

  /// Returns a directory in which the caller may use a name. The checks here and below run in the same order
  /// as in Linux.
  func directory(
    _ number: InodeNumber, with name: ByteBuffer, _ caller: Caller
  ) async throws(DecisionFailure) -> FileAttributes {
    try check { () throws(FileOperationError) in try FileName.check(name) }
    let directory = try await existing(number)
    if directory.kind != .directory { throw refuse(.notDirectory) }
    try check { () throws(FileOperationError) in try Permissions.check(.execute, of: directory, for: caller) }
    return directory
  }

  /// Returns the inode of a name that is about to change.
  func entry(
    _ name: ByteBuffer, in directory: InodeNumber
  ) async throws(DecisionFailure) -> FileAttributes? {
    let found = try await read { queries throws(DatabaseError) in
      try await queries.lookUp(name, in: directory)
    }
    if found?.attributes.inode.isInSnapshot == true { throw .refused(.snapshotIsReadOnly) }
    return found?.attributes
  }

  /// Returns the inode that a name refers to, if the caller may remove the name.
  private func removable(
    _ name: ByteBuffer, from directory: FileAttributes, _ caller: Caller
  ) async throws(DecisionFailure) -> FileAttributes {
    guard let attributes = try await entry(name, in: directory.inode) else { throw refuse(.notFound) }
    try check { () throws(FileOperationError) in
      try Permissions.checkRemoval(of: attributes, from: directory, by: caller)
    }
    try checkNotStaging(name, in: directory.inode, removing: attributes, caller)
    return attributes
  }

  /// Reserves the name of the staging directory for root, since all uploads fail while another user has it.
  /// The kernel of a mount does not know this rule. An entry that another user already has under this name
  /// may be removed.
  private func checkNotStaging(
    _ name: ByteBuffer, in directory: InodeNumber, removing removed: FileAttributes? = nil, _ caller: Caller
  ) throws(DecisionFailure) {
    if directory == .root && caller.user != 0 && name == FileName.staging && (removed?.user ?? 0) == 0 {
      throw refuse(.notPermitted, "/.uploads is reserved for uploads")
    }
  }

  /// Refuses to make a file look like an unfinished upload, which the next start would remove for good.
  private func checkNotUpload(_ name: ByteBuffer, of attributes: FileAttributes) throws(DecisionFailure) {
    if FileName.isUpload(name, of: attributes.fileID) {
      throw refuse(.invalid, "the name is reserved for the upload of this file")
    }
  }

  func nextNumber() async throws(DecisionFailure) -> InodeNumber {
    try await read { queries throws(DatabaseError) in try await queries.nextNumber() }
  }

  // MARK: Names

  private func createRoot(
    _ mode: UInt32, _ user: UInt32, _ group: UInt32
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    if try await read({ queries throws(DatabaseError) in try await queries.inode(.root) }) != nil {
      return .accepted([], reply: Reply())
    }
    var event = Varve_Files_V1_InodeCreated()
    event.inode = InodeNumber.root.rawValue
    event.fileID = bytes(of: newIdentifier())
    event.kind = .directory
    event.mode = mode & 0o7777
    event.user = user
    event.group = group
    return accepted(.created(event), about: .root)
  }

  func creation(
    of node: NewInode, _ name: ByteBuffer, in number: InodeNumber, _ caller: Caller,
    reserved: InodeNumber? = nil
  ) async throws(DecisionFailure) -> Change {
    let directory = try await directory(number, with: name, caller)
    if try await read({ queries throws(DatabaseError) in try await queries.cookie(of: name, in: number) })
      != nil || number == .root && name == FileName.snapshots
    {
      throw refuse(.exists)
    }
    try check { () throws(FileOperationError) in
      try Permissions.check(.changeNames, of: directory, for: caller)
    }
    if directory.links == 0 { throw refuse(.notFound) }
    try checkNotStaging(name, in: number, caller)
    if node.kind == .symbolicLink && node.target.isEmpty { throw refuse(.notFound, "the target is empty") }
    if node.target.count > NamespaceLimits.targetBytesMaximum { throw refuse(.nameTooLong) }
    if let id = node.fileID,
      let other = try await read({ queries throws(DatabaseError) in try await queries.inode(withID: id) })
    {
      throw refuse(.exists, "\(other.attributes.links == 0 ? "a deleted" : "another") file has the id \(id)")
    }
    var event = Varve_Files_V1_InodeCreated()
    event.inode = if let reserved { reserved.rawValue } else { try await nextNumber().rawValue }
    let id = node.fileID ?? newIdentifier()
    event.fileID = bytes(of: id)
    event.directory = number.rawValue
    event.name = name
    event.kind = Varve_Files_V1_Kind(rawValue: node.kind.rawValue) ?? .unspecified
    let (mode, accessACL) =
      node.kind == .symbolicLink
      ? (node.mode & 0o7777, nil) : directory.inheritance(mode: node.mode, maskedBits: node.maskedBits)
    let defaultACL = node.kind == .directory ? directory.defaultACL : nil
    event.mode = mode
    event.user = caller.user
    event.group = caller.group
    // Files in a set-group-id directory have its group.
    if directory.mode & 0o2000 != 0 {
      event.group = directory.group
      if node.kind == .directory {
        event.mode |= 0o2000
      } else if caller.isRestricted && !caller.isMember(of: event.group) {
        // A default ACL can give back the execute bit that the umask has removed.
        if (node.mode | node.maskedBits) & 0o10 != 0 { event.mode &= ~0o2000 }
      }
    }
    if node.kind == .characterDevice || node.kind == .blockDevice { event.device = node.device }
    event.target = node.target
    event.folder = node.folder
    var attributes = FileAttributes(
      inode: InodeNumber(event.inode), fileID: id, kind: node.kind, mode: event.mode,
      links: node.kind == .directory ? 2 : 1, user: event.user, group: event.group,
      size: UInt64(node.target.count), storedBytes: 0, accessed: now, modified: now, changed: now,
      created: now,
      generation: 1, device: event.device)
    attributes.accessACL = accessACL
    attributes.defaultACL = defaultACL
    var events = [NamespaceEvent.created(event)]
    for kind in AccessControlList.Kind.allCases {
      guard let list = attributes.acl(kind) else { continue }
      events.append(.setting(kind.attribute, to: list.encoded, of: attributes.inode))
    }
    attributes.generation = UInt64(events.count)
    return (events, attributes)
  }

  private func link(
    _ inode: InodeNumber, _ name: ByteBuffer, in number: InodeNumber, _ caller: Caller
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    var attributes = try await existing(inode)
    let directory = try await directory(number, with: name, caller)
    if try await entry(name, in: number) != nil { throw refuse(.exists) }
    if !Permissions.allowLink(to: attributes, by: caller) {
      throw refuse(.notPermitted, "a link to another user's file needs the permission to read and write it")
    }
    try check { () throws(FileOperationError) in
      try Permissions.check(.changeNames, of: directory, for: caller)
    }
    if attributes.kind == .directory { throw refuse(.notPermitted, "a directory has one name") }
    if attributes.links == 0 || directory.links == 0 { throw refuse(.notFound) }
    if attributes.links >= NamespaceLimits.linksMaximum { throw refuse(.tooManyLinks) }
    try checkNotUpload(name, of: attributes)
    try checkNotStaging(name, in: number, caller)
    var event = Varve_Files_V1_Linked()
    event.inode = inode.rawValue
    event.directory = number.rawValue
    event.name = name
    event.cookie = try await nextNumber().rawValue
    attributes.links += 1
    return accepted(.linked(event), about: number, changed(attributes))
  }

  private func unlink(
    _ name: ByteBuffer, in number: InodeNumber, _ caller: Caller
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let directory = try await directory(number, with: name, caller)
    let attributes = try await removable(name, from: directory, caller)
    if attributes.kind == .directory { throw refuse(.isDirectory) }
    return removed(attributes, name, from: number)
  }

  private func removeDirectory(
    _ name: ByteBuffer, in number: InodeNumber, _ caller: Caller
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let directory = try await directory(number, with: name, caller)
    let attributes = try await removable(name, from: directory, caller)
    if attributes.kind != .directory { throw refuse(.notDirectory) }
    try await checkEmpty(attributes.inode)
    return removed(attributes, name, from: number)
  }

  private func checkEmpty(_ directory: InodeNumber) async throws(DecisionFailure) {
    if try await read({ queries throws(DatabaseError) in try await queries.hasEntries(directory) }) {
      throw refuse(.notEmpty)
    }
  }

  private func removed(
    _ attributes: FileAttributes, _ name: ByteBuffer, from directory: InodeNumber
  ) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_Unlinked()
    event.inode = attributes.inode.rawValue
    event.directory = directory.rawValue
    event.name = name
    event.isDirectory = attributes.kind == .directory
    event.isLast = attributes.isLastLink
    return accepted(.unlinked(event), about: directory, renamed: [event.inode])
  }

  /// - Parameter new: the inode with the old name, if the same command creates it.
  func rename(
    _ rename: Rename, _ caller: Caller, ofNew new: FileAttributes? = nil
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let source = try await directory(rename.directory, with: rename.name, caller)
    let target = try await directory(rename.newDirectory, with: rename.newName, caller)
    guard let inode = try await entry(rename.name, in: source.inode) ?? new else { throw refuse(.notFound) }
    let replaced = try await entry(rename.newName, in: target.inode)
    if rename.mode == .keep && replaced != nil { throw refuse(.exists) }
    if rename.mode == .exchange && replaced == nil { throw refuse(.notFound) }
    if source.inode != target.inode {
      if inode.kind == .directory, try await isInside(target.inode, inode.inode) {
        throw refuse(.invalid, "a directory cannot be moved into itself")
      }
      if let replaced, replaced.kind == .directory, try await isInside(source.inode, replaced.inode) {
        throw refuse(rename.mode == .exchange ? .invalid : .notEmpty)
      }
    }
    if let replaced, replaced.inode == inode.inode { return .accepted([], reply: Reply()) }
    try check { () throws(FileOperationError) in
      try Permissions.checkRemoval(of: inode, from: source, by: caller)
      if let replaced {
        try Permissions.checkRemoval(of: replaced, from: target, by: caller)
      } else {
        try Permissions.check(.changeNames, of: target, for: caller)
      }
      if let replaced, rename.mode == .replace {
        if inode.kind == .directory && replaced.kind != .directory { throw FileOperationError(.notDirectory) }
        if inode.kind != .directory && replaced.kind == .directory { throw FileOperationError(.isDirectory) }
      }
      // Moving a directory to another parent changes its entry `..`, which needs write permission.
      if source.inode != target.inode {
        if inode.kind == .directory { try Permissions.check(.write, of: inode, for: caller) }
        if let replaced, rename.mode == .exchange, replaced.kind == .directory {
          try Permissions.check(.write, of: replaced, for: caller)
        }
      }
    }
    if target.links == 0 { throw refuse(.notFound) }
    try checkNotUpload(rename.newName, of: inode)
    try checkNotStaging(
      rename.name, in: source.inode, removing: rename.mode == .exchange ? nil : inode, caller)
    try checkNotStaging(rename.newName, in: target.inode, caller)
    if let replaced, rename.mode == .exchange {
      try checkNotUpload(rename.name, of: replaced)
      return exchanged(rename, inode, replaced)
    }
    if let replaced, replaced.kind == .directory { try await checkEmpty(replaced.inode) }
    var event = Varve_Files_V1_Renamed()
    event.inode = inode.inode.rawValue
    event.directory = rename.directory.rawValue
    event.name = rename.name
    event.newDirectory = rename.newDirectory.rawValue
    event.newName = rename.newName
    event.cookie = try await cookie(for: rename).rawValue
    event.isDirectory = inode.kind == .directory
    event.replaced = replaced?.inode.rawValue ?? 0
    event.replacedIsLast = replaced?.isLastLink ?? false
    event.replacedIsDirectory = replaced?.kind == .directory
    return accepted(
      .renamed(event), about: rename.directory, renamed: [event.inode, event.replaced].filter { $0 != 0 })
  }

  /// Returns the directory position of a renamed entry. The entry keeps its position, or takes the position
  /// of the entry that it replaces, so that a program that renames files while listing them terminates.
  private func cookie(for rename: Rename) async throws(DecisionFailure) -> InodeNumber {
    let replaced = try await read { queries throws(DatabaseError) in
      try await queries.cookie(of: rename.newName, in: rename.newDirectory)
    }
    if let replaced { return replaced }
    if rename.directory == rename.newDirectory {
      let current = try await read { queries throws(DatabaseError) in
        try await queries.cookie(of: rename.name, in: rename.directory)
      }
      if let current { return current }
    }
    return try await nextNumber()
  }

  private func exchanged(
    _ rename: Rename, _ inode: FileAttributes, _ other: FileAttributes
  ) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_Exchanged()
    event.inode = inode.inode.rawValue
    event.otherInode = other.inode.rawValue
    event.directory = rename.directory.rawValue
    event.name = rename.name
    event.otherDirectory = rename.newDirectory.rawValue
    event.otherName = rename.newName
    event.isDirectory = inode.kind == .directory
    event.otherIsDirectory = other.kind == .directory
    return accepted(.exchanged(event), about: rename.directory, renamed: [event.inode, event.otherInode])
  }

  /// True if a directory is `ancestor` or below it.
  func isInside(
    _ directory: InodeNumber, _ ancestor: InodeNumber
  ) async throws(DecisionFailure) -> Bool {
    var current = directory
    while current != ancestor {
      let number = current
      guard
        let parent = try await read({ queries throws(DatabaseError) in try await queries.name(of: number) })
      else { return false }
      current = parent.directory
    }
    return true
  }

  // MARK: Attributes

  func set(_ change: AttributeChange, of attributes: FileAttributes, _ caller: Caller) throws(DecisionFailure)
    -> Change
  {
    var attributes = attributes
    let inode = attributes.inode
    try check { () throws(FileOperationError) in try checkOwner(change, attributes, caller) }
    var event = Varve_Files_V1_AttributesSet()
    event.inode = inode.rawValue
    var events: [NamespaceEvent] = []
    if change.user != nil || change.group != nil {
      if let user = change.user {
        event.user = user
        attributes.user = user
      }
      if let group = change.group {
        event.group = group
        attributes.group = group
      }
      // A program must not keep its set-ID bits under a new owner. Linux clears them even if root changes the
      // owner.
      if attributes.kind != .directory && attributes.hasPrivileges {
        attributes.dropPrivileges()
        event.mode = attributes.mode
      }
      if attributes.kind != .directory && attributes.hasCapabilities {
        events.append(.setting(ExtendedAttributeName.capabilities, to: nil, of: inode))
        attributes.hasCapabilities = false
      }
    }
    if let mode = change.mode {
      attributes.mode = mode & 0o7777
      if caller.isRestricted && !caller.isMember(of: attributes.group) { attributes.mode &= ~0o2000 }
      event.mode = attributes.mode
    }
    if let accessed = change.accessed {
      attributes.accessed = accessed.timestamp(now)
      event.accessedNs = attributes.accessed.nanoseconds
    }
    if let modified = change.modified {
      attributes.modified = modified.timestamp(now)
      event.modifiedNs = attributes.modified.nanoseconds
    }
    attributes.changed = now
    events.append(.attributesSet(event))
    attributes.generation += UInt64(events.count)
    return (events, attributes)
  }

  private func access(_ inode: InodeNumber, at time: Int64) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_Accessed()
    event.inode = inode.rawValue
    event.accessedNs = time
    return accepted(.accessed(event), about: inode)
  }

  private func checkOwner(
    _ change: AttributeChange, _ attributes: FileAttributes, _ caller: Caller
  ) throws(FileOperationError) {
    if !caller.isRestricted { return }
    let isOwner = caller.user == attributes.user
    if let user = change.user, user != attributes.user || !isOwner { throw FileOperationError(.notPermitted) }
    if let group = change.group, !isOwner || (group != attributes.group && !caller.isMember(of: group)) {
      throw FileOperationError(.notPermitted)
    }
    if change.mode != nil && !isOwner { throw FileOperationError(.notPermitted) }
    if (change.accessed != nil || change.modified != nil) && !isOwner {
      // Everybody who may write may set both times to the present.
      if change.accessed != .now || change.modified != .now { throw FileOperationError(.notPermitted) }
      try Permissions.check(.write, of: attributes, for: caller)
    }
  }
}

func bytes(of id: UUID) -> ByteBuffer {
  var bytes = ByteBuffer(capacity: 16)
  id.append(to: &bytes)
  return bytes
}

extension AttributeChange.Time {
  public func timestamp(_ now: Timestamp) -> Timestamp {
    switch self {
    case .now: now
    case .at(let time): time
    }
  }
}

extension FileAttributes {
  /// True if removing one name leaves the inode without names. A directory has only one name.
  fileprivate var isLastLink: Bool { kind == .directory || links == 1 }

  /// Reads the attributes in a reply.
  public init?(_ message: Varve_Files_Api_V1_Attributes) {
    guard let kind = InodeKind(rawValue: Int(message.kind)), let id = UUID(bytes: message.fileID.readable)
    else {
      return nil
    }
    self.init(
      inode: InodeNumber(message.inode), fileID: id, kind: kind, mode: message.mode, links: message.links,
      user: message.user, group: message.group, size: message.size, storedBytes: message.storedBytes,
      accessed: Timestamp(nanoseconds: message.accessedNs),
      modified: Timestamp(nanoseconds: message.modifiedNs),
      changed: Timestamp(nanoseconds: message.changedNs), created: Timestamp(nanoseconds: message.createdNs),
      generation: message.generation, device: message.device)
    hasCapabilities = message.hasCapabilities
    do {
      accessACL = try AccessControlList.parse(message.accessAcl)
      defaultACL = try AccessControlList.parse(message.defaultAcl)
    } catch {
      return nil
    }
  }

  var message: Varve_Files_Api_V1_Attributes {
    var message = Varve_Files_Api_V1_Attributes()
    message.inode = inode.rawValue
    message.fileID = bytes(of: fileID)
    message.kind = UInt32(kind.rawValue)
    message.mode = mode
    message.links = links
    message.user = user
    message.group = group
    message.size = size
    message.storedBytes = storedBytes
    message.accessedNs = accessed.nanoseconds
    message.modifiedNs = modified.nanoseconds
    message.changedNs = changed.nanoseconds
    message.createdNs = created.nanoseconds
    message.generation = generation
    message.device = device
    if let accessACL { message.accessAcl = accessACL.encoded }
    if let defaultACL { message.defaultAcl = defaultACL.encoded }
    message.hasCapabilities = hasCapabilities
    return message
  }
}

// MARK: Content

/// Commands about stripes, deleted files and disks.
extension NamespaceDecider {
  /// Returns a file whose content is about to change.
  func file(_ inode: InodeNumber) async throws(DecisionFailure) -> StoredInode {
    if inode.isInSnapshot { throw .refused(.snapshotIsReadOnly) }
    guard let stored = try await read({ queries throws(DatabaseError) in try await queries.inode(inode) }),
      stored.attributes.kind == .file
    else { throw refuse(.stale, "the file was removed") }
    return stored
  }

  func write(_ change: ContentChange, to stored: StoredInode) async throws(DecisionFailure) -> Change {
    let inode = change.inode
    var attributes = stored.attributes
    let hasOtherStripes = stored.stripeBytes != 0 && stored.stripeBytes != change.stripeBytes
    if hasOtherStripes && attributes.storedBytes > 0 && !change.isFromBackup {
      throw refuse(.stale, "the file has stripes of \(stored.stripeBytes) bytes")
    }
    var event = Varve_Files_V1_ContentWritten()
    event.isMerge = change.isMerge
    var storedBytes = attributes.storedBytes
    var removedRanges: [Range<UInt64>] = []
    /// Notes the removal of stripes, and returns whether there were any.
    func remove(_ indexes: Range<UInt64>) async throws(DecisionFailure) -> Bool {
      if attributes.storedBytes == 0 || removedRanges.contains(where: { $0.contains(indexes.lowerBound) }) {
        return false
      }
      let bytes = try await read { queries throws(DatabaseError) in
        try await queries.storedBytes(of: inode, in: indexes)
      }
      // No stripe is empty, so 0 bytes means that there are no stripes.
      if bytes == 0 { return false }
      storedBytes -= bytes
      removedRanges.append(indexes)
      return true
    }
    func unpatch(_ index: UInt64) async throws(DecisionFailure) {
      if change.isFromBackup || StripeIndex.isPatch(index) { return }
      if try await remove(StripeIndex.patches(of: index)) { event.unpatched.append(index) }
    }
    for indexes in change.removedFrom.map(StripeIndex.ranges(from:)) ?? [] { _ = try await remove(indexes) }
    for index in change.removed where try await remove(StripeIndex.range(of: index)) {
      try await unpatch(index)
    }
    // A stripe comes before its patches, so that its former patches are gone when the new patches are
    // compared.
    for stripe in change.stripes.sorted(by: { $0.index < $1.index }) {
      let current = try await read { queries throws(DatabaseError) in
        try await queries.stripe(stripe.index, of: inode)
      }
      event.stripes.append(try await checked(stripe, replacing: current, in: change).message)
      if let current, !removedRanges.contains(where: { $0.contains(stripe.index) }) {
        storedBytes -= UInt64(current.contentBytes)
        event.replaced.append(current.message)
        try await unpatch(stripe.index)
      }
      storedBytes += UInt64(stripe.contentBytes)
    }
    event.inode = inode.rawValue
    event.size = change.size
    event.storedBytes = storedBytes
    event.stripeBytes = UInt64(change.stripeBytes)
    if let first = change.removedFrom { event.removedFrom = first }
    event.removed = change.removed
    event.modifiedNs = change.modified ?? (change.isMerge ? attributes.modified : now).nanoseconds
    if change.dropsPrivileges && attributes.hasPrivileges {
      attributes.dropPrivileges()
      event.mode = attributes.mode
    }
    attributes.size = change.size
    attributes.storedBytes = storedBytes
    attributes.modified = Timestamp(nanoseconds: event.modifiedNs)
    if !change.isMerge { attributes = changed(attributes) }
    if change.request.attributes == AttributeChange() { return ([.written(event)], attributes) }
    let last = try set(change.request.attributes, of: attributes, change.request.caller)
    return ([.written(event)] + last.events, last.attributes)
  }

  /// Returns a stripe of a change as its event has to record it.
  private func checked(_ stripe: FileStripe, replacing current: FileStripe?, in change: ContentChange)
    async throws(DecisionFailure) -> FileStripe
  {
    if let current,
      (current.version, current.checksum, current.origin) == (stripe.version, stripe.checksum, stripe.origin)
    {
      // This repeats a command that failed although its event was recorded. A repair may have moved chunks since.
      return current
    }
    if change.isFromBackup { return stripe }
    if let origin = stripe.origin {
      // A shared stripe must still be in some file or snapshot, or its chunks may be gone.
      guard var held = try await held(stripe.index, version: stripe.version, of: origin.fileID)?.stripe else {
        throw refuse(.stale, "stripe \(stripe.index) of the original was written again")
      }
      held.origin = origin
      return held
    }
    // The versions of a shared stripe belong to another file, so they are not compared.
    if let current, current.origin == nil, current.version >= stripe.version {
      throw refuse(.stale, "stripe \(stripe.index) was written by another client")
    }
    return stripe
  }

  private func held(_ index: UInt64, version: UInt64, of origin: UUID) async throws(DecisionFailure)
    -> ListedStripe?
  {
    try await read { queries throws(DatabaseError) in
      guard let holder = try await queries.holder(of: origin, index: index, version: version) else {
        return nil
      }
      return try await queries.stripe(holder)
    }
  }

  func move(_ stripe: FileStripe, replacing version: UInt64, of origin: UUID) async throws(DecisionFailure)
    -> Decision<NamespaceDomain>
  {
    guard let current = try await held(stripe.index, version: version, of: origin) else {
      throw refuse(.stale, "stripe \(stripe.index) was written again")
    }
    var event = Varve_Files_V1_StripesMoved()
    var reply = Reply()
    event.stripes = [stripe.message]
    if stripe.version != version {
      guard stripe.version > version, stripe.contentBytes == current.stripe.contentBytes,
        stripe.checksum == current.stripe.checksum
      else { throw refuse(.invalid, "this is not a newer encoding of stripe \(stripe.index)") }
      event.replaced = [current.stripe.message]
    }
    if current.stripe.origin == nil { event.inode = current.id.inode.rawValue }
    reply.isShared = try await read { queries throws(DatabaseError) in
      try await queries.sharer(of: origin, index: stripe.index, version: version) != nil
    }
    if reply.isShared { event.origin = bytes(of: origin) }
    return .accepted(
      [NewEvent(.stripesMoved(event), about: EventKey.inode(current.id.inode.live.rawValue))], reply: reply)
  }

  // MARK: Deleted files

  func removeDeleted(_ inodes: [InodeNumber]) async throws(DecisionFailure) -> Decision<
    NamespaceDomain
  > {
    var event = Varve_Files_V1_InodesRemoved()
    for inode in Set(inodes).sorted() {
      let stored = try await read { queries throws(DatabaseError) in try await queries.inode(inode) }
      if stored?.attributes.links == 0 { event.inodes.append(inode.rawValue) }
    }
    guard let first = event.inodes.first else { return .accepted([], reply: Reply()) }
    var reply = Reply()
    reply.removed = event.inodes
    return .accepted([NewEvent(.removed(event), about: EventKey.inode(first))], reply: reply)
  }

  func restore(
    _ inode: InodeNumber, _ name: ByteBuffer, in directory: InodeNumber, _ former: DeletedName?,
    directoryModified: Timestamp?
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    if try await self.directory(directory, with: name, .root).links == 0 {
      throw refuse(.notFound, "its directory is deleted")
    }
    if try await entry(name, in: directory) != nil { throw refuse(.exists, "the path exists") }
    var attributes = try await existing(inode)
    let isDirectory = attributes.kind == .directory
    if attributes.links > 0 && (isDirectory || former == nil) {
      throw refuse(.exists, "the file is not deleted")
    }
    if attributes.links >= NamespaceLimits.linksMaximum { throw refuse(.tooManyLinks) }
    try checkNotUpload(name, of: attributes)
    var event = Varve_Files_V1_Restored()
    event.inode = inode.rawValue
    event.directory = directory.rawValue
    event.name = name
    event.cookie = try await nextNumber().rawValue
    if let former {
      event.formerDirectory = former.directory.rawValue
      event.formerName = former.name
    }
    if let directoryModified { event.directoryModifiedNs = directoryModified.nanoseconds }
    if isDirectory {
      // A kernel never uses a removed directory again. The new ID makes mounts treat the restored directory
      // as a different directory.
      attributes.fileID = newIdentifier()
      event.directoryID = bytes(of: attributes.fileID)
    }
    attributes.links += isDirectory ? 2 : 1
    return accepted(.restored(event), about: directory, changed(attributes))
  }

  func expireNames(until time: Timestamp) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_NamesExpired()
    event.untilNs = time.nanoseconds
    return accepted(.namesExpired(event), about: .root)
  }

  func skipNumbers(_ count: UInt64, upTo next: UInt64) async throws(DecisionFailure) -> Decision<
    NamespaceDomain
  > {
    var event = Varve_Files_V1_NumbersSkipped()
    var reply = Reply()
    reply.firstNumber = try await nextNumber().rawValue
    event.last = max(reply.firstNumber + count, min(next, InodeNumber.skippedMaximum)) - 1
    return .accepted(
      [NewEvent(.numbersSkipped(event), about: EventKey.inode(InodeNumber.root.rawValue))], reply: reply)
  }

  // MARK: Disks

  func number(_ disk: UUID) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let disks = try await read { queries throws(DatabaseError) in try await queries.disks() }
    var reply = Reply()
    if let number = disks.first(where: { $0.value == disk })?.key {
      reply.disk = number
      return .accepted([], reply: reply)
    }
    var event = Varve_Files_V1_DiskNumbered()
    event.number = (disks.keys.max() ?? 0) + 1
    event.diskID = bytes(of: disk)
    reply.disk = event.number
    return .accepted([NewEvent(.diskNumbered(event), about: EventKey.disks)], reply: reply)
  }

  func recordRun(_ run: ServiceRun) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_RunChanged()
    event.generation = bytes(of: run.generation)
    event.isRunning = run.isRunning
    return accepted(.runChanged(event), key: EventKey.disks)
  }

  func recordLockHolder(_ client: UUID, _ isPresent: Bool) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_LockHolderChanged()
    event.client = bytes(of: client)
    event.isPresent = isPresent
    return accepted(.lockHolderChanged(event), key: EventKey.locks)
  }

  func recordScrub(_ cursor: ScrubCursor) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_Scrubbed()
    event.inode = cursor.last.inode.rawValue
    event.stripe = cursor.last.index
    event.beganMs = cursor.began
    return accepted(.scrubbed(event), key: EventKey.disks)
  }
}

// MARK: Extended attributes

/// Commands about extended attributes, among them ACLs.
extension NamespaceDecider {
  func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ rule: ExistenceRule, of inode: InodeNumber, _ caller: Caller
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    var attributes = try await existing(inode)
    if let kind = AccessControlList.Kind(attribute: name) {
      return try setACL(kind, to: value, of: attributes, caller)
    }
    try check { () throws(FileOperationError) in
      try ExtendedAttributeName.checkChange(name, of: attributes, by: caller)
    }
    let current = try await read { queries throws(DatabaseError) in
      try await queries.extendedAttribute(name, of: inode)
    }
    if rule == .mustNotExist && current != nil { throw refuse(.exists) }
    if rule == .mustExist && current == nil { throw refuse(.noData) }
    let others = try await read { queries throws(DatabaseError) in
      try await queries.extendedAttributeBytes(of: inode, except: name)
    }
    if value.count > NamespaceLimits.extendedAttributeValueBytesMaximum {
      throw refuse(.noSpace, "the value exceeds 64 KiB")
    }
    if others + name.count + value.count > NamespaceLimits.extendedAttributeBytesMaximum {
      throw refuse(.noSpace, "the extended attributes exceed 128 KiB")
    }
    if name == ExtendedAttributeName.capabilities { attributes.hasCapabilities = true }
    return accepted(.setting(name, to: value, of: inode), about: inode, changed(attributes))
  }

  func removeExtendedAttribute(
    _ name: ByteBuffer, of inode: InodeNumber, _ caller: Caller
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    var attributes = try await existing(inode)
    if let kind = AccessControlList.Kind(attribute: name) {
      return try setACL(kind, to: ByteBuffer(), of: attributes, caller)
    }
    try check { () throws(FileOperationError) in
      try ExtendedAttributeName.checkRemoval(name, of: attributes, by: caller)
    }
    let current = try await read { queries throws(DatabaseError) in
      try await queries.extendedAttribute(name, of: inode)
    }
    if current == nil { throw refuse(.noData) }
    if name == ExtendedAttributeName.capabilities { attributes.hasCapabilities = false }
    return accepted(.setting(name, to: nil, of: inode), about: inode, changed(attributes))
  }

  /// Sets a list, or removes it if the value has no entries. As on Linux, removing a list that does not exist
  /// is not an error.
  private func setACL(
    _ kind: AccessControlList.Kind, to value: ByteBuffer, of inode: FileAttributes, _ caller: Caller
  ) throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let list: AccessControlList?
    do { list = try AccessControlList.parse(value) } catch {
      throw .refused(error)
    }
    if inode.kind == .symbolicLink { throw refuse(.notSupported, "a symbolic link has no ACL") }
    if kind == .default && inode.kind != .directory {
      if list != nil { throw refuse(.accessDenied, "only a directory has a default ACL") }
    } else if caller.isRestricted && caller.user != inode.user {
      throw refuse(.notPermitted, "only the owner and root may change an ACL")
    }
    var attributes = inode
    var events = [NamespaceEvent]()
    if kind == .access, let list {
      attributes.mode = attributes.mode & 0o7000 | list.mode
      // The kernel leaves clearing the set-group-ID bit to the file system, so this rule also applies to
      // callers whose permissions it has checked.
      if caller.user != 0 && !caller.isMember(of: attributes.group) { attributes.mode &= ~0o2000 }
      var event = Varve_Files_V1_AttributesSet()
      event.inode = inode.inode.rawValue
      event.mode = attributes.mode
      events.append(.attributesSet(event))
    }
    let stored = kind == .access && list?.isMinimal == true ? nil : list
    if stored != nil || inode.acl(kind) != nil {
      if kind == .access { attributes.accessACL = stored } else { attributes.defaultACL = stored }
      events.append(.setting(kind.attribute, to: stored?.encoded, of: inode.inode))
    }
    if !events.isEmpty { attributes.changed = now }
    attributes.generation += UInt64(events.count)
    return accepted((events, attributes), about: inode.inode)
  }
}

extension NamespaceEvent {
  /// The event that sets an extended attribute, or removes it.
  static func setting(_ name: ByteBuffer, to value: ByteBuffer?, of inode: InodeNumber) -> NamespaceEvent {
    guard let value else {
      var event = Varve_Files_V1_ExtendedAttributeRemoved()
      event.inode = inode.rawValue
      event.name = name
      return .extendedAttributeRemoved(event)
    }
    var event = Varve_Files_V1_ExtendedAttributeSet()
    event.inode = inode.rawValue
    event.name = name
    event.value = value
    return .extendedAttributeSet(event)
  }
}
