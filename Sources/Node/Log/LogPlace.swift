import CommandLine
import Configuration
import Core
import Disk
import DomainLogs
import GRPC
import KafkaLog
package import Log
import LogClient
import Observability
package import Projections
package import Runtime

/// The places where the events of a node's domains can be. Each has a conformance of `DomainLog`.
package enum LogPlace: CaseIterable, Sendable {
  case ownLog, followedNode, kafka

  /// The setting that selects the place.
  package var setting: String {
    switch self {
    case .ownLog: "event_log.engine: segments"
    case .followedNode: "follow.node"
    case .kafka: "event_log.engine: kafka"
    }
  }
}

extension NodeConfiguration {
  package var logPlace: LogPlace {
    eventLog.engine == .kafka ? .kafka : follow.node == nil ? .ownLog : .followedNode
  }

  /// The directories of the node's own log. Throws if the configuration would take events from there that have moved to Kafka.
  var logDirectories: LogDirectories {
    get throws {
      logPlace == .kafka ? LogDirectories(anyEngineIn: dataPath) : try LogDirectories(data: dataPath)
    }
  }

  /// Opens the log of the domains for writing.
  ///
  /// - Parameter ownLog: the log in the data directory. Its lock protects the read models, wherever the events are.
  func openDomainLog(beside ownLog: EventLog, on loop: EventLoop, logger: Logger) async throws
    -> any DomainLog
  {
    guard logPlace == .kafka else { return try connectToLog(on: loop, logger: logger) ?? ownLog }
    let kafka = try connectToKafka(replacing: ownLog, logger: logger)
    do {
      let movable = try Features.projections.map(\.topic).filter {
        try !LogPlace.kafka.refusedTopics.contains($0)
      }
      try await kafka.takeOver(dataPath, topics: movable)
      return kafka
    } catch {
      await kafka.disconnect()
      throw error
    }
  }

  /// Returns the log of the domains if it is outside this node. It need not be available yet.
  fileprivate func connectToLog(on loop: EventLoop, logger: Logger) throws -> (any DomainLog)? {
    if logPlace == .kafka { return try connectToKafka(logger: logger) }
    guard let channel = try follow.address?.channel(on: loop, logger: logger) else { return nil }
    return RemoteDomainLog(RemoteLog(channel)) { await channel.close(within: .zero) }
  }

  fileprivate func connectToKafka(replacing ownLog: EventLog? = nil, logger: Logger) throws -> KafkaDomainLog
  {
    do {
      return KafkaDomainLog(
        try KafkaLog(eventLog.kafka.log(logger: logger)), replacing: ownLog,
        sharesTables: projections.store == .postgres)
    } catch {
      // Creating the client contacts no broker, so it fails for its settings only.
      throw CommandFailure(error)
    }
  }

  /// Throws on a node that follows another, for commands that would work on its own, unused log.
  package func requireOwnEvents(hint: String = "run this command there") throws {
    guard let leader = follow.node else { return try FollowerMarker(self).requireAbsent(hint: hint) }
    throw CommandFailure(
      .configuration, "follow.node is set: the events are in the log of \(leader)", hint: hint)
  }
}

/// The file that marks a data directory whose node last ran with `follow.node`. A command need not have the node's configuration,
/// and would otherwise report success for a change to a log that nothing reads.
struct FollowerMarker: Sendable {
  private let path: FilePath
  private let text: String?

  init(_ configuration: NodeConfiguration) {
    path = configuration.dataPath / "followed-node"
    text = configuration.follow.node.map { "\($0)\n" }
  }

  /// Writes or removes the file. The caller is the node, and holds the lock of the data directory.
  func update() throws {
    let files = LocalFileSystem()
    if let text { return try files.replace(atomically: path, with: ByteBuffer(text)) }
    if try files.exists(path) { try files.removeDurably(path) }
  }

  fileprivate func requireAbsent(hint: String) throws {
    guard try LocalFileSystem().exists(path) else { return }
    throw CommandFailure(
      .configuration, "this node follows another: the events are in the log of the node that \(path) names",
      hint: "\(hint); if this node no longer follows it, delete that file")
  }
}

/// The events of a node's domains, for commands.
package enum DomainEvents {
  /// Opens the log for reading, which works beside a running node, and runs `body`.
  ///
  /// - Parameters:
  ///   - loop: runs connections, and blocking reads on its pool.
  ///   - hint: for a missing log.
  ///   - writer: the node's own log, if this process has it open.
  package static func read<Result: Sendable>(
    _ configuration: NodeConfiguration, on loop: EventLoop, hint: String = LogDirectories.creationHint,
    writer: EventLog? = nil,
    _ body: (any EventSource) async throws -> Result
  ) async throws -> Result {
    guard let log = try configuration.connectToLog(on: loop, logger: .disabled) else {
      let log = try configuration.logDirectories.openForReading(beside: writer, hint: hint)
      return try await body(DirectoryEventSource(log, pool: loop.pool, writer: writer))
    }
    return try await log.connected { try await body(log.events) }
  }

  package enum Migration: String, CaseIterable, Sendable {
    case toKafka = "to-kafka"
    case fromKafka = "from-kafka"
  }

  /// Locks the node's log, copies the topics of domains between it and the Kafka cluster, and compares the copies. Only then is the
  /// data directory marked as one whose events are in the new place.
  ///
  /// - Returns: the number of copied events for each topic.
  package static func migrate(
    _ direction: Migration, _ domains: [any Projection], _ configuration: NodeConfiguration,
    acceptsLoss: Bool,
    progress: @escaping @Sendable (_ topic: TopicName, _ done: Int64, _ total: Int64) -> Void
  ) async throws -> [(topic: TopicName, events: Int)] {
    let data = configuration.dataPath
    return try await WritableLog.with(LogDirectories(anyEngineIn: data), mayCreate: direction == .fromKafka) {
      log in
      let kafka = try configuration.connectToKafka(logger: .disabled)
      return try await kafka.connected {
        let (source, target): (any DomainLog, any DomainLog) =
          direction == .toKafka ? (log, kafka) : (kafka, log)
        let report = try await LogMigration(
          from: source, to: target, acceptsLoss: acceptsLoss, progress: progress
        ).run(domains)
        if direction == .toKafka { try kafka.mark(data) } else { try KafkaEngineMarker(data: data).remove() }
        return report
      }
    }
  }
}

extension DomainLog {
  /// Runs `body`, and disconnects.
  func connected<Result: Sendable>(_ body: () async throws -> Result) async throws -> Result {
    try await withCleanup(body) { await disconnect() }
  }
}

extension ReadModels {
  /// Returns true if the log has the projection's topic. Throws if it has not, although there are tables of it.
  package func hasTopic(of projection: some Projection, in log: any EventSource) async throws -> Bool {
    if try await log.contains(projection.topic) { return true }
    if try await generations(of: projection.name).isEmpty { return false }
    throw CommandFailure(
      .data, "there are tables of \(projection.name), but the log has no topic \(projection.topic)",
      hint: "if the node follows another, name its configuration with --config")
  }
}
