/// The tables that are captured, by patterns of `database.table` in which `*` stands for any characters. A pattern that begins with
/// `!` excludes tables.
public struct TableSelection: Hashable, Sendable {
  private let included: [[Substring]]
  private let excluded: [[Substring]]
  /// The only database with captured tables, if the patterns name one.
  let database: String?

  /// - Parameter patterns: empty for all tables.
  public init(_ patterns: [String]) {
    func parts(_ pattern: some StringProtocol) -> [Substring] {
      String(pattern).split(separator: "*", omittingEmptySubsequences: false)
    }
    let positive = patterns.filter { !$0.hasPrefix("!") }
    included = positive.map { parts($0) }
    excluded = patterns.filter { $0.hasPrefix("!") }.map { parts($0.dropFirst()) }
    let databases = Set(positive.map { String($0.prefix { $0 != "." }) })
    database = databases.count == 1 ? databases.first.flatMap { $0.contains("*") ? nil : $0 } : nil
  }

  private static let systemDatabases: Set<String> = [
    "mysql", "information_schema", "performance_schema", "sys",
  ]

  public func contains(database: String, table: String) -> Bool {
    if Self.systemDatabases.contains(database.lowercased()) { return false }
    let name = "\(database).\(table)"
    return (included.isEmpty || included.contains { Self.matches(name, $0) })
      && !excluded.contains { Self.matches(name, $0) }
  }

  private static func matches(_ name: String, _ parts: [Substring]) -> Bool {
    guard let first = parts.first, let last = parts.last else { return false }
    if parts.count == 1 { return name == first }
    guard name.hasPrefix(first) else { return false }
    var rest = name.dropFirst(first.count)
    for part in parts.dropFirst().dropLast() where !part.isEmpty {
      guard let range = rest.firstRange(of: part) else { return false }
      rest = rest[range.upperBound...]
    }
    return rest.hasSuffix(last)
  }
}
