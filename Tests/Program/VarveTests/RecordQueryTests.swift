import Core
import EventLog
import RecordStreams
import Testing

@Suite struct RecordQueryTests {
  private static let record = Record(
    key: ByteBuffer("user/anna"),
    value: ByteBuffer(
      #"{"address":{"city":"Graz"},"score":9,"id":"9223372036854775807","tags":["aaab","b c"]}"#),
    headers: [RecordHeader(key: "ce_type", value: ByteBuffer("shop.OrderPlaced.v1"))])

  @Test(arguments: [
    ("GRAZ", true), ("aab", true), (#""b c""#, true), ("linz", false), ("key:user/anna", true),
    ("key:user/", false),
    ("key:user/*", true), ("key:0x75*", true), ("type:OrderPlaced", true), ("type:Order", false),
    ("header.ce_type:*", true), ("header.tenant:*", false), (#"address.city = "Graz""#, true),
    ("score<10", true),
    (#"score < "10""#, false), ("score >= 9.0", true), ("id = 9223372036854775806", false),
    ("tags = aaab", true),
    ("tags.1 = aaab", false), ("tags.-1 = aaab", false), ("missing != 1", false),
    ("id < 9223372036854775808", true), ("score < 1e999", true), (#"score = "9""#, true), ("tags > b", true),
  ])
  func aTermHoldsExactlyIfItsNegationDoesNot(term: String, holds: Bool) throws {
    #expect(try RecordQuery(parsing: term).matches(Self.record, EventPayloads()) == holds)
    #expect(try RecordQuery(parsing: "anna -\(term)").matches(Self.record, EventPayloads()) != holds)
  }

  @Test(arguments: ["score >", "key:", "key:a*b", #""open"#, "-", "a =="])
  func aMistakeNamesItsTerm(term: String) {
    let mistake = #expect(throws: RecordQuery.Mistake.self) { try RecordQuery(parsing: "ü \(term)") }
    #expect(mistake?.range == 3..<3 + term.utf8.count)
  }
}
