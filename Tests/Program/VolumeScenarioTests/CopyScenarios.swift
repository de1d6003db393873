import Core
import Foundation
import GRPC
import Needles
import TestKit
import Testing
import VolumeProtocol

/// Copying files and volumes between servers.
@Suite struct CopyScenarios {
  @Test(arguments: Implementation.tested) func statusCallsAgree(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1, collection: "photos")
      try await scenario.put(1, in: 1, "hello")
      let sync = try await scenario.calls.volumeSyncStatus(.of(1))
      let files = try await scenario.calls.readVolumeFileStatus(.of(1))
      #expect(sync.volumeID == 1 && files.volumeID == 1 && sync.version == 3 && files.version == 3)
      #expect(sync.tailOffset > 8 && sync.tailOffset == files.datFileSize)
      #expect(sync.idxFileSize == 17 && files.idxFileSize == 17 && files.fileCount == 1)
      #expect(
        sync.collection == "photos" && files.collection == "photos" && files.datFileTimestampSeconds > 0)
      #expect(try await scenario.file(".dat", of: 1).count == Int(files.datFileSize))
    }
  }

  @Test(arguments: Implementation.tested) func missingVolumeIsNotCopied(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let (calls, missing) = (scenario.calls, "not found volume")
      await expectFailure(missing) { _ = try await calls.volumeSyncStatus(.of(9)) }
      await expectFailure(missing) { _ = try await calls.readVolumeFileStatus(.of(9)) }
      await expectFailure(missing) { _ = try await calls.volumeIncrementalCopy(.of(9)).all() }
      await expectFailure(missing) { _ = try await scenario.file(".dat", of: 9) }
      await expectFailure(missing) { _ = try await scenario.needles(of: 9) }
      await expectFailure(missing) { _ = try await calls.volumeTailSender(.of(9)).all() }
      await expectFailure("receiver not found volume") { _ = try await calls.volumeTailReceiver(.of(9)) }
    }
  }

  @Test(arguments: Implementation.tested) func incrementalCopyStartsAtTimestamp(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "one")
      let length = try await scenario.calls.volumeStatus(.of(1)).volumeSize
      try await scenario.put(2, in: 1, "two")
      var request = VolumeServerPb_VolumeIncrementalCopyRequest.of(1)
      let all = try await scenario.calls.volumeIncrementalCopy(request).all()
      let end = try await scenario.calls.volumeStatus(.of(1)).volumeSize
      #expect(all.reduce(0) { $0 + $1.fileContent.count } == Int(end) - 8)
      var meta = VolumeServerPb_ReadNeedleMetaRequest.of(1)
      (meta.needleID, meta.offset) = (1, 8)
      meta.size = try await scenario.lastEntry(of: 1).size
      request.sinceNs = try await scenario.calls.readNeedleMeta(meta).appendAtNs
      let newer = try await scenario.calls.volumeIncrementalCopy(request).all()
      #expect(newer.reduce(0) { $0 + $1.fileContent.count } == Int(end - length))
      request.sinceNs = .max
      #expect(try await scenario.calls.volumeIncrementalCopy(request).all().isEmpty)
    }
  }

  @Test(arguments: Implementation.tested) func copiesFileUpToOffset(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(1)
      var request = VolumeServerPb_CopyFileRequest.of(1)
      (request.ext, request.stopOffset, request.compactionRevision) = (".missing", 1, .max)
      await expectFailure("no such file") { _ = try await calls.copyFile(request).all() }
      request.ignoreSourceFileNotFound = true
      #expect(try await calls.copyFile(request).all().isEmpty)
      (request.ignoreSourceFileNotFound, request.stopOffset) = (false, 0)
      #expect(try await calls.copyFile(request).all().isEmpty)
      request.ext = ".dat"
      let about = try await calls.copyFile(request).all()
      #expect(about.count == 1 && about[0].fileContent.isEmpty && about[0].modifiedTsNs != 0)
      request.stopOffset = 3
      #expect(try await calls.copyFile(request).all().map(\.fileContent.count) == [3])
      request.compactionRevision = 1
      await expectFailure("is compacted") { _ = try await calls.copyFile(request).all() }
      for ending in ["dat", ".", "./../x", ""] {
        request.ext = ending
        await expectFailure("invalid file extension") { _ = try await calls.copyFile(request).all() }
      }
      (request.ext, request.isEcVolume) = (".ecx", true)
      await expectFailure("not found ec volume id") { _ = try await calls.copyFile(request).all() }
      request.ignoreSourceFileNotFound = true
      #expect(try await calls.copyFile(request).all().isEmpty)
      request.collection = "../x"
      await expectFailure("invalid collection") { _ = try await calls.copyFile(request).all() }
    }
  }

  @Test(arguments: Implementation.tested) func receivesFile(_ implementation: Implementation) async throws {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      #expect(
        try await scenario.send([.fileContent(ByteBuffer("x"))]).error.contains(
          "file info must be sent first"))
      #expect(try await scenario.send([nil]).error.contains("unknown message type"))
      #expect(try await scenario.send([]).bytesWritten == 0)
      var info = VolumeServerPb_ReceiveFileInfo.of(1)
      info.ext = ".tmprecv"
      let response = try await scenario.send([
        .info(info), .fileContent(ByteBuffer("one ")), .fileContent(ByteBuffer("two")),
      ])
      #expect(response.error.isEmpty && response.bytesWritten == 7)
      #expect(try await scenario.file(".tmprecv", of: 1) == ByteBuffer("one two"))
      info.ext = "x/../y"
      #expect(try await scenario.send([.info(info)]).error.contains("invalid file extension"))
      (info.ext, info.volumeID) = (".dat", 9)
      #expect(try await scenario.send([.info(info)]).error.contains("not found"))
      (info.ext, info.isEcVolume, info.diskID) = (".ec00", true, 7)
      #expect(try await scenario.send([.info(info)]).error.contains("invalid disk_id"))
      (info.diskID, info.collection) = (0, "a-b")
      #expect(try await scenario.send([.info(info), .fileContent(ByteBuffer("shard"))]).bytesWritten == 5)
    }
  }

  /// Every combination of source and destination, to show that files and protocol are compatible.
  @Test(arguments: Implementation.pairs)
  func copiesVolumeAndFollowsChanges(_ source: Implementation, _ destination: Implementation) async throws {
    try await Scenario.with(source, destination) { scenario in
      try await scenario.allocate(1, collection: "c")
      for id in 1...3 { try await scenario.put(UInt64(id), in: 1, "needle \(id)") }
      #expect(try await scenario.delete(["1,0212345678"]) == [202])
      // The destination replaces an existing copy.
      try await scenario.allocate(1, on: 1)
      try await scenario.put(9, in: 1, "old", on: 1)
      var request = VolumeServerPb_VolumeCopyRequest.of(1)
      request.collection = "c"
      request.sourceDataNode = "\(scenario.server.address).\(scenario.server.grpcPort)"
      let last = try #require(try await scenario.secondCalls.volumeCopy(request).all().last)
      #expect(last.lastAppendAtNs > 0)
      #expect(try await scenario.needles(of: 1, on: 1) == ["needle 1", "needle 3"])
      let (original, replica) = (
        try await scenario.calls.readVolumeFileStatus(.of(1)),
        try await scenario.secondCalls.readVolumeFileStatus(.of(1))
      )
      #expect(original.datFileSize == replica.datFileSize && original.idxFileSize == replica.idxFileSize)

      // Changes on the source after the copy.
      try await scenario.put(4, in: 1, "late")
      #expect(try await scenario.delete(["1,0312345678"]) == [202])
      var tail = VolumeServerPb_VolumeTailReceiverRequest.of(1)
      (tail.sinceNs, tail.idleTimeoutSeconds) = (last.lastAppendAtNs, 1)
      tail.sourceVolumeServer = request.sourceDataNode
      _ = try await scenario.secondCalls.volumeTailReceiver(tail)
      #expect(try await scenario.needles(of: 1, on: 1) == ["needle 1", "late"])
      let (old, new) = (
        try await scenario.calls.readVolumeFileStatus(.of(1)),
        try await scenario.secondCalls.readVolumeFileStatus(.of(1))
      )
      #expect(old.datFileSize == new.datFileSize && old.idxFileSize == new.idxFileSize)
      await expectFailure("read volume file status failed") {
        request.volumeID = 77
        _ = try await scenario.secondCalls.volumeCopy(request).all()
      }
    }
  }

  /// Callers must not make the server connect to this machine or the metadata service of its cloud. Addresses
  /// of private networks are those of clusters.
  @Test(arguments: Implementation.tested) func refusesLocalSources(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation, flags: checkingEndpoints) { scenario in
      for (source, reason) in [
        (scenario.master.address, "resolves to loopback address 127.0.0.1"),
        ("\(scenario.master.address).1", "resolves to loopback address 127.0.0.1"),
        ("localhost:8080", "resolves to loopback address"),
        ("[::1]:8080", "resolves to loopback address ::1"),
        ("0.0.0.0:8080", "resolves to unspecified address 0.0.0.0"),
        ("169.254.1.1:8080", "resolves to link-local address 169.254.1.1"),
        ("169.254.169.254:80", "targets instance metadata service"),
        ("metadata:80", "targets instance metadata service"), ("", "replica target is empty"),
        ("host", "must be a bare host:port"), ("http://10.0.0.1:80", "must be a bare host:port"),
      ] {
        var copy = VolumeServerPb_VolumeCopyRequest.of(1)
        copy.sourceDataNode = source
        var shards = VolumeServerPb_VolumeEcShardsCopyRequest.of(1)
        (shards.sourceDataNode, shards.shardIds) = (source, [1])
        var tail = VolumeServerPb_VolumeTailReceiverRequest.of(1)
        tail.sourceVolumeServer = source
        await expectFailure("invalid source data node \(source): ") {
          _ = try await scenario.calls.volumeCopy(copy).all()
        }
        await expectFailure(reason) { _ = try await scenario.calls.volumeCopy(copy).all() }
        await expectFailure(reason) { _ = try await scenario.calls.volumeEcShardsCopy(shards) }
        await expectFailure("invalid source volume server \(source): ") {
          _ = try await scenario.calls.volumeTailReceiver(tail)
        }
        await expectFailure(reason) { _ = try await scenario.calls.volumeTailReceiver(tail) }
      }
    }
  }

  @Test(arguments: Implementation.pairs)
  func copyKeepsModificationTime(_ source: Implementation, _ destination: Implementation) async throws {
    try await Scenario.with(source, destination) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "old")
      let time = Date(timeIntervalSince1970: 1_500_000_000)
      try FileManager.default.setAttributes(
        [.modificationDate: time], ofItemAtPath: scenario.server.folder.path("data/1.dat"))
      var request = VolumeServerPb_VolumeCopyRequest.of(1)
      request.sourceDataNode = "\(scenario.server.address).\(scenario.server.grpcPort)"
      _ = try await scenario.secondCalls.volumeCopy(request).all()
      #expect(
        try await scenario.secondCalls.readVolumeFileStatus(.of(1)).datFileTimestampSeconds == 1_500_000_000)
    }
  }

  @Test(arguments: Implementation.tested) func tailEndsAfterIdleTime(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      var request = VolumeServerPb_VolumeTailSenderRequest.of(1)
      request.idleTimeoutSeconds = 1
      let idle = try await scenario.calls.volumeTailSender(request).all()
      #expect(idle.map(\.isLastChunk) == [true] && idle[0].needleHeader.isEmpty && idle[0].version == 3)
      try await scenario.put(1, in: 1, String(repeating: "x", count: (2 << 20) + (128 << 10)))
      let pieces = try await scenario.calls.volumeTailSender(request).all().filter {
        !$0.needleHeader.isEmpty
      }
      #expect(
        pieces.map(\.isLastChunk) == [false, true] && pieces.allSatisfy { $0.needleHeader.count == 16 })
    }
  }
}

extension Scenario {
  /// Sends the parts of a file; nil is an empty message.
  func send(
    _ parts: [VolumeServerPb_ReceiveFileRequest.OneOf_Data?]
  ) async throws -> VolumeServerPb_ReceiveFileResponse {
    try await calls.receiveFile { requests throws(GRPCStatus) in
      for part in parts {
        var request = VolumeServerPb_ReceiveFileRequest()
        request.data = part
        do throws(GRPCStatus) {
          try await requests.send(request)
        } catch {
          // The server may have responded already.
          return
        }
      }
    }
  }
}
