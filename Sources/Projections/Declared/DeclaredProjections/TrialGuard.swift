import Core
import Database
import Declarations
import EventFields
import EventLog
import Publishing
import Runtime

/// The guard of a test, on tables that are thrown away afterwards. Each event is a request of its own.
final class TrialGuard: Sendable {
  enum Verdict: Sendable {
    /// The record as the log would have it.
    case accepted(StoredRecord)
    case refused(cause: String)
  }

  private let store: Store
  private let partition: PartitionID
  /// Used on the store's loop, by one call at a time.
  private let handlers: ThreadConfined<(decoder: HandlerDecoder, runner: HandlerRunner)>

  /// - Parameter store: it has the tables of the declaration.
  init(_ declaration: Declaration, of topic: TopicName, in store: Store) {
    let runner = HandlerRunner(declaration)
    runner.decider.isRepeatable = true
    self.store = store
    self.partition = PartitionID(topic, 0)
    self.handlers = ThreadConfined((HandlerDecoder(declaration, isForGuard: true), runner))
  }

  /// Decides records in one transaction.
  func decide(_ records: [StoredRecord]) async throws -> [Verdict] {
    try await store.loop.run { [self] in
      var verdicts: [Verdict] = []
      try await store.write(orThrow: { $0 as any Error }) { tables in
        verdicts = []
        for record in records { verdicts.append(try await decide(record, in: tables)) }
      }
      return verdicts
    }
  }

  private func decide(_ given: StoredRecord, in tables: Tables) async throws -> Verdict {
    let runner = handlers.value.runner
    let end = given.offset + 1
    var decoded = DecodedEvents()
    _ = try handlers.value.decoder.decode(
      RecordBatch(read: [given], before: end), given.offset..<end, of: partition, into: &decoded)
    if let fault = decoded.faults[0] {
      return .refused(cause: fault.explanation + (fault.value.map { ": \($0)" } ?? ""))
    }
    if let cause = decoded.missingHandler(of: 0) { return .refused(cause: cause) }
    var cause: String?
    try await runner.writer.write(to: tables) { () throws(DatabaseError) in
      try await runner.writer.attempt { () throws(DatabaseError) in
        try await runner.decide(decoded, 0..<1, within: DecisionRoom(), in: tables) { _ in true }
      } onRejection: { error in
        cause = "\(runner.decider.refusal(after: error).message) (\(runner.failedHandler ?? "a handler"))"
      }
    }
    if let cause { return .refused(cause: cause) }
    var record = given.record
    record.headers.removeAll { $0.key == DecidedField.header }
    if let header = runner.decider.headers[0] {
      record.headers.append(RecordHeader(key: DecidedField.header, value: header))
    }
    return .accepted(StoredRecord(offset: given.offset, timestamp: given.timestamp, record: record))
  }
}
