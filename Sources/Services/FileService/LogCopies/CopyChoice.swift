import Chunks
import CommandLine
import Disk

/// Carries out an operator's choice between copies of the log that contradict each other. It only renames, so a choice can be taken
/// back. All calls block.
struct CopyChoice {
  /// A copy that is not in use, with a name such as `files.aside-1767225600000`.
  private struct Kept {
    let path: FilePath
    let topic: CopiedTopic
    let isDisregarded: Bool
    let time: UInt64

    init?(_ path: FilePath) {
      guard let dot = path.name.lastIndex(of: ".") else { return nil }
      let words = path.name[dot...].split(separator: "-")
      guard let topic = CopiedTopic(rawValue: String(path.name[..<dot])), words.count == 2,
        let time = UInt64(words[1])
      else { return nil }
      self.path = path
      self.topic = topic
      self.time = time
      isDisregarded = words[0] == CopyChoice.suffix
    }

    func nearest(_ topic: CopiedTopic, in all: [Kept]) -> Kept? {
      func distance(_ other: Kept) -> UInt64 { max(time, other.time) - min(time, other.time) }
      return all.filter { $0.topic == topic && $0.isDisregarded == isDisregarded }
        .min { distance($0) < distance($1) }
    }
  }

  private static let suffix = ".disregarded"

  /// In milliseconds since 1970.
  let now: Int64
  let files = LocalFileSystem()

  /// Sets aside a disk's copies and its record of the log's end.
  func disregard(_ disk: FilePath, topics: [CopiedTopic] = CopiedTopic.allCases) throws {
    let names = [LogCopyDirectory.logEndName] + topics.filter { $0 != .files }.map(\.rawValue)
    for name in names + [CopiedTopic.files.rawValue] { try setAside(disk / DiskLogCopy.directoryName / name) }
  }

  func setAside(_ path: FilePath) throws {
    guard try files.exists(path) else { return }
    try files.renameDurably(path, to: path.parent / "\(path.name)\(Self.suffix)-\(now)")
  }

  private func isSame(_ first: FilePath, _ second: FilePath) -> Bool {
    // A disk may be missing.
    guard let one = try? files.status(of: first), let other = try? files.status(of: second) else {
      return false
    }
    return one.device == other.device && one.inode == other.inode
  }

  /// Returns a copy of `files` that was set aside, its disk, and the copies of other topics that were set
  /// aside with it.
  private func find(_ path: FilePath, on disks: [FilePath]) throws -> (Kept, FilePath, [Kept]) {
    guard let chosen = Kept(path), chosen.topic == .files, try files.exists(path),
      let disk = disks.first(where: { isSame($0 / DiskLogCopy.directoryName, path.parent) })
    else {
      throw CommandFailure(
        .configuration, "\(path) is not a copy of files that was set aside on a disk of files.disks",
        hint: "if an earlier run has renamed the copy, leave the option out")
    }
    let kept = try files.list(path.parent).compactMap { Kept(path.parent / $0.name) }
    let others = CopiedTopic.allCases.filter { $0 != .files }.compactMap { chosen.nearest($0, in: kept) }
      .filter { $0.nearest(.files, in: kept)?.path.name == path.name }
    return (chosen, disk, others)
  }

  /// Marks a copy that a node has set aside as disregarded, so that the node no longer reports the copy.
  func disregard(copy path: FilePath, on disks: [FilePath]) throws {
    let (chosen, _, others) = try find(path, on: disks)
    for copy in others + [chosen] where !copy.isDisregarded {
      try files.renameDurably(
        copy.path, to: path.parent / "\(copy.topic.rawValue)\(Self.suffix)-\(copy.time)")
    }
  }

  /// Puts a copy of `files` that was set aside back into use, together with the copies of other topics that
  /// were set aside with it. All other copies are set aside.
  func use(_ path: FilePath, on disks: [FilePath]) throws {
    let (chosen, disk, others) = try find(path, on: disks)
    for other in disks where other != disk { try disregard(other) }
    // `files` is set aside last and put back last, so a repeated run does not touch copies that are back
    // already. A copy of `cluster` that has never differed stays, since it names the disks.
    if try files.exists(path.parent / CopiedTopic.files.rawValue) {
      let keepsCluster = !others.contains { $0.topic == .cluster }
      try disregard(disk, topics: keepsCluster ? [.filesBaselines] : CopiedTopic.allCases)
    }
    for copy in others + [chosen] {
      try setAside(path.parent / copy.topic.rawValue)
      try files.renameDurably(copy.path, to: path.parent / copy.topic.rawValue)
    }
  }
}
