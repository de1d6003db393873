import Core
import HTTP
import Testing

@Suite struct HTTPFieldsTests {
  @Test func namesAreCaseInsensitive() {
    var fields: HTTPFields = ["Accept": "a", "X-Other": "1", "ACCEPT": "b"]
    #expect(fields["accept"] == "a")
    #expect(fields.values(of: "Accept") == ["a", "b"])
    #expect(fields.list(of: "accept") == "a, b")
    #expect(fields["missing"] == nil)
    #expect(fields.list(of: "missing") == nil)
    fields.remove("accept")
    #expect(fields.pairs.map(\.name) == ["X-Other"])
    fields.set("x-other", "2")
    #expect(fields.count == 1)
    #expect(fields["X-Other"] == "2")
    fields.removeAll()
    #expect(fields.isEmpty)
  }

  @Test(
    "Replaces control characters in values",
    arguments: [
      ("a\r\nSet-Cookie: x=1", "a  Set-Cookie: x=1"), ("a\nb", "a b"), ("\0", " "), ("a\u{7f}b", "a b"),
      ("long enough for a word\r\n and the rest of it", "long enough for a word   and the rest of it"),
      ("\t tabs and blanks \t", "tabs and blanks"), ("a\tb", "a\tb"), ("ü", "ü"), ("", ""),
    ])
  func sanitizes(value: String, kept: String) {
    let fields: HTTPFields = ["X": value]
    #expect(fields["x"] == kept)
  }

  @Test("Refuses invalid names", arguments: ["", "a b", "a:", "a\r\n", "é", "(a)"])
  func refusesNames(name: String) {
    #expect(HTTPFieldName(name) == nil)
  }

  @Test func parsedNamesAreCaseInsensitive() throws {
    let name = try #require(HTTPFieldName("X-Custom"))
    var fields = HTTPFields()
    fields.append(name, "1")
    #expect(fields["x-custom"] == "1")
    #expect(fields[try #require(HTTPFieldName("x-CUSTOM"))] == "1")
    #expect(HTTPFieldName("a") == HTTPFieldName("A"))
  }

  @Test func equalityIsOfNamesAndValues() {
    #expect(["A": "1", "B": "2"] as HTTPFields == ["a": "1", "b": "2"])
    #expect(["A": "1"] as HTTPFields != ["A": "2"])
    #expect(["A": "1", "B": "2"] as HTTPFields != ["B": "2", "A": "1"])
  }

  @Test func descriptionsShowNoValues() {
    let fields: HTTPFields = ["Authorization": "secret"]
    #expect(!fields.description.contains("secret"))
  }

  @Test func replacesIgnoringCase() throws {
    var fields: HTTPFields = ["ETag": "a", "X": "1", "etag": "b"]
    fields.set(try #require(HTTPFieldName("ETAG")), "c")
    #expect(fields == ["X": "1", "ETAG": "c"])
    fields.remove(try #require(HTTPFieldName("x")))
    #expect(fields.pairs.map(\.value) == ["c"])
  }

  @Test func appendsValuesInPlace() {
    var fields: HTTPFields = ["A": "1"]
    fields.append("ETag") { $0.append("\"x\"") }
    fields.append("B", "2")
    #expect(fields == ["A": "1", "ETag": "\"x\"", "B": "2"] && fields["etag"] == "\"x\"")
  }
}

@Suite("Cookies") struct CookieTests {
  @Test(
    "Parses the Cookie field",
    arguments: [
      ("SID=31d4d96e407aad42; lang=en-US", ["SID=31d4d96e407aad42", "lang=en-US"]), ("", []), ("a=", ["a="]),
      ("a=b;c=d", ["a=b", "c=d"]), ("a=b; a=c", ["a=b", "a=c"]), ("a=\"b c\"", ["a=b c"]), ("a=\"", ["a=\""]),
      ("a=b=c==", ["a=b=c=="]), ("  a = b  ;\tc=d", ["a=b", "c=d"]), ("a=é", ["a=é"]),
      // Invalid cookies are skipped.
      ("a=b; nonsense; c=d", ["a=b", "c=d"]), ("=b; c=d", ["c=d"]), ("a b=c; d=e", ["d=e"]), (";;;", []),
      ("a;b", []), ("a@b=c", []),
    ])
  func parsing(field: String, expected: [String]) throws {
    let cookies = try HTTPCookies(["Cookie": field])
    #expect(cookies.cookies.map { "\($0.name)=\($0.value)" } == expected)
  }

  @Test func joinsFieldsAndFindsFirstCookieByName() throws {
    let cookies = try HTTPCookies(["Cookie": "a=1; b=2", "cookie": "a=3"])
    #expect(cookies["a"] == "1")
    #expect(cookies["b"] == "2")
    #expect(cookies["A"] == nil)
    #expect(!cookies.description.contains("1"))
  }

  @Test func limitsNumberOfCookies() throws {
    let field = Array(repeating: "a=b", count: 3).joined(separator: "; ")
    #expect(try HTTPCookies(["Cookie": field], limit: 3).cookies.count == 3)
    #expect { try HTTPCookies(["Cookie": field], limit: 2) } throws: {
      ($0 as? HTTPError)?.code == "too_many_cookies"
    }
  }
}
