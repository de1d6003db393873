import Core
import Foundation
import Glibc
import TestKit
import Testing
import VolumeProtocol

/// Shards of one volume on several disks of a server.
@Suite struct ShardDiskScenarios {
  /// Runs `body` with a server that has several directories.
  private func with(
    _ implementation: Implementation, disks: Int, _ body: (Scenario, [URL]) async throws -> Void
  ) async throws {
    let folder = try TemporaryFolder()
    let directories = (0..<disks).map { folder.url("disk\($0)") }
    for directory in directories {
      try FileManager.default.createDirectory(at: directory, withIntermediateDirectories: true)
    }
    let list = directories.map(\.path).joined(separator: ",")
    try await Scenario.with(implementation, flags: ["-dir=\(list)"]) { scenario in
      try await body(scenario, directories)
    }
  }

  private func files(_ directory: URL, _ prefix: String) throws -> [String] {
    try FileManager.default.contentsOfDirectory(atPath: directory.path).filter { $0.hasPrefix(prefix) }
      .sorted()
  }

  private static let texts = (1...4).map { String(repeating: "file \($0) ", count: 60_000 * $0) }

  private func expectAll(
    _ server: SeaweedServer, except deleted: Int? = nil, at location: SourceLocation = #_sourceLocation
  ) throws {
    for (index, text) in Self.texts.enumerated() {
      var response = try server.sendRequest("GET", "/1,0\(index + 1)12345678")
      // SeaweedFS serves shards only after its master has registered them.
      let end = Date(timeIntervalSinceNow: TimeInterval(Patience.seconds))
      while response.status == 500, Date() < end {
        response = try server.sendRequest("GET", "/1,0\(index + 1)12345678")
      }
      #expect(response.status == (index + 1 == deleted ? 404 : 200), sourceLocation: location)
      if index + 1 != deleted { #expect(response.text == text, sourceLocation: location) }
    }
  }

  @Test(arguments: Implementation.tested) func findsShardsMovedToOtherDisk(_ implementation: Implementation)
    async throws
  {
    try await with(implementation, disks: 2) { scenario, disks in
      try await scenario.allocate(1)
      for (index, text) in Self.texts.enumerated() { try scenario.upload("1,0\(index + 1)12345678", text) }
      let first = try #require(try disks.first { try !files($0, "1.dat").isEmpty })
      let other = try #require(disks.first { $0 != first })
      try await scenario.encode(1)
      #expect(try files(first, "1.ec").count >= 16 && files(other, "1.").isEmpty)
      _ = try await scenario.calls.volumeDelete(.of(1))
      try expectAll(scenario.server)

      try scenario.server.stop(SIGINT)
      for shard in ["00", "01", "02", "03", "04", "05", "06"] {
        try FileManager.default.moveItem(
          at: first.appendingPathComponent("1.ec\(shard)"), to: other.appendingPathComponent("1.ec\(shard)"))
      }
      try scenario.server.start()
      #expect(try await scenario.openShards(of: 1) == Scenario.allShards)
      #expect(try files(first, "1.ec0") == ["1.ec07", "1.ec08", "1.ec09"])
      try expectAll(scenario.server)
      #expect(try scenario.server.sendRequest("DELETE", "/1,0212345678").status == 202)
      try expectAll(scenario.server, except: 2)

      try scenario.server.stop(SIGINT)
      try FileManager.default.removeItem(at: first.appendingPathComponent("1.ec09"))
      try scenario.server.start()
      #expect(try await scenario.calls.volumeEcShardsRebuild(.of(1), .waitingForReady).rebuiltShardIds == [9])
      try await scenario.mount([9], of: 1)
      #expect(try await scenario.openShards(of: 1) == Scenario.allShards)
      try expectAll(scenario.server, except: 2)
    }
  }

  @Test(arguments: Implementation.tested) func removesFewShardsBesideWholeVolume(
    _ implementation: Implementation
  ) async throws {
    try await with(implementation, disks: 2) { scenario, disks in
      try await scenario.allocate(1)
      for (index, text) in Self.texts.enumerated() { try scenario.upload("1,0\(index + 1)12345678", text) }
      let first = try #require(try disks.first { try !files($0, "1.dat").isEmpty })
      let other = try #require(disks.first { $0 != first })
      try await scenario.encode(1, opening: [])
      try scenario.server.stop(SIGINT)
      for file in ["1.ec01", "1.ecx", "1.vif"] {
        try FileManager.default.copyItem(
          at: first.appendingPathComponent(file), to: other.appendingPathComponent(file))
      }
      for file in try files(first, "1.ec") {
        try FileManager.default.removeItem(at: first.appendingPathComponent(file))
      }
      try scenario.server.start()
      #expect(try files(other, "1.ec").isEmpty && files(first, "1.") == ["1.dat", "1.idx", "1.vif"])
      await expectFailure("not found") { _ = try await scenario.openShards(of: 1) }
      try expectAll(scenario.server)
    }
  }

  @Test(arguments: Implementation.tested) func storesShardOnRequestedDisk(_ implementation: Implementation)
    async throws
  {
    try await with(implementation, disks: 3) { scenario, disks in
      func send(_ volume: UInt32, to disk: UInt32) async throws -> VolumeServerPb_ReceiveFileResponse {
        var info = VolumeServerPb_ReceiveFileInfo.of(volume)
        (info.ext, info.isEcVolume, info.diskID) = (".ec03", true, disk)
        return try await scenario.send([.info(info), .fileContent(ByteBuffer("shard"))])
      }
      for disk in UInt32(0)..<3 {
        let response = try await send(disk + 1, to: disk)
        #expect(response.bytesWritten == 5, "\(response.error)")
        for (index, directory) in disks.enumerated() {
          #expect(try files(directory, "\(disk + 1).ec").count == (index == Int(disk) ? 1 : 0))
        }
      }
      #expect(try await send(9, to: 99).error.isEmpty == false)
    }
  }

  @Test(arguments: Implementation.tested) func rejectsOverwritingMountedShard(
    _ implementation: Implementation
  ) async throws {
    try await with(implementation, disks: 1) { scenario, disks in
      try await scenario.allocate(1)
      try scenario.upload("1,0112345678", "hello")
      try await scenario.encode(1)
      var info = VolumeServerPb_ReceiveFileInfo.of(1)
      (info.ext, info.isEcVolume) = (".ec00", true)
      let parts: [VolumeServerPb_ReceiveFileRequest.OneOf_Data?] = [
        .info(info), .fileContent(ByteBuffer("x")),
      ]
      #expect(try await scenario.send(parts).error.contains("mounted"))
      #expect(try Data(contentsOf: disks[0].appendingPathComponent("1.ec00")).count == 1 << 20)
      try await scenario.unmount(Scenario.allShards, of: 1)
      #expect(try await scenario.send(parts).bytesWritten == 1)
    }
  }
}
