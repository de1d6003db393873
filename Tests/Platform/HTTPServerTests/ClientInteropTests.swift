import Foundation
import HTTP
import HTTPServer
import Runtime
import TestKit
import Testing

@Suite("HTTP/1.1 interop with curl and Python") struct ClientInteropTests {
  private func curl(_ fixture: ServerFixture, _ arguments: [String], input: String = "") async throws
    -> String
  {
    let port = try #require(fixture.server.address.port)
    let all =
      ["-sS", "--max-time", "20"]
      + arguments.map { $0.replacingOccurrences(of: "@", with: "http://127.0.0.1:\(port)") }
    let output = try await blocking { try InteropProgram.run("curl", all, input: Data(input.utf8)) }
    return String(decoding: output, as: UTF8.self)
  }

  @Test func curlReusesConnection() async throws {
    try await ServerFixture.with { fixture in
      #expect(try await curl(fixture, ["@/hello"]) == "hello")
      let report = "%{http_code} %{num_connects} %{size_download}\n"
      let twice = try await curl(
        fixture, ["-o", "/dev/null", "-o", "/dev/null", "-w", report, "@/hello", "@/chunks"])
      #expect(twice == "200 1 5\n200 0 23\n")
      #expect(try await curl(fixture, ["-I", "@/hello"]).hasPrefix("HTTP/1.1 200 OK\r\n"))
      #expect(try await curl(fixture, ["-0", "@/chunks"]) == "abcxxxxxxxxxxxxxxxxxxxx")
      #expect(try await curl(fixture, ["-d", "a=b", "@/echo"]) == "a=b")
      #expect(try await curl(fixture, ["-w", "%{http_code}", "@/nothing"]) == "not found\n404")
    }
  }

  @Test func curlSendsLargeBodiesWithAndWithoutALength() async throws {
    // Above a megabyte curl sends Expect: 100-continue.
    let body = String(repeating: "0123456789abcdef", count: 80_000)
    try await ServerFixture.with(configure: { $0.limits.bodyBytesMaximum = 2 << 20 }) { fixture in
      let whole = try await curl(
        fixture, ["-T", "-", "-H", "Expect: 100-continue", "@/stream-echo"], input: body)
      #expect(whole == body)
      let posted = try await curl(
        fixture, ["-T", "-", "-X", "POST", "-H", "Content-Type: x", "@/ignore"], input: body)
      #expect(posted == "ignored")
    }
  }

  @Test func pythonKeepsAConnectionAndReadsChunks() async throws {
    let script = """
      import http.client, sys
      c = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]), timeout=20)
      def ask(method, path, body=None, headers={}, chunked=False):
          c.request(method, path, body=body, headers=headers, encode_chunked=chunked)
          r = c.getresponse()
          text = r.read().decode()
          print(r.status, r.reason, r.getheader("Content-Length"), text[:30], len(text), r.will_close)
      ask("GET", "/hello")
      ask("HEAD", "/hello")
      ask("GET", "/chunks")
      ask("GET", "/empty")
      ask("POST", "/echo", "x" * 1000)
      ask("POST", "/echo", iter([b"one ", b"two"]), {"Transfer-Encoding": "chunked"}, True)
      ask("PUT", "/refuse")
      ask("OPTIONS", "*")
      ask("GET", "/hello", headers={"Connection": "close"})
      """
    try await ServerFixture.with { fixture in
      let port = try #require(fixture.server.address.port)
      let output = try await blocking {
        try InteropProgram.run("python3", ["-c", script, "\(port)"])
      }
      let expected = """
        200 OK 5 hello 5 False
        200 OK 5  0 False
        200 OK None abcxxxxxxxxxxxxxxxxxxxx 23 False
        204 No Content None  0 False
        200 OK 1000 xxxxxxxxxxxxxxxxxxxxxxxxxxxxxx 1000 False
        200 OK 7 one two 7 False
        409 Conflict 8 not now
         8 False
        404 Not Found 10 not found
         10 False
        200 OK 5 hello 5 True

        """
      #expect(String(decoding: output, as: UTF8.self) == expected)
    }
  }
}
