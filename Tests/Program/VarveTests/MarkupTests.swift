import Core
import Testing

@testable import WebConsole

@Suite struct MarkupTests {
  private func html(_ markup: Markup) -> String? { String(validating: markup.rendered(root: "../")) }

  @Test(arguments: [
    ("<a b='c'>&\"", "&lt;a b=&#39;c&#39;&gt;&amp;&#34;"),
    ("a\u{202E}b\u{1}\r", #"a\u{202E}b\u{1}\u{D}"#),
    ("<\u{338}", "&lt;\u{338}"),
    ("Zürich\n👩\u{200D}🔬", "Zürich\n👩\u{200D}🔬"),
  ])
  func textIsEscapedAndVisible(text: String, expected: String) {
    #expect(html("<p>\(text)</p>") == "<p>\(expected)</p>")
  }

  @Test(arguments: [
    ("a", "a --all"), ("-a", "--all -- -a"), ("--a b", "--all -- '--a b'"), ("~", "'~' --all"),
    ("it's", #"'it'\''s' --all"#), ("a\u{1B}1", #"'a'"$(printf '\33')"'1' --all"#),
  ])
  func namesAreSafeInCommands(name: String, expected: String) {
    #expect(
      ShellCommand.varve("drop {name} --all", fields: [], values: [:]) { _ in name }
        == "varve drop \(expected)")
  }

  @Test func extremeNumbersAreWritten() {
    #expect(html("\(number: Int64.min) \(number: 999)") == "-9,223,372,036,854,775,808 999")
    #expect(html("\(bytes: UInt64.max) \(bytes: -1024)") == "8.00 EiB -1.00 KiB")
    #expect(html("\(rate: 0.26) \(rate: 1234.5) \(Double.infinity)") == "0.3 1,235 0")
    #expect(html("\(rate: .nan)") == html("\(rate: nil)"))
  }

  @Test(arguments: [
    ("topics/a%2Fb?q=x+y&tab=1", "../topics/a%2Fb?q=x%20y&amp;tab=1"),
    ("//example.org/", "../example.org"),
    ("https://example.org", "../https%3A/example.org"),
    ("../%2e%2e/\\x", "../%5Cx"),
    ("", "../"),
  ])
  func linksStayInTheConsole(target: String, expected: String) throws {
    let link = try #require(Link(target: target))
    #expect(html("\(link)") == expected)
  }
}
