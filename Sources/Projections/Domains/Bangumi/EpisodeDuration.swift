/// The length of an episode as editors write it: `24m`, `1h2m`, `23:58`, `1:02:03`.
public enum EpisodeDuration {
  private static let units: [String: Double] = [
    "h": 3600, "m": 60, "s": 1, "ms": 1e-3, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ns": 1e-9,
  ]
  private static let secondsMaximum = 9e9

  /// Whole seconds; 0 for text that is no duration.
  public static func seconds(_ text: String) -> Int64 { clock(text) ?? units(text) ?? 0 }

  private static func clock(_ text: String) -> Int64? {
    let parts = text.split(separator: ":", omittingEmptySubsequences: false)
    guard parts.count == 2 || parts.count == 3 else { return nil }
    var numbers: [Int64] = []
    for part in parts {
      guard !part.isEmpty, part.utf8.allSatisfy({ (0x30...0x39).contains($0) }), let number = Int64(part),
        number < 1_000_000
      else { return nil }
      numbers.append(number)
    }
    guard numbers.suffix(2).allSatisfy({ $0 < 60 }) || numbers.count == 2 && numbers.allSatisfy({ $0 < 60 })
    else {
      return 0
    }
    return numbers.reduce(0) { $0 * 60 + $1 }
  }

  /// Numbers with units, as in the programming language Go.
  private static func units(_ text: String) -> Int64? {
    var rest = text[...]
    let isNegative = rest.first == "-"
    if isNegative || rest.first == "+" { rest.removeFirst() }
    if rest.isEmpty { return nil }
    var total = 0.0
    while !rest.isEmpty {
      let digits = rest.prefix { $0.isASCII && $0.isNumber || $0 == "." }
      rest = rest[digits.endIndex...]
      let unit = rest.prefix { !($0.isASCII && $0.isNumber) && $0 != "." }
      rest = rest[unit.endIndex...]
      guard let number = Double(digits), let scale = units[String(unit)] else { return nil }
      total += number * scale
    }
    guard total < secondsMaximum else { return nil }
    return Int64(isNegative ? -total : total)
  }
}
