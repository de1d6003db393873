package import Core
import Observability
import Runtime

/// A bounded queue of commands with round-robin scheduling between keys, so that a key with thousands of
/// commands delays another key by one command at a time.
package struct CommandQueue<Item> {
  struct Limits: Hashable, Sendable {
    /// The maximum number of queued commands in total.
    var total = 4096
    /// The maximum number of queued commands per key.
    var perKey = 1024
  }

  package enum EnqueueResult: Equatable {
    case queued
    /// The queue is full, altogether or for this key.
    case full(ofKey: Bool, maximum: Int)
  }

  let limits: Limits
  private(set) var count = 0
  /// The commands of each key, in FIFO order.
  private var queues: [ByteBuffer: ArraySlice<Item>] = [:]
  /// Keys with queued commands, in round-robin order.
  private var order: ArraySlice<ByteBuffer> = []

  init(_ limits: Limits) { self.limits = limits }
  package init() { self.init(Limits()) }

  package var isEmpty: Bool { count == 0 }

  package mutating func add(_ item: Item, key: ByteBuffer) -> EnqueueResult {
    if count >= limits.total { return .full(ofKey: false, maximum: limits.total) }
    if var queue = queues[key] {
      if queue.count >= limits.perKey { return .full(ofKey: true, maximum: limits.perKey) }
      // Removed temporarily, so that appending does not copy the queue.
      queues[key] = nil
      queue.append(item)
      queues[key] = queue
    } else {
      queues[key] = [item]
      order.append(key)
    }
    count += 1
    return .queued
  }

  /// Removes up to `maximum` commands, one per key in turn.
  package mutating func take(_ maximum: Int) -> [Item] {
    var items: [Item] = []
    items.reserveCapacity(min(maximum, count))
    while items.count < maximum, let key = order.popFirst() {
      guard var queue = queues.removeValue(forKey: key), let item = queue.popFirst() else {
        preconditionFailure("a scheduled key has a command")
      }
      items.append(item)
      if !queue.isEmpty {
        queues[key] = queue
        order.append(key)
      }
    }
    count -= items.count
    precondition(
      order.count == queues.count && order.isEmpty == isEmpty, "each key with commands is scheduled once")
    return items
  }

  /// Removes all commands.
  package mutating func drain() -> [Item] { take(count) }
}

/// The type-independent part of a queued command. As a non-generic class it is passed by reference, without
/// runtime size lookups.
///
/// `@unchecked Sendable`: these properties are immutable, and only the processor uses the properties of
/// subclasses once the command is queued.
class PendingCommand: @unchecked Sendable {
  /// The idempotency key of the command, if any.
  let id: ByteBuffer?
  /// The key for ordering.
  let key: ByteBuffer
  /// The time of arrival.
  let since: MonotonicInstant
  let provenance: Provenance

  init(id: ByteBuffer?, key: ByteBuffer, since: MonotonicInstant, provenance: Provenance) {
    self.provenance = provenance
    self.id = id
    self.key = key
    self.since = since
  }
}
