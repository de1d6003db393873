import CommandLine
import Configuration
import Core
import Database
import EventLog
import Features
import Identity
import Observability
import Runtime
import TLS

/// A step of the reload that SIGHUP or the admin API requests. It blocks, and keeps what is in use if it fails.
package struct ReloadStep: Sendable {
  package let name: String
  /// Returns the changed keys that need a restart.
  package let run: @Sendable () throws -> [String]
}

extension ReloadStep {
  private static let readingSeconds = 10
  private static let readersMaximum = 32
  private static let readers = LockedValue(0)

  fileprivate init(name: String, reading work: @escaping @Sendable () throws -> Void) {
    self.name = name
    run = {
      try Self.read(work)
      return []
    }
  }

  /// Nothing interrupts a read from a pipe or a dead mount, so it gets a thread that can be left behind.
  fileprivate static func read<Value: Sendable>(_ work: @escaping @Sendable () throws -> Value) throws
    -> Value
  {
    let outcome = LockedValue<Result<Value, any Error>?>(nil)
    let done = ThreadSemaphore()
    try readers.withLock { count in
      guard count < readersMaximum else {
        throw CommandFailure(
          .temporary, "\(count) earlier reloads still wait for their files; restart the node")
      }
      _ = try SystemThread.start(name: "reload") {
        let result = Result(catching: work)
        outcome.withLock { $0 = result }
        readers.withLock { $0 -= 1 }
        done.signal()
      }
      count += 1
    }
    done.wait(for: .seconds(readingSeconds))
    guard let result = outcome.withLock({ $0 }) else {
      throw CommandFailure(
        .temporary,
        "the files were not read within \(readingSeconds) s; one may be a pipe, or on a mount that hangs")
    }
    return try result.get()
  }
}

/// Picks up renewed certificates, since Kubernetes and many other tools replace the files without sending a signal.
struct CertificateRenewal: Service {
  private static let interval = Duration.seconds(2)

  let name = "certificates"
  let context: NodeContext

  func run() async throws { await context.monitorLoop.run { await renew() } }

  private func renew() async {
    await PeriodicJob(name, every: Self.interval, time: context.time).run {
      for listener in context.provided(ListenerTLS.self) {
        do {
          try await context.loops.pool.perform { try ReloadStep.read { try listener.reloadIfChanged() } }
        } catch {
          if Task.isCancelled { return }
          context.logger("tls").error(
            "reload failed", ["what": .string("certificates of \(listener.name)"), "cause": .error(error)])
        }
      }
    }
  }

  func stop(deadline: MonotonicInstant) async {}
}

extension NodeContext {
  package var reloadSteps: [ReloadStep] {
    var steps = provided(ListenerTLS.self).map { listener in
      ReloadStep(name: "certificates of \(listener.name)", reading: { try listener.reload() })
    }
    steps.append(ReloadStep(name: "client certificates", reading: { try TLSClientContext.reloadAll() }))
    steps.append(
      ReloadStep(name: "keys of identity providers") { [self] in
        for keys in provided(IssuerKeyRing.self) { keys.refresh() }
        return []
      })
    for reloader in provided(SecretReloader.self) {
      steps.append(
        ReloadStep(
          name: "secrets",
          run: { [self] in try reloader.reload(console: provided((any SessionKeeper).self).first) }))
    }
    return steps
  }

  /// Provides the configuration to the operations, and lets a reload change its secrets.
  package func adopt(_ started: StartedConfiguration) throws {
    provide(started)
    provide(try SecretReloader(started, self))
  }
}

/// Loads the configuration of a running node again, and applies `access.tokens` and the secrets. Other keys need a restart.
package final class SecretReloader: Sendable {
  private static let tokensKey = "access.tokens"

  private let started: StartedConfiguration
  private let principals: PrincipalTable?
  private let logger: Logger
  /// The numbers of the latest reloads that have begun and ended.
  private let numbers = LockedValue((begun: 0, ended: 0))
  private let kept: LockedValue<ConfigurationReader.Kept>

  var files: ConfigurationReader.Kept { kept.withLock { $0 } }

  /// True if the last reload has failed.
  package var hasFailed: Bool { files.hasReloadFailed }

  init(_ started: StartedConfiguration, _ context: NodeContext) throws {
    self.started = started
    principals = context.provided(PrincipalTable.self).first
    logger = context.logger("node")
    kept = LockedValue(started.files)
    // The process has reloaded its secrets before it restarted as a follower.
    if started.files.reloaded != started.files.started {
      _ = try apply(try started.sources.reload(with: ConfigurationReader(started.files.reloaded)))
    }
    context.metrics.gauge(
      "varve_secrets_reload_failed", help: "1 while the last reload of tokens and secrets has failed."
    ) {
      [kept] in kept.withLock { $0.hasReloadFailed ? 1 : 0 }
    }
    // A SIGHUP that came while the former image was stopping has had no effect, and may have been meant to end a token.
    guard started.hasRestarted else { return }
    do { _ = try reload(console: nil) } catch {
      logger.error("reload failed", ["what": "secrets", "cause": .error(error)])
    }
  }

  /// Returns the changed keys that need a restart.
  func reload(console: (any SessionKeeper)?) throws -> [String] {
    let number = numbers.withLock { numbers in
      numbers.begun += 1
      return numbers.begun
    }
    let reader = ConfigurationReader()
    let loaded = Result(catching: {
      try ReloadStep.read { [started] in try started.sources.reload(with: reader) }
    })
    return try numbers.withLock { numbers in
      // The older of two readings could otherwise be applied last, and bring back a token.
      guard number > numbers.ended else {
        throw CommandFailure(.temporary, "a later reload has overtaken this one")
      }
      numbers.ended = number
      do {
        let postponed = try apply(try loaded.get())
        if let principals { console?.followTokens(of: principals) }
        kept.withLock { kept in
          kept.reloaded.merge(reader.contents) { _, current in current }
          kept.hasReloadFailed = false
        }
        return postponed
      } catch {
        kept.withLock { $0.hasReloadFailed = true }
        throw error
      }
    }
  }

  private func apply(_ loaded: LoadedConfiguration<NodeConfiguration>) throws -> [String] {
    let running = started.value
    let wanted = loaded.value
    let tokens = try wanted.access.access().principals.all
    try wanted.checkSecrets()
    let changed = try keysThatNeedRestart(loaded)

    principals?.replace(.configuration, with: tokens)
    principals?.warnOfSharedTokens(logger)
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
    let keys = postponed.sorted()
    if !keys.isEmpty {
      logger.warning("changed keys need a restart", ["keys": .string(keys.joined(separator: " "))])
    }
    return keys
  }

  private func keysThatNeedRestart(_ loaded: LoadedConfiguration<NodeConfiguration>) throws -> Set<String> {
    func values(_ loaded: LoadedConfiguration<NodeConfiguration>) throws -> [String: RenderedValue] {
      var values = try loaded.value.fixedPartsOfSecrets().mapValues(RenderedValue.text)
      for entry in loaded.entries where values[entry.description.key] == nil {
        values[entry.description.key] = entry.value
      }
      return values
    }
    let old = try values(started.loaded)
    let new = try values(loaded)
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
    secrets["projections.postgres.reading_connection"] = projections.postgres.readingConnection
    secrets["sync.federation.previous_token_secret"] = sync.federation.previousTokenSecret
    secrets["sync.federation.token_secret"] = sync.federation.tokenSecret
    secrets["sync.blobs.secret_key"] = sync.blobs.secretKey
    for (name, bridge) in bridges { secrets["bridges.\(name.text).password"] = bridge.cluster.password }
    for (name, target) in projections.targets {
      for (key, secret) in [("url", target.url), ("secret", target.secret)] {
        secrets["projections.targets.\(name.text).\(key)"] = secret
      }
    }
    return secrets
  }

  private var secretsInHeaders: [String: Secret] {
    let tokens = [
      "alerts.token": alerts.token, "bangumi.search_key": bangumi.searchKey,
      "volume_servers.token": volumeServers.token, "backup.access_key": backup.accessKey,
      "bangumi.images.access_key": bangumi.images.accessKey, "sync.blobs.access_key": sync.blobs.accessKey,
    ]
    return tokens.compactMapValues { $0 }
  }

  /// The parts of secrets that only a restart changes, such as the server in a URL.
  fileprivate func fixedPartsOfSecrets() throws -> [String: String] {
    var parts: [String: String] = [:]
    parts["bangumi.redis"] = try bangumi.redis.map { try RedisServer($0, name: "bangumi.redis").target }
    let postgres = projections.postgres
    for (key, secret) in [
      ("connection", postgres.connection), ("reading_connection", postgres.readingConnection),
    ] {
      parts["projections.postgres.\(key)"] = try secret.map { try PostgresSettings($0.reveal()).target }
    }
    parts["cluster.bootstrap.secret"] = cluster.bootstrap.secret?.reveal()
    parts["sync.identity_key"] = sync.identityKey?.reveal()
    return parts
  }

  fileprivate func checkSecrets() throws {
    _ = try alerts.webhook.map(AlertsConfiguration.url)
    for (name, target) in projections.targets { _ = try target.checked(as: name) }
    for (key, secret) in secretsInHeaders
    where secret.reveal().utf8.contains(where: { $0 < 0x20 || $0 > 0x7e }) {
      throw CommandFailure(.configuration, "\(key) must be printable ASCII")
    }
  }
}

extension Secret {
  package var isBearerToken: Bool { reveal().utf8.allSatisfy { $0 > 0x20 && $0 < 0x7f } }
}
