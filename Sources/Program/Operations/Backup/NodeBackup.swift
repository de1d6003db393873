import Backup
import Chunks
import CommandLine
import Core
import Database
import DeclaredProjections
import Disk
import EventLog
import Features
import FileService
import LogReplication
import Membership
import Namespace
import Node
import NodeTables
import Projections
import Runtime
import Sync
import SyncGateway

/// Collects the data of a node, or of the cluster that it leads, while clients go on writing.
///
/// The order makes the parts fit together. Deletions of content are suspended first. Snapshots are copied before the log is cut, so
/// that none is ahead of it. Content is listed after the cut, so that it includes all that the log names.
struct NodeBackup {
  /// Stripes are read ahead, from several disks and nodes at once.
  private static let readAhead = (stripes: 16, bytes: 32 << 20)

  private let node: OperatedNode
  private let log: EventLog
  private var stripes: StripeBackup?
  private var blobs: BlobBackup?
  private let files = LocalFileSystem()

  init(of node: OperatedNode) async throws {
    self.node = node
    log = try await node.log()
    if log.hasTopic(try NamespaceDomain().topic) {
      guard FilesFeature.isEnabled(in: node.configuration) else {
        throw CommandFailure(
          .configuration, "the log has a file system, but the configuration names no disks with its content",
          hint: "set files.disks; for a stopped node, pass its configuration with --config")
      }
      stripes = StripeBackup(try await node.running(FilesFeature.self).service)
    }
    if log.hasTopic(try SyncDomain().topic) {
      blobs = try await BlobBackup(in: node.features(), node.configuration)
    }
  }

  /// Returns the lineage that a new point continues; nil if the point begins a lineage.
  ///
  /// - Parameter mayDepart: true at an operator's command. A restored copy must not displace the backups of its original by itself.
  func lineage(in repository: BackupRepository, mayDepart: Bool) async throws -> BackupID? {
    guard let head = try await repository.head()?.manifest else { return nil }
    let continuity = try await Continuity(of: log, after: head)
    if continuity == .departs && mayDepart { return nil }
    if let refusal = continuity.refusal(at: repository.location) { throw refusal }
    return head.lineage
  }

  /// - Parameter trims: it is held while the log is copied.
  func write(to repository: BackupRepository, _ options: BackupWriter.Options, trims: Hold)
    async throws
    -> Manifest
  {
    var options = options
    let snapshots = ReadModelDirectory(node.dataPath / ReadModelStorage.directoryName, files: files)
    // Damaged declarations must not prevent a backup, which reports the damage.
    if let history = try? await DeclarationHistory(in: log.events) {
      options.erasureStamp = try await node.blocking { [log] in
        try history.erasureStamp(of: log, snapshots: snapshots)
      }
    }
    return try await BackupWriter.write(
      node.configuration.isInCluster ? .cluster : .node, origins: log.topics.map { "\($0.id)" },
      to: repository,
      options, time: node.loop.time
    ) { writer in
      let holds = [stripes?.deletions, blobs?.collector?.deletions].compactMap(\.self)
      try await Hold.during(holds) {
        let listed = try await Hold.during([trims]) {
          try await log.withoutMaintenance { try await addLog(to: writer) }
        }
        try await add(listed, to: writer)
        try await blobs?.add(to: writer)
      }
      try await addSecrets(to: writer)
      try await addSurroundings(to: writer)
    }
  }

  /// Returns the stripes that the copied log names.
  private func addLog(to writer: BackupWriter) async throws -> [StoredStripe] {
    try await addSnapshots(to: writer)
    try await addTables(to: writer)
    try await checkBaselines(for: writer)
    var cuts = try await log.cut()
    writer.manifest.time = node.loop.time.wall.milliseconds
    try writer.manifest.describe(log, cuts)
    let listing = try await stripes?.list()
    if let listing, let index = cuts.firstIndex(where: { $0.partition.id == listing.partition }) {
      cuts[index].end = listing.end
    }
    try await writer.add(cuts)
    writer.manifest.lastDigests = try await log.lastDigests(of: writer.manifest.partitions)
    return listing?.stripes ?? []
  }

  /// After a repair, all batches of a baseline are valid although it has lost rows.
  private func checkBaselines(for writer: BackupWriter) async throws {
    func check(_ topic: TopicName) async throws -> String? {
      try await LogDirectory(of: log).baselineProblem(of: topic, reading: log.events, on: node.loop.pool)
    }
    for topic in Set(try Features.projections.map(\.topic)).sorted() where log.hasTopic(topic) {
      // A trim that had already begun may replace the baseline during the first look.
      guard try await check(topic) != nil, let problem = try await check(topic) else { continue }
      writer.manifest.omit(
        "the baseline of \(topic) \(problem); see \"If a baseline is damaged\" in docs/operating/history.md")
    }
  }

  /// Snapshots shorten the start after a restore, and have the effects of the events that retention has deleted.
  private func addSnapshots(to writer: BackupWriter) async throws {
    let opened = try await node.blocking { [self] in try openSnapshots() }
    writer.begin("copying snapshots", bytes: opened.reduce(0) { $0 + $1.status.bytes })
    for (name, file, status) in opened {
      try await writer.add(BackupEntry.Key(.tables, name), file: file, status)
      // An applied range changes in place, and a restore to a moment must not take a later one.
      writer.manifest.entries[writer.manifest.entries.count - 1].modified = try file.status().modified
        .milliseconds
    }
  }

  /// Takes snapshots for the backup of those tables that the log and the node's own snapshots cannot give back.
  private func addTables(to writer: BackupWriter) async throws {
    // Backups to several locations may run at once, and each removes what a crash has left of its predecessor.
    let location = ByteBuffer(writer.repository.location)
    let scratch = ReadModelDirectory(
      node.dataPath / ".tmp-backup-\(CRC32C.checksum(of: location.readable))", files: files)
    func clear() async throws {
      try await node.loop.runUncancelled { [node, files] in
        try await node.blocking { if try files.exists(scratch.path) { try files.removeTree(scratch.path) } }
      }
    }
    try await clear()
    try await withCleanup {
      for snapshot in try await exportTables(to: scratch, for: writer) {
        let path = scratch.file(of: snapshot)
        let file = try await node.blocking { [files] in try files.open(path, .read) }
        let name = snapshot.projection.snapshotsInBackup + path.name
        writer.begin("copying the tables of \(snapshot.projection)", bytes: try file.status().bytes)
        try await writer.add(BackupEntry.Key(.tables, name), file: file, file.status())
      }
    } cleanup: {
      try await clear()
    }
  }

  /// The rest of the backup does not need the tables, so a failure is only an omission. Pruning then keeps the last backup with them.
  private func exportTables(to directory: ReadModelDirectory, for writer: BackupWriter) async throws
    -> [Snapshot]
  {
    var snapshots: [Snapshot] = []
    let isOnServer = if case .schemas = try ReadModelStorage(node.configuration) { true } else { false }
    let copied = writer.manifest.entries(of: .tables).map(\.key.name)
    do {
      let tables = try await TablesBackup(of: log, on: node.loop)
      for name in tables.irreplaceable {
        let hasSnapshot = copied.contains { $0.hasPrefix(name.snapshotsInBackup) }
        // The events after a snapshot are gone with their topic.
        guard isOnServer || tables.needsSnapshot(name) && (!hasSnapshot || tables.hasLostTopic(name)) else {
          continue
        }
        let models = try await node.running(ProjectionsFeature.self).engine.readModels
        if let snapshot = try await tables.export(
          name, from: models, to: directory, onPage: writer.repository.observer.heartbeat)
        {
          snapshots.append(snapshot)
        } else if !tables.canCompute(name) && !hasSnapshot {
          writer.manifest.omit(
            "the tables of \(name) are missing, and the log lacks their events; run `varve recover`")
        }
      }
    } catch {
      try Task.checkCancellation()
      writer.manifest.omit("the declared tables cannot be copied: \(error)")
    }
    return snapshots
  }

  private func openSnapshots() throws -> [(name: String, file: File, status: FileStatus)] {
    var names: [String] = []
    for projection in try list(ReadModelStorage.directoryName, .directory) {
      // These files list the gaps that an operator has accepted.
      names += try list(projection, .file).filter { FilePath($0).name.hasPrefix("applied-") }
      names += try list("\(projection)/snapshots", .file).filter { $0.hasSuffix(".sqlite") }
    }
    return try names.compactMap { name in
      do throws(FileError) {
        let file = try files.open(node.dataPath / name, .read)
        return (name, file, try file.status())
      } catch {
        // A newer snapshot has taken its place.
        if error.isNotFound { return nil }
        throw error
      }
    }
  }

  /// Returns paths that are relative to the data directory, like `folder`.
  private func list(_ folder: String, _ kind: FileKind) throws -> [String] {
    guard try files.exists(node.dataPath / folder) else { return [] }
    return try files.list(node.dataPath / folder).filter { $0.kind == kind }.map { "\(folder)/\($0.name)" }
  }

  private func add(_ listed: [StoredStripe], to writer: BackupWriter) async throws {
    guard let stripes else { return }
    writer.begin("copying files", bytes: listed.reduce(0) { $0 + $1.contentBytes })
    let changed = listed.filter { !writer.reuse($0.backupKey, version: $0.backupVersion) }
    let largest = changed.reduce(1) { max($0, $1.contentBytes) }
    try await forEach(changed, ahead: min(Self.readAhead.stripes, 1 + Self.readAhead.bytes / largest)) {
      try await stripes.content(of: $0)
    } take: { stripe, outcome in
      do {
        try await writer.add(stripe.backupKey, version: stripe.backupVersion, content: outcome.get())
      } catch let error as ChunkError {
        if let path = try await stripes.path(of: stripe) {
          writer.manifest.omit("\(path) cannot be read: \(error)")
        }
      }
      return true
    }
  }

  private func addSurroundings(to writer: BackupWriter) async throws {
    writer.manifest.diskOwner = try await FoundDisks(
      node.configuration.files.diskSettings(data: node.dataPath).paths
    ).owner
    guard node.configuration.isInCluster else { return }
    let directory = ClusterDirectory(in: node.dataPath)
    writer.manifest.nodes = try await node.blocking {
      try directory.leadership().roster.nodes.map { "\($0.address)" }
    }
  }

  private func addSecrets(to writer: BackupWriter) async throws {
    let secrets = try await SecretsBackup(of: node.configuration, node.features())
    for (name, content) in secrets.files.sorted(by: { $0.key < $1.key }) {
      try await writer.add(BackupEntry.Key(.secret, name), version: "", content: content)
    }
    for problem in try await secrets.problems(for: log, blobs?.spaces) { writer.manifest.omit(problem) }
  }
}

extension LogDirectory {
  /// The reason why tables cannot be computed from the baseline of a topic; nil if they can, or if the topic needs none.
  func baselineProblem(of topic: TopicName, reading events: any EventSource, on pool: BlockingPool)
    async throws -> String?
  {
    do {
      guard try await Baseline.current(of: topic, in: events) != nil else { return nil }
      let records = PartitionID(try topic.baselines, 0)
      let first = try await events.extent(of: records).first
      let gaps = try await pool.perform(whenFull: .wait, refusal: { $0 as any Error }) {
        () throws(any Error) in
        try KnownGaps.load(partition(records).directory).gaps
      }
      return gaps.ranges.contains { $0.upperBound > first } ? "has lost records" : nil
    } catch EngineError.baseline(_, let reason) {
      return reason
    } catch {
      try Task.checkCancellation()
      return "cannot be read: \(error)"
    }
  }
}

extension FileStripe {
  /// - Parameter file: the file that has written the stripe.
  func backupKey(in file: UUID) -> BackupEntry.Key { BackupEntry.Key(.stripe, "\(file)/\(index)") }
  var backupVersion: String { "\(version) \(checksum)" }
}

extension StoredStripe {
  var backupKey: BackupEntry.Key { FileStripe(self).backupKey(in: fileID) }
  var backupVersion: String { FileStripe(self).backupVersion }
}

extension ProjectionName {
  /// Begins the names of the entries with the projection's snapshots.
  var snapshotsInBackup: String { "\(ReadModelStorage.directoryName)/\(self)/snapshots/" }
}
