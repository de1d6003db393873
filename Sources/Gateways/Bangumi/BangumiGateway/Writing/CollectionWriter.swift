import Bangumi
import Capture
import Core
import HTTP
import JSON

/// Decides what a change of a user's collection of a subject stores: the collection, with the tags and counters that follow from it.
struct CollectionWriter {
  private static let isWish: Int64 = 1
  private static let isDoing: Int64 = 3
  /// For each type, the column with the time of the last change to it, and the subject's column with the number of such collections.
  private static let columns: [(type: Int64, time: String, counter: String)] = [
    (1, "interest_wish_dateline", "subject_wish"), (2, "interest_collect_dateline", "subject_collect"),
    (3, "interest_doing_dateline", "subject_doing"), (4, "interest_on_hold_dateline", "subject_on_hold"),
    (5, "interest_dropped_dateline", "subject_dropped"),
  ]

  let call: Call
  let subject: Subject
  let change: CollectionChange
  /// True to create a missing collection.
  let creates: Bool

  private var tables: CatalogueTables { call.tables }
  private var user: Int64 { call.viewer.id }

  /// The stored collection.
  struct Collection {
    let id: RowWrites.Value
    let type: Int64
    let isPrivate: Bool
  }

  func store(in writes: inout RowWrites) async throws(HTTPError) -> Collection {
    let old = try await tables.rows(
      "SELECT * FROM chii_subject_interests WHERE interest_uid = \(user) AND interest_subject_id = \(subject.id)\(.lock)"
    ).first
    if old == nil && !creates { throw .missing("subject not collected") }
    let type = change.type ?? old?.number("interest_type") ?? Self.isDoing
    let isNewType = old?.number("interest_type") != type

    let oldPrivacy = old?.number("interest_private") ?? 0
    var values: RowWrites.Values = [
      "interest_lasttouch": .number(call.now), "interest_lasttouch_ip": .text(call.request.address),
      "interest_type": .number(type),
    ]
    if let comment = change.comment {
      values["interest_comment"] = .text(HTMLText.escape(comment, quote: "&#34;"))
      values["interest_has_comment"] = comment.isEmpty ? 0 : 1
    }
    var fields: RowWrites.Values = [:]
    if let names = change.tags {
      let tags = try await TagWriter(tables: tables, user: user, subject: subject, now: call.now)
        .store(names, in: &writes)
      values["interest_tag"] = .text(tags.stored)
      if tags.stored != old?.text("interest_tag") ?? "" { fields["field_tags"] = .text(tags.ofSubject) }
    }
    let privacy = self.privacy(after: old)
    if let volumes = change.volumes { values["interest_vol_status"] = .number(volumes) }
    if let episodes = change.episodes { values["interest_ep_status"] = .number(episodes) }
    let oldRate = old?.number("interest_rate") ?? 0
    // A planned subject (type 1) cannot be rated, but a change to that type keeps an earlier rating.
    let rate = change.rate.map { type == Self.isWish ? 0 : $0 } ?? oldRate
    values["interest_rate"] = .number(rate)
    values["interest_private"] = .number(privacy)
    for column in Self.columns where column.type == type && isNewType {
      values[column.time] = .number(call.now)
    }

    let id: RowWrites.Value
    if let old {
      id = .number(old.number("interest_id"))
      writes.update("chii_subject_interests", where: ["interest_id": id], values)
    } else {
      var row: RowWrites.Values = [
        "interest_uid": .number(user), "interest_subject_id": .number(subject.id),
        "interest_subject_type": .number(subject.type), "interest_has_comment": 0, "interest_comment": "",
        "interest_tag": "", "interest_vol_status": 0, "interest_create_ip": .text(call.request.address),
      ]
      for column in Self.columns { row[column.time] = 0 }
      id = .id(of: writes.insert("chii_subject_interests", id: "interest_id", row.merging(values) { $1 }))
    }
    if isNewType { try await countTypes(type, in: &writes) }
    if rate != oldRate || privacy != oldPrivacy {
      for changed in Set([rate, oldRate]) where changed > 0 {
        fields["field_rate_\(changed)"] = .number(
          try await countRate(changed) + (rate == changed && privacy == 0 ? 1 : 0))
      }
    }
    writes.update("chii_subject_fields", where: ["field_sid": .number(subject.id)], fields)
    return Collection(id: id, type: type, isPrivate: privacy != 0)
  }

  /// 0: public, 1: private, 2: hidden from others, because a text has disabled words.
  private func privacy(after old: Row?) -> Int64 {
    let privacy = old?.number("interest_private") ?? 0
    if change.isPrivate == true { return 1 }
    if change.isPrivate == nil && change.comment == nil && change.tags == nil { return privacy }
    let texts = [
      change.comment ?? HTMLText.unescape(old?.text("interest_comment") ?? ""),
      change.tags?.joined(separator: " ") ?? old?.text("interest_tag") ?? "",
    ]
    if texts.contains(where: { !$0.isEmpty && call.request.rules.isDisabled($0) }) { return 2 }
    if change.isPrivate == false { return 0 }
    return privacy == 2 ? 1 : privacy
  }

  // MARK: Counters

  /// Counts the collections of each type, with this one.
  private func countTypes(_ type: Int64, in writes: inout RowWrites) async throws(HTTPError) {
    let rows = try await tables.rows(
      "SELECT interest_type, COUNT(*) AS total FROM chii_subject_interests WHERE interest_subject_id = \(subject.id) AND interest_uid <> \(user) GROUP BY interest_type"
    )
    let counts = Dictionary(rows.map { ($0.number("interest_type"), $0.number("total")) }) { first, _ in first
    }
    var values: RowWrites.Values = [:]
    for column in Self.columns {
      values[column.counter] = .number((counts[column.type] ?? 0) + (column.type == type ? 1 : 0))
    }
    writes.update("chii_subjects", where: ["subject_id": .number(subject.id)], values)
  }

  /// The number of other users' public ratings.
  private func countRate(_ rate: Int64) async throws(HTTPError) -> Int64 {
    try await tables.count(
      "FROM chii_subject_interests WHERE interest_subject_id = \(subject.id) AND interest_private = 0 AND interest_rate = \(rate) AND interest_uid <> \(user)"
    )
  }
}

/// Stores a user's tags of a subject.
private struct TagWriter {
  /// The tags of a subject that its row has.
  private static let subjectTagsMaximum = 30

  let tables: CatalogueTables
  let user: Int64
  let subject: Subject
  let now: Int64

  /// A tag as it is after the transaction.
  private struct Tag {
    let name: String
    /// The number of all uses.
    let results: Int64
    /// The number of uses for this subject.
    let total: Int64
  }

  /// - Returns: the user's tags as the collection has them, and the most frequent ones as the subject has them.
  func store(
    _ names: [String], in writes: inout RowWrites
  ) async throws(HTTPError) -> (stored: String, ofSubject: String) {
    let own = "tlt_uid = \(user)" as TableQuery
    let ofSubject: TableQuery =
      "tlt_cat = 0 AND tlt_type = \(subject.type) AND tlt_mid = \(subject.id)"
    let before = Set(
      try await tables.rows("SELECT tlt_tid FROM chii_tag_neue_list WHERE \(own) AND \(ofSubject)")
        .map { $0.number("tlt_tid") })
    var totals: [Int64: Int64] = [:]
    let counts = try await tables.rows(
      "SELECT tlt_tid, COUNT(*) AS total FROM chii_tag_neue_list WHERE \(ofSubject) AND tlt_uid <> 0 GROUP BY tlt_tid"
    )
    for row in counts { totals[row.number("tlt_tid")] = row.number("total") }

    var stored: Set<String> = []
    var kept: Set<Int64> = []
    var created: [Tag] = []
    for name in names {
      // The case does not matter, so that a tag may have another spelling.
      let known = try await tables.rows(
        "SELECT tag_id, tag_name FROM chii_tag_neue_index WHERE \(.equal("tag_name", ignoringCase: name)) AND tag_cat = 0 AND tag_type = \(subject.type) ORDER BY tag_id LIMIT 1\(.lock)"
      )
      if let tag = known.first {
        kept.insert(tag.number("tag_id"))
        stored.insert(tag.text("tag_name"))
        continue
      }
      if created.contains(where: { $0.name.lowercased() == name.lowercased() }) { continue }
      let id = writes.insert(
        "chii_tag_neue_index", id: "tag_id",
        [
          "tag_name": .text(name), "tag_cat": 0, "tag_type": .number(subject.type), "tag_results": 1,
          "tag_dateline": .number(now), "tag_lasttouch": .number(now),
        ])
      add(.id(of: id), in: &writes)
      created.append(Tag(name: name, results: 1, total: 1))
      stored.insert(name)
    }
    for id in before.subtracting(kept).sorted() {
      writes.delete("chii_tag_neue_list", where: use(of: .number(id)))
      totals[id, default: 1] -= 1
      try await recount(id, -1, in: &writes)
    }
    for id in kept.subtracting(before).sorted() {
      add(.number(id), in: &writes)
      totals[id, default: 0] += 1
      try await recount(id, 1, in: &writes)
    }
    let text = stored.sorted().joined(separator: " ")
    let frequent = try await mostFrequent(totals, created, changes: (before, kept))
    return (text, frequent)
  }

  private func use(of tag: RowWrites.Value) -> RowWrites.Values {
    [
      "tlt_tid": tag, "tlt_uid": .number(user), "tlt_cat": 0, "tlt_type": .number(subject.type),
      "tlt_mid": .number(subject.id),
    ]
  }

  private func add(_ tag: RowWrites.Value, in writes: inout RowWrites) {
    writes.insert("chii_tag_neue_list", use(of: tag).merging(["tlt_dateline": .number(now)]) { $1 })
  }

  /// Counts the uses of a tag, of which this transaction adds or removes one.
  private func recount(_ tag: Int64, _ difference: Int64, in writes: inout RowWrites) async throws(HTTPError)
  {
    let results = try await tables.count("FROM chii_tag_neue_list WHERE tlt_tid = \(tag)") + difference
    writes.update(
      "chii_tag_neue_index", where: ["tag_id": .number(tag)],
      ["tag_results": .number(results), "tag_lasttouch": .number(now)])
  }

  /// The most frequent tags of the subject, in JSON.
  private func mostFrequent(
    _ totals: [Int64: Int64], _ created: [Tag], changes: (before: Set<Int64>, after: Set<Int64>)
  ) async throws(HTTPError) -> String {
    // Of the same frequency, older tags come first.
    let frequent = totals.filter { $0.value > 0 }.sorted { ($1.value, $0.key) < ($0.value, $1.key) }
      .prefix(Self.subjectTagsMaximum)
    let rows = try await tables.rows(
      "SELECT tag_id, tag_name, tag_results FROM chii_tag_neue_index WHERE tag_id IN (\(frequent.map(\.key)))"
    )
    let known = Dictionary(rows.map { ($0.number("tag_id"), $0) }) { first, _ in first }
    let tags = frequent.compactMap { id, total in
      known[id].map { row in
        // The row is as it was before the transaction.
        let difference: Int64 = (changes.after.contains(id) ? 1 : 0) - (changes.before.contains(id) ? 1 : 0)
        return Tag(name: row.text("tag_name"), results: row.count("tag_results") + difference, total: total)
      }
    }
    var writer = JSONWriter()
    writer.beginArray()
    for tag in (tags + created).prefix(Self.subjectTagsMaximum) {
      writer.beginObject()
      writer.member("tag_name", tag.name)
      writer.member("result", "\(tag.total)")
      writer.member("tag_results", "\(tag.results)")
      writer.endObject()
    }
    writer.endArray()
    return writer.finish().withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }
}
