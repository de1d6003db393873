public import Core

extension Timestamp: CustomStringConvertible {
  /// RFC 3339 in UTC with microseconds: `2026-03-01T12:34:56.123456Z`.
  public var description: String {
    var text = ByteBuffer(capacity: Self.rfc3339Bytes)
    append(to: &text)
    return text.withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }

  private static var rfc3339Bytes: Int { 27 }

  public func append(to buffer: inout ByteBuffer) {
    let microseconds = Self.floorDivide(nanoseconds, 1000)
    let seconds = Self.floorDivide(microseconds, 1_000_000)
    let days = Self.floorDivide(seconds, 86_400)
    let second = seconds - days * 86_400
    let (year, month, day) = Self.civil(days: days)
    _ = buffer.withWritableBytes(minimum: Self.rfc3339Bytes) { bytes in
      func put(_ value: Int64, _ digits: Int, at offset: Int, then separator: UInt8) {
        var rest = value
        for index in (0..<digits).reversed() {
          bytes[offset + index] = 0x30 + UInt8(truncatingIfNeeded: rest % 10)
          rest /= 10
        }
        bytes[offset + digits] = separator
      }
      // 64 bits of nanoseconds cover 1677 to 2262, so the year has four digits.
      put(year, 4, at: 0, then: UInt8(ascii: "-"))
      put(month, 2, at: 5, then: UInt8(ascii: "-"))
      put(day, 2, at: 8, then: UInt8(ascii: "T"))
      put(second / 3600, 2, at: 11, then: UInt8(ascii: ":"))
      put(second / 60 % 60, 2, at: 14, then: UInt8(ascii: ":"))
      put(second % 60, 2, at: 17, then: UInt8(ascii: "."))
      put(microseconds - seconds * 1_000_000, 6, at: 20, then: UInt8(ascii: "Z"))
      return Self.rfc3339Bytes
    }
  }

  /// Converts days since 1970-01-01 to a Gregorian date. Years start in March, so that the leap day is the
  /// last, and are counted in eras of 400 years, whose length is constant.
  public static func civil(days: Int64) -> (year: Int64, month: Int64, day: Int64) {
    let sinceEra = days + 719_468
    let era = floorDivide(sinceEra, 146_097)
    let dayOfEra = sinceEra - era * 146_097
    let yearOfEra = (dayOfEra - dayOfEra / 1460 + dayOfEra / 36_524 - dayOfEra / 146_096) / 365
    let dayOfYear = dayOfEra - (365 * yearOfEra + yearOfEra / 4 - yearOfEra / 100)
    let marchMonth = (5 * dayOfYear + 2) / 153
    let day = dayOfYear - (153 * marchMonth + 2) / 5 + 1
    let month = marchMonth < 10 ? marchMonth + 3 : marchMonth - 9
    return (yearOfEra + era * 400 + (month <= 2 ? 1 : 0), month, day)
  }
}

extension Timestamp {
  /// Parses RFC 3339: `2026-03-01T12:34:56Z`, with any fraction and offset: `2026-03-01T13:34:56.5+01:00`.
  /// Returns nil for anything else, and for dates outside 1677 to 2262.
  public init?(rfc3339 text: String) {
    var text = text
    guard let time = text.withUTF8({ TimeParser.parse(UnsafeRawBufferPointer($0), as: .rfc3339) }) else {
      return nil
    }
    self.init(seconds: time.seconds, nanoseconds: time.nanoseconds)
  }

  /// The days from 1970-01-01 to a Gregorian date: the inverse of `civil(days:)`.
  public static func days(year: Int64, month: Int64, day: Int64) -> Int64 {
    let marchYear = month <= 2 ? year - 1 : year
    let era = floorDivide(marchYear, 400)
    let yearOfEra = marchYear - era * 400
    let dayOfYear = (153 * (month > 2 ? month - 3 : month + 9) + 2) / 5 + day - 1
    return era * 146_097 + yearOfEra * 365 + yearOfEra / 4 - yearOfEra / 100 + dayOfYear - 719_468
  }
}

/// A parser of dates and times in the years 0 to 9999. It does not allocate.
public struct TimeParser {
  public enum Format {
    case rfc3339
    /// RFC 3339, and also a space in place of `T`, a time without seconds, `24:00`, and the offsets `+01` and `+0100`.
    case iso8601
    /// A date without a time, which stands for its midnight in UTC.
    case date
  }

  private let text: UnsafeRawBufferPointer
  private let isLenient: Bool
  private var position = 0

  /// Returns the time since 1970; nil if the text has another format, or the time does not exist.
  public static func parse(_ text: UnsafeRawBufferPointer, as format: Format) -> (
    seconds: Int64, nanoseconds: Int64
  )? {
    var parser = TimeParser(text, isLenient: format == .iso8601)
    guard let days = parser.date(), let (seconds, nanoseconds) = format == .date ? (0, 0) : parser.time(),
      parser.position == text.count
    else { return nil }
    return (days * 86_400 + seconds, nanoseconds)
  }

  private init(_ text: UnsafeRawBufferPointer, isLenient: Bool) {
    self.text = text
    self.isLenient = isLenient
  }

  private mutating func date() -> Int64? {
    guard let year = digits(4), skip("-"), let month = digits(2), skip("-"), let day = digits(2) else {
      return nil
    }
    let days = Timestamp.days(year: year, month: month, day: day)
    // A date that does not exist converts back to another one.
    return Timestamp.civil(days: days) == (year, month, day) ? days : nil
  }

  /// Parses a time with its offset, as seconds and nanoseconds since the date's midnight in UTC.
  private mutating func time() -> (Int64, Int64)? {
    guard skip("T") || isLenient && skip(" "), let hour = digits(2), skip(":"), let minute = digits(2),
      minute < 60
    else { return nil }
    var seconds = hour * 3600 + minute * 60
    var nanoseconds = Int64(0)
    if skip(":") {
      guard let second = digits(2), second < 60, let fraction = fraction() else { return nil }
      seconds = seconds + second
      nanoseconds = fraction
    } else if !isLenient {
      return nil
    }
    guard hour < 24 || isLenient && seconds == 86_400 && nanoseconds == 0, let offset = offset() else {
      return nil
    }
    return (seconds - offset, nanoseconds)
  }

  /// Parses a fraction of one to nine digits as nanoseconds; zero without a decimal point.
  private mutating func fraction() -> Int64? {
    guard skip(".") else { return 0 }
    var value: Int64 = 0
    var scale: Int64 = 1_000_000_000
    while scale > 1, let digit = digits(1) {
      scale /= 10
      value += digit * scale
    }
    return scale < 1_000_000_000 ? value : nil
  }

  /// Parses `Z` or `±hh:mm` as seconds east of UTC.
  private mutating func offset() -> Int64? {
    if skip("Z") { return 0 }
    let isWest = skip("-")
    guard isWest || skip("+"), let hours = digits(2), hours < 24 else { return nil }
    let minutes: Int64? = if skip(":") { digits(2) } else if isLenient { digits(2) ?? 0 } else { nil }
    guard let minutes, minutes < 60 else { return nil }
    return (isWest ? -1 : 1) * (hours * 3600 + minutes * 60)
  }

  private mutating func skip(_ separator: Unicode.Scalar) -> Bool {
    guard position < text.count, text[position] == UInt8(ascii: separator) else { return false }
    position += 1
    return true
  }

  private mutating func digits(_ count: Int) -> Int64? {
    guard count <= text.count - position else { return nil }
    var value: Int64 = 0
    for index in position..<position + count {
      let digit = text[index] &- UInt8(ascii: "0")
      guard digit < 10 else { return nil }
      value = value * 10 + Int64(digit)
    }
    position += count
    return value
  }
}
