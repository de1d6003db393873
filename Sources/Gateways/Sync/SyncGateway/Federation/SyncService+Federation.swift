import Core
import Database
import Observability
import Projections
import Runtime
import Sync
public import SyncProtocol

extension SyncService: PeerCalls {
  /// Handles a call of another server, which vouches for its user. The user's UCAN grants access as it does
  /// here.
  public func respond(
    to call: PeerCall, from connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> any SyncMessage {
    guard let peer = connection.peer else { preconditionFailure("only other servers send these calls") }
    switch call {
    case .subscribe(let call): return try await subscribe(call, connection, peer)
    case .push(let call): return try await push(call, connection, peer)
    case .pull(let call): return try await pull(call, for: connection, &chunks)
    case .forwardInvitation(let call): return try await acceptInvitation(call, from: peer)
    }
  }

  // MARK: Subscribing

  private func subscribe(
    _ call: SubscribeCall, _ connection: SyncConnection, _ peer: PeerDomain
  ) async throws(RPCError) -> SubscribeResult {
    try call.check()
    var authorized: [(id: SpaceID, name: String, end: Int64?)] = []
    var refusals: [SubscribeResult.Refusal] = []
    var granted: Set<SpaceID> = []
    for entry in call.spaces where !granted.contains(named: entry.id) {
      do {
        let id = try SpaceID(parameter: entry.id)
        let end = try await subscriptionEnd(of: peer, to: id, entry, connection.loop)
        authorized.append((id, entry.id, end))
        granted.insert(id)
      } catch {
        refusals.append(SubscribeResult.Refusal(entry.id, error.code))
      }
    }
    let ids = authorized.map(\.id)
    // Before the states are read, so that no change is missed in between.
    let added = try connection.subscribe(to: ids)
    let states: [SpaceID: StoredSpace]
    do {
      states = try await view { view throws(DatabaseError) in try await view.states(of: ids) }
    } catch {
      for space in added { connection.unsubscribe(from: space) }
      throw error
    }
    let now = connection.loop.time.wall.seconds
    var result = SubscribeResult()
    result.spaces = authorized.map { id, name, end in
      var space = SubscribeResult.Space { $0.id = name }
      if let state = states[id] { space = SubscribeResult.Space(name, state) }
      space.token = federation.tokens?.token(for: peer, space: id, until: end, now: now)
      return space
    }
    if !refusals.isEmpty { result.errors = refusals }
    return result
  }

  /// Returns the last second at which another server may be subscribed to a space, by a UCAN or by an earlier
  /// token.
  private func subscriptionEnd(
    of peer: PeerDomain, to space: SpaceID, _ entry: SubscribeCall.Space, _ loop: EventLoop
  ) async throws(RPCError) -> Int64? {
    if let ucan = entry.ucan, !ucan.isEmpty {
      return try await open(space, toPeer: ucan, for: .read, on: loop)
    }
    guard let token = entry.token, !token.isEmpty else {
      throw RPCError(.badRequest, "neither a ucan nor a token")
    }
    guard let tokens = federation.tokens else { throw .internal }
    do {
      let verified = try tokens.check(token, from: peer, now: loop.time.wall.seconds)
      if verified.space == space { return verified.expires }
    } catch {
      throw .forbidden
    }
    throw .forbidden
  }

  private func open(
    _ space: SpaceID, toPeer ucan: String?, for permission: SpacePermission, on loop: EventLoop
  ) async throws(RPCError) -> Int64? {
    do {
      return try await authorizer.open(space, toPeer: ucan ?? "", for: permission, on: loop)
    } catch {
      // Other servers may learn which spaces exist, since they name them to each other.
      if case .noSpace = error { throw RPCError(.notFound, "space not found") }
      throw RPCError(error)
    }
  }

  // MARK: Records

  private func push(
    _ call: PushCall, _ connection: SyncConnection, _ peer: PeerDomain
  ) async throws(RPCError) -> PushResult {
    var result = PushResult()
    let space: SpaceID
    do {
      space = try SpaceID(parameter: call.space)
      _ = try await open(space, toPeer: call.ucan, for: .write, on: connection.loop)
    } catch {
      result.error = error.code
      return result
    }
    let bytes = call.changes.reduce(0) { $0 + ($1.blob?.count ?? 0) + ($1.dek?.count ?? 0) }
    try await count(
      PeerUsage(of: peer.name, records: call.changes.count, bytes: bytes), "record push quota exceeded")
    do {
      result.cursor = try await push(call, to: space, by: SyncCaller(connection: connection.id))
      result.isOK = true
    } catch {
      result.error = error.code
    }
    return result
  }

  private func pull(
    _ call: PullCall, for connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> PullResult {
    try call.check()
    var granted: Set<SpaceID> = []
    for entry in call.spaces where !granted.contains(named: entry.id) {
      let space: SpaceID
      do {
        space = try SpaceID(parameter: entry.id)
        _ = try await open(space, toPeer: entry.ucan, for: .read, on: connection.loop)
      } catch {
        continue
      }
      granted.insert(space)
      try await pull(space, as: entry.id, since: entry.since, connection, &chunks)
    }
    return PullResult { $0.chunks = chunks.count }
  }

  // MARK: Invitations

  private func acceptInvitation(
    _ call: ForwardInvitationCall, from peer: PeerDomain
  ) async throws(RPCError) -> ForwardInvitationCall.Result {
    try call.check()
    try await count(PeerUsage(of: peer.name, invitations: 1), "invitation quota exceeded")
    _ = try await submit(.invite(mailbox: call.mailbox, payload: call.payload, by: nil)) { _ in nil }
    hub.announceInvitation(to: call.mailbox)
    return ForwardInvitationCall.Result { $0.isOK = true }
  }

  /// Counts the usage of another server before its call is handled.
  private func count(_ usage: PeerUsage, _ refusal: String) async throws(RPCError) {
    _ = try await submit(.countUsage(usage, within: federation.quota)) { error in
      if case .quotaExceeded = error { RPCError(.rateLimited, refusal) } else { nil }
    }
  }

  // MARK: Notifications

  /// Relays a notification to the subscribers of a space, if the sender is the home server of the space.
  public func handleNotification(_ notification: PeerNotification, from connection: SyncConnection) async {
    guard let peer = connection.peer, let name = notification.space, let space = SpaceID(named: name),
      hub.hasSubscribers(of: space)
    else { return }
    do {
      let state = try await view { view throws(DatabaseError) in try await view.space(space) }
      guard let home = state?.homeServer.flatMap({ PeerAddress($0) }), home.domain.host == peer else {
        return
      }
      hub.relay(notification, in: space)
    } catch {
      return  // logged; subscribers notice the gap at the next change
    }
  }
}

extension SyncService {
  // MARK: Calls to other servers

  private func home(_ name: String) throws(RPCError) -> HomeServer {
    if let server = federation.home(name) { return server }
    logger.warning("invalid home server address", ["server": .string(name)])
    throw .internal
  }

  private func rpcError(for failure: PeerError, _ server: String) -> RPCError {
    if case .refused(let error) = failure, error.code == .rateLimited { return error }
    logger.warning(
      "call to another server failed", ["server": .string(server), "cause": .string("\(failure)")])
    return .internal
  }

  /// Subscribes this server to spaces of another one.
  ///
  /// - Returns: the states of the spaces and their errors, by id.
  func subscribe(
    to spaces: [SubscribeCall.Space], at name: String
  ) async -> (spaces: [String: SubscribeResult.Space], errors: [String: ErrorCode]) {
    do throws(RPCError) {
      let server = try home(name)
      let result: SubscribeResult
      do { result = try await server.subscribe(to: spaces) } catch {
        throw rpcError(for: error, name)
      }
      return (
        Dictionary(result.spaces.map { ($0.id, $0) }) { first, _ in first },
        Dictionary((result.errors ?? []).map { ($0.space, $0.error) }) { first, _ in first }
      )
    } catch {
      return ([:], Dictionary(spaces.map { ($0.id, error.code) }) { first, _ in first })
    }
  }

  /// Pushes to a space of another server. The push gets an idempotency key, because it may be sent twice.
  func push(_ call: PushCall, to space: SpaceID, at name: String, _ connection: SyncConnection)
    async throws(RPCError) -> PushResult
  {
    let server = try home(name)
    var identified = call
    if identified.operation == nil {
      identified.operation = UUID.random()
    }
    // The home server may know only one of the names, and would drop a key that has the other.
    for index in identified.changes.indices { identified.changes[index].version = nil }
    var result: PushResult
    do { result = try await server.push(identified) } catch {
      throw rpcError(for: error, name)
    }
    if result.error?.isStaleKey == true { result.error = call.staleKeyCode }
    // The home server does not notify the origin of a change, and all users of this server share that connection.
    if result.isOK, !call.changes.isEmpty {
      hub.broadcast(
        RecordsNotification(missedIn: space, upTo: result.cursor), in: space, except: connection.id)
    }
    return result
  }

  /// Pulls a space of another server. One that cannot be read is skipped, as a local one is.
  func pull(
    _ space: SpaceID, _ entry: PullCall.Space, at name: String, _ connection: SyncConnection,
    _ chunks: inout ChunkWriter
  ) async throws(RPCError) {
    let server: HomeServer
    do { server = try home(name) } catch { return }
    let pull = ForwardedPull(of: space, entry, call: chunks.id, on: connection)
    connection.loop.spawn {
      do throws(PeerError) { try await pull.receive(from: server) } catch {
        if pull.failure == nil { _ = rpcError(for: error, name) }
      }
    }
    try await pull.send(to: &chunks)
  }

  /// Creates an invitation on another server, which has to be trusted.
  func forward(
    _ call: CreateInvitationCall, to name: String, for connection: SyncConnection
  ) async throws(RPCError) -> Invitation {
    guard let server = federation.trusted(name) else {
      throw RPCError(.badRequest, "the server is not trusted by this one")
    }
    if let actor = actor(connection, actionsPerHour: SyncLimits.invitationsPerHourMaximum) {
      _ = try await submit(.countInvitation(by: actor)) { _ in nil }
    }
    let forwarded = ForwardInvitationCall {
      $0.mailbox = call.mailbox
      $0.payload = call.payload
    }
    do { try await server.invite(forwarded) } catch { throw rpcError(for: error, name) }
    return Invitation {
      $0.id = Invitation.forwardedID
      $0.payload = call.payload
    }
  }
}
