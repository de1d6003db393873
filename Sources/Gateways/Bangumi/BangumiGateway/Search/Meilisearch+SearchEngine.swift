import Bangumi
public import BangumiWorkers
import Core
import JSON

extension Meilisearch: SearchEngine {
  public func search(_ search: BangumiSearch) async throws -> (ids: [Int64], total: Int64) {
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
    let (ids, total) = try await self.search(search.index, writer.finish())
    return (Array(ids.prefix(search.page.limit)), total)
  }
}
