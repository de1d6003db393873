import Core
import Database
import Disk
public import EventLog

/// Events that a projection has applied, or needs, and that its log does not have any more. The tables may be the
/// only copy of their effects, so only an operator may replace them.
public enum EventLoss: Hashable, Sendable {
  /// The log ends before events that were durable and applied.
  case shortened(PartitionID, applied: LogOffset, end: LogOffset)
  /// The topic's id differs from the id of the topic whose events were applied.
  case replaced(TopicName)
  /// A repair has removed these offsets, and the tables would have to be computed without them.
  case gap(PartitionID, Range<LogOffset>)
}

extension EventLoss: CustomStringConvertible {
  public var description: String {
    switch self {
    case .shortened(let partition, let applied, let end):
      "\(partition) has lost events: it was applied up to offset \(applied), but now ends at \(end)"
    case .replaced(let topic): "the topic \(topic) is not the one that the tables were computed from"
    case .gap(let partition, let offsets):
      "the tables would lack the offsets \(offsets.lowerBound) to \(offsets.upperBound.value - 1) of \(partition), which a repair has removed"
    }
  }
}

extension RecordBatch {
  /// Returns the offsets without records that a reader at `next` skips by reading this batch. A repair marks
  /// a lost end of the log with an empty batch at the last lost offset.
  public func gap(from next: LogOffset) -> Range<LogOffset>? {
    let isPlaceholder = header.recordCount == 0 && !header.attributes.hasErasedRecords
    let end = LogOffset(isPlaceholder ? header.nextOffset : header.baseOffset)
    return next < end ? next..<end : nil
  }
}

/// A rule that decides whether a reader may continue past offsets that the log lacks.
struct GapRule: Sendable {
  static let passAll = GapRule { _, _ in true }

  let passes: @Sendable (Range<LogOffset>, PartitionID) -> Bool
}

/// The part of a partition that a projection has applied and that the log has synced, so that no power failure can
/// take it back. It is stored apart from the tables, because it is also needed when they are unreadable.
public struct AppliedRange: Hashable, Sendable {
  var topicID: UUID
  /// The offset after the last event that is both applied and synced.
  var end: Int64
  /// The number of offsets in the accepted loss for which the tables were last rebuilt.
  var offsetsGivenUp: Int64

  /// `VAR1`.
  private static let magic: UInt32 = 0x5641_5231
  static let byteCount = 40

  init(topicID: UUID, end: Int64, offsetsGivenUp: Int64 = 0) {
    self.topicID = topicID
    self.end = end
    self.offsetsGivenUp = offsetsGivenUp
  }

  /// The encoded range, in the format of docs/reference/formats/read-models.md.
  public var bytes: [UInt8] {
    var bytes = ByteBuffer(capacity: Self.byteCount)
    bytes.append(bigEndian: Self.magic)
    topicID.append(to: &bytes)
    bytes.append(bigEndian: end)
    bytes.append(bigEndian: offsetsGivenUp)
    bytes.append(bigEndian: bytes.withReadableBytes { CRC32C.checksum(of: $0) })
    return bytes.withReadableBytes { Array($0) }
  }

  /// Parses the format of `bytes`; nil for anything else.
  public init?(parsing found: [UInt8]) {
    guard found.count == Self.byteCount else { return nil }
    func number(at start: Int) -> UInt64 { found[start..<start + 8].reduce(0) { $0 << 8 | UInt64($1) } }
    func offset(at start: Int) -> Int64 { Int64(bitPattern: number(at: start)) }
    guard offset(at: 20) >= 0, offset(at: 28) >= 0 else { return nil }
    self.init(
      topicID: UUID(high: number(at: 4), low: number(at: 12)), end: offset(at: 20),
      offsetsGivenUp: offset(at: 28))
    // Each range has exactly one encoding, so this comparison also verifies the magic number and the
    // checksum.
    if bytes != found { return nil }
  }
}

extension ReadModelDirectory {
  private func appliedFile(_ projection: ProjectionName, _ partition: PartitionID) -> FilePath {
    path / projection.text / "applied-\(partition.index)"
  }

  public func appliedRange(
    of projection: ProjectionName, in partition: PartitionID
  ) throws(EngineError) -> AppliedRange? {
    do {
      let content = try files.contents(
        of: appliedFile(projection, partition), bytesMaximum: AppliedRange.byteCount)
      return AppliedRange(parsing: content.withReadableBytes { Array($0) })
    } catch .fileTooLarge {
      return nil
    } catch {
      if error.isNotFound { return nil }
      throw .file(error)
    }
  }

  public func record(
    _ range: AppliedRange, of projection: ProjectionName, in partition: PartitionID
  ) throws(EngineError) {
    let before = try appliedRange(of: projection, in: partition)
    if range == before { return }
    let path = appliedFile(projection, partition)
    let content = ByteBuffer(range.bytes)
    try EngineError.wrapFileErrors { () throws(FileError) in
      guard let before, before.topicID == range.topicID, before.offsetsGivenUp == range.offsetsGivenUp,
        before.end < range.end
      else { return try files.replace(atomically: path, with: content) }
      // An earlier end is still true after a power failure, so this frequent case needs neither a sync nor free space.
      let file = try files.open(path, .write)
      try file.write(content, at: 0)
      try file.close()
    }
  }
}

/// A comparison of a projection's log with what its tables have applied. Each check throws `EngineError.lost`.
struct LossCheck {
  private struct Part {
    let applied: AppliedRange?
    let history: PartitionHistory?
    let accepted: KnownGaps
  }

  let partitions: [PartitionID]
  private let projection: ProjectionName
  private let needsCompleteTopic: Bool
  private let source: any EventSource
  private var parts: [PartitionID: Part] = [:]

  init(
    of projection: some Projection, in models: any ReadModels, against source: any EventSource
  ) async throws(EngineError) {
    self.projection = projection.name
    needsCompleteTopic = projection.needsCompleteTopic
    self.source = source
    partitions = try await source.partitionList(of: projection.topic)
    // Unreadable decisions count as no accepted loss. The code that applies events reads the decisions too,
    // and reports the error.
    let decisions =
      (try? await ProjectionDecisions.all(in: source))?[projection.name] ?? ProjectionDecisions()
    for partition in partitions {
      let applied = try models.appliedRange(of: projection.name, in: partition)
      do {
        let history = try await source.history(of: partition)
        let accepted = decisions.acceptedGaps(in: partition, ofTopic: history?.topicID)
        parts[partition] = Part(applied: applied, history: history, accepted: accepted)
      } catch {
        throw .log(error)
      }
    }
  }

  /// The id of the projection's topic; nil if the event source has no `PartitionHistory`.
  var topicID: UUID? { parts.values.first?.history?.topicID }

  /// True if the applied ranges are known, so that lost events can be distinguished from events that were
  /// never durable.
  var hasAppliedRanges: Bool { parts.values.allSatisfy { $0.applied != nil } }

  /// The rule that skips only gaps that an operator has accepted. In a topic that may be compacted, missing
  /// offsets are normal and are all skipped.
  var gapRule: GapRule {
    guard needsCompleteTopic, topicID != nil else { return .passAll }
    return GapRule { [parts] gap, partition in parts[partition]?.accepted.covers(gap) ?? false }
  }

  /// The gaps that the log itself lists. Only reading finds them all, since that list can be lost.
  func listedGaps(of partition: PartitionID) -> [Range<LogOffset>] { parts[partition]?.history?.gaps ?? [] }

  func acceptedGaps(of partition: PartitionID) -> KnownGaps { parts[partition]?.accepted ?? KnownGaps.none }

  var acceptsListedGaps: Bool {
    parts.allSatisfy { listedGaps(of: $0.key).allSatisfy($0.value.accepted.covers) }
  }

  /// Throws the error of a damaged partition.
  func requireIntactLog() throws(EngineError) {
    for partition in partitions {
      if let damage = parts[partition]?.history?.damage { throw .log(damage) }
    }
  }

  /// Throws unless the log still has all events of the applied ranges.
  func requireAppliedRanges() async throws(EngineError) {
    for (partition, part) in parts {
      guard let applied = part.applied, applied.end > 0 else { continue }
      if applied.topicID != topicID { throw .lost(projection, .replaced(partition.topic)) }
      try await requireEvents(before: [partition: applied.end])
    }
  }

  /// Throws unless the log reaches the given positions of tables.
  ///
  /// - Parameter waitsForSync: true if a running node may be writing those tables.
  func requireEvents(before positions: Positions, waitsForSync: Bool = false)
    async throws(EngineError)
  {
    do {
      if waitsForSync {
        try await source.awaitEnds(positions)
      } else {
        try await source.requireEnds(positions)
      }
    } catch .ahead(let partition, let tables, let log) {
      // A repair may bring back the events that follow the damage.
      try requireIntactLog()
      throw .lost(projection, .shortened(partition, applied: tables, end: log))
    }
  }

  /// Throws if a gap that was not accepted lies among the events that tables at these positions have yet to
  /// apply.
  func requireEvents(after positions: Positions) throws(EngineError) {
    for (partition, part) in parts {
      let start = positions[partition] ?? 0
      for gap in listedGaps(of: partition) where gap.upperBound.value > start && !part.accepted.covers(gap) {
        throw .lost(projection, .gap(partition, gap))
      }
    }
  }
}

extension ReadModels {
  /// Waits until the log has synced the events that a projection's tables contain. Only events that were
  /// durable once can be lost.
  func awaitSync(
    of positions: Positions, in source: any EventSource, for projection: ProjectionName
  ) async throws(EngineError) {
    do {
      try await source.awaitEnds(positions)
    } catch .ahead(let partition, let tables, let log) {
      if let applied = try appliedRange(of: projection, in: partition), applied.end <= log.value {
        throw .unsynced(partition, tables: tables, log: log)
      }
      throw .ahead(partition, tables: tables, log: log)
    }
  }
}
