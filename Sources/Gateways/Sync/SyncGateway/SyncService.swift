import Database
import EventLog
public import Identity
public import Observability
public import Projections
public import Runtime
public import Sync
public import SyncProtocol

/// Handles the calls of clients: reads the tables of spaces and submits commands to the domain.
public struct SyncService: ClientCalls {
  /// The operator's settings.
  public struct Options: Sendable {
    /// Pseudonyms for counting invitations and new members by user; nil: neither is rate-limited.
    public var actors: ActorPseudonyms?
    /// The `error` of `epoch.begin` for a concurrent epoch.
    public var epochConflictTag = BeginEpochCall.Result.conflictTag

    public init() {}
  }

  let spaces: DomainService<SyncDomain>
  let hub: ConnectionHub
  let authorizer: SpaceAuthorizer
  let federation: FederationPolicy
  let options: Options
  let logger: Logger
  private let authenticator: Authenticator

  public init(
    of spaces: DomainService<SyncDomain>, _ hub: ConnectionHub, _ authenticator: Authenticator,
    _ federation: FederationPolicy, on group: EventLoopGroup, options: Options = Options(), logger: Logger
  ) {
    self.spaces = spaces
    self.hub = hub
    self.authenticator = authenticator
    self.federation = federation
    self.options = options
    self.logger = logger
    authorizer = SpaceAuthorizer(spaces, on: group)
  }

  public func identity(of token: String) async throws(AccessTokenError) -> Identity {
    try await authenticator.identity(of: token)
  }

  public func hasOnlyCurrentClients(_ identity: Identity) async -> Bool {
    guard let space = identity.personalSpace else { return false }
    do throws(RPCError) {
      return try await view { view throws(DatabaseError) in try await view.space(space) }?
        .hasOnlyCurrentClients == true
    } catch {
      return false  // logged; the next pull reads the space again
    }
  }

  public func respond(
    to call: ClientCall, from connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> any SyncMessage {
    try await RequestBarrier.scope { () throws(RPCError) in try await perform(call, connection, &chunks) }
  }

  private func perform(_ call: ClientCall, _ connection: SyncConnection, _ chunks: inout ChunkWriter)
    async throws(RPCError) -> any SyncMessage
  {
    switch call {
    case .subscribe(let call): try await subscribe(call, connection)
    case .push(let call): await push(call, connection)
    case .pull(let call): try await pull(call, connection, &chunks)
    case .refreshToken: preconditionFailure("connections refresh their own tokens")
    case .createSpace(let call): try await createSpace(call, connection)
    case .appendMember(let call): try await appendMember(call, connection)
    case .listMembers(let call): try await listMembers(call, connection)
    case .revoke(let call): try await revoke(call, connection)
    case .createInvitation(let call): try await createInvitation(call, connection)
    case .listInvitations(let call): try await listInvitations(call, connection)
    case .getInvitation(let call): try await getInvitation(call, connection)
    case .deleteInvitation(let call): try await deleteInvitation(call, connection)
    case .beginEpoch(let call): try await beginEpoch(call, connection)
    case .completeEpoch(let call): try await completeEpoch(call, connection)
    case .putKeyShares(let call): try await putKeyShares(call, connection)
    case .getKeyShare(let call): try await getKeyShare(call, connection)
    case .listRecordKeys(let call): try await listRecordKeys(call, connection, &chunks)
    case .rewrapRecordKeys(let call): try await rewrapRecordKeys(call, connection)
    case .listFileKeys(let call): try await listFileKeys(call, connection, &chunks)
    case .rewrapFileKeys(let call): try await rewrapFileKeys(call, connection)
    }
  }

  // MARK: Shared by all calls

  func credentials(_ connection: SyncConnection, _ ucan: String?) -> SpaceAuthorizer.Credentials {
    SpaceAuthorizer.Credentials(identity: connection.identity, ucan: ucan, loop: connection.loop)
  }

  /// Opens a space that the caller may read.
  func open(
    _ id: SpaceID, toRead ucan: String?, for connection: SyncConnection
  ) async throws(RPCError) -> StoredSpace {
    do {
      return try await authorizer.open(id, toRead: credentials(connection, ucan))
    } catch {
      throw RPCError(error)
    }
  }

  /// Authorizes the caller to change a space.
  func open(
    _ id: SpaceID, toChange ucan: String?, with permission: SpacePermission = .write,
    for connection: SyncConnection
  ) async throws(RPCError) -> SyncCaller {
    do {
      return try await authorizer.open(
        id, toChange: credentials(connection, ucan), with: permission, by: connection.id)
    } catch {
      throw RPCError(error)
    }
  }

  /// Submits a command.
  ///
  /// - Parameter refused: maps a refusal to the client's error; nil for an internal one.
  func submit(
    _ command: SyncCommand, _ refused: (SyncError) -> RPCError?
  ) async throws(RPCError) -> SyncDomain.Reply {
    do throws(CommandError<SyncError>) {
      return try await spaces.submit(command).reply
    } catch {
      throw rpcError(for: error, refused)
    }
  }

  /// Maps the failure of a command to the client's error.
  func rpcError(
    for error: CommandError<SyncError>, _ refused: (SyncError) -> RPCError? = { _ in nil }
  ) -> RPCError {
    switch error {
    case .refused(let refusal):
      if let mapped = refused(refusal) ?? Self.commonError(refusal) { return mapped }
    case .overloaded: return Self.busy
    case .tooLarge: return RPCError(.payloadTooLarge, "\(error)")
    case .badIdentifier, .unavailable: break
    }
    logger.warning("sync command failed", ["cause": .string("\(error)")])
    return .internal
  }

  private static let busy = RPCError(.rateLimited, "the server is busy: try again later")

  /// Refusals that any change of a space can meet.
  private static func commonError(_ refusal: SyncError) -> RPCError? {
    switch refusal {
    case .noSpace: RPCError(.notFound, "space not found")
    case .notPersonal: .forbidden
    case .outdatedClient: RPCError(.forbidden, "\(refusal)")
    case .tooOften: RPCError(.rateLimited, "rate limit exceeded")
    default: nil
    }
  }

  /// Reads from one snapshot of the tables.
  func view<Output: Sendable>(
    _ body: @escaping @Sendable (SyncQueries) async throws(DatabaseError) -> Output
  ) async throws(RPCError) -> Output {
    do {
      return try await spaces.read { tables throws(DatabaseError) in try await body(SyncQueries(tables)) }
    } catch .database(.overloaded) {
      throw Self.busy
    } catch {
      logger.warning("reading sync tables failed", ["cause": .string("\(error)")])
      throw .internal
    }
  }

  /// The key for counting the user's rate-limited actions; nil when they are not limited.
  func actor(_ connection: SyncConnection, actionsPerHour: Int) -> RateLimitKey? {
    options.actors.map {
      let name = $0.name(issuer: connection.identity.issuer, user: connection.identity.user)
      return RateLimitKey(name, actionsPerHour: actionsPerHour)
    }
  }
}
