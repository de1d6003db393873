import Bangumi
import BangumiStore
import Core
import HTTP
import HTTPServer
import JSON

extension RouteTable {
  mutating func addRevisions() {
    let schemas: [RevisionKind: OpenAPISchema] = [
      .person: RevisionSchemas.person, .character: RevisionSchemas.character,
    ]
    for kind in RevisionKind.allCases {
      addRevisions(of: kind.rawValue, schemas[kind] ?? RevisionSchemas.detailed) {
        try await $0.getRevisions(kind)
      } revision: {
        try await $0.getRevision(kind)
      }
    }
    addRevisions(of: "subject", RevisionSchemas.subject) {
      try await $0.getSubjectRevisions()
    } revision: {
      try await $0.getSubjectRevision()
    }
  }

  private mutating func addRevisions(
    of entity: String, _ schema: OpenAPISchema, list: @escaping @Sendable (Call) async throws -> HTTPResponse,
    revision: @escaping @Sendable (Call) async throws -> HTTPResponse
  ) {
    let name = entity.prefix(1).uppercased() + entity.dropFirst()
    get(
      RoutePattern("/revisions/\(entity)s"),
      Group.revisions.operation(
        "get\(name)Revisions", "Revisions of \(entity == "episode" ? "an" : "a") \(entity)"
      )
      .parameter("\(entity)_id", in: .query, EntitySchemas.id, isRequired: true)
      .limit().offset().returnsPage(of: "Revision", RevisionSchemas.revision).refuses(400),
      list)
    get(
      RoutePattern("/revisions/\(entity)s/{revision_id}"),
      Group.revisions.operation("get\(name)RevisionByRevisionId", "A revision with its contents")
        .id("revision_id").returns(schema).refuses(400, 404),
      revision)
  }
}

/// Revisions of persons, characters and episodes, which share a table.
enum RevisionKind: String, CaseIterable {
  case person, character, episode

  /// The values of `rev_type` for this kind.
  var types: [Int64] {
    switch self {
    case .person: [3, 8, 9, 15, 16]
    case .character: [2, 4, 7, 13, 14]
    case .episode: [18, 181, 182, 183, 184, 185]
    }
  }
}

extension Call {
  /// The contents of a revision, by their revision ids, are limited to this size.
  private static let textBytesMaximum = 16 << 20

  private func write(
    _ row: Row, _ creators: [Int64: Row], to writer: inout JSONWriter, data: (inout JSONWriter) -> Void
  ) {
    writer.beginObject()
    writer.member("created_at", time: row.number(.rev_dateline))
    data(&writer)
    writer.member("creator", creator: creators[row.number(.rev_creator)] ?? Row.missing)
    writer.member("summary", row.text(.rev_edit_summary))
    writer.member("id", row.number(.rev_id))
    writer.member("type", row.number(.rev_type))
    writer.endObject()
  }

  // MARK: Persons, characters, episodes

  func getRevisions(_ kind: RevisionKind) async throws -> HTTPResponse {
    let page = try Page(query)
    let id = try Parameter.id(query["\(kind)_id"] ?? "")
    let condition: TableQuery = "FROM chii_rev_history WHERE rev_mid = \(id) AND rev_type IN (\(kind.types))"
    let total = try await tables.count(condition)
    var creators: [Int64: Row] = [:]
    return try await self.page(page, total: total) {
      let rows = try await tables.rows("SELECT * \(condition) ORDER BY rev_id DESC\(page.sql)")
      creators = try await users(rows.map { $0.number(.rev_creator) })
      return rows
    } _: { row, writer in
      write(row, creators, to: &writer) { writer in
        guard kind == .person else { return }
        writer.key("data")
        writer.beginObject()
        writer.endObject()
      }
    }
  }

  func getRevision(_ kind: RevisionKind) async throws -> HTTPResponse {
    let id = try id("revision_id")
    let rows = try await tables.rows(
      """
      SELECT h.*, \(.bytes(.rev_text)) AS rev_text FROM chii_rev_history h JOIN chii_rev_text t ON t.rev_text_id = h.rev_text_id \
      WHERE rev_id = \(id) AND rev_type IN (\(kind.types))
      """)
    guard let row = rows.first else { throw HTTPError.missing() }
    let creators = try await users([row.number(.rev_creator)])
    let contents = Self.contents(row.bytes(.rev_text))
    return json { writer in
      write(row, creators, to: &writer) { writer in
        if contents.isEmpty && kind != .person { return }
        writer.key("data")
        writer.beginObject()
        for member in contents {
          switch member.key {
          case .integer(let key): writer.key("\(key)")
          case .text(let key): writer.key(key)
          }
          write(member.value, kind, to: &writer)
        }
        writer.endObject()
      }
    }
  }

  /// Contents by their revision ids: PHP's serialization, compressed. None if they are malformed.
  private static func contents(_ compressed: ByteBuffer) -> [PHPValue.Member] {
    guard let text = RawDeflate.inflate(compressed, bytesMaximum: textBytesMaximum),
      case .array(let members)? = try? PHPValue(parsing: text)
    else { return [] }
    return members
  }

  private func write(_ content: PHPValue, _ kind: RevisionKind, to writer: inout JSONWriter) {
    func text(_ name: String) -> String { content[name]?.text ?? "" }
    func writeImage(_ writer: inout JSONWriter) {
      writer.key("extra")
      writer.beginObject()
      if let image = content["extra"]?["img"]?.text, !image.isEmpty { writer.member("img", image) }
      writer.endObject()
    }
    writer.beginObject()
    switch kind {
    case .person:
      writer.member("prsn_infobox", text("prsn_infobox"))
      writer.member("prsn_summary", text("prsn_summary"))
      writer.key("profession")
      writer.beginObject()
      for name: StaticString in ["writer", "producer", "mangaka", "artist", "seiyu", "illustrator", "actor"] {
        if let value = content["profession"]?[name.description]?.text, !value.isEmpty {
          writer.member(name, value)
        }
      }
      writer.endObject()
      writeImage(&writer)
      writer.member("prsn_name", text("prsn_name"))
    case .character:
      writer.member("infobox", text("crt_infobox"))
      writer.member("summary", text("summary"))
      writer.member("name", text("crt_name"))
      writeImage(&writer)
    case .episode:
      writer.member("airdate", text("ep_airdate"))
      writer.member("desc", text("ep_desc"))
      writer.member("duration", text("ep_duration"))
      writer.member("name", text("ep_name"))
      writer.member("name_cn", text("ep_name_cn"))
      writer.member("sort", text("ep_sort"))
      writer.member("type", text("ep_type"))
    }
    writer.endObject()
  }

  // MARK: Subjects

  func getSubjectRevisions() async throws -> HTTPResponse {
    let page = try Page(query)
    let id = try Parameter.id(query["subject_id"] ?? "")
    let total = try await tables.count("FROM chii_subject_revisions WHERE rev_subject_id = \(id)")
    var creators: [Int64: Row] = [:]
    return try await self.page(page, total: total) {
      let rows = try await tables.rows(
        "SELECT * FROM chii_subject_revisions WHERE rev_subject_id = \(id) ORDER BY rev_id DESC\(page.sql)")
      creators = try await users(rows.map { $0.number(.rev_creator) })
      return rows
    } _: { row, writer in
      write(row, creators, to: &writer) { writer in
        writer.key("data")
        writer.null()
      }
    }
  }

  func getSubjectRevision() async throws -> HTTPResponse {
    let id = try id("revision_id")
    guard let row = try await tables.rows("SELECT * FROM chii_subject_revisions WHERE rev_id = \(id)").first
    else {
      throw HTTPError.missing()
    }
    let creators = try await users([row.number(.rev_creator)])
    return json { writer in
      write(row, creators, to: &writer) { writer in
        writer.key("data")
        writer.beginObject()
        writer.member("name", row.text(.rev_name))
        writer.member("name_cn", row.text(.rev_name_cn))
        writer.member("vote_field", row.text(.rev_vote_field))
        writer.member("field_infobox", row.text(.rev_field_infobox))
        writer.member("field_summary", row.text(.rev_field_summary))
        writer.member("platform", row.number(.rev_platform))
        writer.member("type_id", row.number(.rev_type_id))
        writer.member("subject_id", row.number(.rev_subject_id))
        writer.member("field_eps", row.number(.rev_field_eps))
        writer.member("type", row.number(.rev_type))
        writer.endObject()
      }
    }
  }
}
