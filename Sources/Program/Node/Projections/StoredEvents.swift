import CommandLine
package import EventLog
package import Projections
package import Runtime

extension NodeConfiguration {
  /// Opens the node's log for reading, which works beside a running node.
  ///
  /// - Parameters:
  ///   - loop: runs blocking reads on its pool.
  ///   - hint: for a missing log.
  ///   - writer: the log, if this process has it open.
  package func storedEvents(
    on loop: EventLoop, hint: String = LogDirectories.creationHint, writer: EventLog? = nil
  ) throws -> any EventSource {
    let log = try logDirectories.openForReading(beside: writer, hint: hint)
    return DirectoryEventSource(log, pool: loop.pool, writer: writer)
  }
}

extension ReadModels {
  /// Returns true if the log has the projection's topic. Throws if it has not, although there are tables of it.
  package func hasTopic(of projection: some Projection, in log: any EventSource) async throws -> Bool {
    if try await log.contains(projection.topic) { return true }
    if try await generations(of: projection.name).isEmpty { return false }
    throw CommandFailure(
      .data, "there are tables of \(projection.name), but the log has no topic \(projection.topic)")
  }
}
