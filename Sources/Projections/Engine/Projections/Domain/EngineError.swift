public import Database
public import Disk
public import EventLog
public import Runtime

/// An error of the projection engine.
public enum EngineError: FileErrorWrapper, Equatable, Sendable {
  case database(DatabaseError)
  case log(LogError)
  case migration(MigrationError)
  case thread(NetworkError)
  case file(FileError)
  case event(EventError)
  /// A projection has stopped at an event that it cannot apply.
  case stopped(ProjectionFailure)
  /// The tables contain events that the log does not: they belong to another log, or the log lost its end.
  case ahead(PartitionID, tables: LogOffset, log: LogOffset)
  /// The tables contain events that the log has not synced yet, as those of release 0.1.0 may. No durable
  /// event is missing from the log.
  case unsynced(PartitionID, tables: LogOffset, log: LogOffset)
  /// The log has lost events, and the projection's tables stay as they are until an operator decides.
  case lost(ProjectionName, EventLoss)
  /// The tables need events that the log has deleted, and no snapshot contains them.
  case behind(PartitionID, tables: LogOffset, log: LogOffset)
  /// The log no longer has the events for a point-in-time replay. The tables in use are not affected.
  case momentGone(reason: String)
  /// The first events of a topic are deleted, and the baseline that replaces them is incomplete.
  case baseline(TopicName, reason: String)
  /// The baseline is intact, but this release cannot use it. The reason includes advice for the operator.
  case baselineVersion(ProjectionName, reason: String)
  /// The settings of a topic would keep tables from being rebuilt.
  case unsuitableTopic(TopicName, obstacles: [String])
  /// The current tables were built by another version of the projection.
  case otherVersion(ProjectionName, tables: Int, program: Int)
  /// The schema in PostgreSQL belongs to another log, or is in use by another node.
  case foreignSchema(location: String, reason: String)
  /// An invalid file in a read model's directory.
  case damagedCatalogue(path: FilePath, found: String)
  /// PostgreSQL read models have no snapshots; the server's backups replace them.
  case noSnapshots(ProjectionName)
  /// The projection, generation or snapshot does not exist.
  case unknown(kind: String, name: String)
  /// The generation is current, so it cannot be deleted.
  case inUse(Generation)
  case closed
}

extension EngineError {
  /// True if the disk of the log or of the tables is full.
  public var isOutOfSpace: Bool {
    switch self {
    case .log(.stopped(_, let cause)): cause.isOutOfSpace
    case .database(let error): error.isOutOfSpace
    default: false
    }
  }

  /// True if the tables are unreadable, which a rebuild cures.
  package var isDamageOfTables: Bool {
    switch self {
    case .database(.damaged), .migration(.database(.damaged)), .damagedCatalogue: true
    default: false
    }
  }

  /// True if the log may have events that this node cannot get. Unlike an outage, this condition does not
  /// resolve itself.
  public var hidesEvents: Bool {
    switch self {
    case .lost, .behind, .log(.notAllowed), .log(.damaged): true
    default: false
    }
  }

  var isBehindLog: Bool { if case .behind = self { true } else { false } }

  var isAheadOfLog: Bool { if case .ahead = self { true } else { false } }

  /// The error as it is reported by a point-in-time replay, where advice on restoring the tables would
  /// mislead.
  package var inMoment: EngineError {
    switch self {
    case .behind(let partition, _, let first), .log(.offsetOutOfRange(let partition, _, let first, _)):
      .momentGone(reason: "\(partition) starts at offset \(first)")
    default: self
    }
  }

  /// Maps an error of reading the log from the tables' position.
  package init(reading error: LogError) {
    if case .offsetOutOfRange(let partition, let requested, let first, let end) = error {
      self =
        requested < first
        ? .behind(partition, tables: requested, log: first) : .ahead(partition, tables: requested, log: end)
    } else {
      self = .log(error)
    }
  }
}

extension Error {
  package var engineError: EngineError {
    switch self {
    case let error as EngineError: error
    case let error as DatabaseError: .database(error)
    case let error as LogError: .log(error)
    case let error as MigrationError: .migration(error)
    case let error as FileError: .file(error)
    case let error as NetworkError: .thread(error)
    case let error as EventError: .event(error)
    case let failure as ProjectionFailure: .stopped(failure)
    case is CancellationError: .log(.cancelled)
    default: .database(.inconsistent(reason: "\(self)"))
    }
  }

  package var showsDamage: Bool { engineError.isDamageOfTables }
}

/// Like `withCleanup`, for work whose errors come from several layers below the engine.
func withEngineErrors<Output: Sendable>(
  _ body: () async throws -> Output, cleanup: () async throws -> Void = {}
) async throws(EngineError) -> Output {
  do { return try await withCleanup(body, cleanup: cleanup) } catch { throw error.engineError }
}

extension EngineError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .database(let error): "\(error)"
    case .log(let error): "\(error)"
    case .migration(let error): "\(error)"
    case .thread(let error): "\(error)"
    case .file(let error): "\(error)"
    case .event(let error): "\(error)"
    case .stopped(let failure):
      "stopped at \(failure); rebuild the tables with `varve replay`. If that stops there too, fix the program and restart, or give up the event for good with `varve projections skip`"
    case .ahead(let partition, let tables, let log):
      "the tables contain \(partition) up to offset \(tables), but the log ends at \(log): it has lost events, or is another one; restore the complete log, or give up those events with the option --accept-loss of `varve replay`"
    case .unsynced(let partition, let tables, let log):
      "the tables contain \(partition) up to offset \(tables), and the log is synced up to \(log) only: repeat the command when the node has synced it, and start the node if it is stopped"
    case .lost(let projection, let loss):
      "\(loss). The tables of \(projection) are left as they are. Restore the complete log, or give up the missing events: `varve replay --projection \(projection) --accept-loss` builds tables without them, and keeps the old ones"
    case .behind(let partition, let tables, let log):
      "the tables need \(partition) from offset \(tables), but the log starts at \(log): restore a snapshot, or try again if a limit of history has just deleted those records"
    case .baseline(let topic, let reason):
      "the first events of \(topic) are deleted, and the baseline that replaces them \(reason). Unless this node is still copying the log, see \"If a baseline is damaged\" in docs/operating/history.md"
    case .baselineVersion(let projection, let reason):
      "the first events of \(projection) are deleted, and the baseline that replaces them \(reason)"
    case .momentGone(let reason): "the log no longer has the events of that moment: \(reason)"
    case .unsuitableTopic(let topic, let obstacles):
      "the topic \(topic) \(obstacles.joined(separator: ", and "))"
    case .otherVersion(let projection, let tables, let program):
      "the tables of \(projection) have version \(tables), but the program has version \(program): rebuild them with `varve replay --projection \(projection)`, which works beside a running node"
    case .damagedCatalogue(let path, let found): "invalid content of \(path): \(found)"
    case .noSnapshots(let projection):
      "the tables of \(projection) are in PostgreSQL, which has no snapshots: use pg_dump or pg_basebackup"
    case .unknown(let kind, let name): "unknown \(kind) \(name)"
    case .foreignSchema(let location, let reason):
      "\(location) \(reason): set projections.postgres.schema to a name that is not in use"
    case .inUse(let generation): "\(generation) is in use"
    case .closed: "closed"
    }
  }
}

/// The event at which a projection stopped, and its error.
public struct ProjectionFailure: Error, Hashable, Sendable {
  public let partition: PartitionID
  public let offset: LogOffset
  public let cause: String
  /// The time of the failure, in milliseconds since 1970.
  public let time: Int64

  public init(partition: PartitionID, offset: LogOffset, cause: String, time: Int64) {
    self.partition = partition
    self.offset = offset
    self.cause = cause
    self.time = time
  }
}

extension ProjectionFailure: CustomStringConvertible {
  public var description: String { "\(partition) offset \(offset): \(cause)" }
}
