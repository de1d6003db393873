import Foundation
import Glibc
import Runtime
import TestKit
import Testing

@testable import Database

@Suite("Lost PostgreSQL connections") struct PostgresLossTests {
  private static func isLoss(_ error: DatabaseError?) -> Bool {
    if case .disconnected? = error { true } else { false }
  }

  @Test func terminatedConnectionRepeatsItsError() async throws {
    try await withConnection("CREATE TABLE t (k BIGINT)") { connection, schema in
      let other = try await PostgresConnection.connect(schema.settings, on: connection.loop)
      let process = try await connection.query("SELECT pg_backend_pid()", [])[0][0]
      try connection.begin(.write(.readCommitted))
      _ = try await connection.query("INSERT INTO t VALUES (1)", [])
      #expect(connection.isAlive)
      _ = try await other.query("SELECT pg_terminate_backend($1::int, 10000)", [process])
      #expect(!connection.isAlive)
      let error = await failure { try await connection.commit() }
      #expect(Self.isLoss(error) && !connection.isUsable)
      #expect(await failure { _ = try await connection.query("SELECT 1", []) } == error)
      #expect(await failure { try connection.enqueue("SELECT 1", []) } == error)
      #expect(await failure { try connection.begin(.read) } == error)
      #expect(await failure { try await connection.rollback() } == error)
      #expect(await failure { try await connection.flushPipeline() } == error)
      #expect(await failure { try await connection.run(script: "SELECT 1") } == error)
      let rows = try await other.query("SELECT count(*) FROM t", [])
      #expect(rows == [[.integer(0)]])
      other.close()
    }
  }

  @Test func statementReportsWhyConnectionWasTerminated() async throws {
    try await withConnection { connection, schema in
      let loop = connection.loop
      let process = try await connection.query("SELECT pg_backend_pid()", [])[0][0]
      async let ended: Bool = {
        guard let other = try? await PostgresConnection.connect(schema.settings, on: loop) else {
          return false
        }
        defer { other.close() }
        let rows = try? await other.query("SELECT pg_terminate_backend($1::int)", [process])
        return rows == [[.integer(1)]]
      }()
      let error = await failure { _ = try await connection.query("SELECT pg_sleep(60)", []) }
      guard case .disconnected(_, let reason)? = error else {
        Issue.record("\(String(describing: error))")
        return
      }
      #expect(reason.contains("terminating connection"))
      #expect(await ended)
    }
  }

  @Test func cancelledWaitClosesConnection() async throws {
    let schema = try TestSchema()
    try await withLoops { group in
      let loop = group.next()
      let waiting = Tally()
      let task = Task {
        await loop.run {
          await failure {
            let connection = try await PostgresConnection.connect(schema.settings, on: loop)
            // The loop gets to this task only after the query has been sent.
            loop.spawn { waiting.add() }
            let error = await failure { _ = try await connection.query("SELECT pg_sleep(60)", []) }
            #expect(Self.isLoss(error) && !connection.isUsable)
            throw error ?? .closed
          }
        }
      }
      try await waitUntil { waiting.count > 0 }
      task.cancel()
      #expect(Self.isLoss(await task.value))
      try await waitUntil { loop.statistics.sockets == 0 }
    }
  }

  @Test func timesOutOnHangingServer() async throws {
    let settings = try PostgresSettings(PostgresServer.shared.get().address())
    let time = ManualTime()
    let stopped = Tally()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let task = loop.spawn {
        defer { stopped.add() }
        let error = await failure {
          let connection = try await PostgresConnection.connect(settings, on: loop)
          let rows = try await connection.query("SELECT pg_backend_pid()", [])
          guard case .integer(let process)? = rows.first?.first else { return }
          #expect(kill(pid_t(process), SIGSTOP) == 0)
          defer { #expect(kill(pid_t(process), SIGCONT) == 0) }
          stopped.add()
          _ = try await connection.query("SELECT 1", [])
        }
        guard case .disconnected(_, "no data from the server for 45.0 seconds")? = error else {
          Issue.record("\(String(describing: error))")
          return
        }
      }
      try await waitUntil { stopped.count > 0 }
      try await time.advance(by: .seconds(9), on: [loop]) { stopped.count != 1 }
      await task.value
      try await waitUntil { loop.statistics.sockets == 0 }
    }
  }

  @Test func poolRecoversAfterServerWasKilledUnderLoad() async throws {
    let server = try PostgresServer()
    _ = try server.psql("CREATE TABLE t (k BIGINT PRIMARY KEY)")
    var limits = PostgresPoolStateMachine.Limits()
    limits.connectionsMaximum = 4
    limits.waitTimeout = .seconds(60)
    limits.backoffMinimum = .milliseconds(5)
    limits.backoffMaximum = .milliseconds(50)
    let settings = try PostgresSettings(server.address())
    let pool: PostgresPool = try await withLoops { group in
      let pool = PostgresPool(settings, limits: limits, on: group.next())
      let committed = Tally()
      let lost = Tally()
      let over = Tally()
      // Inserts a row, or counts a lost connection.
      let insert: @Sendable (Int) async throws(DatabaseError) -> Void = { key async throws(DatabaseError) in
        do throws(DatabaseError) {
          try await pool.withConnection { connection throws(DatabaseError) in
            try connection.begin(.write(.readCommitted))
            try await connection.execute("INSERT INTO t VALUES ($1)", [.integer(Int64(key))])
            try await connection.commit()
          }
          committed.add()
        } catch .disconnected {
          lost.add()
        }
      }
      try await withThrowingTaskGroup(of: Void.self) { tasks in
        for writer in 1...6 {
          tasks.addTask {
            var key = writer * 1_000_000
            while over.count == 0 {
              key += 1
              try await insert(key)
            }
          }
        }
        tasks.addTask {
          defer { over.add() }
          for (round, stop) in [PostgresServer.Stop?.none, .immediate, .fast].enumerated() {
            for key in 0..<30 { try await insert(round * 100 + key) }
            if let stop {
              try server.stop(stop)
              try server.start()
            } else {
              try server.kill()
              try server.restart()
            }
          }
          for key in 0..<30 { try await insert(1000 + key) }
        }
        try await tasks.waitForAll()
      }
      let kept = Int(try server.psql("SELECT count(*) FROM t")) ?? -1
      let acknowledged = committed.count
      // Acknowledged rows are kept; lost ones may be.
      #expect(kept >= acknowledged && kept <= acknowledged + lost.count)
      #expect(acknowledged >= 100)
      await pool.shutdown()
      return pool
    }
    #expect(pool.state.idle == 0 && pool.state.used == 0 && pool.state.losses > 0)
  }
}
