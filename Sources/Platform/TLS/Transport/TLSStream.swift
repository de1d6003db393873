public import Core
import Glibc
import Runtime

/// Encryption of a `Transport`: moves bytes between a TLS session and the two halves of a connection.
///
/// The session encrypts into, and decrypts from, the connection's own buffers, which are swapped with the
/// session's for the time of a call. So only OpenSSL copies bytes.
///
/// `@unchecked Sendable`: used on the connection's loop only, like the connection; between two suspensions
/// one task has it to itself. One task reads and one writes, and of what changes they share only the session,
/// which no call leaves half-way.
@usableFromInline
final class TLSStream: @unchecked Sendable {
  /// The most plaintext that is encrypted at a time.
  static let batchBytesMaximum = 4 * TLSSession.recordBytesMaximum
  /// Shorter buffers are copied, because a record of their own costs more.
  static let spliceBytesMinimum = 4096

  private var session: TLSSession
  private let loop: EventLoop
  private var queue = OutputQueue()
  @usableFromInline var input = ByteBuffer()
  /// Computed on first use.
  lazy var info: TLSInfo? = session.info

  init(_ session: consuming TLSSession, on loop: EventLoop) {
    self.session = session
    self.loop = loop
  }

  /// Plaintext to be sent.
  var output: ByteBuffer {
    unsafeAddress { UnsafePointer(queue.stagingPointer) }
    unsafeMutableAddress { writableOutputPointer }
  }

  /// The address of `output`.
  var outputPointer: UnsafeMutablePointer<ByteBuffer> { queue.stagingPointer }

  /// The address of `output`, with capacity in it.
  var writableOutputPointer: UnsafeMutablePointer<ByteBuffer> {
    if queue.staging.capacity == 0 { queue.staging = loop.takeBuffer() }
    return queue.stagingPointer
  }

  /// Bytes to be sent: plaintext, and alerts or key updates of TLS itself.
  var outputCount: Int { queue.count + session.outgoing.count }

  // MARK: Handshake

  /// Performs the handshake.
  func handshake(
    _ connection: inout Connection, until deadline: MonotonicInstant
  ) async throws(NetworkError) {
    while true {
      let (isDone, failure) = stepHandshake(&connection)
      do throws(NetworkError) {
        try await connection.writer.flush(until: deadline)
      } catch {
        // The handshake's failure matters more than that of sending its alert.
        throw failure.map { .tls($0) } ?? error
      }
      if let failure { throw .tls(failure) }
      if isDone { return }
      if try await connection.reader.receive(until: deadline) == 0 {
        throw .tls(.handshake(reason: "the peer ended the connection", alert: nil))
      }
    }
  }

  private func stepHandshake(_ connection: inout Connection) -> (isDone: Bool, failure: TLSConnectionError?) {
    swap(&connection.reader.input, &session.incoming)
    beginSealing(&connection.writer)
    defer {
      swap(&connection.reader.input, &session.incoming)
      endSealing(&connection.writer)
    }
    do throws(TLSConnectionError) {
      return (try session.handshake(), nil)
    } catch {
      return (false, error)
    }
  }

  // MARK: Reading

  /// Appends received plaintext to `input`, waiting for some.
  func receive(
    _ reader: inout ConnectionReader, until deadline: MonotonicInstant?, yieldsToDraining: Bool
  ) async throws(NetworkError) -> Int {
    let maximum = reader.inputBytesMaximum
    if input.count >= maximum { throw .inputLimit(bytes: maximum) }
    while true {
      if session.mayHavePlaintext || !reader.input.isEmpty {
        let count = try open(&reader, maximum: maximum - input.count)
        if count > 0 { return count }
      }
      if session.peerHasFinished { return 0 }
      if input.isEmpty { loop.recycleBuffer(&input) }
      let count = try await reader.receive(until: deadline, yieldsToDraining: yieldsToDraining)
      if count == 0 {
        // Many clients disconnect without close_notify, which does no harm to a request. But a response that
        // ends with the connection could have been truncated by an attacker.
        if session.role == .server { return 0 }
        throw .tls(.truncated)
      }
    }
  }

  /// Decrypts `count` bytes straight into `buffer`.
  func receive(
    exactly count: Int, into buffer: inout ByteBuffer, _ reader: inout ConnectionReader,
    until deadline: MonotonicInstant, yieldsToDraining: Bool
  ) async throws(NetworkError) {
    let end = buffer.count + count
    buffer.reserve(count)
    buffer.append(input.split(min(input.count, count)))
    while true {
      do throws(TLSConnectionError) {
        swap(&reader.input, &session.incoming)
        defer { swap(&reader.input, &session.incoming) }
        while buffer.count < end, try session.read(into: &buffer, maximum: end - buffer.count) > 0 {}
      } catch {
        throw .tls(error)
      }
      if buffer.count == end { return }
      // A buffer of the loop would take a system call for each record.
      if end - buffer.count > TLSSession.recordBytesMaximum {
        reader.input.reserve(TLSSession.ciphertextBytes(Self.batchBytesMaximum))
      }
      guard !session.peerHasFinished,
        try await reader.receive(until: deadline, yieldsToDraining: yieldsToDraining) > 0
      else { throw .closed }
    }
  }

  private func open(_ reader: inout ConnectionReader, maximum: Int) throws(NetworkError) -> Int {
    if input.capacity == 0 { input = loop.takeBuffer() }
    swap(&reader.input, &session.incoming)
    defer { swap(&reader.input, &session.incoming) }
    do throws(TLSConnectionError) {
      return try session.read(into: &input, maximum: maximum)
    } catch {
      throw .tls(error)
    }
  }

  // MARK: Writing

  /// Appends `buffer` to the plaintext to be sent.
  func write(_ buffer: ByteBuffer) {
    if buffer.count < Self.spliceBytesMinimum {
      output.append(buffer)
    } else {
      queue.splice(buffer)
    }
  }

  func flush(_ writer: inout ConnectionWriter, until deadline: MonotonicInstant?) async throws(NetworkError) {
    try await drain(&writer, until: deadline)
    if queue.staging.capacity > 0 { loop.recycleBuffer(&queue.staging) }
  }

  /// Sends alerts and key updates of TLS itself, if there are any.
  func sendPending(
    _ writer: inout ConnectionWriter, until deadline: MonotonicInstant?
  ) async throws(NetworkError) {
    if session.outgoing.isEmpty { return }
    beginSealing(&writer)
    endSealing(&writer)
    try await writer.flush(until: deadline)
  }

  private func drain(
    _ writer: inout ConnectionWriter, until deadline: MonotonicInstant?
  ) async throws(NetworkError) {
    repeat {
      if outputCount > 0 { try seal(&writer) }
      try await writer.flush(until: deadline)
    } while queue.count > 0
  }

  /// Encrypts the next batch into the connection's output.
  private func seal(_ writer: inout ConnectionWriter) throws(NetworkError) {
    beginSealing(&writer)
    defer { endSealing(&writer) }
    let batch = min(queue.count, Self.batchBytesMaximum)
    session.outgoing.reserve(TLSSession.ciphertextBytes(batch))
    var sealed = 0
    let failure: TLSConnectionError? = queue.withVectors { vectors in
      for vector in vectors where sealed < batch {
        let bytes = UnsafeRawBufferPointer(start: vector.iov_base, count: min(vector.iov_len, batch - sealed))
        do throws(TLSConnectionError) { try session.write(bytes) } catch { return error }
        sealed += bytes.count
      }
      return nil
    }
    queue.consume(sealed)
    if let failure { throw .tls(failure) }
  }

  /// Swaps the connection's output into the session, which encrypts behind the bytes in it.
  private func beginSealing(_ writer: inout ConnectionWriter) {
    swap(&writer.output, &session.outgoing)
    if writer.output.isEmpty { return }
    // Alerts and key updates waited in the session.
    session.outgoing.append(writer.output)
    writer.output.clear()
  }

  private func endSealing(_ writer: inout ConnectionWriter) {
    swap(&writer.output, &session.outgoing)
    if session.outgoing.capacity > 0 { loop.recycleBuffer(&session.outgoing) }
  }

  /// Sends the pending output and then part of a file, which is read in batches.
  func send(
    _ range: FileRange, _ writer: inout ConnectionWriter, until deadline: MonotonicInstant?
  ) async throws(NetworkError) {
    var offset = range.offset
    var left = range.count
    while left > 0 {
      let capacity = Self.batchBytesMaximum - queue.count
      if capacity <= 0 {
        try await drain(&writer, until: deadline)
        continue
      }
      let count = min(left, capacity)
      try await stage(FileRange(descriptor: range.descriptor, offset: offset, count: count), left: left)
      offset += Int64(count)
      left -= count
      if left > 0 { try await drain(&writer, until: deadline) }
    }
    try await flush(&writer, until: deadline)
  }

  /// Appends part of a file to the plaintext to be sent.
  private func stage(_ part: FileRange, left: Int) async throws(NetworkError) {
    // Held by this task while the read may suspend it.
    var staging = ByteBuffer()
    swap(&staging, &output)
    defer { swap(&staging, &queue.staging) }
    do throws(NetworkError) {
      try await loop.read(part, into: &staging)
    } catch {
      guard case .fileTruncated(let missing) = error else { throw error }
      throw .fileTruncated(bytesMissing: left - part.count + missing)
    }
  }

  /// Sends the pending output and a close_notify, then ends the connection's write side.
  func finish(_ writer: inout ConnectionWriter, until deadline: MonotonicInstant?) async throws(NetworkError)
  {
    try await flush(&writer, until: deadline)
    session.finish()
    try await sendPending(&writer, until: deadline)
    try await writer.finish(until: deadline)
  }
}
