import Core
public import Crypto

/// The identity of a peer. For an Ed25519 key, which is the only kind that Varve accepts, it is the public key itself with a
/// constant prefix, written in base58.
public struct PeerID: Hashable, Sendable {
  /// The beginning of libp2p's protobuf message `PublicKey`: the type Ed25519, and the length of the key. The specification
  /// allows only this one encoding, since IDs are derived from it.
  private static let keyPrefix = ByteBuffer([0x08, 0x01, 0x12, 0x20])
  /// The beginning of a multihash that contains such a message unhashed.
  private static let multihashPrefix = ByteBuffer([0x00, 0x24])

  public let key: Ed25519.PublicKey

  public init(_ key: Ed25519.PublicKey) { self.key = key }

  /// Reads the form that `description` has.
  public init(parsing text: String) throws(PeerError) {
    guard var bytes = try? Base58.decode(text, bytesMaximum: 64), bytes.consume(prefix: Self.multihashPrefix),
      let id = try? PeerID(encodedKey: bytes)
    else { throw .invalidPeerID(String(text.prefix(80))) }
    self = id
  }

  init(encodedKey: ByteBuffer) throws(PeerError) {
    var bytes = encodedKey
    guard bytes.consume(prefix: Self.keyPrefix), let key = try? Ed25519.PublicKey(bytes.readable) else {
      throw .unsupportedKey
    }
    self.key = key
  }

  var encodedKey: ByteBuffer {
    var bytes = Self.keyPrefix
    bytes.append(key.encoded)
    return bytes
  }
}

extension PeerID: CustomStringConvertible {
  public var description: String {
    var multihash = Self.multihashPrefix
    multihash.append(encodedKey)
    guard let text = try? Base58.encode(multihash.readable) else {
      preconditionFailure("38 bytes are within the limit of base58")
    }
    return text
  }
}

extension ByteBuffer {
  fileprivate mutating func consume(prefix: ByteBuffer) -> Bool {
    count >= prefix.count && split(prefix.count) == prefix
  }
}
