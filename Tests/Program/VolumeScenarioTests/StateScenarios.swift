import Core
import GRPC
import TestKit
import Testing
import VolumeProtocol

/// Status of the server, and maintenance mode.
@Suite struct StateScenarios {
  @Test(arguments: Implementation.tested) func reportsStatus(_ implementation: Implementation) async throws {
    try await Scenario.with(implementation) { scenario in
      let status = try await scenario.calls.volumeServerStatus(.init())
      #expect(!status.version.isEmpty && status.hasState && status.memoryStatus.goroutines > 0)
      let disk = try #require(status.diskStatuses.first)
      #expect(disk.dir.hasPrefix("/") && disk.all > 0 && disk.free > 0)
      let ping = try await scenario.calls.ping(.init())
      #expect(ping.startTimeNs > 0 && ping.stopTimeNs >= ping.startTimeNs && ping.remoteTimeNs == 0)
    }
  }

  @Test(arguments: Implementation.tested) func stateChangesRequireCurrentVersion(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      let first = try await scenario.calls.getState(.init())
      #expect(first.hasState)
      var request = VolumeServerPb_SetStateRequest()
      request.state = first.state
      request.state.maintenance = true
      let changed = try await scenario.calls.setState(request).state
      #expect(changed.maintenance && changed.version == first.state.version + 1)
      // A repeated request has an outdated version, and changes nothing.
      await expectFailure("version mismatch") { _ = try await scenario.calls.setState(request) }
      #expect(try await scenario.calls.setState(.init()).state == changed)
      // The state survives a restart.
      try scenario.server.stop()
      try scenario.server.start()
      #expect(try await scenario.calls.getState(.init()).state == changed)
    }
  }

  @Test(arguments: Implementation.tested) func maintenanceRejectsChanges(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      let calls = scenario.calls
      try await scenario.allocate(1)
      try await scenario.setMaintenance(true)
      let mode = "maintenance mode"
      await expectFailure(mode) { try await scenario.allocate(2) }
      await expectFailure(mode) { _ = try await calls.batchDelete(.init()) }
      await expectFailure(mode) { _ = try await calls.vacuumVolumeCompact(.of(1)).all() }
      await expectFailure(mode) { _ = try await calls.vacuumVolumeCommit(.of(1)) }
      await expectFailure(mode) { _ = try await calls.vacuumVolumeCleanup(.of(1)) }
      await expectFailure(mode) { _ = try await calls.volumeMarkWritable(.of(1)) }
      await expectFailure(mode) { _ = try await calls.writeNeedleBlob(.init()) }
      await expectFailure(mode) { _ = try await calls.volumeCopy(.init()).all() }
      await expectFailure(mode) { _ = try await calls.receiveFile { _ in } }
      // A missing volume is reported first.
      await expectFailure("not found") { _ = try await calls.volumeMarkReadonly(.of(9)) }
      await expectFailure("not found") { _ = try await calls.volumeMarkWritable(.of(9)) }
      try await scenario.setMaintenance(false)
      try await scenario.allocate(2)
    }
  }

  /// Maintenance mode keeps new data away, so that a server can be evacuated.
  @Test(arguments: Implementation.tested) func maintenanceAllowsEvacuation(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation, implementation) { scenario in
      for id: UInt32 in 1...2 {
        try await scenario.allocate(id)
        try await scenario.put(UInt64(id), in: id, "needle \(id)")
        try await scenario.waitUntilRegistered(id)
      }
      try await scenario.setMaintenance(true)
      _ = try await scenario.calls.volumeEcShardsDelete(.of(9))
      let output = try WeedProgram.shell(
        ["lock", "volumeServer.evacuate -node=\(scenario.server.address) -apply", "unlock"],
        master: scenario.master)
      for id: UInt32 in 1...2 {
        await expectFailure("not found") { _ = try await scenario.calls.volumeStatus(.of(id)) }
        #expect(try await scenario.needles(of: id, on: 1) == ["needle \(id)"], "\(output)")
      }
    }
  }

  @Test(arguments: Implementation.tested) func pingsItsMasterOnly(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      var request = VolumeServerPb_PingRequest()
      (request.target, request.targetType) = (scenario.master.address, "master")
      let response = try await scenario.calls.ping(request)
      #expect(response.remoteTimeNs > 0)
      for (target, type) in [
        (scenario.master.address, "filer"), (scenario.master.address, "volumeServer"),
        ("127.0.0.1:1", "master"),
        ("x", "y"),
      ] {
        (request.target, request.targetType) = (target, type)
        let status = await #expect(throws: GRPCStatus.self) { _ = try await scenario.calls.ping(request) }
        #expect(status?.code == .invalidArgument)
      }
    }
  }

  @Test(arguments: Implementation.tested) func leavesMasterPermanently(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      for _ in 0..<2 { _ = try await scenario.calls.volumeServerLeave(.init()) }
      try await waitUntil { !scenario.master.get("/dir/status").contains(scenario.server.address) }
      #expect(try await scenario.calls.getState(.init()).hasState)
    }
  }
}
