import CommandLine
package import Configuration
package import GRPC
package import Observability
package import Runtime
import TLS

/// The node whose event log this node follows instead of its own.
package struct LeaderNodeConfiguration: ConfigurationSection {
  package var node: HostPort?
  package var token: Secret?
  package var isEncrypted = false
  package var authoritiesFile: String?
  package var serverName: String?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "node", \.node, .hostPort,
      "gRPC address of the node to follow. This node then builds the cluster's read models from that node's log and accepts no commands for them; its sync server stores spaces there."
    )
    section.key(
      "token", \.token, .secret(bytes: 1...4096),
      "Access token for that node, with the right node.")
    section.key("tls", \.isEncrypted, .bool, "Connect with TLS.")
    section.key(
      "ca_file", \.authoritiesFile, .path,
      "CA certificates (PEM) for its certificate; default: the system's. Implies TLS.")
    section.key(
      "server_name", \.serverName, .string(bytes: 1...253),
      "Name in its certificate, when that is not the host name.")
  }

  /// nil when no node is followed.
  package var address: NodeAddress? {
    node.map {
      NodeAddress(
        at: $0, token: token, isEncrypted: isEncrypted || authoritiesFile != nil,
        authoritiesFile: authoritiesFile, serverName: serverName)
    }
  }
}

/// The gRPC address of another node, with its credentials.
package struct NodeAddress: Sendable {
  package let at: HostPort
  package var token: Secret?
  package var isEncrypted: Bool
  package var authoritiesFile: String?
  package var serverName: String?

  package init(
    at: HostPort, token: Secret? = nil, isEncrypted: Bool = false, authoritiesFile: String? = nil,
    serverName: String? = nil
  ) {
    self.at = at
    self.token = token
    self.isEncrypted = isEncrypted
    self.authoritiesFile = authoritiesFile
    self.serverName = serverName
  }

  package func channel(on loop: EventLoop, logger: Logger) throws -> GRPCChannel {
    var configuration = GRPCChannel.Configuration(host: at.host, port: at.port)
    configuration.serverName = serverName
    if isEncrypted {
      do {
        configuration.tls = try TLSClientContext(
          TLSClientConfiguration(trust: authoritiesFile.map { .authorities(file: $0) } ?? .system))
      } catch {
        throw CommandFailure(.configuration, "the CA certificates for \(at) cannot be used: \(error)")
      }
    }
    if let token {
      do {
        var checked = GRPCMetadata()
        try checked.append("authorization", token.reveal())
        configuration.token = token
      } catch {
        throw CommandFailure(.configuration, "the token for \(at) is not valid in a header: \(error.message)")
      }
    }
    return GRPCChannel(configuration, on: loop, logger: logger)
  }
}
