import Foundation
import TestKit
import Testing
import VolumeProtocol

/// The event log and the volume map of a volume server.
@Suite struct MapScenarios {
  /// A line of `varve volumes list --json`.
  private struct Line: Decodable {
    let server: String
    let volume: UInt32
    let state: String
    let collection: String
    let replication: String
    let source: String
    let vacuums: Int
  }

  private static let flags = ["-eventLog=events"]
  /// The time after which an event is missing. Failed writes are repeated after 5 seconds.
  private static let timeout = Duration.seconds(Patience.seconds)

  private func events(_ server: SeaweedServer) -> String { server.folder.path("events") }

  @discardableResult
  private func varve(_ arguments: String..., in directory: String, input: String = "") throws -> String {
    String(
      decoding: try InteropProgram.run(
        BuiltProgram.url("varve").path, arguments + ["--data", directory], input: Data(input.utf8)),
      as: UTF8.self)
  }

  private func map(in directory: String) throws -> [Line] {
    try varve("volumes", "list", "--json", in: directory).split(separator: "\n").map {
      try JSONDecoder().decode(Line.self, from: Data($0.utf8))
    }
  }

  /// Waits until the map is as expected: a server may respond before its event is written, or even its map created.
  private func expectMap(
    of server: SeaweedServer, _ expected: [String], at location: SourceLocation = #_sourceLocation,
    _ text: (Line) -> String = { "\($0.volume) \($0.state)" }
  ) throws {
    var found: [String] = []
    let end = ContinuousClock.now + Self.timeout
    repeat {
      do { found = try map(in: events(server)).map(text) } catch { found = ["\(error)"] }
      if found == expected { return }
    } while ContinuousClock.now < end
    Issue.record(
      "the map is \(found), not \(expected): \(server.logText.suffix(2000))", sourceLocation: location)
  }

  @Test func mapFollowsVolumes() async throws {
    try await Scenario.with(.varve, flags: Self.flags) { scenario in
      let (server, calls) = (scenario.server, scenario.calls)
      #expect(scenario.master.get("/vol/grow?count=3&collection=photos").contains("\"count\":3"))
      try expectMap(of: server, ["1 photos 000", "2 photos 000", "3 photos 000"]) {
        "\($0.volume) \($0.collection) \($0.replication)"
      }
      _ = try await calls.volumeMarkReadonly(.of(1))
      _ = try await calls.volumeDelete(.of(2))
      try await scenario.put(1, in: 3, "hello")
      _ = try await calls.vacuumVolumeCompact(.of(3)).all()
      _ = try await calls.vacuumVolumeCommit(.of(3))
      try expectMap(of: server, ["1 sealed 0", "3 writable 1"]) { "\($0.volume) \($0.state) \($0.vacuums)" }
      _ = try await calls.volumeUnmount(.of(3))
      try expectMap(of: server, ["1 sealed", "3 unmounted"])

      // The last report is written before the server ends.
      try await scenario.allocate(9)
      #expect(try server.stop(SIGTERM) == 0)
      #expect(try map(in: events(server)).map(\.volume) == [1, 3, 9])
      #expect(try varve("replay", "--verify", in: events(server)).contains("volumes.volumes"))
      try server.start()
      // After a restart a temporary mark is gone, and unmounted volumes are mounted.
      try expectMap(of: server, ["1 writable", "3 writable", "9 writable"])
    }
  }

  @Test func mapShowsTieredVolumes() async throws {
    let tier = try TierEnvironment()
    try await Scenario.with(.varve, flags: Self.flags, configuration: tier.configuration.path) { scenario in
      try await scenario.allocate(1)
      try expectMap(of: scenario.server, ["1 writable"])
      try await scenario.moveToRemote(1)
      try expectMap(of: scenario.server, ["1 sealed"])
      #expect(try varve("volumes", "show", "1", in: events(scenario.server)).contains("on a remote store"))
      try await scenario.moveFromRemote(1)
      _ = try await scenario.calls.volumeMarkWritable(.of(1))
      try expectMap(of: scenario.server, ["1 writable"])
    }
  }

  @Test func mapIsCompleteAfterServerWasKilled() async throws {
    try await Scenario.with(.varve, flags: Self.flags) { scenario in
      let server = scenario.server
      for id in 1...8 { try await scenario.allocate(UInt32(id)) }
      _ = try await scenario.calls.volumeDelete(.of(5))
      server.kill()
      try server.start()
      try expectMap(of: server, [1, 2, 3, 4, 6, 7, 8].map { "\($0) writable" })
      try server.stop(SIGTERM)
      #expect(!(try varve("replay", "--verify", in: events(server)).contains("NO")))
    }
  }

  @Test func mergesMapsOfServers() async throws {
    try await Scenario.with(.varve, .varve, flags: Self.flags) { scenario in
      let (first, second) = (scenario.servers[0], scenario.servers[1])
      try await scenario.allocate(1)
      var copy = VolumeServerPb_VolumeCopyRequest.of(1)
      copy.sourceDataNode = "\(first.address).\(first.grpcPort)"
      _ = try await scenario.secondCalls.volumeCopy(copy).all()
      try expectMap(of: second, ["1 \(first.address)"]) { "\($0.volume) \($0.source)" }
      _ = try await scenario.calls.volumeDelete(.of(1))
      try expectMap(of: first, [])
      try await scenario.allocate(2)
      try expectMap(of: first, ["2 writable"])

      let merged = try TemporaryFolder()
      for server in [first, second] {
        let history = try varve("log", "export", "volumes", in: events(server))
        try varve("log", "import", "--create", in: merged.path, input: history)
      }
      try varve("replay", "--projection", "volumes", in: merged.path)
      #expect(
        Set(try map(in: merged.path).map { "\($0.server) \($0.volume)" })
          == ["\(first.address) 2", "\(second.address) 1"])
    }
  }

  @Test func mapShowsShards() async throws {
    try await Scenario.with(.varve, .varve, flags: Self.flags) { scenario in
      let (first, second) = (scenario.servers[0], scenario.servers[1])
      func expect(_ server: SeaweedServer, _ line: String, at location: SourceLocation = #_sourceLocation)
        throws
      {
        var found = ""
        let end = ContinuousClock.now + Self.timeout
        repeat {
          found = try varve("volumes", "list", in: events(server))
          if found.contains(line) { return }
        } while ContinuousClock.now < end
        Issue.record("\(found): no \(line)", sourceLocation: location)
      }
      for server in [first, second] { try expectMap(of: server, []) }
      try await scenario.allocate(1, collection: "c")
      // A report that is still running would find the shards before it knows their origin.
      try expectMap(of: first, ["1 writable"])
      try await scenario.put(1, in: 1, "hello")
      try await scenario.encode(1, in: "c", opening: Array(0..<5) + [9])
      try expect(first, "1  c           0-4,9   5-8,10-13  10+4  hdd   \(first.folder.path("data"))")
      try await scenario.copyShards([7], of: 1, in: "c")
      try expect(second, "1  c           -       7          10+4  hdd   \(second.folder.path("data"))")
      let shown = try varve("volumes", "show", "1", in: events(second))
      #expect(shown.contains("copied from  \(first.address)\n"))
      try await scenario.deleteShards(Scenario.allShards, of: 1, in: "c")
      try expectMap(of: first, ["1 writable"])
      #expect(try first.stop(SIGTERM) == 0)
      #expect(!(try varve("replay", "--verify", in: events(first)).contains("NO")))
      let history = try varve(
        "log", "cat", "volumes", "--event", "varve.volumes.VolumeEncoded.v1", in: events(first))
      #expect(history.contains("\"data_shards\":10"))
    }
  }

  /// Another process has a transaction open in the map's tables, which blocks writes to them.
  @Test func blockedMapDoesNotDelayRequests() async throws {
    try await Scenario.with(.varve, flags: Self.flags) { scenario in
      try await scenario.allocate(1)
      try expectMap(of: scenario.server, ["1 writable"])
      let tables = scenario.server.folder.path("events/projections")
      let holder = """
        import glob, sqlite3, sys
        tables = sqlite3.connect(glob.glob(sys.argv[1] + '/**/*-v*.sqlite', recursive=True)[0], isolation_level=None)
        tables.execute('BEGIN IMMEDIATE')
        print('held', flush=True)
        sys.stdin.read()
        """
      let process = try Subprocess("python3", ["-c", holder, tables])
      #expect(try process.next() == "held")
      for id in 2...5 { try await scenario.allocate(UInt32(id)) }
      try await scenario.put(1, in: 5, "hello")
      #expect(try await scenario.needles(of: 5) == ["hello"])
      #expect(try map(in: events(scenario.server)).map(\.volume) == [1])
      try process.closeInput()
      try process.wait()
      try expectMap(of: scenario.server, (1...5).map { "\($0) writable" })
    }
  }

  @Test func serverHasNoLogByDefault() async throws {
    try await Scenario.with(.varve) { scenario in
      try await scenario.allocate(1)
      let names = try FileManager.default.contentsOfDirectory(atPath: scenario.server.folder.path)
      #expect(names == ["data"])
    }
  }

  /// This takes some time: a log that could not be opened is opened again after 5 seconds.
  @Test func unusableLogDoesNotDelayRequests() async throws {
    let port = try freePort()
    let folder = try TemporaryFolder()
    try Data().write(to: folder.url("events"))
    let flags = ["-eventLog=\(folder.path("events"))", "-metricsPort=\(port)"]
    try await Scenario.with(.varve, flags: flags) { scenario in
      func sendRequest(_ path: String) throws -> String {
        String(
          decoding: try InteropProgram.run("curl", ["-s", "http://127.0.0.1:\(port)\(path)"]), as: UTF8.self)
      }
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "hello")
      #expect(try await scenario.needles(of: 1) == ["hello"])
      try await waitUntil { scenario.server.logText.contains("recording volume changes failed") }
      #expect(try sendRequest("/readyz").contains("volume changes are not recorded"))
      #expect(!(try sendRequest("/metrics").contains("varve_volume_map_waiting_seconds 0\n")))
      try FileManager.default.removeItem(atPath: folder.path("events"))
      try blockUntil { try sendRequest("/readyz").contains("\"status\":\"ok\"") }
      #expect(try sendRequest("/metrics").contains("varve_volume_map_waiting_seconds 0\n"))
    }
  }
}
