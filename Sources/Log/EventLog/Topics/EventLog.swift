public import Core
public import Disk
public import Observability
public import Runtime

/// An event log in a directory: topics with partitions, and consumers with positions. One process owns it.
///
/// Topics and positions are events in the internal topic. The directories change first and the event is appended
/// last, so that opening the log can undo or complete a change that a crash interrupted.
public final class EventLog: Sendable {
  public struct Configuration: Sendable {
    /// The log's directory, which is created if it does not exist.
    public var path: FilePath
    /// Topics from which tables are computed. They keep all events, and refuse settings that say otherwise.
    public var completeTopics: Set<String> = []
    /// The topics of `completeTopics` that may be created with several partitions.
    public var partitionedTopics: Set<String> = []
    /// The topics whose partitions any node may write, if the topic has several partitions. The replication
    /// must support shared partitions.
    public var sharedTopics: Set<TopicName> = []
    /// Returns the projections that could not be rebuilt after a removal of records from a topic.
    public var dependents: @Sendable (EventLog, TopicName, RecordRemoval) async throws -> [String] = {
      _, _, _ in []
    }
    /// Period of checkpoints, rolling, retention and compaction.
    public var maintenanceInterval: Duration = .seconds(30)
    /// The limit of keys in one compaction pass. A partition with more keys needs several passes. A pass with
    /// this many keys uses up to 96 MiB, and 144 MiB for a moment while the table grows.
    public var compactionKeysMaximum = 3 << 20
    /// The limit of files that stay open, half for writers and half for readers. Other partitions open their
    /// files when they are used.
    public var openFilesMaximum = 256
    /// The settings that new topics of users start from.
    public var topicDefaults = TopicSettings()
    /// True for a log with the file `replica`, which a node of a cluster opens.
    public var isReplicated = false
    /// True if no other node of the cluster was in sync. A loss of records then keeps the log from opening,
    /// as on a single node.
    public var isOnlyCopy = false
    /// A directory in the machine's memory, through which a replicated log passes its `standing` to the next process.
    public var memory: FilePath?
    /// The store with the records that a replicated log does not have on its disk.
    public var remote: (any RemoteRecords)?
    /// The backup from which damaged segments heal.
    public var backup: (any BackupCopy)?
    /// The topics of other programs that declared projections may read.
    public var externalTopics: [TopicName: any ExternalTopic] = [:]
    /// The size to which `trimCache` limits the segments; nil keeps all segments.
    public var cacheBytes: Int?
    /// Called before each partition is opened and recovered, with its number from 1 and the total.
    public var onOpening: @Sendable (_ number: Int, _ total: Int) -> Void = { _, _ in }
    /// False opens only the internal topic, in order to repair it.
    var opensTopics = true

    public init(path: FilePath) { self.path = path }
  }

  let configuration: Configuration
  let shared: EventLogDependencies
  let metadata: Partition
  let state: LockedValue<State>
  /// Serializes changes of topics.
  private let mutex = AsyncMutex()
  private let lock: LockedValue<FileLock?>
  /// Changes that were prepared, but that the internal topic did not have when the log was opened.
  private let interruptedChanges: [TopicEntry]

  struct State {
    var catalogue: EventLogCatalogue
    var topics: [TopicName: Topic] = [:] {
      didSet {
        namesByID = nil
        topicsVersion = topicsVersion + 1
        notifyTopicWatchers()
      }
    }
    var topicWatchers: [AsyncStream<Void>.Continuation] = []
    var topicsVersion = 0
    /// An index of `topics`, which the first lookup after a change builds.
    var namesByID: [UUID: TopicName]?
    /// Topics whose deletion has begun. The catalogue has them until the deletion is finished.
    var deleting: [TopicName: TopicEntry] = [:]
    /// Topics whose retention and compaction a repair or a restore has suspended.
    var held: Set<TopicName> = []
    /// The defaults for new topics, if they were changed after the log was opened.
    var topicDefaults: TopicSettings?
    var isClosed = false

    mutating func notifyTopicWatchers() {
      topicWatchers.removeAll { if case .terminated = $0.yield() { true } else { false } }
    }
  }

  /// The lock file, which excludes other processes.
  static let lockName = ".lock"

  /// Opens the log or creates it, and recovers from a crash.
  ///
  /// - Parameters:
  ///   - pool: runs blocking reads.
  ///   - registry: receives the log's metrics.
  public static func open(
    _ configuration: Configuration, files: any FileSystem, pool: BlockingPool,
    time: any TimeSource = SystemTime(), logger: Logger = .disabled,
    registry: MetricRegistry = MetricRegistry()
  ) async throws(LogError) -> EventLog {
    func attempt() async throws(LogError) -> EventLog {
      try await pool.perform { () throws(LogError) in
        try EventLog(configuration, files: files, pool: pool, time: time, logger: logger, registry: registry)
      }
    }
    let log: EventLog
    do throws(LogError) { log = try await attempt() } catch {
      guard case .damaged = error, !configuration.isReplicated, configuration.backup != nil,
        try await healTopicList(configuration, files: files, pool: pool, time: time, logger: logger)
      else { throw error }
      log = try await attempt()
    }
    // The topic list of a replicated log changes only by what the cluster commits.
    if configuration.isReplicated { return log }
    for name in log.state.withLock({ $0.deleting.keys.sorted() }) {
      logger.warning("completing an interrupted deletion of a topic", ["topic": .string(name.text)])
      do throws(LogError) {
        try await log.finishDeletion(of: name)
      } catch {
        // The topic is gone for its users nevertheless, and the next start tries again.
        logger.warning("deleting a topic failed", ["cause": .error(error)])
      }
    }
    for entry in log.interruptedChanges {
      logger.warning("completing an interrupted change of a topic", ["topic": .string(entry.name.text)])
      do throws(LogError) {
        try await log.commit(.topicSet(entry))
      } catch {
        // The change is in force nevertheless, and the next start tries again.
        logger.warning("storing a change of a topic failed", ["cause": .error(error)])
      }
    }
    do throws(LogError) { try await log.stopPartitionsBehindLastMoment() } catch {
      // Damaged moments are reported by themselves, and must not keep the other topics from opening.
      logger.warning("comparing the log with its last moment failed", ["cause": .error(error)])
    }
    if configuration.opensTopics { try await log.beginMarkedTimelinesOrClose() }
    await log.rewindConsumers()
    return log
  }

  private init(
    _ configuration: Configuration, files: any FileSystem, pool: BlockingPool, time: any TimeSource,
    logger: Logger, registry: MetricRegistry
  ) throws(LogError) {
    self.configuration = configuration
    do throws(FileError) {
      try files.createDirectories(configuration.path)
      lock = LockedValue(
        try FileLock(files, at: configuration.path / Self.lockName, as: .current(time: time)))
      try PartitionManifest.upgrade(log: configuration.path, files: files)
    } catch {
      throw .file(error)
    }
    let writeAhead = WriteAheadRepair(in: configuration.path, files: files)
    if configuration.isReplicated && !configuration.isOnlyCopy {
      try writeAhead.recordLoss(isCache: configuration.remote != nil, logger: logger)
    } else {
      try writeAhead.requireNoLoss()
    }
    let replica = try ReplicaRecord.read(in: configuration.path, files: files)
    guard configuration.isReplicated == (replica != nil) else {
      throw .malformedFile(
        path: configuration.path / ReplicaRecord.fileName,
        reason: replica == nil
          ? "is missing"
          : "shows that the log belongs to a cluster, so only a running node can change it; start the node")
    }
    shared = try Self.startThreads(
      configuration, replica, files: files, pool: pool, time: time, logger: logger,
      registry: registry)
    do throws(LogError) {
      let opener = EventLogOpener(
        path: configuration.path, shared: shared, isOnlyCopy: configuration.isOnlyCopy,
        onOpening: configuration.onOpening)
      metadata = try opener.openMetadata()
      var initial = State(catalogue: try opener.replay(metadata))
      var interrupted: [TopicEntry] = []
      let survey =
        configuration.opensTopics ? try opener.survey(initial.catalogue) : TopicDirectories.Survey()
      initial.held = survey.held
      for entry in survey.deleting { initial.deleting[entry.name] = entry }
      for (entry, topic) in try opener.openTopics(survey, initial.catalogue) {
        initial.topics[entry.name] = topic
        if entry == initial.catalogue.topic(entry.name) { continue }
        initial.catalogue.apply(.topicSet(entry), at: metadata.nextOffset.value)
        interrupted.append(entry)
      }
      if configuration.opensTopics {
        opener.shared.writeAhead.checkpoint(keeping: Set(survey.topics.map(\.id)))
      }
      opener.attempt("storing the leader epochs") { try opener.shared.epochs.store() }
      if let replica {
        try LogError.wrapFileErrors { () throws(FileError) in
          try opener.shared.replica?.standing.withLock { keeper throws(FileError) in
            try keeper.resume(
              replica, in: configuration.path, memory: configuration.memory, files: files, logger: logger)
          }
        }
      }
      interruptedChanges = interrupted
      state = LockedValue(initial)
    } catch {
      shared.stopThreads()
      throw error
    }
    shared.scheduler.onTick { [weak self] in self?.runMaintenance() }
    shared.hooks.withLock { $0.timeline = { [weak self] in self?.timeline(of: $0) } }
    registerGauges(in: registry)
  }

  // MARK: Lookup

  /// All topics except the internal topic, sorted by name.
  public var topics: [Topic] {
    unsortedTopics.sorted { $0.name < $1.name }
  }

  public var topicCount: Int { state.withLock { $0.topics.count } }

  public var unsortedTopics: [Topic] { Array(state.withLock { $0.topics }.values) }

  /// A number that grows whenever a topic is created, changed or deleted.
  public var topicsVersion: Int { state.withLock { $0.topicsVersion } }

  /// Yields at once, and then whenever `topicsVersion` has grown or the node has become the leader. It is meant for a few tasks that last
  /// as long as the log.
  public func topicChanges() -> AsyncStream<Void> {
    AsyncStream(bufferingPolicy: .bufferingNewest(1)) { watcher in
      state.withLock { $0.topicWatchers.append(watcher) }
      watcher.yield()
    }
  }

  public func hasTopic(_ name: TopicName) -> Bool { state.withLock { $0.topics[name] != nil } }

  public func topic(_ name: TopicName) throws(LogError) -> Topic {
    try state.withLock { state throws(LogError) in
      if state.isClosed { throw .closed }
      guard let topic = state.topics[name] else { throw .unknownTopic(name) }
      return topic
    }
  }

  /// The topic with a name, which is created if it is missing.
  public func topic(_ name: TopicName, creating settings: TopicSettings) async throws(LogError) -> Topic {
    if let topic = state.withLock({ $0.topics[name] }) { return topic }
    do throws(LogError) {
      return try await createTopic(name, settings)
    } catch .topicExists {
      // Another task has created the topic first.
      return try topic(name)
    }
  }

  /// The topic with an id; nil if it does not exist.
  public func topic(id: UUID) -> Topic? {
    state.withLock { state in
      let names = state.namesByID ?? Dictionary(state.topics.map { ($1.id, $0) }) { first, _ in first }
      state.namesByID = names
      return names[id].flatMap { state.topics[$0] }
    }
  }

  /// The settings that new topics of users start from.
  public var topicDefaults: TopicSettings {
    get { state.withLock { $0.topicDefaults } ?? configuration.topicDefaults }
    set { state.withLock { $0.topicDefaults = newValue } }
  }

  /// The directory of the log.
  public var path: FilePath { configuration.path }

  /// Looks up a partition, which may be that of the internal topic. Throws for a partition that could not be
  /// opened.
  public func partition(_ id: PartitionID) throws(LogError) -> Partition {
    if id == metadata.id { return metadata }
    let topic = try topic(id.topic)
    guard id.index < topic.partitions.count else { throw .unknownPartition(id) }
    if let failure = topic.partitions[id.index].openingFailure { throw failure }
    return topic.partitions[id.index]
  }

  /// All partitions, including the internal topic's.
  public var partitions: [Partition] {
    [metadata] + topics.flatMap(\.partitions)
  }

  // MARK: Closing

  /// Refuses new appends, makes the queued appends durable, and writes markers that let the next start skip
  /// the scan of records. A partition that fails to close is recovered by the next start.
  ///
  /// - Parameter deadline: the time by which the log should be closed. The markers take several syncs each,
  ///   so the smallest partitions get no marker if time runs short.
  public func close(by deadline: MonotonicInstant = .never) async throws(LogError) {
    if shared.replica != nil { resign() }
    // Running changes of topics must finish first, because they need the writer thread.
    try await withLock { () throws(LogError) in
      // A follower that applies changes of topics needs the writer thread too.
      await self.shared.replica?.applying.lock()
      defer { self.shared.replica?.applying.unlock() }
      let isFirst = self.state.withLock { state in
        defer { state.isClosed = true }
        return !state.isClosed
      }
      if !isFirst { return }
      let partitions = try await self.shared.pool.perform { [self] () throws(LogError) in stopWriting() }
      var failure = await self.close(partitions, by: deadline)
      do throws(LogError) { try self.releaseLock() } catch { failure = failure ?? error }
      if let failure { throw failure }
    }
  }

  /// Ends all threads of the log after the queued appends.
  ///
  /// - Returns: the partitions that remain to be closed, the largest first.
  private func stopWriting() -> [Partition] {
    let partitions = state.withLock { [metadata] + $0.topics.values.flatMap(\.partitions) }
    for partition in partitions { partition.beginClosing() }
    shared.stopThreads()
    return partitions.map { ($0, $0.storedBytes) }.sorted { $0.1 > $1.1 }.map(\.0)
  }

  /// The number of partitions that are closed at the same time. Closing mostly waits for the disk, and
  /// several partitions can share that wait.
  private static let closingAtOnce = 4

  /// Closes partitions and returns the first error.
  private func close(_ partitions: [Partition], by deadline: MonotonicInstant) async -> LogError? {
    // A quarter of the time is left for the other partitions, and for whatever stops after the log.
    let now = shared.time.monotonic
    let markersEnd = deadline == .never ? deadline : now.advanced(by: max(deadline, now).since(now) / 4 * 3)
    return await withTaskGroup(of: LogError?.self) { group in
      for start in 0..<Self.closingAtOnce {
        group.addTask { [shared] in
          do throws(LogError) {
            return try await shared.pool.perform { () throws(LogError) in
              var failure: LogError?
              for index in stride(from: start, to: partitions.count, by: Self.closingAtOnce) {
                do throws(LogError) {
                  try partitions[index].close(writesMarker: shared.time.monotonic < markersEnd)
                } catch {
                  failure = failure ?? error
                }
              }
              return failure
            }
          } catch {
            return error
          }
        }
      }
      return await group.reduce(nil) { $0 ?? $1 }
    }
  }

  private func releaseLock() throws(LogError) {
    let held = lock.withLock { lock in
      let held = lock.take()
      return held
    }
    guard let held else { return }
    do throws(FileError) { try held.release() } catch { throw .file(error) }
  }
}

extension EventLog {
  @discardableResult
  public func createTopic(
    _ name: TopicName, _ settings: TopicSettings = TopicSettings(), id: UUID? = nil
  ) async throws(LogError) -> Topic {
    try settings.validate(topic: name.text)
    try checkCompleteness(of: name, settings)
    return try await changeTopics { () throws(LogError) in
      if try self.entry(name) != nil { throw .topicExists(name) }
      try await self.finishDeletion(of: name)
      // A failover may have come between the deletion of an earlier topic and the deletion of its positions.
      if self.shared.replica != nil { try await self.removeConsumers(of: name) }
      let entry = TopicEntry(name: name, id: id ?? UUID.random(), settings: settings)
      return try await self.set(entry, keeping: [])
    }
  }

  /// Changes a topic's settings. The number of partitions can only increase.
  ///
  /// - Parameter acceptsLoss: allows settings after which a projection cannot be rebuilt.
  @discardableResult
  public func alterTopic(
    _ name: TopicName, acceptsLoss: Bool = false, _ change: @Sendable (inout TopicSettings) -> Void
  ) async throws(LogError) -> Topic {
    try await changeSettings(of: name, acceptsLoss: acceptsLoss) { settings in
      let old = settings
      change(&settings)
      settings.guardedBy = old.guardedBy
      settings.isSuspended = old.isSuspended && settings.hasSameCleanup(as: old)
    }
  }

  /// Lets only one projection append to a topic, or with nil opens the topic to all writers again.
  public func setGuard(of name: TopicName, to projection: String?) async throws(LogError) {
    _ = try await changeSettings(of: name) { $0.guardedBy = projection }
  }

  func changeSettings(
    of name: TopicName, acceptsLoss: Bool = false, _ change: @Sendable (inout TopicSettings) -> Void
  )
    async throws(LogError) -> Topic
  {
    try await changeTopics { () throws(LogError) in
      guard let old = try self.entry(name) else { throw .unknownTopic(name) }
      var settings = old.settings
      change(&settings)
      try settings.validate(topic: name.text)
      try self.checkCompleteness(of: name, settings, old: old.settings)
      if settings.partitions < old.settings.partitions {
        throw .invalidSetting(
          topic: name.text, key: "partitions",
          reason: "it cannot be decreased from \(old.settings.partitions)")
      }
      if let projection = old.settings.guardedBy, settings.partitions != old.settings.partitions {
        throw .invalidSetting(
          topic: name.text, key: "partitions", reason: "it cannot change while \(projection) guards the topic"
        )
      }
      if settings == old.settings { return try self.topic(name) }
      if !acceptsLoss { try await self.requireRebuilds(from: name, with: settings) }
      var entry = old
      entry.settings = settings
      entry.revision = old.revision + 1
      let topic = try await self.set(entry, keeping: try self.topic(name).partitions)
      if !settings.hasSameCleanup(as: old.settings) { try await self.removeHold(of: name) }
      return topic
    }
  }

  /// Deletes a topic with its records and consumer positions. It needs no free space.
  ///
  /// After an error the topic is either untouched or gone. In the second case, the next start removes what is left.
  public func deleteTopic(_ name: TopicName) async throws(LogError) {
    await shared.hooks.withLock { $0 }.beforeDeletion?()
    try await changeTopics { () throws(LogError) in
      if let entry = try self.entry(name) {
        if let projection = entry.settings.guardedBy {
          throw .notAllowed("the topic \(name) is guarded; drop the projection \(projection) first")
        }
        if let owner = name.ownerOfJournal, self.hasTopic(owner) {
          throw .notAllowed("\(name) has the last changes of \(owner); delete that topic first")
        }
        if case .readOnly(let error) = self.metadata.status { throw error }
        if self.shared.replica != nil {
          // Until the deletion is committed, the topic may stay and its consumers may move on.
          try await self.commitAndApply(.topicDeleted(name, id: entry.id))
          return try await self.removeConsumers(of: name)
        }
        try await self.beginDeletion(of: entry)
      } else if self.state.withLock({ $0.deleting[name] == nil }) {
        throw .unknownTopic(name)
      }
      try await self.finishDeletion(of: name)
    }
  }

  /// Marks a topic as deleted, and ends all work in its directories.
  func beginDeletion(of entry: TopicEntry) async throws(LogError) {
    try await changeDirectories { directories throws(FileError) in try directories.beginDeletion(of: entry) }
    let partitions = state.withLock { state in
      state.deleting[entry.name] = entry
      state.held.remove(entry.name)
      return state.topics.removeValue(forKey: entry.name)?.partitions ?? []
    }
    shared.metrics.removeSeries(of: entry.name)
    for partition in partitions { await partition.retire() }
    try await shared.pool.perform { [shared] () throws(LogError) in
      for partition in partitions {
        partition.maintenance.retire()
        shared.epochs[partition.id] = nil
      }
    }
  }

  private func removeConsumers(of topic: TopicName) async throws(LogError) {
    for position in state.withLock({ $0.catalogue.consumers }) where position.partition.topic == topic {
      try await commit(
        .consumerDeleted(EventLogCatalogue.ConsumerKey(name: position.name, partition: position.partition)))
    }
  }

  /// Completes the deletion of a topic, if it has begun. The directories go first, since the tombstone may
  /// need their space.
  private func finishDeletion(of name: TopicName) async throws(LogError) {
    guard let entry = state.withLock({ $0.deleting[name] }) else { return }
    try await changeDirectories { directories throws(FileError) in try directories.removePartitions(of: entry)
    }
    if case .stopped(.stopped(_, let cause)) = metadata.status, cause.isOutOfResources {
      await metadata.reopen()
    }
    try await removeConsumers(of: name)
    try await commit(.topicDeleted(name, id: entry.id))
    state.withLock { $0.deleting[name] = nil }
    try await changeDirectories { directories throws(FileError) in try directories.endDeletion(of: entry) }
  }

  var opener: EventLogOpener { EventLogOpener(path: configuration.path, shared: shared) }

  func changeDirectories(
    _ change: @escaping @Sendable (TopicDirectories) throws(FileError) -> Void
  ) async throws(LogError) {
    try await shared.pool.perform { [self] () throws(LogError) in
      do throws(FileError) { try change(opener.directories) } catch { throw .file(error) }
    }
  }

  /// The catalogue's entry for a topic; nil if the topic does not exist, or its deletion has begun.
  func entry(_ name: TopicName) throws(LogError) -> TopicEntry? {
    if name.isInternal { throw .internalTopic(name) }
    return try state.withLock { state throws(LogError) in
      if state.isClosed { throw .closed }
      return state.deleting[name] == nil ? state.catalogue.topic(name) : nil
    }
  }

  /// Prepares a new or changed topic, commits it, and makes it visible. Nothing can fail after the commit.
  func set(_ entry: TopicEntry, keeping open: [Partition]) async throws(LogError) -> Topic {
    // A stopped partition may still hold the record of an earlier attempt, whose directories must stay.
    switch metadata.status {
    case .open: break
    case .stopped(let error), .readOnly(let error): throw error
    }
    try await shared.replica?.delegate.withLock { $0 }?.prepare(entry.name, id: entry.id, entry.settings)
    async let followers: Void = prepareFollowers(for: entry, adding: entry.settings.partitions - open.count)
    let added = try await shared.pool.perform { [self] () throws(LogError) in
      try opener.prepare(entry, state.withLock { $0.catalogue })
    }
    await followers
    if shared.replica != nil {
      try await commitAndApply(.topicSet(entry), prepared: added)
      return try topic(entry.name)
    }
    do throws(LogError) {
      try await commit(.topicSet(entry))
    } catch {
      // The record may be on the disk although its sync failed, so the next start decides about the directories.
      if let old = state.withLock({ $0.catalogue.topic(entry.name) }) {
        _ = try await shared.pool.perform { [self] () throws(LogError) in opener.restoreCopy(of: old) }
      }
      throw error
    }
    for partition in open { partition.alter(entry.settings) }
    let topic = Topic(entry, partitions: open + added)
    state.withLock { $0.topics[entry.name] = topic }
    return topic
  }

  func commit(
    _ change: EventLogCatalogue.Change, durability: Durability = .durable
  ) async throws(LogError) {
    let receipt = try await metadata.append(
      change.record(), AppendOptions(durability: durability))
    state.withLock { $0.catalogue.apply(change, at: receipt.first.value) }
  }

  func changeTopics<Result: Sendable>(
    _ body: () async throws(LogError) -> Result
  ) async throws(LogError) -> Result {
    try await withLock { () throws(LogError) in
      guard self.acceptsAppends else { throw .notLeader }
      // The caller of the last change may have been cancelled after its commit.
      try await self.applyCommitted()
      return try await body()
    }
  }

  /// Runs `body` while no topic changes.
  package func withLock<Result: Sendable>(
    _ body: () async throws(LogError) -> Result
  ) async throws(LogError) -> Result {
    await mutex.lock()
    defer { mutex.unlock() }
    return try await body()
  }
}

// MARK: Consumers

/// The positions of consumers.
extension EventLog {
  public var consumers: [ConsumerPosition] {
    let local = replica?.snapshots ?? []
    return local + state.withLock { $0.catalogue.consumers }.filter { !local.contains(where: $0.hasSameKey) }
  }

  /// A consumer's position in a partition; nil if the consumer has not committed a position.
  public func position(of consumer: ConsumerName, in partition: PartitionID) -> ConsumerPosition? {
    replica?.snapshots.first { $0.name == consumer && $0.partition == partition }
      ?? state.withLock { $0.catalogue.consumer(consumer, partition) }
  }

  /// Commits a consumer's position. The position may also move back, to read again.
  ///
  /// - Parameters:
  ///   - position: the offset of the first record that is not processed.
  ///   - durability: `written` suits consumers that commit often and may process records twice.
  public func commit(
    _ consumer: ConsumerName, _ partition: PartitionID, position: LogOffset,
    kind: ConsumerKind = .consumer, durability: Durability = .durable
  ) async throws(LogError) {
    // A failover could take back uncommitted records and keep the position, which would then skip their successors.
    let extent = try self.partition(partition).extent(shared.replica == nil ? .written : .durable)
    guard position <= extent.end else {
      throw .offsetOutOfRange(partition, requested: position, first: extent.first, end: extent.end)
    }
    let new = ConsumerPosition(
      name: consumer, kind: kind, partition: partition, position: position,
      committedAt: shared.time.wall.milliseconds)
    guard kind == .snapshot && shared.replica != nil else {
      return try await commit(.consumerSet(new), durability: durability)
    }
    try await updateReplica { $0.snapshots = $0.snapshots.filter { !new.hasSameKey(as: $0) } + [new] }
  }

  /// Moves consumers that are beyond the end of their partition back to that end. A restore or a repair has
  /// then removed records, and the consumers would skip the new records that get the same offsets. This must
  /// precede the first append, which hides the loss.
  func rewindConsumers() async {
    for stored in consumers where stored.kind == .consumer {
      // The end of a damaged partition is not final: a repair may bring back the records after it.
      guard let partition = try? partition(stored.partition), case .open = partition.status else { continue }
      let end = partition.extent(.written).end
      guard stored.position > end else { continue }
      shared.logger.warning(
        "partition has lost records, consumer continues at its end",
        [
          "partition": .describing(partition.id), "consumer": .describing(stored.name),
          "position": .describing(stored.position), "end": .describing(end),
        ])
      let change = EventLogCatalogue.Change.consumerSet(
        ConsumerPosition(
          name: stored.name, kind: .consumer, partition: partition.id, position: end,
          committedAt: shared.time.wall.milliseconds))
      // A new leader must not wait for its followers here.
      do throws(LogError) {
        try await commit(change, durability: shared.replica == nil ? .durable : .written)
      } catch {
        // A full disk must not keep the log from opening. The consumer's next commit stores its position.
        let offset = metadata.nextOffset.value
        state.withLock { $0.catalogue.apply(change, at: offset) }
        shared.logger.warning("storing a consumer's position failed", ["cause": .error(error)])
      }
    }
  }

  /// Removes a consumer's position in one partition or in all partitions.
  public func removeConsumer(
    _ consumer: ConsumerName, _ partition: PartitionID? = nil
  ) async throws(LogError) {
    let positions = consumers.filter {
      $0.name == consumer && (partition == nil || $0.partition == partition)
    }
    if positions.isEmpty { throw .unknownConsumer(consumer.text) }
    for position in positions {
      if position.kind == .snapshot && shared.replica != nil {
        try await updateReplica { $0.snapshots.removeAll(where: position.hasSameKey) }
        // The topic list has the positions from before the log was replicated, until the leader removes them.
        if !acceptsAppends || self.position(of: consumer, in: position.partition) == nil { continue }
      }
      try await commit(
        .consumerDeleted(EventLogCatalogue.ConsumerKey(name: consumer, partition: position.partition)))
    }
  }

  /// Number of records between the position and the end of the partition.
  public func lag(of position: ConsumerPosition) throws(LogError) -> Int {
    let extent = try partition(position.partition).extent()
    return Int(extent.end.value - max(position.position, extent.first).value)
  }
}
