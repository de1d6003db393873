import Chunks
import CommandLine
package import Disk
import Namespace
import Observability
import Runtime

/// A node's disks as their directories show them, without a log. A disk that fails or hangs counts as missing.
package struct FoundDisks: Sendable {
  /// The names of the disks that have a marker or chunks, and the names of the remaining disks.
  package private(set) var present: [String] = [], missing: [String] = []
  /// The IDs of the cluster and of the node in the first marker; empty without a marker.
  package private(set) var owner: [String] = []
  package private(set) var isOfCluster = false
  package private(set) var hasLogCopy = false
  /// The time of the latest change that a disk has seen, in milliseconds since 1970.
  package private(set) var lastChange: Int64?

  /// - Parameter paths: the directories of the disks, keyed by disk name.
  package init(_ paths: [String: FilePath]) async throws {
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) {
      let marker = try await DiskMarker.read(on: path)
      let copy = try DiskLogCopy(onDisk: path, time: SystemTime())
      let hasCopy = (try? await copy.segments(of: .files).isEmpty) == false
      guard try await readUnlessStalled({ marker != nil || hasCopy || LocalHolder.hasChunks(path) }) == true
      else {
        missing.append(name)
        continue
      }
      present.append(name)
      hasLogCopy = hasLogCopy || hasCopy
      if let marker, owner.isEmpty { owner = [marker.clusterID, marker.nodeID] }
      if let end = try? await copy.logEnd() { lastChange = max(lastChange ?? 0, end.milliseconds) }
      if try await DiskSettings.isOfCluster(path) { isOfCluster = true }
    }
  }

  /// Refuses disks that are not mounted, or that belong to another data directory which still has its log.
  package static func requireAvailable(_ paths: [String: FilePath], forLogAt log: FilePath, mounted: Bool)
    async throws
  {
    try await DiskSettings.checkUnused(paths)
    try await FileLogCopies(on: paths, time: SystemTime(), logger: .disabled)
      .requireNoOtherLog(on: paths.keys.sorted(), than: log)
    guard mounted else { return }
    // A restore prepares these disks only after it has set the old data aside, which is too late to refuse them.
    let places = DiskPlaces(mounts: [], data: log.parent, reserved: [], root: nil)
    var others: [(name: String, path: FilePath)] = []
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) {
      try await DiskPlaces.requireMounted(path)
      do throws(FileOperationError) {
        try await places.admit(path, beside: others, isRestricted: false)
      } catch {
        let reason = error.reason ?? "\(error)"
        throw CommandFailure(.configuration, "files.disks.\(name): \(reason)")
      }
      others.append((name: name, path: path))
    }
  }
}
