import Core
import HTTP
import HTTPServer
import Observability
import Runtime
import TestKit
import Testing

@Suite("HTTP/2 responses") struct HTTP2ResponseTests {
  @Test func servesManyRequests() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        for _ in 0..<5 {
          let response = try await client.get("/hello")
          #expect(response.status == 200)
          #expect(response.text == "hello")
          #expect(response.fields["content-length"] == "5")
          #expect(response.fields["date"]?.hasSuffix(" GMT") == true)
          #expect(response.fields["x-request-id"] != nil)
          #expect(response.fields["content-type"] == "text/plain; charset=utf-8")
          #expect(response.reset == nil)
        }
      }
    }
  }

  @Test func servesBothVersionsOnOnePort() async throws {
    try await ServerFixture.with { fixture in
      let found1 = try await fixture.connectHTTP2 { try await $0.get("/hello").text }
      #expect(found1 == "hello")
      let old = try await fixture.send("GET /hello HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
      #expect(old.statuses == [200])
      // Input that only starts like the HTTP/2 preface is parsed as HTTP/1.1.
      for pieces in [
        ["PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nX".dropLast(2) + "X\n"], ["PRI * HTT", "P/1.1\r\n\r\n"],
      ] {
        let response = try await fixture.connect { client in
          for piece in pieces { try await client.send(String(piece)) }
          return try await client.receiveToEnd()
        }
        #expect(response.statuses == [505] || response.statuses == [400])
      }
    }
  }

  @Test func http2CanBeDisabled() async throws {
    try await ServerFixture.with(configure: { $0.http2 = nil }) { fixture in
      let response = try await fixture.send("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
      #expect(response.statuses == [505])
    }
  }

  @Test(
    "Bodies by status and method",
    arguments: [
      ("GET", "/none", 200, "", "0"), ("GET", "/empty", 204, "", nil), ("HEAD", "/hello", 200, "", "5"),
      ("GET", "/chunks", 200, "abcxxxxxxxxxxxxxxxxxxxx", nil), ("HEAD", "/chunks", 200, "", nil),
      ("GET", "/nothing", 404, "not found\n", "10"), ("GET", "/refuse", 409, "not now\n", "8"),
      ("GET", "/fail", 500, "internal server error\n", "22"),
      ("GET", "/silent", 500, "internal server error\n", "22"),
      ("GET", "/upgrade", 501, "HTTP/2 has no protocol upgrade\n", "31"),
    ] as [(String, String, Int, String, String?)])
  func bodies(method: String, path: String, status: Int, text: String, length: String?) async throws {
    try await ServerFixture.with { fixture in
      let response = try await fixture.connectHTTP2 { try await $0.get(path, method: method) }
      #expect(response.status == status)
      #expect(response.text == text)
      #expect(response.fields["content-length"] == length)
      #expect(response.reset == nil)
    }
  }

  @Test(
    "Incomplete responses reset the stream",
    arguments: [("/fail-late", "half"), ("/too-much", ""), ("/too-little", "abc")])
  func cut(path: String, text: String) async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        let response = try await client.get(path)
        #expect(response.reset == .internalError)
        #expect(text.hasPrefix(response.text))
        // Other streams continue.
        let found2 = try await client.get("/hello").text
        #expect(found2 == "hello")
      }
    }
  }

  @Test func serverOverridesFramingFields() async throws {
    try await ServerFixture.with { fixture in
      let response = try await fixture.connectHTTP2 { try await $0.get("/fields?v=a%0d%0ab") }
      #expect(response.fields["x-early"] == "1")
      #expect(response.fields["x-query"] == "a  b")
      #expect(response.fields["connection"] == nil)
      #expect(response.fields.values(of: "content-length") == ["1"])
    }
  }

  @Test func bodiesAndTrailersGoBothWays() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        var trailers = HTTP2FieldBlock()
        trailers.append("x-sum", "7")
        let response = try await client.post("/stream-echo", ByteBuffer("to and fro"), trailers: trailers)
        #expect(response.text == "to and fro")
        #expect(response.trailers["x-count"] == "10")
        #expect(response.trailers["x-sum"] == "7")
      }
    }
  }

  @Test func hundredStreamsWithLargeBodies() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        let bodies = (0..<100).map { ByteBuffer([UInt8](repeating: UInt8($0), count: 100_000)) }
        var streams: [HTTP2Stream] = []
        for body in bodies {
          let stream = try client.sendRequest("POST", "/stream-echo", hasBody: true)
          try client.session.write(body, on: stream)
          try client.session.finish(stream)
          streams.append(stream)
        }
        var responses = [ByteBuffer](repeating: ByteBuffer(), count: 100)
        try await client.run {
          for (index, stream) in streams.enumerated() {
            responses[index].append(client.session.take(from: stream))
          }
          return streams.allSatisfy(\.hasEnded)
        }
        for (index, stream) in streams.enumerated() {
          responses[index].append(client.session.take(from: stream))
          #expect(responses[index] == bodies[index])
          #expect(stream.trailers["x-count"] == "100000")
        }
      }
    }
  }

  @Test func filesOfEverySizeArrive() async throws {
    let bytes = (0..<300_000).map { UInt8(truncatingIfNeeded: $0 &* 7 >> 3) }
    let file = try UnnamedFile(bytes)
    for count in [0, 1, 16_384, 65_536, 65_537, 300_000] {
      let range = FileRange(descriptor: file.descriptor, offset: 0, count: count)
      try await ServerFixture.with(TestHandler(file: range)) { fixture in
        try await fixture.connectHTTP2 { client in
          let whole = try await client.get("/file")
          #expect(whole.body == ByteBuffer(bytes.prefix(count)))
          #expect(whole.fields["content-length"] == "\(count)")
          let streamed = try await client.get("/file-in-chunks")
          #expect(streamed.body.count == count + 2)
        }
      }
    }
    // The file ends before what was promised.
    let short = FileRange(descriptor: file.descriptor, offset: 0, count: 400_000)
    try await ServerFixture.with(TestHandler(file: short)) { fixture in
      let found3 = try await fixture.connectHTTP2 { try await $0.get("/file").reset }
      #expect(found3 == .internalError)
    }
  }

  @Test func refusesBodiesOverLimitAndKeepsConnection() async throws {
    try await ServerFixture.with(configure: { $0.limits.bodyBytesMaximum = 1000 }) { fixture in
      try await fixture.connectHTTP2 { client in
        let body = ByteBuffer([UInt8](repeating: 1, count: 2000))
        let stated = try await client.post("/echo", body, [("content-length", "2000")])
        #expect(stated.status == 413)
        let found4 = try await client.post("/echo", body).status
        #expect(found4 == 413)
        let found5 = try await client.post("/small", ByteBuffer("12345")).status
        #expect(found5 == 413)
        let found6 = try await client.post("/echo", ByteBuffer("fits")).text
        #expect(found6 == "fits")
      }
      #expect(fixture.scrape.contains("varve_http_refusals_total{server=\"test\",code=\"body_too_large\"} 1"))
    }
  }

  @Test func unreadBodiesAreDiscarded() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        let stream = try client.sendRequest("POST", "/ignore", hasBody: true)
        try client.session.write(ByteBuffer([UInt8](repeating: 1, count: 100_000)), on: stream)
        let response = try await client.response(to: stream)
        #expect(response.text == "ignored")
        try await client.run { stream.isClosed }
        #expect(stream.closeCode == .noError)
        // Discarded bodies do not use up the connection window.
        for _ in 0..<30 {
          let body = ByteBuffer([UInt8](repeating: 1, count: 100_000))
          let found7 = try await client.post("/ignore", body).text
          #expect(found7 == "ignored")
        }
      }
    }
  }

  @Test func sendsContinue() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        let stream = try client.sendRequest("POST", "/echo", [("expect", "100-continue")], hasBody: true)
        try await client.run { !stream.informational.isEmpty }
        #expect(stream.informational.map(\.status.code) == [100])
        try client.session.write(ByteBuffer("now"), on: stream)
        try client.session.finish(stream)
        let found8 = try await client.response(to: stream).text
        #expect(found8 == "now")
        let found9 = try await client.get("/hello", [("expect", "100-continue")]).informational
        #expect(found9.isEmpty)
      }
    }
  }

  @Test func limitsHeaderFields() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        let many = [(StaticString, String)](repeating: ("x-many", "v"), count: 101)
        let found10 = try await client.get("/hello", many).status
        #expect(found10 == 431)
        let large = [(StaticString, String)](
          repeating: ("x-large", String(repeating: "v", count: 8000)), count: 5)
        let found11 = try await client.get("/hello", large).status
        #expect(found11 == 431)
        let found12 = try await client.get("/hello").status
        #expect(found12 == 200)
      }
      #expect(
        fixture.scrape.contains("varve_http_refusals_total{server=\"test\",code=\"too_many_fields\"} 1"))
    }
  }

  @Test func requestsAreCountedAndLogged() async throws {
    try await ServerFixture.with { fixture in
      let response = try await fixture.connectHTTP2 { client in
        _ = try await client.get("/fail")
        return try await client.post(
          "/echo", ByteBuffer("four"), [("x-request-id", "my-own-name"), ("user-agent", "me")])
      }
      #expect(response.fields["x-request-id"] == "my-own-name")
      await fixture.server.drain(within: .seconds(Patience.seconds))
      #expect(fixture.scrape.contains("varve_http_requests_total{server=\"test\",status=\"2xx\"} 1"))
      #expect(fixture.scrape.contains("varve_http_requests_total{server=\"test\",status=\"5xx\"} 1"))
      #expect(fixture.scrape.contains("varve_http_request_body_bytes_total{server=\"test\"} 4"))
      #expect(fixture.scrape.contains("varve_http_connections{server=\"test\"} 0"))
      #expect(fixture.scrape.contains("varve_http_requests_in_flight{server=\"test\"} 0"))
      let lines = try await fixture.logLines()
      let line = lines.first {
        $0.contains("request_id=my-own-name") && $0.contains("msg=request ")
      }
      #expect(line?.contains("version=HTTP/2 status=200") == true, "\(lines)")
      #expect(line?.contains("agent=me") == true)
    }
  }
}
