import Core
import Disk
import Observability
import Runtime

/// Opens the partitions of a log: first the internal topic, then the topics that it lists.
struct EventLogOpener {
  let path: FilePath
  let shared: EventLogDependencies
  var isOnlyCopy = false
  var onOpening: @Sendable (_ number: Int, _ total: Int) -> Void = { _, _ in }

  static let metadataSettings: TopicSettings = {
    var settings = TopicSettings()
    settings.segmentBytes = 16 << 20
    settings.cleanup = .compact
    return settings
  }()

  /// The id of the internal topic, the same in every log.
  static let metadataID = UUID(high: 0x7661_7276_655f_6c6f, low: 0x675f_746f_7069_6373)

  var directories: TopicDirectories { TopicDirectories(path: path, files: shared.files) }

  // MARK: At the start

  /// Opens the partition of the internal topic, and creates it if it is missing.
  func openMetadata() throws(LogError) -> Partition {
    let id = PartitionID(.metadata, 0)
    if let replica = shared.replica { try finishResetOfLog(replica) }
    try directories.createOrLabel(id, topicID: Self.metadataID)
    return try open(id, of: Self.metadataID, settings: Self.metadataSettings, isRequired: true)
  }

  /// Replays the internal topic. Outside a cluster the topic must be intact, because an incomplete list would
  /// hide existing topics.
  func replay(_ metadata: Partition) throws(LogError) -> EventLogCatalogue {
    if let replica = shared.replica { return try replay(metadata, of: replica) }
    if case .readOnly(let error) = metadata.status { throw error }
    return try EventLogCatalogue(replaying: try metadata.reader(from: .beginning))
  }

  /// Compares the list with the directories, and throws if only an operator can reconcile them.
  func survey(_ catalogue: EventLogCatalogue) throws(LogError) -> TopicDirectories.Survey {
    let survey = try LogError.wrapFileErrors { () throws(FileError) in
      try directories.survey(catalogue, completesChanges: shared.replica == nil)
    }
    if shared.replica == nil {
      try directories.requireAgreement(survey, catalogue)
    } else if try restoreDirectories(survey, catalogue) {
      shared.replica?.doubt()
    }
    return survey
  }

  /// Opens all topics. A partition that cannot be opened is stopped.
  ///
  /// - Returns: the topics with their entries, which are ahead of the list if a change was interrupted.
  func openTopics(_ survey: TopicDirectories.Survey, _ catalogue: EventLogCatalogue) throws(LogError)
    -> [(entry: TopicEntry, topic: Topic)]
  {
    cleanUp(survey)
    var topics: [(entry: TopicEntry, topic: Topic)] = []
    var number = 0
    let total = survey.topics.reduce(0) { $0 + $1.settings.partitions }
    for entry in survey.topics {
      var partitions: [Partition] = []
      for id in entry.partitions {
        number += 1
        onOpening(number, total)
        partitions.append(try open(id, of: entry.id, settings: entry.settings, isRequired: false))
      }
      topics.append((entry, Topic(entry, partitions: partitions)))
    }
    for topic in survey.held.sorted() {
      shared.logger.warning(
        "retention and compaction suspended after a repair or a restore",
        [
          "topic": .string(topic.text),
          "hint": .string(
            "commit the positions that `varve log consumers list` lacks, since only those keep unread records; then change "
              + "the topic's retention or cleanup with `varve log topic alter`, or keep them with `varve log retention TOPIC --resume`"
          ),
        ])
    }
    for entry in survey.withoutCopy {
      attempt("storing the copy of a topic's settings") { try directories.storeCopy(of: entry) }
    }
    return topics
  }

  /// Removes stale marks, undoes creations that were not committed, and rewrites damaged topic ids.
  private func cleanUp(_ survey: TopicDirectories.Survey) {
    for mark in survey.staleMarks {
      attempt("removing a mark that no longer applies") { try shared.files.removeDurably(mark) }
    }
    for found in survey.unused {
      attempt("removing an unused partition") { try directories.removeUnused(found.path) }
    }
    for entry in survey.topics {
      for id in entry.partitions where survey.withoutID.contains(id) {
        shared.logger.warning("rewriting damaged partition metadata", ["partition": .string(id.description)])
        attempt("rewriting partition metadata") { try directories.storeID(entry.id, of: id) }
      }
    }
  }

  /// Runs a step that the next start repeats, so that a full disk does not keep the log from opening.
  ///
  /// - Returns: false if the step failed.
  @discardableResult
  func attempt(_ step: String, _ body: () throws -> Void) -> Bool {
    do {
      try body()
      return true
    } catch {
      shared.logger.warning("log cleanup failed", ["step": .string(step), "cause": .error(error)])
      return false
    }
  }

  // MARK: Changing topics

  /// Prepares a new or changed topic: everything that needs space or descriptors happens here, before the
  /// commit. After an error nothing is left of the change.
  ///
  /// - Returns: the added partitions.
  func prepare(_ entry: TopicEntry, _ catalogue: EventLogCatalogue, isCancelled: () -> Bool = { false })
    throws(LogError) -> [Partition]
  {
    let old = catalogue.topic(entry.name)
    let added = entry.partitions.dropFirst(old?.settings.partitions ?? 0)
    var mayHaveCopy = false
    do throws(LogError) {
      var partitions: [Partition] = []
      for id in added {
        if isCancelled() { throw .cancelled }
        try createOrReuse(id, topicID: entry.id, catalogue)
        partitions.append(try open(id, of: entry.id, settings: entry.settings, isRequired: true))
      }
      mayHaveCopy = true
      try directories.storeCopy(of: entry)
      return partitions
    } catch {
      // While the new copy exists, the next start completes the change and needs the directories.
      if mayHaveCopy, let old, !restoreCopy(of: old) { throw error }
      attempt("removing an unused partition") {
        for id in added { try directories.removeUnused(directories.directory(of: id).path) }
      }
      throw error
    }
  }

  /// Restores the copy of a topic's former settings after a change has failed. Returns false if restoring
  /// fails.
  @discardableResult
  func restoreCopy(of entry: TopicEntry) -> Bool {
    directories.copy(of: entry.name) == entry
      || attempt("restoring the copy of a topic's settings") { try directories.storeCopy(of: entry) }
  }

  private func open(_ id: PartitionID, of topicID: UUID, settings: TopicSettings, isRequired: Bool)
    throws(LogError)
    -> Partition
  {
    try Partition(
      directories.directory(of: id), topicID: topicID, settings: settings, shared: shared,
      isRequired: isRequired)
  }
}

extension Topic {
  init(_ entry: TopicEntry, partitions: [Partition]) {
    self.init(
      name: entry.name, id: entry.id, settings: entry.settings, partitions: partitions,
      timeline: entry.timeline, restoreEpoch: entry.restoreEpoch)
  }
}

extension EventLog {
  static func startThreads(
    _ configuration: Configuration, _ record: ReplicaRecord?, files: any FileSystem, pool: BlockingPool,
    time: any TimeSource, logger: Logger, registry: MetricRegistry
  ) throws(LogError) -> EventLogDependencies {
    let epoch = record == nil ? try RestoredLog.epoch(of: configuration.path, files: files) : 0
    let (replica, epochs) = try LogError.wrapFileErrors { () throws(FileError) in
      let replica = record.map(ReplicaState.init)
      if let replica, try WriteAheadRepair(in: configuration.path, files: files).hasLossMark() {
        replica.standing.withLock { $0.mayLackRecords = true }
        replica.hasLossMark.withLock { $0 = true }
      }
      let epochs = EpochFile(in: configuration.path, files: files, replica: replica)
      if record == nil && epoch == 0 { try epochs.remove() } else { try epochs.load(logger: logger) }
      return (replica, epochs)
    }
    let metrics = EventLogMetrics(registry)
    let half = configuration.openFilesMaximum / 2
    var started: [MaintenanceScheduler] = []
    func start(_ name: String) throws(LogError) -> MaintenanceScheduler {
      do throws(ThreadError) {
        started.append(
          try MaintenanceScheduler(name: name, interval: configuration.maintenanceInterval, time: time))
      } catch {
        throw .thread(error)
      }
      return started[started.count - 1]
    }
    do throws(LogError) {
      // A checkpoint must not wait for a compaction.
      let scheduler = try start("log-maintenance")
      let checkpoints = try start("log-checkpoint")
      let writeAhead = try WriteAheadLog(
        in: configuration.path, files: files, scheduler: checkpoints, logger: logger)
      let writer = try WriterThread(time: time, openFilesMaximum: half, openFiles: metrics.openFiles)
      return EventLogDependencies(
        files: files, time: time, pool: pool, logger: logger, writer: writer, writeAhead: writeAhead,
        scheduler: scheduler,
        metrics: metrics, readerFiles: ReaderFiles(maximum: half, openFiles: metrics.openFiles),
        replica: replica, epochs: epochs, restoredEpoch: epoch, sharedTopics: configuration.sharedTopics,
        remote: configuration.remote, externalTopics: configuration.externalTopics,
        cacheBytes: configuration.cacheBytes, backup: configuration.backup)
    } catch {
      for scheduler in started { scheduler.stop() }
      throw error
    }
  }
}
