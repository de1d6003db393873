import Core
import GRPC
import Needles
import Testing
import VolumeProtocol

/// Reading and writing single needles by gRPC.
@Suite struct NeedleScenarios {
  @Test(arguments: Implementation.tested) func readsAndWritesRecords(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(1)
      try await scenario.put(5, in: 1, "hello")
      let entry = try await scenario.lastEntry(of: 1)
      #expect(entry.id.rawValue == 5 && entry.offset == 8)
      var blob = VolumeServerPb_ReadNeedleBlobRequest.of(1)
      (blob.offset, blob.size) = (Int64(entry.offset), entry.size)
      let record = try await calls.readNeedleBlob(blob).needleBlob
      var meta = VolumeServerPb_ReadNeedleMetaRequest.of(1)
      (meta.needleID, meta.offset, meta.size) = (5, Int64(entry.offset), entry.size)
      let metadata = try await calls.readNeedleMeta(meta)
      #expect(
        metadata.cookie == 0x1234_5678 && metadata.crc == 0x191c_1fbb
          && metadata.lastModified == 1_700_000_000)
      #expect(metadata.appendAtNs > 1)
      var write = VolumeServerPb_WriteNeedleBlobRequest.of(1)
      (write.needleID, write.size, write.needleBlob) = (6, entry.size, record)
      _ = try await calls.writeNeedleBlob(write)
      // The copied record has the original id.
      var status = VolumeServerPb_VolumeNeedleStatusRequest.of(1)
      status.needleID = 6
      let copy = try await calls.volumeNeedleStatus(status)
      #expect(
        copy.needleID == 5 && copy.cookie == 0x1234_5678 && copy.size == UInt32(entry.size)
          && copy.ttl.isEmpty)
      write.size += 1
      await expectFailure("does not match") { _ = try await calls.writeNeedleBlob(write) }
      write.needleBlob = ByteBuffer([1, 2, 3])
      await expectFailure("write blob needle 6") { _ = try await calls.writeNeedleBlob(write) }
      (blob.offset, meta.offset) = (1 << 40, 1 << 40)
      await expectFailure("read needle blob") { _ = try await calls.readNeedleBlob(blob) }
      await expectFailure("") { _ = try await calls.readNeedleMeta(meta) }
    }
  }

  @Test(arguments: Implementation.tested) func reportsMissingNeedlesAndVolumes(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      let missing = "not found volume"
      await expectFailure(missing) { _ = try await calls.readNeedleBlob(.of(9)) }
      await expectFailure(missing) { _ = try await calls.readNeedleMeta(.of(9)) }
      await expectFailure(missing) { _ = try await calls.writeNeedleBlob(.of(9)) }
      await expectFailure("volume not found") { _ = try await calls.volumeNeedleStatus(.of(9)) }
      try await scenario.allocate(1)
      await expectFailure("not found") { _ = try await calls.volumeNeedleStatus(.of(1)) }
    }
  }

  @Test(arguments: Implementation.tested) func readsLiveNeedlesInFileOrder(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "A")
      try await scenario.put(2, in: 1, "B")
      try await scenario.put(1, in: 1, "A2")
      #expect(try await scenario.needles(of: 1) == ["B", "A2"])
      var request = VolumeServerPb_ReadAllNeedlesRequest()
      request.volumeIds = [1, 9]
      let replies = try await scenario.calls.readAllNeedles(request)
      #expect(try await replies.next()?.needleID == 2)
      #expect(try await replies.next()?.needleID == 1)
      await expectFailure("not found volume id") { _ = try await replies.next() }
    }
  }

  @Test(arguments: Implementation.tested) func deletionWritesTombstone(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "hello")
      #expect(try await scenario.delete(["1,0112345678"]) == [202])
      let entry = try await scenario.lastEntry(of: 1)
      #expect(entry.size < 0)
      var meta = VolumeServerPb_ReadNeedleMetaRequest.of(1)
      (meta.needleID, meta.offset, meta.size) = (1, Int64(entry.offset), entry.size)
      let metadata = try await scenario.calls.readNeedleMeta(meta)
      #expect(metadata.cookie == 0x1234_5678 && metadata.appendAtNs > 0)
      var status = VolumeServerPb_VolumeNeedleStatusRequest.of(1)
      status.needleID = 1
      await expectFailure("already deleted") { _ = try await scenario.calls.volumeNeedleStatus(status) }
    }
  }

  @Test(arguments: Implementation.tested) func batchDeleteContinuesAfterErrors(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      for id in 1...4 { try await scenario.put(UInt64(id), in: 1, "needle \(id)") }
      try await scenario.put(5, in: 1, "{}", flags: .isChunkManifest)
      #expect(
        try await scenario.delete(["bad-fid", "1,0112345678", "1,0912345678", "9,0112345678"]) == [
          400, 202, 404, 404,
        ])
      #expect(try await scenario.delete(["1,0299999999", "1,0312345678"]) == [400, 202])
      #expect(try await scenario.delete(["1,0512345678"]) == [406])
      #expect(
        try await scenario.delete(["1,0299999999", "1,0399999999", "9,0112345678"], skips: true) == [
          202, 304, 500,
        ])
      #expect(try await scenario.needles(of: 1).contains("needle 4"))
      #expect(
        try await scenario.delete(["1,zz12345678", "1,12", ",0112345678", "1"]) == [400, 400, 400, 400])
    }
  }
}

extension Scenario {
  /// The HTTP status for each needle.
  func delete(_ ids: [String], skips: Bool = false) async throws -> [Int32] {
    var request = VolumeServerPb_BatchDeleteRequest()
    (request.fileIds, request.skipCookieCheck) = (ids, skips)
    let results = try await calls.batchDelete(request).results
    #expect(results.map(\.fileID) == ids)
    #expect(results.allSatisfy { ($0.status < 400) == $0.error.isEmpty })
    #expect(results.allSatisfy { ($0.status == 202) == ($0.size > 0) })
    return results.map(\.status)
  }
}
