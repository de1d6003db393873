import CommandLine
import Core
import Disk
import JSON
import Log
import RecordStreams
import Runtime

/// Appends records to a topic in order, chooses their partitions, and writes acknowledgements.
struct RecordAppender {
  private let log: any LogClient
  private let topic: TopicName
  private let partitions: Int
  private let partition: Int?
  private let options: AppendOptions
  var acks: AckWriter?
  private(set) var summary: AppendSummary
  /// The round-robin counter for records without keys.
  private var batchCount = 0

  /// - Parameter partition: the partition for all records; nil: chosen by key.
  init(_ log: any LogClient, _ topic: TopicName, partitions: Int, partition: Int?, isDurable: Bool) {
    self.log = log
    self.topic = topic
    self.partitions = partitions
    self.partition = partition
    options = isDurable ? .durable : .written
    summary = AppendSummary(topic: topic)
  }

  /// Appends one batch per partition.
  mutating func append(_ records: [Record]) async throws {
    let groups =
      partition.map { [(partition: $0, records: records)] }
      ?? records.grouped(partitions: partitions, keyless: batchCount % partitions)
    batchCount += 1
    for (index, group) in groups {
      let receipt = try await log.append(group, to: PartitionID(topic, index), options)
      summary.add(index, receipt)
      try acks?.write(index, receipt)
    }
  }

  /// Syncs records that were appended without waiting for durability.
  func finish() async throws(LogError) {
    if options.durability == .durable { return }
    for index in summary.ranges.keys { try await log.sync(PartitionID(topic, index)) }
  }
}

/// The number of appended records and their offsets.
struct AppendSummary: Sendable {
  /// The offsets from `first` up to, but not including, `next`.
  struct Range: Sendable {
    let first: LogOffset
    var next: LogOffset
  }

  let topic: TopicName
  private(set) var records = 0
  private(set) var ranges: [Int: Range] = [:]

  init(topic: TopicName) { self.topic = topic }

  mutating func add(_ partition: Int, _ receipt: AppendReceipt) {
    records += receipt.count
    ranges[partition, default: Range(first: receipt.first, next: receipt.next)].next = receipt.next
  }

  /// `2 records appended to jobs: partition 0 at 4 to 5`.
  var text: String {
    let offsets = ranges.sorted { $0.key < $1.key }.map { index, range in
      let last = LogOffset(range.next.value - 1)
      return "partition \(index) at \(range.first == last ? "\(last)" : "\(range.first) to \(last)")"
    }
    let count = "\(records) \(records == 1 ? "record" : "records") appended to \(topic)"
    return offsets.isEmpty ? count : "\(count): \(offsets.joined(separator: ", "))"
  }

  func write(_ writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("topic", topic.text)
    writer.member("records", records)
    writer.key("partitions")
    writer.beginArray()
    for (index, range) in ranges.sorted(by: { $0.key < $1.key }) {
      writer.beginObject()
      writer.member("partition", index)
      writer.member("first_offset", range.first.value)
      writer.member("next_offset", range.next.value)
      writer.endObject()
    }
    writer.endArray()
    writer.endObject()
  }
}

/// Writes the offsets of durable records without buffering.
struct AckWriter {
  private enum Target {
    case console(Console)
    case file(File)
  }

  private let target: Target
  private var position = 0

  /// - Parameter path: a file, which is truncated, or `-` for standard output.
  init(path: String, _ console: Console) throws(FileError) {
    target =
      path == "-"
      ? .console(console)
      : .file(try LocalFileSystem().open(FilePath(path), [.write, .create, .truncate], mode: .userFile))
  }

  mutating func write(_ partition: Int, _ receipt: AppendReceipt) throws {
    var lines = ByteBuffer()
    for offset in receipt.first.value..<receipt.next.value { lines.append("\(partition) \(offset)\n") }
    switch target {
    case .console(let console): try console.write(lines.readable)
    case .file(let file):
      try file.write(lines, at: position)
      position += lines.count
    }
  }
}
