import Capture

/// Indices: lists of subjects that users make.
extension BangumiDecider {
  func createIndex(_ title: String, _ description: String) -> BangumiDecision {
    if let refusal = Self.refusal(of: title, description) { return .refused(refusal) }
    var transaction = BangumiTransaction()
    transaction.createdIndex = transaction.writes.insert(
      into: .chii_index, id: .idx_id,
      [
        .text(.idx_title, title), .text(.idx_desc, description), .text(.idx_stats, ""),
        .number(.idx_dateline, now), .number(.idx_lasttouch, now), .number(.idx_uid, user),
      ])
    return .accepted(transaction)
  }

  func editIndex(
    _ index: Int64, _ title: String, _ description: String
  ) async throws(Failure) -> BangumiDecision {
    if let refusal = Self.refusal(of: title, description) { return .refused(refusal) }
    if title.isEmpty && description.isEmpty { return .refused(.nothingToChange) }
    if let refusal = try await lockOwnIndex(index) { return .refused(refusal) }
    var cells: [Cell] = [.number(.idx_lasttouch, now)]
    if !title.isEmpty { cells.append(.text(.idx_title, title)) }
    if !description.isEmpty { cells.append(.text(.idx_desc, description)) }
    var transaction = BangumiTransaction()
    transaction.writes.update(.chii_index, where: [.number(.idx_id, index)], set: cells)
    return .accepted(transaction)
  }

  func put(
    _ subject: Int64, in index: Int64, order: Int64, comment: String
  ) async throws(Failure) -> BangumiDecision {
    if !UserText.isPrintable(comment) { return .refused(.unprintable(member: "comment")) }
    if let refusal = try await lockOwnIndex(index) { return .refused(refusal) }
    let subjects = try await tables.rows(
      "SELECT subject_type_id FROM chii_subjects WHERE subject_id = \(subject)")
    guard let type = subjects.first?.number(.subject_type_id) else {
      return .refused(.notFound(entity: .subject))
    }
    var transaction = BangumiTransaction()
    let cells: [Cell] = [.number(.idx_rlt_order, order), .text(.idx_rlt_comment, comment)]
    let entry = try await entry(of: subject, in: index)
    if let entry {
      transaction.writes.update(
        .chii_index_related, where: [.number(.idx_rlt_id, entry.id)], set: cells + [.number(.idx_rlt_ban, 0)])
    } else {
      let new: [Cell] = [
        .number(.idx_rlt_cat, 0), .number(.idx_rlt_rid, index), .number(.idx_rlt_type, type),
        .number(.idx_rlt_sid, subject), .text(.idx_rlt_award, ""), .number(.idx_rlt_dateline, now),
      ]
      transaction.writes.insert(into: .chii_index_related, id: .idx_rlt_id, new + cells)
    }
    try await countSubjects(of: index, adding: entry?.isRemoved == false ? 0 : 1, in: &transaction.writes)
    return .accepted(transaction)
  }

  func remove(_ subject: Int64, from index: Int64) async throws(Failure) -> BangumiDecision {
    if let refusal = try await lockOwnIndex(index) { return .refused(refusal) }
    var transaction = BangumiTransaction()
    let entry = try await entry(of: subject, in: index)
    if let entry {
      transaction.writes.update(
        .chii_index_related, where: [.number(.idx_rlt_id, entry.id)], set: [.number(.idx_rlt_ban, 1)])
    }
    try await countSubjects(of: index, adding: entry?.isRemoved == false ? -1 : 0, in: &transaction.writes)
    return .accepted(transaction)
  }

  func collectIndex(_ index: Int64, isCollected: Bool) async throws(Failure) -> BangumiDecision {
    guard try await tables.visibleIndex(index, to: user, allowsNSFW: requester.allowsNSFW) != nil else {
      return .refused(.notFound(entity: .index))
    }
    // The table of collections has no unique key, so this lock prevents duplicates.
    _ = try await tables.rows("SELECT idx_id FROM chii_index WHERE idx_id = \(index)\(.lock)")
    let stored = try await tables.count(
      "FROM chii_index_collects WHERE idx_clt_mid = \(index) AND idx_clt_uid = \(user)")
    var transaction = BangumiTransaction()
    let key: [Cell] = [.number(.idx_clt_mid, index), .number(.idx_clt_uid, user)]
    if !isCollected {
      if stored == 0 { return .refused(.notCollected(entity: .index)) }
      transaction.writes.delete(from: .chii_index_collects, where: key)
    } else if stored == 0 {
      transaction.writes.insert(
        into: .chii_index_collects, id: .idx_clt_id, key + [.number(.idx_clt_dateline, now)])
    }
    return .accepted(transaction)
  }

  private static func refusal(of title: String, _ description: String) -> BangumiError? {
    if !UserText.isPrintable(title) { return .unprintable(member: "title") }
    return UserText.isPrintable(description) ? nil : .unprintable(member: "description")
  }

  /// Keeps others from changing an index until the end of the transaction. Returns a refusal unless it is the user's own.
  private func lockOwnIndex(_ id: Int64) async throws(Failure) -> BangumiError? {
    let rows = try await tables.rows(
      "SELECT idx_uid FROM chii_index WHERE idx_id = \(id) AND idx_ban <> 1\(.lock)")
    guard let index = rows.first else { return .notFound(entity: .index) }
    return index.number(.idx_uid) == user ? nil : .notCreatorOfIndex
  }

  /// The row of a subject in an index. It stays when the subject is removed.
  private func entry(
    of subject: Int64, in index: Int64
  ) async throws(Failure) -> (id: Int64, isRemoved: Bool)? {
    let rows = try await tables.rows(
      """
      SELECT idx_rlt_id, idx_rlt_ban FROM chii_index_related \
      WHERE idx_rlt_rid = \(index) AND idx_rlt_cat = 0 AND idx_rlt_sid = \(subject) ORDER BY idx_rlt_id
      """)
    return rows.first.map { ($0.number(.idx_rlt_id), $0.flag(.idx_rlt_ban)) }
  }

  /// - Parameter difference: the subjects that this transaction adds, which the tables do not show yet.
  private func countSubjects(
    of index: Int64, adding difference: Int64, in writes: inout RowWrites
  ) async throws(Failure) {
    let stored = try await tables.count(
      "FROM chii_index_related WHERE idx_rlt_rid = \(index) AND idx_rlt_cat = 0 AND idx_rlt_ban = 0")
    writes.update(
      .chii_index, where: [.number(.idx_id, index)],
      set: [.number(.idx_lasttouch, now), .number(.idx_subject_total, stored + difference)])
  }
}
