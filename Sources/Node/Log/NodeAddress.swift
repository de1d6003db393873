import CommandLine
package import Core
package import GRPC
package import Observability
package import Runtime
import TLS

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
