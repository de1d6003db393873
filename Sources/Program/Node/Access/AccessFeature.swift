import Access
package import AccessService
import AdminGateway
import ClusterSettings
import CommandLine
import Core
import DeclaredProjections
import Disk
package import EventLog
package import Features
import FilesGateway
import HTTPClient
import Identity
import KafkaBridge
import KafkaGateway
import LibP2P
import LogReplication
import Membership
import NodeTables
import Observability
package import Projections
import Runtime
import TLS

/// The principals and the access rules that all ports share. At its start it warns of ports that are open to the network.
package struct AccessFeature: NodeFeature {
  package static let name = "access"
  package static var projections: [any Projection] { get throws { [try AccessDomain()] } }

  private static let keyFilesInterval = Duration.seconds(1)
  private static let ownersInterval = Duration.seconds(1)

  private let configuration: NodeConfiguration
  private var rules: LogAccess
  private let readsKeyFiles: Bool
  /// Empty outside a cluster.
  private var shared: [SharedPrincipals] = []

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    self.configuration = configuration
    readsKeyFiles =
      FilesAPIFeature.isEnabled(in: configuration) || FilesHTTPFeature.isEnabled(in: configuration)
    rules = try configuration.access.access()
    rules.reserved = configuration.reservedNames
    rules.owners = ResourceOwners(time: context.time, logger: context.logger(Self.name))
    context.provide(rules.principals)
    guard configuration.isInCluster else { return }
    shared = [
      SharedPrincipals(.configuration, in: rules.principals, context),
      SharedPrincipals(
        .keyFile, isRead: readsKeyFiles, except: FileIdentities.localUser, in: rules.principals, context),
    ]
  }

  package func start(_ scope: FeatureScope) async throws -> Principals {
    let log = try await scope.need(LogFeature.self)
    rules.owners.setRead(.owners, false)
    try await scope.whenLeading { await readOwners(in: log, scope) }
    if readsKeyFiles { try readKeyFiles(scope) }
    var portRules = rules
    portRules.changeSources = { log.changeSources(of: $0) }
    let principals = Principals(
      portRules, providers: try await openProviders(scope), shared: shared, log: log,
      tables: scope.features.reference(to: ProjectionsFeature.self) { $0 }, scope)
    // The keys may be replaced before this start has ended.
    if scope.isServing { scope.context.provide(principals) }
    try await scope.whenLeading {
      guard log.hasTopic(try AccessDomain().topic) else { return }
      rules.owners.setRead(.principals, false)
      principals.startFollowing()
      do { try await principals.refresh() } catch {
        // The ports serve the other principals meanwhile.
        scope.logger.error("starting without the principals of the log", ["cause": .error(error)])
      }
    }
    guard scope.isServing else { return principals }
    scope.spawn { await principals.follow() }
    let node = scope.features.started(ReplicationFeature.self)??.node.id.description ?? ""
    let keepers = scope.context.provided((any SessionKeeper).self)
    for source in shared {
      try await source.start(in: log, as: node, scope) { [table = rules.principals] in
        for sessions in keepers { sessions.followTokens(of: table) }
      }
    }
    for sessions in keepers {
      try await scope.loops.pool.run(whenFull: .wait) { [table = rules.principals] in
        sessions.followTokens(of: table)
      }
      try await sessions.start(scope)
    }
    rules.principals.warnOfSharedTokens(scope.logger)
    // A follower does not read the owners.
    let current: @Sendable () -> HealthState = {
      max(scope.hasLeaderSteps ? .ready : health, principals.keyHealth, shared.map(\.health).max() ?? .ready)
    }
    scope.health.state = current()
    scope.reportHealth(current)
    for exposure in configuration.exposures(hasTokens: !rules.principals.clients.isEmpty) {
      scope.logger.warning(
        exposure.message, ["address": .describing(exposure.address), "setting": .string(exposure.setting)])
    }
    return principals
  }

  private func openProviders(_ scope: FeatureScope) async throws -> IdentityProviders? {
    let issuers = configuration.access.issuers
    guard scope.isServing else { return nil }
    for (name, grant) in configuration.access.tokens {
      guard let url = grant.subject.flatMap(ProviderUser.issuer(ofSubject:)) else { continue }
      guard !issuers.contains(where: { $0.url == url }) else { continue }
      scope.logger.warning(
        "a subject admits nobody, because its issuer is not in access.issuers",
        ["issuer": .string(url), "setting": .string("access.tokens.\(name.text).subject")])
    }
    guard !issuers.isEmpty else { return nil }
    for issuer in issuers where issuer.hasKeysInPlainText {
      scope.logger.warning(
        "the keys of an identity provider cross the network without TLS",
        ["issuer": .string(issuer.url), "setting": "access.issuers"])
    }
    var settings = HTTPClient.Configuration(name: "access-issuers")
    settings.tls = try TLSClientContext()
    let client = HTTPClient(settings, on: scope.loops, metrics: scope.metrics)
    scope.onStop { _ in await client.shutDown(within: .zero) }
    let keys = IssuerKeyRing(
      issuers, in: IssuerKeyDirectory(scope.data / "issuer-keys", files: scope.context.fileSystem),
      client: client, on: scope.loops, time: scope.time, logger: scope.logger, metrics: scope.metrics)
    await keys.restore()
    scope.provide(keys)
    let policy = TokenPolicy(issuers: issuers, audiences: configuration.access.audiences)
    return IdentityProviders(policy, keys: keys, client: client, time: scope.time, logger: scope.logger)
  }

  private func readOwners(in log: EventLog, _ scope: FeatureScope) async {
    do { try await rules.owners.open(in: log) } catch {
      // Only the requests that depend on an owner are refused meanwhile.
      scope.logger.error("reading owners of groups and positions failed", ["cause": .error(error)])
      scope.every(Self.ownersInterval, "owners") { [owners = rules.owners] in
        if owners.lacks(.owners) { try await owners.open(in: log) }
      }
    }
  }

  private var health: HealthState {
    let unread = ResourceOwners.Source.allCases.filter(rules.owners.lacks).map { source in
      switch source {
      case .owners: ResourceOwners.topicName
      case .principals: AccessDomain.topicText
      case .transactions: "__transaction_state"
      }
    }
    // Without principals all clients are one user, and nothing depends on owners.
    guard !unread.isEmpty, rules.anonymousRights.account != nil else { return .ready }
    return .degraded(
      reason:
        "\(unread.joined(separator: " and ")) cannot be read, so requests that depend on an owner are refused"
    )
  }

  private func readKeyFiles(_ scope: FeatureScope) throws {
    let path = configuration.files.identitiesPath(data: scope.data)
    let shared =
      configuration.isInCluster
      ? try ClusterDirectory(in: scope.data).sharedKey(for: SharedKeyStore.localUserPurpose) : nil
    try FileIdentities.createLocal(in: path, shared: shared)
    // This takes a copy of a new key.
    if configuration.isInCluster {
      try ClusterDirectory(in: scope.data).repair(keys: SharedKey.allCases, logger: scope.logger)
    }
    let directory = IdentityDirectory(
      path, into: rules.principals, time: scope.time, logger: scope.context.logger("files"))
    try directory.reload()
    scope.every(Self.keyFilesInterval, "key-files") { [checks = scope.context.checks] in
      try await checks.perform { try directory.reload() }
    }
  }
}

/// The console's sessions, which end with the tokens that they were begun with.
package protocol SessionKeeper: Sendable {
  /// Called with the tokens of the configuration at the start, and after each reload. It blocks.
  func followTokens(of table: PrincipalTable)
  /// Ends all sessions and links, by giving up the key that has signed them.
  func replaceKey() async throws
  /// Called once the log is open.
  func start(_ scope: FeatureScope) async throws
}

extension PrincipalTable {
  func warnOfSharedTokens(_ logger: Logger) {
    let holders = Dictionary(grouping: clients.map(\.principal), by: \.digest)
    for (digest, group) in holders where digest != nil && group.count > 1 {
      let names = group.map(\.name)
      logger.warning(
        "principals have the same token",
        ["names": .string(names.sorted().joined(separator: " ")), "used": .string(names[names.count - 1])])
    }
  }
}

extension TrustedIssuer {
  /// True if others on the network could replace the keys, and then sign in as any user.
  fileprivate var hasKeysInPlainText: Bool {
    let source = keysURL ?? url
    return source.hasPrefix("http://")
      && !["localhost", "127.0.0.1", "[::1]"].contains {
        source.hasPrefix("http://\($0):") || "\(source)/".hasPrefix("http://\($0)/")
      }
  }
}

/// A port through which other machines can change data without credentials, or on which they can overhear credentials.
private struct Exposure {
  let message: String
  let address: ListenAddress
  /// The key that closes it.
  let setting: String
}

extension NodeConfiguration {
  /// Throws if no client could use the Kafka port or the gRPC port.
  func requireClients() throws {
    if KafkaFeature.isEnabled(in: self) {
      try requireClients(of: "kafka", anonymous: kafka.anonymousPermission(access), key: "kafka.anonymous")
    }
    if GRPCFeature.isEnabled(in: self) {
      try requireClients(of: "grpc", anonymous: access.anonymous, key: "access.anonymous")
    }
  }

  /// Throws if no client could use a port. A node whose log has had principals passes, so that it starts after the last is revoked.
  private func requireClients(of port: String, anonymous: LogAccess.Permission, key: String) throws {
    let topic = PartitionID(try AccessDomain().topic, 0).directoryName
    var rules = try access.access()
    rules.anonymous = anonymous
    guard rules.isClosed,
      try !LocalFileSystem().exists(LogDirectories(data: dataPath).log / topic)
    else { return }
    throw CommandFailure(
      .configuration, "\(port).listen is set, but no client has access",
      hint: "run `varve access add NAME`, add a token under access.tokens, or set \(key)")
  }

  fileprivate func exposures(hasTokens: Bool) -> [Exposure] {
    let anonymous = "clients on the network can delete topics without a token"
    let plain = "clients on the network send their credentials without TLS"
    let tables = projections.http.listener
    let ports = [
      (kafka.anonymousPermission(access) >= .manage, kafka.addresses, anonymous, "kafka.anonymous"),
      (access.anonymous >= .manage, grpc.addresses, anonymous, "access.anonymous"),
      (hasTokens && !hasTLS(on: .grpc), grpc.addresses, plain, "tls, for the port grpc"),
      (hasTokens && !hasTLS(on: .tables), tables.addresses, plain, "tls, for the port tables"),
      (!hasTLS(on: .webdav), files.http.addresses, plain, "tls, for the port webdav"),
    ]
    return ports.compactMap { isExposed, addresses, message, setting in
      guard isExposed, let address = addresses.first(where: \.isOnNetwork) else { return nil }
      return Exposure(message: message, address: address, setting: setting)
    }
  }

  /// The topics and positions of the node itself. `timeline` is only guarded, because Bangumi's other programs append to it.
  package var reservedNames: ReservedNames {
    var reserved = ReservedNames()
    reserved.topics = Features.completeTopics.union([
      ResourceOwners.topicName, AuditTopic.text, ConsoleConfiguration.sessionsTopic, SharedSettings.topicText,
      TopicName.moments.text, BangumiConfiguration.canalDeadLetterTopic,
      BangumiConfiguration.timelineDeadLetterTopic,
    ])
    if let prefix = canal.debeziumPrefix { reserved.topicPrefixes = ["\(prefix)."] }
    reserved.topicPrefixes.append(TopicName.orderPrefix)
    reserved.internalTopics.formUnion(KafkaBroker.internalTopics)
    reserved.consumerPrefixes = [
      "canal:", "bangumi:", "bridge:", "snapshot.", UnfinishedImport.consumerPrefix,
      DeclarationHistory.consumerPrefix,
    ]
    reserved.restrictedTopics = [BridgeNames.positions, BridgeNames.offsets]
    if bangumi.hasTimelineWorker { reserved.restrictedTopics.insert(BangumiConfiguration.timelineTopic) }
    return reserved
  }
}
