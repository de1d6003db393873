import Core
public import Disk

/// A file of a volume that a backup has opened beside the running server. It outlasts a vacuum and the deletion of its volume.
public struct PinnedVolumeFile: Sendable {
  /// The place of its directory among those of the server.
  public let directory: Int
  public let file: File
  /// Its `bytes` are those that belong to the backup.
  public var status: FileStatus

  private static let rowsPerRead = 1 << 16
  /// Files that the server makes again, or that describe work in progress.
  private static let derived = [".sdx", ".cpd", ".cpx", ".tier", ".crc", ".tmp"]

  /// Opens the files of all volumes. Returns nil if a volume was created, vacuumed, encoded or deleted meanwhile. It blocks.
  public static func pinAll(in directories: [FilePath], _ files: any FileSystem) throws(FileError) -> [Self]?
  {
    let listed = try list(directories, files)
    var volumes: [[Self]] = []
    do throws(FileError) {
      for paths in listed.values {
        if paths.keys.contains(where: { $0.has(.compactionCommit) }) { return nil }
        if paths.keys.contains(where: { $0.has(.incomplete) }) { continue }
        // A record is written before its row, so the data has all records of an index that is measured first.
        let ordered = paths.sorted { $0.key.has(.index) && !$1.key.has(.index) }
        volumes.append(
          try ordered.map { path, directory throws(FileError) in
            let file = try files.open(path, .read)
            return Self(directory: directory, file: file, status: try file.status())
          })
      }
      guard try list(directories, files) == listed else { return nil }
      for pinned in volumes.joined() where try files.status(of: pinned.file.path).inode != pinned.status.inode
      {
        return nil
      }
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
    return try volumes.map(trimmed).joined().sorted { $0.file.path < $1.file.path }
  }

  /// The paths of each volume, with the places of their directories.
  private static func list(_ directories: [FilePath], _ files: any FileSystem) throws(FileError)
    -> [Substring: [FilePath: Int]]
  {
    var volumes: [Substring: [FilePath: Int]] = [:]
    for (place, directory) in directories.enumerated() {
      for entry in try files.list(directory) where entry.kind != .directory {
        guard let dot = entry.name.lastIndex(of: "."), !derived.contains(String(entry.name[dot...])),
          !isTemporaryName(entry.name), VolumePaths.parse(name: entry.name[..<dot]) != nil
        else { continue }
        volumes[entry.name[..<dot], default: [:]][directory / entry.name] = place
      }
    }
    return volumes
  }

  /// Leaves out the writes that were under way, with which the restored volume would be read-only.
  private static func trimmed(_ volume: [Self]) throws(FileError) -> [Self] {
    guard volume[0].file.path.has(.index), volume.count(where: { $0.file.path.has(.data) }) == 1,
      let data = volume.firstIndex(where: { $0.file.path.has(.data) })
    else { return volume }
    var volume = volume
    var bytes = ByteBuffer()
    try volume[data].file.read(into: &bytes, count: Superblock.bytes, at: 0)
    // A damaged volume is copied as it is.
    guard let version = try? Superblock(parsing: bytes.readable).version else { return volume }
    // The files do not state the width of their offsets, but only the right one leads to a record.
    for width in [OffsetWidth.five, .four] {
      guard let row = try volume[0].farthestRow(width) else { continue }
      bytes.clear()
      try volume[data].file.read(into: &bytes, count: NeedleVersion.headerBytes, at: row.offset)
      guard let header = NeedleHeader(bytes.readable), header.id == row.id, header.size == max(row.size, 0)
      else {
        continue
      }
      volume[0].status.bytes -= volume[0].status.bytes % width.rowBytes
      volume[data].status.bytes = min(
        volume[data].status.bytes, row.offset + version.recordBytes(size: row.size))
      break
    }
    return volume
  }

  private func farthestRow(_ width: OffsetWidth) throws(FileError) -> IndexEntry? {
    let rows = status.bytes / width.rowBytes
    var farthest = IndexEntry?.none
    var bytes = ByteBuffer()
    for first in stride(from: 0, to: rows, by: Self.rowsPerRead) {
      let count = min(Self.rowsPerRead, rows - first)
      bytes.clear()
      try file.read(exactly: count * width.rowBytes, into: &bytes, at: first * width.rowBytes)
      bytes.withReadableBytes { block in
        for index in 0..<count {
          let row = IndexEntry(block, at: index * width.rowBytes, width: width)
          if row.offset > farthest?.offset ?? 0 { farthest = row }
        }
      }
    }
    return farthest
  }
}

extension FilePath {
  fileprivate func has(_ ending: VolumeFile) -> Bool { string.hasSuffix(ending.rawValue) }
}
