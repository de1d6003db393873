import Database
import EventLog
import Observability
public import Runtime

/// Rebuilding of tables after history was trimmed. Tables keep traces of deleted rows: SQLite in unused parts
/// of pages and in its write-ahead log, PostgreSQL in old row versions. So each node builds its tables again
/// when the start of the log has moved, and deletes the former tables.
extension ProjectionEngine {
  public func isOpen(_ projection: ProjectionName) -> Bool { generationInUse(of: projection) != nil }

  func generationInUse(of projection: ProjectionName) -> Generation? {
    running.withLock { $0.first { $0.name == projection } }?.tables.storage.generation
  }

  /// Takes the next step towards tables that have seen no event before `start`, and returns true if no step
  /// is left. `adoptCurrentTables` has to run between the calls.
  ///
  /// - Parameter projection: a new instance, not the instance that is open.
  public func renewTables(of projection: some Projection, from start: Positions, on loop: EventLoop)
    async throws -> Bool
  {
    let name = projection.name
    let topic = projection.topic
    // Tables of another version were built for the release that is about to run.
    guard let current = try await readModels.current(of: name), current.version == projection.version else {
      return true
    }
    guard generationInUse(of: name) ?? current == current else { return false }
    if try await !origin(of: current, in: topic, on: loop).reaches(start) {
      // Drop interrupted rebuilds that began at an earlier start, or the rebuild below would resume them.
      for generation in try await readModels.generations(of: name)
      where generation.number > current.number && generation.version == current.version {
        let origin = try await origin(of: generation, in: topic, on: loop)
        if !origin.isEmpty && !origin.reaches(start) { try await readModels.drop(generation) }
      }
      _ = try await readModels.rebuild(projection, from: log.events, on: loop)
      return false
    }
    var outdated: [Generation] = []
    for generation in try await readModels.generations(of: name) where generation.number < current.number {
      if try await !origin(of: generation, in: topic, on: loop).reaches(start) { outdated.append(generation) }
    }
    if outdated.isEmpty { return true }
    // After a repair of the log, a snapshot may have the only copy of later events' effects.
    if try await gapEnds(in: Array(start.keys)).isEmpty {
      try readModels.snapshotStore?.removeCopies(of: name)
      try await removeConsumers(of: name, except: [])
    }
    for generation in outdated { try await readModels.drop(generation) }
    logger.info("tables renewed", ["projection": .string(name.text), "first": .int(Int(start.total))])
    return true
  }

  /// Returns the positions of the baseline from which a generation was built. Damaged tables count as built
  /// from the first event.
  private func origin(of generation: Generation, in topic: TopicName, on loop: EventLoop) async throws
    -> Positions
  {
    do {
      return try await readModels.read(generation, on: loop) { try await Baseline.origin(of: $0, in: topic) }
    } catch let error where error.showsDamage {
      return [:]
    }
  }
}
