import Core
import Database

// Scalar functions and `like`.
extension Translator {
  /// The numbers of arguments of all functions that can be called.
  private static let functions: [String: ClosedRange<Int>] = [
    "abs": 1...1, "sign": 1...1, "floor": 1...1, "ceil": 1...1, "round": 1...2, "length": 1...1,
    "lower": 1...1, "upper": 1...1,
    "trim": 1...2, "ltrim": 1...2, "rtrim": 1...2, "substr": 2...3, "replace": 3...3, "instr": 2...2,
    "hex": 1...1, "ifnull": 2...2,
    "count": 1...1, "min": 1...1, "max": 1...1, "sum": 1...1, "avg": 1...1, "group_concat": 1...2,
    "row_number": 0...0, "rank": 0...0, "dense_rank": 0...0, "ntile": 1...1, "lag": 1...3, "lead": 1...3,
    "first_value": 1...1,
    "last_value": 1...1, "bool_and": 1...1, "bool_or": 1...1, "json_agg": 1...1,
    "trunc": 1...1, "sqrt": 1...1, "ln": 1...1, "sin": 1...1, "cos": 1...1, "asin": 1...1, "acos": 1...1,
    "atan": 1...1, "radians": 1...1,
    "date_trunc": 2...2, "date_bin": 3...3, "extract": 2...2, "to_char": 2...2, "to_timestamp": 1...1,
    "split_part": 3...3, "starts_with": 2...2, "left": 2...2, "right": 2...2,
    "to_json": 1...1, "json_build_object": 0...100, "json_build_array": 0...100,
  ]

  private static let synonyms = [
    "btrim": "trim", "substring": "substr", "strpos": "instr", "position": "instr", "char_length": "length",
    "ceiling": "ceil",
    "string_agg": "group_concat", "date_part": "extract",
  ]

  func call(_ node: SyntaxNode) throws(SourceError) -> Value {
    let written = node.builtinName("funcname")
    let name = Self.synonyms[written] ?? written
    if allowsRandom, let function = RandomFunction(rawValue: name) {
      try node.allow("funcname", "funcformat")
      return try use(function.parameter(at: node.token.range.lowerBound), at: node)
    }
    guard let counts = Self.functions[name] else { throw unknownFunction(name, at: node) }
    let nodes = node.list("args")
    guard node.has("agg_star") ? name == "count" : counts.contains(nodes.count) else {
      let expected =
        counts.count == 1 ? "\(counts.lowerBound)" : "\(counts.lowerBound) to \(counts.upperBound)"
      throw node.error(
        "\(name) takes \(expected) argument\(expected == "1" ? "" : "s")",
        hint: ["min": "use least(a, b)", "max": "use greatest(a, b)", "count": "write count(*)"][name])
    }
    if Self.aggregates.contains(name) || Self.windowFunctions.contains(name) {
      return try aggregate(name, node)
    }
    try node.allow("funcname", "args", "funcformat")
    onlyCompares = false
    let values = try expressions(nodes)
    func argument(_ index: Int, _ type: ColumnType) throws(SourceError) -> SQL {
      try values[index].require(type, as: "argument \(index + 1) of \(name)", at: nodes[index]).sql
    }
    func searchedPart() throws(SourceError) -> SQL {
      let part = try argument(1, .text)
      if case .text(let text)? = values[1].constant, text.utf8.count <= 64 { return part }
      return purpose == .query ? try limited(part, in: argument(0, .text), of: values, at: node) : part
    }
    switch name {
    case "ifnull": return try coalesce(values, at: node)
    case "abs", "sign", "floor", "ceil", "trunc", "round": return try numeric(name, values, at: node)
    case "sqrt", "ln", "sin", "cos", "asin", "acos", "atan", "radians":
      return try realFunction(
        name, values[0].require(.real, as: "the argument of \(name)", at: node), at: node)
    case "date_trunc", "date_bin", "extract", "to_char", "to_timestamp":
      return try timeFunction(name, values, at: node)
    case "split_part", "starts_with", "left", "right": return try textFunction(name, values, at: node)
    case "to_json", "json_build_object", "json_build_array": return try jsonFunction(name, values, at: node)
    case "length":
      let sql = SQL.call(name, [try argument(0, values[0].type == .blob ? .blob : .text)])
      return Value(sql.typed(.integer), .integer, of: values)
    case "instr":
      let sql = try SQL.call(name, postgres: "strpos", [argument(0, .text), searchedPart()])
      return Value(sql.typed(.integer), .integer, of: values)
    case "hex":
      let blob = try argument(0, .blob)
      let sql = SQL(
        sqlite: "(CASE WHEN \(blob) IS NOT NULL THEN hex(\(blob)) END)",
        postgres: .call("upper", [.call("encode", [blob, "'hex'"])]))
      return Value(sql.typed(.text), .text, of: values)
    case "replace":
      let texts = try [argument(0, .text), searchedPart(), argument(2, .text)]
      let sql = SQL.call(name, texts)
      // SQLite does not notice that the replacement is NULL if the text to find is empty.
      return Value(
        values[2].isNullable ? SQL(sqlite: "(\(sql) || substr(\(texts[2]), 1, 0))", postgres: sql) : sql,
        .text, of: values)
    case "substr":
      var arguments = [try argument(0, .text)]
      for (index, lowest) in zip(1..<values.count, [Int64(1), 0]) {
        if case .integer(let number)? = values[index].constant, number < lowest {
          throw nodes[index].error(
            "argument \(index + 1) of substr must be at least \(lowest)",
            hint: "the last two characters are substr(x, length(x) - 1)")
        }
        // Both databases compute with 32 bits here, and they disagree about negative numbers.
        let raised = SQL.call("max", postgres: "int8larger", [try argument(index, .integer), "\(lowest)"])
        let clamped = SQL.call("min", postgres: "int8smaller", [raised, "1000000000"])
        arguments.append(SQL(sqlite: clamped, postgres: "\(clamped)::int"))
      }
      return Value(.call(name, arguments), .text, of: values)
    default:
      var arguments = [try argument(0, .text)]
      if values.count == 2 {
        // The time is the product of both lengths, and PostgreSQL cannot be interrupted within a function.
        arguments.append(
          Value(text: try constantText(values[1], as: "the characters to trim", at: nodes[1])).sql)
      }
      return Value(.call(name, postgres: name == "trim" ? "btrim" : name, arguments), .text, of: values)
    }
  }

  func unknownFunction(_ name: String, at node: SyntaxNode) -> SourceError {
    let hint: String
    switch name {
    case "now", "date", "time", "datetime", "strftime", "unixepoch", "julianday",
      "clock_timestamp", "current_date", "current_time", "current_timestamp", "localtime", "localtimestamp":
      hint =
        purpose == .query
        ? "use date_trunc, extract or to_char, and pass the current time as a parameter"
        : "a replay must give the same rows: use the event's time, :_time, with date_trunc, extract or to_char"
    case "random", "randomblob", "gen_random_uuid", "uuid":
      hint =
        allowsRandom
        ? "use random() or gen_random_uuid()"
        : "a replay must give the same rows: use a field of the event, :_id, or @decide with a guarded topic"
    case "iif", "if": hint = "write case when ... then ... else ... end"
    case "concat", "printf", "format": hint = "text is joined with ||"
    case "user": hint = "user is a key word; a column of that name is written \"user\""
    case _ where name.hasPrefix("json"):
      hint = "read a member by its path in the signature, and write JSON with json_build_object or json_agg"
    default:
      let nearest = NameSuggestions.nearest(
        to: name, among: Self.functions.keys.sorted() + ["coalesce", "nullif", "greatest", "least"])
      hint = nearest.map { "did you mean \($0)?" } ?? "docs/reference/sql.md lists the functions"
    }
    return node.error("the function \(name.prefix(100)) is not available", hint: hint)
  }

  private func realFunction(_ name: String, _ value: Value, at node: SyntaxNode) throws(SourceError) -> Value
  {
    if name == "radians" { return try arithmetic(value, "*", Value(real: .pi / 180), at: node) }
    guard name == "sqrt" || !mustBeDeterministic else {
      throw node.error(
        "\(name) is allowed only in queries and views, because its last digit can differ between machines")
    }
    let domains: [String: SQL] = [
      "sqrt": ">= 0", "ln": "> 0", "asin": "BETWEEN -1 AND 1", "acos": "BETWEEN -1 AND 1",
    ]
    let call = SQL.call(name, [value.sql])
    guard let domain = domains[name] else { return Value(call, .real, of: [value]) }
    return Value(call, .real, if: "\(try repeating(value, times: 3, at: node)) \(domain)")
  }

  private func numeric(_ name: String, _ values: [Value], at node: SyntaxNode) throws(SourceError) -> Value {
    let digits =
      values.count == 2 ? try constantInteger(values[1], in: 0...15, as: "the number of digits", at: node) : 0
    if values[0].type?.scale != nil {
      guard name == "abs" || name == "sign" else {
        return try rounded(values[0], by: name, to: Int(digits), at: node)
      }
      return try numeric(name, [values[0].retyped(.integer)], at: node).retyped(
        name == "abs" ? values[0].type : .integer)
    }
    let real = try values[0].require(.real, as: "argument 1 of \(name)", at: node)
    let number = values[0].converted(to: .integer) ?? real
    func apply(_ name: String, _ value: Value) -> Value {
      Value(.call(name, [value.sql]), value.type, isNullable: value.isNullable)
    }
    let sign = Value(SQL.call("sign", [number.sql]).typed(.integer), .integer, of: [number])
    switch name {
    case "sign": return sign
    case "abs" where number.type == .integer && overflowIsNull:
      let operand: SQL = isForGuard ? number.sql : "nullif(\(number.sql), \(Value(integer: .min).sql))"
      return apply(name, Value(operand, .integer, isNullable: true))
    case "abs":
      fallibleCount += 1
      return apply(name, unfoldable(number))
    case "round":
      guard number.type == .real else { return number }
      // The databases' own functions round halves differently, so both get the same formula.
      let scale = Value(real: (0..<digits).reduce(1) { product, _ in product * 10 })
      let scaled = try arithmetic(
        arithmetic(apply("abs", real), "*", scale, at: node), "+", Value(real: 0.5), at: node)
      return Value("(\(apply("floor", scaled).sql) / \(scale.sql) * \(sign.sql) + 0.0)", .real, of: [scaled])
    default: return number.type == .real ? apply(name, number) : number
    }
  }

  func constantInteger(_ value: Value, in range: ClosedRange<Int64>, as role: String, at node: SyntaxNode)
    throws(SourceError) -> Int64
  {
    if case .integer(let number)? = value.constant, value.type == .integer, range.contains(number) {
      return number
    }
    throw node.error("\(role) must be a constant from \(range.lowerBound) to \(range.upperBound)")
  }

  func constantText(_ value: Value, as role: String, at node: SyntaxNode) throws(SourceError) -> String {
    if case .text(let text)? = value.constant, text.utf8.count <= 64 { return text }
    throw node.error("\(role) must be constant text of at most 64 bytes")
  }

  func coalesce(_ arguments: [Value], at node: SyntaxNode) throws(SourceError) -> Value {
    guard (2...100).contains(arguments.count) else { throw node.error("coalesce takes 2 to 100 arguments") }
    let values = try unify(arguments, at: node)
    return Value(
      "coalesce(\(values.map(\.sql)))", values[0].type, isNullable: values.allSatisfy(\.isNullable))
  }

  /// Translates `greatest` and `least`, which ignore NULL. SQLite's `max` and `min` do not.
  func extreme(_ node: SyntaxNode) throws(SourceError) -> Value {
    let values = try unify(expressions(node.list("args")), at: node)
    guard (2...16).contains(values.count) else {
      throw node.error("\(node.token.text) takes 2 to 16 arguments")
    }
    let any = values.first { !$0.isNullable }
    let fallback = any.map { [$0.sql] } ?? values.map(\.sql)
    let arguments = values.map { value -> SQL in
      value.isNullable ? "coalesce(\(value.sql), \(fallback))" : value.sql
    }
    try charge(values.filter(\.isNullable).count * values.reduce(0) { $0 + $1.weight }, at: node)
    let isGreatest = node.string("op") == "IS_GREATEST"
    let sql = SQL(
      sqlite: .call(isGreatest ? "max" : "min", arguments),
      postgres: "\(isGreatest ? "greatest" : "least")(\(values.map(\.sql)))")
    return Value(sql, values[0].type, isNullable: any == nil)
  }

  // MARK: Patterns

  /// SQLite's `like` ignores case, so it gets `glob` with the equivalent pattern.
  func like(_ node: SyntaxNode, ignoresCase: Bool, isNegated: Bool) throws(SourceError) -> Value {
    var right = try node.child("rexpr")
    var escape: Unicode.Scalar?
    if right.builtinName("funcname") == "like_escape", case let parts = right.list("args"), parts.count == 2 {
      guard case .text(let text)? = try expression(parts[1]).constant, text.unicodeScalars.count == 1 else {
        throw parts[1].error("the escape must be one constant character")
      }
      right = parts[0]
      escape = text.unicodeScalars.first
    }
    let subject = try expression(node.child("lexpr")).require(.text, as: "the left side of like", at: node)
    let value = try expression(right).require(.text, as: "the pattern", at: right)
    var pattern = value.sql
    var isAnchored = false
    onlyCompares = false
    if case .text(let text)? = value.constant {
      isAnchored = !text.utf8.dropLast().contains(UInt8(ascii: "%"))
      pattern = try constantPattern(text, escape: escape, at: right)
    } else {
      // Only SQLite limits the length of a pattern.
      guard !mustBeDeterministic, escape == nil else {
        throw right.error("the pattern must be a constant here", hint: "use instr or substr")
      }
      for (old, new) in Self.globs {
        pattern = .call("replace", [pattern, SQL(string: String(old)), SQL(string: new)])
      }
      pattern = SQL(
        sqlite: pattern, postgres: .call("replace", [value.sql, SQL(string: "\\"), SQL(string: "\\\\")]))
    }
    let sides = [subject.sql, pattern].map { ignoresCase ? SQL.call("lower", [$0]) : $0 }
    if purpose == .query && !isAnchored {
      let checked = try limited(sides[1], in: subject.sql, of: [subject, value], at: node)
      let match = SQL(sqlite: "varve_glob(\(sides))", postgres: "(\(sides[0]) LIKE \(checked))")
      return Value(condition: isNegated ? "NOT \(match)" : match, of: [subject, value])
    }
    return Value(
      condition: "\(sides[0]) \(isNegated ? "NOT " : "")\(SQL(sqlite: "GLOB", postgres: "LIKE")) \(sides[1])",
      of: [subject, value])
  }

  /// Makes a pattern fail in PostgreSQL if searching a text for it could take too long. `repeat` raises "program limit exceeded"
  /// for a huge count, and otherwise notices a timeout.
  private func limited(_ pattern: SQL, in text: SQL, of operands: [Value], at node: SyntaxNode)
    throws(SourceError) -> SQL
  {
    try charge(operands.reduce(0) { $0 + $1.weight }, at: node)
    let steps: SQL = "\(SQL.call("octet_length", [text]))::bigint * \(SQL.call("octet_length", [pattern]))"
    let count: SQL =
      "CASE WHEN \(steps) > \(CheckedStatement.searchStepsMaximum) THEN \(Int32.max) ELSE 1 END"
    let empty = SQL.call("substr", [.call("repeat", ["'x'", count]), "2"])
    return SQL(sqlite: pattern, postgres: "(\(pattern) || \(empty))")
  }

  private static let globs: [(like: Unicode.Scalar, glob: String)] = [
    ("[", "[[]"), ("*", "[*]"), ("?", "[?]"), ("%", "*"), ("_", "?"),
  ]

  private func constantPattern(_ text: String, escape: Unicode.Scalar?, at node: SyntaxNode)
    throws(SourceError) -> SQL
  {
    guard text.utf8.count <= 300 else { throw node.error("a pattern can have at most 300 bytes") }
    var glob = ""
    var like = ""
    var isEscaped = false
    for character in text.unicodeScalars {
      if character == escape, !isEscaped {
        isEscaped = true
        continue
      }
      let isLiteral = character == "\\" || isEscaped && (character == "%" || character == "_")
      glob += Self.globs.first { $0.like == character && !isLiteral }?.glob ?? String(character)
      like += (isLiteral ? "\\" : "") + String(character)
      isEscaped = false
    }
    guard !isEscaped else { throw node.error("the pattern ends with its escape character") }
    return SQL(sqlite: SQL(string: glob), postgres: SQL(string: like)).typed(.text)
  }
}
