import CommandLine
import Configuration
import Core
import Database
import Log
import Observability
import Runtime
import TLS

/// A step of the reload that SIGHUP or the admin API requests. It blocks, and keeps what is in use if it fails.
struct ReloadStep: Sendable {
  let name: String
  let run: @Sendable () throws -> Void
}

extension NodeContext {
  var reloadSteps: [ReloadStep] {
    provided(ListenerTLS.self).map { listener in
      ReloadStep(name: "certificates of \(listener.name)") { try listener.reload() }
    }
      + [ReloadStep(name: "client certificates") { try TLSClientContext.reloadAll() }]
      + provided(SecretReloader.self).map { reloader in ReloadStep(name: "secrets") { try reloader.reload() }
      }
  }

  /// Provides the configuration to the operations, and lets a reload change its secrets.
  package func adopt(_ started: StartedConfiguration) {
    provide(started)
    provide(SecretReloader(started, self))
  }
}

/// Loads the configuration of a running node again, and applies `access.tokens` and the secrets. Other keys need a restart.
final class SecretReloader: Sendable {
  private static let tokensKey = "access.tokens"

  private let started: StartedConfiguration
  private let principals: PrincipalTable?
  private let logger: Logger
  private let isRunning = LockedValue(false)
  private let failed = LockedValue(false)

  /// True if the last reload has failed.
  var hasFailed: Bool { failed.withLock { $0 } }

  init(_ started: StartedConfiguration, _ context: NodeContext) {
    (self.started, principals, logger) = (
      started, context.provided(PrincipalTable.self).first, context.logger("node")
    )
    context.metrics.gauge(
      "varve_secrets_reload_failed", help: "1 while the last reload of tokens and secrets has failed."
    ) {
      [failed] in failed.withLock { $0 ? 1 : 0 }
    }
  }

  func reload() throws {
    // The older of two readings could otherwise be applied last, and bring back a token.
    if isRunning.withLock({ exchange(&$0, with: true) }) {
      throw CommandFailure(.temporary, "another reload is running", hint: "try again")
    }
    defer { isRunning.withLock { $0 = false } }
    do {
      try apply(try started.sources.reload())
      failed.withLock { $0 = false }
    } catch {
      failed.withLock { $0 = true }
      throw error
    }
  }

  private func apply(_ loaded: LoadedConfiguration<NodeConfiguration>) throws {
    let (running, wanted) = (started.value, loaded.value)
    let tokens = try wanted.access.access().principals.all
    try wanted.checkSecrets()
    let changed = try keysThatNeedRestart(loaded)

    principals?.replace(.configuration, with: tokens)
    let secrets = wanted.rotatableSecrets
    var postponed = changed
    for (key, secret) in running.rotatableSecrets {
      guard let text = secrets[key]?.reveal(), text != secret.reveal() else { continue }
      // A new password beside a new user or server is not meant for the present ones.
      let section = Self.section(of: key)
      if changed.contains(where: { Self.section(of: $0) == section || key.hasPrefix($0 + ".") }) {
        postponed.insert(key)
      } else {
        secret.rotate(to: text)
        logger.info("secret changed", ["key": .string(key)])
      }
    }
    if postponed.isEmpty { return }
    logger.warning(
      "changed keys need a restart", ["keys": .string(postponed.sorted().joined(separator: " "))])
  }

  private func keysThatNeedRestart(_ loaded: LoadedConfiguration<NodeConfiguration>) throws -> Set<String> {
    func values(_ loaded: LoadedConfiguration<NodeConfiguration>) throws -> [String: RenderedValue] {
      var values = try loaded.value.fixedPartsOfSecrets().mapValues(RenderedValue.text)
      for entry in loaded.entries where values[entry.description.key] == nil {
        values[entry.description.key] = entry.value
      }
      return values
    }
    let (old, new) = (try values(started.loaded), try values(loaded))
    return Set(old.keys).union(new.keys).filter { old[$0] != new[$0] && !$0.hasPrefix(Self.tokensKey) }
  }

  private static func section(of key: String) -> Substring {
    key[..<(key.lastIndex(of: ".") ?? key.endIndex)]
  }
}

extension NodeConfiguration {
  /// The secrets whose users reveal them for each connection or request, by their keys.
  fileprivate var rotatableSecrets: [String: Secret] {
    var secrets = secretsInHeaders
    secrets["alerts.webhook"] = alerts.webhook
    secrets["bangumi.images.secret_key"] = bangumi.images.secretKey
    secrets["backup.secret_key"] = backup.secretKey
    secrets["bangumi.kafka.password"] = bangumi.kafka.cluster.password
    secrets["bangumi.mysql.password"] = bangumi.mysql.password
    secrets["bangumi.redis"] = bangumi.redis
    secrets["canal.debezium.password"] = canal.debezium.cluster.password
    secrets["canal.mysql.password"] = canal.mysql.password
    secrets["event_log.kafka.password"] = eventLog.kafka.cluster.password
    secrets["projections.postgres.connection"] = projections.postgres.connection
    secrets["sync.federation.previous_token_secret"] = sync.federation.previousTokenSecret
    secrets["sync.federation.token_secret"] = sync.federation.tokenSecret
    secrets["sync.files.secret_key"] = sync.files.secretKey
    for (name, bridge) in bridges { secrets["bridges.\(name.text).password"] = bridge.cluster.password }
    return secrets
  }

  private var secretsInHeaders: [String: Secret] {
    let tokens = [
      "alerts.token": alerts.token, "bangumi.search_key": bangumi.searchKey, "follow.token": follow.token,
      "volume_servers.token": volumeServers.token, "backup.access_key": backup.accessKey,
      "bangumi.images.access_key": bangumi.images.accessKey, "sync.files.access_key": sync.files.accessKey,
    ]
    return tokens.compactMapValues { $0 }
  }

  /// The parts of secrets that only a restart changes, such as the server in a URL.
  fileprivate func fixedPartsOfSecrets() throws -> [String: String] {
    var parts: [String: String] = [:]
    parts["bangumi.redis"] = try bangumi.redis.map { try RedisServer($0, name: "bangumi.redis").target }
    parts["projections.postgres.connection"] = try projections.postgres.connection.map {
      try PostgresSettings($0.reveal()).target
    }
    parts["cluster.bootstrap.secret"] = cluster.bootstrap.secret?.reveal()
    parts["sync.identity_key"] = sync.identityKey?.reveal()
    return parts
  }

  fileprivate func checkSecrets() throws {
    _ = try alerts.webhook.map(Webhook.url)
    for (key, secret) in secretsInHeaders
    where secret.reveal().utf8.contains(where: { $0 < 0x20 || $0 > 0x7e }) {
      throw CommandFailure(.configuration, "\(key) must be printable ASCII")
    }
  }
}

extension Secret {
  var isBearerToken: Bool { reveal().utf8.allSatisfy { $0 > 0x20 && $0 < 0x7f } }
}
