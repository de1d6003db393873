import Database
import SQLSubset
import Testing

@Suite struct QueryInputsTests {
  /// Each use of a table is written with the columns that must equal a parameter.
  @Test(arguments: [
    ("select * from a", "a"),
    ("select * from a where x = :p and :q = y", "a(x=p y=q)"),
    ("select * from a where x = :p or y = :q", "a"),
    ("select * from a where not x = :p", "a"),
    ("select * from a where x + 0 = :p", "a"),
    ("select * from a where r = :p", "a"),
    ("select x from a group by x having x = :p", "a"),
    ("select 1 from a, b where a.x = b.x and b.x = :p", "a(x=p) b(x=p)"),
    ("select 1 from a join b using (x) where x = :p", "a(x=p) b(x=p)"),
    ("select 1 from a left join b on b.x = a.x where a.x = :p", "a(x=p) b(x=p)"),
    ("select 1 from a left join b on b.x = a.x and a.x = :p", "a b"),
    ("select 1 from a left join b on b.x = a.x and b.x = :p", "a b(x=p)"),
    ("select 1 from a right join b on b.x = a.x and a.x = :p", "a(x=p) b"),
    ("select 1 from a full join b on b.x = a.x and a.x = :p", "a b"),
    ("select 1 from a where x = :p and exists (select 1 from b where b.y = a.x)", "a(x=p) b(y=p)"),
    ("select 1 from a where not exists (select 1 from b where a.x = :p and b.x = :q)", "a b(x=q)"),
    ("select 1 from a where x = :p union select 1 from a", "a(x=p) a"),
    ("select 1 from (select x from a order by x limit 1) a where a.x = :p", "a"),
    ("select 1 from (select x from a) s, a where a.x = :p", "a(x=p) a"),
    ("select 1 from v where x = :p", "a b"),
  ])
  func findsTheRowsOnWhichAQueryDepends(query: String, expected: String) throws {
    var checker = SQLChecker()
    for name in ["a", "b"] {
      _ = try checker.define("create table \(name) (id text primary key, x integer, y integer, r real)")
    }
    _ = try checker.define("create view v as select x from a union select x from b")
    let statement = try checker.query(query, parameters: ["p", "q"].map { Relation.Column($0, .integer) })
    let found = statement.inputs.map { input in
      let columns = input.parameters.map { "\($0)=\(statement.parameters[$1].name)" }.sorted()
      return input.table + (columns.isEmpty ? "" : "(\(columns.joined(separator: " ")))")
    }
    #expect(found.joined(separator: " ") == expected)
  }
}
