import Core
import Crypto
import LibP2P
import LogReplication
import Runtime

/// The nodes A to F.
let peers: [PeerID] = (1...6).map { (number: Int) in
  let bytes = ByteBuffer(String(repeating: "\(number)", count: 32))
  guard let key = try? Ed25519.PublicKey(bytes.readable) else {
    preconditionFailure("the bytes are a valid key")
  }
  return PeerID(key)
}

func name(of node: Int) -> String { ["A", "B", "C", "D", "E", "F"][node] }

/// The first replica of a node.
func member(_ node: Int) -> Leadership.Member {
  Leadership.Member(replica: UUID(high: 0, low: UInt64(node + 1)), node: peers[node])
}

func rosterEntry(_ node: Int) -> Roster.Node {
  Roster.Node(id: peers[node], name: name(of: node), address: HostPort(host: name(of: node), port: 4001))
}

func key(_ partition: Int) -> PartitionKey { PartitionKey(topic: .max, index: partition) }

func at(_ milliseconds: Int) -> MonotonicInstant {
  MonotonicInstant(nanoseconds: UInt64(milliseconds) * 1_000_000)
}

extension Leadership {
  /// A value of epoch 1. All nodes are in sync unless `inSync` names some.
  init(nodes: Int, inSync: [Int]? = nil, leader: Int = 0) {
    self.init(
      founder: member(leader), generation: .max, epoch: 1,
      roster: Roster(name: "test", nodes: (0..<nodes).map(rosterEntry)))
    self.inSync = (inSync ?? Array(0..<nodes)).map(member)
  }

  /// The next version.
  func changed(_ change: (inout Leadership) -> Void = { _ in }) -> Leadership {
    var new = self
    new.version += 1
    change(&new)
    return new
  }
}
