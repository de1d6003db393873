import Chunks
import Core
import Disk
import FileInterface
import Namespace
import Runtime
import Topology

/// The interface through which `ClusterDisks` reaches the disk directories of one node.
protocol DiskHolder: Sendable {
  /// The disks of the node's configuration.
  var configured: [NewDisk] { get }

  func isStalled(_ disk: String) -> Bool

  /// Gives the node the list of its disks, so that a disk added by a command needs no entry in the
  /// configuration.
  func assign(_ disks: [NewDisk]) async

  /// Returns the node that the marker of an assigned disk names, since the disk may have come from another
  /// node.
  func formerNode(of disk: String) async throws(FileOperationError) -> NodeID?

  /// Prepares an assigned disk for chunks. It changes nothing on a disk with this marker, and refuses a disk
  /// with a different marker.
  func prepare(_ disk: NewDisk, with marker: DiskMarker, isRestricted: Bool) async throws(FileOperationError)

  /// Records on a disk that it has been retired, or that it reuses the name of a retired disk.
  func label(_ disk: NewDisk, with label: DiskLabel, isOnline: Bool) async
}

/// A node of a cluster, whose `ChunkHolder` checks the directories with `DiskPlaces`.
extension HolderClient: DiskHolder {
  var configured: [NewDisk] {
    disks.map { NewDisk(name: $0.name, path: $0.path, minFreeBytes: Int(clamping: $0.minFreeBytes)) }
  }

  func assign(_ disks: [NewDisk]) async { await assign(disks.map { ChunkResponse.Disk($0) }) }

  func formerNode(of disk: String) async throws(FileOperationError) -> NodeID? {
    do { return try await marker(of: disk).flatMap { NodeID($0.nodeID) } } catch {
      throw FileOperationError(error)
    }
  }

  func prepare(_ disk: NewDisk, with marker: DiskMarker, isRestricted: Bool) async throws(FileOperationError)
  {
    do { try await initialize(marker, isRestricted: isRestricted) } catch {
      guard case .holder(let reason) = error else { throw FileOperationError(error) }
      throw FileOperationError(isRestricted ? .accessDenied : .invalid, reason)
    }
  }

  /// Has no effect, since only `SingleNodeStart` and the log copies read labels.
  func label(_ disk: NewDisk, with label: DiskLabel, isOnline: Bool) {}
}

extension ChunkResponse.Disk {
  fileprivate init(_ disk: NewDisk) {
    self.init()
    name = disk.name
    path = disk.path
    minFreeBytes = UInt64(clamping: disk.minFreeBytes)
  }
}

/// A single node, whose chunk store writes to the directories directly.
final class LocalHolder: DiskHolder {
  private let settings: DiskSettings
  private let time: any TimeSource
  private let assigned = LockedValue<[NewDisk]>([])
  /// The names for which the configuration has the directory of a retired disk.
  private let ignored: LockedValue<Set<String>>

  init(_ settings: DiskSettings, ignoring names: Set<String>, time: any TimeSource) {
    self.settings = settings
    ignored = LockedValue(names)
    self.time = time
  }

  var configured: [NewDisk] {
    ignored.withLock { names in settings.disks.filter { !names.contains($0.name) } }
  }

  /// Always false, since `prepare` has its own deadline.
  func isStalled(_ disk: String) -> Bool { false }

  func assign(_ disks: [NewDisk]) { assigned.withLock { $0 = disks } }

  /// Always nil, since a single node refuses the disks of any other node.
  func formerNode(of disk: String) -> NodeID? { nil }

  func prepare(_ disk: NewDisk, with marker: DiskMarker, isRestricted: Bool) async throws(FileOperationError)
  {
    let path = FilePath(disk.path)
    let adopts = settings.adoptsDisks
    // The lost log may have known a disk that is not mounted. It gets only a record, which keeps the next start from preparing it.
    if adopts && (try? LocalFileSystem().exists(path / DiskMarker.fileName)) != true && !Self.hasChunks(path)
    {
      return
    }
    let others = assigned.withLock { $0 }.filter { $0.name != disk.name }.map { ($0.name, FilePath($0.path)) }
    try await settings.places.admit(path, beside: adopts ? nil : others, isRestricted: isRestricted)
    let prepared: Result<Void, DiskMarkerError>?
    do {
      prepared = try await writeUnlessStalled { [time] in
        Result { () throws(DiskMarkerError) in
          try marker.initialize(path, adopts: adopts, at: time.wall, in: LocalFileSystem())
          // Most disks have no label, and one that has become read-only may still come back for its chunks.
          try? LocalFileSystem().removeDurably(DiskLabel.path(on: path))
        }
      }
    } catch {
      throw FileOperationError(error)
    }
    guard let prepared else {
      throw FileOperationError(.inputOutput, "\(path) does not respond, and was not added")
    }
    do { try prepared.get() } catch {
      guard case .foreign = error else { throw FileOperationError(.inputOutput, "\(error)") }
      throw FileOperationError(.exists, "\(path): \(error)")
    }
  }

  func label(_ disk: NewDisk, with label: DiskLabel, isOnline: Bool) async {
    let isListed = !label.isRetired && settings.paths[disk.name] == FilePath(disk.path)
    ignored.withLock { $0 = isListed ? $0.subtracting([disk.name]) : $0.union([disk.name]) }
    if isOnline { await label.write(on: FilePath(disk.path), named: disk.name) }
  }

  /// Returns true if a directory contains chunk or pack files. This call blocks.
  static func hasChunks(_ root: FilePath) -> Bool {
    func hasChunks(in directory: FilePath, depth: Int) -> Bool {
      // Nothing can be recovered from a directory that cannot be read.
      let entries = (try? LocalFileSystem().list(directory)) ?? []
      return entries.contains { entry in
        if entry.kind != .directory { return entry.name.hasSuffix(".dat") || entry.name.hasSuffix(".pack") }
        return depth > 0 && hasChunks(in: directory / entry.name, depth: depth - 1)
      }
    }
    return hasChunks(in: root, depth: 2)
  }
}
