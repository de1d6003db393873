/// A number of bytes as people write it: "64 MiB", "1.5GB", "512". Units are binary or decimal and never
/// ambiguous: "64 M" and "64 mb" are refused.
public struct ByteSize: Hashable, Sendable, Comparable, CustomStringConvertible {
  /// Never negative.
  public let bytes: Int

  public init(bytes: Int) {
    precondition(bytes >= 0, "a size cannot be negative")
    self.bytes = bytes
  }

  public static func bytes(_ count: Int) -> ByteSize { ByteSize(bytes: count) }
  public static func kibibytes(_ count: Int) -> ByteSize { ByteSize(bytes: count << 10) }
  public static func mebibytes(_ count: Int) -> ByteSize { ByteSize(bytes: count << 20) }
  public static func gibibytes(_ count: Int) -> ByteSize { ByteSize(bytes: count << 30) }
  public static func tebibytes(_ count: Int) -> ByteSize { ByteSize(bytes: count << 40) }

  public static func < (first: ByteSize, second: ByteSize) -> Bool { first.bytes < second.bytes }

  private static let units: [(name: String, bytes: UInt64)] = [
    ("EiB", 1 << 60), ("PiB", 1 << 50), ("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("EB", 1_000_000_000_000_000_000), ("PB", 1_000_000_000_000_000), ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1000), ("B", 1),
  ]

  public init(parsing text: String) throws(ValueFormatError) {
    var remaining = text[...].utf8
    guard let number = Decimal(consuming: &remaining) else {
      throw .malformed("is not a size: write a number and a unit, such as 64 MiB")
    }
    if remaining.first == UInt8(ascii: " ") { remaining = remaining.dropFirst() }
    let unit = String(Substring(remaining))
    let factor: UInt64
    if unit.isEmpty, !text.hasSuffix(" ") {
      factor = 1
    } else if let known = Self.units.first(where: { $0.name == unit }) {
      factor = known.bytes
    } else {
      throw .malformed(Self.message(forUnit: unit))
    }
    guard let bytes = number.times(factor) else {
      throw .malformed("is not a whole number of bytes below 8 EiB")
    }
    self.bytes = bytes
  }

  private static func message(forUnit unit: String) -> String {
    let meant = units.filter { known in
      known.name.lowercased() == unit.lowercased()
        || known.name.dropLast(known.name.hasSuffix("iB") ? 2 : 1) == unit
    }.map(\.name)
    let known = "KiB, MiB, GiB, TiB, kB, MB, GB, TB"
    return meant.isEmpty || unit.isEmpty
      ? "has no unit of size: use one of \(known)"
      : "has an unclear unit: write \(meant.joined(separator: " or "))"
  }

  /// The size in the largest unit that divides it: `64 MiB`, `1 MB`, `1537 B`.
  public var description: String {
    let exact = Self.units.first { unit in bytes > 0 && UInt64(bytes) % unit.bytes == 0 }
    guard let exact else { return "0 B" }
    return "\(UInt64(bytes) / exact.bytes) \(exact.name)"
  }

  /// The size to three digits: `1.43 GiB`, `12.0 KiB`, `812 B`.
  public var approximate: String {
    var value = Double(bytes)
    var unit = 0
    let names = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"]
    while value >= 1023.5, unit < names.count - 1 {
      value = value / 1024
      unit = unit + 1
    }
    if unit == 0 { return "\(bytes) B" }
    let places = value < 9.995 ? 100 : value < 99.95 ? 10 : 1
    let scaled = Int((value * Double(places)).rounded())
    if places == 1 { return "\(scaled) \(names[unit])" }
    let fraction = String(scaled % places)
    let padding = String(repeating: "0", count: (places == 100 ? 2 : 1) - fraction.count)
    return "\(scaled / places).\(padding)\(fraction) \(names[unit])"
  }
}

/// An unsigned decimal number: `digits` divided by ten to the power of `scale`. It is read without floating
/// point, so that sizes and durations are exact.
struct Decimal {
  static let fractionDigitsMaximum = 9

  var digits: UInt64 = 0
  var scale = 0

  /// Reads digits, optionally a point and more digits, from the front of `text`, and removes them.
  /// `nil` if there is no digit where one belongs, or too many of them.
  init?(consuming text: inout Substring.UTF8View) {
    guard let first = text.first, Self.isDigit(first) else { return nil }
    var seenPoint = false
    var index = text.startIndex
    while index < text.endIndex {
      let byte = text[index]
      if byte == UInt8(ascii: "."), !seenPoint {
        seenPoint = true
        let next = text.index(after: index)
        guard next < text.endIndex, Self.isDigit(text[next]) else { return nil }
      } else if Self.isDigit(byte) {
        let (product, overflow) = digits.multipliedReportingOverflow(by: 10)
        let (sum, carry) = product.addingReportingOverflow(UInt64(byte - UInt8(ascii: "0")))
        if seenPoint { scale += 1 }
        if overflow || carry || scale > Self.fractionDigitsMaximum { return nil }
        digits = sum
      } else {
        break
      }
      index = text.index(after: index)
    }
    text = text[index...]
  }

  /// This many units, or `nil` if that is not a whole number or more than an `Int` holds.
  func times(_ unit: UInt64) -> Int? {
    var divisor: UInt64 = 1
    for _ in 0..<scale { divisor *= 10 }
    let product = digits.multipliedFullWidth(by: unit)
    guard product.high < divisor else { return nil }
    let (quotient, remainder) = divisor.dividingFullWidth(product)
    return remainder == 0 ? Int(exactly: quotient) : nil
  }

  static func isDigit(_ byte: UInt8) -> Bool { byte >= UInt8(ascii: "0") && byte <= UInt8(ascii: "9") }
}
