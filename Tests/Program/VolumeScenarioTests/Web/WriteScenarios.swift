import Foundation
import GRPC
import Needles
import TestKit
import Testing
import VolumeProtocol

/// Writing and deleting files by HTTP.
@Suite struct WriteScenarios {
  @Test(arguments: Implementation.tested) func skipsUnchangedUploads(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,01637037d6", "same").status == 201)
      let again = try server.upload("/1,01637037d6", "same")
      #expect(again.status == 204 && !again["etag"].isEmpty)
      #expect(try server.sendRequest("DELETE", "/1,01637037d7").status == 400)
      let missing = try server.sendRequest("DELETE", "/1,99637037d6")
      #expect(try missing.status == 404 && missing.json()["size"] as? Int == 0)
    }
  }

  @Test(arguments: Implementation.tested) func keepsModificationTimeAndMediaType(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try server.upload("/1,01637037d6?ts=1700000000", "dated").status == 201)
      let date = "Tue, 14 Nov 2023 22:13:20 GMT"
      #expect(try server.sendRequest("GET", "/1,01637037d6")["last-modified"] == date)
      // The deletion's time does not change the file's.
      #expect(try server.sendRequest("DELETE", "/1,01637037d6?ts=1600000000").status == 202)
      let deleted = try server.sendRequest("GET", "/1,01637037d6?readDeleted=true")
      #expect(deleted.status == 200 && deleted["last-modified"] == date)
      #expect(try server.upload("/1,02637037d6", "not a picture", type: "image/png").status == 201)
      #expect(try server.sendRequest("GET", "/1,02637037d6")["content-type"] == "image/png")
      let large = String(repeating: "A", count: 1 << 20)
      #expect(try server.upload("/1,03637037d6", large).status == 201)
      #expect(try server.sendRequest("GET", "/1,03637037d6").text == large)
    }
  }

  @Test func formFieldsSetUploadOptions() async throws {
    // SeaweedFS reads the query only; its port to Rust supports form fields, as we do.
    try await Scenario.with(.varve) { scenario in
      try await scenario.allocate(1)
      let field = { (name: String, value: String) in
        "--b\r\nContent-Disposition: form-data; name=\"\(name)\"\r\n\r\n\(value)\r\n"
      }
      let file =
        "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.txt\"\r\n\r\nhello\r\n--b--\r\n"
      let sent = try scenario.server.upload(
        "/1,01637037d6", field("ts", "1700000000") + field("ttl", "7d") + file,
        type: "multipart/form-data; boundary=b")
      #expect(sent.status == 201)
      let read = try scenario.server.sendRequest("GET", "/1,01637037d6")
      #expect(read["last-modified"] == "Tue, 14 Nov 2023 22:13:20 GMT" && read.text == "hello")
      var status = VolumeServerPb_VolumeNeedleStatusRequest.of(1)
      status.needleID = 1
      #expect(try await scenario.calls.volumeNeedleStatus(status).ttl == "1w")
    }
  }

  @Test(arguments: Implementation.tested) func rejectsInvalidUploads(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      for path in ["/invalid,12345678", "/1,bad"] { #expect(try server.upload(path, "x").status == 400) }
      try await scenario.allocate(1)
      let form = try server.upload("/1,01637037d6", "x", type: "multipart/form-data")
      #expect(form.status == 400 && form.text.contains("boundary"))
      let digest = try server.upload("/1,01637037d6", "x", ["Content-MD5": "AAAAAAAAAAAAAAAAAAAAAA=="])
      #expect(digest.status == 400 && digest.text.contains("Content-MD5"))
      #expect(try server.upload("/777,01637037d6", "x").status == 500)
      #expect(try server.upload("/777,01637037d6?type=replicate", "x").status == 500)
    }
  }

  @Test(arguments: Implementation.pairs)
  func replicatesWritesAndDeletions(_ one: Implementation, _ other: Implementation) async throws {
    try await Scenario.with(one, other) { scenario in
      let (first, second) = (scenario.servers[0], scenario.servers[1])
      for server in 0..<2 { try await scenario.allocate(1, replication: "001", on: server) }
      try await scenario.master.until("/dir/lookup?volumeId=1") {
        $0.text.components(separatedBy: "\"url\"").count == 3
      }
      let fields = ["Seaweed-Owner": "me"]
      let sent = try first.upload("/1,01637037d6?ts=1700000000", "replicated", type: "text/x", fields)
      #expect(sent.status == 201, "\(sent.text)")
      for server in [first, second] {
        let read = try server.sendRequest("GET", "/1,01637037d6")
        #expect(read.text == "replicated" && read["content-type"] == "text/x" && read["owner"] == "me")
        #expect(read["last-modified"] == "Tue, 14 Nov 2023 22:13:20 GMT")
      }
      #expect(try second.sendRequest("DELETE", "/1,01637037d6").status == 202)
      for server in [first, second] { #expect(try server.sendRequest("GET", "/1,01637037d6").status == 404) }
    }
  }

  /// The state of the other copy of a volume.
  enum ReplicaState: CaseIterable, Sendable { case readOnly, readOnlyWithDeletions, stopped }

  /// A change that a replica would reject is refused before it is made here: the copies stay equal.
  @Test(arguments: Implementation.tested, ReplicaState.allCases)
  func refusedChangesLeaveNothing(_ implementation: Implementation, _ state: ReplicaState) async throws {
    try await Scenario.with(implementation, implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(2)
      for server in 0..<2 { try await scenario.allocate(1, replication: "001", on: server) }
      try await scenario.master.until("/dir/lookup?volumeId=1") {
        $0.text.components(separatedBy: "\"url\"").count == 3
      }
      for id in 1...2 { #expect(try server.upload("/1,0\(id)637037d6", "both \(id)").status == 201) }
      #expect(try server.upload("/2,04637037d6", "chunk").status == 201)
      let manifest = #"{"name":"a","size":5,"chunks":[{"fid":"2,04637037d6","offset":0,"size":5}]}"#
      #expect(try server.upload("/1,05637037d6?cm=true", manifest).status == 201)

      switch state {
      case .stopped:
        scenario.servers[1].kill()
        try await scenario.master.until("/dir/lookup?volumeId=1") {
          $0.text.components(separatedBy: "\"url\"").count == 2
        }
      case .readOnly, .readOnlyWithDeletions:
        var request = VolumeServerPb_VolumeMarkReadonlyRequest.of(1)
        request.canDelete = state == .readOnlyWithDeletions
        _ = try await scenario.secondCalls.volumeMarkReadonly(request)
        let flag = request.canDelete ? "\"readOnlyCanDelete\":true" : "\"readOnly\":true"
        try await scenario.master.until("/dir/lookup?volumeId=1") { $0.text.contains(flag) }
      }
      let before = try await scenario.calls.volumeStatus(.of(1))
      let upload = try server.upload("/1,03637037d6", "refused")
      #expect(
        upload.status == 500
          && upload.text.contains(
            "writable replication locations [1] is less than volume 1 replication copy count [2]"),
        "\(upload.text)")
      #expect(try server.sendRequest("GET", "/1,03637037d6").status == 404)
      let deletion = try server.sendRequest("DELETE", "/1,01637037d6")
      if state == .readOnlyWithDeletions {
        #expect(deletion.status == 202, "\(deletion.text)")
        #expect(try scenario.servers[1].sendRequest("GET", "/1,01637037d6").status == 404)
        return
      }
      #expect(
        deletion.status == 500
          && deletion.text.contains(
            "Deletion Failed: replication locations [1] is less than volume 1 replication copy count [2]"),
        "\(deletion.text)")
      #expect(try server.sendRequest("GET", "/1,01637037d6").text == "both 1")
      #expect(try server.sendRequest("DELETE", "/1,05637037d6").status == 500)
      // SeaweedFS has deleted the chunks by then, and left a file without contents.
      if implementation == .varve {
        #expect(try server.sendRequest("GET", "/2,04637037d6").text == "chunk")
      }
      #expect(try await scenario.calls.volumeStatus(.of(1)) == before)
    }
  }
}

/// Uploads by HTTP, read by gRPC, and the reverse.
@Suite struct UploadScenarios {
  /// Uploads a file, and returns the HTTP status.
  private func post(_ text: String, to path: String, of server: SeaweedServer) throws -> String {
    let output = try InteropProgram.run(
      "curl",
      [
        "-s", "-o", "/dev/null", "-w", "%{http_code}", "-H", "Content-Type: application/octet-stream",
        "--data-binary", "@-", "http://\(server.address)\(path)",
      ], input: Data(text.utf8))
    return String(decoding: output, as: UTF8.self)
  }

  @Test(arguments: Implementation.tested) func uploadKeepsTTLAndModificationTime(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      #expect(try post("hello", to: "/1,0112345678?ttl=7d&ts=1700000000", of: scenario.server) == "201")
      var request = VolumeServerPb_VolumeNeedleStatusRequest.of(1)
      request.needleID = 1
      let status = try await scenario.calls.volumeNeedleStatus(request)
      #expect(status.ttl == "1w" && status.lastModified == 1_700_000_000 && status.cookie == 0x1234_5678)
    }
  }

  @Test(arguments: Implementation.tested) func readsCopiedRecord(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      #expect(try post("hello", to: "/1,0112345678", of: scenario.server) == "201")
      let entry = try await scenario.lastEntry(of: 1)
      var read = VolumeServerPb_ReadNeedleBlobRequest.of(1)
      (read.offset, read.size) = (Int64(entry.offset), entry.size)
      var write = VolumeServerPb_WriteNeedleBlobRequest.of(1)
      write.needleBlob = try await scenario.calls.readNeedleBlob(read).needleBlob
      (write.needleID, write.size) = (2, entry.size)
      _ = try await scenario.calls.writeNeedleBlob(write)
      #expect(scenario.server.get("/1,0212345678").hasSuffix("\r\n\r\nhello"))
    }
  }

  @Test(arguments: Implementation.tested) func deletedFilesAreNotFound(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      #expect(try post("one", to: "/1,0112345678", of: server) == "201")
      #expect(try post("{\"chunks\":[]}", to: "/1,0212345678?cm=true", of: server) == "201")
      #expect(try await scenario.delete(["1,0112345678", "1,0212345678"]) == [202, 406])
      #expect(server.get("/1,0112345678").contains(" 404 "))
      #expect(server.get("/1,0212345678?cm=false").contains(" 200 "))
    }
  }

  @Test(arguments: Implementation.tested) func serverWithoutMasterIsUnhealthy(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      #expect(scenario.server.get("/healthz").contains(" 200 "))
      _ = try await scenario.calls.volumeServerLeave(.init())
      try await waitUntil { scenario.server.get("/healthz").contains(" 503 ") }
      #expect(scenario.server.get("/status").contains(" 200 "))
    }
  }
}
