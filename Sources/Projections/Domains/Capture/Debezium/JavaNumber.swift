/// Floating-point numbers in the notation of Java, which Debezium's JSON has.
enum JavaNumber {
  static func text(_ value: Double) -> String { text("\(value.magnitude)", isNegative: value.sign == .minus) }

  static func text(_ value: Float) -> String { text("\(value.magnitude)", isNegative: value.sign == .minus) }

  /// - Parameter shortest: Swift's notation, which has the same digits.
  private static func text(_ shortest: String, isNegative: Bool) -> String {
    // JSON has no such numbers.
    if shortest.contains("nan") { return "\"NaN\"" }
    if shortest == "inf" { return isNegative ? "\"-Infinity\"" : "\"Infinity\"" }
    let parts = shortest.split(separator: "e")
    let exponent = parts.count > 1 ? Int(parts[1]) ?? 0 : 0
    let point = parts[0].split(separator: ".")
    let fraction = point.count > 1 ? point[1] : "0"
    var digits = String(point[0] + fraction)
    // The position of the point behind the first digit.
    var places = point[0].count + exponent
    while digits.hasPrefix("0") && digits.count > 1 {
      digits.removeFirst()
      places -= 1
    }
    while digits.hasSuffix("0") && digits.count > 1 { digits.removeLast() }
    let sign = isNegative ? "-" : ""
    if digits == "0" { return sign + "0.0" }
    // Decimal notation from 10^-3 to 10^7.
    if places < -2 || places > 7 {
      return sign + digits.prefix(1) + "." + (digits.count > 1 ? digits.dropFirst() : "0") + "E\(places - 1)"
    }
    if places <= 0 { return sign + "0." + String(repeating: "0", count: -places) + digits }
    if places >= digits.count {
      return sign + digits + String(repeating: "0", count: places - digits.count) + ".0"
    }
    return sign + digits.prefix(places) + "." + digits.dropFirst(places)
  }
}
