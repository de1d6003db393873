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
    /// The home server's token, which renews the subscription.
    var token: String?
    /// The last change that was relayed.
    var cursor: SpaceCursor = 0
    /// Set when the home server has confirmed the subscription.
    var isConfirmed = false
  }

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
  private var isRestoring = false
  private var isClosed = false

  init(
    at address: PeerAddress, _ configuration: PeerClientConfiguration, for hub: ConnectionHub,
    on loop: EventLoop,
    calls: MetricFamily<Counter>, logger: Logger
  ) {
    (self.address, self.hub, self.loop) = (address, hub, loop)
    (self.calls, self.logger) = (calls, logger)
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
      let added = spaces.compactMap { SpaceID(named: $0.id) }.filter { subscriptions[$0] == nil }
      for space in added { subscriptions[space] = Subscription() }
      do throws(PeerError) {
        let result = try await send(SubscribeCall { $0.spaces = spaces }, over: live)
        for refusal in result.errors ?? [] {
          if let space = SpaceID(named: refusal.space), added.contains(space) { subscriptions[space] = nil }
        }
        for space in result.spaces { confirm(space) }
        return result
      } catch {
        for space in added { subscriptions[space] = nil }
        throw error
      }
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
    subscriptions[space]?.cursor = max(known.cursor, notification.cursor ?? 0)
    hub.relay(notification, in: space)
    // Only the home server can tell which subscribers depend on the revoked UCAN: they reconnect and are
    // checked there.
    if case .revocation = notification { hub.disconnectSubscribers(of: space) }
  }

  private func confirm(_ space: SubscribeResult.Space) {
    guard let id = SpaceID(named: space.id), subscriptions[id] != nil else { return }
    let token = space.token.flatMap { $0.isEmpty ? nil : $0 }
    subscriptions[id] = Subscription(token: token, cursor: space.cursor, isConfirmed: true)
  }

  private func scheduleRestore() {
    if confirmed.isEmpty || isRestoring || isClosed { return }
    isRestoring = true
    loop.spawn { [self] in
      await restore()
      isRestoring = false
    }
  }

  private var confirmed: [SpaceID] { subscriptions.filter(\.value.isConfirmed).keys.sorted() }

  /// Subscribes again after the connection was lost.
  private func restore() async {
    var backoff = Self.restoreBackoff
    while !confirmed.isEmpty, !isClosed {
      do { try await loop.sleep(for: backoff.next()) } catch { return }
      do {
        let spaces = confirmed
        for start in stride(from: 0, to: spaces.count, by: SyncLimits.subscribedSpacesMaximum) {
          try await restore(Array(spaces[start...].prefix(SyncLimits.subscribedSpacesMaximum)))
        }
        return
      } catch {
        logger.warning(
          "restoring subscriptions at another server failed",
          ["server": .string(address.domain.name), "cause": .string("\(error)")])
      }
    }
  }

  private func restore(_ spaces: [SpaceID]) async throws(PeerError) {
    let renewable = spaces.filter { subscriptions[$0]?.token != nil }
    var renewed: Set<SpaceID> = []
    if !renewable.isEmpty {
      let call = SubscribeCall { call in
        call.spaces = renewable.map { space in
          SubscribeCall.Space { ($0.id, $0.token) = ("\(space)", subscriptions[space]?.token) }
        }
      }
      for space in try await send(call, over: live).spaces {
        guard let id = SpaceID(named: space.id), let known = subscriptions[id] else { continue }
        renewed.insert(id)
        if space.cursor > known.cursor {
          var missed = RecordsNotification(missedIn: id, upTo: space.cursor)
          (missed.keyGeneration, missed.rewrapEpoch) = (space.keyGeneration, space.rewrapEpoch)
          hub.broadcast(missed, in: id)
        }
        confirm(space)
      }
    }
    // The subscribers reconnect, and subscribe with their own UCANs.
    for space in spaces where !renewed.contains(space) {
      subscriptions[space] = nil
      hub.disconnectSubscribers(of: space)
    }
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
