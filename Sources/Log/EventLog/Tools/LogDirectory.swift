public import Core
public import Disk
import Runtime

/// Read-only access to a log's directory, without a lock. It works while another process owns the log, and on
/// read-only media. The one exception is the first access after a power cut, which may have to complete the
/// segments.
public struct LogDirectory: Sendable {
  public let path: FilePath
  public let files: any FileSystem
  /// The log, if this process has it open.
  private let log: EventLog?
  /// The remote store. Without it, reading records that are not on the local disk is an error.
  public var remote: (any RemoteRecords)?

  public static let lockName = EventLog.lockName

  /// Opens the directory at `path`, which must contain a log.
  public init(path: FilePath, files: any FileSystem) throws(LogError) {
    self.path = path
    self.files = files
    log = nil
    let metadata = PartitionID(.metadata, 0).directoryName
    let hasList = try LogError.wrapFileErrors { () throws(FileError) in
      _ = try files.status(of: path)
      return try files.exists(path / metadata)
    }
    if hasList {
      try WriteAheadRepair(in: path, files: files).completeSegments()
      return
    }
    if try partitionDirectories().isEmpty {
      throw .malformedFile(path: path, reason: "is not a log: it has no \(metadata)")
    }
    throw .malformedFile(
      path: path,
      reason:
        "has partitions, but its topic list \(metadata) is missing: rebuild the list "
        + "without the positions of consumers with `varve log repair \(TopicName.metadata)`")
  }

  /// The files of a log that this process has open. Topics and consumers are taken from its memory.
  public init(of log: EventLog) {
    path = log.path
    files = log.shared.files
    self.log = log
    remote = log.remote
  }

  var isOwn: Bool { log != nil }

  /// Creates an empty topic list in a log that has partitions but has lost its list, so that a repair can
  /// rebuild the list.
  ///
  /// - Returns: false if the list exists, or there are no partitions.
  public static func createMissingTopicList(at path: FilePath, files: any FileSystem) throws(LogError) -> Bool
  {
    let id = PartitionID(.metadata, 0)
    let found = try partitionDirectories(at: path, files)
    if found.isEmpty || found.contains(id) { return false }
    let lock = try LogError.wrapFileErrors { () throws(FileError) in
      try FileLock(files, at: path / lockName, as: .current(time: SystemTime()))
    }
    try TopicDirectories(path: path, files: files).createOrLabel(id, topicID: EventLogOpener.metadataID)
    do throws(FileError) { try lock.release() } catch { throw .file(error) }
    return true
  }

  // MARK: Topics and consumers

  /// All topics except the internal topic, sorted by name.
  public func topics() throws(LogError) -> [TopicDescription] {
    var topics: [TopicDescription] = []
    for entry in try catalogue().topics where try !isBeingDeleted(entry) {
      topics.append(TopicDescription(name: entry.name, id: entry.id, settings: entry.settings))
    }
    return topics
  }

  public func topic(_ name: TopicName) throws(LogError) -> TopicDescription {
    if name.isInternal {
      return TopicDescription(
        name: name, id: EventLogOpener.metadataID, settings: EventLogOpener.metadataSettings)
    }
    guard let entry = try catalogue().topic(name), try !isBeingDeleted(entry) else {
      throw .unknownTopic(name)
    }
    return TopicDescription(name: entry.name, id: entry.id, settings: entry.settings)
  }

  public func consumers() throws(LogError) -> [ConsumerPosition] { try catalogue().consumers }

  private func isBeingDeleted(_ entry: TopicEntry) throws(LogError) -> Bool {
    do throws(FileError) { return try directories.isBeingDeleted(entry) } catch { throw .file(error) }
  }

  /// Replays the durable part of the internal topic, unless this process has it in memory.
  func catalogue() throws(LogError) -> EventLogCatalogue {
    if let log { return log.state.withLock { $0.catalogue } }
    let metadata = try PartitionInspector(PartitionID(.metadata, 0), in: self, topic: nil)
    // A damaged `replica` must not keep an operator from reading the records. `checkDirectories` reports it.
    guard let replica = try? ReplicaRecord.read(in: path, files: files) else {
      return try EventLogCatalogue(replaying: metadata.reader(from: .beginning))
    }
    var catalogue = EventLogCatalogue()
    var reader = try metadata.reader(from: .beginning)
    while let batch = try reader.next() {
      for (offset, change) in try EventLogCatalogue.changes(in: batch) {
        switch change {
        // The directories do not reflect these changes of topics yet.
        case .topicSet where offset >= replica.applied, .topicDeleted where offset >= replica.applied: break
        default: catalogue.apply(change, at: offset)
        }
      }
    }
    return catalogue
  }

  /// Replays the intact batches of an internal topic that may be damaged.
  func salvagedCatalogue() throws(LogError) -> EventLogCatalogue {
    var catalogue = EventLogCatalogue()
    for segment in try partition(PartitionID(.metadata, 0)).segmentFiles() {
      var iterator = try LogError.wrapFileErrors { () throws(FileError) in
        let file = try files.open(segment.path, .read)
        return SegmentIterator(
          file, fileBytes: try file.status().bytes,
          SegmentIterator.Scope(base: segment.base, isContiguous: false))
      }
      while let step = try LogError.wrapFileErrors({ () throws(FileError) in try iterator.next() }) {
        if case .batch(let batch, _) = step { try catalogue.apply(batch) }
      }
    }
    return catalogue
  }

  // MARK: Partitions

  /// Opens a partition for reading. The partition may be that of the internal topic.
  public func partition(_ id: PartitionID) throws(LogError) -> PartitionInspector {
    try partition(id, of: topic(id.topic))
  }

  /// Opens a partition of a known topic. Use this for many partitions, since finding a topic by its name
  /// replays the whole list of topics.
  public func partition(_ id: PartitionID, of topic: TopicDescription) throws(LogError) -> PartitionInspector
  {
    guard id.index < topic.partitionCount else { throw .unknownPartition(id) }
    return try PartitionInspector(id, in: self, topic: topic)
  }

  /// Partitions with a directory, even if the internal topic does not list them.
  public func partitionDirectories() throws(LogError) -> [PartitionID] {
    try Self.partitionDirectories(at: path, files)
  }

  static func partitionDirectories(
    at path: FilePath, _ files: any FileSystem
  ) throws(LogError) -> [PartitionID] {
    try LogError.wrapFileErrors { () throws(FileError) in
      try files.list(path).filter { $0.kind == .directory }
        .compactMap { PartitionID(directoryName: $0.name) }.sorted()
    }
  }

  // MARK: Missing and unknown directories

  var directories: TopicDirectories { TopicDirectories(path: path, files: files) }

  /// Throws the error with which opening the log refuses a missing or an unknown directory.
  public func checkDirectories() throws(LogError) {
    _ = try ReplicaRecord.read(in: path, files: files)
    let catalogue = try catalogue()
    try directories.requireAgreement(try survey(catalogue), catalogue)
  }

  /// Throws for a directory with records that the repair of the topic list could not add to the list.
  public func checkRestoredDirectories() throws(LogError) {
    let catalogue = try catalogue()
    try directories.requireListed(try survey(catalogue), catalogue)
  }

  /// The partitions of a topic that have no directory. Throws if a directory of the topic has a wrong name.
  public func missingPartitions(of topic: TopicName) throws(LogError) -> [PartitionID] {
    if topic.isInternal { return [] }
    var survey = try survey(catalogue())
    survey.misplaced.removeAll { $0.owner.topic != topic && $0.found.partition.topic != topic }
    try directories.requireOwnNames(survey)
    return survey.missing.filter { $0.topic == topic }
  }

  /// Creates missing partitions without records. Throws `FileError.locked` if the log is open.
  public func createMissing(_ partitions: [PartitionID]) throws(LogError) {
    let lock = try LogError.wrapFileErrors { () throws(FileError) in
      try FileLock(files, at: lockPath, as: .current(time: SystemTime()))
    }
    let catalogue = try catalogue()
    let missing = Set(try survey(catalogue).missing)
    for partition in partitions where missing.contains(partition) {
      guard let entry = catalogue.topic(partition.topic) else { continue }
      try ReplicaRecord.read(in: path, files: files)?.renew(in: path, files: files)
      try TopicTimelineMarks(in: path, files: files).place(beforeRepairOf: partition.topic)
      try directories.create(partition, topicID: entry.id, catalogue)
    }
    do throws(FileError) { try lock.release() } catch { throw .file(error) }
  }

  func survey(_ catalogue: EventLogCatalogue) throws(LogError) -> TopicDirectories.Survey {
    try LogError.wrapFileErrors { () throws(FileError) in
      try directories.survey(catalogue, completesChanges: !files.exists(path / ReplicaRecord.fileName))
    }
  }

  // MARK: Owner

  public var lockPath: FilePath { path / Self.lockName }

  /// The process that has the log open; nil if no process has, as far as this machine can tell.
  public func holder() throws(LogError) -> LockHolder? {
    do throws(FileError) { return try FileLock.holder(files, of: lockPath) } catch { throw .file(error) }
  }
}

/// A topic with its settings, as the internal topic describes it.
public struct TopicDescription: Hashable, Sendable {
  public let name: TopicName
  /// The topic's ID, which is unique even among topics of the same name.
  public let id: UUID
  public let settings: TopicSettings

  public init(name: TopicName, id: UUID, settings: TopicSettings) {
    self.name = name
    self.id = id
    self.settings = settings
  }

  public var partitionCount: Int { settings.partitions }
  public var partitions: [PartitionID] { (0..<settings.partitions).map { PartitionID(name, $0) } }
}
