import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Chunks

/// A chunk store on the disks of several nodes.
struct HolderTests {
  struct Width: Sendable {
    var disks: [Int]
    var labels: [String] = []
    var policy: (data: Int, parity: Int)
    /// The number of nodes that fail, from the first on.
    var down = 0
    var expected: (data: Int, spare: Int, spareNodes: Int)
  }

  private func layout(_ stripe: StoredStripe) -> StripeLayout {
    StripeLayout(
      dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks,
      policyDataChunks: stripe.policyDataChunks,
      disks: stripe.disks, contentBytes: stripe.contentBytes)
  }

  @Test(arguments: [
    Width(disks: [2, 2, 2], policy: (4, 2), expected: (4, 2, 1)),
    Width(disks: [2, 2, 2], policy: (4, 2), down: 1, expected: (2, 2, 1)),
    Width(disks: [1, 1, 1], policy: (2, 1), down: 1, expected: (1, 1, 1)),
    Width(disks: [1, 1, 1], policy: (4, 2), expected: (1, 2, 2)),
    Width(disks: [1, 1, 1], policy: (4, 2), down: 1, expected: (1, 1, 1)),
    Width(disks: [4, 1, 1], policy: (4, 2), expected: (2, 2, 1)),
    Width(disks: [2, 2, 2], policy: (1, 2), expected: (1, 2, 2)),
    Width(disks: [1, 1, 1], labels: ["a", "a", "b"], policy: (2, 1), expected: (1, 1, 1)),
    Width(disks: [2, 2], labels: ["a", "a"], policy: (3, 1), expected: (1, 1, 1)),
  ])
  func `a stripe gets narrower, so that it survives the loss of a failure domain`(_ row: Width) async throws {
    let cluster = try await ClusterFixture(disks: row.disks, labels: row.labels)
    for holder in cluster.holders.prefix(row.down) { holder.set(.down) }
    let stripe = try await cluster.write(row.policy.data, row.policy.parity)
    #expect([stripe.dataChunks, stripe.spareChunks] == [row.expected.data, row.expected.spare])
    #expect(cluster.rules.spareNodes(of: layout(stripe)) == row.expected.spareNodes)
    cluster.holders.last?.set(.down)
    #expect(try await cluster.store.read(stripe).content == content(6000))
  }

  /// Each stripe has one data chunk. Of four nodes, the third is away and the fourth is new; 0 stands for a lost chunk.
  @Test(
    arguments: [
      ([1, 2], false, false), ([1, 0], true, true), ([1, 2, 0], true, true), ([1, 3], true, true),
      ([1, 2, 3], false, true), ([1], false, true), ([3, 0], true, true), ([0, 0], false, false),
    ] as [([Int], Bool, Bool)])
  func `an empty node waits for the stripes that can and must become safer`(
    nodes: [Int], isAwaited: Bool, isAwaitedWithoutDisks: Bool
  ) async throws {
    let cluster = try await ClusterFixture(disks: [1, 1, 1, 1])
    cluster.holders[2].set(.down)
    await cluster.sendHeartbeats()
    cluster.time.advance(by: HolderClient.offlineAfter)
    await cluster.sendHeartbeats()
    let stripe = StripeLayout(
      dataChunks: 1, parityChunks: nodes.count - 1,
      disks: nodes.map { $0 == 0 ? nil : cluster.holders[$0 - 1].disks[0].number }, contentBytes: 6000)
    #expect(cluster.rules.isAwaited(stripe, by: cluster.holders[3].site.node) == isAwaited)
    #expect(cluster.rules.isAwaited(stripe, by: "unknown") == isAwaitedWithoutDisks)
  }

  @Test func `content is never stored on fewer nodes than the minimum`() async throws {
    let cluster = try await ClusterFixture(disks: [3, 1])
    cluster.holders[1].set(.down)
    await cluster.sendHeartbeats()
    cluster.time.advance(by: HolderClient.offlineAfter)
    await cluster.sendHeartbeats()
    await #expect(throws: ChunkError.placement(.tooFewNodes(needed: 2, available: 1))) {
      try await cluster.write(2, 1)
    }
  }

  @Test func `no stripe is widened onto the last node, and those written there spread out later`()
    async throws
  {
    let cluster = try await ClusterFixture(disks: [3, 1], nodesMinimum: 1)
    let narrow = layout(try await cluster.write(2, 1))
    cluster.holders[1].set(.down)
    await cluster.sendHeartbeats()
    let crowded = layout(try await cluster.write(2, 1))
    #expect(cluster.rules.remedy(for: narrow) == nil && !cluster.rules.prefers(crowded, to: narrow))
    cluster.holders[1].set(.working)
    await cluster.sendHeartbeats()
    #expect(cluster.rules.remedy(for: crowded) == .disperse && cluster.rules.prefers(narrow, to: crowded))
    #expect(cluster.rules.depends(crowded, on: "n1") && !cluster.rules.depends(narrow, on: "n1"))
  }

  @Test func `a written stripe survives a power cut of all holders`() async throws {
    let cluster = try await ClusterFixture(disks: [1, 1, 1])
    let stripe = try await cluster.write(2, 1)
    for holder in cluster.holders { try holder.cutPower() }
    #expect(try await cluster.store.check(stripe, .deep) == [])
  }

  @Test func `a check transfers only the chunks that are damaged`() async throws {
    let cluster = try await ClusterFixture(disks: [1, 1, 1])
    let stripe = try await cluster.write(2, 1)
    let holder = cluster.holder(of: try #require(stripe.disks[1]))
    let pack = try #require(try holder.files.list("/d1/packs-v2").first { $0.name.hasSuffix(".pack") })
    try holder.files.open(FilePath("/d1/packs-v2") / pack.name, .write).write(ByteBuffer("rot"), at: 2000)
    #expect(try await cluster.store.check(stripe, .shallow).map(\.chunk) == [1])
    #expect(cluster.holders.allSatisfy { $0.reads == ($0 === holder ? 1 : 0) })
  }

  enum Interlude: CaseIterable { case timeout, failover, failoverAndPowerCut }

  @Test(arguments: Interlude.allCases)
  func `a late deletion spares a chunk that has moved back`(after interlude: Interlude) async throws {
    var cluster = try await ClusterFixture(disks: [1, 1, 1])
    let stripe = try await cluster.write(1, 1)
    let disk = try #require(stripe.disks[0])
    let holder = cluster.holder(of: disk)
    let moved = try await cluster.store.move(chunk: 0, of: stripe)
    holder.set(.delayingChanges)
    await cluster.store.remove(stripe, replacedBy: moved)
    holder.set(.working)
    if interlude != .timeout { cluster = try await ClusterFixture(cluster.holders, epoch: 2) }
    await cluster.sendHeartbeats()
    let back = try await cluster.store.move(chunk: 0, of: moved, to: disk)
    if interlude == .failoverAndPowerCut { try holder.cutPower() }
    #expect(await holder.deliverDelayed() == [.fenced])
    #expect(try await cluster.store.check(back, .deep) == [])
  }

  @Test func `a damaged epoch does not lock the leader out`() async throws {
    let cluster = try await ClusterFixture(disks: [1, 1])
    try cluster.holders[0].files.replace(atomically: "/epoch", with: ByteBuffer("garbage!"))
    try cluster.holders[0].cutPower()
    await cluster.store.checkDisks()
    #expect(try await cluster.write(1, 1).spareChunks == 1)
  }

  @Test func `the chunks of a holder that loses power before their sync count as lost`() async throws {
    let cluster = try await ClusterFixture(disks: [1, 1, 1])
    let file = UUID(high: 1, low: 2)
    let coding = try StripeCoding(dataChunks: 1, parityChunks: 2, stripeBytes: 6000)
    let written = try await cluster.store.writeUnsynced(
      [content(6000)],
      of: NewStripe(fileID: file, folder: FolderHash.prefix(for: file), index: 0, offset: 0, coding: coding))
    try cluster.holders[0].cutPower()
    let stripe = try await cluster.store.sync([written])[0]
    #expect(
      stripe.disks.compactMap(\.self).map { cluster.holder(of: $0).site.node }.sorted()
        == cluster.holders[1...].map(\.site.node))
  }

  @Test func `a holder reports a disk that it cannot prepare`() async throws {
    let holder = try SimulatedHolder(1, disks: 1, label: "")
    let client = HolderClient(of: "n1", holder, epoch: 1, time: ManualTime())
    holder.files.faults.add(FaultRule(.fail(.accessDenied), on: [.createDirectory]))
    await #expect(throws: ChunkError.self) {
      try await client.initialize(DiskMarker(diskID: "d1", nodeID: "n1", clusterID: "cluster"))
    }
    #expect(holder.problems.first?.contains("EACCES") == true)
  }

  @Test func `no name leads out of the directories for chunks`() async throws {
    let holder = try await ClusterFixture(disks: [1]).holders[0]
    let marker = DiskMarker(diskID: "d1", nodeID: "n1", clusterID: "cluster")
    let hostile = [
      "", "..", "../x", "/x", "001/..", "001/.", "001/", "001/../../x", "001/a/b", "+01/a", "001/a\0",
      "log-copy/a",
    ]
    for folder in hostile + ["001/valid"] {
      for operation: ChunkRequest.Operation in [
        .write, .read, .verify, .length, .readHeaders, .list, .delete,
      ] {
        let name = ChunkFileName(folder: folder, name: ChunkName(stripe: 0, chunk: 0))
        var request = ChunkRequest(operation, on: marker, operation == .list ? [] : [name])
        request.epoch = 1
        request.directory = folder
        request.fileID = UUID.zero.text()
        request.fileBytesMaximum = 9
        let failure = try await holder.send(request, content: [content(9)], within: .zero).response.failure
        #expect(failure == (hostile.contains(folder) ? .other : .none), "\(operation) \(folder)")
      }
    }
  }
}
