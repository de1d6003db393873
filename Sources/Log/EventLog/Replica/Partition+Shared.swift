import Core
import Runtime

/// A **shared partition** takes appends on every node. The replication commits them first, and all nodes then store them as
/// followers do. So the leader's copy may lag too, until the leader has passed the barrier.
extension Partition {
  private var delegate: any ReplicationDelegate {
    get throws(LogError) {
      guard let delegate = shared.replica?.delegate.withLock({ $0 }) else { throw .notLeader }
      return delegate
    }
  }

  func appendShared(_ records: [Record], _ options: AppendOptions) async throws(LogError) -> AppendReceipt {
    if options.producer != nil { throw .notAllowed("\(id) takes no appends of idempotent producers") }
    let wall = shared.time.wall.milliseconds
    if let error = shortage() ?? queue.withLock({ $0.refusal(ofShared: records, wall: wall) }) { throw error }
    let first = try await delegate.append(records, to: self, at: options.expectedNext)
    return AppendReceipt(first: first, count: records.count)
  }

  /// Waits for the appends of the other nodes.
  func syncShared() async throws(LogError) {
    if let error = status.error { throw error }
    guard shared.replica?.isLeading.withLock({ $0 }) == true else { throw .notLeader }
    try await delegate.passBarrier()
  }

  func takeOverIfShared() async throws(LogError) {
    if isWrittenByAllNodes { try await delegate.takeOver(self) }
  }
}
