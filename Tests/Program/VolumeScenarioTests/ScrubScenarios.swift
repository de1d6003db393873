import Core
import Foundation
import GRPC
import TestKit
import Testing
import VolumeProtocol

/// Scrubbing of volumes whose files are changed on disk.
@Suite struct ScrubScenarios {
  @Test(arguments: Implementation.tested) func validVolumesHaveNoErrors(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.fill(1)
      try await scenario.fill(2)
      try await scenario.allocate(3)
      #expect(try await scenario.delete(["2,0112345678"]) == [202])
      for mode in [VolumeServerPb_VolumeScrubMode.index, .local, .full, .reads] {
        let found = try await scenario.scrub(mode)
        #expect(found.totalVolumes == 3 && found.totalFiles == 7, "\(mode)")
        #expect(found.brokenVolumeIds.isEmpty && found.details.isEmpty, "\(found)")
      }
      let one = try await scenario.scrub(.full, [1], marking: true)
      #expect(one.totalVolumes == 1 && one.totalFiles == 3 && one.brokenVolumeIds.isEmpty)
      #expect(try await !scenario.calls.volumeStatus(.of(1)).isReadOnly)
    }
  }

  @Test(arguments: Implementation.tested) func reportsDamageLikeSeaweedFS(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      for volume in 1...5 { try await scenario.fill(UInt32(volume)) }
      try scenario.edit("1.dat") { $0 = Array($0.prefix(8)) }
      try scenario.edit("2.idx") { $0 += [1, 2] }
      try scenario.edit("3.dat") { $0[30] ^= 0xff }
      try scenario.edit("4.idx") { $0 += $0.prefix(17) }
      let found = try await scenario.scrub(.full)
      #expect(found.totalVolumes == 5 && found.brokenVolumeIds == [1, 2, 3, 4])
      for text in [
        "failed to read needle 1 on volume 1: ", "failed to read needle 3 on volume 1: ",
        "expected an index file of size 53, got 51", "failed to read needle 1 on volume 3: ",
        "needle 1 (#4) at [8-55] overlaps needle 1 at [8-55]",
        "data file for volume 4 is smaller (152) than the 4 needles it contains (200)",
      ] { #expect(found.details.contains { $0.hasPrefix(text) }, "\(text): \(found.details)") }
      #expect(try await scenario.scrub(.index).brokenVolumeIds == [2, 4])
    }
  }

  @Test(arguments: Implementation.tested) func marksBrokenVolumesReadOnlyOnRequest(
    _ implementation: Implementation
  )
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.fill(1)
      try await scenario.fill(2)
      try scenario.edit("1.dat") { $0[30] ^= 0xff }
      #expect(try await scenario.scrub(.full).brokenVolumeIds == [1])
      #expect(try await !scenario.calls.volumeStatus(.of(1)).isReadOnly)
      // Also while the server is evacuated.
      try await scenario.setMaintenance(true)
      let found = try await scenario.scrub(.full, marking: true)
      #expect(found.brokenVolumeIds == [1] && found.details.last == "volume 1 is now read-only")
      #expect(try await scenario.calls.volumeStatus(.of(1)).isReadOnly)
      #expect(try await !scenario.calls.volumeStatus(.of(2)).isReadOnly)
    }
  }

  @Test(arguments: Implementation.tested) func rejectsUnsupportedModes(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      // This mode has no effect without volumes.
      #expect(try await scenario.scrub(.UNRECOGNIZED(99)).totalVolumes == 0)
      try await scenario.allocate(1)
      for mode in [VolumeServerPb_VolumeScrubMode.unknown, .checksum, .UNRECOGNIZED(99)] {
        await expectFailure("unsupported volume scrub mode \(mode.number)") {
          _ = try await scenario.scrub(mode)
        }
      }
      await expectFailure("volume id 9 not found") { _ = try await scenario.scrub(.index, [1, 9]) }
    }
  }

  @Test(arguments: Implementation.tested) func shellScrubsVolumes(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.fill(1)
      try await scenario.fill(2)
      try scenario.edit("2.dat") { $0[30] ^= 0xff }
      try await scenario.waitUntilRegistered(2)
      let output = try WeedProgram.shell(["lock", "volume.scrub", "unlock"], master: scenario.master)
      #expect(output.contains("Scrubbed 6 files and 2 volumes on 1 nodes"), "\(output)")
      #expect(output.contains("Affected volumes: \(scenario.server.address):2"), "\(output)")
    }
  }
}

extension Scenario {
  /// Creates a volume with three needles.
  func fill(_ volume: UInt32) async throws {
    try await allocate(volume)
    for id in 1...3 { try await put(UInt64(id), in: volume, "hello \(id)") }
  }

  func scrub(
    _ mode: VolumeServerPb_VolumeScrubMode, _ volumes: [UInt32] = [], marking: Bool = false
  ) async throws -> VolumeServerPb_ScrubVolumeResponse {
    var request = VolumeServerPb_ScrubVolumeRequest()
    (request.mode, request.volumeIds, request.markBrokenVolumesReadonly) = (mode, volumes, marking)
    return try await calls.scrubVolume(request)
  }

  /// Changes a file of the server directly on disk.
  func edit(_ name: String, _ change: (inout [UInt8]) -> Void) throws {
    let url = server.folder.url("data/\(name)")
    var bytes = [UInt8](try Data(contentsOf: url))
    change(&bytes)
    // The server has the file open, so it must remain the same file.
    let file = try FileHandle(forWritingTo: url)
    try file.write(contentsOf: Data(bytes))
    try file.truncate(atOffset: UInt64(bytes.count))
    try file.close()
  }
}
