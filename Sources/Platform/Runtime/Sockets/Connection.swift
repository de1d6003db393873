public import Core
import Glibc

/// A connected stream socket on an event loop.
///
/// One task owns it, or `split` gives each half to a task of the same loop. The socket closes when the last
/// half is dropped.
public struct Connection: ~Copyable {
  public var reader: ConnectionReader
  public var writer: ConnectionWriter

  /// Adopts a connected, non-blocking descriptor. On the loop only.
  init(
    adopting descriptor: Int32, on loop: EventLoop,
    ready: DescriptorSlot.Readiness = [.read, .write], origin: SocketAddress? = nil
  ) throws(NetworkError) {
    let stream = try SocketStream(adopting: descriptor, on: loop, ready: ready, origin: origin)
    reader = ConnectionReader(stream)
    writer = ConnectionWriter(stream)
  }

  // MARK: Reading and writing

  /// Received bytes that are not consumed yet.
  public var input: ByteBuffer {
    @inline(__always) _read { yield reader.input }
    @inline(__always) _modify { yield &reader.input }
  }

  /// Bytes to send. Only append to it.
  public var output: ByteBuffer {
    @inline(__always) _read { yield writer.output }
    @inline(__always) _modify { yield &writer.output }
  }

  /// Appends received bytes to `input`: see `ConnectionReader.receive`.
  public mutating func receive(
    until deadline: MonotonicInstant? = nil, yieldsToDraining: Bool = false
  ) async throws(NetworkError) -> Int {
    try await reader.receive(until: deadline, yieldsToDraining: yieldsToDraining)
  }

  /// Queues `buffer` for sending, without copying when that is cheaper.
  public mutating func write(_ buffer: ByteBuffer) { writer.write(buffer) }

  /// Sends all queued bytes, suspending while the peer accepts no more.
  public mutating func flush(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    try await writer.flush(until: deadline)
  }

  /// Sends the queued bytes if they have reached the high-water mark.
  public mutating func flushIfFull(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    try await writer.flushIfFull(until: deadline)
  }

  /// Sends the queued bytes and then part of a file: see `ConnectionWriter.send`.
  public mutating func send(
    _ range: FileRange, until deadline: MonotonicInstant? = nil
  ) async throws(NetworkError) {
    try await writer.send(range, until: deadline)
  }

  /// Sends the queued bytes and shuts down the writing direction. Reading stays possible.
  public mutating func finishWriting(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    try await writer.finish(until: deadline)
  }

  /// Reads and writes concurrently: `reading` runs in a child task on the same loop, `writing` in this one.
  /// Each half can end the other with `abort`.
  public consuming func split<Read: Sendable, Written>(
    reading: @escaping @Sendable (consuming ConnectionReader) async -> Read,
    writing: (consuming ConnectionWriter) async -> Written
  ) async -> (Read, Written) {
    let stream = reader.stream
    let maximum = reader.inputBytesMaximum
    // The child task retains its arguments while it lives: pass the unread bytes, not the whole read buffer.
    let input = reader.takeInput()
    let writer = writer
    async let read = stream.loop.withTrackedCancellation {
      var reader = ConnectionReader(stream, input: input)
      reader.inputBytesMaximum = maximum
      return await reading(reader)
    }
    let written = await writing(writer)
    return (await read, written)
  }

  // MARK: Socket properties

  /// The connection's event loop.
  public var loop: EventLoop { reader.stream.loop }

  /// A handle with which another task can abort the connection.
  public var breaker: ConnectionAbortHandle { ConnectionAbortHandle(stream: reader.stream) }

  public var activity: ConnectionActivity {
    ConnectionActivity(loop: loop, descriptor: reader.stream.descriptor)
  }

  /// True once the server that accepted this connection drains.
  public var isDraining: Bool { reader.stream.isDraining }

  public var localAddress: SocketAddress? { SocketAddress.of(reader.stream.descriptor, getsockname) }

  /// The remote address; nil once the connection is broken.
  public var peerAddress: SocketAddress? {
    reader.stream.origin ?? SocketAddress.of(reader.stream.descriptor, getpeername)
  }

  /// Makes closing reset the connection and drop unsent bytes, for misbehaving peers.
  public func resetOnClose() throws(NetworkError) {
    var option = linger(l_onoff: 1, l_linger: 0)
    let size = socklen_t(MemoryLayout<linger>.size)
    guard setsockopt(reader.stream.descriptor, SOL_SOCKET, SO_LINGER, &option, size) == 0 else {
      throw .system(.last("setsockopt"))
    }
  }
}

/// A handle that aborts a connection used by other tasks. It keeps the socket open.
public struct ConnectionAbortHandle: Sendable {
  let stream: SocketStream

  /// Shuts down both directions at once; waiting tasks resume.
  public func abort() { stream.abort() }
}
