import Foundation
import GRPC
import Glibc
import TestKit
import Testing
import VolumeProtocol

/// A complete SeaweedFS cluster with two of our volume servers: files are written and read by S3, servers are
/// killed, a disk is lost, and SeaweedFS's tools check the result.
@Suite struct MixedClusterScenarios {
  @Test func filesSurviveKilledServersAndLostDisk() async throws {
    try await ScenarioEnvironment.run { _ in
      let cluster = try MixedCluster()
      defer { cluster.end() }
      try cluster.run()
    }
  }
}

/// A master, three volume servers in two racks, a filer and an S3 gateway.
private struct MixedCluster {
  /// Buckets by replication: to another server of the rack, and to another rack.
  private static let buckets = ["001": "beside", "010": "apart"]

  private let master: SeaweedServer
  /// SeaweedFS's server. It or the other rack has the second copy of all data of `near`.
  private let theirs: SeaweedServer
  private let near: SeaweedServer
  private let far: SeaweedServer
  private let filer: SeaweedServer
  private let gateway: SeaweedServer
  private let folder: TemporaryFolder

  init() throws {
    folder = try TemporaryFolder()
    master = try .master()
    theirs = try Implementation.seaweed.start(of: master, ["-max=50", "-dataCenter=d", "-rack=r1"])
    near = try Implementation.varve.start(of: master, ["-max=50", "-dataCenter=d", "-rack=r1"])
    far = try Implementation.varve.start(of: master, ["-max=50", "-dataCenter=d", "-rack=r2"])
    filer = try .filer(of: master)
    gateway = try .gateway(of: filer)
  }

  func end() {
    for server in [gateway, filer, theirs, near, far] { server.kill() }
  }

  func run() throws {
    _ = try shell(
      Self.buckets.sorted { $0 < $1 }.map {
        "fs.configure -locationPrefix=/buckets/\($1)/ -replication=\($0) -apply"
      })
    try files("fill")

    // With one of the servers stopped, and after its restart.
    near.kill()
    try files("compare")
    try near.start()
    try files("change")
    try files("compare")
    try useClients()

    // The disk of a server is lost; the other servers have copies of all data.
    near.kill()
    for file in try FileManager.default.contentsOfDirectory(atPath: near.folder.path("data")) {
      try FileManager.default.removeItem(at: near.folder.url("data/\(file)"))
    }
    try near.start()
    // The command ends after another check, when every volume has its copies.
    let copied = try shell(["volume.fix.replication -apply"])
    #expect(copied.contains("to dataNode \(near.address)"), "\(copied)")
    try inspect()
    theirs.kill()
    try files("compare")
  }

  /// SeaweedFS's tools find no errors, before and after a vacuum.
  private func inspect() throws {
    _ = try shell(["volume.balance -apply"])
    for _ in 0..<2 {
      let copies = try shell(["volume.check.disk -slow"]).split(separator: "\n").filter {
        $0.contains(" entries, ")
      }
      #expect(copies.count >= 12)
      for line in copies { #expect(line.hasSuffix("missed 0 and partially deleted 0 entries")) }
      // Every needle belongs to a file, and no file misses needles, which the shell would list.
      let check = "volume.fsck -cutoffTimeAgo=0s -verifyNeedles -collection"
      let found = try shell(
        Self.buckets.values.flatMap { ["\(check)=\($0)", "\(check)=\($0) -findMissingChunksInFiler"] })
      #expect(found.components(separatedBy: "no orphan data").count == 1 + Self.buckets.count, "\(found)")
      #expect(!found.split(separator: "\n").contains { $0.hasPrefix("/") }, "\(found)")
      _ = try shell(["volume.vacuum -garbageThreshold=0.01"])
    }
    let listing = try shell(["volume.list"])
    for server in [theirs, near, far] {
      #expect(listing.contains("DataNode \(server.address)"))
      #expect(server.get("/status").contains("\"CompactRevision\":1"))
    }
  }

  /// Uses `weed benchmark`, `weed upload` and `weed download`.
  private func useClients() throws {
    let masterFlag = "-master=\(master.address)"
    let report = try weed([
      "benchmark", masterFlag, "-n=500", "-c=8", "-replication=010", "-deletePercent=10",
      "-list=\(folder.path("list"))",
    ])
    #expect(report.components(separatedBy: "Failed requests:        0").count == 3, "\(report)")

    // The file is longer than a chunk, so it is stored in several chunks with a manifest.
    let original = folder.path("\(Self.buckets["001", default: ""])/parts.bin")
    let upload = try weed(["upload", masterFlag, "-replication=001", "-maxMB=1", original])
    let name = try #require(upload.firstMatch(of: /"fid":"([^"]+)"/)?.output.1)
    let copies = folder.path("copies")
    try FileManager.default.createDirectory(atPath: copies, withIntermediateDirectories: true)
    _ = try weed(["download", "-server=\(master.address)", "-dir=\(copies)", String(name)])
    #expect(FileManager.default.contentsEqual(atPath: "\(copies)/parts.bin", andPath: original))
  }

  // MARK: Steps

  private func weed(_ arguments: [String]) throws -> String {
    String(decoding: try InteropProgram.run(WeedProgram.path, arguments), as: UTF8.self)
  }

  private func shell(_ commands: [String]) throws -> String {
    let output = try WeedProgram.shell(["lock"] + commands + ["unlock"], master: master, filer: filer)
    #expect(!output.contains("error"), "\(output)")
    return output
  }

  /// Runs a step of an S3 client on the files in all buckets, which prints errors.
  private func files(_ step: String, at location: SourceLocation = #_sourceLocation) throws {
    let program = Repository.root.appendingPathComponent("Tests/System/clients/s3_client_peer.py")
    let errors = try InteropProgram.python(
      String(contentsOf: program, encoding: .utf8),
      ["http://\(gateway.address)", folder.path, step] + Self.buckets.values, input: "")
    #expect(errors.isEmpty, sourceLocation: location)
  }
}

/// SeaweedFS's clients and shell, in a cluster with volume servers of both implementations.
@Suite struct ClusterScenarios {
  /// The output of `weed upload`.
  private struct Upload: Decodable {
    let url: String
    let fid: String

    var volume: UInt32 { UInt32(fid.prefix { $0 != "," }) ?? 0 }
  }

  private func upload(_ text: String, to master: SeaweedServer) throws -> Upload {
    let folder = try TemporaryFolder()
    try Data(text.utf8).write(to: folder.url("file.txt"))
    let output = try InteropProgram.run(
      WeedProgram.path, ["upload", "-master=\(master.address)", "-replication=010", folder.path("file.txt")])
    return try #require(try JSONDecoder().decode([Upload].self, from: output).first)
  }

  @Test func shellAndClientsWorkWithBothImplementations() async throws {
    try await ScenarioEnvironment.run { _ in try await useShellAndClients() }
  }

  private func useShellAndClients() async throws {
    let master = try SeaweedServer.master()
    let servers = [
      try Implementation.varve.start(of: master, ["-rack=r1", "-max=50"]),
      try Implementation.varve.start(of: master, ["-rack=r2", "-max=50"]),
      try Implementation.seaweed.start(of: master, ["-rack=r3", "-max=50"]),
    ]
    defer { for server in servers { server.kill() } }
    func shell(_ command: String) throws -> String {
      try WeedProgram.shell(["lock", command, "unlock"], master: master)
    }
    func holders(of volume: UInt32) -> [SeaweedServer] {
      let response = master.get("/dir/lookup?volumeId=\(volume)")
      return servers.filter { response.contains("\"\($0.address)\"") }
    }

    let uploads = try (0..<10).map { try upload("file \($0)", to: master) }
    for (index, upload) in uploads.enumerated() {
      let copies = holders(of: upload.volume)
      #expect(copies.count == 2)
      // Every server responds, if necessary with data of another one.
      for server in servers { #expect(server.get("/\(upload.fid)").hasSuffix("\r\n\r\nfile \(index)")) }
    }

    let moved = uploads[0]
    let source = try #require(holders(of: moved.volume).first)
    let target = try #require(
      servers.first { server in !holders(of: moved.volume).contains { $0 === server } })
    let output = try shell(
      "volume.move -source=\(source.address) -target=\(target.address) -volumeId=\(moved.volume)")
    #expect(output.contains("moved volume \(moved.volume)"), "\(output)")
    #expect(target.get("/\(moved.fid)").hasSuffix("\r\n\r\nfile 0"))

    let merged = try shell("volume.merge -volumeId=\(moved.volume)")
    #expect(merged.contains("merged volume \(moved.volume)"), "\(merged)")
    #expect(target.get("/\(moved.fid)").hasSuffix("\r\n\r\nfile 0"))
    let listing = try shell("volume.list")
    for server in servers { #expect(listing.contains("DataNode \(server.address)")) }
  }
}
