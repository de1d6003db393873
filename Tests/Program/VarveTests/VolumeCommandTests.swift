import CommandLine
import Disk
import Needles
import Node
import Runtime
import Testing
import VolumeGateway
import VolumeServerNode

@testable import Commands

/// Command-line options of the volume server.
@Suite struct VolumeCommandTests {
  private struct Machine: HostInfoSource {
    let address = "192.0.2.7"
    func address(of name: String) -> IPAddress? { name == "me" ? .loopbackV4 : nil }
  }

  private func options(_ arguments: [String], file: String = "") throws -> VolumeOptions {
    try VolumeOptions(
      VolumeArguments(arguments) { _ in file }, directory: FilePath("/here"), machine: Machine())
  }

  @Test func defaultsMatchSeaweedFS() throws {
    let options = try options(["volume"])
    #expect(options.identity.address == "192.0.2.7:8080" && options.identity.grpcPort == 18_080)
    #expect(options.identity.publicURL == "192.0.2.7:8080" && options.identity.id == "192.0.2.7:8080")
    #expect(options.masters.map(\.description) == ["localhost:9333"] && options.publicPort == nil)
    #expect(options.locations.map(\.path.string) == ["/tmp"] && options.locations[0].volumesMaximum == 8)
    #expect(options.locations[0].freeSpaceMinimum == .percent(1) && options.offsetWidth == nil)
    #expect(options.server.readMode == .proxy && options.server.uploadBytesMaximum == 256 << 20)
    #expect(options.server.uploads == InFlightLimit() && options.stopDelay == .seconds(10))
    #expect(options.metrics == nil && options.verbosity == 0 && options.eventLog == nil)
  }

  /// The two ways in which SeaweedFS's test suite starts a server.
  @Test(arguments: [
    [
      "-config_dir=/cfg", "volume", "-ip=127.0.0.1", "-port=81", "-port.grpc=82", "-port.public=83",
      "-dir=a,/b",
      "-max=16,16", "-master=127.0.0.1:90", "-readMode=local", "-concurrentUploadLimitMB=1",
      "-concurrentDownloadLimitMB=1", "-volume.allowUntrustedRemoteEndpoints",
      "-inflightUploadDataTimeout=2s",
      "-inflightDownloadDataTimeout=1m0s", "-preStopSeconds=0",
    ],
    [
      "--port", "81", "--port.grpc", "82", "--port.public", "83", "--ip", "127.0.0.1", "--ip.bind",
      "127.0.0.1",
      "--dir", "a,/b", "--max", "16", "--master", "127.0.0.1:90", "--securityFile", "/cfg/security.toml",
      "--readMode",
      "local", "--concurrentUploadLimitMB", "1", "--concurrentDownloadLimitMB", "1", "--preStopSeconds", "0",
      "--inflightUploadDataTimeout", "2s", "--inflightDownloadDataTimeout", "1m0s",
    ],
  ])
  func bothFlagStylesAreEquivalent(_ arguments: [String]) throws {
    let options = try options(arguments)
    #expect(options.identity.address == "127.0.0.1:81" && options.identity.grpcPort == 82)
    #expect(options.publicPort == 83 && options.identity.publicURL == "127.0.0.1:83")
    #expect(options.locations.map(\.path.string) == ["/here/a", "/b"])
    #expect(options.locations.map(\.volumesMaximum) == [16, 16])
    #expect(options.server.readMode == .local && options.stopDelay == .zero)
    #expect(options.server.uploads == InFlightLimit(bytesMaximum: 1 << 20, timeout: .seconds(2)))
    #expect(options.server.downloads == InFlightLimit(bytesMaximum: 1 << 20, timeout: .seconds(60)))
    #expect(options.configurationDirectory == "/cfg" || options.securityFile == "/cfg/security.toml")
  }

  @Test func optionsApplyToEachDirectory() throws {
    let options = try options([
      "volume", "-dir=/a,/b", "-max=0,7", "-disk=hdd,SSD", "-tags=Fast:fast: x,archive",
      "-minFreeSpace=10GiB",
      "-id=me", "-publicUrl=files.example", "-dataCenter=d", "-rack=r", "-mserver=a:1,b:2.3",
    ])
    #expect(options.locations.map(\.volumesMaximum) == [0, 7])
    #expect(options.locations.map(\.diskType) == ["", "ssd"])
    #expect(options.locations.map(\.tags) == [["fast", "x"], ["archive"]])
    #expect(options.locations.map(\.freeSpaceMinimum) == [.bytes(10 << 30), .bytes(10 << 30)])
    #expect(options.identity.id == "me" && options.identity.publicURL == "files.example")
    #expect(options.masters.map(\.grpcPort) == [10_001, 3])
  }

  @Test func resolvesHostNames() throws {
    let options = try options(["volume", "-ip=me", "-metricsPort=7"])
    #expect(options.identity.address == "me:8080" && options.bindAddress == .loopbackV4)
    #expect(options.metrics == .ip(.loopbackV4, port: 7))
  }

  @Test func resolvesPathOfEventLog() throws {
    #expect(try options(["volume", "-eventLog=events"]).eventLog == "/here/events")
  }

  @Test func readsOptionsFile() throws {
    let options = try options(["volume", "-options=f", "-port=81"], file: "port=99\nmax = 3\n# rack=r\n")
    #expect(
      options.identity.port == 81 && options.locations[0].volumesMaximum == 3 && options.identity.rack.isEmpty
    )
  }

  @Test(arguments: [
    ["-port=0"], ["-port=60000"], ["-port=x"], ["-master=x"], ["-master="], ["-dir=/a,/b", "-max=1,2,3"],
    ["-readMode=other"], ["-index=other"], ["-index.offsetBytes=6"], ["-minFreeSpace=lots"], ["-v=9"],
    ["-inflightUploadDataTimeout=2"], ["-ip=nobody"], ["-images.fix.orientation=perhaps"], ["-nonsense"],
    ["-port"],
    ["volume"],
  ])
  func rejectsInvalidOptions(_ arguments: [String]) {
    #expect(throws: CommandFailure.self) { try options(["volume"] + arguments) }
  }

  @Test(
    arguments: [
      ("varve", ["volume"], true), ("varve", ["-v=2", "volume", "-port=1"], true),
      ("varve", ["serve"], false),
      ("varve", ["--help"], false), ("varve", ["log", "volume"], false),
      ("/usr/bin/varve-volume", ["--port", "1"], true),
      ("varve", [], false),
    ] as [(String, [String], Bool)])
  func detectsVolumeCommand(program: String, arguments: [String], isVolume: Bool) {
    #expect(VolumeArguments.isVolumeServer(program: program, arguments) == isVolume)
  }

  @Test func helpListsAllFlags() {
    for flag in VolumeFlag.supported + VolumeFlag.own + VolumeFlag.accepted {
      #expect(VolumeCommand.help.contains("  -\(flag.name)"))
    }
  }
}
