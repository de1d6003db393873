public import Bangumi
public import MySQL

/// The table `chii_timeline` in MySQL, and the positions up to which messages have become its rows.
public struct MySQLTimeline: Sendable {
  private static let positions = "varve_consumer_positions"

  private let database: MySQLClient

  public init(_ database: MySQLClient) { self.database = database }

  /// Creates the table of positions if it is missing.
  func prepare() async throws {
    try await database.perform { connection throws(MySQLError) in
      _ = try await connection.execute(
        """
        CREATE TABLE IF NOT EXISTS \(Self.positions) (
          consumer VARBINARY(200) NOT NULL, topic VARBINARY(249) NOT NULL, partition_index INT NOT NULL,
          next_offset BIGINT NOT NULL, latest_time BIGINT NOT NULL, topic_timeline BIGINT NOT NULL,
          PRIMARY KEY (consumer, topic, partition_index)) ENGINE=InnoDB
        """)
    }
  }

  // MARK: Messages

  /// Changes the timeline and stores the messages' positions in one transaction. Messages before a stored position are skipped.
  func apply(_ messages: ArraySlice<TimelineMessage>, consumer: String) async throws {
    try await database.perform { connection throws(MySQLError) in
      try await connection.execute("BEGIN")
      var positions: [PartitionKey: TimelinePosition] = [:]
      for message in messages {
        let key = PartitionKey(topic: message.topic, index: message.action.partition)
        var position: TimelinePosition
        if let known = positions[key] {
          position = known
        } else {
          position = try await Self.position(of: key, consumer, &connection)
        }
        guard position.advance(past: message.action) else { continue }
        let rules = message.action.rules
        let previous = try await Self.latest(rules.candidate, of: rules.user, &connection)
        try await Self.make(rules.change(after: previous?.entry), of: previous?.id, &connection)
        positions[key] = position
      }
      for (key, position) in positions {
        try await connection.execute(
          "REPLACE INTO \(Self.positions) VALUES (\(connection.literal(consumer)), \(connection.literal(key.topic)), \(key.index), \(position.next), \(position.time), \(position.topicTimeline))"
        )
      }
      try await connection.execute("COMMIT")
    }
  }

  private struct PartitionKey: Hashable {
    let topic: String
    let index: Int
  }

  private static func position(
    of partition: PartitionKey, _ consumer: String, _ connection: inout MySQLConnection
  ) async throws(MySQLError) -> TimelinePosition {
    let rows = try await connection.query(
      """
      SELECT next_offset, latest_time, topic_timeline FROM \(positions) WHERE consumer = \(connection.literal(consumer))
      AND topic = \(connection.literal(partition.topic)) AND partition_index = \(partition.index) FOR UPDATE
      """)
    guard let row = rows.first, row.count == 3, let next = row[0].flatMap({ Int64($0) }),
      let time = row[1].flatMap({ Int64($0) }), let topicTimeline = row[2].flatMap({ Int64($0) })
    else { return TimelinePosition() }
    return TimelinePosition(next: next, time: time, topicTimeline: topicTimeline)
  }

  // MARK: Calls

  /// Changes the timeline by an action of the gRPC service.
  public func apply(_ rules: TimelineServiceRules, of user: Int64) async throws {
    try await database.perform { connection throws(MySQLError) in
      try await connection.execute("BEGIN")
      let latest = try await Self.latest(of: user, where: "", &connection)
      try await Self.make(rules.change(after: latest?.entry), of: latest?.id, &connection)
      try await connection.execute("COMMIT")
    }
  }

  // MARK: Rows

  private static func latest(
    _ candidate: TimelineRules.Candidate?, of user: Int64, _ connection: inout MySQLConnection
  ) async throws(MySQLError) -> (id: Int64, entry: TimelineEntry)? {
    guard let candidate else { return nil }
    let type = candidate.type.map { " AND tml_type = \($0)" } ?? ""
    return try await latest(of: user, where: " AND tml_cat = \(candidate.category)\(type)", &connection)
  }

  private static func latest(
    of user: Int64, where condition: String, _ connection: inout MySQLConnection
  ) async throws(MySQLError) -> (id: Int64, entry: TimelineEntry)? {
    let rows = try await connection.namedRows(
      """
      SELECT tml_id, tml_cat, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline
      FROM chii_timeline WHERE tml_uid = \(user)\(condition) ORDER BY tml_id DESC LIMIT 1
      """)
    guard let row = rows.first else { return nil }
    func number(_ name: String) throws(MySQLError) -> Int64 {
      guard let number = row[name].flatMap({ Int64($0) }) else {
        throw .malformed("chii_timeline.\(name) is not a number")
      }
      return number
    }
    let entry = TimelineEntry(
      user: user, category: try number("tml_cat"), type: try number("tml_type"),
      related: row["tml_related"] ?? "",
      memo: row["tml_memo"] ?? "", isBatch: try number("tml_batch") != 0, source: try number("tml_source"),
      createdAt: try number("tml_dateline"))
    return (try number("tml_id"), entry)
  }

  private static func make(
    _ change: TimelineRules.Change, of row: Int64?, _ connection: inout MySQLConnection
  ) async throws(MySQLError) {
    switch change {
    case .none: break
    case .insert(let entry):
      let related = connection.literal(entry.related)
      let memo = connection.literal(entry.memo)
      try await connection.execute(
        """
        INSERT INTO chii_timeline (tml_uid, tml_cat, tml_type, tml_related, tml_memo, tml_img, tml_batch, tml_source,
          tml_replies, tml_dateline)
        VALUES (\(entry.user), \(entry.category), \(entry.type), \(related), \(memo), '', \(entry.isBatch ? 1 : 0),
          \(entry.source), 0, \(entry.createdAt))
        """)
    case .update(let memo, let source, let isBatch):
      guard let row else { preconditionFailure("only an existing row is updated") }
      try await connection.execute(
        """
        UPDATE chii_timeline SET tml_memo = \(connection.literal(memo)), tml_source = \(source),
          tml_batch = \(isBatch ? 1 : 0) WHERE tml_id = \(row)
        """)
    }
  }
}
