import Chunks
import Core
import Disk
import Topology

/// A file that says which record of the `cluster` domain a disk of a single node belongs to. The marker has only the disk's name,
/// which a retired disk shares with its successor, so these two get a label.
struct DiskLabel: Sendable {
  let record: DiskID
  let isRetired: Bool

  private static let bytesMaximum = 256

  static func path(on root: FilePath) -> FilePath { root / DiskLogCopy.directoryName / "disk" }

  /// Returns nil also for a disk that fails or hangs, which the chunk store reports.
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
        let (files, path) = (LocalFileSystem(), Self.path(on: root))
        guard try DiskMarker(at: root, in: files).diskID == name else { return }
        try files.createDirectories(path.parent)
        try files.replace(atomically: path, with: ByteBuffer(isRetired ? "\(record) retired" : "\(record)"))
      }
    }
  }

  /// Returns whether a disk has moved to a directory, which may instead be that of a retired disk with its name.
  static func isDisk(_ disk: ClusterDisk, at root: FilePath, ratherThan retired: [ClusterDisk]) async throws
    -> Bool
  {
    guard let retirement = retired.map(\.updated).max(), root != FilePath(disk.path) else { return true }
    if let label = try await read(on: root) { return label.record == disk.id }
    // There is no label on a disk that was away or read-only at the time.
    if let emptyAt = try await DiskMarker.read(on: root)?.emptyAt, emptyAt > retirement {
      return true
    }
    if retired.contains(where: { FilePath($0.path) == root }) { return false }
    return try await DiskMarker.read(on: FilePath(disk.path))?.diskID != disk.name
  }
}

extension DiskMarker {
  /// Returns nil also for a marker that cannot be read, which is reported when its disk is added or checked.
  static func read(on root: FilePath) async throws -> DiskMarker? {
    try await readUnlessStalled { try? DiskMarker(at: root, in: LocalFileSystem()) } ?? nil
  }
}
