package import CommandLine
import Configuration
import Disk
import GRPC
package import Log
import Observability
package import Projections
package import Runtime

/// The log with the events of a node's domains, for commands. It is the node's own, that of the node that it
/// follows, or in a Kafka cluster.
package enum DomainEvents {
  /// Opens the log for reading, which works beside a running node, and runs `body`.
  ///
  /// - Parameters:
  ///   - loop: runs connections, and blocking reads on its pool.
  ///   - hint: for a missing log.
  package static func read<Result: Sendable>(
    _ configuration: NodeConfiguration, on loop: EventLoop, hint: String = LogDirectories.creationHint,
    _ body: (any EventSource) async throws -> Result
  ) async throws -> Result {
    if configuration.eventLog.engine == .kafka {
      return try await KafkaDomainLog.with(configuration) { try await body($0) }
    }
    if let address = configuration.follow.address {
      let leader = try LeaderNode(address, on: loop, logger: .disabled)
      return try await withCleanup {
        try await body(leader.failingEvents)
      } cleanup: {
        await leader.channel.close(within: .zero)
      }
    }
    let log = try LogDirectories(data: FilePath(configuration.data)).openForReading(hint: hint)
    return try await body(DirectoryEventSource(log, pool: loop.pool))
  }

  /// Appends an operator's decision about a projection. The node must be stopped.
  package static func append(_ decision: OperatorDecision, _ configuration: NodeConfiguration) async throws {
    try configuration.requireOwnEvents()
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

extension NodeConfiguration {
  /// Throws on a node that follows another, for commands that would work on its own, unused log.
  package func requireOwnEvents(hint: String = "run this command there") throws(CommandFailure) {
    guard let leader = follow.node else { return }
    throw CommandFailure(
      .configuration, "follow.node is set: the events are in the log of \(leader)", hint: hint)
  }
}

extension ReadModels {
  /// Returns true if the log has the projection's topic. Throws if it has not, although there are tables of it.
  package func hasTopic(of projection: some Projection, in log: any EventSource) async throws -> Bool {
    if try await log.contains(projection.topic) { return true }
    if try await generations(of: projection.name).isEmpty { return false }
    throw CommandFailure(
      .data, "there are tables of \(projection.name), but the log has no topic \(projection.topic)",
      hint: "if the node follows another, name its configuration with --config")
  }
}
