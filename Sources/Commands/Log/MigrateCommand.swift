import CommandLine
import Configuration
import Disk
import Log
import Node
import Projections
import Runtime

struct MigrateCommand: DataCommand {
  static let about = CommandDescription(
    "migrate", "Copy the events of the node's domains to a Kafka cluster, or back, and compare them.",
    purpose: """
      Moves the cluster, the volume map and the spaces of the sync server between the log in the data \
      directory and the cluster under event_log.kafka. Afterwards set event_log.engine to the other \
      engine: once its events are in Kafka, the data directory refuses to work without it. The node must be \
      stopped. An interrupted migration goes on where it ended. Other topics are moved by `varve \
      bridge run --until-end`.
      """,
    examples: [
      CommandExample(
        "varve log migrate to-kafka --data /srv/varve --set event_log.kafka.brokers=kafka1:9092",
        "Copy all events to a cluster.")
    ],
    exitCodes: ExitCodes.writingLog)

  var options = ConfigurationOptions()
  var direction = DomainEvents.Migration.toKafka
  var acceptsLoss = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("DIRECTION", \.direction, .choice, "to-kafka or from-kafka.")
    arguments.flag(
      "accept-loss", \.acceptsLoss, "Copy although a repair has removed events, and give up their effects.")
  }

  func execute(_ console: Console) async throws {
    let configuration = try options.load(console).value
    if configuration.eventLog.kafka.cluster.brokers.isEmpty {
      throw CommandFailure(
        .configuration, "event_log.kafka.brokers is not set", hint: "it names the Kafka cluster")
    }
    var domains = try Features.projections
    if direction == .toKafka {
      var afterwards = configuration
      afterwards.eventLog.engine = .kafka
      try afterwards.checkCombinations()
      let unsupported = try LogPlace.kafka.refusedTopics
      domains.removeAll { unsupported.contains($0.topic) }
      let log = try LogDirectories(anyEngineIn: FilePath(configuration.data)).openForReading()
      for topic in try log.topics() where unsupported.contains(topic.name) {
        try console.note(
          "varve: warning: \(topic.name) is not copied: a node with the engine kafka has no file system, capture or catalogue"
        )
      }
    }
    let progress = MigrationProgressLines(console)
    defer { progress.stop() }
    let report = try await DomainEvents.migrate(direction, domains, configuration, acceptsLoss: acceptsLoss) {
      progress.show($0, done: $1, of: $2)
    }
    progress.stop()
    for (topic, events) in report {
      try console.print("\(topic): \(events.counted("event")) copied; both logs are equal")
    }
    let engine = direction == .toKafka ? EventLogConfiguration.Engine.kafka : .segments
    try console.print("set event_log.engine to \(engine.rawValue), and start the node")
  }
}

/// A progress line for each topic.
private final class MigrationProgressLines: Sendable {
  private let console: Console
  private let current = LockedValue<(topic: TopicName, reporter: ProgressReporter)?>(nil)

  init(_ console: Console) { self.console = console }

  func show(_ topic: TopicName, done: Int64, of total: Int64) {
    let reporter = current.withLock { current in
      if let current, current.topic == topic { return current.reporter }
      current?.reporter.stop()
      let state = ProgressState("copying \(topic)", unit: .items("events"), total: Int(total))
      let reporter = ProgressReporter(state, console: console)
      current = (topic, reporter)
      return reporter
    }
    reporter.advance(to: Int(done))
  }

  func stop() { current.withLock { $0 }?.reporter.stop() }
}
