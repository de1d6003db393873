public import Core
import Disk
import Observability
import Runtime

/// The part of a node that copies its log to and from other nodes.
public protocol ReplicationDelegate: AnyObject, Sendable {
  /// Reports that a partition has written or committed records, or has stopped. It is called on any thread,
  /// and must not block.
  func noteProgress(of partition: PartitionID)
  /// Reports that a topic was created, changed or deleted. It is called on any thread, and must not block.
  func noteTopicChange()
  /// See `EventLog.passBarrier`.
  func passBarrier() async throws(LogError)
  /// Called before the leader creates or changes a topic. An error cancels the change.
  func prepare(_ topic: TopicName, id: UUID, _ settings: TopicSettings) async throws(LogError)
  /// Passes the record of a topic to `EventLog.prepareTopic` on the followers that commits wait for, as far as they respond.
  func prepareFollowers(forTopic record: ByteBuffer) async
  /// Commits records to a shared partition, and returns their first offset once the partition has them. After `LogError.remote` the
  /// outcome is unknown.
  func append(_ records: [Record], to partition: Partition, at expected: LogOffset?) async throws(LogError)
    -> LogOffset
  /// See `Partition.takeOver`. The next records begin a segment.
  func takeOver(_ partition: Partition, isForced: Bool) async throws(LogError)
  /// See `Partition.share`.
  func share(_ partition: Partition) async throws(LogError)
  /// The other copies of a partition that can be read now, best first.
  func sources(of partition: Partition) -> [CopySource]
  /// Requests that the log be opened again. It is called on any thread, and must not block.
  func restart(because reason: String)
}

extension ReplicationDelegate {
  public func prepare(_ topic: TopicName, id: UUID, _ settings: TopicSettings) async throws(LogError) {}

  public func prepareFollowers(forTopic record: ByteBuffer) async {}

  public func append(_ records: [Record], to partition: Partition, at expected: LogOffset?)
    async throws(LogError) -> LogOffset
  {
    throw .notLeader
  }

  public func takeOver(_ partition: Partition, isForced: Bool) async throws(LogError) { throw .notLeader }
  public func share(_ partition: Partition) async throws(LogError) { throw .notLeader }
}

/// The state that all partitions of a replicated log share.
final class ReplicaState: Sendable {
  struct Catalogue {
    /// The offset after the last record of the internal topic that was applied.
    var appliedEnd: Int64
    var subscription: LogSubscription?
    /// The partitions that were opened for the next change of a topic, before its commit.
    var prepared: (entry: TopicEntry, partitions: [Partition])?
    var leaderEpoch: Int32?
  }

  let record: LockedValue<ReplicaRecord>
  /// Held while the file `replica` is replaced, so that `record` can be read meanwhile.
  private let storing = LockedValue(())
  let standing = LockedValue(StandingKeeper())
  /// True once the leader accepts appends. It is still false while a new leader appends only to the internal
  /// topic, in order to begin timelines.
  let isLeading = LockedValue(false)
  /// True once a partition has been shared in this process.
  let hasSharedPartitions = LockedValue(false)
  /// The number and total duration of the syncs since the last call of `takeSyncs`.
  let syncs = LockedValue((count: 0, time: Duration.zero))
  let catalogue: LockedValue<Catalogue>
  /// Held while committed records of the internal topic are applied.
  let applying = AsyncMutex()
  /// Held while the directories of a topic change. It is taken after `applying`.
  let preparing = AsyncMutex()
  /// The size of all `UncommittedWrite`s.
  let uncommittedBytes = LockedValue(0)
  /// The time up to which the topics' settings and the consumers' positions are known to have all changes.
  let confirmedAt = LockedValue<MonotonicInstant?>(nil)
  /// True while the file `write-ahead-loss` exists.
  let hasLossMark = LockedValue(false)
  let shortage = LockedValue<SpaceShortage?>(nil)
  let delegate = LockedValue<(any ReplicationDelegate)?>(nil)

  init(_ record: ReplicaRecord) {
    self.record = LockedValue(record)
    catalogue = LockedValue(Catalogue(appliedEnd: record.applied))
  }

  /// Withdraws the log's standing. Call this before the records of a partition change in a way that the
  /// leader has not requested.
  func doubt() { standing.withLock { $0.doubt() } }

  func note(end: Int64, of partition: PartitionID) { standing.withLock { $0.note(end: end, of: partition) } }

  func noteSync(taking time: Duration) { syncs.withLock { $0 = ($0.count + 1, $0.time + time) } }

  /// Changes the file `replica` durably. It blocks.
  func update(in log: FilePath, files: any FileSystem, _ change: (inout ReplicaRecord) -> Void)
    throws(FileError)
  {
    try storing.withLock { _ throws(FileError) in
      var changed = record.withLock { $0 }
      change(&changed)
      try files.replace(atomically: log / ReplicaRecord.fileName, with: ByteBuffer(changed.text))
      record.withLock { $0 = changed }
      standing.withLock { $0.note(changed) }
    }
  }

  func noteProgress(of partition: PartitionID) { delegate.withLock { $0 }?.noteProgress(of: partition) }
}

/// A log that is one of several copies. It opens as a follower, which refuses appends and takes the leader's batches. Records
/// become visible when the replication commits them, and so do the changes of topics, on the leader as on its followers.
extension EventLog {
  /// The content of the file `replica`; nil if the log is not part of a cluster.
  public var replica: ReplicaRecord? { shared.replica?.record.withLock { $0 } }

  /// False on a node of a cluster that is not its active leader.
  public var acceptsAppends: Bool {
    metadata.leaderEpoch != nil && shared.replica?.isLeading.withLock({ $0 }) != false
  }

  /// True if other nodes can commit records without this node, so that only the barrier makes its copy
  /// current.
  public var mayLag: Bool { !acceptsAppends || shared.replica?.hasSharedPartitions.withLock { $0 } == true }

  /// The partition of the internal topic.
  public var topicList: Partition { metadata }

  /// Sets the delegate, which the log retains until it is replaced by nil.
  public func setDelegate(_ delegate: (any ReplicationDelegate)?) {
    replicaState.delegate.withLock { $0 = delegate }
  }

  private var replicaState: ReplicaState {
    guard let replica = shared.replica else { preconditionFailure("the log is replicated") }
    return replica
  }

  /// Changes the file `replica` durably.
  public func updateReplica(_ change: @escaping @Sendable (inout ReplicaRecord) -> Void)
    async throws(LogError)
  {
    try await changeDirectories { [self] _ throws(FileError) in
      try replicaState.update(in: path, files: shared.files, change)
    }
  }

  public var standing: LogStanding { replicaState.standing.withLock { $0.standing } }

  /// True if the log has lost write-ahead entries, and is not known to have all their records. Unlike the damage of a segment,
  /// that loss does not show which records are missing. So the log cannot confirm the log of another node.
  public var mayLackRecords: Bool { shared.replica?.standing.withLock { $0.mayLackRecords } ?? false }

  /// Removes the file `write-ahead-loss` once the log is known to be complete. It blocks.
  func removeSettledLossMark() {
    guard let replica = shared.replica, replica.hasLossMark.withLock({ $0 }), !mayLackRecords else { return }
    opener.attempt("removing a mark that no longer applies") {
      try WriteAheadRepair(in: path, files: shared.files).removeLossMark()
      replica.hasLossMark.withLock { $0 = false }
    }
  }

  /// A counter that changes whenever the log may no longer match what the node has reported to its leader.
  public var doubts: Int { replicaState.standing.withLock { $0.doubts } }

  /// Sets the standing, unless `doubts` has changed.
  public func setStanding(_ standing: LogStanding, asOf doubts: Int) {
    replicaState.standing.withLock { $0.set(standing, asOf: doubts) }
  }

  /// Sets the standing to `claim` without changing `doubts`, because the log still matches what the node has
  /// reported to its leader.
  public func withdrawStanding() { replicaState.standing.withLock { $0.set(.claim, asOf: $0.doubts) } }

  /// Records the newest version of the leadership value in etcd that the node knows.
  public func noteLeadership(version: UInt64) { replicaState.standing.withLock { $0.note(version: version) } }

  /// Keeps the standing for a start after a reboot. Call it only when the process is about to end.
  public func keepStanding() async {
    do throws(LogError) {
      try await changeDirectories { [self] _ throws(FileError) in
        removeSettledLossMark()
        guard let mark = replicaState.standing.withLock({ $0.markForDisk }) else { return }
        try shared.files.replace(atomically: path / SegmentDirectory.cleanShutdownName, with: mark)
      }
    } catch {
      shared.logger.warning("marking the log as closed cleanly failed", ["cause": .error(error)])
    }
  }

  /// Returns the number and total duration of the syncs since the last call.
  public func takeSyncs() -> (count: Int, time: Duration) {
    replicaState.syncs.withLock { exchange(&$0, with: (0, .zero)) }
  }

  /// Returns when this node's partitions have all records that were committed anywhere before the call.
  ///
  /// A leader that was replaced does not know that at once. So every response without an append, such as a
  /// query result or a refusal, passes the barrier first. The barrier costs nothing outside a cluster, or if
  /// the current request has passed a barrier already: see `RequestBarrier`.
  public func passBarrier() async throws(LogError) {
    guard let replica = shared.replica else { return }
    let isPassed = RequestBarrier.isPassed
    if isPassed?.withLock({ $0 }) == true { return }
    guard let delegate = replica.delegate.withLock({ $0 }) else { throw .notLeader }
    shared.metrics.barriers.increment()
    try await delegate.passBarrier()
    isPassed?.withLock { $0 = true }
  }

  /// The interval at which `confirmSettings` has to be called.
  public static let confirmationInterval = Duration.seconds(2)

  /// Confirms that the topics' settings are current, which lets retention and compaction run up to the
  /// present. A node that is out of contact would otherwise remove records that the cluster has decided to
  /// keep, and later count as having them.
  public func confirmSettings() async throws(LogError) {
    let now = shared.time.monotonic
    try await passBarrier()
    try await applyCommitted()
    replicaState.confirmedAt.withLock { $0 = now }
  }

  /// The time by which records count as expired, in milliseconds since 1970; nil if the settings may be outdated.
  var maintenanceTime: Int64? {
    let now = shared.time.earliest.milliseconds
    guard let replica = shared.replica else { return now }
    guard let confirmed = replica.confirmedAt.withLock({ $0 }) else { return nil }
    let age = shared.time.monotonic.since(confirmed)
    return age < Self.confirmationInterval * 3 ? now - age.boundedMilliseconds : nil
  }

  /// Accepts appends from now on. All records must be committed. A log never becomes a follower again before it is reopened.
  public func lead(epoch: Int32) async throws(LogError) {
    try await applyCommitted()
    try await beginMarkedTimelines(asLeaderIn: epoch)
    let replica = replicaState
    await replica.applying.lock()
    defer { replica.applying.unlock() }
    replica.catalogue.withLock { $0.leaderEpoch = epoch }
    try await begin(epoch, in: partitions.reversed())
    replica.isLeading.withLock { $0 = true }
    state.withLock { $0.notifyTopicWatchers() }
    // After a disaster, the topic list may be ahead of the other partitions.
    await rewindConsumers()
  }

  /// Fails all appends that wait for the followers, and refuses new appends.
  func resign() {
    for partition in partitions where partition.leaderEpoch != nil {
      partition.queue.withLock { $0.refuse(with: .closed) }.fail(with: .closed)
      partition.updateWriterRequests { $0.resign = true }
    }
  }

  /// Empties a partition of a follower.
  ///
  /// - Returns: false for a topic list with records. Its reset removes all topics, and takes place when the
  ///   log is opened again.
  public func reset(_ partition: Partition, _ reset: PartitionReset) async throws(LogError) -> Bool {
    if partition === metadata && partition.progress.end > 0 {
      try await changeDirectories { _ throws(FileError) in try reset.store(in: partition.directory) }
      return false
    }
    try await partition.performWithoutMaintenance(.reset(reset))
    partition.scrubFindings.withLock { $0 = [:] }
    return true
  }

  // MARK: Applying the topic list

  /// Brings topics and consumer positions up to the high watermark of the internal topic. It can be repeated after an error.
  public func applyCommitted() async throws(LogError) {
    guard let replica = shared.replica else { return }
    await replica.applying.lock()
    defer { replica.applying.unlock() }
    if state.withLock({ $0.isClosed }) { throw .closed }
    let (from, open) = replica.catalogue.withLock { ($0.appliedEnd, $0.subscription.take()) }
    var subscription: LogSubscription
    if let open {
      subscription = open
    } else {
      subscription = try metadata.subscription(from: max(LogOffset(from), metadata.extent().first))
    }
    while subscription.nextOffset < metadata.extent().end, let batch = try await subscription.nextIfAny() {
      for (offset, change) in try EventLogCatalogue.changes(in: batch) where offset >= from {
        try await apply(change, at: offset)
        replica.catalogue.withLock { $0.appliedEnd = offset + 1 }
      }
      replica.catalogue.withLock { $0.appliedEnd = batch.header.nextOffset }
    }
    replica.catalogue.withLock { [subscription] in $0.subscription = subscription }
  }

  /// Applies one change of the topic list. The directories change first, and `applied` is stored last. After
  /// a crash in between, the log opens with the former list: new directories have no records yet and are
  /// removed, and a deletion has its mark.
  private func apply(_ change: EventLogCatalogue.Change, at offset: Int64) async throws(LogError) {
    let (name, entry): (TopicName, TopicEntry?)
    switch change {
    case .consumerSet, .consumerDeleted: return state.withLock { $0.catalogue.apply(change, at: offset) }
    case .topicDeleted(let deleted, _):
      name = deleted
      entry = nil
    case .topicSet(let set):
      name = set.name
      entry = set
    }
    await replicaState.preparing.lock()
    defer { replicaState.preparing.unlock() }
    // Compaction may have removed the tombstone between two topics of one name.
    let deleted = try await removeTopic(name, unless: entry?.id)
    let topic: Topic? = if let entry { try await openTopic(entry, isNew: deleted != nil) } else { nil }
    replicaState.catalogue.withLock { $0.prepared = nil }
    try await updateReplica { [deleted] record in
      record.applied = offset + 1
      record.snapshots.removeAll { $0.partition.topic == deleted?.name }
    }
    if let topic {
      if let epoch = replicaState.catalogue.withLock({ $0.leaderEpoch }) {
        try await begin(epoch, in: topic.partitions)
      }
      for partition in topic.partitions { partition.alter(topic.settings) }
    }
    state.withLock { state in
      state.catalogue.apply(change, at: offset)
      if let deleted { state.deleting[deleted.name] = nil }
      if let topic { state.topics[topic.name] = topic }
    }
    replicaState.delegate.withLock { $0 }?.noteTopicChange()
    guard let deleted else { return }
    // If this step fails, the next start removes the deletion mark.
    _ = try? await changeDirectories { directories throws(FileError) in
      try directories.endDeletion(of: deleted)
    }
  }

  /// Removes the directories of the topic with this name, unless the topic has the given ID. Returns the
  /// entry of the removed topic.
  private func removeTopic(_ name: TopicName, unless id: UUID?) async throws(LogError) -> TopicEntry? {
    guard let entry = state.withLock({ $0.catalogue.topic(name) }), entry.id != id else { return nil }
    if state.withLock({ $0.deleting[name] == nil }) { try await beginDeletion(of: entry) }
    replicaState.delegate.withLock { $0 }?.noteTopicChange()
    try await changeDirectories { directories throws(FileError) in try directories.removePartitions(of: entry)
    }
    return entry
  }

  /// - Parameter isNew: true if the list still has a deleted topic of that name.
  private func openTopic(_ entry: TopicEntry, isNew: Bool) async throws(LogError) -> Topic {
    let (open, catalogue) = state.withLock { ($0.topics[entry.name]?.partitions ?? [], $0.catalogue) }
    if let prepared = replicaState.catalogue.withLock({ $0.prepared }), prepared.entry == entry {
      return Topic(entry, partitions: open + prepared.partitions)
    }
    let added = try await shared.pool.perform { [self] () throws(LogError) in
      try opener.prepare(entry, isNew ? EventLogCatalogue() : catalogue)
    }
    return Topic(entry, partitions: open + added)
  }

  /// Opens the partitions of a change that the leader is about to commit. Each new partition takes several syncs, and a follower that
  /// made these syncs only when it applies the change would hold up the commits of all topics meanwhile.
  public func prepareTopic(_ record: ByteBuffer, isCancelled: @escaping @Sendable () -> Bool)
    async throws(LogError)
  {
    try await passBarrier()
    try await applyCommitted()
    try await withLock { () throws(LogError) in
      await self.replicaState.preparing.lock()
      defer { self.replicaState.preparing.unlock() }
      // The request may come late, or from a leader that was replaced.
      guard !self.acceptsAppends, let entry = TopicEntry(copy: record),
        try self.entry(entry.name).map({ $0.id == entry.id && $0.revision < entry.revision }) != false,
        self.state.withLock({ $0.deleting.isEmpty })
      else { return }
      self.replicaState.catalogue.withLock { $0.prepared = nil }
      let added = try await self.shared.pool.perform { [self] () throws(LogError) in
        try opener.prepare(entry, state.withLock { $0.catalogue }, isCancelled: isCancelled)
      }
      self.replicaState.catalogue.withLock { $0.prepared = (entry, added) }
    }
  }

  // MARK: Changes on the leader

  /// The number of new partitions from which followers prepare them in advance. A follower creates fewer
  /// partitions quickly enough when it applies the change.
  private static let preparedPartitionsMinimum = 8

  func prepareFollowers(for entry: TopicEntry, adding partitions: Int) async {
    // The leader's own preparation reports a record that cannot be encoded.
    guard partitions >= Self.preparedPartitionsMinimum, let record = try? entry.copy() else { return }
    await shared.replica?.delegate.withLock { $0 }?.prepareFollowers(forTopic: record)
  }

  /// Commits a change of a topic, and then applies it as a follower would. Directories are never removed for a deletion that a
  /// failover could take back.
  func commitAndApply(_ change: EventLogCatalogue.Change, prepared: [Partition] = []) async throws(LogError) {
    if case .topicSet(let entry) = change {
      replicaState.catalogue.withLock { $0.prepared = (entry, prepared) }
    }
    try await metadata.append(change.record())
    try await applyCommitted()
  }
}

extension EventLogOpener {
  /// Removes all topics if the topic list is about to be emptied, because nothing would explain their directories afterwards.
  func finishResetOfLog(_ replica: ReplicaState) throws(LogError) {
    let list = directories.directory(of: PartitionID(.metadata, 0))
    let isPending = try LogError.wrapFileErrors { () throws(FileError) in
      // A topic list that is reset because of its own damage will list the same topics again, so their
      // directories stay.
      guard let reset = try PartitionReset.read(list), reset != .empty else { return false }
      for entry in try shared.files.list(path)
      where PartitionID(directoryName: entry.name)?.topic.isInternal == false {
        try shared.files.removeTree(path / entry.name)
      }
      try shared.files.syncDirectory(path)
      return true
    }
    guard isPending else { return }
    try replica.record.withLock { record throws(LogError) in
      record.applied = 0
      try record.store(in: path, files: shared.files)
    }
    replica.catalogue.withLock { $0.appliedEnd = 0 }
  }
}
