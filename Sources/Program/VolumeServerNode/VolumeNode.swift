import Backup
package import Disk
import Features
import Glibc
import HTTP
import Needles
import Node
import Observability
import Runtime
import TLS
import VolumeGateway

/// A volume server. Its features start in the order metrics, volumes, gRPC, HTTP, master, so that clients find it ready.
package struct VolumeNode: Sendable {
  /// The time for open requests at shutdown, after `-preStopSeconds`.
  private static let drainTimeout = Duration.seconds(30)

  private let options: VolumeOptions
  private let environment: [String: String]
  private let files: any FileSystem
  private let features: Features
  private let heartbeat: HeartbeatFeature
  /// Reloaded on SIGHUP.
  private let certificates: [TLSServerContext]
  private let api: VolumeMapAPI?

  package init(_ options: VolumeOptions, environment: [String: String], files: any FileSystem) throws {
    self.options = options
    self.environment = environment
    self.files = files
    for directory in options.locations.map(\.path) + [options.indexDirectory].compactMap(\.self) {
      try RestoreTarget.requireFinished(directory, in: files)
    }
    var logging = LoggingConfiguration()
    logging.level = LogLevels(options.verbosity == 0 ? .info : options.verbosity < 3 ? .debug : .trace)
    let context = try NodeContext(logging: logging)
    let disks = try SeaweedSettings(
      name: "volume.toml", path: nil, directory: options.configurationDirectory, environment: environment,
      files: files)
    let security = try Self.security(options, environment, files)
    let channels = MasterChannels(
      tls: try security.grpcClient(), on: context.loops.next(), logger: context.logger("grpc"))
    let master = MasterClient(
      options.identity, seeds: options.masters, channels: channels, metrics: context.metrics,
      logger: context.logger("master"))
    let api = try options.adminTokenFile.map { try VolumeMapAPI(tokenFile: $0, context) }
    self.api = api
    let ownMap = options.eventLog.map {
      VolumeMapFeature(directory: $0, reporter: VolumeChangeReporter(of: options.identity.id), remote: api)
    }
    let nodeMap = options.eventNode.map {
      EventNodeFeature(node: $0, reporter: VolumeChangeReporter(of: options.identity.id))
    }
    let reporters = [ownMap?.reporter, nodeMap?.reporter].compactMap { $0 }
    context.metrics.gauge(
      "varve_volume_map_waiting_seconds", help: "Time since the first volume change that was not reported."
    ) { Double(reporters.compactMap(\.waiting).max()?.wholeNanoseconds ?? 0) / 1e9 }
    let access = try Self.access(options, security, context.logger("volume"))
    context.logger("volume").info(
      "tokens required",
      ["for_writes": .bool(access.writeKey != nil), "for_reads": .bool(access.readKey != nil)])
    var features: [any Feature] = [
      VolumesFeature(
        options: options, access: access, files: files,
        master: master, reporters: reporters)
    ]
    // They stop after the ports, when volumes no longer change, and before the volumes are closed.
    if let nodeMap { features.append(nodeMap) }
    if let ownMap { features.append(ownMap) }
    if let settings = try disks.diskProbe() { features.append(DiskProbeFeature(settings: settings)) }

    let grpcTLS = try security.grpcServer()
    let httpTLS = try security.httpServer()
    let peerTLS = try security.httpClient()
    certificates = [grpcTLS, httpTLS].compactMap { $0 }
    let peers = VolumeHTTPFeature.client(tls: peerTLS, context)
    let scheme = peerTLS == nil ? HTTPScheme.http : .https
    let fetcher = RemoteObjectFetcher(
      on: context.loops, peers: peers, scheme: scheme, allowsAnyEndpoint: options.server.allowsAnyEndpoint,
      metrics: context.metrics)
    features.append(VolumeGRPCFeature(options: options, tls: grpcTLS, fetcher: fetcher))
    features.append(VolumeHTTPFeature(options: options, tls: httpTLS, peers: peers, scheme: scheme))
    if let address = options.metrics {
      // It opens first and closes last, so that probes get a response while volumes are loaded or closed.
      features.insert(VolumeMetricsFeature(address: address, api: api), at: 0)
    }
    heartbeat = HeartbeatFeature(master: master, stopDelay: options.stopDelay)
    self.features = try Features(features + [heartbeat], in: context)
  }

  /// Runs the server and exits the process.
  package func run() async throws -> Never {
    let context = features.context
    let group = try context.serviceGroup(features.services, stopWithin: options.stopDelay + Self.drainTimeout)
    group.onReload("certificates") {
      for tls in certificates { try await context.loops.pool.perform { try tls.reload() } }
    }
    group.onReload("access") {
      let security = try Self.security(options, environment, files)
      let server = try await features.running(VolumesFeature.self)
      let old = server.access
      let new = try Self.access(options, security, context.logger("volume"))
      // The file may be empty because it is being written.
      if (old.writeKey != nil && new.writeKey == nil) || (old.readKey != nil && new.readKey == nil) {
        context.logger("volume").warning(
          "security.toml has lost a signing key, so requests no longer need its tokens")
      }
      server.access = new
    }
    if let api {
      group.onReload("admin-token") { try await context.loops.pool.perform { try api.loadToken() } }
    }
    group.onReload("volumes") { try await features.running(VolumesFeature.self).discoverVolumes() }
    // `run` blocks the main thread, which receives the signals.
    let end = try group.run()
    if heartbeat.hasDuplicateDirectories.withLock({ $0 }) {
      // SeaweedFS's exit code for this error, which tells supervisors that a restart does not help.
      _ = context.logs.flush(within: ServiceGroup.Limits().flushWithin)
      _exit(1)
    }
    group.exit(with: end)
  }

  // MARK: Settings

  private static func security(
    _ options: VolumeOptions, _ environment: [String: String], _ files: any FileSystem
  ) throws -> SeaweedSettings {
    try SeaweedSettings(
      name: "security.toml", path: options.securityFile, directory: options.configurationDirectory,
      environment: environment, files: files)
  }

  private static func access(
    _ options: VolumeOptions, _ security: SeaweedSettings, _ logger: Logger
  ) throws -> VolumeServerAccess {
    try security.access(whiteList: options.whiteList) { entry in
      logger.warning(
        "ignoring invalid white list entry", ["entry": .string(entry)])
    }
  }
}
