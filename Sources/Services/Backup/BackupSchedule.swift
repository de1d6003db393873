package import Core
package import Disk
import Runtime

/// The last complete backup of a node, as the file `last-backup` has it. Times are milliseconds since 1970.
package struct LastBackup: Equatable, Sendable {
  package static let fileName = "last-backup"

  package let id: BackupID
  package let time: Int64
  /// The time of the last backup at this location that the node has verified, or 0.
  package let verified: Int64
  package let location: String

  package init(id: BackupID, time: Int64, verified: Int64, location: String) {
    self.id = id
    self.time = time
    self.verified = verified
    self.location = location
  }

  package init?(parsing bytes: ByteBuffer) {
    guard bytes.endsWithChecksum, let text = String(validating: bytes.slice(from: 0, count: bytes.count - 4))
    else { return nil }
    let fields = text.split(separator: " ", maxSplits: 3)
    guard fields.count == 4, let id = BackupID(fields[0]), let time = Int64(fields[1]),
      let verified = Int64(fields[2]),
      [time, verified].allSatisfy((0...BackupID.millisecondsMaximum).contains)
    else { return nil }
    self.init(id: id, time: time, verified: verified, location: String(fields[3]))
  }

  package func encoded() -> ByteBuffer {
    var bytes = ByteBuffer("\(id) \(time) \(verified) \(location)")
    bytes.append(bigEndian: [bytes].checksum)
    return bytes
  }

  /// Replaces the file in a data directory. It blocks.
  package func store(in data: FilePath) throws {
    try LocalFileSystem().replace(atomically: data / Self.fileName, with: encoded())
  }
}

/// The rules for when a node makes a backup, and for when its backups need an operator. Times are milliseconds since 1970.
package struct BackupSchedule: Sendable {
  private static let retryInterval: Int64 = 300_000
  /// The least time between a point and a next point that is wanted early.
  private static let wantedInterval: Int64 = 10_000
  private static let clockTolerance: Int64 = 60_000
  /// With a very short interval, one slow backup is no reason for an alert.
  private static let grace: Int64 = 30_000

  package private(set) var last: LastBackup?
  /// True if a verification has found damage, so that the next backup must share nothing with earlier ones.
  package var needsFullBackup = false
  /// Set while this node is the one that makes the scheduled backups.
  private var duty: (interval: Int64, since: Int64)?
  private var failure: (cause: String, time: Int64)?

  package init(last: LastBackup?) { self.last = last }

  /// - Parameter interval: nil without a schedule, and while another node leads.
  package mutating func setInterval(_ interval: Duration?, at now: Int64) {
    let since = min(duty?.since ?? now, now)
    duty = interval.map { (Int64($0 / .milliseconds(1)), since) }
    if duty == nil { failure = nil }
  }

  package mutating func recordSuccess(_ backup: LastBackup) {
    last = backup
    failure = nil
    needsFullBackup = false
  }

  package mutating func recordFailure(_ cause: String, at now: Int64) { failure = (cause, now) }

  /// A time in the future does not count, because it would hide that backups have stopped.
  package func lastTime(at now: Int64) -> Int64? {
    last.flatMap { $0.time <= now + Self.clockTolerance ? $0.time : nil }
  }

  /// - Parameter isWanted: true if the shipper asks for a point.
  package func isDue(at now: Int64, isWanted: Bool = false) -> Bool {
    guard let duty else { return false }
    if let failure, abs(now - failure.time) < min(duty.interval, Self.retryInterval) { return false }
    let interval = isWanted ? min(duty.interval, Self.wantedInterval) : duty.interval
    return lastTime(at: now).map { abs(now - $0) >= interval } ?? true
  }

  package func problem(at now: Int64) -> String? {
    guard let duty else { return nil }
    if let failure { return "the last scheduled backup has failed: \(failure.cause)" }
    // A new leader may have missed the last backups of the former one.
    let since = max(lastTime(at: now) ?? 0, duty.since)
    guard now - since > 2 * duty.interval + Self.grace else { return nil }
    return "backups are overdue, since none is newer than \(BackupID(milliseconds: since).time); "
      + "`varve jobs list` shows whether one is running"
  }
}

/// The packs that a scheduled backup reads back: all new ones, and of the older ones those whose turn has come.
///
/// Each pack has its turn at a fixed time of the week. So all are read once a week, without a long job that would delay backups.
package struct VerificationTurn: Sendable {
  package static let period: Int64 = 7 * 86_400_000

  private let previous, now: Int64

  /// - Parameter previous: the time of the last verified backup, or 0.
  package init(after previous: Int64, at now: Int64) {
    self.previous = previous
    self.now = now
  }

  package func includes(_ pack: PackID) -> Bool {
    if pack.backup.milliseconds > previous || now <= previous { return true }
    let phase = Int64(Piece.digest(of: ByteBuffer(pack.description)) % UInt64(Self.period))
    return (previous + phase) / Self.period != (now + phase) / Self.period
  }
}

/// Limits the rate of reading. Unlike a plain `Throttle`, it does not make up for a slow step with a burst that would delay clients.
struct Pace {
  private static let burst = Duration.milliseconds(100)

  private let perSecond: Int?
  private let time: any TimeSource
  private var throttle: Throttle
  private var total = 0

  init(perSecond: Int?, time: any TimeSource) {
    self.perSecond = perSecond
    self.time = time
    throttle = Throttle(perSecond: perSecond, time: time)
  }

  mutating func wait(after bytes: Int, on loop: EventLoop) async throws {
    total += bytes
    if throttle.due(after: total).advanced(by: Self.burst) < time.monotonic {
      self = Pace(perSecond: perSecond, time: time)
    }
    let due = throttle.due(after: total)
    // Small pieces share one pause.
    guard due > time.monotonic.advanced(by: .milliseconds(1)) else { return }
    try await loop.run { () async throws(CancellationError) in try await loop.sleep(until: due) }
  }
}
