import Core
import EventLog

@testable import KafkaLog

/// The records that nodes read from a Kafka cluster. The first byte selects a key of `varve.leader`, or a series of stamps.
let kafkaLogFuzz = FuzzTarget(name: "kafka-log") { bytes in
  guard let first = bytes.first else { return }
  let value = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[1...]))
  let node = "12D3KooWBM85kD83f9aZTBTKi7FaXfh7djz1bJwZv36YGn7SqqGN"
  let keys = ["installation", "heartbeat", "bounds/orders-0", "announcement/\(node)"]
  // A refusal is a valid outcome.
  guard Int(first) < keys.count else { return (try? readStamps(value)) ?? () }
  guard let record = try? LeaderRecord(Record(key: ByteBuffer(keys[Int(first)]), value: value)) else {
    return
  }
  law((try? LeaderRecord(record.encoded())) == record, "written again, it is another record")
  guard case .bounds(let id, let bounds?) = record else { return }
  let local = ReplicaProgress(end: 7, highWatermark: 7, epochs: LeaderEpochCheckpoint())
  if case .read(var reader) = try? PartitionImport.start(id, from: local, to: bounds, isOutdated: false) {
    reader.noteEnd(bounds.kafkaEnd)
    try? reader.complete(bounds)
  }
}

/// Each stamp follows its length. The bytes behind a stamp are also the value of its record.
private func readStamps(_ bytes: ByteBuffer) throws {
  let bounds = PartitionBounds(topicID: .zero, end: 100, kafkaEnd: 100, sparseEnd: .max)
  let empty = ReplicaProgress(end: 0, highWatermark: 0, epochs: LeaderEpochCheckpoint())
  guard
    case .read(var reader) = try PartitionImport.start(
      PartitionID(.metadata, 0), from: empty, to: bounds, isOutdated: false)
  else { return law(false, "an empty partition cannot be continued") }
  var rest = bytes
  while let count = [UInt8](rest.split(min(1, rest.count))).first {
    let header = RecordHeader(key: RecordStamp.headerKey, value: rest.split(min(Int(count), rest.count)))
    try reader.take(
      StoredRecord(offset: reader.position, timestamp: 1, record: Record(value: rest, headers: [header])),
      bounds)
  }
  var end: Int64 = 0
  for entry in reader.batches {
    law(entry.batch.header.baseOffset >= end, "batches overlap")
    law((try? RecordBatch(validating: entry.batch.bytes).records()) != nil, "a batch cannot be read")
    end = entry.batch.header.nextOffset
  }
}
