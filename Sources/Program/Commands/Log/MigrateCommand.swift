import CommandLine
import Configuration
import EventLog
import Node
import Operations
import Runtime

struct MigrateCommand: DataCommand {
  static let about = CommandDescription(
    "migrate", "Move the whole log into a Kafka cluster, or out of it.",
    purpose: """
      The Kafka cluster is configured under event_log.kafka. All nodes must be stopped; to move the log of a cluster, \
      stop its leader last and run the command there. Offsets and tables stay as they are. Afterwards set \
      event_log.engine to the other engine, or the node will not start. If the migration is interrupted, run the \
      command again to resume it.
      """,
    examples: [
      CommandExample(
        "varve log migrate to-kafka --data /srv/varve --set event_log.kafka.brokers=kafka1:9092",
        "Copy all topics to a cluster, and compare them.")
    ],
    exitCodes: ExitCodes.writingLog)

  var options = ConfigurationOptions()
  var direction = KafkaMigration.Direction.toKafka

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("DIRECTION", \.direction, .choice, "to-kafka or from-kafka.")
  }

  func execute(_ console: Console) async throws {
    let progress = MigrationProgressLines(console)
    defer { progress.stop() }
    let migration = try KafkaMigration(try options.load(console).value) {
      progress.show($0, done: $1, of: $2)
    }
    guard direction == .toKafka else {
      let isCluster = try await migration.fromKafka()
      progress.stop()
      return try console.print(
        "this node has the whole log; set event_log.engine to segments, and start it"
          + (isCluster ? "\nit is the first node of a cluster with etcd, which the others join again" : ""))
    }
    let report = try await migration.toKafka()
    progress.stop()
    if report.isEmpty { try console.print("the Kafka cluster has this log already") }
    for (topic, count) in report where !topic.isInternal {
      try console.print("\(topic): \(Int(count).counted("record")) copied; both logs are equal")
    }
    try console.print("set event_log.engine to kafka on all nodes, and start them")
  }
}

/// A progress line for each step.
private final class MigrationProgressLines: Sendable {
  private let console: Console
  private let current = LockedValue<(step: String, reporter: ProgressReporter)?>(nil)

  init(_ console: Console) { self.console = console }

  func show(_ step: String, done: Int64, of total: Int64) {
    let reporter = current.withLock { current in
      if let current, current.step == step { return current.reporter }
      current?.reporter.stop()
      let reporter = ProgressReporter(
        ProgressState(step, unit: .items("records"), total: Int(total)), console: console)
      current = (step, reporter)
      return reporter
    }
    reporter.advance(to: Int(done))
  }

  func stop() { current.withLock { $0 }?.reporter.stop() }
}
