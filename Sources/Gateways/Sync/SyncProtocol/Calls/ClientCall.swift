public import Core
public import Sync

/// A request of a client.
public enum ClientCall: Equatable, Sendable {
  case subscribe(SubscribeCall)
  case push(PushCall)
  case pull(PullCall)
  case refreshToken(RefreshTokenCall)
  case createSpace(CreateSpaceCall)
  case appendMember(AppendMemberCall)
  case listMembers(ListMembersCall)
  case revoke(RevokeCall)
  case createInvitation(CreateInvitationCall)
  case listInvitations(ListInvitationsCall)
  case getInvitation(GetInvitationCall)
  case deleteInvitation(DeleteInvitationCall)
  case beginEpoch(BeginEpochCall)
  case completeEpoch(CompleteEpochCall)
  case putKeyShares(PutKeySharesCall)
  case getKeyShare(GetKeyShareCall)
  case listRecordKeys(ListRecordKeysCall)
  case rewrapRecordKeys(RewrapRecordKeysCall)
  case listFileKeys(ListFileKeysCall)
  case rewrapFileKeys(RewrapFileKeysCall)

  /// - Throws: the error to respond with.
  public init(method: String, parameters: ByteBuffer?) throws(RPCError) {
    self =
      switch method {
      case "subscribe": .subscribe(try read(parameters))
      case "push": .push(try readPush(parameters))
      case "pull": .pull(try read(parameters))
      case "token.refresh": .refreshToken(try read(parameters))
      case "space.create": .createSpace(try read(parameters))
      case "membership.append": .appendMember(try read(parameters))
      case "membership.list": .listMembers(try read(parameters))
      case "membership.revoke": .revoke(try read(parameters))
      case "invitation.create": .createInvitation(try read(parameters))
      case "invitation.list": .listInvitations(try read(parameters))
      case "invitation.get": .getInvitation(try read(parameters))
      case "invitation.delete": .deleteInvitation(try read(parameters))
      case "epoch.begin": .beginEpoch(try read(parameters))
      case "epoch.complete": .completeEpoch(try read(parameters))
      case "epochKeys.put": .putKeyShares(try read(parameters))
      case "epochKeys.get": .getKeyShare(try read(parameters))
      case "deks.get": .listRecordKeys(try read(parameters))
      case "deks.rewrap": .rewrapRecordKeys(try read(parameters))
      case "file.deks.get", "deks.getFiles": .listFileKeys(try read(parameters))
      case "file.deks.rewrap", "deks.rewrapFiles": .rewrapFileKeys(try read(parameters))
      default: throw .unknownMethod(method)
      }
  }

  /// The version of the client, if the field names show it.
  public var version: ClientVersion? {
    switch self {
    case .push(let call): call.version
    case .beginEpoch(let call): call.version
    case .rewrapRecordKeys(let call): call.version
    case .rewrapFileKeys(let call): call.version
    case .putKeyShares, .getKeyShare: .current
    default: nil
    }
  }
}

/// A request of another server.
public enum PeerCall: Equatable, Sendable {
  case subscribe(SubscribeCall)
  case push(PushCall)
  case pull(PullCall)
  case forwardInvitation(ForwardInvitationCall)

  /// - Throws: the error to respond with.
  public init(method: String, parameters: ByteBuffer?) throws(RPCError) {
    self =
      switch method {
      case "subscribe": .subscribe(try read(parameters))
      case "push": .push(try readPush(parameters))
      case "pull": .pull(try read(parameters))
      case "fed.invitation": .forwardInvitation(try read(parameters))
      default: throw .unknownMethod(method)
      }
  }
}

/// A client forgets a change once it is acknowledged, so no field of a change may be dropped.
private func readPush(_ parameters: ByteBuffer?) throws(RPCError) -> PushCall {
  let call: PushCall = try read(parameters)
  if let field = call.changes.lazy.compactMap(\.unknownField).first {
    throw RPCError(.invalidParams, "a change has the field \"\(field)\", which this server cannot store")
  }
  return call
}

private func read<Call: SyncCall>(_ parameters: ByteBuffer?) throws(RPCError) -> Call {
  guard let parameters else { throw .invalidParameters(of: Call.method) }
  do {
    return try Call(decoding: parameters)
  } catch {
    throw .invalidParameters(of: Call.method)
  }
}
