import Core
import Database
import Disk
import EventLog
import Protobuf
import Runtime

/// The reason why old events are not deleted at present.
public struct HistoryObstacle: Error, CustomStringConvertible {
  public let description: String

  public init(_ description: String) { self.description = description }
}

/// The writer of one baseline. It appends the rows to the log, and completes the baseline if they pass
/// verification. It deletes nothing.
struct BaselineWriter {
  private static let recordBytes = 512 << 10

  let engine: ProjectionEngine
  let events: Topic
  let records: Partition
  /// Returns new instances of the topic's projections, since an instance may remember the events that it has
  /// applied.
  let projections: @Sendable () throws -> [any Projection]
  let loop: EventLoop

  private var source: any EventSource { engine.log.events }
  private var models: any ReadModels { engine.readModels }

  /// The description of one projection's rows that have been written to the log.
  private struct Part: Sendable {
    let positions: Positions
    let time: Int64
    var contents = Varve_Projections_V1_BaselineProjection()
    var digests: [(shape: SchemaShape.Table, digest: TableDigest)] = []
  }

  /// Writes a baseline that has at least the events before `cut`, and returns the offset of its first record.
  func write(at cut: Positions) async throws -> LogOffset {
    // After a rescue or an interrupted step the former baseline is ahead of the first events, and no replay can end before it.
    let former = try await Baseline.current(of: events.name, in: source)
    let positions = cut.merging(former?.positions ?? [:], uniquingKeysWith: max)
    var reader = try BaselineRecords(of: events.name, in: source)
    let previous = try await reader.lastCompleted() ?? -1
    // The records of a failed attempt stay until an attempt succeeds. Verify first, so that tables that keep
    // differing from a replay do not add more records each time.
    if previous + 1 < records.extent().end.value {
      for projection in try projections() where engine.isOpen(projection.name) {
        try await require(models.verify(projection, from: source, on: loop), of: projection.name)
      }
    }
    try await records.seal()
    let start = records.nextOffset
    var parts: [Part] = []
    for projection in try projections() {
      parts.append(try await replay(projection, to: positions, after: previous))
    }
    try await complete(parts)
    return start
  }

  /// Like `write(at:)`, but takes the rows from the tables in use. This is for a log whose last baseline has
  /// lost records.
  func writeFromTables() async throws -> LogOffset {
    var reader = try BaselineRecords(of: events.name, in: source)
    // The last record of the damaged baseline may be lost too.
    let previous = (try? await reader.lastCompleted()) ?? -1
    try await records.seal()
    let start = records.nextOffset
    var parts: [Part] = []
    for projection in try projections() {
      guard let generation = engine.generationInUse(of: projection.name) else { continue }
      let part = try await models.read(generation, on: loop, allowsLongQueries: true) { tables in
        try tables.checkIntegrity()
        try await projection.prepare(reading: tables)
        return try await append(tables, of: projection, after: previous)
      }
      parts.append(part)
    }
    guard let positions = parts.first?.positions, parts.allSatisfy({ $0.positions == positions }) else {
      throw HistoryObstacle(
        "its projections are at different offsets; pause the changes until the baseline is replaced")
    }
    for projection in try projections()
    where !parts.contains(where: { $0.contents.name == projection.name.text }) {
      parts.append(try await replay(projection, to: positions, after: previous))
    }
    try await complete(parts)
    return start
  }

  // MARK: Writing

  private func replay(_ projection: some Projection, to positions: Positions, after previous: Int64)
    async throws
    -> Part
  {
    // Gaps may be skipped for an open projection: the comparison with its tables shows whether anything is
    // missing that an operator has not given up.
    let gaps =
      engine.isOpen(projection.name)
      ? .passAll : try await LossCheck(of: projection, in: models, against: source).gapRule
    return try await models.withScratchTables(of: projection.name, on: loop) { store in
      let reached = try await Replay(projection, from: source).stopping(by: gaps).run(
        into: store, to: .positions(positions.mapValues { LogOffset($0) }))
      for goal in positions.tokens where reached[goal.partition] != goal.next {
        throw HistoryObstacle(
          "the replay of \(projection.name) has not reached offset \(goal.next) of \(goal.partition)")
      }
      return try await store.read { tables in
        await Result<Part, any Error> { try await append(tables, of: projection, after: previous) }
      }.get()
    }
  }

  private func append(_ tables: TableReader, of projection: some Projection, after previous: Int64)
    async throws -> Part
  {
    // Check the space first, because records that have filled the disk cannot be removed again.
    let needed = 3 * (try await tables.size())
    let free = try records.directory.files.space(at: records.directory.path).availableBytes
    if free < needed {
      throw HistoryObstacle(
        "a baseline may need \(needed) bytes, but the disk of the log has only \(free) free")
    }
    let positions = try await EngineTables.positions(of: events.partitions.map(\.id), tables)
    try await source.awaitEnds(positions)
    var part = Part(positions: positions, time: try await time(before: positions))
    part.contents.name = projection.name.text
    part.contents.version = UInt32(projection.version)
    part.contents.migrations = UInt32(projection.schema.migrations.count)
    let created = try await projection.restorableTables(reading: tables).map(\.shape)
    for shape in try Verification.shape(of: projection).tables + created
    where try await tables.hasTable(shape.name) {
      let digest = try await tables.digest(of: shape)
      var table = Varve_Projections_V1_BaselineTable()
      table.name = shape.name
      table.columns = shape.columns
      table.rows = Int64(digest.rows)
      table.firstRecord = records.nextOffset.value
      var encoder = RowEncoder(shape)
      while var page = try await encoder.nextPage(in: tables) {
        while !page.isEmpty {
          var piece = Varve_Projections_V1_BaselineRows()
          piece.previous = previous
          piece.data = page.split(min(page.count, Self.recordBytes))
          try await append(piece, at: part.time)
        }
      }
      table.endRecord = records.nextOffset.value
      part.contents.tables.append(table)
      part.digests.append((shape, digest))
    }
    return part
  }

  /// The time of the latest event before the given positions.
  private func time(before positions: Positions) async throws -> Int64 {
    // The former baseline has the time of the deleted events, unless it is the damaged baseline that is being
    // replaced.
    let former = try? await Baseline.current(of: events.name, in: source)
    var latest: Int64 = 0
    for partition in events.partitions {
      guard let offset = positions[partition.id], offset > 0 else { continue }
      var time = former?.contents.timeMs
      if offset > partition.extent().first.value {
        var batches = try await partition.subscribe(from: .offset(LogOffset(offset - 1)))
        time = try await batches.nextIfAny()?.header.maxTimestamp
      }
      latest = max(latest, time ?? engine.time.wall.milliseconds)
    }
    return latest
  }

  /// Appends a record of the baseline. Its timestamp is the time of the state that it describes.
  private func append(_ message: any Message, at time: Int64) async throws {
    try Task.checkCancellation()
    try await records.append(EncodedCommand.record(ByteBuffer(events.name.text), message, at: time))
  }

  // MARK: Verifying

  /// Verifies the baseline and appends its last record. The rows read back from the log must equal the rows
  /// written, and replaying the later events on them must give the tables in use.
  private func complete(_ parts: [Part]) async throws {
    var contents = Varve_Projections_V1_BaselineCompleted()
    contents.offsets = parts[0].positions.tokens.map(\.next.value)
    contents.timeMs = parts[0].time
    contents.projections = parts.map(\.contents)
    let baseline = Baseline(topic: events.name, source: source, contents: contents)
    for projection in try projections() {
      try await models.withScratchTables(of: projection.name, on: loop) { store in
        try await baseline.restore(projection, into: store)
        for (shape, digest) in parts.filter({ $0.contents.name == projection.name.text }).flatMap(\.digests) {
          let found = try await store.read { tables throws(DatabaseError) in
            try await tables.digest(of: shape)
          }
          if found != digest {
            throw HistoryObstacle("the rows of \(shape.name) have changed on their way through the log")
          }
        }
        guard engine.isOpen(projection.name) else { return }
        try await require(
          models.verify(projection, from: source, continuing: store, on: loop), of: projection.name)
      }
    }
    try await append(contents, at: contents.timeMs)
  }

  private func require(_ verification: Verification, of projection: ProjectionName) throws {
    guard let table = verification.tables.first(where: { !$0.isSame }) else { return }
    throw HistoryObstacle(
      "the table \(table.live.table) differs from a replay; see `varve replay --verify --projection \(projection)`"
    )
  }
}
