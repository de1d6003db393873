import CommandLine
import Configuration
package import Disk
import Glibc
import HTTP
import HTTPServer
import Needles
import Observability
import Runtime
import TLS
import VolumeGateway

/// A volume server. Its services start in the order master, volumes, gRPC, HTTP, so that clients find it ready.
package struct VolumeNode: Sendable {
  /// The time for open requests at shutdown, after `-preStopSeconds`.
  private static let drainTimeout = Duration.seconds(30)

  private let options: VolumeOptions
  private let environment: [String: String]
  private let files: any FileSystem
  private let logs: LoggingPipeline
  private let logger: Logger
  private let metrics = MetricRegistry()
  private let health = Health()
  private let group: EventLoopGroup
  private let loops: EventLoopService
  private let core: VolumeCoreService
  /// nil without `-eventLog`.
  private let map: VolumeMapService?
  /// nil unless `volume.toml` enables it.
  private let probes: DiskProbeService?
  private let listeners: [VolumeListener]
  private let heartbeat: HeartbeatService
  /// Reloaded on SIGHUP.
  private let certificates: [TLSServerContext]

  package init(_ options: VolumeOptions, environment: [String: String], files: any FileSystem) throws {
    self.options = options
    self.environment = environment
    self.files = files
    let levels = try LogLevels(
      parsing: options.verbosity == 0 ? "info" : options.verbosity < 3 ? "debug" : "trace")
    logs = try LoggingPipeline(sink: DescriptorSink.standardError(), levels: levels)
    logger = logs.logger("volume")
    try CrashReport.install(logs: logs)
    group = try EventLoopGroup(.server)
    _ = ProcessMetrics(registry: metrics)
    logs.register(in: metrics)
    loops = EventLoopService(group, metrics: metrics, logger: logger)

    let disks = try SeaweedSettings(
      name: "volume.toml", path: nil, directory: options.configurationDirectory, environment: environment,
      files: files)
    let security = try Self.security(options, environment, files)
    let channels = MasterChannels(
      tls: try security.grpcClient(), on: group.next(), logger: logs.logger("grpc"))
    let master = MasterClient(
      options.identity, seeds: options.masters, channels: channels, metrics: metrics,
      logger: logs.logger("master"))
    let reporter =
      options.eventLog == nil ? nil : VolumeChangeReporter(of: options.identity.id, metrics: metrics)
    core = VolumeCoreService(
      options, access: try Self.access(options, security, logger), files: files, pool: group.pool,
      master: master, reporter: reporter,
      credentials: StorageCredentials(environment: environment, files: files), metrics: metrics,
      logger: logger, health: health.component("volumes"))
    if let directory = options.eventLog, let reporter {
      map = VolumeMapService(
        directory, core: core, reporter: reporter, logger: logs.logger("map"),
        health: health.component("volume-map"), time: SystemTime())
    } else {
      map = nil
    }
    probes = try disks.diskProbe().map { [core, logger] in
      DiskProbeService($0, core, logger: logger, time: SystemTime())
    }
    let (grpcTLS, httpTLS) = (try security.grpcServer(), try security.httpServer())
    certificates = [grpcTLS, httpTLS].compactMap { $0 }
    let peerTLS = try security.httpClient()
    let (peers, scheme) = (
      VolumeListener.client(tls: peerTLS, on: group, metrics: metrics),
      peerTLS == nil ? HTTPScheme.http : .https
    )
    let fetcher = RemoteObjectFetcher(
      on: group, peers: peers, scheme: scheme, allowsAnyEndpoint: options.server.allowsAnyEndpoint,
      metrics: metrics)
    var listeners: [VolumeListener] = [
      VolumeListener.grpc(
        core, options, tls: grpcTLS, fetcher: fetcher, on: group, metrics: metrics,
        logger: logs.logger("grpc"))
    ]
    listeners += VolumeListener.http(
      core, options, tls: httpTLS, peers: peers, scheme, on: group, metrics: metrics,
      logger: logs.logger("http"))
    if let address = options.metrics {
      listeners.append(
        .metrics(core, address, on: group, metrics: metrics, logger: logs.logger("metrics"), health: health))
    }
    self.listeners = listeners
    heartbeat = HeartbeatService(core, master, stopDelay: options.stopDelay, time: SystemTime())
  }

  /// Runs the server and exits the process.
  package func run() async throws -> Never {
    var limits = Node.Limits()
    limits.stopWithin = options.stopDelay + Self.drainTimeout
    var services: [any Service] = [loops, core]
    // Stops after the listeners, when volumes no longer change, and before the volumes are closed.
    if let map { services.append(map) }
    if let probes { services.append(probes) }
    services += listeners
    services.append(heartbeat)
    let node = try Node(services: services, logs: logs, health: health, limits: limits)
    node.onReload("certificates") { [certificates, group] in
      for context in certificates {
        try await group.pool.perform(whenFull: .wait, refusal: { $0 as any Error }) { () throws(any Error) in
          try context.reload()
        }
      }
    }
    node.onReload("access") { [options, environment, files, logger, core] in
      let security = try Self.security(options, environment, files)
      core.server?.access = try Self.access(options, security, logger)
    }
    node.onReload("volumes") { [core] in try await core.server?.discoverVolumes() }
    // `run` blocks the main thread, which receives the signals.
    let end = try node.run()
    if heartbeat.hasDuplicateDirectories {
      // SeaweedFS's exit code for this error, which tells supervisors that a restart does not help.
      _ = logs.flush(within: limits.flushWithin)
      _exit(1)
    }
    node.exit(with: end)
  }

  // MARK: Settings

  private static func security(
    _ options: VolumeOptions, _ environment: [String: String], _ files: any FileSystem
  ) throws(CommandFailure) -> SeaweedSettings {
    try SeaweedSettings(
      name: "security.toml", path: options.securityFile, directory: options.configurationDirectory,
      environment: environment, files: files)
  }

  private static func access(
    _ options: VolumeOptions, _ security: SeaweedSettings, _ logger: Logger
  ) throws(CommandFailure) -> VolumeServerAccess {
    try security.access(whiteList: options.whiteList) { entry in
      logger.warning(
        "ignoring invalid white list entry", ["entry": .string(entry)])
    }
  }
}
