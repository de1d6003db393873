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

  private let requests: [PendingAppend]
  private let empty: AppendDraft
  private let first: Int64
  private let settings: TopicSettings
  private let declaration: Declaration
  private let decoder: HandlerDecoder
  private let runner: HandlerRunner
  private var refusals: [Int: AppendRequest.Refusal] = [:]

  /// - Parameter first: the offset that the first record will have.
  init(
    _ requests: [PendingAppend], _ empty: AppendDraft, from first: Int64, within settings: TopicSettings,
    _ declaration: Declaration, _ decoder: HandlerDecoder, _ runner: HandlerRunner
  ) {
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
    var tried = (draft: empty, events: DecodedEvents())

    do {
      try await runner.writer.write(to: tables) { () throws(DatabaseError) in
        var window = requests.count
        while case let start = accepted.draft.requestCount, start < requests.count {
          tried = accepted
          for index in start..<min(requests.count, start + window) {
            if let refusal = refusals[index] {
              tried.draft.refuse(refusal)
            } else {
              try await tried.draft.add(requests[index], reading: tables.reader)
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
    let draft = tried.draft
    let new = tried.events.events.count..<draft.records.count
    if new.isEmpty { return nil }
    if let refused = try decode(new, of: draft, into: &tried.events) { return refused }
    let events = tried.events
    let room = declaration.schema.decidedFields.isEmpty ? DecisionRoom() : draft.room(in: settings)
    func apply() async throws(DatabaseError) {
      try await runner.decide(events, new, within: room, in: tables) { draft.origins[$0].event == 0 }
    }
    var refused: Int?
    // Most rounds have no refusal, and need not pay for a savepoint.
    if refusals.isEmpty {
      try await apply()
    } else {
      try await runner.writer.attempt(apply) { error throws(DatabaseError) in
        refused = try refuse(after: error, in: draft)
      }
    }
    if refused == nil && !runner.decider.headers.isEmpty {
      tried.draft.add(decided: runner.decider.headers)
      tried.events.decided.merge(runner.decider.headers) { $1 }
    }
    return refused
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
      if let cause = events.faults[index]?.cause {
        return cause.hasPrefix("_header.\(EventInput.callerHeader) ")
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

extension DecodedEvents {
  /// The reason for refusing an event of an unknown type; nil if the type is known.
  func missingHandler(of index: Int) -> String? {
    guard events[index].isUnknown else { return nil }
    let type = types[events[index].type]
    return "no handler takes \(type.isEmpty ? "events without a type" : "the type \(Quoting.quoted(type))")"
  }
}
