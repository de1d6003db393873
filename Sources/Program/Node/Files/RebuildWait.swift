import ClusterCalls
import CommandLine
import Core
import Disk
import EventLog
import Features
import FileService
import Membership
import Namespace
import Observability
import Runtime

/// Keeps a node that starts with empty disks from being ready until the files can do without the next node. A rolling replacement
/// goes by readiness, and would otherwise destroy chunks faster than the leader rebuilds them.
///
/// A node that starts with its chunks does not wait.
final class RebuildWait: Sendable {
  /// Takes the name of a node, and returns the number of stripes for which that node has to wait.
  private let method: PeerMethod<String, Int>
  /// The file exists during the wait, which therefore outlasts a restart.
  private let file: FilePath
  private let files = LocalFileSystem()

  init(_ context: NodeContext) {
    method = PeerMethod("awaited-stripes", context.calls)
    file = ClusterDirectory(in: context.data).path / "awaits-rebuild"
  }

  /// Call it before the leader can prepare the node's disks.
  func start(as node: String, with disks: DiskSettings, _ scope: FeatureScope) async throws {
    try await method.start(scope) { [features = scope.features] node, _ in
      try await features.started(FilesFeature.self)?.administrator.stripesAwaited(by: node)
    }
    guard try await isNeeded(for: disks, scope) else { return }
    let health = scope.context.health.component("files-rebuild")
    scope.run { try await self.wait(as: node, reportingTo: health, scope) }
  }

  private func isNeeded(for disks: DiskSettings, _ scope: FeatureScope) async throws -> Bool {
    let empty = try await disks.countEmpty()
    let epoch = ClusterDirectory(in: scope.data).chunkEpoch
    return try await scope.loops.pool.perform { [files, file] in
      if try files.exists(file) { return true }
      // A node that has kept its data directory and some of its disks has only gained or lost a disk.
      guard empty > 0, try empty == disks.disks.count || !files.exists(epoch) else { return false }
      do { try files.replace(atomically: file, with: ByteBuffer()) } catch {
        // A node with a full disk has to start, so that something can be deleted.
        scope.logger.warning("storing the wait for a rebuild failed", ["cause": .error(error)])
      }
      return true
    }
  }

  private func wait(as node: String, reportingTo health: HealthComponent, _ scope: FeatureScope) async throws
  {
    let topic = try TopicName(NamespaceDomain.topicText)
    var backoff = Backoff(.milliseconds(100), upTo: .seconds(1))
    while true {
      let reason: String
      do throws(CallError) {
        let stripes = try await method.callLeader(node, isRepeatable: true).response
        if stripes == 0 { break }
        reason =
          "\(stripes.counted("stripe has", "stripes have")) to be rebuilt before another node may be replaced"
      } catch {
        // An update that turns the file system on has not reached the leader yet.
        if error.kind == .refused && scope.features.hasCaughtUp
          && scope.features.started(LogFeature.self)?.hasTopic(topic) == false
        {
          break
        }
        reason = "the state of the files is not known: \(error.reason)"
      }
      health.state = .notReady(reason: "\(reason); see `varve cluster status`")
      try await scope.time.sleep(for: backoff.next())
    }
    await end(scope)
    health.state = .ready
  }

  private func end(_ scope: FeatureScope) async {
    do {
      try await scope.loops.pool.perform { [files, file] in
        if try files.exists(file) { try files.removeDurably(file) }
      }
    } catch {
      scope.logger.warning("storing the end of the wait for a rebuild failed", ["cause": .error(error)])
    }
  }
}
