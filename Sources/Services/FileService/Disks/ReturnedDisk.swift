import Chunks
import CommandLine
package import Disk

/// A disk that was replaced and has come back, so that the disk and its replacement each have chunks that the
/// other lacks. All calls block.
package struct ReturnedDisk {
  private let source, target: FilePath
  private let files = LocalFileSystem()

  /// - Parameter disks: the directories of the disks in use, by their names.
  package init(at source: FilePath, among disks: [String: FilePath]) throws {
    guard let marker = try? DiskMarker(at: source, in: LocalFileSystem()), let target = disks[marker.diskID],
      (try? DiskMarker(at: target, in: LocalFileSystem()))?.clusterID == marker.clusterID
    else {
      throw CommandFailure(
        .configuration, "\(source) is not a former disk of this file system, or its replacement is missing",
        hint: "mount both, and list the one that is to stay in files.disks")
    }
    self.source = source
    self.target = target
  }

  /// Copies the chunks and packs that the disk in use lacks. It replaces nothing, and can be repeated.
  package func merge() throws {
    for entry in try files.list(source) where entry.kind == .directory {
      let name = entry.name == PackDirectory.formerName ? PackDirectory.name : entry.name
      guard Int(name) != nil || name == PackDirectory.name else { continue }
      try merge(source / entry.name, into: target / name)
    }
  }

  private func merge(_ source: FilePath, into target: FilePath) throws {
    let entries = try files.list(source)
    if entries.isEmpty { return }
    try files.createDirectories(target)
    for entry in entries {
      let old = source / entry.name
      let new = target / entry.name
      if entry.kind == .directory {
        try merge(old, into: new)
      } else if try !files.exists(new) {
        let original = try files.open(old, .read)
        let (copy, temporary) = try files.createTemporaryFile(in: target, for: entry.name)
        try original.copy(at: 0, length: try original.status().bytes, to: copy, at: 0)
        try original.close()
        try copy.sync()
        try copy.close()
        try files.rename(temporary, to: new)
      }
    }
    try files.syncDirectory(target)
  }
}
