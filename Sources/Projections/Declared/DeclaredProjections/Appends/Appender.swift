import Core
import Database
import Declarations
import EventFields
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// Serves the appends of clients on the owner, between the steps in which the tables in use follow the log.
///
/// A round takes the waiting requests, appends their events as one batch, and responds. The tables have all earlier rounds by then,
/// including those of former owners, so they know each receipt and each version.
///
/// `@unchecked Sendable`: confined to the loop of the tables.
final class Appender: @unchecked Sendable {
  /// The log has not confirmed a round. The tables are as they were.
  private struct Unconfirmed: Error { let cause: LogError }

  private let projection: DeclaredProjection
  private let applier: TablesApplier
  private let counts: ProjectionCounts
  /// The end of all earlier rounds; nil until this node serves its first one.
  private var end: Positions?

  private var log: EventLog { projection.context.log }

  init(of projection: DeclaredProjection, _ applier: TablesApplier) {
    self.projection = projection
    self.applier = applier
    self.counts = projection.context.engine.metrics.counts(of: projection.name)
    applier.appends = projection.appends
  }

  /// Returns false if the tables should take a step before the next round.
  func serveRound() async throws -> Bool {
    try Task.checkCancellation()
    let revision = applier.state.revision
    guard !projection.appends.isEmpty, projection.decides(by: revision),
      revision.guardedFrom != nil || applier.claim?.isWhole != false
    else { return false }
    if end == nil || revision.guardedFrom != nil {
      let partitions = try revision.partitions(in: log).filter { applier.applies($0.id) }
      end = Positions(partitions.map { ($0.id, $0.nextOffset.value) }, uniquingKeysWith: max)
    }
    guard applier.state.positions.reaches(end ?? [:]), revision.guardedFrom == nil || !applier.readsAhead
    else { return false }
    try await applier.reconcileChanges()
    // A pause waits for the round, and then finds tables that have all accepted events.
    try await applier.store.loop.runUncancelled { [self] in
      var groups = Array(Dictionary(grouping: projection.appends.take(), by: \.partition))
      defer { for (_, requests) in groups { respond(to: requests) { _ in .success(nil) } } }
      while let (partition, requests) = groups.popLast() { try await serve(requests, for: partition) }
    }
    return revision.guardedFrom != nil
  }

  private func serve(_ requests: [PendingAppend], for partition: PartitionID) async throws {
    func refuse(_ code: AppendRequest.Refusal.Code, _ message: String) {
      respond(to: requests) { _ in .success(.refused(.init(code, message))) }
    }
    guard applier.applies(partition) else { return respond(to: requests) { _ in .success(nil) } }
    guard let input = applier.declaration.inputs.first(where: { $0.topic == partition.topic }),
      input.format == .json
    else {
      return refuse(.invalid, "the projection does not read JSON from the topic \(partition.topic)")
    }
    let empty = AppendDraft(
      partition, input, at: projection.context.time.wall.milliseconds,
      erased: projection.context.history.withLock { $0.erasedReceipts },
      within: allowance(for: requests, in: partition), claims: applier.claims.all, in: log)
    // Events that are in the log count, even if the tables fail afterwards and have to apply them again.
    var outcomes: [AppendRequest.Outcome]?
    var storedBytes: [Int: Int] = [:]
    defer {
      if let outcomes {
        charge(requests, outcomes, storedBytes)
        if input.isGuarded { count(requests, outcomes) }
        respond(to: requests) { .success(outcomes[$0]) }
      }
    }
    do {
      if input.isGuarded {
        try await applier.commit(requests, empty, of: projection) { draft, offset in
          outcomes = try await append(draft, at: offset)
          storedBytes = draft.bytesByRequest
        }
      } else {
        var draft = empty
        try await applier.store.write(orThrow: { $0 as any Error }) { tables in
          if applier.store.isPostgres { try await applier.requireKnownPositions(tables) }
          try await draft.prepare(for: requests, reading: tables.reader)
        }
        for request in requests { draft.add(request) }
        outcomes = try await append(draft, at: nil)
      }
    } catch let error as Unconfirmed {
      end = nil
      switch error.cause {
      case .notLeader, .conflict: respond(to: requests) { _ in .success(nil) }
      case .notAllowed(let reason):
        // The tables with the projection's own guard may still be on their way.
        let owner = try? log.topic(partition.topic).settings.guardedBy
        refuse(owner == nil || owner == projection.name.text ? .unavailable : .invalid, reason)
      default: respond(to: requests) { _ in .failure(error.cause) }
      }
      // After a conflict, too, the partition has no writer on this node.
      if try log.partition(partition).isWrittenByAllNodes { throw OwnershipLost() }
    } catch let error as OwnershipLost {
      if outcomes == nil { respond(to: requests) { _ in .success(nil) } }
      throw error
    } catch let error as DeclaredProjectionError where outcomes == nil {
      projection.update { $0.guardFailure = (error, projection.context.time.monotonic) }
      refuse(.unavailable, "the tables have reached a limit")
    } catch {
      if outcomes == nil { refuse(.unavailable, "the tables cannot be written now") }
      throw error
    }
  }

  private func allowance(for requests: [PendingAppend], in partition: PartitionID) -> AppendDraft.Allowance {
    let now = projection.context.time.monotonic
    // A topic that has been deleted fails the append itself.
    var allowance = AppendDraft.Allowance(isFull: (try? log.partition(partition).shortage()) != nil)
    projection.budgets.withLock { budgets in
      for case let user? in requests.map(\.request.endUser) {
        allowance.budgets[user] = budgets.remainingBytes(of: user, at: now)
      }
    }
    return allowance
  }

  /// A request that the rules refuse has cost time too, so it counts.
  ///
  /// - Parameter storedBytes: the size of each accepted request with its claims and decided values, by its index.
  private func charge(
    _ requests: [PendingAppend], _ outcomes: [AppendRequest.Outcome], _ storedBytes: [Int: Int]
  ) {
    let now = projection.context.time.monotonic
    for (index, pending) in requests.enumerated() {
      guard let user = pending.request.endUser else { continue }
      let bytes = max(pending.bytes, storedBytes[index] ?? 0)
      switch outcomes[index] {
      case .appended(_, _, _, isRepeated: true): continue
      case .refused(let refusal) where [.overBudget, .full, .busy].contains(refusal.code): continue
      default: projection.budgets.withLock { $0.charge(bytes, to: user, at: now) }
      }
    }
  }

  private func count(_ requests: [PendingAppend], _ outcomes: [AppendRequest.Outcome]) {
    for (pending, outcome) in zip(requests, outcomes) {
      guard case .refused(let refusal) = outcome else {
        counts.accepted.increment()
        continue
      }
      // A timer that was cancelled at the last moment, or that comes again in a later round, is nobody's mistake.
      if refusal.constraint == DueWork.isDueCheck || pending.isOfNode && refusal.code == .busy { continue }
      counts.refused.increment()
      projection.counts.refusals.withLock { $0[refusal.constraint ?? refusal.code.rawValue, default: 0] += 1 }
    }
  }

  /// - Parameter expected: the offset at which a guard has applied the records.
  private func append(_ draft: AppendDraft, at expected: LogOffset?) async throws -> [AppendRequest.Outcome] {
    do throws(LogError) {
      guard !draft.records.isEmpty else {
        // Without an append, nothing else would show that no other node has become the owner.
        try await log.passBarrier()
        let next = try log.partition(draft.partition).nextOffset
        if let expected, expected != next {
          throw .conflict(draft.partition, expectedNext: expected, next: next)
        }
        return draft.outcomes(from: .zero)
      }
      var options = AppendOptions(expectedNext: expected)
      options.acceptedBy = expected == nil ? nil : projection.name.text
      let began = Tracer.process.now
      let receipt = try await log.partition(draft.partition).append(draft.records, options)
      TracedEvents(draft.records, from: receipt.first.value, of: draft.partition).recordAppend(since: began)
      end?[draft.partition] = receipt.next.value
      return draft.outcomes(from: receipt.first)
    } catch {
      throw Unconfirmed(cause: error)
    }
  }

  private func respond(
    to requests: [PendingAppend], with result: (Int) -> Result<AppendRequest.Outcome?, any Error>
  ) {
    EventLoop.coalescingWakeups {
      for (index, request) in requests.enumerated() { request.waiter.resume(returning: result(index)) }
    }
  }
}
