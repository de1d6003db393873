import Backup
import CommandLine
import Damage
import DeclaredProjections
import Disk
package import EventLog
package import Features
import KafkaLog
import Membership
import Observability
import Runtime

/// The event log in the data directory. It scrubs the log, and reports the health of the partitions.
package struct LogFeature: NodeFeature {
  package static let name = "log"

  private var configuration: EventLog.Configuration
  private let reserved: ReservedNames
  private let scrub: LogScrubConfiguration
  private let cluster: ClusterDirectory?
  private let engine: any ReplicationEngine

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = EventLog.Configuration(path: node.logDirectories.log)
    configuration.completeTopics = Features.completeTopics
    configuration.partitionedTopics = Features.partitionedTopics
    configuration.dependents = DeclarationHistory.dependents
    configuration.maintenanceInterval = node.eventLog.maintenanceInterval
    configuration.openFilesMaximum = context.loops.descriptors.log
    configuration.topicDefaults = try node.defaultTopicSettings()
    engine = node.engine
    engine.configure(&configuration)
    let logger = context.logger("log")
    configuration.remote = engine.remoteRecords(logger: logger)
    if !node.eventLog.kafka.externalTopics.isEmpty {
      let kafka =
        configuration.remote as? KafkaRecords ?? KafkaRecords(node.eventLog.kafka.log(logger: logger))
      configuration.remote = kafka
      configuration.externalTopics = kafka.externalTopics
    }
    configuration.backup = node.backup.records(logger: logger)
    reserved = node.reservedNames
    scrub = node.eventLog.scrub
    cluster = node.isInCluster ? ClusterDirectory(in: node.dataPath) : nil
  }

  package func start(_ scope: FeatureScope) async throws -> EventLog {
    let logger = scope.logger
    var configuration = configuration
    if let cluster {
      guard scope.isServing else {
        throw CommandFailure(
          .unavailable, "the log belongs to a cluster, so only a running node can change it",
          hint: "start the node, or run the command on another one")
      }
      try await scope.loops.pool.perform { try cluster.prepareLog(logger: logger) }
      configuration.isReplicated = true
      configuration.memory = try await scope.loops.pool.perform { [engine] in engine.logMemory(logger: logger)
      }
      configuration.isOnlyCopy = try await scope.loops.pool.perform { try !cluster.hasOtherCopy() }
    }
    // Only a serving node replaces this state later.
    if scope.isServing {
      configuration.onOpening = { [health = scope.health] in
        health.state = .notReady(reason: "opening partition \($0) of \($1)")
      }
    }
    let log = try await open(configuration, scope)
    scope.onStop { deadline in
      await log.recordLastMoment()
      do {
        try await log.close(by: deadline)
        logger.info("event log closed")
      } catch {
        // The next start recovers the log.
        logger.error("closing event log failed", ["cause": .error(error)])
      }
    }
    // A crash leaves these copies of tables behind, where erased rows would stay.
    try await scope.loops.pool.perform { [data = scope.data, files = LocalFileSystem()] in
      for name in try files.list(data).map(\.name) where name == ".tmp-past" || name.hasPrefix(".tmp-backup-")
      {
        try files.removeTree(data / name)
      }
    }
    // In a cluster, the replicator lets the log heal. Here, tables must not meet the damage that the opening has found.
    let heals = cluster == nil && configuration.backup != nil
    if heals { await log.heal() }
    let damage = await DamageKeeper(beside: log, scope)
    // A command changes nothing but what it was asked to, and its configuration need not be the node's.
    guard scope.isServing else { return log }
    for topic in configuration.externalTopics.values {
      scope.spawn { await topic.watch() }
    }
    if heals { scope.every(.seconds(1), "log-healing") { await log.heal() } }
    // A follower's copy may show an import that its leader is still working on, or has finished since.
    try await scope.whenLeading { try UnfinishedImport.requireNone(in: log, reserved: reserved) }
    for found in log.consumers.compactMap(UnfinishedImport.init) {
      logger.warning(
        "import is not finished", ["topic": .string(found.topic.text), "hint": .string(found.remedy)])
    }
    try await scope.whenLeading { try await log.restoreCompleteTopics() }
    let hasAmpleSpace = LockedValue(false)
    let enforceQuota: @Sendable () async throws -> Void = { [reserved, checks = scope.context.checks] in
      let isAmple = try await checks.perform { try log.enforceQuota(exempt: reserved) }
      hasAmpleSpace.withLock { $0 = isAmple }
    }
    try await enforceQuota()
    scope.every(TopicQuota.interval, "topic-quota", isIdle: hasAmpleSpace.withLock { $0 }, enforceQuota)
    try await recordMoments(of: log, scope)
    if scrub.rate > 0 {
      let control = ScrubControl(bytesPerSecond: scrub.rate, time: scope.time)
      scope.context.provide(control)
      scope.run { await LogScrubber.run(log, control: control, interval: scrub.interval) }
    }
    scope.health.state = Self.health(of: log, damage)
    let watchdog = WriteWatchdog(log)
    scope.reportHealth {
      guard let stall = watchdog.check() else { return Self.health(of: log, damage) }
      return .notReady(
        reason: "a write to \(log.path) has not returned for \(stall.components.seconds) s; check the disk")
    }
    logger.info(
      "event log opened", ["path": .string(configuration.path.string), "topics": .int(log.topics.count)])
    return log
  }

  private func recordMoments(of log: EventLog, _ scope: FeatureScope) async throws {
    try await scope.whenLeading {
      do { try await log.recordMoment() } catch {
        // A full disk must not keep the node from starting, and the job tries again.
        scope.logger.warning("recording a moment failed", ["cause": .error(error)])
      }
    }
    let pause = configuration.backup == nil ? .zero : LogShipper.interval
    scope.monitor {
      await PeriodicJob("log-moments", every: EventLog.momentInterval, time: scope.time).run(
        logger: scope.logger
      ) {
        // The shipper of a backup records a cut in each of its rounds.
        if log.acceptsAppends && !scope.isStopping { try await log.recordMoment(after: pause) }
      }
    }
  }

  /// A leader restarts at once when its disk fails, so a node of a cluster waits until a passing error is over.
  private func open(_ configuration: EventLog.Configuration, _ scope: FeatureScope) async throws -> EventLog {
    while true {
      do {
        return try await EventLog.open(
          configuration, files: LocalFileSystem(), pool: scope.loops.pool, time: scope.time,
          logger: scope.logger,
          registry: scope.metrics)
      } catch {
        guard cluster != nil, case .file(let cause) = error, cause.number == .inputOutput else { throw error }
        scope.logger.error("opening the event log failed, trying again", ["cause": .error(cause)])
        scope.health.state = .notReady(reason: cause.description)
        try await scope.time.sleep(for: .seconds(1))
      }
    }
  }

  // MARK: Health

  private static func health(of log: EventLog, _ damage: DamageKeeper) -> HealthState {
    // It is read first, since a finding is made before its partition counts as checked.
    let unchecked = damage.uncheckedPartition
    let states = log.partitions.map { health(of: $0, heals: log.replica != nil) }.filter { $0 != .ready }
    if states.isEmpty, let unchecked {
      return .degraded(reason: "\(unchecked) was damaged before the start, and is being read again")
    }
    if states.isEmpty, let refusal = log.quota.refusal { return .degraded(reason: refusal) }
    guard case .degraded(let reason) = states.max(), states.count > 1 else { return states.max() ?? .ready }
    return .degraded(reason: "\(reason); \(states.count) partitions are damaged in all")
  }

  /// A lack of space or descriptors resolves itself, while any other failed write requires a restart, except on a follower. A restart does
  /// not repair damage, and the node goes on serving unless the damaged partition is one that it writes itself.
  private static func health(of partition: Partition, heals: Bool) -> HealthState {
    let topic = partition.id.topic
    switch partition.status {
    case .open: return partition.damage.map { .degraded(reason: $0.description) } ?? .ready
    case .stopped(let error) where partition.openingFailure == nil:
      if case .stopped(_, let cause) = error, cause.isOutOfResources || heals && partition.leaderEpoch == nil
      {
        // No client waits for the cuts.
        return topic == .moments && !heals
          ? .degraded(reason: error.description) : .notReady(reason: error.description)
      }
      return .failed(reason: error.description)
    case .stopped(let error), .readOnly(let error):
      let isNeeded =
        topic.isInternal || Features.completeTopics.contains(topic.text) || partition.damage == nil
      return isNeeded ? .notReady(reason: error.description) : .degraded(reason: error.description)
    }
  }
}
