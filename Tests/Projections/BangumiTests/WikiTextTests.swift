import Testing

@testable import Bangumi

@Suite("Infoboxes") struct WikiTextTests {
  @Test func readsFieldsInOrder() throws {
    let wiki = try WikiText(
      parsing:
        "\n{{Infobox Crt\r\n| 简体中文名 = 甲 乙 \r\n|a=b=c\n|weight=\n\n|别名={\n[Alpha]\n\n[ 英文名 | Be|ta ]\n[[x]]\n[k|]\n}\n|a=2\n}} \n"
    )
    #expect(wiki.type == "Crt")
    #expect(
      wiki.fields == [
        .init("简体中文名", .text("甲 乙")), .init("a", .text("b=c")), .init("weight", .none),
        .init(
          "别名",
          .list([
            .init(value: "Alpha"), .init(key: "英文名", value: "Be|ta"), .init(value: "[x]"),
            .init(key: "k", value: ""),
          ])), .init("a", .text("2")),
      ])
    #expect(wiki.values(of: "别名") == ["Alpha", "Be|ta", "[x]", ""])
    #expect(wiki.values(of: "a") == ["b=c", "2"])
    #expect(wiki.values(of: "weight").isEmpty)
  }

  @Test(arguments: [
    ("", ""), (" \n\t", ""), ("{{Infobox}}", ""), ("{{Infobox Crt}}", "Crt"), ("{{Infoboxabc\n}}", "abc"),
    ("{{Infobox a\n|k=v}}", "a"),
  ])
  func readsTypeWithoutFields(_ text: String, _ type: String) throws {
    let wiki = try WikiText(parsing: text)
    #expect(wiki.type == type)
    #expect(wiki.fields.isEmpty)
  }

  @Test func splitsBeforeCombiningCharacters() throws {
    #expect(try WikiText(parsing: "{{Infobox\n|a=\u{338}b\n}}").fields == [.init("a", .text("\u{338}b"))])
  }

  @Test(
    arguments: [
      ("{{Info\n}}", WikiTextError.Cause.noPrefix, nil), ("{{Infobox\n|a=1\n", .noSuffix, nil),
      ("\n{{Infobox\n|a={\n[b]\n|c=1\n}}", .openList, 5), ("{{Infobox\n|a={\n[b]\n}}", .openList, 4),
      ("{{Infobox\n|a={\nb\n}\n}}", .itemWithoutBrackets, 3), ("{{Infobox\n|a=\nb\n}}", .noBar, 3),
      ("{{Infobox\n|a\n}}", .noEqualsSign, 2),
    ] as [(String, WikiTextError.Cause, Int?)])
  func namesErrors(_ text: String, _ cause: WikiTextError.Cause, _ line: Int?) {
    let error = #expect(throws: WikiTextError.self) { try WikiText(parsing: text) }
    #expect(error?.cause == cause)
    #expect(error?.line == line)
  }
}
