public import Database
import Disk
import EventLog
import Glibc
import Observability
public import Runtime

/// The stable address of a projection in SQLite: a symbolic link to the file in use. Like that file, which SQLite opens by itself,
/// the link is always on the local file system.
extension ReadModelDirectory {
  public func publish(_ generation: Generation, _ relations: [Relation], in store: Store, at time: Timestamp)
    async throws(EngineError)
  {
    let link = link(of: generation.projection)
    let former = Self.target(of: link).flatMap { Self.generation($0, of: generation.projection) }
    do throws(DatabaseError) {
      let columns = [
        Relation.Column("number", .integer), Relation.Column("replaced_at", .integer, isNullable: true),
      ]
      let query = DialectSQL(sqlite: "SELECT \(generation.number), NULL", postgres: "")
      try await store.replaceViews(
        relations + [Relation("varve_generation", columns: columns, key: [], query: query)])
    } catch {
      throw .database(error)
    }
    if former == generation { return }
    // The old file is marked first, because after a crash only the link shows which file was in use.
    if let former, try generations(of: generation.projection).contains(former) {
      try await markReplaced(former, at: time, on: store.loop)
    }
    try await store.loop.run { () throws(EngineError) in
      let temporary = link + ".new"
      try Self.remove(temporary)
      // The link needs no sync: if a power failure undoes the change, the next start replaces the link again.
      guard symlink(Self.name(generation), temporary) == 0, rename(temporary, link) == 0 else {
        throw Self.failure(at: link)
      }
    }
  }

  public func unpublish(_ projection: ProjectionName) throws(EngineError) {
    try Self.remove(link(of: projection))
  }

  private func markReplaced(_ generation: Generation, at time: Timestamp, on loop: EventLoop)
    async throws(EngineError)
  {
    let script = """
      DROP VIEW IF EXISTS varve_generation;
      CREATE VIEW varve_generation (number, replaced_at) AS SELECT \(generation.number), \(time.milliseconds)
      """
    do throws(EngineError) {
      let store = try await open(generation, on: loop)
      try await store.closing {
        try await store.change { try await $0.run(DialectSQL(sqlite: script, postgres: "")) }
      }
    } catch {
      // Damage is a reason to replace a file, so it must not prevent the link from moving to the new file.
      if !error.isDamageOfTables { throw error }
    }
  }

  private func link(of projection: ProjectionName) -> String {
    (path / projection.text / "\(projection).sqlite").string
  }

  private static func target(of link: String) -> String? {
    var bytes = [UInt8](repeating: 0, count: Int(NAME_MAX))
    let count = readlink(link, &bytes, Int(NAME_MAX))
    return count > 0 ? String(decoding: bytes[..<count], as: UTF8.self) : nil
  }

  private static func remove(_ link: String) throws(EngineError) {
    guard unlink(link) == 0 || errno == ENOENT else { throw failure(at: link) }
  }

  private static func failure(at link: String) -> EngineError {
    .database(.storage(target: link, reason: String(cString: strerror(errno))))
  }
}

extension ProjectionEngine {
  /// Returns the error that keeps other programs from seeing the current tables of a projection, if there is one.
  public func publicationFailure(of projection: ProjectionName) -> EngineError? {
    running.withLock { $0.first { $0.name == projection } }?.tables.publicationFailure.withLock { $0 }
  }

  /// Brings the views and the stable address of a projection up to date. A failure does not stop the projection, since readers can
  /// cause it, and the next call tries again.
  func publish(_ service: any RunningProjection) async {
    let storage = service.tables.storage
    // The views of shared tables are left to the leader of a cluster.
    if storage.isObserved || storage.store.isPostgres && log.replicated?.acceptsAppends == false { return }
    var failure: EngineError?
    do throws(EngineError) {
      let views = try await storage.store.createViews(of: service.definition)
      if !views.isEmpty {
        try await readModels.publish(storage.generation, views, in: storage.store, at: time.wall)
      }
    } catch {
      if error == .database(.closed) || Task.isCancelled { return }
      failure = error
    }
    let previous = service.tables.publicationFailure.withLock { exchange(&$0, with: failure) }
    if let failure, failure != previous {
      logger.warning(
        "publishing views failed", ["projection": .string(service.name.text), "cause": .error(failure)])
    }
  }
}

extension Store {
  /// Creates the views of a compiled projection, and returns them.
  @discardableResult
  package func createViews(of projection: any Projection) async throws(EngineError) -> [Relation] {
    do {
      let views = try await read(isBrief: true) { tables throws(DatabaseError) in
        try await projection.views(reading: tables)
      }
      if !views.isEmpty { try await replaceViews(views) }
      return views
    } catch {
      throw .database(error)
    }
  }
}
