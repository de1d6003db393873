package import Disk
import HTTPClient
import Identity
package import KafkaGateway
package import Observability
package import Runtime
import TLS

/// Verifies the tokens with which Kafka clients authenticate by OAUTHBEARER, with the keys of their issuers.
package struct KafkaTokens: Sendable {
  private let policy: TokenPolicy
  private let keys: IssuerKeyRing
  private let time: any TimeSource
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
    policy = TokenPolicy(issuers: configuration.issuers, audiences: configuration.audiences)
    let files = AsyncFileSystem(LocalFileSystem(), pool: group.pool, whenFull: .wait)
    keys = IssuerKeyRing(
      configuration.issuers, in: IssuerKeyDirectory(data / "issuer-keys", files: files),
      client: client, on: group, time: time, logger: logger, metrics: metrics)
    self.time = time
    self.logger = logger
  }

  func start() async { await keys.restore() }

  func stop() async { await client.shutDown(within: .zero) }

  @Sendable package func verify(_ text: String) async -> KafkaAuthenticator.TokenIdentity? {
    do throws(AccessTokenError) {
      let token = try AccessToken(parsing: text)
      let key = try await keys.key(named: token.keyID, of: try policy.issuer(of: token))
      let verified = try policy.verify(token, key: key, now: time.wall.seconds)
      return KafkaAuthenticator.TokenIdentity(subject: verified.subject, expires: verified.expires)
    } catch {
      logger.info("token of a Kafka client refused", ["cause": .string("\(error)")])
      return nil
    }
  }
}
