import Chunks
import CommandLine
import Core
package import Disk
package import Topology

/// The disk settings from a node's configuration.
package struct DiskSettings: Sendable {
  /// The name and the policy with which the first start creates the cluster.
  let cluster: String
  let policy: ErasureCoding
  /// The name of this node; nil for the host name.
  let node: String?
  /// The configured disks, with absolute paths and sorted by name.
  package let disks: [NewDisk]
  package let places: DiskPlaces
  /// True to take over the disks of a lost data directory.
  let adoptsDisks: Bool

  package init(
    cluster: String, policy: ErasureCoding, node: String?, disks: [NewDisk], places: DiskPlaces,
    adoptsDisks: Bool
  ) {
    self.cluster = cluster
    self.policy = policy
    self.node = node
    self.places = places
    self.disks = disks.sorted { $0.name < $1.name }
    self.adoptsDisks = adoptsDisks
  }

  /// The directories of the disks, by their names.
  package var paths: [String: FilePath] {
    Dictionary(uniqueKeysWithValues: disks.map { ($0.name, FilePath($0.path)) })
  }

  /// Refuses disks whose directory the chunk store of another process has locked.
  package static func checkUnused(_ paths: [String: FilePath]) async throws {
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) { try await checkUnused(name, at: path) }
  }

  /// Refuses disks with only a part of a cluster's chunks. A single node would take them away from that cluster.
  package static func checkOutsideCluster(_ paths: [String: FilePath]) async throws {
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) {
      guard try await isOfCluster(path) else { continue }
      throw CommandFailure(
        .configuration, "files.disks.\(name): \(path) belongs to a cluster, and this data directory does not",
        hint:
          "if the node has lost its data directory, run `varve cluster join --replace` with an empty one; "
          + "its disks then come back with their chunks")
    }
  }

  static func isOfCluster(_ path: FilePath) async throws -> Bool {
    // The chunk store reports a disk that fails or hangs.
    try await readUnlessStalled { (try? LocalFileSystem().exists(path / DiskMarker.clusterFileName)) == true }
      == true
  }

  /// Counts the disks without a marker. A disk that fails or hangs does not count, and the chunk store reports it.
  package func countEmpty() async throws -> Int {
    var count = 0
    for path in paths.values {
      let isEmpty = try await readUnlessStalled {
        (try? LocalFileSystem().exists(path / DiskMarker.fileName)) == false
      }
      if isEmpty == true { count += 1 }
    }
    return count
  }

  package static func isInUse(_ path: FilePath) async throws -> Bool {
    let isLocked = try await readUnlessStalled {
      do throws(FileError) {
        let root = try LocalFileSystem().open(path, [.read, .directory])
        try root.lock()
        try root.close()
        return false
      } catch {
        return error.number == .wouldBlock
      }
    }
    // A new disk has no directory yet, and the chunk store reports a disk that fails or hangs.
    return isLocked == true
  }

  private static func checkUnused(_ name: String, at path: FilePath) async throws {
    guard try await isInUse(path) else { return }
    throw CommandFailure(
      .configuration,
      "files.disks.\(name): \(path) is in use by a running node with another data directory",
      hint: "name the data directory of that node with --data, or give this node disks of its own")
  }
}
