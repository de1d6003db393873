import CommandLine
import Core
import Database
package import Disk
import EventLog
package import Features
package import FileService
import Namespace
import NodeTables
import Observability
import Projections
import Runtime
import Topology

/// The steps of `varve recover`, which starts the features of a stopped node one by one.
package struct FilesRecovery {
  package let features: Features
  private let storage: ReadModelStorage
  private let copies: FileLogCopies
  private let consent: RecoveryConsent

  package static func with<Result: Sendable>(
    _ configuration: NodeConfiguration, _ consent: RecoveryConsent,
    _ body: (FilesRecovery) async throws -> Result
  ) async throws -> Result {

    var configuration = configuration
    configuration.files.adoptsDisks = true
    let paths = try configuration.files.diskSettings(data: configuration.dataPath).paths
    let storage = try ReadModelStorage(configuration)
    try await DiskSettings.checkOutsideCluster(paths)
    return try await Features.with(configuration) { features in
      try await DiskSettings.checkUnused(paths)
      for disk in try consent.merged.map({ try ReturnedDisk(at: FilePath($0), among: paths) }) {
        try disk.merge()
      }
      let copies = try FileLogCopies(
        on: paths, time: features.context.time, logger: features.context.logger("files"))
      return try await body(
        FilesRecovery(features: features, storage: storage, copies: copies, consent: consent))
    }
  }

  /// The directories of the copies that a node has set aside, and that are not read.
  package var copiesSetAside: [FilePath] { copies.setAside }

  /// Continues the log from its copies on the disks, before any table is open.
  package func recoverLog() async throws -> LogRecovery.Report {
    let context = features.context
    let path = LogDirectories(data: try FilePath(absolute: context.data.string)).log
    try await copies.choose(forLogAt: path, consent)
    try await copies.replaceDamagedPartitions(ofLogAt: path, consent)
    let log = try await features.running(LogFeature.self)
    let report = try await copies.recover(log, at: path, isForced: consent.isForced)
    try LocalFileSystem().replace(atomically: Self.marker(in: context), with: ByteBuffer())
    let loop = context.loops.next()
    try await storage.with(.full, on: loop) { models in
      try await (models as? ReadModelSchemas)?.attach(to: log, replacingLostLog: true)
      try await models.followRestoredTopic(of: try TopologyDomain(), in: log, on: loop)
      try await models.followRestoredTopic(of: try NamespaceDomain(), in: log, on: loop)
    }
    return report
  }

  /// Compares the log with the chunks, and ends the recovery.
  package func finish() async throws -> RecoveredContent {
    let files = try await features.running(FilesFeature.self)
    let report = try await files.service.finishRecovery()
    try LocalFileSystem().removeDurably(Self.marker(in: features.context))
    return report
  }

  /// Until a recovery has finished, a node would remove the newest chunks as leaks of a crash.
  package static func isInterrupted(in context: NodeContext) throws -> Bool {
    try LocalFileSystem().exists(marker(in: context))
      || FileLogCopies.isReplacingPartitions(
        in: LogDirectories(data: context.data).log, time: context.time)
  }

  private static func marker(in context: NodeContext) -> FilePath { context.data / "files-recovery" }
}
