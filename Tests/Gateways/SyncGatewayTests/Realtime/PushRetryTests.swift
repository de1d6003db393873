import Core
import Sync
import SyncProtocol
import Testing
import WebSocket

@testable import SyncGateway

@Suite("Repeated pushes") struct PushRetryTests {
  private let record = UUID(high: 1, low: 2)

  @Test func delayDoublesWithEachRefusal() {
    var retries = PushRetries()
    let delays = (0..<12).compactMap { _ in retries.delay(after: .conflict, of: record)?.components.seconds }
    #expect(delays == [3, 6, 12, 24, 48, 96, 192, 384, 600, 600, 600, 600])
    let other = retries.delay(after: .conflict, of: UUID(high: 1, low: 3))
    #expect(other == .seconds(3))
    retries.accepted(record)
    let stale = (0..<2).map { _ in retries.delay(after: .keyGenerationStale, of: record) }
    #expect(stale == [.seconds(1), .seconds(6)])
  }

  @Test(arguments: [ErrorCode.forbidden, .badRequest, .payloadTooLarge, .notFound, .invalidParams])
  func pushesThatCannotSucceedAreNotRepeated(error: ErrorCode) {
    var retries = PushRetries()
    let delay = retries.delay(after: error, of: record)
    #expect(delay == nil)
  }

  @Test func forgetsRecordsAtTheLimit() {
    var retries = PushRetries()
    let numbers = Array(0...UInt64(PushRetries.recordsMaximum)) + [0]
    let delays = numbers.map { retries.delay(after: .internal, of: UUID(high: 9, low: $0)) }
    #expect(delays.allSatisfy { $0 == .seconds(3) })
  }
}

@Suite("Connections with refused pushes", .timeLimit(.minutes(10))) struct RefusedPushTests {
  /// Pushes as the client of betterbase-sync does, on a connection of its own.
  ///
  /// - Parameter delay: the time after which the server must close the connection; nil if it must accept the push.
  private func push(expecting cursor: SpaceCursor, delay: Duration?, _ fixture: RealtimeFixture) async throws
  {
    let client = try await fixture.connect(user: "a")
    let call = PushCall {
      $0.space = "\(SpaceID(.zero))"
      $0.changes = [
        PushCall.Change {
          $0.id = "\(UUID(high: 1, low: 2))"
          $0.expectedCursor = cursor
        }
      ]
    }
    try await client.send(.request(id: "rpc-7-m9x1k2ab", call))
    let result = try await client.response(to: "rpc-7-m9x1k2ab").result(of: PushCall.self)
    #expect(result.isOK == (delay == nil))
    guard let delay else { return }
    let status = try await fixture.closeStatus(of: client, after: delay)
    #expect(result.error == .conflict && status == WebSocketCloseStatus(.pushRefused))
  }

  @Test func delaysGrowOverConnectionsUntilThePushSucceeds() async throws {
    try await RealtimeFixture.withServer { fixture in
      try await push(expecting: 5, delay: .seconds(3), fixture)
      try await push(expecting: 5, delay: .seconds(6), fixture)
      try await push(expecting: 0, delay: nil, fixture)
      try await push(expecting: 5, delay: .seconds(3), fixture)
    }
  }
}

@Suite("Examination of connections") struct MailboxExaminationTests {
  private final class Connection {}

  @Test func sessionsRefuseSurplusConnectionsAndRenewOne() {
    var sessions = ClientSessions<Connection>()
    let connections = (0...30).map { _ in Connection() }
    let added = connections.map { sessions.add($0, to: 7) }
    #expect(added == Array(repeating: true, count: 30) + [false])
    let begun = (0..<2).map { _ in sessions.beginRenewal(of: 7) }
    let renewed = sessions.endRenewal(of: 7)
    #expect(begun == [true, false] && renewed === connections[29])
    sessions.remove(connections[3], from: 7)
    let isFree = sessions.add(connections[30], to: 7)
    for connection in connections { sessions.remove(connection, from: 7) }
    let last = sessions.endRenewal(of: 7)
    #expect(isFree && last == nil)
  }

  @Test func notesAnswersOfTheMailboxOnly() {
    var table = MailboxTable<Connection>(connectionsMaximum: 10)
    let connections = (0..<5).map { _ in Connection() }
    let added = connections.prefix(3).map { table.add($0, to: "a") }
    let isNeeded = table.beginExamination(of: "a", above: 3)
    #expect(added == [true, true, true] && !isNeeded)
    _ = (table.add(connections[3], to: "a"), table.add(connections[4], to: "b"))
    let begun = (0..<2).map { _ in table.beginExamination(of: "a", above: 3) }
    #expect(begun == [true, false] && table.opened(of: "a") == 0)
    table.listedInvitations(connections[0], of: "a")
    table.listedInvitations(connections[0], of: "a")
    table.listedInvitations(connections[4], of: "b")
    #expect(table.answers(of: "a").count == 1 && table.answers(of: "a").first === connections[0])
    table.beginListening(to: "a")
    #expect(table.answers(of: "a").isEmpty)
    _ = table.add(Connection(), to: "a")
    #expect(table.opened(of: "a") == 1)
    table.endExamination(of: "a")
    #expect(table.opened(of: "a") == 0)
  }
}
