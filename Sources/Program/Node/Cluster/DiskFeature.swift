import Features
import Membership
import Observability
import Runtime

/// Repairs the small files of a node in a cluster before anything reads them, and keeps a reserve of space on their disk.
struct DiskFeature: NodeFeature {
  static let name = "disk"
  static let roles: Set<NodeRole> = [.member, .witness]
  static let loggingModule = "node"

  private let isSealMoved: Bool

  init(_ configuration: NodeConfiguration, _ context: NodeContext) {
    isSealMoved = configuration.sync.federation.keyEncryptionKeyFile != nil
  }

  func start(_ scope: FeatureScope) async throws -> LockedValue<SpaceBudget> {
    let data = scope.data
    let logger = scope.logger
    let pool = scope.loops.pool
    let budget = LockedValue(
      try await pool.perform { try SpaceBudget.adjustReserve(in: data, wasFull: false, logger) })
    try await pool.perform {
      try ClusterDirectory(in: data).repair(
        keys: SharedKey.allCases, forgetting: isSealMoved ? .federation : nil, logger: logger)
    }
    scope.every(SpaceBudget.interval, "reserve", isIdle: budget.withLock { $0.isAmple }) {
      let wasFull = budget.withLock { $0.isFull }
      let next = try await scope.context.checks.perform {
        try SpaceBudget.adjustReserve(in: data, wasFull: wasFull, logger)
      }
      budget.withLock { $0 = next }
    }
    scope.reportHealth {
      budget.withLock { $0.isFull }
        ? .degraded(reason: "\(SpaceBudget.fullReason); delete topics, records or files, or enlarge it")
        : .ready
    }
    return budget
  }

}
