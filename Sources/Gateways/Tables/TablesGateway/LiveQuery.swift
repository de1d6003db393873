import Core
import Database
import EventFields
import EventLog
import HTTP
import HTTPServer
import JSON
import Observability
import Publishing
import Runtime

/// A declared query that runs again when a commit can have changed its result, for all streams that give it equal values.
///
/// `@unchecked Sendable`: it and its subscribers are confined to one event loop.
final class LiveQuery: Feed, @unchecked Sendable {
  /// Bytes are compared, because the stores distinguish strings that Swift considers equal.
  struct Key: Hashable, Sendable {
    /// The values that the query takes from the token, each after its field.
    let caller: Set<[UInt8]>
    let request: [[UInt8]]

    static func caller(_ values: [Signature.Field: SQLValue]) -> Set<[UInt8]> {
      Set(values.map { Array("\($0)\n".utf8) + $1.identifyingBytes })
    }
  }

  fileprivate struct Output {
    /// It rises when the rows differ.
    let serial: Int
    let event: ByteBuffer
    /// The part of `event` before the position.
    let rows: ByteBuffer
    let memory: MemoryBudget.Reservation
    let watch: any ResultWatch
  }

  /// Within these limits, the pause after a run is four times as long as the run.
  private static let pauses = Duration.milliseconds(100) ... .seconds(2)

  fileprivate var subscribers: [ObjectIdentifier: StreamSession] = [:]
  fileprivate private(set) var output: Output?
  /// The output is at least as new as the beginning of this round.
  fileprivate private(set) var checkedRound = 0
  fileprivate private(set) var round = 0
  fileprivate var condition = TablesCondition.running
  fileprivate private(set) var failure: (any Error)?
  private let key: Key
  private let projection: String
  private let request: RowsRequest
  private let source: StreamSource
  private let loop: EventLoop

  fileprivate init(
    _ key: Key, _ request: RowsRequest, of projection: String, _ source: StreamSource, on loop: EventLoop
  ) {
    self.key = key
    self.request = request
    self.projection = projection
    self.source = source
    self.loop = loop
  }

  func run() async {
    do {
      // One user who has used up their share must not hold up the other subscribers.
      var avoided: String?
      while let session = subscribers.values.first(where: { !$0.isRevoked && $0.client.account != avoided })
        ?? subscribers.values.first(where: { !$0.isRevoked })
      {
        do {
          try await runRound(as: session.client)
        } catch  where session.isRevoked {
          // The other subscribers may have tokens that are still valid.
          continue
        } catch  where ["too_early", "too_many_requests", "stopped"].contains(TablesError(error).code) {
          condition = TablesError(error).code == "stopped" ? .stopped : .behind
          avoided = session.client.account
          try await source.confirm()
          try await loop.sleep(for: StreamSession.checkInterval)
        }
      }
      throw TablesError(401, "unauthenticated", "the token has been revoked")
    } catch {
      failure = error
      wakeSubscribers()
    }
  }

  private func wakeSubscribers() {
    for session in subscribers.values { session.wakeup.wake() }
  }

  /// Runs the query if its result can have changed, and then waits for the next such change.
  private func runRound(as client: TablesClient) async throws {
    round += 1
    let tables = try source.service.projection(projection, for: client)
    let (reached, result) = try await RequestBarrier.scope {
      () async throws -> (ReachedVersion, (Output, Duration)?) in
      let reached = try await source.service.version(of: tables, for: request)
      let isOutdated = output?.watch.isOutdated(at: reached.version) ?? true
      let result = isOutdated ? try await query(as: client) : nil
      return (reached, result)
    }
    // This applies the revocations that precede the rows.
    try await source.confirm()
    checkedRound = round
    condition = tables.condition(at: reached)
    if let (new, time) = result {
      output = new
      wakeSubscribers()
      try await loop.sleep(for: min(max(time * 4, Self.pauses.lowerBound), Self.pauses.upperBound))
    }
    await output?.watch.waitForChange(timeout: StreamSession.checkInterval)
  }

  /// Returns the result, and the time that it has taken.
  private func query(as client: TablesClient) async throws -> (Output, Duration) {
    let turn = try await source.liveTurns.enter(projection, account: client.account, isExport: false)
    defer { source.liveTurns.leave(turn) }
    source.readCounts.with("query").increment()
    let began = loop.time.monotonic
    guard
      let page = try await source.service.rows(
        request, of: projection, for: client, isWatched: true, unless: { _, _ in false }),
      let end = page.endOfAllRows, let watch = page.watch
    else {
      throw TablesError(
        422, "too_large",
        "the result does not fit in one page of \(RowsRequest.pageRowsMaximum) rows and 16 MiB",
        hint: "give the query a limit, or follow a table")
    }
    // After a revision, the rows may depend on something in which the subscribers differ.
    guard Key.caller(page.callerValues) == key.caller else { throw TablesError.schemaIsChanging(projection) }
    let head = "event: rows\ndata: "
    let tail = "],\"position\":\(JSONValue(page.positions).text())}\n\n"
    var event = ByteBuffer(capacity: head.utf8.count + end + tail.utf8.count)
    event.append(head)
    event.append(page.bytes.slice(from: 0, count: end))
    event.append(tail)
    let memory = MemoryBudget.Reservation(source.results, user: client.account)
    guard memory.tryResize(to: event.count) else { throw TablesError.outOfMemory }
    let rows = event.slice(from: 0, count: head.utf8.count + end)
    let serial = (output?.serial ?? 0) + (rows == output?.rows ? 0 : 1)
    let new = Output(serial: serial, event: event, rows: rows, memory: memory, watch: watch)
    return (new, loop.time.monotonic.since(began))
  }
}

/// The results of a `LiveQuery` for one client. A slow client skips all but the latest.
///
/// `@unchecked Sendable`: confined to the event loop of its connection.
final class QueryStream: ClientStream, @unchecked Sendable {
  let session: StreamSession
  private let source: StreamSource
  private let projection, name: String
  private let request: RowsRequest
  private let key: LiveQuery.Key
  /// The tables at the time of the request. The first result must not be older, although the query may be pausing.
  private let initial: (version: TablesVersion, condition: TablesCondition)?
  private lazy var query = source.queries.feed(key, on: session.loop) {
    LiveQuery(key, request, of: projection, source, on: session.loop)
  }
  private var joinedRound = 0
  private var sentSerial = 0

  init(
    _ projection: String, _ parameters: [RowsRequest.Parameter], for client: TablesClient,
    _ source: StreamSource, on loop: EventLoop
  ) async throws {
    var parameters = parameters
    let name = parameters.firstIndex { $0.name == "query" }.map { parameters.remove(at: $0).value } ?? ""
    let shared = parameters.filter { $0.name != "_after" && $0.name != "_wait" }.sorted { $0.name < $1.name }
    if let option = shared.first(where: { $0.name.hasPrefix("_") && $0.name != "_integers" }) {
      throw TablesError.invalid(
        "\(Quoting.quoted(option.name)) does not apply to the stream of a query",
        hint: "it takes _after, _wait, _integers and _token")
    }
    session = try StreamSession(client, source, on: loop)
    // This checks the right and the arguments, and waits for `_after`, without running the query.
    var found: (version: TablesVersion, condition: TablesCondition)?
    _ = try await source.service.rows(RowsRequest(.query(name), parameters), of: projection, for: client) {
      found = ($0, $1)
      return true
    }
    self.source = source
    self.projection = projection
    self.name = name
    initial = found
    request = try RowsRequest(.query(name), shared + [("_limit", "\(RowsRequest.pageRowsMaximum)")])
    let visible = VisibleProjection(try source.service.projection(projection, for: client), to: client)
    key = LiveQuery.Key(
      caller: LiveQuery.Key.caller(try visible.callerValues(for: visible.query(name))),
      request: ([projection, name] + shared.flatMap { [$0.name, $0.value] }).map { Array($0.utf8) })
  }

  var condition: TablesCondition { query.condition }

  var hasEvents: Bool {
    get throws {
      if let failure = query.failure { throw failure }
      guard let output = query.output, output.serial != sentSerial else { return false }
      return sentSerial > 0 || query.checkedRound > joinedRound
        || initial.map { !output.watch.isOutdated(at: $0.version) } == true
    }
  }

  func subscribe() {
    query.subscribers[ObjectIdentifier(self)] = session
    joinedRound = query.round
    if let initial, initial.condition != .running { query.condition = initial.condition }
  }

  func unsubscribe() { query.subscribers[ObjectIdentifier(self)] = nil }

  func writeNext(_ response: ResponseWriter) async throws {
    guard try hasEvents, let output = query.output else {
      return try await response.write(ByteBuffer(":\n\n"))
    }
    // The query has run with the token of any one of its subscribers.
    _ = try VisibleProjection(source.service.projection(projection, for: session.client), to: session.client)
      .query(name)
    sentSerial = output.serial
    // Its memory counts until the client has it.
    defer { withExtendedLifetime(output) {} }
    try await response.write(output.event)
  }
}
