/// The tables that are captured, by patterns of `database.table` in which `*` stands for any characters. A pattern that begins with
/// `!` excludes tables.
public struct TableSelection: Hashable, Sendable {
  /// The bytes between the stars. As characters, the dot and a combining mark after it would be one.
  private typealias Pattern = [ArraySlice<UInt8>]

  private let included: [Pattern]
  private let excluded: [Pattern]
  /// The only database with captured tables, if the patterns name one.
  let database: String?

  /// - Parameter patterns: empty for all tables.
  public init(_ patterns: [String]) {
    func parts(_ pattern: some Sequence<UInt8>) -> Pattern {
      Array(pattern).split(separator: UInt8(ascii: "*"), omittingEmptySubsequences: false)
    }
    let positive = patterns.filter { $0.unicodeScalars.first != "!" }
    included = positive.map { parts($0.utf8) }
    excluded = patterns.filter { $0.unicodeScalars.first == "!" }.map { parts($0.utf8.dropFirst()) }
    let databases = Set(positive.map { String($0.unicodeScalars.prefix { $0 != "." }) })
    database = databases.count == 1 ? databases.first.flatMap { $0.contains("*") ? nil : $0 } : nil
  }

  private static let systemDatabases: Set<String> = [
    "mysql", "information_schema", "performance_schema", "sys",
  ]

  public func contains(database: String, table: String) -> Bool {
    if Self.systemDatabases.contains(database.lowercased()) { return false }
    let name = ArraySlice("\(database).\(table)".utf8)
    return (included.isEmpty || included.contains { Self.matches(name, $0) })
      && !excluded.contains { Self.matches(name, $0) }
  }

  private static func matches(_ name: ArraySlice<UInt8>, _ parts: Pattern) -> Bool {
    guard let first = parts.first, let last = parts.last else { return false }
    if parts.count == 1 { return name == first }
    guard name.starts(with: first) else { return false }
    var rest = name.dropFirst(first.count)
    for part in parts.dropFirst().dropLast() where !part.isEmpty {
      guard let range = rest.firstRange(of: part) else { return false }
      rest = rest[range.upperBound...]
    }
    return rest.suffix(last.count) == last
  }
}
