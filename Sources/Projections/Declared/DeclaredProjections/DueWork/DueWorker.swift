public import Core
import Database
public import Declarations
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// A service that the node's configuration names, and that a `@call` posts its rows to.
public protocol CallTarget: Sendable {
  /// - Parameter id: the idempotency key, which is the same in all attempts.
  func post(_ body: ByteBuffer, id: String) async -> DueWork.Response
}

/// Runs one timer or call while this node owns the projection: the driver of `DueSchedule`. Only the tables in use have workers, so a
/// replay fires no timer and calls nobody.
///
/// `@unchecked Sendable`: confined to the loop of the context.
final class DueWorker: @unchecked Sendable {
  /// The events that a timer has in the guard's queue, and the requests that a call has open.
  private static let timerRowsMaximum = 256
  private static let callRowsMaximum = 16
  /// The number of rows after which the search for the rows of this node's partitions ends.
  private static let foreignRowsMaximum = 16_384
  /// The least time between two looks at the rows. A slow look is followed by a longer pause.
  private static let pauseMinimum = Duration.milliseconds(10)
  /// The interval at which the overdue rows are counted, in milliseconds.
  private static let countInterval: Int64 = 5000
  /// The time for which a failed call is reported if no other call follows.
  private static let failureNotice: Int64 = 600_000

  private let projection: DeclaredProjection
  private let type: String
  private let target: String?
  private var schedule: DueSchedule
  private var status: DueStatus
  /// The outcomes that the schedule has yet to learn. A look that began before an outcome may still list its row.
  private var outcomes: [(DueWork.Row, DueSchedule.Outcome)] = []
  private let endings = ChangeCounter()
  private var revision = 0
  private var nextCount: Int64 = 0
  private var targetFailure: (cause: String, time: Int64)?

  private var context: DeclaredContext { projection.context }
  private var now: Int64 { context.time.wall.milliseconds }

  /// Keeps a worker running for each timer and call of the tables in use, until the task is cancelled.
  static func runAll(of projection: DeclaredProjection) async {
    let context = projection.context
    let types = LockedValue<Set<String>>([])
    await withDiscardingTaskGroup { workers in
      while true {
        let watch = AppendWatch(context.changes)
        for work in projection.live?.declaration.dueWork ?? []
        where types.withLock({ $0.insert(work.type).inserted }) {
          workers.addTask(executorPreference: context.loop) {
            await DueWorker(work, of: projection).run()
            _ = types.withLock { $0.remove(work.type) }
            context.changes.increment()
          }
        }
        do { try await watch.wait(on: context.loop, until: .never) } catch { return }
      }
    }
  }

  private init(_ work: DueWork, of projection: DeclaredProjection) {
    self.projection = projection
    self.type = work.type
    self.target = work.target
    self.schedule = DueSchedule(
      runningMaximum: work.target == nil ? Self.timerRowsMaximum : Self.callRowsMaximum)
    self.status = DueStatus(type: work.type, target: work.target)
  }

  // MARK: Looking for due rows

  /// Returns when a revision has removed the work, and the calls in progress have ended.
  private func run() async {
    await withDiscardingTaskGroup { rows in
      while !Task.isCancelled {
        let changes = AppendWatch(context.changes)
        let tables = projection.state.withLock { $0.served }
        let commit = tables?.commit
        let work = commit?.declaration.dueWork.first { $0.type == type && $0.target == target }
        if commit != nil && work == nil { break }
        do {
          if let tables, let commit, let work, projection.decides(by: commit.state.revision) {
            try await look(at: work, in: tables, commit, starting: &rows, until: changes)
          } else {
            report(nil)
            try await changes.wait(on: context.loop, until: context.time.tick(in: AppendWatch.idleInterval))
          }
        } catch  where !Task.isCancelled {
          // Tables that are being swapped out fail too, and their successors can be read at once.
          guard tables === projection.state.withLock({ $0.served }) else { continue }
          status.obstacle = "its rows cannot be read: \(error)"
          report(status)
          try? await context.time.sleep(for: .seconds(1))
        } catch {
          break
        }
      }
      report(nil)
    }
  }

  /// Starts the rows that are due, and returns when others may be.
  private func look(
    at work: DueWork, in tables: OpenGeneration, _ commit: OpenGeneration.Commit,
    starting group: inout DiscardingTaskGroup,
    until changes: AppendWatch
  ) async throws {
    let began = context.time.monotonic
    let written = RowWatch(
      Set(work.tables.map(RowTagger.tag(of:))), of: tables, in: commit.version.build, context)
    var watch = changes
    watch.add(endings)
    watch.add(written.signal)
    for (row, outcome) in exchange(&outcomes, with: []) { schedule.end(row, with: outcome, at: now) }
    if exchange(&revision, with: commit.state.revision.number) != revision { schedule.forgetFailures() }
    status.obstacle = obstacle(in: commit.state.revision)
    let rows = try await ownRows(of: work, in: tables)
    var nextLook: Int64?
    if status.obstacle == nil {
      let decision = schedule.take(rows, at: now)
      nextLook = decision.nextLook
      for row in decision.start {
        group.addTask(executorPreference: context.loop) { [self] in
          let outcome = await carryOut(row, of: work, in: commit.state.revision)
          outcomes.append((row, outcome))
          endings.increment()
        }
      }
    }
    let nextReport = try await updateStatus(of: work, in: tables, earliest: rows.first?.time)
    let due = min(nextLook ?? .max, nextReport ?? .max)
    try await context.time.sleep(for: max(Self.pauseMinimum, context.time.monotonic.since(began) * 2))
    // The clock may be set meanwhile, so the wait is limited. Its end alone costs no query.
    while !written.hasFired, !watch.hasCounted, due > now {
      let time = min(Duration.milliseconds(due - now), AppendWatch.idleInterval)
      try await watch.wait(on: context.loop, until: context.loop.deadline(in: time))
    }
  }

  /// Returns the earliest rows of this node's partitions. The rows of other owners must not hide them, whatever keeps those rows due.
  private func ownRows(of work: DueWork, in tables: OpenGeneration) async throws -> [DueWork.Row] {
    let wanted = schedule.rowsToRead
    var limit = wanted
    while true {
      let count = limit
      let rows = try await tables.read(isBrief: false) { reader, _, _ throws(DatabaseError) in
        try await work.rows(upTo: count, in: reader)
      }
      let own = rows.filter(owns)
      let hasNextRow = own.last?.time ?? .min > now
      if own.count >= wanted || rows.count < limit || hasNextRow || limit >= Self.foreignRowsMaximum {
        return Array(own.prefix(wanted))
      }
      limit *= 4
    }
  }

  private func owns(_ row: DueWork.Row) -> Bool {
    projection.owns(projection.live?.declaration.partitioning?.index(of: ByteBuffer(row.keyText)) ?? 0)
  }

  private func obstacle(in revision: Revision) -> String? {
    guard let target else { return nil }
    guard context.settings.targets[target] != nil else {
      return "the configuration of this node has no projections.targets.\(target)"
    }
    guard context.history.withLock({ $0.pausesCalls(of: revision, in: context.log) }) else { return nil }
    return "the log was restored or has lost events, so its rows may be outdated; "
      + "check them, and run `varve projections resume \(projection.name)`"
  }

  /// Returns the time at which the status may change by itself.
  private func updateStatus(of work: DueWork, in tables: OpenGeneration, earliest: Int64?) async throws
    -> Int64?
  {
    let limit = now - DueStatus.delayMaximum
    var next = earliest.map { $0 + DueStatus.delayMaximum }
    if let earliest, earliest <= limit {
      if now >= nextCount {
        status.overdueRows = try await tables.read(isBrief: false) { reader, _, _ throws(DatabaseError) in
          try await work.count(dueAt: limit, in: reader)
        }
        nextCount = now + Self.countInterval
      }
      status.overdueSeconds = Int((now - earliest) / 1000)
      next = nextCount
    } else {
      status.overdueRows = 0
      status.overdueSeconds = 0
    }
    if let time = targetFailure?.time, now >= time + Self.failureNotice { targetFailure = nil }
    status.targetFailure = targetFailure?.cause
    status.failedRows = schedule.failedCount
    status.failureCause = schedule.failureCause
    report(status)
    return [next, targetFailure.map { $0.time + Self.failureNotice }].compactMap { $0 }.min()
  }

  private func report(_ status: DueStatus?) { projection.state.withLock { $0.dueStatuses[type] = status } }

  // MARK: One row

  private func carryOut(_ row: DueWork.Row, of work: DueWork, in revision: Revision) async
    -> DueSchedule.Outcome
  {
    do {
      guard let name = work.target, let target = context.settings.targets[name] else {
        return try await append(work.event(for: row), of: row, to: revision)
      }
      // A former owner, or tables that lack the last events, would repeat a call that is done or cancelled.
      guard try await projection.version(atLeast: [], timeout: Failover.waitMaximum).isCurrent,
        owns(row)
      else { return .failed(cause: "the tables are behind the log") }
      let body = try await projection.read(isBrief: false) { reader, _, _ throws(DatabaseError) in
        try await work.request(for: row, in: reader)
      }
      guard let body else { return .done }
      let id = Receipt.digest(
        [revision.event.receiptSalt, work.type, row.keyText, row.idText].map { ByteBuffer($0) })
      var response = await target.post(body, id: "msg_\(id)")
      try Task.checkCancellation()
      record(response, of: name)
      do {
        return try await append(work.event(for: row, response), of: row, to: revision)
      } catch let refusal as AppendRequest.Refusal
        where response.body != nil && [.tooLarge, .rejected].contains(refusal.code)
        && refusal.constraint == nil
      {
        // A refused event makes the call again, so a body that is too large or of another form must not be the cause.
        response.body = nil
        response.failure = "the body of the response is left out: \(refusal.message)"
        return try await append(work.event(for: row, response), of: row, to: revision)
      }
    } catch {
      return .failed(cause: (error as? AppendRequest.Refusal)?.message ?? "\(error)")
    }
  }

  /// Throws a final refusal. It tries until the outcome is known or this node no longer owns the row, so that a response is not lost.
  private func append(_ event: AppendRequest.Event, of row: DueWork.Row, to revision: Revision) async throws
    -> DueSchedule.Outcome
  {
    var request = AppendRequest([event], to: revision.topics[0].text, of: projection.name.text)
    // The guard recognizes the repeated event of a timer by its row. The key of a client has a line break.
    if target != nil { request.idempotencyKey = UUID.random().description }
    var backoff = Backoff(.milliseconds(20), upTo: .seconds(2))
    while owns(row) {
      do {
        switch try await projection.append(request, to: revision.topics[0], isOfNode: true) {
        case .appended: return .done
        case .refused(let refusal): throw refusal
        case nil: break
        }
      } catch let refusal as AppendRequest.Refusal where ![.busy, .unavailable].contains(refusal.code) {
        throw refusal
      } catch {
        projection.counts.logger.debug("appending a due event failed", ["cause": .error(error)])
      }
      try await context.time.sleep(for: backoff.next())
    }
    return .failed(cause: "this node no longer owns the row")
  }

  private func record(_ response: DueWork.Response, of target: String) {
    context.metrics.calls.with(
      projection.name.text, target, response.status.map { "\($0 / 100)xx" } ?? "none"
    ).increment()
    let cause =
      response.status.map { $0 >= 500 ? "it has responded with the status \($0)" : nil } ?? response.failure
    if let cause, targetFailure == nil {
      projection.counts.logger.warning("call failed", ["target": .string(target), "cause": .string(cause)])
    }
    targetFailure = cause.map { ($0, now) }
  }
}
