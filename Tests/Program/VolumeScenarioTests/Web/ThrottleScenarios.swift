import Foundation
import TestKit
import Testing

/// Limits for uploads and downloads in flight: 1 MB, and two seconds of waiting.
@Suite struct ThrottleScenarios {
  private static let flags = [
    "-concurrentUploadLimitMB=1", "-concurrentDownloadLimitMB=1", "-inflightUploadDataTimeout=2s",
    "-inflightDownloadDataTimeout=2s",
  ]
  private static let large = String(repeating: "L", count: 12 << 20)

  /// Starts an upload of 2 MiB, and sends one byte.
  private func beginUpload(_ server: SeaweedServer, _ path: String) throws -> WebConnection {
    let connection = try WebConnection(server.port)
    try connection.send(
      "POST", path, ["Content-Length": "\(2 << 20)", "Content-Type": "text/x"], Data("a".utf8))
    return connection
  }

  /// Starts a download of 12 MiB, and reads only the head.
  private func beginDownload(_ server: SeaweedServer, _ path: String) throws -> WebConnection {
    let connection = try WebConnection(server.port, receiveBytes: 4096)
    try connection.send("GET", path)
    #expect(try connection.receiveHead().status == 200)
    return connection
  }

  /// Runs `attempt`, which returns the status of a request that had to wait, until that request is served. On a
  /// busy machine its two seconds may pass before the server notices that it can go on.
  private func repeatingIfRefused(_ attempt: () async throws -> Int) async throws {
    for _ in 0..<5 where try await attempt() != 429 { return }
    throw TestFailure("the waiting request was refused five times")
  }

  @Test(arguments: Implementation.tested) func limitsUploadsInFlight(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation, flags: Self.flags) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      try await repeatingIfRefused {
        var stalled: WebConnection? = try beginUpload(server, "/1,01637037d6")
        // Uploads are accepted until the first one is counted.
        try await server.untilRefused("/1,02637037d6")
        // Copies do not wait. The content differs in each attempt, since the same one would get 204.
        #expect(try server.upload("/1,03637037d6?type=replicate", UUID().uuidString).status == 201)
        let refused = try server.upload("/1,04637037d6", "too late")
        #expect(refused.status == 429 && refused.text.contains("inflight upload data"))
        let waiting = try WebConnection(server.port)
        try waiting.send("POST", "/1,05637037d6", ["Content-Type": "text/x"], Data("in time".utf8))
        stalled = nil
        let status = try waiting.receive(after: "POST").status
        #expect(stalled == nil && [201, 429].contains(status))
        return status
      }
      #expect(try server.upload("/1,06637037d6", "afterwards").status == 201)
    }
  }

  @Test(arguments: Implementation.tested) func limitsDownloadsInFlight(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation, flags: Self.flags) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,01637037d6", Self.large).status == 201)
      try await repeatingIfRefused {
        var held: WebConnection? = try beginDownload(server, "/1,01637037d6")
        #expect(try server.sendRequest("GET", "/not-a-vid,1234567890ab").status == 400)
        #expect(try server.sendRequest("GET", "/1,01637037d6").status == 429)
        let waiting = try WebConnection(server.port)
        try waiting.send("GET", "/1,01637037d6")
        held = nil
        let response = try waiting.receive(after: "GET")
        if response.status == 429 { return 429 }
        #expect(held == nil && response.status == 200 && response.body.count == Self.large.utf8.count)
        return response.status
      }
    }
  }

  @Test(arguments: Implementation.tested) func readsFromReplicaWhenLimitIsReached(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation, implementation, flags: Self.flags) { scenario in
      for server in 0..<2 { try await scenario.allocate(1, replication: "001", on: server) }
      try await scenario.master.until("/dir/lookup?volumeId=1") {
        $0.text.components(separatedBy: "\"url\"").count == 3
      }
      let server = scenario.server
      #expect(try server.upload("/1,01637037d6", Self.large).status == 201)
      let held = try beginDownload(server, "/1,01637037d6")
      let response = try server.sendRequest("GET", "/1,01637037d6")
      #expect(response.status == 200 && response.body.count == Self.large.utf8.count)
      #expect(try server.sendRequest("GET", "/1,01637037d6?proxied=true").status == 429)
      withExtendedLifetime(held) {}
    }
  }

  @Test(arguments: Implementation.tested) func serverWithoutLimitsNeverWaits(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,01637037d6", Self.large).status == 201)
      let (stalled, held) = (
        try beginUpload(server, "/1,02637037d6"), try beginDownload(server, "/1,01637037d6")
      )
      #expect(try server.upload("/1,03637037d6", "at once").status == 201)
      #expect(try server.sendRequest("GET", "/1,01637037d6").body.count == Self.large.utf8.count)
      withExtendedLifetime((stalled, held)) {}
    }
  }
}

extension SeaweedServer {
  /// Uploads until one is refused, so that earlier requests are counted.
  fileprivate func untilRefused(_ path: String) async throws {
    for attempt in 0..<1000 where try upload("\(path)?ts=\(attempt + 1)", "attempt \(attempt)").status == 429
    { return }
    throw TestFailure("no upload was refused")
  }
}
