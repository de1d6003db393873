import Disk
import HTTPClient
import Identity
import KafkaGateway
import Observability
import Runtime
import TLS

/// Verifies the tokens with which Kafka clients authenticate by OAUTHBEARER, with the keys of their issuers.
struct KafkaTokens: Sendable {
  private let policy: TokenPolicy
  private let keys: IssuerKeyRing
  private let time: any TimeSource
  private let logger: Logger

  init(_ configuration: KafkaConfiguration, _ scope: FeatureScope) async throws {
    var settings = HTTPClient.Configuration(name: "kafka-issuers")
    settings.tls = try TLSClientContext()
    let client = HTTPClient(settings, on: scope.loops, metrics: scope.metrics)
    scope.onStop { _ in await client.shutDown(within: .zero) }
    policy = TokenPolicy(issuers: configuration.issuers, audiences: configuration.audiences)
    (time, logger) = (scope.time, scope.logger)
    keys = IssuerKeyRing(
      configuration.issuers,
      in: IssuerKeyDirectory(scope.data / "issuer-keys", files: scope.context.fileSystem),
      client: client, on: scope.loops, time: time, logger: logger, metrics: scope.metrics)
    await keys.restore()
  }

  @Sendable func verify(_ text: String) async -> KafkaAuthenticator.TokenIdentity? {
    do {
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
