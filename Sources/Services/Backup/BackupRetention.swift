import CommandLine
import Core
import Runtime

/// The rule that chooses the points and the increments to keep. Times are milliseconds since 1970.
package enum BackupRetention: Sendable {
  /// The newest points, with their increments.
  case newest(Int)
  /// Every second since a time. Of the points before that time, one stays for each day of the last 30 days, and one for each 30 days
  /// before.
  ///
  /// - Parameter older: the limit of those earlier points.
  case history(since: Int64, now: Int64, older: Int?)

  private static let day: Int64 = 86_400_000
  private static let month = 30 * day

  /// Returns the indexes of the points to keep, and the index of the oldest point that keeps its increments.
  ///
  /// - Parameter times: the times of at least one point, which do not decrease.
  package func choose(among times: [Int64]) -> (kept: Set<Int>, base: Int) {
    switch self {
    case .newest(let count):
      precondition(count > 0, "a backup is kept")
      let base = max(0, times.count - count)
      return (Set(base..<times.count), base)
    case .history(let since, let now, let limit):
      let base = times.lastIndex { $0 <= since } ?? 0
      // The periods are fixed, and each keeps its first point, so a point that has been removed is never wanted later.
      let older = (0..<base).filter { index in
        let period = now - times[index] < Self.month ? Self.day : Self.month
        return index == 0 || times[index - 1] / period != times[index] / period
      }
      return (Set(older.suffix(limit ?? .max) + (base..<times.count)), base)
    }
  }
}

/// Pruning takes no lock, and reads only the manifests next to the points that it removes.
///
/// A point refers only to packs of its predecessor and to later packs. So if any remaining point needs a pack, the first remaining point
/// that is not older than the pack needs it too. A running backup needs only the packs of the newest point and later packs.
extension BackupRepository {
  /// Removes points, the packs that only they need, and old increments. A point stays while the next remaining point is incomplete.
  package func prune(_ retention: BackupRetention) async throws -> (backups: [BackupID], bytes: Int) {
    let points = try await requireBackups()
    let packs = try await packs()
    var loaded: [Int: (manifest: Manifest, isComplete: Bool)?] = [:]
    func point(_ index: Int) async throws -> (manifest: Manifest, isComplete: Bool)? {
      if let known = loaded[index] { return known }
      observer.heartbeat()
      let found = try await intactManifest(of: points[index]).map {
        (manifest: $0, isComplete: $0.omissions.isEmpty && hasPacks(of: $0, among: packs))
      }
      loaded[index] = .some(found)
      return found
    }
    var (kept, base) = retention.choose(among: try await times(of: points))
    // The oldest and the newest point also clear what an interrupted backup or pruning has left.
    var heirs: Set = [points.count - 1]
    var successor = points.count - 1
    for index in points.indices.reversed() {
      if !kept.contains(index), try await point(successor)?.isComplete == true {
        heirs.insert(successor)
      } else {
        kept.insert(index)
        successor = index
      }
    }
    heirs.insert(successor)
    // The manifests go first, so that every backup that is listed can be restored.
    let removed = points.indices.filter { !kept.contains($0) }.map { points[$0] }
    _ = try await remove(removed.map { (Self.path($0), 0) })
    var unused = try await partialFiles(before: points[points.count - 1])
    for index in heirs {
      guard let needed = try await point(index)?.manifest.packs else { continue }
      let previous = kept.filter { $0 < index }.max().map { points[$0] }
      for (pack, bytes) in packs where pack.backup <= points[index] && !needed.contains(pack) {
        if previous.map({ $0 < pack.backup }) ?? true { unused.append((Self.path(pack), bytes)) }
      }
    }
    var freed = try await remove(unused)
    if let (manifest, isComplete) = try await point(base), isComplete {
      freed += try await removeIncrements(before: manifest.nextIncrement)
    }
    return (removed, freed)
  }

  /// A point is named by its time, unless a clock has been ahead. No point counts as later than its successor.
  private func times(of points: [BackupID]) async throws -> [Int64] {
    let now = loop.time.wall.milliseconds
    var times: [Int64] = []
    for id in points.reversed() {
      let time = id.milliseconds <= now ? id.milliseconds : try await intactManifest(of: id)?.time ?? now
      times.append(min(time, times.last ?? now))
    }
    return times.reversed()
  }

  private func partialFiles(before newest: BackupID) async throws -> [(path: String, bytes: Int)] {
    var found: [(path: String, bytes: Int)] = []
    for folder in [Self.manifestFolder, Self.packFolder] {
      for (name, bytes) in try await store.list(folder) where name.hasSuffix(DirectoryStore.partialSuffix) {
        guard let writer = BackupID(name.prefix(newest.description.count)), writer < newest else { continue }
        found.append(("\(folder)/\(name)", bytes))
      }
    }
    return found
  }

  private func removeIncrements(before first: Int) async throws -> Int {
    var freed = 0
    for folder in try await incrementFolders() where folder.first < first {
      // The name of a partial file begins with its number too.
      let old = try await store.list(folder.path).filter { name, _ in
        Int(name.prefix(while: \.isNumber)).map { $0 < first } ?? false
      }
      freed += try await remove(old.sorted { $0.key < $1.key }.map { ("\(folder.path)/\($0.key)", $0.value) })
      if folder.first + IncrementFile.filesPerFolder <= first { try await store.removeFolder(folder.path) }
    }
    return freed
  }

  private func remove(_ files: [(path: String, bytes: Int)]) async throws -> Int {
    try await forEach(files, ahead: 4) {
      try await store.remove($0.path)
    } take: { _, outcome in
      try outcome.get()
      observer.heartbeat()
      return true
    }
    return files.reduce(0) { $0 + $1.bytes }
  }
}
