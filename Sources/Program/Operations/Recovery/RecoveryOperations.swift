import AdminGateway
package import Backup
import Chunks
import CommandLine
import Core
import DeclaredProjections
import Disk
import EventLog
package import Features
import FileService
import HTTP
import Namespace
import Node
import NodeTables
import Projections
import Runtime
import Sync

/// The last step of `varve recover`, which is the only one on a running node or cluster.
package enum RecoveryOperations {
  /// A location or a key that is nil is taken from the section `backup` of the configuration.
  package struct Request: Codable, Sendable {
    /// The name of a point, which is read with its increments; nil to go on without a backup.
    package var backup: String?
    package var location, encryptionKey: String?

    package init() {}
  }

  package struct Report: Codable, Sendable {
    /// A sentence for each thing that has come back, and for each that is still lost.
    package var restored: [String] = [], lost: [String] = []
  }

  package static let complete = NodeOperation(
    "recover", .post, "/recovery", right: .owner, "Verify the data, and take what is lost from a backup.",
    example: Request(), kind: .job, audit: .attempted, subject: ["backup"]
  ) { (request, call) -> Report in
    if let refusal = call.node.notLeader { throw refusal }
    let features = try await call.node.features()
    guard let name = request.backup else { return try await RecoveryCompletion(features, from: nil).run() }
    guard let id = BackupID(name) else { throw CommandFailure(.usage, "that is not the name of a backup") }
    var configuration = call.node.configuration.backup
    if let key = request.encryptionKey { configuration.encryptionKey = Secret(key) }
    return try await configuration.withRepository(at: request.location, call.backupObserver) { repository in
      try await RecoveryCompletion(features, from: RestoreSource(allCopiesIn: repository, from: id)).run()
    }
  }
}

/// Verifies the data of a node that has kept its log, and adds what the node has lost. It replaces nothing that can still be read.
package struct RecoveryCompletion {
  private static let namedFilesMaximum = 20

  private let features: Features
  private let source: RestoreSource?

  package init(_ features: Features, from source: RestoreSource?) {
    self.features = features
    self.source = source
  }

  package func run() async throws -> RecoveryOperations.Report {
    let log = try await features.running(LogFeature.self)
    var report = RecoveryOperations.Report()
    try await verify(log, &report)
    try await restoreTables(of: log, &report)
    if log.hasTopic(try NamespaceDomain().topic) { try await restoreFiles(of: log, &report) }
    if let configuration = features.configuration, log.hasTopic(try SyncDomain().topic) {
      let (restored, lost) = try await BlobBackup(in: features, configuration).restoreMissing(from: source)
      if restored > 0 { report.restored.append(restored.counted("blob") + " of the sync server") }
      if lost > 0 {
        report.lost.append("the sync server lacks \(lost.counted("blob")), which apps have to upload again")
      }
    }
    return report
  }

  /// Reads every record, and heals the damage from the backup.
  private func verify(_ log: EventLog, _ report: inout RecoveryOperations.Report) async throws {
    let backup = source.map { BackupRecords(of: $0, time: features.context.time) }
    // A partition that refuses appends is not read, so it has to heal first.
    var damaged = log.partitions.filter { $0.damage != nil }
    await log.heal(isUrgent: true, from: backup)
    guard await LogScrubber.check(log, where: { _, _ in true }) else { throw CancellationError() }
    damaged += log.partitions.filter { $0.damage != nil }
    await log.heal(isUrgent: true, from: backup)
    report.restored += Set(damaged.filter { $0.damage == nil }.map(\.id)).sorted().map {
      "the damaged records of \($0)"
    }
    report.lost += log.partitions.compactMap { $0.damage?.description }
    guard let head = source?.last, let evidence = try await lack(of: log, against: head) else { return }
    report.lost.append("the backup has \(evidence) that the log lacks; --from-backup restores them")
  }

  /// Describes the records of the backup that the log has lost. A restore has given up its later records on purpose, but a repair has not.
  private func lack(of log: EventLog, against head: Manifest) async throws -> String? {
    let outline = try await LogOutline(of: log, comparedWith: head)
    if case .isSetBack(let evidence) = Continuity(of: outline, after: head) { return evidence }
    if outline.isRestored(since: head) { return nil }
    let stored = Dictionary(head.partitions.map { ($0.key, $0) }) { first, _ in first }
    let repaired = try await features.context.loops.pool.perform { [cuts = log.currentCut] in
      try cuts.filter { cut in try stored[cut.key]?.hasRecords(lostBy: cut) == true }.map(
        \.partition.id.topic)
    }
    return (repaired + outline.records(onlyIn: head).keys).filter { !Survey.isBookkeeping($0) }.min().map {
      "records of \($0)"
    }
  }

  private func restoreFiles(of log: EventLog, _ report: inout RecoveryOperations.Report) async throws {
    guard features.configuration.map(FilesFeature.isEnabled) == true else {
      throw CommandFailure(
        .configuration, "the log has a file system, but the configuration names no disks",
        hint: "pass the node's configuration with --config")
    }
    let stripes = StripeBackup(try await features.running(FilesFeature.self).service)
    let backup = try source.map { try StripeRestore(from: $0, for: log) }
    let (restored, lost) = try await stripes.restoreUnreadable { try await backup?.content(of: $0) }
    if restored > 0 { report.restored.append("the lost content of \(restored.counted("file"))") }
    report.lost += lost.prefix(Self.namedFilesMaximum).map { "\($0) has too few chunks" }
    if case let rest = lost.count - Self.namedFilesMaximum, rest > 0 {
      report.lost.append("`varve files verify` names \(rest.counted("further file"))")
    }
  }

  /// A node computes all other tables by itself.
  private func restoreTables(of log: EventLog, _ report: inout RecoveryOperations.Report) async throws {
    let loop = features.context.loops.next()
    let data = features.context.data
    let tables = try await TablesBackup(of: log, on: loop)
    let snapshots = ReadModelDirectory(data / ReadModelStorage.directoryName, files: LocalFileSystem())
    let entries = (source?.entries(of: .tables) ?? [:]).values.compactMap(\.first)
    for name in tables.irreplaceable where !tables.canCompute(name) {
      let models = try await features.running(ProjectionsFeature.self).engine.readModels
      try await (models as? ReadModelSchemas)?.attach(to: log)
      if try await tables.hasTables(name, in: models) { continue }
      let wanted = entries.filter { $0.key.name.hasPrefix(name.snapshotsInBackup) }
      let missing = try await loop.pool.perform {
        try wanted.map { ($0, data / $0.key.name) }.filter { try !LocalFileSystem().exists($0.1) }
      }
      try await source?.restore(missing, step: "restoring the tables of \(name)")
      if let loss = try await tables.restore(name, from: snapshots, into: models) {
        report.lost.append("the tables of \(name): \(loss)")
      } else {
        report.restored.append(
          "the tables of \(name)" + (features.isServing ? "; restart the node to use them" : ""))
      }
    }
  }
}

extension PartitionCut.Extent {
  /// True if these offsets include a gap of a partition, or records before its start that neither retention nor a request has deleted.
  fileprivate func hasRecords(lostBy cut: PartitionCut) throws -> Bool {
    let kept = try cut.extent()
    var lost = kept.gaps.ranges
    let settings = cut.partition.settings
    if !settings.expiresEvents && !settings.cleanup.compacts && cut.deletedBefore < kept.first {
      lost.append(LogOffset(cut.deletedBefore)..<LogOffset(kept.first))
    }
    return gaps.union(lost.map { $0.clamped(to: LogOffset(first)..<LogOffset(end)) }) != gaps
  }
}
