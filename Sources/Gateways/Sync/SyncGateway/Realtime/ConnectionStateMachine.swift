public import Core
public import Runtime
import Sync
public import SyncProtocol

/// The state machine of one connection. It does no I/O: it is given events, and returns what to do.
///
///     awaitingToken ──first frame──▶ authenticating ──opened──▶ open ──▶ closed
///
/// Frames are handled one at a time, in order; further ones wait in a backlog. The work in progress is
/// finished before the connection is closed. Other servers authenticate before the first frame: for them
/// `opened` is called at once.
public struct ConnectionStateMachine: Sendable {
  /// Work that has to finish before the next frame is handled.
  public enum Work: Equatable, Sendable {
    /// Authenticate the client by this token.
    case token(String)
    case call(id: String, method: String, parameters: ByteBuffer?)
    case notification(method: String, parameters: ByteBuffer?)
  }

  public enum Step: Equatable, Sendable {
    /// Wait for the next event.
    case wait
    /// Do this work, then call `finished`.
    case begin(Work)
    case close(CloseReason)
  }

  private enum Phase {
    case awaitingToken, authenticating, open, closed
  }

  /// Interval for checking whether the authentication has ended: the reader waits for a deadline and cannot
  /// be woken.
  private static let checkInterval = Duration.seconds(1)

  private let limits: ConnectionLimits
  private var phase = Phase.awaitingToken
  private var rateLimit: TokenBucket
  /// True while a frame is handled.
  public private(set) var isWorking = false
  /// The size of the frame that is being handled.
  private var bytesInProgress = 0
  private var backlog = Backlog()
  /// The reason to close the connection with after the work in progress.
  private var pendingClose: CloseReason?

  /// The next keepalive; before authentication, its timeout.
  private var nextKeepalive: MonotonicInstant
  /// The end of the connection's lifetime.
  private var lifetimeEnd = MonotonicInstant.never
  private var tokenEnd = MonotonicInstant.never

  public init(_ limits: ConnectionLimits, now: MonotonicInstant) {
    self.limits = limits
    rateLimit = TokenBucket(limits.rate)
    nextKeepalive = now.advanced(by: limits.authentication)
  }

  /// True after the first frame.
  public var hasBegun: Bool { phase != .awaitingToken }

  /// True when no more should be read: until the client is authenticated, while a large frame is handled, and when the
  /// backlog is full.
  public var isFull: Bool {
    if phase == .closed { return false }
    return phase == .authenticating || bytesInProgress > SyncLimits.frameBytesMaximum
      || backlog.count >= limits.backlogFrames || backlog.bytes >= limits.backlogBytes
  }

  /// The size of the frames that wait or are being handled.
  var pendingBytes: Int { phase == .closed ? 0 : bytesInProgress + backlog.bytes }

  /// The time to call `tick`.
  public var deadline: MonotonicInstant {
    phase == .closed ? .never : min(nextKeepalive, lifetimeEnd, tokenEnd)
  }

  // MARK: Frames

  /// Handles a message.
  ///
  /// - Parameter payload: nil for a text message.
  public mutating func received(_ payload: ByteBuffer?, now: MonotonicInstant) -> Step {
    // Messages after the reason to close are ignored.
    if phase == .closed || pendingClose != nil { return .wait }
    guard rateLimit.take(at: now) else { return end(.tooManyFrames) }
    do {
      return phase == .awaitingToken ? try authenticate(payload, now) : try read(payload)
    } catch {
      // Earlier frames are handled first.
      return isWorking ? wait(for: error, now) : end(error)
    }
  }

  private mutating func authenticate(
    _ payload: ByteBuffer?, _ now: MonotonicInstant
  ) throws(CloseReason) -> Step {
    guard let payload else { throw .expectedAuthentication }
    let token = try AuthenticationNotification.token(in: payload)
    phase = .authenticating
    nextKeepalive = now.advanced(by: Self.checkInterval)
    isWorking = true
    return .begin(.token(token))
  }

  private mutating func read(_ payload: ByteBuffer?) throws(CloseReason) -> Step {
    guard let payload else { throw .textFrame }
    switch try Frame(decoding: payload) {
    case .request(let id, let method, let parameters):
      return submit(.call(id: id, method: method, parameters: parameters), bytes: payload.count)
    case .notification(let method, let parameters):
      return submit(.notification(method: method, parameters: parameters), bytes: payload.count)
    case .keepalive, .response, .chunk, .unknown: return .wait
    }
  }

  private mutating func submit(_ work: Work, bytes: Int) -> Step {
    if isWorking {
      backlog.append(work, bytes: bytes)
      return .wait
    }
    isWorking = true
    bytesInProgress = bytes
    return .begin(work)
  }

  // MARK: Work

  /// Completes the authentication.
  ///
  /// - Parameters:
  ///   - end: the expiry of the client's token.
  ///   - lifetime: that of the connection.
  public mutating func opened(until end: MonotonicInstant, lifetime: Duration, now: MonotonicInstant) {
    if phase == .closed { return }
    phase = .open
    nextKeepalive = now.advanced(by: limits.keepalive)
    if pendingClose != nil { return }
    lifetimeEnd = now.advanced(by: lifetime)
    extend(until: end)
  }

  /// Sets the expiry of a renewed token.
  public mutating func extend(until end: MonotonicInstant) {
    if pendingClose == nil { tokenEnd = end.advanced(by: limits.tokenGrace) }
  }

  /// Ends the work in progress, and returns what to do next.
  public mutating func finished() -> Step {
    if phase == .closed { return .wait }
    if let (next, bytes) = backlog.popFirst() {
      bytesInProgress = bytes
      return .begin(next)
    }
    isWorking = false
    bytesInProgress = 0
    if let pendingClose { return end(pendingClose) }
    return .wait
  }

  // MARK: Time

  /// Checks the deadlines.
  ///
  /// - Returns: whether a keepalive is due, and what else to do.
  public mutating func tick(_ now: MonotonicInstant) -> (keepaliveIsDue: Bool, step: Step) {
    guard now >= deadline else { return (false, .wait) }
    if phase == .awaitingToken { return (false, end(.authenticationTimeout)) }
    let keepaliveIsDue = now >= nextKeepalive && phase == .open
    if now >= nextKeepalive {
      let interval = phase == .open ? limits.keepalive : Self.checkInterval
      nextKeepalive = nextKeepalive.advanced(by: interval)
      // Missed keepalives are not repeated.
      if nextKeepalive <= now { nextKeepalive = now.advanced(by: interval) }
    }
    if now >= lifetimeEnd {
      return (keepaliveIsDue, pendingClose.map { end($0) } ?? conclude(.lifetimeOver, now))
    }
    return (keepaliveIsDue, now >= tokenEnd ? conclude(.tokenExpired, now) : .wait)
  }

  /// Closes the connection after the work in progress, and drops the backlog.
  public mutating func conclude(_ reason: CloseReason, _ now: MonotonicInstant) -> Step {
    if phase == .closed || pendingClose != nil { return .wait }
    backlog = Backlog()
    return isWorking ? wait(for: reason, now) : end(reason)
  }

  private mutating func wait(for reason: CloseReason, _ now: MonotonicInstant) -> Step {
    pendingClose = reason
    // The timeout of the work in progress is the last deadline.
    lifetimeEnd = now.advanced(by: limits.closeTimeout)
    tokenEnd = .never
    return .wait
  }

  /// Closes the connection at once.
  public mutating func end(_ reason: CloseReason) -> Step {
    if phase == .closed { return .wait }
    phase = .closed
    backlog = Backlog()
    return .close(reason)
  }
}

/// A FIFO queue of received work, with its size in bytes.
struct Backlog {
  private struct Item {
    var work: ConnectionStateMachine.Work?
    let bytes: Int
  }

  private var items: ContiguousArray<Item> = []
  /// The index of the first item that is not done.
  private var first = 0
  private(set) var bytes = 0

  var count: Int { items.count - first }
  /// Number of stored items, done or not.
  var slots: Int { items.count }

  mutating func append(_ work: ConnectionStateMachine.Work, bytes: Int) {
    if first > 0 && first >= items.count / 2 {
      items.removeSubrange(..<first)
      first = 0
    }
    items.append(Item(work: work, bytes: bytes))
    self.bytes += bytes
  }

  mutating func popFirst() -> (work: ConnectionStateMachine.Work, bytes: Int)? {
    guard first < items.count, let work = items[first].work else { return nil }
    defer {
      items[first].work = nil
      first += 1
      if first == items.count { self = Backlog() }
    }
    bytes -= items[first].bytes
    return (work, items[first].bytes)
  }
}
