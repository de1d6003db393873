import CommandLine
import Crypto
package import Disk
import HTTPClient
package import HTTPServer
import Identity
import Log
package import Observability
import Projections
package import Runtime
import S3
import Sync
import SyncGateway
import TLS

/// The sync server of the node. It serves the spaces of `ProjectionService`; disabled without an address.
package final class SyncNodeService: Service {
  private static let maintenanceInterval = Duration.seconds(600)
  /// The interval of the search for orphaned blobs, which lists all of them.
  private static let orphanSearchInterval = Duration.seconds(24 * 3600)

  package let name = "sync"
  private let configuration: SyncConfiguration
  private let http: HTTPServer.Configuration
  private let data: FilePath
  private let projections: ProjectionService
  private let group: EventLoopGroup
  private let metrics: MetricRegistry
  private let logger: Logger
  private let time: any TimeSource
  private let running = LockedValue<Running?>(nil)

  private struct Running: Sendable {
    let server: HTTPServer
    let client: HTTPClient
    let homes: HomeServers
    let spaces: DomainService<SyncDomain>
    let notifier: ChangeNotifier
    let interruptedPulls: InterruptedPullFile
    /// nil when there are no files.
    let garbageCollector: BlobGarbageCollector?
  }

  /// - Parameter projections: must start before this service.
  package init(
    _ configuration: SyncConfiguration, _ http: HTTPServer.Configuration, data: FilePath,
    projections: ProjectionService, on group: EventLoopGroup, metrics: MetricRegistry, logger: Logger,
    time: some TimeSource
  ) {
    self.configuration = configuration
    self.http = http
    self.data = data
    self.projections = projections
    self.group = group
    self.metrics = metrics
    self.logger = logger
    self.time = time
  }

  private var fileSystem: AsyncFileSystem {
    AsyncFileSystem(LocalFileSystem(), pool: group.pool, whenFull: .wait)
  }

  /// Empty before the start, and when the server is disabled.
  package var addresses: [SocketAddress] { running.withLock { $0?.server.addresses ?? [] } }

  package func start() async throws {
    guard let spaces = projections.sync else {
      preconditionFailure("the projections must start first")
    }
    // This reads the tables, so it comes before anything that could not be repeated after their failure.
    let signer = try await openSigner(spaces)
    var limits = ConnectionHub.Configuration()
    limits.connectionsPerMailbox = configuration.connectionsPerMailboxMaximum
    limits.connection.outputFrames = configuration.waitingFramesMaximum
    limits.disabledWorkarounds = configuration.disabledWorkarounds
    limits.peers = configuration.federation.limits
    let hub = ConnectionHub(limits, on: group, metrics: metrics, logger: logger)
    var clientConfiguration = HTTPClient.Configuration(name: "sync")
    clientConfiguration.tls = try TLSClientContext()
    let client = HTTPClient(clientConfiguration, on: group, metrics: metrics)
    let accounts = try await openTrialAccounts()
    let authenticator = Authenticator(
      configuration.access, issuers: configuration.issuers,
      ownKeys: try accounts.map { [TrialAccounts.issuer: try $0.issuerKeys()] } ?? [:],
      in: IssuerKeyDirectory(
        data / "issuer-keys", files: fileSystem),
      client: client, on: group, time: time, logger: logger, metrics: metrics)
    await authenticator.restoreKeys()
    let homes = try openHomes(hub, signer)
    let service = SyncService(
      of: spaces, hub, authenticator, configuration.federation.policy(homes), on: group,
      options: try configuration.options(), logger: logger)
    // Created before the first connection, so that subscribers miss no event.
    let notifier = try ChangeNotifier(of: spaces, for: hub)
    let interruptedPulls = InterruptedPullFile(
      data / "interrupted-pulls.json",
      files: fileSystem, for: hub, logger: logger)
    await interruptedPulls.load()
    let files = try await openFiles()
    let server = try HTTPServer(
      http, on: group, time: time, metrics: metrics, logger: logger,
      handler: SyncHTTPHandler(service, files: files, accounts: accounts))
    let garbageCollector = files.map { BlobGarbageCollector(of: spaces, in: $0, logger: logger) }
    running.withLock {
      $0 = Running(
        server: server, client: client, homes: homes, spaces: spaces, notifier: notifier,
        interruptedPulls: interruptedPulls, garbageCollector: garbageCollector)
    }
    for address in server.addresses {
      logger.info("listening", ["address": .describing(address), "tls": .bool(http.tls != nil)])
    }
  }

  /// Verifies that the signing key can be decrypted.
  private func openSigner(_ spaces: DomainService<SyncDomain>) async throws -> FederationSigner {
    let federation = configuration.federation
    let file = KEKFile(federation, data: data)
    // Without a file there is no signing key yet, or it cannot be decrypted, which `primary` reports.
    let kek = try file.load() ?? KeyEncryptionKey(SecretBytes(randomCount: KeyEncryptionKey.byteCount))
    let signer = FederationSigner(of: spaces, under: kek, time: time)
    do throws(PeerError) {
      if let (id, _) = try await signer.primary() {
        logger.info("federation signing key loaded", ["key": .string(id.text)])
      }
    } catch {
      throw CommandFailure(
        .configuration, "\(error)",
        hint:
          "sync.federation.key_encryption_key_file must be the key that was used to generate the signing key; `varve sync federation-keygen` generates another signing key"
      )
    }
    return signer
  }

  /// Creates the client for other sync servers.
  private func openHomes(_ hub: ConnectionHub, _ signer: FederationSigner) throws -> HomeServers {
    var trust = TLSClientConfiguration()
    if let path = configuration.federation.caFile { trust.trust = .authorities(file: path) }
    return HomeServers(
      for: hub, tls: try TLSClientContext(trust), on: group, metrics: metrics, logger: logger
    ) { request throws(PeerError) in try await signer.sign(request) }
  }

  private func openTrialAccounts() async throws -> TrialAccountsHandler? {
    guard configuration.hasTrialAccounts else { return nil }
    return try await TrialAccountsHandler.open(
      data / "trial-accounts.json",
      files: fileSystem,
      configuration.trialAccounts)
  }

  private func openFiles() async throws -> (any BlobStore)? {
    let files = configuration.files
    switch files.store {
    case .none: return nil
    case .disk:
      let path = files.path.map { FilePath($0) } ?? data / "files"
      if files.path != nil { logger.warnIfExposed(path) }
      return try await DiskBlobStore(
        path, files: fileSystem)
    case .s3:
      guard let endpoint = files.endpoint, let name = files.bucket else {
        preconditionFailure("the configuration requires both for s3")
      }
      let address = try BucketAddress(name, endpoint: endpoint, region: files.region)
      let key = files.accessKey.flatMap { id in
        files.secretKey.map { AccessKey(id: id, secret: $0.reveal()) }
      }
      let client = try HTTPClient.forObjects(name: "sync-files", on: group, metrics: metrics)
      return BucketBlobStore(
        Bucket(.init(address, region: files.region, key: key), client: client, on: group, time: time))
    }
  }

  /// Notifies subscribers and runs the maintenance.
  package func run() async throws {
    guard let running = running.withLock({ $0 }) else { preconditionFailure("the service must start first") }
    try await withThrowingTaskGroup { tasks in
      tasks.addTask { [self] in try await notify(running.notifier) }
      tasks.addTask { [self] in try await runMaintenance(running) }
      tasks.addTask { [time] in await running.homes.runMaintenance(time) }
      tasks.addTask { [time] in await running.interruptedPulls.run(time) }
      try await tasks.waitForAll()
    }
  }

  /// Notifies subscribers of new events. After an error of another node's log it resumes at the same position.
  private func notify(_ notifier: ChangeNotifier) async throws {
    var notifier = notifier
    while !Task.isCancelled {
      do throws(EngineError) {
        try await notifier.notify()
      } catch {
        // The engine closes the spaces when the node stops.
        if Task.isCancelled || error == .closed { return }
        guard case .log(.remote) = error else { throw error }
        logger.warning("change feed unavailable, retrying", ["cause": .error(error)])
        do throws(CancellationError) { try await time.sleep(for: .seconds(1)) } catch { return }
      }
    }
  }

  private func runMaintenance(_ running: Running) async throws {
    // Blobs are orphaned only after some time, so the first search can wait.
    var nextSearch = time.monotonic.advanced(by: Self.orphanSearchInterval / 24)
    while !Task.isCancelled {
      if time.monotonic >= nextSearch {
        await running.garbageCollector?.findOrphans(at: time.wall)
        nextSearch = time.monotonic.advanced(by: Self.orphanSearchInterval)
      }
      do throws(CommandError<SyncError>) {
        try await running.spaces.submit(.purgeInvitations)
        try await running.spaces.submit(.sweepActions())
      } catch {
        logger.warning("expiry cleanup failed", ["cause": .string("\(error)")])
      }
      await running.garbageCollector?.run()
      do throws(CancellationError) { try await time.sleep(for: Self.maintenanceInterval) } catch { return }
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    guard let running = running.withLock({ $0 }) else { return }
    let cut = await running.server.drain(within: deadline.since(time.monotonic) * 6 / 10)
    if cut > 0 { logger.warning("connections cut at the deadline", ["count": .int(cut)]) }
    await running.interruptedPulls.store()
    await running.homes.close()
    await running.client.shutDown(within: .zero)
  }
}
