import Core
import Database
import DomainTestKit
import EventLog
import Projections
import Protobuf
import Runtime
import TestKit
import Testing

@testable import Topology

@Suite("Cluster queries") struct QueryTests {
  private static let gib = 1 << 30

  /// Creates three nodes, one draining and one removed, and disks in every state.
  private func history(_ cluster: ClusterService) async throws {
    try await cluster.createLake()
    for node: UInt64 in 1...3 { try await cluster.submit(.joinNode(node)) }
    try await cluster.submit(.updateNode(.test(1), name: "beta", failureDomain: "rack1"))
    let disks: [(node: UInt64, disk: UInt64, total: Int, free: Int)] = [
      (1, 1, 100, 50), (1, 2, 100, 40), (2, 3, 10, 9), (3, 4, 1, 0),
    ]
    for (node, disk, total, free) in disks {
      let sizes = DiskChange(totalBytes: total * Self.gib, freeBytes: free * Self.gib)
      try await cluster.submit(
        .addDisk(.test(node), NewDisk(id: .test(disk), name: "d\(disk)", path: "/\(disk)")))
      try await cluster.submit(.updateDisk(.test(node), .test(disk), sizes))
    }
    try await cluster.submit(
      .updateDisk(.test(1), .test(2), DiskChange(state: .offline, error: "EIO reading /2")))
    try await cluster.submit(.drain(.test(2), reason: "old"))
    try await cluster.submit(.remove(.test(3), reason: "burnt", isForced: true))
    try await cluster.submit(
      .reportLiveness(.test(1), .suspect))
  }

  @Test(arguments: StoreKind.tested)
  func forgetsTheOldestRemovedNodesWithoutDisks(_ kind: StoreKind) async throws {
    try await TopologyFixture(kind, time: ManualTime()).withCluster { cluster, _ in
      try await history(cluster)
      let gateways = 4..<UInt64(6 + TopologyLimits.removedNodesMaximum)
      for node in gateways {
        try await cluster.submit(.joinNode(node))
        try await cluster.submit(.remove(.test(node), reason: "gone", isForced: true))
      }
      let nodes = try await cluster.view { view throws(DatabaseError) in
        try await view.nodes(includingRemoved: true)
      }
      let kept: [UInt64] = [1, 2, 3] + gateways.dropFirst(2)
      #expect(Set(nodes.map(\.id)) == Set(kept.map(NodeID.test)))
    }
  }

  @Test(arguments: StoreKind.tested)
  func listsNodesDisksAndSummary(_ kind: StoreKind) async throws {
    let time = ManualTime()
    let now = time.wall.milliseconds
    let fixture = try TopologyFixture(kind, time: time)
    try await fixture.withCluster { cluster, _ in
      #expect(try await cluster.view { view throws(DatabaseError) in try await view.summary() } == nil)
      try await history(cluster)
      let members = try await cluster.view { view throws(DatabaseError) in try await view.nodes() }
      #expect(members.map(\.name) == ["beta", "n2"])
      #expect(members.map(\.state) == [.suspect, .draining])
      let beta = ClusterNode(
        id: .test(1), name: "beta", failureDomain: "rack1", standing: .active, standingSince: now,
        standingReason: "", isForced: false, liveness: .suspect, livenessSince: now, joined: now)
      #expect(members[0] == beta)
      #expect(try await cluster.view { view throws(DatabaseError) in try await view.node(.test(1)) } == beta)
      let removed = try await cluster.view { view throws(DatabaseError) in
        try await view.nodes(includingRemoved: true)
      }
      #expect(removed.map(\.name) == ["beta", "n2", "n3"])
      #expect(removed[2].isForced && removed[2].standingReason == "burnt" && removed[2].state == .removed)
      let disks = try await cluster.view { view throws(DatabaseError) in
        try await view.disks(of: .test(1), includingRetired: true)
      }
      #expect(disks.map(\.state) == [.online, .offline])
      #expect(disks[1].error == "EIO reading /2")
      let all = try await cluster.view { view throws(DatabaseError) in
        (try await view.disks().map(\.id), try await view.disks(includingRetired: true).map(\.id))
      }
      #expect(all.0 == [.test(1), .test(2), .test(3)])
      #expect(all.1 == [.test(1), .test(2), .test(3), .test(4)])
      let summary = try #require(
        try await cluster.view { view throws(DatabaseError) in try await view.summary() })
      #expect(summary.name == "lake" && summary.created == now && summary.policies == 1)
      #expect(summary.nodes == [.suspect: 1, .draining: 1, .removed: 1] && summary.members == 2)
      #expect(summary.disks == [.online: 2, .offline: 1, .retired: 1])
      #expect(summary.totalBytes == 210 * Self.gib && summary.freeBytes == 99 * Self.gib)
      #expect(summary.writableBytes == 0, "nothing is written to suspect and draining nodes")
      try await cluster.submit(.reportLiveness(.test(1), .online))
      try await cluster.submit(.reactivate(.test(2)))
      let better = try #require(
        try await cluster.view { view throws(DatabaseError) in try await view.summary() })
      #expect(better.writableBytes == 57 * Self.gib && better.writableDataBytes == 38 * Self.gib)
    }
    let verification = try await fixture.verify()
    #expect(verification.holds, "\(verification.tables.compactMap(\.difference))")
  }

  @Test(arguments: StoreKind.tested)
  func closestPolicyApplies(_ kind: StoreKind) async throws {
    try await TopologyFixture(kind).withCluster { cluster, _ in
      #expect(
        try await cluster.view { view throws(DatabaseError) in try await view.effectivePolicy(for: .root) }
          == nil)
      try await cluster.createLake()
      func coding(_ k: Int) -> ErasureCoding {
        ErasureCoding(dataShards: k, parityShards: 1, stripeBytes: 4096)
      }
      try await cluster.submit(.setPolicy(try ScopePath("/a"), coding(5)))
      try await cluster.submit(.setPolicy(try ScopePath("/a/b/c"), coding(6)))
      try await cluster.submit(.setPolicy(try ScopePath("/ab"), coding(7)))
      try await cluster.submit(.setPolicy(try ScopePath("/gone"), coding(8)))
      try await cluster.submit(.removePolicy(try ScopePath("/gone")))
      let expected = [
        ("/", "/", 4), ("/x", "/", 4), ("/a", "/a", 5), ("/a/b", "/a", 5), ("/a/bc", "/a", 5),
        ("/a/b/c", "/a/b/c", 6), ("/a/b/c/d/e", "/a/b/c", 6), ("/ab", "/ab", 7), ("/abc", "/", 4),
        ("/gone/x", "/", 4),
      ]
      for (text, from, dataShards) in expected {
        let path = try ScopePath(text)
        let found = try #require(
          try await cluster.view { view throws(DatabaseError) in try await view.effectivePolicy(for: path) })
        #expect(found.path.text == text && found.policy.path.text == from, "\(text)")
        #expect(
          found.policy.coding.dataShards == dataShards && found.isInherited == (text != from), "\(text)")
      }
      let all = try await cluster.view { view throws(DatabaseError) in try await view.policies() }
      #expect(all.map(\.path.text) == ["/", "/a", "/a/b/c", "/ab"])
      #expect(Set(all.map(\.id)).count == 4)
    }
  }

  @Test func registersAllEvents() throws {
    let names = [
      "ClusterCreated", "NodeJoined", "NodeUpdated", "NodeLivenessChanged", "NodeDraining", "NodeReactivated",
      "NodeRemoved", "DiskAdded", "DiskUpdated", "DiskRetired", "PolicySet", "PolicyRemoved",
    ]
    #expect(TopologyEvent.types.names == names.map { "varve.cluster.\($0).v1" }.sorted())
  }

  @Test func invalidEventStopsDomain() async throws {
    try await TopologyFixture().withCluster { cluster, log in
      try await cluster.createLake()
      var event = Varve_Cluster_V1_NodeDraining()
      event.nodeID = .init("short")
      let record = Record(
        key: .init("node/short"), value: try event.serializedBytes(),
        headers: [RecordHeader(key: "ce_type", value: .init("varve.cluster.NodeDraining.v1"))])
      try await log.topic(try TopologyDomain().topic).partitions[0].append([record])
      await #expect(throws: CommandError<TopologyError>.self) { try await cluster.submit(.joinNode(1)) }
      // The processor answers the command before it stops.
      try await waitUntil { cluster.refusal != nil }
      guard case .stopped(let failure)? = cluster.refusal else {
        Issue.record("the domain goes on")
        return
      }
      #expect(failure.offset.value == 1 && failure.cause.contains("an id has 5 bytes"))
    }
  }
}
