import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Runtime

/// Builds small tables of PostgreSQL in SQLite's memory, so that the server gets a statement for each row instead of each event.
struct MemoryBuild: Sendable {
  /// Fewer events do not pay for the copies.
  private static let eventsMinimum = 4096
  /// The least time between two copies to the server, which show the progress and outlast a restart.
  private static let copyInterval = Duration.seconds(10)

  let tables: OpenGeneration
  let context: DeclaredContext

  /// Brings the tables towards the end of the log. It ends early when they outgrow the memory, or at an event that needs attention.
  func run(onProgress: @escaping @Sendable () -> Void) async throws {
    let server = tables.store
    let limit = context.cacheBytesPerStore
    let goal = try await tables.state.reachableEnds(in: context.log)
    let distance = tables.state.positions.distance(to: goal)
    guard server.isPostgres, distance >= Self.eventsMinimum else { return }
    // Copying a row costs about as much as applying an event.
    guard try await server.change({ try await $0.reader.size() }) < min(limit / 2, (1 << 20) + 32 * distance)
    else { return }
    let memory = try await Store.openInMemory(on: server.loop)
    try await withCleanup {
      try await server.change { try await memory.fill(from: $0.reader) }
      try await TablesApplier.with(memory, sizeBytesMaximum: limit, context) { applier in
        var due = context.time.monotonic.advanced(by: Self.copyInterval)
        while !applier.state.positions.reaches(goal) {
          do { try await applier.step(taking: context.buildTurns) } catch  where !Task.isCancelled {
            // The build in the server meets any error again, except for the limit of memory.
            break
          }
          onProgress()
          let began = context.time.monotonic
          if began < due { continue }
          try await copy(memory, at: applier.state.positions)
          due = began.advanced(by: max(Self.copyInterval, context.time.monotonic.since(began) * 10))
        }
        try await copy(memory, at: applier.state.positions)
      }
    } cleanup: {
      try await server.loop.runUncancelled { try await memory.close() }
    }
  }

  /// Call it on the loop of both stores.
  private func copy(_ memory: Store, at positions: Positions) async throws {
    if positions == tables.state.positions { return }
    try await tables.store.write(orThrow: { $0 as any Error }) { target in
      try await memory.write(orThrow: { $0 as any Error }) { source in
        try await source.reader.copyRows(of: tables.declaration) { try await $0(target) }
      }
      try target.writer.setPositions(positions)
      try target.writer.setFailure(nil)
    }
    try tables.recordCommit(try await tables.store.state())
  }
}
