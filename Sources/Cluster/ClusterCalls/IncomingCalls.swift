import Core
import LibP2P
import Protobuf
import Runtime

/// The called node's end of a stream. Each call gets a task, and the replies that become ready together share a message.
final class IncomingCalls: Sendable {
  private let state = LockedValue((ready: [Replies.Reply](), isStopping: false))
  private let due = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
  /// The permits that limit open calls. A call keeps its permit until its reply has been sent.
  private let places = AsyncSemaphore(permits: CallLimits.openCalls)

  /// Asks the caller to end the stream.
  func announceStop() {
    state.withLock { $0.isStopping = true }
    due.continuation.yield()
  }

  /// Serves the calls of a stream. Returns when the caller has ended the stream and has all replies. A call
  /// runs to its end even if the stream fails.
  func run(on stream: PeerStream, _ execute: @escaping @Sendable (Calls.Call) async -> CallResult)
    async throws
  {
    try await stream.send(Replies())
    async let sending: Void = sendReplies(on: stream)
    let receiving = await withDiscardingTaskGroup { group -> Result<Void, any Error> in
      do {
        while let message = try await stream.receive(Calls.self, bytesMaximum: CallLimits.messageBytes) {
          for call in message.calls {
            try await places.acquire()
            group.addTask { [self] in
              let reply = Replies.Reply(to: call.id, await execute(call))
              state.withLock { $0.ready.append(reply) }
              due.continuation.yield()
            }
          }
        }
        return .success(())
      } catch {
        return .failure(error)
      }
    }
    due.continuation.finish()
    try receiving.get()
    try await sending
  }

  private func sendReplies(on stream: PeerStream) async throws {
    for await _ in due.stream {
      while let message = nextMessage() {
        try await stream.send(message)
        if !message.replies.isEmpty { places.release(message.replies.count) }
      }
    }
  }

  private func nextMessage() -> Replies? {
    state.withLock { state in
      var message = Replies()
      var bytes = 0
      for reply in state.ready.prefix(CallLimits.batchCount) where bytes < CallLimits.batchBytes {
        message.replies.append(reply)
        bytes += reply.response.count
      }
      state.ready.removeFirst(message.replies.count)
      message.isStopping = exchange(&state.isStopping, with: false)
      return message.replies.isEmpty && !message.isStopping ? nil : message
    }
  }
}
