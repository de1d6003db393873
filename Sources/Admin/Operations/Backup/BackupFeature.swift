import AdminGateway
package import Backup
import CommandLine
import Core
package import Disk
import HTTP
import Lifecycle
import Log
package import Node
import Observability
package import Runtime

/// Makes backups on a schedule, and reports the time of the last one.
struct BackupFeature: NodeFeature {
  static let name = "backup"

  private static let retryInterval = Duration.seconds(300)

  private let configuration: NodeConfiguration
  private let state: BackupState

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    let location = try configuration.backup.location.map(BackupConfiguration.absolute)
    (self.configuration, state) = (
      configuration, BackupState(in: context.data, location: location, time: context.time)
    )
    context.metrics.gauge(
      "varve_backup_last_success_timestamp_seconds",
      help:
        "Time at which this node began its last complete backup; 0 if backup.location is set and it has made none."
    ) { [state] in state.last.map { Double($0 / 1000) } ?? configuration.backup.location.map { _ in 0 }
    }
  }

  func start(_ scope: FeatureScope) async throws -> BackupState {
    guard scope.isServing else { return state }
    scope.every(.seconds(1), "backup-health") { [state] in
      scope.health.state = state.problem.map { .degraded(reason: $0) } ?? .ready
    }
    let settings = try await scope.need(SettingsFeature.self)
    let node = OperatedNode(configuration, on: scope.loops.next(), serving: scope.features)
    let observer = BackupObserver(warn: { scope.logger.warning("backup warning", ["cause": .string($0)]) })
    scope.every(.seconds(1), "backup") { [state] in
      guard let interval = try await settings.inForce()?.backupInterval else { return }
      let age = Duration.milliseconds(abs(scope.time.wall.milliseconds - (state.last ?? 0)))
      guard age >= interval, node.notLeader == nil, scope.features.firstOnStandby == nil, !state.isRunning
      else { return }
      do {
        _ = try await state.create(BackupOperations.Request(), of: node, observer)
        state.hasScheduleFailed.withLock { $0 = false }
      } catch {
        try Task.checkCancellation()
        scope.logger.error("backup failed", ["cause": .error(error)])
        state.hasScheduleFailed.withLock { $0 = true }
        return try await scope.time.sleep(for: min(interval, Self.retryInterval))
      }
      guard let count = try await settings.inForce()?.backupsKept else { return }
      do {
        _ = try await configuration.backup.withRepository(at: nil, observer) {
          try await $0.prune(keeping: count)
        }
      } catch {
        try Task.checkCancellation()
        scope.logger.error("backups not pruned", ["cause": .error(error)])
      }
    }
    return state
  }
}

/// Lets a node make one backup at a time, and remembers the last one across restarts.
final class BackupState: Sendable {
  private static let clockToleranceMilliseconds: Int64 = 60_000
  /// A backup that makes no progress for this long is reported. No other backup can begin meanwhile.
  private static let stallMinutes = 15

  let hasScheduleFailed = LockedValue(false)
  /// The time of the last progress of the running backup.
  private let progress = LockedValue<MonotonicInstant?>(nil)
  private let file: FilePath
  private let location: String?
  private let time: any TimeSource
  private let state: LockedValue<(last: Int64?, isRunning: Bool)>

  fileprivate init(in data: FilePath, location: String?, time: any TimeSource) {
    (file, self.location, self.time) = (data / "last-backup", location, time)
    // Without a valid file, the next backup is due at once.
    let content = try? LocalFileSystem().contents(of: file, bytesMaximum: 8192)
    let fields = content.flatMap { String(validating: $0) }?.split(separator: " ", maxSplits: 1) ?? []
    let counts = fields.count == 2 && (location == nil || location == String(fields[1]))
    state = LockedValue((counts ? Int64(fields[0]) : nil, false))
  }

  /// In milliseconds since 1970. A time in the future does not count, because it would hide that backups have stopped.
  var last: Int64? {
    let latest = time.wall.milliseconds + Self.clockToleranceMilliseconds
    return state.withLock { $0.last }.flatMap { $0 >= 0 && $0 <= latest ? $0 : nil }
  }

  var isRunning: Bool { state.withLock { $0.isRunning } }

  fileprivate var problem: String? {
    if let last = progress.withLock({ $0 }), time.monotonic.since(last) >= .seconds(60 * Self.stallMinutes) {
      return
        "the running backup has made no progress for \(Self.stallMinutes) minutes; check its destination and the disks"
    }
    return hasScheduleFailed.withLock { $0 }
      ? "the last scheduled backup has failed; the log has the cause" : nil
  }

  private func recordProgress() { progress.withLock { $0 = time.monotonic } }

  private func watching(_ observer: BackupObserver) -> BackupObserver {
    BackupObserver(
      begin: { step, bytes in
        self.recordProgress()
        let advance = observer.begin(step, bytes)
        return { bytes in
          self.recordProgress()
          advance(bytes)
        }
      }, warn: observer.warn)
  }

  fileprivate func create(
    _ request: BackupOperations.Request, of node: OperatedNode, _ observer: BackupObserver
  )
    async throws -> BackupOperations.Summary
  {
    if state.withLock({ exchange(&$0.isRunning, with: true) }) {
      throw CommandFailure(
        .temporary, "the node is making another backup", hint: "try again later", reason: "too_many_requests")
    }
    defer { state.withLock { $0.isRunning = false } }
    recordProgress()
    defer { progress.withLock { $0 = nil } }
    let configuration = node.configuration.backup
    let summary = try await request.run(configuration, beside: node.dataPath, watching(observer)) {
      repository, options in
      let isConfigured = try request.isForLocation(of: configuration)
      let withSecrets = request.withSecrets || (isConfigured && configuration.withSecrets)
      let manifest = try await NodeBackup(of: node).write(
        to: repository, options, withSecrets: withSecrets,
        trims: node.serving?.started(HistoryFeature.self) ?? Hold())
      guard manifest.omissions.isEmpty, isConfigured || configuration.location == nil else { return manifest }
      state.withLock { $0.last = manifest.time }
      let line = "\(manifest.time) \(location ?? repository.location)"
      do {
        try await node.blocking { [file] in
          try LocalFileSystem().replace(atomically: file, with: ByteBuffer(line))
        }
      } catch {
        observer.warn("the time of this backup will be forgotten at a restart: \(error)")
      }
      return manifest
    }
    node.serving?.context.logger(BackupFeature.name).info(
      "backup complete",
      [
        "backup": .string(summary.id), "bytes": .int(summary.bytes),
        "copied_bytes": .int(summary.copiedBytes),
      ])
    return summary
  }
}

package enum BackupOperations {
  /// A location or a rate that is nil is taken from the section `backup` of the configuration.
  package struct Request: Codable, Sendable {
    package var location: String?
    package var bytesPerSecond, keep: Int?
    package var withSecrets = false, full = false

    package init() {}

    /// False for an extra backup, which must neither get the secrets unasked nor hide a failure of the regular ones.
    fileprivate func isForLocation(of configuration: BackupConfiguration) throws -> Bool {
      try location == nil || location == configuration.location.map(BackupConfiguration.absolute)
    }

    /// Lets `write` make a backup, and then prunes the earlier ones if `keep` is set.
    package func run(
      _ configuration: BackupConfiguration, beside busy: FilePath, _ observer: BackupObserver,
      write: (BackupRepository, BackupWriter.Options) async throws -> Manifest
    ) async throws -> Summary {
      guard bytesPerSecond.map(BackupConfiguration.rates.contains) != false else {
        throw CommandFailure(.usage, "the rate must be from 1 KiB to 1 TiB a second")
      }
      guard keep.map(BackupConfiguration.counts.contains) != false else {
        throw CommandFailure(.usage, "keep must be from 1 to \(BackupConfiguration.counts.upperBound)")
      }
      guard try location.map(BackupConfiguration.absolute) == location else {
        throw CommandFailure(.usage, "the location must be an absolute path or s3://BUCKET/FOLDER")
      }
      var options = BackupWriter.Options()
      (options.bytesPerSecond, options.isFull) = (bytesPerSecond ?? configuration.rate, full)
      return try await configuration.withRepository(at: location, beside: busy, observer) { repository in
        let manifest = try await write(repository, options)
        guard manifest.omissions.isEmpty else {
          throw CommandFailure(
            .data,
            messages: ["the backup \(manifest.id) was written, but is incomplete"] + manifest.omissions,
            hint: "repair or delete what is named; until then no backup is pruned")
        }
        do {
          if let keep { _ = try await repository.prune(keeping: keep) }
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

  package struct Summary: Codable, Sendable {
    package let id: String
    package let time: Timestamp
    /// `node`, `cluster` or `volumes`.
    package let source: String
    /// The size of its content, and the part of it that no earlier backup had.
    package let bytes, copiedBytes: Int
    package let withSecrets: Bool
    package var complete: Bool

    package init(_ manifest: Manifest) {
      (id, time, source) = (
        "\(manifest.id)", Timestamp(nanoseconds: manifest.time * 1_000_000), "\(manifest.source)"
      )
      (bytes, copiedBytes) = (manifest.entries.reduce(0) { $0 + $1.bytes }, manifest.copiedBytes)
      (withSecrets, complete) = (!manifest.entries(of: .secret).isEmpty, manifest.omissions.isEmpty)
    }
  }

  package static let create = NodeOperation(
    "backup create", .post, "/backups", right: .owner, "Back up the log and the content of files.",
    example: Request(), kind: .job, audit: .attempted
  ) { (request, call) -> Summary in
    if let refusal = call.node.notLeader { throw refusal }
    let observer = BackupObserver { step, bytes in
      let progress = call.progress(ProgressState(step, unit: .bytes, total: bytes))
      return { progress.advance(by: $0) }
    } warn: {
      call.warn($0)
    }
    return try await call.node.running(BackupFeature.self).create(request, of: call.node, observer)
  }
}
