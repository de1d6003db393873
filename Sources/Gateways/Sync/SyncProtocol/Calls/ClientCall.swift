public import Core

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
  case listRecordKeys(ListRecordKeysCall)
  case rewrapRecordKeys(RewrapRecordKeysCall)
  case listFileKeys(ListFileKeysCall)
  case rewrapFileKeys(RewrapFileKeysCall)

  /// - Throws: the error to respond with.
  public init(method: String, parameters: ByteBuffer?) throws(RPCError) {
    self =
      switch method {
      case "subscribe": .subscribe(try read(parameters))
      case "push": .push(try read(parameters))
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
      case "deks.get": .listRecordKeys(try read(parameters))
      case "deks.rewrap": .rewrapRecordKeys(try read(parameters))
      case "file.deks.get", "deks.getFiles": .listFileKeys(try read(parameters))
      case "file.deks.rewrap", "deks.rewrapFiles": .rewrapFileKeys(try read(parameters))
      default: throw .unknownMethod(method)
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
      case "push": .push(try read(parameters))
      case "pull": .pull(try read(parameters))
      case "fed.invitation": .forwardInvitation(try read(parameters))
      default: throw .unknownMethod(method)
      }
  }
}

private func read<Call: SyncCall>(_ parameters: ByteBuffer?) throws(RPCError) -> Call {
  guard let parameters else { throw .invalidParameters(of: Call.method) }
  do {
    return try Call(decoding: parameters)
  } catch {
    throw .invalidParameters(of: Call.method)
  }
}
