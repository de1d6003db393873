/// A SeaweedFS TTL: a count of a unit, in two bytes. `3d` is three days, and a bare number means minutes.
public struct TimeToLive: Hashable, Sendable {
  /// Raw values are those on disk.
  public enum Unit: UInt8, Hashable, Sendable, CaseIterable {
    case minute = 1
    case hour, day, week, month, year

    /// A month has 30 days, a year 365.
    public var seconds: UInt64 {
      switch self {
      case .minute: 60
      case .hour: 3600
      case .day: 86400
      case .week: 7 * 86400
      case .month: 30 * 86400
      case .year: 365 * 86400
      }
    }

    var letter: Character {
      switch self {
      case .minute: "m"
      case .hour: "h"
      case .day: "d"
      case .week: "w"
      case .month: "M"
      case .year: "y"
      }
    }
  }

  /// 0 only for `none`, which never expires.
  public let count: UInt8
  public let unit: Unit

  public static let none = TimeToLive(count: 0, unit: .minute)

  public init(count: UInt8, unit: Unit) {
    self.count = count
    self.unit = count == 0 ? .minute : unit
  }

  /// Parses a TTL, in the largest unit that fits; `none` for invalid text.
  public init(parsing text: some StringProtocol) {
    do {
      self = try Self.parse(text)
    } catch {
      // Uploads with an invalid TTL are accepted and never expire; clients rely on it.
      self = .none
    }
  }

  /// Parses a TTL, in the largest unit that fits; `none` for an empty text or an unknown unit.
  public static func parse(_ text: some StringProtocol) throws(TimeToLiveError) -> TimeToLive {
    guard let last = text.last else { return .none }
    let isBare = last.isASCII && last.isNumber
    let digits = isBare ? text[...] : text.dropLast()
    guard let count = Int64(digits) else { throw .notANumber(String(digits)) }
    guard let unit = isBare ? .minute : Unit.allCases.first(where: { $0.letter == last }), count > 0 else {
      return .none
    }
    let (seconds, overflow) = UInt64(count).multipliedReportingOverflow(by: unit.seconds)
    return overflow ? .none : TimeToLive(fitting: seconds)
  }

  /// Chooses the largest unit that is exact, otherwise the smallest whose count fits a byte.
  private init(fitting seconds: UInt64) {
    for unit in [Unit.year, .month, .week, .day, .hour]
    where seconds % unit.seconds == 0 && seconds / unit.seconds < 256 {
      self.init(count: UInt8(seconds / unit.seconds), unit: unit)
      return
    }
    for unit in Unit.allCases where seconds / unit.seconds < 256 {
      self.init(count: UInt8(seconds / unit.seconds), unit: unit)
      return
    }
    self = .none
  }

  // MARK: Bytes

  /// Decodes the two bytes of a file. An unknown unit and a count of 0 mean `none`.
  public init(count: UInt8, unitByte: UInt8) {
    guard let unit = Unit(rawValue: unitByte) else {
      self = .none
      return
    }
    self.init(count: count, unit: unit)
  }

  /// The unit's byte in a file; 0 for `none`.
  public var unitByte: UInt8 { count == 0 ? 0 : unit.rawValue }

  /// The number in messages; 0 for `none`.
  public var wireValue: UInt32 { UInt32(count) << 8 | UInt32(unitByte) }

  /// 0 for `none`.
  public var seconds: UInt64 { UInt64(count) * unit.seconds }

  public var isNone: Bool { count == 0 }
}

extension TimeToLive: CustomStringConvertible {
  /// The canonical text, such as `3d`; empty for `none`.
  public var description: String { isNone ? "" : "\(count)\(unit.letter)" }
}

/// An invalid TTL. The text is that of SeaweedFS.
public enum TimeToLiveError: Error, Equatable, Sendable, CustomStringConvertible {
  /// The count is no integer.
  case notANumber(String)

  public var description: String {
    switch self {
    case .notANumber(let text): "strconv.Atoi: parsing \"\(text)\": invalid syntax"
    }
  }
}
