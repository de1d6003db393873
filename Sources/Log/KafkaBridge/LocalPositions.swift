import Core
import EventLog

/// The positions of bridges from Kafka, in the local log.
///
/// The exact position is in the last batch that was appended. The topic of positions has a position that is
/// up to a second older, so that a start reads only the end of a partition.
struct LocalPositions: Sendable {
  private let partition: Partition

  init(_ log: EventLog) async throws(LogError) {
    partition = try await log.bridgeTopic(BridgeNames.positions)
  }

  /// - Parameter durability: `written` suffices if the position may be older after a crash.
  func store(
    _ position: BridgePosition, of key: BridgeKey, durability: Durability = .written
  ) async throws(LogError) {
    let record = Record(key: ByteBuffer(key.description), value: position.encoded)
    try await partition.append(record, AppendOptions(durability: durability))
  }

  /// The stored positions by key.
  func all() async throws(LogError) -> [String: BridgePosition] {
    // Readers see durable records only.
    try await partition.sync()
    var positions: [String: BridgePosition] = [:]
    var subscription = try await partition.subscribe(from: .beginning)
    while let batch = try await subscription.nextIfAny() {
      for stored in try batch.records(of: partition.id) {
        guard let key = stored.record.key.flatMap({ String(validating: $0) }) else { continue }
        positions[key] = stored.record.value.flatMap { BridgePosition(parsing: $0) }
      }
    }
    return positions
  }

  /// The position in the last batch that the bridge appended to a partition, after `stored`.
  static func latest(
    of key: BridgeKey, in partition: Partition, after stored: BridgePosition?
  ) async throws(LogError) -> BridgePosition? {
    try await partition.sync()
    let extent = partition.extent()
    let start = LogOffset(min(max(stored?.target ?? 0, extent.first.value), extent.end.value))
    var latest = stored
    var subscription = try await partition.subscribe(from: .offset(start))
    while let batch = try await subscription.nextIfAny() {
      // Any client can send the header, but not with a reserved producer ID.
      guard ReservedNames.producerIDs.contains(batch.header.producerID),
        let last = try batch.records(of: partition.id).last
      else { continue }
      let header = last.record.headers.last { $0.key.hasSameBytes(as: BridgeNames.position) }?.value
      guard var position = header.flatMap({ BridgePosition(header: $0, for: key) }) else { continue }
      position.target = last.offset + 1
      latest = position
    }
    return latest
  }
}

extension RecordBatch {
  func records(of partition: PartitionID) throws(LogError) -> [StoredRecord] {
    do { return try records() } catch {
      throw .record(partition, LogOffset(header.baseOffset), error)
    }
  }
}
