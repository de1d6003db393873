import Core
import LibP2P
import Protobuf
import Runtime

/// The caller's end of the stream to one node. The calls that are made while a message is being sent share the next message.
///
/// Every call ends exactly once. It ends as `declined` if it has not left this node, and otherwise with its reply or as `unknown`.
final class OutgoingCalls: Sendable {
  private struct Open {
    let call: Calls.Call
    let isForLeader: Bool
    let waiter: Waiter<CallResult>
  }

  private struct State {
    var open: [UInt64: Open] = [:]
    /// The ids of the calls that have not been sent yet. Calls are sent in the order of their ids.
    var unsent: Range<UInt64> = 0..<0
    /// The reason why no more calls are sent.
    var end: String?
  }

  private let state = LockedValue(State())
  private let due = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

  var hasEnded: Bool { state.withLock { $0.end != nil } }

  /// Queues a call, and returns its id.
  func add(_ unnumbered: Calls.Call, isForLeader: Bool, _ waiter: Waiter<CallResult>)
    throws(CallError) -> UInt64
  {
    defer { due.continuation.yield() }
    return try state.withLock { state throws(CallError) in
      if let end = state.end { throw CallError(.declined, end) }
      guard state.open.count < CallLimits.openCalls else {
        throw CallError(.declined, "\(state.open.count) calls are waiting for that node")
      }
      var call = unnumbered
      call.id = state.unsent.upperBound
      state.open[call.id] = Open(call: call, isForLeader: isForLeader, waiter: waiter)
      state.unsent = state.unsent.lowerBound..<call.id + 1
      return call.id
    }
  }

  // MARK: Giving up

  func abandon(_ id: UInt64, because reason: String) { abandon(because: reason) { _ in [id] } }

  /// Ends the calls that were meant for the leader. Waiting for the connection to fail would take too long:
  /// the connection to a hung leader stays open for longer than the election takes.
  func abandonCallsForLeader() {
    abandon(because: "another node has taken over") { Array($0.open.filter(\.value.isForLeader).keys) }
  }

  func end(because reason: String) {
    stopSending(because: reason)
    abandon(because: reason) { Array($0.open.keys) }
  }

  private func stopSending(because reason: String) {
    state.withLock { $0.end = reason }
    abandon(because: reason) { $0.open.keys.filter($0.unsent.contains) }
    due.continuation.finish()
  }

  private func abandon(because reason: String, _ select: (State) -> [UInt64]) {
    let (calls, unsent) = state.withLock { state in
      (select(state).compactMap { state.open.removeValue(forKey: $0) }, state.unsent)
    }
    for open in calls {
      open.waiter.resume(
        returning: .failure(CallError(unsent.contains(open.call.id) ? .declined : .unknown, reason)))
    }
  }

  // MARK: The stream

  /// Sends calls and receives replies. Returns when the other node has ended the stream.
  func run(on stream: PeerStream) async throws {
    // Wait for the first, empty message. A stopping node does not send it, and so gets no call whose outcome
    // would stay unknown.
    guard try await receiveReplies(from: stream) else { return }
    // A failed write resets the stream, so the reader reports it.
    async let _: Void = sendCalls(on: stream)
    while try await receiveReplies(from: stream) {}
  }

  private func sendCalls(on stream: PeerStream) async throws {
    for await _ in due.stream {
      while let message = nextMessage() { try await stream.send(message) }
    }
    stream.finishWriting()
  }

  private func nextMessage() -> Calls? {
    state.withLock { state in
      var message = Calls()
      var bytes = 0
      while state.end == nil, message.calls.count < CallLimits.batchCount, bytes < CallLimits.batchBytes,
        let id = state.unsent.popFirst()
      {
        guard let call = state.open[id]?.call else { continue }
        message.calls.append(call)
        bytes += call.request.count
      }
      return message.calls.isEmpty ? nil : message
    }
  }

  /// Receives one message of replies. Returns false at the end of the stream.
  private func receiveReplies(from stream: PeerStream) async throws -> Bool {
    guard let message = try await stream.receive(Replies.self, bytesMaximum: CallLimits.messageBytes) else {
      return false
    }
    if message.isStopping { stopSending(because: "that node is stopping") }
    for reply in message.replies {
      state.withLock { $0.open.removeValue(forKey: reply.id) }?.waiter.resume(returning: reply.result)
    }
    return true
  }
}
