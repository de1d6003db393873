import CLinux
package import Core
import Glibc

/// A range of an open file, to be sent or read.
public struct FileRange: Hashable, Sendable {
  /// The file must stay open while it is sent.
  public var descriptor: Int32
  public var offset: Int64
  public var count: Int

  public init(descriptor: Int32, offset: Int64, count: Int) {
    precondition(offset >= 0 && count >= 0, "offset and count of a file range are not negative")
    self.descriptor = descriptor
    self.offset = offset
    self.count = count
  }
}

extension ConnectionWriter {
  /// Up to this size a copy costs less than sendfile.
  static let inlineFileBytesMaximum = 16 << 10
  /// The number of bytes sent between two checks of the page cache.
  static let fileChunkBytes = 512 << 10

  /// Sends the queued bytes and then a range of a file: short ranges are copied, longer ones go by sendfile.
  /// Pages that are not cached are read by the pool first, so the loop does not block.
  ///
  /// - Throws: `.fileTruncated` when the file ends first. The peer then waits for missing bytes: close the
  ///   connection.
  public mutating func send(
    _ range: FileRange, until deadline: MonotonicInstant? = nil
  ) async throws(NetworkError) {
    if range.count <= Self.inlineFileBytesMaximum {
      try await stream.loop.read(range, into: &output)
      return try await flush(until: deadline, more: false)
    }
    // MSG_MORE lets head and body share segments.
    try await flush(until: deadline, more: true)
    var offset = range.offset
    var remaining = range.count
    while remaining > 0 {
      let chunk = min(remaining, Self.fileChunkBytes)
      let part = FileRange(descriptor: range.descriptor, offset: offset, count: chunk)
      try await warm(part)
      let sent = try await sendChunk(part, until: deadline)
      offset += Int64(sent)
      remaining -= sent
      if sent < chunk { throw .fileTruncated(bytesMissing: remaining) }
    }
  }

  /// Sends `part`; returns fewer bytes than its count only when the file ends.
  private mutating func sendChunk(
    _ part: FileRange, until deadline: MonotonicInstant?
  ) async throws(NetworkError) -> Int {
    var total = 0
    while total < part.count {
      try await stream.ready(.write, until: deadline)
      let remaining = part.count - total
      let sent = clinux_sendfile(stream.descriptor, part.descriptor, Int(part.offset) + total, remaining)
      if sent == 0 { return total }
      if sent > 0 {
        total += sent
      } else {
        if let failure = stream.failure("sendfile") { throw failure }
        if errno == EAGAIN { stream.clearReady(.write) }
      }
    }
    return total
  }

  /// Reads the first page of `part` into the page cache and starts reading the others.
  private func warm(_ part: FileRange) async throws(NetworkError) {
    var byte: UInt8 = 0
    let probe = clinux_pread_cached(part.descriptor, &byte, 1, Int(part.offset))
    // sendfile reports the end of the file and all errors.
    if probe >= 0 || (errno != EAGAIN && errno != EOPNOTSUPP) { return }
    do throws(PoolError) {
      try await stream.loop.pool.run(whenFull: .wait) {
        // Best effort: after a failure sendfile reports the error or reads the page itself.
        _ = posix_fadvise(part.descriptor, Int(part.offset), part.count, POSIX_FADV_WILLNEED)
        var byte: UInt8 = 0
        _ = pread(part.descriptor, &byte, 1, Int(part.offset))
      }
    } catch {
      throw error == .cancelled ? .cancelled : .pool(error)
    }
  }
}

extension EventLoop {
  /// Appends a range of a file to `buffer`: at once when it is in the page cache, otherwise with the pool's
  /// help. On the loop only.
  ///
  /// - Throws: `.fileTruncated` when the file ends first.
  package func read(_ range: FileRange, into buffer: inout ByteBuffer) async throws(NetworkError) {
    guard range.count > 0 else { return }
    let descriptor = range.descriptor
    let offset = range.offset
    let count = range.count
    let got = buffer.withWritableBytes(minimum: count) { bytes in
      max(0, clinux_pread_cached(descriptor, bytes.baseAddress, count, Int(offset)))
    }
    if got == count { return }
    // The page is not cached, or the file system does not support RWF_NOWAIT, or the file ended: a blocking
    // read decides.
    let remainder = FileRange(descriptor: descriptor, offset: offset + Int64(got), count: count - got)
    let bytes = try await readOnPool(remainder)
    if bytes.count < remainder.count { throw .fileTruncated(bytesMissing: remainder.count - bytes.count) }
    buffer.append(bytes)
  }

  private func readOnPool(_ range: FileRange) async throws(NetworkError) -> ByteBuffer {
    try await pool.perform(
      whenFull: .wait, refusal: { $0 == .cancelled ? NetworkError.cancelled : NetworkError.pool($0) }
    ) { () throws(NetworkError) in
      var buffer = ByteBuffer(capacity: range.count)
      while buffer.count < range.count {
        let left = range.count - buffer.count
        let offset = range.offset + Int64(buffer.count)
        var failure: SystemError?
        let got = buffer.withWritableBytes(minimum: left) { bytes in
          let got = pread(range.descriptor, bytes.baseAddress, left, Int(offset))
          if got < 0 { failure = .last("pread") }
          return max(0, got)
        }
        if let failure {
          if failure.code == EINTR { continue }
          throw .system(failure)
        }
        if got == 0 { break }
      }
      return buffer
    }
  }
}

extension EventLoop {
  /// Appends a range of a file to `buffer` if all of it is in the page cache; otherwise returns false and
  /// leaves the buffer unchanged.
  package static func appendCached(_ range: FileRange, to buffer: inout ByteBuffer) -> Bool {
    let before = buffer.count
    buffer.withWritableBytes(minimum: range.count) { bytes in
      max(0, clinux_pread_cached(range.descriptor, bytes.baseAddress, range.count, Int(range.offset)))
    }
    if buffer.count - before == range.count { return true }
    buffer.truncate(to: before)
    return false
  }

  /// Appends a range of a file to inline output without blocking: short ranges as bytes, longer ones for
  /// sendfile. Returns false when pages are not cached or the file has become shorter.
  package func appendInline(_ range: FileRange, to output: inout InlineOutput) -> Bool {
    if range.count <= ConnectionWriter.inlineFileBytesMaximum {
      return Self.appendCached(range, to: &output.queue.staging)
    }
    // Files are read from the front: when the last page is cached, the others are, and the file has not
    // become shorter.
    var byte: UInt8 = 0
    guard clinux_pread_cached(range.descriptor, &byte, 1, Int(range.offset) + range.count - 1) == 1 else {
      return false
    }
    output.file = range
    return true
  }
}
