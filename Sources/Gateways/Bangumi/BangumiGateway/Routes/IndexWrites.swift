import Bangumi
import Capture
import HTTP
import HTTPServer
import JSON

/// Changes of indices by their creators, and their collections.
extension CatalogueRequest {
  func createIndex(_ body: RequestBody) async throws(HTTPError) -> HTTPResponse {
    let (title, description) = (try body.indexText("title"), try body.indexText("description"))
    let (_, ids) = try await transact { call, writes throws(HTTPError) in
      writes.insert(
        "chii_index", id: "idx_id",
        [
          "idx_title": .text(title), "idx_desc": .text(description), "idx_stats": "",
          "idx_dateline": .number(call.now), "idx_lasttouch": .number(call.now),
          "idx_uid": .number(call.viewer.id),
        ])
    }
    return try await read { call throws(HTTPError) in try await call.index(ids[0]) }
  }

  func editIndex(_ body: RequestBody) async throws(HTTPError) -> HTTPResponse {
    let (title, description) = (try body.indexText("title"), try body.indexText("description"))
    if title.isEmpty && description.isEmpty { throw .badRequest("request data is empty") }
    _ = try await transact { call, writes throws(HTTPError) in
      let id = try await call.ownIndex()
      var changes: RowWrites.Values = ["idx_lasttouch": .number(call.now)]
      if !title.isEmpty { changes["idx_title"] = .text(title) }
      if !description.isEmpty { changes["idx_desc"] = .text(description) }
      writes.update("chii_index", where: ["idx_id": .number(id)], changes)
    }
    return HTTPResponse()
  }

  /// Adds a subject to an index, or changes its order and comment.
  func putIndexSubject(_ body: RequestBody, subject id: Int64) async throws(HTTPError) -> HTTPResponse {
    let (comment, order) = (try body.indexText("comment"), try body.number("sort") ?? 0)
    return try await transact { call, writes throws(HTTPError) in
      let index = try await call.ownIndex()
      guard let subject = try await call.subjects([id])[id] else { throw .missing("subject not found") }
      let entry = try await call.entry(id, of: index)
      if let entry {
        writes.update(
          "chii_index_related", where: ["idx_rlt_id": .number(entry.number("idx_rlt_id"))],
          ["idx_rlt_order": .number(order), "idx_rlt_comment": .text(comment), "idx_rlt_ban": 0])
      } else {
        writes.insert(
          "chii_index_related", id: "idx_rlt_id",
          [
            "idx_rlt_cat": 0, "idx_rlt_rid": .number(index), "idx_rlt_type": .number(subject.type),
            "idx_rlt_sid": .number(id), "idx_rlt_order": .number(order), "idx_rlt_award": "",
            "idx_rlt_comment": .text(comment), "idx_rlt_dateline": .number(call.now),
          ])
      }
      let isNew = entry.map { $0.flag("idx_rlt_ban") } ?? true
      try await call.count(index, adding: isNew ? 1 : 0, in: &writes)
      return call.json { writer in
        call.writeIndexSubject(addedAt: call.now, subject, comment: comment, to: &writer)
      }
    }.output
  }

  func removeIndexSubject() async throws(HTTPError) -> HTTPResponse {
    let id = try id("subject_id")
    _ = try await transact { call, writes throws(HTTPError) in
      let index = try await call.ownIndex()
      let entry = try await call.entry(id, of: index)
      if let entry {
        writes.update(
          "chii_index_related", where: ["idx_rlt_id": .number(entry.number("idx_rlt_id"))],
          ["idx_rlt_ban": 1])
      }
      let isRemoved = entry.map { !$0.flag("idx_rlt_ban") } ?? false
      try await call.count(index, adding: isRemoved ? -1 : 0, in: &writes)
    }
    return HTTPResponse()
  }

  func collectIndex(isCollected: Bool) async throws(HTTPError) -> HTTPResponse {
    _ = try await transact { call, writes throws(HTTPError) in
      let index = try await call.existingIndex().row.number("idx_id")
      // The table of collections has no unique key, so that this lock prevents duplicates.
      _ = try await call.tables.rows("SELECT idx_id FROM chii_index WHERE idx_id = \(index)\(.lock)")
      let collection: RowWrites.Values = [
        "idx_clt_mid": .number(index), "idx_clt_uid": .number(call.viewer.id),
      ]
      let isStored =
        try await call.tables.count(
          "FROM chii_index_collects WHERE idx_clt_mid = \(index) AND idx_clt_uid = \(call.viewer.id)") > 0
      if isCollected && !isStored {
        writes.insert(
          "chii_index_collects", id: "idx_clt_id",
          collection.merging(["idx_clt_dateline": .number(call.now)]) { $1 })
      } else if !isCollected {
        if !isStored { throw .missing("index not collected") }
        writes.delete("chii_index_collects", where: collection)
      }
    }
    return HTTPResponse()
  }
}

extension Call {
  /// The user's own index, which nobody else changes until the end of the transaction.
  fileprivate func ownIndex() async throws(HTTPError) -> Int64 {
    let id = try id("index_id")
    let rows = try await tables.rows(
      "SELECT idx_uid FROM chii_index WHERE idx_id = \(id) AND idx_ban <> 1\(.lock)")
    guard let index = rows.first else { throw .missing("index not found") }
    if index.number("idx_uid") != viewer.id {
      throw HTTPError(401, code: "creator", "you are not the creator of this index")
    }
    return id
  }

  /// The entry of a subject in an index, which may be removed.
  fileprivate func entry(_ subject: Int64, of index: Int64) async throws(HTTPError) -> Row? {
    try await tables.rows(
      "SELECT idx_rlt_id, idx_rlt_ban FROM chii_index_related WHERE idx_rlt_rid = \(index) AND idx_rlt_cat = 0 AND idx_rlt_sid = \(subject) ORDER BY idx_rlt_id"
    ).first
  }

  /// Stores the number of subjects.
  ///
  /// - Parameter difference: what the transaction changes in it.
  fileprivate func count(
    _ index: Int64, adding difference: Int64, in writes: inout RowWrites
  ) async throws(HTTPError) {
    let total =
      try await tables.count(
        "FROM chii_index_related WHERE idx_rlt_rid = \(index) AND idx_rlt_cat = 0 AND idx_rlt_ban = 0")
      + difference
    writes.update(
      "chii_index", where: ["idx_id": .number(index)],
      ["idx_lasttouch": .number(now), "idx_subject_total": .number(total)])
  }
}
