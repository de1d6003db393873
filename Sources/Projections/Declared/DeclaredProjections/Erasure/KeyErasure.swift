public import Core
public import Database
import Declarations
public import EventLog
public import Projections
import Protobuf
import Publishing
import Runtime

/// A request to erase the events of a key, on the leader. Nothing is recorded until every reader of the topic has been replayed
/// without those events. `ErasureWorker` then does the work on every node.
public struct KeyErasure: Sendable {
  public struct ChangedTable: Sendable {
    public let projection: ProjectionName
    public let table: String
    public fileprivate(set) var rows = 0
    public fileprivate(set) var firstRows: [TableDifference] = []
  }

  /// A replay without the key's events, in temporary tables.
  private typealias Trial = (reader: DeclaredProjection, revision: Revision, store: Store)

  /// The number of events, and of rows of each table, that a plan lists.
  public static let listedMaximum = 100
  private static let pageRows = 500
  /// The number of the latest requests whose retries are refused.
  private static let receiptsMaximum = 10_000

  public private(set) var events = 0
  public private(set) var firstEvents: [(partition: Int, offset: Int64)] = []
  /// The projections that get new tables, also those that read the changes or dead letters of others.
  public private(set) var projections: [ProjectionName] = []

  private let registry: DeclarationRegistry
  private let topic: Topic
  private let digest: ByteBuffer
  private let isErased: RecordErasure.Predicate
  private var counted: Positions = [:]
  private var receipts: ArraySlice<String> = []
  private var context: DeclaredContext { registry.context }

  public init(of key: ByteBuffer, in name: TopicName, _ registry: DeclarationRegistry) async throws {
    if registry.context.isWrittenByNode(name) {
      throw DeclaredProjectionError(
        "only the node writes the topic \(name), so no key can be erased there",
        hint:
          "erase the key in the topic that has the events; docs/operating/history.md covers the node's own data"
      )
    }
    try await registry.refresh()
    try await registry.context.awaitErasures(in: [name])
    self.registry = registry
    topic = try registry.context.log.topic(name)
    digest = ErasedRecords.digest(of: key, in: topic.id)
    isErased = { record in
      guard let own = record.key else { return false }
      return own.byteCount == key.count && ByteBuffer(copying: own) == key
    }
    projections = registry.affected(by: name).filter { registry[$0] != nil }
    try await countEvents(before: try await endsOfTopic())
  }

  /// False if tables may have rows from events that retention or compaction has removed.
  private var isWhole: Bool {
    !topic.settings.cleanup.compacts && topic.partitions.allSatisfy { $0.extent().first == .zero }
  }

  private var unknownKey: DeclaredProjectionError {
    DeclaredProjectionError(
      "no event of \(topic.name) has this key",
      hint:
        "an erasure goes by the key of a record, and not by a name in its value; `varve log cat` shows the keys"
    )
  }

  private func endsOfTopic() async throws -> ErasureStep {
    guard let present = context.log.topic(id: topic.id) else { throw LogError.unknownTopic(topic.name) }
    for partition in present.partitions { try await partition.sync() }
    return ErasureStep(erasingIn: [present])
  }

  /// Continues the count where the last call has ended.
  private mutating func countEvents(before step: ErasureStep) async throws {
    for partition in try context.log.topic(topic.name).partitions {
      let end = step.end(of: partition.id.index, in: topic)
      var subscription = try partition.subscription(
        from: max(partition.extent().first, LogOffset(counted[partition.id] ?? 0)))
      while let batch = try await subscription.nextIfAny(), batch.header.baseOffset < end {
        try Task.checkCancellation()
        try countEvents(in: batch, of: partition.id.index)
      }
      counted[partition.id] = end
    }
  }

  private mutating func countEvents(in batch: RecordBatch, of partition: Int) throws {
    let payload = try batch.payload()
    var records = RecordIterator(batch.header, payload: payload.readable)
    while let record = try records.next() {
      guard isErased(record) else { continue }
      events += 1
      if let receipt = Receipt(in: record), receipt.id != receipts.last,
        record.timestamp > context.time.wall.milliseconds - EngineTables.replyRetentionMilliseconds
      {
        receipts.append(receipt.id)
        receipts = receipts.suffix(Self.receiptsMaximum)
      }
      if events <= Self.listedMaximum { firstEvents.append((partition, record.offset)) }
    }
  }

  // MARK: Trials

  /// The revisions in use that read the topic. Throws if any projection would keep data of the key.
  private func checkedReaders() async throws -> [Revision] {
    for name in registry.affected(by: topic.name) { try await registry.requireErasable(name) }
    return registry.history.declared.filter { $0.topics.contains(topic.name) }
  }

  /// An open Kafka transaction hides the later events from a trial, although they are acknowledged.
  private func awaitTransactions(in revision: Revision) async throws {
    let deadline = context.time.monotonic.advanced(by: Failover.waitMaximum)
    for (partition, end) in try revision.partitions(in: context.log).map({ ($0, $0.extent().end) }) {
      while partition.lastStableOffset < end {
        guard context.time.monotonic < deadline else {
          throw DeclaredProjectionError(
            "a Kafka transaction is open in \(partition.id)",
            hint: "nothing was erased; try again once the transaction has ended")
        }
        try await context.time.sleep(for: Failover.retryInterval)
      }
    }
  }

  private func withTrials<Output: Sendable>(
    of revisions: ArraySlice<Revision>, _ body: ([Trial]) async throws -> Output
  ) async throws -> Output {
    guard let revision = revisions.first else { return try await body([]) }
    guard let reader = registry[revision.name], let applied = reader.live?.state.positions else {
      throw Self.changedMeanwhile
    }
    try await awaitTransactions(in: revision)
    return try await EventLoop.with(
      name: "trial-\(revision.name)", pool: context.loop.pool, time: context.time
    ) { loop in
      try await context.models.withScratchTables(of: revision.name, on: loop) { store in
        try await store.prepare(creating: revision)
        try await advance((reader, revision, store), to: applied)
        try await tryReaders(ofChangesIn: store, revision.parse())
        return try await withTrials(of: revisions.dropFirst()) {
          try await body([(reader, revision, store)] + $0)
        }
      }
    }
  }

  /// - Parameter goal: nil for the end of the log.
  private func advance(_ trial: Trial, to goal: Positions? = nil) async throws {
    let goal = try goal ?? trial.revision.ends(in: context.log)
    do {
      try await TablesApplier.with(trial.store, upTo: goal, context) { applier in
        applier.leaveOut(isErased, of: topic.name)
        while !applier.state.positions.reaches(goal) { try await applier.step(taking: context.buildTurns) }
      }
    } catch let failure as ProjectionFailure {
      throw DeclaredProjectionError(
        "without the events of this key, a rebuild of \(trial.revision.name) would stop at \(failure)",
        hint:
          "nothing was erased; change the declaration so that it takes that event, or erase that event's key first"
      )
    }
  }

  /// Gives the rows of a trial to the projections that read their changes. After the erasure, a change topic has just these rows.
  private func tryReaders(ofChangesIn store: Store, _ writer: Declaration) async throws {
    for table in writer.schema.relations {
      guard let filters = writer.schema.changes[table.name] else { continue }
      let changes = try await ChangeTopic(of: table, by: filters, in: writer.name, from: [], log: context.log)
      // A projection has only one set of temporary tables, and a reader of the key's topic needs that set for its own trial.
      for reader in registry.history.declared
      where reader.topics.contains(changes.partition.id.topic) && !reader.topics.contains(topic.name) {
        let declaration = try reader.parse()
        try await context.models.withScratchTables(of: reader.name, on: store.loop) { target in
          try await apply(table, of: store, as: changes, to: declaration, in: target)
          try await tryReaders(ofChangesIn: target, declaration)
        }
      }
    }
  }

  private func apply(
    _ table: Relation, of source: Store, as changes: ChangeTopic, to reader: Declaration, in target: Store
  ) async throws {
    let trial = try await TrialTables(reader, in: target)
    let origin = ChangeOrigin(at: [], generation: 0)
    let shape = SchemaShape.Table(name: table.name, columns: table.columns.map(\.name), key: table.key)
    var last: [SQLValue]?
    var offset = Int64(0)
    var rejected = -context.decisions(about: reader.name).count
    while true {
      let start = last.map(shape.orderValues)
      let page = try await source.change {
        try await $0.reader.page(of: shape, after: start, rows: Self.pageRows)
      }
      if page.isEmpty { return }
      last = page.last
      try Task.checkCancellation()
      let records = page.map { row in
        let record = changes.record(RowChange(table: table.name, row: row), origin)
        offset += 1
        return (
          changes.partition.id,
          StoredRecord(offset: offset, timestamp: context.time.wall.milliseconds, record: record)
        )
      }
      rejected += try await trial.apply(records: records).rejected.count
      if rejected <= reader.errorPolicy.rejectsMaximum ?? .max { continue }
      // The cause may quote values, and the node keeps this error with the job.
      throw DeclaredProjectionError(
        "without the events of this key, a rebuild of \(reader.name) would stop at a row of \(changes.partition.id.topic)",
        hint: "nothing was erased; change the declaration so that it takes such a row")
    }
  }

  private static let changedMeanwhile = DeclaredProjectionError(
    "another request has changed a projection or begun an erasure meanwhile",
    hint: "nothing was erased; try again")

  /// Returns the rows that would change in the projections that read the topic. It changes nothing.
  public func changedTables() async throws -> [ChangedTable] {
    if events == 0 && isWhole { throw unknownKey }
    var changed: [ChangedTable] = []
    for revision in try await checkedReaders() {
      changed += try await withTrials(of: [revision]) { trials in
        let tables = try await compare(trials[0])
        try await advance(trials[0])
        return tables.filter { $0.rows > 0 }
      }
    }
    return changed
  }

  private func compare(_ trial: Trial) async throws -> [ChangedTable] {
    guard let live = trial.reader.live, live.state.revision == trial.revision else {
      throw Self.changedMeanwhile
    }
    return try await context.models.read(live.generation, on: trial.store.loop, allowsLongQueries: true) {
      tables in
      try await advance(trial, to: tables.positions())
      var changed: [ChangedTable] = []
      for shape in live.declaration.shapes where !shape.name.hasPrefix("varve_") {
        var table = ChangedTable(projection: trial.revision.name, table: shape.name)
        try await TableComparison.forEachDifference(in: shape, tables, trial.store) {
          table.rows += 1
          if table.rows <= Self.listedMaximum { table.firstRows.append($0) }
        }
        changed.append(table)
      }
      return changed
    }
  }

  // MARK: Recording

  /// Records the erasure, unless an earlier erasure covers all events of the key. Returns the index of the erasure's first step.
  public mutating func record(by actor: String) async throws -> Int {
    if events == 0 {
      let steps = registry.history.erasures
      let ends = try await endsOfTopic().topics
      if let earlier = steps.lastIndex(where: { $0.step == 0 && $0.keyDigest == digest }),
        isWhole || steps[earlier].topics == ends
      {
        projections = []
        return earlier
      }
      if isWhole { throw unknownKey }
    }
    let request = self
    let readers = try await checkedReaders()
    let first = registry.history.erasures.count
    self = try await request.withTrials(of: readers[...]) { trials in
      for trial in trials { try await request.advance(trial, to: trial.reader.live?.state.positions) }
      // A guard must not take writes again before it is known whether the erasure was recorded.
      return try await request.context.loop.runUncancelled {
        try await request.record(after: trials, as: first, by: actor)
      }
    }
    return first
  }

  private func record(after trials: [Trial], as index: Int, by actor: String) async throws -> KeyErasure {
    await registry.changing.lock()
    defer { registry.changing.unlock() }
    guard try await checkedReaders() == trials.map(\.revision), registry.history.erasures.count == index,
      registry.history.hasAllErasureSteps
    else { throw Self.changedMeanwhile }
    if context.log.isBeingCopied {
      throw DeclaredProjectionError(
        "a backup is copying the log", hint: "nothing was erased; try again afterwards")
    }
    var recorded = self
    // An event that a guard accepted after the trial might depend on the erased events.
    try await Self.paused(trials[...]) {
      var step = try await endsOfTopic()
      step.keyDigest = digest
      step.actor = actor
      for trial in trials { try await advance(trial) }
      try await recorded.countEvents(before: step)
      step.receiptIds = Array(recorded.receipts)
      try await registry.append(step, rebuilding: registry.readers { $0 == topic.name })
    }
    return recorded
  }

  private static func paused(_ trials: ArraySlice<Trial>, _ body: () async throws -> Void) async throws {
    guard let reader = trials.first?.reader else { return try await body() }
    try await reader.paused { try await paused(trials.dropFirst(), body) }
  }
}
