public import Capture
public import EventLog
public import KafkaClient
public import MySQL
public import Observability
import Projections
public import Runtime

/// Change data capture: appends every changed row of a MySQL or MariaDB server to the topic `canal`.
///
/// It reads the selected tables once, and then the binlog from the position at which it read them. The position is stored with the
/// events, so that each change has one event, also after a crash of either side. Instead of the server, the topics of a Debezium
/// installation can be read.
public struct MySQLCapture: Sendable {
  public enum Source: Sendable {
    case binlog(BinlogSource)
    case debezium(DebeziumSource)
  }

  public struct BinlogSource: Sendable {
    public var mysql: MySQLSettings
    /// The id of this replica, which no other replica or server may have.
    public var serverID: UInt32
    /// Take part in semi-synchronous replication: commits on the server wait until their events are durable.
    public var acknowledges = false

    public init(mysql: MySQLSettings, serverID: UInt32) {
      self.mysql = mysql
      self.serverID = serverID
    }
  }

  public struct DebeziumSource: Sendable {
    public var kafka: KafkaClientSettings
    /// The connector's `topic.prefix`.
    public var topicPrefix: String

    public init(kafka: KafkaClientSettings, topicPrefix: String) {
      self.kafka = kafka
      self.topicPrefix = topicPrefix
    }
  }

  public struct Configuration: Sendable {
    public var source: Source
    public var tables: TableSelection
    /// True if the read model has the tables with their rows.
    public var isMirrored = true
    /// While this returns true, the capture is disconnected from its source.
    public var isPaused: @Sendable () -> Bool = { false }

    public init(_ source: Source, tables: TableSelection) {
      self.source = source
      self.tables = tables
    }

    /// The name of a table in the read model, unless another table has it; empty if it is not mirrored.
    func mirror(_ name: CapturedTables.Name) -> String {
      if !isMirrored { return "" }
      // Other databases may have tables of the same name. Names that begin with `varve_` are the engine's.
      let isUnique = tables.database == name.database && !name.table.lowercased().hasPrefix("varve_")
      return isUnique ? name.table : "\(name.database)_\(name.table)"
    }
  }

  private static let backoff = Backoff(.milliseconds(500), upTo: .seconds(15))

  private let configuration: Configuration
  private let captured: @Sendable () async throws -> CapturedTables
  private let partition: Partition
  public let progress: CaptureProgress
  private let logger: Logger
  private let time: any TimeSource

  /// - Parameters:
  ///   - partition: of the topic `canal`.
  ///   - captured: returns what the topic says of the source.
  public init(
    _ configuration: Configuration, to partition: Partition, progress: CaptureProgress, logger: Logger,
    time: any TimeSource, after captured: @escaping @Sendable () async throws -> CapturedTables
  ) {
    self.configuration = configuration
    self.captured = captured
    self.partition = partition
    self.progress = progress
    self.logger = logger
    self.time = time
  }

  /// Captures changes until the task is cancelled. Call it on `loop`.
  public func run(on loop: EventLoop) async {
    var backoff = Self.backoff
    var lastCause = ""
    while !Task.isCancelled {
      let rows = progress.state.rows
      do {
        try await awaitResumption()
        let captured = try await captured()
        if let refusal = OwnRowsError(captured) { throw CaptureError.ownRows(refusal) }
        switch configuration.source {
        case .binlog(let source):
          let session = try await CaptureSession(
            configuration, source, captured, partition, on: loop, progress: progress, logger: logger,
            time: time)
          try await session.run()
        case .debezium(let source):
          let session = DebeziumSession(
            configuration, source, captured, partition, on: loop, progress: progress, logger: logger,
            time: time)
          try await session.run()
        }
      } catch CaptureError.interrupted {
        continue
      } catch {
        if Task.isCancelled { return }
        let cause = "\(error)"
        progress.update { $0.phase = .failed(cause) }
        if cause != lastCause {
          let isTransient = (error as? CaptureError)?.isTransient ?? true
          logger.log(
            isTransient ? .warning : .error, "capturing changes failed, retrying", ["cause": .string(cause)])
        }
        lastCause = cause
        if progress.state.rows > rows { backoff.reset() }
      }
      do { try await time.sleep(for: backoff.next()) } catch { return }
    }
  }

  /// Lets the log take over from its source, whatever changes it lacks. Call it on `loop`, while nobody else appends to the partition.
  public static func abandonSource(
    of partition: Partition, in log: EventLog, on loop: EventLoop, time: any TimeSource
  ) async throws {
    let captured = try await CapturedTables(of: partition.id, in: log.events)
    guard captured.followsSource, var position = captured.position else { return }
    position.isFinal = true
    let writer = ChangeWriter(partition, from: captured.next, on: loop)
    try await writer.flush(position, at: time.wall.milliseconds)
    try await writer.awaitDurable()
  }

  private func awaitResumption() async throws {
    guard configuration.isPaused() else { return }
    progress.update { $0.phase = .paused }
    while configuration.isPaused() { try await time.sleep(for: .milliseconds(250)) }
    progress.update { $0.phase = .connecting }
  }
}
