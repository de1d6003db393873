import Bangumi
import HTTP
import HTTPServer
import JSON

/// Characters and persons.
extension Call {
  private static let maximumAge = 3600
  private static let imageMaximumAge = 86_400

  func getMono(_ kind: MonoKind) async throws(HTTPError) -> HTTPResponse {
    let id = try id("\(kind)_id")
    guard let mono = try await monos(kind, [id])[id] else { throw .missing() }
    if mono.redirect != 0 {
      return redirect(
        to: "/v0/\(kind)s/\(mono.redirect)", maximumAge: kind == .person ? Self.maximumAge : nil)
    }
    if kind == .character && mono.isNSFW && !allowsNSFW { throw .missing() }
    return json(maximumAge: kind == .character && mono.isNSFW ? nil : Self.maximumAge) { mono.write(to: &$0) }
  }

  func getMonoImage(_ kind: MonoKind) async throws(HTTPError) -> HTTPResponse {
    let id = try id("\(kind)_id")
    return try await image(.mono, maximumAge: Self.imageMaximumAge) { () throws(HTTPError) in
      guard let mono = try await monos(kind, [id])[id] else { throw .missing() }
      return mono.row.text("\(kind.prefix)_img")
    }
  }

  private func existing(_ kind: MonoKind, acceptsRedirected: Bool = false) async throws(HTTPError) -> Mono {
    let id = try id("\(kind)_id")
    guard let mono = try await monos(kind, [id])[id], acceptsRedirected || mono.redirect == 0 else {
      throw .missing()
    }
    return mono
  }

  func getCharacterSubjects() async throws(HTTPError) -> HTTPResponse {
    let character = try await existing(.character)
    let relations = try await tables.rows(
      "SELECT subject_id, crt_type, crt_appear_eps FROM chii_crt_subject_index WHERE crt_id = \(character.id) ORDER BY subject_id"
    )
    return try await relatedSubjects(relations) { relation, subject, writer in
      writer.member("staff", CodeTables.role(relation.number("crt_type")))
      writer.member("eps", relation.text("crt_appear_eps"))
    }
  }

  func getPersonSubjects() async throws(HTTPError) -> HTTPResponse {
    let person = try await existing(.person)
    let relations = try await tables.rows(
      "SELECT subject_id, prsn_position, prsn_appear_eps FROM chii_person_cs_index WHERE prsn_type = 'prsn' AND prsn_id = \(person.id) ORDER BY subject_id, prsn_position"
    )
    return try await relatedSubjects(relations) { relation, subject, writer in
      writer.member("staff", CodeTables.staff(relation.number("prsn_position"), of: subject.type))
      writer.member("eps", relation.text("prsn_appear_eps"))
    }
  }

  private func relatedSubjects(
    _ relations: [Row], _ write: (Row, Subject, inout JSONWriter) -> Void
  ) async throws(HTTPError) -> HTTPResponse {
    let subjects = try await subjects(relations.map { $0.number("subject_id") })
    let pairs = relations.compactMap { row in subjects[row.number("subject_id")].map { (row, $0) } }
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
  func getCasts(of kind: MonoKind) async throws(HTTPError) -> HTTPResponse {
    let mono: Mono
    do throws(HTTPError) { mono = try await existing(kind, acceptsRedirected: kind == .character) } catch {
      var error = error
      if kind == .person && error.status == 404 { error.fields.append(Self.cached(for: Self.maximumAge)) }
      throw error
    }
    let other: MonoKind = kind == .character ? .person : .character
    let order: TableQuery = kind == .character ? "prsn_id, subject_id" : "subject_id, crt_id"
    let casts = try await tables.rows(
      "SELECT crt_id, prsn_id, subject_id FROM chii_crt_cast_index WHERE \(kind.idColumn) = \(mono.id) ORDER BY \(order)"
    )
    let monos = try await monos(other, casts.map { $0.number("\(other.prefix)_id") })
    let subjects = try await subjects(casts.map { $0.number("subject_id") })
    let roles = try await tables.rows(
      "SELECT crt_id, subject_id, crt_type FROM chii_crt_subject_index WHERE crt_id IN (\(Set(casts.map { $0.number("crt_id") }))) AND subject_id IN (\(Set(casts.map { $0.number("subject_id") })))"
    )
    let roleNumbers = Dictionary(
      roles.map { ([$0.number("crt_id"), $0.number("subject_id")], $0.number("crt_type")) }
    ) { first, _ in first }
    return list(casts, maximumAge: Self.maximumAge) { cast, writer in
      let mono = monos[cast.number("\(other.prefix)_id")] ?? Mono(kind: other, row: Row.missing)
      let subject = subjects[cast.number("subject_id")] ?? Subject(row: Row.missing)
      writer.beginObject()
      writer.member("images", mono.images)
      writer.member("name", mono.name)
      writer.member("subject_name", subject.name)
      writer.member("subject_name_cn", subject.nameCN)
      writer.member("subject_type", subject.type)
      writer.member("subject_id", subject.id)
      writer.member(
        "staff", CodeTables.role(roleNumbers[[cast.number("crt_id"), cast.number("subject_id")]] ?? 0))
      writer.member("id", mono.id)
      writer.member("type", mono.type)
      writer.endObject()
    }
  }
}
