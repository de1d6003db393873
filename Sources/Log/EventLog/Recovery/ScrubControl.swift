public import Runtime

/// The pace and the progress of a scrubber, which an operator can change and watch while it runs.
public final class ScrubControl: Sendable {
  public struct Pass: Sendable {
    public let began: Timestamp
    /// The time at which the pass ended; nil while it is running.
    public fileprivate(set) var ended: Timestamp?
    /// The number of records or stripes to read, as of the beginning of the pass.
    public let total: Int
    public fileprivate(set) var done = 0
    public fileprivate(set) var bytes = 0
  }

  public struct Status: Sendable {
    public fileprivate(set) var bytesPerSecond: Int
    public fileprivate(set) var isPaused = false
    /// The latest pass of this process.
    public fileprivate(set) var pass: Pass?
    /// The time of the latest complete pass, if one is known.
    public fileprivate(set) var lastSuccess: Timestamp?
  }

  /// The longest time until a scrubber notices a change.
  private static let reactionSeconds = 1.0

  private let state: LockedValue<Status>
  private let time: any TimeSource

  public init(bytesPerSecond: Int, time: any TimeSource) {
    precondition(bytesPerSecond > 0)
    state = LockedValue(Status(bytesPerSecond: bytesPerSecond))
    self.time = time
  }

  public var status: Status { state.withLock { $0 } }

  /// Changes the pace of the scrubber. An argument that is nil leaves its setting unchanged.
  public func change(bytesPerSecond: Int? = nil, isPaused: Bool? = nil) {
    precondition(bytesPerSecond ?? 1 > 0)
    state.withLock { status in
      status.bytesPerSecond = bytesPerSecond ?? status.bytesPerSecond
      status.isPaused = isPaused ?? status.isPaused
    }
  }

  // MARK: For the scrubber

  public func beginPass(total: Int) { state.withLock { $0.pass = Pass(began: time.wall, total: total) } }

  public func advance(by count: Int, bytes: Int) {
    state.withLock { status in
      status.pass?.done += count
      status.pass?.bytes += bytes
    }
  }

  public func endPass() {
    state.withLock { status in
      status.pass?.ended = time.wall
      status.lastSuccess = time.wall
    }
  }

  /// Records a complete pass of an earlier process.
  public func recallSuccess(at time: Timestamp?) {
    state.withLock { $0.lastSuccess = $0.lastSuccess ?? time }
  }

  /// Waits for as long as reading `bytes` may take. Returns false if the task was cancelled.
  public func pace(bytes: Int, secondsMinimum: Double = 0) async -> Bool {
    var waited = 0.0
    while true {
      let left = max(secondsMinimum, Double(bytes) / Double(status.bytesPerSecond)) - waited
      if left <= Self.reactionSeconds { return await sleep(seconds: max(left, 0)) }
      guard await sleep(seconds: Self.reactionSeconds) else { return false }
      waited += Self.reactionSeconds
    }
  }

  /// Waits until the scrubber is not paused. Returns false if the task was cancelled.
  public func waitWhilePaused() async -> Bool {
    while status.isPaused {
      guard await sleep(seconds: Self.reactionSeconds) else { return false }
    }
    return !Task.isCancelled
  }

  private func sleep(seconds: Double) async -> Bool {
    do { try await time.sleep(for: .seconds(seconds)) } catch { return false }
    return !Task.isCancelled
  }
}
