import Core
import Database
import EventLog
import Runtime

/// The positions of tables in PostgreSQL that other nodes write. One query serves all partitions.
final class SharedPositions: Sendable {
  /// The shortest time between two queries.
  private static let interval = Duration.milliseconds(5)
  /// The time that a node gets to commit its tables after its append.
  private static let patience = Duration.milliseconds(250)

  private let projection: any Projection
  private let store: Store
  private let partitions: [PartitionID]
  private let time: any TimeSource
  private let mutex = AsyncMutex()
  private let last = LockedValue<(began: MonotonicInstant, positions: Positions)?>(nil)

  init(of projection: any Projection, _ partitions: [PartitionID], in store: Store, time: any TimeSource) {
    self.projection = projection
    self.partitions = partitions
    self.store = store
    self.time = time
  }

  /// Waits up to `patience` for the tables to reach an offset, and returns the offset that they have reached.
  func wait(for end: Int64, in partition: PartitionID) async throws(DatabaseError) -> Int64 {
    let deadline = time.monotonic.advanced(by: Self.patience)
    while true {
      let position = try await read()[partition] ?? 0
      if position >= end || time.monotonic >= deadline { return position }
    }
  }

  func read() async throws(DatabaseError) -> Positions {
    let asked = time.monotonic
    await mutex.lock()
    defer { mutex.unlock() }
    if let (began, positions) = last.withLock({ $0 }) {
      if began > asked { return positions }
      do { try await time.sleep(until: began.advanced(by: Self.interval)) } catch { throw .cancelled }
    }
    let began = time.monotonic
    let positions = try await store.inspect { tables throws(DatabaseError) in
      try await self.projection.observe(reading: tables)
      return try await EngineTables.positions(of: self.partitions, tables)
    }
    last.withLock { $0 = (began, positions) }
    return positions
  }
}
