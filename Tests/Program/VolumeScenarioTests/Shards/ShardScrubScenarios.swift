import Core
import GRPC
import TestKit
import Testing
import VolumeProtocol

/// Scrubbing of erasure-coded volumes whose files are changed on disk.
@Suite struct ShardScrubScenarios {
  private static let modes: [VolumeServerPb_VolumeScrubMode] = [.index, .local, .full, .checksum, .reads]

  /// Creates volumes with three needles each, and encodes them.
  private func encode(_ volumes: ClosedRange<UInt32>, _ scenario: Scenario) async throws {
    for volume in volumes {
      try await scenario.fill(volume)
      try await scenario.encode(volume)
      _ = try await scenario.calls.volumeDelete(.of(volume))
    }
  }

  @Test(arguments: Implementation.tested) func validShardsHaveNoErrors(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      #expect(try await scenario.scrubShards(.index).totalVolumes == 0)
      try await encode(1...2, scenario)
      for mode in Self.modes {
        let found = try await scenario.scrubShards(mode)
        #expect(found.totalVolumes == 2 && found.totalFiles == (mode == .checksum ? 0 : 6), "\(mode)")
        #expect(
          found.brokenVolumeIds.isEmpty && found.brokenShardInfos.isEmpty && found.details.isEmpty, "\(found)"
        )
      }
      #expect(try await scenario.scrubShards(.full, [1], withDeleted: true).totalFiles == 3)
    }
  }

  /// The modes that detect damage in each file, and the reported shards.
  @Test(arguments: Implementation.tested) func reportsDamageByMode(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await encode(1...3, scenario)
      // The server has mounted shards open, so changes of the files affect it.
      try scenario.edit("1.ec00") { $0 = Array($0.prefix(1)) }
      try scenario.edit("2.ec13") { $0[1000] ^= 0xff }
      try scenario.edit("3.ec00") { $0[30] ^= 0xff }
      for (mode, volumes, shards) in [
        (Self.modes[0], [], [:]), (.local, [1, 3], [1: 0]), (.full, [1, 3], [1: 0]),
        (.reads, [1, 3], [1: 0]),
        (.checksum, [1, 2, 3], [1: 0, 2: 13, 3: 0]),
      ] as [(VolumeServerPb_VolumeScrubMode, [UInt32], [UInt32: UInt32])] {
        let found = try await scenario.scrubShards(mode)
        #expect(found.totalVolumes == 3 && found.brokenVolumeIds.sorted() == volumes, "\(mode): \(found)")
        for (volume, shard) in shards {
          let reported = found.brokenShardInfos.filter { $0.volumeID == volume }.map(\.shardID)
          #expect(reported == [shard], "\(mode): \(found)")
        }
      }
      let details = try await scenario.scrubShards(.checksum, [2]).details
      #expect(details == ["ec volume 2 shard 13: checksum mismatch at block 0 (offset 0)"])
    }
  }

  @Test(arguments: Implementation.tested) func opensAndReportsInvalidIndex(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.fill(1)
      _ = try await scenario.calls.volumeEcShardsGenerate(.of(1))
      try scenario.edit("1.ecx") { $0 += [1, 2] }
      try await scenario.mount([0], of: 1)
      let found = try await scenario.scrubShards(.index)
      #expect(found.brokenVolumeIds == [1] && found.details == ["expected an index file of size 53, got 51"])
    }
  }

  @Test(arguments: Implementation.tested) func rejectsUnsupportedModes(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      await expectFailure("EC volume id 9 not found") { _ = try await scenario.scrubShards(.index, [9]) }
      try await encode(1...1, scenario)
      for mode in [VolumeServerPb_VolumeScrubMode.unknown, .UNRECOGNIZED(99)] {
        await expectFailure("unsupported EC volume scrub mode \(mode.number)") {
          _ = try await scenario.scrubShards(mode)
        }
      }
      await expectFailure("only supported for FULL") {
        _ = try await scenario.scrubShards(.local, withDeleted: true)
      }
    }
  }

  @Test func scrubsShardsOnOtherServers() async throws {
    try await Scenario.with(.varve, .seaweed) { scenario in
      try await encode(1...1, scenario)
      try await scenario.copyShards(Array(0..<7), of: 1)
      try await scenario.mount(Array(0..<7), of: 1, on: 1)
      try await scenario.unmount(Array(0..<7), of: 1)
      try await scenario.deleteShards(Array(0..<7), of: 1)
      try await scenario.waitUntilRegistered(Array(0..<7), of: 1, on: 1)
      for mode in [VolumeServerPb_VolumeScrubMode.local, .full, .reads, .checksum] {
        let found = try await scenario.scrubShards(mode)
        #expect(found.totalVolumes == 1 && found.brokenVolumeIds.isEmpty, "\(mode): \(found)")
      }
      let output = try WeedProgram.shell(["lock", "ec.scrub -mode=full", "unlock"], master: scenario.master)
      #expect(output.contains("Scrubbed 6 EC files and 2 volumes on 2 nodes"), "\(output)")
      // No server has the first shard now.
      try await scenario.unmount([0], of: 1, on: 1)
      try await scenario.deleteShards([0], of: 1, on: 1)
      let full = try await scenario.scrubShards(.full)
      #expect(full.brokenShardInfos.map(\.shardID) == [0] && full.details.count == 3, "\(full)")
      let reads = try await scenario.scrubShards(.reads)
      #expect(reads.brokenShardInfos.map(\.shardID) == [0] && reads.details.isEmpty, "\(reads)")
    }
  }
}

extension Scenario {
  func scrubShards(
    _ mode: VolumeServerPb_VolumeScrubMode, _ volumes: [UInt32] = [], withDeleted: Bool = false
  ) async throws -> VolumeServerPb_ScrubEcVolumeResponse {
    var request = VolumeServerPb_ScrubEcVolumeRequest()
    (request.mode, request.volumeIds, request.forceDeletedNeedlesCheck) = (mode, volumes, withDeleted)
    return try await calls.scrubEcVolume(request)
  }
}
