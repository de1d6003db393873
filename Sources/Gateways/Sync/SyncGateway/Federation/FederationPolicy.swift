public import Crypto
import HTTP
import Runtime
public import Sync

/// The operator's settings for other servers: which are trusted, their quotas, and the addresses of home
/// servers.
public struct FederationPolicy: Sendable {
  let trust: TrustedPeers
  /// The configured addresses.
  private let addresses: [PeerDomain: PeerAddress]
  /// Issues subscribe tokens; nil: there are none.
  let tokens: SubscribeTokens?
  /// The hourly quota of each server.
  let quota: PeerQuota
  let homes: HomeServers
  private let replayCache = LockedValue(ReplayCache())

  /// - Parameters:
  ///   - keys: the keys of other servers. Without any, none may connect.
  ///   - tokens: issues tokens for their subscriptions.
  ///   - quota: the hourly quota of each.
  public init(
    keys: [PeerKeyID: Ed25519.PublicKey], trusted: [PeerAddress], tokens: SubscribeTokens?, quota: PeerQuota,
    homes: HomeServers
  ) {
    trust = TrustedPeers(keys: keys, domains: trusted.map(\.domain))
    addresses = Dictionary(trusted.map { ($0.domain, $0) }) { first, _ in first }
    self.tokens = tokens
    self.quota = quota
    self.homes = homes
  }

  /// True when other servers may connect.
  var isEnabled: Bool { trust.hasKeys }

  /// Authenticates the sender of a request.
  func peer(sending request: HTTPRequestHead, now: Int64) throws(PeerAuthenticationError) -> PeerDomain {
    var fields: [String: String] = [:]
    for (name, value) in request.fields.pairs { fields[name.lowercased()] = value }
    let signed = SignedRequest(
      method: "\(request.method)", host: fields["host"] ?? request.authority ?? "", path: request.target,
      fields: fields)
    return try replayCache.withLock { cache throws(PeerAuthenticationError) in
      try trust.peer(sending: signed, now: now, cache: &cache)
    }
  }

  /// The trusted server that a client names. Only the configured address counts.
  func trusted(_ name: String) -> HomeServer? {
    PeerAddress(name).flatMap { addresses[$0.domain] }.map(homes.server)
  }

  /// The server that an operator has set as the home of a space.
  func home(_ name: String) -> HomeServer? {
    PeerAddress(name).map { homes.server(at: addresses[$0.domain] ?? $0) }
  }
}

/// The reason to reject another server, with the HTTP response.
public enum PeerAuthenticationError: Error, Equatable, Sendable {
  /// The request has no valid signature of a known key.
  case unsigned(SignatureError)
  /// The id of the key has no domain.
  case invalidKeyID
  case untrusted

  public var status: Int {
    switch self {
    case .unsigned: 401
    case .invalidKeyID: 400
    case .untrusted: 403
    }
  }

  /// The body, as plain text.
  public var text: String {
    switch self {
    case .unsigned: "signature verification failed"
    case .invalidKeyID: "invalid keyid"
    case .untrusted: "untrusted peer"
    }
  }
}

extension PeerAuthenticationError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .unsigned(let cause): cause.description
    case .invalidKeyID: "the ID of the key names no domain"
    case .untrusted: "the peer is not trusted"
    }
  }
}

/// The servers that may connect, with their configured keys. No keys are fetched.
public struct TrustedPeers: Sendable {
  private let keys: [PeerKeyID: Ed25519.PublicKey]
  /// Sorted.
  public let domains: [PeerDomain]
  /// The domains without ports.
  private let hosts: Set<PeerDomain>

  public init(keys: [PeerKeyID: Ed25519.PublicKey], domains: some Sequence<PeerDomain>) {
    self.keys = keys
    self.domains = Set(domains).sorted()
    hosts = Set(self.domains.map(\.host))
  }

  public var hasKeys: Bool { !keys.isEmpty }

  /// Authenticates the sender of a request.
  ///
  /// - Parameter now: seconds since 1970.
  public func peer(
    sending request: SignedRequest, now: Int64, cache: inout ReplayCache
  ) throws(PeerAuthenticationError) -> PeerDomain {
    guard let field = request.fields["signature-input"] else { throw .unsigned(.missingInput) }
    let input: SignatureInput
    do {
      input = try SignatureInput(parsing: field)
    } catch {
      throw .unsigned(error)
    }
    guard let domain = input.keyID.domain else { throw .invalidKeyID }
    guard hosts.contains(domain) else { throw .untrusted }
    do {
      try cache.use(HTTPSignature.check(request, now: now) { keys[$0] }, now: now)
    } catch {
      throw .unsigned(error)
    }
    return domain
  }
}
