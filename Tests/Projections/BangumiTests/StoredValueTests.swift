import Bangumi
import Testing

@Suite("Values in PHP's serialization") struct StoredValueTests {
  @Test(arguments: [
    "N;", "b:1;", "i:-5;", "s:0:\"\";", "s:6:\"a\";é;\";", "a:0:{}",
    "a:2:{i:8;a:1:{s:1:\"k\";s:2:\"\"\"\";}s:3:\"汉\";N;}",
  ])
  func keepsText(_ text: String) throws {
    #expect(try PHPValue(parsing: Array(text.utf8)).serialized == text)
  }

  @Test func readsNumbersAndMembers() throws {
    let value = try PHPValue(stored: #"a:3:{s:1:"a";i:7;s:1:"b";s:2:"12";s:1:"c";d:0.5;}"#)
    #expect(value["a"]?.number == 7)
    #expect(value["b"]?.number == 12)
    #expect(value["c"] == .double(0.5))
    #expect(value["d"] == nil)
  }

  @Test func readsJSONAndEmptyText() throws {
    #expect(try PHPValue(stored: "") == .array([]))
    #expect(
      try PHPValue(stored: #"{"1027":{"type":2},"x":[true,null]}"#)
        == .array([
          .init(.integer(1027), .array([.init(.text("type"), .integer(2))])),
          .init(.text("x"), .array([.init(.integer(0), .bool(true)), .init(.integer(1), .null)])),
        ]))
  }

  @Test(arguments: [
    "", "x", "i:1", "i:;", "i:99999999999999999999;", "s:5:\"ab\";", "s:-1:\"\";", "s:1:\"ab\";", "a:1:{}",
    "a:1:{i:1;}",
    "a:9999999999:{i:1;i:1;}", "a:1:{a:0:{}i:1;}", "i:1;i:2;", "d:x;",
    String(repeating: "a:1:{i:0;", count: 100) + "N;" + String(repeating: "}", count: 100),
  ])
  func refusesMalformedText(_ text: String) {
    #expect(throws: PHPError.self) { try PHPValue(parsing: Array(text.utf8)) }
  }

  @Test func undoesEscapes() {
    #expect(
      HTMLText.unescape("a &amp;amp; b &lt;&#39;&#x27;&quot;&hearts; &unknown; & &#xffffff; &")
        == "a &amp; b <''\"♥ &unknown; & &#xffffff; &")
    #expect(HTMLText.escape("<a> & \"b\" 'c'") == "&lt;a&gt; &amp; &quot;b&quot; &#39;c&#39;")
  }
}
