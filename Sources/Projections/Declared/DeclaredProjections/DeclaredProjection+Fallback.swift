import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Runtime

/// While the build of the latest revision is stopped, an earlier one stays active. A node that has lost its tables, or has missed
/// that revision, builds it.
extension DeclaredProjection {
  /// Returns true if the tables in use were replaced or revised.
  func fallBack(from target: Revision, after error: any Error) async throws -> Bool {
    guard error.isStop || context.log.hasDeleted(from: target.start, of: target) else { return false }
    let (active, intact) = state.withLock { state in
      (
        state.entry.revisions.last { $0.number == state.active },
        state.lifeCycle.damage == nil ? state.live.tables : nil
      )
    }
    guard let active, active.number < target.number, intact?.state.revision.number != active.number else {
      return false
    }
    // Rights may have been granted while the projection had no tables from one of the node's own topics.
    let known = target.topics + topics
    guard active.topics.allSatisfy({ known.contains($0) || !context.isWrittenByNode($0) }) else {
      return false
    }
    let step = try await revise(to: active)
    guard step == .rebuild else { return step == .revise }
    var generation = try await snapshots?.restore(active)
    if generation == nil && !context.log.hasDeleted(from: active.start, of: active) {
      generation = try await context.models.newGeneration(of: name, version: active.number)
    }
    guard let generation else { return false }
    do { try await use(generation, of: active) } catch let error where error.isStop { return false }
    return true
  }

  /// Fills a new generation beside the stopped build, and swaps it in. It is deleted if that fails.
  private func use(_ generation: Generation, of revision: Revision) async throws {
    var opened: OpenGeneration?
    do {
      let tables = try await open(generation, creating: revision)
      opened = tables
      if tables.state.revision != revision { _ = try await tables.adopt(revision) }
      do { try await fill(tables) } catch let stop as ProjectionFailure {
        guard hasNothingBetter(than: tables) else { throw stop }
      }
      let stopped = state.withLock { $0.build.tables }
      try await swap(to: tables)
      await context.close(stopped)
    } catch {
      await context.close(opened)
      try await context.loop.runUncancelled { [self] in
        if try await context.models.current(of: name) != generation {
          try await context.models.drop(generation)
        }
      }
      throw error
    }
  }
}

extension Error {
  fileprivate var isStop: Bool { self is ProjectionFailure || self is DeclaredProjectionError }
}
