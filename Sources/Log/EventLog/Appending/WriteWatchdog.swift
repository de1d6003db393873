import Disk
import Observability
import Runtime

extension EventLog {
  /// A number that stays the same while the writer thread is in one write or sync; nil if the thread is idle.
  public var writerStep: UInt64? { shared.writer.currentStep }
}

/// Notices a write or a sync that does not return, as on a frozen file system or a disk that has gone away.
///
/// Such a call returns no error, so the writer thread cannot report the problem. The thread only counts its
/// steps, and the watchdog looks at the count, so appends pay for neither a clock nor a timer.
public final class WriteWatchdog: Sendable {
  /// The number of checks that must find the thread in the same step before a stall is reported. Checks are
  /// counted rather than timed, so that a suspended process is not mistaken for a slow disk.
  private static let checksMaximum = 10

  private struct Observation {
    let step: UInt64
    let since: MonotonicInstant
    var checks = 0
  }

  private struct State {
    /// The step that the last check found; nil if the thread was idle.
    var observation: Observation?
    var isStalled = false
  }

  private let log: EventLog
  private let state = LockedValue(State())

  public init(_ log: EventLog) { self.log = log }

  /// Checks the writer thread, logs the beginning and the end of a stall, and updates the metric. Call this
  /// once a second.
  ///
  /// - Returns: the time for which a write has hung; nil if no write hangs.
  public func check() -> Duration? {
    let shared = log.shared
    let now = log.shared.time.monotonic
    let (stall, wasStalled) = state.withLock { state in
      state.observation = log.writerStep.map { [last = state.observation] step in
        guard var last, last.step == step else { return Observation(step: step, since: now) }
        last.checks += 1
        return last
      }
      let stall = state.observation.flatMap { $0.checks >= Self.checksMaximum ? now.since($0.since) : nil }
      return (stall, exchange(&state.isStalled, with: stall != nil))
    }
    shared.metrics.stalledSeconds.set(stall?.components.seconds ?? 0)
    if stall != nil && !wasStalled {
      shared.logger.error(
        "write to the log does not return",
        ["path": .string(log.path.string), "hint": .string("check the disk; appends wait until it responds")])
    } else if stall == nil && wasStalled {
      shared.logger.info("write to the log has returned", ["path": .string(log.path.string)])
    }
    return stall
  }
}
