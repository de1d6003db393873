public import Core
public import Database
public import EventLog
public import Projections

/// The sync domain: spaces with encrypted records and files, their members and keys, and invitations.
public struct SyncDomain: Domain {
  public typealias Event = SyncEvent
  public typealias Command = SyncCommand
  public typealias Reply = Varve_Sync_Api_V1_SyncReply
  public typealias DomainError = SyncError

  public let name: ProjectionName = "sync"
  public let version = 1
  public let topic: TopicName
  public let schema = Schema("sync", SyncMigrations.migrations, indexes: SyncMigrations.indexes)
  /// The operator's policy.
  public let policy: SyncPolicy
  public let allowsPartitions = true
  private let partitions: Int

  public static let topicText = "sync"
  /// The maximum size of a push, above that of any protocol frame.
  public static let pushBytesMaximum = SyncLimits.receivedFrameBytesMaximum + (2 << 20)

  /// - Parameter partitions: those of the topic, if it has to be created.
  public init(_ policy: SyncPolicy = SyncPolicy(), partitions: Int = 1) throws(LogError) {
    topic = try TopicName(Self.topicText)
    self.policy = policy
    self.partitions = partitions
  }

  /// Allows records for the largest push, which is a single event.
  public var topicSettings: TopicSettings {
    var settings = TopicSettings()
    settings.partitions = partitions
    settings.recordBytesMaximum = Self.pushBytesMaximum + (1 << 20)
    settings.batchBytesMaximum = Self.pushBytesMaximum + (2 << 20)
    settings.queueBytesMaximum = 4 * settings.batchBytesMaximum
    return settings
  }

  public func key(of command: SyncCommand) -> ByteBuffer { EventKey.key(of: command) }

  /// Spaces are independent of each other. Everything else is in the first partition, because one event may purge the invitations
  /// of all mailboxes.
  public func partition(of command: SyncCommand, among count: Int) -> Int {
    let key = EventKey.key(of: command)
    return EventKey.isOfSpace(key) ? KeyPartitioning.index(of: key, partitions: count) : 0
  }

  /// The hourly limit on new members counts those of all spaces.
  public func dependsOnKeyAlone(_ command: SyncCommand) -> Bool {
    switch command {
    case .change(_, .appendMember, _): false
    case .change: true
    default: false
    }
  }

  public func decide(
    _ command: SyncCommand, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    do { try command.check() } catch { return .refused(error) }
    let decider = SyncDecider(queries: SyncQueries(tables), context: context, policy: policy)
    switch command {
    case .createSpace(let id, let client, let rootKey):
      return try await decider.createSpace(id, client, rootKey, adoptsOrphan: false)
    case .adoptSpace(let id, let client, let rootKey):
      return try await decider.createSpace(id, client, rootKey, adoptsOrphan: true)
    case .openPersonalSpace(let id, let client):
      return try await decider.openPersonalSpace(id, client)
    case .change(let id, let change, let caller):
      return try await decider.change(id, change, by: caller)
    case .setHomeServer(let id, let server): return try await decider.setHomeServer(server, of: id)
    case .abandonFiles(let id, let files): return try await decider.abandon(files, of: id)
    case .recordPurged(let id, let files): return try await decider.recordPurged(files, of: id)
    case .importPart(let id, let part): return try await decider.importPart(part, of: id)
    case .importInvitation(let invitation): return try await decider.importInvitation(invitation)
    case .invite(let mailbox, let payload, let actor):
      return try await decider.invite(to: mailbox, payload, by: actor)
    case .countInvitation(let actor): return try await decider.countInvitation(by: actor)
    case .deleteInvitation(let id, let mailbox):
      return try await decider.deleteInvitation(id, in: mailbox)
    case .purgeInvitations: return try await decider.purgeInvitations()
    case .sweepActions(let age): return try await decider.sweepActions(olderThan: age)
    case .addFederationKey(let key): return try await decider.add(key)
    case .promoteFederationKey(let id): return try await decider.promoteFederationKey(id)
    case .deactivateFederationKey(let id): return try await decider.deactivateFederationKey(id)
    case .countUsage(let usage, let quota): return try await decider.count(usage, within: quota)
    }
  }
}
