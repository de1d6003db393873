import CLinux
package import Core
import Glibc

/// Responds to received bytes on the event loop while the connection's task stays suspended.
///
/// Resuming a task costs as much as a response from memory does. So a task that waits for a request may
/// register an `InlineReceiver`: the loop receives the bytes, calls `respond` and sends the responses. It
/// resumes the task only for bytes that the receiver did not consume and output that the socket did not
/// accept.
///
/// Used by one event loop, on which it opens and closes no connection.
package protocol InlineReceiver: AnyObject {
  /// Consumes what it can respond to from the front of `input`, and appends the responses to `output` in the
  /// same order.
  func respond(to input: inout ByteBuffer, _ output: inout InlineOutput, on loop: EventLoop)

  /// The new deadline of the task's wait, after all received bytes were responded to.
  func receiveDeadline(after now: MonotonicInstant) -> MonotonicInstant

  /// The deadline for sending `count` bytes that the socket did not accept at once.
  func sendDeadline(for count: Int, after now: MonotonicInstant) -> MonotonicInstant
}

/// The responses of an `InlineReceiver`.
package struct InlineOutput: ~Copyable {
  /// Bytes to send.
  package var queue = OutputQueue()
  /// A file range to send after them. No response can follow it.
  package var file: FileRange?
}

/// Output that a full socket did not accept: the task that reads from the socket sends it.
final class UnsentOutput {
  let bytes: ByteBuffer
  let file: FileRange?
  let deadline: MonotonicInstant

  init(_ bytes: ByteBuffer, _ file: FileRange?, deadline: MonotonicInstant) {
    self.bytes = bytes
    self.file = file
    self.deadline = deadline
  }
}

extension EventLoop {
  /// Receives from `descriptor`, calls `receiver` and sends its responses.
  ///
  /// - Returns: true when the task can continue to wait.
  func receiveInline(_ descriptor: Int32, _ receiver: any InlineReceiver) -> Bool {
    if core.pointee.inlineInput.capacity == 0 { core.pointee.inlineInput = core.pointee.buffers.take() }
    var received = 0
    var writable = 0
    _ = core.pointee.inlineInput.withWritableBytes(minimum: BufferPool.bufferBytes / 4) { bytes in
      writable = bytes.count
      received = recv(descriptor, bytes.baseAddress, writable, 0)
      return max(received, 0)
    }
    // The task handles the end of the stream and errors itself.
    guard received > 0 else { return false }
    receiver.respond(to: &core.pointee.inlineInput, &core.pointee.inlineOutput, on: self)
    let unsent = sendInlineOutput(descriptor, receiver)
    let slot = core.pointee.descriptors[descriptor]
    // A short read has emptied the socket.
    if received < writable { slot.pointee.ready.remove(.read) }
    if unsent == nil, core.pointee.inlineInput.isEmpty, received < writable {
      core.pointee.inlineInput.clear()
      slot.pointee.reading.deadline = receiver.receiveDeadline(after: core.pointee.now).nanoseconds
      if slot.pointee.idleSince != nil { slot.pointee.idleSince = core.pointee.now }
      core.pointee.counts.inlineReceives &+= 1
      return true
    }
    swap(&slot.pointee.received, &core.pointee.inlineInput)
    slot.pointee.unsent = unsent
    return false
  }

  /// Sends as much as the socket accepts and returns the remainder.
  private func sendInlineOutput(_ descriptor: Int32, _ receiver: any InlineReceiver) -> UnsentOutput? {
    let flags = Int32(MSG_NOSIGNAL) | (core.pointee.inlineOutput.file == nil ? 0 : Int32(MSG_MORE))
    while core.pointee.inlineOutput.queue.count > 0 {
      let sent = core.pointee.inlineOutput.queue.send(to: descriptor, flags)
      // A full socket and a broken one look alike here: the task sends again and gets the error.
      guard sent > 0 else { break }
      core.pointee.inlineOutput.queue.consume(sent)
    }
    var file = core.pointee.inlineOutput.file
    core.pointee.inlineOutput.file = nil
    if core.pointee.inlineOutput.queue.count == 0, let range = file {
      let sent = max(0, clinux_sendfile(descriptor, range.descriptor, Int(range.offset), range.count))
      file = FileRange(
        descriptor: range.descriptor, offset: range.offset + Int64(sent), count: range.count - sent)
      if sent == range.count { file = nil }
    }
    if core.pointee.inlineOutput.queue.count == 0 && file == nil { return nil }
    let bytes = core.pointee.inlineOutput.queue.takeAll()
    let deadline = receiver.sendDeadline(for: bytes.count + (file?.count ?? 0), after: core.pointee.now)
    return UnsentOutput(bytes, file, deadline: deadline)
  }
}

extension ConnectionReader {
  /// Waits like `receive(until:yieldsToDraining:)`, while `receiver` responds to received bytes where it can.
  ///
  /// - Returns: the number of unread bytes; 0 at the end of the stream; nil when all requests were responded
  ///   to, but this task had to send the output: wait again with a new deadline.
  package mutating func receive(
    until deadline: MonotonicInstant, yieldsToDraining: Bool, inline receiver: any InlineReceiver
  ) async throws(NetworkError) -> Int? {
    let loop = stream.loop
    let descriptor = stream.descriptor
    if input.isEmpty, !loop.core.pointee.descriptors[descriptor].pointee.ready.contains(.read) {
      loop.core.pointee.buffers.recycle(&input)
      loop.core.pointee.descriptors[descriptor].pointee.inlineReceiver = receiver
      // The loop must not read from the socket after the wait, however it ended.
      defer { loop.core.pointee.descriptors[descriptor].pointee.inlineReceiver = nil }
      try await stream.ready(.read, until: deadline, yieldsToDraining: yieldsToDraining)
      let slot = loop.core.pointee.descriptors[descriptor]
      swap(&input, &slot.pointee.received)
      if let unsent = slot.pointee.unsent {
        slot.pointee.unsent = nil
        try await Self.send(unsent, to: stream)
        return input.isEmpty ? nil : input.count
      }
      if !input.isEmpty { return input.count }
    }
    return try await receive(until: deadline, yieldsToDraining: yieldsToDraining)
  }

  @inline(never)
  private static func send(_ unsent: UnsentOutput, to stream: SocketStream) async throws(NetworkError) {
    var writer = ConnectionWriter(stream)
    writer.write(unsent.bytes)
    if let file = unsent.file {
      try await writer.send(file, until: unsent.deadline)
    } else {
      try await writer.flush(until: unsent.deadline)
    }
  }
}
