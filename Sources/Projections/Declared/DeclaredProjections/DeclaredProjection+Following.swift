import Core
import Database
public import EventLog
import Projections
public import Publishing
import Runtime

extension DeclaredProjection {
  /// Computing the lag costs too much for each read.
  private static let lagCheckInterval = Duration.milliseconds(100)
  /// The time for the tables to commit the changes that their topic already has.
  private static let commitWait = Duration.seconds(2)

  public func condition(following table: String?) -> TablesCondition {
    let now = context.time.monotonic
    let known = state.withLock { state -> TablesCondition? in
      guard let tables = state.served else { return state.buildFailure == nil ? .behind : .stopped }
      let commit = tables.commit
      if state.live.failure != nil || commit.state.failure != nil || commit.state.loss != nil {
        return .stopped
      }
      // The first step of new tables compares them with their topics.
      if table != nil && !tables.isObserved && state.runningRevision != commit.state.revision.number {
        return .behind
      }
      guard let check = state.lagCheck, now < check.time.advanced(by: Self.lagCheckInterval) else {
        return nil
      }
      return check.isBehind ? .behind : .running
    }
    if let known { return known }
    let condition = TablesCondition(partitionStatuses)
    state.withLock { $0.lagCheck = (now, condition == .behind) }
    return condition
  }

  public func waitForChange(from version: TablesVersion, timeout: Duration) async {
    _ = await wait(atMost: timeout) { $0.served?.commit.version != version }
  }

  /// Changes reach the topic before the tables commit them. So this notes the end of the topic, and waits for the tables to get there.
  /// A later snapshot with the topic's stamp differs from that end only by changes that the topic has by then.
  public func locator(of table: String, in changes: Partition) async throws -> SnapshotLocator {
    let start = changes.extent().end
    let mark = try await changes.record(before: start).map(ChangeMark.init(after:)) ?? ChangeMark()
    _ = try await version(atLeast: mark.positions.tokens, timeout: Self.commitWait)
    let place = ConsistencyToken(changes.id, next: start).text(in: context.log)
    return { tables, version in
      func value(_ name: String) async throws -> String {
        try await tables.first("SELECT value FROM varve_state WHERE name = ?1", name) {
          row throws(DatabaseError) in
          try row.take(ByteBuffer.self).utf8Text
        } ?? ""
      }
      let stamp = try await value(TablesState.Key.changes(of: table))
      if stamp.isEmpty { return nil }
      // A comparison that finds no differences leaves the former stamp in the topic.
      if mark.stamp != stamp, try await value(TablesState.Key.compared(table)) != place { return nil }

      var search = SnapshotSearch(from: start, stamp: stamp, positions: Positions(of: version.positions))
      let end = changes.extent().end
      var subscription = try await changes.subscribe(from: .offset(start))
      while subscription.nextOffset < end {
        guard let batch = try await subscription.nextIfAny(),
          search.pass(try batch.records().map { ($0.offset, $0.record) })
        else { return nil }
      }
      return search.offset
    }
  }
}

/// The search for the offset that separates the changes which a snapshot has from those which it lacks.
struct SnapshotSearch {
  private(set) var offset: LogOffset
  private let stamp: String
  private let positions: Positions

  init(from start: LogOffset, stamp: String, positions: Positions) {
    (offset, self.stamp, self.positions) = (start, stamp, positions)
  }

  /// Takes the records of the next append. Returns false if there is no such offset.
  mutating func pass(_ records: [(offset: Int64, record: Record)]) -> Bool {
    // The records of a comparison, whose mark counts no changes, leave out the states between two positions.
    guard let mark = records.last.map({ ChangeMark(after: $0.record) }), mark.stamp == stamp,
      mark.places.values.contains(where: { $0.count > 0 })
    else { return false }
    for (index, record) in records {
      guard let at = PublishedChange(record).flatMap({ ConsistencyToken($0.at) }) else { return false }
      if at.next.value > positions[at.partition, default: 0] { continue }
      // With `@order free`, a follower may have applied the partitions in another order than the leader.
      guard index == offset.value else { return false }
      offset = offset.advanced(by: 1)
    }
    return true
  }
}

extension Positions {
  init(of tokens: [ConsistencyToken]) {
    self.init(tokens.map { ($0.partition, $0.next.value) }, uniquingKeysWith: Swift.max)
  }
}
