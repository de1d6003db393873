import Observability
import Runtime
import TestKit
import Testing
import VolumeGateway
import VolumeProtocol

@Suite("Interop with SeaweedFS's master") struct MasterInteropTests {
  /// A heartbeat source with a configurable report.
  private final class TestHeartbeatSource: HeartbeatSource {
    let report: LockedValue<HeartbeatContent>
    let rules = LockedValue<MasterConfiguration?>(nil)

    init(uuid: String) {
      var report = HeartbeatContent()
      report.disks = [.init(type: "", volumesMaximum: 8, uuid: uuid)]
      self.report = LockedValue(report)
    }

    func report() async -> HeartbeatContent { report.withLock { $0 } }

    func adopt(_ rules: MasterConfiguration) async -> Bool {
      self.rules.withLock { $0 = rules }
      return false
    }
  }

  private static func volume(_ id: UInt32) -> MasterPb_VolumeInformationMessage {
    var volume = MasterPb_VolumeInformationMessage()
    volume.id = id
    volume.size = 8
    volume.version = 3
    return volume
  }

  /// Runs `body` with a master client, and stops its remaining tasks.
  private func withClient(
    to master: SeaweedServer, port: UInt16, time: any TimeSource = SystemTime(),
    _ body: (MasterClient) async throws -> Void
  ) async throws {
    var configuration = EventLoopGroup.Configuration(loops: 1)
    configuration.time = time
    let group = try EventLoopGroup(configuration)
    let channels = MasterChannels(tls: nil, on: group.loops[0], logger: .disabled)
    let client = MasterClient(
      VolumeServerIdentity(host: "127.0.0.1", port: port, grpcPort: port + 10_000),
      seeds: [try #require(ServerAddress(master.address))], channels: channels, metrics: MetricRegistry(),
      logger: .disabled)
    do {
      try await body(client)
    } catch {
      await group.shutdown()
      throw error
    }
    await channels.close()
    await group.shutdown()
  }

  @Test(.timeLimit(.minutes(10)))
  func heartbeatRegistersVolumesUntilServerLeaves() async throws {
    let master = try SeaweedServer.master()
    try await withClient(to: master, port: 8081) { client in
      let configuration = try await client.configuration()
      #expect(configuration.volumeSizeLimitMB == 32 && client.rules.volumeBytesMaximum == 32 << 20)
      let source = TestHeartbeatSource(uuid: "11111111-1111-4111-8111-111111111111")
      source.report.withLock { $0.volumes = [Self.volume(3)] }
      async let end = client.heartbeat(for: source)
      try await waitUntil { client.isBeating }
      #expect(source.rules.withLock { $0 } == MasterConfiguration(volumeBytesMaximum: 32 << 20))
      func isKnown(_ volume: UInt32) async throws -> Bool {
        do { _ = try await client.locations(of: volume) } catch MasterError.unknownVolume { return false }
        return true
      }
      // The master responds to a heartbeat before it registers the volumes.
      try await waitUntil { try await isKnown(3) }
      #expect(try await client.locations(of: 3).map(\.url) == ["127.0.0.1:8081"])
      await #expect(throws: MasterError.self) { try await client.locations(of: 4) }

      source.report.withLock { $0.volumes.append(Self.volume(4)) }
      client.announce(.volumeMounted(Self.volume(4).short))
      try await waitUntil { try await isKnown(4) }
      try await client.notify(readOnly: true, Self.volume(4).short)
      #expect(try await client.ping(client.current) > 0)
      #expect(client.mayPing(client.current))
      #expect(!client.mayPing(try #require(ServerAddress("127.0.0.1:1"))))

      client.leave()
      #expect(await end == .left)
      try await waitUntil { !master.get("/dir/status").contains("127.0.0.1:8081") }
      client.invalidateLocations(of: 3)
      await #expect(throws: MasterError.self) { try await client.locations(of: 3) }
    }
  }

  @Test(.timeLimit(.minutes(10)))
  func masterRejectsSecondServerWithSameDirectory() async throws {
    let master = try SeaweedServer.master()
    let source = TestHeartbeatSource(uuid: "22222222-2222-4222-8222-222222222222")
    let time = ManualTime()
    try await withClient(to: master, port: 8082) { first in
      async let end = first.heartbeat(for: source)
      try await waitUntil { first.isBeating }
      try await withClient(to: master, port: 8083, time: time) { second in
        let outcome = LockedValue<MasterClient.End?>(nil)
        let task = Task {
          let end = await second.heartbeat(for: source)
          outcome.withLock { $0 = end }
        }
        var patience = Patience()
        while outcome.withLock({ $0 == nil }) {
          try patience.check()
          time.advance(by: .milliseconds(100))
          // The request gives the master time to process the other heartbeat.
          _ = master.get("/cluster/status")
        }
        await task.value
        #expect(
          outcome.withLock { $0 } == .duplicateDirectories(["22222222-2222-4222-8222-222222222222"]))
      }
      first.leave()
      #expect(await end == .left)
    }
  }
}
