import AdminGateway
package import Backup
import CBOR
import ClusterCalls
import CommandLine
import Core
package import Disk
import EventLog
import Features
import FileService
import HTTP
import JSON
package import Node
import Observability
package import Runtime

/// Makes points on a schedule, prunes the backup, and reports the time of the last point. `ShippingFeature` has the time between points.
struct BackupFeature: NodeFeature {
  static let name = "backup"

  private let configuration: NodeConfiguration
  private let state: BackupState

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    let location = try configuration.backup.location.map(BackupConfiguration.absolute)
    self.configuration = configuration
    state = BackupState(
      in: context.data, location: location, announcements: PeerMethod("backup", context.calls),
      time: context.time)
    context.metrics.gauge(
      "varve_backup_last_success_timestamp_seconds",
      help:
        "Time at which the last complete backup began; 0 if backup.location is set and this node knows of none."
    ) { [state] in state.last.map { Double($0.seconds) } ?? configuration.backup.location.map { _ in 0 }
    }
  }

  func start(_ scope: FeatureScope) async throws -> BackupState {
    guard scope.isServing else { return state }
    let settings = try await scope.need(SettingsFeature.self)
    guard let api = try await scope.need(AdminFeature.self) else { return state }
    let node = OperatedNode(configuration, on: scope.loops.next(), serving: scope.features)
    state.announcements.serve { [weak state, pool = scope.loops.pool] bytes, _ in
      guard let state, let last = LastBackup(parsing: bytes), state.isRegular(last.location) else {
        return false
      }
      try await state.remember(last, on: pool)
      return true
    }
    scope.onStop { [state] in await state.announcements.close(by: $0) }
    let shipper = scope.features.started(ShippingFeature.self)
    // Content can be read only as long as the file system and the sync server run.
    scope.onStop { _ in
      guard let shipper, scope.isLastToShip else { return }
      await scope.features.started(FilesFeature.self)?.service.checkpoint()
      await shipper.flush()
    }
    scope.every(.seconds(1), "backup-health") { [state] in
      let problem = state.schedule.withLock { $0.problem(at: state.now) }
      scope.health.state = problem.map { .degraded(reason: $0) } ?? .ready
    }
    scope.every(.seconds(1), "backup", after: .zero) { [state] in
      let inForce = try await settings.inForce()
      let standard = state.location == nil ? nil : BackupConfiguration.standardInterval
      let interval = node.notLeader == nil ? try inForce.flatMap { try $0.backupInterval ?? standard } : nil
      state.schedule.withLock { $0.setInterval(interval, at: state.now) }
      guard let inForce, state.isDue(isWanted: shipper?.wantsPoint == true),
        scope.features.firstOnStandby == nil
      else { return }
      var request = BackupOperations.Request()
      request.location = state.location
      request.keep = try inForce.backupsKept
      request.historySeconds = try inForce.backupHistory.components.seconds
      guard let job = try await Self.run(request, on: node, api) else { return }
      for warning in job.warnings { scope.logger.warning("backup warning", ["cause": .string(warning)]) }
      guard let problem = job.problem else { return }
      let messages = problem.detail.split(separator: "\n").prefix(3).map(String.init)
      let cause = (messages + [problem.hint].compactMap(\.self)).joined(separator: "; ")
      if job.state == .failed { scope.logger.error("backup failed", ["cause": .string(cause)]) }
      state.schedule.withLock { $0.recordFailure(cause, at: state.now) }
    }
    return state
  }

  /// Returns the job at its end. Returns nil if the node admits no job at present; if that lasts, the backups become overdue.
  private static func run(_ request: BackupOperations.Request, on node: OperatedNode, _ api: AdminAPI)
    async throws -> Job?
  {
    let origin = RequestOrigin(.owner(at: "schedule"), id: "\(RequestIDSource().next())")
    var job: Job
    do {
      job = try await api.perform(
        BackupOperations.create.bound(to: node), JSONValue(encoding: request), from: origin
      ).response.decoded(as: Job.self)
    } catch is Problem {
      return nil
    }
    while job.state == .running {
      job = try await api.jobs.job(job.id, for: origin.caller, waiting: JobTable.waitMaximum)
    }
    return job
  }
}

/// Lets a node make one backup at a time to each location, and remembers the last one across restarts.
final class BackupState: Sendable {
  fileprivate let schedule: LockedValue<BackupSchedule>
  /// The configured location.
  fileprivate let location: String?
  /// Announces a backup to the other nodes, so that the next leader notices too if the location has lost its backups.
  fileprivate let announcements: PeerMethod<ByteBuffer, Bool>
  private let busyLocations = LockedValue<Set<String?>>([])
  private let data: FilePath
  private let time: any TimeSource

  fileprivate init(
    in data: FilePath, location: String?, announcements: PeerMethod<ByteBuffer, Bool>, time: any TimeSource
  ) {
    self.data = data
    self.location = location
    self.announcements = announcements
    self.time = time
    // Without a valid file, the next backup is due at once.
    let last = (try? LocalFileSystem().contents(of: data / LastBackup.fileName, bytesMaximum: 8192)).flatMap(
      LastBackup.init(parsing:))
    schedule = LockedValue(BackupSchedule(last: location == nil || location == last?.location ? last : nil))
  }

  fileprivate var now: Int64 { time.wall.milliseconds }

  var last: Timestamp? {
    schedule.withLock { $0.lastTime(at: now) }.map { Timestamp(nanoseconds: $0 * 1_000_000) }
  }

  /// False for an extra backup to another location, which must not hide a failure of the regular backups.
  fileprivate func isRegular(_ target: String) -> Bool { location == nil || location == target }

  fileprivate func isDue(isWanted: Bool) -> Bool {
    !busyLocations.withLock { $0.contains(location) }
      && schedule.withLock { $0.isDue(at: now, isWanted: isWanted) }
  }

  fileprivate func create(
    _ request: BackupOperations.Request, of node: OperatedNode, _ observer: BackupObserver
  ) async throws -> BackupOperations.Summary {
    let target = request.location ?? location
    if busyLocations.withLock({ $0.contains(target) }) {
      _ = observer.begin("waiting for the backup that is running", 0)
    }
    try await node.loop.poll(every: .milliseconds(50)) { [busyLocations] in
      !busyLocations.withLock { $0.insert(target).inserted }
    }
    defer { busyLocations.withLock { _ = $0.remove(target) } }
    var configuration = node.configuration.backup
    if node.serving != nil { configuration.rate = configuration.rate ?? BackupConfiguration.servingRate }
    var summary = try await request.run(configuration, beside: node.dataPath, observer, time: time) {
      try await self.write(request, of: node, to: $0, $1)
    }
    if node.configuration.isInCluster { summary.node = node.serving?.nodeName }
    node.serving?.context.logger(BackupFeature.name).info(
      "backup complete",
      [
        "backup": .string(summary.id), "bytes": .int(summary.bytes),
        "copied_bytes": .int(summary.copiedBytes),
      ])
    return summary
  }

  private func write(
    _ request: BackupOperations.Request, of node: OperatedNode, to repository: BackupRepository,
    _ options: BackupWriter.Options
  ) async throws -> Manifest {
    let target = request.location ?? location ?? repository.location
    let before = schedule.withLock { $0 }
    let isRegular = isRegular(target)
    let previous = before.last?.location == target ? before.last : nil
    let backup = try await NodeBackup(of: node)
    var options = options
    if !request.full { options.predecessor = previous?.id }
    options.lineage = try await backup.lineage(in: repository, mayDepart: !request.scheduled)
    if isRegular && before.needsFullBackup { options.isFull = true }
    let manifest = try await backup.write(
      to: repository, options, trims: node.serving?.started(HistoryFeature.self) ?? Hold())
    if isRegular { node.serving?.started(ShippingFeature.self)?.note(manifest) }
    guard manifest.omissions.isEmpty, isRegular else { return manifest }
    var verified = previous?.verified ?? 0
    if request.scheduled {
      let turn = VerificationTurn(after: verified, at: manifest.time)
      let found = try await repository.verify(
        [manifest.id], turn: turn, bytesPerSecond: options.bytesPerSecond)
      guard found.problems.isEmpty else {
        schedule.withLock { $0.needsFullBackup = true }
        throw CommandFailure(
          .data, messages: found.problems,
          hint: "check the storage of the backups; the next backup copies everything again")
      }
      verified = manifest.time
    }
    let last = LastBackup(id: manifest.id, time: manifest.time, verified: verified, location: target)
    do { try await remember(last, on: node.loop.pool) } catch {
      repository.observer.warn(
        "storing the time of this backup failed, so `varve status` will not show it after a restart: \(error)"
      )
    }
    if let logger = node.serving?.context.logger(BackupFeature.name) {
      _ = await announcements.callOthers(last.encoded(), within: .seconds(2), logger: logger)
    }
    return manifest
  }

  fileprivate func remember(_ last: LastBackup, on pool: BlockingPool) async throws {
    schedule.withLock { $0.recordSuccess(last) }
    try await pool.perform { [data] in try last.store(in: data) }
  }
}

package enum BackupOperations {
  /// A location, a key or a rate that is nil is taken from the section `backup` of the configuration.
  package struct Request: Codable, Sendable {
    package var location, encryptionKey: String?
    package var bytesPerSecond, keep: Int?
    package var full = false
    /// Set by the schedule, for which `keep` counts only the points from before this many seconds.
    var historySeconds: Int64?

    package init() {}

    /// A scheduled backup is verified, and does not follow the backups of another lineage.
    var scheduled: Bool { historySeconds != nil }

    private func retention(at now: Int64) -> BackupRetention? {
      guard let historySeconds else { return keep.map(BackupRetention.newest) }
      return .history(since: now - min(max(historySeconds, 0), now / 1000) * 1000, now: now, older: keep)
    }

    /// Lets `write` make a backup, and then prunes the earlier ones.
    package func run(
      _ configuration: BackupConfiguration, beside busy: FilePath, _ observer: BackupObserver,
      time: any TimeSource = SystemTime(),
      write: @escaping @Sendable (BackupRepository, BackupWriter.Options) async throws -> Manifest
    ) async throws -> Summary {
      guard bytesPerSecond.map(BackupConfiguration.rates.contains) != false else {
        throw CommandFailure(.usage, "the rate must be from 64 KiB to 1 TiB a second")
      }
      guard keep.map(BackupConfiguration.counts.contains) != false else {
        throw CommandFailure(.usage, "keep must be from 1 to \(BackupConfiguration.counts.upperBound)")
      }
      guard try location.map(BackupConfiguration.absolute) == location else {
        throw CommandFailure(.usage, "the location must be an absolute path or s3://BUCKET/FOLDER")
      }
      var options = BackupWriter.Options()
      options.bytesPerSecond = bytesPerSecond ?? configuration.rate
      options.isFull = full
      var configuration = configuration
      if let encryptionKey { configuration.encryptionKey = Secret(encryptionKey) }
      return try await observer.withDeadline(SystemTime()) { [configuration, options] observer in
        try await configuration.withRepository(at: location, beside: busy, observer) { repository in
          let manifest = try await write(repository, options)
          guard manifest.omissions.isEmpty else {
            throw CommandFailure(
              .data,
              messages: ["the backup \(manifest.id) was written, but is incomplete"] + manifest.omissions,
              hint: "repair or delete the items above; until a backup is complete, no old backup is removed")
          }
          do {
            if let retention = retention(at: time.earliest.milliseconds) {
              _ = try await repository.prune(retention)
            }
          } catch {
            try Task.checkCancellation()
            throw CommandFailure(
              .inputOutput, "the backup \(manifest.id) is complete, but pruning has failed: \(error)",
              hint: "remove the cause, and run `varve backup prune`")
          }
          return Summary(manifest)
        }
      }
    }
  }

  package struct Summary: Codable, Sendable {
    package let id: String
    package let time: Timestamp
    /// `node`, `cluster` or `volumes`.
    package let source: String
    /// The size of its content, and the part of it that no earlier backup had.
    package let bytes, copiedBytes: Int
    package var complete: Bool
    /// The node of a cluster that has just written the backup.
    package var node: String?

    package init(_ manifest: Manifest) {
      id = "\(manifest.id)"
      time = Timestamp(nanoseconds: manifest.time * 1_000_000)
      source = "\(manifest.source)"
      bytes = manifest.entries.reduce(0) { $0 + $1.bytes }
      copiedBytes = manifest.copiedBytes
      complete = manifest.omissions.isEmpty
    }
  }

  package static let create = NodeOperation(
    "backup create", .post, "/backups", right: .owner, "Back up the log and the content of files.",
    example: Request(), kind: .job, audit: .attempted, subject: ["location"]
  ) { (request, call) -> Summary in
    if let refusal = call.node.notLeader { throw refusal }
    return try await call.node.running(BackupFeature.self).create(request, of: call.node, call.backupObserver)
  }
}

extension NodeCall {
  var backupObserver: BackupObserver {
    BackupObserver { step, bytes in
      let progress = self.progress(ProgressState(step, unit: .bytes, total: bytes))
      return { progress.advance(by: $0) }
    } warn: {
      self.warn($0)
    }
  }
}
