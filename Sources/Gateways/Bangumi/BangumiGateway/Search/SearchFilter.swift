import Bangumi
import HTTP

/// The filter of a search: all lists must match, by one of their conditions each.
struct SearchFilter {
  typealias Query = DocumentIndex.Query

  /// The limit for each member of a filter. Every value costs a pass over all documents.
  fileprivate static let valuesMaximum = 20

  struct Condition {
    /// In the language of Meilisearch.
    let expression: String
    let condition: Query.Condition
  }

  private(set) var conditions: [[Condition]] = []

  var expressions: [[String]] { conditions.map { $0.map(\.expression) } }

  private mutating func add(_ expression: String, _ condition: Query.Condition) {
    conditions.append([Condition(expression: expression, condition: condition)])
  }

  private mutating func add(flag attribute: String, _ value: Bool) {
    add("\(attribute) = \(value)", .number(attribute: attribute, .equal, value ? 1 : 0))
  }

  private mutating func add(_ attribute: String, text: String) {
    add("\(attribute) = \(Self.quoted(text))", .text(attribute: attribute, text))
  }

  /// - Parameter allowsNSFW: true if the user may see NSFW entries.
  static func subjects(_ members: RequestBody, allowsNSFW: Bool) throws(HTTPError) -> SearchFilter {
    var filter = SearchFilter()
    for text in try members.conditions("air_date") {
      let (comparison, date) = try date(text)
      filter.add("date \(comparison.rawValue) \(date)", .number(attribute: "date", comparison, Double(date)))
    }
    let types = try members.numbers("type", countMaximum: valuesMaximum, in: 0...255)
    if !types.isEmpty {
      filter.conditions.append(
        types.map { type in
          Condition(expression: "type = \(type)", condition: .number(attribute: "type", .equal, Double(type)))
        })
    }
    let isNSFW = try members.flag("nsfw")
    if !allowsNSFW || isNSFW == false { filter.add(flag: "nsfw", false) }
    for tag in try members.conditions("meta_tags") { filter.add("meta_tag", text: tag) }
    for tag in try members.conditions("tag") { filter.add("tag", text: tag) }
    for (member, name) in [("rank", "rank"), ("rating", "score"), ("rating_count", "rating_count")] {
      for text in try members.conditions(member) {
        guard let (comparison, number) = comparison(text, hasFraction: member == "rating") else {
          throw .badRequest("\(Parameter.quoted(text)) in \(member) is not a comparison such as \">=8\"")
        }
        filter.add("\(name) \(text)", .number(attribute: name, comparison, number))
      }
    }
    return filter
  }

  static func characters(_ members: RequestBody, allowsNSFW: Bool) throws(HTTPError) -> SearchFilter {
    let isNSFW = try members.flag("nsfw")
    var filter = SearchFilter()
    if !allowsNSFW { filter.add(flag: "nsfw", false) } else if let isNSFW { filter.add(flag: "nsfw", isNSFW) }
    return filter
  }

  static func persons(_ members: RequestBody) throws(HTTPError) -> SearchFilter {
    var filter = SearchFilter()
    for career in try members.conditions("career") { filter.add("career", text: career) }
    return filter
  }

  private static func quoted(_ text: String) -> String {
    // As a `Character`, a quote with a combining mark would not be found.
    let escaped = text.unicodeScalars.map { $0 == "\"" || $0 == "\\" ? "\\\($0)" : "\($0)" }
    return "\"\(escaped.joined())\""
  }

  /// An operator and a number.
  private static func comparison(_ text: String, hasFraction: Bool) -> (Query.Comparison, Double)? {
    let symbols = text.prefix { "<>=".contains($0) }
    guard let comparison = Query.Comparison(rawValue: String(symbols)) else { return nil }
    let number = text[symbols.endIndex...].drop { $0 == " " }
    let parts = number.split(separator: ".", omittingEmptySubsequences: false)
    guard parts.count <= (hasFraction ? 2 : 1), parts.allSatisfy({ !$0.isEmpty && Self.isDigits($0) })
    else { return nil }
    return Double(number).map { (comparison, $0) }
  }

  private static func isDigits(_ text: some StringProtocol) -> Bool {
    text.utf8.allSatisfy { (0x30...0x39).contains($0) }
  }

  /// `>=2008-04-06`, or without an operator for one day.
  private static func date(_ text: String) throws(HTTPError) -> (Query.Comparison, Int64) {
    let symbols = [">=", "<=", ">", "<"].first { text.hasPrefix($0) } ?? ""
    let parts = text.dropFirst(symbols.count).prefix(10).split(
      separator: "-", omittingEmptySubsequences: false)
    guard parts.map(\.count) == [4, 2, 2], isDigits(parts.joined()), let date = Int64(parts.joined()) else {
      throw .badRequest("\(Parameter.quoted(text)) in air_date is not a comparison such as \">=2020-07-01\"")
    }
    return (Query.Comparison(rawValue: symbols) ?? .equal, date)
  }
}

extension RequestBody {
  /// The values of one member of a filter.
  fileprivate func conditions(_ name: String) throws(HTTPError) -> [String] {
    try texts(name, countMaximum: SearchFilter.valuesMaximum, charactersMaximum: 255) ?? []
  }
}
