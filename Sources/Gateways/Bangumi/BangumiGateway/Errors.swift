import Bangumi
public import BangumiStore
public import HTTP
public import HTTPServer
import Projections

// The responses to the errors of the store, the domain and the search. Routes let these errors pass, and the router converts them.

extension StoreError: HTTPErrorConvertible {
  public var asHTTPError: HTTPError {
    switch self {
    case .refused(let refusal): HTTPError(refusal)
    case .readOnly, .overloaded: .unavailable(description)
    case .unavailable(let cause as CommandError<BangumiError>) where cause.mayHaveBeenExecuted:
      .unavailable("the database is not available, and the change may have been stored or not", cause: cause)
    case .unavailable(let cause): .unavailable("the database is not available", cause: cause)
    case .failed(let cause): .internalFailure(cause)
    }
  }
}

extension SearchError: HTTPErrorConvertible {
  var asHTTPError: HTTPError { .unavailable(description) }
}

extension HTTPError {
  init(_ refusal: BangumiError) {
    switch refusal {
    case .notFound, .notCollected, .subjectLocked: self = .missing(refusal.description)
    case .userBanned: self.init(403, code: "banned", refusal.description)
    case .notCreatorOfIndex: self.init(401, code: "creator", refusal.description)
    case .episodesNeedCollection, .noEpisodes, .foreignEpisode, .progressNeedsBook, .nothingToChange,
      .outOfRange, .tooManyTags, .tagTooShort, .invalidTag, .commentTooLong, .unprintable, .invalidValue:
      self = .badRequest(refusal.description)
    }
  }
}
