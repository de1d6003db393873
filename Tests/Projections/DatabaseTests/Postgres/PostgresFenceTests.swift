import Runtime
import TestKit
import Testing

@testable import Database

@Suite("Fencing former leaders in PostgreSQL") struct PostgresFenceTests {
  @Test func laterEpochEndsAndRefusesConnectionsOfItsCluster() async throws {
    try await withConnection("CREATE TABLE t (k BIGINT PRIMARY KEY)") { plain, schema in
      try await takeOver(schema, on: plain.loop)
    }
  }

  private func takeOver(_ schema: TestSchema, on loop: EventLoop) async throws {
    let former = try await PostgresConnection.connect(schema.fenced("a", epoch: 1, on: loop), on: loop)
    let foreign = try await PostgresConnection.connect(schema.fenced("b", epoch: 1, on: loop), on: loop)
    try former.begin(.write(.readCommitted))
    _ = try await former.query("INSERT INTO t VALUES (1)", [])

    let current = try await PostgresConnection.connect(schema.fenced("a", epoch: 2, on: loop), on: loop)
    // Raising the same fence again ends nothing.
    _ = try await schema.fenced("a", epoch: 2, on: loop)
    _ = try await current.query("INSERT INTO t VALUES (1)", [])
    let interruption = await failure { try await former.commit() }
    #expect(interruption != nil)
    let outdated = try await schema.fenced("a", epoch: 1, on: loop)
    let refusal = await failure { try await PostgresConnection.connect(outdated, on: loop).close() }
    #expect(refusal?.description.contains("the leader of epoch 2 has taken over") == true)
    let rows = [
      try await current.query("SELECT k FROM t", []), try await foreign.query("SELECT k FROM t", []),
    ]
    #expect(rows == [[[.integer(1)]], [[.integer(1)]]])
    current.close()
    foreign.close()
  }
}

extension TestSchema {
  /// The settings of a leader that has raised its fence.
  fileprivate func fenced(_ cluster: String, epoch: Int32, on loop: EventLoop) async throws
    -> PostgresSettings
  {
    var settings = settings
    settings.fence = PostgresFence(schema: name, cluster: cluster, epoch: epoch)
    try await settings.fence?.raise(in: settings, on: loop)
    return settings
  }
}
