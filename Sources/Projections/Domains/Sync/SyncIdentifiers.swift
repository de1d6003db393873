import CBOR
public import Core
public import Crypto

/// The UUID of a space. Clients may use any common notation; stored and sent ids are canonical.
public struct SpaceID: Hashable, Codable, Sendable {
  public let uuid: UUID

  public init(_ uuid: UUID) { self.uuid = uuid }

  /// Parses a UUID with or without hyphens, in braces, or as a URN, in any case.
  public init(parsing text: String) throws(TextError) {
    var rest = text[...]
    if rest.utf8.count == 38, rest.first == "{", rest.last == "}" {
      rest = rest.dropFirst().dropLast()
    } else if rest.utf8.count == 45, rest.prefix(9).lowercased() == "urn:uuid:" {
      rest = rest.dropFirst(9)
    } else if rest.utf8.count == 32 {
      uuid = try UUID(parsing: text, form: .compact)
      return
    }
    uuid = try UUID(parsing: String(rest))
  }

  /// True for ids derived from a name (version 5), such as those of personal spaces.
  public var isDerived: Bool { uuid.version == 5 }
}

extension SpaceID: Comparable {
  /// By bytes, which is also the order of the text form.
  public static func < (left: SpaceID, right: SpaceID) -> Bool { left.uuid < right.uuid }
}

extension SpaceID: CustomStringConvertible {
  /// 36 characters in lower case, with hyphens.
  public var description: String { uuid.text() }
}

/// The sequence number of a change within a space, from 1. 0 precedes all changes.
public struct SpaceCursor: Hashable, Sendable, ExpressibleByIntegerLiteral {
  public let value: Int64

  public init(_ value: Int64) { self.value = value }
  public init(integerLiteral value: Int64) { self.value = value }
}

extension SpaceCursor: Comparable, CustomStringConvertible {
  public static func < (left: SpaceCursor, right: SpaceCursor) -> Bool { left.value < right.value }
  public var description: String { "\(value)" }
}

extension SpaceCursor: Codable {
  /// JavaScript encodes large integers as floats.
  public init(from decoder: any Decoder) throws {
    let container = try decoder.singleValueContainer()
    do {
      value = try container.decode(Int64.self)
    } catch {
      guard let number = Int64(exactly: try container.decode(Double.self)) else { throw error }
      value = number
    }
  }

  public func encode(to encoder: any Encoder) throws {
    var container = encoder.singleValueContainer()
    try container.encode(value)
  }
}

/// The id of a UCAN for revocation: the SHA-256 digest of its text.
public struct UCANIdentifier: Hashable, Sendable {
  public let digest: Digest<SHA256>

  public init(_ digest: Digest<SHA256>) { self.digest = digest }

  public init(of text: String) { digest = SHA256.hash(ByteBuffer(text)) }
}

extension UCANIdentifier: LosslessStringConvertible {
  /// Parses 64 hexadecimal digits.
  public init?(_ description: String) {
    guard let digest = Self.digest(description) else { return nil }
    self.init(digest)
  }

  private static func digest(_ text: String) -> Digest<SHA256>? {
    do {
      let bytes = try Hex.decode(text)
      return Digest<SHA256>(bytes.readable)
    } catch {
      return nil  // no token has such a name
    }
  }

  /// 64 hexadecimal digits in lower case, as in `membership.revoke`.
  public var description: String { digest.description }
}

/// A key wrapped with a space key: 4 bytes for the generation, big-endian, and 40 bytes of ciphertext.
public struct WrappedKey: Hashable, Sendable {
  public let bytes: ByteBuffer
  /// The generation of the space key, from 1.
  public let epoch: Int32

  /// Returns nil unless there are 44 bytes.
  public init?(_ bytes: ByteBuffer) {
    guard bytes.count == SyncLimits.wrappedKeyBytes else { return nil }
    self.bytes = bytes
    epoch = (0..<4).reduce(0) { $0 << 8 | Int32(bytes[$1]) }
  }
}

// MARK: Byte strings in forwarded commands

extension UUID: Codable {
  public init(from decoder: any Decoder) throws { self = try decoder.bytes { UUID(bytes: $0.readable) } }

  public func encode(to encoder: any Encoder) throws { try encoder.bytes { append(to: &$0) } }
}

extension FixedBytes: Codable {
  public init(from decoder: any Decoder) throws { self = try decoder.bytes { Self($0.readable) } }

  public func encode(to encoder: any Encoder) throws { try encoder.bytes { $0.append(self) } }
}

extension UCANIdentifier: Codable {
  public init(from decoder: any Decoder) throws {
    digest = try decoder.bytes { Digest<SHA256>($0.readable) }
  }

  public func encode(to encoder: any Encoder) throws { try encoder.bytes { $0.append(digest) } }
}

extension WrappedKey: Codable {
  public init(from decoder: any Decoder) throws { self = try decoder.bytes { WrappedKey($0) } }

  public func encode(to encoder: any Encoder) throws { try bytes.encode(to: encoder) }
}

extension Decoder {
  fileprivate func bytes<Value>(_ parse: (ByteBuffer) -> Value?) throws -> Value {
    let bytes = try ByteBuffer(from: self)
    guard let value = parse(bytes) else {
      throw DecodingError.dataCorrupted(
        .init(codingPath: codingPath, debugDescription: "\(bytes.count) bytes are not a valid \(Value.self)"))
    }
    return value
  }
}

extension Encoder {
  fileprivate func bytes(_ write: (inout ByteBuffer) -> Void) throws {
    var bytes = ByteBuffer()
    write(&bytes)
    try bytes.encode(to: self)
  }
}
