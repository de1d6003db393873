import Core
import HTTP
import Runtime
import TLS

/// The client side of an HTTP/1.1 connection, which carries one request at a time. One task reads, another
/// writes.
///
/// `@unchecked Sendable`: confined to its event loop.
final class HTTP1ClientConnection: @unchecked Sendable {
  struct Options {
    /// Time without a request after which the connection is closed.
    var idle = Duration.seconds(60)
    /// Time in which the server must accept some output.
    var stallTimeout = Duration.seconds(60)
    /// 1xx responses per request.
    var informationalMaximum = 32
  }

  let loop: EventLoop
  let limits: HTTP1Limits
  let options: Options
  let createdAt: MonotonicInstant
  private(set) var requestCount = 0
  var exchange: HTTP1Exchange?
  /// No more requests are accepted; the connection ends after the current one.
  private(set) var isClosing = false
  private(set) var isClosed = false
  var abortHandle: ConnectionAbortHandle?
  var idleSince: MonotonicInstant

  // MARK: Output

  private var pending: ContiguousArray<ByteBuffer> = []
  /// Bytes not passed to the kernel.
  var unsentCount = 0
  var writer: Waiter<Void>?
  /// Signalled when the response buffer has capacity again.
  let inboundDrained: AsyncCondition

  /// Called on the event loop when the connection accepts another request.
  var onIdle: (@Sendable () -> Void)?
  /// Called on the event loop when the connection accepts no more requests.
  var onEnd: (@Sendable () -> Void)?

  init(loop: EventLoop, limits: HTTP1Limits, options: Options) {
    self.loop = loop
    self.limits = limits
    self.options = options
    createdAt = loop.now
    idleSince = loop.now
    inboundDrained = AsyncCondition(loop)
  }

  var isIdle: Bool { exchange == nil && !isClosing && !isClosed }

  func open(_ head: HTTPRequestHead, body: HTTPBodyLength) throws(HTTPClientError) -> HTTP1ClientStream {
    precondition(loop.isCurrent, "the request must be sent on its event loop")
    guard isIdle else { throw .connectionClosing }
    let exchange = HTTP1Exchange(head.method, loop, limits: limits, isOnUsedConnection: requestCount > 0)
    requestCount += 1
    self.exchange = exchange
    var bytes = ByteBuffer(capacity: 512)
    HTTP1Writer.append(head, body: body, to: &bytes)
    if body == .none || body == .exactly(0) { exchange.hasFinished = true }
    send(bytes)
    return HTTP1ClientStream(exchange, self, isChunked: body == .unknown)
  }

  // MARK: Sending

  func send(_ bytes: ByteBuffer) {
    if bytes.isEmpty { return }
    pending.append(bytes)
    unsentCount += bytes.count
    wakeWriter()
  }

  /// Removes up to `count` bytes of output.
  func takePending(upTo count: Int) -> ContiguousArray<ByteBuffer> {
    var taken = ContiguousArray<ByteBuffer>()
    var left = count
    var index = 0
    while index < pending.count && left > 0 {
      if pending[index].count <= left {
        left -= pending[index].count
        taken.append(pending[index])
        index += 1
      } else {
        taken.append(pending[index].split(left))
        left = 0
      }
    }
    pending.removeFirst(index)
    return taken
  }

  /// Stops sending after the server closed its receiving side. It may still respond.
  func stopWriting() {
    pending = []
    unsentCount = 0
    isClosing = true
    exchange?.isWriteClosed = true
    exchange?.writable.wake()
  }

  func wakeWriter() {
    guard let waiter = writer else { return }
    writer = nil
    waiter.resume(returning: ())
  }

  // MARK: Closing

  /// Ends a request after its complete response. Leftover input is unexpected and prevents reuse of the
  /// connection.
  func finishExchange(hasLeftovers: Bool) {
    guard let ended = exchange else { return }
    exchange = nil
    idleSince = loop.now
    // The rest of an incomplete request would be read as part of the next.
    let isClean = ended.keepsAlive && ended.hasFinished && unsentCount == 0 && !hasLeftovers
    if ended.isWriteClosed { return disconnect(.network(.closed)) }
    if isClean && !isClosing { onIdle?() } else { close() }
  }

  /// Rejects new requests and closes the connection after the current one.
  func close() {
    if isClosing && exchange != nil { return }
    isClosing = true
    wakeWriter()
    onEnd?()
  }

  func disconnect(_ reason: HTTPClientError.DisconnectReason) {
    if isClosed { return }
    isClosed = true
    isClosing = true
    if let exchange {
      exchange.fail(.connectionLost(reason, mayHaveBeenProcessed: mayHaveBeenProcessed(exchange, reason)))
    }
    exchange = nil
    pending = []
    unsentCount = 0
    abortHandle?.abort()
    abortHandle = nil
    wakeWriter()
    inboundDrained.wake()
    onEnd?()
  }

  /// A server may close an idle connection while a request is on its way (RFC 9112 section 9.6).
  private func mayHaveBeenProcessed(_ exchange: HTTP1Exchange, _ reason: HTTPClientError.DisconnectReason)
    -> Bool
  {
    if !exchange.hasSent { return false }
    return exchange.hasBegun || !exchange.isOnUsedConnection || reason != .network(.closed)
  }

  func fail(_ error: HTTPClientError) {
    exchange?.fail(error)
    disconnect(.aborted)
  }

  func cancel(_ exchange: HTTP1Exchange) {
    exchange.fail(.cancelled)
    if self.exchange === exchange { disconnect(.aborted) }
  }
}

extension HTTP1ClientConnection {
  /// The approximate size of a write.
  private static let batchBytes = 256 << 10
  private static let finalFlushTimeout = Duration.seconds(2)

  /// Runs the connection on `transport` until it ends, or until the current request ends after `close`.
  func run(_ transport: consuming Transport) async {
    precondition(transport.loop === loop && loop.isCurrent, "the connection must run on its event loop")
    if !isClosed {
      abortHandle = transport.breaker
      _ = await transport.split(
        reading: { reader in await self.read(reader) },
        writing: { writer in await self.write(writer) })
    }
    disconnect(.network(.closed))
  }

  // MARK: Writing

  private func write(_ transport: consuming TransportWriter) async {
    do throws(NetworkError) {
      while !isClosed {
        let batch = takePending(upTo: Self.batchBytes)
        if !batch.isEmpty {
          var count = 0
          for piece in batch {
            transport.write(piece)
            count += piece.count
          }
          exchange?.hasSent = true
          try await transport.flush(until: loop.deadline(in: options.stallTimeout))
          unsentCount = max(unsentCount - count, 0)
          exchange?.writable.wake()
          continue
        }
        if isClosing && exchange == nil {
          try await transport.finish(until: loop.deadline(in: Self.finalFlushTimeout))
          break
        }
        await suspend { writer = $0 }
      }
      disconnect(.network(.closed))
    } catch {
      guard error == .closed, exchange != nil else {
        disconnect(.network(error))
        return
      }
      // The server closed its receiving side, perhaps after a response, which the reader still processes.
      stopWriting()
      return
    }
    transport.abort()
  }

  // MARK: Reading

  private func read(_ reader: consuming TransportReader) async {
    var reader = reader
    do throws(NetworkError) {
      while !isClosed {
        if let exchange {
          guard try await take(&reader.input, exchange) else { continue }
        } else if !reader.input.isEmpty {
          // Input without a request.
          return disconnect(.aborted)
        }
        try await receive(&reader)
      }
    } catch {
      disconnect(.network(error))
    }
  }

  /// Processes part of a response. Returns true when more input is needed.
  private func take(
    _ input: inout ByteBuffer, _ exchange: HTTP1Exchange
  ) async throws(NetworkError) -> Bool {
    let needsMore: Bool
    do throws(HTTPClientError) {
      needsMore = try exchange.parse(
        &input, limits: limits, informationalMaximum: options.informationalMaximum)
    } catch {
      fail(error)
      return false
    }
    if exchange.hasEnded {
      finishExchange(hasLeftovers: !input.isEmpty)
      return false
    }
    if needsMore { return true }
    while exchange.isFull && !isClosed {
      if await inboundDrained.wait(until: MonotonicInstant(nanoseconds: .max)) == .cancelled {
        throw .cancelled
      }
    }
    return false
  }

  private func receive(_ reader: inout TransportReader) async throws(NetworkError) {
    // During a request its own deadlines apply, and at the end those of the writer.
    let deadline = isIdle ? idleSince.advanced(by: options.idle) : nil
    do throws(NetworkError) {
      if try await reader.receive(until: deadline) > 0 { return }
    } catch {
      guard error == .timedOut else { throw error }
      if isIdle && idleSince.advanced(by: options.idle) <= loop.now { close() }
      return
    }
    if let exchange, case .untilClose = exchange.remainder {
      exchange.end()
      finishExchange(hasLeftovers: true)
    }
    throw .closed
  }
}
