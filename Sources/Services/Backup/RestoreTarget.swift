import CommandLine
import Core
package import Disk
import Glibc

/// The directories that a restore fills. One may be inside another. All calls block.
///
/// A restore deletes nothing. It moves the former content of each directory into a folder `aside-N` there, and it can be repeated after a
/// failure at any step.
package struct RestoreTarget {
  /// Each directory has this file until the restore has finished. It keeps a server from starting on a part of its data.
  private static let markerName = "unfinished-restore"
  private static let asidePrefix = "aside-"

  private let directories: [FilePath]
  private let spared: [FilePath]
  private let files = LocalFileSystem()

  /// - Parameter spared: paths that stay where they are, although they may be inside the directories.
  package init(_ directories: [FilePath], sparing spared: [FilePath] = []) {
    self.directories = directories
    self.spared = (directories + spared).flatMap { [$0, Self.resolved($0)] }
  }

  private static func resolved(_ path: FilePath) -> FilePath {
    guard let text = realpath(path.string, nil) else { return path }
    defer { free(text) }
    return FilePath(String(cString: text))
  }

  /// The entries of a directory that are in the way of a restore.
  private func content(of directory: FilePath) throws -> [String] {
    guard try files.exists(directory) else { return [] }
    // The root of a new file system has `lost+found`.
    var staying: Set = ["lost+found", Self.markerName]
    for parent in [directory, Self.resolved(directory)].map(\.components) {
      for path in spared.map(\.components) where path.count > parent.count && path.starts(with: parent) {
        staying.insert(String(path[parent.count]))
      }
    }
    return try files.list(directory).map(\.name).filter {
      !staying.contains($0) && !$0.hasPrefix(Self.asidePrefix)
    }
  }

  /// Refuses a directory with content that Varve has not written, since its path may be mistyped.
  ///
  /// - Parameter signs: names by which a directory is known to be Varve's.
  /// - Returns: the directories whose content will be set aside.
  @discardableResult
  package func check(recognizing signs: [String] = []) throws -> [FilePath] {
    try directories.filter { directory in
      guard let entry = try content(of: directory).min() else { return false }
      if try (signs + [Self.markerName]).contains(where: { try files.exists(directory / $0) }) { return true }
      throw CommandFailure(
        .cannotCreate, "\(directory) is not empty: it has \(entry)",
        hint: "a restore replaces nothing, so move its content away or choose another directory")
    }
  }

  /// Marks the directories, and sets their content aside.
  package func begin(_ observer: BackupObserver) throws {
    for directory in directories {
      try files.createDirectories(directory)
      try files.replace(atomically: directory / Self.markerName, with: ByteBuffer())
    }
    for directory in directories {
      let unfinished = directory / "\(Self.asidePrefix)new"
      for name in try content(of: directory) {
        try files.createDirectories(unfinished)
        try files.rename(directory / name, to: unfinished / name)
      }
      guard try files.exists(unfinished) else { continue }
      var number = 1
      while try files.exists(directory / "\(Self.asidePrefix)\(number)") { number += 1 }
      let aside = directory / "\(Self.asidePrefix)\(number)"
      try files.syncDirectory(unfinished)
      try files.renameDurably(unfinished, to: aside)
      observer.warn("the former content of \(directory) stays in \(aside) until you delete that folder")
    }
  }

  /// Makes all that was written durable. The marker of the first directory goes last, since a node looks only there.
  ///
  /// - Parameter kept: directories that an interrupted earlier attempt may have filled.
  package func finish(alsoUnmarking kept: [FilePath] = []) throws {
    for directory in directories { try files.open(directory, [.read, .directory]).syncFileSystem() }
    for directory in kept + directories.reversed() where Self.isUnfinished(directory) {
      try files.removeDurably(directory / Self.markerName)
    }
  }

  package static func isUnfinished(_ directory: FilePath, in files: any FileSystem = LocalFileSystem())
    -> Bool
  {
    // If the directory cannot be searched, opening it reports that.
    (try? files.exists(directory / markerName)) == true
  }

  package static func requireFinished(_ directory: FilePath, in files: any FileSystem = LocalFileSystem())
    throws
  {
    guard isUnfinished(directory, in: files) else { return }
    throw CommandFailure(
      .data, "the restore into \(directory) has not finished",
      hint: "if it is no longer running, run `varve recover` again with the same options")
  }
}
