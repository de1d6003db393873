import Capture
import Core
import Database
import Declarations
import EventFields
public import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// An event that does not match its signature, or that the tables have refused.
public struct RejectedEvent: Hashable, Sendable {
  public let partition: PartitionID
  public let offset: Int64
  public let type: String
  public let cause: String
}

/// The largest unit that ends at a point in the order of events.
enum Boundary: Comparable {
  /// A Kafka transaction is partly applied.
  case withinTransaction
  case event
  case batch
}

/// Events whose values are ready for the statements of their handlers.
struct DecodedEvents: Sendable {
  struct Event {
    /// Indexes into `partitions` and `types`.
    let partition, type: Int
    let offset: Int64
    /// Indexes into `runs`; empty once the event is rejected.
    var runs: Range<Int>
    let isUnknown: Bool
    /// The point after the event.
    var boundary = Boundary.event
  }

  struct Fault {
    /// The label of the metric.
    let kind: String
    /// It is the same in both stores, and has no value of the event.
    let cause: String
    /// The handler and the constraint, if the tables have refused the event.
    var detail: String?
    /// The offending value, which only trials show.
    var value: String?

    var explanation: String { detail.map { "\(cause) (\($0))" } ?? cause }
  }

  var events: [Event] = []
  var runs = HandlerRuns()
  var partitions: [PartitionID] = []
  /// Events without a type have the empty one.
  var types: [String] = []
  var faults: [Int: Fault] = [:]
  /// The key of each event, if the topic is guarded.
  var keys: [(history: KeyHistory, version: Int64)?] = []
  var receipts: [Int: (Receipt, time: Int64)] = [:]
  /// The headers with decided values, at least of the events with receipts.
  var decided: [Int: ByteBuffer] = [:]
  /// The digests of the guard's rounds, each with the index of the round's last event.
  var digests: [(last: Int, digest: BatchDigest)] = []
  var traced = TracedEvents()
  fileprivate var typeIndexes: [String: Int] = [:]
  fileprivate var bytes = 0

  /// True if this is enough for a transaction.
  var isEnough: Bool { events.count >= 16_384 || bytes + runs.byteCount >= 16 << 20 }
  /// True if no more events fit, even to complete a batch or a Kafka transaction.
  var isFull: Bool { events.count >= 131_072 || bytes + runs.byteCount >= 32 << 20 }

  /// The end of the longest prefix of a range that ends at a boundary.
  func last(_ boundary: Boundary, in range: Range<Int>) -> Int {
    range.last { events[$0].boundary >= boundary }.map { $0 + 1 } ?? range.lowerBound
  }

  func rejected(_ index: Int, because cause: String) -> RejectedEvent {
    let event = events[index]
    return RejectedEvent(
      partition: partitions[event.partition], offset: event.offset, type: types[event.type], cause: cause)
  }

  fileprivate mutating func index(ofType type: String) -> Int {
    if let last = events.last?.type, types[last] == type { return last }
    if let known = typeIndexes[type] { return known }
    typeIndexes[type] = types.count
    // No store accepts a zero byte in a text.
    types.append(type.utf8.contains(0) ? Quoting.quoted(type) : type)
    return types.count - 1
  }
}

extension Declaration.Handler {
  fileprivate var place: String { "@\(directive) \(label) in line \(line)" }

  /// The values of one run.
  fileprivate var parameterNames: [String] { Set(statements.flatMap { $0.parameters.map(\.name) }).sorted() }

  /// The values of one run that the guard takes from the event.
  var guardParameterNames: [String] {
    Set(guardSteps.flatMap { $0.statement.parameters.map(\.name) })
      .intersection(selector.parameters.map(\.name)).sorted()
  }
}

/// The first half of applying events, which needs no tables and may run on another thread.
final class HandlerDecoder {
  private var decoder: EventDecoder
  private let topics: [TopicName]
  private let isGuarded: Bool
  /// The translators of the inputs in the format `captured`.
  private var captured: [CapturedJSON?]
  private var prepared: Set<PartitionID> = []
  private let partitioning: Partitioning?

  /// - Parameters:
  ///   - isForGuard: true for events that have yet to be decided, whose runs are for `HandlerRunner.decide`.
  ///   - checksPartitions: true to reject the events that are not in the partition of their key. The events of tests have no partition.
  init(_ declaration: Declaration, isForGuard: Bool = false, checksPartitions: Bool = false) {
    partitioning = checksPartitions ? declaration.partitioning : nil
    topics = declaration.topics
    isGuarded = declaration.guardedTopic != nil
    captured = declaration.inputs.map { $0.format == .captured ? CapturedJSON() : nil }
    let handlers = declaration.handlers.map { handler -> EventDecoder.Handler in
      isForGuard
        ? (handler.selector, handler.guardParameterNames) : (handler.replaySelector, handler.parameterNames)
    }
    decoder = EventDecoder(
      inputs: declaration.inputs, handlers: handlers, ignoring: declaration.ignoredTypes,
      schemas: declaration.schemas)
    decoder.foreignOffsets = declaration.schema.foreignOffsets
  }

  /// Before the first rows of a captured topic, reads the descriptions of tables that precede them.
  func prepare(for partition: PartitionID, at offset: Int64, in log: EventLog) async throws {
    guard let input = topics.firstIndex(of: partition.topic), captured[input] != nil,
      !prepared.contains(partition)
    else { return }
    var earlier = try await log.partition(partition).subscribe(from: .beginning)
    captured[input] = try await CapturedJSON(of: partition.topic, in: log.events)
    while let batch = try await earlier.nextIfAny(), batch.header.baseOffset < offset {
      try Task.checkCancellation()
      try captured[input]?.learn(from: batch, of: partition)
      await EventLoop.current?.yield()
    }
    prepared.insert(partition)
  }

  /// Decodes some offsets of a batch until the output is full, and returns the offset at which to continue.
  func decode(
    _ batch: RecordBatch, _ offsets: Range<Int64>, of partition: PartitionID, into output: inout DecodedEvents
  )
    throws(LogError) -> Int64
  {
    guard let input = topics.firstIndex(of: partition.topic) else { throw .unknownTopic(partition.topic) }
    if output.partitions.last != partition { output.partitions.append(partition) }
    do throws(RecordError) {
      let payload = try batch.payload()
      var records = RecordIterator(batch.header, payload: payload.readable)
      while let record = try records.next() {
        if record.offset < offsets.lowerBound { continue }
        if record.offset >= offsets.upperBound { break }
        if output.isFull { return record.offset }
        let first = output.runs.runs.count
        var isUnknown = false
        do throws(FieldError) {
          let outcome =
            if case .change(let change)? = captured[input]?.translate(record.owned()) {
              try decoder.decode(change, input: input, partition: partition.index, into: &output.runs)
            } else {
              try decoder.decode(record, input: input, partition: partition.index, into: &output.runs)
            }
          isUnknown = outcome == .unknown
        } catch {
          output.faults[output.events.count] = .init(
            kind: error.kind.rawValue, cause: error.message, value: error.value)
        }
        var runs = first..<output.runs.runs.count
        if let partitioning, !runs.isEmpty {
          var index: Int?
          if let key = record.key { index = partitioning.index(of: ByteBuffer(copying: key)) }
          if index != partition.index {
            runs = 0..<0
            output.faults[output.events.count] = .init(
              kind: "partition",
              cause: index == nil
                ? "the event has no key"
                : "the key belongs to another partition; produce with the partitioner murmur2")
          }
        }
        if isGuarded {
          if let key = record.key {
            let version = record.header(AppendDraft.versionHeader).flatMap { Int64($0.utf8Text) }
            output.keys.append((KeyHistory(of: ByteBuffer(copying: key)), version ?? 0))
          } else {
            output.keys.append(nil)
          }
          if let digest = record.header(EventInput.digestHeader).flatMap(BatchDigest.init(parsing:)) {
            output.digests.append((output.events.count, digest))
          }
        }
        if var receipt = Receipt(in: record) {
          // The last event of a request gets the versions of all.
          if let (earlier, _) = output.receipts[output.events.count - 1], earlier.id == receipt.id,
            earlier.versions.count < AppendRequest.eventsMaximum
          {
            receipt.versions = earlier.versions + receipt.versions
            output.receipts[output.events.count - 1] = nil
          }
          output.receipts[output.events.count] = (receipt, record.timestamp)
          if isGuarded, !decoder.isForeign(record.offset), let header = record.header(DecidedField.header) {
            output.decided[output.events.count] = header
          }
        }
        output.traced.add(record, of: partition)
        let type = output.index(ofType: decoder.type ?? "")
        output.events.append(
          .init(
            partition: output.partitions.count - 1, type: type, offset: record.offset,
            runs: runs, isUnknown: isUnknown))
      }
      output.bytes += payload.count
      return offsets.upperBound
    } catch {
      throw .record(partition, LogOffset(batch.header.baseOffset), error)
    }
  }
}

/// Measures a sample of the runs of handlers.
struct HandlerTimer {
  fileprivate let histograms: [Histogram]
  fileprivate let time: any TimeSource
  private let meanGap: Int

  init(_ declaration: Declaration, in store: Store, _ context: DeclaredContext) {
    histograms = declaration.handlers.map { context.metrics.statements.with(declaration.name.text, $0.label) }
    time = context.time
    // In PostgreSQL a measurement empties the pipeline.
    meanGap = store.isPostgres ? 2048 : 128
  }

  /// A fixed gap would always meet the same handler if events come in a cycle.
  fileprivate func nextGap() -> Int { Int.random(in: 1..<2 * meanGap) }
}

/// The second half of applying events: it runs the statements of their handlers.
final class HandlerRunner {
  /// A transaction ends early when its changes take this much memory.
  private static let changeBytesMaximum = 16 << 20
  /// It also ends after this time, since other builds wait for their turn.
  private static let transactionTime = Duration.seconds(1)
  /// Savepoints are given up after this many events that needed no rollback.
  private static let calmEvents = 65_536

  let writer: EventWriter
  let decider: HandlerDecider
  /// The sum of the row hashes of each event that `apply` has run, by its index, if the writer hashes rows.
  private(set) var rowHashes: [UInt64] = []
  /// The statements of each handler.
  private var statements: [Range<Int>] = []
  /// The places of each statement's parameters among the values of a run.
  private var places: [[Int]] = []
  private var labels: [String] = []
  var timer: HandlerTimer?
  /// With a clock, the timeout applies to all runs of an event together, and long transactions end early.
  var clock: (any TimeSource)?
  let timeout: Duration
  /// The place at which an event has run out of time between two statements.
  private var overdue: (event: Int, statement: Int?)?
  private var runsUntilSample = 1
  /// True for PostgreSQL.
  var isRemote = false
  /// The number of events that were run, including repetitions.
  private(set) var eventsRun = 0
  /// The value of `eventsRun` at the last rollback, and the mean number of events between rollbacks.
  private var rollbacks = (last: -HandlerRunner.calmEvents, gap: 256)

  init(_ declaration: Declaration, observing relations: [Relation] = [], limits: WriteLimits = WriteLimits())
  {
    let replayed = declaration.handlers.flatMap(\.statements)
    let guarding = declaration.handlers.flatMap(\.guardSteps).map(\.statement)
    writer = EventWriter(replayed + guarding, observing: relations, limits: limits)
    decider = HandlerDecider(declaration, writer, from: replayed.count)
    timeout = limits.statementTimeout
    for handler in declaration.handlers {
      let names = handler.parameterNames
      statements.append(places.count..<places.count + handler.statements.count)
      for statement in handler.statements {
        places.append(statement.parameters.compactMap { names.firstIndex(of: $0.name) })
        labels.append(handler.place)
      }
    }
    labels += declaration.handlers.flatMap { handler in handler.guardSteps.map { _ in handler.place } }
  }

  /// The handler in which `run` has failed.
  var failedHandler: String? { (overdue?.statement ?? writer.failedStatement).map { labels[$0] } }
  var failedEvent: Int? { overdue?.event ?? writer.failedEvent }

  /// Decides and applies the events of requests, within `writer.write`. It throws at the first event that is refused. Afterwards
  /// `decider` has the decided values.
  ///
  /// - Parameter hasTime: it is asked before each event but the first, and returns false to fail the event for lack of time.
  func decide(
    _ decoded: DecodedEvents, _ range: Range<Int>, within room: DecisionRoom, in tables: Tables,
    hasTime: (Int) -> Bool
  ) async throws(DatabaseError) {
    decider.begin(within: room)
    var next = range.lowerBound
    var done = range.lowerBound
    let isLate = try await run(decoded, from: &next, to: range.upperBound, by: decider, in: tables) { _ in
      done += 1
      return done < range.upperBound && !hasTime(done)
    }
    guard isLate else { return }
    overdue = (next, nil)
    throw .exceeded(.time(timeout))
  }

  /// Applies a range of events, marks those that the tables refuse, and returns the index of the next event.
  ///
  /// Savepoints cost time, so they are used only while events are being refused. Without a savepoint it may throw a rejection, after
  /// which the caller calls `reject` and repeats the transaction.
  ///
  /// - Parameter boundary: a long transaction ends early at such a point. Nil for a transaction that cannot end or be repeated.
  func apply(
    _ decoded: inout DecodedEvents, _ range: Range<Int>, endingAt boundary: Boundary?, in tables: Tables
  )
    async throws(DatabaseError) -> Int
  {
    var next = range.lowerBound
    var hasEnded = false
    var isLate = false
    if writer.hashesRows { rowHashes = Array(repeating: 0, count: decoded.events.count) }
    let deadline = clock?.monotonic.advanced(by: Self.transactionTime)
    // PostgreSQL keeps each version of a row until the commit, and an update has to pass all of them.
    let enough = eventsRun + (isRemote ? 1024 : range.count * 2)
    func ends(after event: DecodedEvents.Event) -> Bool {
      if event.runs.count > 1 || eventsRun.isMultiple(of: 8), let deadline, let clock {
        isLate = clock.monotonic > deadline
      }
      guard let boundary, event.boundary >= boundary else { return false }
      return isLate || eventsRun >= enough || writer.changeBytes >= Self.changeBytesMaximum
    }
    func advance(to end: Int) async throws(DatabaseError) {
      while next < end && !hasEnded {
        do throws(DatabaseError) {
          hasEnded = try await run(decoded, from: &next, to: end, by: nil, in: tables, endsAfter: ends)
        } catch {
          guard writer.isUndone(after: error) else { throw error }
          _ = try mark(error, in: &decoded)
          writer.forgetFailedEvent()
        }
      }
    }

    try await writer.write(to: tables) { () throws(DatabaseError) in
      while next < range.upperBound && !hasEnded {
        let start = next
        let calm = eventsRun - rollbacks.last
        if calm >= Self.calmEvents && boundary != nil { return try await advance(to: range.upperBound) }
        // A rejection repeats half a window, and each window costs a savepoint. The sum is least at this size.
        let window = Int(Double(max(1, calm, rollbacks.gap) * (isRemote ? 8 : 2)).squareRoot())
        var rejected: Int?
        try await writer.attempt { () throws(DatabaseError) in
          try await advance(to: min(range.upperBound, start + window))
        } onRejection: { error throws(DatabaseError) in
          rejected = try reject(error, in: &decoded)
        }
        guard let rejected else { continue }
        next = start
        hasEnded = false
        try await advance(to: rejected + 1)
      }
    }
    return next
  }

  /// Returns true if `endsAfter` has ended the run.
  private func run(
    _ decoded: DecodedEvents, from next: inout Int, to end: Int, by decider: HandlerDecider?,
    in tables: Tables,
    endsAfter: (DecodedEvents.Event) -> Bool
  ) async throws(DatabaseError) -> Bool {
    let writer = writer
    let statements = statements
    let places = places
    let values = decoded.runs.values
    var countdown = runsUntilSample
    defer { runsUntilSample = countdown }
    overdue = nil
    while next < end {
      eventsRun += 1
      writer.beginEvent(next)
      decider?.beginEvent(next, at: decoded.events[next].offset)
      let hashesBefore = writer.rowHashes
      let runs = decoded.events[next].runs
      let deadline = runs.count > 1 ? clock?.monotonic.advanced(by: timeout) : nil
      for index in runs {
        let run = decoded.runs.runs[index]
        if let deadline, let clock, clock.monotonic > deadline {
          overdue = (next, statements[run.handler].first)
          throw .exceeded(.time(timeout))
        }
        var began: MonotonicInstant?
        countdown -= 1
        if countdown == 0, let timer {
          countdown = timer.nextGap()
          try await tables.flush()
          began = timer.time.monotonic
        }
        if let decider {
          try await decider.run(run, values, in: tables)
        } else {
          for statement in statements[run.handler] {
            try writer.run(statement) { values.bind(places[statement], of: run, to: &$0) }
            if writer.isFull { try await tables.flushIfFull() }
          }
        }
        if let began, let timer {
          try await tables.flush()
          timer.histograms[run.handler].observe(timer.time.monotonic.since(began))
        }
      }
      if let decider {
        decider.endEvent()
      } else if writer.hashesRows {
        rowHashes[next] = writer.rowHashes &- hashesBefore
      }
      next += 1
      if endsAfter(decoded.events[next - 1]) { return true }
    }
    return false
  }

  /// Marks the event that the tables have refused, and returns its index. Any other error says nothing about an event, and is thrown
  /// again: otherwise a busy machine would decide what the tables contain.
  func reject(after error: any Error, in decoded: inout DecodedEvents) throws -> Int {
    guard let error = error as? DatabaseError else { throw error }
    return try reject(error, in: &decoded)
  }

  private func reject(_ error: DatabaseError, in decoded: inout DecodedEvents) throws(DatabaseError) -> Int {
    let index = try mark(error, in: &decoded)
    rollbacks = (eventsRun, (3 * rollbacks.gap + min(eventsRun - rollbacks.last, 4096)) / 4)
    return index
  }

  private func mark(_ error: DatabaseError, in decoded: inout DecodedEvents) throws(DatabaseError) -> Int {
    guard case .rejected(let rejection) = error, let index = writer.failedEvent else { throw error }
    decoded.events[index].runs = 0..<0
    decoded.faults[index] = .init(
      kind: rejection == .tooManyRows ? "limit" : rejection.rawValue, cause: rejection.description,
      detail: [failedHandler, writer.failureDetail].compactMap { $0 }.joined(separator: ": "))
    return index
  }
}
