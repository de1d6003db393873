import Capture
import Core
import JSON

/// A type of collections, with the column that has the time of the last change to it, and the subject's column that counts them.
private struct CollectionType {
  static let planned: Int64 = 1
  static let inProgress: Int64 = 3
  static let all = [
    CollectionType(number: 1, time: .interest_wish_dateline, counter: .subject_wish),
    CollectionType(number: 2, time: .interest_collect_dateline, counter: .subject_collect),
    CollectionType(number: 3, time: .interest_doing_dateline, counter: .subject_doing),
    CollectionType(number: 4, time: .interest_on_hold_dateline, counter: .subject_on_hold),
    CollectionType(number: 5, time: .interest_dropped_dateline, counter: .subject_dropped),
  ]

  let number: Int64
  let time: NumberColumn
  let counter: NumberColumn
}

/// The values of `interest_private`.
enum Privacy {
  static let visible: Int64 = 0
  static let chosen: Int64 = 1
  /// Hidden from others, because the comment or a tag has disabled words.
  static let imposed: Int64 = 2
}

/// Users' collections of subjects, with the tags and counters that follow from them.
extension BangumiDecider {
  /// - Parameter creates: true to create a missing collection.
  func changeCollection(
    of id: Int64, _ change: CollectionChange, creates: Bool
  ) async throws(Failure) -> BangumiDecision {
    if let refusal = change.refusal { return .refused(refusal) }
    if try await isBanned() { return .refused(.userBanned) }
    // The lock makes changes for one subject follow each other, so that its counters are right.
    guard let subject = try await visibleSubject(id, locking: true) else {
      return .refused(.notFound(entity: .subject))
    }
    if subject.isLocked { return .refused(.subjectLocked) }
    let hasProgress = change.volumes != nil || change.episodes != nil
    if hasProgress && !subject.isBook { return .refused(.progressNeedsBook) }
    let old = try await tables.rows(
      "SELECT * FROM chii_subject_interests WHERE interest_uid = \(user) AND interest_subject_id = \(id)\(.lock)"
    ).first
    if old == nil && !creates { return .refused(.notCollected(entity: .subject)) }

    var transaction = BangumiTransaction()
    transaction.reply.changedSubject = id
    let stored = try await store(change, of: subject, over: old, in: &transaction.writes)
    if change.comment == "", old?.text(.interest_comment).isEmpty == false {
      transaction.clearedComment = TimelineMessage(.clearedComment, subject, requester)
    }
    if stored.privacy != Privacy.visible { return .accepted(transaction) }
    if change.type != nil {
      transaction.timeline.append(TimelineMessage(.collected(id: stored.id, change), subject, requester))
    }
    if hasProgress { transaction.timeline.append(TimelineMessage(.progressed(change), subject, requester)) }
    return .accepted(transaction)
  }

  /// True if the user's group or own flags forbid changes.
  private func isBanned() async throws(Failure) -> Bool {
    let rows = try await tables.rows(
      "SELECT acl, usr_grp_perm FROM chii_members LEFT JOIN chii_usergroup ON usr_grp_id = groupid WHERE uid = \(user)"
    )
    return [TextColumn.acl, .usr_grp_perm].contains { column in
      (try? PHPValue(stored: rows.first?.text(column) ?? ""))?["user_ban"]?.text == "1"
    }
  }

  private func store(
    _ change: CollectionChange, of subject: SubjectSummary, over old: Row?, in writes: inout RowWrites
  ) async throws(Failure) -> (id: RowWrites.Value, privacy: Int64) {
    let before = old ?? .missing
    let type = change.type ?? old?.number(.interest_type) ?? CollectionType.inProgress
    let isNewType = old?.number(.interest_type) != type
    let oldRate = before.number(.interest_rate)
    let privacy = privacy(after: change, of: before)
    // A planned subject cannot be rated, but a change to that type keeps an earlier rating.
    let rate = change.rate.map { type == CollectionType.planned ? 0 : $0 } ?? oldRate

    var cells: [Cell] = [
      .number(.interest_type, type), .number(.interest_rate, rate), .number(.interest_private, privacy),
      .number(.interest_lasttouch, now), .text(.interest_lasttouch_ip, requester.address),
    ]
    var subjectCells: [Cell] = []
    if isNewType { cells += CollectionType.all.filter { $0.number == type }.map { .number($0.time, now) } }
    if let volumes = change.volumes { cells.append(.number(.interest_vol_status, volumes)) }
    if let episodes = change.episodes { cells.append(.number(.interest_ep_status, episodes)) }
    if let comment = change.comment {
      cells.append(.text(.interest_comment, HTMLText.escape(comment, quote: "&#34;")))
      cells.append(.number(.interest_has_comment, comment.isEmpty ? 0 : 1))
    }
    if let names = change.tags {
      let tags = try await TagWriter(tables: tables, user: user, subject: subject, now: now)
        .store(names, in: &writes)
      cells.append(.text(.interest_tag, tags.stored))
      if tags.stored != before.text(.interest_tag) { subjectCells.append(.text(.field_tags, tags.ofSubject)) }
    }

    let id: RowWrites.Value
    if let old {
      id = .number(old.number(.interest_id))
      writes.update(.chii_subject_interests, where: [.id(.interest_id, id)], set: cells)
    } else {
      var new: [Cell] = [
        .number(.interest_uid, user), .number(.interest_subject_id, subject.id),
        .number(.interest_subject_type, subject.type), .number(.interest_has_comment, 0),
        .text(.interest_comment, ""), .text(.interest_tag, ""), .number(.interest_vol_status, 0),
        .text(.interest_create_ip, requester.address),
      ]
      new += CollectionType.all.map { .number($0.time, 0) }
      id = writes.insert(into: .chii_subject_interests, id: .interest_id, new + cells)
    }
    if isNewType { try await countTypes(of: subject.id, with: type, in: &writes) }
    if rate != oldRate || privacy != before.number(.interest_private) {
      for (changed, column) in zip(Int64(1)..., NumberColumn.ratings)
      where changed == rate || changed == oldRate {
        let own: Int64 = rate == changed && privacy == Privacy.visible ? 1 : 0
        subjectCells.append(.number(column, try await countOthers(rating: subject.id, changed) + own))
      }
    }
    writes.update(.chii_subject_fields, where: [.number(.field_sid, subject.id)], set: subjectCells)
    return (id, privacy)
  }

  private func privacy(after change: CollectionChange, of old: Row) -> Int64 {
    let privacy = old.number(.interest_private)
    if change.isPrivate == true { return Privacy.chosen }
    if change.isPrivate == nil && change.comment == nil && change.tags == nil { return privacy }
    let texts = [
      change.comment ?? HTMLText.unescape(old.text(.interest_comment)),
      change.tags?.joined(separator: " ") ?? old.text(.interest_tag),
    ]
    if texts.contains(where: { !$0.isEmpty && policy.isDisabled($0) }) { return Privacy.imposed }
    if change.isPrivate == false { return Privacy.visible }
    return privacy == Privacy.imposed ? Privacy.chosen : privacy
  }

  // MARK: Counters

  /// Counts the collections of each type: those of others, and this user's.
  private func countTypes(
    of subject: Int64, with own: Int64, in writes: inout RowWrites
  ) async throws(Failure) {
    let rows = try await tables.rows(
      """
      SELECT interest_type, COUNT(*) AS total FROM chii_subject_interests \
      WHERE interest_subject_id = \(subject) AND interest_uid <> \(user) GROUP BY interest_type
      """)
    let cells = CollectionType.all.map { type -> Cell in
      let others = rows.first { $0.number(.interest_type) == type.number }?.number(.total) ?? 0
      return .number(type.counter, others + (type.number == own ? 1 : 0))
    }
    writes.update(.chii_subjects, where: [.number(.subject_id, subject)], set: cells)
  }

  /// The number of other users who have given this rating in public.
  private func countOthers(rating subject: Int64, _ rate: Int64) async throws(Failure) -> Int64 {
    try await tables.count(
      """
      FROM chii_subject_interests WHERE interest_subject_id = \(subject) AND interest_private = 0 \
      AND interest_rate = \(rate) AND interest_uid <> \(user)
      """)
  }
}

/// Stores a user's tags of a subject.
private struct TagWriter<Tables: BangumiTables> {
  /// The tags of a subject that its row has.
  private static var subjectTagsMaximum: Int { 30 }

  let tables: Tables
  let user: Int64
  let subject: SubjectSummary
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
  ) async throws(Tables.Failure) -> (stored: String, ofSubject: String) {
    let own = "tlt_uid = \(user)" as TableQuery
    let ofSubject: TableQuery =
      "tlt_cat = 0 AND tlt_type = \(subject.type) AND tlt_mid = \(subject.id)"
    let before = Set(
      try await tables.rows("SELECT tlt_tid FROM chii_tag_neue_list WHERE \(own) AND \(ofSubject)")
        .map { $0.number(.tlt_tid) })
    var totals: [Int64: Int64] = [:]
    let counts = try await tables.rows(
      "SELECT tlt_tid, COUNT(*) AS total FROM chii_tag_neue_list WHERE \(ofSubject) AND tlt_uid <> 0 GROUP BY tlt_tid"
    )
    for row in counts { totals[row.number(.tlt_tid)] = row.number(.total) }

    var stored: Set<String> = []
    var kept: Set<Int64> = []
    var created: [Tag] = []
    for name in names {
      // The case does not matter, so that a tag may have another spelling.
      let known = try await tables.rows(
        "SELECT tag_id, tag_name FROM chii_tag_neue_index WHERE \(.equal(.tag_name, ignoringCase: name)) AND tag_cat = 0 AND tag_type = \(subject.type) ORDER BY tag_id LIMIT 1\(.lock)"
      )
      if let tag = known.first {
        kept.insert(tag.number(.tag_id))
        stored.insert(tag.text(.tag_name))
        continue
      }
      if created.contains(where: { $0.name.lowercased() == name.lowercased() }) { continue }
      let id = writes.insert(
        into: .chii_tag_neue_index, id: .tag_id,
        [
          .text(.tag_name, name), .number(.tag_cat, 0), .number(.tag_type, subject.type),
          .number(.tag_results, 1), .number(.tag_dateline, now), .number(.tag_lasttouch, now),
        ])
      add(id, in: &writes)
      created.append(Tag(name: name, results: 1, total: 1))
      stored.insert(name)
    }
    for id in before.subtracting(kept).sorted() {
      writes.delete(from: .chii_tag_neue_list, where: use(of: .number(id)))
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

  private func use(of tag: RowWrites.Value) -> [Cell] {
    [
      .id(.tlt_tid, tag), .number(.tlt_uid, user), .number(.tlt_cat, 0), .number(.tlt_type, subject.type),
      .number(.tlt_mid, subject.id),
    ]
  }

  private func add(_ tag: RowWrites.Value, in writes: inout RowWrites) {
    writes.insert(into: .chii_tag_neue_list, use(of: tag) + [.number(.tlt_dateline, now)])
  }

  /// Counts the uses of a tag, of which this transaction adds or removes one.
  private func recount(_ tag: Int64, _ difference: Int64, in writes: inout RowWrites) async throws(Tables
    .Failure)
  {
    let results = try await tables.count("FROM chii_tag_neue_list WHERE tlt_tid = \(tag)") + difference
    writes.update(
      .chii_tag_neue_index, where: [.number(.tag_id, tag)],
      set: [.number(.tag_results, results), .number(.tag_lasttouch, now)])
  }

  /// The most frequent tags of the subject, in JSON.
  private func mostFrequent(
    _ totals: [Int64: Int64], _ created: [Tag], changes: (before: Set<Int64>, after: Set<Int64>)
  ) async throws(Tables.Failure) -> String {
    // Of the same frequency, older tags come first.
    let frequent = totals.filter { $0.value > 0 }.sorted { ($1.value, $0.key) < ($0.value, $1.key) }
      .prefix(Self.subjectTagsMaximum)
    let rows = try await tables.rows(
      "SELECT tag_id, tag_name, tag_results FROM chii_tag_neue_index WHERE tag_id IN (\(frequent.map(\.key)))"
    )
    let known = Dictionary(rows.map { ($0.number(.tag_id), $0) }) { first, _ in first }
    let tags = frequent.compactMap { id, total in
      known[id].map { row in
        // The row is as it was before the transaction.
        let difference: Int64 = (changes.after.contains(id) ? 1 : 0) - (changes.before.contains(id) ? 1 : 0)
        return Tag(name: row.text(.tag_name), results: row.count(.tag_results) + difference, total: total)
      }
    }
    var writer = JSONWriter()
    writer.beginArray()
    for tag in (tags + created).prefix(Self.subjectTagsMaximum) {
      writer.beginObject()
      for (key, value) in [
        ("tag_name", tag.name), ("result", "\(tag.total)"), ("tag_results", "\(tag.results)"),
      ] {
        writer.key(key)
        writer.string(value)
      }
      writer.endObject()
    }
    writer.endArray()
    return writer.finish().withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }
}
