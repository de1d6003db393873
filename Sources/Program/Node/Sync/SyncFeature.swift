import ClusterCalls
import CommandLine
import Crypto
import Disk
package import Features
import HTTPClient
import HTTPServer
import Identity
import LogReplication
import Membership
import NodeTables
package import Observability
package import Projections
import RelayGateway
import Runtime
import S3
package import Sync
package import SyncGateway
import SyncOnCluster
import TLS

/// The sync server.
package struct SyncFeature: NodeFeature {
  package static let name = "sync"
  package static let listener: ListenerStatus? = ListenerStatus("sync")
  package static var projections: [any Projection] { get throws { [try SyncDomain()] } }

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.sync.isEnabled ? nil : "sync.http.listen"
  }

  package static let trialAccountsFileName = "trial-accounts.json"
  private static let maintenanceInterval = Duration.seconds(600)
  /// The interval of the search for orphaned blobs, which lists all of them.
  private static let orphanSearchInterval = Duration.seconds(24 * 3600)

  private let configuration: SyncConfiguration
  private let http: HTTPServer.Configuration
  private let replicator = LockedValue<(any ClusterReplicator)?>(nil)
  /// True if the node has ports for other clients.
  private let hasNeighbors: Bool
  /// Nil unless the followers of a cluster serve their clients themselves.
  private let cluster: (proposals: Proposals<SyncDomain>, presence: PresenceExchange)?
  private let blobStore: BlobsConfiguration.Store
  /// Nil outside a cluster.
  private let blobRequests: ClusterBlobStore.Requests?

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.sync
    http = try context.server(
      of: .sync, in: node, name: "sync", reportsHealth: true, relayedAs: Self.listener)
    blobStore = node.blobStore
    blobRequests = node.isInCluster ? PeerMethod("blobs", context.calls) : nil
    hasNeighbors = Features.ofNode.contains {
      $0.listener != nil && $0.name != Self.name && $0.isEnabled(in: node)
    }
    cluster =
      node.isInCluster && !configuration.needsOneNode
      ? (Proposals(of: "sync", context), PresenceExchange(context)) : nil
    guard cluster != nil, node.spreadsPartitions else { return }
    context.metrics.gauge(
      "varve_sync_led_partitions", help: "Partitions of the sync server that are assigned to the node."
    ) { [replicator, partitions = configuration.partitions] in
      guard let replicator = replicator.withLock({ $0 }), case let status = replicator.status,
        status.activeLeader != nil
      else { return 0 }
      return Double(
        (0..<partitions).count { status.leadership.owner(of: $0, in: SyncDomain.topicText) == replicator.id })
    }
  }

  package func start(_ scope: FeatureScope) async throws -> DomainService<SyncDomain> {
    let spaces = try await scope.open(try configuration.domain)
    try requirePartitions(of: spaces, scope)
    if cluster == nil {
      // The nodes do not exchange this file, and a wrong key must not stay unnoticed until a failover.
      if configuration.federation.keyEncryptionKeyFile != nil && !scope.mayLead {
        _ = try await openSigner(spaces, scope)
      }
      try await scope.waitUntilLeading()
    }
    // This reads the tables, so it comes before anything that could not be repeated after their failure.
    let signer = try await openSigner(spaces, scope)
    let accounts = try await openTrialAccounts(scope)
    let replication = try await scope.need(ReplicationFeature.self)
    replicator.withLock { $0 = replication?.replicator }
    let fitness = replication?.control.fitness
    try await cluster?.proposals.connect(spaces, scope) { fitness?.lacksDatabase == true }
    if cluster != nil, spaces.isSpread, let assigner = replication?.replicator as? any PartitionAssigner {
      try await scope.whenLeading {
        try await assigner.spread(SyncDomain.topicText, partitions: configuration.partitions)
      }
    }
    let logger = scope.logger
    let time = scope.time
    let fileSystem = scope.context.fileSystem
    var limits = ConnectionHub.Configuration()
    limits.connectionsPerMailbox = configuration.connectionsPerMailboxMaximum
    limits.disabledWorkarounds = configuration.disabledWorkarounds
    limits.peers = configuration.federation.limits
    if let presence = cluster?.presence {
      let directory = ClusterDirectory(in: scope.data)
      limits.names = try await scope.loops.pool.perform {
        PresencePseudonyms(secret: try directory.sharedKey(for: "presence pseudonyms", isPermanent: true))
      }
      limits.otherNodes = { presence.send($0) }
    }
    let hub = ConnectionHub(limits, on: scope.loops, metrics: scope.metrics, logger: logger)
    if let relay = try await scope.need(RelayFeature.self) {
      cluster?.presence.start(for: hub, over: relay.network, scope)
    }
    let authenticator = try await openAuthenticator(accounts, scope)
    let homes = try openHomes(hub, signer, scope)
    let service = SyncService(
      of: spaces, hub, authenticator, configuration.federation.policy(homes), on: scope.loops,
      options: try configuration.options(), logger: logger)

    // Created before the first connection, so that subscribers miss no event.
    for position in spaces.positions {
      let notifier = try ChangeNotifier(of: spaces, at: position, for: hub)
      scope.run { try await notify(notifier, scope) }
    }

    let interruptedPulls = InterruptedPullFile(
      scope.data / "interrupted-pulls.json", files: fileSystem, for: hub, logger: logger)
    await interruptedPulls.load()
    scope.monitor { await interruptedPulls.run(time) }
    scope.onStop { _ in await interruptedPulls.store() }

    let files = try await openFiles(scope)
    let garbageCollector = files.map { BlobGarbageCollector(of: spaces, in: $0, logger: logger) }
    if let garbageCollector { scope.provide(garbageCollector) }
    let following = AsyncStream.makeStream(of: Never.self)
    try await scope.whenLeading { following.continuation.finish() }
    scope.run {
      for await _ in following.stream {}
      if !Task.isCancelled { await runMaintenance(spaces, garbageCollector, scope) }
    }
    try await scope.listen(
      http, as: Self.listener, handler: SyncHTTPHandler(service, files: files, accounts: accounts))
    return spaces
  }

  /// The setting decides what the nodes of a cluster expect of each other, so it must not differ from the topic in silence.
  private func requirePartitions(of spaces: DomainService<SyncDomain>, _ scope: FeatureScope) throws {
    let count = spaces.positions.count
    if count == configuration.partitions { return }
    let problem =
      "sync.partitions is \(configuration.partitions), but the topic sync has \(count.counted("partition"))"
    let hint = "set it to \(count); another number needs `varve sync export`, and an import into a new node"
    let failure = CommandFailure(.configuration, problem, hint: hint)
    guard scope.isServing else { throw failure }
    throw Postponement(reason: "\(failure)", cause: Misconfiguration("\(failure)"), isPermanent: true)
  }

  private func openAuthenticator(_ accounts: TrialAccountsHandler?, _ scope: FeatureScope) async throws
    -> Authenticator
  {
    var settings = HTTPClient.Configuration(name: "sync")
    settings.tls = try TLSClientContext()
    let client = HTTPClient(settings, on: scope.loops, metrics: scope.metrics)
    scope.onStop { _ in await client.shutDown(within: .zero) }
    let authenticator = Authenticator(
      configuration.access, issuers: configuration.issuers,
      ownKeys: try accounts.map { [TrialAccounts.issuer: try $0.issuerKeys()] } ?? [:],
      in: IssuerKeyDirectory(scope.data / "issuer-keys", files: scope.context.fileSystem), client: client,
      on: scope.loops, time: scope.time, logger: scope.logger, metrics: scope.metrics)
    await authenticator.keyRing.restore()
    scope.provide(authenticator.keyRing)
    return authenticator
  }

  /// Verifies that the signing key can be decrypted, which only a leader needs.
  private func openSigner(_ spaces: DomainService<SyncDomain>, _ scope: FeatureScope) async throws
    -> FederationSigner
  {
    let federation = configuration.federation
    let file = KEKFile(federation, data: scope.data)
    let pool = scope.loops.pool
    let known: KeyEncryptionKey?
    do { known = try file.load() } catch { throw keyFailure(error, scope) }
    let signer = FederationSigner(of: spaces, time: scope.time) {
      // The file may appear or get a new key while the node runs. If it is lost or damaged, the keys of the start still serve.
      do { return try await pool.perform { try file.load() } ?? known } catch  where known != nil {
        return known
      }
    }
    // Without federation nothing is signed. And a node that takes over while PostgreSQL is down must not end for that.
    if cluster == nil { try await check(signer, scope) }
    return signer
  }

  private func check(_ signer: FederationSigner, _ scope: FeatureScope) async throws {
    do {
      if let (id, _) = try await signer.primary() {
        scope.logger.info("federation signing key loaded", ["key": .string(id.text)])
      }
    } catch {
      throw keyFailure(
        CommandFailure(
          .configuration, "\(error)",
          hint:
            "sync.federation.key_encryption_key_file must be the key that was used to generate the signing key; `varve sync federation-keygen` generates another signing key"
        ), scope)
    }
  }

  /// A damaged file with keys must not keep the node from serving its other clients.
  private func keyFailure(_ error: any Error, _ scope: FeatureScope) -> any Error {
    hasNeighbors && scope.obstacle == nil ? Postponement(reason: "\(error)", cause: error) : error
  }

  /// Creates the client for other sync servers.
  private func openHomes(_ hub: ConnectionHub, _ signer: FederationSigner, _ scope: FeatureScope) throws
    -> HomeServers
  {
    var trust = TLSClientConfiguration()
    if let path = configuration.federation.caFile { trust.trust = .authorities(file: path) }
    let homes = HomeServers(
      for: hub, tls: try TLSClientContext(trust), on: scope.loops, metrics: scope.metrics,
      logger: scope.logger
    ) { request throws(PeerError) in try await signer.sign(request) }
    scope.run { await homes.runMaintenance(scope.time) }
    scope.onStop { _ in await homes.close() }
    return homes
  }

  private func openTrialAccounts(_ scope: FeatureScope) async throws -> TrialAccountsHandler? {
    guard configuration.hasTrialAccounts else { return nil }
    let path = scope.data / Self.trialAccountsFileName
    do {
      return try await TrialAccountsHandler.open(
        path, files: scope.context.fileSystem, configuration.trialAccounts)
    } catch let error as CryptoError {
      throw keyFailure(
        CommandFailure(.data, "\(path) is damaged, so restore it from a backup: \(error)"), scope)
    } catch {
      throw keyFailure(error, scope)
    }
  }

  private func openFiles(_ scope: FeatureScope) async throws -> (any BlobStore)? {
    let files = configuration.blobs
    let path = files.directory(in: scope.data)
    if blobStore == .cluster { return try await openClusterBlobs(formerlyAt: path, scope) }
    if blobStore == .disk && files.path != nil { scope.logger.warnIfExposed(path) }
    return try await files.open(blobStore, in: scope.context, metrics: scope.metrics)
  }

  private func openClusterBlobs(formerlyAt path: FilePath, _ scope: FeatureScope) async throws
    -> ClusterBlobStore
  {
    guard let blobRequests else {
      throw CommandFailure(
        .configuration, "sync.blobs.store is cluster, but this node is not part of one",
        hint: "leave the key unset")
    }
    let pool = scope.loops.pool
    let hasFormer = try await pool.perform { try LocalFileSystem().exists(path) }
    let store = try await ClusterBlobStore(
      blobRequests, former: hasFormer ? try await DiskBlobStore(path, files: scope.context.fileSystem) : nil,
      files: scope.features.reference(to: FilesFeature.self) { $0.client },
      reads: scope.need(HolderFeature.self).reads,
      ownID: scope.need(ReplicationFeature.self).map { "\($0.replicator.id)" } ?? "", scope)
    scope.provide(store)
    guard hasFormer else { return store }
    scope.every(.seconds(2), "sync-move-blobs", after: .zero) {
      let count = try await store.moveFormerBlobs(pool: pool)
      scope.logger.info("all blobs are in the cluster", ["moved": .int(count)])
      // This ends the job.
      throw CancellationError()
    }
    return store
  }

  /// Notifies subscribers of new events. After an error of the log, such as a rejected token, it resumes at the same position.
  private func notify(_ notifier: ChangeNotifier, _ scope: FeatureScope) async throws {
    var notifier = notifier
    while !Task.isCancelled {
      do {
        try await notifier.notify()
      } catch {
        // The engine closes the spaces when the node stops.
        if Task.isCancelled || error == .closed { return }
        guard case .log = error else { throw error }
        scope.logger.warning("change feed unavailable, retrying", ["cause": .error(error)])
        try await scope.time.sleep(for: .seconds(1))
      }
    }
  }

  private func runMaintenance(
    _ spaces: DomainService<SyncDomain>, _ garbageCollector: BlobGarbageCollector?, _ scope: FeatureScope
  ) async {
    // Blobs are orphaned only after some time, so the first search can wait.
    var nextSearch = scope.time.monotonic.advanced(by: Self.orphanSearchInterval / 24)
    let job = PeriodicJob("sync-cleanup", every: Self.maintenanceInterval, after: .zero, time: scope.time)
    await job.run(logger: scope.logger) {
      if scope.time.monotonic >= nextSearch {
        await garbageCollector?.findOrphans(at: scope.time.earliest)
        nextSearch = scope.time.monotonic.advanced(by: Self.orphanSearchInterval)
      }
      let expiry = await Result<Void, any Error> {
        // These commands delete by the time of their events.
        guard scope.context.clock.isConfirmed else { return }
        try await spaces.submit(.purgeInvitations)
        try await spaces.submit(.sweepActions())
      }
      await garbageCollector?.run(at: scope.time.earliest)
      try expiry.get()
    }
  }
}

extension BlobsConfiguration {
  fileprivate func directory(in data: FilePath) -> FilePath { path.map { FilePath($0) } ?? data / "files" }

  /// Returns nil unless the store is a directory or a bucket.
  package func open(_ store: Store, in context: NodeContext, metrics: MetricRegistry?) async throws -> (
    any BlobStore
  )? {
    switch store {
    case .none, .cluster: return nil
    case .disk: return try await DiskBlobStore(directory(in: context.data), files: context.fileSystem)
    case .s3:
      guard let endpoint, let bucket else { preconditionFailure("the configuration requires both for s3") }
      let address = try BucketAddress(bucket, endpoint: endpoint, region: region)
      let key = accessKey.flatMap { id in secretKey.map { AccessKey(id: id, secret: $0) } }
      let client = try HTTPClient.forObjects(name: "sync-files", on: context.loops, metrics: metrics)
      return BucketBlobStore(
        Bucket(
          .init(address, region: region, key: key, chain: .process), client: client, on: context.loops,
          time: context.time))
    }
  }
}
