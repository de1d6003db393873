import Glibc

/// A limit on the open connections of one server, or of all servers of a process.
///
/// At the limit, new connections wait in the kernel's backlog. While they do, idle connections are closed to
/// admit them. Otherwise one client could lock out all others by connecting and sending nothing.
public final class ConnectionLimit: Sendable {
  public struct Statistics: Hashable, Sendable {
    public var open = 0
    /// Times that a new connection had to wait.
    public var waits: UInt64 = 0
    /// Idle connections that were closed for waiting ones.
    public var evictions: UInt64 = 0
  }

  private struct State {
    var statistics = Statistics()
    var nextEviction = MonotonicInstant(nanoseconds: 0)
  }

  /// The time for which a connection must have been idle. It lets a new client log in before the next one
  /// takes its place.
  static let gracePeriod = Duration.seconds(2)
  private static let evictionInterval = Duration.milliseconds(500)

  private let permits: AsyncSemaphore
  private let loops: [EventLoop]
  /// The limit that this one shares with those of other servers.
  private let parent: ConnectionLimit?
  private let state = LockedValue(State())

  init(_ maximum: Int, on loops: [EventLoop], within parent: ConnectionLimit? = nil) {
    permits = AsyncSemaphore(permits: maximum)
    self.loops = loops
    self.parent = parent
  }

  public var statistics: Statistics { state.withLock { $0.statistics } }

  /// Waits until another connection may be accepted.
  func acquire(on loop: EventLoop) async throws(CancellationError) {
    if !permits.tryAcquire() {
      state.withLock { $0.statistics.waits += 1 }
      let evictor = loop.spawnUnlessEnded { await self.evictUntilCancelled(on: loop) }
      defer { evictor?.cancel() }
      try await permits.acquire()
    }
    do throws(CancellationError) {
      try await parent?.acquire(on: loop)
    } catch {
      permits.release()
      throw error
    }
    state.withLock { $0.statistics.open += 1 }
  }

  func release() {
    state.withLock { $0.statistics.open -= 1 }
    parent?.release()
    permits.release()
  }

  // MARK: Eviction

  private func evictUntilCancelled(on loop: EventLoop) async {
    while true {
      // Each loop of each server may wait here, and one scan serves them all.
      let now = loop.now
      let isDue = state.withLock { state in
        if now < state.nextEviction { return false }
        state.nextEviction = now.advanced(by: Self.evictionInterval)
        return true
      }
      if isDue { for loop in loops { loop.post { self.evict(on: $0) } } }
      do { try await loop.sleep(for: Self.evictionInterval) } catch { return }
    }
  }

  /// Shuts down the idle connections of a loop that count against this limit. Their tasks then end as if the
  /// clients had disconnected.
  private func evict(on loop: EventLoop) {
    var count: UInt64 = 0
    for descriptor in 0..<Int32(loop.core.pointee.descriptors.count) {
      let slot = loop.core.pointee.descriptors[descriptor]
      guard let limit = slot.pointee.connectionLimit, limit === self || limit.parent === self,
        let since = slot.pointee.idleSince, loop.now.since(since) >= Self.gracePeriod,
        // The end of the last response may still be on its way.
        slot.pointee.writing.waiter == nil
      else { continue }
      slot.pointee.idleSince = nil
      // It fails only when the connection is already gone.
      _ = shutdown(descriptor, Int32(SHUT_RDWR))
      count += 1
    }
    state.withLock { $0.statistics.evictions += count }
  }
}

/// The handle with which a protocol reports if an accepted connection is idle, which allows `ConnectionLimit` to
/// close it. A connection is busy until it is marked. On its loop only, and while it is open.
public struct ConnectionActivity: Sendable {
  let loop: EventLoop
  let descriptor: Int32

  /// Closing the connection loses nothing: its client has not logged in, or connects again when it has a
  /// request. If it is idle already, its time keeps running.
  public func markIdle() {
    if slot.pointee.idleSince == nil { slot.pointee.idleSince = loop.core.pointee.now }
  }

  public func markBusy() { slot.pointee.idleSince = nil }

  /// Nil unless a named server has accepted the connection.
  public var accepted: AcceptedConnection? { slot.pointee.accepted }

  private var slot: UnsafeMutablePointer<DescriptorSlot> {
    assert(loop.isCurrent, "a socket is used on its loop")
    return loop.core.pointee.descriptors[descriptor]
  }
}
