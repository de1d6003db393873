import Core
import KafkaProtocol
public import Log
public import Observability
public import Runtime

/// The calls of the Kafka protocol on an event log, for all connections.
public final class KafkaBroker: Sendable {
  public struct Configuration: Sendable {
    /// Topics that clients name and that do not exist are created.
    public var createsTopics = true
    /// Partitions of topics that are created without a number; nil for the log's default.
    public var defaultPartitions: Int?
    /// Limit of the memory for consumer groups, their offsets and transactional IDs.
    public var coordinatorMemoryMaximum = 256 << 20

    public init() {}
  }

  /// The id of the only broker of a node.
  static let nodeID: Int32 = 1

  let configuration: Configuration
  let log: EventLog
  let groups: GroupCoordinator
  let transactions: TransactionCoordinator
  let authenticator: KafkaAuthenticator
  let time: any TimeSource
  let logger: Logger
  /// Unique for each log.
  let clusterID: String

  /// Opens the committed offsets and the consumer groups of the log.
  public init(
    _ configuration: Configuration, log: EventLog, authenticator: KafkaAuthenticator,
    on group: EventLoopGroup,
    time: some TimeSource, logger: Logger
  ) async throws(LogError) {
    self.configuration = configuration
    self.log = log
    self.authenticator = authenticator
    self.time = time
    self.logger = logger
    let memory = CoordinatorMemory(bytesMaximum: configuration.coordinatorMemoryMaximum, logger: logger)
    let owners = authenticator.access.owners
    groups = try await GroupCoordinator(
      log, ClassicGroup.Limits(), memory, owners, on: group, time: time, logger: logger)
    transactions = try await TransactionCoordinator(
      log, groups, memory, owners, on: group, time: time, logger: logger)
    var id = ByteBuffer(capacity: 16)
    groups.storage.topic.id.append(to: &id)
    clusterID = Base64.url.encode(id.readable)
  }

  /// Starts the coordinators' timers.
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
