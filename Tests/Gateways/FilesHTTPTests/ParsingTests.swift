import Core
import HTTP
import Runtime
import Testing
import XML

@testable import FilesHTTP

private func times(_ count: Int, _ text: String) -> String { String(repeating: text, count: count) }

@Suite struct ParsingTests {
  @Test(arguments: [
    "", "a", "/..", "/a/./b", "/%2e%2E", "/a%00", "/a%2Fb", "/%", "/%4", "/%zz", "/%ff", "/%c0%af", "/a#b",
    "http:/a", "http://", "http://node/..", "http://node#a", "://node/a",
  ])
  func refusesMalformedReferences(text: String) {
    #expect(throws: HTTPError.self) { try ResourcePath(reference: text, authority: "node") }
  }

  @Test(
    arguments: [
      ("//a//b/", "/a/b"), ("/a%20b?c", "/a%20b"), ("/\u{e9}+", "/%C3%A9%2B"), ("HTTP://Node", "/"),
      ("https://node:443/a", "/a"), ("http://node:81/a", nil), ("http://other/a", nil), ("ftp://node/a", nil),
    ] as [(String, String?)])
  func resolvesReferences(text: String, href: String?) throws {
    #expect(try ResourcePath(reference: text, authority: "node")?.href() == href)
  }

  @Test(arguments: [
    "", "()", "(", "(<a>", "(<a)", "(<>)", "<a>", "(<a>) x", "(<a>) <b> (<c>)", "<a> <b> (<c>)", "(Not)",
    "(Not Not <a>)", "(Nor <a>)", "([a])", "([\"a\")", "(\"a\")",
  ])
  func refusesMalformedIf(text: String) {
    #expect(throws: HTTPError.self) { try IfHeader(parsing: text) }
  }

  @Test func tagsApplyToTheListsThatFollow() throws {
    let header = try IfHeader(parsing: "</a> (<x> [\"e\"]) (not<y>) </b>([W/\"f\"])")
    #expect(header.lists.map(\.resource) == ["/a", "/a", "/b"])
    #expect(header.lists.flatMap(\.conditions).map(\.isNegated) == [false, false, true, false])
    #expect(header.tokens == ["x", "y"])
  }

  @Test(arguments: [
    "", "<a>", "<a></b>", "<a/><b/>", "<x:a/>", "<a xmlns:x=''/>", "<a b='1' b='2'/>", "<a>&e;</a>",
    "<a>&#1;</a>", "<a>\0</a>", "<!DOCTYPE a><a/>", "<!DOCTYPE a SYSTEM 'file:///a'><a/>",
    "<!DOCTYPE a [<!ENTITY e 'x'>]><a>&e;</a>", "<?xml version='1.0' encoding='none'?><a/>",
  ])
  func refusesMalformedXML(text: String) {
    #expect(throws: HTTPError.self) { try XMLNode(parsing: ByteBuffer(text)) }
  }

  @Test(arguments: [
    "", "Basic", "Basic !", "Bearer YTowMA==", "Basic YTowMA== x", "Basic YQ==", "Basic YTp6eg==",
    "Basic /zowMA==",
  ])
  func refusesMalformedCredentials(text: String) {
    #expect(BasicCredentials(parsing: text) == nil)
  }

  @Test(arguments: [",", "a YQ==,", "a YQ== YQ==", "a !", "a YQ", "a,a"])
  func refusesMalformedMetadata(text: String) {
    #expect(throws: HTTPError.self) { try UploadMetadata(parsing: text) }
  }

  @Test(arguments: ["", "1\nann\n\n/a", "-1\nann\n\n/a\n\n\n\n\n", "1\nann\n\n/..\n\n\n\n\n"])
  func refusesMalformedUploadRecords(text: String) {
    #expect(Upload(parsing: ByteBuffer(text)) == nil)
  }

  @Test(arguments: [0, 1]) func acceptsInputsUpToTheLimits(excess: Int) {
    let depth = XMLNode.Limit.depth + excess
    for text in [
      times(depth, "<a>") + times(depth, "</a>"),
      "<a>" + times(XMLNode.Limit.names - 1 + excess, "<b/>") + "</a>",
      "<" + times(XMLNode.Limit.nameBytes + excess, "a") + "/>",
      "<a>" + times(XMLNode.Limit.names - 1 + excess, "<b xmlns='n'/>") + "</a>",
      "<a xmlns:n='" + times(XMLNode.Limit.nameBytes + excess, "n") + "'/>",
      "<a/>" + times(XMLNode.Limit.bytes - 4 + excess, " "),
    ] {
      #expect(((try? XMLNode(parsing: ByteBuffer(text))) != nil) == (excess == 0))
    }
    for text in [
      "/" + times(255 + excess, "a"), times(ResourcePath.depthMaximum + excess, "/a"),
      times(20, "/" + times(199, "a")) + "/" + times(94 + excess, "a"),
    ] {
      #expect(((try? ResourcePath(parsing: text)) != nil) == (excess == 0))
    }
    let conditions = times(IfHeader.conditionsMaximum + excess, "(<a>)")
    #expect(((try? IfHeader(parsing: conditions)) != nil) == (excess == 0))
    let key = times(UploadMetadata.bytesMaximum + excess, "a")
    #expect(((try? UploadMetadata(parsing: key)) != nil) == (excess == 0))
  }
}
