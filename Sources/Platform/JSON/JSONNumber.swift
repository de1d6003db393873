/// A JSON number kept as its text, so that reading and writing a document changes no digit.
public struct JSONNumber: Hashable, Sendable {
  /// Equality is that of the text: `1` and `1.0` differ.
  public let text: String

  /// Nil when `text` is not a number by RFC 8259.
  public init?(_ text: String) {
    var copy = text
    let isNumber = copy.withUTF8 { bytes in
      var decimal = JSONDecimal()
      guard let base = bytes.baseAddress else { return false }
      let end = decimal.scan(UnsafeRawPointer(base), from: 0, limit: bytes.count)
      return end == bytes.count
    }
    guard isNumber else { return nil }
    self.text = text
  }

  init(validated text: String) { self.text = text }

  public init<Integer: FixedWidthInteger>(_ value: Integer) { text = String(value) }

  public var decimal: JSONDecimal {
    var copy = text
    return copy.withUTF8 { bytes in
      var decimal = JSONDecimal()
      if let base = bytes.baseAddress {
        _ = decimal.scan(UnsafeRawPointer(base), from: 0, limit: bytes.count)
      }
      return decimal
    }
  }

  /// The value, when the text is an integer that an `Int64` holds.
  public var int64: Int64? { decimal.int64 }

  /// The nearest double; nil when the number is too large for any.
  public var double: Double? {
    let value = decimal.fastDouble ?? Double(text)
    guard let value, value.isFinite else { return nil }
    return value
  }
}

extension JSONDecimal {
  /// Scans the number at `offset` by RFC 8259's grammar and returns its end. When there is none, the result
  /// is -1 minus the offset of the first byte that does not fit.
  mutating func scan(_ base: UnsafeRawPointer, from offset: Int, limit: Int) -> Int {
    @inline(__always) func digit(_ index: Int) -> UInt8? {
      guard index < limit else { return nil }
      let value = (base + index).load(as: UInt8.self) &- UInt8(ascii: "0")
      return value < 10 ? value : nil
    }
    @inline(__always) func byte(_ index: Int) -> UInt8 {
      index < limit ? (base + index).load(as: UInt8.self) : 0
    }
    var index = offset
    if byte(index) == UInt8(ascii: "-") {
      isNegative = true
      index &+= 1
    }
    guard let first = digit(index) else { return -index - 1 }
    index &+= 1
    digits = UInt64(first)
    if first == 0 {
      if digit(index) != nil { return -index - 1 }
    } else {
      // Up to 18 digits cannot overflow.
      let safe = Swift.min(limit, index &+ 17)
      while index < safe {
        let value = (base + index).load(as: UInt8.self) &- UInt8(ascii: "0")
        if value >= 10 { break }
        digits = digits &* 10 &+ UInt64(value)
        index &+= 1
      }
      while let value = digit(index) {
        append(value, inFraction: false)
        index &+= 1
      }
    }
    if byte(index) == UInt8(ascii: ".") {
      isIntegerLiteral = false
      index &+= 1
      guard digit(index) != nil else { return -index - 1 }
      while let value = digit(index) {
        append(value, inFraction: true)
        index &+= 1
      }
    }
    if byte(index) | 0x20 == UInt8(ascii: "e") {
      isIntegerLiteral = false
      index &+= 1
      let sign = byte(index)
      if sign == UInt8(ascii: "-") || sign == UInt8(ascii: "+") { index &+= 1 }
      guard digit(index) != nil else { return -index - 1 }
      var written = 0
      while let value = digit(index) {
        if written < Self.exponentMaximum { written = written &* 10 &+ Int(value) }
        index &+= 1
      }
      written = Swift.min(written, Self.exponentMaximum)
      exponent += sign == UInt8(ascii: "-") ? -written : written
      exponent = Swift.max(-Self.exponentMaximum, Swift.min(exponent, Self.exponentMaximum))
    }
    return index
  }

  /// Appends a digit, or records that it did not fit.
  private mutating func append(_ value: UInt8, inFraction: Bool) {
    let (product, tooLarge) = digits.multipliedReportingOverflow(by: 10)
    let (sum, overflow) = product.addingReportingOverflow(UInt64(value))
    if tooLarge || overflow || isFull {
      isFull = true
      if value != 0 { isExact = false }
      if !inFraction { exponent += 1 }
    } else {
      digits = sum
      if inFraction { exponent -= 1 }
    }
  }
}

/// A decimal number as JSON writes it: `digits` times ten to the `exponent`, with a sign. Integers never pass
/// through a double.
public struct JSONDecimal: Equatable, Sendable {
  public internal(set) var isNegative = false
  /// The significant digits, as many as fit in 64 bits.
  public internal(set) var digits: UInt64 = 0
  /// The power of ten `digits` are to be multiplied by; huge exponents are clamped to ±1,000,000.
  public internal(set) var exponent = 0
  /// False when a digit other than zero did not fit in `digits`.
  public internal(set) var isExact = true
  /// True when the text has neither a fraction nor an exponent.
  public internal(set) var isIntegerLiteral = true
  /// True once a digit was dropped; later ones are dropped too.
  var isFull = false

  static let exponentMaximum = 1_000_000

  /// The value, when the text is an integer that an `Int64` holds.
  public var int64: Int64? { isIntegerLiteral ? exactInt64 : nil }

  /// The value, when it is mathematically an integer that an `Int64` holds: `1.0` and `1e3` are.
  public var exactInt64: Int64? {
    guard let magnitude = wholeMagnitude else { return nil }
    if !isNegative { return Int64(exactly: magnitude) }
    return magnitude <= Int64.min.magnitude ? Int64(truncatingIfNeeded: 0 &- magnitude) : nil
  }

  /// The magnitude, when the value is mathematically an integer.
  private var wholeMagnitude: UInt64? {
    guard isExact else { return nil }
    if exponent == 0 || digits == 0 { return digits }
    var value = digits
    var power = exponent
    while power < 0 {
      let (quotient, remainder) = value.quotientAndRemainder(dividingBy: 10)
      if remainder != 0 { return nil }
      value = quotient
      power += 1
    }
    while power > 0 {
      let (product, overflow) = value.multipliedReportingOverflow(by: 10)
      if overflow { return nil }
      value = product
      power -= 1
    }
    return value
  }

  /// The nearest double, when digits and power of ten are both exact doubles, so that one operation rounds
  /// once; otherwise nil.
  var fastDouble: Double? {
    guard isExact, digits <= 1 << 53, exponent >= -22, exponent <= 22 else { return nil }
    let whole = Double(digits)
    let power = Self.powers[Int(exponent.magnitude)]
    let value = exponent < 0 ? whole / power : whole * power
    return isNegative ? -value : value
  }

  private static let powers: InlineArray<23, Double> = [
    1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18,
    1e19, 1e20, 1e21, 1e22,
  ]
}
