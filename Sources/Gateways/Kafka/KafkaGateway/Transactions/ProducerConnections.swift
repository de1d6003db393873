/// The connections on which a transactional producer is known to wait for responses. A state machine without I/O.
///
/// A client that gets no response closes its connection, and repeats the request on another. The first request may still arrive,
/// in the middle of the next transaction, and before version 2 of the transaction protocol nothing in it says that it is late. The
/// order in which connections were accepted does not say so either, because a proxy can delay a whole connection.
///
/// So the first request on another connection is refused with an error after which clients try again. A client has one request of each
/// call in flight, so an abandoned connection never repeats a call. A connection that does has replaced the former one.
///
/// Produce requests need no such check. A late batch is a duplicate of one that was acknowledged, which its sequence number shows,
/// or the client has given it up, after which it has to raise its epoch.
struct ProducerConnections: Sendable {
  typealias ID = UInt64

  private enum Call { case addPartitions, addOffsets, commitOffsets, end }

  private struct Route {
    var current, candidate: ID?
    /// The calls that were refused on the candidate.
    var refused: Set<Call> = []
    /// True while no request can be late, because the epoch is new.
    var admitsAny = false

    mutating func admit(_ call: Call, on connection: ID) -> Bool {
      if !admitsAny && connection != current {
        if connection != candidate {
          candidate = connection
          refused = []
        }
        if refused.insert(call).inserted { return false }
      }
      self = Route(current: connection)
      return true
    }
  }

  /// Clients send offsets to the coordinator of the group, for which some have another connection.
  private var control = Route()
  private var offsets = Route()
  private var awaitsOffsets = false

  /// For a producer that an earlier process has initialized.
  init() {}

  init(initializedOn connection: ID) {
    control.current = connection
    offsets.admitsAny = true
  }

  /// Returns false if AddPartitionsToTxn or AddOffsetsToTxn may be late.
  mutating func admitAddition(on connection: ID, ofOffsets: Bool) -> Bool {
    guard control.admit(ofOffsets ? .addOffsets : .addPartitions, on: connection) else { return false }
    if ofOffsets { awaitsOffsets = true }
    return true
  }

  /// Returns false if TxnOffsetCommit may be late.
  mutating func admitOffsets(on connection: ID) -> Bool {
    guard offsets.admit(.commitOffsets, on: connection) else { return false }
    awaitsOffsets = false
    return true
  }

  /// Returns false if EndTxn may be late.
  mutating func admitEnd(on connection: ID) -> Bool {
    guard control.admit(.end, on: connection) else { return false }
    // The producer has given up offsets that may still be on their way.
    if exchange(&awaitsOffsets, with: false) { offsets = Route() }
    return true
  }
}
