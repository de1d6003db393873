import CommandLine

/// The place of a backup in the history of its data.
package struct BackupStamp: Sendable {
  /// The lost cluster may have had elections after its last backup. `varve recover` skips as many epochs.
  static let skippedEpochs: Int32 = 1000
  /// Four years, so that a wrong clock does not use up the epochs.
  private static let ageSecondsMaximum: Int64 = 1 << 27

  package let id: BackupID
  let time: Int64
  let timeline, epoch: Int32

  package init(_ manifest: Manifest) {
    id = manifest.id
    time = manifest.time
    timeline = manifest.timeline
    epoch = manifest.epoch
  }

  /// False if a restore or a recovery lies between the two, after which the same offsets have other records.
  func sharesTimeline(with other: Self) -> Bool {
    timeline == other.timeline && abs(epoch - other.epoch) < Self.skippedEpochs
  }

  /// It grows with the age of the backup, so that clients notice a second restore although the first has left no trace here.
  package func epoch(restoredAt now: Int64) -> Int32 {
    epoch + Self.skippedEpochs + Int32(min(abs(now - time) / 1000, Self.ageSecondsMaximum))
  }

  /// Returns the first backup that surely began after a moment, or else the newest, and the one before it.
  ///
  /// - Parameter all: at least one, in the order of their names, in which they were made.
  package static func around(_ moment: Int64, in all: [Self], warn: (String) -> Void) throws -> (
    earlier: BackupID?, later: BackupID
  ) {
    let first = all.firstIndex { $0.time >= moment } ?? all.count
    let index =
      (first..<all.count).first { index in
        all[index...].allSatisfy { $0.time >= max(moment, all[index].time) }
      }
      ?? all.count - 1
    let chosen = all[index]
    let neighbor = all[max(0, first - 1)...index].last { !$0.sharesTimeline(with: chosen) }
    let parallel = all[index...].first { later in
      !later.sharesTimeline(with: chosen) && all[..<index].contains { $0.sharesTimeline(with: later) }
    }
    if let other = neighbor ?? parallel {
      throw CommandFailure(
        .data,
        "that moment is ambiguous: a restore or a recovery has given the backups \(other.id) and \(chosen.id) different histories",
        hint: "add --backup with the one from the node that was in use at that moment")
    }
    if first < index {
      warn(
        "the clock was set back after the backup \(all[first].id), so the records are taken from \(chosen.id)"
      )
    }
    if first == 0 && chosen.epoch >= skippedEpochs {
      warn(
        "the backup \(chosen.id) is of a restored log: if that moment is before the restore, it lacks what was lost then"
      )
    }
    return (index > 0 && first < all.count ? all[index - 1].id : nil, chosen.id)
  }
}
