import Core
public import HTTP
public import HTTPClient
public import Observability
public import Runtime
import S3
import TLS
import VolumeProtocol

/// A client for objects in remote storages that callers name.
///
/// `EndpointPolicy` checks the addresses of an endpoint before the first request, and again that of each
/// connection.
public final class RemoteObjectFetcher: Sendable {
  /// The timeout for resolving the name of an endpoint.
  private static let lookupTimeout = Duration.seconds(2)

  private let group: EventLoopGroup
  private let metrics: MetricRegistry
  /// True to skip the checks of `EndpointPolicy`.
  let allowsAnyEndpoint: Bool
  /// The client for other volume servers.
  let peers: HTTPClient
  let scheme: HTTPScheme
  /// Created on first use, because it loads the system's trusted certificates.
  private let client = LockedValue<HTTPClient?>(nil)

  /// - Parameters:
  ///   - peers: the client for other volume servers.
  ///   - scheme: the scheme of other volume servers.
  ///   - allowsAnyEndpoint: true to let callers name endpoints on this machine and in its network.
  public init(
    on group: EventLoopGroup, peers: HTTPClient, scheme: HTTPScheme, allowsAnyEndpoint: Bool,
    metrics: MetricRegistry
  ) {
    self.group = group
    self.peers = peers
    self.scheme = scheme
    self.allowsAnyEndpoint = allowsAnyEndpoint
    self.metrics = metrics
  }

  /// The bucket that a caller describes.
  ///
  /// - Throws: SeaweedFS's error texts, which callers match.
  func bucket(
    _ remote: RemotePb_RemoteConf, _ location: RemotePb_RemoteStorageLocation
  ) async throws(RequestError) -> Bucket {
    let errorPrefix = "get remote client: make remote storage client \(remote.name)"
    let service: S3Interface
    do {
      service = try S3Interface(remote)
    } catch {
      throw RequestError("\(errorPrefix): \(error.explanation)")
    }
    if !service.endpoint.isEmpty { try await check(service.endpoint) }
    do {
      let address = try BucketAddress(
        location.bucket, endpoint: service.endpoint, region: service.region, isInPath: service.isInPath)
      let key = service.keyID.isEmpty ? nil : AccessKey(id: service.keyID, secret: service.secret)
      var configuration = Bucket.Configuration(address, region: service.region, key: key)
      // Filers repeat the call themselves.
      configuration.attemptsMaximum = 3
      return Bucket(configuration, client: try await objectClient(), on: group)
    } catch {
      throw RequestError("\(errorPrefix): \(error)")
    }
  }

  private func objectClient() async throws(RequestError) -> HTTPClient {
    if let existing = client.withLock({ $0 }) { return existing }
    let outcome: Result<HTTPClient, RequestError>
    do {
      outcome = try await group.pool.run(whenFull: .wait) { [self] in makeClient() }
    } catch {
      throw RequestError("\(error)")
    }
    return try outcome.get()
  }

  /// Concurrent calls may each create a client. The first one is kept.
  private func makeClient() -> Result<HTTPClient, RequestError> {
    var admits: (@Sendable (IPAddress) -> Bool)?
    if !allowsAnyEndpoint { admits = { EndpointPolicy.kind(of: $0) == nil } }
    do {
      let new = try HTTPClient.forObjects(name: "volume-fetch", on: group, admits: admits, metrics: metrics)
      return client.withLock { client in
        let first = client ?? new
        client = first
        return .success(first)
      }
    } catch {
      return .failure(RequestError("\(error)"))
    }
  }

  // MARK: Endpoints

  /// Names of the metadata services of clouds.
  private static let metadataHosts = ["metadata", "metadata.google.internal"]

  /// Refuses an endpoint that callers must not name.
  private func check(_ endpoint: String) async throws(RequestError) {
    if allowsAnyEndpoint { return }
    let url: HTTPClientURL
    do {
      url = try HTTPClientURL(endpoint.contains("://") ? endpoint : "https://\(endpoint)")
    } catch {
      throw RequestError("reject remote endpoint: remote endpoint \"\(endpoint)\" must use http or https")
    }
    if Self.metadataHosts.contains(url.host) {
      throw RequestError(
        "reject remote endpoint: remote endpoint \"\(endpoint)\" targets \(EndpointPolicy.Kind.metadata.rawValue)"
      )
    }
    for address in try await addresses(url.host, "reject remote endpoint: resolve \(url.host)") {
      guard let kind = EndpointPolicy.kind(of: address) else { continue }
      throw RequestError("reject remote endpoint: \(Self.refusal(of: endpoint, kind, address))")
    }
  }

  /// Refuses another volume server that is not `host:port`, is on this machine, or is the metadata service of
  /// its cloud. The error texts are SeaweedFS's.
  func check(volumeServer text: String) async throws(RequestError) {
    if allowsAnyEndpoint { return }
    if text.isEmpty { throw RequestError("replica target is empty") }
    guard let host = ServerAddress.parse(text)?.host else {
      throw RequestError("replica target \"\(text)\" must be a bare host:port")
    }
    if Self.metadataHosts.contains(host.lowercased()) {
      throw RequestError("replica target \"\(text)\" targets \(EndpointPolicy.Kind.metadata.rawValue)")
    }
    for address in try await addresses(host, "resolve replica target host \"\(host)\"") {
      guard let kind = EndpointPolicy.kind(of: address), kind != .private else { continue }
      throw RequestError(Self.refusal(of: text, kind, address))
    }
  }

  /// The addresses of other volume servers that callers may name; nil for all.
  var volumeServerFilter: (@Sendable (IPAddress) -> Bool)? {
    if allowsAnyEndpoint { return nil }
    return { [nil, .private].contains(EndpointPolicy.kind(of: $0)) }
  }

  private static func refusal(
    of endpoint: String, _ kind: EndpointPolicy.Kind, _ address: IPAddress
  ) -> String {
    let reason = kind == .metadata ? "targets \(kind.rawValue)" : "resolves to \(kind.rawValue) \(address)"
    return "remote endpoint \"\(endpoint)\" \(reason)"
  }

  private func addresses(_ host: String, _ context: String) async throws(RequestError) -> [IPAddress] {
    let loop = group.next()
    let found = await withTaskGroup(of: Result<[IPAddress], NetworkError>?.self) { tasks in
      tasks.addTask {
        do throws(NetworkError) {
          return .success(try await loop.resolve(host, port: 0).compactMap(\.ip))
        } catch {
          return .failure(error)
        }
      }
      tasks.addTask {
        do throws(CancellationError) { try await loop.time.sleep(for: Self.lookupTimeout) } catch {
          return nil
        }
        return .failure(.timedOut)
      }
      defer { tasks.cancelAll() }
      return await tasks.next() ?? nil
    }
    switch found {
    case .success(let addresses): return addresses
    case .failure(let error): throw RequestError("\(context): \(error)")
    case nil: throw RequestError("\(context): cancelled")
    }
  }
}

/// A guard against server-side request forgery (SSRF). Endpoints that callers name must not be on this
/// machine, in its network, or the metadata service of its cloud.
public enum EndpointPolicy {
  /// The class of an address that callers must not name.
  public enum Kind: String, Sendable, CaseIterable {
    /// The service from which a virtual machine gets its credentials.
    case metadata = "instance metadata service"
    case loopback = "loopback address"
    case unspecified = "unspecified address"
    case linkLocal = "link-local address"
    case multicast = "multicast address"
    case `private` = "private address"
  }

  private static let networks: [(Kind, [String])] = [
    (.metadata, ["169.254.169.254", "fd00:ec2::254"]),
    (.loopback, ["127.0.0.0/8", "::1"]),
    (.unspecified, ["0.0.0.0/8", "::"]),
    (.linkLocal, ["169.254.0.0/16", "fe80::/10"]),
    (.multicast, ["224.0.0.0/4", "255.255.255.255", "ff00::/8"]),
    (.private, ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"]),
  ]
  private static let table: [(kind: Kind, network: NetworkPrefix)] = networks.flatMap { kind, texts in
    texts.map { text in
      guard let network = NetworkPrefix(text) else { preconditionFailure("\(text) is a network") }
      return (kind, network)
    }
  }

  /// The class of an address; nil for one on the internet.
  public static func kind(of address: IPAddress) -> Kind? {
    for candidate in [address.canonical] + embedded(in: address) {
      if let rule = table.first(where: { $0.network.contains(candidate) }) { return rule.kind }
    }
    return nil
  }

  /// The IPv4 addresses to which gateways translate an IPv6 address.
  private static func embedded(in address: IPAddress) -> [IPAddress] {
    guard case .v6(let high, let low, _) = address, address != .loopbackV6, address != .anyV6 else {
      return []
    }
    func four(_ bits: UInt64) -> IPAddress { .v4(UInt32(truncatingIfNeeded: bits)) }
    switch high {
    // IPv4-compatible addresses and NAT64.
    case 0 where low >> 32 == 0, 0x0064_ff9b_0000_0000 where low >> 32 == 0: return [four(low)]
    // 6to4.
    case 0x2002_0000_0000_0000...0x2002_ffff_ffff_ffff: return [four(high >> 16)]
    // Teredo: the server, and the client with inverted bits.
    case 0x2001_0000_0000_0000...0x2001_0000_ffff_ffff: return [four(high), four(~low)]
    default: return []
    }
  }
}
