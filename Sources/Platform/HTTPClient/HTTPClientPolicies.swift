import HTTP
import Runtime

/// The conditions for retries.
///
/// A request is retried if the server cannot have processed it, and if the connection was lost and the method
/// is idempotent. In both cases the body must be replayable or not yet started.
public struct HTTPRetryPolicy: Hashable, Sendable {
  public var attemptsMaximum = 3
  /// The delay before the second attempt, doubled for each further one. The actual delay is random, from half
  /// of it to all of it.
  public var backoff = Duration.milliseconds(50)
  public var backoffMaximum = Duration.seconds(2)
  /// Statuses to retry, such as 429 and 503, if the response has Retry-After and the method is idempotent.
  public var statuses: Set<Int> = []
  /// A longer Retry-After is not waited for: the caller gets the response.
  public var retryAfterMaximum = Duration.seconds(10)

  public init() {}

  func retries(
    _ error: HTTPClientError, _ method: HTTPMethod, attempt: Int, canSendBody: Bool
  ) -> Bool {
    guard attempt < attemptsMaximum && canSendBody else { return false }
    switch error {
    // The limit or timeout would apply again.
    case .limitExceeded, .timedOut(.connection, _), .timedOut(.request, _): return false
    case .connectionLost, .reset(.internalError): return error.isSafeToRetry || method.isIdempotent
    default: return error.isSafeToRetry
    }
  }

  /// The delay before attempt `attempt` + 1.
  func pause(after error: HTTPClientError, attempt: Int, _ random: some RandomSource) -> Duration {
    switch error {
    // Another connection can be used immediately.
    case .connectionClosing, .tooManyStreams: return .zero
    case .connectionLost(_, mayHaveBeenProcessed: false) where attempt == 1: return .zero
    default: break
    }
    return Backoff(backoff, upTo: backoffMaximum).delay(after: attempt, random)
  }

  /// The delay before retrying because of a response; nil to return the response.
  ///
  /// - Parameter now: seconds since 1970.
  func pause(
    response head: HTTPResponseHead, _ method: HTTPMethod, attempt: Int, canSendBody: Bool, now: Int64
  ) -> Duration? {
    guard attempt < attemptsMaximum && canSendBody && method.isIdempotent,
      statuses.contains(head.status.code), let value = head.fields["retry-after"]
    else { return nil }
    let pause: Duration
    if !value.isEmpty, value.utf8.count <= 9, value.utf8.allSatisfy(HTTPByte.isDigit),
      let seconds = Int64(value)
    {
      pause = .seconds(seconds)
    } else if let date = HTTPDate.parse(value, now: now) {
      pause = .seconds(max(0, date - now))
    } else {
      return nil
    }
    return pause <= retryAfterMaximum ? pause : nil
  }
}

public struct HTTPRedirectPolicy: Hashable, Sendable {
  /// Limit on consecutive redirects; 0 returns redirects to the caller.
  public var maximum: Int
  /// Follows redirects from https to http, which expose the request.
  public var allowsDowngrade = false

  public init(maximum: Int) { self.maximum = maximum }

  public static let none = HTTPRedirectPolicy(maximum: 0)

  /// The request to send next; nil to return the response.
  ///
  /// - Parameter canSendBody: the request body can be sent again.
  /// - Throws: `.redirectRefused`, `.malformedURL`.
  func next(
    _ request: HTTPClientRequest, response head: HTTPResponseHead, canSendBody: Bool
  ) throws(HTTPClientError) -> HTTPClientRequest? {
    guard maximum > 0, let location = head.fields["location"] else { return nil }
    var next = request
    switch head.status.code {
    case 301, 302: if request.method == .post { next.changeToGet() }
    case 303: if request.method != .get && request.method != .head { next.changeToGet() }
    case 307, 308: break
    default: return nil
    }
    if case .none = next.body {} else if !canSendBody { return nil }
    next.url = try request.url.resolving(location)
    if request.url.scheme == .https && next.url.scheme == .http && !allowsDowngrade {
      throw .redirectRefused(to: next.url.description)
    }
    if !next.url.hasSameOrigin(as: request.url) { next.removeCredentials() }
    return next
  }
}

extension HTTPClientRequest {
  fileprivate mutating func changeToGet() {
    method = .get
    body = .none
    let names: [StaticString] = [
      "content-type", "content-encoding", "content-language", "content-location", "content-digest",
    ]
    for name in names where fields.contains(name) { fields.remove(name) }
  }

  /// Credentials must not be sent to another origin.
  fileprivate mutating func removeCredentials() {
    let names: [StaticString] = ["authorization", "cookie", "proxy-authorization"]
    for name in names where fields.contains(name) { fields.remove(name) }
  }
}
