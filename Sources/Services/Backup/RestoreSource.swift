import CommandLine
import Core
package import Disk
import Glibc
import Runtime

/// The states of a backup from which a restore reads. A state is a point, or a point with some of its increments.
///
/// For a moment these are the two around it. The later one has the records up to the moment, and the earlier one has what was deleted,
/// overwritten or compacted between them.
package struct RestoreSource: Sendable {
  package private(set) var repository: BackupRepository
  /// One or two, the earlier first.
  package private(set) var manifests: [Manifest] = []
  /// Nil for all that the backup has.
  package private(set) var moment: RestoreMoment?
  /// The leader epoch of the restored log.
  package private(set) var epoch: Int32 = 0
  /// The reason why the newest increments cannot be restored.
  package private(set) var obstacle: String?
  private let acceptsLoss: Bool
  private let lossCount = LockedValue(0)

  /// - Parameter backup: a point; nil for the newest state, or for the states around the moment.
  package init(
    from repository: BackupRepository, backup: BackupID? = nil, moment: Int64? = nil,
    acceptsLoss: Bool = false
  )
    async throws
  {
    self.repository = repository
    self.repository.cache = IncrementCache(in: .temporaryDirectory)
    self.acceptsLoss = acceptsLoss
    let points = try await repository.requireBackups()
    let now = SystemTime().wall.milliseconds
    if let moment {
      manifests = try await states(around: moment, among: backup.map { [$0] } ?? points)
    } else if let backup {
      manifests = [try await repository.manifest(of: backup)]
    } else {
      manifests = [try await newestState(among: points)]
    }
    if moment != nil, last.time > now {
      repository.observer.warn(
        "the time of the backup \(last.id) is in the future, so it may lack records from before that moment")
    }
    // It is counted from the newest point, so that a later restore gets a higher one whichever state it takes.
    let newest = points[points.count - 1]
    var latest = BackupStamp(last)
    if newest != last.id, let point = try await repository.intactManifest(of: newest) {
      latest = BackupStamp(point)
    }
    epoch = latest.epoch(restoredAt: now) + max(0, last.epoch - latest.epoch)
    if let moment { self.moment = try await RestoreMoment(at: moment, in: self) }
  }

  /// The source for a node that has kept its log: the newest state, and the last complete state before it, since a backup from after a
  /// loss lacks just what is needed.
  ///
  /// - Parameter backup: a point to use instead of the newest point.
  package init(allCopiesIn repository: BackupRepository, from backup: BackupID? = nil) async throws {
    self.repository = repository
    acceptsLoss = true
    if let backup { _ = try await repository.manifest(of: backup) }
    let points = try await repository.requireBackups().filter { $0 <= backup ?? $0 }
    manifests = [try await newestState(among: points)]
    for id in points.reversed() where id < last.point && !last.omissions.isEmpty {
      guard let point = try await repository.intactManifest(of: id), point.omissions.isEmpty else { continue }
      manifests.insert(try await repository.follow(point).last, at: 0)
      break
    }
  }

  /// The increments after an earlier point can take the place of a damaged point.
  private mutating func newestState(among points: [BackupID]) async throws -> Manifest {
    var damaged: (id: BackupID, damage: BackupDamage)?
    for id in points.reversed() {
      do {
        let reach = try await repository.follow(try await repository.manifest(of: id))
        if let damaged, reach.last.id < damaged.id { break }
        if let damaged {
          repository.observer.warn("\(damaged.damage); the backup \(id) and its increments are read instead")
        }
        obstacle = reach.obstacle
        return reach.last
      } catch let damage as BackupDamage {
        damaged = damaged ?? (id, damage)
      }
    }
    guard let damaged else { preconditionFailure("there is a point") }
    throw damaged.damage
  }

  private func states(around moment: Int64, among points: [BackupID]) async throws -> [Manifest] {
    var stamps: [BackupStamp] = []
    for id in points {
      if let manifest = try await repository.intactManifest(of: id) { stamps.append(BackupStamp(manifest)) }
    }
    var reach: BackupRepository.Reach?
    // A point from a clock that was set back is the last one before many moments, but not the nearest one.
    if let base = stamps.filter({ $0.time <= moment }).max(by: { ($0.time, $0.id) < ($1.time, $1.id) }) {
      reach = try await repository.follow(try await repository.manifest(of: base.id), upTo: moment)
    }
    if let reach, let earlier = reach.earlier { return [earlier, reach.last] }
    // No increment has reached the moment, so the next point has to supply the rest.
    guard stamps.contains(where: { $0.time >= moment }) else {
      if let obstacle = reach?.obstacle { throw BackupDamage(description: obstacle) }
      // This reports the damage of the newest point, if the moment needs that point.
      let newest = try await repository.manifest(of: points[points.count - 1])
      return [reach?.last ?? newest]
    }
    let chosen = try BackupStamp.around(moment, in: stamps, warn: repository.observer.warn)
    let later = try await repository.manifest(of: chosen.later)
    guard let id = chosen.earlier else { return [later] }
    if let reach, reach.last.point == id { return [reach.last, later] }
    return [try await repository.manifest(of: id), later]
  }

  /// A restore calls this before it changes anything.
  package func loseOmissions() throws {
    for omission in last.omissions { try lose("what the backup could not read: \(omission)") }
    if let obstacle { try lose("the changes after \(BackupID(milliseconds: last.time).time): \(obstacle)") }
  }

  package func requireNoLosses() throws {
    if losses > 0 {
      throw CommandFailure(.lost, "the restore has finished without the data that is named above")
    }
  }

  package var last: Manifest { manifests[manifests.count - 1] }
  package var losses: Int { lossCount.withLock { $0 } }

  /// The entries of a kind by their names, the newest first.
  package func entries(of kind: BackupEntry.Kind) -> [String: [BackupEntry]] {
    Dictionary(grouping: manifests.flatMap { $0.entries(of: kind) }.reversed(), by: \.key.name)
  }

  /// Ends the restore, unless the operator has accepted losses.
  package func lose(_ subject: String) throws {
    guard acceptsLoss else {
      throw CommandFailure(
        .data, "cannot restore \(subject)",
        hint: "choose another backup or moment, or restore everything else with --accept-loss")
    }
    lack(subject)
  }

  /// Reports data that has never reached the backup. No other choice would restore that data, so the restore goes on.
  package func lack(_ subject: String) {
    lossCount.withLock { $0 += 1 }
    repository.observer.warn("not restored: \(subject)")
  }

  /// Writes entries to files.
  package func restore(_ files: [(entry: BackupEntry, path: FilePath)], step: String) async throws {
    if files.isEmpty { return }
    let advance = repository.observer.begin(step, files.reduce(0) { $0 + $1.entry.bytes })
    for (entry, path) in files {
      do { try await repository.restore(entry, to: path, advance) } catch let damage as BackupDamage {
        try lose("\(path): \(damage)")
      }
    }
  }
}

extension FilePath {
  package static var temporaryDirectory: FilePath {
    FilePath(getenv("TMPDIR").map { String(cString: $0) } ?? "/tmp")
  }
}
