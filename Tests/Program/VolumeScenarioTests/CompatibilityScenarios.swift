import Core
import Foundation
import GRPC
import Glibc
import Observability
import TestKit
import Testing
import VolumeGateway
import VolumeProtocol

@testable import Needles

/// Both implementations write the same bytes for the same requests, with both offset widths.
@Suite struct FormatScenarios {
  /// A volume's files without append times, which always differ.
  private struct Files: Equatable {
    var data: [UInt8]
    var entries: [IndexEntry]
  }

  @Test func filesDifferOnlyInAppendTimesAndOffsetWidth() async throws {
    let theirs = try await files(.seaweed, .five)
    #expect(theirs.entries.count == 8)
    #expect(try await files(.varve, .five) == theirs)
    #expect(try await files(.varve, .four) == theirs)
  }

  private func files(_ implementation: Implementation, _ width: OffsetWidth) async throws -> Files {
    var files = Files(data: [], entries: [])
    // A repeated flag has its last value.
    let flags = implementation == .varve ? ["-index.offsetBytes=\(width.rawValue)"] : []
    try await Scenario.with(implementation, flags: flags) { scenario in
      let server = scenario.server
      try await scenario.allocate(1)
      for (path, body, type, fields) in [
        ("/1,01637037d6?ts=1700000000", "hello", "application/octet-stream", [:]),
        ("/1,02637037d6?ts=1700000000&ttl=3d", "short-lived", "image/png", ["Seaweed-Owner": "me"]),
        ("/1,03637037d6?ts=1700000000", "", "text/plain", [:]),
        ("/1,04637037d6?ts=1700000000&cm=true", "{\"chunks\":[]}", "application/json", [:]),
        (
          "/1,05637037d6?ts=1700000000", "first", "text/plain",
          ["Content-Disposition": "form-data; filename=\"a name.txt\""]
        ),
        ("/1,05637037d6?ts=1700000000", "second", "text/css", [:]),
        ("/1,00112233445566778899aabb?ts=1", String(repeating: "x", count: 99), "a/b", [:]),
      ] as [(String, String, String, [String: String])] {
        let response = try server.upload(path, body, type: type, fields)
        #expect(response.status == 201, "\(path): \(response.text)")
      }
      #expect(try server.sendRequest("DELETE", "/1,01637037d6?ts=1700000001").status == 202)
      let index = try await scenario.file(".idx", of: 1)
      files.entries = index.withReadableBytes { bytes in
        stride(from: 0, to: bytes.count, by: width.rowBytes).map { IndexEntry(bytes, at: $0, width: width) }
      }
      files.data = Self.withoutTimes(try await scenario.file(".dat", of: 1).withReadableBytes { Array($0) })
    }
    return files
  }

  private static func withoutTimes(_ data: [UInt8]) -> [UInt8] {
    var data = data
    var offset = 8
    while let header = data.dropFirst(offset).withUnsafeBytes({ $0.count < 16 ? nil : NeedleHeader($0) }) {
      // The time follows the header, the body and the checksum.
      let time = offset + 20 + Int(header.size)
      data.replaceSubrange(time..<time + 8, with: repeatElement(0, count: 8))
      offset += NeedleVersion.three.recordBytes(size: header.size)
    }
    return data
  }
}

/// Replacing one implementation by the other on the same files, in both directions.
@Suite struct SwapScenarios {
  @Test(arguments: [SIGINT, SIGKILL], [WeedProgram.path, WeedProgram.fourBytePath])
  func eachContinuesWithFilesOfOther(_ signal: Int32, _ weed: String) async throws {
    let folder = try TemporaryFolder()
    // The offset width is not configured, but read from the files.
    let programs = [weed, BuiltProgram.url("varve").path, weed]
    try await ScenarioEnvironment.run { loop in
      let master = try SeaweedServer.master()
      let channels = MasterChannels(tls: nil, on: loop, logger: .disabled)
      var names: [String] = []
      for (index, program) in programs.enumerated() {
        let server = try SeaweedServer.volumeServer(of: master, program: program, directories: [folder.path])
        if index == 0 {
          let channel = channels.open(try #require(ServerAddress("\(server.address).\(server.grpcPort)")))
          var request = VolumeServerPb_AllocateVolumeRequest()
          (request.volumeID, request.replication, request.version) = (1, "000", 3)
          _ = try await VolumeServerPb_VolumeServerServiceClient(channel).allocateVolume(request)
          await channel.close(within: .zero)
        }
        for name in names { #expect(server.get("/\(name)").hasSuffix("\r\n\r\n\(name)")) }
        let name = "1,0\(index + 1)12345678"
        #expect(try server.upload("/\(name)", name).status == 201)
        names.append(name)
        if index > 0 {
          #expect(try server.sendRequest("DELETE", "/\(names.removeFirst())").status == 202)
        }
        try server.stop(signal)
      }
      #expect(names.count == 1)
    }
  }
}

/// Random requests to both implementations at the same time.
@Suite struct DifferenceTests {
  @Test func bothImplementationsRespondAlike() throws {
    let tests = Repository.root.appendingPathComponent("Tests").path
    let python = Repository.root.appendingPathComponent(".venv/bin/python").path
    let requests = TestLength.isLong ? "1500" : "750"
    let options = [BuiltProgram.url("varve").path, "--requests", requests, "--seed", "1"]
    // The program fails when the responses differ, and its output is part of the error.
    _ = try InteropProgram.run(
      "env", ["PYTHONPATH=\(tests)", python, "-m", "System.volume.differences"] + options)
  }
}
