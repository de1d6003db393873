import COpenSSL
import Core
public import Crypto
import Runtime

/// A pre-shared key (RFC 8446, section 2.2) and its identity, in place of certificates.
public struct TLSPreSharedKey: Sendable {
  /// Keys shorter than this can be guessed; longer ones have no use.
  public static let keyBytes = 16...64
  public static let identityBytesMaximum = 256

  /// Sent by the client, unencrypted.
  public let identity: String
  public let key: SecretBytes

  public init(identity: String, key: SecretBytes) throws(TLSError) {
    guard Self.keyBytes.contains(key.count) else {
      throw .invalidPreSharedKey(
        identity: identity,
        reason: "the key has \(key.count) bytes; accepted: \(Self.keyBytes.lowerBound) to "
          + "\(Self.keyBytes.upperBound)")
    }
    guard (1...Self.identityBytesMaximum).contains(identity.utf8.count) else {
      throw .invalidPreSharedKey(
        identity: identity,
        reason: "the identity has \(identity.utf8.count) bytes; accepted: 1 to \(Self.identityBytesMaximum)")
    }
    self.identity = identity
    self.key = key
  }
}

extension TLSPreSharedKey {
  /// The session that represents `key` to OpenSSL; nil when it refuses the key. It uses SHA-256, as RFC 8446
  /// defines for keys without an associated hash.
  static func session(with key: SecretBytes, for cipher: OpaquePointer?) -> OpaquePointer? {
    guard let cipher, let session = SSL_SESSION_new() else { return nil }
    let isSet = key.withUnsafeBytes { bytes in
      SSL_SESSION_set1_master_key(
        session, bytes.baseAddress?.assumingMemoryBound(to: UInt8.self), bytes.count)
        & SSL_SESSION_set_cipher(session, cipher)
        & SSL_SESSION_set_protocol_version(session, TLSVersion.v1_3.rawValue)
    }
    if isSet == 1 { return session }
    SSL_SESSION_free(session)
    return nil
  }

  static func supports(_ cipher: OpaquePointer?) -> Bool {
    guard let cipher else { return false }
    return EVP_MD_is_a(SSL_CIPHER_get_handshake_digest(cipher), "SHA256") == 1
  }

  /// The cipher suite for pre-shared keys: TLS_AES_128_GCM_SHA256.
  static func cipher(of ssl: OpaquePointer?) -> OpaquePointer? { SSL_CIPHER_find(ssl, [0x13, 0x01]) }
}

/// A file of pre-shared keys, which can be reloaded while servers use it.
///
/// Each line is `identity:key`, the key in hexadecimal. Empty lines and lines that begin with # are ignored.
public final class TLSPreSharedKeyFile: Sendable {
  public static let bytesMaximum = 4 << 20
  public static let keysMaximum = 10_000

  public let path: String
  private let keys: LockedValue<[String: SecretBytes]>

  /// Reads the file, which blocks.
  public init(_ path: String) throws(TLSError) {
    self.path = path
    keys = LockedValue(try Self.read(path))
  }

  public var count: Int { keys.withLock { $0.count } }

  public func key(of identity: String) -> SecretBytes? { keys.withLock { $0[identity] } }

  /// Reads the file again, calls `body`, and uses the new keys if both succeed; otherwise the old ones stay.
  /// It blocks: not for an event loop.
  public func reload(before body: () throws(TLSError) -> Void = {}) throws(TLSError) {
    let fresh = try Self.read(path)
    try body()
    keys.withLock { $0 = fresh }
  }

  private static func read(_ path: String) throws(TLSError) -> [String: SecretBytes] {
    let content = try PEMFile.content(of: path, bytesMaximum: bytesMaximum)
    return try content.withUnsafeBytes { (bytes) throws(TLSError) in try parse(bytes, path: path) }
  }

  /// Parses the content of the file at `path`.
  public static func parse(
    _ bytes: UnsafeRawBufferPointer, path: String
  ) throws(TLSError) -> [String: SecretBytes] {
    var keys: [String: SecretBytes] = [:]
    var remainder = bytes[...]
    var number = 0
    while !remainder.isEmpty {
      number += 1
      let end = remainder.firstIndex(of: UInt8(ascii: "\n")) ?? remainder.endIndex
      var line = remainder[..<end]
      remainder = remainder[min(end + 1, remainder.endIndex)...]
      if line.last == UInt8(ascii: "\r") { line = line.dropLast() }
      if line.isEmpty || line.first == UInt8(ascii: "#") { continue }
      let key: TLSPreSharedKey
      do throws(ParseError) {
        key = try parse(line: line)
      } catch {
        throw .malformed(path: path, reason: "line \(number): \(error.reason)")
      }
      guard keys.updateValue(key.key, forKey: key.identity) == nil else {
        throw .malformed(path: path, reason: "line \(number): duplicate identity")
      }
      guard keys.count <= keysMaximum else {
        throw .malformed(path: path, reason: "more than \(keysMaximum) keys")
      }
    }
    if keys.isEmpty { throw .malformed(path: path, reason: "no keys in the file") }
    return keys
  }

  // MARK: A line

  private struct ParseError: Error {
    let reason: String
  }

  /// Parses a line. The identity may contain colons, the key cannot. Reasons never quote the line.
  private static func parse(line: Slice<UnsafeRawBufferPointer>) throws(ParseError) -> TLSPreSharedKey {
    guard let colon = line.lastIndex(of: UInt8(ascii: ":")) else {
      throw ParseError(reason: "not written as identity:key")
    }
    guard let identity = String(validating: line[..<colon], as: UTF8.self),
      identity.unicodeScalars.allSatisfy({ $0.properties.generalCategory != .control })
    else { throw ParseError(reason: "the identity is not valid text") }
    let digits = line[(colon + 1)...]
    guard digits.count % 2 == 0, digits.allSatisfy({ nibble($0) != nil }) else {
      throw ParseError(reason: "the key is not hexadecimal, two digits for each byte")
    }
    let lengths = TLSPreSharedKey.keyBytes
    guard lengths.contains(digits.count / 2) else {
      throw ParseError(
        reason:
          "the key has \(digits.count / 2) bytes; accepted: \(lengths.lowerBound) to \(lengths.upperBound)")
    }
    let key = SecretBytes(count: digits.count / 2) { target in
      for index in target.indices {
        let position = digits.startIndex + 2 * index
        target[index] = (nibble(digits[position]) ?? 0) << 4 | (nibble(digits[position + 1]) ?? 0)
      }
    }
    do throws(TLSError) {
      return try TLSPreSharedKey(identity: identity, key: key)
    } catch {
      throw ParseError(
        reason:
          "the identity has \(identity.utf8.count) bytes; accepted: 1 to \(TLSPreSharedKey.identityBytesMaximum)"
      )
    }
  }

  private static func nibble(_ digit: UInt8) -> UInt8? {
    switch digit {
    case UInt8(ascii: "0")...UInt8(ascii: "9"): digit - UInt8(ascii: "0")
    case UInt8(ascii: "a")...UInt8(ascii: "f"): digit - UInt8(ascii: "a") + 10
    case UInt8(ascii: "A")...UInt8(ascii: "F"): digit - UInt8(ascii: "A") + 10
    default: nil
    }
  }
}
