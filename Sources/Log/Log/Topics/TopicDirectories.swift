import Core
import Files

/// The partition directories of a log, and their agreement with the topic list.
///
/// The list may have lost records, so its silence about a directory proves nothing. A directory with records is
/// removed only if the list records the deletion of its topic id, and has no other partition in its place. Each
/// topic also keeps a copy of its record in the directory of its first partition, from which the list can be rebuilt.
struct TopicDirectories {
  let path: FilePath
  let files: any FileSystem

  /// Suffix of the directories of deleted topics until they are removed.
  private static let deletedSuffix = ".deleted"
  /// Earlier versions gave this suffix to every directory whose topic id the list did not have, deleted or not.
  private static let setAsideSuffix = "-delete"
  /// Above the size of any valid file with a topic's id or record.
  private static let bytesMaximum = 64 << 10

  /// A directory with the name of a partition.
  struct Found {
    let path: FilePath
    let partition: PartitionID
    /// Nil if `partition.metadata` is missing or malformed.
    let topicID: UUID?

    /// True if an earlier version renamed the directory in order to remove it.
    var isSetAside: Bool { path.name != partition.directoryName }
  }

  /// The differences between the topic list and the directories.
  struct Survey {
    /// The topics of the list, with the changes that only their copies have.
    var topics: [TopicEntry] = []
    /// Topics whose copy is missing, damaged or outdated.
    var withoutCopy: [TopicEntry] = []
    /// Directories of deleted topics.
    var deleted: [Found] = []
    /// Directories with records and the id of a deleted topic, in the place of a partition that the list has.
    var contested: [Found] = []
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
  func survey(_ catalogue: EventLogCatalogue) throws(FileError) -> Survey {
    var survey = Survey()
    var listed: Set<String> = [PartitionID(.metadata, 0).directoryName]
    for var entry in catalogue.topics {
      let copy = copy(of: entry.name)
      if let copy, copy.id == entry.id, copy.revision > entry.revision { entry = copy }
      survey.topics.append(entry)
      if copy != entry { survey.withoutCopy.append(entry) }
      for index in 0..<entry.settings.partitions {
        let partition = PartitionID(entry.name, index)
        listed.insert(partition.directoryName)
        check(partition, of: entry, catalogue, into: &survey)
      }
    }
    for entry in try files.list(path) where entry.kind != .file && !listed.contains(entry.name) {
      guard let partition = Self.partition(ofDirectory: entry.name) else { continue }
      let found = try find(partition, at: path / entry.name)
      if catalogue.isDeleted(partition.topic, id: found.topicID) {
        survey.deleted.append(found)
        continue
      }
      switch try content(of: found.path) {
      case .records: survey.unknown.append(found)
      case .unused: survey.unused.append(found)
      case .otherFiles: break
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
      if catalogue.isDeleted(entry.name, id: id) {
        // An earlier version may have failed to remove this directory before it created the topic again. But old
        // files may also have been copied over the records of the new topic.
        if try content(of: found.path) == .records {
          survey.contested.append(found)
        } else {
          survey.deleted.append(found)
        }
      } else if PartitionMetadata(topicID: id).isDamagedCopy(of: entry.id) {
        survey.withoutID.insert(partition)
      } else {
        survey.unknown.append(found)
      }
    } catch {
      // An unreadable directory concerns only its partition, which reports the error when it is opened.
      return
    }
  }

  /// Throws for the first directory that only an operator can explain.
  func requireAgreement(_ survey: Survey) throws(LogError) {
    if let found = survey.unknown.first { throw error(forUnknown: found) }
    if let found = survey.contested.first { throw error(forContested: found) }
    guard let partition = survey.missing.first else { return }
    throw .malformedFile(
      path: directory(of: partition).path,
      reason:
        "is missing, but the topic list has this partition. Restore the directory, or mount its disk. If "
        + "it is lost, was never created or belongs to a deleted topic, `varve log repair \(partition.topic)` "
        + "creates it without records")
  }

  private func error(forContested found: Found) -> LogError {
    let topic = found.partition.topic
    return .malformedFile(
      path: found.path,
      reason:
        "has records and the id of a deleted topic, but \(topic) was created again, so the directory is left "
        + "as it is. If all its records belong to the present topic, remove its \(SegmentDirectory.metadataName), "
        + "which the next start writes again. Otherwise move it out of \(path) and restore the right directory; "
        + "if there is none, `varve log repair \(topic)` creates it without records")
  }

  private func error(forUnknown found: Found) -> LogError {
    let topic = found.topicID.map { "the topic id \($0)" } ?? "no readable topic id"
    let repair = "`varve log repair \(TopicName.metadata)`"
    let name = found.partition.directoryName
    let advice =
      found.isSetAside
      ? "An earlier version meant to remove it. To do without its records, move it out of \(path). To get them "
        + "back, move \(name) out of \(path), give this directory that name, and run \(repair)"
      : "If the list was damaged or lost, \(repair) rebuilds it from the partitions. If the directory does not "
        + "belong to this log, move it out of \(path)"
    return .malformedFile(
      path: found.path,
      reason:
        "has \(topic), but the topic list has neither this partition nor its deletion, so the directory "
        + "is left as it is. \(advice)")
  }

  /// Parses `<topic>-<partition>` and `<topic>-<partition>.<unique>-delete`.
  private static func partition(ofDirectory name: String) -> PartitionID? {
    guard name.hasSuffix(setAsideSuffix), let dot = name.lastIndex(of: ".") else {
      return PartitionID(directoryName: name)
    }
    return PartitionID(directoryName: String(name[..<dot]))
  }

  private func find(_ partition: PartitionID, at directory: FilePath) throws(FileError) -> Found {
    var id: UUID?
    if let bytes = try contents(of: directory / SegmentDirectory.metadataName) {
      do throws(RecordError) { id = try PartitionMetadata.parse(bytes.readable).topicID } catch { id = nil }
    }
    return Found(path: directory, partition: partition, topicID: id)
  }

  /// Nil if the file is missing or too large to be valid.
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
      SegmentDirectory.metadataName, SegmentDirectory.leaderEpochName, SegmentDirectory.topicName,
      SegmentDirectory.cleanShutdownName, SegmentDirectory.durableEndName,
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

  /// Nil if the copy is missing or unreadable. The list then decides.
  func copy(of topic: TopicName) -> TopicEntry? {
    do throws(FileError) {
      let entry = try contents(of: directory(of: PartitionID(topic, 0)).topic).flatMap {
        TopicEntry(copy: $0)
      }
      return entry?.name == topic ? entry : nil
    } catch {
      return nil
    }
  }

  func storeCopy(of entry: TopicEntry) throws(LogError) {
    let record = StoredRecord(
      offset: 0, timestamp: 0, record: try EventLogCatalogue.Change.topicSet(entry).record())
    let batch = try RecordBatch(read: [record], before: 1)
    try LogError.wrapFileErrors { () throws(FileError) in
      try files.replace(atomically: directory(of: PartitionID(entry.name, 0)).topic, with: batch.bytes)
    }
  }

  // MARK: Creating and removing

  /// Creates the directory of a new partition durably, in place of a deleted or unused one.
  func create(_ partition: PartitionID, topicID: UUID, _ catalogue: EventLogCatalogue) throws(LogError) {
    let directory = directory(of: partition)
    let obstacle = try LogError.wrapFileErrors { () throws(FileError) -> Found? in
      guard try files.exists(directory.path) else { return nil }
      let found = try find(partition, at: directory.path)
      if catalogue.isDeleted(partition.topic, id: found.topicID) {
        try remove(deleted: [found])
        return nil
      }
      switch try content(of: directory.path) {
      case .records: return found
      // A failed creation left it, and after a failed sync its name may never become durable.
      case .unused: try files.removeTree(directory.path)
      case .otherFiles: break
      }
      return nil
    }
    if let obstacle { throw error(forUnknown: obstacle) }
    try LogError.wrapFileErrors { () throws(FileError) in
      try files.createDirectories(directory.path)
      // The next steps make its name durable, so that recovery can tell a removed file from a power cut.
      try HighWatermark.publish(0, directory)
      let epochs = LeaderEpochCheckpoint(entries: [LeaderEpochCheckpoint.Entry(epoch: 0, startOffset: 0)])
      try files.replace(
        atomically: directory.path / SegmentDirectory.leaderEpochName, with: ByteBuffer(epochs.text))
      try storeID(topicID, of: partition)
    }
  }

  /// Gives the directory of a partition whose topic id never changes that id, and creates it if it is missing.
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

  /// Removes the directories of deleted topics, and those whose removal was interrupted earlier.
  ///
  /// They are renamed first, because a directory that is half removed may no longer have its topic id. The new
  /// name does not contain the topic's, which may be as long as a name can be.
  func remove(deleted: [Found]) throws(FileError) {
    for found in deleted {
      let target = path / "\(found.topicID ?? .zero)-\(found.partition.index)\(Self.deletedSuffix)"
      if try files.exists(target) { try files.removeTree(target) }
      try files.rename(found.path, to: target)
    }
    let renamed = try files.list(path).map(\.name).filter(Self.isNameOfDeleted)
    if renamed.isEmpty { return }
    try files.syncDirectory(path)
    for name in renamed { try files.removeTree(path / name) }
  }

  private static func isNameOfDeleted(_ name: String) -> Bool {
    guard name.hasSuffix(deletedSuffix), let dash = name.lastIndex(of: "-") else { return false }
    return UUID(String(name[..<dash])) != nil
  }
}

extension TopicEntry {
  /// Parses the copy of a topic's record, which is a batch with that one record; nil for anything else.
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
