import Core
public import Database
public import Projections

/// The views have no ciphertext and no keys, and nothing of invitations, tokens or federation.
extension SyncDomain: PublishedProjection {
  public func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation] {
    [Self.spaces, Self.records, Self.files]
  }

  private static let space = ViewColumn.uuid("space_id", of: "s.space_id", "The ID of the space.")
  private static let cursor = ViewColumn.integer("cursor", of: "t.cursor", "The cursor of its last change.")

  private static let spaces = Relation(
    view: "sync_spaces", key: ["space_id"], from: "spaces s", summary: "Every space.",
    [
      space,
      .text("client_id", "The application that created it."),
      .flag("is_shared", if: "root_public_key IS NOT NULL", "0 for the personal space of a user."),
      .integer("cursor", "The cursor of its last change."),
      .integer("key_generation", "The epoch of its key."),
      .integer("membership_entries", of: "members", "The length of its membership log."),
      .text("home_server", "The server that has the space, if that is another one.").nullable,
      .time("created", of: "created_ms", "The time of creation."),
    ])

  // No index has the text of an ID. With the join, a condition on the space reads all spaces instead of all records.
  private static let records = Relation(
    view: "sync_records", key: ["space_id", "record_id"],
    from: "spaces s CROSS JOIN records t WHERE t.space_id = s.space_id",
    summary: "The records, without their encrypted content.",
    [
      space, .uuid("record_id", "The ID of the record."), cursor,
      .integer(
        "size", of: "CAST(coalesce(length(content), 0) AS BIGINT)", "The size of the encrypted content."),
      .flag("is_deleted", if: "length(content) IS NULL", "1 if it was deleted."),
    ])

  private static let files = Relation(
    view: "sync_files", key: ["space_id", "file_id"],
    from: "spaces s CROSS JOIN files t WHERE t.space_id = s.space_id",
    summary: "The files that belong to records.",
    [
      space, .uuid("file_id", "The ID of the file."), .uuid("record_id", "The ID of its record."), cursor,
      .integer("size", "The size of the encrypted content."),
      .flag("is_deleted", if: "wrapped_key IS NULL", "1 if it was deleted."),
    ])

  public func changeRule(of view: Relation) -> ChangeRule<SyncEvent> {
    let isSpaces = view.name == Self.spaces.name
    let isFiles = view.name == Self.files.name
    var rule = ChangeRule<SyncEvent>(group: view.key) { event, _, tables throws(DatabaseError) in
      guard let space = event.changedSpace else { return [] }
      if isSpaces { return [[Self.text(space)]] }
      return try await Self.changedIDs(ofFiles: isFiles, in: space, event, tables)?.map {
        [Self.text(space), Self.text($0)]
      }
    }
    rule.query = view.query.map { all in
      ViewDialect.both { sql in
        let condition = isSpaces ? "WHERE" : "AND t.\(view.key[1]) = \(sql.parameter(2)) AND"
        return "\(sql == .sqlite ? all.sqlite : all.postgres) \(condition) s.space_id = \(sql.parameter(1))"
      }
    }
    rule.parameter = { String(sqlValue: $0).flatMap { UUID($0) }.sqlValue }
    return rule
  }

  private static func text(_ id: ByteBuffer) -> SQLValue { (UUID(bytes: id.readable)?.text()).sqlValue }

  private static func changedIDs(
    ofFiles isFiles: Bool, in space: ByteBuffer, _ event: SyncEvent, _ tables: TableReader
  )
    async throws(DatabaseError) -> [ByteBuffer]?
  {
    switch event {
    case .pushed(let event): return isFiles ? event.deletedFiles.map(\.fileID) : event.records.map(\.recordID)
    case .fileRecorded(let event): return isFiles ? [event.fileID] : []
    // After an accepted loss of events, a new space may have entries already.
    case .cursorsRenewed, .spaceCreated, .personalSpaceCreated:
      let maximum = ChangeRule<SyncEvent>.groupsMaximum
      let ids = try await tables.rows(
        isFiles
          ? "SELECT file_id FROM files WHERE space_id = ?1 LIMIT ?2"
          : "SELECT record_id FROM records WHERE space_id = ?1 LIMIT ?2",
        space, maximum
      ) { row throws(DatabaseError) in try row.take(ByteBuffer.self) }
      return ids.count < maximum ? ids : nil
    default: return []
    }
  }
}
