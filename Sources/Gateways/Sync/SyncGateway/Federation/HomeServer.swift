public import Core
public import Observability
public import Runtime
import Sync
public import SyncProtocol
import Synchronization
public import TLS

/// A client of the home server of spaces that have subscribers here. It forwards calls, and relays
/// notifications to the subscribers.
///
/// Pulls have a connection of their own, so that large ones do not delay notifications.
///
/// `@unchecked Sendable`: mutable state is used on `loop` only.
public final class HomeServer: @unchecked Sendable {
  private struct Subscription {
    /// The UCANs that the home server has accepted; nil if there were too many to keep.
    var ucans: Set<String>? = []
    /// The last change that was relayed.
    var cursor: SpaceCursor = 0
    /// The last change that is known, which is a later one only during an interruption.
    var latest: SpaceCursor = 0
    /// Set when the home server has confirmed the subscription.
    var isConfirmed = false
    /// Set from the loss of the connection until the home server has accepted all UCANs again. One may have been revoked meanwhile,
    /// so no notification is relayed.
    var isInterrupted = false

    mutating func add(_ ucan: String) {
      ucans?.insert(ucan)
      if ucans?.reduce(0, { $0 + $1.utf8.count }) ?? 0 > HomeServer.ucanBytesMaximum { ucans = nil }
    }
  }

  /// The limit for the UCANs of one space. Beyond it, the subscribers have to present them again after an interruption.
  private static let ucanBytesMaximum = 64 << 10

  /// Delay before subscriptions are restored, doubled after each failure.
  private static let restoreBackoff = Backoff(.milliseconds(100), upTo: .seconds(60))

  private let address: PeerAddress
  private let loop: EventLoop
  private let hub: ConnectionHub
  private let logger: Logger
  private let calls: MetricFamily<Counter>
  private let number = Atomic<UInt64>(0)
  private let pullMutex = AsyncMutex()
  /// For notifications and all calls but pulls.
  private let live: PeerClient
  private let pulls: PeerClient
  private var subscriptions: [SpaceID: Subscription] = [:]
  private var disconnections = 0
  private var isRestoring = false
  private var isClosed = false

  init(
    at address: PeerAddress, _ configuration: PeerClientConfiguration, for hub: ConnectionHub,
    on loop: EventLoop,
    calls: MetricFamily<Counter>, logger: Logger
  ) {
    self.address = address
    self.hub = hub
    self.loop = loop
    self.calls = calls
    self.logger = logger
    live = PeerClient(to: address, configuration, on: loop)
    pulls = PeerClient(to: address, configuration, on: loop)
    live.events.onNotification = { [weak self] in self?.handleNotification($0) }
    live.events.onDisconnect = { [weak self] in self?.scheduleRestore() }
  }

  // MARK: Calls

  /// Subscribes to spaces, and relays their notifications to the subscribers here.
  ///
  /// - Parameter spaces: with ids in canonical form.
  public func subscribe(to spaces: [SubscribeCall.Space]) async throws(PeerError) -> SubscribeResult {
    try await loop.run { [self] () async throws(PeerError) in
      // Before the call, because notifications may follow its response at once.
      var ucans: [SpaceID: String] = [:]
      for space in spaces {
        guard let id = SpaceID(named: space.id) else { continue }
        ucans[id] = space.ucan
        if subscriptions[id] == nil { subscriptions[id] = Subscription() }
      }
      let result = try await send(SubscribeCall { $0.spaces = spaces }, over: live)
      for space in result.spaces {
        guard let id = SpaceID(named: space.id), let ucan = ucans[id] else { continue }
        subscriptions[id]?.add(ucan)
        if subscriptions[id]?.isConfirmed == false { subscriptions[id]?.cursor = space.cursor }
        subscriptions[id]?.isConfirmed = true
      }
      return result
    }
  }

  public func push(_ call: PushCall) async throws(PeerError) -> PushResult {
    try await loop.run { [self] () async throws(PeerError) in try await send(call, over: live) }
  }

  public func invite(_ call: ForwardInvitationCall) async throws(PeerError) {
    let result = try await loop.run { [self] () async throws(PeerError) in
      try await send(call, over: live)
    }
    guard result.isOK else { throw .refused(RPCError(.internal, "the invitation was rejected")) }
  }

  /// Pulls a space.
  ///
  /// - Parameter relay: receives the chunks of the response, and ends the pull by throwing. It cannot wait, because all users share
  ///   the connection.
  public func pull(
    _ space: PullCall.Space, _ relay: (String, ByteBuffer?) throws(PeerError) -> Void
  ) async throws(PeerError) {
    await pullMutex.lock()
    defer { pullMutex.unlock() }
    _ = try await send(PullCall { $0.spaces = [space] }, over: pulls, relay)
  }

  /// Sends a call, and repeats it when the connection is lost before any part of the response.
  private func send<Call: SyncCall>(
    _ call: Call, over client: PeerClient,
    _ relay: (String, ByteBuffer?) throws(PeerError) -> Void = { _, _ in }
  ) async throws(PeerError) -> Call.Result {
    do throws(PeerError) {
      let id = "fed-\(number.wrappingAdd(1, ordering: .relaxed).newValue)"
      let frame = ByteBuffer.request(id: id, call)
      let result: Call.Result
      do {
        result = try await self.result(of: call, frame, id, client, relay)
      } catch {
        switch error {
        case .unreachable, .unanswered: result = try await self.result(of: call, frame, id, client, relay)
        default: throw error
        }
      }
      calls.with([address.domain.name, "\(Call.method)", "ok"]).increment()
      return result
    } catch {
      calls.with([address.domain.name, "\(Call.method)", error.outcome]).increment()
      throw error
    }
  }

  private func result<Call: SyncCall>(
    of call: Call, _ frame: ByteBuffer, _ id: String, _ client: PeerClient,
    _ relay: (String, ByteBuffer?) throws(PeerError) -> Void
  ) async throws(PeerError) -> Call.Result {
    let events = try await loop.run { () async throws(PeerError) in try await client.send(frame, as: id) }
    defer { events.end() }
    var hasBegun = false
    while let event = await events.receive() {
      switch event {
      case .chunk(let name, let data):
        hasBegun = true
        try relay(name, data)
      case .response(let response):
        do { return try response.result(of: Call.self) } catch { throw .refused(error) }
      }
    }
    // Relayed chunks cannot be taken back, so the call is not repeated.
    throw hasBegun ? .unwanted : .unanswered
  }

  // MARK: Notifications

  private func handleNotification(_ notification: PeerNotification) {
    guard let name = notification.space, let space = SpaceID(named: name), let known = subscriptions[space]
    else { return }
    subscriptions[space]?.latest = max(known.latest, notification.cursor ?? 0)
    if !known.isInterrupted {
      subscriptions[space]?.cursor = max(known.cursor, notification.cursor ?? 0)
      hub.relay(notification, in: space)
    }
    // Only the home server can tell which subscribers depend on the revoked UCAN.
    if case .revocation = notification { disconnectSubscribers(of: space) }
  }

  /// Has the subscribers of a space reconnect, so that the home server checks the UCAN of each.
  private func disconnectSubscribers(of space: SpaceID) {
    subscriptions[space] = Subscription()
    hub.disconnectSubscribers(of: space)
  }

  private func scheduleRestore() {
    disconnections += 1
    for (space, subscription) in subscriptions where subscription.isConfirmed {
      subscriptions[space]?.isInterrupted = true
    }
    if interrupted.isEmpty || isRestoring || isClosed { return }
    isRestoring = true
    loop.spawn { [self] in
      await restore()
      isRestoring = false
    }
  }

  private var interrupted: [SpaceID] { subscriptions.filter(\.value.isInterrupted).keys.sorted() }

  /// Subscribes again after the connection was lost.
  private func restore() async {
    var backoff = Self.restoreBackoff
    while !interrupted.isEmpty, !isClosed {
      do { try await loop.sleep(for: backoff.next()) } catch { return }
      do {
        for space in interrupted { try await restore(space) }
      } catch {
        logger.warning(
          "restoring subscriptions at another server failed",
          ["server": .string(address.domain.name), "cause": .string("\(error)")])
      }
    }
  }

  /// The home server's token would renew the subscription too, but it outlasts the revocation of a UCAN.
  private func restore(_ space: SpaceID) async throws(PeerError) {
    guard let known = subscriptions[space], known.isInterrupted else { return }
    let connection = disconnections
    var state: SubscribeResult.Space?
    for ucan in known.ucans ?? [] {
      let call = SubscribeCall {
        $0.spaces = [
          SubscribeCall.Space {
            $0.id = "\(space)"
            $0.ucan = ucan
          }
        ]
      }
      state = try await send(call, over: live).spaces.first
      if state == nil { break }
    }
    guard let state else { return disconnectSubscribers(of: space) }
    guard connection == disconnections, let current = subscriptions[space], current.isInterrupted else {
      return
    }
    subscriptions[space]?.isInterrupted = false
    let latest = max(state.cursor, current.latest)
    guard latest > current.cursor else { return }
    subscriptions[space]?.cursor = latest
    var missed = RecordsNotification(missedIn: space, upTo: latest)
    missed.epoch = state.epoch
    missed.rewrapEpoch = state.rewrapEpoch
    hub.broadcast(missed, in: space)
  }

  // MARK: Maintenance

  /// Ends subscriptions without subscribers here, and closes idle connections.
  func removeIdle() async {
    await loop.run { [self] in
      let unused = subscriptions.keys.filter { !hub.hasSubscribers(of: $0) }
      for space in unused { subscriptions[space] = nil }
      if !unused.isEmpty {
        live.offer(.notification(UnsubscribeNotification { $0.spaces = unused.map { "\($0)" } }))
      }
      if subscriptions.isEmpty { live.closeIfIdle() }
      pulls.closeIfIdle()
    }
  }

  func close() async {
    await loop.run { [self] in
      isClosed = true
      live.close()
      pulls.close()
    }
  }
}

/// The home servers that were called, by domain. Callers check first that a server is trusted.
public final class HomeServers: Sendable {
  public typealias Signing = @Sendable (SignedRequest) async throws(PeerError) -> HTTPSignature

  private static let maintenanceInterval = Duration.seconds(60)

  private let hub: ConnectionHub
  private let configuration: PeerClientConfiguration
  private let group: EventLoopGroup
  private let calls: MetricFamily<Counter>
  private let logger: Logger
  private let servers = LockedValue<[PeerDomain: HomeServer]>([:])

  /// - Parameter sign: signs the handshakes.
  public init(
    for hub: ConnectionHub, tls: TLSClientContext, on group: EventLoopGroup, metrics: MetricRegistry,
    logger: Logger, sign: @escaping Signing
  ) {
    self.hub = hub
    configuration = PeerClientConfiguration(tls: tls, sign: sign)
    self.group = group
    self.logger = logger
    calls = metrics.counter(
      "varve_sync_forwarded_calls_total",
      help: "Calls forwarded to other servers, by server, method and outcome.",
      labels: ["server", "method", "outcome"])
  }

  /// Returns the server at an address. A domain keeps the address of the first call.
  public func server(at address: PeerAddress) -> HomeServer {
    servers.withLock { servers in
      if let server = servers[address.domain] { return server }
      let server = HomeServer(
        at: address, configuration, for: hub, on: group.next(), calls: calls, logger: logger)
      servers[address.domain] = server
      return server
    }
  }

  /// Ends unused subscriptions and connections at intervals, until the task is cancelled.
  public func runMaintenance(_ time: any TimeSource) async {
    await PeriodicJob("sync-idle-peers", every: Self.maintenanceInterval, time: time).run {
      for server in all { await server.removeIdle() }
    }
  }

  public func close() async { for server in all { await server.close() } }

  private var all: [HomeServer] { servers.withLock { Array($0.values) } }
}
