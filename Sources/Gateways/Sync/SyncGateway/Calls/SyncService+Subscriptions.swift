import Core
import Database
import Projections
import Runtime
import Sync
import SyncProtocol

extension SyncService {
  /// Subscribes to spaces. A failure for one of them does not affect the others.
  func subscribe(_ call: SubscribeCall, _ connection: SyncConnection) async throws(RPCError)
    -> SubscribeResult
  {
    try call.check()
    var authorized: [AuthorizedSpace] = []
    var refusals: [SubscribeResult.Refusal] = []
    var granted: Set<SpaceID> = []
    for entry in call.spaces where !granted.contains(named: entry.id) {
      do throws(RPCError) {
        let space = try await authorize(entry, connection)
        authorized.append(space)
        granted.insert(space.id)
      } catch {
        refusals.append(SubscribeResult.Refusal(entry.id, error.code))
      }
    }
    // Only a home server knows its revocations, and a subscriber gets notifications at once. So that server is consulted first.
    let admitted = try await self.states(of: authorized.filter { $0.server != nil })
    for space in authorized where space.server != nil && admitted.states[space.id] == nil {
      granted.remove(space.id)
      refusals.append(SubscribeResult.Refusal(space.entry.id, admitted.errors[space.id] ?? .forbidden))
    }
    authorized.removeAll { !granted.contains($0.id) }
    connection.workarounds.subscribeBegan()
    // Before the states are read, so that no change is missed in between.
    try connection.subscribe(to: authorized.map(\.id))
    for space in authorized where !space.tokens.isEmpty {
      let expires = authorizer.expiry(of: space.entry.ucan ?? "", on: connection.loop)
      connection.setGrant(SyncConnection.Grant(tokens: space.tokens, expires: expires), for: space.id)
    }
    let (states, errors) = try await states(of: authorized)
    var result = SubscribeResult()
    let withPresence = authorized.filter { $0.entry.presence == true && states[$0.id] != nil }
    let peers = connection.peers(in: withPresence.map(\.id))
    for space in authorized {
      let name = space.entry.id
      guard var state = states[space.id] else {
        // Without an error, one of its UCANs was revoked in the meantime.
        connection.unsubscribe(from: space.id)
        refusals.append(SubscribeResult.Refusal(name, errors[space.id] ?? .forbidden))
        continue
      }
      state.id = name
      state.peers = peers[space.id]
      result.spaces.append(state)
    }
    if !refusals.isEmpty { result.errors = refusals }
    return result
  }

  /// A space that the caller may subscribe to.
  private struct AuthorizedSpace: Sendable {
    let id: SpaceID
    let entry: SubscribeCall.Space
    /// The UCANs that the access depends on.
    let tokens: [UCANIdentifier]
    /// The home server of the space; nil for this one.
    var server: String?
  }

  private func authorize(
    _ entry: SubscribeCall.Space, _ connection: SyncConnection
  ) async throws(RPCError) -> AuthorizedSpace {
    let id = try SpaceID(parameter: entry.id)
    let credentials = self.credentials(connection, entry.ucan)
    var space = AuthorizedSpace(id: id, entry: entry, tokens: authorizer.tokens(of: credentials, for: id))
    do throws(AuthorizationError) {
      _ = try await authorizer.open(id, toRead: credentials)
    } catch {
      guard case .otherServer(let server) = error else { throw RPCError(error) }
      space.server = server
    }
    return space
  }

  /// Reads the states of spaces, without those whose UCANs are revoked, and the errors of other servers.
  private func states(
    of authorized: [AuthorizedSpace]
  ) async throws(RPCError) -> (states: [SpaceID: SubscribeResult.Space], errors: [SpaceID: ErrorCode]) {
    let local = authorized.filter { $0.server == nil }
    var states: [SpaceID: SubscribeResult.Space] = [:]
    var errors: [SpaceID: ErrorCode] = [:]
    if !local.isEmpty {
      let found = try await view { view throws(DatabaseError) in
        var found = try await view.states(of: local.map(\.id))
        for space in local where try await view.isRevoked(anyOf: space.tokens, in: space.id) {
          found[space.id] = nil
        }
        return found
      }
      states = found.mapValues { SubscribeResult.Space("", $0) }
    }
    for (server, spaces) in Dictionary(grouping: authorized, by: \.server) {
      guard let server else { continue }
      let entries = spaces.map { space in
        SubscribeCall.Space {
          $0.id = "\(space.id)"
          $0.since = space.entry.since
          $0.ucan = space.entry.ucan
        }
      }
      let response = await subscribe(to: entries, at: server)
      for space in spaces {
        states[space.id] = response.spaces["\(space.id)"]
        states[space.id]?.token = nil
        errors[space.id] = response.errors["\(space.id)"]
      }
    }
    return (states, errors)
  }
}

extension Set<SpaceID> {
  /// Finds a space in any spelling. Calls skip the entries of a space that is granted already, since each would repeat the work
  /// and the response.
  func contains(named name: String) -> Bool { SpaceID(named: name).map { contains($0) } ?? false }
}

extension SyncQueries {
  /// The spaces that exist, by id.
  func states(of ids: [SpaceID]) async throws(DatabaseError) -> [SpaceID: StoredSpace] {
    Dictionary(try await spaces(ids).map { ($0.id, $0) }) { first, _ in first }
  }
}

extension SubscribeResult.Refusal {
  init(_ space: String, _ error: ErrorCode) {
    self.init()
    self.space = space
    self.error = error
  }
}

extension SubscribeResult.Space {
  /// - Parameter name: the space's id as the caller wrote it.
  init(_ name: String, _ state: StoredSpace) {
    self.init()
    id = name
    cursor = state.cursor
    epoch = Int32(clamping: state.keyGeneration)
    keyGeneration = Int32(clamping: state.lastDerivedEpoch ?? state.keyGeneration)
    rewrapEpoch = state.rewrapEpoch.map { Int32(clamping: $0) }
  }
}
