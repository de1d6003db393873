import Core
import LibP2P
import Runtime

/// One end of a relayed connection. The two ends may run on different event loops, and each waits while the other is busy.
struct RelayPipe: Sendable {
  /// A socket that takes no bytes for this long is given up.
  private static let writeTimeout = Duration.seconds(60)
  /// Closing a socket with unread bytes resets it, and the client would lose the last response. So it gets time to close first.
  private static let linger = Duration.seconds(2)

  private let incoming: AsyncChannel<ByteBuffer>
  private let outgoing: AsyncChannel<ByteBuffer>
  private let isAborted: LockedValue<Bool>

  static func pair() -> (RelayPipe, RelayPipe) {
    let there = AsyncChannel<ByteBuffer>()
    let back = AsyncChannel<ByteBuffer>()
    let isAborted = LockedValue(false)
    return (
      RelayPipe(incoming: back, outgoing: there, isAborted: isAborted),
      RelayPipe(incoming: there, outgoing: back, isAborted: isAborted)
    )
  }

  /// Ends both directions, and makes the other end close its connection.
  func abort() {
    isAborted.withLock { $0 = true }
    incoming.end()
    outgoing.end()
  }

  /// Returns false if the other end takes nothing more.
  func send(_ data: ByteBuffer) async -> Bool {
    await withTaskCancellationHandler(operation: { await outgoing.send(data) }, onCancel: abort)
  }

  /// Returns nil if the other end sends nothing more.
  func receive() async -> ByteBuffer? {
    await withTaskCancellationHandler(operation: { await incoming.receive() }, onCancel: abort)
  }

  /// Connects this end with a socket, until both directions have ended.
  ///
  /// - Parameter isClient: true ends the connection when the server has, whether or not the client closes it.
  func run(_ socket: consuming Connection, isClient: Bool) async {
    let readingEnded = AsyncCondition(socket.loop)
    let hasEnded = LockedValue(false)
    _ = await socket.split { reader in
      var reader = reader
      await withTaskCancellationHandler {
        await read(&reader)
      } onCancel: {
        abort()
      }
      hasEnded.withLock { $0 = true }
      readingEnded.wake()
    } writing: { writer in
      var writer = writer
      await withTaskCancellationHandler {
        await write(&writer)
      } onCancel: {
        abort()
      }
      if isClient && !hasEnded.withLock({ $0 }) && !isAborted.withLock({ $0 }) {
        _ = await readingEnded.wait(until: writer.loop.deadline(in: Self.linger))
      }
      if isClient { abort() }
      if isAborted.withLock({ $0 }) { writer.abort() }
    }
  }

  private func read(_ reader: inout ConnectionReader) async {
    defer { outgoing.end() }
    // The other side learns of an error as it does of the end, and still gets to send what it has.
    while true {
      if reader.input.isEmpty, (try? await reader.receive()) ?? 0 == 0 { return }
      // A server that has closed its socket takes nothing more. Reading on lets the client finish its request.
      if await !outgoing.send(reader.input.split(reader.input.count)), isAborted.withLock({ $0 }) { return }
    }
  }

  private func write(_ writer: inout ConnectionWriter) async {
    do {
      while let data = await incoming.receive() {
        writer.write(data)
        try await writer.flush(until: writer.loop.deadline(in: Self.writeTimeout))
      }
      try await writer.finish()
    } catch {
      incoming.end()
    }
  }

  /// Connects this end with a stream to another node, until both directions have ended.
  func run(_ stream: PeerStream) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      group.addTask {
        defer { outgoing.end() }
        repeat {
          if !stream.input.isEmpty { _ = await outgoing.send(stream.input.split(stream.input.count)) }
        } while try await stream.receive() > 0
      }
      group.addTask {
        while let data = await incoming.receive() { try await stream.send(data) }
        stream.finishWriting()
      }
      do {
        try await withTaskCancellationHandler {
          for try await _ in group {}
        } onCancel: {
          abort()
        }
      } catch {
        abort()
        throw error
      }
    }
  }
}
