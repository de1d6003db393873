import Runtime

/// Dates and times as numbers since 1970, from MySQL's text.
enum DebeziumTime {
  /// A part of a date or a time; nil if it is so large that the result could overflow.
  private static func number(_ text: Substring) -> Int64? { UInt16(text).map { Int64($0) } }

  /// Days since 1970; nil for a date that does not exist, such as the zero date.
  static func days(_ text: Substring) -> Int64? {
    let parts = text.split(separator: "-").compactMap(number)
    guard parts.count == 3, (1...12).contains(parts[1]), (1...31).contains(parts[2]) else { return nil }
    return Timestamp.days(year: parts[0], month: parts[1], day: parts[2])
  }

  /// Microseconds of a time of day, or of a duration: `-838:59:59.5`.
  static func microseconds(_ text: Substring) -> Int64? {
    let isNegative = text.hasPrefix("-")
    let parts = (isNegative ? text.dropFirst() : text).split(separator: ":")
    guard parts.count == 3, let hours = number(parts[0]), let minutes = number(parts[1]) else { return nil }
    let seconds = parts[2].split(separator: ".")
    guard let whole = seconds.first.flatMap(number) else { return nil }
    var fraction: Int64 = 0
    if seconds.count > 1 {
      guard let digits = Int64(seconds[1]), seconds[1].count <= 6 else { return nil }
      fraction = (seconds[1].count..<6).reduce(digits) { value, _ in value * 10 }
    }
    let value = ((hours * 60 + minutes) * 60 + whole) * 1_000_000 + fraction
    return isNegative ? -value : value
  }

  /// Microseconds since 1970 of a date with a time.
  static func microseconds(dateTime text: String) -> Int64? {
    let parts = text.split(separator: " ")
    guard parts.count == 2, let days = days(parts[0]), let time = microseconds(parts[1]) else { return nil }
    return days * 86_400_000_000 + time
  }
}

/// The text that MySQL shows for such numbers.
extension DebeziumTime {
  private static func padded(_ number: Int64, _ count: Int) -> String {
    let digits = "\(number.magnitude)"
    return String(repeating: "0", count: max(0, count - digits.count)) + digits
  }

  static func date(days: Int64) -> String {
    // Other numbers than dates must not overflow.
    let (year, month, day) = Timestamp.civil(days: min(max(days, -10_000_000), 10_000_000))
    return "\(padded(year, 4))-\(padded(month, 2))-\(padded(day, 2))"
  }

  static func time(microseconds: Int64, digits: Int = 6) -> String {
    let total = Int64(clamping: microseconds.magnitude)
    let seconds = total / 1_000_000
    let text = "\(padded(seconds / 3600, 2)):\(padded(seconds / 60 % 60, 2)):\(padded(seconds % 60, 2))"
    let fraction = digits == 0 ? "" : "." + padded(total % 1_000_000, 6).prefix(digits)
    return (microseconds < 0 ? "-" : "") + text + fraction
  }

  static func dateTime(microseconds: Int64, digits: Int) -> String {
    let day: Int64 = 86_400_000_000
    let days = microseconds >= 0 ? microseconds / day : (microseconds + 1) / day - 1
    return date(days: days) + " " + time(microseconds: microseconds &- days &* day, digits: digits)
  }
}
