package import EventLog
package import Observability
package import Runtime

/// Keeps the backup of a leader's log less than a second behind, as one more replica. No write waits for the shipper.
package final class LogShipper: Sendable {
  /// The time between two rounds. With pruning, that makes fewer than three requests a second.
  package static let interval = Duration.milliseconds(750)
  /// A failure is reported once the backup is this far behind.
  private static let patience = Duration.seconds(10)
  private static let contentPatience = Duration.seconds(600)
  private static let flushTimeout = Duration.seconds(2)

  private struct State {
    /// The last instants before which the backup has all records, and all content. Nil until the node ships.
    var recordsAt, contentAt: MonotonicInstant?
    var failure: String?
    /// True if another attempt cannot end the failure.
    var isRefused = false
    var retryAt = MonotonicInstant(nanoseconds: 0)
    var backoff = Backoff(.seconds(1), upTo: .seconds(10))
    /// The numbers of attempts that have begun and ended.
    var begun = 0
    var ended = 0
    var newPoint: Manifest?
    var wantsPoint = false
  }

  private let log: EventLog
  private let source: any ShippingSource
  private let bytesPerSecond: Int
  private let loop: EventLoop
  private var time: any TimeSource { loop.time }
  private let logger: Logger
  private let state = LockedValue(State())
  private let wakeups = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

  package init(
    of log: EventLog, source: any ShippingSource, bytesPerSecond: Int, on loop: EventLoop, logger: Logger
  ) {
    self.log = log
    self.source = source
    self.bytesPerSecond = bytesPerSecond
    self.loop = loop
    self.logger = logger
  }

  // MARK: Status

  /// The time by which the records and the content in the backup may be behind; nil until the node ships.
  package var lag: (records: Duration, content: Duration)? {
    let now = time.monotonic
    return state.withLock { state in
      guard let records = state.recordsAt, let content = state.contentAt else { return nil }
      return (now.since(records), now.since(content))
    }
  }

  /// The reason why an operator has to look at the backup.
  package var problem: String? {
    guard let lag else { return nil }
    let (failure, isRefused) = state.withLock { ($0.failure, $0.isRefused) }
    if isRefused || lag.records >= Self.patience {
      let cause = failure ?? "its location is slow, or does not respond"
      return "the backup is \(lag.records.components.seconds) s behind the log: \(cause)"
    }
    guard lag.content >= Self.contentPatience else { return nil }
    return "the content of files in the backup is \(lag.content.components.seconds) s behind the log; "
      + "raise backup.rate if the location can take more"
  }

  /// True if the next point should not wait for its time.
  package var wantsPoint: Bool { state.withLock { $0.wantsPoint } }

  // MARK: Requests

  /// Tells the shipper of a new point in its location.
  package func note(_ point: Manifest) {
    var header = point
    header.entries = []
    state.withLock {
      $0.newPoint = header
      $0.wantsPoint = false
      $0.retryAt = MonotonicInstant(nanoseconds: 0)
    }
    wakeups.continuation.yield()
  }

  /// Ships now, before records are deleted or the node stops. It waits only briefly, and not at all for a location that has failed.
  package func flush() async {
    let (begun, isWorking) = state.withLock { ($0.begun, $0.recordsAt != nil && $0.failure == nil) }
    guard isWorking, lag?.records ?? .zero < Self.patience else { return }
    wakeups.continuation.yield()
    // A cancelled caller has nothing to wait for.
    try? await loop.poll(until: time.monotonic.advanced(by: Self.flushTimeout)) { [state] in
      state.withLock { $0.ended <= begun }
    }
  }

  // MARK: Shipping

  /// Throws if the log is behind a backup, since such a log must take no writes.
  package func requireCurrent(_ head: BackupHead, at location: String) async throws {
    let continuity = try await Continuity(of: log, after: head.manifest)
    if case .isSetBack = continuity, let refusal = continuity.refusal(at: location) { throw refusal }
  }

  /// Ships until the task is cancelled. Throws if the node turns out to have been set back.
  ///
  /// - Parameter open: runs its argument with the repository.
  package func run(open: ((BackupRepository) async throws -> Void) async throws -> Void) async throws {
    state.withLock {
      $0.recordsAt = time.monotonic
      $0.contentAt = time.monotonic
    }
    do {
      try await open { repository in
        try await withThrowingTaskGroup(of: Void.self) { group in
          group.addTask { [self] in try await loop.run { try await self.tick() } }
          defer { group.cancelAll() }
          try await ship(to: repository)
        }
      }
    } catch let error where !Task.isCancelled && !Continuity.showsSetBack(error) {
      // The configuration of the location is wrong.
      fail(error, isRefused: true)
    }
  }

  private func tick() async throws(CancellationError) {
    while true {
      wakeups.continuation.yield()
      try await loop.sleep(for: Self.interval)
    }
  }

  private func ship(to repository: BackupRepository) async throws {
    var session: ShippingSession?
    for await _ in wakeups.stream where time.monotonic >= state.withLock({ $0.retryAt }) {
      let began = time.monotonic
      let point = state.withLock { state in
        state.begun += 1
        return state.newPoint.take()
      }
      defer { state.withLock { $0.ended += 1 } }
      if let point, session?.note(point) != true { session = nil }
      // Only a session that has just read the head can be sure that the backup needs a point.
      let isNew = session == nil
      do {
        if isNew { session = try await connect(to: repository) }
        try await session?.runRound()
        if let session { record(session, began: began) }
      } catch let error where !Task.isCancelled && !Continuity.showsSetBack(error) {
        session = nil
        fail(error, isRefused: isNew && error is PointNeeded)
      }
    }
  }

  /// Returns nil if the backup needs a point first.
  private func connect(to repository: BackupRepository) async throws -> ShippingSession? {
    // The head is read first. A leader that has been replaced then fails at the barrier, instead of finding the backup ahead.
    guard let head = try await repository.head() else {
      state.withLock {
        $0.failure =
          "\(repository.location) has no point that the log could continue; unless one is being made, run `varve backup create`"
        if $0.newPoint == nil { $0.retryAt = time.monotonic.advanced(by: $0.backoff.next()) }
      }
      return nil
    }
    let continuity = try await Continuity(of: log, after: head.manifest)
    if let refusal = continuity.refusal(at: repository.location) {
      if case .isSetBack = continuity { throw refusal }
      fail(refusal, isRefused: true)
      return nil
    }
    return ShippingSession(
      after: head, in: repository, log: log, source: source, bytesPerSecond: bytesPerSecond)
  }

  private func record(_ session: ShippingSession, began: MonotonicInstant) {
    if let cause = session.skippedContent {
      logger.info("content left to the next point", ["cause": .string(cause)])
    }
    let failure = session.omissions.first
    let former = state.withLock { state in
      if failure == nil { state.recordsAt = began }
      if session.hasAllContent { state.contentAt = began }
      state.wantsPoint = session.wantsPoint
      state.isRefused = false
      state.backoff.reset()
      return exchange(&state.failure, with: failure)
    }
    if former != nil && failure == nil { logger.info("backup follows the log") }
  }

  private func fail(_ error: any Error, isRefused: Bool) {
    let cause = "\(error)"
    let former = state.withLock { state in
      state.isRefused = isRefused
      if isRefused && error is PointNeeded { state.wantsPoint = true }
      if state.newPoint == nil { state.retryAt = time.monotonic.advanced(by: state.backoff.next()) }
      return exchange(&state.failure, with: cause)
    }
    if former != cause { logger.warning("shipping to the backup failed", ["cause": .string(cause)]) }
  }
}
