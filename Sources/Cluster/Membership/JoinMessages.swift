public import ClusterCalls
package import CommandLine
package import Core
package import Crypto
import Etcd
import LibP2P
package import LogReplication
import Protobuf
package import Runtime

package typealias JoinRequest = Varve_Membership_V1_JoinRequest
package typealias JoinResponse = Varve_Membership_V1_JoinResponse
package typealias ControlRequest = Varve_Membership_V1_ControlRequest
package typealias ControlResponse = Varve_Membership_V1_ControlResponse
package typealias Refusal = Varve_Membership_V1_Refusal

/// The names and limits of the protocols that change a cluster's nodes.
package enum MembershipProtocol {
  package static let join = "/varve/join/1"

  static let requestBytesMaximum = 4 << 10
  static let responseBytesMaximum = 64 << 20
  /// The timeout of a request. It is longer than a leader waits for etcd to confirm a change.
  package static let timeout = Duration.seconds(20)
}

/// The permission for one node to join, with the addresses of some of the cluster's nodes.
package struct JoinToken: Sendable {
  package static let nodesMaximum = 5
  private static let prefix = "varve1"

  package let cluster: UUID
  package let key: Ed25519.PrivateKey
  package let expires: Timestamp
  package let nodes: [Roster.Node]

  package init(cluster: UUID, key: Ed25519.PrivateKey, expires: Timestamp, nodes: [Roster.Node]) {
    self.cluster = cluster
    self.key = key
    self.expires = expires
    self.nodes = nodes
  }

  package func text() throws -> String {
    var message = Varve_Membership_V1_Token()
    message.cluster = cluster.description
    message.expires = expires.seconds
    message.nodes = nodes.map(\.entry)
    var seed = ByteBuffer()
    seed.append(key.seed)
    message.seed = seed
    return Self.text(of: try message.serializedBytes())
  }

  /// Returns the token's text: the prefix, the message in Base64, and a checksum, which distinguishes a
  /// typing error from a refusal.
  static func text(of message: ByteBuffer) -> String {
    "\(prefix).\(Base64.url.encode(message.readable)).\(checksum(of: message))"
  }

  private static func checksum(of bytes: ByteBuffer) -> String {
    String(bytes.withReadableBytes { CRC32C.checksum(of: $0) }, radix: 16)
  }
}

extension JoinToken {
  package init(parsing text: String) throws {
    let failure = CommandFailure(
      .data, "this is not a join token, or only a part of one", hint: "`varve cluster token` prints one")
    let parts = text.split(separator: ".").map(String.init)
    guard parts.count == 3, parts[0] == Self.prefix, let bytes = try? Base64.url.decode(parts[1]),
      parts[2] == Self.checksum(of: bytes),
      let message = try? Varve_Membership_V1_Token(serializedBytes: bytes)
    else { throw failure }
    let seed = message.seed
    guard let cluster = UUID(message.cluster),
      let expires = Timestamp(seconds: message.expires, nanoseconds: 0),
      let key = try? Ed25519.PrivateKey(seed: SecretBytes(copying: seed.readable)),
      let nodes = try? message.nodes.map({ try Roster.Node($0) }),
      (1...Self.nodesMaximum).contains(nodes.count)
    else { throw failure }
    self.init(cluster: cluster, key: key, expires: expires, nodes: nodes)
  }
}

extension Roster.Node {
  package static let defaultPort: UInt16 = 4001

  var etcdPeerURL: String { EtcdServerSettings.url(host: address.host, port: etcdPeerPort) }

  init(_ entry: Varve_Membership_V1_NodeEntry) throws {
    let host = entry.host.contains(":") ? "[\(entry.host)]" : entry.host
    self.init(
      id: try PeerID(parsing: entry.id), name: entry.name,
      address: try HostPort(parsing: "\(host):\(entry.port)"), isWitness: entry.witness)
    guard Self.firstPorts.contains(address.port) else {
      throw ReplicationError("no node can have the port \(address.port)")
    }
  }

  package var entry: Varve_Membership_V1_NodeEntry {
    var entry = Varve_Membership_V1_NodeEntry()
    entry.id = id.description
    entry.name = name
    entry.witness = isWitness
    entry.host = address.host
    entry.port = UInt32(address.port)
    return entry
  }
}

extension ControlRequest {
  /// The refusal for a change that only a newer release knows. Such a request looks like a request for the
  /// report, and its sender would mistake the report for a success.
  var refusalAsUnknown: Refusal? {
    guard change == nil, !unknownFields.isEmpty else { return nil }
    return Refusal(
      CommandFailure(.data, "the leader's release of Varve does not know this request; upgrade it first"))
  }
}

extension ControlResponse {
  /// True if the node's member of etcd accepts a set of nodes that differs from the roster.
  package func hasOutdatedTrust(_ roster: Roster) -> Bool {
    !trustedNodes.isEmpty && trustedNodes != roster.nodeIDs
  }
}

extension Refusal {
  /// Converts an error to a refusal. A `CommandFailure` is thrown before anything is changed. After any other
  /// error the change may still take effect.
  package init(_ error: any Error) {
    self.init()
    text = "\(error)"
    kind = (error as? CommandFailure).map { $0.code == .data ? .denied : .unavailable } ?? .unknownOutcome
  }

  package var failure: CommandFailure { CommandFailure(kind == .denied ? .data : .unavailable, text) }
}

extension JoinResponse.File {
  package init(_ path: String, _ content: ByteBuffer) {
    self.init()
    self.path = path
    self.content = content
  }
}

extension ControlRequest: CallMessage {}
extension ControlResponse: CallMessage {}
