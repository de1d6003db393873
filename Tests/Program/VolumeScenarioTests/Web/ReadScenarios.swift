import Foundation
import TestKit
import Testing

/// Reading files by HTTP.
@Suite struct ReadScenarios {
  @Test(arguments: Implementation.tested, [100, 2 << 20])
  func corruptFileIsNotServed(_ implementation: Implementation, _ bytes: Int) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,01637037d6", String(repeating: "x", count: bytes)).status == 201)
      let file = try FileHandle(forUpdating: server.folder.url("data/1.dat"))
      try file.seek(toOffset: UInt64(8 + 20 + bytes / 2))
      try file.write(contentsOf: Data("y".utf8))
      try file.close()
      // Clients then use another replica.
      #expect(try server.sendRequest("GET", "/1,01637037d6").status == 500)
    }
  }

  @Test(arguments: Implementation.tested) func uploadsReadsAndDeletesFiles(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,01637037d6", "hello world").status == 201)
      let read = try server.sendRequest("GET", "/1,01637037d6")
      #expect(read.status == 200 && read.text == "hello world" && !read["etag"].isEmpty)
      for method in ["GET", "HEAD"] {
        let known = try server.sendRequest(method, "/1,01637037d6", ["If-None-Match": read["etag"]])
        #expect(known.status == 304 && known.body.isEmpty)
      }
      let part = try server.sendRequest("GET", "/1,01637037d6", ["Range": "bytes=0-4"])
      #expect(part.status == 206 && part.text == "hello")
      #expect(try server.sendRequest("GET", "/1,01637037d6", ["Range": "bytes=9999-10000"]).status == 416)
      let head = try server.sendRequest("HEAD", "/1,01637037d6")
      #expect(head.status == 200 && head["content-length"] == "11")
      #expect(try server.sendRequest("DELETE", "/1,01637037d6").status == 202)
      #expect(try server.sendRequest("GET", "/1,01637037d6").status == 404)
      let deleted = try server.sendRequest("GET", "/1,01637037d6?readDeleted=true")
      #expect(deleted.status == 200 && deleted.text == "hello world")
      for path in ["/invalid,needle", "/not-a-vid/not-a-fid"] {
        #expect(try server.sendRequest("GET", path).status == 400)
      }
    }
  }

  @Test(arguments: Implementation.tested) func supportsPathFormsAndConditionalRequests(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      _ = try server.upload("/1,01637037d6?ts=1700000000", "conditions")
      for path in ["/1/01637037d6", "/1/01637037d6/named.bin", "/1,01637037d6"] {
        let read = try server.sendRequest("GET", path)
        #expect(read.status == 200 && read.text == "conditions")
        #expect(read["last-modified"] == "Tue, 14 Nov 2023 22:13:20 GMT")
      }
      let date = "Tue, 14 Nov 2023 22:13:20 GMT"
      for method in ["GET", "HEAD"] {
        #expect(try server.sendRequest(method, "/1,01637037d6", ["If-Modified-Since": date]).status == 304)
        // Another last digit is another cookie.
        let mismatch = try server.sendRequest(method, "/1,01637037d7")
        #expect(mismatch.status == 404 && mismatch.body.isEmpty)
      }
      let combined = try server.sendRequest(
        "GET", "/1,01637037d6", ["If-Modified-Since": date, "If-None-Match": "\"x\""])
      #expect(combined.status == 304 && combined.body.isEmpty)
      let nonsense = try server.sendRequest(
        "GET", "/1,01637037d6", ["If-Modified-Since": "not a date", "If-None-Match": "\"x\""])
      #expect(nonsense.status == 200 && nonsense.text == "conditions")
    }
  }

  /// Different code may serve the first and later requests of a connection.
  @Test(arguments: Implementation.tested) func repeatedReadsHaveSameResponse(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      _ = try server.upload("/1,01637037d6", "plain text")
      _ = try server.upload("/1,02637037d6", "<html>")
      _ = try server.upload("/1,03637037d6", "\u{1}\u{2}", type: "video/x-own")
      _ = try server.upload("/1,04637037d6", "", ["Seaweed-Own": "pair"])
      _ = try server.upload("/1,05637037d6", "pair", ["Seaweed-Own": "pair"])
      _ = try server.upload("/1,06637037d6", String(repeating: "long ", count: 100_000))
      _ = try server.upload(
        "/1,07637037d6", String(repeating: "compressed ", count: 1000), type: "text/plain")
      _ = try server.sendRequest("DELETE", "/1,02637037d6")
      var form = Data(
        "--x\r\nContent-Disposition: form-data; name=a; filename=\"na\u{ef}ve \\\"1.txt\"\r\n\r\n".utf8)
      form += Data("named\r\n--x--\r\n".utf8)
      let type = "multipart/form-data; boundary=x"
      #expect(try server.sendRequest("POST", "/1,08637037d6", ["Content-Type": type], form).status == 201)
      let connection = try WebConnection(server.port)
      let paths =
        (1...9).map { "/1,0\($0)637037d6" } + [
          "/1,01637037d7", "/1/01637037d6", "/1,01637037d6.txt", "/2,01637037d6",
        ]
      for path in paths {
        var reads: [WebResponse] = []
        for _ in 0..<3 {
          try connection.send(Data("GET \(path) HTTP/1.1\r\nHost: test\r\nAccept: */*\r\n\r\n".utf8))
          reads.append(try connection.receive(after: "GET"))
        }
        func stable(_ read: WebResponse) -> [String: String] {
          read.fields.filter { !["date", "x-request-id", "x-amz-request-id"].contains($0.key) }
        }
        for read in reads.dropFirst() {
          #expect(read.status == reads[0].status && read.body == reads[0].body, "\(path)")
          #expect(stable(read) == stable(reads[0]), "\(path)")
        }
      }
    }
  }

  @Test(arguments: Implementation.tested) func supportsMultipleRanges(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      _ = try scenario.server.upload("/1,01637037d6", "0123456789abcdef")
      let parts = try scenario.server.sendRequest("GET", "/1,01637037d6", ["Range": "bytes=0-1,4-5"])
      #expect(parts.status == 206 && parts["content-type"].contains("multipart/byteranges"))
      #expect(parts.text.contains("01") && parts.text.contains("45"))
      let tooMuch = try scenario.server.sendRequest("GET", "/1,01637037d6", ["Range": "bytes=0-10,5-15"])
      #expect(tooMuch.status == 200 && tooMuch.body.isEmpty)
    }
  }

  @Test(arguments: Implementation.tested) func queryOverridesResponseFields(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      _ = try server.upload("/1,01637037d6", "report")
      let report = try server.sendRequest(
        "GET",
        "/1/01637037d6/report.txt?response-content-type=text/plain&response-cache-control=no-store&dl=true")
      #expect(
        report.status == 200 && report["content-type"] == "text/plain"
          && report["cache-control"] == "no-store")
      for yes in ["true", "t"] {
        let field = try server.sendRequest("GET", "/1/01637037d6/report.txt?dl=\(yes)")["content-disposition"]
        #expect(field.contains("attachment") && field.contains("report.txt"))
      }
      let passed = try server.sendRequest(
        "GET", "/1,01637037d6?response-content-language=fr&response-expires=Thu,+01+Jan+2099+00:00:00+GMT")
      #expect(passed["content-language"] == "fr" && passed["expires"] == "Thu, 01 Jan 2099 00:00:00 GMT")
    }
  }

  @Test(arguments: Implementation.tested) func servesCompressedFilesByAcceptEncoding(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      let text = String(repeating: "compress me ", count: 100)
      let packed = try InteropProgram.run("gzip", ["-nc"], input: Data(text.utf8))
      let sent = try server.sendRequest(
        "POST", "/1,01637037d6", ["Content-Type": "text/plain", "Content-Encoding": "gzip"], packed)
      #expect(sent.status == 201)
      let small = try server.sendRequest("GET", "/1,01637037d6", ["Accept-Encoding": "gzip"])
      #expect(small["content-encoding"] == "gzip" && small.body == packed)
      let plain = try server.sendRequest("GET", "/1,01637037d6", ["Accept-Encoding": "identity"])
      #expect(plain["content-encoding"].isEmpty && plain.text == text)
    }
  }

  @Test(arguments: Implementation.tested) func resizesAndCropsImages(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      // An image of 6×4 pixels.
      let picture = try #require(
        Data(
          base64Encoded:
            "iVBORw0KGgoAAAANSUhEUgAAAAYAAAAECAIAAAAiZtkUAAAAEklEQVR4nGP4z8CAhtD5RAsBAKTRF+lZezHiAAAAAElFTkSuQmCC"
        ))
      let sent = try server.sendRequest("POST", "/1,01637037d6", ["Content-Type": "image/png"], picture)
      #expect(sent.status == 201)
      func size(_ query: String) throws -> [Int] {
        let response = try server.sendRequest("GET", "/1/01637037d6/fixture.png?\(query)")
        #expect(response.status == 200 && response.body.starts(with: [0x89, 0x50, 0x4e, 0x47]))
        return [Int(response.body[19]), Int(response.body[23])]
      }
      let small = try size("width=2&height=1")
      #expect(small[0] <= 2 && small[1] <= 1)
      #expect(try size("crop_x1=1&crop_y1=1&crop_x2=4&crop_y2=3") == [3, 2])
    }
  }

  @Test(arguments: Implementation.tested) func readsAndDeletesChunkedFiles(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,0100000001", "chunk bytes").status == 201)
      func manifest(of chunk: String) -> String {
        #"{"name":"a","mime":"text/plain","size":11,"chunks":[{"fid":"\#(chunk)","offset":0,"size":11}]}"#
      }
      #expect(
        try server.upload("/1,0200000001?cm=true", manifest(of: "1,0100000001"), type: "application/json")
          .status == 201)
      // The master must have registered the volume, because chunks are located by it.
      try await server.until("/1,0200000001") { $0.status == 200 }
      let whole = try server.sendRequest("GET", "/1,0200000001")
      #expect(whole.text == "chunk bytes" && whole["x-file-store"] == "chunked")
      let list = try server.sendRequest("GET", "/1,0200000001?cm=false")
      #expect(list.status == 200 && list["x-file-store"].isEmpty && list.text.contains("1,0100000001"))
      let deletion = try server.sendRequest("DELETE", "/1,0200000001")
      #expect(try deletion.status == 202 && deletion.json()["size"] as? Int == 11)
      for path in ["/1,0100000001", "/1,0200000001"] {
        #expect(try server.sendRequest("GET", path).status == 404)
      }

      let broken = manifest(of: "not-a-valid-fid")
      #expect(try server.upload("/1,0300000001?cm=true", broken, type: "application/json").status == 201)
      #expect(try server.sendRequest("DELETE", "/1,0300000001").status == 500)
      #expect(try server.sendRequest("GET", "/1,0300000001?cm=false").text.contains("not-a-valid-fid"))
    }
  }
}

extension SeaweedServer {
  /// Repeats a request until the response satisfies `isGood`.
  func until(_ path: String, _ isGood: (WebResponse) -> Bool) async throws {
    try await waitUntil { isGood(try sendRequest("GET", path)) }
  }
}

/// Reading files of volumes on other servers.
@Suite struct RemoteReadScenarios {
  /// Runs `body` with two servers of one implementation, of which only the first has the volume.
  private func with(
    _ implementation: Implementation, _ mode: String, collection: String = "",
    _ body: (SeaweedServer, SeaweedServer) async throws -> Void
  ) async throws {
    try await Scenario.with(implementation, implementation, flags: ["-readMode=\(mode)"]) { scenario in
      try await scenario.allocate(1, collection: collection)
      #expect(try scenario.servers[0].upload("/1,01637037d6", "far away").status == 201)
      try await scenario.master.until("/dir/lookup?volumeId=1") { $0.text.contains("\"url\"") }
      try await body(scenario.servers[0], scenario.servers[1])
    }
  }

  @Test(arguments: Implementation.tested) func proxiesReads(_ implementation: Implementation) async throws {
    try await with(implementation, "proxy") { (first, second) async throws in
      #expect(try second.sendRequest("GET", "/1,01637037d6").text == "far away")
      #expect(try second.sendRequest("HEAD", "/1,01637037d6")["content-length"] == "8")
      #expect(try second.sendRequest("GET", "/1,01637037d6", ["Range": "bytes=4-"]).text == "away")
      #expect(try first.sendRequest("DELETE", "/1,01637037d6").status == 202)
      #expect(try second.sendRequest("GET", "/1,01637037d6").status == 404)
      #expect(try second.sendRequest("GET", "/1,01637037d6?readDeleted=true").text == "far away")
    }
  }

  /// SeaweedFS caches locations for ten minutes.
  @Test func findsMovedVolume() async throws {
    try await Scenario.with(.varve, .varve, .varve) { scenario in
      let (first, second, third) = (scenario.servers[0], scenario.servers[1], scenario.servers[2])
      try await scenario.allocate(1)
      #expect(try first.upload("/1,01637037d6", "far away").status == 201)
      try await scenario.master.until("/dir/lookup?volumeId=1") { $0.text.contains("\"url\"") }
      #expect(try second.sendRequest("GET", "/1,01637037d6").text == "far away")
      let output = try WeedProgram.shell(
        ["lock", "volume.copy -source=\(first.address) -target=\(third.address) -volumeId=1", "unlock"],
        master: scenario.master)
      first.kill()
      try await scenario.master.until("/dir/lookup?volumeId=1") {
        $0.text.contains(third.address) && !$0.text.contains(first.address)
      }
      #expect(try second.sendRequest("GET", "/1,01637037d6").text == "far away", "\(output)")
    }
  }

  @Test(arguments: Implementation.tested) func redirectsReads(_ implementation: Implementation) async throws {
    try await with(implementation, "redirect", collection: "redirect-collection") {
      (first, second) async throws in
      func follow(_ path: String) throws -> (location: String, response: WebResponse) {
        let sent = try second.sendRequest("GET", path)
        #expect(sent.status == 301)
        let location = sent["location"]
        let target = try #require(location.components(separatedBy: first.address).last)
        return (location, try first.sendRequest("GET", target))
      }
      let found = try follow("/1,01637037d6?collection=redirect-collection")
      #expect(
        found.location.contains("proxied=true") && found.location.contains("collection=redirect-collection"))
      #expect(found.response.text == "far away")
      #expect(try first.sendRequest("DELETE", "/1,01637037d6").status == 202)
      let deleted = try follow("/1,01637037d6?readDeleted=true")
      #expect(!deleted.location.contains("readDeleted") && deleted.response.status == 404)
    }
  }

  @Test(arguments: Implementation.tested) func localModeDoesNotUseOtherServers(
    _ implementation: Implementation
  ) async throws {
    try await with(implementation, "local") { (_, second) async throws in
      #expect(try second.sendRequest("GET", "/1,01637037d6").status == 404)
    }
  }
}
