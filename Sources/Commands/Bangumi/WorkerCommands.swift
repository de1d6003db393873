import CommandLine
import Disk
import Node

/// The commands under `varve worker`.
enum WorkerCommands {
  static let node = CommandNode.group(
    "worker", "Run a worker of Bangumi as a process of its own.",
    purpose: """
      The workers read topics of a Kafka cluster, and take the settings of those that they replace: environment variables \
      such as MYSQL_HOST, REDIS_URI and KAFKA_BROKER, or a TOML file. docs/guides/bangumi/workers.md lists them. \
      HTTP_HOST and HTTP_PORT are the address of metrics and health. SIGTERM ends a worker within ten seconds, after the \
      messages in hand.
      """,
    [.command(CanalWorkerCommand.self), .command(TimelineWorkerCommand.self)])
}

private let exitCodes: [ExitCode] = [.unavailable, .internalError, .temporary, .configuration]

struct CanalWorkerCommand: Command {
  static let about = CommandDescription(
    "canal", "Keep search index, sessions, notifications and images in step with the database.",
    purpose: """
      Reads the messages that Debezium sends for changed rows, from the topics in KAFKA_TOPICS. A missing search index is \
      built first.
      """,
    examples: [
      CommandExample(
        "KAFKA_BROKER=127.0.0.1:9092 KAFKA_TOPICS=debezium.chii.bangumi.chii_members varve worker canal",
        "End the sessions of members who change their password.")
    ],
    exitCodes: exitCodes)

  var options = WorkerOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func run(_ console: Console) async throws { try options.run(.canal, console) }
}

struct TimelineWorkerCommand: Command {
  static let about = CommandDescription(
    "timeline", "Make entries of the timeline from users' actions.",
    purpose: "Reads the topic timeline, and serves Bangumi's gRPC service for timeline entries on GRPC_PORT.",
    examples: [
      CommandExample("varve worker timeline --config config.toml", "Take the settings from a file.")
    ],
    exitCodes: exitCodes)

  var options = WorkerOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func run(_ console: Console) async throws { try options.run(.timeline, console) }
}

struct WorkerOptions: ArgumentGroup {
  var file: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option(
      "config", short: "c", \.file, .path, "Configuration file in TOML, for settings without a variable.")
  }

  /// Runs the worker and exits the process.
  func run(_ worker: WorkerSettings.Worker, _ console: Console) throws {
    let settings = try WorkerSettings(
      worker, environment: console.environment, file: file.map { FilePath($0) }, files: LocalFileSystem())
    try WorkerNode(settings).run()
  }
}
