import Testing
import VolumeProtocol

@testable import VolumeGateway

@Suite("Heartbeats to the master") struct HeartbeatTests {
  private let server = VolumeServerIdentity(
    host: "127.0.0.1", port: 8080, grpcPort: 18080, dataCenter: "dc1", rack: "r1")
  private let master = ServerAddress("127.0.0.1:9333")!

  private func volume(_ id: UInt32, size: UInt64 = 8, disk: UInt32 = 0) -> MasterPb_VolumeInformationMessage {
    var volume = MasterPb_VolumeInformationMessage()
    volume.id = id
    volume.size = size
    volume.collection = "c1"
    volume.replicaPlacement = 1
    volume.version = 3
    volume.ttl = 771
    volume.modifiedAtSecond = 1_795_233_207
    volume.diskID = disk
    return volume
  }

  private func response(_ change: (inout MasterPb_HeartbeatResponse) -> Void) -> MasterPb_HeartbeatResponse {
    var response = MasterPb_HeartbeatResponse()
    change(&response)
    return response
  }

  @Test func digestMatchesMaster() { #expect(volume(7).digest == 13_873_378_395_219_524_935) }

  @Test func firstHeartbeatDescribesServerAndDisks() {
    var report = HeartbeatContent()
    report.disks = [
      .init(type: "", tags: ["fast"], volumesMaximum: 16, uuid: "a", space: .init(total: 100, free: 40)),
      .init(type: "", volumesMaximum: 4, uuid: "b", space: .init(total: 10, free: 5)),
      .init(type: "ssd", volumesMaximum: 0, uuid: "c"),
    ]
    report.state.maintenance = true
    var machine = HeartbeatStateMachine(server, to: master)
    let heartbeat = machine.heartbeat(report)
    #expect(heartbeat.ip == "127.0.0.1" && heartbeat.port == 8080 && heartbeat.grpcPort == 18080)
    #expect(heartbeat.publicURL == "127.0.0.1:8080" && heartbeat.id == "127.0.0.1:8080")
    #expect(heartbeat.dataCenter == "dc1" && heartbeat.rack == "r1")
    #expect(heartbeat.maxVolumeCounts == ["": 20, "ssd": 0])
    #expect(heartbeat.diskTotalBytes == ["": 110] && heartbeat.diskFreeBytes == ["": 45])
    #expect(heartbeat.locationUuids == ["a", "b", "c"])
    #expect(
      heartbeat.diskTags.map(\.diskID) == [0, 1, 2] && heartbeat.diskTags.map(\.maxVolumeCount) == [16, 4, 0])
    #expect(
      heartbeat.hasNoVolumes && heartbeat.hasNoEcShards && heartbeat.hasVolumeDigest
        && heartbeat.volumeDigest == 0)
    #expect(heartbeat.hasState && heartbeat.state.maintenance)
    let shards = machine.shardHeartbeat(report)
    #expect(shards.hasNoEcShards && shards.ip.isEmpty && !shards.hasNoVolumes)
  }

  @Test func masterWithoutDigestsReceivesFullReports() {
    var machine = HeartbeatStateMachine(server, to: master)
    var report = HeartbeatContent()
    report.volumes = [volume(1), volume(2)]
    for _ in 0..<3 {
      let heartbeat = machine.heartbeat(report)
      #expect(
        heartbeat.volumes.map(\.id) == [1, 2] && heartbeat.changedVolumes.isEmpty && !heartbeat.hasNoVolumes)
    }
  }

  @Test func masterWithDigestsReceivesChanges() {
    var machine = HeartbeatStateMachine(server, to: master)
    var report = HeartbeatContent()
    report.volumes = [volume(1), volume(2), volume(2, disk: 1)]
    _ = machine.heartbeat(report)
    #expect(machine.receive(response { $0.volumeDigestSupported = true }, rules: .init()) == .goOn(.init()))
    #expect(machine.heartbeat(report).changedVolumes.isEmpty)
    report.volumes = [volume(2, size: 9), volume(2, disk: 1), volume(3)]
    let heartbeat = machine.heartbeat(report)
    #expect(heartbeat.volumes.isEmpty && !heartbeat.hasNoVolumes)
    #expect(heartbeat.changedVolumes.map(\.id) == [2, 3])
    #expect(heartbeat.deletedVolumes.map(\.id) == [1] && heartbeat.deletedVolumes[0].collection == "c1")
    #expect(heartbeat.volumeDigest == report.volumes.reduce(0) { $0 ^ $1.digest })
    _ = machine.receive(response { $0.resendFullVolumeList = true }, rules: .init())
    #expect(machine.heartbeat(report).volumes.count == 3)
    #expect(machine.heartbeat(report).volumes.isEmpty)
    report.volumes = []
    let empty = machine.heartbeat(report)
    #expect(!empty.hasNoVolumes && empty.deletedVolumes.count == 3 && empty.volumeDigest == 0)
  }

  @Test func groupsChangesOfOneKindInOrder() {
    let machine = HeartbeatStateMachine(server, to: master)
    let one = volume(1).short
    let two = volume(2).short
    let deltaHeartbeats = machine.deltaHeartbeats(for: [
      .volumeMounted(one), .volumeMounted(two), .volumeUnmounted(one), .volumeMounted(one), .state(.init()),
    ])
    #expect(deltaHeartbeats.map { $0.newVolumes.map(\.id) } == [[1, 2], [], [1], []])
    #expect(deltaHeartbeats.map { $0.deletedVolumes.map(\.id) } == [[], [1], [], []])
    #expect(deltaHeartbeats.map(\.hasState) == [false, false, false, true])
    #expect(deltaHeartbeats.allSatisfy { $0.port == 8080 && $0.id.isEmpty && $0.grpcPort == 0 })
  }

  @Test func reportsShardChangesAtOnceAndFullListPeriodically() {
    var machine = HeartbeatStateMachine(server, to: master)
    var one = MasterPb_VolumeEcShardInformationMessage()
    var two = MasterPb_VolumeEcShardInformationMessage()
    one.id = 1
    one.ecIndexBits = 1
    two.id = 1
    two.ecIndexBits = 2
    let deltaHeartbeats = machine.deltaHeartbeats(for: [
      .shardMounted(one), .shardMounted(two), .shardUnmounted(one), .volumeMounted(volume(1).short),
    ])
    #expect(deltaHeartbeats.map { $0.newEcShards.map(\.ecIndexBits) } == [[1, 2], [], []])
    #expect(deltaHeartbeats.map { $0.deletedEcShards.map(\.ecIndexBits) } == [[], [1], []])
    #expect(deltaHeartbeats.allSatisfy { $0.port == 8080 && !$0.hasNoEcShards })
    var report = HeartbeatContent()
    report.shards = [one]
    // The master would remove all shards if the heartbeat said that there are none.
    #expect(!machine.heartbeat(report).hasNoEcShards && machine.shardHeartbeat(report).ecShards == [one])
  }

  @Test func finalHeartbeatIsEmpty() {
    let heartbeat = HeartbeatStateMachine(server, to: master).finalHeartbeat()
    #expect(
      heartbeat.hasNoVolumes && heartbeat.publicURL == "127.0.0.1:8080" && heartbeat.port == 8080
        && !heartbeat.hasVolumeDigest)
  }

  @Test func handlesResponses() {
    var machine = HeartbeatStateMachine(server, to: master)
    let rules = MasterConfiguration(volumeBytesMaximum: 5, preallocates: true)
    let cases: [(MasterPb_HeartbeatResponse, HeartbeatStateMachine.Reaction)] = [
      (response { _ in }, .goOn(.init(volumeBytesMaximum: 5))),
      (
        response {
          $0.volumeSizeLimit = 7
          $0.preallocate = true
        },
        .goOn(.init(volumeBytesMaximum: 7, preallocates: true))
      ),
      (response { $0.leader = "127.0.0.1:9333.19333" }, .goOn(.init(volumeBytesMaximum: 5))),
      (response { $0.leader = "nonsense" }, .goOn(.init(volumeBytesMaximum: 5))),
      (response { $0.leader = "127.0.0.1:9334" }, .redirect(ServerAddress("127.0.0.1:9334")!)),
      (
        response {
          $0.leader = "127.0.0.1:9334"
          $0.duplicatedUuids = ["a"]
        }, .duplicate(["a"])
      ),
    ]
    for (response, reaction) in cases { #expect(machine.receive(response, rules: rules) == reaction) }
  }
}
