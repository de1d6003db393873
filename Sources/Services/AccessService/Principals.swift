package import Access
import CommandLine
package import Core
import Crypto
import Database
package import Disk
package import EventLog
package import Features
package import Identity
import LogReplication
package import NodeTables
package import Observability
import Projections
import Runtime

/// The principals of a node. It keeps those of the log in the table that all ports use, and adds, changes and revokes them.
///
/// The domain is opened only once its topic exists, so a node that has never had such a principal pays nothing for it.
package final class Principals: Sendable {

  /// The principals of the log before an offset, and the events from there on.
  private typealias Loaded = (principals: [StoredPrincipal], end: LogOffset, changes: EventFeed<AccessEvent>)

  package static let keyFileName = "access.key"
  package static let keyAdvice =
    "restore that file and restart the node, or revoke them all and add them again"
  private static let retryInterval = Duration.seconds(1)
  /// The interval at which a node of a cluster looks for the topic, which another node may create.
  private static let topicInterval = Duration.milliseconds(100)

  /// The rules for all ports, with the table.
  package let rules: LogAccess
  /// Nil if the node trusts no identity provider.
  package let providers: IdentityProviders?
  private let shared: [SharedPrincipals]
  private let log: EventLog
  private let tables: FeatureReference<OpenProjections>
  private let features: Features
  private let logger: Logger
  private let health: HealthComponent
  /// Keeps an older snapshot of the table from replacing a newer one, and two keys from being created.
  private let mutex = AsyncMutex()
  /// A later failure to read the file must not end the connections that depend on the key.
  private let knownKey = LockedValue<AccessKey?>(nil)
  /// The principals whose secret this node cannot derive, so that each is logged once.
  private let locked = LockedValue<Set<String>>([])
  private let topicFound = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
  private let isLookingUp = LockedValue(false)
  /// The table in memory has no principal that was revoked before this position.
  private let revokedThrough = LockedValue<ConsistencyToken?>(nil)
  /// The table in memory has all changes before this offset; nil if the last attempt to load it has failed.
  private let loadedThrough = LockedValue<LogOffset?>(nil)
  private let hasCaughtUp = LockedValue(false)

  package init(
    _ rules: LogAccess, providers: IdentityProviders?, shared: [SharedPrincipals], log: EventLog,
    tables: FeatureReference<OpenProjections>, _ scope: FeatureScope
  ) {
    self.rules = rules
    self.providers = providers
    self.log = log
    self.tables = tables
    self.shared = shared
    features = scope.features
    logger = scope.logger
    health = scope.health
  }

  // MARK: Changes

  /// Adds a principal, and returns its secret. All ports of this node accept it when this returns.
  package func add(_ principal: Principal, by grantor: Grantor) async throws -> String {
    let service = try await commands()
    let (secret, command) = try await readOrCreateKey().issue(principal, by: grantor)
    try await service.submit(command)
    try await refresh()
    return secret
  }

  /// Changes the rights of a principal. No port of this node grants the former rights when this returns.
  package func change(
    _ name: String, by grantor: Grantor, _ edit: @escaping @Sendable (inout Principal) -> Void
  ) async throws {
    try await commands(on: name).submit(.change(name: name, by: grantor, edit: edit))
    try await refresh()
  }

  /// Returns a new secret of a principal. No port of this node accepts the former secret when this returns.
  package func rotate(_ name: String, by grantor: Grantor) async throws -> String {
    let service = try await commands(on: name)
    let (secret, command) = try await readOrCreateKey().rotate(name, by: grantor)
    try await service.submit(command)
    try await refresh()
    return secret
  }

  /// Revokes a principal. No port of this node serves it when this returns.
  package func revoke(_ name: String, by grantor: Grantor) async throws {
    do {
      try await commands(on: name).submit(.revoke(name: name, by: grantor))
    } catch  where Self.isFullDiskOfTables(error) {
      try await revokeWithoutTables(name, by: grantor)
    }
    do { try await refresh() } catch {
      // The revocation is durable, and in force without the tables.
      if case QueryError.outdated = error { return }
      guard Self.isFullDiskOfTables(error) else { throw error }
    }
  }

  /// The log has reserved space, so it may take an event when the tables cannot.
  private func revokeWithoutTables(_ name: String, by grantor: Grantor) async throws {
    let domain = try AccessDomain()
    let projections = try await tables.running()
    await mutex.lock()
    defer { mutex.unlock() }
    func append() async throws {
      try await projections.engine.appendWithoutTables(to: domain) {
        try await AccessDomain.revocation(of: name, after: $0, $1, by: grantor)
      }
      remove(name)
    }
    guard let service = projections.opened(domain.name) as? DomainService<AccessDomain> else {
      return try await append()
    }
    try await service.withCommandsPaused(append)
  }

  private static func isFullDiskOfTables(_ error: any Error) -> Bool {
    switch cause(of: error) {
    case .database(let error), .migration(.database(let error)): error.isOutOfSpace
    case .file(let error): error.isOutOfSpace
    default: false
    }
  }

  /// The failure of the engine behind an error that has certainly changed nothing.
  private static func cause(of error: any Error) -> EngineError? {
    switch error {
    case let error as EngineError: error
    case let error as LogError: .log(error)
    case QueryError.outdated(_, let cause): cause
    case CommandError<AccessError>.unavailable(let cause, isCertain: true): cause
    default: nil
    }
  }

  private func commands(on name: String) async throws -> DomainService<AccessDomain> {
    guard features.isLeading else { throw features.notLeader }
    // A mistyped name must not create the topic.
    guard try await refresh().contains(where: { $0.principal.name == name }) else {
      throw AccessError.unknown(name)
    }
    return try await commands()
  }

  private func commands() async throws -> DomainService<AccessDomain> {
    guard features.isLeading else { throw features.notLeader }
    return try await tables.running().open(try AccessDomain())
  }

  // MARK: Following the log

  /// Brings the table in memory up to date, and returns the principals of the log.
  @discardableResult package func refresh() async throws -> [StoredPrincipal] {
    try await load()?.principals ?? []
  }

  /// Like `refresh`, but free while the table in memory has all changes that are in the node's own log.
  private func catchUp() async throws {
    for source in shared { await source.catchUp() }
    let topic = try TopicName(AccessDomain.topicText)
    guard log.hasTopic(topic) else { return }
    let end = try log.partition(PartitionID(topic, 0)).extent().end
    if let loaded = loadedThrough.withLock({ $0 }), loaded >= end { return }
    try await refresh()
  }

  /// Returns when the table has every change that any node had acknowledged before the call.
  @Sendable package func confirm() async throws {
    guard features.isInCluster else { return }
    try await log.passBarrierWaitingForLeader(time: features.context.time)
    try await catchUp()
  }

  /// The rights of a client of the tables, with the claims of a provider's token; nil if the token is unknown.
  @Sendable package func rightsOnTables(ofToken token: String?) async throws
    -> (rights: LogAccess.Rights, claims: ByteBuffer?)?
  {
    guard let token else { return (rules.anonymousRights, nil) }
    let user = try await providers?.user(withToken: token)
    func find(in rules: LogAccess) -> LogAccess.Rights? {
      guard let user else { return rules.rights(ofToken: token) }
      return rules.rightsOnTables(ofSubject: user.subject)?.until(expiry(of: user))
    }
    var rights = find(in: rules)
    if rights.map({ features.isInCluster && $0.dependsOnLog }) ?? true {
      // Another node may just have added or revoked the principal.
      try await confirm()
      rights = find(in: await rules { find(in: $0) != nil })
    }
    return rights.map { ($0, user?.claims) }
  }

  private func expiry(of user: ProviderUser) -> @Sendable () -> Bool {
    { [time = features.context.time, expires = user.expires] in time.wall.seconds > expires }
  }

  /// Verifies a bearer token, which is a principal's own or comes from an identity provider. Returns the function that finds the token's
  /// rights under the rules of a port.
  package func lookup(ofToken token: String) async throws -> @Sendable (LogAccess) -> LogAccess.Rights? {
    guard let user = try await providers?.user(withToken: token) else { return { $0.rights(ofToken: token) } }
    let hasExpired = expiry(of: user)
    return { $0.rights(ofSubject: user.subject)?.until(hasExpired) }
  }

  /// Returns the rules for checking a client. An unknown principal may just have been added by another node, so the log is asked first.
  package func rules(knowing isKnown: (LogAccess) -> Bool) async -> LogAccess {
    guard !features.isLeading, !isKnown(rules),
      // Strangers can send tokens too, and must not keep the tables busy.
      !isLookingUp.withLock({ exchange(&$0, with: true) })
    else { return rules }
    defer { isLookingUp.withLock { $0 = false } }
    do { try await refresh() } catch {
      logger.info("looking up a token in the log failed", ["cause": .error(error)])
    }
    return rules
  }

  /// Applies the changes that the leader of the cluster has committed. Without a leader the table stays as it is.
  ///
  /// - Returns: false if the node has not had a leader since its start, so that the table lacks the principals of the log.
  package func catchUpWithLeader() async -> Bool {
    guard let status = features.clusterStatus, status.activeLeader != nil, status.hasCaughtUp else {
      return hasCaughtUp.withLock { $0 }
    }
    do {

      try await log.passBarrier()
      try await catchUp()
    } catch {
      logger.debug("updating principals failed", ["cause": .error(error)])
      // If the tables have failed instead, the ports serve the other principals, as they do on a single node.
      if Self.isTransient(error) { return hasCaughtUp.withLock { $0 } }
    }
    hasCaughtUp.withLock { $0 = true }
    return true
  }

  private static func isTransient(_ error: any Error) -> Bool {
    if case QueryError.tooEarly = error { return true }
    return cause(of: error) == .log(.notLeader)
  }

  /// Applies the changes that other nodes make, from the time at which the topic is known to exist until the task is cancelled. While
  /// the tables fail, revocations still take effect.
  package func follow() async {
    if features.isInCluster {
      while !canOpenTables {
        if let log = tables.started()?.engine.log, let topic = try? AccessDomain().topic, !log.hasTopic(topic)
        {
          for await _ in log.topicChanges() where log.hasTopic(topic) { break }
        }
        do { try await features.context.time.sleep(for: Self.topicInterval) } catch { return }
      }
    } else {
      for await _ in topicFound.stream { break }
    }
    var lastCause: String?
    while !Task.isCancelled {
      do {
        while var changes = try await load()?.changes {
          if lastCause.take() != nil { health.state = .ready }
          _ = try await changes.nextAppended()
        }
      } catch EngineError.log(.notLeader) {
        logger.debug("waiting for the leader to prepare the tables of the principals")
      } catch {
        if Task.isCancelled { return }
        if lastCause != "\(error)" { logger.warning("reading principals failed", ["cause": .error(error)]) }
        lastCause = "\(error)"
        health.state = .degraded(reason: "\(AccessDomain.topicText) cannot be read: \(error)")
      }
      do { try await features.context.time.sleep(for: Self.retryInterval) } catch { return }
    }
  }

  private var canOpenTables: Bool {
    guard let domain = try? AccessDomain() else { return false }
    return tables.started()?.canOpen(domain) == true
  }

  package func startFollowing() { topicFound.continuation.yield() }

  /// Returns nil while the topic does not exist.
  private func load() async throws -> Loaded? {
    await mutex.lock()
    defer { mutex.unlock() }
    let loaded: Loaded?
    do { loaded = try await read() } catch {
      loadedThrough.withLock { $0 = nil }
      if Self.cause(of: error)?.hidesEvents == true { removeAll() }
      throw error
    }
    let stored = loaded?.principals ?? []
    var key = knownKey.withLock { $0 }
    do { if key == nil && !stored.isEmpty { key = try await readKey() } } catch {
      // A revocation must hold even so.
      logger.error("reading the access key failed", ["cause": .error(error)])
    }
    let principals = stored.map { effectivePrincipal(of: $0, key) }
    rules.principals.replace(.log, with: principals)
    let end = loaded?.end
    loadedThrough.withLock { $0 = end }
    rules.owners.setRead(.principals, true)
    warn(ofLocked: Set(principals.filter { $0.token == nil }.map(\.name)))
    return loaded
  }

  /// The principal with its secrets, and without the topics that its grantor could not grant now.
  private func effectivePrincipal(of stored: StoredPrincipal, _ key: AccessKey?) -> Principal {
    var principal = key?.unlock(stored) ?? stored.principal
    principal.changedAtMs = stored.addedAt
    let suspended = stored.suspendedTopics(under: rules.reserved)
    principal.topics?.removeAll(where: suspended.contains)
    if !suspended.isEmpty && !rules.principals.all.contains(principal) {
      logger.warning(
        "topics of a principal are ignored, because they are reserved and its grantor did not have them",
        [
          "principal": .string(principal.name), "topics": .string(suspended.joined(separator: " ")),
          "hint": .string("if it should read them, revoke it and add it again on the node's machine"),
        ])
    }
    return principal
  }

  private func read() async throws -> Loaded? {
    let domain = try AccessDomain()
    let projections = try await tables.running()
    let events = projections.engine.log.events
    let partition = PartitionID(domain.topic, 0)
    guard try await events.contains(domain.topic) else { return nil }
    guard canOpenTables else { throw features.notLeader }
    startFollowing()
    // Tables that are still catching up may have a principal that was revoked long ago.
    let extent = try await events.extent(of: partition)
    let end = ConsistencyToken(partition, next: extent.end)
    // A limit of history has deleted events that this node has not seen, so only the tables can tell what they have revoked.
    if let seen = revokedThrough.withLock({ $0 }), seen.next < extent.first {
      removeAll()
      revokedThrough.withLock { $0 = nil }
    }
    return try await read(before: end, from: projections.open(domain))
  }

  /// Reads the principals from the tables. Those that the log has revoked since the last call are removed first, because the tables
  /// lack these events while their disk is full.
  private func read(before end: ConsistencyToken, from service: DomainService<AccessDomain>) async throws
    -> Loaded
  {
    var feed = try service.events(from: revokedThrough.withLock { $0 } ?? end)
    var isComplete = false
    defer { if !isComplete && !Task.isCancelled { removeAll() } }
    // A changed principal stays until the tables give its replacement, so its clients are not refused in between.
    var outdated: Set<String> = []
    defer { for name in outdated { remove(name) } }
    do {
      while feed.position.next < end.next {
        for event in try await feed.nextAppended() {
          switch event {
          case .added(let added): outdated.insert(added.name)
          case .revoked(let revoked): remove(revoked.name)
          }
        }
      }
      revokedThrough.withLock { $0 = end }
      isComplete = true
    } catch {
      // A reader passes older batches on its way to an offset. Damage there hides nothing if the tables have all events.
      guard case .log(.damaged) = error else { throw error }
    }
    let stored = try await service.read(atLeast: end) { tables throws(DatabaseError) in
      try await StoredPrincipal.all(in: tables)
    }
    let loaded: Loaded = (stored, end.next, try service.events(from: end))
    revokedThrough.withLock { $0 = end }
    isComplete = true
    outdated = []
    return loaded
  }

  /// For events that this node cannot get, since they may have revoked any principal.
  private func removeAll() {
    rules.owners.setRead(.principals, false)
    rules.principals.replace(.log, with: [])
  }

  private func remove(_ name: String) {
    rules.principals.replace(.log, with: rules.principals.all.filter { $0.source == .log && $0.name != name })
  }

  /// Degraded while principals are locked out for lack of their key.
  package var keyHealth: HealthState {
    let names = locked.withLock { $0 }
    guard let first = names.min() else { return .ready }
    return .degraded(
      reason:
        "the principal \(first) (\(names.count) in all) cannot use SCRAM or files, because \(keyPath) is missing, "
        + "damaged or replaced: \(Self.keyAdvice)")
  }

  private func warn(ofLocked names: Set<String>) {
    let new = names.subtracting(locked.withLock { exchange(&$0, with: names) })
    guard !new.isEmpty else { return }
    logger.warning(
      "principals cannot use SCRAM or files, because their access key is missing",
      [
        "principals": .string(new.sorted().joined(separator: " ")), "path": .describing(keyPath),
        "hint": .string(Self.keyAdvice),
      ])
  }

  // MARK: The key

  private var keyPath: FilePath { features.context.data / Self.keyFileName }

  /// Takes up the keys that were added to the file.
  package func reloadKey() async throws {
    do {
      await mutex.lock()
      defer { mutex.unlock() }
      _ = try await readKey()
    }
    // A principal may have arrived before its key.
    if !locked.withLock({ $0.isEmpty }) { try await refresh() }
  }

  /// Nil if the file does not exist.
  private func readKey() async throws -> AccessKey? {
    let text = try await features.context.fileSystem.perform(.read, keyPath) {
      [keyPath] files throws(FileError) in
      try files.exists(keyPath) ? try files.contents(of: keyPath, bytesMaximum: 64 << 10) : nil
    }
    guard let text else { return nil }
    guard let bytes = Self.key(inFile: text) else {
      throw CommandFailure(
        .data, "\(keyPath) does not contain \(AccessKey.byteCount) bytes in hexadecimal",
        hint: features.isInCluster
          ? "restart the node, which restores it from its copy"
          : "restore it from a backup; or revoke all principals, and add them again")
    }
    return adoptKey(bytes)
  }

  private static func key(inFile text: ByteBuffer) -> ByteBuffer? {
    guard let digits = String(validating: text),
      let bytes = try? Hex.decode(digits.filter { !$0.isWhitespace })
    else { return nil }
    return !bytes.isEmpty && bytes.count.isMultiple(of: AccessKey.byteCount) ? bytes : nil
  }

  /// Returns the name of a principal whose secret cannot be derived from a key file, which is nil if it is missing.
  package func firstLocked(byKeyFile text: ByteBuffer?) async throws -> String? {
    let key = text.flatMap(Self.key(inFile:)).map { AccessKey(SecretBytes(copying: $0.readable)) }
    return try await refresh().first { key?.unlock($0) == nil }?.principal.name
  }

  /// The key is durable before the first event that depends on it.
  private func readOrCreateKey() async throws -> AccessKey {
    // The nodes of a cluster must keep the same key.
    let isReplaceable = try await refresh().isEmpty && !features.isInCluster
    await mutex.lock()
    defer { mutex.unlock() }
    do {
      if let key = try await readKey() { return key }
    } catch is CommandFailure where isReplaceable {
      let aside = keyPath.parent / "\(Self.keyFileName).damaged"
      try await features.context.fileSystem.perform(.rename, keyPath) { [keyPath] files throws(FileError) in
        try files.renameDurably(keyPath, to: aside)
      }
      logger.warning("damaged access key set aside", ["path": .describing(aside)])
    }
    let bytes = SecureRandom.bytes(count: AccessKey.byteCount)
    try await features.context.fileSystem.replace(atomically: keyPath, with: Self.keyFile(of: bytes))
    return adoptKey(bytes)
  }

  /// Creates the key of a stopped node, unless it has one.
  package static func createKey(in data: FilePath) throws {
    let files = LocalFileSystem()
    let path = data / keyFileName
    if try files.exists(path) { return }
    try files.replace(atomically: path, with: keyFile(of: SecureRandom.bytes(count: AccessKey.byteCount)))
  }

  private static func keyFile(of key: ByteBuffer) -> ByteBuffer {
    ByteBuffer(Hex.encode(key.readable) + "\n")
  }

  private func adoptKey(_ bytes: ByteBuffer) -> AccessKey {
    let key = AccessKey(SecretBytes(copying: bytes.readable))
    knownKey.withLock { $0 = key }
    return key
  }
}
