import Bangumi
import Capture
import HTTP
import HTTPServer
import JSON

/// Changes of a user's collections.
extension CatalogueRequest {
  private static let episodesMaximum = 10_000
  private static let notAllowed = "you are not allowed to do this"
  fileprivate static let notCollected = "you need to add subject to your collection first"

  // MARK: Subjects

  /// - Parameter creates: true to create a missing collection.
  func changeCollection(_ body: RequestBody, creates: Bool) async throws(HTTPError) -> HTTPResponse {
    let id = try id("subject_id")
    let change = try CollectionChange(body)
    _ = try await transact { call, writes throws(HTTPError) in
      if try await call.isBanned() { throw HTTPError(403, code: "banned", Self.notAllowed) }
      // Changes for a subject follow each other, so that its counters are right.
      guard let subject = try await call.lockedSubject(id) else { throw .missing("subject not found") }
      if subject.row.flag("subject_ban") { throw .missing("subject locked or merged") }
      if subject.type != 1 && (change.volumes != nil || change.episodes != nil) {
        throw .badRequest("can't set 'vol_status' or 'ep_status' on non-book subject")
      }
      let writer = CollectionWriter(call: call, subject: subject, change: change, creates: creates)
      let collection = try await writer.store(in: &writes)
      if collection.isPrivate { return }
      writes.messages = { ids in
        var messages: [QueuedMessage] = []
        if change.type != nil {
          messages.append(
            TimelineMessage.collected(
              subject, id: collection.id.number(ids), type: collection.type, change, by: viewer.id, at: now))
        }
        if change.volumes != nil || change.episodes != nil {
          messages.append(TimelineMessage.progressed(subject, change, by: viewer.id, at: now))
        }
        return messages
      }
    }
    return HTTPResponse(creates ? 202 : 204)
  }

  // MARK: Episodes

  func changeEpisodes(_ body: RequestBody) async throws(HTTPError) -> HTTPResponse {
    let id = try id("subject_id")
    let ids = try body.numbers("episode_id", countMaximum: Self.episodesMaximum)
    let type = try body.number("type", in: 0...3) ?? 0
    if ids.isEmpty { throw .badRequest("episode_id is required") }
    _ = try await transact { call, writes throws(HTTPError) in
      guard let subject = try await call.subject(id) else { throw .missing() }
      let rows = try await call.tables.rows(
        "SELECT \(Episode.columns) FROM chii_episodes WHERE ep_subject_id = \(id) AND ep_ban = 0 AND ep_id IN (\(Set(ids)))"
      )
      let episodes = rows.map { Episode(row: $0) }
      let known = Set(episodes.map(\.id))
      if let unknown = ids.first(where: { !known.contains($0) }) {
        throw .badRequest("invalid input: episode \(unknown) is not episodes of subject \(id)")
      }
      try await call.store(ids, type, of: subject, in: &writes)
      let last = episodes.filter(\.isMain).max { $0.place < $1.place }
      if type != 0, let last { writes.watch(last.id, type, of: subject, in: call) }
    }
    return HTTPResponse(204)
  }

  func changeEpisode(_ body: RequestBody) async throws(HTTPError) -> HTTPResponse {
    let type = try body.number("type", in: 0...3) ?? 0
    _ = try await transact { call, writes throws(HTTPError) in
      let (episode, subject) = try await call.existingEpisode()
      try await call.store([episode.id], type, of: subject, in: &writes)
      if type != 0 { writes.watch(episode.id, type, of: subject, in: call) }
    }
    return HTTPResponse(204)
  }

  // MARK: Characters and persons

  func collectMono(_ kind: MonoKind, isCollected: Bool) async throws(HTTPError) -> HTTPResponse {
    let id = try id("\(kind)_id")
    try require(scope: "write:collection")
    _ = try await transact { call, writes throws(HTTPError) in
      let counter = "\(kind.prefix)_collects"
      // The table of collections has no unique key, so that this lock prevents duplicates.
      let found = try await call.tables.rows(
        "SELECT \(TableQuery(stringLiteral: counter)) FROM \(kind.table) WHERE \(kind.idColumn) = \(id)\(.lock)"
      )
      guard let mono = found.first else { throw .missing() }
      let condition: RowWrites.Values = [
        "prsn_clt_cat": .text(kind.category), "prsn_clt_mid": .number(id),
        "prsn_clt_uid": .number(call.viewer.id),
      ]
      let isStored =
        try await call.tables.count(
          "FROM chii_person_collects WHERE prsn_clt_cat = \(kind.category) AND prsn_clt_mid = \(id) AND prsn_clt_uid = \(call.viewer.id)"
        ) > 0
      if isCollected {
        if isStored { return }
        writes.insert(
          "chii_person_collects", id: "prsn_clt_id",
          condition.merging(["prsn_clt_dateline": .number(call.now)]) { $1 })
      } else {
        if !isStored { throw .missing("\(kind) not collected") }
        writes.delete("chii_person_collects", where: condition)
      }
      let count = max(0, mono.count(counter) + (isCollected ? 1 : -1))
      writes.update(
        "chii_\(kind)s", where: ["\(kind.prefix)_id": .number(id)], [counter: .number(count)])
    }
    return HTTPResponse(204)
  }
}

extension Call {
  /// True if the user's group or own flags forbid changes.
  fileprivate func isBanned() async throws(HTTPError) -> Bool {
    let rows = try await tables.rows(
      "SELECT acl, usr_grp_perm FROM chii_members LEFT JOIN chii_usergroup ON usr_grp_id = groupid WHERE uid = \(viewer.id)"
    )
    return ["acl", "usr_grp_perm"].contains { column in
      (try? PHPValue(stored: rows.first?.text(column) ?? ""))?["user_ban"]?.text == "1"
    }
  }

  /// Stores the state of episodes.
  fileprivate func store(
    _ episodes: [Int64], _ type: Int64, of subject: Subject, in writes: inout RowWrites
  ) async throws(HTTPError) {
    let collection = try await tables.rows(
      "SELECT interest_id FROM chii_subject_interests WHERE interest_uid = \(viewer.id) AND interest_subject_id = \(subject.id) AND interest_type <> 0\(.lock)"
    )
    guard let id = collection.first?.number("interest_id") else {
      throw .badRequest(CatalogueRequest.notCollected)
    }
    let stored = try await tables.rows(
      "SELECT ep_stt_id, ep_stt_status FROM chii_ep_status WHERE ep_stt_uid = \(viewer.id) AND ep_stt_sid = \(subject.id)\(.lock)"
    ).first
    var states = EpisodeStates(stored?.text("ep_stt_status") ?? "")
    for episode in episodes { states.set(type, of: episode, at: now) }
    let values: RowWrites.Values = ["ep_stt_status": .text(states.json), "ep_stt_lasttouch": .number(now)]
    if let stored {
      writes.update("chii_ep_status", where: ["ep_stt_id": .number(stored.number("ep_stt_id"))], values)
    } else {
      let row: RowWrites.Values = ["ep_stt_uid": .number(viewer.id), "ep_stt_sid": .number(subject.id)]
      writes.insert("chii_ep_status", id: "ep_stt_id", row.merging(values) { $1 })
    }
    writes.update(
      "chii_subject_interests", where: ["interest_id": .number(id)],
      ["interest_ep_status": .number(states.count), "interest_lasttouch": .number(now)])
  }
}

extension RowWrites {
  /// Queues a message for the timeline about a watched episode.
  fileprivate mutating func watch(_ episode: Int64, _ type: Int64, of subject: Subject, in call: Call) {
    let message = TimelineMessage.watched(episode, type, of: subject, by: call.viewer.id, at: call.now)
    messages = { _ in [message] }
  }
}
