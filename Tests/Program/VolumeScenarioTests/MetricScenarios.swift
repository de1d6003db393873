import Foundation
import Glibc
import TestKit
import Testing
import VolumeProtocol

/// Compatibility of metrics with dashboards and alerts for SeaweedFS.
@Suite struct MetricScenarios {
  /// The type and labels of a metric.
  private struct Family: Equatable {
    var kind: String
    var labels: Set<String> = []
  }

  @Test func bothImplementationsHaveSameMetrics() async throws {
    try await ScenarioEnvironment.run { _ in
      let master = try SeaweedServer.master()
      let ports = try Implementation.allCases.map { _ in try freePort() }
      let servers = try zip(Implementation.allCases, ports).map { implementation, port in
        try implementation.start(of: master, ["-metricsPort=\(port)"])
      }
      defer { for server in servers { server.kill() } }
      try generateMetrics(master, servers)
      // Some metrics appear after the next heartbeat.
      try blockUntil { try page(ports[1]).contains("SeaweedFS_volumeServer_total_disk_size{") }
      let (ours, theirs) = (try families(ports[0]), try families(ports[1]))
      #expect(theirs.count > 25)
      for (name, family) in theirs {
        #expect(ours[name] == family, "\(name): \(String(describing: ours[name])), not \(family)")
      }
    }
  }

  @Test(arguments: Implementation.tested) func countsShardsAndRebuilds(_ implementation: Implementation)
    async throws
  {
    let port = try freePort()
    try await Scenario.with(implementation, flags: ["-metricsPort=\(port)"]) { scenario in
      try await scenario.allocate(1, collection: "c")
      try await scenario.put(1, in: 1, "hello")
      try await scenario.encode(1, in: "c", opening: [1, 2, 3])
      try await scenario.deleteShards([0], of: 1, in: "c")
      _ = try await scenario.calls.volumeEcShardsRebuild(.of(1, in: "c"))
      let page = try page(port)
      #expect(page.contains("SeaweedFS_volumeServer_ec_rebuild_total{result=\"success\"} 1\n"))
      #expect(page.contains("SeaweedFS_volumeServer_ec_rebuild_seconds_count{result=\"success\"} 1\n"))
      // SeaweedFS counts shards at its next heartbeat.
      try blockUntil { try self.page(port).contains("_volumes{collection=\"c\",type=\"ec_shards\"} 3\n") }
    }
  }

  /// Uploads, reads, deletions and vacuums, with requests that each server forwards to the other.
  private func generateMetrics(_ master: SeaweedServer, _ servers: [SeaweedServer]) throws {
    let folder = try TemporaryFolder()
    _ = try InteropProgram.run(
      WeedProgram.path,
      [
        "benchmark", "-master=\(master.address)", "-n=200", "-c=4", "-replication=001", "-deletePercent=50",
        "-list=\(folder.path("list"))",
      ])
    // The benchmark writes to the first server of each volume, which may be the same for all.
    for server in servers {
      let id = try #require(master.get("/dir/assign?replication=001").firstMatch(of: /"fid":"([^"]+)"/)?.1)
      _ = try InteropProgram.run(
        "curl", ["-fs", "-F", "file=x;filename=x", "http://\(server.address)/\(id)"])
    }
    for server in servers { #expect(server.get("/1,ff00000000").contains("404 Not Found")) }
    // The response follows after all volumes were vacuumed.
    _ = master.get("/vol/vacuum?garbageThreshold=0.0001")
    for server in servers { #expect(server.get("/status").contains("\"CompactRevision\":1")) }
    // The shell encodes a volume with shards on both servers, and rebuilds a lost one.
    let fid = try #require(
      servers[0].get("/status").firstMatch(of: /"Id":(\d+)/)?.output.1)
    let output = try WeedProgram.shell(
      ["lock", "ec.encode -volumeId=\(fid) -force", "unlock"], master: master)
    #expect(output.contains("Successfully completed EC encoding"), "\(output)")
    _ = try WeedProgram.shell(["lock", "volume.scrub", "ec.scrub", "unlock"], master: master)
  }

  private func page(_ port: UInt16) throws -> String {
    String(
      decoding: try InteropProgram.run("curl", ["-s", "http://127.0.0.1:\(port)/metrics"]), as: UTF8.self)
  }

  /// The metrics of a volume server by name. SeaweedFS also exports metrics of its other programs.
  private func families(_ port: UInt16) throws -> [String: Family] {
    var families: [String: Family] = [:]
    var name = ""
    for line in try page(port).split(separator: "\n") {
      if let type = line.wholeMatch(of: /# TYPE (SeaweedFS_(?:volumeServer_\w+|build_info)) (\w+)/) {
        name = String(type.1)
        families[name] = Family(kind: String(type.2))
      } else if line.hasPrefix("#") {
        name = ""
      } else if !name.isEmpty {
        // The bounds of buckets are no labels.
        let labels = line.matches(of: /(\w+)="/).map { String($0.1) }.filter { $0 != "le" }
        families[name]?.labels.formUnion(labels)
      }
    }
    return families
  }
}
