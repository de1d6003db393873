import Core
import Database

/// A functional dependency: rows that agree in `inputs` also agree in `outputs`.
struct Dependency {
  var inputs: Set<SQL>
  var outputs: Set<SQL>
}

struct NamedValue {
  var name: String
  var value: Value
}

/// A table, view or subquery in a `from` clause.
struct Source {
  var name: String
  /// Its name in the generated SQL, which no other source in sight has.
  var alias: String
  var columns: [NamedValue]
  /// The sets of columns that identify a row. An empty set means that there is at most one row.
  var keys: [Set<SQL>]
  var isTable = false

  var values: Set<SQL> { Set(columns.map(\.value.sql)) }
}

/// The names that the expressions of one select can use, and the facts that are known about its rows.
final class Scope {
  let outer: Scope?
  var sources: [Source] = []
  /// The columns that `*` and unqualified names refer to.
  var columns: [NamedValue] = []
  var dependencies: [Dependency] = []
  /// The tables and views of the `from` clause, and the equalities that restrict their rows.
  var relations: [(relation: Relation, source: Source)] = []
  var equalPairs: [EqualPair] = []
  var windows: [SyntaxNode] = []
  var groups: [SQL] = []
  /// The other columns of the sources whose keys are in `groups`.
  var impliedGroups: Set<SQL> = []
  var allowsAggregates = false
  var allowsWindows = false
  var hasAggregates = false
  var hasWindows = false
  /// Every use of a column so far, also by subqueries.
  var uses: [SQL] = []
  var outerUses = 0
  /// The columns that were used outside of aggregates and of the expressions of `group by`.
  var ungrouped: [(column: NamedValue, node: SyntaxNode)] = []

  init(in outer: Scope? = nil) { self.outer = outer }

  var visibleSources: [Source] { sources + (outer?.visibleSources ?? []) }

  func source(_ name: String, at node: SyntaxNode) throws(SourceError) -> Source {
    if let source = sources.first(where: { $0.name == name }) { return source }
    throw node.unknown(
      "there is no table \(name) in this part of the statement", name, among: visibleSources.map(\.name))
  }

  func resolve(_ node: SyntaxNode) throws(SourceError) -> Value {
    let names = node.names("fields")
    guard names.count <= 2, let name = names.last, !name.isEmpty else { throw node.unsupported }
    var searched: [Source] = []
    for scope in sequence(first: self, next: \.outer) {
      let sources = scope.sources.filter { names.count == 1 || $0.name == names[0] }
      let matches = (names.count == 1 ? scope.columns : sources.first?.columns ?? []).filter {
        $0.name == name
      }
      guard matches.count <= 1 else {
        let choices = sources.filter { $0.columns.contains { $0.name == name } }.map { "\($0.name).\(name)" }
        throw node.error(
          "the column \(name) is ambiguous", hint: "write " + choices.prefix(3).joined(separator: " or "))
      }
      if let column = matches.first { return scope.use(column, at: node) }
      searched += sources
      if names.count == 2, !sources.isEmpty { break }
      scope.outerUses += 1
    }
    if names.count == 2, searched.isEmpty { _ = try source(names[0], at: node) }
    let place = searched.isEmpty ? "" : " in " + searched.prefix(3).map(\.name).joined(separator: " or ")
    throw node.unknown(
      "there is no column \(name)\(place)", name, among: searched.flatMap(\.columns).map(\.name))
  }

  func use(_ column: NamedValue, at node: SyntaxNode) -> Value {
    uses.append(column.value.sql)
    if !groups.contains(column.value.sql), !impliedGroups.contains(column.value.sql) {
      ungrouped.append((column, node))
    }
    return column.value
  }

  /// Returns the expressions in which two rows must agree if they agree in `given`.
  private func closure(of given: some Sequence<SQL>) -> Set<SQL> {
    var known = Set(given)
    // The search is quadratic. Ignoring a dependency only makes the checker stricter.
    var pending =
      Array(dependencies.prefix(256))
      + sources.flatMap { source in source.keys.map { Dependency(inputs: $0, outputs: source.values) } }
    while let index = pending.firstIndex(where: { $0.inputs.isSubset(of: known) }) {
      known.formUnion(pending.remove(at: index).outputs)
    }
    return known
  }

  /// Returns true if rows that agree in `given` also agree in `values`.
  func determines(_ values: [Value], given: [SQL]) -> Bool {
    let known = closure(of: given)
    return values.allSatisfy {
      known.contains($0.sql) || !hasAggregates && !hasWindows && $0.inputs.isSubset(of: known)
    }
  }

  /// Returns true if no two rows of the result can agree in all of `given`.
  func isUnique(_ given: [SQL]) -> Bool {
    let known = closure(of: given)
    if hasAggregates || !groups.isEmpty { return known.isSuperset(of: groups) }
    return sources.allSatisfy { $0.keys.contains { $0.isSubset(of: known) } }
  }
}

extension SyntaxNode {
  /// An error for an unknown name, which suggests the nearest one or lists the first few.
  func unknown(_ message: String, _ name: String, among candidates: [String]) -> SourceError {
    let nearest =
      NameSuggestions.nearest(to: name, among: candidates) ?? candidates.first { name.hasPrefix($0 + "_") }
    if let nearest { return error(message, hint: "did you mean \(nearest)?") }
    let list = candidates.prefix(12).joined(separator: ", ") + (candidates.count > 12 ? ", ..." : "")
    return error(message, hint: candidates.isEmpty ? nil : "choose from: \(list)")
  }
}

/// Makes names distinct even to SQLite, which ignores their case.
struct DistinctNames {
  /// The last suffix that was tried for each name. SQLite renames columns that are called true or false.
  private var taken = ["true": 1, "false": 1]

  init(besides names: [String] = []) { for name in names { taken[name.lowercased()] = 1 } }

  mutating func add(_ name: String) -> String {
    var result = name
    while taken[result.lowercased()] != nil {
      let number = taken[name.lowercased(), default: 1] + 1
      taken[name.lowercased()] = number
      result = "\(String(decoding: name.utf8.prefix(54), as: UTF8.self))_\(number)"
    }
    taken[result.lowercased()] = 1
    return result
  }
}
