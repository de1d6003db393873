import Access
import Database
import Lifecycle
import Log
import NodeTables
import Projections
import Runtime

/// Reads the principals from the tables that the leader of a cluster keeps in PostgreSQL. A follower opens no projections with that
/// store, but its Kafka and admin ports have to know their clients.
final class LeaderPrincipals: Sendable {
  /// The leader commits its tables after the log, so a follower may have an event first.
  private static let patience = Duration.seconds(2)
  private static let pollInterval = Duration.milliseconds(20)

  private let storage: ReadModelStorage
  private let last = LockedValue<(end: LogOffset, principals: [StoredPrincipal])?>(nil)

  init(_ storage: ReadModelStorage) { self.storage = storage }

  func hasRead(before end: LogOffset) -> Bool { last.withLock { $0?.end == end } }

  /// Returns the principals once the tables have all events before `end`. It connects only if the topic has grown.
  func read(before end: LogOffset) async throws -> [StoredPrincipal] {
    if let last = last.withLock({ $0 }), last.end == end { return last.principals }
    let domain = try AccessDomain()
    let principals: [StoredPrincipal] = try await TemporaryEventLoop.with { loop in
      try await storage.with(.reading, on: loop) { models in
        if end == .zero { return [] }
        guard let model = try await models.openForReading(domain, on: loop) else {
          throw EngineError.unknown(kind: "read model", name: domain.name.text)
        }
        return try await withCleanup {
          try await Self.wait(for: ConsistencyToken(PartitionID(domain.topic, 0), next: end), in: model)
          return try await model.read { tables throws(DatabaseError) in
            try await StoredPrincipal.all(in: tables)
          }
        } cleanup: {
          try await model.close()
        }
      }
    }
    last.withLock { $0 = (end, principals) }
    return principals
  }

  private static func wait(for position: ConsistencyToken, in model: ReadOnlyModel) async throws {
    let time = SystemTime()
    let deadline = time.monotonic.advanced(by: patience)
    while true {
      let reached = try await model.position(in: position.partition)
      if reached >= position.next { return }
      if time.monotonic >= deadline { throw QueryError.tooEarly(position, reached: reached) }
      try await time.sleep(for: pollInterval)
    }
  }
}
