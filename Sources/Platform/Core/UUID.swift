/// A universally unique identifier (RFC 9562).
public struct UUID: Hashable, Sendable {
  /// The first eight bytes, most significant first.
  public let high: UInt64
  /// The last eight bytes, most significant first.
  public let low: UInt64

  public init(high: UInt64, low: UInt64) {
    self.high = high
    self.low = low
  }

  /// Nil unless there are 16 bytes.
  public init?(bytes: RawSpan) {
    guard bytes.byteCount == 16 else { return nil }
    (high, low) = bytes.withUnsafeBytes {
      (
        UInt64(bigEndian: $0.loadUnaligned(as: UInt64.self)),
        UInt64(bigEndian: $0.loadUnaligned(fromByteOffset: 8, as: UInt64.self))
      )
    }
  }

  /// A version 4 UUID: 122 bits from `random`.
  public init(version4 random: inout some RandomNumberGenerator) {
    let high: UInt64 = random.next()
    self.init(high: high, low: random.next(), version: 4)
  }

  /// A version 4 UUID from the system's generator.
  public static func random() -> UUID {
    var random = SystemRandomNumberGenerator()
    return UUID(version4: &random)
  }

  /// A version 7 UUID, which sorts by time: 48 bits of milliseconds since 1970, and 74 bits of the random `words`.
  public init(version7 milliseconds: Int64, random words: (UInt64, UInt64)) {
    self.init(high: UInt64(bitPattern: milliseconds) << 16 | words.0 & 0x0fff, low: words.1 >> 2, version: 7)
  }

  /// A version 5 UUID from the SHA-1 digest of its namespace and name. `Crypto` has an initializer that also
  /// computes the digest.
  public init(version5Digest digest: RawSpan) {
    precondition(digest.byteCount == 20, "a SHA-1 digest has 20 bytes")
    (high, low) = digest.withUnsafeBytes {
      let exact = UUID(
        high: UInt64(bigEndian: $0.loadUnaligned(as: UInt64.self)),
        low: UInt64(bigEndian: $0.loadUnaligned(fromByteOffset: 8, as: UInt64.self)), version: 5)
      return (exact.high, exact.low)
    }
  }

  /// Sets the version and the standard variant in these bits.
  init(high: UInt64, low: UInt64, version: UInt64) {
    self.high = high & ~0xf000 | version << 12
    self.low = low & ~(3 << 62) | 2 << 62
  }

  // MARK: Parts

  /// 1 … 8 for UUIDs of RFC 9562.
  public var version: Int { Int(high >> 12 & 0xf) }

  public var hasStandardVariant: Bool { low >> 62 == 2 }

  public func append(to buffer: inout ByteBuffer) {
    buffer.append(bigEndian: high)
    buffer.append(bigEndian: low)
  }

  // MARK: Named values

  public static let zero = UUID(high: 0, low: 0)
  public static let max = UUID(high: .max, low: .max)

  /// The namespace of domain names, for version 5.
  public static let domainNames = UUID(high: 0x6ba7_b810_9dad_11d1, low: 0x80b4_00c0_4fd4_30c8)
  /// The namespace of URLs, for version 5.
  public static let urls = UUID(high: 0x6ba7_b811_9dad_11d1, low: 0x80b4_00c0_4fd4_30c8)
}

extension UUID: Comparable {
  /// Orders by the bytes, hence also by the text.
  public static func < (left: UUID, right: UUID) -> Bool {
    left.high < right.high || left.high == right.high && left.low < right.low
  }
}

extension UUID {
  /// The text form.
  public enum Form: Equatable, Sendable {
    /// `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx`: 36 characters.
    case hyphenated
    /// 32 hexadecimal digits and nothing else.
    case compact
  }

  /// Letters of either case are accepted; braces, `urn:uuid:` and white space are not.
  public init(parsing text: RawSpan, form: Form = .hyphenated) throws(TextError) {
    let outcome = text.withUnsafeBytes { text in
      Result { () throws(TextError) in try Self.parse(text, hyphens: form == .hyphenated) }
    }
    self = try outcome.get()
  }

  public init(parsing text: String, form: Form = .hyphenated) throws(TextError) {
    var native = text
    let outcome = native.withUTF8 { bytes in
      Result { () throws(TextError) in
        try Self.parse(UnsafeRawBufferPointer(bytes), hyphens: form == .hyphenated)
      }
    }
    self = try outcome.get()
  }

  private static func parse(_ text: UnsafeRawBufferPointer, hyphens: Bool) throws(TextError) -> UUID {
    let expected = hyphens ? 36 : 32
    var high: UInt64 = 0
    var low: UInt64 = 0
    for index in 0..<Swift.min(text.count, expected) {
      let character = text[index]
      if hyphens && isHyphen(at: index) {
        if character != UInt8(ascii: "-") { throw .invalidCharacter(position: index) }
        continue
      }
      let digit: UInt8
      switch character {
      case UInt8(ascii: "0")...UInt8(ascii: "9"): digit = character - UInt8(ascii: "0")
      case UInt8(ascii: "a")...UInt8(ascii: "f"): digit = character - UInt8(ascii: "a") + 10
      case UInt8(ascii: "A")...UInt8(ascii: "F"): digit = character - UInt8(ascii: "A") + 10
      default: throw .invalidCharacter(position: index)
      }
      high = high << 4 | low >> 60
      low = low << 4 | UInt64(digit)
    }
    if text.count != expected { throw .invalidLength(position: Swift.min(text.count, expected)) }
    return UUID(high: high, low: low)
  }

  private static func isHyphen(at index: Int) -> Bool {
    index == 8 || index == 13 || index == 18 || index == 23
  }

  public func appendText(to buffer: inout ByteBuffer, form: Form = .hyphenated) {
    buffer.withWritableBytes(minimum: 36) { target in
      guard let base = target.baseAddress else { return 0 }
      return write(to: base, hyphens: form == .hyphenated)
    }
  }

  public func text(form: Form = .hyphenated) -> String {
    String(unsafeUninitializedCapacity: 36) { target in
      guard let base = target.baseAddress else { return 0 }
      return write(to: UnsafeMutableRawPointer(base), hyphens: form == .hyphenated)
    }
  }

  /// Writes at most 36 bytes and returns their count.
  private func write(to target: UnsafeMutableRawPointer, hyphens: Bool) -> Int {
    let digits = ("0123456789abcdef" as StaticString).utf8Start
    var index = 0
    for shift in stride(from: 124, through: 0, by: -4) {
      if hyphens && Self.isHyphen(at: index) {
        target.storeBytes(of: UInt8(ascii: "-"), toByteOffset: index, as: UInt8.self)
        index += 1
      }
      let word = shift >= 64 ? high : low
      let digit = digits[Int(word >> UInt64(shift & 63) & 15)]
      target.storeBytes(of: digit, toByteOffset: index, as: UInt8.self)
      index += 1
    }
    return index
  }
}

extension UUID: LosslessStringConvertible {
  /// Nil unless the text is in the hyphenated form.
  public init?(_ description: String) {
    do {
      try self.init(parsing: description)
    } catch {
      return nil  // callers that need the reason use `init(parsing:)`
    }
  }

  public var description: String { text() }
}
