import Bangumi
import BangumiStore
import Core
import HTTP
import HTTPServer
import JSON

extension RouteTable {
  mutating func addSearches() {
    search(
      "/search/subjects",
      Group.subjects.operation("searchSubjects", "Search subjects")
        .searches(Self.subjectSearch, "Subject", EntitySchemas.subject).allowsUser()
    ) { try await $0.searchSubjects($1, $2) }
    search(
      "/search/characters",
      Group.characters.operation("searchCharacters", "Search characters")
        .searches(Self.characterSearch, "Character", EntitySchemas.character).allowsUser()
    ) { try await $0.searchMonos(.character, $1, $2) }
    search(
      "/search/persons",
      Group.persons.operation("searchPersons", "Search persons")
        .searches(Self.personSearch, "Person", EntitySchemas.personDetail)
    ) { try await $0.searchMonos(.person, $1, $2) }
  }

  private static let texts: OpenAPISchema = .array(of: EntitySchemas.text)
  private static let keyword: OpenAPISchema.Property = .required("keyword", EntitySchemas.text)

  private static let subjectFilter: OpenAPISchema = .object([
    .optional("type", .array(of: EntitySchemas.subjectType), "One of them."),
    .optional("meta_tags", texts, "All of them."), .optional("tag", texts, "All of them."),
    .optional("air_date", texts, "Such as >=2020-07-01."), .optional("rating", texts, "Such as >=6.5."),
    .optional("rating_count", texts, "Such as >=200."), .optional("rank", texts, "Such as <=100."),
    .optional("nsfw", EntitySchemas.flag.nullable, "False leaves adult entries out."),
  ])
  private static let sort: OpenAPISchema = .oneOf(["match", "heat", "rank", "score"]).defaulting(to: "match")
  private static let subjectSearch: OpenAPISchema = .object([
    keyword, .optional("sort", sort), .optional("filter", subjectFilter, "All conditions must hold."),
  ])

  private static let characterFilter: OpenAPISchema = .object([
    .optional("nsfw", EntitySchemas.flag.nullable, "True: only adult entries; false: none.")
  ])
  private static let characterSearch: OpenAPISchema = .object([
    keyword, .optional("filter", characterFilter),
  ])

  private static let personFilter: OpenAPISchema = .object([.optional("career", texts, "All of them.")])
  private static let personSearch: OpenAPISchema = .object([keyword, .optional("filter", personFilter)])
}

/// Searches. The engine finds ids, and the rows come from the tables.
extension BangumiRequest {
  private static let limitMaximum = 20
  /// The length of the longest name of a subject.
  private static let keywordCharactersMaximum = 512
  private static let sorts = [
    "score": (attribute: "score", isDescending: true), "heat": ("heat", true), "rank": ("rank", false),
  ]

  private func keyword(_ body: RequestBody) throws -> String {
    try body.text("keyword", charactersMaximum: Self.keywordCharactersMaximum) ?? ""
  }

  func searchPage() throws -> Page {
    try Page(query, limit: 10, maximum: Self.limitMaximum, isClamped: true)
  }

  func searchSubjects(_ body: RequestBody, _ page: Page) async throws
    -> HTTPResponse
  {
    let filter = try SearchFilter.subjects(body.object("filter"), allowsNSFW: allowsNSFW)
    let name = try body.text("sort", charactersMaximum: Self.keywordCharactersMaximum) ?? ""
    let sort = Self.sorts[name]
    if sort == nil && !["", "match"].contains(name) {
      throw HTTPError.badRequest("sort must be match, heat, rank or score")
    }
    let (ids, total) = try await backend.search.search(
      BangumiSearch(index: .subjects, keyword: try keyword(body), filter: filter, sort: sort, page: page))
    return try await read { call in
      let subjects = try await call.subjects(ids)
      return call.page(page, total: total, ids.compactMap { subjects[$0] }) { subject, writer in
        subject.write(episodes: nil, metaTags: nil, codes, to: &writer)
      }
    }
  }

  func searchMonos(
    _ kind: MonoKind, _ body: RequestBody, _ page: Page
  ) async throws -> HTTPResponse {
    let filter =
      kind == .character
      ? try SearchFilter.characters(body.object("filter"), allowsNSFW: allowsNSFW)
      : try SearchFilter.persons(body.object("filter"))
    let index: SearchIndex = kind == .character ? .characters : .persons
    let (ids, total) = try await backend.search.search(
      BangumiSearch(index: index, keyword: try keyword(body), filter: filter, sort: nil, page: page))
    return try await read { call in
      let monos = try await call.monos(kind, ids)
      return call.page(page, total: total, ids.compactMap { monos[$0] }) { mono, writer in
        mono.write(to: &writer)
      }
    }
  }
}
