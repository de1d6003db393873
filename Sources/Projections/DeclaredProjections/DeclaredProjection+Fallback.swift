import Core
import Database
import Declarations
import Log
import Observability
import Projections
import Runtime

/// While the build of the latest revision is stopped, an earlier revision is in use. The log does not say which, so a node that has
/// lost its tables, or may have missed a revision, looks for the newest one that works.
extension DeclaredProjection {
  /// Returns true if the tables in use were replaced or revised.
  func fallBack(from target: Revision, after error: any Error) async throws -> Bool {
    if error.stoppingEvent != nil { state.withLock { _ = $0.stoppedRevisions.insert(target.number) } }
    let intact = state.withLock { $0.isDamaged ? nil : $0.live.tables }
    let candidates = try await candidates(before: target, intact: intact)
    if candidates.isEmpty { return false }
    // Unless the target has stopped in its first build, it may have been in use, and only a snapshot is evidence against that.
    var mayReplay = false
    if let stop = error.stoppingEvent {
      mayReplay = try await precedes(stop, target)
    } else if !(error is DeclaredProjectionError) && !context.log.hasDeleted(from: target.start, of: target) {
      return false
    }
    var restoreFailure: (any Error)?
    for revision in candidates.reversed() {
      if let intact, try await revise(intact, to: revision) { return true }
      var generation: Generation?
      do { generation = try await snapshots?.restore(revision) } catch {
        // No other node has a snapshot of a revision that was never in use.
        guard !Task.isCancelled, context.log.hasDeleted(from: revision.start, of: revision) else {
          throw error
        }
        restoreFailure = error
      }
      if generation == nil && mayReplay && !context.log.hasDeleted(from: revision.start, of: revision) {
        generation = try await context.models.newGeneration(of: name, version: revision.number)
      }
      guard let generation else { continue }
      do {
        try await use(generation, of: revision, isOldest: revision == candidates.first)
        return true
      } catch let error where error is ProjectionFailure || error is DeclaredProjectionError {
        state.withLock { _ = $0.stoppedRevisions.insert(revision.number) }
      }
    }
    // Waiting for a snapshot is better than serving the stopped build.
    if let restoreFailure, mayReplay, live == nil { throw restoreFailure }
    return false
  }

  /// The revisions that may be in use, oldest first. None is older than one that this node is known to have used.
  private func candidates(before target: Revision, intact: OpenGeneration?) async throws -> [Revision] {
    let (revisions, stopped) = state.withLock { ($0.entry.revisions, $0.stoppedRevisions) }
    let known = target.topics + topics
    let earlier = revisions.filter { revision in
      // Rights may have been granted since the projection ceased to read one of the node's own topics.
      revision.number < target.number
        && revision.topics.allSatisfy { known.contains($0) || !context.isWrittenByNode($0) }
    }
    if let intact {
      // Only a node of a cluster with tables of its own can miss a revision.
      guard context.log.replica != nil, snapshots != nil else { return [] }
      return earlier.filter { $0.number > intact.state.revision.number && !stopped.contains($0.number) }
    }
    let current = try await context.models.current(of: name)
    let used = max(
      live?.state.revision.number ?? 0, current?.version ?? 0, try snapshots?.newestRevision() ?? 0)
    return earlier.filter { $0.number >= used }
  }

  /// True if an event was in the log when a revision was applied, as far as its timestamp shows.
  private func precedes(_ event: ProjectionFailure, _ revision: Revision) async throws -> Bool {
    if event.offset.value < revision.acceptedEnds[event.partition, default: 0] { return true }
    return try await context.log.events.offset(notBefore: revision.milliseconds, in: event.partition)
      > event.offset
  }

  private func revise(_ tables: OpenGeneration, to revision: Revision) async throws -> Bool {
    let declaration = try revision.parse()
    if case .rebuild = tables.state.change(from: tables.declaration, to: declaration, of: revision) {
      return false
    }
    guard try await paused({ try await tables.adopt(revision, declaration) }) else { return false }
    try await publish(tables)
    return true
  }

  /// Fills a new generation beside the stopped build, and swaps it in. It is deleted if that fails.
  private func use(_ generation: Generation, of revision: Revision, isOldest: Bool) async throws {
    var opened: OpenGeneration?
    do {
      let tables = try await open(generation, creating: revision)
      opened = tables
      if tables.state.revision != revision { _ = try await tables.adopt(revision, try revision.parse()) }
      do { try await fill(tables) } catch let stop as ProjectionFailure {
        guard hasNothingBetter(than: tables) else { throw stop }
        if live == nil, !isOldest, try await precedes(stop, revision) { throw stop }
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
  fileprivate var stoppingEvent: ProjectionFailure? {
    self as? ProjectionFailure ?? (self as? DeclaredProjectionError)?.event
  }
}
