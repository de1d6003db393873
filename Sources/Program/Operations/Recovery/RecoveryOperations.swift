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
    /// The name of a backup; nil to go on without one.
    package var backup: String?
    package var location, encryptionKey: String?

    package init() {}
  }

  package struct Report: Codable, Sendable {
    /// A sentence for each thing that has come back, and for each that is still lost.
    package var restored: [String] = [], lost: [String] = []
  }

  package static let complete = NodeOperation(
    "recover", .post, "/recovery", right: .owner, "Take lost content of files and lost tables from a backup.",
    example: Request(), kind: .job, audit: .attempted, subject: ["backup"]
  ) { (request, call) -> Report in
    if let refusal = call.node.notLeader { throw refusal }
    let features = try await call.node.features()
    guard let name = request.backup else { return try await RecoveryCompletion(features, from: nil).run() }
    guard let id = BackupID(name) else { throw CommandFailure(.usage, "that is not the name of a backup") }
    var configuration = call.node.configuration.backup
    if let key = request.encryptionKey { configuration.encryptionKey = Secret(key) }
    return try await configuration.withRepository(at: request.location, call.backupObserver) { repository in
      try await RecoveryCompletion(
        features,
        from: RestoreSource(from: repository, backup: id, acceptsLoss: true).withLastCompleteBackup()
      ).run()
    }
  }
}

/// Adds to a node with an intact log what it has lost beside the log. It replaces nothing that can still be read.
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
    for partition in log.topics.flatMap(\.partitions) {
      guard let cause = partition.openingFailure.map({ "\($0)" }) ?? partition.damage.map({ "\($0)" }) else {
        continue
      }
      report.lost.append("\(partition.id) is damaged: \(cause)")
    }
    try await restoreTables(of: log, &report)
    if log.hasTopic(try NamespaceDomain().topic) { try await restoreFiles(&report) }
    if let configuration = features.configuration, log.hasTopic(try SyncDomain().topic) {
      let (restored, lost) = try await BlobBackup(in: features, configuration).restoreMissing(from: source)
      if restored > 0 { report.restored.append(restored.counted("blob") + " of the sync server") }
      if lost > 0 {
        report.lost.append("the sync server lacks \(lost.counted("blob")), which apps have to upload again")
      }
    }
    return report
  }

  private func restoreFiles(_ report: inout RecoveryOperations.Report) async throws {
    guard features.configuration.map(FilesFeature.isEnabled) == true else {
      throw CommandFailure(
        .configuration, "the log has a file system, but the configuration names no disks",
        hint: "pass the node's configuration with --config")
    }
    let stripes = StripeBackup(try await features.running(FilesFeature.self).service)
    let entries = source?.entries(of: .stripe) ?? [:]
    let (restored, lost) = try await stripes.restoreUnreadable {
      try await source?.content(of: $0, among: entries)
    }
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

extension RestoreSource {
  /// Returns nil if the backups lack the stripe, or have it damaged.
  func content(of stripe: StoredStripe, among entries: [String: [BackupEntry]]) async throws -> ByteBuffer? {
    do {
      guard let entry = stripe.entry(among: entries[stripe.backupKey.name] ?? []) else {
        return try await merged(stripe, among: entries)
      }
      return try await repository.content(of: entry)
    } catch let damage as BackupDamage {
      repository.observer.warn(damage.description)
      return nil
    }
  }

  /// A node merges patches into their stripe, so a stripe can be newer than a backup that has all its bytes.
  private func merged(_ stripe: StoredStripe, among entries: [String: [BackupEntry]]) async throws
    -> ByteBuffer?
  {
    guard let base = entries[stripe.backupKey.name]?.last, base.bytes == stripe.contentBytes else {
      return nil
    }
    let patches = StripeIndex.patches(of: stripe.index).prefix(base.bytes / StripeIndex.blockBytes + 1)
      .compactMap { index in
        entries["\(stripe.fileID)/\(index)"]?.last.map { (start: StripeIndex.start(of: index), entry: $0) }
      }
    if patches.isEmpty { return nil }
    var bytes = [UInt8](try await repository.content(of: base))
    for (start, entry) in patches where start + entry.bytes <= bytes.count {
      bytes.replaceSubrange(
        start..<start + entry.bytes, with: [UInt8](try await repository.content(of: entry)))
    }
    let content = ByteBuffer(bytes)
    return CRC32.checksum(of: content.readable) == stripe.checksum ? content : nil
  }
}
