import Core

/// The packets of the MySQL protocol: a length of three bytes, a sequence number, and the payload. A payload of 2^24 - 1 bytes or
/// more is divided into several packets.
struct PacketFraming {
  static let headerBytes = 4
  static let payloadBytesMaximum = 0xff_ffff

  /// The largest payload that is accepted, of all parts together.
  var bytesMaximum: Int
  /// True to return the beginning of a larger payload instead of failing, so that the packets after it can be read.
  var truncates = false
  /// The number of the next packet, in either direction. It begins at 0 with each command.
  private(set) var sequence: UInt8 = 0
  /// The first parts of a divided payload.
  private var parts = ByteBuffer()
  private var isDivided = false

  init(bytesMaximum: Int) { self.bytesMaximum = bytesMaximum }

  /// Starts a new command.
  mutating func reset() { sequence = 0 }

  /// Removes the next payload from the received bytes; nil if it is not complete.
  mutating func next(from input: inout ByteBuffer) throws(MySQLError) -> ByteBuffer? {
    while true {
      guard input.count >= Self.headerBytes else { return nil }
      let count = Int(input[0]) | Int(input[1]) << 8 | Int(input[2]) << 16
      let isExcess = parts.count + count > bytesMaximum
      if isExcess && !(truncates && isDivided) { throw .packetTooLarge(bytesMaximum: bytesMaximum) }
      guard input.count >= Self.headerBytes + count else { return nil }
      guard input[3] == sequence else {
        throw .malformed("packet number \(input[3]) instead of \(sequence)")
      }
      sequence &+= 1
      input.consume(Self.headerBytes)
      let payload = input.split(count)
      let isLast = count < Self.payloadBytesMaximum
      if isLast && !isDivided { return payload }
      if !isExcess { parts.append(payload) }
      isDivided = true
      if !isLast { continue }
      defer {
        parts = ByteBuffer()
        isDivided = false
      }
      return parts
    }
  }

  /// Appends the packets of a payload to `output`.
  mutating func append(_ payload: ByteBuffer, to output: inout ByteBuffer) {
    var remaining = payload
    while true {
      let count = min(remaining.count, Self.payloadBytesMaximum)
      output.append(littleEndian: UInt32(count) | UInt32(sequence) << 24)
      output.append(remaining.split(count))
      sequence &+= 1
      if count < Self.payloadBytesMaximum { return }
    }
  }
}
