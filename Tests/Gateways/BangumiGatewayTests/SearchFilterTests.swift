import Bangumi
import Core
import HTTP
import Testing

@testable import BangumiGateway

@Suite("Filters of searches") struct SearchFilterTests {
  private func json(_ text: String) throws -> RequestBody { try RequestBody(parsing: ByteBuffer(text)) }

  @Test func listsConditions() throws {
    let filter = try SearchFilter.subjects(
      json(#"{"tag":["a","b"],"rating_count":[">=100"],"nsfw":false}"#), allowsNSFW: true)
    #expect(
      filter.expressions == [["nsfw = false"], ["tag = \"a\""], ["tag = \"b\""], ["rating_count >=100"]])
    let all = try SearchFilter.subjects(
      json(
        #"{"air_date":[">=2008-01-20","2108-06-20"],"type":[1,2],"meta_tags":["x\"\\"],"rank":["= 5"],"rating":["<8.5"],"nsfw":true}"#
      ),
      allowsNSFW: true)
    #expect(
      all.expressions == [
        ["date >= 20080120"], ["date = 21080620"], ["type = 1", "type = 2"], [#"meta_tag = "x\"\\""#],
        ["rank = 5"],
        ["score <8.5"],
      ])
  }

  @Test func hidesAdultEntries() throws {
    #expect(try SearchFilter.subjects(json("null"), allowsNSFW: false).expressions == [["nsfw = false"]])
    #expect(
      try SearchFilter.characters(json(#"{"nsfw":true}"#), allowsNSFW: false).expressions == [
        ["nsfw = false"]
      ])
    #expect(
      try SearchFilter.characters(json(#"{"nsfw":true}"#), allowsNSFW: true).expressions == [["nsfw = true"]])
    #expect(try SearchFilter.characters(json("null"), allowsNSFW: true).expressions.isEmpty)
  }

  @Test(arguments: [
    #"{"rank":["5"]}"#, #"{"rank":["=>5"]}"#, #"{"rank":["=5.5"]}"#, #"{"rating":["<8."]}"#,
    #"{"rank":["= 5 OR 1=1"]}"#,
    #"{"air_date":["2008-1-20"]}"#, #"{"air_date":["> 2008-01-20"]}"#, #"{"air_date":["=2008-01-20"]}"#,
    #"{"tag":"a"}"#,
    #"{"type":[256]}"#, #"{"type":["1"]}"#, #"{"nsfw":1}"#, "[]",
    #"{"rank":[\#(Array(repeating: #"">0""#, count: 21).joined(separator: ","))]}"#,
    #"{"tag":["\#(String(repeating: "a", count: 256))"]}"#,
  ])
  func refusesOtherConditions(_ text: String) {
    #expect(throws: HTTPError.self) { try SearchFilter.subjects(json(text), allowsNSFW: true) }
  }

  @Test func escapesQuotesWithCombiningMarks() throws {
    let filter = try SearchFilter.persons(json(#"{"career":["\"\u0301"]}"#))
    #expect(filter.expressions == [["career = \"\\\"\u{301}\""]])
  }

  @Test func quotesValues() {
    let query: TableQuery = "SELECT \(1) \("'; --") \([2, 3] as [Int64]) \([] as [Int64])"
    #expect(query.parts.count == 11)
    guard case .text("'; --") = query.parts[3] else {
      Issue.record("text became SQL")
      return
    }
  }
}
