import Core
import Runtime

/// A date, a time, or both, as MySQL prints them: also the zero date, and times of several hundred hours.
struct TemporalValue {
  var isNegative = false
  var year = 0
  var month = 0
  var day = 0
  var hour = 0
  var minute = 0
  var second = 0
  var microsecond = 0

  // MARK: Binary forms

  /// DATE: three bytes.
  init(date bits: UInt64) {
    day = Int(bits & 31)
    month = Int(bits >> 5 & 15)
    year = Int(bits >> 9)
  }

  /// The integer of DATETIME: year and month, day, hour, minute and second in 17, 5, 5, 6 and 6 bits.
  init(dateTime bits: UInt64, microsecond: Int) {
    let months = Int(bits >> 22 & 0x1_ffff)
    year = months / 13
    month = months % 13
    day = Int(bits >> 17 & 31)
    hour = Int(bits >> 12 & 31)
    minute = Int(bits >> 6 & 63)
    second = Int(bits & 63)
    self.microsecond = microsecond
  }

  /// The integer of TIME with microseconds: hours, minutes and seconds in 10, 6 and 6 bits above 24 bits of microseconds.
  init(time packed: Int64) {
    isNegative = packed < 0
    let bits = packed.magnitude
    hour = Int(bits >> 36 & 0x3ff)
    minute = Int(bits >> 30 & 63)
    second = Int(bits >> 24 & 63)
    microsecond = Int(bits & 0xff_ffff)
  }

  /// Seconds since 1970, in UTC; zero stands for the zero date.
  init(timestamp seconds: Int64, microsecond: Int) {
    self.microsecond = microsecond
    if seconds == 0 && microsecond == 0 { return }
    let days = seconds / 86_400
    let time = Int(seconds % 86_400)
    hour = time / 3600
    minute = time / 60 % 60
    second = time % 60
    let date = Timestamp.civil(days: days)
    year = Int(date.year)
    month = Int(date.month)
    day = Int(date.day)
  }

  // MARK: Text

  /// Appends a CBOR text string.
  func append(to sink: inout ByteSink, hasDate: Bool, hasTime: Bool, fractionDigits: Int = 0) {
    // The head of a text of up to 27 bytes may take two.
    sink.reserve(32)
    let head = sink.count
    sink.put(0)
    if isNegative { sink.put(UInt8(ascii: "-")) }
    if hasDate {
      sink.putDigits(year, 4)
      sink.put(UInt8(ascii: "-"))
      sink.putDigits(month, 2)
      sink.put(UInt8(ascii: "-"))
      sink.putDigits(day, 2)
      if hasTime { sink.put(UInt8(ascii: " ")) }
    }
    if hasTime {
      sink.putDigits(hour, hour < 100 ? 2 : 3)
      sink.put(UInt8(ascii: ":"))
      sink.putDigits(minute, 2)
      sink.put(UInt8(ascii: ":"))
      sink.putDigits(second, 2)
      if fractionDigits > 0 {
        sink.put(UInt8(ascii: "."))
        sink.putDigits(microsecond / Self.powersOfTen[6 - fractionDigits], fractionDigits)
      }
    }
    sink.completeText(from: head)
  }

  private static let powersOfTen = [1, 10, 100, 1000, 10_000, 100_000, 1_000_000]
}

extension ByteSink {
  /// Writes a number with leading zeros.
  @inline(__always)
  mutating func putDigits(_ value: Int, _ digits: Int) {
    var remaining = UInt32(truncatingIfNeeded: value)
    let target = cursorForWriting
    var index = digits - 1
    while index >= 0 {
      target.storeBytes(
        of: UInt8(ascii: "0") &+ UInt8(truncatingIfNeeded: remaining % 10), toByteOffset: index,
        as: UInt8.self)
      remaining /= 10
      index -= 1
    }
    advance(digits)
  }

  /// Completes a short text, for whose head one byte was written at `head`. One more byte is reserved.
  mutating func completeText(from head: Int) {
    let count = self.count - head - 1
    if count < 24 {
      withWrittenBytes { $0[head] = 0x60 | UInt8(count) }
      return
    }
    put(0)
    withWrittenBytes { bytes in
      for index in stride(from: bytes.count - 1, to: head + 1, by: -1) { bytes[index] = bytes[index - 1] }
      bytes[head] = 0x78
      bytes[head + 1] = UInt8(count)
    }
  }
}

/// MySQL's binary decimals: nine digits in four bytes, fewer in fewer, most significant first, with the sign in the first bit.
struct BinaryDecimal {
  let precision: Int
  let scale: Int

  private static let bytesOfDigits = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4]

  var byteCount: Int {
    let integral = precision - scale
    return integral / 9 * 4 + Self.bytesOfDigits[integral % 9] + scale / 9 * 4 + Self.bytesOfDigits[scale % 9]
  }

  /// Appends the digits, without leading zeros: -0.50 for a scale of 2.
  func append(_ bytes: UnsafeRawBufferPointer, to text: inout [UInt8]) {
    guard let first = bytes.first else { return }
    let isNegative = first & 0x80 == 0
    let mask: UInt8 = isNegative ? 0xff : 0
    var position = 0
    func take(_ digits: Int) -> UInt32 {
      var value: UInt32 = 0
      for _ in 0..<Self.bytesOfDigits[digits] {
        var byte = bytes[position] ^ mask
        if position == 0 { byte ^= 0x80 }
        value = value << 8 | UInt32(byte)
        position += 1
      }
      return value
    }
    if isNegative { text.append(UInt8(ascii: "-")) }
    let start = text.count
    func append(_ value: UInt32, _ digits: Int) {
      var divisor: UInt32 = (1..<max(digits, 1)).reduce(1) { value, _ in value * 10 }
      for _ in 0..<digits {
        let digit = UInt8(value / divisor % 10)
        // No zeros at the beginning.
        if digit > 0 || text.count > start { text.append(UInt8(ascii: "0") + digit) }
        divisor /= 10
      }
    }
    let integral = precision - scale
    append(take(integral % 9), integral % 9)
    for _ in 0..<integral / 9 { append(take(9), 9) }
    if text.count == start { text.append(UInt8(ascii: "0")) }
    if scale == 0 { return }
    text.append(UInt8(ascii: "."))
    for _ in 0..<scale / 9 { append(take(9), 9) }
    append(take(scale % 9), scale % 9)
  }
}
