import Backup
import CommandLine
import DeclaredProjections
package import Disk
package import EventLog
import Features
import Membership
package import Observability
package import Runtime

/// The locked data directory of this process. The lock prevents two nodes from writing the same log.
package struct DataDirectory: ~Copyable, Sendable {
  package let path: FilePath
  /// True if this process created the directory.
  package let isNew: Bool
  private let lock: FileLock

  /// The lock file contains the process that holds the lock, for people.
  package static let lockName = "lock"
  package static let logDirectoryName = ClusterDirectory.logName

  /// Creates the directory if it is missing and takes the lock. Throws `FileError.locked` with the lock's holder.
  package init(_ files: some FileSystem, at path: FilePath, time: some TimeSource) throws(FileError) {
    let exists = try files.exists(path)
    try files.createDirectories(path)
    lock = try FileLock(files, at: path / Self.lockName, as: .current(time: time))
    isNew = !exists
    self.path = path
  }

  package consuming func release() throws {
    try lock.release()
  }

  /// Holds the lock of a data directory while `body` runs.
  package static func withLock<Result: Sendable>(of path: FilePath?, _ body: () async throws -> Result)
    async throws
    -> Result
  {
    guard let path else { return try await body() }
    try requireNodeUser(of: path)
    try RestoreTarget.requireFinished(path)
    try LogDirectories(data: path).requireOwnFormat()
    let lock = HeldLock(try DataDirectory(LocalFileSystem(), at: path, time: SystemTime()))
    return try await withCleanup(body) { try lock.release() }
  }
}

/// Boxes the noncopyable directory, which closures cannot return or capture.
private final class HeldLock {
  private var directory: DataDirectory?

  init(_ directory: consuming DataDirectory) { self.directory = consume directory }

  func release() throws {
    guard let directory = directory.take() else { return }
    try directory.release()
  }
}

/// The directory of an event log, and the data directory around it if the log belongs to a node.
package struct LogDirectories: Sendable {
  package let log: FilePath
  package let data: FilePath?
  fileprivate var engine: (any ReplicationEngine)?

  /// The log of a node.
  package init(data: FilePath) {
    log = data / DataDirectory.logDirectoryName
    self.data = data
  }

  /// A log that belongs to no node. Throws if the log has another format.
  package init(log: FilePath) throws {
    self.log = log
    data = nil
    try requireOwnFormat()
  }

  /// Throws if a program with another format has written the directory. Call it before anything is written, even a lock.
  package func requireOwnFormat() throws {
    let own = PartitionManifest.version
    guard let found = PartitionManifest.version(ofLog: log, files: LocalFileSystem()),
      !PartitionManifest.readableVersions.contains(found)
    else {
      return
    }
    throw CommandFailure(
      .data,
      "\(data ?? log) was written by \(found < own ? "an older" : "a newer") version of Varve: it has format \(found), "
        + "and this program reads the formats \(PartitionManifest.readableVersions.lowerBound) to \(own)",
      hint: "nothing was changed; use the program that wrote the directory, or name another directory")
  }

  package static let creationHint =
    "name the node's data directory with --data, such as /var/lib/varve for the Debian package; "
    + "to start a new log, use `varve log topic create`"

  /// Throws if there is no log.
  package func requireLog(hint: String = LogDirectories.creationHint) throws {
    if try LocalFileSystem().exists(log) { return }
    throw CommandFailure(.data, "there is no log at \(log)", hint: hint)
  }

  /// Opens the log for reading, which needs no lock and works beside a running node.
  ///
  /// - Parameter open: the log, if this process has it open.
  package func openForReading(beside open: EventLog? = nil, hint: String = LogDirectories.creationHint) throws
    -> LogDirectory
  {
    if let open { return LogDirectory(of: open) }
    try requireLog(hint: hint)
    try requireOwnFormat()
    var directory = try LogDirectory(path: log, files: LocalFileSystem())
    directory.remote = engine?.remoteRecords(logger: .disabled)
    return directory
  }

  /// The partitions whose older records are only in a Kafka cluster.
  package func partialPartitions() throws -> [PartitionID] {
    guard let data, try ClusterDirectory(in: data).isOnKafka else { return [] }
    return try LogDirectory.partialPartitions(at: log, files: LocalFileSystem())
  }

  /// Throws if going on with this log alone would lose the records that only a Kafka cluster has.
  package func requireWhole() throws {
    guard let partition = try partialPartitions().first else { return }
    throw CommandFailure(
      .data,
      "this node has only the newest records of \(partition), because its log is a cache of the Kafka cluster",
      hint: "`varve log migrate from-kafka` fetches the others; if that cluster is lost, use a node with "
        + "event_log.kafka.cache: 0, or `varve recover --from-backup`")
  }
}

/// An event log that this process has locked but that no node runs on: for commands, and for volume servers.
package enum WritableLog {
  private static let poolThreads = 2
  private static let poolQueue = 64

  /// Locks and opens the log, runs `body`, and closes the log.
  ///
  /// - Parameter mayCreate: creates a missing log; otherwise that is an error.
  package static func with<Result: Sendable>(
    _ directories: LogDirectories, mayCreate: Bool, logger: Logger = .disabled,
    _ body: (EventLog) async throws -> Result
  ) async throws -> Result {
    if !mayCreate { try directories.requireLog() }
    // Like a node, lock the data directory before the log, so that errors name the same lock.
    return try await DataDirectory.withLock(of: directories.data) {
      let pool = try BlockingPool(name: "log-pool", threads: poolThreads, queueLimit: poolQueue)
      return try await withCleanup {
        var configuration = EventLog.Configuration(path: directories.log)
        if directories.data != nil { configuration.completeTopics = Features.completeTopics }
        configuration.dependents = DeclarationHistory.dependents
        configuration.partitionedTopics = Features.partitionedTopics
        let log = try await EventLog.open(configuration, files: LocalFileSystem(), pool: pool, logger: logger)
        return try await withCleanup {
          try await body(log)
        } cleanup: {
          await log.recordLastMoment()
          try await log.close()
        }
      } cleanup: {
        await pool.shutdown()
      }
    }
  }
}

extension NodeConfiguration {
  package var logDirectories: LogDirectories {
    var directories = LogDirectories(data: dataPath)
    directories.engine = engine
    return directories
  }
}
