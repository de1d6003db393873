import Core
import Disk

/// The errors for directories that disagree with the topic list. Each names a step that resolves it.
extension TopicDirectories {
  /// Throws for the first directory that only an operator can explain.
  func requireAgreement(_ survey: Survey, _ catalogue: EventLogCatalogue) throws(LogError) {
    try requireOwnNames(survey)
    if let found = survey.unknown.first { throw error(forUnknown: found, catalogue) }
    guard let partition = survey.missing.first else { return }
    throw .malformedFile(
      path: directory(of: partition).path,
      reason:
        "is missing, but the topic list has this partition. Restore the directory, or mount its disk. If "
        + "it is lost, was never created or belongs to a deleted topic, `varve log repair \(partition.topic)` "
        + "creates it without records")
  }

  /// Throws for a directory that was renamed or copied. No repair can know which of the two happened.
  func requireOwnNames(_ survey: Survey) throws(LogError) {
    guard let (found, owner) = survey.misplaced.first else { return }
    let name = owner.directoryName
    let advice: String
    if survey.missing.contains(owner) {
      advice = "Rename it to \(name), which is missing"
    } else if owner.topic == found.partition.topic {
      advice = "Exchange the names of this directory and \(name)"
    } else if (survey.misplaced.map(\.found) + survey.unknown).contains(where: { $0.partition == owner }) {
      advice =
        "The directory \(name) has the wrong id too. Move that one out of the way, rename this one to \(name), "
        + "and give the other its own name. If only the files \(SegmentDirectory.metadataName) were mixed up, "
        + "remove them instead"
    } else {
      advice =
        "If it is a copy, move it out of \(path). If it was renamed, give it its old name. If only its "
        + "\(SegmentDirectory.metadataName) was replaced, remove that file"
    }
    throw .malformedFile(path: found.path, reason: "belongs to \(owner), so it is left as it is. \(advice)")
  }

  /// Throws for a directory that the list does not have even after its repair.
  func requireRestored(_ survey: Survey, _ catalogue: EventLogCatalogue) throws(LogError) {
    try requireOwnNames(survey)
    guard let found = survey.unknown.first else { return }
    let topic = found.partition.topic
    throw .malformedFile(
      path: found.path,
      reason:
        "has another topic id than the other directories of \(topic), so it cannot be added to the list. Move it out "
        + "of \(path). To keep this topic instead of the listed one, move the other directories of \(topic) out, "
        + "and repeat the repair")
  }

  func error(forUnknown found: Found, _ catalogue: EventLogCatalogue) -> LogError {
    let repair = "`varve log repair \(TopicName.metadata)`"
    let topic = found.partition.topic
    if catalogue.isDeleted(topic, id: found.topicID) {
      let reason =
        catalogue.topic(topic) == nil
        ? "has records of the deleted topic \(topic), and is left as it is. To get the topic back, run \(repair) "
          + "with the node stopped. To do without it, remove its directories"
        : "has records and the id of a deleted topic, but \(topic) was created again, so the directory is left as it "
          + "is. To get the deleted topic back, move the directories of the present one out of \(path), restore all "
          + "of the deleted one, and run \(repair). If all its records belong to the present topic, remove its "
          + "\(SegmentDirectory.metadataName), which the next start writes again. Otherwise move it out of \(path)"
      return .malformedFile(path: found.path, reason: reason)
    }
    let id = found.topicID.map { "the topic id \($0)" } ?? "no readable topic id"
    let advice =
      "If the list was damaged or lost, \(repair) rebuilds it from the partitions. If the directory does not "
        + "belong to this log, move it out of \(path)"
    return .malformedFile(
      path: found.path,
      reason:
        "has \(id), but the topic list has neither this partition nor its deletion, so the directory "
        + "is left as it is. \(advice)")
  }
}
