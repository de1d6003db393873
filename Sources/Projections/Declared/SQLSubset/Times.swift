import Database
import EventFields

/// A date as an expression for its number of days since Monday, 1 January of the year 1.
///
/// The calendar repeats itself every 400 years. The databases are asked only about the cycle that begins in 2001, because they
/// disagree about early years.
private struct Day {
  static let milliseconds: Int64 = 86_400_000
  /// The milliseconds from the year 1 to 1970. Adding them makes every time positive, so that a division rounds down.
  static let epoch = -ColumnType.times.lowerBound
  private static let cycle = 146_097
  private static let first = SQL(sqlite: "2451910.5", postgres: "date '2001-01-01'")

  let number: SQL

  init(number: SQL) { self.number = "(\(number))" }
  init(of time: SQL) { number = "(\(time) + \(Self.epoch)) / \(Self.milliseconds)" }

  var midnight: SQL { "\(number) * \(Self.milliseconds) - \(Self.epoch)" }
  var year: SQL { "\(field("%Y", "year")) - 2000 + \(number) / \(Self.cycle) * 400" }
  var month: SQL { field("%m", "month") }
  var ofMonth: SQL { field("%d", "day") }
  var ofYear: SQL { field("%j", "doy") }
  /// In ISO 8601, a week belongs to the year of its Thursday.
  var thursday: Day { Day(number: "\(number) / 7 * 7 + 3") }

  /// The number of the first day of a month, counted from the month of this day.
  func startOfMonth(plus months: SQL) -> SQL {
    let inCycle = SQL(
      sqlite:
        "CAST(julianday(\(date), 'start of month', (\(months)) || ' months') - \(Self.first) AS INTEGER)",
      postgres:
        "((pg_catalog.date_trunc('month', \(date)) + (\(months)) * interval '1 month')::date - \(Self.first))"
    )
    return "\(inCycle) + \(number) / \(Self.cycle) * \(Self.cycle)"
  }

  private var date: SQL {
    let days: SQL = "\(number) % \(Self.cycle)"
    return SQL(sqlite: "\(days) + \(Self.first)", postgres: "((\(days))::int + \(Self.first))::timestamp")
  }

  private func field(_ code: SQL, _ name: SQL) -> SQL {
    SQL(
      sqlite: "CAST(strftime('\(code)', \(date)) AS INTEGER)",
      postgres: "pg_catalog.date_part('\(name)', \(date))::bigint")
  }
}

// Times and intervals, all in UTC.
extension Translator {
  private static let monthsMaximum: Int64 = 12_000

  /// Translates an operation with a time or an interval.
  func timeArithmetic(_ left: Value, _ symbol: String, _ right: Value, at node: SyntaxNode)
    throws(SourceError) -> Value
  {
    let type: ColumnType =
      switch (left.type, symbol, right.type) {
      case (.timestamptz?, "+", .interval?), (.timestamptz?, "-", .interval?),
        (.interval?, "+", .timestamptz?):
        .timestamptz
      case (.timestamptz?, "-", .timestamptz?), (.interval?, "+", .interval?), (.interval?, "-", .interval?),
        (.interval?, "*", .integer?), (.integer?, "*", .interval?), (.interval?, "/", .integer?):
        .interval
      default:
        throw node.error(
          "there is no operation \(left.type?.description ?? "null") \(symbol) \(right.type?.description ?? "null")",
          hint: "write t + interval '1 hour', n * interval '1 day' or date_trunc('hour', t)")
      }
    let result = try arithmetic(left.retyped(.integer), symbol, right.retyped(.integer), at: node)
    if type == .interval { return result.retyped(type) }
    try charge(2 * (left.weight + right.weight), at: node)
    return time(result.sql)
  }

  private func time(_ milliseconds: SQL) -> Value {
    ranged(
      milliseconds, .timestamptz,
      if: "\(milliseconds) BETWEEN \(ColumnType.times.lowerBound) AND \(ColumnType.times.upperBound - 1)")
  }

  /// Translates `t + interval '3 months'`, whose interval has no fixed length. Returns nil for other operations.
  func addingMonths(_ node: SyntaxNode, _ symbol: String) throws(SourceError) -> Value? {
    guard symbol == "+" || symbol == "-", let left = node["lexpr"], let right = node["rexpr"],
      try right["typeName"].map(ColumnType.init) == .interval,
      let words = right["arg"]?["sval"]?.string("sval").lowercased().split(separator: " "), words.count == 2,
      let count = Int32(words[0]), let unit = ["month": 1, "months": 1, "year": 12, "years": 12][words[1]]
    else { return nil }
    let months = Int64(count) * Int64(symbol == "-" ? -unit : unit)
    guard abs(months) <= Self.monthsMaximum else {
      throw right.error("an interval has at most \(Self.monthsMaximum) months")
    }
    let start = try repeating(require(expression(left), .timestamptz, at: left), times: 18, at: node)
    let day = Day(of: start)
    // A month after 31 January is the last day of February.
    let next = SQL.call(
      "min", postgres: "int8smaller",
      ["\(day.startOfMonth(plus: "\(months)")) + \(day.ofMonth)", day.startOfMonth(plus: "\(months + 1)")])
    return time("\(Day(number: "\(next) - 1").midnight) + (\(start) + \(Day.epoch)) % \(Day.milliseconds)")
  }

  func timeFunction(_ name: String, _ values: [Value], at node: SyntaxNode) throws(SourceError) -> Value {
    func argument(_ index: Int, _ type: ColumnType) throws(SourceError) -> Value {
      try require(values[index], type, as: "argument \(index + 1) of \(name)", at: node)
    }
    switch name {
    case "to_timestamp": return time(try repeating(argument(0, .wideNumeric(scale: 3)), times: 3, at: node))
    case "to_char":
      return try format(
        argument(0, .timestamptz), as: constantText(values[1], as: "the format", at: node), at: node)
    case "date_bin":
      guard case .integer(let length)? = try argument(0, .interval).constant,
        (1...Day.epoch).contains(length),
        case .integer(let origin)? = try argument(2, .timestamptz).constant
      else { throw node.error("date_bin needs a constant interval above zero, and a constant origin") }
      let value = try argument(1, .timestamptz)
      let shift = Day.epoch + length - (origin + Day.epoch) % length
      let start: SQL = "(\(value.sql) + \(shift)) / \(length) * \(length) - \(shift)"
      return Value(.call("max", postgres: "int8larger", [start, "\(-Day.epoch)"]), .timestamptz, of: [value])
    default:
      let unit = try constantText(values[0], as: "the unit", at: node).lowercased()
      if name == "extract", unit == "epoch" {
        return try argument(1, values[1].type == .interval ? .interval : .timestamptz).retyped(
          .wideNumeric(scale: 3))
      }
      let value = try argument(1, .timestamptz)
      let time = try repeating(value, times: 3, at: node)
      let formulas = name == "extract" ? Self.fields(of: time) : Self.starts(of: time)
      guard let sql = formulas[unit] else {
        throw node.unknown("\(name) has no such unit", unit, among: formulas.keys.sorted())
      }
      return Value(
        "(\(sql))", name != "extract" ? .timestamptz : unit == "second" ? .wideNumeric(scale: 3) : .integer,
        of: [value])
    }
  }

  private static func starts(of time: SQL) -> [String: SQL] {
    let day = Day(of: time)
    var starts = FieldType.intervalUnits.mapValues { length -> SQL in
      "(\(time) + \(Day.epoch)) / \(length) * \(length) - \(Day.epoch)"
    }
    starts["month"] = Day(number: "\(day.number) + 1 - \(day.ofMonth)").midnight
    starts["quarter"] = Day(number: day.startOfMonth(plus: "(1 - \(day.month)) % 3")).midnight
    starts["year"] = Day(number: "\(day.number) + 1 - \(day.ofYear)").midnight
    return starts
  }

  /// The seconds are in thousandths.
  private static func fields(of time: SQL) -> [String: SQL] {
    let day: Day = Day(of: time)
    let elapsed: SQL = "(\(time) + \(Day.epoch))"
    return [
      "year": day.year, "quarter": "(\(day.month) + 2) / 3", "month": day.month, "day": day.ofMonth,
      "doy": day.ofYear,
      "isoyear": day.thursday.year, "week": "(\(day.thursday.ofYear) + 6) / 7",
      "dow": "(\(day.number) + 1) % 7",
      "isodow": "\(day.number) % 7 + 1", "hour": "\(elapsed) / 3600000 % 24",
      "minute": "\(elapsed) / 60000 % 60",
      "second": "\(elapsed) % 60000",
    ]
  }

  private static let patterns: [(code: String, field: String, part: SQL, digits: Int)] = [
    ("YYYY", "year", "", 4), ("MM", "month", "", 2), ("DD", "day", "", 2), ("HH24", "hour", "", 2),
    ("MI", "minute", "", 2),
    ("SS", "second", " / 1000", 2), ("MS", "second", " % 1000", 3),
  ]

  func format(_ time: Value, as pattern: String, at node: SyntaxNode) throws(SourceError) -> Value {
    let fields = Self.fields(of: time.sql)
    let invalid = node.error(
      "a format has some of \(Self.patterns.map(\.code).joined(separator: ", ")), and other letters only in double quotes"
    )
    var rest = pattern[...]
    var parts = [SQL]()
    var isQuoted = false
    var count = 0
    while let next = rest.first {
      if !isQuoted, let known = Self.patterns.first(where: { rest.hasPrefix($0.code) }),
        var field = fields[known.field]
      {
        field += known.part
        parts.append(field.digits(count: known.digits))
        rest.removeFirst(known.code.count)
        count += 1
        continue
      }
      guard isQuoted || !next.isLetter else { throw invalid }
      if next == "\"" { isQuoted.toggle() } else { parts.append(SQL(string: String(next))) }
      rest.removeFirst()
    }
    guard count > 0 else { throw invalid }
    try charge(2 * count * time.weight, at: node)
    return Value(joining: parts, .text, of: [time])
  }
}
