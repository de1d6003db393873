import Core
import Observability
import Runtime
import Sync
import SyncProtocol
import WebSocket

/// A notification for the subscribers of a space.
struct Broadcast {
  let space: SpaceID
  /// Encoded once for all subscribers.
  let message: PreparedMessage
  /// The origin of the change, which is not notified.
  let except: UUID?
  /// Subscriptions that depend on this UCAN end after the notification.
  let revoked: UCANIdentifier?
  /// False for notifications of members, files and presence.
  let changesRecords: Bool
}

/// The subscribers on one event loop, with a queue of notifications from any thread.
///
/// Notifications are sent on the loop, without a lock. A sleeping loop is woken once for all that wait.
///
/// `@unchecked Sendable`: `index` is used on the loop only, which is checked; the rest is locked or constant.
final class LoopSubscribers: @unchecked Sendable {
  private struct Queue {
    var broadcasts: ContiguousArray<Broadcast> = []
    /// Spaces of notifications that did not fit.
    var missed: Set<SpaceID> = []
  }

  let loop: EventLoop
  private let queueMaximum: Int
  private let metrics: SyncMetrics
  private let queue = LockedValue(Queue())
  private var index = SubscriptionIndex<SyncConnection>()

  init(_ loop: EventLoop, queueMaximum: Int, metrics: SyncMetrics) {
    precondition(queueMaximum > 0, "the queue has capacity")
    self.loop = loop
    self.queueMaximum = queueMaximum
    self.metrics = metrics
  }

  // MARK: On the loop

  func withIndex<Result>(_ body: (inout SubscriptionIndex<SyncConnection>) -> Result) -> Result {
    precondition(loop.isCurrent, "subscriptions are changed on their loop")
    return body(&index)
  }

  private func notifyAll() {
    var taken = Queue()
    queue.withLock { swap(&taken, &$0) }
    for broadcast in taken.broadcasts { notify(broadcast) }
    // These subscribers have missed a notification. They reconnect and pull.
    for space in taken.missed {
      metrics.missed.increment()
      for member in members(of: space) { member.evict() }
    }
  }

  private func notify(_ broadcast: Broadcast) {
    var delivered: UInt64 = 0
    var closing: [SyncConnection] = []
    var expired: [SyncConnection] = []
    let now = loop.time.wall.seconds
    index.forEachMember(of: broadcast.space) { member in
      if member.id == broadcast.except { return }
      if member.hasExpiredGrant(for: broadcast.space, now: now) { return expired.append(member) }
      guard let message = member.workarounds.message(for: broadcast) else { return }
      if member.socket.offer(message) {
        delivered += 1
      } else {
        closing.append(member)
      }
    }
    metrics.deliveries.increment(by: delivered)
    // The socket is closing, either because its queue was full or because the client has left.
    for member in closing { member.detach() }
    // A client that has a newer UCAN by now presents it when it reconnects.
    for member in expired { member.evict() }
    guard let token = broadcast.revoked else { return }
    for member in members(of: broadcast.space) where member.dependsOnUCAN(token, in: broadcast.space) {
      member.unsubscribe(from: broadcast.space)
    }
  }

  private func members(of space: SpaceID) -> [SyncConnection] {
    var members: [SyncConnection] = []
    index.forEachMember(of: space) { members.append($0) }
    return members
  }

  // MARK: From any thread

  /// Queues a notification. It is sent after all ready jobs of the loop, so that a response that is due goes
  /// first.
  func enqueue(_ broadcast: Broadcast) {
    change { queue in
      // The subscribers are about to be disconnected, perhaps because they may no longer read the space.
      if queue.missed.contains(broadcast.space) { return }
      if queue.broadcasts.count < queueMaximum {
        queue.broadcasts.append(broadcast)
      } else {
        queue.missed.insert(broadcast.space)
      }
    }
  }

  /// Disconnects the subscribers of a space after the queued notifications.
  func enqueueDisconnect(from space: SpaceID) { change { $0.missed.insert(space) } }

  private func change(_ body: (inout Queue) -> Void) {
    let isFirst = queue.withLock { queue in
      defer { body(&queue) }
      return queue.broadcasts.isEmpty && queue.missed.isEmpty
    }
    // A loop that has ended has no subscribers.
    if isFirst { loop.post { _ in EventLoop.afterReadyJobs { self.notifyAll() } } }
  }
}
