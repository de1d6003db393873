import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// Applies the log to the tables of a declared projection. Live traffic, rebuilds and verifications all use it, so their results are
/// equal. It is confined to the store's loop. After an error a new one continues from what the tables have committed.
///
/// Tables never commit a part of a Kafka transaction. The tables in use commit a part of a batch only when they stop at an event.
final class TablesApplier {
  /// Events with the reader's state after them.
  private struct Chunk: Sendable {
    var decoded = DecodedEvents()
    var positions: Positions = [:]
    var orderOffset: Int64 = 0
    var landmarks: [PartitionID: Landmark] = [:]
    /// The point after the chunk.
    var boundary = Boundary.batch
    var overtaken: Set<PartitionID> = []
  }

  /// Rolls back a transaction in which the tables have refused an event that stops the projection.
  private struct Stop: Error { let event: RejectedEvent }

  /// The time between two attempts while events wait, as for an open transaction or for a leader.
  private static let lookupInterval = Duration.milliseconds(250)

  private(set) var state: TablesState
  let declaration: Declaration
  let store: Store
  /// Nil if no other applier can write the same tables.
  let claim: Claim?
  private let context: DeclaredContext
  /// The generation that learns of commits; nil for temporary tables.
  private let generation: OpenGeneration?
  /// Nil unless the tables are in use.
  private let counts: DeclaredCounts?
  private let runner: HandlerRunner
  private lazy var guardDecoder = HandlerDecoder(declaration, isForGuard: true)
  private(set) lazy var claims = ClaimNames(declaration)
  /// Nil unless the tables are in use, and something may watch them.
  private let tagger: RowTagger?
  private lazy var sharedTags = SharedTags(of: declaration)
  private let publishers: [ChangePublisher]
  private let tombstoneWindows: TombstoneWindows?
  /// While `readAhead` runs, only that task uses them.
  private let input: ThreadConfined<(reader: OrderedReader, decoder: HandlerDecoder)>
  private var readAhead: (task: Task<Void, Never>, result: LockedValue<Result<Chunk, any Error>>)?
  private var readingLoop: EventLoop?
  private var hasEmptiedFormerTopics = false
  /// The point after the last chunk.
  private var readBoundary = Boundary.batch
  /// See `OrderedReader.overtaken`.
  private(set) var overtaken: Set<PartitionID> = []

  /// The requests whose arrival ends the wait of a step.
  var appends: PendingAppends?

  var readsAhead: Bool { readAhead != nil }
  /// Nobody reads a build, so a slow batch need not keep other builds waiting.
  private var commitBoundary: Boundary { counts == nil ? .event : .batch }

  /// Runs `body` with an applier, on the store's loop.
  static func with<Output: Sendable>(
    _ store: Store, of generation: OpenGeneration? = nil, counts: DeclaredCounts? = nil, claim: Claim? = nil,
    upTo limits: Positions? = nil, without open: OrderedReader.OpenTransactions = [:],
    sizeBytesMaximum: Int = .max,
    _ context: DeclaredContext, _ body: @escaping @Sendable (TablesApplier) async throws -> Output
  ) async throws -> Output {
    try await store.loop.run {
      let applier = try TablesApplier(
        store, try await store.state(), generation, counts, claim, context, sizeBytesMaximum)
      if generation == nil { try await context.awaitErasures(in: applier.state.revision.topics) }
      applier.input.value.reader.limits = limits
      applier.input.value.reader.openTransactions = open
      return try await withCleanup {
        do { return try await body(applier) } catch let error as DeclaredProjectionError where error.isFinal {
          try await store.change { try $0.writer.setState(TablesState.Key.loss, ByteBuffer(error.message)) }
          try applier.record(try await store.state())
          throw error
        }
      } cleanup: {
        applier.readAhead?.task.cancel()
        await applier.readAhead?.task.value
        await applier.readingLoop?.shutdown()
      }
    }
  }

  private init(
    _ store: Store, _ state: TablesState, _ generation: OpenGeneration?, _ counts: DeclaredCounts?,
    _ claim: Claim?, _ context: DeclaredContext, _ sizeBytesMaximum: Int
  ) throws {
    if let loss = state.loss { throw DeclaredProjectionError(loss: loss, in: state.revision.name) }
    try context.requireReadableSources(of: state.revision)
    self.store = store
    self.state = state
    self.generation = generation
    self.counts = counts
    self.claim = claim
    self.context = context
    if let failure = state.failure, claim?.includes(failure.partition) == false { self.state.failure = nil }
    // Another applier may have written rows that the comparison has not seen.
    if claim != nil { generation?.changedKeys.withLock { if $0 != nil { $0 = .unknown } } }
    try generation?.recordCommit(
      state, hasOtherWriters: claim?.isWhole == false || generation?.isObserved == true)
    let declaration = try generation?.declaration ?? state.revision.parse()
    self.declaration = declaration
    publishers = try declaration.schema.relations.compactMap { relation in
      guard let generation, counts != nil, declaration.schema.changes[relation.name] != nil else {
        return nil
      }
      return try ChangePublisher(of: relation, in: generation, state, isOwner: claim != nil, log: context.log)
    }
    var limits = context.settings.limits
    limits.sizeBytesMaximum = min(limits.sizeBytesMaximum, sizeBytesMaximum)
    let isCompared = generation?.changedKeys.withLock { $0 != nil } == true
    let isWatched = counts != nil && !(declaration.schema.queries.isEmpty && declaration.dueWork.isEmpty)
    let tagger = isWatched ? generation?.commit.tagger : nil
    let published = publishers.map(\.relation.name)
    let observed = declaration.schema.relations.filter {
      isCompared || published.contains($0.name) || tagger?.needsRows(of: $0) == true
    }
    self.tagger = tagger
    runner = HandlerRunner(declaration, observing: observed, limits: limits)
    runner.isRemote = store.isPostgres
    runner.clock = context.time
    // The tables in PostgreSQL are the same for all nodes.
    if let generation = generation?.generation, declaration.guardedTopic != nil, !store.isPostgres {
      runner.writer.hashesRows = context.withDivergence(of: declaration.name) { policy in
        if counts != nil { policy.recordUse(of: generation.number) }
        return counts != nil || policy.suspectedOffset != nil
      }
    }
    if generation != nil { runner.timer = HandlerTimer(declaration, in: store, context) }
    let reader = OrderedReader(
      state.revision, isOrderFree: declaration.isOrderFree, in: context.log, from: state.positions,
      orderOffset: state.orderOffset)
    reader.claim = claim
    reader.external.resume(state)
    tombstoneWindows =
      generation == nil ? nil : TombstoneWindows(of: state, in: context.log, time: context.time)
    reader.tombstoneWindows = tombstoneWindows
    reader.transactions.logger = counts?.logger
    if generation != nil && context.log.replica != nil && !store.isPostgres {
      reader.historyTopics = Set(declaration.topics.filter(declaration.needsHistory))
    }
    input = ThreadConfined((reader, HandlerDecoder(declaration, checksPartitions: true)))
    if let erasure = context.history.withLock({ $0.erasure(of: state.revision) }) { leaveOut(erasure) }
  }

  private func record(_ state: TablesState, writing tags: Set<RowTag>? = nil) throws {
    try generation?.recordCommit(state, writing: tags, hasOtherWriters: claim != nil)
  }

  func applies(_ partition: PartitionID) -> Bool { claim?.includes(partition) ?? true }

  // MARK: Reading

  /// Passes over the records of an erasure, which the log may still have. Call it before the first step.
  func leaveOut(_ erasure: ErasureStep) {
    for topic in erasure.topics(in: context.log) {
      for id in topic.partitions.map(\.id) {
        let end = erasure.end(of: id.index, in: topic)
        guard state.positions[id, default: 0] < end else { continue }
        let records = ErasedRecords(in: topic.id, [(erasure, end)])
        input.value.reader.erased[id] = { records.contains($0) }
      }
    }
  }

  /// Applies the next events, or waits for some.
  ///
  /// - Parameter turns: a permit of it is held while the tables are written.
  func step(taking turns: AsyncSemaphore? = nil, beforeWaiting: () -> Void = {}) async throws {
    try Task.checkCancellation()
    let log = context.log
    let order = state.revision.orderTopic
    var watch = AppendWatch(context.changes)
    let sources = try state.revision.partitions(in: log).filter { applies($0.id) }
    watch.add(try sources + (log.hasTopic(order) ? log.sourcePartitions(of: order) : []))
    watch.appends = appends
    try await reconcileChanges()
    try await advanceTombstoneWindows()
    let wasAhead = readAhead != nil
    var chunk = try await nextChunk()
    if chunk.positions == state.positions {
      if wasAhead { return }
      beforeWaiting()
      let pause = isIdle(at: sources) ? AppendWatch.idleInterval : Self.lookupInterval
      return try await watch.wait(on: store.loop, until: context.time.tick(in: pause))
    }
    try await apply(&chunk, taking: turns)
    // A build may come into use after any step.
    while readBoundary < .batch {
      chunk = try await nextChunk()
      try await apply(&chunk, taking: turns)
    }
    await store.loop.yield()
  }

  /// Stores the times up to which the tables have all records of their external topics, so that a restart knows how long they have been behind.
  private func advanceTombstoneWindows() async throws {
    guard let starts = try await tombstoneWindows?.advance(to: state.positions), !starts.isEmpty else {
      return
    }
    try await store.write(orThrow: { $0 as any Error }) { tables in
      if store.isPostgres { try await requireKnownPositions(tables) }
      for (topic, start) in starts {
        try tables.writer.setState(TablesState.Key.complete(topic), ByteBuffer("\(start)"))
      }
    }
  }

  /// True if the tables in use have no work before the next notification. An external topic sends none when it becomes unreadable.
  private func isIdle(at sources: [any SourcePartition]) -> Bool {
    appends?.isEmpty == true && publishers.allSatisfy(\.isIdle)
      && sources.allSatisfy { $0 is Partition && $0.extent().end.value <= state.positions[$0.id, default: 0] }
  }

  /// While there is a backlog, the next chunk is decoded on another thread.
  private func nextChunk() async throws -> Chunk {
    var chunk: Chunk
    if let (task, result) = readAhead.take() {
      await withTaskCancellationHandler {
        await task.value
      } onCancel: {
        task.cancel()
      }
      chunk = try result.withLock { $0 }.get()
    } else {
      chunk = try await Self.read(input.value.reader, input.value.decoder, after: readBoundary)
    }
    rejectCostlyEvents(in: &chunk.decoded)
    rejectUnknownAcceptedEvents(in: &chunk.decoded)
    readBoundary = chunk.boundary
    overtaken = chunk.overtaken
    guard chunk.decoded.events.count >= 4096 || chunk.decoded.isEnough else { return chunk }
    let loop = try readingLoop ?? context.startLoop("replay-\(declaration.name)")
    readingLoop = loop
    let result = LockedValue<Result<Chunk, any Error>>(.failure(CancellationError()))
    let task = loop.spawn { [input, readBoundary] in
      let read = await Result<Chunk, any Error> {
        try await Self.read(input.value.reader, input.value.decoder, after: readBoundary)
      }
      result.withLock { $0 = read }
    }
    readAhead = (task, result)
    return chunk
  }

  /// A chunk ends with a batch and outside transactions, unless it is full. The next chunk then has only the rest.
  private static func read(_ reader: OrderedReader, _ decoder: HandlerDecoder, after start: Boundary)
    async throws -> Chunk
  {
    var chunk = Chunk(boundary: start)
    while chunk.boundary < .batch ? !chunk.decoded.isFull : start == .batch && !chunk.decoded.isEnough {
      let piece: OrderedReader.Piece?
      do {
        piece = try await reader.peek(mayWait: chunk.decoded.events.isEmpty || chunk.boundary < .batch)
      } catch is DeclaredProjectionError where !chunk.decoded.events.isEmpty {
        // The events before a loss are applied, and the next call meets it again.
        break
      }
      guard let piece else { break }
      var next = piece.offsets.upperBound
      let first = chunk.decoded.events.count
      if let batch = piece.batch {
        try await decoder.prepare(for: piece.partition, at: piece.offsets.lowerBound, in: reader.log)
        next = try decoder.decode(batch, piece.offsets, of: piece.partition, into: &chunk.decoded)
      }
      let count = chunk.decoded.events.count
      if reader.isWithinTransaction {
        for index in first..<count { chunk.decoded.events[index].boundary = .withinTransaction }
      }
      reader.advance(piece.partition, to: next)
      chunk.boundary =
        reader.isWithinTransaction ? .withinTransaction : next < piece.offsets.upperBound ? .event : .batch
      if count > 0 { chunk.decoded.events[count - 1].boundary = chunk.boundary }
    }
    chunk.overtaken = reader.overtaken
    chunk.landmarks = reader.external.landmarks
    chunk.positions = reader.positions
    chunk.orderOffset = reader.orderOffset
    return chunk
  }

  func reconcileChanges() async throws {
    guard let counts, let generation else { return }
    for publisher in publishers {
      counts.changes.increment(by: UInt64(try await publisher.reconcile(at: state.positions)))
    }
    generation.hasPublished.withLock { $0 = publishers.allSatisfy(\.isReconciled) }
    guard !hasEmptiedFormerTopics, context.log.acceptsAppends else { return }
    for topic in try await context.log.changeTopics(
      of: declaration.name, except: Set(declaration.tables.map(\.name)))
    {
      try await Partition.takeOver([topic.partition])
      let diff = try await TableDiff(topic)
      try diff.removeAll()
      try await diff.publish(ChangeOrigin(at: state.tokens, generation: generation.generation.version))
    }
    hasEmptiedFormerTopics = true
  }

  // MARK: Writing

  /// An event that was skipped at a limit is not tried again, or the speed of the machine would decide what a replay contains.
  private func rejectCostlyEvents(in decoded: inout DecodedEvents) {
    for decision in context.decisions(about: declaration.name)
    where decision.rowsFingerprint == declaration.rowsFingerprint {
      let index = decoded.events.firstIndex {
        $0.offset == decision.offset.value && decoded.partitions[$0.partition] == decision.partition
      }
      guard let index else { continue }
      decoded.events[index].runs = 0..<0
      decoded.faults[index] = .init(kind: "limit", cause: decision.cause)
    }
  }

  /// An event that a guard has accepted must not be left out without a trace.
  private func rejectUnknownAcceptedEvents(in decoded: inout DecodedEvents) {
    for (index, event) in decoded.events.enumerated()
    where event.isUnknown && state.revision.isAccepted(event.offset, of: decoded.partitions[event.partition])
    {
      decoded.faults[index] = .init(kind: "unknown", cause: "no handler takes this type")
    }
  }

  /// After a rollback, the transaction is repeated up to the last boundary before the event that has caused the rollback.
  private func apply(_ chunk: inout Chunk, taking turns: AsyncSemaphore?) async throws {
    let isWhole = chunk.boundary >= commitBoundary
    let count = chunk.decoded.last(commitBoundary, in: chunk.decoded.events.indices)
    var range = 0..<count
    while isWhole || count > 0 {
      try await turns?.acquire()
      defer { turns?.release() }
      if let stop = firstStop(in: chunk.decoded, range) {
        range = range.lowerBound..<chunk.decoded.last(.event, in: range.lowerBound..<stop.index)
        if range.isEmpty { throw try await self.stop(at: stop.event) }
      }
      do {
        range = try await commit(&chunk, range)..<count
        if range.isEmpty { break }
      } catch  where firstStop(in: chunk.decoded, range) != nil || error is Stop {
        continue
      } catch DatabaseError.exceeded(let limit) {
        guard let index = event(exceeding: limit), range.contains(index) else {
          throw try await explain(limit)
        }
        range = range.lowerBound..<chunk.decoded.last(commitBoundary, in: range.lowerBound..<index)
        if range.isEmpty {
          throw try await explain(limit, at: chunk.decoded.rejected(index, because: limit.description))
        }
      } catch {
        _ = try runner.reject(after: error, in: &chunk.decoded)
      }
    }
    if !isWhole { try await commitAcrossChunks(&chunk, from: count) }
  }

  private func event(exceeding limit: ExceededLimit) -> Int? {
    if case .size = limit { nil } else { runner.failedEvent }
  }

  /// Applies a batch or a group of transactions that does not fit into one chunk. It takes no turn, since it may have to wait for the log.
  private func commitAcrossChunks(_ chunk: inout Chunk, from start: Int) async throws {
    let before = state
    var range = start..<chunk.decoded.events.count
    do {
      try await store.write(orThrow: { $0 as any Error }) { tables in
        if store.isPostgres { try await requireKnownPositions(tables) }
        while true {
          let began = Tracer.process.now
          var new = state
          _ = try await write(&chunk, range, endingAt: nil, to: tables, &new)
          advance(to: new, by: range, of: chunk.decoded, since: began)
          if chunk.boundary >= commitBoundary { break }
          if !chunk.decoded.isFull { try await store.loop.sleep(for: Self.lookupInterval) }
          chunk = try await nextChunk()
          range = chunk.decoded.events.indices
        }
        for publisher in publishers { try publisher.postpone(in: tables.writer) }
        generation?.beginCommit()
      }
    } catch {
      state = before
      if let stop = error as? Stop { throw try await self.stop(at: stop.event) }
      guard case DatabaseError.exceeded(let limit) = error else { throw error }
      guard let index = event(exceeding: limit) else { throw try await explain(limit) }
      throw try await explain(limit, at: chunk.decoded.rejected(index, because: limit.description))
    }
    generation?.changedKeys.withLock { if $0 != nil { $0 = .unknown } }
    try record(state)
  }

  /// The first event that neither the declaration nor an operator allows the projection to pass.
  ///
  /// The events that an earlier revision has accepted are passed: a candidate that rejects one is not activated without consent.
  private func firstStop(in decoded: DecodedEvents, _ range: Range<Int>) -> (
    index: Int, event: RejectedEvent
  )? {
    let stopsAtUnknown = state.revision.event.stopsAtUnknownTypes
    if decoded.faults.isEmpty && !stopsAtUnknown { return nil }
    let decidedFrom = context.history.withLock {
      $0.entries[declaration.name]?.firstDecisions(of: state.revision)
    }
    let maximum = declaration.errorPolicy.rejectsMaximum ?? .max
    var rejected = state.rejected
    for index in range where decoded.events[index].runs.isEmpty {
      let offset = decoded.events[index].offset
      var cause = "no handler takes this type, and projections.unknown_types is stop"
      if decoded.faults[index] != nil { rejected += 1 }
      let partition = decoded.partitions[decoded.events[index].partition]
      if state.revision.isAccepted(offset, of: partition) {
        guard let fault = decoded.faults[index],
          offset >= decidedFrom?.dropFirst(partition.index).first ?? .max
        else { continue }
        cause = "\(fault.explanation), but the guard has accepted the event"
      } else if let fault = decoded.faults[index] {
        if rejected <= maximum { continue }
        cause = fault.explanation + (maximum > 0 ? "; @errors allows no more than \(maximum)" : "")
      } else if !stopsAtUnknown || !decoded.events[index].isUnknown {
        continue
      }
      let event = decoded.rejected(index, because: cause)
      if !context.skips(LogOffset(event.offset), of: event.partition, in: declaration.name) {
        return (index, event)
      }
    }
    return nil
  }

  /// Applies a range of events, or a prefix of it, in one transaction, and returns the index of the next one.
  private func commit(_ chunk: inout Chunk, _ range: Range<Int>) async throws -> Int {
    var end = range.lowerBound
    try await commit { tables, new in
      end = try await write(&chunk, range, endingAt: commitBoundary, to: tables, &new)
      return (chunk.decoded, range.lowerBound..<end)
    }
    return end
  }

  /// Has the guard decide requests, and commits the accepted events once `append` has made them durable. The tables must be at the end
  /// of the log.
  func commit(
    _ requests: [PendingAppend], _ empty: AppendDraft, of projection: DeclaredProjection,
    append: (AppendDraft, LogOffset) async throws -> Void
  ) async throws {
    let partition = empty.partition
    let first = state.positions[empty.partition, default: 0]
    let settings = try context.log.topic(partition.topic).settings
    let round = Guard(
      requests, empty, from: first, within: settings, declaration, claims, guardDecoder, runner,
      of: projection)
    while true {
      do {
        return try await commit { tables, new in
          let (accepted, decoded) = try await round.decide(in: tables, for: publishers)
          var draft = accepted
          let end = first + Int64(draft.records.count)
          if runner.writer.hashesRows && end > first {
            draft.seal(with: BatchDigest(runner.writer.rowHashes, of: first..<end, in: state.revision))
          }
          var chunk = Chunk(decoded: decoded, positions: state.positions, orderOffset: state.orderOffset)
          chunk.positions[partition] = end
          try await account(for: chunk, decoded.events.indices, in: &new, tables)
          // An error of the database must show before the events are durable.
          try await tables.flush()
          try await append(draft, LogOffset(first))
          input.value.reader.skip(partition, to: end)
          return (decoded, decoded.events.indices)
        }
      } catch is Guard.Repetition {
        continue
      } catch DatabaseError.exceeded(let limit) {
        throw try await explain(limit)
      }
    }
  }

  /// Runs one transaction, and publishes its changes before the commit.
  ///
  /// - Parameter body: applies events, and returns them.
  private func commit(_ body: (Tables, inout TablesState) async throws -> (DecodedEvents, Range<Int>))
    async throws
  {
    let began = Tracer.process.now
    var new = state
    var tags: Set<RowTag>?
    let (decoded, applied) = try await store.write(orThrow: { $0 as any Error }) { tables in
      if store.isPostgres { try await requireKnownPositions(tables) }
      let (decoded, applied) = try await body(tables, &new)
      for publisher in publishers {
        if runner.writer.hasDroppedChanges {
          try publisher.postpone(in: tables.writer)
          continue
        }
        let count = try await publisher.publish(
          runner.writer.changes, of: decoded, at: new.positions, in: tables.writer)
        counts?.changes.increment(by: UInt64(count))
      }
      tags = tagger?.tags(writtenBy: runner.writer)
      if let tags, store.isPostgres, context.log.replica != nil {
        try sharedTags.store(tags, from: state.positions, to: new.positions, in: tables.writer)
      }
      generation?.beginCommit()
      return (decoded, applied)
    }
    generation?.changedKeys.withLock { keys in
      keys?.add(runner.writer.changes, of: declaration, rejects: new.rejected > state.rejected)
      if keys != nil && runner.writer.hasDroppedChanges { keys = .unknown }
    }
    advance(to: new, by: applied, of: decoded, since: began)
    try record(new, writing: tags)
    if runner.writer.hasDroppedChanges { try await reconcileChanges() }
  }

  /// Only the tables in use have metrics and spans. A build applies old events, and must not add spans to their traces.
  private func advance(
    to new: TablesState, by range: Range<Int>, of decoded: DecodedEvents, since began: Timestamp?
  ) {
    defer { state = new }
    guard let counts else { return }
    counts.record(decoded, range)
    decoded.traced.recordProcessing(by: declaration.name, since: began) { partition, offset in
      state.positions[partition, default: 0] <= offset && offset < new.positions[partition, default: 0]
    }
  }

  private func write(
    _ chunk: inout Chunk, _ range: Range<Int>, endingAt boundary: Boundary?, to tables: Tables,
    _ new: inout TablesState
  ) async throws -> Int {
    let end = try await runner.apply(&chunk.decoded, range, endingAt: boundary, in: tables)
    if let stop = firstStop(in: chunk.decoded, range.lowerBound..<end) { throw Stop(event: stop.event) }
    if let generation, runner.writer.hashesRows {
      for offset in chunk.decoded.divergences(
        in: range.lowerBound..<end, runner.rowHashes, of: state.revision)
      {
        try context.noteDivergence(of: generation.generation, isInUse: counts != nil, at: offset)
      }
    }
    try await account(for: chunk, range.lowerBound..<end, in: &new, tables)
    return end
  }

  /// A database server may have lost commits, as in a restore, or completed one whose connection had failed.
  func requireKnownPositions(_ tables: Tables) async throws {
    // The lock waits for such a commit.
    if claim == nil { try tables.writer.lockState() }
    let stored: Positions =
      if let claim { try await claim.lock(in: tables) } else {
        try await tables.reader.positions(since: state.revision)
      }
    guard stored == state.positions.filter({ applies($0.key) }) else {
      throw DatabaseError.conflict(
        reason: "the tables are not at the position of the last commit, and continue from their own")
    }
  }

  /// Writes the positions, the rejected events and the counts of types.
  private func account(
    for chunk: Chunk, _ range: Range<Int>, in new: inout TablesState, _ tables: Tables
  ) async throws {
    let decoded = chunk.decoded
    let writer = tables.writer
    try await decoded.index(range, at: context.time.wall.milliseconds, in: tables)
    var unhandled = [Int64?](repeating: nil, count: decoded.types.count)
    for index in range {
      let event = decoded.events[index]
      unhandled[event.type] = (unhandled[event.type] ?? 0) + (event.isUnknown ? 1 : 0)
      if index + 1 == range.upperBound || decoded.events[index + 1].partition != event.partition {
        new.positions[decoded.partitions[event.partition]] = event.offset + 1
      }
      guard event.runs.isEmpty, let fault = decoded.faults[index] else { continue }
      try writer.add(decoded.rejected(index, because: fault.cause))
      new.rejected += 1
    }
    // The owners of other partitions write the same rows, and a common order keeps them from a deadlock.
    for case (var type, let count?) in zip(decoded.types, unhandled).sorted(by: { $0.0 < $1.0 }) {
      if new.types[type] == nil && new.types.count >= TablesState.typesMaximum {
        type = TablesState.otherTypes
      }
      guard count > 0 || new.types[type] == nil else { continue }
      new.types[type, default: 0] += count
      try writer.addUnhandled(count, ofType: type)
    }
    if range.upperBound == decoded.events.count {
      new.positions = chunk.positions
      new.orderOffset = chunk.orderOffset
    }
    try writer.setPositions(new.positions.filter { state.positions[$0.key] != $0.value })
    for (partition, landmark) in chunk.landmarks where state.positions[partition] != new.positions[partition]
    {
      try writer.setState(TablesState.Key.landmark(of: partition), ByteBuffer(landmark.description))
    }
    if new.orderOffset != state.orderOffset {
      try writer.setState(TablesState.Key.order, ByteBuffer("\(new.orderOffset)"))
    }
    if new.failure.take() != nil { try writer.setFailure(nil) }
  }

  private func stop(at event: RejectedEvent) async throws -> ProjectionFailure {
    let failure = ProjectionFailure(
      partition: event.partition, offset: LogOffset(event.offset),
      cause: event.type.isEmpty ? event.cause : "\(event.type): \(event.cause)",
      time: context.time.wall.milliseconds)
    let isFirstStop = state.failure == nil
    try await store.change { try $0.writer.setFailure(failure) }
    state.failure = failure
    try record(state)
    // The event has fitted the guard's tables, so one of the two copies is wrong.
    if let generation, isFirstStop, runner.writer.hashesRows,
      state.revision.isAccepted(failure)
    {
      try context.noteDivergence(of: generation.generation, isInUse: counts != nil, at: event.offset)
    }
    try await reconcileChanges()
    return failure
  }

  private func explain(_ limit: ExceededLimit, at event: RejectedEvent) async throws
    -> DeclaredProjectionError
  {
    let general = try await explain(limit)
    let skip =
      "varve projections skip \(declaration.name) --partition \(event.partition.index) --offset \(event.offset) --reason TEXT"
    var error = DeclaredProjectionError(
      "\(event.partition) offset \(event.offset): \(general.message)",
      hint: general.hint.map { "\($0); or pass this event with `\(skip)`" })
    error.event = ProjectionFailure(
      partition: event.partition, offset: LogOffset(event.offset), cause: event.cause,
      time: context.time.wall.milliseconds)
    return error
  }

  private func explain(_ limit: ExceededLimit) async throws -> DeclaredProjectionError {
    let message = "\(runner.failedHandler ?? "a handler"): \(DatabaseError.exceeded(limit))"
    switch limit {
    case .time:
      return .init(message, hint: "add an index for the statement, or raise projections.statement_timeout")
    case .memory: return .init(message, hint: "make the statement handle fewer rows")
    case .size:
      let largest = try await store.change { try await $0.reader.tableSizes() }.max { $0.value < $1.value }
      return .init(
        message + (largest.map { "; the largest table is \($0.key)" } ?? ""),
        hint: "keep fewer rows, or raise projections.size_maximum")
    }
  }
}
