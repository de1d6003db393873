package import EventLog
package import Features
import Observability
package import Projections
import Runtime

/// The schedule by which the old events of one topic are deleted, and its tables are renewed.
package final class TopicHistory: Sendable {
  /// Opens what a trim needs, and returns the service that depends on the events.
  package typealias Preparation = @Sendable (OpenProjections) async throws -> (any HistoryDependent)?

  private enum Work: CaseIterable {
    case check, trim, renewal
  }

  private struct Failure {
    let reason: String
    let count: Int
    let retry: MonotonicInstant
  }

  package let topic: TopicName
  private let projections: @Sendable () throws -> [any Projection]
  private let prepare: Preparation
  private let trims: Hold
  private let scope: FeatureScope
  private let failures = LockedValue<[Work: Failure]>([:])
  /// The start of the log for which all tables are renewed.
  private let renewed = LockedValue<Positions>([:])

  package init(
    of topic: TopicName, trims: Hold, _ scope: FeatureScope,
    projections: @escaping @Sendable () throws -> [any Projection],
    prepare: @escaping Preparation
  ) {
    self.topic = topic
    self.trims = trims
    self.scope = scope
    self.projections = projections
    self.prepare = prepare
  }

  package var problems: [String] {
    failures.withLock { failures in Work.allCases.compactMap { failures[$0]?.reason } }
  }

  package func maintain(_ open: OpenProjections, limit: HistoryLimit?) async {
    if limit == nil { failures.withLock { $0 = $0.filter { $0.key == .renewal } } }
    let log = open.engine.log
    if let limit, scope.mayLead, log.hasTopic(topic) {
      await trim(
        HistoryTrimmer(of: topic, to: limit, in: log, engine: open.engine, projections: projections), open)
    }
    // An error is ignored here, because the projections report a log that cannot be read.
    guard !open.engine.observesTables, open.engine.statuses.contains(where: { $0.partition.topic == topic }),
      let start = try? await log.events.boundedStart(of: topic), start != renewed.withLock({ $0 })
    else { return }
    await attempt(.renewal, Backoff(.seconds(1), upTo: .seconds(600))) {
      for projection in try projections() { try await renew(projection, from: start, open) }
      renewed.withLock { $0 = start }
    }
  }

  /// Renews the tables of a projection. All steps are taken before the next trim, or former tables would pile
  /// up on a node that trims all the time.
  private func renew(_ projection: some Projection, from start: Positions, _ open: OpenProjections)
    async throws
  {
    // Renewal takes up to three steps: the swap of an operator's pending rebuild, this rebuild, and the
    // removal of the former tables.
    for _ in 0..<3 {
      if try await onOwnThread({ try await open.engine.renewTables(of: projection, from: start, on: $0) }) {
        return
      }
      try await open.maintain()
      // Other nodes that share tables in PostgreSQL look for new tables every second, and need time to switch
      // before the former tables are dropped.
      if open.engine.readModels.snapshotStore == nil { try await scope.time.sleep(for: .seconds(2)) }
    }
    throw HistoryObstacle("\(projection.name) has not switched to its rebuilt tables")
  }

  private func trim(_ trimmer: HistoryTrimmer, _ open: OpenProjections) async {
    var due: HistoryTrimmer.Work?
    await attempt(.check, Backoff(.seconds(1), upTo: .seconds(4))) {
      due = try await trimmer.due(dependent: prepare(open))
      if case .trim? = due, trims.isHeld {
        due = nil
        throw HistoryObstacle("a backup is copying the log")
      }
      if due == nil { failures.withLock { $0[.trim] = nil } }
    }
    guard let due else { return }
    // The backoff is long, because an attempt reads all rows several times and may leave records behind.
    await attempt(.trim, Backoff(trimmer.limit.step / 8, upTo: trimmer.limit.age)) {
      let dependent = try await prepare(open)
      try await onOwnThread { try await trimmer.run(due, dependent: dependent, on: $0) }
    }
  }

  private func onOwnThread<Output: Sendable>(_ body: @escaping @Sendable (EventLoop) async throws -> Output)
    async throws
    -> Output
  {
    try await TemporaryEventLoop.with { loop in try await loop.run { try await body(loop) } }
  }

  private func attempt(_ work: Work, _ backoff: Backoff, _ body: () async throws -> Void) async {
    let earlier = failures.withLock { $0[work] }
    if let earlier, scope.time.monotonic < earlier.retry { return }
    do {
      try await body()
      failures.withLock { $0[work] = nil }
    } catch {
      if Task.isCancelled { return }
      let reason = "old \(work == .renewal ? "tables" : "events") of \(topic) are kept: \(error)"
      let count = (earlier?.count ?? 0) + 1
      let retry = scope.time.monotonic.advanced(by: backoff.delay(after: count))
      failures.withLock { $0[work] = Failure(reason: reason, count: count, retry: retry) }
      if reason != earlier?.reason { scope.logger.warning("history held back", ["cause": .string(reason)]) }
    }
  }
}
