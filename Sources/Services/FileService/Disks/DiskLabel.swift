import Chunks
import Core
import Disk
import Topology

/// A file on a single node's disk that names the disk's record in the `cluster` domain. The marker has only
/// the disk's name, which a retired disk shares with its successor, so both disks get a label.
struct DiskLabel: Sendable {
  let record: DiskID
  let isRetired: Bool

  private static let bytesMaximum = 256

  static func path(on root: FilePath) -> FilePath { root / DiskLogCopy.directoryName / "disk" }

  /// Returns nil if the disk has no label, or if the disk fails or hangs, which the chunk store reports.
  static func read(on root: FilePath) async throws -> DiskLabel? {
    let bytes = try await readUnlessStalled {
      try? LocalFileSystem().contents(of: path(on: root), bytesMaximum: bytesMaximum)
    }
    guard let bytes = bytes ?? nil, let words = String(validating: bytes)?.split(separator: " "),
      let record = words.first.flatMap({ DiskID(String($0)) })
    else { return nil }
    return DiskLabel(record: record, isRetired: words.last == "retired")
  }

  /// Labels the disk with this name, if it is mounted and takes writes.
  func write(on root: FilePath, named name: String) async {
    // It must remain possible to retire a failing disk, and to bring it back for its chunks. See `DiskLabel.isDisk`.
    _ = try? await writeUnlessStalled {
      Result {
        let files = LocalFileSystem()
        let path = Self.path(on: root)
        guard try DiskMarker(at: root, in: files).diskID == name else { return }
        try files.createDirectories(path.parent)
        try files.replace(atomically: path, with: ByteBuffer(isRetired ? "\(record) retired" : "\(record)"))
      }
    }
  }

  /// Returns true if the directory `root` holds `disk`, and false if it holds a retired disk with the same
  /// name.
  static func isDisk(_ disk: ClusterDisk, at root: FilePath, ratherThan retired: [ClusterDisk]) async throws
    -> Bool
  {
    guard let retirement = retired.map(\.updated).max(), root != FilePath(disk.path) else { return true }
    if let label = try await read(on: root) { return label.record == disk.id }
    // A disk that was missing or read-only at the time of the retirement has no label.
    if let emptyAt = try await DiskMarker.read(on: root)?.emptyAt, emptyAt > retirement {
      return true
    }
    if retired.contains(where: { FilePath($0.path) == root }) { return false }
    return try await DiskMarker.read(on: FilePath(disk.path))?.diskID != disk.name
  }
}

extension DiskMarker {
  /// Returns nil if the marker is missing or unreadable, which is reported when the disk is added or checked.
  static func read(on root: FilePath) async throws -> DiskMarker? {
    try await readUnlessStalled { try? DiskMarker(at: root, in: LocalFileSystem()) } ?? nil
  }
}
