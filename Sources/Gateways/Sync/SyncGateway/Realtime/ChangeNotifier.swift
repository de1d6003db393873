import Core
import Crypto
import Database
import EventLog
import Observability
public import Projections
public import Sync
import SyncProtocol

/// Notifies subscribers of the changes in the spaces of one partition.
///
/// It follows the log, behind the tables: so notifications are in the order of changes, whichever server made
/// them.
public struct ChangeNotifier: Sendable {
  private let hub: ConnectionHub
  private let spaces: DomainService<SyncDomain>
  private var events: EventFeed<SyncEvent>

  /// Starts at one of the current positions of the spaces. To be created before the first connection.
  public init(of spaces: DomainService<SyncDomain>, at position: ConsistencyToken, for hub: ConnectionHub)
    throws(QueryError)
  {
    self.hub = hub
    self.spaces = spaces
    events = try spaces.events(from: position)
  }

  /// Sends notifications until the task is cancelled or the spaces are closed.
  public mutating func notify() async throws(EngineError) {
    while true {
      for entry in try await nextEvents() {
        if case .epochCompleted(let event) = entry.event {
          await notifyOfNewKey(event)
        } else {
          notify(entry.event)
        }
      }
    }
  }

  private mutating func nextEvents() async throws(EngineError) -> [FeedEvent<SyncEvent>] {
    do { return try await events.next() } catch {
      // A limit of history has deleted events while this node was cut off. Clients pull those changes when they reconnect.
      let reached = spaces.positions[events.position.partition.index].next
      guard case .log(.offsetOutOfRange(_, let next, let first, _)) = error, next < first, reached >= first
      else { throw error }
      events.skip(to: reached)
      hub.broker.disconnectAllSubscribers()
      return []
    }
  }

  /// Has clients pull, which tells them of the new key. Otherwise their next push would be refused.
  private func notifyOfNewKey(_ event: Varve_Sync_V1_EpochCompleted) async {
    guard hub.workarounds.uses(.newKeys) else { return }
    guard let id = SpaceID(bytes: event.spaceID), hub.hasSubscribers(of: id) else { return }
    do throws(QueryError) {
      let space = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).space(id)
      }
      // Clients ignore the cursors that they have already.
      if let space {
        hub.broadcast(RecordsNotification(missedIn: id, upTo: SpaceCursor(space.cursor.value + 1)), in: id)
      }
    } catch {
      // The first refused push tells them as well.
      hub.logger.warning("announcing a new space key failed", ["cause": .string("\(error)")])
    }
  }

  private func notify(_ event: SyncEvent) {
    switch event {
    case .pushed(let event): notify(event)
    case .memberAppended(let event):
      guard let space = SpaceID(bytes: event.spaceID) else { return }
      var notification = MembershipNotification()
      notification.space = "\(space)"
      notification.cursor = SpaceCursor(event.cursor)
      var entry = MembershipEntry()
      entry.sequence = event.sequence
      entry.previousHash = event.previousHash.isEmpty ? nil : event.previousHash
      entry.entryHash = event.entryHash
      entry.payload = event.payload
      notification.entries = [entry]
      hub.broadcast(notification, in: space, except: UUID(bytes: event.connectionID.readable))
    case .fileRecorded(let event):
      guard let space = SpaceID(bytes: event.spaceID) else { return }
      var file = FilesNotification.File(event.fileID, of: event.recordID)
      file.size = event.size == 0 ? nil : Int64(clamping: event.size)
      file.dek = event.wrappedKey
      hub.broadcast(FilesNotification(space, SpaceCursor(event.cursor), [file]), in: space)
    case .tokenRevoked(let event):
      guard let space = SpaceID(bytes: event.spaceID) else { return }
      var notification = RevocationNotification()
      notification.space = "\(space)"
      guard let digest = Digest<SHA256>(event.tokenID.readable) else { return }
      hub.broadcast(
        notification, of: UCANIdentifier(digest), in: space, except: UUID(bytes: event.connectionID.readable))
    case .cursorsRenewed(let event):
      guard let space = SpaceID(bytes: event.spaceID) else { return }
      hub.broadcast(RecordsNotification(missedIn: space, upTo: SpaceCursor(event.cursor)), in: space)
    default: return
    }
  }

  private func notify(_ event: Varve_Sync_V1_RecordsPushed) {
    // Every node of a cluster sees every push, and most have no subscriber of its space.
    guard let space = SpaceID(bytes: event.spaceID), hub.hasSubscribers(of: space) else { return }
    var notification = RecordsNotification()
    notification.space = "\(space)"
    notification.cursor = SpaceCursor(event.cursor)
    notification.previous = SpaceCursor(event.cursor - 1)
    notification.epoch = event.keyGeneration
    notification.rewrapEpoch = event.rewrapEpoch == 0 ? nil : event.rewrapEpoch
    notification.records = event.records.map { pushed in
      var record = SyncRecord()
      record.id = UUID(bytes: pushed.recordID.readable)?.text() ?? ""
      record.blob = pushed.hasContent ? pushed.content : nil
      record.cursor = notification.cursor
      record.dek = pushed.wrappedKey.isEmpty ? nil : pushed.wrappedKey
      record.isDeleted = !pushed.hasContent
      return record
    }
    hub.broadcast(notification, in: space, except: UUID(bytes: event.connectionID.readable))
    if event.deletedFiles.isEmpty { return }
    let files = event.deletedFiles.map { deleted in
      var file = FilesNotification.File(deleted.fileID, of: deleted.recordID)
      file.isDeleted = true
      return file
    }
    hub.broadcast(FilesNotification(space, notification.cursor, files), in: space)
  }
}

extension SpaceID {
  /// Nil for an invalid id, which no event has.
  fileprivate init?(bytes: ByteBuffer) {
    guard let uuid = UUID(bytes: bytes.readable) else { return nil }
    self.init(uuid)
  }
}

extension FilesNotification {
  fileprivate init(_ space: SpaceID, _ cursor: SpaceCursor, _ files: [File]) {
    self.init()
    self.space = "\(space)"
    self.cursor = cursor
    self.files = files
  }
}

extension FilesNotification.File {
  fileprivate init(_ file: ByteBuffer, of record: ByteBuffer) {
    self.init()
    id = UUID(bytes: file.readable)?.text() ?? ""
    recordID = UUID(bytes: record.readable)?.text() ?? ""
  }
}
