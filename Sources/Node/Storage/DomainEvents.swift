import Files
package import Log
package import Projections
package import Runtime

/// The log with the events of a node's domains, for commands. It is the node's own or in a Kafka cluster.
package enum DomainEvents {
  /// Opens the log for reading, which works beside a running node, and runs `body`.
  ///
  /// - Parameters:
  ///   - pool: runs blocking reads.
  ///   - hint: for a missing log.
  package static func read<Result: Sendable>(
    _ configuration: NodeConfiguration, pool: BlockingPool, hint: String = LogDirectories.creationHint,
    _ body: (any EventSource) async throws -> Result
  ) async throws -> Result {
    if configuration.eventLog.engine == .kafka {
      return try await KafkaDomainLog.with(configuration) { try await body($0) }
    }
    let log = try LogDirectories(data: FilePath(configuration.data)).openForReading(hint: hint)
    return try await body(DirectoryEventSource(log, pool: pool))
  }

  /// Appends an operator's decision about a projection. The node must be stopped.
  package static func append(_ decision: OperatorDecision, _ configuration: NodeConfiguration) async throws {
    if configuration.eventLog.engine == .kafka {
      return try await KafkaDomainLog.with(configuration) { events in
        if try await events.settings(of: OperatorDecision.topic) == nil {
          _ = try await events.createTopic(OperatorDecision.topic, TopicSettings())
        }
        try await events.append([decision.record], to: PartitionID(OperatorDecision.topic, 0))
      }
    }
    let directories = try LogDirectories(data: FilePath(configuration.data))
    try await WritableLog.with(directories, mayCreate: false) { log in
      try await log.skip(
        past: decision.offset, of: decision.partition, in: decision.projection, reason: decision.reason,
        cause: decision.cause)
    }
  }
}

extension EventSource {
  package func contains(_ topic: TopicName) async throws(LogError) -> Bool {
    do throws(LogError) { return try await partitions(of: topic) > 0 } catch .unknownTopic { return false }
  }
}
