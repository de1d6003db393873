import Core
public import Database
public import Projections
import Protobuf

extension NamespaceDomain {
  /// Applies an event to the tables. It depends only on the event and its position, so that a replay gives
  /// the same rows.
  public func apply(
    _ event: NamespaceEvent, at position: EventPosition, to tables: TableWriter
  ) throws(DatabaseError) {
    let projector = NamespaceProjector(tables: tables, nanoseconds: event.time ?? position.time * 1_000_000)
    if !event.changedInodes.isEmpty { try projector.recordTime() }
    switch event {
    case .created(let event): try projector.create(event)
    case .attributesSet(let event): try projector.setAttributes(event)
    case .accessed(let event):
      // The inode is not kept for snapshots, or a program that reads all files would cause all their inodes
      // to be copied.
      try tables.write(
        "UPDATE inodes SET accessed_ns = ?2 WHERE inode = ?1", InodeNumber(event.inode), event.accessedNs)
    case .written(let event): try projector.write(event)
    case .stripesMoved(let event): try projector.move(event)
    case .numbersSkipped(let event): try projector.useNumbers(through: event.last)
    case .linked(let event):
      try projector.addEntry(event.name, in: event.directory, event.inode, cookie: event.cookie)
      try projector.countLinks(1, of: event.inode)
      try projector.touch(event.directory)
    case .unlinked(let event):
      try projector.removeEntry(event.name, from: event.directory)
      try projector.removeLink(
        of: event.inode, isDirectory: event.isDirectory, isLast: event.isLast, name: event.name,
        in: event.directory)
      try projector.touch(event.directory)
    case .renamed(let event): try projector.rename(event)
    case .exchanged(let event): try projector.exchange(event)
    case .extendedAttributeSet(let event):
      try projector.setExtendedAttribute(event.name, to: event.value, of: event.inode)
    case .extendedAttributeRemoved(let event):
      try projector.setExtendedAttribute(event.name, to: nil, of: event.inode)
    case .removed(let event): try projector.remove(event.inodes)
    case .restored(let event): try projector.restore(event)
    case .namesExpired(let event): try projector.expireNames(until: event.untilNs)
    case .diskNumbered(let event):
      try tables.write("INSERT INTO disks (number, disk_id) VALUES (?1, ?2)", event.number, event.diskID)
    case .runChanged(let event):
      try tables.write(
        "UPDATE file_system SET is_running = ?1, chunk_generation = ?2 WHERE single = 1",
        Int64(event.isRunning ? 1 : 0), event.generation)
    case .pathLockChanged(let event):
      try tables.write(
        "DELETE FROM path_locks WHERE token = ?1 OR expires_ms <= ?2", event.token, event.changedMs)
      guard event.expiresMs > event.changedMs, let stored = try? event.serializedBytes() else { break }
      try tables.write(
        "INSERT INTO path_locks (token, expires_ms, event) VALUES (?1, ?2, ?3)", event.token, event.expiresMs,
        stored)
    case .lockHolderChanged(let event):
      try tables.write("DELETE FROM lock_holders WHERE client = ?1", event.client)
      if event.isPresent { try tables.write("INSERT INTO lock_holders (client) VALUES (?1)", event.client) }
    case .scrubbed(let event):
      try tables.write(
        "UPDATE file_system SET scrub_inode = ?1, scrub_stripe = ?2, scrub_began_ms = ?3 WHERE single = 1",
        InodeNumber(event.inode), Int64(clamping: event.stripe), event.beganMs)
      try projector.removeUnusedGroups()
    case .snapshotCreated(let event): try projector.createSnapshot(event, at: position.offset)
    case .snapshotDeleted(let event): try projector.deleteSnapshot(event.number)
    case .snapshotsPruned(let event): for inode in event.inodes { try projector.prune(InodeNumber(inode)) }
    }
  }
}

extension NamespaceEvent {
  /// The inodes whose attributes or names change, apart from the time of the last access.
  var changedInodes: [UInt64] {
    switch self {
    case .created(let event): return [event.inode, event.directory]
    case .attributesSet(let event): return [event.inode]
    case .written(let event): return [event.inode]
    case .accessed, .stripesMoved, .namesExpired, .numbersSkipped, .runChanged, .scrubbed,
      .lockHolderChanged, .pathLockChanged, .diskNumbered, .snapshotCreated, .snapshotDeleted,
      .snapshotsPruned:
      return []
    case .linked(let event): return [event.inode, event.directory]
    case .unlinked(let event): return [event.inode, event.directory]
    case .renamed(let event):
      return [event.inode, event.directory, event.newDirectory]
        + (event.replaced == 0 ? [] : [event.replaced])
    case .exchanged(let event):
      return [
        event.inode, event.otherInode, event.directory, event.otherDirectory,
      ]
    case .extendedAttributeSet(let event): return [event.inode]
    case .extendedAttributeRemoved(let event): return [event.inode]
    case .removed(let event): return event.inodes
    case .restored(let event): return [event.inode, event.directory]
    }
  }
}

/// The projector of the file system's events.
struct NamespaceProjector {
  let tables: TableWriter
  /// The time of the event.
  let nanoseconds: Int64

  func create(_ event: Varve_Files_V1_InodeCreated) throws(DatabaseError) {
    let isDirectory = event.kind == .directory
    try tables.write(
      """
      INSERT INTO inodes (
        inode, file_id, kind, mode, links, user_id, group_id, size, stored_bytes, accessed_ns, modified_ns,
        changed_ns, created_ns, generation, device, target, folder, stripe_bytes, since)
      VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, 0, ?9, ?9, ?9, ?9, 1, ?10, ?11, ?12, 0, (SELECT last_snapshot FROM file_system))
      """, InodeNumber(event.inode), event.fileID, Int(event.kind.rawValue), event.mode, isDirectory ? 2 : 1,
      event.user, event.group, event.target.count, nanoseconds, event.device, event.target, event.folder)
    try tables.write(
      "UPDATE file_system SET inodes = inodes + 1, files = files + ?1 WHERE single = 1",
      event.kind == .file ? 1 : 0)
    try addEntry(event.name, in: event.directory, event.inode, cookie: event.inode)
    if isDirectory { try countSubdirectories(1, of: event.directory) }
    try touch(event.directory)
  }

  func setAttributes(_ event: Varve_Files_V1_AttributesSet) throws(DatabaseError) {
    try keep(InodeNumber(event.inode))
    try tables.write(
      """
      UPDATE inodes SET mode = coalesce(?2, mode), user_id = coalesce(?3, user_id),
        group_id = coalesce(?4, group_id), accessed_ns = coalesce(?5, accessed_ns),
        modified_ns = coalesce(?6, modified_ns), changed_ns = ?7, generation = generation + 1,
        since = (SELECT last_snapshot FROM file_system)
      WHERE inode = ?1
      """, InodeNumber(event.inode), event.hasMode ? event.mode : nil, event.hasUser ? event.user : nil,
      event.hasGroup ? event.group : nil, event.hasAccessedNs ? event.accessedNs : nil,
      event.hasModifiedNs ? event.modifiedNs : nil, nanoseconds)
  }

  /// Sets an extended attribute, or removes it. ACLs and the presence of capabilities are columns of the inode, so that checks
  /// of permissions and writes need no further query.
  func setExtendedAttribute(_ name: ByteBuffer, to value: ByteBuffer?, of number: UInt64)
    throws(DatabaseError)
  {
    let inode = InodeNumber(number)
    try countLinks(0, of: number)
    try keep(attribute: name, of: inode)
    switch (AccessControlList.Kind(attribute: name), value) {
    case (.access?, _): try tables.write("UPDATE inodes SET access_acl = ?2 WHERE inode = ?1", inode, value)
    case (.default?, _): try tables.write("UPDATE inodes SET default_acl = ?2 WHERE inode = ?1", inode, value)
    case (nil, nil):
      try tables.write("DELETE FROM extended_attributes WHERE inode = ?1 AND name = ?2", inode, name)
    case (nil, let value?):
      try tables.write(
        """
        INSERT INTO extended_attributes (inode, name, value, since) VALUES (?1, ?2, ?3, (SELECT last_snapshot FROM file_system))
        ON CONFLICT (inode, name) DO UPDATE SET value = excluded.value, since = excluded.since
        """, inode, name, value)
    }
    if name == ExtendedAttributeName.capabilities {
      try tables.write("UPDATE inodes SET has_capabilities = ?2 WHERE inode = ?1", inode, value != nil)
    }
  }

  // MARK: Contents

  func write(_ event: Varve_Files_V1_ContentWritten) throws(DatabaseError) {
    let inode = InodeNumber(event.inode)
    try keep(inode)
    try count(-1, inode)
    try tables.write(
      """
      UPDATE inodes SET size = ?2, stored_bytes = ?3, stripe_bytes = ?4, modified_ns = ?5,
        changed_ns = coalesce(?6, changed_ns), mode = coalesce(?7, mode), generation = generation + ?8,
        since = (SELECT last_snapshot FROM file_system)
      WHERE inode = ?1
      """, inode, Int64(clamping: event.size), Int64(clamping: event.storedBytes),
      Int64(clamping: event.stripeBytes),
      event.modifiedNs, event.isMerge ? nil : nanoseconds, event.hasMode ? event.mode : nil,
      event.isMerge ? 0 : 1)
    try count(1, inode)
    if event.hasRemovedFrom {
      for indexes in StripeIndex.ranges(from: event.removedFrom) { try removeStripes(indexes, of: inode) }
    }
    for index in event.removed { try removeStripes(StripeIndex.range(of: index), of: inode) }
    for index in event.unpatched { try removeStripes(StripeIndex.patches(of: index), of: inode) }
    for stripe in event.replaced { try removeStripes(StripeIndex.range(of: stripe.index), of: inode) }
    for stripe in event.stripes { try put(FileStripe(stored: stripe), of: inode) }
  }

  /// Inserts or replaces the row of a stripe. The row may exist if the log has lost the event that removed
  /// it.
  private func put(_ stripe: FileStripe, of inode: InodeNumber) throws(DatabaseError) {
    try count(-1, stripes: StripeIndex.range(of: stripe.index), of: inode)
    try tables.write(
      """
      INSERT INTO stripes (
        inode, stripe, version, content_bytes, chunk_bytes, data_chunks, parity_chunks, checksum, disks, format,
        policy_data_chunks, origin, origin_folder, since)
      VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, (SELECT last_snapshot FROM file_system))
      ON CONFLICT (inode, stripe) DO UPDATE
      SET version = excluded.version, content_bytes = excluded.content_bytes,
        chunk_bytes = excluded.chunk_bytes, data_chunks = excluded.data_chunks,
        parity_chunks = excluded.parity_chunks, checksum = excluded.checksum, disks = excluded.disks,
        format = excluded.format, policy_data_chunks = excluded.policy_data_chunks
      """, inode, Int64(clamping: stripe.index), Int64(clamping: stripe.version), stripe.contentBytes,
      stripe.chunkBytes,
      stripe.dataChunks, stripe.parityChunks, stripe.checksum, stripe.diskList, stripe.format,
      stripe.policyDataChunks,
      stripe.origin?.fileID, stripe.origin?.folder)
    try count(1, stripes: StripeIndex.range(of: stripe.index), of: inode)
  }

  /// Updates the location of stripes. The content is the same, so no row is kept for snapshots.
  func move(_ event: Varve_Files_V1_StripesMoved) throws(DatabaseError) {
    for stripe in event.stripes.map(FileStripe.init(stored:)) {
      if event.inode != 0 { try put(stripe, of: InodeNumber(event.inode)) }
      if event.origin.isEmpty { continue }
      let former = event.replaced.first { $0.index == stripe.index }?.version ?? stripe.version
      func update(_ sql: StaticString) throws(DatabaseError) {
        try tables.write(
          sql, event.origin, Int64(clamping: stripe.index), Int64(clamping: former),
          Int64(clamping: stripe.version),
          stripe.chunkBytes, stripe.dataChunks, stripe.parityChunks, stripe.diskList, stripe.format,
          stripe.policyDataChunks)
      }
      try count(-1, sharersOf: stripe.index, origin: event.origin)
      try update(
        """
        UPDATE stripes SET version = ?4, chunk_bytes = ?5, data_chunks = ?6, parity_chunks = ?7, disks = ?8, format = ?9,
          policy_data_chunks = ?10
        WHERE origin = ?1 AND stripe = ?2 AND version = ?3
        """)
      try update(
        """
        UPDATE kept_stripes SET version = ?4, chunk_bytes = ?5, data_chunks = ?6, parity_chunks = ?7, disks = ?8,
          format = ?9, policy_data_chunks = ?10
        WHERE origin = ?1 AND stripe = ?2 AND version = ?3
        """)
      try count(1, sharersOf: stripe.index, origin: event.origin)
    }
  }

  // MARK: Names

  func rename(_ event: Varve_Files_V1_Renamed) throws(DatabaseError) {
    if event.replaced != 0 {
      try removeEntry(event.newName, from: event.newDirectory)
      try removeLink(
        of: event.replaced, isDirectory: event.replacedIsDirectory, isLast: event.replacedIsLast,
        name: event.newName, in: event.newDirectory)
    }
    try removeEntry(event.name, from: event.directory)
    try addEntry(event.newName, in: event.newDirectory, event.inode, cookie: event.cookie)
    try countLinks(0, of: event.inode)
    if event.isDirectory && event.directory != event.newDirectory {
      try countSubdirectories(-1, of: event.directory)
      try countSubdirectories(1, of: event.newDirectory)
    }
    try touch(event.directory)
    if event.directory != event.newDirectory { try touch(event.newDirectory) }
  }

  func exchange(_ event: Varve_Files_V1_Exchanged) throws(DatabaseError) {
    try setEntry(event.name, in: event.directory, to: event.otherInode)
    try setEntry(event.otherName, in: event.otherDirectory, to: event.inode)
    try countLinks(0, of: event.inode)
    try countLinks(0, of: event.otherInode)
    if event.isDirectory != event.otherIsDirectory && event.directory != event.otherDirectory {
      try countSubdirectories(event.isDirectory ? -1 : 1, of: event.directory)
      try countSubdirectories(event.isDirectory ? 1 : -1, of: event.otherDirectory)
    }
    try touch(event.directory)
    if event.directory != event.otherDirectory { try touch(event.otherDirectory) }
  }

  func addEntry(
    _ name: ByteBuffer, in directory: UInt64, _ inode: UInt64, cookie: UInt64
  ) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO entries (directory, name, inode, cookie, since)
      VALUES (?1, ?2, ?3, ?4, (SELECT last_snapshot FROM file_system))
      """, InodeNumber(directory),
      name, InodeNumber(inode), InodeNumber(cookie))
    try useNumbers(through: cookie)
  }

  func useNumbers(through last: UInt64) throws(DatabaseError) {
    try tables.write(
      "UPDATE file_system SET next_number = ?1 WHERE single = 1 AND next_number < ?1", InodeNumber(last + 1))
  }

  private func setEntry(_ name: ByteBuffer, in directory: UInt64, to inode: UInt64) throws(DatabaseError) {
    try keep(entry: name, in: InodeNumber(directory))
    try tables.write(
      "UPDATE entries SET inode = ?3, since = (SELECT last_snapshot FROM file_system) WHERE directory = ?1 AND name = ?2",
      InodeNumber(directory), name,
      InodeNumber(inode))
  }

  func removeEntry(_ name: ByteBuffer, from directory: UInt64) throws(DatabaseError) {
    try keep(entry: name, in: InodeNumber(directory))
    try tables.write(
      "DELETE FROM entries WHERE directory = ?1 AND name = ?2", InodeNumber(directory), name)
  }

  /// Removes a link. An inode without links remains until it is purged.
  func removeLink(
    of inode: UInt64, isDirectory: Bool, isLast: Bool, name: ByteBuffer, in directory: UInt64
  ) throws(DatabaseError) {
    try recounting(InodeNumber(inode), if: isLast && !isDirectory) { () throws(DatabaseError) in
      try countLinks(isDirectory ? -2 : -1, of: inode)
    }
    if isDirectory { try countSubdirectories(-1, of: directory) }
    try tables.write(
      """
      INSERT INTO deleted_names (directory, name, inode, deleted_ns, directory_modified_ns, is_restored)
      VALUES (?1, ?2, ?3, ?4, (SELECT modified_ns FROM inodes WHERE inode = ?1), 0)
      ON CONFLICT (directory, name, inode) DO UPDATE
      SET deleted_ns = excluded.deleted_ns, directory_modified_ns = excluded.directory_modified_ns, is_restored = 0
      """, InodeNumber(directory), name, InodeNumber(inode), nanoseconds)
    if !isLast { return }
    try tables.write(
      "INSERT INTO deleted_files (inode, directory, name, deleted_ms) VALUES (?1, ?2, ?3, ?4)",
      InodeNumber(inode), InodeNumber(directory), name, nanoseconds / 1_000_000)
  }

  /// Changes the number of links, and the time of the last change.
  func countLinks(_ change: Int, of inode: UInt64) throws(DatabaseError) {
    try keep(InodeNumber(inode))
    try tables.write(
      """
      UPDATE inodes SET links = links + ?2, changed_ns = ?3, generation = generation + 1,
        since = (SELECT last_snapshot FROM file_system)
      WHERE inode = ?1
      """,
      InodeNumber(inode), change, nanoseconds)
  }

  /// Changes the link count of a directory, since each subdirectory is a link to its parent.
  private func countSubdirectories(_ change: Int, of directory: UInt64) throws(DatabaseError) {
    try keep(InodeNumber(directory))
    try tables.write(
      "UPDATE inodes SET links = links + ?2, since = (SELECT last_snapshot FROM file_system) WHERE inode = ?1",
      InodeNumber(directory), change)
  }

  /// Records that the names in a directory have changed.
  func touch(_ directory: UInt64) throws(DatabaseError) {
    try keep(InodeNumber(directory))
    try tables.write(
      """
      UPDATE inodes SET modified_ns = ?2, changed_ns = ?2, generation = generation + 1,
        since = (SELECT last_snapshot FROM file_system)
      WHERE inode = ?1
      """,
      InodeNumber(directory), nanoseconds)
  }

  // MARK: Deleted files

  func restore(_ event: Varve_Files_V1_Restored) throws(DatabaseError) {
    let inode = InodeNumber(event.inode)
    let isDirectory = !event.directoryID.isEmpty
    try addEntry(event.name, in: event.directory, event.inode, cookie: event.cookie)
    try recounting(inode, if: !isDirectory) { () throws(DatabaseError) in
      try countLinks(isDirectory ? 2 : 1, of: event.inode)
    }
    if isDirectory {
      try countSubdirectories(1, of: event.directory)
      try tables.write("UPDATE inodes SET file_id = ?2 WHERE inode = ?1", inode, event.directoryID)
    }
    if event.formerDirectory == 0 {
      try forgetLastName(of: inode)
    } else {
      try tables.write(
        "UPDATE deleted_names SET is_restored = 1 WHERE directory = ?1 AND name = ?2 AND inode = ?3",
        InodeNumber(event.formerDirectory), event.formerName, inode)
    }
    try tables.write("DELETE FROM deleted_files WHERE inode = ?1", inode)
    try touch(event.directory)
    if !event.hasDirectoryModifiedNs { return }
    try tables.write(
      "UPDATE inodes SET modified_ns = ?2 WHERE inode = ?1", InodeNumber(event.directory),
      event.directoryModifiedNs)
  }

  private func forgetLastName(of inode: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      DELETE FROM deleted_names
      WHERE (directory, name, inode) = (SELECT directory, name, inode FROM deleted_files WHERE inode = ?1)
      """, inode)
  }

  func expireNames(until time: Int64) throws(DatabaseError) {
    // Without `+ 0`, SQLite reads the whole table in the order of directories.
    try tables.write(
      """
      INSERT INTO expired_names (directory, deleted_ns)
      SELECT d.directory + 0, MAX(d.deleted_ns) FROM deleted_names d
      WHERE d.deleted_ns <= ?1 AND d.is_restored = 0 AND EXISTS (SELECT 1 FROM inodes i WHERE i.inode = d.directory)
      GROUP BY d.directory + 0
      ON CONFLICT (directory) DO UPDATE SET deleted_ns = excluded.deleted_ns
      """, time)
    try tables.write("DELETE FROM deleted_names WHERE deleted_ns <= ?1", time)
  }

  func remove(_ inodes: [UInt64]) throws(DatabaseError) {
    for number in inodes {
      let inode = InodeNumber(number)
      try removeStripes(0..<UInt64.max, of: inode)
      try keep(attribute: nil, of: inode)
      try tables.write("DELETE FROM extended_attributes WHERE inode = ?1", inode)
      try tables.write("DELETE FROM expired_names WHERE directory = ?1", inode)
      try forgetLastName(of: inode)
      try tables.write("DELETE FROM deleted_files WHERE inode = ?1", inode)
      try count(-1, inode)
      try tables.write("DELETE FROM inodes WHERE inode = ?1", inode)
    }
    try tables.write("UPDATE file_system SET inodes = inodes - ?1 WHERE single = 1", inodes.count)
  }
}

// MARK: Snapshots

/// Snapshots copy on write: before a row is changed or removed, it is copied to the kept rows if a snapshot has it.
extension NamespaceProjector {
  func createSnapshot(_ event: Varve_Files_V1_SnapshotCreated, at offset: Int64) throws(DatabaseError) {
    try tables.write(
      "INSERT INTO snapshots (number, slot, name, schedule, created_ns, log_offset) VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
      Int64(clamping: event.number), Int64(InodeNumber.slot(ofSnapshot: event.number)),
      ByteBuffer(event.name),
      event.schedule, nanoseconds, offset)
    try tables.write(
      "UPDATE file_system SET last_snapshot = ?1, snapshots_changed_ns = ?2 WHERE single = 1",
      Int64(clamping: event.number), nanoseconds)
  }

  /// Deletes a snapshot. Its kept rows stay until they are pruned, which takes many short events.
  func deleteSnapshot(_ number: UInt64) throws(DatabaseError) {
    try tables.write("DELETE FROM snapshots WHERE number = ?1", Int64(clamping: number))
    try removeUnusedGroups()
    try tables.write("UPDATE file_system SET snapshots_changed_ns = ?1 WHERE single = 1", nanoseconds)
  }

  func prune(_ inode: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      DELETE FROM kept_inodes WHERE inode = ?1
        AND NOT EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)
      """, inode)
    try tables.write(
      """
      DELETE FROM kept_entries WHERE inode = ?1
        AND NOT EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)
      """, inode)
    try tables.write(
      """
      DELETE FROM kept_attributes WHERE inode = ?1
        AND NOT EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)
      """, inode)
    try tables.write(
      """
      DELETE FROM kept_stripes WHERE inode = ?1
        AND NOT EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)
      """, inode)
  }

  // MARK: Keeping rows

  /// Copies an inode's row to the kept rows if a snapshot has it. The update that follows has to set `since`.
  /// A deleted inode is not kept, since no snapshot has a name for it.
  func keep(_ inode: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO kept_inodes (
        inode, since, until, file_id, kind, mode, links, user_id, group_id, size, stored_bytes, accessed_ns, modified_ns,
        changed_ns, created_ns, generation, device, target, folder, stripe_bytes, access_acl, default_acl,
        has_capabilities)
      SELECT inode, since, (SELECT MAX(number) FROM snapshots), file_id, kind, mode, links, user_id, group_id, size,
        stored_bytes, accessed_ns, modified_ns, changed_ns, created_ns, generation, device, target, folder, stripe_bytes,
        access_acl, default_acl, has_capabilities
      FROM inodes WHERE inode = ?1 AND links > 0 AND since < (SELECT MAX(number) FROM snapshots)
      """, inode)
  }

  func keep(entry name: ByteBuffer, in directory: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO kept_entries (directory, name, since, until, inode, cookie)
      SELECT directory, name, since, (SELECT MAX(number) FROM snapshots), inode, cookie
      FROM entries WHERE directory = ?1 AND name = ?2 AND since < (SELECT MAX(number) FROM snapshots)
      """, directory, name)
  }

  /// - Parameter name: nil for all extended attributes of the inode.
  func keep(attribute name: ByteBuffer?, of inode: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO kept_attributes (inode, name, since, until, value)
      SELECT inode, name, since, (SELECT MAX(number) FROM snapshots), value
      FROM extended_attributes
      WHERE inode = ?1 AND name = coalesce(?2, name) AND since < (SELECT MAX(number) FROM snapshots)
      """, inode, name)
  }

  /// Removes stripes. The inode must have been kept first: its last kept row tells which snapshots have the
  /// file, so that snapshots which were taken after its deletion do not hold its content.
  private func removeStripes(_ indexes: Range<UInt64>, of inode: InodeNumber) throws(DatabaseError) {
    let first = Int64(clamping: indexes.lowerBound)
    let end = Int64(clamping: indexes.upperBound)
    try tables.write(
      """
      INSERT INTO kept_stripes (
        inode, stripe, since, until, version, content_bytes, chunk_bytes, data_chunks, parity_chunks, checksum, disks,
        format, policy_data_chunks, origin, origin_folder)
      SELECT s.inode, s.stripe, s.since, n.number, s.version, s.content_bytes, s.chunk_bytes, s.data_chunks,
        s.parity_chunks, s.checksum, s.disks, s.format, s.policy_data_chunks, coalesce(s.origin, i.file_id),
        coalesce(s.origin_folder, i.folder)
      FROM snapshots n CROSS JOIN inodes i CROSS JOIN stripes s
      WHERE n.number = (
          SELECT MAX(number) FROM snapshots
          WHERE number <= (SELECT until FROM kept_inodes WHERE inode = ?1 ORDER BY since DESC LIMIT 1))
        AND i.inode = ?1 AND s.inode = ?1 AND s.stripe >= ?2 AND s.stripe < ?3 AND s.since < n.number
      """, inode, first, end)
    try count(keptStripes: indexes, of: inode)
    try count(-1, stripes: indexes, of: inode)
    try tables.write(
      "DELETE FROM stripes WHERE inode = ?1 AND stripe >= ?2 AND stripe < ?3", inode, first, end)
  }
}

// MARK: Totals

/// Keeps the totals in `file_system` and `stripe_groups`, so that no query has to add up all files.
///
/// A row is counted with the sign -1 before it is changed or removed, and with 1 after it is changed or added.
extension NamespaceProjector {
  /// Runs a change that may take the last name of a file, or give a deleted file a name.
  private func recounting(_ inode: InodeNumber, if isNeeded: Bool, _ change: () throws(DatabaseError) -> Void)
    throws(DatabaseError)
  {
    guard isNeeded else { return try change() }
    try count(-1, inode)
    try count(-1, stripes: 0..<UInt64.max, of: inode)
    try change()
    try count(1, inode)
    try count(1, stripes: 0..<UInt64.max, of: inode)
  }

  func count(_ sign: Int, _ inode: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      UPDATE file_system SET (files, size_high, size_low, named_bytes, deleted_bytes) = (
        SELECT files + named, size_high + named * (size / 4294967296), size_low + named * (size % 4294967296),
          named_bytes + named * stored_bytes, deleted_bytes + (?2 - named) * stored_bytes
        FROM (
          SELECT size, stored_bytes, CASE WHEN links > 0 THEN CAST(?2 AS INTEGER) ELSE 0 END AS named
          FROM inodes WHERE inode = ?1) i)
      WHERE single = 1 AND EXISTS (SELECT 1 FROM inodes WHERE inode = ?1 AND kind = 1)
      """, inode, sign)
  }

  func count(_ sign: Int, stripes indexes: Range<UInt64>, of inode: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO stripe_groups
      SELECT s.disks, s.data_chunks, s.parity_chunks, s.policy_data_chunks, 0, CASE WHEN i.links > 0 THEN 0 ELSE -1 END,
        ?4 * COUNT(*), ?4 * CAST(SUM(s.content_bytes) AS INTEGER)
      FROM inodes i CROSS JOIN stripes s WHERE i.inode = ?1 AND s.inode = ?1 AND s.stripe >= ?2 AND s.stripe < ?3
      GROUP BY 1, 2, 3, 4, 6
      ON CONFLICT (disks, data_chunks, parity_chunks, policy_data_chunks, since, until) DO UPDATE
      SET stripes = stripe_groups.stripes + excluded.stripes, bytes = stripe_groups.bytes + excluded.bytes
      """, inode, Int64(clamping: indexes.lowerBound), Int64(clamping: indexes.upperBound), sign)
  }

  /// Counts the kept rows that have just been copied from stripes.
  func count(keptStripes indexes: Range<UInt64>, of inode: InodeNumber) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO stripe_groups
      SELECT k.disks, k.data_chunks, k.parity_chunks, k.policy_data_chunks, k.since, k.until, COUNT(*),
        CAST(SUM(k.content_bytes) AS INTEGER)
      FROM stripes s CROSS JOIN kept_stripes k
      WHERE s.inode = ?1 AND s.stripe >= ?2 AND s.stripe < ?3 AND k.inode = ?1 AND k.stripe = s.stripe AND k.since = s.since
      GROUP BY 1, 2, 3, 4, 5, 6
      ON CONFLICT (disks, data_chunks, parity_chunks, policy_data_chunks, since, until) DO UPDATE
      SET stripes = stripe_groups.stripes + excluded.stripes, bytes = stripe_groups.bytes + excluded.bytes
      """, inode, Int64(clamping: indexes.lowerBound), Int64(clamping: indexes.upperBound))
  }

  /// Counts the rows of copies and snapshots that have any version of a file's stripe.
  func count(_ sign: Int, sharersOf index: UInt64, origin: ByteBuffer) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO stripe_groups
      SELECT disks, data_chunks, parity_chunks, policy_data_chunks, since, until, ?3 * COUNT(*),
        ?3 * CAST(SUM(content_bytes) AS INTEGER)
      FROM (
        SELECT disks, data_chunks, parity_chunks, policy_data_chunks, since, until, content_bytes FROM kept_stripes
        WHERE origin = ?1 AND stripe = ?2 AND EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)
        UNION ALL
        SELECT disks, data_chunks, parity_chunks, policy_data_chunks, 0, CASE WHEN links > 0 THEN 0 ELSE -1 END, content_bytes
        FROM stripes s CROSS JOIN inodes i WHERE origin = ?1 AND stripe = ?2 AND i.inode = s.inode) r
      GROUP BY 1, 2, 3, 4, 5, 6
      ON CONFLICT (disks, data_chunks, parity_chunks, policy_data_chunks, since, until) DO UPDATE
      SET stripes = stripe_groups.stripes + excluded.stripes, bytes = stripe_groups.bytes + excluded.bytes
      """, origin, Int64(clamping: index), sign)
  }

  /// Removes the groups without stripes or snapshots. It reads all groups, so only rare events call it.
  func removeUnusedGroups() throws(DatabaseError) {
    try tables.write(
      """
      DELETE FROM stripe_groups
      WHERE stripes = 0 OR until > 0 AND NOT EXISTS (SELECT 1 FROM snapshots WHERE number > since AND number <= until)
      """)
  }

  /// Records the time of the latest change. A recorded time that is too far ahead for the clock to continue
  /// from is replaced.
  func recordTime() throws(DatabaseError) {
    try tables.write(
      "UPDATE file_system SET changed_ns = ?1 WHERE single = 1 AND (changed_ns < ?1 OR changed_ns - ?2 > ?1)",
      nanoseconds, FileClock.lagNanosecondsMaximum)
  }
}
