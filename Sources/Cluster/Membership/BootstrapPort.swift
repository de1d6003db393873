import CommandLine
package import Core
import Crypto
package import LogReplication
package import Observability
package import Runtime
import TLS

/// The port at which nodes with the same `cluster.bootstrap.secret` get join tokens from each other.
///
/// The secret is the pre-shared key of TLS, which authenticates both sides. The server sends one response and closes the connection.
package struct BootstrapPort: Sendable {
  /// The state of another node, as its bootstrap port reports it.
  package enum Response: Equatable {
    /// The node belongs to no cluster, and has no data unless it is the founder.
    case waiting
    case token(String)
    case unavailable(reason: String)

    private static let tokenPrefix = "token "

    /// Returns the response of a waiting node. It includes the node's name, so that an outdated DNS entry
    /// cannot make an empty node pass for another node that has data.
    private static func waiting(_ node: String) -> String { "\(node) waiting" }

    /// - Parameter node: the name of the node to which the request was sent.
    init(_ text: String, from node: String) {
      if text == Self.waiting(node) {
        self = .waiting
      } else if text.hasPrefix(Self.tokenPrefix) {
        self = .token(String(text.dropFirst(Self.tokenPrefix.count)))
      } else {
        self = .unavailable(reason: text)
      }
    }

    func text(from node: String) -> String {
      switch self {
      case .waiting: Self.waiting(node)
      case .token(let token): Self.tokenPrefix + token
      case .unavailable(let reason): "no token: \(reason)"
      }
    }
  }

  private static let identity = "varve-bootstrap-1"
  private static let responseBytesMaximum = 8 << 10
  private static let connectionsMaximum = 64
  private static let timeout = Duration.seconds(5)

  private let key: SecretBytes
  private let client: TLSClientContext

  package init(_ secret: Secret) throws {
    let label = ByteBuffer(Self.identity)
    key = HMAC<SHA256>.code(of: label.readable, key: SecretBytes(utf8: secret.reveal())).withBytes {
      SecretBytes(copying: $0)
    }
    var tls = TLSClientConfiguration(trust: .preSharedKeyOnly)
    tls.preSharedKey = try TLSPreSharedKey(identity: Self.identity, key: key)
    client = try TLSClientContext(tls)
  }

  private static func number(of node: Roster.Node) throws -> UInt16 {
    if let port = UInt16(exactly: Int(node.address.port) + Int(Roster.Node.portCount)) { return port }
    throw CommandFailure(.configuration, "\(node.address) leaves no port for cluster.bootstrap")
  }

  package func open(
    for node: Roster.Node, at address: IPAddress, on group: EventLoopGroup, logger: Logger = .disabled,
    respond: @escaping @Sendable () async -> Response
  ) throws -> SocketServer {
    var tls = TLSServerConfiguration()
    tls.preSharedKeys = { [key] in $0 == Self.identity ? key : nil }
    tls.resumesSessions = false
    let context = try TLSServerContext(tls)
    var limits = SocketServer.Limits()
    limits.connectionsMaximum = Self.connectionsMaximum
    let address = SocketAddress.ip(address, port: try Self.number(of: node))
    do {
      return try SocketServer(listeningAt: address, on: group, limits: limits) { connection in
        let loop = connection.loop
        do {
          var transport = try await Transport.accept(connection, context)
          transport.write(ByteBuffer(await respond().text(from: node.name)))
          try await transport.finishWriting(until: loop.deadline(in: Self.timeout))
        } catch {
          logger.debug("bootstrap request failed", ["cause": .error(error)])
        }
      }
    } catch {
      throw CommandFailure(.unavailable, "opening \(address) for cluster.bootstrap failed: \(error)")
    }
  }

  package func ask(_ node: Roster.Node, on loop: EventLoop) async -> Response {
    let text: String
    do {
      text = try await loop.run { try await read(from: node, on: loop) }
    } catch NetworkError.tls(let cause) {
      return .unavailable(reason: "it may have another cluster.bootstrap.secret (\(cause))")
    } catch {
      return .unavailable(reason: "\(error)")
    }
    return Response(text, from: node.name)
  }

  private func read(from node: Roster.Node, on loop: EventLoop) async throws -> String {
    let host = node.address.host
    let deadline = loop.deadline(in: Self.timeout)
    var transport = try await Transport.connect(
      loop.connect(toHost: host, port: Self.number(of: node), until: deadline), client, host: host,
      until: deadline)
    let end = loop.deadline(in: MembershipProtocol.timeout)
    while try await transport.receive(until: end) > 0 {
      if transport.input.count > Self.responseBytesMaximum {
        throw ReplicationError("its response is too long")
      }
    }
    return String(validating: transport.input) ?? ""
  }
}
