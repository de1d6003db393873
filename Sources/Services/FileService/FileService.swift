public import Chunks
public import Core
public import Damage
import Database
import Disk
import EventLog
import FileInterface
public import Namespace
public import Observability
public import Projections
public import Runtime
import Synchronization
public import Topology

/// The file system of a node: names and attributes from the namespace, contents from the chunk store.
///
/// Each client uses the service through its own `LocalFileOperations`. Content that was written is in memory
/// until a stripe is full, or until the file is flushed or closed; then one event makes the stripes the
/// file's content. Large stripes have durable chunks by then, and small stripes enter the journal with the
/// event.
public final class FileService: Sendable {
  public struct Configuration: Sendable {
    /// The storage policy of new files, unless the cluster domain defines policies.
    public var coding: StripeCoding
    /// The size up to which files may grow.
    public var fileBytesMaximum: UInt64 = 100 << 30
    /// The limit on buffered writes in memory, across all files.
    public var bufferedBytesMaximum = 64 << 20
    /// The limit on stripes whose chunks are written concurrently. A large stripe counts as several.
    public var encodedStripesMaximum = 16
    /// The size of the read cache.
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
    /// Returns the space that is left for the log and the tables.
    public var freeBytesOfLog: @Sendable () async -> UInt64 = { .max }

    public init(coding: StripeCoding) { self.coding = coding }
  }

  private static let commandsMaximum = 512

  let configuration: Configuration
  let namespace: DomainService<NamespaceDomain>
  /// The domain with the storage policies of directories, or nil in a file system without a cluster domain.
  let cluster: DomainService<TopologyDomain>?
  let chunks: ChunkStore
  public let durability: any FileDurability
  let group: EventLoopGroup
  let time: any TimeSource
  let logger: Logger
  let counters = FileCounters()
  let runStart = LockedValue(RunStart())

  // Clients
  let locks = LockTable()
  let leases = DirectoryLeases()
  let gracePeriod = GracePeriod()
  let changes = ChangeBroadcaster()
  /// Held while a `RecordedRequest` runs.
  let runningRequests = KeyedMutex<UUID>()

  // Open files
  let openFiles = OpenFileTable()
  let accessTimes = AccessTimes()

  // Stripes
  let stripeIO: StripeIO
  let policyState: LockedValue<PolicyState>

  // Maintenance
  let checkpointer: Checkpointer
  let maintenance: Maintenance

  /// Limits concurrent commands to fewer than the number at which the namespace refuses them.
  private let commands = AsyncSemaphore(permits: FileService.commandsMaximum)
  private let scanning = AsyncSemaphore(permits: 1)
  /// True from the failure of a command, which may still take effect, until the clients are notified to drop
  /// their caches.
  private let hasUnpublishedFailure = Atomic(false)

  /// - Parameters:
  ///   - namespace: a namespace whose root directory exists.
  ///   - damage: the node's list of damage; nil for a list that is kept only in memory.
  public init(
    _ configuration: Configuration, namespace: DomainService<NamespaceDomain>,
    cluster: DomainService<TopologyDomain>? = nil, chunks: ChunkStore,
    durability: any FileDurability = LocalDurability(),
    damage: DamageStore? = nil, on group: EventLoopGroup, time: any TimeSource, logger: Logger
  ) {
    self.configuration = configuration
    self.namespace = namespace
    self.cluster = cluster
    self.chunks = chunks
    self.durability = durability
    self.group = group
    self.time = time
    self.logger = logger
    stripeIO = StripeIO(configuration, chunks: chunks, counters: counters, time: time)
    policyState = LockedValue(PolicyState(policies: StoragePolicies(standard: configuration.coding)))
    maintenance = Maintenance(
      knownDamage: damage ?? DamageStore(),
      scrub: ScrubControl(bytesPerSecond: configuration.scrub.bytesPerSecond, time: time))
    checkpointer = Checkpointer(
      namespace: namespace, chunks: chunks, logCopies: durability.logCopies, logger: logger)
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
  /// - Parameter client: the client, to which other clients' path locks apply, or nil for the service's own
  ///   commands.
  func submit(_ command: NamespaceCommand, by client: UUID? = nil) async throws(FileOperationError)
    -> NamespaceDomain.Reply
  {
    if command.addsToFiles { try space.requireSpaceInLog() }
    try checkReservedName(in: command)
    let content: ContentChange? = if case .write(let change) = command { change } else { nil }
    var recalled: [LeaseTable.Lease] = []
    while true {
      // The wait holds no permit, since the lease holders need permits to store their files.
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
      if case .rename = command {
        policyState.withLock { if !$0.policies.scopes.isEmpty { $0.policyChanges += 1 } }
      }
      return accepted.reply
    } catch .refused(let error) {
      throw error
    } catch {
      hasUnpublishedFailure.store(true, ordering: .relaxed)
      try await confirmLeadership()
      logger.error("file system command failed", ["cause": .describing(error)])
      throw FileOperationError(error)
    }
  }

  /// Makes all clients drop their caches after a command has failed. The tables have caught up with the log
  /// once it accepts commands again.
  func publishFailures() {
    guard namespace.refusal == nil,
      hasUnpublishedFailure.exchange(false, ordering: .relaxed)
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
      // A concurrent write may have removed the attribute first.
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
      // Accepting outdated tables keeps files readable while the disk is full.
      return try await namespace.read(isBrief: isBrief, isScan: isScan, acceptsOutdated: true) {
        tables throws(DatabaseError) in
        try await query(NamespaceQueries(tables))
      }
    } catch {
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      try await confirmLeadership()
      logger.error("file system query failed", ["cause": .describing(error)])
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }

  /// Runs a query whose time may grow with the number of files. Such queries run one at a time, so that a
  /// database connection is left for lookups.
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
  /// True if the command adds names or attributes. Content is not included, since it is refused before it is
  /// buffered.
  fileprivate var addsToFiles: Bool {
    switch self {
    case .create, .link, .setExtendedAttribute: true
    default: false
    }
  }
}
