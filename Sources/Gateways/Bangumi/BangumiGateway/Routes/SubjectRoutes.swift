import Bangumi
import BangumiStore
import HTTP
import HTTPServer
import JSON

extension RouteTable {
  mutating func addSubjects() {
    func operation(_ id: String, _ summary: String) -> Operation {
      Group.subjects.operation(id, summary).refuses(400, 404).allowsUser()
    }
    on(
      .get, "/subjects",
      operation("getSubjects", "Browse subjects")
        .parameter("type", in: .query, EntitySchemas.subjectType, isRequired: true)
        .parameter("cat", in: .query, EntitySchemas.subjectCategory, "Must suit the type.")
        .parameter("series", in: .query, EntitySchemas.flag, "For books only.")
        .parameter("platform", in: .query, EntitySchemas.text, "For games only.")
        .parameter("sort", in: .query, EntitySchemas.text, "date or rank.")
        .parameter("year", in: .query, EntitySchemas.integer)
        .parameter("month", in: .query, EntitySchemas.integer)
        .limit().offset().returnsPage(of: "Subject", EntitySchemas.subject)
    ) { try await $0.getSubjects() }
    getDetails(
      .subject,
      operation("getSubjectById", "A subject").subjectID().returns(EntitySchemas.subject)
        .redirects("A merged subject.")
    ) { try await $0.getSubject() }
    get(
      "/subjects/{subject_id}/image",
      operation("getSubjectImageById", "The image of a subject").subjectID()
        .image(sizes: "small, grid, large, medium or common.")
    ) { try await $0.getSubjectImage() }
    get(
      "/subjects/{subject_id}/persons",
      operation("getRelatedPersonsBySubjectId", "Persons who made a subject").subjectID()
        .returns(.array(of: EntitySchemas.relatedPerson))
    ) { try await $0.getSubjectPersons() }
    get(
      "/subjects/{subject_id}/characters",
      operation("getRelatedCharactersBySubjectId", "Characters of a subject").subjectID()
        .returns(.array(of: EntitySchemas.relatedCharacter))
    ) { try await $0.getSubjectCharacters() }
    get(
      "/subjects/{subject_id}/subjects",
      operation("getRelatedSubjectsBySubjectId", "Subjects related to a subject").subjectID()
        .returns(.array(of: EntitySchemas.subjectRelation))
    ) { try await $0.getSubjectRelations() }
  }
}

/// Subjects and their relations.
extension Call {
  private static let maximumAge = 3600

  private func existing(_ name: String = "subject_id") async throws -> Subject {
    guard let subject = try await subject(try id(name)) else { throw HTTPError.missing() }
    return subject
  }

  func getSubject() async throws -> HTTPResponse {
    let subject = try await existing()
    if subject.redirect != 0 { return redirect(to: "/v0/subjects/\(subject.redirect)") }
    let episodes = try await tables.count(
      "FROM chii_episodes WHERE ep_subject_id = \(subject.id) AND ep_ban = 0")
    let tags = try await metaTags(
      of: [subject.id], "tag_cat = tlt_cat AND tag_type = tlt_type AND tlt_type = \(subject.type)")
    return json(maximumAge: subject.isNSFW ? nil : Self.maximumAge) { writer in
      subject.write(episodes: episodes, metaTags: tags[subject.id] ?? [], codes, to: &writer)
    }
  }

  /// The tags of editors.
  fileprivate func metaTags(
    of subjects: [Int64], _ condition: TableQuery
  ) async throws -> [Int64: [String]] {
    if subjects.isEmpty { return [:] }
    let rows = try await tables.rows(
      """
      SELECT tlt_mid, tag_name FROM chii_tag_neue_list JOIN chii_tag_neue_index ON tag_id = tlt_tid \
      WHERE tlt_uid = 0 AND tlt_cat = 0 AND tlt_mid IN (\(subjects)) AND \(condition) ORDER BY tlt_mid, tlt_tid
      """)
    return Dictionary(grouping: rows) { $0.number(.tlt_mid) }.mapValues { $0.map { $0.text(.tag_name) } }
  }

  func getSubjectImage() async throws -> HTTPResponse {
    let id = try id("subject_id")
    return try await image(.subject, maximumAge: Self.maximumAge) {
      guard let subject = try await subject(id) else { throw HTTPError.missing() }
      return subject.row.text(.subject_image)
    }
  }

  func getSubjectPersons() async throws -> HTTPResponse {
    let subject = try await existing()
    let relations = try await tables.rows(
      "SELECT prsn_id, prsn_position, prsn_appear_eps FROM chii_person_cs_index WHERE subject_id = \(subject.id) ORDER BY prsn_type, prsn_id, prsn_position"
    )
    let persons = try await monos(.person, relations.map { $0.number(.prsn_id) })
    return list(relations, maximumAge: Self.maximumAge) { relation, writer in
      let person = persons[relation.number(.prsn_id)] ?? Mono(kind: .person, row: Row.missing)
      writer.beginObject()
      writer.member("images", person.images)
      writer.member("name", person.name)
      writer.member("relation", codes.staff(relation.number(.prsn_position), of: subject.type))
      writer.member("career", person.careers)
      writer.member("type", person.type)
      writer.member("id", person.id)
      writer.member("eps", relation.text(.prsn_appear_eps))
      writer.endObject()
    }
  }

  func getSubjectCharacters() async throws -> HTTPResponse {
    let subject = try await existing()
    let relations = try await tables.rows(
      "SELECT crt_id, crt_type FROM chii_crt_subject_index WHERE subject_id = \(subject.id) ORDER BY crt_id")
    let characters = try await monos(.character, relations.map { $0.number(.crt_id) })
    let casts = try await tables.rows(
      "SELECT crt_id, prsn_id FROM chii_crt_cast_index WHERE subject_id = \(subject.id) ORDER BY crt_id, prsn_id"
    )
    let actors = try await monos(.person, casts.map { $0.number(.prsn_id) })
    let castsOfCharacter = Dictionary(grouping: casts) { $0.number(.crt_id) }
    return list(
      relations.filter { characters[$0.number(.crt_id)] != nil }, maximumAge: Self.maximumAge
    ) { relation, writer in
      let character = characters[relation.number(.crt_id)] ?? Mono(kind: .character, row: Row.missing)
      writer.beginObject()
      writer.member("images", character.images)
      writer.member("name", character.name)
      writer.member("summary", character.summary)
      writer.member("relation", CodeTables.role(relation.number(.crt_type)))
      writer.key("actors")
      writer.beginArray()
      for cast in castsOfCharacter[character.id] ?? [] {
        let actor = actors[cast.number(.prsn_id)] ?? Mono(kind: .person, row: Row.missing)
        writer.beginObject()
        writer.member("images", actor.images)
        writer.member("name", actor.name)
        writer.member("short_summary", actor.summary)
        writer.member("career", actor.careers)
        writer.member("id", actor.id)
        writer.member("type", actor.type)
        writer.member("locked", actor.isLocked)
        writer.endObject()
      }
      writer.endArray()
      writer.member("type", character.type)
      writer.member("id", character.id)
      writer.endObject()
    }
  }

  func getSubjectRelations() async throws -> HTTPResponse {
    let subject = try await existing()
    let relations = try await tables.rows(
      "SELECT rlt_related_subject_id, rlt_relation_type FROM chii_subject_relations WHERE rlt_subject_id = \(subject.id) ORDER BY rlt_order, rlt_related_subject_id"
    )
    let related = try await subjects(
      relations.map { $0.number(.rlt_related_subject_id) }, includesNSFW: allowsNSFW)
    let pairs = relations.compactMap { row in related[row.number(.rlt_related_subject_id)].map { (row, $0) }
    }
    return list(pairs, maximumAge: Self.maximumAge) { pair, writer in
      writer.beginObject()
      writer.member("images", pair.1.images)
      writer.member("name", pair.1.name)
      writer.member("name_cn", pair.1.nameCN)
      writer.member("relation", codes.relation(pair.0.number(.rlt_relation_type), to: pair.1.type))
      writer.member("type", pair.1.type)
      writer.member("id", pair.1.id)
      writer.endObject()
    }
  }
}

/// Lists of subjects.
extension BangumiRequest {
  /// The platform is part of the key under which a list is kept in memory.
  private static let platformBytesMaximum = 255
  /// The IDs at the beginning of a list that one scan reads for all of their pages. PostgreSQL's results may have twice as many rows.
  private static let headMaximum = 50_000

  func getSubjects() async throws -> HTTPResponse {
    let page = try Page(query)
    let type = try Parameter.subjectType(query["type"]) ?? 0
    var condition: TableQuery = "subject_type_id = \(type) AND field_redirect = 0"
    if !allowsNSFW { condition = condition + " AND subject_nsfw = 0" }
    if let text = query["cat"], !text.isEmpty {
      if type == 0 { throw HTTPError.badRequest("cat needs the parameter type") }
      guard let platform = Int64(text), codes.platform(platform, of: type) != nil else {
        throw HTTPError.badRequest("\(Parameter.quoted(text)) is not a category of this type of subjects")
      }
      condition = condition + " AND subject_platform = \(platform)"
    }
    if type == 1, let text = query["series"], !text.isEmpty {
      guard let isSeries = Self.flag(text) else {
        throw HTTPError.badRequest("series must be true or false, not \(Parameter.quoted(text))")
      }
      condition = condition + " AND subject_series = \(isSeries ? 1 : 0)"
    }
    if type == 4, let platform = query["platform"], !platform.isEmpty {
      guard platform.utf8.count <= Self.platformBytesMaximum else {
        throw HTTPError.badRequest("platform is too long")
      }
      condition = condition + " AND instr(lower(field_infobox), lower(\("[\(platform)]"))) > 0"
    }
    if let year = try number("year", in: 1900...3000) { condition = condition + " AND field_year = \(year)" }
    if let month = try number("month", in: 1...12) { condition = condition + " AND field_mon = \(month)" }
    let order: TableQuery
    switch query["sort"] ?? "" {
    case "": order = " ORDER BY subject_id"
    case "date": order = " ORDER BY field_date DESC, subject_id"
    case "rank":
      condition = condition + " AND field_rank > 0"
      order = " ORDER BY field_rank, subject_id"
    case let other: throw HTTPError.badRequest("sort must be date or rank, not \(Parameter.quoted(other))")
    }
    let tables: TableQuery =
      "FROM chii_subjects JOIN chii_subject_fields ON field_sid = subject_id WHERE \(condition)"
    let list = try await list(tables, order, page)
    return try await read { call in
      try await call.page(page, total: list.total) { () async throws -> [(Subject, [String])] in
        let tags = try await call.metaTags(of: list.ids, "1 = 1")
        let subjects = try await call.subjects(list.ids)
        return list.ids.compactMap { id in subjects[id].map { ($0, tags[id] ?? []) } }
      } _: { item, writer in
        item.0.write(episodes: 0, metaTags: item.1, codes, to: &writer)
      }
    }
  }

  /// A page of a list.
  private func list(
    _ tables: TableQuery, _ order: TableQuery, _ page: Page
  ) async throws -> SubjectLists.Part {
    func query(_ offset: Int, _ limit: Int) -> TableQuery {
      "SELECT subject_id \(tables)\(order) LIMIT \(limit) OFFSET \(offset)"
    }
    func read(_ offset: Int, _ limit: Int, total known: Int64?) async throws -> SubjectLists.Part {
      let query = query(offset, limit)
      return try await self.read { call in
        let ids = try await call.tables.rows(query).map { $0.number(.subject_id) }
        // Counting is a second scan, which a list that was read completely does not need.
        if let total = known ?? (offset == 0 && ids.count < limit ? Int64(ids.count) : nil) {
          return SubjectLists.Part(total: total, ids: ids)
        }
        return SubjectLists.Part(total: try await call.tables.count(tables), ids: ids)
      }
    }
    guard let lists = backend.cache?.lists else { return try await read(page.offset, page.limit, total: nil) }
    try await backend.store.passBarrier()
    let head = try await lists.part(query(0, Self.headMaximum)) {
      try await read(0, Self.headMaximum, total: nil)
    }
    if min(page.offset + page.limit, Int(head.total)) <= head.ids.count || page.offset >= head.total {
      return SubjectLists.Part(
        total: head.total, ids: Array(head.ids.dropFirst(page.offset).prefix(page.limit)))
    }
    return try await lists.part(query(page.offset, page.limit)) {
      try await read(page.offset, page.limit, total: head.total)
    }
  }

  /// The words for truth in the programming language Go.
  private static func flag(_ text: String) -> Bool? {
    if ["1", "t", "T", "TRUE", "true", "True"].contains(text) { return true }
    return ["0", "f", "F", "FALSE", "false", "False"].contains(text) ? false : nil
  }

  private func number(_ name: String, in range: ClosedRange<Int64>) throws -> Int64? {
    guard let text = query[name], !text.isEmpty else { return nil }
    guard let number = Int64(text), range.contains(number) else {
      throw HTTPError.badRequest("\(name) must be from \(range.lowerBound) to \(range.upperBound)")
    }
    return number
  }
}
