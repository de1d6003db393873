import Bangumi
import Core
import HTTP
import HTTPServer

/// Searches. The engine finds ids, and the rows come from the tables.
extension CatalogueRequest {
  private static let limitMaximum = 20
  /// The length of the longest name of a subject.
  private static let keywordCharactersMaximum = 512
  private static let sorts = [
    "score": (attribute: "score", isDescending: true), "heat": ("heat", true), "rank": ("rank", false),
  ]

  private func keyword(_ body: RequestBody) throws(HTTPError) -> String {
    try body.text("keyword", charactersMaximum: Self.keywordCharactersMaximum) ?? ""
  }

  func searchPage() throws(HTTPError) -> Page {
    try Page(query, limit: 10, maximum: Self.limitMaximum, isClamped: true)
  }

  func searchSubjects(_ body: RequestBody, _ page: Page, _ engine: any SearchEngine) async throws(HTTPError)
    -> HTTPResponse
  {
    let filter = try SearchFilter.subjects(body.object("filter"), allowsNSFW: allowsNSFW)
    let name = try body.text("sort", charactersMaximum: Self.keywordCharactersMaximum) ?? ""
    let sort = Self.sorts[name]
    if sort == nil && !["", "match"].contains(name) { throw .badRequest("sort not supported") }
    let (ids, total) = try await engine.search(
      CatalogueSearch(index: .subjects, keyword: try keyword(body), filter: filter, sort: sort, page: page))
    return try await read { call throws(HTTPError) in
      let subjects = try await call.subjects(ids)
      return call.page(page, total: total, ids.compactMap { subjects[$0] }) { subject, writer in
        subject.write(episodes: nil, metaTags: nil, to: &writer)
      }
    }
  }

  func searchMonos(
    _ kind: MonoKind, _ body: RequestBody, _ page: Page, _ engine: any SearchEngine
  ) async throws(HTTPError) -> HTTPResponse {
    let filter =
      kind == .character
      ? try SearchFilter.characters(body.object("filter"), allowsNSFW: allowsNSFW)
      : try SearchFilter.persons(body.object("filter"))
    let index: SearchIndex = kind == .character ? .characters : .persons
    let (ids, total) = try await engine.search(
      CatalogueSearch(index: index, keyword: try keyword(body), filter: filter, sort: nil, page: page))
    return try await read { call throws(HTTPError) in
      let monos = try await call.monos(kind, ids)
      return call.page(page, total: total, ids.compactMap { monos[$0] }) { mono, writer in
        mono.write(to: &writer)
      }
    }
  }
}
