public import Runtime

/// A fence that lets only the newest leader of a cluster use a database.
///
/// A leader that hangs keeps its transactions open, and their locks would hold up its successor until the
/// server's timeout. So each connection first takes an advisory lock that shows its epoch, and then compares
/// its epoch with the stored epoch. A new leader first stores its epoch, and then ends the connections of
/// earlier epochs. In this order, every connection of a former leader is either refused or ended.
public struct PostgresFence: Hashable, Sendable {
  private static let pollInterval = Duration.milliseconds(10)

  private let schema: String
  private let cluster: String
  private let epoch: Int64

  /// - Parameters:
  ///   - schema: the schema for the table with the epoch.
  ///   - cluster: the ID of the cluster. A new cluster on the same tables counts its epochs from the start.
  public init(schema: String, cluster: String, epoch: Int32) {
    self.schema = schema
    self.cluster = cluster
    self.epoch = Int64(epoch)
  }

  private var table: String { "\(Store.quoted(schema, by: "\"")).varve_leaders" }
  private var lockName: String { "\(schema)/\(cluster)" }

  /// Stores the epoch, and returns when no connection of an earlier epoch is left. It must precede the first
  /// connection with this fence, and can be repeated.
  public func raise(in settings: PostgresSettings, on loop: EventLoop) async throws(DatabaseError) {
    try await loop.run { () throws(DatabaseError) in
      var settings = settings
      settings.fence = nil
      let connection = try await PostgresConnection.connect(settings, on: loop)
      defer { connection.close() }
      // The server runs a script without waiting for its client, so a leader that hangs cannot keep these locks.
      try await connection.run(
        script: """
          SELECT pg_advisory_xact_lock(hashtext(\(Store.quoted(schema, by: "'"))));
          CREATE SCHEMA IF NOT EXISTS \(Store.quoted(schema, by: "\""));
          CREATE TABLE IF NOT EXISTS \(table) (cluster TEXT PRIMARY KEY, epoch BIGINT NOT NULL);
          INSERT INTO \(table) AS stored VALUES (\(Store.quoted(cluster, by: "'")), \(epoch))
          ON CONFLICT (cluster) DO UPDATE SET epoch = excluded.epoch WHERE stored.epoch < excluded.epoch
          """)
      let deadline = loop.deadline(in: settings.connectTimeout)
      while try await terminateEarlierConnections(connection) > 0 {
        if loop.now >= deadline { throw DatabaseError.busy(target: settings.target) }
        do throws(CancellationError) { try await loop.sleep(for: Self.pollInterval) } catch {
          throw DatabaseError.cancelled
        }
      }
    }
  }

  /// Terminates the connections of earlier epochs, and returns their number. The connections end shortly
  /// afterwards.
  private func terminateEarlierConnections(_ connection: PostgresConnection) async throws(DatabaseError)
    -> Int
  {
    try await connection.query(
      """
      SELECT pg_terminate_backend(pid)::int::bigint FROM pg_locks
      WHERE locktype = 'advisory' AND objsubid = 2 AND classid = hashtext($1)::oid AND objid::bigint < $2
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
      """, [.text(lockName), .integer(epoch)]
    ).count
  }

  /// Marks a new connection with the epoch. Throws if a later epoch is stored.
  func admit(_ connection: PostgresConnection) async throws(DatabaseError) {
    _ = try await connection.query(
      "SELECT 1::bigint FROM pg_advisory_lock_shared(hashtext($1), $2::int)",
      [.text(lockName), .integer(epoch)])
    let later = try await connection.query(
      dynamic: "SELECT epoch FROM \(table) WHERE cluster = $1 AND epoch > $2",
      [.text(cluster), .integer(epoch)])
    guard case .integer(let stored)? = later.first?.first else { return }
    throw .cannotOpen(
      target: connection.target,
      reason: "the leader of epoch \(stored) has taken over the tables, and this node has epoch \(epoch)")
  }
}

extension PostgresSettings {
  /// Sends the server a query at intervals, on a connection of its own, until the task is cancelled. The caller runs on `loop`.
  ///
  /// - Parameter report: gets the error of each attempt, or nil.
  public func monitor(
    every interval: Duration, timeout: Duration, on loop: EventLoop, report: (DatabaseError?) -> Void
  ) async {
    var settings = self
    settings.fence = nil
    settings.connectTimeout = timeout * 2
    settings.statementTimeout = timeout
    settings.answerTimeout = timeout * 2
    func pause() async -> Bool { (try? await loop.sleep(for: interval)) != nil }
    repeat {
      do throws(DatabaseError) {
        let connection = try await PostgresConnection.connect(settings, on: loop)
        defer { connection.close() }
        repeat {
          try await connection.run(script: "SELECT 1")
          report(nil)
        } while await pause()
      } catch {
        report(error)
      }
    } while await pause()
  }
}
