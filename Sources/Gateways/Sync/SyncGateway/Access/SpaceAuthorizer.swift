import Core
import Database
import Projections
import Runtime
import Sync
import SyncProtocol

/// The reason to deny access to a space.
enum AuthorizationError: Error {
  /// The space does not exist, or is another user's personal space.
  case noSpace
  /// There is no UCAN.
  case missingUCAN
  /// The UCAN does not grant access.
  case denied
  /// Access is granted, but the space is on another server.
  case otherServer(String)
  /// The tables could not be read.
  case unavailable
}

extension RPCError {
  /// Clients cannot distinguish a space without access from one that does not exist.
  init(_ error: AuthorizationError) {
    switch error {
    case .unavailable: self = .internal
    // Only pushes, pulls and subscriptions are forwarded to other servers.
    case .otherServer(let server):
      self.init(.badRequest, "the space is on \(server), which has to be asked itself")
    case .noSpace, .missingUCAN, .denied: self = .forbidden
    }
  }
}

/// Authorizes access to spaces.
///
/// The personal space of a user needs nothing but the access token. Any other space needs a chain of UCANs
/// that begins with its root key and of which none is revoked.
struct SpaceAuthorizer: Sendable {
  private let spaces: DomainService<SyncDomain>
  /// One cache per event loop.
  private let caches: [LockedValue<UCANCache>]

  init(_ spaces: DomainService<SyncDomain>, on group: EventLoopGroup) {
    self.spaces = spaces
    caches = group.loops.map { _ in LockedValue(UCANCache()) }
  }

  /// An authenticated user, with a UCAN for the space.
  struct Credentials {
    var identity: Identity
    var ucan: String?
    /// The loop that serves the user.
    var loop: EventLoop
  }

  /// Opens a space for reading. A personal space is created when there is none.
  func open(_ id: SpaceID, toRead credentials: Credentials) async throws(AuthorizationError) -> StoredSpace {
    guard id == credentials.identity.personalSpace else {
      return try await open(id, to: credentials, for: .read)
    }
    if let space = try await find(id), !space.isOrphaned {
      guard space.isPersonal(of: credentials.identity.client) else { throw .noSpace }
      return space
    }
    do throws(CommandError<SyncError>) {
      try await spaces.submit(.openPersonalSpace(id, client: credentials.identity.client))
    } catch {
      if case .refused = error { throw .noSpace }
      throw .unavailable
    }
    guard let space = try await find(id) else { throw .unavailable }
    return space
  }

  /// Authorizes a change, and returns the caller for the command.
  ///
  /// - Parameter connection: the origin of the change, if it is a connection.
  func open(
    _ id: SpaceID, toChange credentials: Credentials, with permission: SpacePermission = .write,
    by connection: UUID? = nil
  ) async throws(AuthorizationError) -> SyncCaller {
    if id == credentials.identity.personalSpace {
      return SyncCaller(personalClient: credentials.identity.client, connection: connection)
    }
    _ = try await open(id, to: credentials, for: permission)
    return SyncCaller(connection: connection)
  }

  /// True if the user may administer a shared space.
  func isAdministrator(of space: StoredSpace, _ credentials: Credentials) -> Bool {
    guard let rootKey = space.rootKey, let ucan = credentials.ucan else { return false }
    let request = UCANRequest(
      audience: credentials.identity.did, space: space.id, permission: .admin, rootKey: rootKey)
    let now = credentials.loop.time.wall.seconds
    do {
      _ = try caches[credentials.loop.index].withLock { cache throws(UCANError) in
        try request.check(ucan, now: now, cache: &cache)
      }
      return true
    } catch {
      return false
    }
  }

  /// The UCANs that the access to a space depends on; none for the personal space.
  func tokens(of credentials: Credentials, for id: SpaceID) -> [UCANIdentifier] {
    id == credentials.identity.personalSpace ? [] : Self.tokens(in: credentials.ucan ?? "")
  }

  /// The last second since 1970 at which a UCAN is valid.
  func expiry(of ucan: String, on loop: EventLoop) -> Int64 { parse(ucan, on: loop)?.expires ?? .min }

  /// Returns nil for an invalid UCAN. Callers never learn why it is invalid.
  private func parse(_ ucan: String, on loop: EventLoop) -> UCAN? {
    caches[loop.index].withLock { try? UCAN(parsing: ucan, cache: &$0) }
  }

  private static func tokens(in ucan: String) -> [UCANIdentifier] {
    do {
      return try UCANRevocations.identifiers(in: ucan)
    } catch {
      return []  // an invalid UCAN grants nothing
    }
  }

  /// Opens a space for another server, which vouches for the audience of the UCAN.
  ///
  /// - Returns: the last second since 1970 at which the UCAN is valid.
  func open(
    _ id: SpaceID, toPeer ucan: String, for permission: SpacePermission, on loop: EventLoop
  ) async throws(AuthorizationError) -> Int64? {
    guard let token = parse(ucan, on: loop) else { throw .denied }
    return try await open(id, to: token.audience ?? "", by: ucan, for: permission, on: loop).end
  }

  private func find(_ id: SpaceID) async throws(AuthorizationError) -> StoredSpace? {
    do {
      return try await spaces.read { tables throws(DatabaseError) in try await SyncQueries(tables).space(id) }
    } catch {
      throw .unavailable
    }
  }

  private func open(
    _ id: SpaceID, to credentials: Credentials, for permission: SpacePermission
  ) async throws(AuthorizationError) -> StoredSpace {
    let did = credentials.identity.did
    return try await open(
      id, to: did, by: did.isEmpty ? "" : credentials.ucan ?? "", for: permission, on: credentials.loop
    ).space
  }

  private func open(
    _ id: SpaceID, to audience: String, by ucan: String, for permission: SpacePermission,
    on loop: EventLoop
  ) async throws(AuthorizationError) -> (space: StoredSpace, end: Int64?) {
    let tokens = Self.tokens(in: ucan)
    let found: (space: StoredSpace?, isRevoked: Bool)
    do {
      found = try await spaces.read { tables throws(DatabaseError) in
        let view = SyncQueries(tables)
        let space = try await view.space(id)
        let isRevoked = try await view.isRevoked(anyOf: tokens, in: id)
        return (space, isRevoked)
      }
    } catch {
      throw .unavailable
    }
    guard let space = found.space, let rootKey = space.rootKey else { throw .noSpace }
    if ucan.isEmpty { throw .missingUCAN }
    // Without ids the text is not a UCAN.
    if found.isRevoked || tokens.isEmpty { throw .denied }
    let request = UCANRequest(audience: audience, space: id, permission: permission, rootKey: rootKey)
    let now = loop.time.wall.seconds
    let end: Int64?
    do {
      end = try caches[loop.index].withLock { cache throws(UCANError) in
        try request.check(ucan, now: now, cache: &cache).expires
      }
    } catch {
      throw .denied
    }
    if let server = space.homeServer { throw .otherServer(server) }
    return (space, end)
  }
}
