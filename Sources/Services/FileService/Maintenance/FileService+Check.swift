import Chunks
import Core
import Damage
import Database
import Disk
public import FileInterface
public import Namespace
import Observability
import Projections
import Runtime

extension FileService {
  /// Examines the disks and the chunks of files.
  ///
  /// - Parameters:
  ///   - found: called for each finding, in the order of the files.
  ///   - progress: called after every few stripes.
  public func check(
    _ options: FileCheckOptions, found: (FileIssue) async -> Void,
    progress: (FileCheckReport) async -> Void = { _ in }
  ) async throws(FileOperationError) -> FileCheckReport {
    if options.removesOrphans, let divergence = logCopies?.divergence {
      throw FileOperationError(.invalid, "orphans are not removed while \(divergence)")
    }
    var report = FileCheckReport()
    let unlisted = knownDamage.list[.unlistedStripes]
    func add(_ issue: FileIssue) async {
      report.issues[issue.severity, default: 0] += 1
      if issue.kind == .unrecoverableStripe { report.lostStripes += 1 }
      if issue.kind == .orphanedChunk { report.orphans += 1 }
      await found(issue)
    }
    var last = StripeID.start
    var only = InodeNumber?.none
    if let id = options.file {
      let file = try await read { queries throws(DatabaseError) in try await queries.inode(withID: id) }
      guard let inode = file?.attributes.inode else {
        throw FileOperationError(.notFound, "there is no file \(id)")
      }
      last = StripeID(inode: InodeNumber(inode.rawValue - 1), index: .max)
      only = inode
    }
    for issue in try await diskIssues(repairs: options.repairs) { await add(issue) }
    // Storing and syncing first lets the check cover the latest changes. The health check reports a failing
    // log.
    await JournaledContent(self).store()
    _ = try? await checkpointer.syncLog()
    if options.repairs && runStart.withLock({ $0.isOfRecoveredCluster }) {
      try await OrphanAdoption(self).run()
    }
    if let logCopies, only == nil {
      for issue in try await logCopies.check(reads: options.depth != .quick, repairs: options.repairs) {
        await add(issue)
      }
    }
    while !Task.isCancelled {
      let batch = try await batch(after: last, maximum: checkedStripesMaximum).filter {
        only == nil || $0.id.inode == only
      }
      if batch.isEmpty { break }
      let issues = try await issues(of: batch, options.depth, repairs: options.repairs, replacesOffline: true)
      for (listed, issues) in zip(batch, issues) {
        if listed.id.inode != last.inode && !listed.id.inode.isInSnapshot { report.files += 1 }
        report.stripes += 1
        report.chunks += listed.stripe.disks.count
        report.bytes += UInt64(listed.stripe.contentBytes)
        for issue in issues { await add(issue) }
        last = listed.id
      }
      await progress(report)
    }
    if !Task.isCancelled && only == nil && options.repairs && options.depth != .quick {
      dismissUnlistedStripes(unlisted)
    }
    await knownDamage.save()
    try await RedundancyMonitor(self).refresh(isExact: only == nil)
    if !Task.isCancelled && (options.removesOrphans || options.depth == .deep && only == nil) {
      // Lost stripes suggest that the log is behind the disks, in which case orphans cannot be identified.
      let removes = options.removesOrphans && report.lostStripes == 0
      try await findOrphans(removing: removes ? .all : .none, found: add)
    }
    return report
  }

  private func diskIssues(repairs: Bool) async throws(FileOperationError) -> [FileIssue] {
    let issues = repairs ? try await repairMarkers() : []
    await chunks.checkDisks()
    return issues
      + chunks.disks.filter { $0.state != .online }.map { disk in
        FileIssue(
          kind: .offlineDisk, severity: .major,
          description: "disk \(disk.id): \(disk.lastError ?? disk.state.rawValue)")
      }
  }

  private func repairMarkers() async throws(FileOperationError) -> [FileIssue] {
    let disks: [DiskInfo]
    do { disks = try await chunks.restoreMarkers() } catch { throw FileOperationError(error) }
    let issues = disks.map { disk in
      var issue = FileIssue(
        kind: .offlineDisk, severity: .major,
        description: "disk \(disk.id): the marker of \(disk.configuration.path) was written again")
      issue.isRepaired = true
      return issue
    }
    if !issues.isEmpty { RedundancyMonitor(self).suspectEmptiedDisk() }
    return issues
  }

  func damage(of stripe: StoredStripe, _ depth: CheckDepth) async throws(FileOperationError) -> [ChunkDamage]
  {
    do { return try await chunks.check(stripe, depth) } catch {
      throw FileOperationError(error)
    }
  }

  /// A stripe with something to report.
  private struct Finding: Sendable {
    let listed: ListedStripe
    var damage: [ChunkDamage] = []
    /// The reason why the stripe's content is lost, or nil if it is readable.
    var unreadable: String?
    /// True if chunks share a disk although there are enough disks.
    var isCrowded = false
    /// The damage that is left after a repair, or nil if no repair was made.
    var remaining: [ChunkDamage]?
  }

  /// Examines stripes, optionally repairs them, and returns the issues of each stripe.
  func issues(
    of batch: [ListedStripe], _ depth: FileCheckOptions.Depth, repairs: Bool, replacesOffline: Bool
  ) async throws(FileOperationError) -> [[FileIssue]] {
    var findings = try await examine(batch, depth)
    let byID = Dictionary(findings.map { ($0.listed.id, $0) }) { $1 }
    for listed in batch {
      let damage = byID[listed.id]?.damage ?? []
      let isUnreadable = byID[listed.id]?.unreadable != nil
      let fits = record(
        damage, of: location(of: listed.stripe, in: listed.file), checked: depth.chunkDepth,
        isUnreadable: isUnreadable)
      // Missing chunks need no entry in the list, since the quick passes find them again.
      if !fits && !repairs && !damage.allSatisfy(\.isMissing) { recordUnlistedStripes() }
    }
    if repairs { await repair(&findings, depth, replacesOffline: replacesOffline) }
    if findings.contains(where: { $0.unreadable != nil }), try await !snapshots().isEmpty {
      // A stripe is listed only once, however many snapshots have it.
      for index in findings.indices {
        findings[index].unreadable? += ", also in every snapshot with this content"
      }
    }
    let paths = try await paths(of: findings)
    var issues: [StripeID: [FileIssue]] = [:]
    for (finding, path) in zip(findings, paths) {
      issues[finding.listed.id] = await self.issues(of: finding, at: path, spreads: repairs)
    }
    return batch.map { listed in
      let issues = issues[listed.id] ?? []
      self.maintenance.findings.withLock {
        $0.record(issues, of: listed.id, listed.stripe, depth, at: time.wall)
      }
      return issues
    }
  }

  /// Returns the path of each finding's file. Neighboring files mostly share a directory, which is queried
  /// once.
  private func paths(of findings: [Finding]) async throws(FileOperationError) -> [String?] {
    if findings.isEmpty { return [] }
    return try await read(isBrief: false) { queries throws(DatabaseError) in
      var paths = [String?]()
      var directories = [InodeNumber: String]()
      for finding in findings {
        let id = finding.listed.id
        guard let (name, directory) = try await queries.name(of: id.inode) else {
          paths.append(try await queries.pathInSnapshot(of: id))
          continue
        }
        if directories[directory] == nil { directories[directory] = try await queries.path(of: directory) }
        paths.append(directories[directory].map { FileName.path([name], below: $0) })
      }
      return paths
    }
  }

  private func examine(_ batch: [ListedStripe], _ depth: FileCheckOptions.Depth)
    async throws(FileOperationError)
    -> [Finding]
  {
    let stripes = batch.map { location(of: $0.stripe, in: $0.file) }
    if depth.chunkDepth != .quick { await chunks.dropCache(of: stripes) }
    let checks = await chunks.check(stripes, depth.chunkDepth)
    let writable = chunks.disks.count(where: \.takesWrites)
    var findings: [Finding] = []
    for (listed, check) in zip(batch, checks) {
      var finding = Finding(listed: listed)
      do { finding.damage = try check.get() } catch {
        switch error {
        case .tooFewChunks(_, _, let missing): finding.damage = missing
        case .contentMismatch, .invalid: finding.unreadable = "\(error)"
        default: throw FileOperationError(error)
        }
      }
      let stripe = listed.stripe
      let used = listed.stripe.disks.filter { $0 != 0 }
      if finding.damage.count > stripe.parityChunks, !chunks.isDeferred(location(of: stripe, in: listed.file))
      {
        finding.unreadable = "\(finding.damage.count) of \(stripe.disks.count) chunks are damaged"
      }
      finding.isCrowded = Set(used).count < used.count && writable >= stripe.disks.count
      if !finding.damage.isEmpty || finding.unreadable != nil || finding.isCrowded {
        findings.append(finding)
      }
    }
    // Stripes that were replaced or removed during the check only appear to be damaged.
    let current = Dictionary(try await self.current(findings.map(\.listed)).map { ($0.id, $0.stripe) }) { $1 }
    return findings.filter { current[$0.listed.id] == $0.listed.stripe }
  }

  private func repair(_ findings: inout [Finding], _ depth: FileCheckOptions.Depth, replacesOffline: Bool)
    async
  {
    let repairer = Repairer(self)
    let writable = chunks.disks.filter(\.takesWrites).map(\.number)
    let repairable = findings.indices.filter { index in
      let damage = findings[index].damage
      let used = findings[index].listed.stripe.disks
      // Without a disk for a new chunk, reading the intact chunks would be wasted work.
      let hasDisk = writable.contains { disk in
        !used.contains(disk.rawValue) || damage.contains { $0.disk == disk }
      }
      return hasDisk && findings[index].unreadable == nil && !damage.isEmpty
    }
    // A repair after a deeper check must read the chunks, since a quick check cannot see that damage.
    let results = await repairer.restore(
      repairable.map { findings[$0].listed }, replacesOffline: replacesOffline,
      onlyIfMissing: depth.chunkDepth == .quick)
    for (index, result) in zip(repairable, results) {
      do { findings[index].remaining = try result.get() } catch {
        repairer.log(error, ofRepairing: findings[index].listed.id)
      }
    }
  }

  /// Converts a finding into issues. If `spreads` is true, chunks that share a disk are moved apart.
  private func issues(of finding: Finding, at path: String?, spreads: Bool) async -> [FileIssue] {
    let listed = finding.listed
    var issues = finding.damage.map { damage in
      var issue = FileIssue(
        kind: damage.isMissing ? .missingChunk : .corruptedChunk, severity: .major, chunk: damage.chunk,
        description: "\(damage)")
      issue.isRepaired = finding.remaining?.contains { $0.chunk == damage.chunk } == false
      return issue
    }
    if let unreadable = finding.unreadable {
      issues.append(FileIssue(kind: .unrecoverableStripe, severity: .critical, description: unreadable))
    } else if finding.isCrowded {
      var issue = FileIssue(
        kind: .invalidChunkPlacement, severity: .minor, description: "chunks share a disk")
      do {
        if spreads { try await Repairer(self).spread(listed.id) }
        issue.isRepaired = spreads
      } catch {
        issue.description += ", and cannot be moved: \(error)"
      }
      issues.append(issue)
    }
    let file = listed.file.attributes
    return issues.map { issue in
      var issue = issue
      issue.inode = listed.id.inode
      issue.file = file.fileID
      issue.path = path
      issue.stripe = listed.stripe.index
      if file.links == 0 && path == nil {
        issue.description += " (the file \(file.fileID) is deleted, and is kept for files.keep_deleted)"
      }
      return issue
    }
  }

  // MARK: Orphans

  enum OrphanRemoval {
    case none
    /// Removes only older versions and duplicates of readable stripes. Other orphans may be all that is left
    /// of writes that the log has lost.
    case superseded
    /// Also removes chunks that the log does not know, unless their stripe needs them.
    case all
  }

  /// Finds chunk files that no stripe refers to, on all disks.
  ///
  /// - Parameter pace: called with the number of files that were examined.
  func findOrphans(
    removing removal: OrphanRemoval, found: (FileIssue) async -> Void, pace: (Int) async -> Void = { _ in }
  ) async throws(FileOperationError) {
    let latest = time.wall.nanoseconds - Int64(configuration.scrub.orphanAge.wholeNanoseconds)
    await removeUnused()
    let started = runStart.withLock { $0.started }
    try await scanUnnamedChunks(pace: pace) { chunk, disk throws(FileOperationError) in
      let isLeak = removal != .none && isOfOwnGeneration(chunk)
      // If the log may lose commits, a young chunk may belong to a commit that is still to be repeated.
      let collects = durability.keepsEveryCommit ? removal != .none : isLeak && chunk.modified < started
      guard collects || chunk.modified.nanoseconds < latest,
        let isRemoved = try await examine(
          chunk, removing: isLeak ? .all : removal)
      else { return }
      var issue = FileIssue(
        kind: .orphanedChunk, severity: .warning, description: "\(chunk.path) on disk \(disk.id)")
      issue.isRepaired = isRemoved
      await found(issue)
    }
  }

  /// Walks over the chunks on all working disks that the tables do not refer to. Some of these chunks may
  /// belong to writes in progress.
  func scanUnnamedChunks(
    pace: (Int) async -> Void = { _ in },
    _ body: (FoundChunk, DiskInfo) async throws(FileOperationError) -> Void
  ) async throws(FileOperationError) {
    for disk in chunks.disks where disk.state == .online {
      var scan = chunks.scan(disk.number).makeAsyncIterator()
      while true {
        let batch: [FoundChunk]?
        do { batch = try await scan.next() } catch { throw FileOperationError(error) }
        guard let batch else { break }
        for chunk in try await unnamed(batch) { try await body(chunk, disk) }
        await pace(batch.count)
      }
    }
  }

  /// Filters out the chunks that the tables refer to. It uses a single read, since in a cluster each read
  /// costs a round trip.
  private func unnamed(_ found: [FoundChunk]) async throws(FileOperationError) -> [FoundChunk] {
    try await read(isBrief: false) { queries throws(DatabaseError) in
      var unnamed: [FoundChunk] = []
      for chunk in found where try await queries.stripe(of: chunk)?.stripe.names(chunk) != true {
        unnamed.append(chunk)
      }
      return unnamed
    }
  }

  /// Returns nil for a chunk that is in use, and otherwise whether it was removed.
  func examine(_ chunk: FoundChunk, removing removal: OrphanRemoval) async throws(FileOperationError)
    -> Bool?
  {
    // A chunk with a damaged header is reported with its stripe, if it belongs to any.
    guard let fileID = chunk.fileID else { return nil }
    await openFiles.awaitRecording(of: fileID)
    let file = try await read { queries throws(DatabaseError) in
      try await queries.inode(withID: fileID)
    }
    let id = StripeID(inode: file?.attributes.inode ?? InodeNumber(0), index: chunk.name.stripe)
    if let open = openFile(id.inode) {
      // A truncation writes its last stripe before the buffer knows of it.
      await open.mutex.lock()
      defer { open.mutex.unlock() }
      if open.isModified { return nil }
    }
    // The lock prevents the removal of a chunk that a repair is writing under the same name.
    let name = StripeName(origin: fileID, index: id.index)
    await maintenance.relocating.lock(name)
    defer { maintenance.relocating.unlock(name) }
    var isRemoved = removal == .all
    if let listed = try await read({ queries throws(DatabaseError) in try await queries.stripe(of: chunk) }) {
      if listed.stripe.names(chunk) { return nil }
      let isCurrent = listed.stripe.version == chunk.name.version
      if removal == .none { return false }
      if removal == .superseded && listed.stripe.version < chunk.name.version { return false }
      let damage = try await damage(of: location(of: listed.stripe, in: listed.file), .shallow)
      // The log may name the wrong disk for a chunk, and then the apparent orphan is the chunk's only copy.
      let isLacked = isCurrent && damage.contains { $0.chunk == chunk.name.chunk }
      isRemoved = !isLacked && damage.count <= listed.stripe.parityChunks
    }
    guard isRemoved, !garbage.isHeld, namespace.refusal == nil else { return false }
    // Neither a power failure nor a recovery may bring back a stripe that refers to the chunk.
    let end = checkpointer.end
    try await checkpointer.sync()
    if await logCopies?.reach(end) == false { return false }
    do { try await chunks.remove(chunk) } catch { throw FileOperationError(error) }
    return true
  }
}

extension NamespaceQueries {
  /// Returns the stripe to which a chunk belongs if a file or a snapshot has its version, and otherwise the
  /// stripe that has replaced that version.
  func stripe(of chunk: FoundChunk) async throws(DatabaseError) -> ListedStripe? {
    guard let id = chunk.fileID else { return nil }
    if let held = try await stripe(of: id, index: chunk.name.stripe, version: chunk.name.version) {
      return held
    }
    guard let file = try await inode(withID: id) else { return nil }
    let current = try await stripe(StripeID(inode: file.attributes.inode, index: chunk.name.stripe))
    return current?.stripe.origin == nil ? current : nil
  }
}

extension FileStripe {
  fileprivate func names(_ chunk: FoundChunk) -> Bool {
    version == chunk.name.version && disks.dropFirst(chunk.name.chunk).first == chunk.disk.rawValue
  }
}

extension FileCheckOptions.Depth {
  fileprivate var chunkDepth: CheckDepth {
    switch self {
    case .quick: .quick
    case .shallow: .shallow
    case .deep: .deep
    }
  }
}

extension ChunkDamage {
  fileprivate var isMissing: Bool {
    switch kind {
    case .lost, .diskOffline, .missing: true
    case .unreadable, .wrongLength, .corrupt, .foreign, .inconsistent: false
    }
  }
}

extension FoundChunk {
  /// The ID of the chunk's file. A power failure can leave a chunk without a header, but most chunks also
  /// have the ID in their name: see `FolderHash.prefix`.
  var fileID: UUID? {
    if case .success(let header) = header { return header.fileID }
    guard FolderHash.isPrefix(folder), let name = folder.dropLast().split(separator: "/").last else {
      return nil
    }
    do { return try UUID(parsing: String(name), form: .compact) } catch { return nil }
  }
}
