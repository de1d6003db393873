/// A SeaweedFS file ID. `3,01637037d6` means volume 3, needle 1, cookie 637037d6: the last eight hexadecimal
/// digits are the cookie.
public struct FileID: Hashable, Sendable {
  public var volume: VolumeID
  public var needle: NeedleID
  public var cookie: NeedleCookie

  public init(volume: VolumeID, needle: NeedleID, cookie: NeedleCookie) {
    self.volume = volume
    self.needle = needle
    self.cookie = cookie
  }

  /// Parses a file ID such as `3,01637037d6` or `3,01637037d6_2`.
  public init(parsing text: some StringProtocol) throws(FileIDError) {
    let text = Substring(text)
    guard let comma = text.utf8.lastIndex(of: UInt8(ascii: ",")), comma > text.startIndex else {
      throw .noVolume
    }
    guard let volume = VolumeID(parsing: text[..<comma]) else { throw .badVolume(String(text[..<comma])) }
    let (needle, cookie) = try Self.needle(parsing: text[text.utf8.index(after: comma)...])
    self.init(volume: volume, needle: needle, cookie: cookie)
  }

  /// Parses the part after the comma. A decimal number after `_` is added to the needle ID: it selects one of
  /// several IDs that were assigned together.
  public static func needle(parsing text: Substring) throws(FileIDError) -> (NeedleID, NeedleCookie) {
    let utf8 = text.utf8
    guard utf8.count > cookieDigits else { throw .invalid(String(text)) }
    var digits = utf8[...]
    var delta: UInt64 = 0
    if let separator = utf8.lastIndex(of: UInt8(ascii: "_")), separator > utf8.startIndex {
      digits = utf8[..<separator]
      let suffix = utf8[utf8.index(after: separator)...]
      if !suffix.isEmpty {
        guard let number = decimal(suffix) else { throw .badDelta(String(text)) }
        delta = number
      }
    }
    guard digits.count > cookieDigits else { throw .tooShort }
    guard digits.count <= cookieDigits + 16 else { throw .tooLong }
    var key: UInt64 = 0
    var cookie: UInt64 = 0
    var remaining = digits.count
    for digit in digits {
      guard let value = hexValue(digit) else { throw .badDigits(String(text)) }
      if remaining > cookieDigits { key = key << 4 | value } else { cookie = cookie << 4 | value }
      remaining -= 1
    }
    let (sum, overflow) = key.addingReportingOverflow(delta)
    if overflow { throw .badDelta(String(text)) }
    return (NeedleID(rawValue: sum), NeedleCookie(rawValue: UInt32(cookie)))
  }

  private static let cookieDigits = 8

  private static func hexValue(_ digit: UInt8) -> UInt64? {
    switch digit {
    case UInt8(ascii: "0")...UInt8(ascii: "9"): UInt64(digit - UInt8(ascii: "0"))
    case UInt8(ascii: "a")...UInt8(ascii: "f"): UInt64(digit - UInt8(ascii: "a") + 10)
    case UInt8(ascii: "A")...UInt8(ascii: "F"): UInt64(digit - UInt8(ascii: "A") + 10)
    default: nil
    }
  }

  private static func decimal(_ digits: Substring.UTF8View.SubSequence) -> UInt64? {
    var number: UInt64 = 0
    for digit in digits {
      guard UInt8(ascii: "0")...UInt8(ascii: "9") ~= digit else { return nil }
      let (scaled, tooLarge) = number.multipliedReportingOverflow(by: 10)
      let (sum, overflow) = scaled.addingReportingOverflow(UInt64(digit - UInt8(ascii: "0")))
      if tooLarge || overflow { return nil }
      number = sum
    }
    return number
  }
}

extension FileID: CustomStringConvertible {
  /// The canonical text: lower-case digits, without leading zero bytes of the needle ID.
  public var description: String { "\(volume),\(Self.text(of: needle, cookie))" }

  /// The part after the comma.
  public static func text(of needle: NeedleID, _ cookie: NeedleCookie) -> String {
    let bytes = (64 - needle.rawValue.leadingZeroBitCount + 7) / 8
    let digits = String(needle.rawValue, radix: 16)
    let id = needle.rawValue == 0 ? "" : String(repeating: "0", count: bytes * 2 - digits.count) + digits
    return "\(id)\(cookie)"
  }
}

/// An invalid file ID. The texts are those of SeaweedFS.
public enum FileIDError: Error, Equatable, Sendable {
  /// No volume ID and comma.
  case noVolume
  /// The volume ID is no number.
  case badVolume(String)
  /// At most eight characters follow the comma, which is only a cookie.
  case invalid(String)
  /// At most eight digits precede the `_`.
  case tooShort
  /// More digits than needle ID and cookie have.
  case tooLong
  /// A character is no hexadecimal digit.
  case badDigits(String)
  /// The number after `_` is invalid, or the sum exceeds 64 bits.
  case badDelta(String)
}

extension FileIDError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .noVolume: "Wrong fid format."
    case .badVolume(let text): "Volume id \(text) is not a number."
    case .invalid(let text): "Invalid fid: \(text)"
    case .tooShort: "KeyHash is too short."
    case .tooLong: "KeyHash is too long."
    case .badDigits(let text): "Invalid fid: \(text): not hexadecimal digits"
    case .badDelta(let text): "Invalid fid: \(text): invalid delta"
    }
  }
}

/// A volume ID, unique in a cluster.
public struct VolumeID: Hashable, Comparable, Sendable {
  public var rawValue: UInt32

  @inlinable
  public init(rawValue: UInt32) { self.rawValue = rawValue }

  /// Parses decimal digits. Like SeaweedFS it accepts leading zeros, and truncates a 64-bit number to its
  /// lower half.
  public init?(parsing text: some StringProtocol) {
    guard let first = text.utf8.first, UInt8(ascii: "0")...UInt8(ascii: "9") ~= first,
      let number = UInt64(text)
    else { return nil }
    rawValue = UInt32(truncatingIfNeeded: number)
  }

  public static func < (left: VolumeID, right: VolumeID) -> Bool { left.rawValue < right.rawValue }
}

extension VolumeID: CustomStringConvertible, ExpressibleByIntegerLiteral {
  public var description: String { String(rawValue) }

  public init(integerLiteral value: UInt32) { rawValue = value }
}

/// A needle ID, unique in a cluster as long as the master assigns it.
public struct NeedleID: Hashable, Comparable, Sendable {
  public var rawValue: UInt64

  @inlinable
  public init(rawValue: UInt64) { self.rawValue = rawValue }

  @inlinable
  public static func < (left: NeedleID, right: NeedleID) -> Bool { left.rawValue < right.rawValue }
}

extension NeedleID: CustomStringConvertible, ExpressibleByIntegerLiteral {
  public var description: String { String(rawValue) }

  public init(integerLiteral value: UInt64) { rawValue = value }
}

/// A random number stored with a needle. Readers have to present it, so needle IDs cannot be guessed.
public struct NeedleCookie: Hashable, Sendable {
  public var rawValue: UInt32

  @inlinable
  public init(rawValue: UInt32) { self.rawValue = rawValue }
}

extension NeedleCookie: CustomStringConvertible, ExpressibleByIntegerLiteral {
  /// Eight hexadecimal digits.
  public var description: String {
    String(unsafeUninitializedCapacity: 8) { digits in
      for index in 0..<8 {
        let digit = UInt8(truncatingIfNeeded: rawValue >> UInt32(28 - index * 4) & 15)
        digits[index] = digit < 10 ? 0x30 + digit : 0x57 + digit
      }
      return 8
    }
  }

  public init(integerLiteral value: UInt32) { rawValue = value }
}
