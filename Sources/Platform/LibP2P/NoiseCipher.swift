import Core
import Crypto

/// One direction of a Noise session: a key, and the number of messages under it, which is their nonce.
final class NoiseCipher {
  /// A message has a length of two bytes, which includes its tag.
  static let plaintextBytesMaximum = Int(UInt16.max) - AEADTag.byteCount

  private var cipher: AEADCipher
  private var messages: UInt64 = 0

  init(_ secret: SecretBytes) {
    guard let key = try? AEADKey(.chaCha20Poly1305, secret) else {
      preconditionFailure("SHA-256 gives keys of the right length")
    }
    cipher = key.cipher()
  }

  func encrypt(_ message: inout ByteBuffer, associatedData: ByteBuffer) throws(PeerError) {
    let nonce = nextNonce()
    do {
      try cipher.seal(&message, nonce: nonce, associatedData: associatedData.readable)
    } catch {
      throw .authenticationFailed
    }
  }

  func decrypt(_ message: inout ByteBuffer, associatedData: ByteBuffer) throws(PeerError) {
    let nonce = nextNonce()
    do {
      try cipher.open(&message, nonce: nonce, associatedData: associatedData.readable)
    } catch {
      throw .authenticationFailed
    }
  }

  /// Moves all of `plaintext` to `output`, as encrypted messages.
  func encryptAll(_ plaintext: inout ByteBuffer, to output: inout ByteBuffer) throws(PeerError) {
    let empty = ByteBuffer()
    let messages = plaintext.count / Self.plaintextBytesMaximum + 1
    output.reserve(plaintext.count + messages * (2 + AEADTag.byteCount))
    while !plaintext.isEmpty {
      let count = min(plaintext.count, Self.plaintextBytesMaximum)
      let nonce = nextNonce()
      output.append(bigEndian: UInt16(count + AEADTag.byteCount))
      do {
        var tag: AEADTag?
        try output.withWritableBytes(minimum: count) { target in
          tag = try plaintext.slice(from: 0, count: count).withReadableBytes {
            try cipher.seal($0, into: target, nonce: nonce, associatedData: empty.readable)
          }
          return count
        }
        if let tag { output.append(tag) }
        plaintext.consume(count)
      } catch {
        output.clear()
        throw .authenticationFailed
      }
    }
  }

  /// Consumes all complete messages of `input`, and decrypts them into `plaintext`.
  func decryptAll(_ input: inout ByteBuffer, to plaintext: inout ByteBuffer) throws(PeerError) {
    let empty = ByteBuffer()
    while var message = input.takeNoiseMessage() {
      let count = max(0, message.count - AEADTag.byteCount)
      let nonce = nextNonce()
      let content = message.split(count)
      guard let tag = AEADTag(message.readable) else { throw .authenticationFailed }
      do {
        try plaintext.withWritableBytes(minimum: count + input.count) { target in
          try content.withReadableBytes {
            try cipher.open($0, into: target, tag: tag, nonce: nonce, associatedData: empty.readable)
          }
          return count
        }
      } catch {
        throw .authenticationFailed
      }
    }
  }

  private func nextNonce() -> AEADNonce {
    defer { messages += 1 }
    return AEADNonce(littleEndianCounter: messages)
  }
}

/// The framing of Noise messages: a big-endian length of two bytes, then the content.
extension ByteBuffer {
  mutating func appendNoiseMessage(_ message: ByteBuffer) {
    append(bigEndian: UInt16(message.count))
    append(message)
  }

  /// Removes the first message, or returns nil if it is incomplete.
  mutating func takeNoiseMessage() -> ByteBuffer? {
    guard count >= 2 else { return nil }
    let length = Int(self[0]) << 8 | Int(self[1])
    guard count >= 2 + length else { return nil }
    consume(2)
    return split(length)
  }
}
