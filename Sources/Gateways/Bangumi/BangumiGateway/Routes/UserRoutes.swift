import Bangumi
import BangumiStore
import HTTP
import HTTPServer
import JSON

extension RouteTable {
  mutating func addUsers() {
    get(
      "/me",
      Group.users.operation("getMyself", "The user of the access token").returns(EntitySchemas.me)
        .refuses(401).needsUser()
    ) { try await $0.getMe() }
    get(
      "/users/{username}",
      Group.users.operation("getUserByName", "A user").username().returns(EntitySchemas.user).refuses(
        400, 404)
    ) { try await $0.getUser() }
    get(
      "/users/{username}/avatar",
      Group.users.operation("getUserAvatarByName", "The avatar of a user").username()
        .image(sizes: "small, large or medium.").refuses(400, 404)
    ) { try await $0.getAvatar() }
  }

  mutating func addCollections() {
    func operation(_ id: String, _ summary: String) -> Operation {
      Group.collections.operation(id, summary).refuses(400, 404)
    }
    get(
      "/users/{username}/collections",
      operation("getUserCollectionsByUsername", "Subjects that a user collects").username()
        .parameter("subject_type", in: .query, EntitySchemas.subjectType, "All without it.")
        .parameter("type", in: .query, EntitySchemas.collectionType, "All without it.")
        .limit().offset().returnsPage(of: "UserCollection", EntitySchemas.subjectCollection).allowsUser()
    ) { try await $0.getSubjectCollections() }
    get(
      "/users/{username}/collections/{subject_id}",
      operation("getUserCollection", "A collected subject").username().subjectID()
        .returns(EntitySchemas.subjectCollection).allowsUser()
    ) { try await $0.getSubjectCollection() }
    get(
      "/users/-/collections/{subject_id}/episodes",
      operation("getUserSubjectEpisodeCollection", "One's own state of a subject's episodes").subjectID()
        .offset().limit(100, maximum: 1000)
        .parameter("episode_type", in: .query, EntitySchemas.episodeType, "All without it; MAD is refused.")
        .returns(EntitySchemas.episodeCollections).refuses(401).needsUser()
    ) { try await $0.getEpisodeCollections() }
    get(
      "/users/-/collections/-/episodes/{episode_id}",
      operation("getUserEpisodeCollection", "One's own state of an episode").id("episode_id")
        .returns(EntitySchemas.episodeCollection).refuses(401).needsUser()
    ) { try await $0.getEpisodeCollection() }
    for kind in MonoKind.allCases {
      let path = "/users/{username}/collections/-/\(kind)s"
      let name = kind.title
      let schema = kind == .character ? EntitySchemas.characterCollection : EntitySchemas.personCollection
      get(
        RoutePattern(path),
        operation("getUser\(name)Collections", "\(name)s that a user collects").username().limit().offset()
          .returnsPage(of: "User\(name)Collection", schema)
      ) { try await $0.getMonoCollections(kind) }
      get(
        RoutePattern("\(path)/{\(kind)_id}"),
        operation("getUser\(name)Collection", "A collected \(kind)").username().id("\(kind)_id").returns(
          schema)
      ) { try await $0.getMonoCollection(kind) }
    }
  }
}

/// Users and their collections.
extension Call {
  private static let nameBytesMaximum = 31

  func user(_ name: String) async throws -> Row? {
    try await tables.rows("SELECT * FROM chii_members WHERE \(.equal(.username, ignoringCase: name))").first
  }

  private func writeMembers(of user: Row, to writer: inout JSONWriter) {
    writer.member("avatar", ImageURLs(.avatar, user.text(.avatar)))
    writer.member("sign", HTMLText.unescape(user.text(.sign)))
    writer.member("url", "https://bgm.tv/user/\(user.text(.username))")
    writer.member("username", user.text(.username))
    writer.member("nickname", user.text(.nickname))
    writer.member("id", user.number(.uid))
    writer.member("user_group", user.number(.groupid))
  }

  func getMe() async throws -> HTTPResponse {
    try requireUser()
    guard let user = try await tables.rows("SELECT * FROM chii_members WHERE uid = \(viewer.id)").first else {
      throw HTTPError.missing()
    }
    // Hours as a number of eight bits; 9999 stands for none.
    let offset = Int8(user.text(.timeoffset)) ?? 8
    return json { writer in
      writer.beginObject()
      writeMembers(of: user, to: &writer)
      writer.member("reg_time", time: user.number(.regdate))
      writer.member("email", user.text(.email))
      writer.member("time_offset", Int64(offset))
      writer.endObject()
    }
  }

  private func existingUser(checksName: Bool = true) async throws -> Row {
    let name = self["username"]
    if checksName && name.utf8.count > Self.nameBytesMaximum {
      throw HTTPError.badRequest("username is too long")
    }
    guard let user = try await user(name) else {
      throw HTTPError.missing("there is no user \(Parameter.quoted(name))")
    }
    return user
  }

  func getUser() async throws -> HTTPResponse {
    let user = try await existingUser()
    return json { writer in
      writer.beginObject()
      writeMembers(of: user, to: &writer)
      writer.endObject()
    }
  }

  func getAvatar() async throws -> HTTPResponse {
    try await image(.avatar) { try await existingUser().text(.avatar) }
  }

  // MARK: Subjects

  func getSubjectCollections() async throws -> HTTPResponse {
    let subjectType = try Parameter.subjectType(query["subject_type"])
    let type = try Parameter.collectionType(query["type"])
    let page = try Page(query)
    let user = try await existingUser(checksName: false)
    var condition: TableQuery = "FROM chii_subject_interests WHERE interest_uid = \(user.number(.uid))"
    if let type {
      condition = condition + " AND interest_type = \(type)"
    } else {
      condition = condition + " AND interest_type <> 0"
    }
    if let subjectType { condition = condition + " AND interest_subject_type = \(subjectType)" }
    if user.number(.uid) != viewer.id { condition = condition + " AND interest_private = 0" }
    let total = try await tables.count(condition)
    return try await self.page(page, total: total) {
      let rows = try await tables.rows(
        "SELECT * \(condition) ORDER BY interest_lasttouch DESC, interest_id DESC\(page.sql)")
      let subjects = try await subjects(rows.map { $0.number(.interest_subject_id) })
      return rows.compactMap { row in subjects[row.number(.interest_subject_id)].map { (row, $0) } }
    } _: { pair, writer in
      write(pair.0, pair.1, to: &writer)
    }
  }

  private func write(_ collection: Row, _ subject: Subject, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("updated_at", time: collection.number(.interest_lasttouch))
    writer.member("comment", orNull: HTMLText.unescape(collection.text(.interest_comment)))
    writer.member("tags", collection.text(.interest_tag).split(separator: " ").map(String.init))
    writer.key("subject")
    subject.writeSlim(to: &writer)
    writer.member("subject_id", collection.number(.interest_subject_id))
    writer.member("vol_status", collection.number(.interest_vol_status))
    writer.member("ep_status", collection.number(.interest_ep_status))
    writer.member("subject_type", collection.number(.interest_subject_type))
    writer.member("type", collection.number(.interest_type))
    writer.member("rate", collection.number(.interest_rate))
    writer.member("private", collection.flag(.interest_private))
    writer.endObject()
  }

  func getSubjectCollection() async throws -> HTTPResponse {
    let id = try id("subject_id")
    let user = try await existingUser(checksName: false)
    guard let subject = try await subject(id) else { throw HTTPError.missing() }
    let rows = try await tables.rows(
      "SELECT * FROM chii_subject_interests WHERE interest_uid = \(user.number(.uid)) AND interest_subject_id = \(id) AND interest_type <> 0"
    )
    guard let row = rows.first, !row.flag(.interest_private) || user.number(.uid) == viewer.id else {
      throw HTTPError(.notCollected(entity: .subject))
    }
    return json { write(row, subject, to: &$0) }
  }

  // MARK: Characters and persons

  func getMonoCollections(_ kind: MonoKind) async throws -> HTTPResponse {
    let page = try Page(query)
    let user = try await existingUser(checksName: false)
    let condition: TableQuery =
      "FROM chii_person_collects WHERE prsn_clt_uid = \(user.number(.uid)) AND prsn_clt_cat = \(kind.category)"
    let total = try await tables.count(condition)
    return try await self.page(page, total: total) {
      let rows = try await tables.rows(
        "SELECT * \(condition) ORDER BY prsn_clt_dateline DESC, prsn_clt_id DESC\(page.sql)")
      let monos = try await monos(kind, rows.map { $0.number(.prsn_clt_mid) })
      return rows.compactMap { row in monos[row.number(.prsn_clt_mid)].map { (row, $0) } }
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
    writer.member("created_at", time: collection.number(.prsn_clt_dateline))
    writer.endObject()
  }

  func getMonoCollection(_ kind: MonoKind) async throws -> HTTPResponse {
    let id = try id("\(kind)_id")
    let user = try await existingUser(checksName: false)
    guard let mono = try await monos(kind, [id])[id] else { throw HTTPError.missing() }
    let rows = try await tables.rows(
      "SELECT * FROM chii_person_collects WHERE prsn_clt_uid = \(user.number(.uid)) AND prsn_clt_cat = \(kind.category) AND prsn_clt_mid = \(id)"
    )
    guard let row = rows.first else { throw HTTPError(.notCollected(entity: kind.entity)) }
    return json { write(row, mono, to: &$0) }
  }

  // MARK: Episodes

  private func episodeStates(of subject: Int64) async throws -> EpisodeStates {
    let rows = try await tables.rows(
      "SELECT ep_stt_status FROM chii_ep_status WHERE ep_stt_uid = \(viewer.id) AND ep_stt_sid = \(subject)")
    return EpisodeStates(rows.first?.text(.ep_stt_status) ?? "")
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

  func getEpisodeCollections() async throws -> HTTPResponse {
    try requireUser()
    let id = try id("subject_id")
    let type = try Parameter.episodeType(query["episode_type"])
    let page = try Page(query, limit: 100, maximum: 1000)
    guard let subject = try await subject(id) else { throw HTTPError.missing() }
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

  func getEpisodeCollection() async throws -> HTTPResponse {
    try requireUser()
    let (episode, _) = try await existingEpisode()
    let states = try await episodeStates(of: episode.subject)
    let first = try await firstEpisode(of: episode.subject)
    return json { write(episode, states[episode.id], first: first, to: &$0) }
  }
}
