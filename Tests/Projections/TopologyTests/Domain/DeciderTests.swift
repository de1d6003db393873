import Core
import Database
import EventLog
import Projections
import Testing
import Topology

@Suite("Cluster commands") struct DeciderTests {
  /// A command after a history of others, and the expected result.
  struct Case: Sendable, CustomTestStringConvertible {
    var name: String
    var history: [TopologyCommand]
    var command: TopologyCommand
    /// Nil when the command is accepted.
    var refusal: TopologyError?
    /// The number of new events.
    var events = 0

    var testDescription: String { name }
  }

  private static let one = NodeID.test(1)
  private static let two = NodeID.test(2)
  private static let three = NodeID.test(3)
  private static let disk = DiskID.test(1)
  private static let other = DiskID.test(2)
  private static let members: [TopologyCommand] = [
    .joinNode(1), .addDisk(one, NewDisk(id: disk, name: "a", path: "/a")),
    .updateDisk(one, disk, DiskChange(totalBytes: 100, freeBytes: 60)),
    .joinNode(2),
  ]

  static let nodeCases: [Case] = [
    Case(name: "a new node joins", history: [], command: .joinNode(1), events: 1),
    Case(
      name: "an id is made", history: [], command: .join(nil, name: "x"), events: 1),
    Case(
      name: "joining again as before changes nothing", history: members, command: members[0], events: 0),
    Case(
      name: "joining again with another name is refused", history: members,
      command: .join(two, name: "other"), refusal: .nodeExists(two, name: "n2")),
    Case(
      name: "a name that is taken", history: members,
      command: .join(three, name: "n2"),
      refusal: .nodeNameTaken("n2", by: two)),
    Case(
      name: "the name of a removed node is free",
      history: members + [.remove(two, reason: "", isForced: true)],
      command: .join(three, name: "n2"), events: 1),
    Case(
      name: "a removed id never comes back", history: members + [.remove(two, reason: "", isForced: true)],
      command: .joinNode(2), refusal: .nodeRemoved(two)),
    Case(
      name: "a node is renamed", history: members, command: .updateNode(two, name: "x"), events: 1
    ),
    Case(
      name: "an unchanged node is updated", history: members,
      command: .updateNode(two, name: "n2", failureDomain: ""), events: 0),
    Case(
      name: "a node gets the name of another", history: members,
      command: .updateNode(two, name: "n1"), refusal: .nodeNameTaken("n1", by: one)),
    Case(
      name: "an unknown node is updated", history: members,
      command: .updateNode(three, name: "x"),
      refusal: .unknownNode(three)),
    Case(
      name: "a node becomes suspect", history: members,
      command: .reportLiveness(two, .suspect),
      events: 1),
    Case(
      name: "an online node is reported online", history: members,
      command: .reportLiveness(two, .online), events: 0),
    Case(
      name: "an unknown node is reported", history: members,
      command: .reportLiveness(three, .offline), refusal: .unknownNode(three)),
    Case(name: "a node is drained", history: members, command: .drain(two, reason: "old"), events: 1),
    Case(
      name: "a node is drained twice", history: members + [.drain(two, reason: "old")],
      command: .drain(two, reason: "older"), events: 0),
    Case(
      name: "a draining node is reactivated", history: members + [.drain(two, reason: "")],
      command: .reactivate(two), events: 1),
    Case(name: "an active node is reactivated", history: members, command: .reactivate(two), events: 0),
    Case(
      name: "a removed node is reactivated", history: members + [.remove(two, reason: "", isForced: true)],
      command: .reactivate(two), refusal: .nodeRemoved(two)),
    Case(
      name: "a node that was not drained is removed", history: members,
      command: .remove(two, reason: "", isForced: false), refusal: .notDrained(two)),
    Case(
      name: "a drained node is removed", history: members + [.drain(two, reason: "")],
      command: .remove(two, reason: "", isForced: false), events: 1),
    Case(
      name: "a node is removed by force", history: members, command: .remove(two, reason: "", isForced: true),
      events: 1),
    Case(
      name: "a node is removed twice", history: members + [.remove(two, reason: "", isForced: true)],
      command: .remove(two, reason: "", isForced: false), events: 0),
    Case(
      name: "the last member is removed by force",
      history: members + [.remove(two, reason: "", isForced: true)],
      command: .remove(one, reason: "", isForced: true), refusal: .lastNode(one)),
  ]

  static let diskCases: [Case] = [
    Case(
      name: "a disk is added", history: members, command: .addDisk(two, NewDisk(name: "b", path: "/b")),
      events: 1),
    Case(
      name: "a disk is added again", history: members,
      command: .addDisk(one, NewDisk(id: disk, name: "a", path: "/a")), events: 0),
    Case(
      name: "a disk gets the name of another", history: members,
      command: .addDisk(one, NewDisk(name: "a", path: "/b")),
      refusal: .diskNameTaken("a", by: disk)),
    Case(
      name: "a disk gets the path of another", history: members,
      command: .addDisk(one, NewDisk(name: "b", path: "/a")),
      refusal: .diskPathTaken("/a", by: disk)),
    Case(
      name: "a disk gets the id of another", history: members,
      command: .addDisk(two, NewDisk(id: disk, name: "a", path: "/a")), refusal: .diskExists(disk, of: one)),
    Case(
      name: "two nodes have disks of one name", history: members,
      command: .addDisk(two, NewDisk(name: "a", path: "/a")), events: 1),
    Case(
      name: "name and path of a retired disk are reused",
      history: members + [.retireDisk(one, disk, reason: "loud")],
      command: .addDisk(one, NewDisk(id: other, name: "a", path: "/a")), events: 1),
    Case(
      name: "a retired disk is added again", history: members + [.retireDisk(one, disk, reason: "loud")],
      command: .addDisk(one, NewDisk(id: disk, name: "a", path: "/a")), refusal: .diskExists(disk, of: one)),
    Case(
      name: "a disk is added to a removed node",
      history: members + [.remove(two, reason: "", isForced: true)],
      command: .addDisk(two, NewDisk(name: "b", path: "/b")), refusal: .nodeRemoved(two)),
    Case(
      name: "a disk fills up", history: members, command: .updateDisk(one, disk, DiskChange(freeBytes: 10)),
      events: 1),
    Case(
      name: "an unchanged disk is updated", history: members,
      command: .updateDisk(one, disk, DiskChange(freeBytes: 60, state: .online)), events: 0),
    Case(
      name: "free space exceeds the total", history: members,
      command: .updateDisk(one, disk, DiskChange(freeBytes: 101)),
      refusal: .invalid(InvalidValue("free bytes", "101", accepted: "at most the disk's 100"))),
    Case(
      name: "the total shrinks below the free space", history: members,
      command: .updateDisk(one, disk, DiskChange(totalBytes: 50)),
      refusal: .invalid(InvalidValue("free bytes", "60", accepted: "at most the disk's 50"))),
    Case(
      name: "another node's disk fails", history: members,
      command: .updateDisk(two, disk, DiskChange(state: .offline)), refusal: .unknownDisk(disk, of: two)),
    Case(
      name: "a retired disk fails", history: members + [.retireDisk(one, disk, reason: "")],
      command: .updateDisk(one, disk, DiskChange(state: .offline)), refusal: .diskRetired(disk)),
    Case(
      name: "a disk is retired", history: members, command: .retireDisk(one, disk, reason: "loud"), events: 1),
    Case(
      name: "a disk is retired twice", history: members + [.retireDisk(one, disk, reason: "loud")],
      command: .retireDisk(one, disk, reason: "loud"), events: 0),
    Case(
      name: "an unknown disk is retired", history: members, command: .retireDisk(one, other, reason: ""),
      refusal: .unknownDisk(other, of: one)),
  ]

  static let policyCases: [Case] = {
    let wide = ErasureCoding(dataShards: 8, parityShards: 4, stripeBytes: 4 << 20)
    let photos = try? ScopePath("/photos")
    let path = photos ?? .root
    return [
      Case(name: "a path gets a policy", history: [], command: .setPolicy(path, wide), events: 1),
      Case(
        name: "the same policy again", history: [.setPolicy(path, wide)], command: .setPolicy(path, wide),
        events: 0),
      Case(
        name: "another policy", history: [.setPolicy(path, wide)], command: .setPolicy(path, .standard),
        events: 1),
      Case(name: "the root policy is changed", history: [], command: .setPolicy(.root, wide), events: 1),
      Case(
        name: "the root policy is removed", history: [], command: .removePolicy(.root), refusal: .rootPolicy),
      Case(
        name: "an unknown policy is removed", history: [], command: .removePolicy(path),
        refusal: .noPolicy(path)),
      Case(
        name: "a policy is removed", history: [.setPolicy(path, wide)], command: .removePolicy(path),
        events: 1),
      Case(
        name: "a policy is removed twice", history: [.setPolicy(path, wide), .removePolicy(path)],
        command: .removePolicy(path), refusal: .noPolicy(path)),
    ]
  }()

  @Test(arguments: nodeCases + diskCases + policyCases)
  func decidesByHistory(_ example: Case) async throws {
    try await TopologyFixture().withCluster { cluster, log in
      try await cluster.createLake()
      for command in example.history { try await cluster.submit(command) }
      let end = try log.topic(try TopologyDomain().topic).partitions[0].extent().end.value
      #expect(try await cluster.refusal(of: example.command) == example.refusal)
      let now = try log.topic(try TopologyDomain().topic).partitions[0].extent().end.value
      #expect(Int(now - end) == example.events)
    }
  }

  @Test func requiresExactlyOneCluster() async throws {
    try await TopologyFixture().withCluster { cluster, _ in
      for command in [
        TopologyCommand.joinNode(1), .setPolicy(.root, .standard), .drain(.test(1), reason: ""),
      ] {
        #expect(try await cluster.refusal(of: command) == .noCluster)
      }
      let created = try await cluster.submit(.create(name: "lake", policy: .standard))
      let id = try #require(ClusterID(sqlValue: .bytes(created.reply.clusterID)))
      #expect(
        try await cluster.refusal(of: .create(name: "pond", policy: .standard))
          == .clusterExists(id, name: "lake"))
    }
  }

  @Test func limitsNodesAndDisks() async throws {
    try await TopologyFixture().withCluster { cluster, _ in
      try await cluster.createLake()
      let disks = (0..<64).map { NewDisk(name: "d\($0)", path: "/d\($0)") }
      try await cluster.submit(.joinNode(1))
      for disk in disks { try await cluster.submit(.addDisk(.test(1), disk)) }
      #expect(
        try await cluster.refusal(of: .addDisk(.test(1), NewDisk(name: "x", path: "/x")))
          == .full(what: "disks of the node", maximum: 64))
      // Concurrent commands are decided in batches, each with the effects of those before it.
      let refused = try await withThrowingTaskGroup(of: TopologyError?.self) { group in
        for number in 2...1030 {
          group.addTask { try await cluster.refusal(of: .joinNode(UInt64(number))) }
        }
        return try await group.reduce(into: [TopologyError?]()) { $0.append($1) }.compactMap { $0 }
      }
      #expect(refused == Array(repeating: .full(what: "nodes", maximum: 1024), count: 6))
    }
  }

  @Test func concurrentJoinsWithOneNameCreateOneNode() async throws {
    try await TopologyFixture().withCluster { cluster, _ in
      try await cluster.createLake()
      let outcomes = try await withThrowingTaskGroup(of: TopologyError?.self) { group in
        for _ in 0..<40 {
          group.addTask { try await cluster.refusal(of: .join(nil, name: "x")) }
        }
        return try await group.reduce(into: [TopologyError?]()) { $0.append($1) }
      }
      #expect(outcomes.filter { $0 == nil }.count == 1)
      #expect(try await cluster.view { view throws(DatabaseError) in try await view.nodes().count } == 1)
    }
  }

  @Test func repeatedJoinReturnsSameIDs() async throws {
    try await TopologyFixture().withCluster { cluster, _ in
      try await cluster.createLake()
      let join = TopologyCommand.join(nil, name: "x")
      let first = try await cluster.submit(join, id: ByteBuffer("once"))
      let again = try await cluster.submit(join, id: ByteBuffer("once"))
      #expect(again.isRepeated && again.reply == first.reply)
      let node = try #require(NodeID(sqlValue: .bytes(first.reply.nodeID)))
      let identical = try await cluster.submit(.join(node, name: "x"))
      #expect(identical.reply.unchanged && identical.reply.nodeID == first.reply.nodeID)
    }
  }
}
