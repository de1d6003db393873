public import Core

/// A serializer for HTTP/1.1 messages. Names and values need no checks: `HTTPFields` holds only valid ones.
public enum HTTP1Writer {
  public static func append(_ status: HTTPStatus, to output: inout ByteBuffer) {
    if status.code == 200 { return output.append("HTTP/1.1 200 OK\r\n") }
    output.append("HTTP/1.1 ")
    append(decimal: status.code, to: &output)
    output.append(" ")
    output.append(status.reason)
    output.append("\r\n")
  }

  /// Appends field lines.
  public static func append(_ fields: HTTPFields, to output: inout ByteBuffer) {
    if fields.isWireForm {
      output.append(fields.bytes)
    } else {
      append(fields, to: &output, omitting: { _ in false })
    }
  }

  /// Appends the field lines of a response except those that frame the message.
  public static func append(response fields: HTTPFields, to output: inout ByteBuffer) {
    if fields.isWireForm && !fields.framesMessage { return output.append(fields.bytes) }
    append(fields, to: &output, omitting: HTTPFields.framesMessage)
  }

  private static func append(
    _ fields: HTTPFields, to output: inout ByteBuffer, omitting isOmitted: (UnsafeRawBufferPointer) -> Bool
  ) {
    fields.bytes.withReadableBytes { all in
      for entry in fields.entries {
        let name = entry.name.of(all)
        if isOmitted(name) { continue }
        output.append(name)
        output.append(": ")
        output.append(entry.value.of(all))
        output.append("\r\n")
      }
    }
  }

  public static func append(contentLength: Int, to output: inout ByteBuffer) {
    output.append("Content-Length: ")
    append(decimal: contentLength, to: &output)
    output.append("\r\n")
  }

  /// Appends the head of a request. Host and the field that delimits the body are written first; the head's
  /// own fields must not contain them.
  public static func append(_ head: HTTPRequestHead, body: HTTPBodyLength, to output: inout ByteBuffer) {
    output.append(head.method.name)
    output.append(" ")
    output.append(head.target)
    output.append(" HTTP/1.1\r\nHost: ")
    output.append(head.authority ?? "")
    output.append("\r\n")
    switch body {
    case .none: break
    case .exactly(let length): append(contentLength: length, to: &output)
    case .unknown: output.append("Transfer-Encoding: chunked\r\n")
    }
    append(head.fields, to: &output)
    output.append("\r\n")
  }

  /// Appends the header of a chunk, which must not be empty: an empty chunk ends the body. `appendChunkEnd`
  /// follows the data.
  public static func append(chunkOf count: Int, to output: inout ByteBuffer) {
    precondition(count > 0, "an empty chunk ends the body")
    let digits: StaticString = "0123456789abcdef"
    var shift = (63 - count.leadingZeroBitCount) / 4 * 4
    while shift >= 0 {
      output.append(digits.utf8Start[count >> shift & 15])
      shift -= 4
    }
    output.append("\r\n")
  }

  public static func appendChunkEnd(to output: inout ByteBuffer) { output.append("\r\n") }

  /// Appends the last chunk and the trailers.
  public static func appendLastChunk(trailers: HTTPFields = HTTPFields(), to output: inout ByteBuffer) {
    output.append("0\r\n")
    append(trailers, to: &output)
    output.append("\r\n")
  }

  static func append(decimal value: Int, to output: inout ByteBuffer) {
    precondition(value >= 0, "the value must not be negative")
    if value < 10 { return output.append(UInt8(ascii: "0") + UInt8(truncatingIfNeeded: value)) }
    var digits = InlineArray<20, UInt8>(repeating: 0)
    var first = 20
    var remaining = UInt(value)
    repeat {
      first -= 1
      let (quotient, digit) = remaining.quotientAndRemainder(dividingBy: 10)
      digits[first] = UInt8(ascii: "0") + UInt8(truncatingIfNeeded: digit)
      remaining = quotient
    } while remaining > 0
    withUnsafeBytes(of: digits) { output.append(UnsafeRawBufferPointer(rebasing: $0[first...])) }
  }
}
