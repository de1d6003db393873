import Database
import Foundation
import SQLSubset
import Testing

@Suite("SQL checker") struct SQLCheckerTests {
  private var checker = SQLChecker()

  init() throws {
    for statement in try cases("schema.sql") where statement.hasPrefix("create") {
      _ = try checker.define(statement)
    }
  }

  private func refusal(of text: String) -> SourceError? {
    var checker = checker
    do {
      if text.hasPrefix("create") {
        _ = try checker.define(text)
      } else if Stores.isWrite(text) {
        _ = try checker.write(text, parameters: Stores.parameters)
      } else {
        _ = try checker.query(text, parameters: Stores.parameters)
      }
      return nil
    } catch {
      return error
    }
  }

  @Test func bothStoresGiveTheDocumentedResults() async throws {
    try await Stores.with("sql_results") { stores in
      for line in try cases("results.txt") {
        let parts = line.components(separatedBy: " => ")
        let rows = parts.dropFirst().flatMap { $0.components(separatedBy: "; ") }
        let expected: Stores.Outcome = rows == ["rejected"] ? .rejected : .rows(rows)
        do {
          let outcomes = try await stores.run(parts[0])
          if outcomes != [expected, expected] { Issue.record("\(line): \(outcomes)") }
        } catch { Issue.record("\(line): \(error)") }
      }
    }
  }

  @Test func mistakesHaveAPlaceAndAReason() throws {
    for line in try cases("refused.txt") {
      let parts = line.components(separatedBy: " => ")
      let halves = parts[0].components(separatedBy: "^")
      let error = refusal(of: halves.joined())
      let text = error.map { "\($0.message); \($0.hint ?? "")" } ?? "accepted"
      if error?.offset != halves[0].utf8.count || !text.contains(parts[1]) {
        Issue.record("\(line): at \(error?.offset ?? -1): \(text)")
      }
    }
  }

  @Test func deepAndExplosiveStatementsAreRefused() {
    func nest(_ open: String, _ inner: String, _ close: String, _ count: Int) -> String {
      String(repeating: open, count: count) + inner + String(repeating: close, count: count)
    }
    let doubling = (1...40).map { ", c\($0) as (select 1 from c\($0 - 1) a, c\($0 - 1) b)" }.joined()
    let statements = [
      ("select " + nest("(", "1", ")", 100_000), "32 KiB"),
      ("select " + nest("", "1", "+1", 16_000), "tokens"),
      ("select " + nest("", "1", "+1", 4090), "too deeply"),
      ("select " + nest("+", ":i", "", 8180), "too deeply"),
      ("select " + nest("(select ", "1", ")", 2700), "too deeply"),
      ("select " + nest("abs(", ":i", ")", 40), "too deeply"),
      ("select " + nest("", "1", "+1", 101), "too deeply"),
      (nest("", "select 1", " union select 1", 400), "too deeply"),
      ("select 1 from " + nest("", "t", " cross join t", 240), "twice"),
      ("select " + nest("greatest(:j,", ":j", ")", 40), "too complex"),
      ("select " + nest("round(", ":r", ")", 40), "too complex"),
      ("select " + nest("date_trunc('month',", "to_timestamp(:i)", ")", 40), "too complex"),
      (nest("select at + interval '1 month' as at from (", "select at from e", ") q", 5), "too complex"),
      ("with c0 as (select 1)\(doubling) select 1 from c40", "too complex"),
      (nest("select n+n+n+n as n from (", "select n from t", ") q", 12), "too complex"),
      ("select '\0'", "zero byte"),
    ]
    for (text, reason) in statements {
      let message = refusal(of: text)?.message
      #expect(message?.contains(reason) == true, "\(text.prefix(40)): \(message ?? "accepted")")
    }
  }

  @Test func aStatementListsWhatItTouches() throws {
    let write = try checker.write(
      "insert into t (id, s) select :i, max(k) || :s || :i from u on conflict (id) do update set n = 1;",
      parameters: Stores.parameters)
    #expect(write.parameters.map(\.name) == ["i", "s"] && write.reads == ["t", "u"])
    #expect(write.write == .init(.insert, "t", updatedColumns: ["n"]))
    let query = try checker.query(
      "with u as (select id from t) select u.id, x.id, 1.5 from u left join totals x using (id)")
    #expect(query.reads == ["t", "totals"])
    #expect(
      query.columns == [
        .init("id", .integer), .init("id_2", .integer, isNullable: true), .init("column3", .real),
      ])
    #expect(checker.relations.map(\.key) == [["id"], ["k", "id"], ["id"], ["id"]])
  }

  @Test func quotesAndCommentsHideTheirContent() throws {
    let tokens = try SQLToken.scan("SELECT'\u{301};--'/*/;*/:Id::x -- ;\r\n1e-3;")
    #expect(
      tokens.map(\.text) == ["select", "'\u{301};--'", "/*/;*/", ":Id", "::", "x", "-- ;", "1e-3", ";"])
  }
}
