import Core
import Database
import Declarations
import EventFields
import EventLog
import Publishing
import Runtime

/// The guard of a test, on tables that are thrown away afterwards. Each event is a request of its own.
///
/// `@unchecked Sendable`: it is used on the store's loop, by one call at a time.
final class TrialGuard: @unchecked Sendable {
  /// A timer that keeps moving its time by a little must not make a test endless.
  private static let timerEventsMaximum = 10_000

  /// The accepted records, as the log would have them.
  private(set) var accepted: [StoredRecord] = []
  private let declaration: Declaration
  private let store: Store
  private let partition: PartitionID
  private let decoder: HandlerDecoder
  private let runner: HandlerRunner
  private var timerEvents = 0
  /// The rows whose events were refused, by the type of their timer.
  private var refusedRows: [String: Set<DueWork.Row>] = [:]
  private var now: Int64 = 0

  /// - Parameter store: it has the tables of the declaration.
  init(_ declaration: Declaration, of topic: TopicName, in store: Store) {
    self.declaration = declaration
    self.store = store
    self.partition = PartitionID(topic, 0)
    self.decoder = HandlerDecoder(declaration, isForGuard: true)
    self.runner = HandlerRunner(declaration)
    runner.decider.isRepeatable = true
  }

  /// Takes steps of a test in one transaction, and returns for each step the cause for which an event was refused.
  func take(_ steps: ArraySlice<TestFile.Event>) async throws -> [String?] {
    try await store.loop.run { [self] in
      var causes: [String?] = []
      try await store.write(orThrow: { $0 as any Error }) { tables in
        for step in steps {
          let ofTimer = try await fireTimers(before: step.record, in: tables)
          now = step.record.timestamp
          let own = try await take(step, in: tables)
          causes.append(ofTimer ?? own)
        }
      }
      return causes
    }
  }

  private func take(_ step: TestFile.Event, in tables: Tables) async throws -> String? {
    switch step.source {
    case .clock: return nil
    case .client:
      return try await decide(step.record.record, before: step.record, isOfClient: true, in: tables)
    case .target(let call, let response):
      let key = step.record.record.key?.utf8Text
      guard
        let row = try await dueRows(of: call, at: now, in: tables).first(where: {
          key ?? $0.keyText == $0.keyText
        })
      else { return "no row of \(call.label) is due; move the time with @at" }
      return try await decide(record(of: call.event(for: row, response)), before: step.record, in: tables)
    }
  }

  /// Appends the events of the timers that are due by the time of a step, each at its own time.
  private func fireTimers(before step: StoredRecord, in tables: Tables) async throws -> String? {
    var firstCause: String?
    while true {
      var due: [(timer: DueWork, row: DueWork.Row)] = []
      for timer in declaration.dueWork where timer.target == nil {
        let rows = try await dueRows(of: timer, at: step.timestamp, in: tables)
        if let row = rows.first(where: { refusedRows[timer.type]?.contains($0) != true }) {
          due.append((timer, row))
        }
      }
      guard let (timer, row) = due.min(by: { $0.row.time < $1.row.time }) else { return firstCause }
      guard timerEvents < Self.timerEventsMaximum else {
        return "the timers of the test fire more than \(Self.timerEventsMaximum) times"
      }
      now = min(max(now, row.time), step.timestamp)
      if let cause = try await decide(record(of: timer.event(for: row)), before: step, in: tables) {
        refusedRows[timer.type, default: []].insert(row)
        firstCause = firstCause ?? "\(timer.label): \(cause)"
      }
      timerEvents += 1
    }
  }

  /// The stores differ in the order of rows with equal times, so this sorts them.
  private func dueRows(of work: DueWork, at time: Int64, in tables: Tables) async throws -> [DueWork.Row] {
    try await work.rows(upTo: work.count(dueAt: time, in: tables.reader), in: tables.reader).sorted {
      ($0.time, $0.keyText, $0.idText) < ($1.time, $1.keyText, $1.idText)
    }
  }

  private func record(of event: AppendRequest.Event) -> Record {
    var record = Record(key: event.key, value: event.value, timestamp: now)
    if let header = declaration.inputs[0].typeHeader, let type = event.type {
      record.headers.append(RecordHeader(key: header, value: ByteBuffer(type)))
    }
    return record
  }

  /// Returns the cause if the event is refused.
  private func decide(_ new: Record, before step: StoredRecord, isOfClient: Bool = false, in tables: Tables)
    async throws -> String?
  {
    let offset = step.offset + Int64(timerEvents)
    var decoded = DecodedEvents()
    _ = try decoder.decode(
      RecordBatch(read: [StoredRecord(offset: offset, timestamp: now, record: new)], before: offset + 1),
      offset..<offset + 1, of: partition, into: &decoded)
    if isOfClient, let cause = decoded.reservation(of: 0, in: declaration) { return cause }
    if let fault = decoded.faults[0] { return fault.explanation + (fault.value.map { ": \($0)" } ?? "") }
    if let cause = decoded.missingHandler(of: 0) { return cause }
    var cause: String?
    try await runner.writer.write(to: tables) { () throws(DatabaseError) in
      try await runner.writer.attempt { () throws(DatabaseError) in
        try await runner.decide(decoded, 0..<1, within: DecisionRoom(), in: tables) { _ in true }
      } onRejection: { error in
        cause = "\(runner.decider.refusal(after: error).message) (\(runner.failedHandler ?? "a handler"))"
      }
    }
    if let cause { return cause }
    var record = new
    record.headers.removeAll { $0.key == DecidedField.header }
    if let header = runner.decider.headers[0] {
      record.headers.append(RecordHeader(key: DecidedField.header, value: header))
    }
    accepted.append(StoredRecord(offset: offset, timestamp: now, record: record))
    return nil
  }
}
