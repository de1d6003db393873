package import Disk
import HTTPClient
package import KafkaGateway
package import Observability
package import Runtime
import SyncGateway
import TLS

/// Verifies the tokens with which Kafka clients authenticate by OAUTHBEARER, with the keys of their issuers.
package struct KafkaTokens: Sendable {
  private let authenticator: Authenticator
  private let client: HTTPClient
  private let logger: Logger

  /// - Parameter data: the data directory, which keeps the last keys.
  package init(
    _ configuration: KafkaConfiguration, data: FilePath, on group: EventLoopGroup, metrics: MetricRegistry,
    logger: Logger, time: any TimeSource
  ) throws {
    var settings = HTTPClient.Configuration(name: "kafka-issuers")
    settings.tls = try TLSClientContext()
    client = HTTPClient(settings, on: group, metrics: metrics)
    let policy = AccessPolicy(issuers: configuration.issuers, audiences: configuration.audiences)
    let files = AsyncFileSystem(LocalFileSystem(), pool: group.pool, whenFull: .wait)
    authenticator = Authenticator(
      policy, issuers: configuration.issuers, in: IssuerKeyDirectory(data / "issuer-keys", files: files),
      client: client, on: group, time: time, logger: logger, metrics: metrics)
    self.logger = logger
  }

  func start() async { await authenticator.restoreKeys() }

  func stop() async { await client.shutDown(within: .zero) }

  @Sendable package func verify(_ token: String) async -> KafkaAuthenticator.TokenIdentity? {
    do throws(AccessTokenError) {
      let identity = try await authenticator.identity(of: token)
      return identity.expires.map { KafkaAuthenticator.TokenIdentity(subject: identity.user, expires: $0) }
    } catch {
      logger.info("token of a Kafka client refused", ["cause": .string("\(error)")])
      return nil
    }
  }
}
