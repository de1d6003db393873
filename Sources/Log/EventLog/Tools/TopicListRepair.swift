import Core
import Disk
public import Runtime

/// Rebuilds the topic list from the partitions, after records of the internal topic were lost or a deleted topic was
/// restored from a backup. The directories must have their own names: see `DirectoryRepair`.
///
/// The directories may be older than the lost records, and their settings may keep fewer records. Each
/// restored topic therefore gets a hold, which suspends its retention and compaction until an operator has
/// reviewed its settings.
public struct TopicListRepair: Sendable {
  /// A topic that the repair adds to the list, or corrects.
  public struct Restoration: Hashable, Sendable {
    let entry: TopicEntry
    /// False if no copy of the topic's settings survived. The topic then keeps all records until its settings
    /// are set again.
    public let hasSettings: Bool
    /// Positions that were committed for another topic of this name, or in partitions that this topic lacks.
    public internal(set) var droppedPositions: [ConsumerPosition] = []

    /// True if the topic's retention and compaction are suspended.
    public var isHeld: Bool { entry.needsHold }

    public var topic: TopicDescription {
      TopicDescription(name: entry.name, id: entry.id, settings: entry.settings)
    }
  }

  private let log: LogDirectory
  private let hasLostRecords: Bool

  /// - Parameter hasLostRecords: true if the repair of the internal topic's partition drops records.
  public init(_ log: LogDirectory, hasLostRecords: Bool) {
    self.log = log
    self.hasLostRecords = hasLostRecords
  }

  public var isReplicated: Bool {
    get throws(LogError) { try ReplicaRecord.read(in: log.path, files: log.files) != nil }
  }

  private var isComplete: Bool {
    get throws(LogError) {
      if hasLostRecords { return false }
      do throws(LogError) { return try log.survey(log.catalogue()).unknown.isEmpty } catch {
        // The list ends before the records that the node has applied.
        guard case .offsetOutOfRange = error else { throw error }
        return false
      }
    }
  }

  /// Plans the repair without changing anything. The internal topic may still be damaged.
  public func plan() throws(LogError) -> [Restoration] {
    if try isReplicated, try isComplete { return [] }
    return try plan(log.salvagedCatalogue())
  }

  /// Appends the missing records. The partition of the internal topic must have been repaired before.
  ///
  /// A replicated log leaves its cluster for this repair, so the caller must know that no other node has a
  /// copy.
  public func run(pool: BlockingPool) async throws(LogError) -> [Restoration] {
    if try isReplicated {
      if try isComplete { return [] }
      try LogError.wrapFileErrors { () throws(FileError) in
        try log.files.renameDurably(
          log.path / ReplicaRecord.fileName, to: log.path / "\(ReplicaRecord.fileName).aside")
      }
    }
    var configuration = EventLog.Configuration(path: log.path)
    configuration.opensTopics = false
    let list = try await EventLog.open(configuration, files: log.files, pool: pool)
    let result: Result<[Restoration], LogError>
    do throws(LogError) {
      let restorations = try plan(list.state.withLock { $0.catalogue })
      try LogError.wrapFileErrors { () throws(FileError) in
        try log.directories.placeHolds(on: restorations.map(\.entry).filter(\.needsHold).map(\.name))
      }
      for restoration in restorations {
        // The positions are removed first: once the topic is listed, a repeated repair would treat them as
        // that topic's positions.
        for position in restoration.droppedPositions {
          try await list.removeConsumer(position.name, position.partition)
        }
        try await list.commit(.topicSet(restoration.entry))
      }
      result = .success(restorations)
    } catch {
      result = .failure(error)
    }
    try await list.close()
    return try result.get()
  }

  private func plan(_ catalogue: EventLogCatalogue) throws(LogError) -> [Restoration] {
    let survey = try LogError.wrapFileErrors { () throws(FileError) in try log.directories.survey(catalogue) }
    let unknown = Dictionary(grouping: survey.unknown, by: \.partition.topic)
    let unused = Dictionary(grouping: survey.unused, by: \.partition.topic)
    // A directory without records may be all that is left of a topic, but it does not bring a deleted topic
    // back.
    let withoutRecords = unused.filter { name, found in
      !found.contains { catalogue.isDeleted(name, id: $0.topicID) }
    }
    var restorations: [Restoration] = []
    for entry in survey.topics {
      let restoration = restore(entry, unknown[entry.name] ?? [], survey)
      if restoration.entry != catalogue.topic(entry.name) { restorations.append(restoration) }
    }
    for name in Set(unknown.keys).union(withoutRecords.keys).sorted() where catalogue.topic(name) == nil {
      restorations.append(restore(name, from: (unknown[name] ?? []) + (unused[name] ?? [])))
    }
    let positions = Dictionary(grouping: catalogue.consumers, by: \.partition.topic)
    for index in restorations.indices {
      let entry = restorations[index].entry
      let replacesAnother = catalogue.topic(entry.name).map { $0.id != entry.id } ?? false
      restorations[index].droppedPositions = positions[entry.name, default: []].filter {
        replacesAnother || $0.partition.index >= entry.settings.partitions
      }
    }
    return restorations.sorted { $0.entry.name < $1.entry.name }
  }

  /// Corrects a topic that the list has.
  private func restore(
    _ listed: TopicEntry, _ unknown: [TopicDirectories.Found], _ survey: TopicDirectories.Survey
  ) -> Restoration {
    let count = listed.settings.partitions
    let absent =
      survey.missing.count { $0.topic == listed.name } + unknown.count { $0.partition.index < count }
    // No directory has the listed id, so the topic was deleted and created again.
    if absent == count && !unknown.isEmpty { return restore(listed.name, from: unknown) }
    var entry = listed
    for found in unknown {
      if let id = found.topicID, id != listed.id, !PartitionMetadata(topicID: id).isDamagedCopy(of: listed.id)
      {
        continue
      }
      entry.settings.partitions = max(entry.settings.partitions, found.partition.index + 1)
    }
    // A lost record may have raised the retention.
    let hasSettings = !hasLostRecords || log.directories.copy(of: listed.name)?.id == listed.id
    if !hasSettings {
      entry.settings.retentionAge = nil
      entry.settings.retentionBytes = nil
    }
    if entry != listed { entry.revision += 1 }
    return Restoration(entry: entry, hasSettings: hasSettings)
  }

  /// Describes a topic by its directories alone.
  private func restore(_ name: TopicName, from directories: [TopicDirectories.Found]) -> Restoration {
    let ids = directories.compactMap(\.topicID)
    let copy = log.directories.copy(of: name).flatMap { copy in
      let matches = ids.contains {
        $0 == copy.id || PartitionMetadata(topicID: $0).isDamagedCopy(of: copy.id)
      }
      return matches || ids.isEmpty ? copy : nil
    }
    var entry =
      copy ?? TopicEntry(name: name, id: ids.first ?? UUID.random(), settings: TopicSettings())
    for found in directories {
      entry.settings.partitions = max(entry.settings.partitions, found.partition.index + 1)
    }
    return Restoration(entry: entry, hasSettings: copy != nil)
  }
}
