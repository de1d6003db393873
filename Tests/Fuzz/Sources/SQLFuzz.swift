import Database
import SQLSubset

/// Users' SQL, one statement in each line. An error lies within the text, and no text can add a second statement or a comment to
/// the generated SQL.
let sqlFuzz = FuzzTarget(name: "sql") { bytes in
  let columns: [Relation.Column] = [
    .init("i", .integer), .init("r", .real, isNullable: true), .init("s", .text, isNullable: true),
    .init("b", .blob), .init("at", .timestamptz), .init("m", .numeric(precision: 9, scale: 2)),
    .init("ok", .boolean), .init("j", .json),
  ]
  var checker = SQLChecker([Relation("t", columns: columns, key: ["i"])])
  for text in String(decoding: bytes, as: UTF8.self).split(separator: "\n").map(String.init) {
    let sql: DialectSQL?
    do throws(SourceError) {
      switch text.first {
      case "c":
        switch try checker.define(text) {
        case .table(_, let create), .index(_, _, _, let create, _): sql = create
        case .view(let view, _): sql = view.query
        }
      case "i", "u", "d": sql = try checker.write(text, parameters: columns).sql
      default: sql = try checker.query(text, parameters: columns).sql
      }
    } catch {
      law((0...text.utf8.count).contains(error.offset), "\(error)")
      continue
    }
    for generated in [sql?.sqlite, sql?.postgres] {
      let tokens = generated.flatMap { try? SQLToken.scan($0) }
      law(tokens?.contains { $0.kind == .comment || $0.text == ";" } == false, generated ?? text)
    }
  }
}
