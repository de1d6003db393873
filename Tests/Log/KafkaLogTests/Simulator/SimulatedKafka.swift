import Core
import EventLog

/// A Kafka cluster, whose transactional IDs are numbers. Like Apache Kafka, it responds to a commit before it writes the markers.
final class SimulatedKafka {
  struct Fenced: Error {}

  private struct Partition {
    /// Markers take an offset and have no entry.
    var entries: [(stored: StoredRecord, transaction: Int)] = []
    var first: Int64 = 0
    var end: Int64 = 0
    /// By their IDs, the first offsets of the transactions whose markers are missing.
    var open: [Int: Int64] = [:]
  }

  private var partitions: [Partition]
  private var epochs: [Int: Int] = [:]
  private var lastTransaction = 0
  private var running: [Int: Int] = [:]
  private var aborted: Set<Int> = []

  init(partitions count: Int) { partitions = Array(repeating: Partition(), count: count) }

  // MARK: Producers

  var producerEpoch: Int { epochs[0] ?? 0 }

  /// Returns the epoch of a new producer.
  func fence(id: Int = 0) -> Int {
    if let transaction = running.removeValue(forKey: id) { aborted.insert(transaction) }
    for index in partitions.indices { writeMarker(of: id, in: index) }
    epochs[id, default: 0] += 1
    return epochs[id, default: 0]
  }

  func produce(_ record: Record, to index: Int, epoch: Int, id: Int = 0) throws(Fenced) -> Int64 {
    guard epoch == epochs[id, default: 0] else { throw Fenced() }
    if running[id] == nil {
      for index in partitions.indices { writeMarker(of: id, in: index) }
      lastTransaction += 1
      running[id] = lastTransaction
    }
    if partitions[index].open[id] == nil { partitions[index].open[id] = partitions[index].end }
    return producePlain(record, to: index, transaction: running[id, default: 0])
  }

  /// Writes a record in a transaction that is aborted.
  func produceAborted(to index: Int, epoch: Int, id: Int) throws(Fenced) -> Int64 {
    let offset = try produce(Record(key: nil, value: nil), to: index, epoch: epoch, id: id)
    if let transaction = running.removeValue(forKey: id) { aborted.insert(transaction) }
    return offset
  }

  func producePlain(_ record: Record, to index: Int, transaction: Int = 0) -> Int64 {
    let offset = partitions[index].end
    partitions[index].entries.append(
      (StoredRecord(offset: offset, timestamp: 1, record: record), transaction))
    partitions[index].end += 1
    return offset
  }

  func commit(epoch: Int, id: Int = 0) throws(Fenced) {
    guard epoch == epochs[id, default: 0] else { throw Fenced() }
    running[id] = nil
  }

  // MARK: The brokers

  private func writeMarker(of id: Int, in index: Int) {
    if running[id] == nil && partitions[index].open.removeValue(forKey: id) != nil {
      partitions[index].end += 1
    }
  }

  func writeMarker(in index: Int) {
    for id in partitions[index].open.keys { writeMarker(of: id, in: index) }
  }

  func writeMarkers() { partitions.indices.forEach(writeMarker) }

  func deleteRecords(in index: Int, before offset: Int64) {
    partitions[index].first = max(partitions[index].first, offset)
    partitions[index].entries.removeAll { $0.stored.offset < offset }
  }

  func compact(_ index: Int, removesTombstones: Bool) {
    let stable = committed(in: index)
    let latest = Dictionary(stable.map { ($0.record.key, $0.offset) }) { $1 }
    let removed = Set(
      stable.filter { latest[$0.record.key] != $0.offset || removesTombstones && $0.record.value == nil }.map(
        \.offset))
    partitions[index].entries.removeAll { removed.contains($0.stored.offset) }
  }

  // MARK: Consumers

  func stableEnd(of index: Int) -> Int64 { partitions[index].open.values.min() ?? partitions[index].end }

  func committed(in index: Int) -> [StoredRecord] {
    let end = stableEnd(of: index)
    return partitions[index].entries.filter { $0.stored.offset < end && !aborted.contains($0.transaction) }
      .map(\.stored)
  }

  /// Returns records, and the end if they reach it; nil if the offset is out of range.
  func fetch(_ index: Int, from offset: Int64, count: Int) -> (records: [StoredRecord], end: Int64?)? {
    if offset < partitions[index].first { return nil }
    let rest = committed(in: index).drop { $0.offset < offset }
    return (Array(rest.prefix(count)), rest.count <= count ? stableEnd(of: index) : nil)
  }
}
