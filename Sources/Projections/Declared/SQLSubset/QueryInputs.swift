import Database

/// An equality that restricts rows: if `known` must equal a parameter, then `derived` must equal that parameter too.
struct EqualPair {
  let known: SQL
  let derived: SQL
}

// The rows on which the result of a query depends.
//
// A row cannot affect the result if a condition requires one of its columns to equal a parameter, and the column has another value.
// That also holds on the optional side of an outer join: the row of NULLs that takes such a row's place fails the same condition.
extension Translator {
  /// The search is quadratic. Ignoring an equality only makes a query depend on more rows.
  private static let pairsMaximum = 256

  var inputs: [CheckedStatement.Input] {
    var found: [CheckedStatement.Input] = []
    for scope in scopes {
      let fixed = fixedValues(in: scope)
      for (relation, source) in scope.relations {
        guard relation.query == nil else {
          found += (schema.viewTables[relation.name] ?? []).sorted().map { CheckedStatement.Input($0) }
          continue
        }
        var input = CheckedStatement.Input(relation.name)
        // Different reals and texts of JSON can be equal.
        for (column, value) in zip(relation.columns, source.columns)
        where column.type != .real && column.type != .json {
          input.parameters[column.name] = fixed[value.value.sql].flatMap {
            usedParameters[$0].type == column.type ? $0 : nil
          }
        }
        found.append(input)
      }
    }
    return found
  }

  /// The expressions that equal a parameter in all rows that matter, each with the index of its parameter.
  func fixedValues(in scope: Scope?) -> [SQL: Int] {
    guard let scope else {
      return Dictionary(uniqueKeysWithValues: usedParameters.indices.map { (sql(ofParameter: $0), $0) })
    }
    var fixed = fixedValues(in: scope.outer)
    // Only columns count, since equal texts of other expressions, such as subqueries, need not have equal values.
    let columns = Set(scope.sources.flatMap(\.values))
    // A subquery in `from` may have an alias that a later source of an outer select has too.
    for column in columns { fixed[column] = nil }
    let pairs = scope.equalPairs.prefix(Self.pairsMaximum).filter { columns.contains($0.derived) }
    while let pair = pairs.first(where: { fixed[$0.known] != nil && fixed[$0.derived] == nil }) {
      fixed[pair.derived] = fixed[pair.known]
    }
    return fixed
  }
}
