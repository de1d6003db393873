import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// A replay of a revision in temporary tables, which shows what the revision would change. Nothing is stored in the log.
struct Trial: Sendable {
  private let revision: Revision
  private let live: OpenGeneration?
  private let erasure: ErasureStep?
  private let context: DeclaredContext

  /// - Parameter erasure: the replay leaves out its events.
  init(
    _ revision: Revision, beside live: OpenGeneration?, without erasure: ErasureStep? = nil,
    _ context: DeclaredContext
  ) {
    self.revision = revision
    self.live = live
    self.erasure = erasure
    self.context = context
  }

  /// Throws a `ProjectionFailure` if the new tables would stop at an event.
  ///
  /// - Parameter inspect: gets the tables at the end of the log.
  func changes(inspect: (Store) async throws -> Void = { _ in }) async throws -> RowChanges {
    try await revision.refreshSources(in: context.log, isFull: true)
    let declaration = try revision.parse()
    return try await EventLoop.with(
      name: "trial-\(revision.name)", pool: context.loop.pool, time: context.time
    ) { loop in
      try await context.models.withScratchTables(of: revision.name, on: loop) { store in
        try await store.prepare(creating: revision)
        let changes = try await compare(store, of: declaration)
        try await advance(store)
        try await inspect(store)
        if let changes { return changes }
        return try await RowComparison.changes(creating: declaration, in: store)
      }
    }
  }

  private func compare(_ store: Store, of declaration: Declaration) async throws -> RowChanges? {
    guard let live, !live.isDamaged else { return nil }
    // Most events are replayed first, so that the snapshot of the tables in use is brief.
    try await advance(store, notBeyond: live.state.positions)
    let comparison = RowComparison(
      old: live.declaration, new: declaration, isErasure: erasure != nil, time: context.time.wall.milliseconds
    )
    return try await context.models.read(live.generation, on: store.loop, allowsLongQueries: true) { old in
      try await advance(store, notBeyond: old.positions())
      return try await comparison.changes(from: old, to: store)
    }
  }

  private func advance(_ store: Store, notBeyond limits: Positions = [:]) async throws {
    let all = try revision.ends(in: context.log)
    let ends = all.merging(limits.filter { all[$0.key] != nil }, uniquingKeysWith: min)
    try await TablesApplier.with(store, upTo: ends, context) { applier in
      if let erasure { applier.leaveOut(erasure) }
      while !applier.state.positions.reaches(ends) { try await applier.step(taking: context.buildTurns) }
    }
  }
}
