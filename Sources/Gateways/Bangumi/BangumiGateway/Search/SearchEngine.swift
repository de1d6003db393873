import Bangumi

/// Finds the ids of subjects, characters and persons.
public protocol SearchEngine: Sendable {
  /// The ids of a page of results, and the number of all, which may be an estimate.
  func search(_ search: BangumiSearch) async throws -> (ids: [Int64], total: Int64)
}

/// A search in one of the indexes.
public struct BangumiSearch: Sendable {
  let index: SearchIndex
  let keyword: String
  let filter: SearchFilter
  let sort: (attribute: String, isDescending: Bool)?
  let page: Page
}

/// An error of the embedded search, after which a later attempt may succeed.
enum SearchError: Error, CustomStringConvertible {
  case indexNotBuilt
  case overloaded
  /// A scan of a table would never end.
  case rowsOutOfOrder

  var description: String {
    switch self {
    case .indexNotBuilt: "the search index is being built"
    case .overloaded: "too many searches"
    case .rowsOutOfOrder: "the database has returned rows out of order"
    }
  }
}
