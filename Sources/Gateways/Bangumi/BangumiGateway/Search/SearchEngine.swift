import Bangumi
public import HTTP

/// Finds the ids of subjects, characters and persons.
public protocol SearchEngine: Sendable {
  /// The ids of a page of results, and the number of all, which may be an estimate.
  func search(_ search: CatalogueSearch) async throws(HTTPError) -> (ids: [Int64], total: Int64)
}

/// A search in one of the indexes.
public struct CatalogueSearch: Sendable {
  let index: SearchIndex
  let keyword: String
  let filter: SearchFilter
  let sort: (attribute: String, isDescending: Bool)?
  let page: Page
}
