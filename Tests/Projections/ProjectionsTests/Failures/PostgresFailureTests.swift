import AccountsDomain
import Core
import Database
import DomainTestKit
import EventLog
import Foundation
import Runtime
import TestKit
import Testing

@testable import Projections

@Suite("Failures of PostgreSQL", .serialized, .enabled(if: TestLength.hasPeers, "all"))
struct PostgresFailureTests {
  /// The point of a command at which a trigger fails.
  enum FaultPoint: CaseIterable {
    /// While the command's changes are written, before its events are appended.
    case beforeAppend
    /// While the transaction commits, after its events are durable.
    case afterAppend

    /// SQL for a trigger that calls `function` at this point.
    func trigger(calling function: String) -> String {
      switch self {
      case .beforeAppend:
        "CREATE TRIGGER strike AFTER INSERT ON accounts FOR EACH ROW EXECUTE FUNCTION \(function)()"
      // Constraint triggers are deferred to the commit.
      case .afterAppend:
        """
        CREATE CONSTRAINT TRIGGER strike AFTER INSERT ON accounts DEFERRABLE INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION \(function)()
        """
      }
    }
  }

  /// The schema of the accounts' tables.
  private func schema(_ fixture: EngineFixture) async throws -> String {
    let current = try await fixture.withReadModels { try await $0.current(of: fixture.domain.name) }
    let number = try #require(current).number
    return "\(try #require(fixture.postgresSettings().schema))_\(fixture.domain.name)_\(number)"
  }

  // MARK: Lost servers and connections

  @Test func commandsAreDoneOnceAfterServerWasKilled() async throws {
    let server = try PostgresServer()
    let fixture = try EngineFixture(.postgres, server: server)
    let plan = AccountPlan(seed: TestSeed.value)
    let ledger = LockedValue(AccountLedger())
    try await fixture.withAccounts { accounts, log in
      try await withThrowingTaskGroup(of: Void.self) { group in
        for index in 0..<6 {
          let caller = AccountCaller(plan, session: 0, index: index, retriesUntilKnown: true) {
            id, acknowledgement in
            try ledger.withLock { ledger throws(Violation) in try ledger.record(id, acknowledgement) }
          }
          group.addTask {
            _ = try await caller.open(accounts)
            _ = try await caller.run(accounts, commands: 60)
          }
        }
        for round in 1...3 {
          // At one of the first 300 of some 400 acknowledgements.
          try await waitUntil { ledger.withLock({ $0.acknowledgements.count }) >= 70 * round }
          try server.kill()
          try server.restart()
        }
        try await group.waitForAll()
      }
      var checked = ledger.withLock { $0 }
      let model = try checked.reconcile(with: log, fixture.topic, plan: plan)
      try await checked.check(accounts, model, fixture.topic, plan: plan)
    }
    #expect(try await fixture.verify().holds, "seed \(plan.seed)")
  }

  @Test(
    arguments: FaultPoint.allCases)
  func terminatedConnectionFailsCommandOnlyBeforeAppend(_ moment: FaultPoint) async throws {
    let server = try FaultTestServer.shared.get()
    let fixture = try EngineFixture(.postgres, server: server)
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 1))
      let schema = try await schema(fixture)
      // The sleep keeps the statement from ending before the signal arrives.
      try strike(
        "PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(600)", times: 1,
        moment.trigger(calling: "\(schema).strike"), in: schema, server)
      let result = await Result.of { () async throws(CommandError<AccountError>) in
        try await accounts.submit(.open("b", balance: 2), id: ByteBuffer("b"))
      }
      switch moment {
      case .beforeAppend:
        guard case .failure(.unavailable(.database(.disconnected), isCertain: true)) = result else {
          Issue.record("answered \(result)")
          return
        }
        #expect(try log.events(of: fixture.topic).count == 1)
      case .afterAppend: #expect(try result.get().position.next == 2)
      }
      try await waitUntil { accounts.refusal == nil }
      let again = try await accounts.submit(.open("b", balance: 2), id: ByteBuffer("b"))
      #expect(again.isRepeated == (moment == .afterAppend))
      #expect(try log.events(of: fixture.topic).count == 2)
      #expect(try await accounts.balances(atLeast: again.position) == ["a": 1, "b": 2])
    }
    #expect(try await fixture.verify().holds)
  }

  @Test func projectionsContinueAfterStandbyIsPromoted() async throws {
    let server = try PostgresServer()
    let fixture = try EngineFixture(.postgres, server: server)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      try await accounts.submit(.open("a", balance: 100))
      try await accounts.submit(.open("b", balance: 0))
      try server.stop(.fast)
      try server.startAsStandby()
      var refusal: EngineError?
      var patience = Patience()
      while refusal == nil {
        do throws(CommandError<AccountError>) {
          try await accounts.submit(.move(from: "a", to: "b", cents: 7))
        } catch {
          guard case .unavailable(.database(let cause), isCertain: true) = error else { throw error }
          // The first error is the lost connection, the next one the standby's.
          if case .storage = cause { refusal = .database(cause) }
          try await patience.pause()
        }
      }
      #expect(try log.events(of: fixture.topic).count == 2)
      try server.promote()
      try await waitUntil { accounts.refusal == nil }
      let done = try await accounts.submit(.move(from: "a", to: "b", cents: 7))
      #expect(try await totals.totals(atLeast: done.position) == ["a": 7])
      let lastErrors = engine.statuses.compactMap(\.lastError)
      #expect(lastErrors.isEmpty)
    }
    #expect(try await fixture.verify().holds)
  }

  // MARK: Transient errors

  /// One SQLSTATE of each kind of transient error.
  static let transientStates = [
    // Serialization failure, cancelled, out of memory.
    "40001", "57014", "53200",
  ]

  @Test(
    arguments: transientStates, FaultPoint.allCases)
  func commandSurvivesTransientError(_ state: String, _ moment: FaultPoint) async throws {
    let server = try FaultTestServer.shared.get()
    let fixture = try EngineFixture(.postgres, server: server)
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 1))
      let schema = try await schema(fixture)
      try strike(raising(state), times: 2, moment.trigger(calling: "\(schema).strike"), in: schema, server)
      var accepted: AcceptedCommand<Varve_Testing_V1_AccountReply>?
      var patience = Patience()
      while accepted == nil {
        do throws(CommandError<AccountError>) {
          accepted = try await accounts.submit(.open("b", balance: 2), id: ByteBuffer("b"))
        } catch {
          guard case .unavailable(.database, isCertain: true) = error, moment == .beforeAppend else {
            throw error
          }
          try await patience.pause()
        }
      }
      let position = try #require(accepted).position
      #expect(position.next == 2)
      #expect(try await accounts.balances(atLeast: position) == ["a": 1, "b": 2])
      #expect(try log.events(of: fixture.topic).count == 2)
    }
    #expect(try await fixture.verify().holds)
  }

  @Test(arguments: transientStates)
  func applierSurvivesTransientError(_ state: String) async throws {
    let server = try FaultTestServer.shared.get()
    let fixture = try EngineFixture(.postgres, server: server)
    try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      let schema = "\(try #require(fixture.postgresSettings().schema))_move_totals_1"
      try strike(
        raising(state), times: 2,
        "CREATE TRIGGER strike AFTER INSERT ON totals FOR EACH ROW EXECUTE FUNCTION \(schema).strike()",
        in: schema, server)
      try await accounts.submit(.open("a", balance: 100))
      try await accounts.submit(.open("b", balance: 0))
      try await accounts.submit(.move(from: "a", to: "b", cents: 7))
      try await waitUntil { try server.psql("SELECT is_called FROM \(schema).strikes") != "f" }
      // A later event must not make the applier skip the failed one.
      let last = try await accounts.submit(.move(from: "a", to: "b", cents: 5))
      #expect(try await totals.totals(atLeast: last.position) == ["a": 12])
    }
  }

  private func raising(_ state: String) -> String { "RAISE EXCEPTION 'struck' USING ERRCODE = '\(state)'" }

  /// Makes the server run a failing statement a number of times.
  private func strike(
    _ fault: String, times: Int, _ trigger: String, in schema: String, _ server: PostgresServer
  ) throws {
    // A sequence keeps its value when the transaction is rolled back.
    _ = try server.psql(
      """
      SET search_path TO \(schema);
      CREATE SEQUENCE strikes;
      CREATE FUNCTION strike() RETURNS trigger AS $$
      BEGIN
        IF nextval('\(schema).strikes') <= \(times) THEN
          \(fault);
        END IF;
        RETURN NULL;
      END $$ LANGUAGE plpgsql;
      \(trigger)
      """)
  }
}

extension Result where Failure == CommandError<AccountError> {
  fileprivate static func of(_ body: () async throws(Failure) -> Success) async -> Self {
    do throws(Failure) { return .success(try await body()) } catch { return .failure(error) }
  }
}

/// A shared server for tests that need many connections or disturb other sessions.
enum FaultTestServer {
  static let shared = Result { try PostgresServer() }
}
