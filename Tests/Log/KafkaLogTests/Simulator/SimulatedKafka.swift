import Core
import Log

/// A Kafka cluster with one transactional ID. Like Apache Kafka, it responds to a commit before it writes the markers.
final class SimulatedKafka {
  struct Fenced: Error {}

  private struct Partition {
    /// Markers take an offset and have no entry.
    var entries: [(stored: StoredRecord, transaction: Int)] = []
    var (first, end): (Int64, Int64) = (0, 0)
    /// The first offset of the transaction whose marker is missing.
    var open: Int64?
  }

  private var partitions: [Partition]
  private(set) var producerEpoch = 0
  private var transaction = 0
  private var isRunning = false
  private var aborted: Set<Int> = []

  init(partitions count: Int) { partitions = Array(repeating: Partition(), count: count) }

  // MARK: The producer

  /// Returns the epoch of a new producer.
  func fence() -> Int {
    if exchange(&isRunning, with: false) { aborted.insert(transaction) }
    writeMarkers()
    producerEpoch += 1
    return producerEpoch
  }

  func produce(_ record: Record, to index: Int, epoch: Int) throws(Fenced) -> Int64 {
    guard epoch == producerEpoch else { throw Fenced() }
    if !isRunning {
      writeMarkers()
      (transaction, isRunning) = (transaction + 1, true)
    }
    let offset = partitions[index].end
    partitions[index].entries.append(
      (StoredRecord(offset: offset, timestamp: 1, record: record), transaction))
    (partitions[index].end, partitions[index].open) = (offset + 1, partitions[index].open ?? offset)
    return offset
  }

  func commit(epoch: Int) throws(Fenced) {
    guard epoch == producerEpoch else { throw Fenced() }
    isRunning = false
  }

  // MARK: The brokers

  func writeMarker(in index: Int) {
    if !isRunning && partitions[index].open.take() != nil { partitions[index].end += 1 }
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

  func stableEnd(of index: Int) -> Int64 { partitions[index].open ?? partitions[index].end }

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
