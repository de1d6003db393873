package import CommandLine
package import GRPC
import Log
import LogClient
package import Observability
package import Projections
package import Runtime

/// The node whose event log this node follows. It need not be available yet.
package struct LeaderNode: Sendable {
  private static let timeout = Duration.seconds(5)

  package let at: HostPort
  package let channel: GRPCChannel
  private var log: RemoteLog

  package init(_ address: NodeAddress, on loop: EventLoop, logger: Logger) throws(CommandFailure) {
    at = address.at
    channel = try address.channel(on: loop, logger: logger)
    log = RemoteLog(channel)
    log.timeout = Self.timeout
  }

  /// Its log, with subscriptions that reconnect for as long as it takes.
  package var events: RemoteEventSource { RemoteEventSource(log) }

  /// Its log, for a caller that must learn when the node has gone.
  package var failingEvents: RemoteEventSource { RemoteEventSource(log, lossesMaximum: 3) }

  /// Opens a domain whose events are in the followed node's log. Several gateways append to it with optimistic concurrency.
  package func open<Decider: Domain>(
    _ domain: Decider, in engine: ProjectionEngine
  ) async throws -> DomainService<Decider> {
    let appenders: [RemotePartitionAppender]
    do throws(LogError) {
      appenders = try await self.appenders(of: domain)
    } catch .notAllowed(let reason) {
      throw CommandFailure(
        .permission, "opening \(domain.name) in the log of \(at) failed: \(reason)",
        hint: "access.tokens of that node must give follow.token the right node")
    }
    return try await engine.open(domain, in: appenders, from: failingEvents)
  }

  /// Creates the topic if no other gateway has.
  private func appenders(of domain: some Projection) async throws(LogError) -> [RemotePartitionAppender] {
    do throws(LogError) {
      return try await RemotePartitionAppender.all(of: domain.topic, in: log)
    } catch .unknownTopic {
      let _: RemoteLog.Topic = try await log.createTopic(domain.topic, domain.topicSettings)
      return try await RemotePartitionAppender.all(of: domain.topic, in: log)
    }
  }
}
