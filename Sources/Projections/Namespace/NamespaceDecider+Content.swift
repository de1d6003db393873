import Core
import Database
import Disk
import Projections
import Protobuf
import Runtime

/// Commands about stripes, deleted files and disks.
extension NamespaceDecider {
  func write(_ change: ContentChange) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let inode = change.inode
    guard let stored = try await read({ queries throws(DatabaseError) in try await queries.inode(inode) }),
      stored.attributes.kind == .file
    else { throw refuse(.stale, "the file was removed") }
    var attributes = stored.attributes
    let hasOtherStripes = stored.stripeBytes != 0 && stored.stripeBytes != change.stripeBytes
    if hasOtherStripes && attributes.storedBytes > 0 && !change.isRollback {
      throw refuse(.stale, "the file has stripes of \(stored.stripeBytes) bytes")
    }
    var (storedBytes, removed) = (attributes.storedBytes, [FileStripe]())
    if let first = change.removedFrom, storedBytes > 0 {
      removed = try await read { queries throws(DatabaseError) in
        try await queries.stripes(of: inode, from: first, maximum: NamespaceLimits.undoableStripesMaximum + 1)
      }
      storedBytes -= try await read { queries throws(DatabaseError) in
        try await queries.storedBytes(of: inode, from: first)
      }
    }
    for index in Set(change.removed) where change.removedFrom.map({ index < $0 }) ?? true {
      let stripe = try await read { queries throws(DatabaseError) in
        try await queries.stripe(index, of: inode)
      }
      storedBytes -= UInt64(stripe?.contentBytes ?? 0)
      if let stripe { removed.append(stripe) }
    }
    var event = Varve_Files_V1_ContentWritten()
    if removed.count <= NamespaceLimits.undoableStripesMaximum {
      var former = Varve_Files_V1_FormerContent()
      former.removed = removed.map(\.message)
      (former.stripeBytes, former.modifiedNs) = (UInt64(stored.stripeBytes), attributes.modified.nanoseconds)
      event.former = former
    }
    event.isRollback = change.isRollback
    for stripe in change.stripes {
      let current = try await read { queries throws(DatabaseError) in
        try await queries.stripe(stripe.index, of: inode)
      }
      if let current, current.version == stripe.version, current.checksum == stripe.checksum {
        // This repeats a command that failed although its event was recorded. A repair may have moved chunks since.
        event.stripes.append(current.message)
      } else if let current, current.version >= stripe.version, !change.isRollback {
        throw refuse(.stale, "stripe \(stripe.index) was written by another client")
      } else {
        event.stripes.append(stripe.message)
      }
      let isRemoved =
        change.removedFrom.map { stripe.index >= $0 } ?? false || change.removed.contains(stripe.index)
      if let current, !isRemoved {
        storedBytes -= UInt64(current.contentBytes)
        event.replaced.append(current.message)
      }
      storedBytes += UInt64(stripe.contentBytes)
    }
    event.inode = inode.rawValue
    (event.size, event.formerSize) = (change.size, attributes.size)
    event.storedBytes = storedBytes
    event.stripeBytes = UInt64(change.stripeBytes)
    if let first = change.removedFrom { event.removedFrom = first }
    event.removed = change.removed
    event.modifiedNs = change.modified ?? now.nanoseconds
    if change.dropsPrivileges && attributes.hasPrivileges {
      attributes.dropPrivileges()
      event.mode = attributes.mode
    }
    (attributes.size, attributes.storedBytes) = (change.size, storedBytes)
    (attributes.modified, attributes.changed) = (Timestamp(nanoseconds: event.modifiedNs), now)
    attributes.generation += 1
    return accepted(.written(event), about: inode, attributes)
  }

  func move(
    _ stripes: [FileStripe], of inode: InodeNumber
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    for stripe in stripes {
      let current = try await read { queries throws(DatabaseError) in
        try await queries.stripe(stripe.index, of: inode)
      }
      if current?.version != stripe.version {
        throw refuse(.stale, "stripe \(stripe.index) was written again")
      }
    }
    var event = Varve_Files_V1_StripesMoved()
    (event.inode, event.stripes) = (inode.rawValue, stripes.map(\.message))
    return accepted(.stripesMoved(event), about: inode)
  }

  func recode(
    _ stripe: FileStripe, replacing version: UInt64, of inode: InodeNumber
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let current = try await read { queries throws(DatabaseError) in
      try await queries.stripe(stripe.index, of: inode)
    }
    guard let current, current.version == version else {
      throw refuse(.stale, "stripe \(stripe.index) was written again")
    }
    guard stripe.version > version, stripe.contentBytes == current.contentBytes,
      stripe.checksum == current.checksum
    else { throw refuse(.invalid, "this is not a newer encoding of stripe \(stripe.index)") }
    var event = Varve_Files_V1_StripesMoved()
    (event.inode, event.stripes, event.replaced) = (inode.rawValue, [stripe.message], [current.message])
    return accepted(.stripesMoved(event), about: inode)
  }

  // MARK: Deleted files

  func removeDeleted(_ inodes: [InodeNumber]) async throws(DecisionFailure) -> Decision<
    NamespaceDomain
  > {
    var event = Varve_Files_V1_InodesRemoved()
    for inode in Set(inodes).sorted() {
      let stored = try await read { queries throws(DatabaseError) in try await queries.inode(inode) }
      guard let attributes = stored?.attributes, attributes.links == 0 else { continue }
      event.inodes.append(inode.rawValue)
      if attributes.kind == .file { event.fileIds.append(bytes(of: attributes.fileID)) }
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
    (event.inode, event.directory, event.name) = (inode.rawValue, directory.rawValue, name)
    event.cookie = try await nextNumber().rawValue
    if let former { (event.formerDirectory, event.formerName) = (former.directory.rawValue, former.name) }
    if let directoryModified { event.directoryModifiedNs = directoryModified.nanoseconds }
    if isDirectory {
      // A kernel never uses a removed directory again. The new id tells mounts that this is another one.
      attributes.fileID = context.newIdentifier()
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
    event.last = max(try await nextNumber().rawValue + count, next) - 1
    return accepted(.numbersSkipped(event), about: .root)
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

  func recordSync(_ record: SyncRecord) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_ChunksSynced()
    event.offset = record.offset
    (event.keptFrom, event.keptUntil) = (record.kept.lowerBound, record.kept.upperBound)
    if let offset = record.leaksFrom { event.leaksFrom = offset }
    return .accepted([NewEvent(.chunksSynced(event), about: EventKey.disks)], reply: Reply())
  }

  func recordLockHolder(_ client: UUID, _ isPresent: Bool) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_LockHolderChanged()
    (event.client, event.isPresent) = (bytes(of: client), isPresent)
    return .accepted([NewEvent(.lockHolderChanged(event), about: EventKey.locks)], reply: Reply())
  }

  func recordScrub(_ cursor: ScrubCursor) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_Scrubbed()
    (event.inode, event.stripe) = (cursor.last.inode.rawValue, cursor.last.index)
    event.beganMs = cursor.began
    return .accepted([NewEvent(.scrubbed(event), about: EventKey.disks)], reply: Reply())
  }
}
