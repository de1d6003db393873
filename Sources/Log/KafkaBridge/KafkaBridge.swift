import Core
public import EventLog
public import KafkaClient
public import Observability
public import Runtime

/// A bridge that copies topics between the local log and a Kafka cluster, each record exactly once.
public final class KafkaBridge: Sendable {
  public enum Direction: String, CaseIterable, Sendable {
    /// From the local log to the cluster.
    case out
    /// From the cluster to the local log.
    case `in`
  }

  public struct Configuration: Sendable {
    /// The bridge's name. It is part of the keys under which positions are stored, so it must not change.
    public var name: String
    public var direction: Direction
    public var client: KafkaClientSettings
    public var topics: TopicSelection
    /// True to copy later changes of topic settings, and not only the settings of new topics.
    public var copiesSettings = true
    /// The local topics that only the node writes.
    public var reserved = ReservedNames()
    /// The interval in which new topics and partitions are looked for.
    public var refreshInterval = Duration.seconds(5)
    /// The delay before a failed partition is tried again.
    public var retryDelay = Duration.seconds(5)

    public init(name: String, direction: Direction, client: KafkaClientSettings, topics: TopicSelection) {
      self.name = name
      self.direction = direction
      self.client = client
      self.topics = topics
    }
  }

  public let configuration: Configuration
  public let progress = BridgeProgress()
  private let log: EventLog
  private let logger: Logger
  private let time: any TimeSource

  public init(_ configuration: Configuration, log: EventLog, logger: Logger, time: some TimeSource) {
    self.configuration = configuration
    self.log = log
    self.logger = logger.with(["bridge": .string(configuration.name)])
    self.time = time
  }

  /// Copies until the task is cancelled. Errors are logged, and the bridge tries again.
  public func run() async {
    var last: BridgeError?
    while !Task.isCancelled {
      do {
        try await connect()
      } catch {
        if error != last { logger.warning("bridge is not connected", ["cause": .error(error)]) }
        last = error
      }
      await pause(configuration.retryDelay)
    }
  }

  private func pause(_ duration: Duration) async {
    do { try await time.sleep(for: duration) } catch {
      // The task was cancelled, which ends the caller's loop.
    }
  }

  private func connect() async throws(BridgeError) {
    let administrator = try await kafka { () throws(KafkaClientError) in
      try KafkaAdministrator(configuration.client)
    }
    let outcome = await Result { () async throws(BridgeError) in
      let clusters = BridgedClusters(
        localID: try await local { () throws(LogError) in try await LogIdentity.id(of: log) },
        remoteID: try await kafka { () throws(KafkaClientError) in try await administrator.clusterID() })
      logger.info(
        "bridge connected",
        ["cluster": .string(clusters.remoteID), "direction": .string(configuration.direction.rawValue)])
      switch configuration.direction {
      case .out:
        try await OutboundBridge(
          configuration, log: log, clusters: clusters, administrator: administrator, progress: progress,
          logger: logger, time: time
        ).run()
      case .in:
        try await InboundBridge.run(
          configuration, log: log, clusters: clusters, administrator: administrator, progress: progress,
          logger: logger, time: time)
      }
    }
    await administrator.close()
    try outcome.get()
  }
}

/// The ids of the two clusters of a bridge.
struct BridgedClusters: Sendable {
  let localID: String
  let remoteID: String
}

/// The id under which a log appears to Kafka clients: the id of its topic for consumer groups.
public enum LogIdentity {
  /// Returns the log's id; nil if the log has no topic for consumer groups yet.
  public static func id(of topics: [TopicDescription]) -> String? {
    topics.first { $0.name.text == BridgeNames.identity }.map { text($0.id) }
  }

  /// Returns the log's id, and creates the topic if it is missing, with the settings of the Kafka port.
  static func id(of log: EventLog) async throws(LogError) -> String {
    var settings = TopicSettings()
    settings.cleanup = .compact
    settings.segmentBytes = 100 << 20
    return text(try await log.topic(TopicName(BridgeNames.identity), creating: settings).id)
  }

  private static func text(_ id: UUID) -> String {
    var bytes = ByteBuffer(capacity: 16)
    id.append(to: &bytes)
    return Base64.url.encode(bytes.readable)
  }
}

extension EventLog {
  /// Creates a compacted topic of a bridge if it is missing.
  func bridgeTopic(_ name: String) async throws(LogError) -> Partition {
    var settings = TopicSettings()
    settings.cleanup = .compact
    return try await topic(TopicName(name), creating: settings).partitions[0]
  }
}
