import Core
import Observability
import Runtime
import SyncProtocol
import WebSocket

/// Closes the connections that their clients no longer use.
///
/// While a server is away, the client of betterbase-sync doubles its attempts to connect. When the server is back, all of them
/// succeed; the client uses the last one and forgets the others, but opens each of them again when it is closed. So their
/// number grows with every interruption, as long as the app runs.
///
/// A client that is told of an invitation lists its invitations on the connection that it uses. That shows which connections
/// are unused: those whose clients answer on another one, several times. They are closed with a code after which the client
/// does not reconnect, and the used one with a code after which it does, because it forgets that as well.
struct UnusedConnections {
  /// The number of connections of a mailbox that betterbase-sync allows. Up to that, they are not examined.
  static let normalCount = 3
  /// Time without new connections before they are examined. With many, there is always a new one, so this is tried a few times.
  static let quiet = Duration.seconds(1)
  static let quietAttempts = 5
  /// Connections examined at once. The client has to connect again after each time.
  static let batch = 100
  static let answerTimeout = Duration.seconds(1)
  static let answersNeeded = 3
  /// Connections without an answer after which the examination is put off, because their client is busy.
  static let silentMaximum = 2
  static let attemptsMaximum = 20

  let hub: ConnectionHub
  let mailbox: String
  let loop: EventLoop

  /// Examines the connections of the mailbox until all of them are used or none more can be closed.
  func run() async throws(CancellationError) {
    var attempts = 0
    while attempts < Self.attemptsMaximum {
      let connections = try await quietConnections()
      if connections.count <= Self.normalCount { return }
      var silent = 0
      // Another client may be silent for good, such as on a phone that sleeps.
      let first = Int(hub.random.next(below: UInt64(connections.count)))
      var users: [UUID: SyncConnection] = [:]
      var unused: [SyncConnection] = []
      for connection in connections[first...] + connections[..<first]
      where unused.count < Self.batch && silent < Self.silentMaximum {
        switch try await finding(on: connection) {
        case .unused(let user):
          users[user.id] = user
          unused.append(connection)
        case .uncertain: continue
        case .silent: silent += 1
        }
      }
      if unused.isEmpty {
        if silent == 0 { return }
        attempts += 1
        continue
      }
      attempts = 0
      hub.logger.info("closing unused connections", ["count": .int(unused.count)])
      for connection in unused where users[connection.id] == nil { connection.close(.unused) }
      for user in users.values { user.close(.replacesUnused) }
    }
  }

  /// Waits until no more connections are opened.
  private func quietConnections() async throws(CancellationError) -> ContiguousArray<SyncConnection> {
    var opened = -1
    for _ in 0..<Self.quietAttempts {
      let now = hub.mailboxes.withLock { $0.opened(of: mailbox) }
      if now == opened { break }
      opened = now
      try await loop.sleep(for: Self.quiet)
    }
    return hub.mailboxes.withLock { $0.connections(of: mailbox) }
  }

  private enum Finding {
    /// The client uses another connection.
    case unused(SyncConnection)
    case uncertain
    case silent
  }

  private func finding(on connection: SyncConnection) async throws(CancellationError) -> Finding {
    var user: SyncConnection?
    for _ in 0..<Self.answersNeeded {
      hub.mailboxes.withLock { $0.beginListening(to: mailbox) }
      connection.socket.offer(ConnectionHub.invitation)
      let answers = try await answers()
      if answers.isEmpty { return .silent }
      guard answers.count == 1, let answer = answers.first, answer !== connection,
        user == nil || answer === user
      else { return .uncertain }
      user = answer
    }
    return user.map { .unused($0) } ?? .uncertain
  }

  /// The connections on which invitations were listed, once there are any.
  private func answers() async throws(CancellationError) -> ContiguousArray<SyncConnection> {
    let interval = Duration.milliseconds(5)
    var waited = Duration.zero
    while waited < Self.answerTimeout {
      try await loop.sleep(for: interval)
      waited += interval
      let answers = hub.mailboxes.withLock { $0.answers(of: mailbox) }
      if !answers.isEmpty { return answers }
    }
    return []
  }
}

/// The connections of clients of betterbase-sync by their access token, which the tabs of a browser share.
///
/// After an interruption of five minutes, such a client has a thousand attempts to connect. Most of them are ended here, because to
/// examine them would take too long.
struct ClientSessions<Connection: AnyObject> {
  /// More than anybody has tabs of an app.
  static var connectionsMaximum: Int { 30 }

  private var connections: [Int: ContiguousArray<Connection>] = [:]
  private var renewals: Set<Int> = []

  /// Adds a connection; false if there are too many.
  mutating func add(_ connection: Connection, to session: Int) -> Bool {
    guard connections[session]?.count ?? 0 < Self.connectionsMaximum else { return false }
    connections[session, default: []].append(connection)
    return true
  }

  mutating func remove(_ connection: Connection, from session: Int) {
    connections[session]?.removeAll { $0 === connection }
    if connections[session]?.isEmpty == true { connections[session] = nil }
  }

  /// Returns true if the caller has to renew a connection of the session.
  mutating func beginRenewal(of session: Int) -> Bool { renewals.insert(session).inserted }

  /// Returns the connection to be closed, so that the client opens it again and uses it.
  mutating func endRenewal(of session: Int) -> Connection? {
    renewals.remove(session)
    return connections[session]?.last
  }
}

extension ClientWorkarounds {
  /// Counts the connection of a client that has just been recognized.
  func limitConnections() {
    guard let mailbox = connection.mailbox, let session = state.session, !connection.isDetached else {
      return
    }
    if shared.uses(.connectionsPerToken), !shared.sessions.withLock({ $0.add(connection, to: session) }) {
      connection.perform(connection.machine.end(.unused))
      return renewConnection(of: session)
    }
    if shared.uses(.unusedConnections) { closeUnusedConnections(of: mailbox) }
  }

  /// Closes the connections of a mailbox that their clients no longer use, if it has suspiciously many.
  private func closeUnusedConnections(of mailbox: String) {
    let hub = connection.hub
    let count = UnusedConnections.normalCount
    guard hub.mailboxes.withLock({ $0.beginExamination(of: mailbox, above: count) }) else { return }
    loop.spawn { [loop] in
      do throws(CancellationError) {
        try await UnusedConnections(hub: hub, mailbox: mailbox, loop: loop).run()
      } catch {
        hub.logger.debug("examination of connections cancelled")
      }
      hub.mailboxes.withLock { $0.endExamination(of: mailbox) }
    }
  }

  /// Has a client connect again that has forgotten its connections because another one was refused.
  private func renewConnection(of session: Int) {
    guard shared.sessions.withLock({ $0.beginRenewal(of: session) }) else { return }
    loop.spawn { [loop, shared] in
      do throws(CancellationError) { try await loop.sleep(for: .seconds(2)) } catch { return }
      shared.sessions.withLock { $0.endRenewal(of: session) }?.close(.replacesUnused)
    }
  }
}

extension SyncConnection {
  /// Closes the connection, from any thread.
  fileprivate func close(_ reason: CloseReason) { loop.post { _ in self.perform(self.machine.end(reason)) } }
}
