package import Core
package import EventLog
public import Projections
public import Protobuf

/// The events of the topic `sync`.
public enum SyncEvent: DomainEvent {
  case personalSpaceCreated(Varve_Sync_V1_PersonalSpaceCreated)
  case spaceCreated(Varve_Sync_V1_SpaceCreated)
  case pushed(Varve_Sync_V1_RecordsPushed)
  case fileRecorded(Varve_Sync_V1_FileRecorded)
  case filesAbandoned(Varve_Sync_V1_FilesAbandoned)
  case filesPurged(Varve_Sync_V1_FilesPurged)
  case memberAppended(Varve_Sync_V1_MemberAppended)
  case tokenRevoked(Varve_Sync_V1_TokenRevoked)
  case epochBegan(Varve_Sync_V1_EpochBegan)
  case epochCompleted(Varve_Sync_V1_EpochCompleted)
  case recordKeysRewrapped(Varve_Sync_V1_RecordKeysRewrapped)
  case fileKeysRewrapped(Varve_Sync_V1_FileKeysRewrapped)
  case homeServerSet(Varve_Sync_V1_HomeServerSet)
  case invitationCreated(Varve_Sync_V1_InvitationCreated)
  case invitationDeleted(Varve_Sync_V1_InvitationDeleted)
  case invitationsPurged(Varve_Sync_V1_InvitationsPurged)
  case actionCounted(Varve_Sync_V1_ActionCounted)
  case actionsSwept(Varve_Sync_V1_ActionsSwept)
  case federationKeyAdded(Varve_Sync_V1_FederationKeyAdded)
  case federationKeyPromoted(Varve_Sync_V1_FederationKeyPromoted)
  case federationKeyDeactivated(Varve_Sync_V1_FederationKeyDeactivated)
  case peerUsageCounted(Varve_Sync_V1_PeerUsageCounted)
  case cursorsRenewed(Varve_Sync_V1_CursorsRenewed)
  case epochKeyDecided(Varve_Sync_V1_EpochKeyDecided)

  /// All event messages of Schemas/events/sync.proto.
  public static let types = EventTypes(
    .init(Varve_Sync_V1_PersonalSpaceCreated.self) { SyncEvent.personalSpaceCreated($0) },
    .init(Varve_Sync_V1_SpaceCreated.self) { SyncEvent.spaceCreated($0) },
    .init(Varve_Sync_V1_RecordsPushed.self) { SyncEvent.pushed($0) },
    .init(Varve_Sync_V1_FileRecorded.self) { SyncEvent.fileRecorded($0) },
    .init(Varve_Sync_V1_FilesAbandoned.self) { SyncEvent.filesAbandoned($0) },
    .init(Varve_Sync_V1_FilesPurged.self) { SyncEvent.filesPurged($0) },
    .init(Varve_Sync_V1_MemberAppended.self) { SyncEvent.memberAppended($0) },
    .init(Varve_Sync_V1_TokenRevoked.self) { SyncEvent.tokenRevoked($0) },
    .init(Varve_Sync_V1_EpochBegan.self) { SyncEvent.epochBegan($0) },
    .init(Varve_Sync_V1_EpochCompleted.self) { SyncEvent.epochCompleted($0) },
    .init(Varve_Sync_V1_RecordKeysRewrapped.self) { SyncEvent.recordKeysRewrapped($0) },
    .init(Varve_Sync_V1_FileKeysRewrapped.self) { SyncEvent.fileKeysRewrapped($0) },
    .init(Varve_Sync_V1_HomeServerSet.self) { SyncEvent.homeServerSet($0) },
    .init(Varve_Sync_V1_InvitationCreated.self) { SyncEvent.invitationCreated($0) },
    .init(Varve_Sync_V1_InvitationDeleted.self) { SyncEvent.invitationDeleted($0) },
    .init(Varve_Sync_V1_InvitationsPurged.self) { SyncEvent.invitationsPurged($0) },
    .init(Varve_Sync_V1_ActionCounted.self) { SyncEvent.actionCounted($0) },
    .init(Varve_Sync_V1_ActionsSwept.self) { SyncEvent.actionsSwept($0) },
    .init(Varve_Sync_V1_FederationKeyAdded.self) { SyncEvent.federationKeyAdded($0) },
    .init(Varve_Sync_V1_FederationKeyPromoted.self) { SyncEvent.federationKeyPromoted($0) },
    .init(Varve_Sync_V1_FederationKeyDeactivated.self) { SyncEvent.federationKeyDeactivated($0) },
    .init(Varve_Sync_V1_PeerUsageCounted.self) { SyncEvent.peerUsageCounted($0) },
    .init(Varve_Sync_V1_CursorsRenewed.self) { SyncEvent.cursorsRenewed($0) },
    .init(Varve_Sync_V1_EpochKeyDecided.self) { SyncEvent.epochKeyDecided($0) })

  public var message: any Message {
    switch self {
    case .personalSpaceCreated(let message): message
    case .spaceCreated(let message): message
    case .pushed(let message): message
    case .fileRecorded(let message): message
    case .filesAbandoned(let message): message
    case .filesPurged(let message): message
    case .memberAppended(let message): message
    case .tokenRevoked(let message): message
    case .epochBegan(let message): message
    case .epochCompleted(let message): message
    case .recordKeysRewrapped(let message): message
    case .fileKeysRewrapped(let message): message
    case .homeServerSet(let message): message
    case .invitationCreated(let message): message
    case .invitationDeleted(let message): message
    case .invitationsPurged(let message): message
    case .actionCounted(let message): message
    case .actionsSwept(let message): message
    case .federationKeyAdded(let message): message
    case .federationKeyPromoted(let message): message
    case .federationKeyDeactivated(let message): message
    case .peerUsageCounted(let message): message
    case .cursorsRenewed(let message): message
    case .epochKeyDecided(let message): message
    }
  }
}

/// The record keys of the topic `sync`.
enum EventKey {
  static let invitations = ByteBuffer("invitations")
  static let actions = ByteBuffer("actions")
  static let keys = ByteBuffer("keys")

  static func space(_ id: SpaceID) -> ByteBuffer {
    var key = ByteBuffer(capacity: 42)
    key.append("space/")
    id.uuid.appendText(to: &key)
    return key
  }

  static func isOfSpace(_ key: ByteBuffer) -> Bool {
    key.withReadableBytes { $0.starts(with: "space/".utf8) }
  }

  static func mailbox(_ id: String) -> ByteBuffer { ByteBuffer("mailbox/\(id)") }

  static func actor(_ name: String) -> ByteBuffer { ByteBuffer("actor/\(name)") }

  static func peer(_ domain: String) -> ByteBuffer { ByteBuffer("peer/\(domain)") }

  static func key(of command: SyncCommand) -> ByteBuffer {
    switch command {
    case .createSpace(let id, _, _), .openPersonalSpace(let id, _), .change(let id, _, _),
      .setHomeServer(let id, _), .recordPurged(let id, _), .abandonFiles(let id, _),
      .importPart(let id, _), .adoptSpace(let id, _, _):
      space(id)
    case .invite(let mailbox, _, _), .deleteInvitation(_, let mailbox): self.mailbox(mailbox)
    case .importInvitation(let invitation): mailbox(invitation.mailbox)
    case .countInvitation(let actor): self.actor(actor.name)
    case .purgeInvitations: invitations
    case .sweepActions: actions
    case .addFederationKey, .promoteFederationKey, .deactivateFederationKey: keys
    case .countUsage(let usage, _): peer(usage.domain)
    }
  }
}

extension SyncEvent {
  /// Returns the files that the first events in a range have recorded, and the offset of the next page.
  package static func recordedFiles(in offsets: Range<Int64>, of partition: Partition) async throws -> (
    files: [(offset: Int64, space: UUID, id: UUID, cursor: Int64, size: Int)], next: Int64
  ) {
    let (events, next) = try await page(of: partition, in: offsets)
    var files: [(offset: Int64, space: UUID, id: UUID, cursor: Int64, size: Int)] = []
    for case (let offset, .fileRecorded(let event)) in events {
      guard let space = UUID(bytes: event.spaceID.readable), let id = UUID(bytes: event.fileID.readable)
      else { continue }
      files.append((offset, space, id, event.cursor, Int(clamping: event.size)))
    }
    return (files, next)
  }
}
