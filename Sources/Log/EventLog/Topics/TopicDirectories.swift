import Core
import Disk

/// The partition directories of a log, and their agreement with the topic list.
///
/// The list may have lost records, so a directory that the list lacks may still be needed. A directory with
/// records is removed only while the deletion of its topic is under way: a directory that appears later was
/// restored from a backup. Each topic also keeps a copy of its record in the directory of its first
/// partition, from which the list can be rebuilt.
struct TopicDirectories {
  let path: FilePath
  let files: any FileSystem

  /// Suffix of the file that marks the deletion of a topic as under way.
  private static let deletingSuffix = ".deleting"
  /// Suffix of the file that suspends the retention and compaction of a topic.
  private static let holdSuffix = ".hold"
  /// A read limit above the size of any valid file with a topic's ID or record.
  private static let bytesMaximum = 1 << 20

  /// A directory with the name of a partition.
  struct Found {
    let path: FilePath
    let partition: PartitionID
    /// The topic's ID; nil if `partition.metadata` is missing or malformed.
    let topicID: UUID?
  }

  /// The differences between the topic list and the directories.
  struct Survey {
    /// The topics of the list, with the changes that only their copies have.
    var topics: [TopicEntry] = []
    /// Topics whose copy is missing, damaged or outdated.
    var withoutCopy: [TopicEntry] = []
    /// Topics of the list whose deletion was interrupted. They are not among `topics`.
    var deleting: [TopicEntry] = []
    /// Topics whose retention and compaction a repair or a restore has suspended.
    var held: Set<TopicName> = []
    /// Marks of deletions and holds that no longer apply.
    var staleMarks: [FilePath] = []
    /// Directories that belong to another partition of the list, with that partition.
    var misplaced: [(found: Found, owner: PartitionID)] = []
    /// Directories that the list does not have and that never had a record, as an interrupted creation leaves them.
    var unused: [Found] = []
    /// Other directories that the list does not explain.
    var unknown: [Found] = []
    /// Partitions without a directory.
    var missing: [PartitionID] = []
    /// Partitions whose `partition.metadata` is missing or damaged.
    var withoutID: Set<PartitionID> = []
  }

  func directory(of partition: PartitionID) -> SegmentDirectory {
    SegmentDirectory(files: files, path: path / partition.directoryName, partition: partition)
  }

  // MARK: Comparing with the list

  /// Compares the directories with the list, and changes nothing.
  ///
  /// - Parameter completesChanges: false if a change that only a copy has must not take effect, because other nodes lack it.
  func survey(_ catalogue: EventLogCatalogue, completesChanges: Bool = true) throws(FileError) -> Survey {
    var survey = Survey()
    let entries = try files.list(path)
    let marks = Set(entries.filter { $0.kind == .file }.map(\.name))
    var explained: Set<String> = [PartitionID(.metadata, 0).directoryName]
    for var entry in catalogue.topics {
      let copy = copy(of: entry.name)
      if completesChanges, let copy, copy.id == entry.id, copy.revision > entry.revision { entry = copy }
      explained.formUnion(entry.partitions.map(\.directoryName))
      if marks.contains(deletionMark(of: entry).name), try isBeingDeleted(entry) {
        survey.deleting.append(entry)
        explained.insert(deletionMark(of: entry).name)
        continue
      }
      if marks.contains(hold(of: entry.name).name), entry.needsHold {
        survey.held.insert(entry.name)
        explained.insert(hold(of: entry.name).name)
      }
      survey.topics.append(entry)
      if copy != entry { survey.withoutCopy.append(entry) }
      for partition in entry.partitions { check(partition, of: entry, catalogue, into: &survey) }
      if copy == nil, let found = firstPartitionUnderOtherNumber(of: entry) {
        survey.misplaced.append((found, PartitionID(entry.name, 0)))
      }
    }
    for entry in entries where !explained.contains(entry.name) {
      if entry.kind == .file {
        if entry.name.hasSuffix(Self.deletingSuffix) || entry.name.hasSuffix(Self.holdSuffix) {
          survey.staleMarks.append(path / entry.name)
        }
      } else if let partition = PartitionID(directoryName: entry.name) {
        try classify(unexpected: try find(partition, at: path / entry.name), catalogue, into: &survey)
      }
    }
    return survey
  }

  private func check(
    _ partition: PartitionID, of entry: TopicEntry, _ catalogue: EventLogCatalogue, into survey: inout Survey
  ) {
    do throws(FileError) {
      let found = try find(partition, at: path / partition.directoryName)
      guard let id = found.topicID else {
        if try hasSegments(found.path) {
          survey.withoutID.insert(partition)
        } else {
          survey.missing.append(partition)
        }
        return
      }
      if id == entry.id { return }
      if PartitionMetadata(topicID: id).isDamagedCopy(of: entry.id) {
        survey.withoutID.insert(partition)
      } else if let owner = catalogue.owner(of: found) {
        survey.misplaced.append((found, owner))
      } else {
        survey.unknown.append(found)
      }
    } catch {
      // An unreadable directory concerns only its partition, which reports the error when it is opened.
      return
    }
  }

  /// Classifies a directory whose name the list does not have.
  private func classify(unexpected found: Found, _ catalogue: EventLogCatalogue, into survey: inout Survey)
    throws(FileError)
  {
    switch try content(of: found.path) {
    case .records:
      if let owner = catalogue.owner(of: found) {
        survey.misplaced.append((found, owner))
      } else {
        survey.unknown.append(found)
      }
    case .unused: survey.unused.append(found)
    case .otherFiles: break
    }
  }

  /// The directory with the copy of the topic's record, if the first partition lacks it and another partition
  /// has it.
  private func firstPartitionUnderOtherNumber(of entry: TopicEntry) -> Found? {
    entry.partitions.dropFirst().first { copy(in: $0)?.id == entry.id && claim(of: $0).index == 0 }
      .map { Found(path: directory(of: $0).path, partition: $0, topicID: entry.id) }
  }

  /// Reads the identity of a directory from its files.
  func claim(of name: PartitionID) -> DirectoryPlaces.Claim {
    let directory = directory(of: name)
    do throws(FileError) {
      let copy = try contents(of: directory.topic).flatMap { TopicEntry(copy: $0) }
      return DirectoryPlaces.Claim(
        name: name, topicID: try find(name, at: directory.path).topicID,
        index: try PartitionManifest.read(directory)?.partition ?? (copy == nil ? nil : 0),
        copy: copy.map { ($0.name, $0.id) }, hasRecords: try content(of: directory.path) == .records,
        hasSegments: try hasSegments(directory.path))
    } catch {
      // An unreadable directory keeps its name. Its partition reports the error when it is opened.
      return DirectoryPlaces.Claim(name: name)
    }
  }

  /// False if the directory of a partition is missing or empty, or if its files show that they belong to another partition.
  func mayBe(_ partition: PartitionID, ofTopic topicID: UUID) throws(FileError) -> Bool {
    let directory = directory(of: partition)
    if let index = try PartitionManifest.read(directory)?.partition, index != partition.index { return false }
    guard let id = try find(partition, at: directory.path).topicID else {
      return try hasSegments(directory.path)
    }
    return id == topicID || PartitionMetadata(topicID: id).isDamagedCopy(of: topicID)
  }

  private func find(_ partition: PartitionID, at directory: FilePath) throws(FileError) -> Found {
    var id: UUID?
    if let bytes = try contents(of: directory / SegmentDirectory.metadataName) {
      do throws(RecordError) { id = try PartitionMetadata.parse(bytes.readable).topicID } catch { id = nil }
    }
    return Found(path: directory, partition: partition, topicID: id)
  }

  /// Reads a small file; nil if the file is missing or too large to be valid.
  private func contents(of file: FilePath) throws(FileError) -> ByteBuffer? {
    do {
      return try files.contents(of: file, bytesMaximum: Self.bytesMaximum)
    } catch .fileTooLarge {
      return nil
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }

  private func hasSegments(_ directory: FilePath) throws(FileError) -> Bool {
    guard try files.exists(directory) else { return false }
    return try files.list(directory).contains { SegmentFileName.parse($0.name)?.kind == .log }
  }

  private enum Content {
    /// The partition has or had records.
    case records
    /// Only the files of a partition to which nothing was ever appended.
    case unused
    /// No records, but files that the log did not write.
    case otherFiles
  }

  private func content(of directory: FilePath) throws(FileError) -> Content {
    let ownNames = [
      SegmentDirectory.metadataName, SegmentDirectory.topicName,
      SegmentDirectory.cleanShutdownName, SegmentDirectory.durableEndName, SegmentDirectory.manifestName,
      Fingerprints.fileName,
    ]
    var content = Content.unused
    for entry in try files.list(directory) {
      let file = directory / entry.name
      let name = SegmentFileName.parse(entry.name)
      if entry.name == SegmentDirectory.asideName || InterruptedCompactions.base(ofSwap: entry.name) != nil {
        return .records
      }
      if let name, name.kind == .log {
        guard name.base == 0, try isBlank(file) else { return .records }
      }
      if name == nil && !ownNames.contains(entry.name) && !isTemporaryName(entry.name) {
        content = .otherFiles
      }
    }
    let highWatermark = try HighWatermark.read(
      SegmentDirectory(files: files, path: directory, partition: PartitionID(.metadata, 0)))
    return highWatermark ?? 0 > 0 ? .records : content
  }

  /// True if a segment is empty or has only preallocated space.
  private func isBlank(_ segment: FilePath) throws(FileError) -> Bool {
    let file = try files.open(segment, .read)
    var reader = SegmentFileReader(file, count: try file.status().bytes)
    return try reader.firstNonzero(from: 0) >= reader.count
  }

  // MARK: The copy of a topic's record

  /// Reads the copy of a topic's record; nil if the copy is missing or unreadable, in which case the topic
  /// list decides.
  func copy(of topic: TopicName) -> TopicEntry? { copy(in: PartitionID(topic, 0)) }

  private func copy(in partition: PartitionID) -> TopicEntry? {
    do throws(FileError) {
      let entry = try contents(of: directory(of: partition).topic).flatMap { TopicEntry(copy: $0) }
      return entry?.name == partition.topic ? entry : nil
    } catch {
      return nil
    }
  }

  func storeCopy(of entry: TopicEntry) throws(LogError) {
    let copy = try entry.copy()
    try LogError.wrapFileErrors { () throws(FileError) in
      try files.replace(atomically: directory(of: PartitionID(entry.name, 0)).topic, with: copy)
    }
  }

  // MARK: Holds

  /// An empty file that suspends retention and compaction, because the topic's settings may be outdated.
  func hold(of topic: TopicName) -> FilePath { path / (topic.text + Self.holdSuffix) }

  func placeHolds(on topics: some Sequence<TopicName>) throws(FileError) {
    for topic in topics { try files.open(hold(of: topic), [.write, .create]).close() }
    try files.syncDirectory(path)
  }

  /// Places a hold on every topic that has a directory. The next start removes the holds that are not needed.
  func placeHoldsOnAllTopics() throws(FileError) {
    try placeHolds(on: Set(try files.list(path).compactMap { PartitionID(directoryName: $0.name)?.topic }))
  }

  func removeHold(of topic: TopicName) throws(FileError) {
    if try files.exists(hold(of: topic)) { try files.removeDurably(hold(of: topic)) }
  }

  // MARK: Deleting

  private func deletionMark(of entry: TopicEntry) -> FilePath { path / "\(entry.id)\(Self.deletingSuffix)" }

  private func idFile(ofFirstPartition entry: TopicEntry) -> FilePath {
    directory(of: PartitionID(entry.name, 0)).path / SegmentDirectory.metadataName
  }

  /// Decides the deletion of a topic. The mark is made by a rename, which works on a full disk. Since the
  /// rename takes the ID file from the first partition, restoring that partition cancels the deletion.
  func beginDeletion(of entry: TopicEntry) throws(FileError) {
    let idFile = idFile(ofFirstPartition: entry)
    if try files.exists(idFile) { return try files.rename(idFile, to: deletionMark(of: entry)) }
    try files.open(deletionMark(of: entry), [.write, .create]).close()
  }

  func isBeingDeleted(_ entry: TopicEntry) throws(FileError) -> Bool {
    guard try files.exists(deletionMark(of: entry)) else { return false }
    let idFile = idFile(ofFirstPartition: entry)
    guard try files.exists(idFile) else { return true }
    // A follower creates the next topic of the name before it has recorded the deletion.
    guard let id = try find(PartitionID(entry.name, 0), at: idFile.parent).topicID, id != entry.id else {
      return false
    }
    return try content(of: idFile.parent) == .unused
  }

  /// Removes the directories of a topic whose deletion has begun, durably.
  func removePartitions(of entry: TopicEntry) throws(FileError) {
    // Without a durable mark, a power cut would leave a topic with missing partitions.
    try files.syncDirectory(path)
    let first = idFile(ofFirstPartition: entry).parent
    if try files.exists(first) { try files.syncDirectory(first) }
    for partition in entry.partitions {
      let found = try find(partition, at: directory(of: partition).path)
      if found.topicID ?? entry.id == entry.id, try files.exists(found.path) {
        try files.removeTree(found.path)
      }
    }
    try removeHold(of: entry.name)
    try files.syncDirectory(path)
  }

  /// Removes the deletion mark, once the topic list has the tombstone.
  func endDeletion(of entry: TopicEntry) throws(FileError) {
    try files.removeDurably(deletionMark(of: entry))
  }

  // MARK: Setting aside

  func unlistedPath(of partition: PartitionID, _ topicID: UUID) -> FilePath {
    path / "\(topicID)-\(partition.index).unlisted"
  }

  /// Frees the name of a directory, and returns its new path.
  func setAside(_ name: PartitionID, topicID: UUID?) throws(LogError) -> FilePath {
    try LogError.wrapFileErrors { () throws(FileError) in
      let target = try files.unusedPath(unlistedPath(of: name, topicID ?? .zero))
      try files.renameDurably(directory(of: name).path, to: target)
      return target
    }
  }

  // MARK: Creating and removing

  /// Removes an unused directory with the name of a partition. Returns the directory if it has records.
  func clearUnlessUsed(_ partition: PartitionID) throws(LogError) -> Found? {
    let directory = directory(of: partition)
    return try LogError.wrapFileErrors { () throws(FileError) -> Found? in
      guard try files.exists(directory.path) else { return nil }
      let found = try find(partition, at: directory.path)
      switch try content(of: directory.path) {
      case .records: return found
      // A failed creation left the directory, and after a failed sync its name may never become durable.
      case .unused: try files.removeTree(directory.path)
      case .otherFiles: break
      }
      return nil
    }
  }

  /// Creates the directory of a new partition durably, in place of an unused directory.
  func create(_ partition: PartitionID, topicID: UUID, _ catalogue: EventLogCatalogue) throws(LogError) {
    let directory = directory(of: partition)
    if let obstacle = try clearUnlessUsed(partition) { throw error(forUnknown: obstacle, catalogue) }
    try LogError.wrapFileErrors { () throws(FileError) in
      try files.createDirectories(directory.path)
      // The next steps make the name of the high watermark's file durable, so that recovery can distinguish a
      // removed file from a power cut.
      try HighWatermark.publish(0, directory)
      try storeID(topicID, of: partition)
    }
  }

  /// Stores the topic ID in a partition's directory, and creates the directory if it is missing. This is for
  /// a topic whose ID never changes.
  func createOrLabel(_ partition: PartitionID, topicID: UUID) throws(LogError) {
    let isMissing = try LogError.wrapFileErrors { () throws(FileError) -> Bool in
      let directory = directory(of: partition).path
      if try find(partition, at: directory).topicID == topicID { return false }
      guard try hasSegments(directory) else { return true }
      try storeID(topicID, of: partition)
      return false
    }
    if isMissing { try create(partition, topicID: topicID, EventLogCatalogue()) }
  }

  func storeID(_ topicID: UUID, of partition: PartitionID) throws(FileError) {
    try files.replace(
      atomically: directory(of: partition).path / SegmentDirectory.metadataName,
      with: ByteBuffer(PartitionMetadata(topicID: topicID).text))
  }

  /// Removes the directory of a partition whose creation was not committed, unless it has records or other files.
  func removeUnused(_ directory: FilePath) throws(FileError) {
    if try files.exists(directory), try content(of: directory) == .unused { try files.removeTree(directory) }
  }
}

extension EventLogCatalogue {
  /// The partition that a directory holds, if it has the id of a listed topic with another name.
  fileprivate func owner(of found: TopicDirectories.Found) -> PartitionID? {
    topic(id: found.topicID).flatMap {
      $0.name == found.partition.topic ? nil : PartitionID($0.name, found.partition.index)
    }
  }
}

extension TopicEntry {
  /// True if outdated settings could delete records. The settings of the node's own topics are never
  /// outdated.
  var needsHold: Bool {
    let hasRetention = settings.retentionAge != nil || settings.retentionBytes != nil
    return (hasRetention || settings.cleanup.compacts) && !name.text.hasPrefix("__")
  }

  /// The copy of a topic's record, which is a batch with that one record.
  func copy() throws(LogError) -> ByteBuffer {
    let record = try EventLogCatalogue.Change.topicSet(self).record()
    return try RecordBatch(read: [StoredRecord(offset: 0, timestamp: 0, record: record)], before: 1).bytes
  }

  /// Parses a copy; nil for anything else.
  init?(copy bytes: ByteBuffer) {
    do {
      guard let record = try RecordBatch(validating: bytes).records().first,
        case .topicSet(let entry)? = try EventLogCatalogue.Change(record)
      else { return nil }
      self = entry
    } catch {
      return nil
    }
  }
}
