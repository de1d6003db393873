public import Core
import Glibc

/// The reading half of a connection.
public struct ConnectionReader: ~Copyable {
  let stream: SocketStream

  /// Received bytes that are not consumed yet: parse from the front, then `consume`.
  public var input = ByteBuffer()
  /// The number of unread bytes at which `receive` throws `.inputLimit`.
  public var inputBytesMaximum = 1 << 20

  init(_ stream: SocketStream, input: ByteBuffer = ByteBuffer()) {
    self.stream = stream
    self.input = input
  }

  /// Appends received bytes to `input`, waiting for the first.
  ///
  /// A connection that waits with no unread bytes holds no buffer.
  ///
  /// - Parameters:
  ///   - deadline: the time at which to throw `.timedOut`.
  ///   - yieldsToDraining: throws `.draining` once the server drains; for waits between requests.
  /// - Returns: the number of added bytes; 0 at the end of the stream.
  public mutating func receive(
    until deadline: MonotonicInstant? = nil, yieldsToDraining: Bool = false
  ) async throws(NetworkError) -> Int {
    if input.count >= inputBytesMaximum { throw .inputLimit(bytes: inputBytesMaximum) }
    while true {
      if !stream.loop.takeReady(stream.descriptor, .read) {
        if input.isEmpty { stream.loop.core.pointee.buffers.recycle(&input) }
        try await stream.ready(.read, until: deadline, yieldsToDraining: yieldsToDraining)
      }
      if input.capacity == 0 { input = stream.loop.core.pointee.buffers.take() }
      let descriptor = stream.descriptor
      let limit = inputBytesMaximum - input.count
      var capacity = 0
      var received = 0
      _ = input.withWritableBytes(minimum: min(BufferPool.bufferBytes / 4, limit)) { bytes in
        capacity = min(bytes.count, limit)
        received = recv(descriptor, bytes.baseAddress, capacity, 0)
        return max(received, 0)
      }
      if received < 0 {
        if let failure = stream.failure("recv") { throw failure }
        if errno == EAGAIN { stream.clearReady(.read) }
        continue
      }
      // A short read emptied the socket, so the next receive can wait for an event at once. After the peer
      // has finished no event follows, and the end has to be read.
      if received < capacity && !stream.peerHasFinished { stream.clearReady(.read) }
      return received
    }
  }

  /// Returns the unread bytes in storage of their own size and recycles the read buffer.
  mutating func takeInput() -> ByteBuffer {
    let unread = input.isEmpty ? ByteBuffer() : ByteBuffer(copying: input.readable)
    stream.loop.core.pointee.buffers.recycle(&input)
    return unread
  }

  /// Shuts down both directions at once; the other half's waits end.
  public func abort() { stream.abort() }

  public var loop: EventLoop { stream.loop }
}

/// A LIFO pool of an event loop's read buffers: the buffer used last is still in the CPU cache.
struct BufferPool {
  /// The size of a read buffer: one loopback segment, or a few network segments.
  static let bufferBytes = 16 << 10
  /// Further buffers are freed.
  static let buffersMaximum = 64

  // A raw allocation, so that moving buffers in and out does no reference counting.
  private let buffers = UnsafeMutablePointer<ByteBuffer>.allocate(capacity: buffersMaximum)
  private var count = 0

  func deallocate() {
    buffers.deinitialize(count: count)
    buffers.deallocate()
  }

  /// Returns an empty buffer with a capacity of at least `bufferBytes`.
  mutating func take() -> ByteBuffer {
    guard count > 0 else { return ByteBuffer(capacity: Self.bufferBytes) }
    count -= 1
    return (buffers + count).move()
  }

  /// Returns the storage of `buffer` to the pool and leaves it without any.
  mutating func recycle(_ buffer: inout ByteBuffer) {
    buffer.clear()
    let isStandard = buffer.capacity >= Self.bufferBytes && buffer.capacity < 2 * Self.bufferBytes
    var recycled = ByteBuffer()
    swap(&recycled, &buffer)
    guard isStandard && count < Self.buffersMaximum else { return }
    (buffers + count).initialize(to: recycled)
    count += 1
  }
}

extension EventLoop {
  /// Returns an empty buffer of 16 KiB from the loop's pool. On the loop only.
  package func takeBuffer() -> ByteBuffer {
    precondition(isCurrent, "a loop's buffers stay on the loop")
    return core.pointee.buffers.take()
  }

  /// Returns the storage of `buffer` to the loop's pool and drops its content. On the loop only.
  package func recycleBuffer(_ buffer: inout ByteBuffer) {
    precondition(isCurrent, "a loop's buffers stay on the loop")
    core.pointee.buffers.recycle(&buffer)
  }
}
