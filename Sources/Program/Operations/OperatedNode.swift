import AccessService
package import AdminGateway
import CommandLine
import Core
package import Disk
package import EventLog
package import Features
import JSON
import Membership
package import Node
package import Observability
package import Runtime
import Topology

package typealias NodeOperation<Request: Codable & Sendable, Response: Codable & Sendable> = AdminOperation<
  OperatedNode, Request, Response
>
package typealias AnyNodeOperation = any AnyAdminOperation<OperatedNode>
package typealias NodeCall = OperationCall<OperatedNode>

/// The node that an operation works on: the running one, or the data directory of a stopped one in the process of a command.
///
/// The work of an operation is the same in both cases. In a command, the lock is taken and each feature is started when the work first
/// asks for it, so a read takes no lock, and an invalid request creates nothing.
package final class OperatedNode: Sendable {
  package let configuration: NodeConfiguration
  /// Runs connections. Its pool is for blocking calls.
  package let loop: EventLoop
  /// The features of the running node; nil in a command.
  package let serving: Features?
  let separateLog: SeparateLog?
  let startedAt = SystemTime().wall
  /// Set in the process of a volume server.
  package let localVolumes = LockedValue<LocalVolumes?>(nil)
  let oldestRecords = OldestRecords()
  let topicIndex = LockedValue<TopicIndex?>(nil)
  private let locked = LockedValue<Features?>(nil)
  private let openLog = LockedValue<EventLog?>(nil)
  /// The audit entries of a command that has not opened the log yet.
  private let pendingEntries = LockedValue<[AuditEntry]>([])
  private let mutex = AsyncMutex()
  /// Started by the first read of records.
  private let recordPool = LockedValue<BlockingPool?>(nil)
  private let nextFilterTurn = LockedValue(MonotonicInstant(nanoseconds: 0))
  private let filterTurns = AsyncSemaphore(permits: 1)
  private static let recordThreads = 4

  package init(
    _ configuration: NodeConfiguration, on loop: EventLoop, serving: Features? = nil,
    separateLog: SeparateLog? = nil
  ) {
    self.separateLog = separateLog
    self.configuration = configuration
    self.loop = loop
    self.serving = serving
  }

  /// Returns the features. A command creates the data directory if it is missing and locks it, but opens nothing in it.
  package func features() async throws -> Features {
    if let serving { return serving }
    await mutex.lock()
    defer { mutex.unlock() }
    let features = try locked.withLock { $0 } ?? Features(lockingForCommand: configuration)
    locked.withLock { $0 = features }
    return features
  }

  /// The features, unless a command would have to take the lock for them.
  var presentFeatures: Features? { serving ?? locked.withLock { $0 } }

  /// Returns the node's own log, open for writing.
  ///
  /// - Parameter mayCreate: creates a missing log; otherwise that is an error.
  package func log(mayCreate: Bool = false) async throws -> EventLog {
    if let log = openLog.withLock({ $0 }) { return log }
    if serving == nil {
      let directories = configuration.logDirectories
      if !mayCreate && !configuration.isOnKafka {
        try directories.requireLog()
      }
    }
    let log = try await features().running(LogFeature.self)
    openLog.withLock { $0 = log }
    // The owner's change goes on without the audit, for instance to free space. The entry for its end then reports the error.
    try? await flushAudit(to: log)
    return log
  }

  /// Returns the running value of a feature. Throws if it is off, or is waiting for something.
  package func running<Needed: Feature>(_ feature: Needed.Type) async throws -> Needed.Running {
    if serving == nil, let notLeader { throw notLeader }
    let log = try await log()
    if serving == nil { try UnfinishedImport.requireNone(in: log, reserved: configuration.reservedNames) }
    return try await features().running(feature)
  }

  /// Opens the files of the node's own log for reading, which needs no lock. Use them in `blocking`.
  package func logDirectory() throws -> LogDirectory {
    try configuration.logDirectories.openForReading(beside: startedLog)
  }

  /// The node's own log, if this process has opened it.
  package var startedLog: EventLog? { presentFeatures?.started(LogFeature.self) }

  /// The refusal of changes to the log if the node is part of a cluster and does not lead it; otherwise nil.
  var notLeader: CommandFailure? {
    guard let serving else { return configuration.isInCluster ? .stoppedNodeOfCluster : nil }
    return serving.isLeading ? nil : serving.notLeader
  }

  /// Runs a blocking call on a thread of the pool.
  package func blocking<Output: Sendable>(_ body: @escaping @Sendable () throws -> Output) async throws
    -> Output
  {
    try await loop.pool.perform(body)
  }

  /// Runs a call that decodes or searches records. Clients decide what that costs, so it shares no threads with the log.
  func readingRecords<Output: Sendable>(_ body: @escaping @Sendable () throws -> Output) async throws
    -> Output
  {
    let pool = try recordPool.withLock { started throws -> BlockingPool in
      let pool = try started ?? BlockingPool(name: "records", threads: Self.recordThreads, queueLimit: 0)
      started = pool
      return pool
    }
    // The limits on reads, searches and connections bound the callers that wait.
    return try await pool.perform(body)
  }

  /// Like `readingRecords`, for a slice of a filtered read. Such a read may send nothing, so its client does not slow it down. The slices
  /// take turns, and each is followed by a pause of its own length, so all of them together get at most half a core.
  func filteringRecords<Output: Sendable>(_ body: @escaping @Sendable () throws -> Output) async throws
    -> Output
  {
    try await filterTurns.acquire()
    defer { filterTurns.release() }
    let time = SystemTime()
    // The next slice takes the pause, so that a client cannot skip the pause by leaving.
    let pause = nextFilterTurn.withLock { $0 }.since(time.monotonic)
    if pause > .zero { try await time.sleep(for: pause) }
    let start = time.monotonic
    defer { nextFilterTurn.withLock { $0 = time.monotonic.advanced(by: time.monotonic.since(start)) } }
    return try await readingRecords(body)
  }

  /// The absolute path of the data directory.
  package var dataPath: FilePath {
    ConfigurationSources.absolute(configuration.data, in: ConfigurationSources.workingDirectory)
  }

  /// Stops what a command has started, and releases the lock.
  package func close() async throws { try await locked.withLock { $0.take() }?.close() }

  /// Throws if a principal or session may have been revoked without this node of a cluster knowing it, as when it has stopped copying the log.
  /// Descriptions are exempt, because they are needed most while there is no leader.
  func confirm(_ caller: AdminGateway.Caller, for route: OperationRoute) async throws {
    guard let serving, serving.isInCluster, route.right != .describe else { return }
    let active = caller.session as? ActiveSession
    guard caller.rights?.principal?.source == .log || active.map({ $0.store.needsLog($0.session) }) == true
    else { return }
    try await serving.running(AccessFeature.self).confirm()
    try await active?.store.catchUp()
    if caller.isRevoked { throw CommandFailure(.permission, "the access of \(caller.name) has been revoked") }
  }

  // MARK: Audit

  /// Records an entry durably. In a command it waits until the work opens the log, which it does before it changes anything.
  ///
  /// A follower logs the entry and passes it to the leader. It goes on without one, since its operator then needs it most.
  package func audit(_ entry: AuditEntry) async throws {
    if notLeader != nil {
      serving?.context.logger("admin").info(
        "operation on a follower",
        [
          "operation": .string(entry.operation), "subject": .string(entry.subject),
          "outcome": .string(entry.outcome.rawValue), "actor": .string(entry.actor),
          "address": .string(entry.address), "request_id": .string(entry.requestID),
        ])
      guard let serving, let replication = serving.started(ReplicationFeature.self) else { return }
      do { try await replication?.control.audit(ByteBuffer(JSONValue(encoding: entry).text())) } catch {
        serving.context.logger("admin").warning(
          "operation not audited", ["request_id": .string(entry.requestID), "cause": .error(error)])
      }
      return
    }
    if serving != nil { return try await AuditTopic.append(entry, to: try await log()) }
    pendingEntries.withLock { $0.append(entry) }
    if let log = openLog.withLock({ $0 }) { try await flushAudit(to: log) }
  }

  private func flushAudit(to log: EventLog) async throws {
    // A log that only commands have used belongs to no node yet, and gets no topics that nobody has asked for. A volume
    // server's log gets the audit with the first request that has a token.
    let own = [AuditTopic.text, TopologyDomain.topicText]
    let isRemote = pendingEntries.withLock { $0.contains { $0.right != OperationRight.owner.rawValue } }
    guard isRemote || log.topics.contains(where: { own.contains($0.name.text) }) else { return }
    for entry in pendingEntries.withLock({ exchange(&$0, with: []) }) {
      try await AuditTopic.append(entry, to: log)
    }
  }
}

extension OperationCall where Host == OperatedNode {
  /// Like `write`, for work that has a thread of its own. It blocks the thread while the client is slow.
  func writeBlocking(_ lines: ByteBuffer) throws {
    let failure = LockedValue<(any Error)?>(nil)
    let sent = ThreadSemaphore()
    node.loop.spawn {
      do { try await write(lines) } catch { failure.withLock { $0 = error } }
      sent.signal()
    }
    sent.wait()
    if let error = failure.withLock({ $0 }) { throw error }
  }
}

extension AdminAPI {
  package convenience init(for node: OperatedNode, logger: Logger, health: HealthComponent? = nil) {
    self.init(
      on: node.loop, time: node.loop.time, logger: logger, health: health,
      auditsReads: node.serving != nil && node.configuration.console.audit == .all, confirm: node.confirm
    ) {
      entry in
      try await node.audit(entry)
    } describe: { error in
      let failure = CommandFailure(describing: error)
      return failure?.reason == CommandFailure.noLeaderReason ? node.notLeader ?? failure : failure
    }
  }
}
