import Backup
import Chunks
import CommandLine
import Core
import DeclaredProjections
import EventLog
import Features
import FileService
import LogReplication
import Namespace
import Node
import Observability
import Projections
import Runtime
import Sync

/// Keeps the backup less than a second behind the log of the leader. It starts before everything that writes, because a node that has
/// been set back behind its backup must take no writes.
struct ShippingFeature: NodeFeature {
  static let name = "shipping"
  static let loggingModule = BackupFeature.name
  /// The time after which a node begins to lead although its backup has not responded. The shipper then compares the two later.
  private static let checkTimeout = Duration.seconds(3)

  private let configuration: NodeConfiguration
  private let shipper = LockedValue<LogShipper?>(nil)

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.backup.location == nil ? "backup.location" : nil
  }

  init(_ configuration: NodeConfiguration, _ context: NodeContext) {
    self.configuration = configuration
    context.metrics.gauge(
      "varve_backup_lag_seconds", help: "Time by which the backup is behind the leader.", labels: ["kind"]
    ) { [shipper] in
      guard let lag = shipper.withLock({ $0 })?.lag else { return [] }
      return [(["records"], lag.records / .seconds(1)), (["content"], lag.content / .seconds(1))]
    }
  }

  func start(_ scope: FeatureScope) async throws -> LogShipper {
    let log = try await scope.need(LogFeature.self)
    let backup = configuration.backup
    let shipper = LogShipper(
      of: log, source: NodeContent(configuration, scope.features, log),
      bytesPerSecond: backup.rate ?? BackupConfiguration.servingRate, on: scope.context.monitorLoop,
      logger: scope.logger)
    guard scope.isServing else { return shipper }
    self.shipper.withLock { $0 = shipper }
    let observer = BackupObserver { [logger = scope.logger] in
      logger.warning("backup warning", ["cause": .string($0)])
    }
    let head = readHead(observer, scope)
    let leading = AsyncStream.makeStream(of: Never.self)
    try await scope.whenLeading {
      defer { leading.continuation.finish() }
      guard let (head, location) = try await head() else { return }
      try await shipper.requireCurrent(head, at: location)
    }
    scope.run {
      for await _ in leading.stream {}
      try Task.checkCancellation()
      try await shipper.run { try await backup.withRepository(at: nil, observer, $0) }
    }
    scope.reportHealth { shipper.problem.map { .degraded(reason: $0) } ?? .ready }
    log.beforeDeletingTopic { await shipper.flush() }
    scope.onStop { _ in
      log.beforeDeletingTopic(nil)
      if scope.isLastToShip { await shipper.flush() }
    }
    return shipper
  }

  /// Begins to read the head of the backup, and returns a function that waits for it until `checkTimeout` has passed. A follower
  /// reads the head at its start too, so that a slow location never delays a failover.
  private func readHead(_ observer: BackupObserver, _ scope: FeatureScope)
    -> @Sendable () async throws -> (BackupHead, location: String)?
  {
    let outcome = LockedValue<(BackupHead, location: String)??>(nil)
    let deadline = scope.time.monotonic.advanced(by: Self.checkTimeout)
    let reading = scope.context.monitorLoop.spawn { [backup = configuration.backup] in
      // The shipper meets the same error again, and reports it.
      let found = try? await backup.withRepository(at: nil, observer) { repository in
        try await repository.head().map { ($0, location: repository.location) }
      }
      outcome.withLock { $0 = .some(found) }
    }
    scope.onStop { _ in
      reading.cancel()
      await reading.value
    }
    return { [loop = scope.context.monitorLoop] in
      try await loop.poll(until: deadline) { outcome.withLock { $0 == nil } }
      return outcome.withLock { $0 ?? nil }
    }
  }
}

extension FeatureScope {
  /// False if another node can lead after this one. That node ships the rest, and must not wait for the backup.
  var isLastToShip: Bool { features.clusterStatus?.leadership.inSync.count ?? 1 <= 1 }
}

/// The content of files, the blobs and the keys of a running node, as its shipper needs them.
private struct NodeContent: ShippingSource {
  private let configuration: NodeConfiguration
  private let features: Features
  private let log: EventLog

  init(_ configuration: NodeConfiguration, _ features: Features, _ log: EventLog) {
    self.configuration = configuration
    self.features = features
    self.log = log
  }

  private var stripes: StripeBackup? { features.started(FilesFeature.self).map { StripeBackup($0.service) } }

  var removals: AsyncMutex? { stripes?.removals }

  func namesContent(_ topic: TopicName) -> Bool {
    topic.text == NamespaceDomain.topicText && FilesFeature.isEnabled(in: configuration)
      || topic.text == SyncDomain.topicText && SyncFeature.isEnabled(in: configuration)
      || topic.text == DeclarationHistory.topicText
  }

  func content(in offsets: Range<Int64>, of partition: Partition) async throws -> (
    content: [NamedContent], next: Int64
  )? {
    switch partition.id.topic.text {
    case NamespaceDomain.topicText: try await newStripes(in: offsets, of: partition)
    case SyncDomain.topicText: try await BlobBackup(running: features)?.newBlobs(in: offsets, of: partition)
    default: (try await newTables(at: offsets.lowerBound), offsets.upperBound)
    }
  }

  /// The tables that a restore cannot compute from the log need a snapshot, which only a point has.
  private func newTables(at offset: Int64) async throws -> [NamedContent] {
    try await DeclarationHistory(in: log.events).readersOfCompactedHistory(in: log).map {
      NamedContent(at: offset, forPoint: BackupEntry.Key(.tables, "of \($0)"))
    }
  }

  private func newStripes(in offsets: Range<Int64>, of partition: Partition) async throws -> (
    content: [NamedContent], next: Int64
  )? {
    guard let stripes else { return nil }
    let page = try await stripes.newStripes(in: offsets, of: partition)
    let content = page.stripes.map { offset, stripe in
      NamedContent(at: offset, stripe.backupKey, version: stripe.backupVersion, bytes: stripe.contentBytes) {
        try await stripes.contentIfKept(of: stripe)
      }
    }
    return (content, page.next)
  }

  func describe(_ manifest: inout Manifest) {
    manifest.source = configuration.isInCluster ? .cluster : .node
    manifest.nodes = features.clusterStatus?.leadership.roster.nodes.map { "\($0.address)" } ?? []
    if let blobs = BlobBackup(running: features) { manifest.hasBlobs = blobs.hasOwnStore }
  }

  func secrets(unless known: [String: ByteBuffer]?) async -> [String: ByteBuffer]? {
    // The next point reports a key that is damaged or unreadable, and the records must not wait for that key.
    guard let secrets = try? await SecretsBackup(of: configuration, features), secrets.files != known else {
      return nil
    }
    let spaces = BlobBackup(running: features)?.spaces
    return (try? await secrets.problems(for: log, spaces))?.isEmpty == true ? secrets.files : nil
  }
}
