import Core
import EventLog
import HTTPServer
import Observability
import Publishing
import Runtime

/// The parts that all streams of a node share.
final class StreamSource: Sendable {
  let log: EventLog
  let service: QueryService
  /// Brings the log and the principals of a node up to date with its cluster.
  let confirm: @Sendable () async throws -> Void
  let tails = SharedFeeds<UUID, TopicTail>()
  let queries = SharedFeeds<LiveQuery.Key, LiveQuery>()
  /// Limits the batches that have been read, but not yet counted in the service's memory.
  let reads = AsyncSemaphore(permits: 2)
  /// Limits the scans of whole topics.
  let scans = AsyncSemaphore(permits: 2)
  /// Live queries wait here first, so that requests never queue behind more than a few of them.
  let liveTurns: QueryTurns
  /// The results that live queries keep.
  let results = MemoryBudget(bytesMaximum: 256 << 20, uncountedBytes: 0)
  let readCounts: MetricFamily<Counter>
  fileprivate let places: MemoryBudget
  fileprivate let placesOfUsers = UserPlaces(32, of: "streams")

  init(
    _ log: EventLog, _ service: QueryService, metrics: MetricRegistry,
    confirm: @escaping @Sendable () async throws -> Void
  ) {
    self.log = log
    self.service = service
    self.confirm = confirm
    places = MemoryBudget(bytesMaximum: service.limits.streamsMaximum, uncountedBytes: 0)
    liveTurns = QueryTurns(
      connections: service.limits.connections / 2 + 1, waitMaximum: service.limits.queryTimeout)
    readCounts = metrics.counter(
      "varve_projection_stream_reads_total",
      help: "Snapshots of tables, scans of change topics and runs of queries for streams.",
      labels: ["source"])
  }
}

/// A task whose results several streams of one event loop send. They are encoded once, and reach the streams without a lock.
protocol Feed: AnyObject, Sendable {
  /// Returns when it has no subscribers, or has failed.
  func run() async
}

/// The running feeds of one kind.
final class SharedFeeds<Key: Hashable & Sendable, Shared: Feed>: Sendable {
  private let feeds = LockedValue<[ObjectIdentifier: [Key: Shared]]>([:])

  /// Finds or starts a feed. The caller adds a subscriber before it suspends.
  func feed(_ key: Key, on loop: EventLoop, _ make: () -> Shared) -> Shared {
    let owner = ObjectIdentifier(loop)
    if let feed = feeds.withLock({ $0[owner]?[key] }) { return feed }
    let feed = make()
    feeds.withLock { $0[owner, default: [:]][key] = feed }
    loop.spawn {
      await feed.run()
      self.feeds.withLock { $0[owner]?[key] = nil }
    }
    return feed
  }
}

/// The state that streams of tables and of queries have in common.
final class StreamSession {
  static let mediaType = "text/event-stream"
  /// The first bytes of a stream. Browsers would otherwise wait three seconds before they connect again.
  static let preamble = "retry: 1000\n\n"
  /// The interval at which streams and feeds look for a revocation, a stopped projection or the node's shutdown.
  static let checkInterval = Duration.seconds(1)
  fileprivate static let heartbeatInterval = Duration.seconds(10)

  let client: TablesClient
  let loop: EventLoop
  let wakeup: AsyncCondition
  private let place: MemoryBudget.Reservation
  private let placeOfUser: UserPlaces.Place?
  /// The time of the next heartbeat; nil until the preamble has been sent.
  fileprivate var heartbeat: MonotonicInstant?
  /// The condition that the client knows.
  fileprivate var condition = TablesCondition.running

  init(_ client: TablesClient, _ source: StreamSource, on loop: EventLoop) throws(TablesError) {
    self.client = client
    self.loop = loop
    wakeup = AsyncCondition(loop)
    placeOfUser = try source.placesOfUsers.take(for: client)
    place = MemoryBudget.Reservation(source.places, user: client.account)
    guard place.tryResize(to: 1) else { throw .busy("too many streams are open") }
  }

  var isRevoked: Bool { client.rights?.isRevoked == true }
}

/// The server-sent events of one client. It is confined to the event loop of its connection.
protocol ClientStream: AnyObject, Sendable {
  var session: StreamSession { get }
  var condition: TablesCondition { get }
  /// Throws the error that has ended its feed.
  var hasEvents: Bool { get throws }

  func subscribe()
  func unsubscribe()
  /// Writes the next events or, if there are none, a heartbeat, which keeps proxies from closing the connection.
  func writeNext(_ response: ResponseWriter) async throws
}

extension ClientStream {
  /// Sends events until the client disconnects, loses its right, or the node stops.
  func run(_ response: ResponseWriter) async throws {
    let loop = session.loop
    subscribe()
    defer { unsubscribe() }
    while !response.isDraining && !session.isRevoked && !Task.isCancelled {
      if try hasEvents || condition != session.condition || loop.now >= session.heartbeat ?? loop.now {
        // A task keeps the memory of its deepest call, so the one that lasts only waits.
        try await loop.run { try await self.sendNext(response) }
      } else if await session.wakeup.wait(until: loop.deadline(in: StreamSession.checkInterval)) == .cancelled
      {
        return
      }
    }
  }

  private func sendNext(_ response: ResponseWriter) async throws {
    if session.heartbeat == nil {
      try await response.write(ByteBuffer(StreamSession.preamble))
    } else if condition != session.condition {
      session.condition = condition
      try await response.write(ByteBuffer("event: state\ndata: {\"state\":\"\(condition.rawValue)\"}\n\n"))
    } else {
      try await writeNext(response)
    }
    try await response.flush()
    session.heartbeat = session.loop.deadline(in: StreamSession.heartbeatInterval)
  }
}
