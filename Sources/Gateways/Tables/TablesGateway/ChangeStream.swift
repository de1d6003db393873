import Core
import Database
import EventLog
import HTTP
import HTTPServer
import Projections
import Publishing
import Runtime

/// The rows of one table and their changes for one client.
///
/// A stream begins with a `TableSnapshot`, or where its client has left off. It reads the topic itself until it has reached the
/// `TopicTail`, and from then on gets its events from there. If the client falls behind, the stream returns to reading the topic, so a
/// slow client holds little memory. A stream never passes a missing record, but begins again with a snapshot.
///
/// `@unchecked Sendable`: confined to the event loop of its connection.
final class ChangeStream: ClientStream, @unchecked Sendable {
  private enum Phase {
    case needsSnapshot
    /// The client has its rows. It needs the changes up to the last commit if it resumes, and none otherwise.
    case starting(resumes: Bool)
    /// The client gets `current` at this commit.
    case approaching(next: Int64, positions: [ConsistencyToken])
    case following
  }

  let session: StreamSession
  private let table: FollowedTable
  /// The filters as a request for rows has them.
  private var selection: [RowsRequest.Parameter] = []
  /// The types in which the values of the filters are written.
  private var types: [String: ColumnType] = [:]
  /// A tail ends unless it gets a subscriber at once, so it is requested only when the stream runs.
  private lazy var tail = table.source.tails.feed(table.topic.id, on: session.loop) {
    TopicTail(table, on: session.loop)
  }
  private let subscriber: TopicTail.Subscriber
  private var phase = Phase.needsSnapshot
  /// The client has been sent all that precedes this place.
  private var sent: ChangeID
  /// True if the client has been sent a change, but not yet its `commit`.
  private var isInCommit = false

  init(
    _ projection: VisibleProjection, _ parameters: [RowsRequest.Parameter], lastEventID: String?,
    _ source: StreamSource,
    on loop: EventLoop
  ) throws {
    var parameters = parameters
    guard let index = parameters.firstIndex(where: { $0.name == "table" }) else {
      throw TablesError.invalid("the parameter table or query is missing")
    }
    let relation = try projection.relation(parameters.remove(at: index).value)
    guard let columns = projection.schema.changes[relation.name].map({ relation.key + $0 }) else {
      throw TablesError(
        404, "no_changes", "the changes of \(relation.name) are not published",
        hint: "add `-- @changes \(relation.name)` to its declaration or, for a built-in projection, "
          + "add \(projection.name).\(relation.name) to projections.changes")
    }
    var start = "start"
    var filters = [ChangeFilter]()
    for (name, value) in parameters {
      if name == "_from" {
        start = value
      } else if columns.contains(name), filters.count < columns.count {
        filters.append(try ChangeFilter(relation.column(requested: name), equals: value))
        selection.append(("\(name).eq", value))
        types[name] = relation.column(name)?.type
      } else {
        throw TablesError.invalid(
          "a stream cannot be filtered by \(Quoting.quoted(name))",
          hint: "it takes _from, and one value for each of \(columns.joined(separator: ", "))")
      }
    }
    // A browser repeats the first URL when it connects again, so the field takes precedence.
    if let lastEventID, !lastEventID.isEmpty { start = lastEventID }
    let resumed = ChangeID(start)
    guard resumed != nil || start == "start" || start == "now" else {
      throw TablesError.invalid("a stream begins at start, at now, or after the ID of one of its events")
    }

    let name = "\(TopicName.changesPrefix)\(projection.name).\(relation.name)"
    guard source.log.changeSources(of: name) != nil else {
      throw TablesError(503, "unavailable", "the change topic \(name) has not been created yet")
    }
    if projection.client.rights?.allows(.read, on: .topic(name)) == false {
      throw projection.client.denial(of: .tables, on: "\(projection.name).\(relation.name)")
    }
    let topic = try source.log.topic(TopicName(name))
    table = FollowedTable(projection: projection.name, name: relation.name, topic: topic, source: source)
    session = try StreamSession(projection.client, source, on: loop)
    subscriber = TopicTail.Subscriber(filters, waking: session.wakeup)
    sent = ChangeID(next: 0, in: topic)
    if start == "now" {
      phase = .starting(resumes: false)
    } else if let resumed, resumed.timeline == sent.timeline,
      resumed.next <= table.partition.extent().end.value
    {
      sent = resumed
      phase = .starting(resumes: true)
    }
  }

  var condition: TablesCondition { tail.condition }

  var hasEvents: Bool {
    get throws {
      if let failure = tail.failure { throw failure }
      return !subscriber.isLive || subscriber.hasPending || hasOutdatedFilters
    }
  }

  private var hasOutdatedFilters: Bool {
    guard !types.isEmpty, let relation = table.relation else { return false }
    return types.contains { relation.column($0.key)?.type != $0.value }
  }

  func subscribe() { tail.add(subscriber) }
  func unsubscribe() { tail.remove(subscriber) }

  func writeNext(_ response: ResponseWriter) async throws {
    if hasOutdatedFilters {
      try await response.write(ByteBuffer("id: start\n\n"))
      throw TablesError.schemaIsChanging(table.projection)
    }
    switch phase {
    case .needsSnapshot: try await writeSnapshot(response)
    case .starting(let resumes):
      let (next, positions) = try await table.lastCommit()
      if !resumes { sent.next = next }
      phase = .approaching(next: next, positions: positions)
    case .approaching(let next, _) where sent.next < next: try await catchUp(to: next, response)
    case .approaching(_, let positions):
      phase = .following
      try await response.write(sent.event("current", at: positions, in: table.source.log))
    case .following where subscriber.hasPending: try await write(subscriber.takePending(), response)
    case .following where subscriber.isLive:
      // The ID of a client whose rows do not change must stay ahead of compaction.
      sent.next = max(sent.next, tail.end)
      try await response.write(ByteBuffer(isInCommit ? ":\n\n" : "id: \(sent)\n\n"))
    case .following where sent.next < tail.end: try await catchUp(to: tail.end, response)
    case .following: tail.join(subscriber, isInCommit: isInCommit)
    }
  }

  private func writeSnapshot(_ response: ResponseWriter) async throws {
    let snapshot = try await TableSnapshot.take(of: table, selection, subscriber.filters, for: session)
    // The tail has not yet looked for revocations that precede these rows.
    if snapshot.next > tail.end { try await table.source.confirm() }
    try await response.write(ByteBuffer("id: start\nevent: reset\ndata: {}\n\n"))
    try await snapshot.forEachBlock { block in
      // A block may end within an event, so the connection is cut instead of sending `failure`.
      do { try requireRight() } catch {
        throw HTTPError(403, code: "forbidden", "the right to read the table was withdrawn")
      }
      if response.isDraining { throw CancellationError() }
      try await response.write(block)
    }
    sent.next = snapshot.next
    isInCommit = false
    phase = .approaching(next: snapshot.next, positions: snapshot.positions)
  }

  /// Writes the events of some batches from the topic.
  private func catchUp(to end: Int64, _ response: ResponseWriter) async throws {
    let memory = MemoryBudget.Reservation(table.source.service.memory, user: session.client.account)
    defer { memory.resize(to: 0) }
    guard let events = try await read(to: end, into: memory) else { return phase = .needsSnapshot }
    if events.isEmpty { return try await session.loop.sleep(for: StreamSession.checkInterval) }
    if end > tail.end { try await table.source.confirm() }
    try await write(events, response)
    await session.loop.yield()
  }

  /// Returns no events while other streams hold too much memory, and nil if a record is missing.
  private func read(to end: Int64, into memory: MemoryBudget.Reservation) async throws -> [ChangeEvent]? {
    try await table.source.reads.acquire()
    defer { table.source.reads.release() }
    guard memory.hasCapacity else { return [] }
    let events = try await table.events(in: sent.next..<end)
    memory.resize(to: events?.reduce(0) { $0 + $1.text.capacity } ?? 0)
    return events
  }

  private func write(_ events: [ChangeEvent], _ response: ResponseWriter) async throws {
    try requireRight()
    for event in events where event.offset >= sent.next {
      if event.matches(subscriber.filters) {
        isInCommit = true
        try await response.write(event.text)
      }
      if isInCommit, let commit = event.commit {
        isInCommit = false
        try await response.write(commit)
      }
      sent.next = event.offset + 1
    }
  }

  /// A new declaration may have added topics that the client must not read.
  private func requireRight() throws(TablesError) {
    if let denial = session.client.rights?.denial(of: .read, on: .topic(table.topic.name.text)) {
      throw TablesError(403, "forbidden", denial.description)
    }
  }
}
