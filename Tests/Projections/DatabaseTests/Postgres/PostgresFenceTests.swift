import Runtime
import TestKit
import Testing

@testable import Database

@Suite("Fencing former leaders in PostgreSQL") struct PostgresFenceTests {
  @Test func laterEpochEndsAndRefusesConnectionsOfItsCluster() async throws {
    try await withConnection("CREATE TABLE t (k BIGINT PRIMARY KEY)") { plain, schema in
      let loop = plain.loop
      func lead(_ cluster: String, epoch: Int32) async throws -> PostgresConnection {
        var settings = schema.settings
        settings.fence = PostgresFence(schema: schema.name, cluster: cluster, epoch: epoch)
        try await settings.fence?.raise(in: settings, on: loop)
        return try await PostgresConnection.connect(settings, on: loop)
      }
      let (former, foreign) = (try await lead("a", epoch: 1), try await lead("b", epoch: 1))
      try former.begin(.write(.readCommitted))
      _ = try await former.query("INSERT INTO t VALUES (1)", [])

      let (current, again) = (try await lead("a", epoch: 2), try await lead("a", epoch: 2))
      _ = try await current.query("INSERT INTO t VALUES (1)", [])
      #expect(await failure { try await former.commit() } != nil)
      let refusal = await failure { try await lead("a", epoch: 1).close() }
      #expect(refusal?.description.contains("the leader of epoch 2 has taken over") == true)
      for connection in [current, again, foreign] {
        #expect(try await connection.query("SELECT count(*) FROM t", []) == [[.integer(1)]])
        connection.close()
      }
    }
  }
}
