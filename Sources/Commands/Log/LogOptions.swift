import CommandLine
import Configuration
import Core
import Disk
import DomainLogs
import GRPC
import Log
import LogClient
import Node
import Observability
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
    if let log { return LogDirectories(log: FilePath(log)) }
    let node = try configuration.load(console).value
    let data = FilePath(node.data)
    let directories = LogDirectories(anyEngineIn: data)
    // These commands work on segment files only, so setting the engine would not help.
    try KafkaEngineMarker(data: data).requireAbsent(
      advice: "read the topics with Kafka's tools, select the old segment files with --log \(directories.log)"
    )
    try node.requireOwnEvents(
      hint: "run this command there; --log \(directories.log) names this node's unused log")
    return directories
  }
}

/// A running node as the target of a command: `--node` and its credentials.
struct RemoteNodeOptions: ArgumentGroup {
  private static let tokenBytesMaximum = 8 << 10

  var node: HostPort?
  var tokenFile: String?
  var isEncrypted = false
  var authoritiesFile: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option(
      "node", \.node, .hostPort, "gRPC address of a running node (grpc.listen), instead of a directory.")
    arguments.option(
      "token-file", \.tokenFile, .path.placeholder("FILE"),
      "File with the access token; default: the variable \(ConfigurationOptions.tokenVariable).")
    arguments.flag("tls", \.isEncrypted, "Connect with TLS, using the system's CA certificates.")
    arguments.option(
      "tls-ca", \.authoritiesFile, .path.placeholder("FILE"),
      "Connect with TLS, using the CA certificates of this PEM file.")
    arguments.rule("--token-file, --tls and --tls-ca are for --node") {
      $0.node != nil || ($0.tokenFile == nil && !$0.isEncrypted && $0.authoritiesFile == nil)
    }
  }

  /// Connects to the node and runs `body`; returns nil without `--node`.
  func with<Result: Sendable>(
    _ console: Console, _ body: (RemoteLog) async throws -> Result
  ) async throws -> Result? {
    guard let node else { return nil }
    let address = NodeAddress(
      at: node, token: try token(console), isEncrypted: isEncrypted || authoritiesFile != nil,
      authoritiesFile: authoritiesFile)
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    return try await withCleanup {
      let channel = try address.channel(on: group.loops[0], logger: .disabled)
      return try await withCleanup {
        try await body(RemoteLog(channel))
      } cleanup: {
        await channel.close(within: .seconds(1))
      }
    } cleanup: {
      await group.shutdown()
    }
  }

  private func token(_ console: Console) throws -> String? {
    guard let tokenFile else {
      let token = console.environment[ConfigurationOptions.tokenVariable] ?? ""
      return token.isEmpty ? nil : token
    }
    let bytes = try LocalFileSystem().contents(of: FilePath(tokenFile), bytesMaximum: Self.tokenBytesMaximum)
    guard let text = String(validating: bytes) else {
      throw CommandFailure(.data, "\(tokenFile) is not valid UTF-8")
    }
    return String(text.reversed().drop { $0.isNewline }.reversed())
  }
}

/// The log that a command works on: in a directory or on a running node.
struct LogTargetOptions: ArgumentGroup {
  var location = LogLocationOptions()
  var node = RemoteNodeOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.location)
    arguments.group(\.node)
    arguments.rule("--node excludes --data and --log") {
      $0.node.node == nil || ($0.location.log == nil && $0.location.configuration.data == nil)
    }
  }

  /// Runs `body` with the catalogue of the log, which needs no lock.
  func read<Result: Sendable>(
    _ console: Console, _ body: (any LogCatalog) async throws -> Result
  ) async throws -> Result {
    if let result = try await node.with(console, { try await body($0) }) { return result }
    return try await body(location.directories(console).openForReading())
  }

  /// The settings that a new topic starts from. A log that belongs to no node has the built-in ones.
  func defaults(for topic: TopicName, _ console: Console) async throws -> TopicSettings {
    if location.log != nil { return TopicSettings() }
    // The warnings about the configuration are printed when the log is opened.
    let configuration = try location.configuration.load(console.environment).value
    let remote = try await node.with(console) { try await $0.topicDefaults() }
    return configuration.reservedNames.settings(
      ofNew: topic, defaults: try remote ?? configuration.defaultTopicSettings())
  }

  /// Runs `body` with the log opened for writing. A log in a directory is locked.
  ///
  /// - Parameter mayCreate: creates a missing log; otherwise that is an error.
  func write<Result: Sendable>(
    _ console: Console, mayCreate: Bool = false, _ body: (any LogClient) async throws -> Result
  ) async throws -> Result {
    if let result = try await node.with(console, { try await body($0) }) { return result }
    return try await WritableLog.with(location.directories(console), mayCreate: mayCreate) {
      try await body(LocalLog(log: $0))
    }
  }
}

/// The partitions that a command reads: of a topic in a log, or in a directory of their own.
struct LogSelection: ArgumentGroup {
  var location = LogLocationOptions()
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

  /// - Parameter allowsAll: selects all partitions of the log when no topic is given; otherwise that is an error.
  func inspectors(_ console: Console, allowsAll: Bool = false) throws -> [PartitionInspector] {
    if let partitionDirectory {
      return [try PartitionInspector(path: FilePath(partitionDirectory), files: LocalFileSystem())]
    }
    if topic == nil && !allowsAll {
      throw CommandFailure(.usage, "the argument TOPIC is required", hint: "or use --partition-dir")
    }
    let log = try location.directories(console).openForReading()
    if let topic, let partition {
      return [try log.partition(PartitionID(TopicName(readable: topic), partition))]
    }
    let topics =
      try topic.map { [try log.topic(TopicName(readable: $0))] } ?? [log.topic(.metadata)] + log.topics()
    return try topics.flatMap { topic in try topic.partitions.map { try log.partition($0, of: topic) } }
  }
}

extension TopicName {
  /// Accepts the internal topic too, which can be read but not written.
  init(readable text: String) throws(LogError) {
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
