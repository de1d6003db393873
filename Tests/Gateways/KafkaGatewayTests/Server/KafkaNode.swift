import Core
import Disk
import EventLog
import KafkaGateway
import KafkaProtocol
import KafkaTestKit
import Observability
import Runtime
import TestKit
import Testing

/// A broker on the event log of a folder, with its event loops.
struct KafkaNode: Sendable {
  struct Settings {
    var broker = KafkaBroker.Configuration()
    var server = KafkaServer.Configuration(addresses: [.ip(.loopbackV4, port: 0)])
    var access = LogAccess()
    var defaultPartitions = 1
    var verifyToken: KafkaAuthenticator.TokenVerifier?
    /// If set, the node starts as a follower.
    var cluster: ManualCluster?
    /// The clock of the timeouts of connections.
    var time: any TimeSource = SystemTime()

    init() { access.anonymous = .manage }
  }

  let log: EventLog
  let port: UInt16
  private let group: EventLoopGroup
  let broker: KafkaBroker
  private let server: KafkaServer
  private let sink = MemorySink()
  private let logging: LoggingPipeline

  private init(_ folder: String, _ settings: Settings) async throws {
    var loops = EventLoopGroup.Configuration(loops: 2)
    loops.name = "kafka-test"
    loops.time = settings.time
    group = try EventLoopGroup(loops)
    logging = try LoggingPipeline(sink: sink, levels: try LogLevels(parsing: "debug"))
    let logger = logging.logger("kafka")
    do {
      let authenticator = KafkaAuthenticator(settings.access, verifyToken: settings.verifyToken)
      if let cluster = settings.cluster {
        log = try await cluster.open(FilePath(folder), pool: group.pool)
      } else {
        var configuration = EventLog.Configuration(path: FilePath(folder))
        configuration.topicDefaults.partitions = settings.defaultPartitions
        log = try await EventLog.open(configuration, files: LocalFileSystem(), pool: group.pool)
      }
      broker = KafkaBroker(
        settings.broker, log: log, cluster: settings.cluster, authenticator: authenticator, on: group,
        time: SystemTime(), logger: logger)
      if settings.cluster == nil {
        try await broker.loadCoordinators()
        broker.start()
      }
      server = try KafkaServer(
        settings.server, broker, on: group, metrics: MetricRegistry(), logger: logger)
      port = try #require(server.addresses[0].port)
    } catch {
      await group.shutdown()
      throw error
    }
  }

  var loops: [EventLoop] { group.loops }

  /// Ends all connections.
  ///
  /// - Returns: the number of those that had to be aborted.
  func drain() async -> Int { await server.drain(within: .seconds(10)) }

  /// Ends the node as `varve serve` does.
  private func stop() async throws {
    _ = await drain()
    broker.stop()
    try await log.close()
    await group.shutdown()
  }

  /// Runs `body` with a node, and stops it.
  ///
  /// - Parameter folder: the log's folder; nil for a new one.
  static func with<Result>(
    in folder: TemporaryFolder? = nil, _ change: (inout Settings) -> Void = { _ in },
    _ body: (KafkaNode) async throws -> Result
  ) async throws -> Result {
    let folder = try folder ?? TemporaryFolder(onDisk: true)
    var settings = Settings()
    change(&settings)
    let node = try await KafkaNode(folder.path("log"), settings)
    do {
      let result = try await body(node)
      try await node.stop()
      return result
    } catch {
      try await node.stop()
      throw error
    }
  }

  /// Runs `body` with a new connection, on an event loop.
  func connect<Result: Sendable>(
    _ body: @escaping @Sendable (inout KafkaClient) async throws -> Result
  ) async throws -> Result {
    let loop = group.next()
    let address = SocketAddress.ip(.loopbackV4, port: port)
    return try await loop.run { () async throws in
      var client = KafkaClient(try await loop.connect(to: address))
      return try await body(&client)
    }
  }

  /// The lines of the node's log.
  var lines: [String] {
    #expect(logging.flush(within: .seconds(Patience.seconds)))
    return sink.lines
  }

  func createTopic(_ name: String, partitions: Int = 1, compacts: Bool = false) async throws {
    var settings = TopicSettings()
    settings.partitions = partitions
    settings.cleanup = compacts ? .compact : .delete
    _ = try await log.createTopic(TopicName(name), settings)
  }

  /// The values of a partition's records.
  func values(_ topic: String, _ partition: Int = 0) throws -> [String] {
    var reader = try log.topic(TopicName(topic)).partitions[partition].reader(from: .beginning)
    var found: [String] = []
    while let batch = try reader.next() {
      found += try batch.records().map { $0.record.value.flatMap { String(validating: $0) } ?? "-" }
    }
    return found
  }
}
