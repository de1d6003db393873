import Access
package import Backup
import Chunks
import CommandLine
import Core
import Database
import DeclaredProjections
package import Disk
import EventLog
import Features
import FileService
import Namespace
package import Node
import NodeTables
import Projections
import Runtime
import Sync
import SyncGateway
import Topology

/// Fills a data directory, and the disks unless they are kept, from a backup. The result is a single node with the disks of its configuration, also from the backup of a cluster.
package struct NodeRestore {
  private let source: RestoreSource
  private var configuration: NodeConfiguration
  private let data: FilePath
  /// The configured location of the backups.
  private let location: String?
  /// Nil if the files come from the backup. Otherwise `FilesRecovery` follows.
  private let keptDisks: Remains.Disks?
  private var observer: BackupObserver { source.repository.observer }

  package init(
    _ source: RestoreSource, into configuration: NodeConfiguration, keeping disks: Remains.Disks? = nil
  ) throws {
    keptDisks = disks
    guard source.last.source != .volumes else {
      throw CommandFailure(
        .usage, "\(source.repository.location) has the backups of a volume server",
        hint: "name its directories with --volumes")
    }
    self.source = source
    self.configuration = configuration
    // A log that is being restored must not take records from other states of the backup.
    self.configuration.backup = BackupConfiguration()
    location = try configuration.backup.location.map(BackupConfiguration.absolute)
    data = try FilePath(absolute: configuration.data)
    if exchange(&self.configuration.eventLog.engine, with: .segments) == .kafka {
      source.repository.observer.warn(
        "the backup is restored as a single node; `varve log migrate to-kafka` then moves its log under a new topic_prefix"
      )
    }
    if source.last.source == .cluster {
      self.configuration.files = self.configuration.filesInCluster
      // One node may have too few disks for any parity. The cluster adds it when the others have joined.
      self.configuration.files.parityChunksMinimum = 0
    }
  }

  /// Throws if the restore cannot begin. Returns the directories whose content it will set aside.
  package func check() async throws -> [FilePath] {
    guard configuration.files.isEnabled || source.last.entries(of: .stripe).isEmpty else {
      throw Self.noDisks
    }
    try source.loseOmissions()
    if try await !source.repository.hasPacks(of: source.last) { try source.lose("the content of that pack") }
    try await FoundDisks.requireAvailable(
      disks, forLogAt: LogDirectories(data: data).log, mounted: keptDisks == nil)
    return try target.check(recognizing: [DataDirectory.lockName, DiskMarker.fileName])
  }

  /// The stores outside the directories that a node has used. The restored node would replace their tables, and delete their later blobs.
  package func usedStores() async throws -> [String] {
    let schema = try await usedSchema()
    let hasBlobs = try await hasBlobs()
    return [schema, hasBlobs ? "the store of sync.blobs" : nil].compactMap(\.self)
  }

  package func run() async throws {
    let lock = try DataDirectory(LocalFileSystem(), at: data, time: SystemTime())
    try target.begin(observer)
    try lock.release()
    try await Features.with(configuration, isRestoring: true) { features in
      try await restoreLog { _ in true }
      try await restoreSnapshots(hasLostRecords: source.losses > 0)
      try await source.restore(
        source.last.entries(of: .secret).map { ($0, data / $0.key.name) }, step: "restoring secrets")
      let log = try await features.running(LogFeature.self)
      if let moment = source.moment { try await log.replaceMoments(with: moment.table) }

      if keptDisks == nil, log.hasTopic(try NamespaceDomain().topic) { try await restoreFiles(features, log) }
      if log.hasTopic(try SyncDomain().topic) {
        try await BlobBackup(in: features, configuration).restore(source)
      }
      try await restoreDeclaredTables(features, log)
      try await log.shareHolds()
      for topic in log.heldTopics {
        observer.warn(
          "the retention of \(topic) is suspended; `varve log retention \(topic) --resume` lets its records expire again"
        )
      }
    }
    // The node then refuses to go on in an empty directory, such as the mount point of the missing backups.
    if let location, location == source.repository.location {
      let point = source.last.point
      try LastBackup(
        id: point, time: min(point.milliseconds, source.last.time), verified: 0, location: location
      ).store(in: data)
    }
    try target.finish(alsoUnmarking: Array(disks.values))
  }

  /// Computes the tables of built-in projections from a backup, in a temporary directory. Returns the names of those that it has.
  package static func replay(_ names: [String], of source: RestoreSource) async throws -> [String] {
    let files = LocalFileSystem()
    let projections = try names.map { try Features.projection(named: $0) }
    var configuration = NodeConfiguration()
    configuration.data = try files.createTemporaryDirectory(in: .temporaryDirectory, prefix: "varve-backup-")
      .string
    return try await withCleanup {
      let restore = try NodeRestore(source, into: configuration)
      let topics = try await restore.restoreLog { topic in
        projections.contains { $0.topic == topic || TopicName.baselinePrefix + $0.topic.text == topic.text }
      }
      let present = projections.filter { topics.contains($0.topic) }
      for projection in present { try await restore.replay(projection) }
      return present.map(\.name.text)
    } cleanup: {
      try files.removeTree(configuration.dataPath)
    }
  }

  private func replay(_ projection: some Projection) async throws {
    try await TemporaryEventLoop.with { loop in
      let log = try configuration.storedEvents(on: loop)
      _ = try await Replay(projection, from: log).build(
        data / "\(projection.name).sqlite", to: .newest, on: loop)
    }
  }

  // MARK: The places

  private var disks: [String: FilePath] {
    get throws { try configuration.files.diskSettings(data: data).paths }
  }

  private var target: RestoreTarget {
    get throws {
      let disks = try disks.values.sorted()
      let spared = disks + [data / DataDirectory.lockName, FilePath(source.repository.location)]
      return RestoreTarget([data] + (keptDisks == nil ? disks : []), sparing: spared)
    }
  }

  private static let noDisks = CommandFailure(
    .configuration, "the backup has a file system, but the configuration names no disks for it",
    hint: "pass the configuration of the new node with --config")

  private func usedSchema() async throws -> String? {
    let storage = try ReadModelStorage(configuration)
    let topics = source.last.partitions.map(\.topicID)
    guard case .schemas = storage else { return nil }
    return try await TemporaryEventLoop.with { loop in
      try await storage.with(.full, on: loop) { models -> String? in
        guard let schemas = models as? ReadModelSchemas else { return nil }
        do throws(EngineError) {
          try await schemas.requireLog(with: topics)
          try await schemas.requireNoOtherWriter()
        } catch {
          guard case .foreignSchema = error else { throw error }
          throw CommandFailure(.cannotCreate, error.description)
        }
        return try await models.projections().isEmpty ? nil : models.location
      }
    }
  }

  private func hasBlobs() async throws -> Bool {
    let blobs = configuration.sync.blobs
    let files = LocalFileSystem()
    guard configuration.blobStore == .s3 else {
      guard let path = try blobs.path.map({ try FilePath(absolute: $0) }), try files.exists(path) else {
        return false
      }
      return try files.list(path).contains { $0.name != "lost+found" }
    }
    let features = try Features([], in: NodeContext(configuration), source: configuration)
    return try await withCleanup {
      let store = try await blobs.open(.s3, in: features.context, metrics: nil)
      return try await store?.list(storedBefore: Timestamp(nanoseconds: .max), from: nil).blobs.isEmpty
        == false
    } cleanup: {
      try await features.close()
    }
  }

  // MARK: Parts

  @discardableResult
  private func restoreLog(where isNeeded: (TopicName) -> Bool) async throws -> [TopicName] {
    let log = try LogRestore(source, into: data / DataDirectory.logDirectoryName, files: LocalFileSystem())
    let domains = Set(try Features.projections.map(\.topic)).sorted()
    let topics = try await log.restore(domains: domains, where: isNeeded)
    for topic in topics where (source.losses > 0 || source.moment != nil) && domains.contains(topic.name) {
      let problem = try await TemporaryEventLoop.with { loop in
        let directory = try LogDirectories(data: data).openForReading()
        return try await directory.baselineProblem(
          of: topic.name, reading: DirectoryEventSource(directory, pool: loop.pool), on: loop.pool)
      }
      guard let problem else { continue }
      // The remaining events mean nothing without it, and would keep the node from starting.
      try source.lose(
        "all data of \(topic.name), because its baseline \(problem); an earlier backup may have it")
      let names = [topic.name, try topic.name.baselines]
      for lost in topics where names.contains(lost.name) { try await log.empty(lost) }
    }
    for topic in topics where keptDisks == .refilled && CopiedTopic(rawValue: topic.name.text) != nil {
      try await log.empty(topic)
    }
    if try log.damagedTopics.contains(AccessDomain().topic) {
      observer.warn(
        "a principal whose revocation is lost has access again: check `varve access list` before you start the node"
      )
    }
    return topics.map(\.name)
  }

  private func restoreSnapshots(hasLostRecords: Bool) async throws {
    // A snapshot has no event that is newer than its file.
    let latest = source.moment?.completeUntil ?? .max
    // Declared projections pass over a snapshot that is ahead of the log, but the others would stop.
    let unusable =
      hasLostRecords || keptDisks != nil
      ? try Features.projections.map { "\(ReadModelStorage.directoryName)/\($0.name)/" } : []
    let entries = source.entries(of: .tables).values.compactMap { versions in
      versions.first { $0.modified <= latest && !unusable.contains(where: $0.key.name.hasPrefix) }
    }
    try await source.restore(entries.map { ($0, data / $0.key.name) }, step: "restoring snapshots")
  }

  private func restoreFiles(_ features: Features, _ log: EventLog) async throws {
    guard configuration.files.isEnabled else { throw Self.noDisks }
    let context = features.context
    let projections = try await features.running(ProjectionsFeature.self)
    let disks = try configuration.files.diskSettings(data: data)
    let cluster = try await projections.open(TopologyDomain())
    // The content is written to new disks anyway, so the loss of these events need not cost a file.
    if try log.partition(PartitionID(cluster.domain.topic, 0)).extent().end == .zero {
      try await cluster.submit(
        .create(name: configuration.files.cluster, policy: configuration.files.clusterPolicy()))
    }
    try await SingleNodeStart(
      disks, cluster: cluster,
      namespace: try await projections.open(NamespaceDomain(time: context.time)), log: log,
      time: context.time,
      logger: context.logger(FilesFeature.name)
    ).replaceLostNodes()
    let service = try await features.running(FilesFeature.self).service
    let backup = try StripeRestore(from: source, for: log)
    let entries = backup.entries
    let hasLostRecords = source.losses > 0
    let rolledBack = try await rollBackEditedFiles(StripeBackup(service), backup, log)
    let advance = observer.begin("restoring files", entries.values.reduce(0) { $0 + $1[0].bytes })
    let unnamed = LockedValue(Set(entries.keys.map { FilePath($0).parent.string }))
    let incomplete = try await StripeBackup(service).restore { stripe in
      unnamed.withLock { _ = $0.remove("\(stripe.fileID)") }
      defer { advance(stripe.contentBytes) }
      return try await backup.content(of: stripe)
    }
    if hasLostRecords, source.moment == nil, case let count = unnamed.withLock({ $0.count }), count > 0 {
      try source.lose("the content of \(count.counted("file")), which the restored log does not name")
    }
    for path in rolledBack where !incomplete.contains(path) {
      source.lack(
        "the last edits of \(path), which have not reached the backup; the file has its earlier content")
    }
    for path in incomplete {
      if backup.hasMetDamage {
        try source.lose("\(path): its content is damaged or missing in the backups that were read")
      } else {
        source.lack("\(path), whose content has not reached the backup; delete the file, or write it again")
      }
    }
  }

  /// If the last edits of a file have not reached the backup, the file gets its content of the last cut that has all content. A mix of
  /// two versions would corrupt a database. Returns the paths of those files.
  private func rollBackEditedFiles(_ stripes: StripeBackup, _ backup: StripeRestore, _ log: EventLog)
    async throws -> [String]
  {
    let domain = try NamespaceDomain()
    let earlier = source.manifests[0]
    let topic = try log.topic(domain.topic)
    let key = LogMoment.Key(topic.id, 0)
    guard let end = earlier.contentEnds[key] ?? (source.manifests.count == 2 ? earlier.end(of: key) : nil),
      try await Baseline.current(of: domain.topic, in: log.events)?.positions[PartitionID(domain.topic, 0)]
        ?? 0 <= end
    else { return [] }
    let edited = try await stripes.files { try await !backup.has($0) }
    if edited.isEmpty { return [] }
    let folder = try LocalFileSystem().createTemporaryDirectory(in: data, prefix: ".tmp-")
    return try await TemporaryEventLoop.with { loop in
      let tables = try await Store.openSQLite((folder / "tables.sqlite").string, on: loop)
      return try await withCleanup {
        try await Replay(domain, from: log.events).run(into: tables, to: .offset(LogOffset(end)))
        var paths: [String] = []
        for file in edited {
          if let path = try await stripes.rollBack(file, to: tables) { paths.append(path) }
        }
        return paths
      } cleanup: {
        try await tables.close()
        try LocalFileSystem().removeTree(folder)
      }
    }
  }

  private func restoreDeclaredTables(_ features: Features, _ log: EventLog) async throws {
    let tables = try await TablesBackup(of: log, on: features.context.loops.next())
    let snapshots = ReadModelDirectory(data / ReadModelStorage.directoryName, files: LocalFileSystem())
    for name in tables.irreplaceable {
      let models = try await features.running(ProjectionsFeature.self).engine.readModels
      try await (models as? ReadModelSchemas)?.attach(to: log)
      if let loss = try await tables.restore(name, from: snapshots, into: models) {
        try source.lose("the tables of \(name): \(loss)")
      }
    }
  }
}
