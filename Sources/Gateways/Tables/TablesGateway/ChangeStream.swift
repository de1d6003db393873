import Core
import Database
import HTTP
import HTTPServer
import JSON
import Log
import Publishing
import Runtime

/// The parts that all streams of a node share.
final class ChangeSource: Sendable {
  let log: EventLog
  /// Brings the log and the principals of a node up to date with its cluster.
  let confirm: @Sendable () async throws -> Void
  fileprivate let memory: MemoryBudget
  fileprivate let places: MemoryBudget
  fileprivate let tails = TopicTails()
  /// Limits the batches that have been read, but not yet counted in `memory`.
  fileprivate let reads = AsyncSemaphore(permits: 2)

  init(_ log: EventLog, _ service: QueryService, confirm: @escaping @Sendable () async throws -> Void) {
    (self.log, self.confirm, memory) = (log, confirm, service.memory)
    places = MemoryBudget(bytesMaximum: service.limits.streamsMaximum, uncountedBytes: 0)
  }
}

/// The changes of one table for one client, as server-sent events.
///
/// A stream reads the topic itself until it has reached the `TopicTail`, and from then on gets its events from there. If the client
/// falls behind, the stream returns to reading the topic, so a slow client holds little memory and loses nothing.
///
/// `@unchecked Sendable`: confined to the event loop of its connection.
final class ChangeStream: @unchecked Sendable {
  static let mediaType = "text/event-stream"
  /// The first bytes of a stream. Browsers would otherwise wait three seconds before they connect again.
  static let preamble = "retry: 1000\n\n"

  /// The interval at which a stream looks for a revocation or the node's shutdown.
  private static let checkInterval = Duration.seconds(1)
  private static let heartbeatInterval = Duration.seconds(10)
  private static let readBytes = 256 << 10

  private let source: ChangeSource
  private let client: TablesClient
  private let topic: Topic
  private let table: String
  /// A tail ends unless it gets a subscriber at once, so it is requested only when the stream runs.
  private lazy var tail = source.tails.tail(of: topic, table: table, source, on: loop)
  private let subscriber: TopicTail.Subscriber
  private let place: MemoryBudget.Reservation
  private let loop: EventLoop
  /// The client has been sent all that precedes this place.
  private var sent: ChangeID
  private var needsReset = false
  /// The end of the topic at the time of the request; nil once the client has reached it.
  private var initialEnd: Int64?
  /// The time of the next heartbeat; nil until the preamble has been sent.
  private var heartbeat: MonotonicInstant?
  private var generation: Int?
  private var position: String?

  init(
    _ projection: VisibleProjection, _ parameters: [RowsRequest.Parameter], lastEventID: String?,
    _ source: ChangeSource,
    on loop: EventLoop
  ) throws {
    var parameters = parameters
    guard let index = parameters.firstIndex(where: { $0.name == "table" }) else {
      throw TablesError.invalid("the parameter table is missing")
    }
    let relation = try projection.relation(parameters.remove(at: index).value)
    guard let columns = projection.schema.changes[relation.name].map({ relation.key + $0 }) else {
      throw TablesError(
        404, "no_changes", "the changes of \(relation.name) are not published",
        hint: "add `-- @changes \(relation.name)` to its declaration or, for a built-in projection, "
          + "add \(projection.name).\(relation.name) to projections.changes")
    }
    var (start, filters) = ("start", [ChangeFilter]())
    for (name, value) in parameters {
      if name == "_from" {
        start = value
      } else if columns.contains(name), filters.count < columns.count {
        filters.append(ChangeFilter(name, equals: try relation.column(requested: name).value(of: value)))
      } else if name != "_token" {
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
    place = MemoryBudget.Reservation(source.places, user: projection.client.account)
    guard place.tryResize(to: 1) else { throw TablesError.busy("too many streams are open") }

    (self.source, client, self.loop) = (source, projection.client, loop)
    subscriber = TopicTail.Subscriber(filters, on: loop)
    (self.topic, table) = (topic, relation.name)
    let extent = topic.partitions[0].extent()
    initialEnd = extent.end.value
    sent = ChangeID(
      next: (start == "now" ? extent.end : extent.first).value, time: loop.time.wall.seconds, in: topic)
    guard let resumed else { return }
    // An offset that two timelines share is not enough, since compaction may have hidden rows for the sake of lost changes.
    if resumed.timeline == sent.timeline, (extent.first.value...extent.end.value).contains(resumed.next) {
      (sent.next, sent.time) = (resumed.next, min(resumed.time, sent.time))
    } else {
      needsReset = true
    }
  }

  /// Sends events until the client disconnects, loses its right, or the node stops.
  func run(_ response: ResponseWriter) async throws {
    tail.add(subscriber)
    defer { tail.remove(subscriber) }
    while !response.isDraining && !isRevoked && !Task.isCancelled {
      if let failure = tail.failure { throw failure }
      if !subscriber.isLive || subscriber.hasPending || loop.now >= heartbeat ?? loop.now {
        // A task keeps the memory of its deepest call, so the one that lasts only waits.
        try await loop.run { try await self.sendNext(response) }
      } else if await subscriber.wakeup.wait(until: loop.deadline(in: Self.checkInterval)) == .cancelled {
        return
      }
    }
  }

  private var isRevoked: Bool { client.rights?.isRevoked == true }

  private func sendNext(_ response: ResponseWriter) async throws {
    if heartbeat == nil {
      try await response.write(ByteBuffer(Self.preamble))
    } else if !subscriber.isLive {
      try await catchUp(response)
    } else if subscriber.hasPending {
      try await send(subscriber.takePending(), response)
    } else {
      try await response.write(progress())
    }
    try await response.flush()
    heartbeat = loop.deadline(in: Self.heartbeatInterval)
  }

  /// The event `current`, and later only an ID. That keeps proxies from closing the connection, and the ID of a client whose rows do
  /// not change from expiring.
  private func progress() -> ByteBuffer {
    if tail.end.next >= sent.next { sent = tail.end }
    guard initialEnd.take() != nil else { return ByteBuffer("id: \(sent)\n\n") }
    let data: JSONValue = ["at": position.map { .string($0) } ?? .null]
    return ByteBuffer("id: \(sent)\nevent: current\ndata: \(data.text())\n\n")
  }

  /// Sends some batches from the topic, or joins the tail.
  private func catchUp(_ response: ResponseWriter) async throws {
    let (partition, now) = (topic.partitions[0], loop.time.wall.seconds)
    let extent = partition.extent()
    // Compaction may have removed deletions that the client has not seen.
    if needsReset
      || sent.next < extent.end.value && .seconds(now - sent.time) > partition.settings.tombstoneRetention
    {
      (sent.next, sent.time) = (extent.first.value, now)
      (needsReset, initialEnd, generation) = (false, extent.end.value, nil)
      return try await response.write(ByteBuffer("id: start\nevent: reset\ndata: {}\n\n"))
    }
    if sent.next >= max(tail.end.next, initialEnd ?? 0) {
      subscriber.isLive = true
      if initialEnd != nil { try await response.write(progress()) }
      return
    }
    let memory = MemoryBudget.Reservation(source.memory, user: client.account)
    defer { memory.resize(to: 0) }
    guard let (events, next) = try await readBatches(of: partition, into: memory) else {
      return try await loop.sleep(for: Self.checkInterval)
    }
    // The tail has not yet looked for revocations that precede these records.
    if next > tail.end.next { try await source.confirm() }
    try await send(events, response)
    sent.next = next
    await loop.yield()
  }

  /// Returns the client's events in the next batches, and the offset after them; nil while other streams hold too much memory.
  private func readBatches(of partition: Partition, into memory: MemoryBudget.Reservation) async throws -> (
    [ChangeEvent], Int64
  )? {
    try await source.reads.acquire()
    defer { source.reads.release() }
    guard memory.hasCapacity else { return nil }
    var (events, bytes, next) = ([ChangeEvent](), 0, partition.extent().end.value)
    var subscription = try await partition.subscribe(from: .offset(LogOffset(sent.next)))
    while bytes < Self.readBytes, let batch = try await subscription.nextIfAny() {
      events += try ChangeEvent.events(in: batch, from: sent, table: table).filter {
        $0.matches(subscriber.filters)
      }
      (bytes, next) = (bytes + batch.bytes.count, subscription.nextOffset.value)
    }
    memory.resize(to: events.reduce(0) { $0 + $1.text.capacity })
    return (events, next)
  }

  private func send(_ events: [ChangeEvent], _ response: ResponseWriter) async throws {
    // A new declaration may have added topics that the client must not read.
    if let denial = client.rights?.denial(of: .read, on: .topic(topic.name.text)) {
      throw TablesError(403, "forbidden", denial.description)
    }
    for event in events where event.id.next > sent.next {
      if let generation, generation != event.generation {
        try await response.write(
          ByteBuffer("event: generation\ndata: {\"generation\":\(event.generation)}\n\n"))
      }
      try await response.write(event.text)
      (sent.next, sent.time) = (event.id.next, max(sent.time, event.id.time))
      (generation, position) = (event.generation, event.position)
    }
  }
}
