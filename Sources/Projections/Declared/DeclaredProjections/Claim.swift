import Core
import Database
import EventLog
import Projections
import Runtime

/// An applier's right to write some partitions of tables in PostgreSQL, beside the appliers of the other partitions.
///
/// The tables have a row for each partition with the token of the last claim. Each transaction locks the rows with its token, and fails
/// unless it finds them all. So a new claim waits for the running transaction of the former applier, and ends all later ones.
struct Claim: Sendable {
  private static let prefix = "writer."
  /// The time after which the transaction of an applier that is frozen is ended.
  private static let silenceMaximum = Duration.seconds(1)

  let indexes: Set<Int>
  /// The number of parts into which the projection can be divided. With one, the claim covers all partitions of all topics.
  let count: Int
  private let token = ByteBuffer(UUID.random().description)

  var isWhole: Bool { indexes.count == count }

  /// Claims partitions. Call it on the store's loop.
  init(_ indexes: Set<Int>, of count: Int, in store: Store) async throws {
    self.indexes = indexes
    self.count = count
    let terminator = store.loop.spawn {
      // The claim itself reports a database that cannot be reached.
      while (try? await store.loop.sleep(for: .milliseconds(250))) != nil {
        _ = try? await store.endSilentWriters(of: "varve_state", after: Self.silenceMaximum)
      }
    }
    defer { terminator.cancel() }
    // A transaction that waited for several rows could form a deadlock with the former applier.
    for index in indexes {
      try await store.write { [token] tables throws(DatabaseError) in
        try tables.writer.setState("\(Self.prefix)\(index)", token)
      }
    }
  }

  func includes(_ partition: PartitionID) -> Bool { indexes.contains(partition.index % count) }

  /// Locks the claim for the rest of a transaction, and returns the positions of its partitions.
  func lock(in tables: Tables) async throws -> Positions {
    let first = Self.prefix
    let end = Self.prefix + "a"
    try tables.writer.write(
      "UPDATE varve_state SET name = name WHERE name > ?1 AND name < ?2 AND value = ?3", first, end, token)
    let found = try await tables.reader.rows(
      """
      SELECT topic, partition, next_offset FROM varve_positions
      WHERE (SELECT count(*) FROM varve_state WHERE name > ?1 AND name < ?2 AND value = ?3) = ?4
      """, first, end, token, indexes.count
    ) { row throws(DatabaseError) in (try row.takePartition(), try row.take(Int64.self)) }
    if found.isEmpty { throw OwnershipLost() }
    return Positions(found.filter { includes($0.0) }, uniquingKeysWith: max)
  }
}

/// Another applier has claimed the tables, or has taken over a partition of the log. This is no failure of the projection.
struct OwnershipLost: Error {}

extension Partition {
  /// Runs appends. On a shared partition, any failure of an append means that the partition has to be taken over again.
  func appendingAsOwner<Output>(_ body: () async throws -> Output) async throws -> Output {
    do { return try await body() } catch let error as LogError where isLostByOwner(after: error) {
      throw OwnershipLost()
    }
  }

  func isLostByOwner(after error: LogError) -> Bool {
    switch error {
    case .notLeader, .remote: isWrittenByAllNodes
    default: false
    }
  }
}
