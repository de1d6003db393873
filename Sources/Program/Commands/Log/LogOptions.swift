import CommandLine
import Configuration
import Core
import Disk
import EventLog
import Node
import Operations
import Runtime

/// The directory of a log: that of a node (`--config`, `--data`, `--set`) or a separate one (`--log`).
struct LogLocationOptions: ArgumentGroup {
  var configuration = ConfigurationOptions()
  var log: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.configuration)
    arguments.option(
      "log", \.log, .directory, "Directory of a log that does not belong to a node, instead of --data.")
    arguments.rule("--log and --data exclude each other") { $0.log == nil || $0.configuration.data == nil }
  }

  func directories(_ console: Console) throws -> LogDirectories {
    if let log { return try LogDirectories(log: FilePath(log)) }
    return try configuration.load(console).value.logDirectories
  }
}

/// The log that a command works on: that of a node, whether it runs or not, or a separate one.
struct LogTargetOptions: ArgumentGroup {
  /// The way in which a command uses the log.
  enum Use {
    /// It needs a running node, if there is one, or else the lock.
    case change(mayCreate: Bool = false)
    /// It asks a running node, if there is one, or else reads the files.
    case query
    /// It reads the files even beside a running node, which that spares the work.
    case scan
  }

  var node = NodeOptions()
  var log: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.node)
    arguments.option(
      "log", \.log, .directory, "Directory of a log that does not belong to a node, instead of --data.")
    arguments.rule("--log excludes --data and --node") {
      $0.log == nil || ($0.node.configuration.data == nil && $0.node.url == nil)
    }
    arguments.rule("--node excludes --data") { $0.node.url == nil || $0.node.configuration.data == nil }
  }

  /// Runs `body` with the way to the operations on the log.
  func with<Result: Sendable>(
    _ use: Use, _ console: Console, _ body: (OperationSession) async throws -> Result
  )
    async throws -> Result
  {
    try await node.with(console) { session in
      func run(on log: SeparateLog) async throws -> Result {
        try await session.stayLocal(on: log)
        return try await body(session)
      }
      if let directories = try log.map({ try LogDirectories(log: FilePath($0)) }) {
        guard case .change(let mayCreate) = use else {
          return try await run(on: .files(directories.openForReading()))
        }
        return try await WritableLog.with(directories, mayCreate: mayCreate) { try await run(on: .open($0)) }
      }
      if case .scan = use, node.url == nil { try await session.stayLocalToScan() }
      return try await body(session)
    }
  }

  @discardableResult
  func call<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ request: Request, _ use: Use, _ console: Console
  ) async throws -> Response {
    try await with(use, console) { try await $0.call(operation, request) }
  }
}

/// The partitions that a command reads: of a topic in a log, or in a directory of their own.
struct LogSelection<Location: ArgumentGroup>: ArgumentGroup {
  var location = Location()
  var topic: String?
  var partition: Int?
  var partitionDirectory: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.location)
    arguments.argument("TOPIC", \.topic, .topic, "Topic; __varve is the log's internal topic.")
    arguments.option(
      "partition", short: "p", \.partition, .partition, "Partition; default: all of the topic.")
    arguments.option(
      "partition-dir", \.partitionDirectory, .directory,
      "Directory of a partition in Kafka's layout, instead of a topic.")
    arguments.rule("--partition-dir excludes TOPIC and --partition") {
      $0.partitionDirectory == nil || ($0.topic == nil && $0.partition == nil)
    }
  }

  /// The topic for a request. A directory takes its place.
  func requiredTopic() throws -> String {
    guard let name = topic ?? partitionDirectory else {
      throw CommandFailure(.usage, "the argument TOPIC is required", hint: "or use --partition-dir")
    }
    return name
  }

  fileprivate func inspectors(in directories: () async throws -> LogDirectories) async throws
    -> [PartitionInspector]
  {
    if let partitionDirectory {
      return [try PartitionInspector(path: FilePath(partitionDirectory), files: LocalFileSystem())]
    }
    let topic = try requiredTopic()
    return try await directories().openForReading().inspectors(of: topic, partition: partition)
  }
}

extension LogSelection where Location == LogLocationOptions {
  func inspectors(_ console: Console) async throws -> [PartitionInspector] {
    try await inspectors { try location.directories(console) }
  }
}

extension LogSelection where Location == LogTargetOptions {
  /// Runs `body` with the way to the operations that read the partitions.
  func scan<Result: Sendable>(_ console: Console, _ body: (OperationSession) async throws -> Result)
    async throws
    -> Result
  {
    guard let partitionDirectory else { return try await location.with(.scan, console, body) }
    guard location.node.url == nil else { throw CommandFailure(.usage, "--node excludes --partition-dir") }
    return try await location.node.with(console) { session in
      try await session.stayLocal(on: .partition(FilePath(partitionDirectory)))
      return try await body(session)
    }
  }

  /// The files of the partitions, for commands that read them without an operation.
  func inspectors(_ console: Console) async throws -> [PartitionInspector] {
    try await inspectors {
      if let log = location.log { return try LogDirectories(log: FilePath(log)) }
      return try await location.node.with(console) {
        try await $0.configurationForSegments().logDirectories
      }
    }
  }
}

extension TopicName {
  /// Accepts the internal topic too, which can be read but not written.
  init(readable text: String) throws {
    self = text == TopicName.metadata.text ? .metadata : try TopicName(text)
  }
}

extension ValueFormat where Value == String {
  static var topic: ValueFormat { .string(bytes: 1...249) }
  static var consumer: ValueFormat { .string(bytes: 1...ConsumerName.bytesMaximum) }
}

extension ValueFormat where Value == Int {
  static var partition: ValueFormat { .integer(0...PartitionID.partitionsMaximum - 1) }
}
