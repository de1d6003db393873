import HTTP
import Testing

@Suite("Content negotiation") struct NegotiationTests {
  @Test(
    "Parses media types",
    arguments: [
      ("text/html", "text/html", nil), ("Text/HTML;Charset=\"utf-8\"", "text/html", "utf-8"),
      ("text/html; charset=UTF-8; a=b", "text/html", "UTF-8"), ("text/html;", "text/html", nil),
      ("text/html;;charset=x", "text/html", "x"), (" text/html ", "text/html", nil),
      ("text/html; charset=\"a\\\"b\"", "text/html", "a\"b"),
      ("text", nil, nil), ("/html", nil, nil), ("text/", nil, nil), ("text/html/x", nil, nil), ("", nil, nil),
      ("text/html, text/plain", nil, nil), ("text/html; charset", nil, nil),
      ("text/html; charset=", nil, nil),
      ("text /html", nil, nil), ("text/html; charset=\"x", nil, nil), ("text/html; charset = x", nil, nil),
    ] as [(String, String?, String?)])
  func mediaTypes(text: String, essence: String?, charset: String?) {
    let type = MediaType(text)
    #expect(type?.essence == essence)
    #expect(type?["charset"] == charset)
  }

  @Test(
    "Refuses unknown codings of a body with 415",
    arguments: [
      ([], .identity), (["gzip"], .gzip), (["GZip"], .gzip), (["x-gzip"], .gzip), (["deflate"], .deflate),
      (["zstd"], .zstd), (["identity"], .identity), (["identity, gzip"], .gzip), (["br"], nil),
      (["gzip, gzip"], nil), (["gzip", "zstd"], nil), (["gzip x"], nil), (["gzip,"], .gzip),
      ([" "], .identity),
      (["gzip;q=1"], nil),
    ] as [([String], ContentCoding?)])
  func bodyCodings(values: [String], expected: ContentCoding?) {
    var fields = HTTPFields()
    for value in values { fields.append("Content-Encoding", value) }
    do throws(HTTPError) {
      #expect(try ContentCoding.ofBody(fields) == expected)
    } catch {
      #expect(expected == nil)
      #expect(error.status == 415)
      #expect(error.fields["accept-encoding"] == "gzip, deflate, zstd")
    }
  }
}
