import Database
import Log
package import Projections
package import Runtime

extension ReadModels {
  /// Compares a generation of tables with the log.
  package func status(
    of projection: some Projection, _ generation: Generation, log: any EventSource, on loop: EventLoop
  ) async throws -> ProjectionStatus {
    let store = try await openForReading(generation, on: loop, allowsLongQueries: false)
    return try await withCleanup {
      try await ProjectionStatus(of: projection, generation, in: store, of: self, log: log)
    } cleanup: {
      try await store.close()
    }
  }

  /// Rebuilds the tables of a topic that was created again, if it has got back as many events as they had applied.
  func followRestoredTopic(of projection: some Projection, in log: EventLog, on loop: EventLoop) async throws
  {
    let source = LocalEventSource(log)
    let status: ProjectionStatus
    do {
      guard let generation = try await current(of: projection.name) else { return }
      status = try await self.status(of: projection, generation, log: source, on: loop)
    } catch {
      // Opening the projection rebuilds tables that cannot be read, or reports them.
      return
    }
    guard case .replaced = status.loss,
      try status.parts.allSatisfy({ try $0.position <= log.partition($0.partition).extent().end })
    else { return }
    _ = try await rebuild(projection, from: source, on: loop, start: .beginningAcceptingLoss)
  }
}
