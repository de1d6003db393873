import Core
import Database
import EventFields
import EventLog
import HTTP
import HTTPServer
public import JSON
import Projections
public import Publishing
import Runtime

/// The routes below `/projections/P/events`: appends, and the history of a key.
struct EventRoutes: Sendable {
  private static let bodyBytesMaximum = 1 << 20
  /// A page of a history ends early after this size.
  private static let pageBytes = 4 << 20
  /// The time after which a page of a history ends early, if its events have to be fetched from Kafka one by one.
  private static let remotePageTime = Duration.milliseconds(500)

  let service: QueryService
  let log: EventLog
  let submit: TablesHandler.Appender

  func append(to name: String, _ query: HTTPQuery, _ client: TablesClient, _ exchange: inout Exchange)
    async throws
  {
    let tables = try service.projection(name, for: client)
    func allows(_ topic: TopicName) -> Bool {
      client.rights?.allows(.append, onProjection: name, from: [topic]) ?? true
    }
    let topics = tables.topics
    guard topics.contains(where: { allows($0) }) else { throw client.denial(of: .append, on: name) }
    if let option = query.parameters.first(where: { $0.name != "topic" }) {
      throw TablesError.unknown("option", option.name, among: ["topic"], status: 400)
    }
    guard
      let topic = topics.first(where: { topic in
        query["topic"].map { $0 == topic.text } ?? (topics.count == 1)
      })
    else {
      throw TablesError.invalid(
        "the parameter topic must name one of the projection's topics",
        hint: "choose from \(topics.filter { allows($0) }.map(\.text).joined(separator: ", "))")
    }
    let isGuarded = tables.schema.inputs.contains { $0.isGuarded && $0.topic == topic }
    // Without a guard, one wrong event could stop the tables for all users.
    if !isGuarded && client.rights?.isUser(of: name) == true {
      throw TablesError(
        403, "forbidden", "the users of a provider can append only to a guarded topic",
        hint: "add `guarded` to @from")
    }
    let key = exchange.request.fields["idempotency-key"]
    guard (1...255).contains(key?.utf8.count ?? 1) else {
      throw TablesError.invalid("an Idempotency-Key has 1 to 255 bytes")
    }

    let memory = MemoryBudget.Reservation(service.memory, user: client.account)
    defer { memory.resize(to: 0) }
    let events = try AppendRequest.events(in: await exchange.jsonBody(limit: Self.bodyBytesMaximum))
    guard memory.tryResize(to: events.reduce(0) { $0 + $1.key.count + ($1.value?.count ?? 0) }) else {
      throw TablesError.outOfMemory
    }
    // The token may have been revoked while the body was arriving.
    guard allows(topic) else { throw client.denial(of: .append, on: name) }
    var request = AppendRequest(events, to: topic.text, of: name)
    let identity = client.identity(in: name)
    if client.rights?.caller(of: name) != nil { request.caller = identity }
    if client.rights?.allows(.append, on: .topic(topic.text)) == false {
      request.endUser = identity == nil ? exchange.guestName : client.account
    }
    request.idempotencyKey = key.map { "\(identity?.name ?? "")\n\($0)" }

    switch await submit(request) {
    case .refused(let refusal): throw TablesError(refusal)
    case .appended(let position, let versions, let decided, let isRepeated):
      exchange.fields.append("Varve-Position", position)
      var members = [JSONObject.Member(key: "versions", value: .array(versions.map { .integer($0) }))]
      if let decided {
        members.append(.init(key: "decided", value: .array(try decided.map { try JSONValue(rows: $0) })))
      }
      members.append(.init(key: "position", value: [.string(position)]))
      members.append(.init(key: "repeated", value: .bool(isRepeated)))
      let body = JSONValue.object(JSONObject(members))
      try await exchange.respond(
        HTTPResponse(contentType: "application/json", body: ByteBuffer(body.text() + "\n")))
    }
  }

  func history(
    of key: String, in name: String, _ query: HTTPQuery, _ client: TablesClient, _ exchange: inout Exchange
  ) async throws {
    let options = ["_limit", "_cursor", "_after", "_wait"]
    if let option = query.parameters.first(where: { !options.contains($0.name) }) {
      throw TablesError.unknown("option", option.name, among: options, status: 400)
    }
    let tables = try service.projection(name, for: client)
    let request = try RowsRequest(.table(key), query.parameters)
    guard let start = Int64(request.cursor ?? "0") else {
      throw TablesError(400, "invalid_cursor", "the cursor of a history is a version")
    }
    try client.requireEvents(of: tables.topics)
    try await service.requireKnown(request.after, in: tables)
    let reached = try await service.version(of: tables, for: request)
    let turn = try await service.turns.enter(name, account: client.account, isExport: false)
    let memory = MemoryBudget.Reservation(service.memory, user: client.account)
    defer { memory.resize(to: 0) }
    let page = await Result<ByteBuffer, any Error> {
      try await self.page(of: key, after: start, limit: request.rowsMaximum, tables, reached, client)
    }
    service.turns.leave(turn)
    guard memory.tryResize(to: try page.get().count) else { throw TablesError.outOfMemory }
    try await exchange.respond(HTTPResponse(contentType: "application/json", body: try page.get()))
  }

  private func page(
    of key: String, after start: Int64, limit: Int, _ tables: any PublishedTables, _ reached: ReachedVersion,
    _ client: TablesClient
  ) async throws -> ByteBuffer {
    let history = KeyHistory(of: ByteBuffer(key))
    let found = try await tables.read(isBrief: limit <= RowsRequest.pageRows) {
      reader, schema, version throws(DatabaseError) -> Index? in
      guard let input = schema.inputs.first(where: \.isGuarded) else { return nil }
      return Index(
        input: input, foreignOffsets: schema.foreignOffsets, tables: version,
        version: try await history.version(in: reader),
        events: try await history.events(after: start, limit: limit, in: reader))
    }
    guard let found else {
      throw TablesError(
        404, "no_history", "only the events of a guarded topic are indexed by key",
        hint: "add `guarded` to @from")
    }
    try client.requireEvents(of: [found.input.topic])
    let partition = try log.partition(log.topic(found.input.topic).partition(forKey: ByteBuffer(key)).id)
    var events: [JSONValue] = []
    var bytes: Int = 0
    var last: Int64 = start
    var batch: [StoredRecord] = []
    var options = BatchReader.Options()
    options.blockBytes = 16 << 10
    var subscription = try partition.subscription(from: partition.extent().end, options: options)
    let deadline = SystemTime().monotonic.advanced(by: Self.remotePageTime)
    for (version, offset) in found.events where bytes < Self.pageBytes {
      if last > start && partition.remoteOffsets.contains(offset) && SystemTime().monotonic > deadline {
        break
      }
      last = version
      if offset > batch.last?.offset ?? -1 {
        batch = try await records(of: ByteBuffer(key), inBatchAt: offset, of: partition, with: &subscription)
      }
      // Retention, compaction or an erasure may have removed the event.
      guard let stored = batch.first(where: { $0.offset == offset }) else { continue }
      bytes += stored.record.contentBytes
      events.append(try json(of: stored, version: version, found))
    }
    let page: JSONValue = [
      "version": .integer(found.version), "events": .array(events),
      "next": last < found.version ? .string(String(last)) : .null,
      "position": JSONValue(service.positions(of: found.tables)),
      "state": .string(tables.condition(at: reached).rawValue),
    ]
    return ByteBuffer(page.text() + "\n")
  }

  private struct Index: Sendable {
    let input: EventInput
    let foreignOffsets: [Range<Int64>]
    let tables: TablesVersion
    let version: Int64
    let events: [(version: Int64, offset: Int64)]
  }

  private func records(
    of key: ByteBuffer, inBatchAt offset: Int64, of partition: Partition,
    with subscription: inout LogSubscription
  ) async throws -> [StoredRecord] {
    guard offset >= partition.extent().first.value else { return [] }
    // With PostgreSQL, a follower's log may be behind the tables.
    if offset >= partition.extent().end.value {
      try await RequestBarrier.scope(passesOnce: false) { try await log.passBarrier() }
    }
    try subscription.seek(to: LogOffset(offset))
    guard let batch = try await subscription.nextIfAny() else { return [] }
    let payload = try batch.payload()
    var found: [StoredRecord] = []
    var records = RecordIterator(batch.header, payload: payload.readable)
    while let record = try records.next() {
      guard record.offset >= offset, let candidate = record.key, candidate.byteCount == key.count else {
        continue
      }
      if candidate.withUnsafeBytes({ bytes in key.withReadableBytes { $0.elementsEqual(bytes) } }) {
        found.append(record.owned())
      }
    }
    return found
  }

  private func json(of stored: StoredRecord, version: Int64, _ index: Index) throws -> JSONValue {
    func text(_ bytes: ByteBuffer) -> JSONValue {
      .string(bytes.withReadableBytes { String(decoding: $0, as: UTF8.self) })
    }
    func header(_ name: String?) -> JSONValue {
      stored.record.headers.last { $0.key == name }?.value.map(text) ?? .null
    }
    let isForeign = index.foreignOffsets.contains { $0.contains(stored.offset) }
    // An event from before the guard need not be JSON.
    let value: JSONValue =
      stored.record.value.map { (try? JSONValue(parsing: $0.readable)) ?? text($0) } ?? .null
    let decided = stored.record.headers.last { $0.key == DecidedField.header }?.value
    let event: JSONValue = [
      "version": .integer(version), "offset": .integer(stored.offset),
      "time": .string(
        Timestamp(nanoseconds: Int64(clamping: Int128(stored.timestamp) * 1_000_000)).description),
      "caller": isForeign ? .null : header(EventInput.callerHeader),
      "type": header(index.input.typeHeader), "value": value,
    ]
    guard let decided, !isForeign, let members = event.object?.members else {
      return event
    }
    return .object(JSONObject(members + [.init(key: "decided", value: try JSONValue(rows: decided))]))
  }
}

extension AppendRequest {
  /// Parses the body of a request.
  public static func events(in body: JSONValue) throws(TablesError) -> [Event] {
    let hint = #"the body is a list such as [{"key": "anna", "version": 7, "value": {…}}]"#
    guard let list = body.object == nil ? body.array : [body], (1...eventsMaximum).contains(list.count) else {
      throw .invalid("the body must be an event, or a list of 1 to \(eventsMaximum) events", hint: hint)
    }
    return try list.enumerated().map { index, item throws(TablesError) in
      func invalid(_ problem: String) -> TablesError { .invalid("event \(index) \(problem)", hint: hint) }
      guard let key = item["key"]?.string, !key.isEmpty else {
        throw invalid("needs a key, which is a string")
      }
      guard let value = item["value"] else { throw invalid("needs a value, or null for a tombstone") }
      var event = Event(key: ByteBuffer(key), value: value == .null ? nil : ByteBuffer(value.text()))
      for member in item.object?.members ?? [] where member.value != .null {
        if member.key.hasSameBytes(as: "version") {
          guard let version = member.value.number?.int64, version >= 0 else {
            throw invalid("has a version that is not an integer from 0 on")
          }
          event.version = version
        } else if member.key.hasSameBytes(as: "type") {
          guard let type = member.value.string, type.utf8.count <= 255 else {
            throw invalid("has a type that is not a string of up to 255 bytes")
          }
          event.type = type
        } else if !member.key.hasSameBytes(as: "key") && !member.key.hasSameBytes(as: "value") {
          throw invalid("has the unknown member \(Quoting.quoted(member.key))")
        }
      }
      return event
    }
  }
}

extension TablesError {
  fileprivate init(_ refusal: AppendRequest.Refusal) {
    let status: HTTPStatus =
      switch refusal.code {
      case .invalid: 400
      case .unauthenticated: 401
      case .forbidden: 403
      case .wrongVersion: 409
      case .erased: 410
      case .tooLarge: 413
      case .rejected, .keyReused: 422
      case .busy, .overBudget: 429
      case .full: 507
      case .stopped, .unavailable: 503
      }
    let hint: String? =
      switch refusal.code {
      case .busy, .stopped, .unavailable: "send the request again later, with the same Idempotency-Key"
      case .overBudget: "nothing was appended; the budget refills evenly within a day"
      case .full: "nothing was appended; `varve status` shows an operator what to do"
      default: nil
      }
    self.init(status, refusal.code.rawValue, refusal.message, hint: hint)
    if let event = refusal.event { details.append(.init(key: "event", value: .integer(event))) }
    if let version = refusal.version { details.append(.init(key: "version", value: .integer(version))) }
    if let name = refusal.constraint { details.append(.init(key: "constraint", value: .string(name))) }
  }
}
