import Bangumi
import Core
public import HTTP
public import HTTPClient
import JSON

struct SearchEngineError: Error, CustomStringConvertible {
  let description: String
}

/// The search engine Meilisearch, which has the ids of subjects, characters and persons.
public struct Meilisearch: SearchEngine {
  private static let responseBytesMaximum = 1 << 20

  private let url: String
  private let key: String
  private let client: HTTPClient

  /// - Parameter key: empty for a server without keys.
  public init(url: String, key: String, client: HTTPClient) {
    self.url = url.hasSuffix("/") ? String(url.dropLast()) : url
    self.key = key
    self.client = client
  }

  public func search(_ search: CatalogueSearch) async throws(HTTPError) -> (ids: [Int64], total: Int64) {
    var writer = JSONWriter()
    writer.beginObject()
    writer.member("q", search.keyword)
    writer.key("filter")
    writer.beginArray()
    for alternatives in search.filter.expressions {
      writer.beginArray()
      for expression in alternatives { writer.string(expression) }
      writer.endArray()
    }
    writer.endArray()
    if let sort = search.sort {
      writer.member("sort", ["\(sort.attribute):\(sort.isDescending ? "desc" : "asc")"])
    }
    writer.member("limit", Int64(search.page.limit))
    writer.member("offset", Int64(search.page.offset))
    writer.member("attributesToRetrieve", ["id"])
    writer.endObject()
    let body = writer.finish()
    do {
      var fields: HTTPFields = ["content-type": "application/json"]
      if !key.isEmpty { fields.set("authorization", "Bearer \(key)") }
      let request = try HTTPClientRequest(
        .post, "\(url)/indexes/\(search.index.rawValue)/search", fields: fields, body: .bytes(body))
      let response = try await client.execute(request)
      let bytes = try await response.collect(limit: Self.responseBytesMaximum)
      guard response.status == 200 else {
        throw SearchEngineError(description: "the search engine responded \(response.status.code)")
      }
      let json = try JSONValue(parsing: bytes.readable)
      guard let hits = json["hits"]?.array else {
        throw SearchEngineError(description: "the search engine's response has no hits")
      }
      let ids = hits.prefix(search.page.limit).compactMap { $0["id"]?.number?.int64 }
      return (ids, max(0, json["estimatedTotalHits"]?.number?.int64 ?? 0))
    } catch {
      throw .response(to: error)
    }
  }
}
