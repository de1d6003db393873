import Core
import Disk

/// The errors for directories that disagree with the topic list. Each error names the command that resolves
/// the problem.
extension TopicDirectories {
  private static let repair = "`varve log repair \(TopicName.metadata)`"
  static let renamingAdvice =
    "With the node stopped, \(repair) gives each directory its own name, and sets copies aside"

  /// Throws for the first directory that needs a repair.
  func requireAgreement(_ survey: Survey, _ catalogue: EventLogCatalogue) throws(LogError) {
    try requireListed(survey, catalogue)
    guard let partition = survey.missing.first else { return }
    throw .malformedFile(
      path: directory(of: partition).path,
      reason:
        "is missing, but the topic list has this partition. Mount its disk, if it has its own. If "
        + "the partition is lost, was never created or belongs to a deleted topic, `varve log repair \(partition.topic)` "
        + "creates it without records. With a backup, run `varve recover` instead")
  }

  /// Throws for a directory that was renamed or copied.
  func requireOwnNames(_ survey: Survey) throws(LogError) {
    guard let (found, owner) = survey.misplaced.first else { return }
    throw .malformedFile(path: found.path, reason: "belongs to \(owner). \(Self.renamingAdvice)")
  }

  /// Throws for a directory that the list does not have under that name.
  func requireListed(_ survey: Survey, _ catalogue: EventLogCatalogue) throws(LogError) {
    try requireOwnNames(survey)
    if let found = survey.unknown.first { throw error(forUnknown: found, catalogue) }
  }

  func error(forUnknown found: Found, _ catalogue: EventLogCatalogue) -> LogError {
    let id = found.topicID.map { "the topic id \($0)" } ?? "no readable topic id"
    let problem =
      catalogue.isDeleted(found.partition.topic, id: found.topicID)
      ? "belongs to the deleted topic \(found.partition.topic)"
      : "has \(id), but the topic list has neither this partition nor its deletion"
    return .malformedFile(
      path: found.path,
      reason:
        "\(problem). With the node stopped, run \(Self.repair), which adds the topic to the list, or sets the "
        + "directory aside if another topic has the name")
  }
}
