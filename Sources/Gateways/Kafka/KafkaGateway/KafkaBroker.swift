import Core
public import EventLog
import KafkaProtocol
public import Observability
public import Runtime

/// The calls of the Kafka protocol on an event log, for all connections.
public final class KafkaBroker: Sendable {
  public struct Configuration: Sendable {
    /// Topics that clients name and that do not exist are created.
    public var createsTopics = true
    /// Limit of the memory for consumer groups, their offsets and transactional IDs.
    public var coordinatorMemoryMaximum = 256 << 20

    public init() {}
  }

  let configuration: Configuration
  let log: EventLog
  /// Nil on a node that is not part of one.
  let cluster: (any KafkaCluster)?
  let groups: GroupCoordinator
  let transactions: TransactionCoordinator
  let authenticator: KafkaAuthenticator
  let time: any TimeSource
  let logger: Logger
  private let hasLoaded = LockedValue(false)

  /// Creates a broker that serves no groups, transactions or producers until `loadCoordinators` has returned.
  public init(
    _ configuration: Configuration, log: EventLog, cluster: (any KafkaCluster)?,
    authenticator: KafkaAuthenticator, on group: EventLoopGroup, time: some TimeSource, logger: Logger
  ) {
    self.configuration = configuration
    self.log = log
    self.cluster = cluster
    self.authenticator = authenticator
    self.time = time
    self.logger = logger
    let memory = CoordinatorMemory(bytesMaximum: configuration.coordinatorMemoryMaximum, logger: logger)
    let owners = authenticator.access.owners
    groups = GroupCoordinator(
      log, ClassicGroup.Limits(), memory, owners, on: group, time: time, logger: logger)
    transactions = TransactionCoordinator(log, groups, memory, owners, on: group, time: time, logger: logger)
  }

  /// Reads the groups, offsets and transactions of a log that accepts appends. It can be repeated after an error.
  public func loadCoordinators() async throws(LogError) {
    try await groups.open()
    try await transactions.open()
    hasLoaded.withLock { $0 = true }
  }

  var hasCoordinators: Bool { hasLoaded.withLock { $0 } }

  /// Unique for each log, and the same for all its copies. Nil until the first leader has loaded its coordinators.
  var clusterID: String? {
    groups.storage.topic.id.map { uuid in
      var id = ByteBuffer(capacity: 16)
      uuid.append(to: &id)
      return Base64.url.encode(id.readable)
    }
  }

  /// Starts the timers of the loaded coordinators.
  public func start() {
    groups.start()
    transactions.start()
  }

  /// Ends the coordinators' tasks. Requests that wait for a group end with their connections.
  public func stop() {
    groups.stop()
    transactions.stop()
  }
}

/// The context of a call: its version, its declared operations and the client.
struct CallContext {
  let version: Int16
  let operations: CallOperations
  let session: ClientSession

  var rights: LogAccess.Rights { session.rights }
}
