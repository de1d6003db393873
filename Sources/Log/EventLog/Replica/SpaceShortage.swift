import Disk
import Runtime

/// The state of a replicated log that keeps the last space of its cluster for deletions. The log refuses
/// records with the error of a full disk, but its partitions stay open.
public struct SpaceShortage: Sendable {
  let exempt: ReservedNames
  let refusesCopies: Bool

  /// - Parameters:
  ///   - exempt: the topics that still take records.
  ///   - refusesCopies: true if the leader's batches are refused too.
  public init(exempt: ReservedNames, refusesCopies: Bool) {
    self.exempt = exempt
    self.refusesCopies = refusesCopies
  }
}

extension EventLog {
  public var isShortOfSpace: Bool { shared.replica?.shortage.withLock { $0 != nil } ?? false }

  public func setShortage(_ shortage: SpaceShortage?) { shared.replica?.shortage.withLock { $0 = shortage } }
}

extension Partition {
  /// The error for new records while space is short, or the topic's quota is used up.
  package func shortage(isCopy: Bool = false) -> LogError? {
    func refusal(_ number: ErrorNumber) -> LogError {
      .stopped(id, cause: .failed(.write, path: directory.path, offset: nil, length: nil, number))
    }
    if let shortage = shared.replica?.shortage.withLock({ $0 }), !isCopy || shortage.refusesCopies,
      !shortage.exempt.isWrittenByNode(id.topic)
    {
      return refusal(.noSpace)
    }
    return !isCopy && shared.quota.refuses(id.topic) ? refusal(.quotaExceeded) : nil
  }
}
