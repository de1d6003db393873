import Core
import EventLog

/// A partition that gets the messages which follow from events of the topic `canal`, each once. The last record of each append names
/// the event in a header, so that after a crash the partition itself says where to continue.
struct DerivedPartition {
  static let positionHeader = "varve_canal_offset"
  /// Messages of one append.
  private static let recordsMaximum = 1000
  private static let bytesMaximum = 1 << 20

  private let partition: Partition
  /// The offset of the last event whose messages the partition has.
  private(set) var last: Int64 = -1
  private var records: [Record] = []
  private var bytes = 0

  /// Opens a partition without reading `last` from its headers, which clients may have forged, or which name lost events.
  init(shared partition: Partition) { self.partition = partition }

  /// Opens a partition to which only the node appends, so that its last record names the last event.
  init(_ partition: Partition) async throws(LogError) {
    self.partition = partition
    try await partition.sync()
    let extent = partition.extent()
    if extent.end <= extent.first { return }
    var subscription = try await partition.subscribe(from: .offset(extent.end.advanced(by: -1)))
    while let batch = try await subscription.nextIfAny() {
      do {
        for stored in try batch.records() {
          let header = stored.record.headers.last { $0.key.hasSameBytes(as: Self.positionHeader) }?.value
          if let offset = header.flatMap({ String(validating: $0) }).flatMap({ Int64($0) }) { last = offset }
        }
      } catch {
        throw .record(partition.id, extent.end, error)
      }
    }
  }

  /// Adds the messages of an event, and appends them when there are many.
  mutating func add(_ messages: [Record], of event: Int64) async throws(LogError) {
    records += messages
    for message in messages { bytes += (message.value?.count ?? 0) + (message.key?.count ?? 0) }
    last = event
    if records.count >= Self.recordsMaximum || bytes >= Self.bytesMaximum { try await append() }
  }

  mutating func append() async throws(LogError) {
    if records.isEmpty { return }
    records[records.count - 1].headers.append(
      RecordHeader(key: Self.positionHeader, value: ByteBuffer("\(last)")))
    try await partition.append(records)
    records = []
    bytes = 0
  }

  /// The offset after the last message.
  var end: LogOffset { partition.extent().end }
  var id: PartitionID { partition.id }
}
