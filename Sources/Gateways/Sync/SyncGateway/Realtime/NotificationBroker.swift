import Core
import Runtime
import Sync
import SyncProtocol
import WebSocket

/// Routes space notifications to subscribed connections.
///
/// Each loop knows its own subscribers; the broker knows which loops have any, and wakes no others.
final class NotificationBroker: Sendable {
  /// The loops that fit into a bit mask. With more of them, each receives every notification.
  private static let maskedLoopsMaximum = 64

  private let loops: [LoopSubscribers]
  /// Bit masks of the loops that have subscribers of a space.
  private let loopMasks = LockedValue<[SpaceID: UInt64]>([:])

  init(_ group: EventLoopGroup, queueMaximum: Int, metrics: SyncMetrics) {
    loops = group.loops.map { LoopSubscribers($0, queueMaximum: queueMaximum, metrics: metrics) }
  }

  // MARK: Subscriptions, on the connection's loop

  func add(on loop: EventLoop) -> SubscriptionIndex<SyncConnection>.Handle {
    loops[loop.index].withIndex { $0.add() }
  }

  /// Subscribes a connection to everything that is broadcast from now on.
  func subscribe(_ connection: SyncConnection, to space: SpaceID) {
    let change = loops[connection.loop.index].withIndex {
      $0.subscribe(connection.handle, connection, to: space)
    }
    if change == .only { setLoop(connection.loop, of: space, hasSubscribers: true) }
  }

  /// Ends a subscription; false when there was none.
  func unsubscribe(_ connection: SyncConnection, from space: SpaceID) -> Bool {
    let change = loops[connection.loop.index].withIndex { $0.unsubscribe(connection.handle, from: space) }
    if change == .only { setLoop(connection.loop, of: space, hasSubscribers: false) }
    return change != .none
  }

  /// Ends all subscriptions of a connection.
  func remove(_ connection: SyncConnection) {
    let emptied = loops[connection.loop.index].withIndex { $0.remove(connection.handle) }
    for space in emptied { setLoop(connection.loop, of: space, hasSubscribers: false) }
  }

  func isSubscribed(_ connection: SyncConnection, to space: SpaceID) -> Bool {
    loops[connection.loop.index].withIndex { $0.isSubscribed(connection.handle, to: space) }
  }

  func subscriptions(of connection: SyncConnection) -> Int {
    loops[connection.loop.index].withIndex { $0.subscriptions(of: connection.handle) }
  }

  private func setLoop(_ loop: EventLoop, of space: SpaceID, hasSubscribers: Bool) {
    guard loops.count <= Self.maskedLoopsMaximum else { return }
    let bit: UInt64 = 1 << UInt64(loop.index)
    loopMasks.withLock { masks in
      if hasSubscribers {
        masks[space, default: 0] |= bit
      } else if let remaining = masks[space].map({ $0 & ~bit }) {
        masks[space] = remaining == 0 ? nil : remaining
      }
    }
  }

  // MARK: From any thread

  /// True when a space has subscribers, and always when there are too many loops for a bit mask.
  func hasSubscribers(of space: SpaceID) -> Bool { loopMask(of: space) != 0 }

  private func loopMask(of space: SpaceID) -> UInt64 {
    loops.count <= Self.maskedLoopsMaximum ? loopMasks.withLock { $0[space] ?? 0 } : .max
  }

  /// Disconnects the subscribers of a space after all earlier notifications.
  func disconnectSubscribers(of space: SpaceID) { for loop in loops { loop.enqueueDisconnect(from: space) } }

  func disconnectAllSubscribers() { loopMasks.withLock { Array($0.keys) }.forEach(disconnectSubscribers) }

  /// Notifies the subscribers of a space, in the order of the calls.
  ///
  /// - Parameters:
  ///   - connection: the origin of the change, which is not notified.
  ///   - token: a revoked UCAN. Subscriptions that depend on it end after the notification.
  ///   - frame: called only when there are subscribers.
  func broadcast(
    in space: SpaceID, except connection: UUID? = nil, revoking token: UCANIdentifier? = nil,
    changesRecords: Bool = false, _ frame: () -> ByteBuffer
  ) {
    let mask = loopMask(of: space)
    if mask == 0 { return }
    let broadcast = Broadcast(
      space: space, message: PreparedMessage(.binary(frame())), except: connection, revoked: token,
      changesRecords: changesRecords)
    EventLoop.coalescingWakeups {
      for (index, loop) in loops.enumerated() where mask >> UInt64(index & 63) & 1 == 1 {
        loop.enqueue(broadcast)
      }
    }
  }
}
