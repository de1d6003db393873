public import Core
import Runtime

/// Dates in HTTP fields: `Sun, 06 Nov 1994 08:49:37 GMT` (RFC 9110 section 5.6.7).
public enum HTTPDate {
  /// The length of a formatted date.
  public static let bytes = 29

  /// Appends a date given in seconds since 1970.
  public static func append(seconds: Int64, to buffer: inout ByteBuffer) {
    // The format has four-digit years only; a clock outside them is wrong anyway.
    let seconds = min(max(seconds, -62_135_596_800), 253_402_300_799)
    let days = Int((seconds >= 0 ? seconds : seconds - 86_399) / 86_400)
    let second = Int(seconds - Int64(days) * 86_400)
    let date = Timestamp.civil(days: Int64(days))
    let year = Int(date.year)
    let month = Int(date.month)
    let day = Int(date.day)
    let weekday = ((days + 4) % 7 + 7) % 7
    _ = buffer.withWritableBytes(minimum: bytes) { output in
      func put(_ text: StaticString, _ part: Int, at offset: Int) {
        for index in 0..<3 { output[offset + index] = text.utf8Start[part * 3 + index] }
      }
      func put(_ value: Int, at offset: Int, then separator: UInt8) {
        output[offset] = 0x30 + UInt8(truncatingIfNeeded: value / 10)
        output[offset + 1] = 0x30 + UInt8(truncatingIfNeeded: value % 10)
        output[offset + 2] = separator
      }
      put("SunMonTueWedThuFriSat", weekday, at: 0)
      output[3] = UInt8(ascii: ",")
      output[4] = UInt8(ascii: " ")
      put(day, at: 5, then: UInt8(ascii: " "))
      put("JanFebMarAprMayJunJulAugSepOctNovDec", month - 1, at: 8)
      output[11] = UInt8(ascii: " ")
      put(year / 100, at: 12, then: 0)
      put(year % 100, at: 14, then: UInt8(ascii: " "))
      put(second / 3600, at: 17, then: UInt8(ascii: ":"))
      put(second / 60 % 60, at: 20, then: UInt8(ascii: ":"))
      put(second % 60, at: 23, then: UInt8(ascii: " "))
      put("GMT", 0, at: 26)
      return bytes
    }
  }
}

extension HTTPDate {
  /// Parses a date in any of the three forms of RFC 9110 section 5.6.7 into seconds since 1970.
  ///
  /// - Parameters:
  ///   - text: `Sun, 06 Nov 1994 08:49:37 GMT`, `Sunday, 06-Nov-94 08:49:37 GMT` or `Sun Nov  6 08:49:37
  ///     1994`.
  ///   - now: seconds since 1970; resolves two-digit years, which are at most 50 years in the future.
  public static func parse(_ text: String, now: Int64) -> Int64? {
    var scanner = FieldScanner(text)
    guard let name = scanner.take(while: isLetter) else { return nil }
    let date: Int64?
    if longWeekdays.contains(name) {
      date = obsoleteDate(&scanner, now)
    } else if weekdays.contains(name) {
      date = scanner.next == UInt8(ascii: ",") ? fixedDate(&scanner) : asctimeDate(&scanner)
    } else {
      return nil
    }
    return scanner.isAtEnd ? date : nil
  }

  public static func text(seconds: Int64) -> String {
    var buffer = ByteBuffer(capacity: bytes)
    append(seconds: seconds, to: &buffer)
    return buffer.withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }

  private static let weekdays = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"]
  private static let longWeekdays = [
    "Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday",
  ]
  private static let months = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
  ]

  private static func isLetter(_ byte: UInt8) -> Bool { (byte | 0x20) &- 0x61 < 26 }

  /// `, 06 Nov 1994 08:49:37 GMT`
  private static func fixedDate(_ scanner: inout FieldScanner) -> Int64? {
    guard scanner.take(","), scanner.take(" "), let day = digits(2, &scanner), scanner.take(" "),
      let month = month(&scanner), scanner.take(" "), let year = digits(4, &scanner), scanner.take(" "),
      let time = time(&scanner), takeZone(&scanner)
    else { return nil }
    return seconds(year, month, day, time)
  }

  /// `, 06-Nov-94 08:49:37 GMT`
  private static func obsoleteDate(_ scanner: inout FieldScanner, _ now: Int64) -> Int64? {
    guard scanner.take(","), scanner.take(" "), let day = digits(2, &scanner), scanner.take("-"),
      let month = month(&scanner), scanner.take("-"), let short = digits(2, &scanner), scanner.take(" "),
      let time = time(&scanner), takeZone(&scanner)
    else { return nil }
    // An approximation of the current year is enough: the rule is about half a century.
    let thisYear = 1970 + Int(max(0, min(now, 253_402_300_799)) / 31_556_952)
    var year = thisYear - thisYear % 100 + short
    if year > thisYear + 50 { year -= 100 }
    if year <= thisYear - 50 { year += 100 }
    return seconds(year, month, day, time)
  }

  /// ` Nov  6 08:49:37 1994`
  private static func asctimeDate(_ scanner: inout FieldScanner) -> Int64? {
    guard scanner.take(" "), let month = month(&scanner), scanner.take(" ") else { return nil }
    guard let day = scanner.take(" ") ? digits(1, &scanner) : digits(2, &scanner), scanner.take(" "),
      let time = time(&scanner), scanner.take(" "), let year = digits(4, &scanner)
    else { return nil }
    return seconds(year, month, day, time)
  }

  private static func digits(_ count: Int, _ scanner: inout FieldScanner) -> Int? {
    var value = 0
    for _ in 0..<count {
      guard let byte = scanner.next, HTTPByte.isDigit(byte) else { return nil }
      _ = scanner.take(Unicode.Scalar(byte))
      value = value * 10 + Int(byte - 0x30)
    }
    return value
  }

  private static func month(_ scanner: inout FieldScanner) -> Int? {
    scanner.take(while: isLetter).flatMap(months.firstIndex).map { $0 + 1 }
  }

  /// Seconds since midnight. A leap second, `:60`, is accepted.
  private static func time(_ scanner: inout FieldScanner) -> Int64? {
    guard let hour = digits(2, &scanner), hour < 24, scanner.take(":"), let minute = digits(2, &scanner),
      minute < 60, scanner.take(":"), let second = digits(2, &scanner), second <= 60
    else { return nil }
    return Int64(hour * 3600 + minute * 60 + second)
  }

  private static func takeZone(_ scanner: inout FieldScanner) -> Bool {
    scanner.take(" ") && scanner.take("G") && scanner.take("M") && scanner.take("T")
  }

  private static func seconds(_ year: Int, _ month: Int, _ day: Int, _ time: Int64) -> Int64? {
    let isLeap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
    let lengths = [31, isLeap ? 29 : 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
    guard year >= 1, day >= 1, day <= lengths[month - 1] else { return nil }
    return Timestamp.days(year: Int64(year), month: Int64(month), day: Int64(day)) * 86_400 + time
  }
}
