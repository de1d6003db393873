import Runtime

/// Shares the connections of each projection, so that slow queries leave some to other principals and to lookups by key.
final class QueryTurns: Sendable {
  enum Queue: Hashable {
    case exports(projection: String, account: String?)
    case principal(projection: String, account: String)
    case all(projection: String)
  }

  private let connections: Int
  private let waitMaximum: Duration
  /// The queues in which a query waits or runs.
  private let queues = LockedValue<[Queue: (turns: AsyncSemaphore, queries: Int)]>([:])

  init(connections: Int, waitMaximum: Duration) {
    self.connections = connections
    self.waitMaximum = waitMaximum
  }

  /// Waits until a query may run. The result must be passed to `leave`.
  func enter(_ projection: String, account: String?, isExport: Bool) async throws -> [Queue] {
    var entered: [Queue] = []
    func pass(_ queue: Queue, permits: Int) async throws {
      try await enter(queue, permits: max(1, permits))
      entered.append(queue)
    }
    do {
      if isExport {
        try await pass(.exports(projection: projection, account: account), permits: connections / 4)
      }
      if let account {
        try await pass(.principal(projection: projection, account: account), permits: connections / 2)
      }
      try await pass(.all(projection: projection), permits: connections - 1)
    } catch {
      leave(entered)
      throw error
    }
    return entered
  }

  func leave(_ entered: [Queue]) {
    for queue in entered { removeQuery(from: queue)?.release() }
  }

  private func enter(_ queue: Queue, permits: Int) async throws {
    let turns = queues.withLock { queues in
      let (turns, queries) = queues[queue] ?? (AsyncSemaphore(permits: permits), 0)
      queues[queue] = (turns, queries + 1)
      return turns
    }
    if await turns.acquire(within: waitMaximum) { return }
    removeQuery(from: queue)
    try Task.checkCancellation()
    throw TablesError.busy("earlier queries on this projection are still running")
  }

  @discardableResult
  private func removeQuery(from queue: Queue) -> AsyncSemaphore? {
    queues.withLock { queues in
      guard let (turns, queries) = queues[queue] else { return nil }
      queues[queue] = queries > 1 ? (turns, queries - 1) : nil
      return turns
    }
  }
}
