import CommandLine
public import EventLog
public import HTTPServer
public import Observability
public import Runtime

/// The console, as the admin port sees it. It responds to the requests for its pages.
public protocol AdminConsole: HTTPHandler {
  /// The API uses it too, so that both have one limit on guesses.
  var tokens: TokenCheck { get }

  /// The signed-in user behind a request to the API that has no bearer token.
  func caller(of exchange: inout Exchange) async throws -> Caller?
}

/// Finds the principals of tokens, and limits the guesses of each address.
public final class TokenCheck: Sendable {
  private let time: any TimeSource
  private let logger: Logger
  private let signIns = LockedValue(FailureLimit<IPAddress?>(perMinute: 10))

  public init(time: any TimeSource, logger: Logger) {
    self.time = time
    self.logger = logger
  }

  public func caller(
    with token: String, from address: IPAddress?,
    lookup: @Sendable (_ token: String) async throws -> LogAccess.Rights?
  ) async throws -> Caller {
    let rights: LogAccess.Rights?
    // The reason for a failure may name paths and servers, and the client has not proved anything yet.
    do { rights = try await lookup(token) } catch {
      throw CommandFailure(
        .temporary, "the node cannot check tokens at present",
        hint: "`varve status` on its machine or its log shows the reason")
    }
    let name = address.map { "\($0)" } ?? "proxy"
    // A valid token is refused as well, or the limit would not slow down guessing.
    try admit(address, isFailure: rights == nil)
    if let rights { return Caller(rights, address: name) }
    logger.info("sign-in refused", ["client": .string(name)])
    throw CommandFailure(.permission, "the token is not known", reason: "unauthenticated")
  }

  /// Throws if an address has failed too often. Otherwise it counts a failure, if there is one.
  public func admit(_ address: IPAddress?, isFailure: Bool) throws {
    try signIns.withLock { signIns in
      if signIns.isBlocked(address?.clientNetwork, at: time.monotonic) {
        throw CommandFailure(
          .temporary, "too many requests from \(address?.description ?? "proxy") had an unknown token",
          hint: "try again in a minute", reason: "too_many_requests")
      }
      if isFailure { signIns.recordFailure(address?.clientNetwork, at: time.monotonic) }
    }
  }
}

extension LogAccess {
  /// The rules of the admin port. A token must not gain the permission that other ports give to everybody.
  public var onAdminPort: LogAccess {
    var access = self
    access.anonymous = .none
    access.anonymousProjections = ProjectionGrants()
    return access
  }
}

extension IPAddress {
  /// One client of IPv6 usually has a whole network of 64 bits.
  fileprivate var clientNetwork: IPAddress {
    if case .v6(let high, _, _) = self { .v6(high, 0, scope: 0) } else { self }
  }
}
