public import Runtime
import Sync
import SyncProtocol

public struct ConnectionLimits: Equatable, Sendable {
  /// Time for a client to authenticate.
  public var authentication = Duration.seconds(SyncLimits.authenticationSeconds)
  /// Interval of keepalive frames.
  public var keepalive = Duration.seconds(SyncLimits.keepaliveSeconds)
  /// Lifetime of a connection, varied by a tenth.
  public var lifetime = Duration.seconds(SyncLimits.lifetimeSeconds)
  /// Time for which a connection outlives its token.
  public var tokenGrace = Duration.seconds(30)
  /// Time for the work in progress when the connection is to be closed.
  public var closeTimeout = Duration.seconds(10)
  /// Idle time after which the client is pinged; after the same time without a response the connection is
  /// closed.
  public var keepaliveInterval = Duration.seconds(60)
  /// Number of received frames that wait. When it is reached, reading stops.
  public var backlogFrames = 64
  /// Their size. A frame is accepted while the backlog is smaller.
  public var backlogBytes = 1 << 20
  /// The rate at which a connection may send messages. Faulty clients send without a pause.
  public var rate = RateLimit(burst: 2000, perSecond: 200)
  /// Subscriptions per connection.
  public var subscriptions = 10_000
  /// Number of frames that wait to be sent. One half is for responses, whose senders wait for capacity, the
  /// other for notifications, which close the connection when it is full.
  public var outputFrames = 64
  /// The size of each half. A frame is accepted while the queue is smaller.
  public var outputBytes = 1 << 20

  public init() {}
}

/// The connections of each mailbox, in limited number: enough for the devices of a user, but not for the
/// retries of a faulty client.
struct MailboxTable<Connection: AnyObject> {
  let connectionsMaximum: Int
  private var connections: [String: ContiguousArray<Connection>] = [:]
  /// Mailboxes whose connections are examined.
  private var examinations: [String: Examination] = [:]

  private struct Examination {
    /// Number of connections opened since it began.
    var opened = 0
    /// Connections on which invitations were listed.
    var answers: ContiguousArray<Connection> = []
  }

  /// Mailboxes with a scheduled invitation notification.
  private var announced: Set<String> = []

  init(connectionsMaximum: Int) {
    precondition(connectionsMaximum > 0, "a mailbox may have a connection")
    self.connectionsMaximum = connectionsMaximum
  }

  /// Adds a connection; false when the mailbox has too many.
  mutating func add(_ connection: Connection, to mailbox: String) -> Bool {
    guard connections[mailbox]?.count ?? 0 < connectionsMaximum else { return false }
    connections[mailbox, default: []].append(connection)
    examinations[mailbox]?.opened += 1
    return true
  }

  /// Adds a connection that was under another mailbox, even if this one has too many.
  mutating func move(_ connection: Connection, to mailbox: String) {
    connections[mailbox, default: []].append(connection)
  }

  /// Removes a connection; false when it is not there.
  mutating func remove(_ connection: Connection, from mailbox: String) -> Bool {
    guard let index = connections[mailbox]?.firstIndex(where: { $0 === connection }) else { return false }
    connections[mailbox]?.remove(at: index)
    if connections[mailbox]?.isEmpty == true { connections[mailbox] = nil }
    return true
  }

  // MARK: Examination of connections

  /// Begins to examine the connections of a mailbox if it has more than `count`; false if that is not needed.
  mutating func beginExamination(of mailbox: String, above count: Int) -> Bool {
    guard connections[mailbox]?.count ?? 0 > count, examinations[mailbox] == nil else { return false }
    examinations[mailbox] = Examination()
    return true
  }

  mutating func endExamination(of mailbox: String) { examinations[mailbox] = nil }

  func opened(of mailbox: String) -> Int { examinations[mailbox]?.opened ?? 0 }

  func connections(of mailbox: String) -> ContiguousArray<Connection> { connections[mailbox] ?? [] }

  mutating func beginListening(to mailbox: String) { examinations[mailbox]?.answers = [] }

  func answers(of mailbox: String) -> ContiguousArray<Connection> { examinations[mailbox]?.answers ?? [] }

  /// Notes that a client has listed its invitations.
  mutating func listedInvitations(_ connection: Connection, of mailbox: String) {
    if examinations.isEmpty { return }
    guard examinations[mailbox]?.answers.contains(where: { $0 === connection }) == false else { return }
    examinations[mailbox]?.answers.append(connection)
  }

  // MARK: Invitations

  /// Returns true if the caller has to notify the mailbox: it has connections, and no notification is
  /// scheduled.
  mutating func beginAnnouncement(to mailbox: String) -> Bool {
    connections[mailbox] != nil && announced.insert(mailbox).inserted
  }

  /// Returns the connections to notify.
  mutating func endAnnouncement(to mailbox: String) -> ContiguousArray<Connection> {
    announced.remove(mailbox)
    return connections[mailbox] ?? []
  }
}

/// The connections and subscriptions of another server.
public struct PeerResourceUsage: Equatable, Sendable {
  public var connections = 0
  /// Subscriptions of all connections.
  public var spaces = 0

  public init() {}

  public init(connections: Int, spaces: Int) {
    self.connections = connections
    self.spaces = spaces
  }

  public static let defaultMaximum = PeerResourceUsage(connections: 3, spaces: 1000)
}

/// Limits the connections and subscriptions of other servers. Hourly quotas are part of the domain, so that
/// they survive a restart.
public struct PeerQuotas: Sendable {
  private let maximum: PeerResourceUsage
  private var usages: [PeerDomain: PeerResourceUsage] = [:]

  public init(_ maximum: PeerResourceUsage = .defaultMaximum) { self.maximum = maximum }

  public var connections: Int { usages.values.reduce(0) { $0 + $1.connections } }

  public func usage(of peer: PeerDomain) -> PeerResourceUsage { usages[peer] ?? PeerResourceUsage() }

  /// Counts a connection until `disconnect`; false when there are too many.
  public mutating func connect(_ peer: PeerDomain) -> Bool {
    var usage = usage(of: peer)
    guard usage.connections < maximum.connections else { return false }
    usage.connections += 1
    usages[peer] = usage
    return true
  }

  /// Ends a connection that had so many subscriptions.
  public mutating func disconnect(_ peer: PeerDomain, spaces: Int) {
    usages[peer]?.connections -= 1
    unsubscribe(peer, spaces: spaces)
  }

  /// Counts subscriptions until `unsubscribe`; false when there would be too many.
  public mutating func subscribe(_ peer: PeerDomain, spaces: Int) -> Bool {
    var usage = usage(of: peer)
    guard spaces <= maximum.spaces - usage.spaces else { return false }
    usage.spaces += spaces
    usages[peer] = usage
    return true
  }

  public mutating func unsubscribe(_ peer: PeerDomain, spaces: Int) {
    usages[peer]?.spaces -= spaces
    if usages[peer] == PeerResourceUsage() { usages[peer] = nil }
  }
}
