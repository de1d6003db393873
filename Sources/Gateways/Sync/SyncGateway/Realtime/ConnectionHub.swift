public import Core
public import HTTP
public import HTTPServer
public import Observability
public import Runtime
public import Sync
public import SyncProtocol
import WebSocket

/// The connections of a sync server, with what they share: subscriptions, presence and limits.
public final class ConnectionHub: Sendable {
  public struct Configuration: Sendable {
    public var connection = ConnectionLimits()
    public var connectionsPerMailbox = SyncLimits.connectionsPerMailboxMaximum
    /// Memory for frames that are being received, wait or are being handled, over all connections.
    public var receivedBytes = 256 << 20
    /// Memory for responses and notifications that clients have not read yet, over all connections.
    public var unsentBytes = 256 << 20
    /// The limits for each of the other servers.
    public var peers = PeerResourceUsage.defaultMaximum
    /// Notifications that may wait for one loop. The subscribers of further ones are disconnected.
    public var waitingBroadcasts = 16_384
    /// The source of ids, lifetimes and delays.
    public var random: any RandomSource = SystemRandom()
    /// Pseudonyms of connections in presence notifications.
    public var names = PresencePseudonyms()
    public var disabledWorkarounds: [Workaround] = []
    /// Sends a message to the other nodes of a cluster, without waiting.
    public var otherNodes: (@Sendable (HubMessage) -> Void)?

    public init() {}
  }

  struct PresenceState {
    var registry: PresenceRegistry
    /// Set while a task removes expired entries.
    var isSweeping = false
  }

  static let keepalive = PreparedMessage(.binary(.keepaliveFrame))
  static let invitation = PreparedMessage(.binary(.notification(InvitationNotification())))

  let limits: ConnectionLimits
  let webSocket: WebSocketConfiguration
  let receiveBudget: MemoryBudget
  let sendBudget: MemoryBudget
  let broker: NotificationBroker
  let mailboxes: LockedValue<MailboxTable<SyncConnection>>
  let presence: LockedValue<PresenceState>
  let quotas: LockedValue<PeerQuotas>
  let workarounds: ClientWorkarounds.Shared
  let metrics: SyncMetrics
  let logger: Logger
  let names: PresencePseudonyms
  let random: any RandomSource
  let otherNodes: (@Sendable (HubMessage) -> Void)?
  private let loop: EventLoop

  /// - Parameter group: the loops of the connections, whose clock is used.
  public init(
    _ configuration: Configuration = Configuration(), on group: EventLoopGroup, metrics: MetricRegistry,
    logger: Logger
  ) {
    limits = configuration.connection
    random = configuration.random
    names = configuration.names
    otherNodes = configuration.otherNodes
    workarounds = ClientWorkarounds.Shared(disabled: configuration.disabledWorkarounds)
    self.logger = logger
    let metrics = SyncMetrics(metrics)
    self.metrics = metrics
    broker = NotificationBroker(group, queueMaximum: configuration.waitingBroadcasts, metrics: metrics)
    mailboxes = LockedValue(MailboxTable(connectionsMaximum: configuration.connectionsPerMailbox))
    presence = LockedValue(PresenceState(registry: PresenceRegistry(names: configuration.names)))
    quotas = LockedValue(PeerQuotas(configuration.peers))
    webSocket = WebSocketConfiguration(configuration.connection, metrics)
    receiveBudget = MemoryBudget(bytesMaximum: configuration.receivedBytes)
    sendBudget = MemoryBudget(bytesMaximum: configuration.unsentBytes)
    loop = group.loops[0]
  }

  // MARK: Notifications

  /// Notifies the subscribers of a space. The order of calls has to be that of the space's cursor. Slow
  /// subscribers are disconnected, and pull when they reconnect.
  ///
  /// - Parameters:
  ///   - notification: has the space's id in canonical form.
  ///   - connection: the origin of the change, which is not notified.
  public func broadcast(
    _ notification: some SyncNotification, in space: SpaceID, except connection: UUID? = nil
  ) {
    broker.broadcast(in: space, except: connection) { .notification(notification) }
  }

  /// Notifies the subscribers of a space of changed records. Records that do not fit into a frame are left
  /// out: clients notice the gap, and pull.
  public func broadcast(
    _ notification: RecordsNotification, in space: SpaceID, except connection: UUID? = nil
  ) {
    broker.broadcast(in: space, except: connection, changesRecords: true) {
      let frame = ByteBuffer.notification(notification)
      if frame.count <= SyncLimits.frameBytesMaximum { return frame }
      var short = notification
      short.previous = notification.cursor
      short.records = []
      return .notification(short)
    }
  }

  /// Notifies the subscribers of a space of a revoked UCAN, and ends the subscriptions that depend on it.
  public func broadcast(
    _ notification: RevocationNotification, of token: UCANIdentifier, in space: SpaceID,
    except connection: UUID? = nil
  ) {
    broker.broadcast(in: space, except: connection, revoking: token) { .notification(notification) }
  }

  /// Notifies the subscribers of a space of new membership entries.
  public func broadcast(
    _ notification: MembershipNotification, in space: SpaceID, except connection: UUID? = nil
  ) {
    broker.broadcast(in: space, except: connection) { Self.frame(notification, space, notification.cursor) }
  }

  /// Notifies the subscribers of a space of new or deleted files.
  public func broadcast(_ notification: FilesNotification, in space: SpaceID) {
    broker.broadcast(in: space, except: nil) { Self.frame(notification, space, notification.cursor) }
  }

  /// A notification that does not fit into a frame is replaced by a change without records, so that clients pull.
  private static func frame(
    _ notification: some SyncNotification, _ space: SpaceID, _ cursor: SpaceCursor
  ) -> ByteBuffer {
    let frame = ByteBuffer.notification(notification)
    if frame.count <= SyncLimits.frameBytesMaximum { return frame }
    return .notification(RecordsNotification(missedIn: space, upTo: cursor))
  }

  public func hasSubscribers(of space: SpaceID) -> Bool { broker.hasSubscribers(of: space) }

  /// Disconnects the subscribers of a space that may have missed a change. They reconnect and pull.
  public func disconnectSubscribers(of space: SpaceID) { broker.disconnectSubscribers(of: space) }

  /// Notifies the owner of a mailbox of a new invitation, after a random delay: an observer of the network
  /// could otherwise correlate sender and recipient.
  public func announceInvitation(to mailbox: String) {
    announceInvitationLocally(to: mailbox)
    otherNodes?(.invitation(mailbox: mailbox))
  }

  func announceInvitationLocally(to mailbox: String) {
    guard mailboxes.withLock({ $0.beginAnnouncement(to: mailbox) }) else { return }
    let delay = Duration.milliseconds(1000 + Int64(random.next(below: 4000)))
    loop.post { loop in
      loop.spawn {
        do { try await loop.sleep(for: delay) } catch { return }
        for connection in self.mailboxes.withLock({ $0.endAnnouncement(to: mailbox) }) {
          connection.socket.offer(Self.invitation)
        }
      }
    }
  }

  // MARK: Other servers

  public var peerConnections: Int { quotas.withLock { $0.connections } }

  /// The connections and subscriptions of another server.
  public func usage(of peer: PeerDomain) -> PeerResourceUsage { quotas.withLock { $0.usage(of: peer) } }

  // MARK: Randomness

  func newID() -> UUID {
    var numbers = Numbers(source: random)
    return UUID(version4: &numbers)
  }

  /// Varies the lifetime by a tenth, so that connections that were opened together do not end together.
  func newLifetime() -> Duration {
    limits.lifetime * (900_000 + Int(random.next(below: 200_000))) / 1_000_000
  }

  private struct Numbers: RandomNumberGenerator {
    let source: any RandomSource
    func next() -> UInt64 { source.next() }
  }
}

extension WebSocketConfiguration {
  init(_ limits: ConnectionLimits, _ metrics: SyncMetrics) {
    self.init()
    self.limits = .sync(SyncLimits.firstFrameBytesMaximum)
    timeouts.pingAfter = limits.keepaliveInterval
    timeouts.pong = limits.keepaliveInterval
    precondition(limits.outputFrames >= 2, "there is capacity for a response and for a notification")
    // The queues are separate, because a client that pulls much always has responses waiting.
    sendQueue.messagesMaximum = limits.outputFrames / 2
    sendQueue.bytesMaximum = limits.outputBytes
    offerQueue = sendQueue
    slowConsumer = { _ in
      metrics.evictions.increment()
      return .close(CloseFrame(.slowConsumer))
    }
  }
}

extension WebSocketLimits {
  static func sync(_ bytesMaximum: Int) -> WebSocketLimits {
    var limits = WebSocketLimits()
    limits.frameBytesMaximum = bytesMaximum
    limits.messageBytesMaximum = bytesMaximum
    return limits
  }
}

extension ConnectionHub {
  /// Checks that a request offers a supported subprotocol. `serveClient` and `servePeer` check it themselves;
  /// call this before them when other checks come in between.
  ///
  /// - Throws: 400 without a body.
  public static func checkSubprotocol(of request: HTTPRequestHead) throws(HTTPError) {
    let offered = request.fields.values(of: "Sec-WebSocket-Protocol")
      .flatMap { $0.split(whereSeparator: { $0 == "," || $0 == " " || $0 == "\t" }).map(String.init) }
    guard offered.contains(where: { Frame.subprotocols.contains($0) }) else {
      var refusal = HTTPError(400, code: "subprotocol", "no supported subprotocol was offered")
      refusal.representation = HTTPError.Representation(contentType: "text/plain", body: ByteBuffer())
      throw refusal
    }
  }

  /// Upgrades a request to the WebSocket of a client, which authenticates with its first message.
  public func serveClient(_ exchange: inout Exchange, _ calls: some ClientCalls) async throws(HTTPError) {
    try await serve(&exchange, .client(calls))
  }

  /// Upgrades a request to the WebSocket of another server, which is already authenticated.
  public func servePeer(
    _ exchange: inout Exchange, _ peer: PeerDomain, _ calls: some PeerCalls
  ) async throws(HTTPError) {
    try await serve(&exchange, .peer(peer, calls))
  }

  private func serve(_ exchange: inout Exchange, _ remote: SyncConnection.RemoteKind) async throws(HTTPError)
  {
    try Self.checkSubprotocol(of: exchange.request)
    var handshake = ServerHandshake()
    handshake.subprotocols = Frame.subprotocols
    handshake.requiresSubprotocol = true
    let loop = exchange.loop
    let accepted = exchange.accepted
    try await exchange.upgradeToWebSocket(handshake, configuration: webSocket) { connection in
      await SyncConnection(connection.socket, remote, accepted, on: loop, of: self).serve(&connection)
    }
  }
}

extension ConnectionHub {
  /// Relays a notification of another server to the local subscribers.
  public func relay(_ notification: PeerNotification, in space: SpaceID) {
    let name = "\(space)"
    switch notification {
    case .unsubscribe: return
    case .records(var notification):
      notification.space = name
      broadcast(notification, in: space)
    case .membership(var notification):
      notification.space = name
      broadcast(notification, in: space)
    case .files(var notification):
      notification.space = name
      broadcast(notification, in: space)
    case .revocation(var notification):
      notification.space = name
      broadcast(notification, in: space)
    }
  }
}

struct SyncMetrics: Sendable {
  /// Close codes that are counted separately. Clients may send any.
  private static let codes = Set(SyncProtocol.CloseCode.allCases.map(\.rawValue))
    .union([1000, 1002, 1005, 1006, 1009])

  let clients: Gauge
  let peers: Gauge
  let deliveries: Counter
  let evictions: Counter
  /// Spaces whose notifications did not fit into the queue of a loop.
  let missed: Counter
  private let closures: MetricFamily<Counter>
  private let calls: MetricFamily<Counter>
  private let durations: MetricFamily<Histogram>

  init(_ registry: MetricRegistry) {
    let connections = registry.gauge(
      "varve_sync_connections", help: "Open connections, by kind of remote end.", labels: ["from"])
    clients = connections.with(["client"])
    peers = connections.with(["server"])
    deliveries = registry.counter(
      "varve_sync_deliveries_total", help: "Notifications put into the queues of subscribers.")
    evictions = registry.counter(
      "varve_sync_evictions_total", help: "Connections closed because they read too slowly.")
    missed = registry.counter(
      "varve_sync_missed_spaces_total",
      help: "Spaces whose subscribers were disconnected because the queue of a loop was full.")
    closures = registry.counter(
      "varve_sync_closures_total", help: "Connections ended, by close code.", labels: ["code"])
    calls = registry.counter(
      "varve_sync_calls_total", help: "Calls handled, by method and outcome.", labels: ["method", "outcome"])
    durations = registry.histogram(
      "varve_sync_call_seconds", help: "Time from the start of a call to its response, by method.",
      labels: ["method"], buckets: .seconds)
  }

  /// Counts a closed connection; `frame` is the last close frame sent, if any.
  func closed(_ frame: CloseFrame?) {
    let code = frame.map { $0.code?.rawValue ?? 1005 } ?? 1006
    closures.with([Self.codes.contains(code) ? String(code) : "other"]).increment()
  }

  func recordCall(_ method: String, _ error: ErrorCode?, in duration: Duration) {
    // Clients can invent methods, which must not become labels.
    let method = error == .methodNotFound ? "other" : method
    calls.with([method, error?.rawValue ?? "ok"]).increment()
    durations.with([method]).observe(duration)
  }
}
