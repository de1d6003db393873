import Core
import Database
import Declarations
import EventFields
import EventLog
import Publishing
import Runtime

/// Decides one round of requests for a guarded topic, as if they had come one after another.
///
/// The records pass through the handlers with their requirements and decisions, at the offsets and with the times that they will have in
/// the log. Many requests run together. When the tables refuse one, the run is undone and repeated without that request.
final class Guard {
  /// The transaction has to be rolled back, and `decide` has to be called again.
  struct Repetition: Error {}

  /// The time for the events of timers and calls in one round, for which the next round's clients have to wait.
  private static let nodeTimeMaximum = Duration.milliseconds(250)

  private let requests: [PendingAppend]
  private let empty: AppendDraft
  private let first: Int64
  private let settings: TopicSettings
  private let declaration: Declaration
  private let claims: ClaimNames
  private let decoder: HandlerDecoder
  private let runner: HandlerRunner
  private let projection: DeclaredProjection
  private var refusals: [Int: AppendRequest.Refusal] = [:]
  /// The request whose handlers are running, and the time at which they began.
  private var running: (request: Int, began: MonotonicInstant)?
  private var nodeTime = Duration.zero
  /// The request that has used up the time of the timers and calls. Their later requests have to come again.
  private var lastOfNode: Int?

  private var now: MonotonicInstant { projection.context.time.monotonic }

  /// - Parameter first: the offset that the first record will have.
  init(
    _ requests: [PendingAppend], _ empty: AppendDraft, from first: Int64, within settings: TopicSettings,
    _ declaration: Declaration, _ claims: ClaimNames, _ decoder: HandlerDecoder, _ runner: HandlerRunner,
    of projection: DeclaredProjection
  ) {
    self.projection = projection
    self.claims = claims
    self.requests = requests
    self.empty = empty
    self.first = first
    self.settings = settings
    self.declaration = declaration
    self.decoder = decoder
    self.runner = runner
  }

  /// Leaves the effects of the accepted events in the open transaction.
  func decide(in tables: Tables, for publishers: [ChangePublisher]) async throws -> (
    draft: AppendDraft, events: DecodedEvents
  ) {
    var accepted = (draft: empty, events: DecodedEvents())
    try await accepted.draft.prepare(for: requests, reading: tables.reader)
    var tried = accepted

    do {
      try await runner.writer.write(to: tables) { () throws(DatabaseError) in
        var window = requests.count
        while case let start = accepted.draft.requestCount, start < requests.count {
          tried = accepted
          for index in start..<min(requests.count, start + window) {
            if refusals[index] == nil { refusals[index] = pause(of: index) }
            if let refusal = refusals[index] {
              tried.draft.refuse(refusal)
            } else {
              tried.draft.add(requests[index])
            }
          }
          if let refused = try await run(&tried, in: tables) {
            window = refused - start + 1
          } else {
            accepted = tried
            window = window * 2
          }
        }
      }
    } catch {
      _ = try refuse(after: error, in: tried.draft)
      throw Repetition()
    }
    try requirePublishable(accepted.draft, by: publishers)
    return accepted
  }

  /// An accepted event whose changes cannot be published would stop the tables for good.
  private func requirePublishable(_ draft: AppendDraft, by publishers: [ChangePublisher]) throws(Repetition) {
    let reason = "the changed rows are too large to be published"
    if runner.writer.hasDroppedChanges {
      let starts = draft.origins.indices.filter { draft.origins[$0].event == 0 }
      for start in starts.suffix(max(1, starts.count - 1)) {
        _ = refuse(start, in: draft, start == 0 ? .tooLarge : .busy, reason)
      }
      if !starts.isEmpty { throw Repetition() }
    }
    for (index, change) in runner.writer.changes where !publishers.allSatisfy({ $0.fits(change) }) {
      _ = refuse(index, in: draft, .tooLarge, reason)
      throw Repetition()
    }
  }

  /// Decodes and applies the new records of a draft. If a request is refused, none of them has an effect, and its index is returned.
  private func run(_ tried: inout (draft: AppendDraft, events: DecodedEvents), in tables: Tables)
    async throws(DatabaseError) -> Int?
  {
    let new = tried.events.events.count..<tried.draft.records.count
    if new.isEmpty { return nil }
    if let refused = try decode(new, of: tried.draft, into: &tried.events) { return refused }
    let events = tried.events
    for index in new where !claims.all.isEmpty {
      tried.draft.removeClaims(
        from: index, except: claims.stored(withType: events.types[events.events[index].type]))
    }
    let draft = tried.draft
    let room =
      declaration.schema.decidedFields.isEmpty && claims.all.isEmpty
      ? DecisionRoom() : draft.room(in: settings)
    if let refused = refuseExcess(among: new, of: draft, room) { return refused }
    // Later requests must not see the effects of an outdated request, which is refused in any case.
    let outdated = draft.firstOutdated.map { draft.origins[$0].request }
    let decided = new.prefix { draft.origins[$0].request <= outdated ?? .max }
    var refused: Int?
    func apply() async throws(DatabaseError) {
      try await runHandlers(for: decided, of: events, draft, within: room, in: tables)
      guard let record = draft.firstOutdated else { return }
      try await tables.flush()
      refused = refuse(record, in: draft, .wrongVersion, "the key has another version")
      throw .rejected(.requirement)
    }
    // Most rounds have no refusal, and need not pay for a savepoint.
    if refusals.isEmpty && outdated == nil {
      try await apply()
    } else {
      try await runner.writer.attempt(apply) { error throws(DatabaseError) in
        if refused == nil { refused = try refuse(after: error, in: draft) }
      }
    }
    if refused == nil && !runner.decider.headers.isEmpty {
      tried.draft.add(decided: runner.decider.headers)
      tried.events.decided.merge(runner.decider.headers) { $1 }
    }
    return refused
  }

  /// Runs the handlers, with one timeout for each request, and charges the time of each request to its sender.
  private func runHandlers(
    for range: Range<Int>, of events: DecodedEvents, _ draft: AppendDraft, within room: DecisionRoom,
    in tables: Tables
  ) async throws(DatabaseError) {
    running = range.first.map { (draft.origins[$0].request, now) }
    defer { chargeTime() }
    try await runner.decide(events, range, within: room, in: tables) { index in
      let request = draft.origins[index].request
      if let running, running.request == request { return now.since(running.began) <= runner.timeout }
      chargeTime()
      refusals[request] = pause(of: request)
      running = (request, now)
      return refusals[request] == nil
    }
  }

  private func chargeTime() {
    guard let (request, began) = running.take() else { return }
    let time = now
    if let user = requests[request].request.endUser {
      projection.budgets.withLock { $0.charge(time.since(began), to: user, at: time) }
    } else if requests[request].isOfNode {
      nodeTime += time.since(began)
      if nodeTime > Self.nodeTimeMaximum { lastOfNode = lastOfNode ?? request }
    }
  }

  /// The refusal for a request whose sender has had too much of the guard's time; nil for any other request.
  private func pause(of request: Int) -> AppendRequest.Refusal? {
    if requests[request].isOfNode && request > lastOfNode ?? .max {
      return .init(.busy, "the timers and calls have had their time in this round")
    }
    guard let user = requests[request].request.endUser,
      projection.budgets.withLock({ $0.isPaused(user, at: now) })
    else { return nil }
    return .init(
      .busy, "the rules have taken too long for the caller's last requests, so this one was not carried out")
  }

  /// The size of a request was checked without the claims that its events keep.
  private func refuseExcess(among new: Range<Int>, of draft: AppendDraft, _ room: DecisionRoom) -> Int? {
    if claims.all.isEmpty { return nil }
    if let index = new.first(where: { room.inRecord($0) < 0 }) {
      return refuse(
        index, in: draft, .tooLarge,
        "an event with its claims has at most \(settings.recordBytesMaximum) bytes")
    }
    guard room.inBatch < 0 else { return nil }
    return refuse(
      new.upperBound - 1, in: draft, room.isShared ? .busy : .tooLarge,
      "the events with their claims do not fit in a batch")
  }

  private func decode(_ new: Range<Int>, of draft: AppendDraft, into events: inout DecodedEvents)
    throws(DatabaseError) -> Int?
  {
    let records = new.map {
      StoredRecord(offset: first + Int64($0), timestamp: draft.time, record: draft.records[$0])
    }
    let end = first + Int64(new.upperBound)
    do {
      _ = try decoder.decode(
        RecordBatch(read: records, before: end), first..<end, of: draft.partition, into: &events)
    } catch {
      throw .inconsistent(reason: "new events cannot be encoded: \(error)")
    }
    for index in new {
      guard index < events.events.count else {
        let isAlone = draft.origins[index].request == draft.origins[0].request
        return refuse(
          index, in: draft, isAlone ? .tooLarge : .busy, "the fields of the events need too much memory")
      }
      let pending = requests[draft.origins[index].request]
      if !pending.isOfNode, let cause = events.reservation(of: index, in: declaration) {
        return refuse(index, in: draft, .forbidden, cause)
      }
      if let cause = events.faults[index]?.cause {
        let needsToken = ["_caller ", "_claims.", "_header.\(EventInput.callerHeader) "].contains(
          where: cause.hasPrefix)
        return needsToken && pending.request.caller == nil
          ? refuse(
            index, in: draft, .unauthenticated,
            "the event depends on its caller, so it needs a token with the grant \(declaration.name)=append")
          : refuse(index, in: draft, .rejected, cause)
      }
      if let cause = events.missingHandler(of: index) { return refuse(index, in: draft, .rejected, cause) }
    }
    return nil
  }

  /// Throws the error again unless an event has caused it.
  private func refuse(after error: DatabaseError, in draft: AppendDraft) throws(DatabaseError) -> Int {
    switch error {
    case .rejected, .exceeded(.time), .exceeded(.memory): break
    default: throw error
    }
    guard let index = runner.failedEvent, draft.origins.indices.contains(index) else { throw error }
    // `runHandlers` has stopped before a paused request.
    if refusals[draft.origins[index].request] != nil { return draft.origins[index].request }
    let refusal = runner.decider.refusal(after: error)
    return refuse(index, in: draft, refusal.code, refusal.message, constraint: refusal.constraint)
  }

  private func refuse(
    _ record: Int, in draft: AppendDraft, _ code: AppendRequest.Refusal.Code, _ message: String,
    constraint: String? = nil
  ) -> Int {
    let (request, event) = draft.origins[record]
    precondition(refusals[request] == nil, "each repetition has one request less")
    refusals[request] = .init(code, message, event: event, constraint: constraint)
    return request
  }
}

/// The claims of tokens that the handlers of a declaration read.
struct ClaimNames {
  let all: Set<String>
  /// The claims that a replay reads, by the type of the event. The handlers of all other events are under nil.
  private var replayed: [String?: Set<String>] = [:]

  init(_ declaration: Declaration) {
    all = Set(declaration.handlers.flatMap(\.callerFields).compactMap(\.path.claim))
    for handler in declaration.handlers {
      let types: [String?] = if case .types(let types) = handler.selector.events { types } else { [nil] }
      for type in types {
        replayed[type, default: []].formUnion(handler.storedCallerFields.compactMap(\.path.claim))
      }
    }
  }

  func stored(withType type: String) -> Set<String> { replayed[type] ?? replayed[nil] ?? [] }
}

extension DecodedEvents {
  /// The reason for refusing a client's event that has the type of a timer or a call; nil for any other event.
  func reservation(of index: Int, in declaration: Declaration) -> String? {
    let work = declaration.dueWork.first { $0.type == types[events[index].type] }
    return work.map { "only the node appends the events of \($0.label)" }
  }

  /// The reason for refusing an event of an unknown type; nil if the type is known.
  func missingHandler(of index: Int) -> String? {
    guard events[index].isUnknown else { return nil }
    let type = types[events[index].type]
    return "no handler takes \(type.isEmpty ? "events without a type" : "the type \(Quoting.quoted(type))")"
  }
}
