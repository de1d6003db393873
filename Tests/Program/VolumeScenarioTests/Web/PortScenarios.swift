import Crypto
import Foundation
import Identity
import JSON
import TestKit
import Testing

/// Ports, status pages, methods and authorization.
@Suite struct PortScenarios {
  @Test(arguments: Implementation.tested) func reportsStatus(_ implementation: Implementation) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      let status = try server.sendRequest("GET", "/status")
      #expect(status.status == 200 && status["server"].contains("SeaweedFS Volume"))
      #expect(status["x-amz-request-id"].count >= 16)
      let json = try status.json()
      let disks = try #require(json["DiskStatuses"] as? [[String: Any]])
      for name in ["dir", "all", "used", "free"] { #expect(disks.first?[name] != nil) }
      #expect(json["Version"] != nil && (json["Volumes"] as? [Any])?.count == 1)
      let health = try server.sendRequest("GET", "/healthz")
      #expect(health.status == 200 && health["server"].contains("SeaweedFS Volume"))
      let page = try server.sendRequest("GET", "/ui/index.html")
      #expect(page.status == 200 && page.text.lowercased().contains("volume"))
      #expect(try server.sendRequest("GET", "/stats/counter").status == 400)
      let pretty = try server.sendRequest("GET", "/status?pretty=y")
      #expect(try pretty.text.split(separator: "\n").count >= 3 && pretty.json()["Version"] != nil)
      let callback = try server.sendRequest("GET", "/status?callback=myFunc")
      #expect(
        callback["content-type"] == "application/json" && callback["x-content-type-options"] == "nosniff")
      #expect(try !callback.text.contains("myFunc") && callback.json()["Version"] != nil)
    }
  }

  @Test(arguments: Implementation.tested) func publicPortIsReadOnly(_ implementation: Implementation)
    async throws
  {
    let port = try freePort()
    try await Scenario.with(implementation, flags: ["-port.public=\(port)"]) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,01637037d6", "original").status == 201)
      #expect(try server.sendRequest("GET", "/1,01637037d6", port: port).text == "original")
      let head = try server.sendRequest("HEAD", "/1,01637037d6", port: port)
      #expect(head.status == 200 && head["content-length"] == "8" && head.body.isEmpty)
      for method in ["POST", "DELETE", "PATCH", "TRACE", "PROPFIND"] {
        #expect(try server.sendRequest(method, "/1,01637037d6", port: port).status == 200)
      }
      for method in ["PATCH", "TRACE", "PROPFIND"] {
        #expect(try server.sendRequest(method, "/1,01637037d6").status == 400)
      }
      #expect(try server.sendRequest("GET", "/1,01637037d6").text == "original")

      let everything = try server.sendRequest("OPTIONS", "/")
      for method in ["PUT", "POST", "GET", "DELETE", "OPTIONS"] {
        #expect(everything["access-control-allow-methods"].contains(method))
      }
      let reading = try server.sendRequest("OPTIONS", "/", port: port)
      #expect(reading.status == 200 && everything.status == 200)
      #expect(reading["access-control-allow-methods"].contains("GET"))
      #expect(!reading["access-control-allow-methods"].contains("POST"))
      for port in [server.port, port] {
        for method in ["GET", "OPTIONS"] {
          let shared = try server.sendRequest(
            method, "/1,01637037d6", ["Origin": "http://example.com"], port: port)
          #expect(shared.status == 200 && shared["access-control-allow-origin"] == "*")
          #expect(shared["access-control-allow-credentials"] == "true")
        }
        for path in ["/favicon.ico", "/seaweedfsstatic/seaweed50x50.png"] {
          #expect(try server.sendRequest("GET", path, port: port).status == 200)
        }
      }
    }
  }

  @Test(arguments: Implementation.tested) func tokensAuthorizeReadsAndWrites(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      try server.stop()
      let settings = """
        [jwt.signing]
        key = "volume-server-write-key"
        expires_after_seconds = 60
        [jwt.signing.read]
        key = "volume-server-read-key"
        expires_after_seconds = 60
        """
      try Data(settings.utf8).write(to: server.folder.url("security.toml"))
      try server.start()
      let path = "/1,01637037d6"
      let write = Token.make("1,01637037d6", key: "volume-server-write-key")
      let read = Token.make("1,01637037d6", key: "volume-server-read-key")
      func put(_ query: String = "", _ fields: [String: String] = [:]) throws -> Int {
        try server.upload(path + query, "secret \(query)\(fields)", fields).status
      }
      func get(_ query: String = "", _ fields: [String: String] = [:]) throws -> Int {
        try server.sendRequest("GET", path + query, fields).status
      }
      #expect(try put() == 401 && put("", ["Authorization": "Bearer invalid"]) == 401)
      #expect(try put("", ["Authorization": "Bearer \(write)"]) == 201 && get() == 401)
      #expect(try get("", ["Authorization": "Bearer \(read)"]) == 200)
      #expect(try server.sendRequest("GET", "/ui/index.html").status == 401)

      for other in ["1,02637037d6", "1,01637037d7"] {
        #expect(
          try put("", ["Authorization": "Bearer " + Token.make(other, key: "volume-server-write-key")]) == 401
        )
        #expect(
          try get("", ["Authorization": "Bearer " + Token.make(other, key: "volume-server-read-key")]) == 401)
      }
      let past = -60
      #expect(
        try put("?jwt=" + Token.make("1,01637037d6", key: "volume-server-write-key", lifetime: past)) == 401)
      #expect(
        try get("?jwt=" + Token.make("1,01637037d6", key: "volume-server-read-key", lifetime: past)) == 401)

      #expect(try put("?jwt=\(write)") == 201 && get("", ["Cookie": "AT=\(read)"]) == 200)
      #expect(try put("?jwt=bad", ["Authorization": "Bearer \(write)"]) == 401)
      #expect(try get("?jwt=bad", ["Authorization": "Bearer \(read)"]) == 401)
      #expect(try put("", ["Authorization": "Bearer \(write)", "Cookie": "AT=bad"]) == 201)
      #expect(try get("", ["Authorization": "Bearer \(read)", "Cookie": "AT=bad"]) == 200)
      #expect(try get("?jwt=bad", ["Cookie": "AT=\(read)"]) == 401)
      #expect(try get("?jwt=\(read)", ["Cookie": "AT=bad"]) == 200)
    }
  }
}

/// JWTs like those of masters.
private enum Token {
  static func make(_ fileID: String, key: String, lifetime: Int = 60) -> String {
    let claims = JSONObject([
      .init(key: "fid", value: .string(fileID)),
      .init(key: "exp", value: .integer(Int(Date().timeIntervalSince1970) + lifetime)),
    ])
    return JSONWebToken.sign(claims, with: SecretBytes(utf8: key))
  }
}
