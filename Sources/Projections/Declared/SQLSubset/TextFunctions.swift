import Database

// Parts of text, regular expressions, and JSON. JSON is joined from text, because the databases' own functions format it differently.
extension Translator {
  func textFunction(_ name: String, _ values: [Value], at node: SyntaxNode) throws(SourceError) -> Value {
    let text = try values[0].require(.text, as: "argument 1 of \(name)", at: node).sql
    switch name {
    case "starts_with":
      let prefix = try repeating(values[1].require(.text, as: "the prefix", at: node), times: 2, at: node)
      return Value(
        condition: "\(SQL.call("substr", [text, "1", .call("length", [prefix])])) = \(prefix)", of: values)
    case "split_part":
      try requireOwnFunctions(for: name, at: node)
      let separator = try constantText(values[1], as: "the separator", at: node)
      let number = try constantInteger(
        values[2], in: -1_000_000...1_000_000, as: "the number of the part", at: node)
      guard number != 0 else { throw node.error("the first part has the number 1, and the last part -1") }
      return Value(.call(name, [text, SQL(string: separator), "\(number)"]), .text, of: values)
    default:
      let count = try constantInteger(values[1], in: 0...1_000_000, as: "the number of characters", at: node)
      let sql = SQL(
        sqlite: "substr(\(text), \(name == "left" ? 1 : -count), \(count))",
        postgres: .call(name, [text, "\(count)"]))
      return Value(sql, .text, of: values)
    }
  }

  func match(_ node: SyntaxNode, isNegated: Bool) throws(SourceError) -> Value {
    try requireOwnFunctions(for: "a regular expression", at: node)
    onlyCompares = false
    let text = try expression(node.child("lexpr")).require(.text, as: "the left side of ~", at: node)
    let right = try node.child("rexpr")
    let pattern = try expression(right)
    guard case .text(let source)? = pattern.constant else {
      throw right.error("the pattern must be constant text")
    }
    do { _ = try RegularExpression(source) } catch { throw right.error(error.message) }
    let match = SQL(
      sqlite: "varve_match(\(text.sql), \(pattern.sql))", postgres: "(\(text.sql) ~ \(pattern.sql))")
    return Value(condition: isNegated ? "NOT \(match)" : match, of: [text])
  }

  private func requireOwnFunctions(for subject: String, at node: SyntaxNode) throws(SourceError) {
    if hasOwnFunctions { return }
    throw node.error(
      "\(subject) is not allowed in a definition, because other programs could not read the SQLite file",
      hint: "use it in a query, or let a handler store the result in a column")
  }

  // MARK: JSON

  func jsonFunction(_ name: String, _ values: [Value], at node: SyntaxNode) throws(SourceError) -> Value {
    if name == "to_json" { return try json(values[0], at: node) }
    let isObject = name == "json_build_object"
    guard !isObject || values.count.isMultiple(of: 2) else {
      throw node.error("\(name) takes pairs of a name and a value")
    }
    var parts: [SQL] = [isObject ? "'{'" : "'['"]
    for (index, value) in values.enumerated() {
      let isName = isObject && index.isMultiple(of: 2)
      if index > 0 { parts.append(isObject && !isName ? "':'" : "','") }
      parts.append(
        try jsonElement(isName ? Value(text: constantText(value, as: "a name", at: node)) : value, at: node))
    }
    return Value(joining: parts + [isObject ? "'}'" : "']'"], .json, of: [])
  }

  /// The JSON of a value, which is `null` for NULL.
  func jsonElement(_ value: Value, at node: SyntaxNode) throws(SourceError) -> SQL {
    let sql = try json(value, at: node).sql
    return value.isNullable ? "coalesce(\(sql), 'null')" : sql
  }

  private func json(_ value: Value, at node: SyntaxNode) throws(SourceError) -> Value {
    guard purpose != .constraint else { throw node.error("a table or an index cannot build JSON") }
    let text = try text(value.exact, at: node)
    guard value.type == .text || value.type == .timestamptz else { return text.retyped(.json) }
    let quoted = SQL(
      sqlite: "nullif(json_quote(\(text.sql)), 'null')", postgres: .call("to_json", [text.sql]))
    return Value(quoted.typed(.json), .json, of: [value])
  }
}
