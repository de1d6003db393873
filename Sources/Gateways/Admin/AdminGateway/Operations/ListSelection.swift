import CommandLine
import Core
import Glibc
import JSON

/// The `filter` and the `order` of a list. Both name members of its items, and only compare them: nothing is executed.
struct ListSelection {
  static let filterBytesMaximum = 1024
  static let conditionsMaximum = 8
  /// Texts are ordered by their beginnings, because the last one of a page becomes part of the cursor.
  private static let orderedCharactersMaximum = 200

  private enum Comparison: String, CaseIterable {
    case unequal = "!="
    case atMost = "<="
    case atLeast = ">="
    case equal = "="
    case less = "<"
    case greater = ">"
    case containing = "~"
  }

  /// The place of an item in a list: the value by which the list is ordered, and the item's unique key.
  struct Place {
    let value: JSONValue
    let key: String
  }

  private var conditions: [(member: String, comparison: Comparison, operand: String)] = []
  private var order: (member: String, isDescending: Bool)?

  /// - Parameter members: returns the names of the members of an item.
  init(_ request: some PageRequest, members: () -> [String]) throws {
    func checked(_ name: Substring) throws -> String {
      if members().contains(where: { name == $0 || name.hasPrefix("\($0).") }) { return String(name) }
      throw CommandFailure(
        .usage, "the items of this list have no member \(Quoting.quoted(name.prefix(64)))",
        hint: "they have \(members().joined(separator: ", "))")
    }
    let filter = request.filter ?? ""
    let texts = filter.split(separator: ",")
    guard filter.utf8.count <= Self.filterBytesMaximum, texts.count <= Self.conditionsMaximum else {
      throw CommandFailure(
        .usage, "filter has at most \(Self.conditionsMaximum) conditions and \(Self.filterBytesMaximum) bytes"
      )
    }
    for text in texts {
      let name = text.prefix { !"!<>=~".contains($0) }
      let rest = text[name.endIndex...]
      guard let comparison = Comparison.allCases.first(where: { rest.hasPrefix($0.rawValue) }) else {
        throw CommandFailure(
          .usage, "the condition \(Quoting.quoted(text.prefix(64))) of filter compares nothing",
          hint: "write a member, one of = != < <= > >= ~, and a value, such as state=failed")
      }
      conditions.append((try checked(name), comparison, String(rest.dropFirst(comparison.rawValue.count))))
    }
    if let text = request.order, !text.isEmpty {
      order = (try checked(text.dropFirst(text.hasPrefix("-") ? 1 : 0)), text.hasPrefix("-"))
    }
  }

  var isOrdered: Bool { order != nil }
  var isFiltered: Bool { !conditions.isEmpty }

  /// True if the item with these members passes the filter.
  func admits(_ member: (String) throws -> JSONValue) rethrows -> Bool {
    try conditions.allSatisfy { Self.holds(try member($0.member), $0.comparison, $0.operand) }
  }

  /// The `value` of an item's place.
  func orderedValue(_ member: (String) throws -> JSONValue) rethrows -> JSONValue {
    guard let order else { return .null }
    let value = try member(order.member)
    switch value {
    case .null, .number: return value
    case .string(let text) where text.utf8.count <= Self.orderedCharactersMaximum: return value
    default: return .string(String(Self.text(of: value).prefix(Self.orderedCharactersMaximum)))
    }
  }

  func precedes(_ left: Place, _ right: Place) -> Bool {
    guard let order else { return left.key < right.key }
    let sign = Self.compare(left.value, right.value)
    return sign == 0 ? left.key < right.key : (sign > 0) == order.isDescending
  }

  // MARK: Cursors

  func cursor(after place: Place) -> String {
    isOrdered ? JSONValue.array([place.value, .string(place.key)]).text() : place.key
  }

  func place(ofCursor text: String) throws -> Place {
    guard isOrdered else { return Place(value: .null, key: text) }
    // The cursor of a list without an order is not JSON, and the message below covers that.
    guard let parts = try? JSONValue(parsing: text), !parts.hasTooManyMarks, let value = parts[0],
      let key = parts[1]?.string
    else {
      throw CommandFailure(.usage, "cursor is not the member next of an earlier page with this order")
    }
    return Place(value: value, key: key)
  }

  // MARK: Values

  /// A name with dots, such as `settings.partitions`, leads into objects. A member that they lack is null.
  static func member(_ name: String, of item: JSONValue) -> JSONValue {
    item[name] ?? name.split(separator: ".").reduce(item) { $0[String($1)] ?? .null }
  }

  private static func text(of value: JSONValue) -> String { value.string ?? value.text() }

  private static func holds(_ value: JSONValue, _ comparison: Comparison, _ operand: String) -> Bool {
    if case .containing = comparison, case .string(let text) = value { return contains(operand, in: text) }
    let number = value.number == nil ? nil : JSONNumber(operand)
    let sign =
      number.map { compare(value, .number($0)) } ?? compare(.string(text(of: value)), .string(operand))
    return switch comparison {
    case .equal: sign == 0
    case .unequal: sign != 0
    case _ where value == .null: false
    case .less: sign < 0
    case .atMost: sign <= 0
    case .greater: sign > 0
    case .atLeast: sign >= 0
    case .containing: contains(operand, in: text(of: value))
    }
  }

  /// Compares bytes, which is many times as fast as the search of `String`.
  private static func contains(_ part: String, in text: String) -> Bool {
    var part = part
    var text = text
    return part.withUTF8 { part in
      text.withUTF8 { text in
        guard let wanted = part.baseAddress, let first = part.first else { return true }
        guard let base = text.baseAddress, part.count <= text.count else { return false }
        return (0...text.count - part.count).contains {
          base[$0] == first && memcmp(base + $0, wanted, part.count) == 0
        }
      }
    }
  }

  /// Returns -1, 0 or 1. Null comes before numbers, and these before texts.
  private static func compare(_ left: JSONValue, _ right: JSONValue) -> Int {
    func sign<Value: Comparable>(_ left: Value, _ right: Value) -> Int {
      left < right ? -1 : left > right ? 1 : 0
    }
    switch (left, right) {
    case (.null, .null): return 0
    case (.number(let left), .number(let right)):
      if left == right { return 0 }
      if let left = left.int64, let right = right.int64 { return sign(left, right) }
      if let left = Int128(left.text), let right = Int128(right.text) { return sign(left, right) }
      return sign(Double(left.text) ?? 0, Double(right.text) ?? 0)
    case (.null, _): return -1
    case (_, .null): return 1
    case (.number, _): return -1
    case (_, .number): return 1
    case (.string(let left), .string(let right)): return sign(left, right)
    default: return sign(text(of: left), text(of: right))
    }
  }
}
