import Bangumi
import BangumiStore
import HTTP
import HTTPServer
import JSON

extension RouteTable {
  mutating func addIndices() {
    get(
      "/indices/{index_id}",
      Group.indices.operation("getIndexById", "An index").id("index_id").returns(EntitySchemas.index)
        .refuses(400, 404).allowsUser()
    ) { try await $0.getIndex(try $0.id("index_id")) }
    get(
      "/indices/{index_id}/subjects",
      Group.indices.operation("getIndexSubjectsByIndexId", "Subjects of an index").id("index_id")
        .parameter("type", in: .query, EntitySchemas.subjectType, "All without it.")
        .limit().offset().returnsPage(of: "IndexSubject", EntitySchemas.indexSubject).refuses(400, 404)
        .allowsUser()
    ) { try await $0.getIndexSubjects() }
  }
}

/// Indices: lists of subjects that users make.
extension Call {
  /// An index that the user may see.
  private func existingIndex(_ id: Int64) async throws -> (row: Row, isNSFW: Bool) {
    guard let index = try await tables.visibleIndex(id, to: viewer.id, allowsNSFW: allowsNSFW) else {
      throw HTTPError(.notFound(entity: .index))
    }
    return index
  }

  func getIndex(_ id: Int64) async throws -> HTTPResponse {
    let (index, isNSFW) = try await existingIndex(id)
    let creator = try await users([index.number(.idx_uid)])[index.number(.idx_uid)] ?? Row.missing
    return json { writer in
      writer.beginObject()
      writer.member("created_at", time: index.number(.idx_dateline))
      writer.member("updated_at", time: index.number(.idx_lasttouch))
      writer.member("creator", creator: creator)
      writer.member("title", index.text(.idx_title))
      writer.member("desc", index.text(.idx_desc))
      writer.member("total", index.number(.idx_subject_total))
      writer.member("id", index.number(.idx_id))
      writer.key("stat")
      writer.beginObject()
      writer.member("comments", index.number(.idx_replies))
      writer.member("collects", index.number(.idx_collects))
      writer.endObject()
      writer.member("nsfw", isNSFW)
      writer.member("ban", false)
      writer.endObject()
    }
  }

  func getIndexSubjects() async throws -> HTTPResponse {
    let type = try Parameter.subjectType(query["type"])
    let page = try Page(query)
    let index = try await existingIndex(try id("index_id")).row
    var condition: TableQuery =
      "FROM chii_index_related WHERE idx_rlt_rid = \(index.number(.idx_id)) AND idx_rlt_cat = 0 AND idx_rlt_ban = 0"
    if let type { condition = condition + " AND idx_rlt_type = \(type)" }
    let total = try await tables.count(condition)
    return try await self.page(page, total: total) {
      let rows = try await tables.rows("SELECT * \(condition) ORDER BY idx_rlt_order, idx_rlt_id\(page.sql)")
      let subjects = try await subjects(rows.map { $0.number(.idx_rlt_sid) })
      return rows.map { ($0, subjects[$0.number(.idx_rlt_sid)] ?? Subject(row: .missing)) }
    } _: { pair, writer in
      writeIndexSubject(
        addedAt: pair.0.number(.idx_rlt_dateline), pair.1, comment: pair.0.text(.idx_rlt_comment),
        to: &writer)
    }
  }

  func writeIndexSubject(
    addedAt time: Int64, _ subject: Subject, comment: String, to writer: inout JSONWriter
  ) {
    writer.beginObject()
    writer.member("added_at", time: time)
    writer.member("date", orNull: subject.date)
    writer.member("images", subject.images)
    writer.member("name", subject.name)
    writer.member("name_cn", subject.nameCN)
    writer.member("comment", comment)
    writer.member("infobox", wiki: subject.infobox)
    writer.member("id", subject.id)
    writer.member("type", subject.type)
    writer.endObject()
  }
}

extension JSONWriter {
  mutating func member(_ name: StaticString, creator: Row) {
    key(name)
    beginObject()
    member("username", creator.text(.username))
    member("nickname", creator.text(.nickname))
    endObject()
  }
}
