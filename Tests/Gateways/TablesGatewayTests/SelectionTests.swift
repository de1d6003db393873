import Database
import TablesGateway
import Testing

struct SelectionTests {
  private static let table = Relation(
    "t", columns: [.init("a", .text), .init("b", .integer), .init("_c.d", .real)], key: ["a", "b"])

  /// The SQL of a query string, or the code of its error.
  private func outcome(_ query: String) -> String {
    let parameters = query.split(separator: "&").map { $0.split(separator: "=").map(String.init) }.map {
      (name: $0[0], value: $0[1])
    }
    do {
      return try Selection(RowsRequest(.table("t"), parameters), from: Self.table).sql.filter { $0 != "\"" }
    } catch {
      return error.code
    }
  }

  @Test func queryStringsBecomeSQLOrErrors() {
    let cases = [
      ("_select=b", "select b, a from t order by a, b limit :p0"),
      ("_select=b,b&a=';--", "select b from t where a = :p0 order by b limit :p1"),
      ("_select=a&a=x&b=1", "select a from t where a = :p0 and b = :p1"),
      ("_select=a&_order=-b&_format=csv", "select a, b from t order by b desc, a desc"),
      (
        "_c.d=1&_c.d.in=1,2&_format=csv",
        "select a, b, _c.d from t where _c.d = :p0 and _c.d in (:p1, :p2) order by a, b"
      ),
      ("x=1", "unknown_column"), ("_order=-", "unknown_column"), ("a.like=x", "unknown_comparison"),
      ("_limt=1", "unknown_option"), ("_cursor=AAAAAAAA", "invalid_cursor"),
      ("b=9223372036854775808", "invalid_request"), ("a=\0", "invalid_request"),
      ("_limit=10001", "invalid_request"),
      ("_limit=0", "invalid_request"), ("_wait=31s", "invalid_request"), ("_after=t-0@-1", "invalid_request"),
      (String(repeating: "b.ne=1&", count: 33), "invalid_request"),
      ("b.in=1" + String(repeating: ",1", count: 500), "invalid_request"),
    ]
    for (query, expected) in cases { #expect(outcome(query) == expected) }
  }
}
