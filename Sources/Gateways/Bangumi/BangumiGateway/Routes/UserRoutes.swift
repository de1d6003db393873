import Bangumi
import HTTP
import HTTPServer
import JSON

/// Users and their collections.
extension Call {
  private static let nameBytesMaximum = 31

  func user(_ name: String) async throws(HTTPError) -> Row? {
    try await tables.rows("SELECT * FROM chii_members WHERE \(.equal("username", ignoringCase: name))").first
  }

  private func writeMembers(of user: Row, to writer: inout JSONWriter) {
    writer.member("avatar", ImageURLs(.avatar, user.text("avatar")))
    writer.member("sign", HTMLText.unescape(user.text("sign")))
    writer.member("url", "https://bgm.tv/user/\(user.text("username"))")
    writer.member("username", user.text("username"))
    writer.member("nickname", user.text("nickname"))
    writer.member("id", user.number("uid"))
    writer.member("user_group", user.number("groupid"))
  }

  func getMe() async throws(HTTPError) -> HTTPResponse {
    if viewer.id == 0 { throw HTTPError(401, code: "login", "need Login") }
    guard let user = try await tables.rows("SELECT * FROM chii_members WHERE uid = \(viewer.id)").first else {
      throw .missing()
    }
    // Hours as a number of eight bits; 9999 stands for none.
    let offset = Int8(user.text("timeoffset")) ?? 8
    return json { writer in
      writer.beginObject()
      writeMembers(of: user, to: &writer)
      writer.member("reg_time", time: user.number("regdate"))
      writer.member("email", user.text("email"))
      writer.member("time_offset", Int64(offset))
      writer.endObject()
    }
  }

  private func existingUser(checksName: Bool = true) async throws(HTTPError) -> Row {
    let name = self["username"]
    if checksName && name.utf8.count > Self.nameBytesMaximum { throw .badRequest("username is too long") }
    guard let user = try await user(name) else {
      throw .missing(
        checksName
          ? "can't find user with username \(Parameter.quoted(name))"
          : "user doesn't exist or has been removed")
    }
    return user
  }

  func getUser() async throws(HTTPError) -> HTTPResponse {
    let user = try await existingUser()
    return json { writer in
      writer.beginObject()
      writeMembers(of: user, to: &writer)
      writer.endObject()
    }
  }

  func getAvatar() async throws(HTTPError) -> HTTPResponse {
    try await image(.avatar) { () throws(HTTPError) in try await existingUser().text("avatar") }
  }

  // MARK: Subjects

  func getSubjectCollections() async throws(HTTPError) -> HTTPResponse {
    let subjectType = try Parameter.subjectType(query["subject_type"])
    let type = try Parameter.collectionType(query["type"])
    let page = try Page(query)
    let user = try await existingUser(checksName: false)
    var condition: TableQuery = "FROM chii_subject_interests WHERE interest_uid = \(user.number("uid"))"
    if let type {
      condition = condition + " AND interest_type = \(type)"
    } else {
      condition = condition + " AND interest_type <> 0"
    }
    if let subjectType { condition = condition + " AND interest_subject_type = \(subjectType)" }
    if user.number("uid") != viewer.id { condition = condition + " AND interest_private = 0" }
    let total = try await tables.count(condition)
    return try await self.page(page, total: total) { () throws(HTTPError) in
      let rows = try await tables.rows(
        "SELECT * \(condition) ORDER BY interest_lasttouch DESC, interest_id DESC\(page.sql)")
      let subjects = try await subjects(rows.map { $0.number("interest_subject_id") })
      return rows.compactMap { row in subjects[row.number("interest_subject_id")].map { (row, $0) } }
    } _: { pair, writer in
      write(pair.0, pair.1, to: &writer)
    }
  }

  private func write(_ collection: Row, _ subject: Subject, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("updated_at", time: collection.number("interest_lasttouch"))
    writer.member("comment", orNull: HTMLText.unescape(collection.text("interest_comment")))
    writer.member("tags", collection.text("interest_tag").split(separator: " ").map(String.init))
    writer.key("subject")
    subject.writeSlim(to: &writer)
    writer.member("subject_id", collection.number("interest_subject_id"))
    writer.member("vol_status", collection.number("interest_vol_status"))
    writer.member("ep_status", collection.number("interest_ep_status"))
    writer.member("subject_type", collection.number("interest_subject_type"))
    writer.member("type", collection.number("interest_type"))
    writer.member("rate", collection.number("interest_rate"))
    writer.member("private", collection.flag("interest_private"))
    writer.endObject()
  }

  func getSubjectCollection() async throws(HTTPError) -> HTTPResponse {
    let id = try id("subject_id")
    let user = try await existingUser(checksName: false)
    guard let subject = try await subject(id) else { throw .missing() }
    let rows = try await tables.rows(
      "SELECT * FROM chii_subject_interests WHERE interest_uid = \(user.number("uid")) AND interest_subject_id = \(id) AND interest_type <> 0"
    )
    guard let row = rows.first, !row.flag("interest_private") || user.number("uid") == viewer.id else {
      throw .missing("subject is not collected by user")
    }
    return json { write(row, subject, to: &$0) }
  }

  // MARK: Characters and persons

  func getMonoCollections(_ kind: MonoKind) async throws(HTTPError) -> HTTPResponse {
    let page = try Page(query)
    let user = try await existingUser(checksName: false)
    let condition: TableQuery =
      "FROM chii_person_collects WHERE prsn_clt_uid = \(user.number("uid")) AND prsn_clt_cat = \(kind.category)"
    let total = try await tables.count(condition)
    return try await self.page(page, total: total) { () throws(HTTPError) in
      let rows = try await tables.rows(
        "SELECT * \(condition) ORDER BY prsn_clt_dateline DESC, prsn_clt_id DESC\(page.sql)")
      let monos = try await monos(kind, rows.map { $0.number("prsn_clt_mid") })
      return rows.compactMap { row in monos[row.number("prsn_clt_mid")].map { (row, $0) } }
    } _: { pair, writer in
      write(pair.0, pair.1, to: &writer)
    }
  }

  private func write(_ collection: Row, _ mono: Mono, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("id", mono.id)
    writer.member("type", mono.type)
    writer.member("name", mono.name)
    writer.member("images", mono.images)
    writer.member("created_at", time: collection.number("prsn_clt_dateline"))
    writer.endObject()
  }

  func getMonoCollection(_ kind: MonoKind) async throws(HTTPError) -> HTTPResponse {
    let id = try id("\(kind)_id")
    let user = try await existingUser(checksName: false)
    guard let mono = try await monos(kind, [id])[id] else { throw .missing() }
    let rows = try await tables.rows(
      "SELECT * FROM chii_person_collects WHERE prsn_clt_uid = \(user.number("uid")) AND prsn_clt_cat = \(kind.category) AND prsn_clt_mid = \(id)"
    )
    guard let row = rows.first else { throw .missing("\(kind) is not collected by user") }
    return json { write(row, mono, to: &$0) }
  }

  // MARK: Episodes

  private func episodeStates(of subject: Int64) async throws(HTTPError) -> EpisodeStates {
    let rows = try await tables.rows(
      "SELECT ep_stt_status FROM chii_ep_status WHERE ep_stt_uid = \(viewer.id) AND ep_stt_sid = \(subject)")
    return EpisodeStates(rows.first?.text("ep_stt_status") ?? "")
  }

  private func write(
    _ episode: Episode, _ state: (type: Int64, time: Int64)?, first: Float, to writer: inout JSONWriter
  ) {
    writer.beginObject()
    writer.key("episode")
    episode.write(first: first, to: &writer)
    writer.member("type", state?.type ?? 0)
    writer.member("updated_at", state?.time ?? 0)
    writer.endObject()
  }

  func getEpisodeCollections() async throws(HTTPError) -> HTTPResponse {
    try requireUser()
    let id = try id("subject_id")
    let type = try Parameter.episodeType(query["episode_type"])
    let page = try Page(query, limit: 100, maximum: 1000)
    guard let subject = try await subject(id) else { throw .missing() }
    var condition: TableQuery = "FROM chii_episodes WHERE ep_subject_id = \(subject.id) AND ep_ban = 0"
    if let type { condition = condition + " AND ep_type = \(type)" }
    let total = try await tables.count(condition)
    let states = try await episodeStates(of: subject.id)
    let first = try await firstEpisode(of: subject.id)
    let rows = try await tables.rows(
      "SELECT \(Episode.columns) \(condition) ORDER BY ep_disc, ep_type, ep_sort\(page.sql)")
    // Unlike other lists, this one has empty pages after its end, and clients read until they get one.
    return self.page(page, total: total, rows) { row, writer in
      let episode = Episode(row: row)
      write(episode, states[episode.id], first: first, to: &writer)
    }
  }

  func getEpisodeCollection() async throws(HTTPError) -> HTTPResponse {
    try requireUser()
    let (episode, _) = try await existingEpisode()
    let states = try await episodeStates(of: episode.subject)
    let first = try await firstEpisode(of: episode.subject)
    return json { write(episode, states[episode.id], first: first, to: &$0) }
  }
}
