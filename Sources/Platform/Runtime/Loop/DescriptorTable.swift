import Core

enum Direction: Int {
  case read = 0
  case write = 1
}

/// The events of a descriptor that wake its loop.
enum WatchedEvents {
  case all
  case input
  /// Of the loops that watch the same source, an event wakes one that waits.
  case sharedInput
}

/// The outcome of a wait on an event loop.
enum WaitOutcome: UInt8, Sendable {
  case ready
  case timedOut
  case cancelled
  /// The server began to drain during a wait with `yieldsToDraining`.
  case draining
}

/// Identifies one wait of a loop; its serial is never reused.
struct WaitKey: Sendable {
  /// The wait's serial number; zero identifies none.
  var serial: UInt64
  /// The descriptor, or -1 for a sleep.
  var descriptor: Int32
  var direction: Direction

  static let none = WaitKey(serial: 0, descriptor: -1, direction: .read)
}

/// The current wait for one direction of a descriptor.
struct WaitSlot {
  var waiter: Waiter<WaitOutcome>?
  var serial: UInt64 = 0
  var deadline = UInt64.max
  /// The registry index of the task that waited here last: usually the one that waits next.
  var owner: Int32 = 0
  var yieldsToDraining = false
  /// In a reading slot: the wait also ends when the descriptor becomes writable.
  var endsOnWrite = false
}

/// The state of one watched descriptor.
struct DescriptorSlot {
  /// Readiness reported by epoll and not yet disproved by a call.
  struct Readiness: OptionSet {
    let rawValue: UInt8
    static let read = Readiness(rawValue: 1)
    static let write = Readiness(rawValue: 2)
    /// The peer has shut down its writing direction: a short read no longer implies that the socket is empty.
    static let peerFinished = Readiness(rawValue: 4)
    static func of(_ direction: Direction) -> Readiness { direction == .read ? .read : .write }
  }

  /// Incremented each time the descriptor number is registered, so that stale events do not match.
  var generation: UInt32 = 0
  var isOpen = false
  /// The loop is stopping: every wait ends as cancelled.
  var isStopped = false
  var isDraining = false
  var ready: Readiness = []
  var reading = WaitSlot()
  var writing = WaitSlot()
  /// Responds to received bytes while a task waits to read.
  var inlineReceiver: (any InlineReceiver)?
  /// Bytes received by the loop for that task.
  var received = ByteBuffer()
  /// Output that the task has to send before it continues.
  var unsent: UnsentOutput?
  var timer: TimerQueue<TimerTarget>.Handle?
  /// The time at which `timer` fires; later deadlines need no timer of their own.
  var armed = UInt64.max
  /// The limit of the server that accepted the connection.
  var connectionLimit: ConnectionLimit?
  var accepted: AcceptedConnection?
  /// Nil while the connection is busy: see `ConnectionActivity`.
  var idleSince: MonotonicInstant?
}

/// The wait that a timer ends.
enum TimerTarget {
  case descriptor(Int32)
  case sleep(serial: UInt64)
}

/// A table of slots indexed by descriptor number. The kernel assigns the lowest free number, so the table
/// stays dense. Slots move when the table grows: never keep a pointer to one across calls.
struct DescriptorTable {
  private(set) var slots: UnsafeMutablePointer<DescriptorSlot>
  private(set) var count: Int

  init(count: Int = 64) {
    slots = .allocate(capacity: count)
    slots.initialize(repeating: DescriptorSlot(), count: count)
    self.count = count
  }

  func deallocate() {
    slots.deinitialize(count: count)
    slots.deallocate()
  }

  @inline(__always)
  subscript(descriptor: Int32) -> UnsafeMutablePointer<DescriptorSlot> {
    precondition(descriptor >= 0 && Int(descriptor) < count, "the descriptor is not registered")
    return slots + Int(descriptor)
  }

  /// Registers a descriptor and returns its generation.
  mutating func open(_ descriptor: Int32, ready: DescriptorSlot.Readiness) -> UInt32 {
    if Int(descriptor) >= count { grow(to: max(count * 2, Int(descriptor) + 1)) }
    let slot = self[descriptor]
    precondition(!slot.pointee.isOpen, "the descriptor is open already")
    let generation = slot.pointee.generation &+ 1
    slot.pointee = DescriptorSlot()
    slot.pointee.generation = generation
    slot.pointee.isOpen = true
    slot.pointee.ready = ready
    return generation
  }

  func close(_ descriptor: Int32) {
    let slot = self[descriptor]
    precondition(
      slot.pointee.reading.waiter == nil && slot.pointee.writing.waiter == nil,
      "the descriptor is closed while a task waits for it")
    slot.pointee.isOpen = false
    slot.pointee.ready = []
    slot.pointee.received = ByteBuffer()
    slot.pointee.unsent = nil
    slot.pointee.connectionLimit = nil
    slot.pointee.accepted = nil
  }

  private mutating func grow(to newCount: Int) {
    let newSlots = UnsafeMutablePointer<DescriptorSlot>.allocate(capacity: newCount)
    newSlots.moveInitialize(from: slots, count: count)
    (newSlots + count).initialize(repeating: DescriptorSlot(), count: newCount - count)
    slots.deallocate()
    slots = newSlots
    count = newCount
  }
}
