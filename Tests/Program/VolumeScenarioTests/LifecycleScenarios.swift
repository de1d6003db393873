import Core
import Foundation
import GRPC
import TestKit
import Testing
import VolumeProtocol

/// Creation, mounting, configuration and deletion of volumes.
@Suite struct LifecycleScenarios {
  @Test(arguments: Implementation.tested) func createsMountsUnmountsAndDeletesVolume(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(11)
      #expect(try await calls.volumeStatus(.of(11)).fileCount == 0)
      _ = try await calls.volumeUnmount(.of(11))
      await expectFailure("not found volume") { _ = try await calls.volumeStatus(.of(11)) }
      _ = try await calls.volumeUnmount(.of(11))
      for _ in 0..<2 { _ = try await calls.volumeMount(.of(11)) }
      var deletion = VolumeServerPb_VolumeDeleteRequest.of(11)
      deletion.onlyEmpty = true
      _ = try await calls.volumeDelete(deletion)
      await expectFailure("not found volume") { _ = try await calls.volumeStatus(.of(11)) }
      await expectFailure("not found on disk") { _ = try await calls.volumeMount(.of(11)) }
      await expectFailure("not found on disk") { _ = try await calls.volumeDelete(.of(11)) }
    }
  }

  @Test(arguments: Implementation.tested) func deletesEmptyVolumesOnlyOnRequest(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "hello")
      var deletion = VolumeServerPb_VolumeDeleteRequest.of(1)
      deletion.onlyEmpty = true
      await expectFailure("volume not empty") { _ = try await scenario.calls.volumeDelete(deletion) }
      (deletion.onlyEmpty, deletion.onlyGarbage) = (false, true)
      await expectFailure("volume not empty") { _ = try await scenario.calls.volumeDelete(deletion) }
      #expect(try await scenario.calls.volumeStatus(.of(1)).fileCount == 1)
      _ = try await scenario.calls.volumeDelete(.of(1))
      await expectFailure("not found volume") { _ = try await scenario.calls.volumeStatus(.of(1)) }
    }
  }

  /// The name of a collection is part of file names. SeaweedFS creates files outside its directory.
  @Test func refusesCollectionsThatLeaveTheDirectory() async throws {
    try await Scenario.with(.varve) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(1)
      let files = try FileManager.default.subpathsOfDirectory(atPath: scenario.server.folder.path)
      for name in ["../out", "..", ".", "a/b", "/out", "a\\b", "a\0b"] {
        let requests: [(String, () async throws -> Void)] = [
          ("AllocateVolume", { try await scenario.allocate(2, collection: name) }),
          ("CopyFile", { _ = try await calls.copyFile(.named(name)).all() }),
          ("VolumeEcShardsMount", { _ = try await calls.volumeEcShardsMount(.of(2, in: name)) }),
          ("VolumeEcShardsRebuild", { _ = try await calls.volumeEcShardsRebuild(.of(2, in: name)) }),
          ("VolumeEcShardsCopy", { _ = try await calls.volumeEcShardsCopy(.of(2, in: name)) }),
          ("VolumeEcShardsDelete", { _ = try await calls.volumeEcShardsDelete(.of(2, in: name)) }),
          ("VolumeEcShardsToVolume", { _ = try await calls.volumeEcShardsToVolume(.staged(name)) }),
        ]
        for (call, send) in requests {
          let status = await #expect(throws: GRPCStatus.self, "\(call) in \(name)") { try await send() }
          #expect(status?.code == .invalidArgument, "\(call)")
          #expect(status?.message.contains("invalid collection \"\(name)\"") == true, "\(call)")
        }
        var info = VolumeServerPb_ReceiveFileInfo.of(2)
        (info.collection, info.ext, info.diskType) = (name, ".dat", "hdd")
        #expect(try await scenario.send([.info(info)]).error.contains("invalid collection"))
      }
      #expect(try FileManager.default.subpathsOfDirectory(atPath: scenario.server.folder.path) == files)
    }
  }

  @Test(arguments: Implementation.tested) func allocationReportsErrors(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation, flags: ["-max=2"]) { scenario in
      try await scenario.allocate(1)
      // A repeated allocation may omit options.
      await expectFailure("already exists") {
        var request = VolumeServerPb_AllocateVolumeRequest()
        (request.volumeID, request.replication) = (1, "000")
        _ = try await scenario.calls.allocateVolume(request)
      }
      for (replication, ttl, disk, part) in [
        ("bad-replication", "", "", "replication type"), ("999", "", "", "unexpected replication type: 999"),
        ("000", "x", "", "parsing"), ("000", "", "nvme", "No more free space left"),
      ] {
        await expectFailure(part) {
          var request = VolumeServerPb_AllocateVolumeRequest()
          (request.volumeID, request.version, request.replication) = (3, 3, replication)
          (request.ttl, request.diskType) = (ttl, disk)
          _ = try await scenario.calls.allocateVolume(request)
        }
      }
      try await scenario.allocate(2)
      await expectFailure("No more free space left") { try await scenario.allocate(3) }
    }
  }

  @Test(arguments: Implementation.tested) func marksVolumeReadOnlyAndReportsItToMaster(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "hello")
      // The heartbeat with the new volume would otherwise undo the mark.
      try await waitUntil { scenario.master.get("/dir/status").contains("\"writables\":[1]") }
      for persists in [false, true] {
        var mark = VolumeServerPb_VolumeMarkReadonlyRequest.of(1)
        mark.persist = persists
        _ = try await calls.volumeMarkReadonly(mark)
        #expect(try await calls.volumeStatus(.of(1)).isReadOnly)
        await expectFailure("read only") { try await scenario.put(2, in: 1, "no") }
        #expect(!scenario.master.get("/dir/status").contains("\"writables\":[1]"))
        _ = try await calls.volumeMarkWritable(.of(1))
        #expect(!(try await calls.volumeStatus(.of(1)).isReadOnly))
        #expect(scenario.master.get("/dir/status").contains("\"writables\":[1]"))
      }
      await expectFailure("not found") { _ = try await calls.volumeMarkReadonly(.of(2)) }
    }
  }

  @Test(arguments: Implementation.tested) func deletesCollection(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1, collection: "a")
      try await scenario.allocate(2, collection: "b")
      var request = VolumeServerPb_DeleteCollectionRequest()
      request.collection = "a"
      for _ in 0..<2 { _ = try await scenario.calls.deleteCollection(request) }
      await expectFailure("not found volume") { _ = try await scenario.calls.volumeStatus(.of(1)) }
      #expect(try await scenario.calls.volumeStatus(.of(2)).volumeSize == 8)
    }
  }

  @Test(arguments: Implementation.tested) func configuresReplication(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(1)
      var request = VolumeServerPb_VolumeConfigureRequest.of(1)
      request.replication = "bad-replication"
      #expect(try await calls.volumeConfigure(request).error.lowercased().contains("replication"))
      request.replication = "001"
      #expect(try await calls.volumeConfigure(request).error.isEmpty)
      #expect(try await calls.volumeSyncStatus(.of(1)).replication == "001")
      try await scenario.put(1, in: 1, "still writable")
      request.volumeID = 9
      let error = try await calls.volumeConfigure(request).error.lowercased()
      #expect(error.contains("not found on disk") && error.contains("failed to restore mount"))
      _ = try await calls.volumeConsolidateIndex(.of(1))
      #expect(try await scenario.needles(of: 1) == ["still writable"])
    }
  }
}

/// Vacuuming with the calls of a master.
@Suite struct VacuumScenarios {
  @Test(arguments: Implementation.tested) func removesGarbageAndKeepsConcurrentChanges(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(1)
      #expect(try await calls.vacuumVolumeCheck(.of(1)).garbageRatio == 0)
      for id in 1...4 { try await scenario.put(UInt64(id), in: 1, String(repeating: "\(id)", count: 1000)) }
      #expect(try await scenario.delete(["1,0112345678", "1,0212345678"]) == [202, 202])
      let ratio = try await calls.vacuumVolumeCheck(.of(1)).garbageRatio
      #expect(ratio > 0.3 && ratio <= 1)
      #expect(try await calls.vacuumVolumeCompact(.of(1)).all().isEmpty)
      // The volume accepts changes between copy and commit.
      try await scenario.put(5, in: 1, "late")
      #expect(try await scenario.delete(["1,0312345678"]) == [202])
      let before = try await calls.volumeStatus(.of(1)).volumeSize
      let commit = try await calls.vacuumVolumeCommit(.of(1))
      #expect(!commit.isReadOnly && commit.volumeSize < before)
      _ = try await calls.vacuumVolumeCleanup(.of(1))
      #expect(try await scenario.needles(of: 1) == [String(repeating: "4", count: 1000), "late"])
      #expect(try await calls.volumeSyncStatus(.of(1)).compactRevision == 1)
      // The revision shows callers of CopyFile that the file was replaced.
      var copy = VolumeServerPb_CopyFileRequest.of(1)
      (copy.ext, copy.stopOffset) = (".dat", 1)
      await expectFailure("is compacted") { _ = try await calls.copyFile(copy).all() }
    }
  }

  @Test(arguments: Implementation.tested) func reportsMissingVolume(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      await expectFailure("is not found during check compact") {
        _ = try await calls.vacuumVolumeCheck(.of(9))
      }
      await expectFailure("is not found during compact") {
        _ = try await calls.vacuumVolumeCompact(.of(9)).all()
      }
      await expectFailure("is not found during commit compact") {
        _ = try await calls.vacuumVolumeCommit(.of(9))
      }
      await expectFailure("is not found during cleaning up") {
        _ = try await calls.vacuumVolumeCleanup(.of(9))
      }
    }
  }

  /// SeaweedFS corrupts the volume in this case, so only our server is tested.
  @Test func commitWithoutCopyChangesNothing() async throws {
    try await Scenario.with(.varve) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "hello")
      await expectFailure("commit") { _ = try await scenario.calls.vacuumVolumeCommit(.of(1)) }
      #expect(try await scenario.needles(of: 1) == ["hello"])
    }
  }
}

extension VolumeServerPb_CopyFileRequest {
  fileprivate static func named(_ collection: String) -> Self {
    var request = Self.of(1)
    (request.collection, request.ext, request.isEcVolume) = (collection, ".ecx", true)
    return request
  }
}

extension VolumeServerPb_VolumeEcShardsToVolumeRequest {
  fileprivate static func staged(_ collection: String) -> Self {
    var request = Self.of(2, in: collection)
    request.fromStaged = true
    return request
  }
}
