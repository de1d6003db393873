import CommandLine
import Core
package import Disk
import Runtime

/// The backups from which a restore reads.
///
/// For a moment these are the two around it. The later one has the records up to the moment, and the earlier one has what was deleted,
/// overwritten or compacted between them.
package struct RestoreSource: Sendable {
  package let repository: BackupRepository
  /// One or two, the earlier first.
  package private(set) var manifests: [Manifest]
  /// Nil for all that the backup has.
  package private(set) var moment: RestoreMoment?
  /// The leader epoch of the restored log.
  package let epoch: Int32
  private let acceptsLoss: Bool
  private let lossCount = LockedValue(0)

  /// - Parameter backup: nil for the newest one, or for those around the moment.
  package init(
    from repository: BackupRepository, backup: BackupID? = nil, moment: Int64? = nil,
    acceptsLoss: Bool = false
  )
    async throws
  {
    let all = try await repository.requireBackups()
    let newest = all[all.count - 1]
    let now = SystemTime().wall.milliseconds
    let warn = repository.observer.warn
    var chosen = (earlier: BackupID?.none, later: backup ?? newest)
    var stamps: [BackupStamp] = []
    if let moment, backup == nil {
      for id in all {
        if let manifest = try await repository.intactManifest(of: id) { stamps.append(BackupStamp(manifest)) }
      }
      // Otherwise the moment needs the newest backup, whose damage is reported below.
      if stamps.last?.id == newest || stamps.contains(where: { $0.time >= moment }) {
        chosen = try BackupStamp.around(moment, in: stamps, warn: warn)
      }
    } else if chosen.later != newest, let latest = try await repository.intactManifest(of: newest) {
      stamps = [BackupStamp(latest)]
    }
    let last = try await repository.manifest(of: chosen.later)
    var manifests = [last]
    if let id = chosen.earlier { manifests.insert(try await repository.manifest(of: id), at: 0) }
    if moment != nil, last.time > now {
      warn(
        "the time of the backup \(last.id) is in the future, so it may lack records from before that moment")
    }
    // It is counted from the newest backup, so that a later restore gets a higher one whichever backup it takes.
    let latest = stamps.last ?? BackupStamp(last)
    epoch = latest.epoch(restoredAt: now) + max(0, last.epoch - latest.epoch)
    self.repository = repository
    self.manifests = manifests
    self.acceptsLoss = acceptsLoss
    if let moment { self.moment = try await RestoreMoment(at: moment, in: self) }
  }

  /// Adds the last complete backup, since a backup from after a loss lacks just what is needed.
  package func withLastCompleteBackup() async throws -> RestoreSource {
    var source = self
    for id in try await repository.backups().reversed() where id < last.id && !last.omissions.isEmpty {
      guard let manifest = try await repository.intactManifest(of: id), manifest.omissions.isEmpty else {
        continue
      }
      source.manifests = [manifest, last]
      break
    }
    return source
  }

  /// A restore calls this before it changes anything.
  package func loseOmissions() throws {
    for omission in last.omissions { try lose("what the backup could not read: \(omission)") }
  }

  package func requireNoLosses() throws {
    if losses > 0 {
      throw CommandFailure(.lost, "the restore has finished without the data that is named above")
    }
  }

  package var last: Manifest { manifests[manifests.count - 1] }
  package var losses: Int { lossCount.withLock { $0 } }

  /// The entries of a kind by their names, those of the later backup first.
  package func entries(of kind: BackupEntry.Kind) -> [String: [BackupEntry]] {
    Dictionary(grouping: manifests.reversed().flatMap { $0.entries(of: kind) }, by: \.key.name)
  }

  /// Ends the restore, unless the operator has accepted losses.
  package func lose(_ subject: String) throws {
    guard acceptsLoss else {
      throw CommandFailure(
        .data, "cannot restore \(subject)",
        hint: "choose another backup or moment, or restore everything else with --accept-loss")
    }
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
