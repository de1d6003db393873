import CommandLine
import Core
import Disk
import DomainLogs
import GRPC
package import Log
import LogClient
import Observability
package import Projections
package import Runtime

/// The places where the events of a node's domains can be. Each has a conformance of `DomainLog`.
package enum LogPlace: Sendable {
  /// With `event_log.engine: kafka` it is a copy, as in any cluster.
  case ownLog
  case followedNode

  /// The setting that selects the place.
  package var setting: String {
    switch self {
    case .ownLog: "event_log.engine: segments"
    case .followedNode: "follow.node"
    }
  }
}

extension NodeConfiguration {
  package var logPlace: LogPlace { follow.node == nil ? .ownLog : .followedNode }

  /// The setting that selects the place of the log, or its engine.
  var logSetting: String { isOnKafka ? "event_log.engine: kafka" : logPlace.setting }

  package var logDirectories: LogDirectories { LogDirectories(data: dataPath) }

  /// Returns the log of the domains if it is outside this node. It need not be available yet.
  func connectToLog(on loop: EventLoop, logger: Logger) throws -> (any DomainLog)? {
    guard let channel = try follow.address?.channel(on: loop, logger: logger) else { return nil }
    return RemoteDomainLog(RemoteLog(channel)) { await channel.close(within: .zero) }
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
      hint: "\(hint); if this node no longer follows it, start it once without follow.node")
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
    return try await withCleanup({ try await body(log.events) }, cleanup: { await log.disconnect() })
  }
}

extension ReadModels {
  /// Returns true if the log has the projection's topic. Throws if it has not, although there are tables of it.
  package func hasTopic(of projection: some Projection, in log: any EventSource) async throws -> Bool {
    if try await log.contains(projection.topic) { return true }
    if try await generations(of: projection.name).isEmpty { return false }
    throw CommandFailure(
      .data, "there are tables of \(projection.name), but the log has no topic \(projection.topic)",
      hint:
        "if the node follows another, name its configuration with --config; of a volume server with -eventNode, ask that node"
    )
  }
}
