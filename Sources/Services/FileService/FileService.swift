public import Chunks
public import Core
public import Damage
import Database
import Disk
import FileInterface
public import Log
public import Namespace
public import Observability
public import Projections
public import Runtime
import Synchronization
public import Topology

/// The file system of a node: names and attributes from the namespace, contents from the chunk store.
///
/// Clients use it through a `LocalFileOperations` each. Content that was written is in memory until a stripe is full, or until the file
/// is flushed or closed; then one event makes the stripes the file's content. Large stripes have durable chunks by then, and small ones enter the
/// journal with the event.
public final class FileService: Sendable {
  public struct Configuration: Sendable {
    /// The policy of new files, unless the cluster has others.
    public var coding: StripeCoding
    /// The size up to which files may grow.
    public var fileBytesMaximum: UInt64 = 100 << 30
    /// Written content in memory, of all files.
    public var bufferedBytesMaximum = 64 << 20
    /// Stripes whose chunks are written at the same time. Large ones count as several.
    public var encodedStripesMaximum = 16
    /// Content that was read, kept for the next reads.
    public var cachedBytesMaximum = 64 << 20
    /// The time for which deleted files can be restored, unless the disks get full.
    public var deletedFilesKept = Duration.seconds(3600)
    /// The time after which written content is durable even if its file stays open.
    public var checkpointInterval = Duration.seconds(5)
    /// The time in which clients may reclaim their locks after a restart.
    public var gracePeriod = Duration.seconds(10)
    /// The owner of the missing directories that recovering and restoring create. Its permissions are not checked.
    public var owner = Caller.root
    public var scrub = ScrubPolicy()
    /// The time for which a disk must have failed before its chunks are rebuilt on the others.
    public var rebuildDelay = Duration.seconds(1800)
    /// Returns true while the last space for the log is kept for deletions.
    public var isLogShortOfSpace: @Sendable () -> Bool = { false }

    public init(coding: StripeCoding) { self.coding = coding }
  }

  struct State: ~Copyable {
    var policies: StoragePolicies
    /// Rises whenever an open file may have got another policy.
    var policyChanges = 0
    /// Those of the cluster that files cannot have, so that each is logged once.
    var ignoredPolicies: Set<ScopePath> = []
    var files: [InodeNumber: OpenFile] = [:]
    /// The uploads that have chunks and no inode yet. Their mutexes are held.
    var wholeFiles: [UUID: OpenFile] = [:]
    /// The last attributes of files that were written and closed, for queries that began before.
    var closed: (new: [InodeNumber: FileAttributes], old: [InodeNumber: FileAttributes]) = ([:], [:])
    var lastVersion: UInt64 = 0
    /// All changes before this time are synced, and all older chunks are those of earlier runs.
    var started = Timestamp(nanoseconds: 0)
    var followsCrash = false
    var isOfRecoveredCluster = false
    /// The end of the log after the start.
    var startOffset: Int64 = 0
    /// The number of times that deleted files have given way to new content.
    var purges = 0
    /// True while rows of deleted snapshots may be left. An earlier run may have left some.
    var needsPruning = true
    /// For the metrics.
    var snapshots: (count: Int, last: Timestamp?) = (0, nil)
    var snapshotsBeingTaken = 0
    /// The name of the snapshot of each running restoration.
    var restoredSnapshots: [String] = []
    var readAhead = ReadAhead()
    /// Those that the tables do not have yet.
    var accessTimes: [InodeNumber: Timestamp] = [:]
    /// True from the failure of a command, which may take effect all the same, until the clients are told to drop their caches.
    var hasUnpublishedFailure = false
  }

  private static let closedMaximum = 1024
  private static let commandsMaximum = 512

  let configuration: Configuration
  let namespace: DomainService<NamespaceDomain>
  let chunks: ChunkStore
  let group: EventLoopGroup
  let time: any TimeSource
  let logger: Logger
  let locks = LockTable()
  let gracePeriod = GracePeriod()
  let changes = ChangeBroadcaster()
  let content: ContentCache
  let garbage = GarbageQueue()
  let discarded = DiscardedWrites()
  let checkpointer: Checkpointer
  public let logCopies: LogCopies?
  let knownDamage: DamageStore
  let repairs = RepairState()
  /// Of the passes that read all chunks. Its rate also limits the moving of chunks.
  public let scrub: ScrubControl
  let counters = FileCounters()
  /// The bytes in the buffers of all files.
  let buffered = Atomic(0)
  let isReadingAhead = Atomic(false)
  let encoding: AsyncSemaphore
  private let scanning = AsyncSemaphore(permits: 1)
  /// Stripes that are read from their chunks. Its holders wait for nothing but the disks.
  let loading = StripeMemory()
  /// Stripes that changes may add to the buffers. It is taken before the mutex of a file.
  let changing = StripeMemory()
  /// Commands at once, fewer than the namespace would refuse.
  private let commands = AsyncSemaphore(permits: FileService.commandsMaximum)
  let writeBack = AsyncMutex()
  let reclaiming = AsyncMutex()
  let storingAccessTimes = AsyncMutex()
  let leases = DirectoryLeases()
  /// Held from the choice of a new file's folder until the file is open.
  let choosingFolder = AsyncMutex()
  /// Held while a `RecordedRequest` runs.
  let runningRequests = KeyedMutex<UUID>()
  let state: LockedValue<State>
  /// Has the policies of directories; nil in a file system without a cluster.
  let cluster: DomainService<TopologyDomain>?

  /// - Parameters:
  ///   - namespace: its root directory exists.
  ///   - damage: the node's list of damage; nil for one that ends with the service.
  public init(
    _ configuration: Configuration, namespace: DomainService<NamespaceDomain>,
    cluster: DomainService<TopologyDomain>? = nil, chunks: ChunkStore, logCopies: LogCopies? = nil,
    damage: DamageStore? = nil, on group: EventLoopGroup, time: any TimeSource, logger: Logger
  ) {
    self.configuration = configuration
    self.namespace = namespace
    self.cluster = cluster
    self.chunks = chunks
    self.logCopies = logCopies
    knownDamage = damage ?? DamageStore()
    self.group = group
    self.time = time
    scrub = ScrubControl(bytesPerSecond: configuration.scrub.bytesPerSecond, time: time)
    self.logger = logger
    state = LockedValue(State(policies: StoragePolicies(standard: configuration.coding)))
    content = ContentCache(bytesMaximum: configuration.cachedBytesMaximum)
    checkpointer = Checkpointer(
      namespace: namespace, chunks: chunks, logCopies: logCopies, garbage: garbage, logger: logger)
    encoding = AsyncSemaphore(permits: configuration.encodedStripesMaximum)
  }

  /// Takes over from the node's last run. Call it before clients connect.
  ///
  /// - Parameter isRecovery: true if the log may be a backup, or may have been restored from its copies.
  public func start(isRecovery: Bool = false) async throws(FileOperationError) {
    try await JournaledContent(self).load()
    logCopies?.follow(policies)
    await logCopies?.update()
    try await continueClock()
    try await beginRun(isRecovery: isRecovery)
    try await beginServing()
  }

  /// Keeps the times and versions in chunks rising across a restart, since a salvage finds the newest content by them.
  private func continueClock() async throws(FileOperationError) {
    let last = try await read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.lastChange()
    }
    guard last.nanoseconds - time.wall.nanoseconds <= FileClock.lagNanosecondsMaximum else {
      return logger.warning(
        "files were changed in the future",
        ["changed": .describing(last), "hint": "check the system's clock"])
    }
    clock.advance(past: last)
    state.withLock { $0.lastVersion = max($0.lastVersion, UInt64(clamping: last.nanoseconds / 1000)) }
  }

  func beginServing() async throws(FileOperationError) {
    let end = checkpointer.end
    state.withLock { ($0.started, $0.startOffset) = (time.wall, end) }
    let holders = try await read { queries throws(DatabaseError) in try await queries.lockHolders() }
    gracePeriod.begin(awaiting: holders.filter { $0.version != LeaseTable.Holder.version })
    leases.begin(with: holders.filter { $0.version == LeaseTable.Holder.version }, at: time.monotonic)
  }

  /// Returns a client with handles and locks of its own.
  ///
  /// - Parameter id: identifies the client in locks and in `watch`.
  public func connect(as id: UUID) -> LocalFileOperations { LocalFileOperations(id, of: self) }

  // MARK: The namespace

  /// The source of all times that files get.
  var clock: FileClock { namespace.domain.clock }

  /// Submits a command.
  ///
  /// - Parameter client: is bound by the path locks of others; nil for the service's own commands.
  func submit(_ command: NamespaceCommand, by client: UUID? = nil) async throws(FileOperationError)
    -> NamespaceDomain.Reply
  {
    if command.addsToFiles { try requireSpaceInLog() }
    if chunks.isInCluster { try checkReservedName(in: command) }
    let content: ContentChange? = if case .write(let change) = command { change } else { nil }
    var recalled: [LeaseTable.Lease] = []
    while true {
      // Without a permit, since the holders need some to store their files.
      try await awaitReturn(of: recalled)
      do { try await commands.acquire() } catch { throw FileOperationError(.interrupted) }
      defer { commands.release() }
      if let client { try await checkPathLocks(for: command, by: client) }
      recalled = try await recallLeases(for: command, by: client)
      if !recalled.isEmpty { continue }
      return try await send(command, id: client == nil ? content?.request.key : RecordedRequest.takeKey())
    }
  }

  private func send(_ command: NamespaceCommand, id: ByteBuffer?) async throws(FileOperationError)
    -> NamespaceDomain.Reply
  {
    do throws(CommandError<FileOperationError>) {
      let accepted = try await namespace.submit(command, id: id)

      state.withLock { state in
        if case .rename = command, !state.policies.scopes.isEmpty { state.policyChanges += 1 }
      }
      return accepted.reply
    } catch .refused(let error) {
      throw error
    } catch {
      state.withLock { $0.hasUnpublishedFailure = true }
      try await confirmLeadership()
      logger.error("file system command failed", ["cause": .describing(error)])
      throw FileOperationError(error)
    }
  }

  /// Has all clients drop their caches after a command has failed. The tables have caught up with the log once it takes commands again.
  func publishFailures() {
    guard namespace.refusal == nil,
      state.withLock({ exchange(&$0.hasUnpublishedFailure, with: false) })
    else { return }
    changes.publish([.all], from: .zero)
  }

  /// Waits for the commands that have been submitted.
  func awaitCommands() async throws(FileOperationError) {
    do { try await commands.acquire(Self.commandsMaximum) } catch {
      throw FileOperationError(.interrupted)
    }
    commands.release(Self.commandsMaximum)
  }

  /// Submits a command that changes an inode, and returns its attributes.
  func change(_ command: NamespaceCommand, by client: UUID? = nil) async throws(FileOperationError)
    -> FileAttributes
  {
    try await submit(command, by: client).changedAttributes()
  }

  /// Submits a command that changes an extended attribute. An open file has to know of new capabilities before its next write.
  func changeExtendedAttribute(_ command: NamespaceCommand, by client: UUID? = nil)
    async throws(FileOperationError)
  {
    let attributes = try await change(command, by: client)
    openFile(attributes.inode)?.update(attributes)
  }

  /// Takes a program's privileges away before its content changes. Root keeps the set-user-id bit, but not the capabilities.
  func dropPrivileges(of file: OpenFile, byRoot isRoot: Bool) async throws(FileOperationError) {
    if !isRoot { file.dropPrivileges() }
    if !file.attributes.hasCapabilities { return }
    do {
      try await changeExtendedAttribute(
        .removeExtendedAttribute(name: ExtendedAttributeName.capabilities, file.inode, .root))
    } catch {
      // Another write was first.
      if error.number != .noData { throw error }
    }
  }

  /// Runs a query.
  ///
  /// - Parameter isBrief: false if it may read many rows.
  func read<Output: Sendable>(
    isBrief: Bool = true, isScan: Bool = false,
    _ query: @escaping @Sendable (NamespaceQueries) async throws(DatabaseError) -> Output
  ) async throws(FileOperationError) -> Output {
    do {
      // Files stay readable on a full disk.
      return try await namespace.read(isBrief: isBrief, isScan: isScan, acceptsOutdated: true) {
        tables throws(DatabaseError) in
        try await query(NamespaceQueries(tables))
      }
    } catch {
      try await confirmLeadership()
      logger.error("file system query failed", ["cause": .describing(error)])
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }

  /// Runs a query whose time may grow with the number of files. Such queries take turns, so that a reader is left for lookups.
  func scan<Output: Sendable>(
    _ query: @escaping @Sendable (NamespaceQueries) async throws(DatabaseError) -> Output
  ) async throws(FileOperationError) -> Output {
    do { try await scanning.acquire() } catch { throw FileOperationError(.interrupted) }
    defer { scanning.release() }
    return try await read(isBrief: false, isScan: true, query)
  }

  func inode(_ number: InodeNumber) async throws(FileOperationError) -> StoredInode {
    guard let inode = try await read({ queries throws(DatabaseError) in try await queries.inode(number) })
    else {
      throw FileOperationError(.stale)
    }
    return inode
  }

  /// Returns stored attributes with those of uncommitted reads and writes, and of writes that were committed since the query.
  func current(_ stored: FileAttributes) -> FileAttributes {
    var attributes = withWrites(stored)
    if let time = state.withLock({ $0.accessTimes[stored.inode] }) { attributes.accessed = time }
    return attributes
  }

  private func withWrites(_ attributes: FileAttributes) -> FileAttributes {
    guard attributes.kind == .file else { return attributes }
    let inode = attributes.inode
    if inode.isInSnapshot {
      // Otherwise users could run the programs that were replaced because of their flaws, with all their privileges.
      var harmless = attributes
      harmless.dropPrivileges()
      harmless.hasCapabilities = false
      return harmless
    }
    let (file, closed) = state.withLock { ($0.files[inode], $0.closed.new[inode] ?? $0.closed.old[inode]) }
    let newest = closed.flatMap { $0.generation > attributes.generation ? $0 : nil } ?? attributes
    return file?.update(newest) ?? newest
  }

  // MARK: Open files

  /// Returns the open file of an inode, and counts a handle of it.
  ///
  /// - Parameter writes: true if its content may change, so that its policy matters.
  func open(
    _ inode: StoredInode, isNew: Bool = false, writes: Bool
  ) async throws(FileOperationError) -> OpenFile {
    if writes && inode.attributes.inode.isInSnapshot { throw .snapshotIsReadOnly }
    let policyChanges = state.withLock { $0.policyChanges }
    let coding = writes ? try await coding(of: inode, isNew: isNew) : nil
    let number = inode.attributes.inode
    let folder = folder(of: inode)
    let file = state.withLock { state in
      let coding = coding ?? state.policies.standard.with(stripeBytes: inode.stripeBytes)
      // Another client may have opened a new file first, and even closed it.
      let isNew = isNew && state.closed.new[number] == nil && state.closed.old[number] == nil
      let file =
        state.files[number] ?? OpenFile(inode.attributes, coding: coding, folder: folder, isNew: isNew)
      state.files[number] = file
      file.state.withLock { file in
        file.handles += 1
        guard writes else { return }
        file.buffer.adopt(coding)
        if file.buffer.coding == coding { file.policyChanges = policyChanges }
      }
      return file
    }
    if file.withBuffer({ $0.hasFreshNames }) { return file }
    // Another client may have written and closed the file since `inode` was read.
    do {
      let stored = try await self.inode(number)
      file.withBuffer { $0.update(stored) }
    } catch {
      try await close(file)
      throw error
    }
    return file
  }

  /// Returns how new stripes of a file are stored: by its own policy, or by that of its directory, but with no less parity than
  /// the file has.
  func coding(of inode: StoredInode, isNew: Bool) async throws(FileOperationError) -> StripeCoding {
    let (number, policies) = (inode.attributes.inode, state.withLock { $0.policies })
    var coding = policies.standard
    if !policies.scopes.isEmpty || !isNew {
      let found = try await read { queries throws(DatabaseError) in
        (
          isNew ? nil : try await queries.extendedAttribute(StripeCoding.attribute, of: number),
          policies.scopes.isEmpty ? nil : try await queries.path(of: number)
        )
      }
      coding =
        found.0.flatMap { StripeCoding(parsing: $0) } ?? found.1.map { policies.coding(of: $0) } ?? coding
    }
    if inode.attributes.storedBytes == 0 { return coding }
    let first = try await read { queries throws(DatabaseError) in
      try await queries.stripes(of: number, maximum: 1).first
    }
    return coding.keeping(parityChunks: first?.parityChunks ?? 0, on: chunks.disks.count)
      .with(stripeBytes: inode.stripeBytes)
  }

  /// Gives a file that has stayed open the policy that its path has now. Its stripes keep their size.
  func refreshPolicy(of file: OpenFile) async throws(FileOperationError) {
    let changes = state.withLock { $0.policyChanges }
    if file.state.withLock({ $0.policyChanges == changes || $0.buffer.request.creation != nil }) { return }
    let policy = try await coding(of: try await inode(file.inode), isNew: false)
    file.state.withLock { file in
      file.buffer.adopt(policy.with(stripeBytes: file.buffer.coding.stripeBytes))
      file.policyChanges = changes
    }
  }

  /// The policies for new stripes.
  public var policies: StoragePolicies {
    get { state.withLock { $0.policies } }
    set {
      state.withLock { if exchange(&$0.policies, with: newValue) != newValue { $0.policyChanges += 1 } }
      logCopies?.follow(newValue)
    }
  }

  /// Commits what was written, and forgets the file after its last handle.
  ///
  /// - Parameter commits: false to leave the commit to the other handles, if there are any.
  func close(_ file: OpenFile, commits: Bool = true) async throws(FileOperationError) {
    // No write may come between the commit and the end of the file's buffers.
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    var failure: FileOperationError?
    if commits || file.state.withLock({ $0.handles == 1 }) {
      do { try await commitLocked(file) } catch { failure = error }
    }
    if failure?.number == .noSpace, file.state.withLock({ $0.handles == 1 }) {
      await commitStoredPart(of: file)
    }
    // The old content is about to come back.
    if failure != nil, let access = file.state.withLock({ $0.handles == 1 ? $0.formerAccess : nil }) {
      do { _ = try await change(.setAttributes(access, file.inode, .root)) } catch {
        logger.error(
          "restricting the old content of a file failed",
          ["inode": .describing(file.inode), "cause": .error(error)])
      }
    }
    let effects = state.withLock { state -> WriteBuffer.Effects in
      file.state.withLock { file in
        file.handles -= 1
        if file.handles > 0 { return WriteBuffer.Effects() }
        let attributes = file.buffer.attributes
        if let failure { discarded.add(attributes.inode, cause: failure.number) }
        state.files[attributes.inode] = nil
        if file.buffer.commits > 0 && !file.buffer.isModified {
          if state.closed.new.count == Self.closedMaximum { state.closed = ([:], state.closed.new) }
          state.closed.new[attributes.inode] = attributes
        }
        return file.buffer.close()
      }
    }
    perform(effects, of: file)
    guard let failure else { return }
    if file.isClosed {
      // The writer's own cache has the discarded size too, so no client is left out.
      changes.publish([.inode(file.inode)], from: .zero)
      // The failure matters more than its path.
      let inode = file.inode
      let path = try? await read { queries throws(DatabaseError) in try await queries.path(of: inode) }
      logger.error(
        "written content discarded",
        [
          "inode": .describing(file.inode), "path": .string(path ?? ""),
          "cause": .error(failure),
        ])
    }
    throw failure
  }

  func openFile(_ inode: InodeNumber) -> OpenFile? { state.withLock { $0.files[inode] } }

  /// A version of a stripe that no earlier one had, even if the clock was set back.
  func newVersion(after former: UInt64) -> UInt64 {
    let now = UInt64(clamping: time.wall.nanoseconds / 1000)
    return state.withLock { state in
      state.lastVersion = max(state.lastVersion + 1, former + 1, now)
      return state.lastVersion
    }
  }
}

extension NamespaceDomain.Reply {
  func changedAttributes() throws(FileOperationError) -> FileAttributes {
    guard let changed = FileAttributes(attributes) else {
      throw FileOperationError(.inputOutput, "the namespace returned no attributes")
    }
    return changed
  }
}

extension NamespaceCommand {
  /// Content is not included, since it is refused before it is buffered.
  fileprivate var addsToFiles: Bool {
    switch self {
    case .create, .link, .setExtendedAttribute: true
    default: false
    }
  }
}
