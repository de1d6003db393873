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
