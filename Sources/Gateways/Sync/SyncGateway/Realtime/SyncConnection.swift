public import Core
import Identity
import Observability
public import Runtime
public import Sync
public import SyncProtocol
import WebSocket

/// The WebSocket connection of a client or of another server: the driver of `ConnectionStateMachine`.
///
/// One task reads and keeps the deadlines. A second one exists only while a call is handled, so that an idle
/// connection needs little memory and a busy one still responds to pings and notices its end.
///
/// `@unchecked Sendable`: mutable state is used on `loop` only; `socket` may be used from any thread.
public final class SyncConnection: @unchecked Sendable {
  enum RemoteKind {
    case client(any ClientCalls)
    case peer(PeerDomain, any PeerCalls)

    var isClient: Bool {
      if case .client = self { return true }
      return false
    }
  }

  /// The chain of UCANs that a subscription depends on.
  struct Grant {
    let tokens: [UCANIdentifier]
    /// The last second since 1970 at which it is valid.
    let expires: Int64
  }

  /// Random, and never sent to others.
  public let id: UUID
  public let loop: EventLoop

  /// The trace of the request that has opened the connection.
  private let trace = Provenance.current.trace
  let hub: ConnectionHub
  let remote: RemoteKind
  let socket: WebSocket
  private let accepted: AcceptedConnection?
  let handle: SubscriptionIndex<SyncConnection>.Handle
  var machine: ConnectionStateMachine
  var authenticatedIdentity: Identity?
  private var grants: [SpaceID: Grant] = [:]
  /// No grant expires earlier. This spares a lookup for each notification.
  private var firstExpiry = Int64.max
  /// Belongs to `workarounds`.
  var workaroundState = ClientWorkarounds.State()
  /// The mailbox that the connection is counted under.
  var mailbox: String?
  /// Set when the connection is removed from everything that the hub shares.
  private(set) var isDetached = false
  private var worker: Task<Void, Never>?
  /// The memory for the frame that is being received; nil until large frames are accepted.
  private var frameMemory: MemoryBudget.Reservation?
  /// The memory for the frames that wait or are being handled; nil before authentication.
  private var pendingMemory: MemoryBudget.Reservation?
  /// The memory for the response to the running call; nil before authentication.
  private(set) var responseMemory: MemoryBudget.Reservation?
  /// Signalled when the backlog has capacity again.
  private var capacity: AsyncCondition?

  @inline(never) init(
    _ socket: WebSocket, _ remote: RemoteKind, _ accepted: AcceptedConnection?, on loop: EventLoop,
    of hub: ConnectionHub
  ) {
    self.socket = socket
    self.remote = remote
    self.accepted = accepted
    self.loop = loop
    self.hub = hub
    id = hub.newID()
    handle = hub.broker.add(on: loop)
    machine = ConnectionStateMachine(hub.limits, now: loop.now)
  }

  /// The domain of another server; nil for a client.
  public var peer: PeerDomain? {
    guard case .peer(let domain, _) = remote else { return nil }
    return domain
  }

  /// The identity of the remote end, which is known before the first call.
  public var identity: Identity {
    precondition(loop.isCurrent, "a connection is used on its loop")
    guard let authenticatedIdentity else { preconditionFailure("calls need authentication") }
    return authenticatedIdentity
  }

  // MARK: Reading

  func serve(_ connection: inout WebSocketConnection) async {
    begin(&connection)
    do throws(WebSocketError) {
      while try await receiveNext(from: &connection) {}
    } catch {
      logFailure(error)
    }
    // Calls in the backlog cannot be handled without an identity.
    if authenticatedIdentity == nil { perform(machine.end(.closedEarly)) }
    detach()
    if Task.isCancelled { worker?.cancel() }
    await worker?.value
    end()
  }

  @inline(never) private func begin(_ connection: inout WebSocketConnection) {
    (remote.isClient ? hub.metrics.clients : hub.metrics.peers).increment()
    connection.makeCloseFrame = { self.makeCloseFrame(to: $0) }
    if case .peer(let domain, _) = remote { perform(acceptPeer(domain)) }
  }

  @inline(never) private func logFailure(_ error: WebSocketError) {
    hub.logger.debug("connection failed", ["cause": .error(error)])
  }

  @inline(never) private func end() {
    (remote.isClient ? hub.metrics.clients : hub.metrics.peers).decrement()
    hub.metrics.closed(socket.sentClose)
    frameMemory = nil
    pendingMemory = nil
  }

  /// Handles the next event; false at the end of the connection.
  ///
  /// Idle connections wait here, and keep the memory of this function. So it has as little as possible.
  private func receiveNext(from connection: inout WebSocketConnection) async throws(WebSocketError) -> Bool {
    if isFull { await waitForCapacity() }
    if frameMemory == nil { acceptLargeFrames(from: &connection) }
    return process(try await connection.next(until: machine.deadline))
  }

  @inline(never) private func acceptLargeFrames(from connection: inout WebSocketConnection) {
    guard let responseMemory else { return }
    frameMemory = MemoryBudget.Reservation(hub.receiveBudget, user: responseMemory.user)
    connection.memory = frameMemory
    connection.limits = .sync(SyncLimits.receivedFrameBytesMaximum)
  }

  @inline(never) private func process(_ event: WebSocketConnection.ReceiveResult) -> Bool {
    switch event {
    case .message(let message):
      perform(machine.received(message.kind == .binary ? message.payload : nil, now: loop.now))
      pendingMemory?.resize(to: machine.pendingBytes)
      frameMemory?.resize(to: 0)
      // Deadlines also pass while messages keep coming.
      checkDeadlines()
    case .deadline: checkDeadlines()
    case .draining: perform(machine.conclude(.shuttingDown, loop.now))
    case .closed: return false
    }
    return true
  }

  /// True when no more should be read. Small frames are always received, so the budget has to stop them from piling up.
  private var isFull: Bool {
    machine.isFull
      || (machine.pendingBytes > MemoryBudget.smallMessageBytes && pendingMemory?.hasCapacity == false)
  }

  @inline(never) private func waitForCapacity() async {
    let capacity = capacity ?? AsyncCondition(loop)
    self.capacity = capacity
    while isFull {
      switch await capacity.wait(until: machine.deadline) {
      case .woken: continue
      case .timedOut: checkDeadlines()
      case .cancelled: perform(machine.end(.shuttingDown))
      }
    }
  }

  private func checkDeadlines() {
    let (keepaliveIsDue, step) = machine.tick(loop.now)
    if keepaliveIsDue { socket.offer(ConnectionHub.keepalive) }
    perform(step)
  }

  /// The close frame for a failure to read.
  private func makeCloseFrame(to error: WebSocketError) -> CloseFrame? {
    if error == .unresponsive { return CloseFrame(.idle) }
    guard !machine.hasBegun else { return error.closeFrame }
    // The peer may have closed its own side only.
    if error == .network(.closed) { return CloseFrame(.closedEarly) }
    return error.closeFrame.map { _ in CloseFrame(.unreadable) }
  }

  // MARK: Working

  /// Performs a step of the state machine, and those that follow from it.
  func perform(_ first: ConnectionStateMachine.Step) {
    var step = first
    while true {
      switch step {
      case .wait: return
      case .close(let reason):
        let frame = CloseFrame(reason)
        if let code = frame.code { socket.close(code, frame.reason) }
        capacity?.wake()
        return
      case .begin(.notification(let method, let parameters)) where remote.isClient:
        handleNotification(ClientNotification(method: method, parameters: parameters))
        step = machine.finished()
      case .begin(let work):
        worker = loop.spawn { await Provenance(trace: self.trace).bind { await self.work(on: work) } }
        return
      }
    }
  }

  private func work(on first: ConnectionStateMachine.Work) async {
    var step = ConnectionStateMachine.Step.begin(first)
    while case .begin(let work) = step {
      switch work {
      case .token(let token): await authenticate(by: token)
      case .call(let id, let method, let parameters): await respond(to: id, method, parameters)
      case .notification(let method, let parameters): await handleNotification(method, parameters)
      }
      step = machine.finished()
      pendingMemory?.resize(to: machine.pendingBytes)
      if !isFull { capacity?.wake() }
    }
    worker = nil
    perform(step)
  }

  // MARK: Closing

  /// Removes the connection from everything that the hub shares. The caller closes the socket.
  func detach() {
    precondition(loop.isCurrent, "a connection is used on its loop")
    if isDetached { return }
    isDetached = true
    workarounds.detached()
    hub.clearPresence(of: self)
    let subscriptions = hub.broker.subscriptions(of: self)
    hub.broker.remove(self)
    if let mailbox { hub.mailboxes.withLock { _ = $0.remove(self, from: mailbox) } }
    if case .peer(let domain, _) = remote, authenticatedIdentity != nil {
      hub.quotas.withLock { $0.disconnect(domain, spaces: subscriptions) }
    }
  }

  /// Closes a connection that has missed a notification.
  func evict() {
    hub.metrics.evictions.increment()
    perform(machine.end(.slowConsumer))
    detach()
  }
}

extension CloseFrame {
  init(_ close: CloseReason) { self.init(.init(rawValue: close.code.rawValue), close.reason) }
}

extension SyncConnection {
  /// Authenticates a client by its access token.
  func authenticate(by token: String) async {
    guard case .client(let calls) = remote else { preconditionFailure("only clients send tokens") }
    do throws(AccessTokenError) {
      let identity = try await calls.identity(of: token)
      if isDetached { return }
      guard identity.scopes.contains(.sync) else { return perform(machine.end(.scopeRequired)) }
      guard register(as: identity) else { return perform(machine.end(.tooManyConnections)) }
      workarounds.authenticated(by: token)
      machine.opened(until: end(of: identity), lifetime: hub.newLifetime(), now: loop.now)
    } catch {
      perform(machine.end(CloseReason(error.isTemporary ? .goingAway : .authenticationFailed, error.text)))
    }
  }

  /// Registers another server, within its quota.
  func acceptPeer(_ domain: PeerDomain) -> ConnectionStateMachine.Step {
    guard hub.quotas.withLock({ $0.connect(domain) }) else {
      return machine.end(.tooManyPeerConnections)
    }
    guard register(as: Identity(peer: domain)) else {
      hub.quotas.withLock { $0.disconnect(domain, spaces: 0) }
      return machine.end(.tooManyConnections)
    }
    machine.opened(until: .never, lifetime: hub.newLifetime(), now: loop.now)
    return .wait
  }

  private func register(as identity: Identity) -> Bool {
    let mailbox = Self.mailbox(of: identity)
    guard hub.mailboxes.withLock({ $0.add(self, to: mailbox) }) else { return false }
    self.mailbox = mailbox
    authenticatedIdentity = identity
    accepted?.identify(user: identity.user, software: identity.client)
    let user = "\(identity.issuer)\0\(identity.user)"
    responseMemory = MemoryBudget.Reservation(hub.sendBudget, user: user)
    pendingMemory = MemoryBudget.Reservation(hub.receiveBudget, user: user)
    socket.countQueue(in: hub.sendBudget, user: user)
    return true
  }

  /// The mailbox for the limit of connections. Users without one are counted separately.
  private static func mailbox(of identity: Identity) -> String {
    identity.mailbox ?? "\(identity.issuer)\0\(identity.user)\0\(identity.client)"
  }

  /// Replaces the access token of the connection.
  func refresh(_ token: String, _ calls: any ClientCalls) async -> RefreshTokenCall.Result {
    do throws(AccessTokenError) {
      let renewed = try await calls.identity(of: token)
      guard renewed.scopes.contains(.sync) else {
        return RefreshTokenCall.Result(refusal: CloseReason.scopeRequired.reason)
      }
      guard identity.isSame(as: renewed) else {
        return RefreshTokenCall.Result(refusal: AccessTokenError.identityMismatchText)
      }
      authenticatedIdentity = renewed
      move(to: Self.mailbox(of: renewed))
      machine.extend(until: end(of: renewed))
      return RefreshTokenCall.Result()
    } catch {
      return RefreshTokenCall.Result(refusal: error.text)
    }
  }

  /// Registers the connection under another mailbox, even if that is full.
  private func move(to mailbox: String) {
    guard !isDetached, let old = self.mailbox, old != mailbox else { return }
    hub.mailboxes.withLock { mailboxes in
      _ = mailboxes.remove(self, from: old)
      mailboxes.move(self, to: mailbox)
    }
    self.mailbox = mailbox
  }

  /// Converts the expiry of a token to the clock of the loop.
  private func end(of identity: Identity) -> MonotonicInstant {
    guard let expires = identity.expires else { return .never }
    let remaining = Duration.seconds(expires) - .nanoseconds(loop.time.wall.nanoseconds)
    return loop.now.advanced(by: max(.zero, remaining))
  }
}

extension SyncConnection {
  /// Subscribes the connection to spaces, all or none. Read the state of a space afterwards, so that no
  /// change is missed in between.
  ///
  /// - Returns: the new subscriptions, to be undone if the call fails.
  /// - Throws: `rate_limited` when there would be too many.
  @discardableResult
  public func subscribe(to spaces: some Sequence<SpaceID>) throws(RPCError) -> [SpaceID] {
    // A call may outlast its connection.
    if isDetached { return [] }
    var added: Set<SpaceID> = []
    for space in spaces where !isSubscribed(to: space) { added.insert(space) }
    if added.isEmpty { return [] }
    let count = hub.broker.subscriptions(of: self) + added.count
    guard count <= hub.limits.subscriptions else {
      throw RPCError(.rateLimited, "too many subscriptions")
    }
    if case .peer(let domain, _) = remote {
      guard hub.quotas.withLock({ $0.subscribe(domain, spaces: added.count) }) else {
        throw RPCError(.rateLimited, "space subscription quota exceeded")
      }
    }
    for space in added { hub.broker.subscribe(self, to: space) }
    accepted?.setSubscriptions(count)
    return added.sorted()
  }

  /// Ends a subscription, and the connection's presence in the space.
  public func unsubscribe(from space: SpaceID) {
    if isDetached { return }
    grants[space] = nil
    hub.clearPresence(of: self, in: space)
    defer { accepted?.setSubscriptions(hub.broker.subscriptions(of: self)) }
    guard hub.broker.unsubscribe(self, from: space), case .peer(let domain, _) = remote else { return }
    hub.quotas.withLock { $0.unsubscribe(domain, spaces: 1) }
  }

  public func isSubscribed(to space: SpaceID) -> Bool {
    !isDetached && hub.broker.isSubscribed(self, to: space)
  }

  /// Sets the UCANs that a subscription depends on. It ends when one of them is revoked or expires.
  func setGrant(_ grant: Grant, for space: SpaceID) {
    guard isSubscribed(to: space) else { return }
    grants[space] = grant
    firstExpiry = min(firstExpiry, grant.expires)
  }

  /// - Parameter now: seconds since 1970.
  func hasExpiredGrant(for space: SpaceID, now: Int64) -> Bool {
    now > firstExpiry && now > grants[space]?.expires ?? .max
  }

  func dependsOnUCAN(_ token: UCANIdentifier, in space: SpaceID) -> Bool {
    grants[space]?.tokens.contains(token) == true
  }

  /// The other peers in those of the spaces that have any, as far as they fit into a result.
  public func peers(in spaces: [SpaceID]) -> [SpaceID: [SubscribeResult.Peer]] {
    hub.presence.withLock { $0.registry.peers(in: spaces, except: id) }
  }
}
