import AdminGateway
import CommandLine
import Configuration
import Core
import EventLog
import Node
import Operations
import RecordStreams
import Runtime

struct CatCommand: DataCommand {
  static let about = CommandDescription(
    "cat", "Print the records of a topic.",
    purpose: """
      Prints durable records, partition by partition. Events of known types are decoded to JSON. Without --to or \
      --follow, records that arrive while the command runs are not printed. Records of aborted and open transactions \
      are left out; --follow waits for an open transaction to end.
      """,
    examples: [
      CommandExample("varve log cat jobs --data ./data", "Print all records, one per line."),
      CommandExample("varve log cat jobs --from 15m --json", "Print the last fifteen minutes as JSON."),
      CommandExample(
        "varve log cat jobs -p 0 --from 1000 --to 2000 --value-only",
        "Print the values of a thousand records."),
      CommandExample(
        "varve log cat __varve --event varve.log.TopicSet.v1", "Print the history of topic settings."),
      CommandExample("varve log cat --partition-dir /backup/jobs-0", "Read a copy of a partition."),
    ],
    exitCodes: ExitCodes.readingLog)

  var options = ReadOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await LogReader.run(options, last: nil, console)
  }
}

struct TailCommand: DataCommand {
  static let about = CommandDescription(
    "tail", "Print the last records of a topic, and new ones with --follow.",
    purpose: """
      Prints durable records, except those of aborted and open transactions. Ctrl-C stops --follow.
      """,
    examples: [
      CommandExample("varve log tail jobs --follow", "Follow new records."),
      CommandExample(
        "varve log tail jobs -n 100 --json", "Print the last hundred records of each partition."),
      CommandExample(
        "varve log tail jobs -f --from 1h --key-prefix user/",
        "Print the last hour of a key prefix and follow it."),
    ],
    exitCodes: ExitCodes.readingLog)

  var options = ReadOptions()
  var count = 10

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "count", short: "n", \.count, .integer(0...1_000_000_000),
      "Number of records from the end of each partition; --from overrides it.")
  }

  func execute(_ console: Console) async throws {
    try await LogReader.run(options, last: count, console)
  }
}

/// Prints records from the files of a log.
struct LogReader {
  /// The polling interval, for file systems without change notifications.
  private static let timeout = Duration.seconds(1)

  private let options: ReadOptions
  private let partitions: [PartitionInspector]
  private let output: RecordOutput

  init(_ options: ReadOptions, _ console: Console) async throws {
    self.options = options
    partitions = try await options.selection.inspectors(console)
    output = try options.output(console)
  }

  /// Prints records from files or from a node of `--node`.
  ///
  /// - Parameter last: without `--from`, the number of records before the end of each partition to begin at.
  static func run(_ options: ReadOptions, last: Int?, _ console: Console) async throws {
    guard options.selection.location.node.url == nil else {
      return try await receive(options, last: last, console)
    }
    try await LogReader(options, console).run(last: last)
  }

  /// Prints records from the admin API. They are filtered and decoded here, where `--descriptors` is.
  private static func receive(_ options: ReadOptions, last: Int?, _ console: Console) async throws {
    struct LimitReached: Error {}
    let selection = options.selection
    let output = try options.output(console)
    let topic = try TopicName(readable: selection.requiredTopic())
    var request = LogAPI.Selection(
      topic: topic.text, partition: selection.partition, from: options.from, to: options.to)
    request.last = last
    request.follow = options.isFollowing
    request.undecoded = true
    do {
      try await selection.scan(console) { session in
        try await session.receive(RecordOperations.read, request) { block in
          var lines = block
          while let line = lines.takeLine() {
            guard case .record(let record) = try ExportLine(parsing: line, line: 1) else { continue }
            if try !output.take(record.stored, PartitionID(topic, record.partition)) { throw LimitReached() }
          }
          try output.flush()
        }
      }
    } catch is LimitReached {
      return
    }
  }

  private func run(last: Int?) throws {
    let now = SystemTime().wall
    var readers = try partitions.map { partition in
      let extent = try partition.extent()
      let ends = options.to?.readEnd(now: now).map { [$0] } ?? []
      let start: ReadStart? =
        options.from?.start(now: now) ?? last.map { .offset(partition.offset(ofLast: $0, in: extent)) }
      return RecordReader(
        try partition.reader(from: start ?? .beginning), of: partition.id, ends: ends,
        snapshot: options.isFollowing ? nil : extent.end)
    }
    if options.isFollowing && partitions.count > 1 { return try follow(readers) }
    for index in readers.indices {
      while try output.drain(&readers[index]) {
        guard options.isFollowing else { break }
        try Self.wait(partitions[index], readers[index])
      }
    }
    try output.flush()
  }

  private static func wait(_ partition: PartitionInspector, _ reader: RecordReader) throws(LogError) {
    _ = try partition.waitForMore(from: reader.awaitedOffset, timeout: timeout)
  }

  /// Follows several partitions with a thread each, until the first error or the limit. Waiting threads end with the
  /// process.
  private func follow(_ readers: [RecordReader]) throws {
    try RecordOperations.checkFollowed(readers.count)
    let failure = LockedValue<(any Error)?>(nil)
    let isLimitReached = LockedValue(false)
    let ended = ThreadSemaphore()
    for (partition, reader) in zip(partitions, readers) {
      _ = try SystemThread.start(name: "follow-\(partition.id.index)") { [output] in
        var reader = reader
        do {
          while try output.drain(&reader) { try Self.wait(partition, reader) }
          if !reader.isFinished { isLimitReached.withLock { $0 = true } }
        } catch {
          failure.withLock { $0 = error }
        }
        ended.signal()
      }
    }
    for _ in readers {
      ended.wait()
      if let failure = failure.withLock({ $0 }) { throw failure }
      if isLimitReached.withLock({ $0 }) { return }
    }
  }
}
