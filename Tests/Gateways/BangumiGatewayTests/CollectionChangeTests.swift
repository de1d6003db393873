import Bangumi
import Core
import HTTP
import Testing

@testable import BangumiGateway

@Suite("Bodies that change a collection") struct CollectionChangeTests {
  private static let tooLong = "comment has more than 380 characters"
  private static let invisible = "comment has invisible characters"

  private static func change(_ json: String) throws(HTTPError) -> CollectionChange {
    let change = try CollectionChange(
      try RequestBody(parsing: ByteBuffer(json), members: CollectionChange.members))
    if let refusal = change.refusal { throw HTTPError(refusal) }
    return change
  }

  @Test(
    "Members are read as Go's decoder reads them",
    arguments: [
      (#"{"Type":2}"#, 2), (#"{"type":1,"TYPE":2}"#, 2), (#"{"type":2,"type":null}"#, 2),
      (#"{"type":2} x"#, 2),
      ("null", nil),
    ] as [(String, Int64?)])
  func members(_ json: String, _ type: Int64?) throws { #expect(try Self.change(json).type == type) }

  @Test("The limit of a comment applies to its normalized form")
  func normalization() throws {
    let comment = String(repeating: "e\u{301}", count: 380)
    let change = try Self.change(#"{"comment":"\u3000 \#(comment)\n"}"#)
    #expect(change.comment?.unicodeScalars.count == 380)
  }

  /// Normalizing or comparing the combining marks would take many minutes.
  private static let marks =
    "a" + String(repeating: "\u{301}", count: 250_000) + String(repeating: "\u{316}", count: 250_000)

  @Test(
    arguments: [
      (#"{"comment":"MARKS"}"#, tooLong), (#"{"comment":"\#(String(repeating: "a", count: 381))"}"#, tooLong),
      (#"{"tags":["MARKS"]}"#, "tags has more than 255 characters"),
      (#"{"MARKS":1}"#, "malformed JSON"), (#"{"comment":"a\u3000b"}"#, invisible),
      (#"{"comment":"a\u00a0b"}"#, invisible), (#"{"tags":["a\u0000b"]}"#, "the tag"),
      (#"{"ep_status":4294967296}"#, "malformed JSON"),
      (#"{"tags":[ZEROS0]}"#, "the body has more than 16384 values"),
    ] as [(String, String)])
  func refusals(_ template: String, _ explanation: String) {
    let json = template.replacing("ZEROS", with: String(repeating: "0,", count: 20_000))
      .replacing("MARKS", with: Self.marks)
    let error = #expect(throws: HTTPError.self) { try Self.change(json) }
    #expect(error?.status == 400)
    #expect(error?.explanation.hasPrefix(explanation) == true)
  }

  @Test(
    arguments: [
      ("", nil), ("null", nil), (#"{"a":true,"b":false,"c":null}"#, ["a"]), (#"{"a":true,"b":1}"#, []),
      (#"["a"]"#, []), ("{", []),
    ] as [(String, Set<String>?)])
  func scopesOfTokens(_ stored: String, _ scopes: Set<String>?) { #expect(Viewer.scopes(stored) == scopes) }
}
