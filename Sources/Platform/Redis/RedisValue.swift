public import Core

/// A reply of a Redis server, in version 2 of its protocol.
public enum RedisValue: Hashable, Sendable {
  case null
  case status(String)
  case integer(Int64)
  case bytes(ByteBuffer)
  case array([RedisValue])
  /// The server refused the command.
  case error(String)

}

/// A parser of replies, as they arrive.
package struct RedisReplyParser {
  static let lineBytesMaximum = 64 << 10
  /// It also bounds a whole reply, which is parsed again from its beginning whenever more of it arrives.
  static let bulkBytesMaximum = 256 << 10
  static let depthMaximum = 8

  /// Removes the next reply from the received bytes; nil if it is not complete.
  package static func next(from input: inout ByteBuffer) throws(RedisError) -> RedisValue? {
    var position = 0
    let reply = try input.withReadableBytes { bytes throws(RedisError) -> RedisValue? in
      try value(in: bytes, at: &position, depth: 0)
    }
    if reply != nil { input.consume(position) }
    return reply
  }

  private static func value(
    in bytes: UnsafeRawBufferPointer, at position: inout Int, depth: Int
  ) throws(RedisError) -> RedisValue? {
    guard let line = try line(in: bytes, at: &position) else { return nil }
    guard let type = line.first, depth < depthMaximum else { throw .malformed("an empty line") }
    let text = String(decoding: line.dropFirst(), as: UTF8.self)
    switch type {
    case UInt8(ascii: "+"): return .status(text)
    case UInt8(ascii: "-"): return .error(text)
    case UInt8(ascii: ":"): return .integer(try number(text))
    case UInt8(ascii: "$"):
      let count = try number(text)
      if count < 0 { return .null }
      guard count <= bulkBytesMaximum else { throw .malformed("a string of \(count) bytes") }
      let end = position + Int(count)
      guard bytes.count >= end + 2 else { return nil }
      defer { position = end + 2 }
      return .bytes(ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[position..<end])))
    case UInt8(ascii: "*"):
      let count = try number(text)
      if count < 0 { return .null }
      var values: [RedisValue] = []
      for _ in 0..<count {
        guard let next = try value(in: bytes, at: &position, depth: depth + 1) else { return nil }
        values.append(next)
      }
      return .array(values)
    default: throw .malformed("a reply of type \(type)")
    }
  }

  private static func line(
    in bytes: UnsafeRawBufferPointer, at position: inout Int
  ) throws(RedisError) -> Slice<UnsafeRawBufferPointer>? {
    guard let end = bytes[position...].firstIndex(of: UInt8(ascii: "\r")), end + 1 < bytes.count else {
      if bytes.count - position > lineBytesMaximum { throw .malformed("a line that does not end") }
      return nil
    }
    guard bytes[end + 1] == UInt8(ascii: "\n") else { throw .malformed("a line without its end") }
    defer { position = end + 2 }
    return bytes[position..<end]
  }

  private static func number(_ text: String) throws(RedisError) -> Int64 {
    guard let number = Int64(text) else { throw .malformed("the number \(text.prefix(40))") }
    return number
  }
}
