import Core
public import Database
import Glibc
import JSON
import Runtime

/// The type of a field. Values are converted here and not by the stores, which would disagree about many of them.
public enum FieldType: Hashable, Sendable, CustomStringConvertible {
  case text, integer, real, boolean, timestamptz, interval, date, blob, json
  case numeric(precision: Int, scale: Int, isRounded: Bool)

  static let money = numeric(precision: ColumnType.precisionMaximum, scale: 2, isRounded: false)
  static let examples: [FieldType] = [
    .text, .integer, money, .real, .boolean, .timestamptz, .interval, .date, .blob, .json,
  ]
  /// The units of time that have a fixed length, with their lengths in milliseconds.
  public static let intervalUnits: [String: Int64] = [
    "millisecond": 1, "second": 1000, "minute": 60_000, "hour": 3_600_000, "day": 86_400_000,
    "week": 604_800_000,
  ]

  /// The type of the values with which a column can be compared. A number may have more digits than the column.
  public init(_ type: ColumnType) {
    self =
      switch type {
      case .integer: .integer
      case .real: .real
      case .text: .text
      case .blob: .blob
      case .boolean: .boolean
      case .timestamptz: .timestamptz
      case .interval: .interval
      case .json: .json
      case .numeric(_, let scale):
        .numeric(precision: ColumnType.precisionMaximum + 1, scale: scale, isRounded: false)
      }
  }

  public var columnType: ColumnType {
    switch self {
    case .text, .date: .text
    case .integer: .integer
    case .real: .real
    case .blob: .blob
    case .boolean: .boolean
    case .timestamptz: .timestamptz
    case .interval: .interval
    case .json: .json
    case .numeric(let precision, let scale, _): .numeric(precision: precision, scale: scale)
    }
  }

  public var description: String {
    switch self {
    case .date: "date"
    case .numeric(_, _, isRounded: true): "\(columnType) rounded"
    default: columnType.description
    }
  }

  /// The values of this type, for errors.
  public var accepted: String {
    switch self {
    case .text: "text in UTF-8 without the character U+0000"
    case .integer: "an integer of at most 64 bits"
    case .numeric(let precision, let scale, let isRounded):
      "a number with at most \(precision - scale) digits before the point"
        + (isRounded ? "" : " and \(scale) decimals")
    case .real: "a finite number"
    case .boolean: "true or false"
    case .timestamptz, .date: "a date, a time in ISO 8601 with a zone, or milliseconds since 1970"
    case .interval: "an interval without months or years, such as 1 day 12 hours or PT90S"
    case .blob: "Base64"
    case .json: "JSON"
    }
  }

  /// Converts a URL parameter or a constant. A blob is given in Base64.
  public func value(of text: String, named name: String = "the value") throws(FieldError) -> SQLValue {
    var scratch = ByteBuffer()
    defer { withExtendedLifetime(scratch) {} }
    return try ByteBuffer(text).withReadableBytes { bytes throws(FieldError) in
      let raw = RawValue(self == .blob ? .string : .bytes, bytes)
      guard let value = convert(raw, scratch: &scratch) else { throw mismatch(of: raw, at: name) }
      return value.owned
    }
  }

  // MARK: Conversion

  /// Converts a raw value; nil if the value does not have this type. The result may point into `scratch`.
  func convert(_ raw: RawValue, scratch: inout ByteBuffer) -> FieldValue? {
    let text = raw.text
    if raw.isContainer { return self == .json ? .text(Self.compact(raw.written, in: &scratch)) : nil }
    switch self {
    case .text: return !text.hasZero && (raw.kind != .bytes || text.isUTF8) ? .text(text) : nil
    case .json:
      return raw.kind != .bytes || JSONIndex.isValid(text)
        ? .text(Self.compact(raw.written, in: &scratch)) : nil
    case .integer: return Self.integer(text).map { .integer($0) }
    case .numeric(let precision, let scale, let isRounded):
      guard let number = Self.decimal(text).flatMap({ Self.scaled($0, by: scale, isRounded: isRounded) }),
        number.magnitude / 10 < ColumnType.powerOfTen(precision - 1)
      else { return nil }
      return .integer(number)
    case .real:
      // SQLite stores -0.0 as 0, and PostgreSQL keeps the sign.
      return Self.real(text).map { .real($0 == 0 ? 0 : $0) }
    case .boolean:
      if raw.kind == .string { return nil }
      return text.equals("true") ? .integer(1) : text.equals("false") ? .integer(0) : nil
    case .interval: return Self.interval(text).map { .integer($0) }
    case .timestamptz: return Self.time(text).map { .integer($0) }
    case .date:
      return Self.time(text).map { .text(Self.date(of: $0, in: &scratch)) }
    case .blob:
      if raw.kind == .bytes { return .blob(text) }
      scratch.clear()
      guard raw.kind == .string,
        (try? Base64.lenient.decode(RawSpan(_unsafeBytes: text), into: &scratch)) != nil
      else { return nil }
      return .blob(scratch.unsafeBytes)
    }
  }

  /// The error for a value that `convert` has refused.
  func mismatch(of raw: RawValue, at path: String) -> FieldError {
    let expected = self == .text && raw.isContainer ? "text" : accepted
    let found = raw.kind == .array ? "an array, " : raw.kind == .object ? "an object, " : ""
    var error = FieldError(.type, "\(path) is \(found)not \(expected)")
    error.value = TerminalText.sanitized(String(decoding: raw.written.prefix(200), as: UTF8.self))
    return error
  }

  private static func integer(_ text: UnsafeRawBufferPointer) -> Int64? { decimal(text)?.exactInt64 }

  /// Parses a number in JSON's syntax, without white space around it.
  static func decimal(_ text: UnsafeRawBufferPointer) -> JSONDecimal? {
    guard let first = text.first, first > 0x20 else { return nil }
    let span = RawSpan(_unsafeBytes: text)
    do {
      var reader = try JSONReader(span)
      let number = try reader.readDecimal()
      return reader.offset == text.count ? number : nil
    } catch {
      return nil
    }
  }

  private static func real(_ text: UnsafeRawBufferPointer) -> Double? {
    guard let first = text.first, first > 0x20 else { return nil }
    let span = RawSpan(_unsafeBytes: text)
    do {
      var reader = try JSONReader(span)
      let number = try reader.readDouble()
      return reader.offset == text.count ? number : nil
    } catch {
      return nil
    }
  }

  /// Moves the decimal point without floating-point arithmetic. Halves are rounded away from zero.
  private static func scaled(_ number: JSONDecimal, by scale: Int, isRounded: Bool) -> Int64? {
    var magnitude = number.digits
    var exponent = number.exponent + scale
    // The digits that the parser has dropped must lie beyond the digit that decides the rounding.
    guard number.isExact || isRounded && exponent < 0 else { return nil }
    while exponent > 0 && magnitude != 0 {
      guard magnitude <= .max / 10 else { return nil }
      magnitude = magnitude * 10
      exponent = exponent - 1
    }
    while exponent < 0 && magnitude != 0 {
      let (quotient, digit) = magnitude.quotientAndRemainder(dividingBy: 10)
      guard digit == 0 || isRounded else { return nil }
      exponent += 1
      magnitude = exponent == 0 && digit >= 5 ? quotient + 1 : quotient
    }
    return Int64(exactly: number.isNegative ? -Int128(magnitude) : Int128(magnitude))
  }

  private static func time(_ text: UnsafeRawBufferPointer) -> Int64? {
    let parsed = TimeParser.parse(text, as: .iso8601) ?? TimeParser.parse(text, as: .date)
    let time = parsed.map { $0.seconds * 1000 + $0.nanoseconds / 1_000_000 } ?? integer(text)
    return time.flatMap { ColumnType.times.contains($0) ? $0 : nil }
  }

  private static func interval(_ text: UnsafeRawBufferPointer) -> Int64? {
    if text.starts(with: "PT".utf8), text.last == UInt8(ascii: "S") {
      return decimal(UnsafeRawBufferPointer(rebasing: text.dropFirst(2).dropLast())).flatMap {
        scaled($0, by: 3, isRounded: false)
      }
    }
    guard text.count <= 200 else { return nil }
    var words = String(decoding: text, as: UTF8.self).lowercased().split(separator: " ")[...]
    var total: Int128 = 0
    repeat {
      guard let count = words.popFirst().flatMap({ Int64($0) }), let unit = words.popFirst(),
        let length = intervalUnits[String(unit.hasSuffix("s") ? unit.dropLast() : unit)]
      else { return nil }
      total += Int128(count) * Int128(length)
    } while !words.isEmpty
    return Int64(exactly: total)
  }

  /// Removes the white space between the tokens of valid JSON.
  private static func compact(_ json: UnsafeRawBufferPointer, in buffer: inout ByteBuffer)
    -> UnsafeRawBufferPointer
  {
    buffer.clear()
    _ = buffer.withWritableBytes(minimum: json.count) { output in
      var count = 0
      var isInString = false
      var isEscaped = false
      for byte in json where isInString || byte > 0x20 {
        if byte == UInt8(ascii: "\""), !isEscaped { isInString.toggle() }
        isEscaped = byte == UInt8(ascii: "\\") && !isEscaped
        output[count] = byte
        count += 1
      }
      return count
    }
    return buffer.unsafeBytes
  }

  private static func date(of time: Int64, in buffer: inout ByteBuffer) -> UnsafeRawBufferPointer {
    let (days, rest) = time.quotientAndRemainder(dividingBy: 86_400_000)
    let (year, month, day) = Timestamp.civil(days: rest < 0 ? days - 1 : days)
    func append(twoDigits number: Int64) {
      buffer.append(UInt8(ascii: "0") + UInt8(number / 10))
      buffer.append(UInt8(ascii: "0") + UInt8(number % 10))
    }
    buffer.clear()
    append(twoDigits: year / 100)
    append(twoDigits: year % 100)
    buffer.append(UInt8(ascii: "-"))
    append(twoDigits: month)
    buffer.append(UInt8(ascii: "-"))
    append(twoDigits: day)
    return buffer.unsafeBytes
  }
}

/// A converted value whose bytes are borrowed.
enum FieldValue {
  case null
  case integer(Int64)
  case real(Double)
  case text(UnsafeRawBufferPointer)
  case blob(UnsafeRawBufferPointer)

  var owned: SQLValue {
    switch self {
    case .null: .null
    case .integer(let number): .integer(number)
    case .real(let number): .real(number)
    case .text(let bytes): .text(String(decoding: bytes, as: UTF8.self))
    case .blob(let bytes): .bytes(ByteBuffer(copying: bytes))
    }
  }
}

/// The reason why an event, or the arguments of a query, do not match a signature.
public struct FieldError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Kind: String, CaseIterable, Sendable {
    case unreadable, missing, type, limit
  }

  public var kind: Kind
  /// The description of the error. It contains nothing of the event's content, so it may be logged.
  public var message: String
  public var hint: String?
  /// The beginning of the refused value. Show it only to a user who may read the event.
  public var value: String?

  public init(_ kind: Kind, _ message: String, hint: String? = nil) {
    self.kind = kind
    self.message = message
    self.hint = hint
  }

  public var description: String { message }
}

extension UnsafeRawBufferPointer {
  static var empty: Self { Self(start: nil, count: 0) }

  init(_ literal: StaticString) { self.init(start: literal.utf8Start, count: literal.utf8CodeUnitCount) }

  var hasZero: Bool { baseAddress.map { memchr($0, 0, count) != nil } ?? false }
  var isUTF8: Bool { allSatisfy { $0 < 0x80 } || String(validating: self, as: UTF8.self) != nil }

  @inline(__always)
  func equals(_ other: Self) -> Bool {
    guard count == other.count else { return false }
    guard let left = baseAddress, let right = other.baseAddress else { return true }
    return memcmp(left, right, count) == 0
  }

  @inline(__always)
  func equals(_ literal: StaticString) -> Bool { equals(Self(literal)) }
}

extension ByteBuffer {
  /// The readable bytes. They are on the heap, so their address is valid until the buffer is changed or
  /// released.
  var unsafeBytes: UnsafeRawBufferPointer { withReadableBytes { $0 } }
}
