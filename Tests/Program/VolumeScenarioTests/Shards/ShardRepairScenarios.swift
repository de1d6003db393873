import Core
import Foundation
import Glibc
import TestKit
import Testing
import VolumeProtocol

/// Corrupt shards, missing indexes, other shard counts, and volumes received in parts.
@Suite struct ShardRepairScenarios {
  private static let text = String(repeating: "every byte counts. ", count: 100_000)

  private func corrupt(_ file: URL, at offset: UInt64) throws {
    let handle = try FileHandle(forWritingTo: file)
    try handle.seek(toOffset: offset)
    try handle.write(contentsOf: Data(repeating: 0x2a, count: 5000))
    try handle.close()
  }

  /// SeaweedFS responds with 500 instead.
  @Test func corruptShardsAreNeverServed() async throws {
    try await Scenario.with(.varve) { scenario in
      try await scenario.allocate(1)
      try scenario.upload("1,0112345678", Self.text)
      try await scenario.encode(1)
      _ = try await scenario.calls.volumeDelete(.of(1))
      let data = scenario.server.folder.url("data")
      for (shard, isReadable) in [(0, true), (1, true), (3, true), (12, true), (13, false)] {
        for offset in [100_000, 700_000] as [UInt64] {
          try corrupt(data.appendingPathComponent(shard < 10 ? "1.ec0\(shard)" : "1.ec\(shard)"), at: offset)
        }
        let response = try scenario.server.sendRequest("GET", "/1,0112345678")
        #expect(response.status == (isReadable ? 200 : 500), "with shard \(shard)")
        #expect(response.text == (isReadable ? Self.text : ""))
      }
    }
  }

  @Test(arguments: Implementation.tested) func copiesIndexFromOtherServer(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation, .seaweed) { scenario in
      try await scenario.allocate(1)
      try scenario.upload("1,0112345678", Self.text)
      try await scenario.encode(1)
      try await scenario.copyShards(Array(0..<14), of: 1)
      try await scenario.mount(Array(0..<14), of: 1, on: 1)
      _ = try await scenario.calls.volumeDelete(.of(1))
      try await scenario.unmount(Scenario.allShards, of: 1)
      let data = scenario.server.folder.url("data")
      for file in ["1.ecx", "1.ecj", "1.vif"] {
        let path = data.appendingPathComponent(file).path
        if FileManager.default.fileExists(atPath: path) { try FileManager.default.removeItem(atPath: path) }
      }
      await expectFailure("no .ecx index") { try await scenario.mount([0], of: 1) }
      // The master may not have registered the shards yet.
      try await waitUntil {
        scenario.master.get("/dir/lookup?volumeId=1").contains("\"\(scenario.servers[1].address)\"")
      }
      var request = VolumeServerPb_VolumeEcShardsMountRequest.of(1)
      (request.shardIds, request.recoverMissingIndex) = (Scenario.allShards, true)
      _ = try await scenario.calls.volumeEcShardsMount(request)
      #expect(try scenario.server.sendRequest("GET", "/1,0112345678").text == Self.text)
    }
  }

  /// SeaweedFS writes this into a volume's info file when its operator configures other counts.
  @Test(arguments: Implementation.tested) func usesShardCountsOfVolumeInfo(_ implementation: Implementation)
    async throws
  {
    let folder = try TemporaryFolder()
    try await Scenario.with(implementation, flags: ["-dir=\(folder.path)"]) { scenario in
      try await scenario.allocate(1)
      try scenario.upload("1,0112345678", Self.text)
      try scenario.server.stop(SIGINT)
      let file = folder.url("1.vif")
      let description = try String(contentsOf: file, encoding: .utf8).replacing(
        /"ecShardConfig": *null/, with: #""ecShardConfig":{"dataShards":4,"parityShards":2}"#)
      try Data(description.utf8).write(to: file)
      try scenario.server.start()
      _ = try await scenario.calls.volumeEcShardsGenerate(.of(1, in: ""), .waitingForReady)
      let shards = try FileManager.default.contentsOfDirectory(atPath: folder.path).filter {
        $0.wholeMatch(of: /1\.ec\d\d/) != nil
      }
      #expect(shards.count == 6)
      try await scenario.mount([0, 2, 4, 5], of: 1)
      _ = try await scenario.calls.volumeDelete(.of(1))
      #expect(try scenario.server.sendRequest("GET", "/1,0112345678").text == Self.text)
    }
  }

  @Test(arguments: Implementation.tested) func opensReceivedVolumeWhenComplete(
    _ implementation: Implementation
  )
    async throws
  {
    try await Scenario.with(implementation, .seaweed) { scenario in
      try await scenario.allocate(1, on: 1)
      try await scenario.put(1, in: 1, "hello", on: 1)
      var request = VolumeServerPb_VolumeEcShardsToVolumeRequest.of(1, in: "")
      (request.fromStaged, request.diskType) = (true, "hdd")
      await expectFailure("no .dat.copying found on a hdd disk") {
        _ = try await scenario.calls.volumeEcShardsToVolume(request)
      }
      for ending in [".dat", ".vif", ".idx"] {
        var info = VolumeServerPb_ReceiveFileInfo.of(1)
        (info.ext, info.diskType) = (ending, "hdd")
        let content = try await scenario.file(ending, of: 1, on: 1)
        #expect(try await scenario.send([.info(info), .fileContent(content)]).error == "")
        if ending == ".vif" {
          await expectFailure("missing .idx.copying") {
            _ = try await scenario.calls.volumeEcShardsToVolume(request)
          }
        }
      }
      _ = try await scenario.calls.volumeEcShardsToVolume(request)
      #expect(try await scenario.needles(of: 1) == ["hello"])
      await expectFailure("already exists") { _ = try await scenario.calls.volumeEcShardsToVolume(request) }
    }
  }
}
