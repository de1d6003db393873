public import Namespace
public import Runtime

/// The rule by which snapshots are taken regularly, and older snapshots are deleted.
public struct SnapshotSchedule: Hashable, Sendable {
  /// The prefix of the names of the schedule's snapshots.
  public let name: String
  public let interval: Duration
  /// The number of snapshots to keep. With a count instead of an age, a wrong clock cannot delete them all.
  public let keep: Int

  public init(name: String, every interval: Duration, keep: Int) {
    precondition(interval >= .seconds(1) && keep > 0, "the configuration has checked the schedule")
    self.name = name
    self.interval = interval
    self.keep = keep
  }

  /// Returns the name of the snapshot that is due, if there is one. Intervals are counted from 1970, so that
  /// hourly and daily intervals begin on the hour and at midnight in UTC.
  ///
  /// - Parameter snapshots: all existing snapshots, the oldest first.
  public func due(among snapshots: [FileSnapshot], at now: Timestamp) -> String? {
    func period(of time: Timestamp) -> Int64 { time.seconds / interval.components.seconds }
    if snapshots.contains(where: { $0.schedule == name && period(of: $0.created) == period(of: now) }) {
      return nil
    }
    let due = Self.name(name, at: now)
    return snapshots.contains { $0.name == due } ? nil : due
  }

  public func expired(among snapshots: [FileSnapshot]) -> [String] {
    snapshots.filter { $0.schedule == name }.dropLast(keep).map(\.name)
  }

  /// Returns a snapshot name such as `hourly-2026-03-01T120000Z`.
  public static func name(_ prefix: String, at time: Timestamp) -> String {
    "\(prefix)-\(time.description.prefix(19).filter { $0 != ":" })Z"
  }
}
