import Core
import Runtime
import Sync
import SyncProtocol
import WebSocket

/// The one way from a connection and its calls to the workarounds for betterbase's client of February 2026.
///
/// The rest of the gateway reports what happens, and asks two questions: what a pull repeats, and which message a broadcast
/// becomes. It does not know who needs help, nor which. Used on the connection's loop.
struct ClientWorkarounds {
  /// The state of the workarounds for one connection.
  struct State {
    var isBetterbaseClient = false
    /// The version that the field names on this connection have shown.
    var version: ClientVersion?
    /// Stands in for `version`, because both versions send the same bytes until they write.
    var userHasOnlyCurrentClients = false
    /// The hash of the access token with which the client connected.
    var session: Int?
    /// False while an app starts: it pulls before it subscribes. When it connects again, it subscribes first.
    var hasSubscribed = false
    var collectionPulls = CollectionPulls()
    /// A change whose announcement waits for a pause between pulls.
    var unannounced: Broadcast?
    var recentPulls = RecentPulls()
    /// Records whose push was refused, and will be repeated.
    var refusedRecords: Set<UUID> = []
    /// Spaces whose key the client is changing.
    var keyChanges: [SpaceID: KeyChange] = [:]

    var isCurrentClient: Bool { version.map { $0 == .current } ?? userHasOnlyCurrentClients }
    /// True in case of doubt: the workarounds cost a current client only time, but the other loses changes without them.
    var mayBeFebruaryClient: Bool { isBetterbaseClient && !isCurrentClient }
  }

  /// Their state across connections.
  final class Shared: Sendable {
    let sessions = LockedValue(ClientSessions<SyncConnection>())
    let retries = LockedValue(PushRetries())
    let missedChanges = LockedValue(MissedChanges())
    private let disabled: [Workaround]

    init(disabled: [Workaround]) { self.disabled = disabled }

    func uses(_ workaround: Workaround) -> Bool { !disabled.contains(workaround) }
  }

  let connection: SyncConnection

  var shared: Shared { connection.hub.workarounds }
  var loop: EventLoop { connection.loop }
  var state: State {
    // With `_read`, unoptimized code of Swift 6.3 reads a large field of the yielded copy after freeing the copy.
    get { connection.workaroundState }
    nonmutating _modify { yield &connection.workaroundState }
  }

  // MARK: The connection

  func authenticated(by token: String) { state.session = token.hashValue }

  /// Recognizes the client by the ids of its calls: `rpc-`, a number, and the time in milliseconds to the base 36.
  func callBegan(id: String) async {
    guard !state.isBetterbaseClient, case .client(let calls) = connection.remote, id.hasPrefix("rpc-") else {
      return
    }
    let parts = id.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 3, Int(parts[1]) != nil, parts[2].utf8.count == 8 else { return }
    state.isBetterbaseClient = true
    let hasOnlyCurrentClients = await calls.hasOnlyCurrentClients(connection.identity)
    state.userHasOnlyCurrentClients = hasOnlyCurrentClients
    if state.mayBeFebruaryClient { limitConnections() }
  }

  func received(_ call: ClientCall) {
    if let version = call.version { state.version = version }
  }

  func callEnded(_ call: ClientCall, with result: any SyncMessage) {
    guard case .push(let push) = call, let result = result as? PushResult else { return }
    noteConflicts(of: push, result)
    repeatIfRefused(push, result)
  }

  func listedInvitations(of mailbox: String) {
    connection.hub.mailboxes.withLock { $0.listedInvitations(connection, of: mailbox) }
  }

  func detached() {
    noteInterruptedPulls()
    if state.isBetterbaseClient, let session = state.session {
      shared.sessions.withLock { $0.remove(connection, from: session) }
    }
  }

  // MARK: Subscriptions and pulls

  func subscribeBegan() { state.hasSubscribed = true }

  /// The changes that a pull has to repeat.
  func repetition(of space: SpaceID, since: SpaceCursor) -> MissedChanges.Repetition {
    guard let key = missedChangesKey(space) else { return MissedChanges.Repetition(since: since) }
    let appStarts = state.mayBeFebruaryClient && !state.hasSubscribed && shared.uses(.interruptedPulls)
    return shared.missedChanges.withLock { $0.repetition(for: key, since: since, appStarts: appStarts) }
  }

  func pullOpened(_ space: StoredSpace) {
    if space.id == connection.identity.personalSpace {
      state.userHasOnlyCurrentClients = space.hasOnlyCurrentClients
    }
  }

  /// True if members that do not administer the space are not told of a rewrap. They would wait for its end, although they can
  /// derive the new key at once.
  func hidesRewrap(in space: StoredSpace) -> Bool {
    !state.isCurrentClient && !space.isKeyUndecided && space.lastDerivedEpoch == nil
  }

  func pullBegan() {
    guard state.isBetterbaseClient else { return }
    state.collectionPulls.began(at: loop.now)
    state.recentPulls.began(at: loop.now)
  }

  func pullSends(_ space: SpaceID, since: SpaceCursor, upTo cursor: SpaceCursor) {
    guard state.isBetterbaseClient else { return }
    state.collectionPulls.sends(space, since: since, upTo: cursor)
    state.recentPulls.sends(space, since: since, upTo: cursor)
  }

  func pullEnded(_ chunks: ChunkWriter, hasFailed: Bool) {
    guard state.isBetterbaseClient else { return }
    state.collectionPulls.ended(bytes: chunks.byteCount, hasFailed: hasFailed, at: loop.now)
    state.recentPulls.ended(records: Int(chunks.count), at: loop.now)
  }

  /// The message for this client; nil for none.
  func message(for broadcast: Broadcast) -> PreparedMessage? {
    guard broadcast.changesRecords else { return broadcast.message }
    if state.keyChanges[broadcast.space] != nil {
      state.keyChanges[broadcast.space]?.postponed = broadcast
      return nil
    }
    guard state.mayBeFebruaryClient, shared.uses(.collectionPulls) else { return broadcast.message }
    switch state.collectionPulls.deliveryOfChange(at: loop.now) {
    case .records: return broadcast.message
    case .announcement:
      state.unannounced = nil
      let announcement = RecordsNotification(missedIn: broadcast.space, upTo: CollectionPulls.unreachedCursor)
      return PreparedMessage(.binary(.notification(announcement)))
    case .postponed(let time):
      postpone(broadcast, until: time)
      return nil
    case .nextPull: return nil
    }
  }

  /// One announcement stands for the changes of all spaces.
  private func postpone(_ broadcast: Broadcast, until time: MonotonicInstant) {
    guard state.unannounced == nil else { return }
    state.unannounced = broadcast
    loop.spawn { [self] in
      do throws(CancellationError) { try await loop.sleep(until: time) } catch { return }
      if let unannounced = state.unannounced.take() { offer(unannounced) }
    }
  }

  private func offer(_ broadcast: Broadcast) {
    if let message = message(for: broadcast) { connection.socket.offer(message) }
  }

  // MARK: Changes of keys

  struct KeyChange {
    /// Time after which notifications are sent although the client has not completed the change.
    static let timeout = Duration.seconds(60)

    let end: MonotonicInstant
    /// The last notification that was not sent.
    var postponed: Broadcast?
  }

  /// Postpones notifications of changed records while the client rewraps the keys of a space. They could make it pull, and
  /// clients that learn of their own new key in this way lose the old one before they have rewrapped everything.
  func keyChangeBegan(of space: SpaceID) {
    if connection.isDetached || state.isCurrentClient || !shared.uses(.keyChanges) { return }
    let end = loop.now.advanced(by: KeyChange.timeout)
    state.keyChanges[space] = KeyChange(end: end)
    loop.spawn { [self] in
      do throws(CancellationError) { try await loop.sleep(until: end) } catch { return }
      if state.keyChanges[space]?.end == end { keyChangeEnded(of: space) }
    }
  }

  func keyChangeEnded(of space: SpaceID) {
    // If earlier notifications were postponed too, the client sees a gap and pulls.
    if let last = state.keyChanges.removeValue(forKey: space)?.postponed { offer(last) }
  }
}

extension SyncConnection {
  var workarounds: ClientWorkarounds { ClientWorkarounds(connection: self) }
}
