import HTTP
import HTTPServer
public import Redis
public import Runtime

/// A limit on the requests of each user or address. Beyond it, the client is refused for a longer time.
public struct RateLimiter: Sendable {
  public struct Limits: Sendable {
    public var requestsMaximum = 3000
    public var windowSeconds = 600
    public var refusalSeconds = 3600

    public init() {}
  }

  private enum Counts: Sendable {
    /// In Redis, so that several servers share the limit.
    case shared([ObjectIdentifier: RedisClient])
    case own(LockedValue<RequestCounts>)
  }

  /// Counts a request in Redis. One script makes the steps atomic.
  private static let script = """
    if redis.call('EXISTS', KEYS[1]) == 1 then return 1 end
    local count = redis.call('INCR', KEYS[2])
    if count == 1 then redis.call('EXPIRE', KEYS[2], ARGV[2]) end
    if count > tonumber(ARGV[1]) then redis.call('SET', KEYS[1], 1, 'EX', ARGV[3]) return 1 end
    return 0
    """

  private let limits: Limits
  private let counts: Counts
  private let time: any TimeSource

  /// - Parameter client: creates a client of the Redis server for a loop; nil: this process counts alone.
  public init(
    _ limits: Limits, on group: EventLoopGroup, time: some TimeSource, client: ((EventLoop) -> RedisClient)?
  ) {
    self.limits = limits
    self.time = time
    if let client {
      counts = .shared(
        Dictionary(uniqueKeysWithValues: group.loops.map { (ObjectIdentifier($0), client($0)) }))
    } else {
      counts = .own(LockedValue(RequestCounts()))
    }
  }

  func isRefused(_ client: String, on loop: EventLoop) async throws(HTTPError) -> Bool {
    switch counts {
    case .own(let counts):
      let now = Int64(time.monotonic.nanoseconds / 1_000_000_000)
      return counts.withLock { $0.isRefused(client, limits, at: now) }
    case .shared(let clients):
      guard let redis = clients[ObjectIdentifier(loop)] else {
        preconditionFailure("the loop belongs to another group")
      }
      let prefix = "chii:rate-limit"
      do {
        let reply = try await redis.execute(
          "EVAL", Self.script, "2", "\(prefix):long:3:\(client)", "\(prefix):rate:3:\(client)",
          "\(limits.requestsMaximum)", "\(limits.windowSeconds)", "\(limits.refusalSeconds)")
        return reply == .integer(1)
      } catch {
        throw .internalFailure(error)
      }
    }
  }
}

/// The requests of each client in the current window.
struct RequestCounts {
  private static let clientsMaximum = 100_000

  private struct Client {
    var count = 0
    /// The end of the window, or of the refusal.
    var end: Int64
    var isRefused = false
  }

  /// A flood of addresses must not take more memory. A client that goes on sending stays, and so does its refusal.
  private var clients = BoundedCache<String, Client>(capacity: clientsMaximum)

  /// Counts a request.
  ///
  /// - Parameter now: in seconds.
  mutating func isRefused(_ name: String, _ limits: RateLimiter.Limits, at now: Int64) -> Bool {
    var client = clients[name] ?? Client(end: 0)
    if client.end <= now { client = Client(end: now + Int64(limits.windowSeconds)) }
    if !client.isRefused {
      client.count += 1
      if client.count > limits.requestsMaximum {
        client.isRefused = true
        client.end = now + Int64(limits.refusalSeconds)
      }
    }
    clients[name] = client
    return client.isRefused
  }
}

struct RateLimitMiddleware: Middleware {
  let limiter: RateLimiter

  /// The address that is counted. An IPv6 client can choose among all addresses of its network, so these count together.
  private static func client(_ exchange: borrowing Exchange) -> String {
    guard let address = exchange.clientAddress?.canonical else { return "0.0.0.0" }
    guard case .v6(let network, _, _) = address else { return address.description }
    return IPAddress.v6(network, 0, scope: 0).description
  }

  func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse? {
    let user = context[ViewerKey.self]?.id ?? 0
    let client = user == 0 ? "ip:\(Self.client(exchange))" : "u:\(user)"
    if try await limiter.isRefused(client, on: exchange.loop) {
      throw HTTPError(429, code: "rate_limit", "the limit on requests is exceeded; try again later")
    }
    return try await next.respond(to: &exchange, in: &context)
  }
}
