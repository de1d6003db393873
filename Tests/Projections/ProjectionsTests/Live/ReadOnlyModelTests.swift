import AccountsDomain
import Database
import DomainTestKit
import EventLog
import Testing

@testable import Projections

@Suite("Read-only read models") struct ReadOnlyModelTests {
  /// Runs a query on a projection's tables, if there are any.
  private func read(
    _ projection: some Projection, _ fixture: EngineFixture, log: EventLog? = nil,
    query: @escaping @Sendable (TableReader) async throws -> [Int64] = balances
  ) async throws -> (output: [Int64], positions: Positions)? {
    try await fixture.withReadModels(.reading) { models in
      try await fixture.withLoop { loop in
        try await models.readCurrent(projection, of: log.map(LocalEventSource.init), on: loop, query)
      }
    }
  }

  private static func balances(_ tables: TableReader) async throws -> [Int64] {
    try await tables.rows("SELECT balance FROM accounts ORDER BY account") { row throws(DatabaseError) in
      try row.take(Int64.self)
    }
  }

  @Test(arguments: StoreKind.tested)
  func readsCommittedStateBesideWriter(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    #expect(try await read(fixture.domain, fixture)?.output == nil)
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 5))
      #expect(try await read(fixture.domain, fixture)?.output == [5])
      try await accounts.submit(.open("b", balance: 7))
      let found = try await read(fixture.domain, fixture, log: log)
      #expect(found?.output == [5, 7])
      #expect(found?.positions == [PartitionID(fixture.topic, 0): 2])
    }
    #expect(try await read(fixture.domain, fixture)?.output == [5, 7])
  }

  @Test(arguments: StoreKind.tested)
  func rejectsWrites(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { accounts, _ in try await accounts.submit(.open("a", balance: 5)) }
    await #expect(throws: EngineError.self) {
      try await read(fixture.domain, fixture) { tables in
        _ = try await tables.hasRow("DELETE FROM accounts RETURNING account")
        return []
      }
    }
    #expect(try await read(fixture.domain, fixture)?.output == [5])
  }

  @Test(arguments: StoreKind.tested)
  func rejectsTablesThatNeedMigration(_ kind: StoreKind) async throws {
    /// The accounts of a later program version.
    struct Later: Projection {
      typealias Event = AccountEvent
      let name: ProjectionName = "accounts"
      let version = 1
      let topic: TopicName
      let schema: Schema

      func apply(_ event: AccountEvent, at position: EventPosition, to tables: TableWriter)
        throws(DatabaseError)
      {}
    }
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { _, _ in }
    let later = Later(
      topic: fixture.topic,
      schema: Schema(
        "accounts",
        fixture.domain.schema.migrations + [Migration(2, "more", "CREATE TABLE more (a INTEGER PRIMARY KEY)")]
      ))
    await #expect(throws: EngineError.migration(.older(owner: "accounts", store: 1, program: 2))) {
      try await read(later, fixture)
    }
  }
}
