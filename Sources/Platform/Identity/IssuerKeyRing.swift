import Core
public import Crypto
import Disk
public import HTTPClient
public import Observability
public import Runtime

/// The signing keys of the trusted issuers.
public struct IssuerKeyRing: Sendable {
  private let sources: [TrustedIssuer: IssuerKeySource]

  /// - Parameters:
  ///   - timing: intervals for fetching the keys.
  ///   - directory: keeps the last keys.
  public init(
    _ issuers: [TrustedIssuer], timing: IssuerKeyCache.Timing = IssuerKeyCache.Timing(),
    in directory: IssuerKeyDirectory?, client: HTTPClient, on group: EventLoopGroup, time: any TimeSource,
    logger: Logger, metrics: MetricRegistry
  ) {
    let fetches = metrics.counter(
      "varve_issuer_key_fetches_total", help: "Requests for the keys of identity providers.",
      labels: ["issuer", "outcome"])
    sources = Dictionary(
      issuers.map { issuer in
        let source = IssuerKeySource(
          issuer, timing: timing, in: directory, client: client, on: group, time: time, logger: logger,
          fetches: fetches)
        return (issuer, source)
      }, uniquingKeysWith: { first, _ in first })
  }

  /// Reads the keys that an earlier process stored, and fetches these keys again. To be called before the first lookup.
  public func restore() async {
    for source in sources.values { await source.restore() }
    refresh()
  }

  /// Fetches the known keys again, so that a withdrawn key ends at once. Lookups wait for the new keys, and get the former keys only
  /// if the issuer is unavailable.
  public func refresh() { for source in sources.values { source.refresh() } }

  public func key(named keyID: String, of issuer: TrustedIssuer) async throws(AccessTokenError)
    -> PublicKey
  {
    guard let source = sources[issuer] else { throw .untrusted }
    switch await source.key(named: keyID) {
    case .key(let key): return key
    case .absent: throw .invalid
    case .unavailable: throw .unavailable
    }
  }
}

/// Fetches the JWKS of one issuer on demand.
///
/// Concurrent lookups share one request; `IssuerKeyCache` decides when there is one.
private final class IssuerKeySource: Sendable {
  private struct State: ~Copyable {
    var cache: IssuerKeyCache
    /// Lookups that wait for the request in progress.
    var waiting: [Waiter<LookupResult>] = []
  }

  private enum LookupResult {
    case found(IssuerKeyCache.Key)
    /// The request has ended: look the key up again.
    case fetched
  }

  private let issuer: TrustedIssuer
  private let client: HTTPClient
  private let group: EventLoopGroup
  private let time: any TimeSource
  private let logger: Logger
  private let fetches: MetricFamily<Counter>
  private let state: LockedValue<State>
  /// The last keys, for a start while the issuer is unavailable.
  private let directory: IssuerKeyDirectory?

  init(
    _ issuer: TrustedIssuer, timing: IssuerKeyCache.Timing, in directory: IssuerKeyDirectory?,
    client: HTTPClient,
    on group: EventLoopGroup, time: any TimeSource, logger: Logger, fetches: MetricFamily<Counter>
  ) {
    self.directory = directory
    self.issuer = issuer
    self.client = client
    self.group = group
    self.time = time
    self.logger = logger
    self.fetches = fetches
    state = LockedValue(State(cache: IssuerKeyCache(timing: timing)))
  }

  /// Reads the keys that an earlier process fetched.
  func restore() async {
    do {
      guard
        let (document, written) = try await directory?.read(
          issuer, bytesMaximum: HTTPClient.documentBytesMaximum)
      else { return }
      let keys = try parse(document)
      let age = Duration.nanoseconds(time.wall.nanoseconds - written.nanoseconds)
      state.withLock { $0.cache.restore(keys, age: max(.zero, age), now: now) }
    } catch {
      logger.warning(
        "reading stored JWKS failed", ["issuer": .string(issuer.url), "cause": .string("\(error)")])
    }
  }

  func refresh() {
    guard state.withLock({ $0.cache.expire(now: now) }) else { return }
    group.next().spawn { [self] in await fetch() }
  }

  private var now: Duration { .nanoseconds(time.monotonic.nanoseconds) }

  func key(named keyID: String) async -> IssuerKeyCache.Key {
    let found: LookupResult = await suspend { waiter in
      let (found, mustFetch) = state.withLock { state -> (LookupResult?, Bool) in
        switch state.cache.key(named: keyID, now: now) {
        case .found(let key, let refresh): return (.found(key), refresh)
        case .fetch:
          state.waiting.append(waiter)
          return (nil, true)
        case .wait:
          state.waiting.append(waiter)
          return (nil, false)
        }
      }
      // In a task of its own, so that it survives the cancellation of the lookup that started it.
      if mustFetch { group.next().spawn { [self] in await fetch() } }
      if let found { waiter.resume(returning: found) }
    }
    switch found {
    case .found(let key): return key
    case .fetched: return state.withLock { $0.cache.keyAfterFetch(named: keyID, now: now) }
    }
  }

  private func fetch() async {
    let keys: IssuerKeys?
    do throws(ProviderError) {
      keys = try await fetchKeys()
      fetches.with(issuer.url, "done").increment()
    } catch {
      keys = nil
      fetches.with(issuer.url, "failed").increment()
      logger.warning(
        "fetching issuer JWKS failed",
        ["issuer": .string(issuer.url), "cause": .string("\(error)")])
    }
    let waiting = state.withLock { state in
      if let keys { state.cache.fetched(keys, now: now) } else { state.cache.fetchFailed(now: now) }
      defer { state.waiting = [] }
      return state.waiting
    }
    for waiter in waiting { waiter.resume(returning: .fetched) }
  }

  private func fetchKeys() async throws(ProviderError) -> IssuerKeys {
    let document = try await self.document()
    let keys = try parse(document)
    do throws(FileError) {
      try await directory?.write(document, of: issuer)
    } catch {
      logger.warning("storing JWKS failed", ["issuer": .string(issuer.url), "cause": .error(error)])
    }
    return keys
  }

  private func parse(_ document: ByteBuffer) throws(ProviderError) -> IssuerKeys {
    do throws(CryptoError) {
      let keys = try IssuerKeys(parsing: document.readable)
      for reason in keys.skipped {
        logger.debug("unsupported JWK ignored", ["issuer": .string(issuer.url), "reason": .error(reason)])
      }
      return keys
    } catch {
      throw .unavailable("malformed JWKS: \(error)")
    }
  }

  private func document() async throws(ProviderError) -> ByteBuffer {
    if let url = issuer.keysURL { return try await client.document(at: url) }
    return try await client.document(at: client.endpoints(of: issuer).keys)
  }
}
