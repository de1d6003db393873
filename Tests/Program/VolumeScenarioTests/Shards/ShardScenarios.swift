import Core
import Foundation
import GRPC
import TestKit
import Testing
import VolumeProtocol

/// Encoding, reading, rebuilding and decoding of erasure-coded volumes.
@Suite struct ShardScenarios {
  /// Together longer than a block, so that the files are in several shards.
  private static let lengths = [5, 70_000, 262_144, 1, 900_000, 600_000]

  private static func text(_ id: Int) -> String {
    String(String(repeating: "needle \(id) ", count: lengths[id - 1] / 9 + 1).prefix(lengths[id - 1]))
  }

  /// Creates a volume with a few files.
  private func fill(_ scenario: Scenario, _ volume: UInt32 = 1, in collection: String = "") async throws {
    try await scenario.allocate(volume, collection: collection)
    for id in 1...Self.lengths.count {
      #expect(try scenario.server.upload("/\(volume),0\(id)12345678", Self.text(id)).status == 201)
    }
  }

  private func expectAll(
    _ server: SeaweedServer, _ volume: UInt32 = 1, except deleted: Set<Int> = [],
    at location: SourceLocation = #_sourceLocation
  ) throws {
    for id in 1...Self.lengths.count {
      let response = try server.sendRequest("GET", "/\(volume),0\(id)12345678")
      #expect(response.status == (deleted.contains(id) ? 404 : 200), "\(id)", sourceLocation: location)
      if !deleted.contains(id) { #expect(response.text == Self.text(id), "\(id)", sourceLocation: location) }
    }
  }

  @Test(arguments: Implementation.tested) func maintenanceRejectsChangesOfShards(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.setMaintenance(true)
      await expectFailure("maintenance mode") { _ = try await calls.volumeEcShardsGenerate(.of(1)) }
      await expectFailure("maintenance mode") { _ = try await calls.volumeEcShardsRebuild(.of(1)) }
      await expectFailure("maintenance mode") { _ = try await calls.volumeEcShardsCopy(.of(1)) }
      await expectFailure("maintenance mode") { _ = try await calls.volumeEcBlobDelete(.of(1)) }
      await expectFailure("maintenance mode") { _ = try await calls.volumeEcShardsToVolume(.of(1)) }
    }
  }

  @Test(arguments: Implementation.tested) func reportsMissingShards(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      await expectFailure("not found") { _ = try await calls.volumeEcShardsGenerate(.of(9)) }
      #expect(try await calls.volumeEcShardsRebuild(.of(9)).rebuiltShardIds.isEmpty)
      await expectFailure("invalid disk_id") {
        var request = VolumeServerPb_VolumeEcShardsCopyRequest.of(9)
        (request.diskID, request.sourceDataNode) = (99, scenario.server.address)
        _ = try await calls.volumeEcShardsCopy(request)
      }
      try await scenario.deleteShards([0], of: 9)
      await expectFailure("mount 9.0") { try await scenario.mount([0], of: 9) }
      try await scenario.unmount([0], of: 9)
      await expectFailure("") { _ = try await calls.volumeEcShardRead(.of(9)).all() }
      _ = try await calls.volumeEcBlobDelete(.of(9))
      await expectFailure("not found") { _ = try await calls.volumeEcShardsToVolume(.of(9)) }
      await expectFailure("not found") { _ = try await calls.volumeEcShardsInfo(.of(9)) }
      try await scenario.allocate(1, collection: "c")
      await expectFailure("unexpected input") {
        _ = try await calls.volumeEcShardsGenerate(.of(1, in: "d"))
      }
      await expectFailure("VolumeEcShardsCopy volume") {
        var request = VolumeServerPb_VolumeEcShardsCopyRequest.of(1)
        (request.shardIds, request.sourceDataNode) = ([0], "127.0.0.1:1.1")
        _ = try await calls.volumeEcShardsCopy(request)
      }
    }
  }

  @Test(arguments: Implementation.tested) func readsFilesFromShards(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await fill(scenario, in: "c")
      try await scenario.encode(1, in: "c", opening: Array(0..<10))
      let info = try await calls.volumeEcShardsInfo(.of(1))
      #expect(info.ecShardInfos.map(\.shardID).sorted() == Array(0..<10) && info.fileCount == 6)
      #expect(info.volumeSize > 1_800_000 && info.ecShardInfos.allSatisfy { $0.size == 1 << 20 })
      _ = try await calls.volumeDelete(.of(1))
      try expectAll(scenario.server)
      // An unmounted shard is reconstructed.
      try await scenario.unmount([1], of: 1)
      try await scenario.mount([12], of: 1, in: "c")
      try expectAll(scenario.server)
      var request = VolumeServerPb_VolumeNeedleStatusRequest.of(1)
      request.needleID = 2
      let status = try await calls.volumeNeedleStatus(request)
      #expect(status.needleID == 2 && status.cookie == 0x1234_5678 && status.size > 70_000)
      request.needleID = 77
      await expectFailure("not found") { _ = try await calls.volumeNeedleStatus(request) }

      #expect(try scenario.server.sendRequest("DELETE", "/1,0211111111").status >= 400)
      #expect(try scenario.server.sendRequest("DELETE", "/1,0212345678").status == 202)
      #expect(try scenario.server.sendRequest("DELETE", "/1,0212345678").status == 404)
      #expect(
        try await scenario.delete(["1,0311111111", "1,0312345678", "1,7712345678"]) == [400, 202, 404])
      try expectAll(scenario.server, except: [2, 3])
      try await scenario.unmount(Scenario.allShards, of: 1)
      await expectFailure("not found") { _ = try await calls.volumeEcShardsInfo(.of(1)) }
    }
  }

  @Test(arguments: Implementation.tested) func servesShardRangesAndDeletionsToOtherServers(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      try await fill(scenario)
      try await scenario.encode(1, opening: [0])
      var read = VolumeServerPb_VolumeEcShardReadRequest.of(1)
      (read.offset, read.size) = (0, 1)
      let first = try await scenario.calls.volumeEcShardRead(read).all()
      #expect(first.count == 1 && first[0].data == ByteBuffer([3]) && first[0].encodeTsNs > 0)
      (read.offset, read.size, read.encodeTsNs) = ((1 << 20) - 5, 100, first[0].encodeTsNs)
      #expect(try await scenario.calls.volumeEcShardRead(read).all().reduce(0) { $0 + $1.data.count } == 5)
      read.encodeTsNs += 1
      await expectFailure("different encode run") {
        _ = try await scenario.calls.volumeEcShardRead(read).all()
      }
      var deletion = VolumeServerPb_VolumeEcBlobDeleteRequest.of(1)
      (deletion.fileKey, deletion.version) = (2, 3)
      for _ in 0..<2 { _ = try await scenario.calls.volumeEcBlobDelete(deletion) }
      (read.encodeTsNs, read.offset, read.fileKey) = (0, 0, 2)
      let response = try await scenario.calls.volumeEcShardRead(read).all()
      #expect(response.count == 1 && response[0].isDeleted && response[0].data.isEmpty)
      deletion.fileKey = 99
      await expectFailure("not found") { _ = try await scenario.calls.volumeEcBlobDelete(deletion) }

      // A request to delete older shards keeps these.
      try await scenario.unmount([0], of: 1, cutBefore: first[0].encodeTsNs)
      #expect(try await scenario.openShards(of: 1) == [0])
      try await scenario.unmount([0], of: 1, cutBefore: first[0].encodeTsNs + 1)
      await expectFailure("not found") { _ = try await scenario.openShards(of: 1) }
    }
  }

  @Test(arguments: Implementation.tested) func rebuildsMissingAndCorruptShards(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      try await fill(scenario)
      try await scenario.encode(1, opening: [])
      try await scenario.deleteShards([0, 11], of: 1)
      await expectFailure("mount 1.0") { try await scenario.mount([0], of: 1) }
      let path = scenario.server.folder.path("data/1.ec05")
      let whole = try Data(contentsOf: URL(fileURLWithPath: path))
      let file = try FileHandle(forWritingTo: URL(fileURLWithPath: path))
      try file.seek(toOffset: 5000)
      try file.write(contentsOf: Data("rotten".utf8))
      try file.close()
      #expect(try await scenario.calls.volumeEcShardsRebuild(.of(1)).rebuiltShardIds == [0, 11, 5])
      #expect(try Data(contentsOf: URL(fileURLWithPath: path)) == whole)
      try await scenario.mount([0], of: 1)
    }
  }

  @Test(arguments: Implementation.tested) func decodesVolume(_ implementation: Implementation) async throws {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await fill(scenario)
      try await scenario.encode(1, opening: Array(1..<10))
      await expectFailure("missing shard 0") { _ = try await calls.volumeEcShardsToVolume(.of(1)) }
      try await scenario.mount([0], of: 1)
      // The volume itself may still be mounted.
      _ = try await calls.volumeEcShardsToVolume(.of(1))
      try expectAll(scenario.server)
    }
  }

  @Test(arguments: Implementation.tested) func decodedVolumeOmitsDeletedFiles(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await fill(scenario)
      try await scenario.encode(1)
      var deletion = VolumeServerPb_VolumeEcBlobDeleteRequest.of(1)
      deletion.fileKey = 5
      _ = try await calls.volumeEcBlobDelete(deletion)
      _ = try await calls.volumeUnmount(.of(1))
      _ = try await calls.volumeEcShardsToVolume(.of(1))
      _ = try await calls.volumeMount(.of(1))
      try expectAll(scenario.server, except: [5])
      #expect(try await calls.volumeStatus(.of(1)).volumeSize < 1_000_000)
      try await scenario.unmount(Scenario.allShards, of: 1)
      try await scenario.deleteShards(Scenario.allShards, of: 1)
      try expectAll(scenario.server, except: [5])
      #expect(try scenario.server.upload("/1,0912345678", "new").status == 201)
    }
  }

  @Test(arguments: Implementation.tested) func decodingRequiresLiveFiles(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      try scenario.upload("1,0112345678", "gone")
      #expect(try scenario.server.sendRequest("DELETE", "/1,0112345678").status == 202)
      try await scenario.encode(1)
      do {
        _ = try await scenario.calls.volumeEcShardsToVolume(.of(1))
        Issue.record("a volume was made of nothing")
      } catch let status as GRPCStatus {
        #expect(status.code == .failedPrecondition && status.message.contains("has no live entries"))
      }
    }
  }

  @Test(arguments: Implementation.tested) func deletingLastShardRemovesIndex(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      try await fill(scenario, in: "c")
      try await scenario.encode(1, in: "c", opening: [])
      try await scenario.deleteShards(Array(1..<14), of: 1, in: "c")
      #expect(try await scenario.shardFile(".ecx", of: 1, in: "c").count > 0)
      try await scenario.deleteShards([0], of: 1, in: "c")
      await expectFailure("not found ec volume id") {
        _ = try await scenario.shardFile(".ecx", of: 1, in: "c")
      }
      try expectAll(scenario.server)

      try await scenario.encode(1, in: "c")
      var deletion = VolumeServerPb_VolumeEcShardsDeleteRequest.of(1, in: "c")
      deletion.fullTeardown = true
      #expect(try await scenario.calls.volumeEcShardsDelete(deletion).fullTeardownDone)
      let files = try FileManager.default.contentsOfDirectory(atPath: scenario.server.folder.path("data"))
      #expect(files.filter { $0.hasPrefix("c_1.") }.sorted() == ["c_1.dat", "c_1.idx", "c_1.vif"])

      try await scenario.encode(1, in: "c")
      var collection = VolumeServerPb_DeleteCollectionRequest()
      collection.collection = "c"
      _ = try await scenario.calls.deleteCollection(collection)
      let left = try FileManager.default.contentsOfDirectory(atPath: scenario.server.folder.path("data"))
      #expect(left.filter { $0.hasPrefix("c_1.") }.isEmpty)
    }
  }

  // MARK: Two servers

  @Test(arguments: Implementation.pairs)
  func shardsOnTwoServersAreOneVolume(_ source: Implementation, _ destination: Implementation) async throws {
    try await Scenario.with(source, destination) { scenario in
      try await fill(scenario, in: "c")
      try await scenario.encode(1, in: "c", opening: Array(0..<7))
      try await scenario.copyShards(Array(7..<14), of: 1, in: "c") { $0.copyEcsumFile = true }
      for ending in [".ec07", ".ecx", ".vif", ".ecsum"] {
        #expect(
          try await scenario.shardFile(ending, of: 1, in: "c")
            == scenario.shardFile(ending, of: 1, in: "c", on: 1))
      }
      try await scenario.mount(Array(7..<14), of: 1, in: "c", on: 1)
      _ = try await scenario.calls.volumeDelete(.of(1))
      try await scenario.deleteShards(Array(7..<14), of: 1, in: "c")
      try await scenario.waitUntilRegistered(Array(0..<7), of: 1)
      try await scenario.waitUntilRegistered(Array(7..<14), of: 1, on: 1)
      for server in scenario.servers { try expectAll(server) }
      // Each server deletes files whose first shard is on the other one, and both know the deletions.
      #expect(try scenario.servers[1].sendRequest("DELETE", "/1,0112345678").status == 202)
      #expect(try scenario.servers[0].sendRequest("DELETE", "/1,0512345678").status == 202)
      for server in scenario.servers { try expectAll(server, except: [1, 5]) }
    }
  }

  @Test(arguments: Implementation.tested) func bothImplementationsDecodeSameVolume(_ source: Implementation)
    async throws
  {
    try await Scenario.with(source, source == .varve ? .seaweed : .varve) { scenario in
      try await fill(scenario)
      #expect(try scenario.server.sendRequest("DELETE", "/1,0112345678").status == 202)
      try await scenario.encode(1)
      try await scenario.copyShards(Scenario.allShards, of: 1)
      try await scenario.mount(Scenario.allShards, of: 1, on: 1)
      _ = try await scenario.calls.volumeUnmount(.of(1))
      var deletion = VolumeServerPb_VolumeEcBlobDeleteRequest.of(1)
      deletion.fileKey = 5
      for calls in [scenario.calls, scenario.secondCalls] {
        _ = try await calls.volumeEcBlobDelete(deletion)
        _ = try await calls.volumeEcShardsToVolume(.of(1))
        _ = try await calls.volumeMount(.of(1))
      }
      let (first, second) = (
        try await scenario.file(".dat", of: 1), try await scenario.file(".dat", of: 1, on: 1)
      )
      #expect(first == second, "\(first.count) and \(second.count) bytes")
      for server in scenario.servers { try expectAll(server, except: [1, 5]) }
    }
  }

  @Test(arguments: Implementation.tested) func copiesDeletionsFromOtherServers(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation, implementation) { scenario in
      try await fill(scenario)
      try await scenario.encode(1, opening: Array(0..<10))
      try await scenario.copyShards([0], of: 1)
      try await scenario.mount([0], of: 1, on: 1)
      var deletion = VolumeServerPb_VolumeEcBlobDeleteRequest.of(1)
      deletion.fileKey = 4
      _ = try await scenario.secondCalls.volumeEcBlobDelete(deletion)
      var request = VolumeServerPb_VolumeEcShardsCopyRequest.of(1)
      request.copyEcjFile = true
      request.sourceDataNode = "\(scenario.servers[1].address).\(scenario.servers[1].grpcPort)"
      _ = try await scenario.calls.volumeEcShardsCopy(request)
      _ = try await scenario.calls.volumeUnmount(.of(1))
      _ = try await scenario.calls.volumeEcShardsToVolume(.of(1))
      _ = try await scenario.calls.volumeMount(.of(1))
      try expectAll(scenario.server, except: [4])
    }
  }
}

/// Erasure coding with SeaweedFS's shell: encoding, balancing, rebuilding and decoding.
@Suite struct ShardClusterScenarios {
  /// The first server has the volume at the beginning.
  static let clusters: [[Implementation]] = [
    [.varve, .varve, .varve], [.seaweed, .varve, .varve], [.varve, .seaweed, .seaweed],
  ]
  static let tested: [[Implementation]] = TestLength.isLong ? clusters : Array(clusters.prefix(2))

  private static let texts = (1...9).map { String(repeating: "file \($0) ", count: 40_000 * $0) }

  private func expectAll(
    _ scenario: Scenario, except deleted: Set<Int> = [], at location: SourceLocation = #_sourceLocation
  ) throws {
    for (number, server) in scenario.servers.enumerated() {
      for (index, text) in Self.texts.enumerated() {
        // Masters learn of shards by heartbeats, and servers cache their locations.
        var response = try server.sendRequest("GET", "/1,0\(index + 1)12345678")
        let end = Date(timeIntervalSinceNow: TimeInterval(Patience.seconds))
        while !deleted.contains(index + 1), response.status != 200, Date() < end {
          response = try server.sendRequest("GET", "/1,0\(index + 1)12345678")
        }
        let isFound = response.status == 200 && response.text == text
        #expect(isFound != deleted.contains(index + 1), "\(index + 1) at \(number)", sourceLocation: location)
      }
    }
  }

  @Test(arguments: tested) func shellEncodesBalancesRebuildsAndDecodesVolumes(
    _ implementations: [Implementation]
  ) async throws {
    try await Scenario.with(implementations, flags: ["-max=20"]) { scenario in
      func shell(_ command: String) throws -> String {
        let output = try WeedProgram.shell(["lock", command, "unlock"], master: scenario.master)
        #expect(!output.contains("error"), "\(command): \(output)")
        return output
      }
      func shards() throws -> [Substring] {
        try shell("volume.list").split(separator: "\n").filter { $0.contains("ec volume id:1 ") }
      }
      try await scenario.allocate(1, collection: "c")
      for (index, text) in Self.texts.enumerated() { try scenario.upload("1,0\(index + 1)12345678", text) }

      try await scenario.waitUntilRegistered(1)
      #expect(try shell("ec.encode -volumeId=1 -force").contains("Successfully completed EC encoding"))
      #expect(try shards().count == 3)
      try expectAll(scenario)
      #expect(try scenario.servers[1].sendRequest("DELETE", "/1,0312345678").status == 202)
      try expectAll(scenario, except: [3])

      // A server loses some of its shards.
      let lost = try await Array(scenario.openShards(of: 1).prefix(3))
      try await scenario.unmount(lost, of: 1)
      try await scenario.deleteShards(lost, of: 1, in: "c")
      try expectAll(scenario, except: [3])
      _ = try shell("ec.rebuild -apply")
      let numbers = try shards().flatMap { line in
        line.firstMatch(of: /shards:\[([0-9 ]+)\]/)?.output.1.split(separator: " ").compactMap { Int($0) }
          ?? []
      }
      #expect(numbers.sorted() == Array(0..<14))
      _ = try shell("ec.balance -apply")
      try expectAll(scenario, except: [3])

      _ = try shell("ec.decode -volumeId=1 -collection=c")
      #expect(try shards().isEmpty)
      try expectAll(scenario, except: [3])
    }
  }
}
