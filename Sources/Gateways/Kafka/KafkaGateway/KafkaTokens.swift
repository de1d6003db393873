package import Identity
package import Observability
package import Runtime

/// Verifies the tokens with which Kafka clients authenticate by OAUTHBEARER, with the keys of their issuers.
package struct KafkaTokens: Sendable {
  private let policy: TokenPolicy
  private let keys: IssuerKeyRing
  private let time: any TimeSource
  private let logger: Logger

  package init(_ policy: TokenPolicy, keys: IssuerKeyRing, time: any TimeSource, logger: Logger) {
    (self.policy, self.keys, self.time, self.logger) = (policy, keys, time, logger)
  }

  @Sendable package func verify(_ text: String) async -> KafkaAuthenticator.TokenIdentity? {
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
