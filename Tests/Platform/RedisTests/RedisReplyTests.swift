import Core
import Testing

@testable import Redis

@Suite("Replies of Redis") struct RedisReplyTests {
  private func replies(_ text: String) throws -> [RedisValue] {
    var input = ByteBuffer(text)
    var replies: [RedisValue] = []
    while let reply = try RedisReplyParser.next(from: &input) { replies.append(reply) }
    return replies
  }

  @Test func readsEveryType() throws {
    #expect(
      try replies("+OK\r\n-ERR no\r\n:-7\r\n$2\r\n\r\n\r\n$-1\r\n*2\r\n:1\r\n*1\r\n$0\r\n\r\n*-1\r\n") == [
        .status("OK"), .error("ERR no"), .integer(-7), .bytes(ByteBuffer("\r\n")), .null,
        .array([.integer(1), .array([.bytes(ByteBuffer())])]), .null,
      ])
  }

  @Test func waitsForTheRest() throws {
    let text = "*2\r\n$3\r\nabc\r\n:12\r\n"
    for count in 0..<text.count { #expect(try replies(String(text.prefix(count))).isEmpty) }
    #expect(try replies(text).count == 1)
  }

  @Test(arguments: [
    "x\r\n", "\r\n", ":a\r\n", "$99999999999\r\n", "+a\rb", String(repeating: "*1\r\n", count: 20),
    "+" + String(repeating: "a", count: 70_000),
  ])
  func refusesMalformedReplies(_ text: String) {
    #expect(throws: RedisError.self) { try replies(text) }
  }
}
