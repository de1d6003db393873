import Core
import Runtime

/// The type of a column, a parameter or an expression.
///
/// Both stores hold every type as one of SQLite's four types, and so compare and compute alike. A value gets
/// its usual form when it leaves the tables.
public enum ColumnType: Hashable, Sendable, CustomStringConvertible {
  case integer, real, text, blob
  /// Stored as 1 or 0.
  case boolean
  /// Stored as milliseconds since 1970, within `times`.
  case timestamptz
  /// Stored as milliseconds.
  case interval
  /// Stored as the number times ten to the power of `scale`.
  case numeric(precision: Int, scale: Int)
  /// Valid JSON without white space between its tokens, which can be copied into a line of a response.
  case json

  /// The number of digits that always fit in 64 bits.
  public static let precisionMaximum = 18
  /// The range of valid timestamps: the years 1 to 9999.
  public static var times: Range<Int64> { -62_135_596_800_000..<253_402_300_800_000 }

  /// The type of a computed number, which only its 64 bits limit.
  public static func wideNumeric(scale: Int) -> ColumnType {
    .numeric(precision: precisionMaximum + 1, scale: scale)
  }

  public static func powerOfTen(_ exponent: Int) -> Int64 {
    (0..<exponent).reduce(1) { power, _ in power * 10 }
  }

  /// The number of decimals; nil for other types than `numeric`.
  public var scale: Int? { if case .numeric(_, let scale) = self { scale } else { nil } }
  public var isNumber: Bool { self == .integer || self == .real || scale != nil }
  public var hasLength: Bool { self == .text || self == .blob || self == .json }

  public var description: String {
    switch self {
    case .integer: "integer"
    case .real: "real"
    case .text: "text"
    case .blob: "blob"
    case .boolean: "boolean"
    case .timestamptz: "timestamptz"
    case .interval: "interval"
    case .numeric(let precision, let scale): "numeric(\(precision),\(scale))"
    case .json: "json"
    }
  }

  /// The form of a value in filters, cursors and CSV; nil for NULL.
  public func plainText(of value: SQLValue) -> String? {
    switch value {
    case .null: nil
    case .integer(let number): plainText(of: number)
    case .real(let number): String(number == 0 ? 0 : number)
    case .text(let text): text
    case .bytes(let bytes): Base64.standard.encode(bytes.readable)
    }
  }

  public func plainText(of number: Int64) -> String {
    func padded(_ number: Int64, _ digits: Int = 2) -> Substring {
      String(Self.powerOfTen(digits) + number).dropFirst()
    }
    func magnitude(scale: Int) -> String {
      let (whole, fraction) = number.quotientAndRemainder(dividingBy: Self.powerOfTen(scale))
      return "\(whole.magnitude).\(padded(abs(fraction), scale))"
    }
    let sign = number < 0 ? "-" : ""
    switch self {
    case .boolean: return number == 0 ? "false" : "true"
    case .numeric(_, let scale) where scale > 0: return sign + magnitude(scale: scale)
    case .interval: return "PT\(sign)\(magnitude(scale: 3))S"
    case .timestamptz where Self.times.contains(number):
      let time = (number - Self.times.lowerBound) % 86_400_000
      let (year, month, day) = Timestamp.civil(days: (number - time) / 86_400_000)
      let hour = time / 3_600_000
      let minute = time / 60_000 % 60
      let second = time / 1000 % 60
      let clock = "\(padded(hour)):\(padded(minute)):\(padded(second)).\(padded(time % 1000, 3))"
      return "\(padded(year, 4))-\(padded(month))-\(padded(day))T\(clock)Z"
    default: return String(number)
    }
  }

  /// Returns an expression that converts a stored column to PostgreSQL's native type of the same name.
  func postgresValue(of column: String) -> String {
    switch self {
    case .integer, .real, .text, .blob: column
    case .boolean: "\(column) <> 0"
    // Seconds and milliseconds are converted separately, because floating point is exact only for the whole
    // seconds.
    case .timestamptz: "to_timestamp(\(column) / 1000) + \(column) % 1000 * interval '1 ms'"
    case .interval: "\(column) * interval '1 ms'"
    case .numeric(_, let scale): "(\(column) * 1e-\(scale))::\(self)"
    case .json: "\(column)::json"
    }
  }
}
