public import Crypto
import Runtime

/// The JWKS cache of one issuer. It does no I/O: it decides when to fetch the keys, and is given the result.
///
///     key(named:) ──▶ .found           also fetch the keys if `refresh` is set
///                 ──▶ .fetch, .wait    fetch the keys, or wait for them; then call keyAfterFetch(named:)
///
/// Clients can invent key ids. Unknown ones therefore cause at most one request per
/// `Timing.fetchInterval`. Times are durations since any fixed moment, by a monotonic clock.
public struct IssuerKeyCache: Sendable {
  public struct Timing: Equatable, Sendable {
    /// Time until keys must be fetched again.
    public var freshFor: Duration = .seconds(3600)
    /// The share of `freshFor`, in percent, after which keys are refreshed in the background.
    public var refreshPercent = 80
    /// Time for which known keys are used while the issuer is unavailable.
    public var staleFor: Duration = .seconds(24 * 3600)
    /// Minimum time between two requests.
    public var fetchInterval: Duration = .seconds(10)
    /// Time for which an unknown id is cached.
    public var unknownFor: Duration = .seconds(60)
    /// Delay after a failed request; doubled after each further one.
    public var backoff: Duration = .seconds(5)
    public var backoffMaximum: Duration = .seconds(300)

    public init() {}
  }

  public enum Key: Equatable, Sendable {
    case key(PublicKey)
    /// The issuer has no such key.
    case absent
    /// The keys of the issuer are unavailable.
    case unavailable
  }

  public enum LookupResult: Equatable, Sendable {
    /// With `refresh`, the caller also has to fetch the keys, but need not wait for them.
    case found(Key, refresh: Bool)
    /// Fetch the keys, then call `keyAfterFetch`.
    case fetch
    /// A request is in progress: wait for it, then call `keyAfterFetch`.
    case wait
  }

  /// The maximum number of cached unknown ids.
  public static let unknownNamesMaximum = 100

  private let timing: Timing
  private var keys: IssuerKeys?
  private var fetchedAt = Duration.zero
  private var isFetching = false
  /// True after `expire`, until a request that began later has succeeded.
  private var isExpired = false
  /// True if the running request began before `expire`, and may return a withdrawn key.
  private var isFetchOutdated = false
  /// No request begins earlier.
  private var nextFetch: Duration?
  private var failures = 0
  /// Ids without a key, with the time at which the entry expires.
  private var unknownNames: [String: Duration] = [:]

  public init(timing: Timing = Timing()) { self.timing = timing }

  /// Looks a key up. After `.fetch`, and after a key with `refresh`, the caller has to call `fetched` or
  /// `fetchFailed`.
  public mutating func key(named name: String, now: Duration) -> LookupResult {
    if let key = keys?[name] {
      let age = now - fetchedAt
      if age < timing.freshFor && !isExpired {
        let refresh = age * 100 >= timing.freshFor * timing.refreshPercent && beginFetch(now)
        return .found(.key(key), refresh: refresh)
      }
      if isFetching { return .wait }
      if beginFetch(now) { return .fetch }
      return .found(age < timing.staleFor ? .key(key) : .unavailable, refresh: false)
    }
    if let end = unknownNames[name], now < end { return .found(.absent, refresh: false) }
    if isFetching { return .wait }
    return beginFetch(now) ? .fetch : .found(.unavailable, refresh: false)
  }

  /// Looks a key up after the request that `.fetch` or `.wait` referred to.
  public mutating func keyAfterFetch(named name: String, now: Duration) -> Key {
    if let key = keys?[name] { return now - fetchedAt < timing.staleFor ? .key(key) : .unavailable }
    // Only a successful request proves that a key does not exist.
    guard failures == 0, keys != nil else { return .unavailable }
    remember(unknown: name, now)
    return .absent
  }

  /// Starts with keys that were fetched before the process began.
  public mutating func restore(_ keys: IssuerKeys, age: Duration, now: Duration) {
    guard self.keys == nil else { return }
    self.keys = keys
    fetchedAt = now - age
  }

  /// Treats the known keys as too old, so that they are used only if the issuer is unavailable. Returns true if the caller has to
  /// fetch the keys.
  public mutating func expire(now: Duration) -> Bool {
    guard keys != nil || isFetching else { return false }
    isExpired = true
    isFetchOutdated = isFetching
    nextFetch = nil
    return beginFetch(now)
  }

  /// Stores the fetched keys, which replace all earlier ones.
  public mutating func fetched(_ keys: IssuerKeys, now: Duration) {
    self.keys = keys
    fetchedAt = now
    isFetching = false
    isExpired = isFetchOutdated
    failures = 0
    unknownNames.removeAll(keepingCapacity: true)
  }

  public mutating func fetchFailed(now: Duration) {
    isFetching = false
    failures += 1
    let wait = Backoff(timing.backoff, upTo: timing.backoffMaximum).delay(after: failures)
    nextFetch = max(nextFetch ?? now, now + wait)
  }

  /// Returns true if the caller has to fetch the keys.
  private mutating func beginFetch(_ now: Duration) -> Bool {
    if isFetching { return false }
    if let nextFetch, now < nextFetch { return false }
    isFetching = true
    isFetchOutdated = false
    nextFetch = now + timing.fetchInterval
    return true
  }

  private mutating func remember(unknown name: String, _ now: Duration) {
    if unknownNames.count >= Self.unknownNamesMaximum {
      unknownNames = unknownNames.filter { now < $0.value }
      // Still full: a client is inventing ids, and `fetchInterval` alone limits the requests.
      if unknownNames.count >= Self.unknownNamesMaximum { return }
    }
    unknownNames[name] = now + timing.unknownFor
  }
}

/// The P-256 and RSA keys in the JWKS (RFC 7517) of an issuer, by `kid`.
public struct IssuerKeys: Sendable {
  private let keys: [String: PublicKey]
  /// The errors of unusable keys, which are ignored: issuers publish keys for other purposes as well.
  public let skipped: [CryptoError]

  public init(parsing document: RawSpan) throws(CryptoError) {
    let set = try JWKSet(parsing: document)
    var keys: [String: PublicKey] = [:]
    var skipped = set.skipped
    for entry in set.keys {
      guard let keyID = entry.keyID else {
        skipped.append(.malformed(format: "JWK", reason: "\"kid\" is missing"))
        continue
      }
      let algorithm: String? =
        switch entry.publicKey {
        case .p256?: "ES256"
        case .rsa?: "RS256"
        default: nil
        }
      guard let key = entry.publicKey, let algorithm, entry.use ?? "sig" == "sig",
        entry.algorithm ?? algorithm == algorithm
      else {
        skipped.append(
          .unsupportedKey(
            found: "\(keyID.prefix(64)), another kind of key", accepted: "P-256 for ES256, RSA for RS256"))
        continue
      }
      // The first key with an id counts, as in `JWKSet`.
      if keys[keyID] == nil { keys[keyID] = key }
    }
    self.keys = keys
    self.skipped = skipped
  }

  public subscript(keyID: String) -> PublicKey? { keys[keyID] }

  public var count: Int { keys.count }
}
