import AdminGateway
import Capture
import CommandLine
import Configuration
import Disk
import GRPC
package import HTTPServer
import KafkaGateway
import Log
import LogGateway
package import Observability
import Projections
package import Runtime
import TLS

/// The components of a node, created from its configuration and passed to each other.
package struct NodeDependencies: Sendable {
  package let logs: LoggingPipeline
  package let logger: Logger
  package let metrics = MetricRegistry()
  package let health = Health()
  package let group: EventLoopGroup
  package let log: EventLogService
  package let projections: ProjectionService
  package let grpc: GRPCNodeService
  package let kafka: KafkaNodeService
  package let bridges: KafkaBridgeService
  package let sync: SyncNodeService
  package let canal: CaptureNodeService
  package let workers: [BangumiWorkerService]
  package let catalogue: CatalogueNodeService
  package let files: FilesNodeService
  package let filesHTTP: FilesHTTPService
  package let admin: HTTPService
  private let loops: EventLoopService
  private let access: AccessService
  private let configuration: NodeConfiguration
  /// The contexts of the listeners with TLS.
  private let tls: [ListenerTLS]

  /// Creates the components; they start with the node.
  package init(_ configuration: NodeConfiguration) throws {
    try configuration.checkCombinations()
    self.configuration = configuration
    let time = SystemTime()
    logs = try Self.pipeline(configuration.log)
    logger = logs.logger("node")
    try CrashReport.install(logs: logs)
    logger.warnIfExposed(FilePath(configuration.data))

    var runtime = EventLoopGroup.Configuration.server
    if configuration.runtime.loops > 0 { runtime.loops = configuration.runtime.loops }
    runtime.poolThreads = configuration.runtime.blockingThreads
    runtime.poolQueueLimit = configuration.runtime.blockingQueue
    group = try EventLoopGroup(runtime)

    _ = ProcessMetrics(registry: metrics)
    logs.register(in: metrics)
    health.register(in: metrics)
    loops = EventLoopService(group, metrics: metrics, logger: logger)

    log = EventLogService(
      try Self.eventLog(configuration, group.descriptors), topics: configuration.topics,
      reserved: configuration.reservedNames, scrub: configuration.eventLog.scrub, pool: group.pool,
      logger: logs.logger("log"), metrics: metrics, health: health.component("log"), time: time)
    projections = ProjectionService(
      try ReadModelStorage(configuration),
      log: log, events: Self.events(configuration, logger: logs.logger("log")),
      parts: ProjectionService.Part.allCases.filter(configuration.enables),
      syncPolicy: configuration.sync.policy, bangumiPolicy: try configuration.bangumi.catalogue.policy,
      hasGateways: !configuration.grpc.addresses.isEmpty, pool: group.pool,
      logger: logs.logger("projections"), metrics: metrics,
      health: health.component("projections"), time: time)

    if configuration.admin.addresses.isEmpty {
      throw CommandFailure(
        .configuration, "admin.listen has no address", hint: "a Unix socket is possible: unix:/run/varve.sock"
      )
    }
    let adminTLS = try ListenerTLS(
      "admin", configuration.admin, logger: logs.logger("tls"), metrics: metrics, time: time)
    let grpcTLS = try ListenerTLS(
      "grpc", configuration.grpc, logger: logs.logger("tls"), metrics: metrics, time: time)
    let syncTLS = try ListenerTLS(
      "sync.http", configuration.sync.http, logger: logs.logger("tls"), metrics: metrics, time: time)
    let catalogueTLS = try ListenerTLS(
      "bangumi.http", configuration.bangumi.http, logger: logs.logger("tls"), metrics: metrics, time: time)
    let kafkaTLS = try ListenerTLS(
      "kafka", configuration.kafka.tls, applicationProtocols: [], logger: logs.logger("tls"),
      metrics: metrics,
      time: time)
    let filesTLS = try ListenerTLS(
      "files.http", configuration.files.http, logger: logs.logger("tls"), metrics: metrics, time: time)
    tls = [adminTLS, grpcTLS, syncTLS, catalogueTLS, kafkaTLS, filesTLS].compactMap { $0 }
    sync = SyncNodeService(
      configuration.sync, try configuration.sync.http.server(name: "sync", tls: syncTLS, health: health),
      data: FilePath(configuration.data),
      projections: projections,
      on: group, metrics: metrics, logger: logs.logger("sync"), time: time)
    access = try AccessService(configuration, log: log, logger: logs.logger("access"), time: time)
    var logService = LogRPCService.Configuration()
    logService.access = access.rules
    if configuration.canal.isEnabled {
      logService.readOnlyForGateways[CaptureProjection.topicText] =
        "the node with the log captures these tables from another database, so changes must go through that node"
    }
    if !configuration.grpc.addresses.isEmpty && logService.access.isClosed {
      throw CommandFailure(
        .configuration, "grpc.listen is set, but no client has access",
        hint: "add a token under access.tokens, or set access.anonymous")
    }
    grpc = try GRPCNodeService(
      try configuration.grpc.server(name: "grpc", tls: grpcTLS),
      log: LogRPCService(logService) { [log] in log.log }, on: group, metrics: metrics,
      logger: logs.logger("grpc"), time: time)
    let kafkaTokens =
      configuration.kafka.issuers.isEmpty
      ? nil
      : try KafkaTokens(
        configuration.kafka, data: FilePath(configuration.data), on: group, metrics: metrics,
        logger: logs.logger("kafka"), time: time)
    kafka = KafkaNodeService(
      configuration.kafka, try configuration.kafka.server(tls: kafkaTLS),
      configuration.kafka.addresses.isEmpty
        ? nil
        : try configuration.kafka.authenticator(
          access.rules, configuration.access, verifyToken: kafkaTokens?.verify),
      tokens: kafkaTokens, log: log, on: group, metrics: metrics, logger: logs.logger("kafka"), time: time)
    bridges = KafkaBridgeService(
      configuration.bridges, reserved: configuration.reservedNames, log: log, health: health,
      metrics: metrics,
      logger: logs.logger("bridge"), time: time)
    canal = CaptureNodeService(
      configuration.canal, log: log, projections: projections, on: group, metrics: metrics, health: health,
      logger: logs.logger("canal"), time: time)
    workers = try configuration.bangumi.workers(
      mysql: configuration.canal.mysql, log: log, projections: projections, on: group, metrics: metrics,
      health: health, logger: logs.logger("bangumi"), time: time)
    catalogue = CatalogueNodeService(
      try configuration.bangumi.catalogue,
      try configuration.bangumi.http.server(name: "catalogue", tls: catalogueTLS, health: health),
      projections: projections,
      log: configuration.follow.node == nil ? log : nil,
      source: try configuration.bangumi.source(configuration.canal),
      cacheBytesMaximum: configuration.bangumi.cacheBytesMaximum,
      isRequired: configuration.bangumi.isRequired, on: group, metrics: metrics, health: health,
      logger: logs.logger("catalogue"), time: time)
    files = try FilesNodeService(
      configuration.files, data: FilePath(configuration.data), log: log, projections: projections, on: group,
      metrics: metrics, health: health, logger: logs.logger("files"),
      time: time)
    filesHTTP = FilesHTTPService(
      configuration.files,
      try configuration.files.http.server(name: "files.http", tls: filesTLS, health: health),
      data: FilePath(configuration.data), files: files, on: group, metrics: metrics,
      logger: logs.logger("files"), time: time)
    admin = HTTPService.admin(
      try configuration.admin.server(name: "admin", tls: adminTLS), on: group, health: health,
      metrics: metrics, logger: logs.logger("admin"), time: time,
      certificates: { [tls] in tls.flatMap(\.report) })
  }

  /// Creates the node. Its services start in the order of their dependencies, listeners last, and stop in reverse.
  package func node(shutdownDeadline: Duration) throws -> Node {
    var limits = Node.Limits()
    limits.stopWithin = shutdownDeadline
    let node = try Node(services: services, logs: logs, health: health, limits: limits)
    for listener in tls {
      node.onReload("certificates of \(listener.name)") { [pool = group.pool] in
        let outcome: Result<Void, TLSError> = try await pool.run(whenFull: .wait) {
          do throws(TLSError) {
            return .success(try listener.reload())
          } catch {
            return .failure(error)
          }
        }
        try outcome.get()
      }
    }
    return node
  }

  /// The enabled services. The others neither start nor appear in health reports.
  private var services: [any Service] {
    func dependent(
      _ service: any Service, _ needs: [ProjectionService.Part], after: DependentService? = nil
    ) -> DependentService {
      DependentService(
        service, needs: needs, after: after, of: projections, health: health,
        logger: logs.logger("lifecycle"))
    }
    var services: [any Service] = [loops, log, projections]
    if configuration.enables(.sync) { services.append(dependent(sync, [.sync])) }
    if configuration.enables(.canal) { services.append(dependent(canal, [.canal])) }
    for worker in workers { services.append(dependent(worker, [.canal])) }
    if configuration.enables(.catalogue) { services.append(dependent(catalogue, [.catalogue])) }
    if configuration.enables(.files) {
      let fileSystem = dependent(files, [.cluster, .files])
      services.append(fileSystem)
      if !configuration.files.http.addresses.isEmpty {
        services.append(dependent(filesHTTP, [], after: fileSystem))
      }
    }
    services.append(access)
    if !configuration.grpc.addresses.isEmpty { services.append(grpc) }
    if !configuration.kafka.addresses.isEmpty { services.append(kafka) }
    if !configuration.bridges.isEmpty { services.append(bridges) }
    return services + [admin]
  }

  /// Starts only the file system, for a command while no node runs, and stops it after `body`.
  ///
  /// - Parameter prepare: called when the log is open, before the projections are.
  package func withFiles<Result: Sendable>(
    preparing prepare: (FilesNodeService) async throws -> Void = { _ in },
    _ body: (FilesNodeService) async throws -> Result
  ) async throws -> Result {
    var started: [any Service] = []
    func start(_ services: [any Service]) async throws {
      for service in services {
        try await service.start()
        started.append(service)
      }
    }
    func stop() async {
      let deadline = SystemTime().monotonic.advanced(by: .seconds(30))
      for service in started.reversed() { await service.stop(deadline: deadline) }
    }
    do {
      try await start([loops, log])
      try await prepare(files)
      try await start([projections, files])
      let result = try await body(files)
      await stop()
      return result
    } catch {
      await stop()
      throw error
    }
  }

  private static func events(_ configuration: NodeConfiguration, logger: Logger) -> EventLocation {
    if configuration.eventLog.engine == .kafka {
      return .kafka(configuration.eventLog.kafka.log(logger: logger), data: FilePath(configuration.data))
    }
    return configuration.follow.address.map { .node($0) } ?? .ownLog
  }

  private static func eventLog(
    _ configuration: NodeConfiguration, _ descriptors: DescriptorBudget
  ) throws -> EventLog.Configuration {
    let data = FilePath(configuration.data)
    let directories =
      configuration.eventLog.engine == .kafka
      ? LogDirectories(anyEngineIn: data) : try LogDirectories(data: data)
    var log = EventLog.Configuration(path: directories.log)
    log.completeTopics = TopicBootstrap.topics
    log.writerThreads = configuration.eventLog.writerThreads
    log.maintenanceInterval = configuration.eventLog.maintenanceInterval
    log.openFilesMaximum = descriptors.log
    log.topicDefaults = try configuration.defaultTopicSettings()
    return log
  }

  private static func pipeline(_ configuration: LoggingConfiguration) throws -> LoggingPipeline {
    let format: LoggingFormat = configuration.format == .json ? .json : .logfmt
    guard let file = configuration.file else {
      return try LoggingPipeline(
        sink: DescriptorSink.standardError(), format: format, levels: configuration.level)
    }
    do {
      return try LoggingPipeline(sink: try FileSink(path: file), format: format, levels: configuration.level)
    } catch let error as LoggingSinkError {
      throw CommandFailure(
        .cannotCreate, "opening the log file failed: \(error)", hint: "see the key log.file")
    }
  }
}

extension NodeConfiguration {
  /// True if a node with this configuration has the projection.
  package func enables(_ part: ProjectionService.Part) -> Bool {
    switch part {
    case .cluster: true
    case .sync: sync.isEnabled
    case .canal: canal.isEnabled
    case .catalogue: !bangumi.http.addresses.isEmpty
    case .files: files.isEnabled
    }
  }
}

extension HTTPService {
  /// The admin port of a process.
  static func admin(
    _ listener: HTTPServer.Configuration, on group: EventLoopGroup, health: Health, metrics: MetricRegistry,
    logger: Logger, time: some TimeSource,
    certificates: @escaping @Sendable () -> [CertificateReport] = { [] }
  ) -> HTTPService {
    var listener = listener
    listener.connections.isAdmin = true
    let responder = AdminResponder(
      for: listener, health: health, metrics: metrics,
      version: BuildVersion(release: VarveVersion.text, swift: VarveVersion.swift), time: time,
      certificates: certificates)
    return HTTPService(listener, on: group, handler: responder, metrics: metrics, logger: logger, time: time)
  }
}
