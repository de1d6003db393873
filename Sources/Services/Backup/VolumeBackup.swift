import CommandLine
import Core
package import Disk
import Needles
import Runtime

/// Backs up and restores the directories of a volume server. It needs no help from the server, which may be running.
package struct VolumeBackup: Sendable {
  private static let identityName = "vol_dir.uuid"
  private static let attemptsMaximum = 100

  private let directories: [FilePath]
  private let files = LocalFileSystem()

  /// - Parameter directories: all those of the server, with that of its indexes. A restore needs them in the same order.
  package init(_ directories: [FilePath]) { self.directories = directories }

  package func create(in repository: BackupRepository, _ options: BackupWriter.Options) async throws
    -> Manifest
  {
    for directory in directories { try RestoreTarget.requireFinished(directory) }
    let identities = try directories.enumerated().compactMap {
      place, directory -> (place: Int, id: ByteBuffer)? in
      let path = directory / Self.identityName
      return try files.exists(path) ? (place, files.contents(of: path, bytesMaximum: 1024)) : nil
    }
    if identities.isEmpty {
      throw CommandFailure(
        .data, "\(directories[0]) is not a directory of a volume server: it has no \(Self.identityName)")
    }
    let origins = identities.compactMap { String(validating: $0.id) }
    return try await BackupWriter.write(
      .volumes, origins: origins, to: repository, options, time: SystemTime()
    ) {
      writer in
      let pinned = try await pin()
      try requireIndexes(of: pinned)
      for name in Self.indexesWithoutData(in: pinned) {
        writer.manifest.omit("\(name) has no data in these directories; name every -dir with --volumes")
      }
      writer.begin("copying volumes", bytes: pinned.reduce(0) { $0 + $1.status.bytes })
      for (place, id) in identities {
        try await writer.add(
          BackupEntry.Key(.volume, "\(place)/\(Self.identityName)"), version: "", content: id)
      }
      for part in pinned {
        let key = BackupEntry.Key(.volume, "\(part.directory)/\(part.file.path.name)")
        try await writer.add(key, file: part.file, part.status)
        // This frees the space of a volume that was vacuumed or deleted meanwhile.
        try part.file.close()
      }
    }
  }

  private func pin() async throws -> [PinnedVolumeFile] {
    for _ in 0..<Self.attemptsMaximum {
      if let pinned = try PinnedVolumeFile.pinAll(in: directories, files) { return pinned }
      try await SystemTime().sleep(for: .milliseconds(100))
    }
    throw CommandFailure(
      .temporary, "volumes keep being created, vacuumed or deleted",
      hint: "try again; if the server has crashed during a vacuum, start it first")
  }

  private func requireIndexes(of pinned: [PinnedVolumeFile]) throws {
    let names = pinned.map(\.file.path.name)
    func has(_ kind: VolumeFile) -> Bool { names.contains { $0.hasSuffix(kind.rawValue) } }
    guard has(.data) || has(.info), !has(.index), !has(.shardIndex) else { return }
    throw CommandFailure(
      .data, "the directories have volumes, but no indexes",
      hint: "add the server's -dir.idx with another --volumes")
  }

  private static func indexesWithoutData(in pinned: [PinnedVolumeFile]) -> [String] {
    let indexes = [VolumeFile.index, .shardIndex, .shardJournal].map(\.rawValue)
    return Dictionary(grouping: pinned.map(\.file.path.name)) {
      $0[..<($0.lastIndex(of: ".") ?? $0.endIndex)]
    }
    .values.filter { $0.allSatisfy { name in indexes.contains { name.hasSuffix($0) } } }
    .compactMap { $0.first { !$0.hasSuffix(VolumeFile.shardJournal.rawValue) } }.sorted()
  }

  /// Returns one line for each directory with the files that a restore puts there, so that an operator can check their order.
  package func plan(restoring source: RestoreSource) throws -> [String] {
    let paths = try places(of: source).map(\.1)
    return directories.map { directory in
      let names = paths.filter { $0.parent == directory && $0.name != Self.identityName }.map(\.name).sorted()
      let examples =
        names.isEmpty ? "" : ": " + names.prefix(4).joined(separator: ", ") + (names.count > 4 ? ", …" : "")
      return "\(directory) gets \(names.count.counted("file"))\(examples)"
    }
  }

  private func places(of source: RestoreSource) throws -> [(BackupEntry, FilePath)] {
    guard source.last.source == .volumes else {
      throw CommandFailure(
        .usage, "\(source.repository.location) has the backups of a node", hint: "leave out --volumes")
    }
    return try source.last.entries(of: .volume).map { entry in
      let name = FilePath(entry.key.name)
      guard let place = Int(name.parent.string), directories.indices.contains(place) else {
        throw CommandFailure(
          .usage, "the backup has more directories than were named",
          hint: "repeat --volumes for each, in the order of `varve backup create`")
      }
      return (entry, directories[place] / name.name)
    }
  }

  package func restore(_ source: RestoreSource) async throws {
    let placed = try places(of: source)
    for directory in directories where !placed.contains(where: { $0.1.parent == directory }) {
      source.repository.observer.warn("the backup has no files for \(directory)")
    }
    let target = RestoreTarget(directories)
    try source.loseOmissions()
    try target.check()
    try target.begin(source.repository.observer)
    try await source.restore(placed, step: "restoring volumes")
    try target.finish()
  }
}
