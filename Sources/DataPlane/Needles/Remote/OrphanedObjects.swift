import Disk
import Runtime

/// A remote object that no volume needs, as far as is known.
struct OrphanedObject: Hashable, Sendable {
  /// The volume whose data it has, which may be deleted.
  let paths: VolumePaths
  let object: VolumeInfo.RemoteFile
}

/// Remote objects of a server that are to be removed.
///
/// An object is recorded in a file beside its volume (`.tier`, in the format of a description) before it is
/// created, and before the description forgets it. After a crash, the next start removes recorded objects
/// that the description does not name.
public final class OrphanedObjects: Sendable {
  private let waiting = LockedValue<Set<OrphanedObject>>([])
  /// Serializes changes of the files.
  private let fileLock = LockedValue(())

  init() {}

  func add(_ orphans: [OrphanedObject]) { waiting.withLock { $0.formUnion(orphans) } }

  var all: [OrphanedObject] { waiting.withLock { Array($0) } }

  // MARK: Files

  /// Records objects that may become orphans. Durable on return.
  func record(
    _ objects: [VolumeInfo.RemoteFile], of paths: VolumePaths, _ files: any FileSystem
  ) throws(NeedleError) {
    if objects.isEmpty { return }
    try change(paths, files) { $0 + objects }
  }

  /// Records that a volume's objects are orphans when `work` is done, and removes them after that.
  func orphaning(
    _ objects: [VolumeInfo.RemoteFile], of paths: VolumePaths, _ files: any FileSystem,
    _ work: () throws(NeedleError) -> Void
  ) throws(NeedleError) {
    let orphans = objects.map { object in
      var orphan = object
      orphan.fileExtension = ""
      return orphan
    }
    try record(orphans, of: paths, files)
    try work()
    add(orphans.map { OrphanedObject(paths: paths, object: $0) })
  }

  /// Deletes the records of objects that were removed, or that their volume has.
  func forget(
    _ objects: [VolumeInfo.RemoteFile], of paths: VolumePaths, _ files: any FileSystem
  ) throws(NeedleError) {
    let keys = Set(objects.map(\.key))
    try change(paths, files) { $0.filter { !keys.contains($0.key) } }
    waiting.withLock { waiting in
      waiting = waiting.filter { $0.paths != paths || !keys.contains($0.object.key) }
    }
  }

  private func change(
    _ paths: VolumePaths, _ files: any FileSystem,
    _ change: ([VolumeInfo.RemoteFile]) -> [VolumeInfo.RemoteFile]
  ) throws(NeedleError) {
    try fileLock.withLock { _ throws(NeedleError) in
      let path = paths.path(.orphanedObjects)
      var info = try VolumeInfo.load(files, from: path) ?? VolumeInfo()
      info.files = change(info.files)
      if info.files.isEmpty {
        try NeedleError.wrapFileErrors { () throws(FileError) in
          if try files.removeIfExists(path) { try files.syncDirectory(paths.directory) }
        }
      } else {
        try info.store(files, at: path)
      }
    }
  }

  /// Recovers the records of an earlier process in a directory whose volumes are not open yet.
  func recover(_ scan: DirectoryScan) throws(NeedleError) {
    let ending = VolumeFile.orphanedObjects.rawValue
    let names = try NeedleError.wrapFileErrors { () throws(FileError) in
      try scan.files.list(scan.location.settings.path)
    }.map(
      \.name)
    for name in names where name.hasSuffix(ending) {
      if let paths = scan.paths(name.dropLast(ending.count)) { try recover(paths, scan.files) }
    }
  }

  /// Recovers the records of a volume that is not open. Removes a data file that an object has replaced.
  /// Objects that the volume does not have will be removed.
  private func recover(_ paths: VolumePaths, _ files: any FileSystem) throws(NeedleError) {
    let info: VolumeInfo
    do {
      guard let loaded = try VolumeInfo.load(files, from: paths.path(.orphanedObjects)) else { return }
      info = loaded
    } catch {
      // An invalid file remains for an administrator.
      if case .malformed = error { return }
      throw error
    }
    let ownKeys = Set(try VolumeInfo.load(files, from: paths.path(.info))?.files.map(\.key) ?? [])
    let used = info.files.filter { ownKeys.contains($0.key) }
    for object in used where object.fileExtension == VolumeFile.data.rawValue {
      try NeedleError.wrapFileErrors { () throws(FileError) in
        if try files.removeIfExists(paths.path(.data)) { try files.syncDirectory(paths.directory) }
      }
    }
    if !used.isEmpty { try forget(used, of: paths, files) }
    add(info.files.filter { !ownKeys.contains($0.key) }.map { OrphanedObject(paths: paths, object: $0) })
  }
}

extension VolumeStore {
  /// Removes orphaned objects from the remote storages.
  ///
  /// - Parameter id: the volume whose data they had; nil for all.
  /// - Returns: the objects that could not be removed, and why.
  @discardableResult
  public func removeOrphanedObjects(
    of id: VolumeID? = nil
  ) async -> [(object: String, error: NeedleError)] {
    var failures: [(object: String, error: NeedleError)] = []
    for orphan in parts.orphanedObjects.all where id == nil || orphan.paths.id == id {
      do throws(NeedleError) {
        guard let storage = parts.remotes[orphan.object.storage] else { throw .tiered(orphan.paths.id) }
        try await storage.remove(orphan.object.key)
        let parts = parts
        try await onPool { () throws(NeedleError) in
          try parts.orphanedObjects.forget([orphan.object], of: orphan.paths, parts.files)
        }
      } catch {
        failures.append(("\(orphan.object.storage)/\(orphan.object.key)", error))
      }
    }
    return failures
  }
}
