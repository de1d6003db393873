import Disk
import Runtime

/// The state of a replicated log that keeps the last space of its cluster for deletions. It refuses records with the error of a full disk,
/// but its partitions stay open.
public struct SpaceShortage: Sendable {
  let exempt: ReservedNames
  let refusesCopies: Bool

  /// - Parameters:
  ///   - exempt: the topics that still take records.
  ///   - refusesCopies: true if the leader's batches are refused too.
  public init(exempt: ReservedNames, refusesCopies: Bool) {
    (self.exempt, self.refusesCopies) = (exempt, refusesCopies)
  }
}

extension EventLog {
  public var isShortOfSpace: Bool { shared.replica?.shortage.withLock { $0 != nil } ?? false }

  public func setShortage(_ shortage: SpaceShortage?) { shared.replica?.shortage.withLock { $0 = shortage } }
}

extension Partition {
  /// The error for new records while space is short.
  func shortage(isCopy: Bool = false) -> LogError? {
    guard let shortage = shared.replica?.shortage.withLock({ $0 }), !isCopy || shortage.refusesCopies,
      !shortage.exempt.contains(topic: id.topic.text), !shortage.exempt.internalTopics.contains(id.topic.text)
    else { return nil }
    return .stopped(id, cause: .failed(.write, path: directory.path, offset: nil, length: nil, .noSpace))
  }
}
