public import Database
public import Disk
public import EventLog
public import Runtime

/// A replay of the log into new tables. The position is committed with the tables, so an interrupted replay
/// can resume.
public struct Replay<Replayed: Projection>: Sendable {
  private let projection: Replayed
  private let source: any EventSource
  private let skips: SkippedEvents
  private let time: any TimeSource
  /// The rule for gaps. By default all gaps are skipped, so that tables built for inspection show whatever
  /// the log still has.
  private var gaps = GapRule.passAll

  /// - Parameters:
  ///   - projection: the projection to build.
  ///   - source: the projection's log.
  public init(
    _ projection: Replayed, from source: any EventSource, time: any TimeSource = SystemTime()
  ) async throws(EngineError) {
    self.projection = projection
    self.source = source
    self.time = time
    skips = try await SkippedEvents.load(of: projection.name, from: source)
  }

  func stopping(by rule: GapRule) -> Replay {
    var replay = self
    replay.gaps = rule
    return replay
  }

  /// Replays into a store, which may be new or partially built.
  ///
  /// - Parameter progress: called after every transaction.
  /// - Returns: the next offset of each partition.
  @discardableResult
  public func run(
    into store: Store, to end: ReplayEnd = .newest,
    progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }
  ) async throws(EngineError) -> [PartitionID: LogOffset] {
    let end = try await resolve(end)
    try await store.prepare(for: projection, from: source, to: end)
    let partitions = try await source.partitionList(of: projection.topic)
    let positions = try await ProjectionEngine.positions(in: store, of: partitions)
    let ends = try await ends(of: partitions, end)
    var reached: [PartitionID: LogOffset] = [:]
    var report = ReplayProgress(done: 0, left: 0, resumedAt: 0)
    for partition in partitions {
      report.left += Int(max(0, (ends[partition] ?? 0) - (positions[partition] ?? 0)))
      report.resumedAt += Int(positions[partition] ?? 0)
    }
    for partition in partitions {
      let position = positions[partition] ?? 0
      let goal = max(ends[partition] ?? 0, position)
      let before = report
      let next = try await replay(partition, from: position, to: goal, into: store) { next in
        var now = before
        now.done += Int(next - position)
        now.left -= Int(next - position)
        progress(now)
      }
      reached[partition] = LogOffset(next)
      report.done += Int(goal - position)
      report.left -= Int(goal - position)
    }
    try await ProjectionEngine.createIndexes(store, for: projection)
    return reached
  }

  private func replay(
    _ partition: PartitionID, from position: Int64, to goal: Int64, into store: Store,
    _ progress: @escaping @Sendable (Int64) -> Void
  ) async throws(EngineError) -> Int64 {
    let projection = projection
    let source = source
    let skips = skips
    let gaps = gaps
    let time = time
    return try await withEngineErrors {
      try await EventLoop.with(name: "replay-\(projection.name)", pool: store.loop.pool, time: time) {
        reading in
        try await store.loop.run { () throws(EngineError) in
          let applier = PartitionApplier(
            EventApplier(projection: projection, partition: partition), into: store, from: source,
            skips: skips, gaps: gaps, notifier: PositionNotifier(position, time: time), time: time)
          let ahead = ReadAhead<Replayed.Event>(
            EventBatchReader(partition, of: source, gaps: gaps), on: reading,
            maximum: Self.eventsPerTransaction, end: goal)
          return try await Self.drive(applier, ahead, progress)
        }
      }
    }
  }

  /// Applies one buffer of events while the next is being filled.
  private static func drive(
    _ applier: PartitionApplier<Replayed>, _ ahead: ReadAhead<Replayed.Event>,
    _ progress: @Sendable (Int64) -> Void
  ) async throws(EngineError) -> Int64 {
    // Each buffer belongs to one thread at a time; awaiting the task that fills it transfers it.
    var current = ThreadConfined(EventBatchBuffer<Replayed.Event>())
    var spare = ThreadConfined(EventBatchBuffer<Replayed.Event>())
    await ahead.fill(current, from: applier.next).value
    while true {
      if Task.isCancelled { throw .log(.cancelled) }
      if let failure = current.value.failure { throw EngineError(reading: failure) }
      if current.value.batch.isEmpty { return applier.next }
      let next = current.value.batch.next
      let reading = ahead.fill(spare, from: next)
      do {
        try await applier.apply(current.value.batch)
      } catch {
        reading.cancel()
        await reading.value
        throw error
      }
      progress(applier.next)
      await reading.value
      // True after skipping an undecodable event, where reading ahead had stopped.
      if applier.next != next { await ahead.fill(spare, from: applier.next).value }
      swap(&current, &spare)
    }
  }

  /// The size of a transaction. It is large because commits have a fixed cost, but small enough for the
  /// buffers to stay in the processor's caches.
  private static var eventsPerTransaction: Int { 16_384 }

  /// Turns a time into positions. A node has stamped the events of a built-in projection itself, and their
  /// partitions are independent. So the events' timestamps can add the events between the last cut and that
  /// time, but a wrong time cannot remove an event of the cut.
  private func resolve(_ end: ReplayEnd) async throws(EngineError) -> ReplayEnd {
    guard case .time(let wanted) = end else { return end }
    return try await withEngineErrors {
      let cut = try await source.moments().moment(at: wanted - 1, now: time.wall.milliseconds)
      let baseline = try await Baseline.current(of: projection.topic, in: source)
      var ends: [PartitionID: LogOffset] = [:]
      for partition in try await source.partitionList(of: projection.topic) {
        let recorded = try await source.end(of: partition, in: cut)
        if let baseline, recorded < baseline.offset(in: partition) { try baseline.require(end) }
        ends[partition] = max(recorded, try await source.offset(notBefore: wanted, in: partition))
      }
      return ReplayEnd.positions(ends)
    }
  }

  private func ends(
    of partitions: [PartitionID], _ end: ReplayEnd
  ) async throws(EngineError) -> Positions {
    var ends: Positions = [:]
    do {
      for partition in partitions {
        let newest = try await source.extent(of: partition).end.value
        switch end {
        case .newest: ends[partition] = newest
        case .offset(let offset): ends[partition] = min(offset.value, newest)
        case .positions(let positions): ends[partition] = min(positions[partition]?.value ?? 0, newest)
        case .time: preconditionFailure("a time is resolved before the replay")
        }
      }
    } catch {
      throw .log(error)
    }
    return ends
  }
}

extension Store {
  /// Creates or migrates the tables for a replay. If a history limit has deleted events, empty tables get the
  /// baseline.
  func prepare(for projection: some Projection, from source: any EventSource, to end: ReplayEnd = .newest)
    async throws(EngineError)
  {
    if let start = try await source.boundedStart(of: projection.topic) {
      let positions: Positions
      do {
        positions = try await read { tables throws(DatabaseError) in
          try await tables.hasTable("varve_positions")
            ? EngineTables.positions(of: Array(start.keys), tables) : [:]
        }
      } catch {
        throw .database(error)
      }
      if positions.total == 0, let baseline = try await Baseline.current(of: projection.topic, in: source) {
        try baseline.require(end)
        try await baseline.restore(projection, into: self)
      } else {
        try positions.require(start: start)
      }
    }
    try await ProjectionEngine.migrate(self, for: projection, isBuilding: true)
  }
}

/// The end position of a replay.
public enum ReplayEnd: Hashable, Sendable {
  /// The end of the log when the replay starts.
  case newest
  /// Before this offset, in every partition.
  case offset(LogOffset)
  /// The end that the log had just before this time, in milliseconds since 1970.
  case time(Int64)
  /// Before the given offset of each partition.
  case positions([PartitionID: LogOffset])
}

/// The progress of a replay, in offsets.
public struct ReplayProgress: Hashable, Sendable {
  /// Offsets processed by this run.
  public var done: Int
  /// Remaining offsets.
  public var left: Int
  /// Offsets processed by earlier runs.
  public var resumedAt: Int

  package init(done: Int, left: Int, resumedAt: Int) {
    self.done = done
    self.left = left
    self.resumedAt = resumedAt
  }
}

/// A buffer of decoded events, which the reading and the applying thread exchange.
final class EventBatchBuffer<Event: DomainEvent> {
  fileprivate(set) var batch = EventBatch<Event>(from: 0)
  /// The error of reading the log; nil on success.
  fileprivate(set) var failure: LogError?
}

/// A reader that fills buffers with one partition's events on its own thread, while earlier buffers are
/// applied.
struct ReadAhead<Event: DomainEvent> {
  /// The state between two buffers.
  private final class ReaderState {
    var reader: EventBatchReader<Event>

    init(_ reader: EventBatchReader<Event>) { self.reader = reader }
  }

  /// Used on `loop` only.
  private let state: ThreadConfined<ReaderState>
  private let loop: EventLoop
  private let maximum: Int
  private let end: Int64

  /// - Parameters:
  ///   - loop: the event loop that reads.
  ///   - maximum: the number of events after which a buffer is full; the last log batch may exceed it.
  ///   - end: the offset before which reading stops.
  init(_ reader: EventBatchReader<Event>, on loop: EventLoop, maximum: Int, end: Int64) {
    state = ThreadConfined(ReaderState(reader))
    self.loop = loop
    self.maximum = maximum
    self.end = end
  }

  /// Starts to fill a buffer from an offset. Only the returned task may use the buffer until it has ended.
  func fill(_ buffer: ThreadConfined<EventBatchBuffer<Event>>, from offset: Int64) -> Task<Void, Never> {
    // A child task would start on the caller's thread, which is busy applying.
    loop.spawn { [state, maximum, end] in
      let buffer = buffer.value
      let state = state.value
      buffer.batch.begin(at: offset)
      do throws(LogError) {
        try await state.reader.read(into: &buffer.batch, maximum: maximum, waiting: false, end: end)
        buffer.failure = nil
      } catch {
        buffer.failure = error
      }
    }
  }
}

extension ReadModels {
  /// Verifies that a replay of the log gives the same tables as live processing did. It compares a snapshot,
  /// and does not block a running node. It throws if the later events of the log cannot be applied.
  ///
  /// - Parameter begun: tables with which the replay continues; nil to start with empty tables.
  public func verify(
    _ projection: some Projection, from source: any EventSource, continuing begun: Store? = nil,
    on loop: EventLoop,
    progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }
  ) async throws(EngineError) -> Verification {
    guard let generation = try await current(of: projection.name) else {
      throw .unknown(kind: "table of the projection", name: projection.name.text)
    }
    guard generation.version == projection.version else {
      throw .otherVersion(projection.name, tables: generation.version, program: projection.version)
    }
    let replay = try await Replay(projection, from: source)
    let check = try await LossCheck(of: projection, in: self, against: source)
    @Sendable func advance(_ replayed: Store, to stored: Positions) async throws {
      let positions = stored.filter { check.partitions.contains($0.key) }
      try await awaitSync(of: positions, in: source, for: projection.name)
      try await replay.run(
        into: replayed, to: .positions(positions.mapValues { LogOffset($0) }), progress: progress)
      // A command that changes nothing leaves a row with the position 0, which means the same as no row.
      try await replayed.change { tables in
        try tables.writer.write("DELETE FROM varve_positions WHERE next_offset = 0")
        for (partition, position) in positions where position == 0 {
          _ = try await EngineTables.lockPosition(partition, tables)
        }
      }
    }
    func verify(with replayed: Store) async throws -> Verification {
      let verification = try await compare(
        generation, requiring: projection.schema, with: replayed, replay: advance
      ) {
        try await Verification.shapes(of: projection, reading: $0)
      }
      // Tables that have stopped at an event still equal a replay up to their position. Replaying the
      // remaining events reveals the stop.
      if verification.holds {
        try await replay.stopping(by: check.gapRule).run(into: replayed, progress: progress)
      }
      return verification
    }
    return try await withEngineErrors {
      if let begun { return try await verify(with: begun) }
      return try await withScratchTables(of: projection.name, on: loop, verify)
    }
  }

  /// Compares a snapshot of a generation with a replay up to the same positions, for a projection that is
  /// built in or declared.
  ///
  /// - Parameters:
  ///   - replay: applies the events before some positions to a store.
  ///   - shapes: returns the tables of the snapshot that events determine.
  package func compare(
    _ generation: Generation, requiring schema: Schema, with replayed: Store,
    replay: @escaping @Sendable (Store, Positions) async throws -> Void,
    shapes: @escaping @Sendable (TableReader) async throws -> [SchemaShape.Table]
  ) async throws -> Verification {
    let live = try await openForReading(generation, on: replayed.loop, allowsLongQueries: true)
    return try await live.closing {
      try await live.requireTables(of: schema)
      // The comparison reads rows only, and would miss a damaged index.
      try await live.query { try $0.checkIntegrity() }
      // Catches up before taking the snapshot, so that the snapshot is held only briefly.
      try await replay(replayed, live.query { try await $0.positions() })
      return try await live.query { tables in
        try await replay(replayed, tables.positions())
        return try await Verification(of: shapes(tables), live: tables, replayed: replayed)
      }
    }
  }
}

extension Replay {
  /// Builds the tables as of a position or time into a separate SQLite file, for inspection.
  ///
  /// - Returns: the next offset of each partition.
  public func build(
    _ file: FilePath, to end: ReplayEnd, on loop: EventLoop,
    progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }
  ) async throws(EngineError) -> [PartitionID: LogOffset] {
    try await withEngineErrors {
      try await Store.buildMoment(of: projection.name, in: file.string, pool: loop.pool, isDurable: true) {
        try await run(into: $0, to: end, progress: progress)
      }
    }
  }
}

/// The result of comparing live tables with those replayed from the log.
public struct Verification: Hashable, Sendable {
  /// The comparison of one table.
  public struct Table: Hashable, Sendable {
    /// The digest of the live table.
    public let live: TableDigest
    /// The digest of the replayed table.
    public let replayed: TableDigest
    /// The first row that differs, if any.
    public let difference: TableDifference?

    public var isSame: Bool { live == replayed }
  }

  /// All tables, sorted by name.
  public let tables: [Table]

  /// True if all tables are equal.
  public var holds: Bool { tables.allSatisfy(\.isSame) }

  /// Compares two stores of a projection at the same position. Nothing may write to either meanwhile.
  public init(of projection: some Projection, live: Store, replayed: Store) async throws(EngineError) {
    do {
      self = try await live.read { tables throws(DatabaseError) in
        try await Verification(
          of: Self.shapes(of: projection, reading: tables), live: tables, replayed: replayed)
      }
    } catch {
      throw .database(error)
    }
  }

  /// Compares a snapshot of live tables with replayed tables. The live tables may change meanwhile.
  init(of shapes: [SchemaShape.Table], live: TableReader, replayed: Store) async throws(DatabaseError) {
    var tables: [Table] = []
    for table in shapes {
      let left = try await live.digest(of: table)
      let right = try await replayed.read { reader throws(DatabaseError) in
        try await reader.digest(of: table)
      }
      var difference: TableDifference?
      if left != right { difference = try await TableComparison.firstDifference(in: table, live, replayed) }
      tables.append(Table(live: left, replayed: right, difference: difference))
    }
    self.tables = tables
  }

  static func shapes(of projection: some Projection, reading live: TableReader) async throws(DatabaseError)
    -> [SchemaShape.Table]
  {
    try await shape(of: projection).tables + projection.dynamicTables(reading: live)
  }

  /// The tables that events determine. `varve_failures` is excluded, as it also depends on when errors
  /// occurred.
  static func shape(of projection: some Projection) throws(DatabaseError) -> SchemaShape {
    let shape = try SchemaShape(of: [EngineTables.schema, projection.schema])
    return shape.without("varve_failures")
  }
}
