import Core
import Crypto
import Disk
import EventLog
import Features
import LibP2P
import LogReplication
import Protobuf
import Runtime

@testable import Membership
@testable import Node
@testable import Operations

/// The messages between a leader and its followers, and what the rules make of them. The first byte selects the message.
let replicationFuzz = FuzzTarget(name: "replication") { bytes in
  guard let first = bytes.first else { return }
  let message = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[1...]))
  let readers: [(ByteBuffer) throws -> Void] = [
    readProbe, readFollow, { _ = try [PartitionKey: Int64](StartMessage(serializedBytes: $0).truncations) },
    { _ = try AppendMessage(serializedBytes: $0).updates.map(AppendPart.init) },
    { _ = try [PartitionKey: Int64](AcknowledgeMessage(serializedBytes: $0).ends) },
    { _ = try SocketAddress(Varve_Replication_V1_Relay(serializedBytes: $0).client) },
    { _ = try FetchMessage(serializedBytes: $0).range() },
    { _ = try PartitionCopy(CopyMessage(serializedBytes: $0)) },
  ]
  // A refusal is a valid outcome.
  try? readers[Int(first) % readers.count](message)
}

private func readProbe(_ bytes: ByteBuffer) throws {
  let message = try ProbeMessage(serializedBytes: bytes)
  let value = try Leadership(message.leadership)
  let ends = try [PartitionKey: Int64](message.highWatermarks)
  law((try? Leadership(encoded: value.encoded())) == value, "stored again, it is another value")
  for node in value.roster.nodes { _ = (node.relayAddress, node.etcdEndpoint, node.etcdPeerURL) }

  // Its leader must be able to win an election, and to lead.
  let timing = ReplicationTiming()
  let now = SystemTime().monotonic
  var election = Election(own: value.leader, known: value, timing: timing, now: now)
  guard election.takeOver() != nil, case .lead(let won, let absent) = election.swapped(.swapped, now: now)
  else {
    return law(false, "a member of the in-sync set cannot win")
  }
  var state = LeaderState(won, absent: absent, timing: timing, now: now)
  for (partition, end) in ends { state.written(partition, end: end, highWatermark: 0) }
  for member in won.inSync where member != won.leader {
    _ = state.admit(member, start: ends, now: now)
    state.acknowledged(by: member.replica, ends, barrier: .max, now: now)
  }
  _ = state.actions(now: now)
}

private func readFollow(_ bytes: ByteBuffer) throws {
  let epochs = LeaderEpochCheckpoint(entries: [
    .init(epoch: 1, startOffset: 0), .init(epoch: 4, startOffset: 60),
  ])
  let leader = ReplicaProgress(first: 10, end: 100, highWatermark: 90, purgedEnd: 20, epochs: epochs)
  for state in try FollowMessage(serializedBytes: bytes).states().values {
    if case .ahead(let shared) = state.relation(to: leader) {
      law((90...100).contains(shared), "the leader keeps \(shared) records")
    }
    guard case .at(let offset) = StreamStart(follower: state, leader: leader) else { continue }
    law((leader.first...leader.end).contains(offset) && offset <= state.end, "the stream starts at \(offset)")
  }
}

/// Join tokens, and the messages that admit a node. The first byte selects one.
let membershipFuzz = FuzzTarget(name: "membership") { bytes in
  guard let first = bytes.first else { return }
  let message = ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes[1...]))
  let readers: [(ByteBuffer) throws -> Void] = [
    { try readToken(String(validating: $0) ?? "") },
    // A fuzzer would not find the checksum.
    { try readToken(JoinToken.text(of: $0)) },
    readJoinRequest, readJoinResponse,
    { _ = try ControlRequest(serializedBytes: $0).refusalAsUnknown?.failure },
    { _ = try ControlResponse(serializedBytes: $0).refusal.failure },
    readStoredFiles,
    {
      let reading = try ClockResponse(serializedBytes: $0).reading(at: MonotonicInstant(nanoseconds: 1 << 50))
      var time = ClusterTime(own: 0, stored: nil)
      if let reading { time.compare(own: 0, with: [reading], nodes: 3) }
    },
  ]
  // A refusal is a valid outcome.
  try? readers[Int(first) % readers.count](message)
}

/// The response of another node's bootstrap port, and the step that follows from it.
let bootstrapFuzz = FuzzTarget(name: "bootstrap") { bytes in
  let text = String(validating: ByteBuffer(copying: bytes)) ?? ""
  let response = BootstrapPort.Response(text, from: "n2")
  switch ClusterBootstrap.step(of: "n1", given: ["n2": response]) {
  case .found:
    law(text == "n2 waiting", "only a node that waits under its own name lets a cluster be founded")
  case .join(let token):
    law(response.text(from: "n2") == text, "sent again, it is another response")
    // A refusal is a valid outcome.
    try? readToken(token)
  case .wait: break
  }
}

private func readToken(_ text: String) throws {
  let token = try JoinToken(parsing: text)
  law((try? JoinToken(parsing: token.text()).nodes) == token.nodes, "printed again, it names other nodes")
}

private func readStoredFiles(_ bytes: ByteBuffer) throws {
  let copy = MirroredFile.Copy(bytes, name: "a") ?? MirroredFile.Copy(content: bytes, sequence: 1)
  law(MirroredFile.Copy(copy.encoded(name: "a"), name: "a") == copy, "stored again, it is another file")
  for key in SharedKey.allCases {
    law(key.choose(found: bytes, copy: bytes) == bytes, "an unchanged key is lost")
  }
  if let keys = try? SharedKeys(serializedBytes: bytes), let merged = try? keys.merged(with: keys) {
    law(merged.version >= keys.version, "the version of the keys has gone back")
  }
  let sealedKeys = try SealedKeys(secrets: String(repeating: "s", count: 32))
  law((try? sealedKeys.open(bytes, of: .zero)) == nil, "keys were accepted without the secret")
  _ = try ClusterDirectory.entries(in: bytes)
}

private func readJoinRequest(_ bytes: ByteBuffer) throws {
  let node = try Roster.Node(JoinRequest(serializedBytes: bytes).node)
  let founder = Leadership.Member(replica: .zero, node: node.id)
  let value = Leadership(founder: founder, generation: .zero, roster: Roster(name: "lake", nodes: [node]))
  law(
    (try? Leadership(encoded: value.encoded())) == value,
    "the other nodes would refuse a roster with this node")
}

private func readJoinResponse(_ bytes: ByteBuffer) throws {
  let response = try JoinResponse(serializedBytes: bytes)
  for file in response.files {
    let place = try JoinFiles(ClusterDirectory(in: "/data")).place(of: file.path).string
    law(
      place.hasPrefix("/data/") && !place.split(separator: "/").contains(".."), "a file is stored as \(place)"
    )
  }
  _ = try Leadership(encoded: response.leadership)
}
