import Core
import Crypto
import Database
import Projections
import Sync
import SyncProtocol

extension SyncService {
  func createSpace(
    _ call: CreateSpaceCall, _ connection: SyncConnection
  ) async throws(RPCError) -> CreateSpaceCall.Result {
    let (id, rootKey) = try call.checked()
    let command = SyncCommand.createSpace(id, client: connection.identity.client, rootKey: rootKey.compressed)
    let reply = try await submit(command) { refusal in
      if case .spaceExists = refusal { RPCError(.conflict, "space already exists") } else { nil }
    }
    var result = CreateSpaceCall.Result()
    result.id = "\(id)"
    result.epoch = reply.keyGeneration
    return result
  }

  // MARK: Epochs

  /// Begins an epoch. A conflict is a result, not an error: clients continue with the current epoch.
  func beginEpoch(
    _ call: BeginEpochCall, _ connection: SyncConnection
  ) async throws(RPCError) -> BeginEpochCall.Result {
    let space = try SpaceID(parameter: call.space)
    var caller = try await open(space, toChange: call.ucan, for: connection)
    // A periodic change of the key has no field that shows the version.
    caller.version = connection.workarounds.state.version
    let raisesMinimum = call.setsMinimum == true || call.setsMinimumGeneration == true
    let change = SpaceChange.beginEpoch(Int(call.epoch), raisesMinimum: raisesMinimum)
    do throws(CommandError<SyncError>) {
      try await spaces.submit(.change(space, change, by: caller))
      connection.workarounds.keyChangeBegan(of: space)
      var result = BeginEpochCall.Result()
      result.epoch = call.epoch
      return result
    } catch .refused(.epochConflict(let current, let rewrapping)) {
      return BeginEpochCall.Result(
        conflictWith: Int32(clamping: current), rewrapEpoch: rewrapping.map { Int32(clamping: $0) },
        tag: options.epochConflictTag)
    } catch {
      throw rpcError(for: error) { refusal in
        switch refusal {
        case .periodicRotation: RPCError(.forbidden, "\(refusal)")
        case .tooManyKeys: RPCError(.payloadTooLarge, "\(refusal)")
        default: nil
        }
      }
    }
  }

  func completeEpoch(
    _ call: CompleteEpochCall, _ connection: SyncConnection
  ) async throws(RPCError) -> EmptyResult {
    let space = try SpaceID(parameter: call.space)
    let caller = try await open(space, toChange: call.ucan, for: connection)
    _ = try await submit(.change(space, .completeEpoch(Int(call.epoch)), by: caller)) { refusal in
      switch refusal {
      case .epochMismatch: RPCError(.conflict, "epoch mismatch")
      case .rewrapIncomplete: RPCError(.conflict, "rewrap incomplete")
      default: nil
      }
    }
    connection.workarounds.keyChangeEnded(of: space)
    return EmptyResult()
  }
}

extension SyncService {
  func appendMember(
    _ call: AppendMemberCall, _ connection: SyncConnection
  ) async throws(RPCError) -> AppendMemberCall.Result {
    let space = try SpaceID(parameter: call.space)
    try call.check()
    let caller = try await open(
      space, toChange: call.ucan, with: call.isInvitationReply ? .read : .write, for: connection)
    let member = NewMember(after: Int(call.expectedVersion), call.previousHash, call.payload)
    let command = SyncCommand.change(
      space,
      .appendMember(
        member, by: actor(connection, actionsPerHour: SyncLimits.membershipEntriesPerHourMaximum)), by: caller
    )
    let reply = try await submit(command) { refusal in
      switch refusal {
      // Clients retry unless the message mentions the chain.
      case .versionConflict: RPCError(.conflict, "metadata version conflict")
      case .brokenChain: RPCError(.conflict, "hash chain broken: prev_hash mismatch")
      default: nil
      }
    }
    var result = AppendMemberCall.Result()
    result.sequence = reply.sequence
    result.metadataVersion = reply.sequence
    return result
  }

  func listMembers(
    _ call: ListMembersCall, _ connection: SyncConnection
  ) async throws(RPCError) -> ListMembersCall.Result {
    let id = try SpaceID(parameter: call.space)
    _ = try await open(id, toRead: call.ucan, for: connection)
    let since = Int(call.since ?? 0)
    let firstBytes = try await view { view throws(DatabaseError) in
      try await view.payloadBytes(ofMember: max(since, 0) + 1, in: id)
    }
    if let firstBytes, firstBytes > SyncLimits.frameBytesMaximum {
      throw RPCError(.payloadTooLarge, "entry \(max(since, 0) + 1) does not fit into a frame")
    }
    // A frame holds this many entries with their encoding.
    let limit = PageLimit(count: 16_384, bytes: SyncLimits.listedBytesMaximum)
    let (state, entries) = try await view { view throws(DatabaseError) in
      let space = try await view.space(id)
      let members = try await view.members(of: id, after: since, limit: limit)
      return (space, members)
    }
    guard let space = state else { throw RPCError(.notFound, "space not found") }
    var result = ListMembersCall.Result()
    result.entries = entries.map { MembershipEntry($0) }
    result.metadataVersion = Int32(clamping: space.members)
    if let last = entries.last, last.sequence < space.members { result.hasMore = true }
    return result
  }

  /// Revokes a UCAN, and ends the subscriptions that depend on it.
  func revoke(_ call: RevokeCall, _ connection: SyncConnection) async throws(RPCError) -> EmptyResult {
    let space = try call.checkedSpace()
    // The id does not tell whose token it is, so a writer could lock out the owner.
    let caller = try await open(space, toChange: call.ucan, with: .admin, for: connection)
    guard let token = UCANIdentifier(call.tokenID) else { throw RPCError(.badRequest, "invalid ucan cid") }
    _ = try await submit(.change(space, .revoke(token), by: caller)) { _ in nil }
    do throws(RPCError) {
      _ = try await view { view throws(DatabaseError) in try await view.space(space) }
    } catch {
      // `ChangeNotifier` waits for the tables, and the subscriptions must end even while those cannot be written.
      var notification = RevocationNotification()
      notification.space = "\(space)"
      hub.broadcast(notification, of: token, in: space, except: connection.id)
    }
    return EmptyResult()
  }
}
