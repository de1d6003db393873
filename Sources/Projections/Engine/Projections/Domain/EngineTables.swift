package import Core
package import Database
public import EventLog

/// The offset of the next event in each partition.
public typealias Positions = [PartitionID: Int64]

extension Positions {
  package func reaches(_ goal: Positions) -> Bool { goal.allSatisfy { self[$0.key, default: 0] >= $0.value } }

  /// The number of offsets before these positions, in all partitions.
  var total: Int64 { values.reduce(0, &+) }

  /// Throws `.behind` if tables at these positions need events from before the start of the log.
  func require(start: Positions) throws(EngineError) {
    for first in start.tokens where self[first.partition, default: 0] < first.next.value {
      throw .behind(first.partition, tables: LogOffset(self[first.partition, default: 0]), log: first.next)
    }
  }

  package func distance(to goal: Positions) -> Int {
    goal.reduce(0) { $0 + Int(Swift.max(0, $1.value - self[$1.key, default: 0])) }
  }

  package var tokens: [ConsistencyToken] {
    sorted { $0.key < $1.key }.map { ConsistencyToken($0.key, next: LogOffset($0.value)) }
  }
}

/// The engine's own tables in every store: positions, command replies and failures.
package enum EngineTables {
  package static let schema = Schema("varve", EngineMigrations.migrations)

  /// The retention of command replies for retries, in event time.
  package static let replyRetentionMilliseconds: Int64 = 24 * 60 * 60 * 1000
  /// Expired replies are deleted at offsets divisible by this interval, so that a replay deletes them at the
  /// same events.
  static let pruningInterval: Int64 = 1024

  // MARK: Positions

  /// Locks a partition's position until the end of the transaction, which excludes other writers, and returns
  /// it.
  static func lockPosition(
    _ partition: PartitionID, _ tables: Tables
  ) async throws(DatabaseError) -> Int64 {
    try tables.writer.write(
      """
      INSERT INTO varve_positions (topic, partition, next_offset) VALUES (?1, ?2, 0)
      ON CONFLICT (topic, partition) DO UPDATE SET next_offset = varve_positions.next_offset
      """, partition.topic.text, partition.index)
    guard let position = try await position(partition, tables.reader) else {
      throw .inconsistent(reason: "the position of \(partition) is missing after it was written")
    }
    return position
  }

  /// Returns the next offset of a partition; nil if no event was ever applied.
  static func position(
    _ partition: PartitionID, _ tables: TableReader
  ) async throws(DatabaseError) -> Int64? {
    try await tables.first(
      "SELECT next_offset FROM varve_positions WHERE topic = ?1 AND partition = ?2",
      partition.topic.text, partition.index
    ) { row throws(DatabaseError) in try row.take() }
  }

  /// Returns the next offset of each partition.
  static func positions(
    of partitions: [PartitionID], _ tables: TableReader
  ) async throws(DatabaseError) -> Positions {
    var positions = Positions(uniqueKeysWithValues: partitions.map { ($0, 0) })
    for topic in Set(partitions.map(\.topic)) {
      let rows = try await tables.rows(
        "SELECT partition, next_offset FROM varve_positions WHERE topic = ?1", topic.text
      ) { row throws(DatabaseError) in (PartitionID(topic, try row.take()), try row.take(Int64.self)) }
      for (partition, next) in rows where positions[partition] != nil { positions[partition] = next }
    }
    return positions
  }

  /// The error for shared tables that lack events which they once had. Queries would miss changes that were
  /// acknowledged, revocations among them, and later events would hide the loss.
  static func lostCommits(of topic: TopicName) -> DatabaseError {
    .damaged(
      target: "the read model of \(topic)", findings: ["the database has lost commits, as after a restore"])
  }

  static func setPosition(
    _ partition: PartitionID, _ next: Int64, _ tables: TableWriter
  ) throws(DatabaseError) {
    try tables.write(
      "UPDATE varve_positions SET next_offset = ?3 WHERE topic = ?1 AND partition = ?2",
      partition.topic.text, partition.index, next)
  }

  // MARK: Replies

  /// The stored reply of a command.
  package struct StoredReply: Sendable {
    package let partition: Int
    package let nextOffset: Int64
    package let reply: ByteBuffer
  }

  package static func storedReply(
    _ command: ByteBuffer, _ tables: TableReader
  ) async throws(DatabaseError) -> StoredReply? {
    try await storedReplies(to: [command], tables)[command]
  }

  package static func storedReplies(
    to commands: Set<ByteBuffer>, _ tables: TableReader
  ) async throws(DatabaseError) -> [ByteBuffer: StoredReply] {
    try await tables.lookUp(
      commands, with: "SELECT partition, next_offset, reply FROM varve_answers WHERE command = ?1"
    ) { row throws(DatabaseError) in
      StoredReply(partition: try row.take(), nextOffset: try row.take(), reply: try row.take())
    }
  }

  package static func write(_ record: EngineRecord, _ tables: TableWriter) throws(DatabaseError) {
    switch record {
    case .reply(let reply, let command, let position):
      try tables.write(
        """
        INSERT INTO varve_answers (command, partition, next_offset, time, reply) VALUES (?1, ?2, ?3, ?4, ?5)
        ON CONFLICT (command) DO NOTHING
        """, command, position.partition, position.offset + 1, position.time, reply)
    case .pruning(let position):
      try tables.write(
        "DELETE FROM varve_answers WHERE partition = ?1 AND time < ?2",
        position.partition, position.time - replyRetentionMilliseconds)
    }
  }

  /// True if expired replies are deleted at this event.
  static func isPruned(at position: EventPosition) -> Bool { position.offset % pruningInterval == 0 }

  // MARK: Failures

  package static func recordFailure(_ failure: ProjectionFailure, _ tables: TableWriter) throws(DatabaseError)
  {
    try tables.write(
      """
      INSERT INTO varve_failures (topic, partition, failed_offset, cause, time) VALUES (?1, ?2, ?3, ?4, ?5)
      ON CONFLICT (topic, partition) DO UPDATE
      SET failed_offset = excluded.failed_offset, cause = excluded.cause, time = excluded.time
      """, failure.partition.topic.text, failure.partition.index, failure.offset.value, failure.cause,
      failure.time)
  }

  static func clearFailure(_ partition: PartitionID, _ tables: TableWriter) throws(DatabaseError) {
    try tables.write(
      "DELETE FROM varve_failures WHERE topic = ?1 AND partition = ?2", partition.topic.text,
      partition.index)
  }
}

extension TableReader {
  package func positions() async throws(DatabaseError) -> Positions {
    let found = try await rows("SELECT topic, partition, next_offset FROM varve_positions") {
      row throws(DatabaseError) in
      (try row.takePartition(), try row.take(Int64.self))
    }
    return Positions(found, uniquingKeysWith: max)
  }

  /// The events at which the tables have stopped, at most one in each partition.
  package func failures() async throws(DatabaseError) -> [ProjectionFailure] {
    try await rows("SELECT topic, partition, failed_offset, cause, time FROM varve_failures") {
      row throws(DatabaseError) in
      ProjectionFailure(
        partition: try row.takePartition(), offset: LogOffset(try row.take()), cause: try row.take(),
        time: try row.take())
    }
  }
}

extension SQLRow {
  package mutating func takePartition() throws(DatabaseError) -> PartitionID {
    let name = "\(try take(String.self))-\(try take(Int.self))"
    guard let partition = PartitionID(directoryName: name) else {
      throw .inconsistent(reason: "\(name) is not a partition")
    }
    return partition
  }
}
