import Core
import Disk
import Observability
import Runtime

/// In a cluster, a difference between the topic list and the directories needs no operator. A missing partition begins empty, and
/// is copied again. A directory that the list does not explain stays, and is used again when the list has caught up.
extension EventLogOpener {
  /// Gives each listed partition its own directory. Returns true if a partition lacked its directory.
  func restoreDirectories(_ survey: TopicDirectories.Survey, _ catalogue: EventLogCatalogue) throws(LogError)
    -> Bool
  {
    let listed = Set(survey.topics.flatMap(\.partitions))
    let strangers = survey.misplaced.map(\.found) + survey.unknown.filter { listed.contains($0.partition) }
    let missing = listed.intersection(survey.missing + strangers.map(\.partition))
    if isOnlyCopy && !missing.isEmpty { try directories.requireAgreement(survey, catalogue) }
    for found in strangers { try moveAway(found) }
    for entry in survey.topics {
      for id in entry.partitions where missing.contains(id) {
        shared.logger.warning(
          "partition missing, to be copied from another node", ["partition": .describing(id)])
        try createOrReuse(id, topicID: entry.id, catalogue)
      }
    }
    return !missing.isEmpty
  }

  /// Creates the directory of a partition, unless a replicated log still has a directory with the partition's
  /// records.
  func createOrReuse(_ id: PartitionID, topicID: UUID, _ catalogue: EventLogCatalogue) throws(LogError) {
    guard let replica = shared.replica else { return try directories.create(id, topicID: topicID, catalogue) }
    if let found = try directories.clearUnlessUsed(id) {
      if found.topicID == topicID { return replica.doubt() }
      try moveAway(found)
    }
    let unlisted = directories.unlistedPath(of: id, topicID)
    let isBack = try LogError.wrapFileErrors { () throws(FileError) in
      guard try shared.files.exists(unlisted) else { return false }
      // The stored epoch history may belong to another topic of this name.
      shared.epochs[id] = nil
      try shared.epochs.store()
      try shared.files.renameDurably(unlisted, to: directories.directory(of: id).path)
      return true
    }
    if isBack { replica.doubt() } else { try directories.create(id, topicID: topicID, catalogue) }
  }

  /// Frees the name of a directory for another partition.
  private func moveAway(_ found: TopicDirectories.Found) throws(LogError) {
    let target = try directories.setAside(found.partition, topicID: found.topicID)
    shared.logger.warning(
      "directory of another partition moved",
      ["from": .string(found.path.string), "to": .string(target.string)])
  }

  /// Replays the applied part of the topic list, as far as that part can be read. The rest is applied again once the list has healed.
  func replay(_ list: Partition, of replica: ReplicaState) throws(LogError) -> EventLogCatalogue {
    var catalogue = EventLogCatalogue()
    var applied = replica.record.withLock { $0.applied }
    var reader = try list.reader(from: .beginning)
    do throws(LogError) { try catalogue.replay(&reader, before: applied) } catch {
      guard error.isDamage, !isOnlyCopy else { throw error }
    }
    if reader.nextOffset.value < applied {
      if isOnlyCopy {
        throw .malformedFile(
          path: list.directory.path,
          reason:
            "has lost records, and no other node was in sync; see \"The majority is lost\" in docs/operating/recovery.md"
        )
      }
      applied = reader.nextOffset.value
      shared.logger.warning(
        "topic list incomplete, to be copied from another node", ["offset": .int(Int(applied))])
      replica.doubt()
      replica.record.withLock { $0.applied = applied }
      replica.catalogue.withLock { $0.appliedEnd = applied }
    }
    return catalogue
  }
}
