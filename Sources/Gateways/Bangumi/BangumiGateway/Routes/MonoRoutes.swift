import Bangumi
import BangumiStore
import HTTP
import HTTPServer
import JSON

extension RouteTable {
  mutating func addMonos(_ kind: MonoKind) {
    func operation(_ id: String, _ summary: String) -> Operation {
      kind.group.operation(id, summary).id("\(kind)_id").refuses(400, 404)
    }
    let path = "/\(kind)s/{\(kind)_id}"
    let name = kind.title
    let details = operation("get\(name)ById", "A \(kind)").redirects("A merged \(kind).")
    get(
      RoutePattern("\(path)/image"),
      operation("get\(name)ImageById", "The image of a \(kind)").image(sizes: "small, grid, large or medium.")
        .allowsUser()
    ) { try await $0.getMonoImage(kind) }
    switch kind {
    case .character:
      getDetails(.character, details.returns(EntitySchemas.character).allowsUser()) {
        try await $0.getMono(kind)
      }
      get(
        "/characters/{character_id}/subjects",
        operation("getRelatedSubjectsByCharacterId", "Subjects of a character")
          .returns(.array(of: EntitySchemas.relatedSubject))
      ) { try await $0.getCharacterSubjects() }
      get(
        "/characters/{character_id}/persons",
        operation("getRelatedPersonsByCharacterId", "Persons who play a character")
          .returns(.array(of: EntitySchemas.characterPerson))
      ) { try await $0.getCasts(of: kind) }
    case .person:
      getDetails(.person, details.returns(EntitySchemas.personDetail)) { try await $0.getMono(kind) }
      get(
        "/persons/{person_id}/subjects",
        operation("getRelatedSubjectsByPersonId", "Subjects that a person made")
          .returns(.array(of: EntitySchemas.relatedSubject))
      ) { try await $0.getPersonSubjects() }
      get(
        "/persons/{person_id}/characters",
        operation("getRelatedCharactersByPersonId", "Characters that a person plays")
          .returns(.array(of: EntitySchemas.personCharacter))
      ) { try await $0.getCasts(of: kind) }
    }
  }
}

/// Characters and persons.
extension Call {
  private static let maximumAge = 3600
  private static let imageMaximumAge = 86_400

  func getMono(_ kind: MonoKind) async throws -> HTTPResponse {
    let id = try id("\(kind)_id")
    guard let mono = try await monos(kind, [id])[id] else { throw HTTPError.missing() }
    if mono.redirect != 0 {
      return redirect(
        to: "/v0/\(kind)s/\(mono.redirect)", maximumAge: kind == .person ? Self.maximumAge : nil)
    }
    if kind == .character && mono.isNSFW && !allowsNSFW { throw HTTPError.missing() }
    return json(maximumAge: kind == .character && mono.isNSFW ? nil : Self.maximumAge) { mono.write(to: &$0) }
  }

  func getMonoImage(_ kind: MonoKind) async throws -> HTTPResponse {
    let id = try id("\(kind)_id")
    return try await image(.mono, maximumAge: Self.imageMaximumAge) {
      guard let mono = try await monos(kind, [id])[id] else { throw HTTPError.missing() }
      return mono.row.text(kind.columns.image)
    }
  }

  private func existing(_ kind: MonoKind, acceptsRedirected: Bool = false) async throws -> Mono {
    let id = try id("\(kind)_id")
    guard let mono = try await monos(kind, [id])[id], acceptsRedirected || mono.redirect == 0 else {
      throw HTTPError.missing()
    }
    return mono
  }

  func getCharacterSubjects() async throws -> HTTPResponse {
    let character = try await existing(.character)
    let relations = try await tables.rows(
      "SELECT subject_id, crt_type, crt_appear_eps FROM chii_crt_subject_index WHERE crt_id = \(character.id) ORDER BY subject_id"
    )
    return try await relatedSubjects(relations) { relation, subject, writer in
      writer.member("staff", CodeTables.role(relation.number(.crt_type)))
      writer.member("eps", relation.text(.crt_appear_eps))
    }
  }

  func getPersonSubjects() async throws -> HTTPResponse {
    let person = try await existing(.person)
    let relations = try await tables.rows(
      "SELECT subject_id, prsn_position, prsn_appear_eps FROM chii_person_cs_index WHERE prsn_type = 'prsn' AND prsn_id = \(person.id) ORDER BY subject_id, prsn_position"
    )
    return try await relatedSubjects(relations) { relation, subject, writer in
      writer.member("staff", codes.staff(relation.number(.prsn_position), of: subject.type))
      writer.member("eps", relation.text(.prsn_appear_eps))
    }
  }

  private func relatedSubjects(
    _ relations: [Row], _ write: (Row, Subject, inout JSONWriter) -> Void
  ) async throws -> HTTPResponse {
    let subjects = try await subjects(relations.map { $0.number(.subject_id) })
    let pairs = relations.compactMap { row in subjects[row.number(.subject_id)].map { (row, $0) } }
    return list(pairs, maximumAge: Self.maximumAge) { pair, writer in
      writer.beginObject()
      write(pair.0, pair.1, &writer)
      writer.member("name", pair.1.name)
      writer.member("name_cn", pair.1.nameCN)
      writer.member("image", pair.1.images.large)
      writer.member("type", pair.1.type)
      writer.member("id", pair.1.id)
      writer.endObject()
    }
  }

  /// The persons who play a character, or the characters that a person plays.
  func getCasts(of kind: MonoKind) async throws -> HTTPResponse {
    let mono: Mono
    do {
      mono = try await existing(kind, acceptsRedirected: kind == .character)
    } catch var error as HTTPError {
      if kind == .person && error.status == 404 { error.fields.append(Self.cached(for: Self.maximumAge)) }
      throw error
    }
    let other: MonoKind = kind == .character ? .person : .character
    let order: TableQuery = kind == .character ? "prsn_id, subject_id" : "subject_id, crt_id"
    let casts = try await tables.rows(
      "SELECT crt_id, prsn_id, subject_id FROM chii_crt_cast_index WHERE \(kind.columns.id) = \(mono.id) ORDER BY \(order)"
    )
    let monos = try await monos(other, casts.map { $0.number(other.columns.id) })
    let subjects = try await subjects(casts.map { $0.number(.subject_id) })
    let roles = try await tables.rows(
      "SELECT crt_id, subject_id, crt_type FROM chii_crt_subject_index WHERE crt_id IN (\(Set(casts.map { $0.number(.crt_id) }))) AND subject_id IN (\(Set(casts.map { $0.number(.subject_id) })))"
    )
    let roleNumbers = Dictionary(
      roles.map { ([$0.number(.crt_id), $0.number(.subject_id)], $0.number(.crt_type)) }
    ) { first, _ in first }
    return list(casts, maximumAge: Self.maximumAge) { cast, writer in
      let mono = monos[cast.number(other.columns.id)] ?? Mono(kind: other, row: Row.missing)
      let subject = subjects[cast.number(.subject_id)] ?? Subject(row: Row.missing)
      writer.beginObject()
      writer.member("images", mono.images)
      writer.member("name", mono.name)
      writer.member("subject_name", subject.name)
      writer.member("subject_name_cn", subject.nameCN)
      writer.member("subject_type", subject.type)
      writer.member("subject_id", subject.id)
      writer.member(
        "staff", CodeTables.role(roleNumbers[[cast.number(.crt_id), cast.number(.subject_id)]] ?? 0))
      writer.member("id", mono.id)
      writer.member("type", mono.type)
      writer.endObject()
    }
  }
}
