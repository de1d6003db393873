import Access
import AdminGateway
import Backup
package import CommandLine
import Database
import Declarations
import DeclaredProjections
import Disk
import EventLog
import Features
import KafkaBridge
import KafkaClient
import MySQLCapture
import Namespace
import Projections
import Runtime
import S3
import Sync
import SyncGateway
import Topology
import Volumes

extension CommandFailure {
  /// The message, exit code and hint for an error of the log or of a domain; nil for an unexpected error.
  package init?(describing error: any Error) {
    switch error {
    case let error as LogError: self.init(error)
    case let error as ExportError: self.init(.data, error.description, hint: Self.hint(for: error))
    case DumpImportError.interrupted:
      self.init(
        .temporary, DumpImportError.interrupted.description,
        hint: "repeat the import")
    case DumpImportError.notAppended(let cause, let effect):
      self.init(
        Self.code(of: cause), cause.description, hint: Self.hint(for: effect), reason: Self.reason(for: cause)
      )
    case let error as DumpImportError: self.init(.data, error.description)
    case let error as BackupDamage:
      self.init(
        .data, error.description,
        hint: "`varve backup verify` names all damage, and --backup chooses another backup")
    case let error as ObjectStorageError: self.init(.unavailable, error.description)
    case let error as FileOperationError: self.init(.inputOutput, "\(error)")
    case let error as BlobError: self.init(.inputOutput, error.description)
    case let error as BridgeError: self.init(error)
    case let error as KafkaClientError: self.init(.unavailable, error.description)
    case let error as FileError: self.init(LogError.file(error))
    case let error as PoolError: self.init(LogError.notRun(error))
    case let error as ThreadError: self.init(LogError.thread(error))
    case let error as EngineError: self.init(error)
    case let error as DeclarationError:
      self.init(.data, messages: error.description.split(separator: "\n").map(String.init))
    case let error as DeclaredProjectionError: self.init(.data, error.message, hint: error.hint)
    case let error as ProjectionFailure: self.init(.data, "the replay stopped at \(error)")
    case let error as QueryError: self.init(error)
    case let error as DatabaseError:
      // A database named on the command line, so without the hint at the configuration.
      self.init(CommandFailure(EngineError.database(error)).code, error.description)
    case let error as InvalidValue: self.init(.usage, error.description)
    case let error as AccessError: self.init(error)
    case let error as CommandError<AccessError>: self.init(error) { CommandFailure($0) }
    case let error as TopologyError: self.init(error)
    case let error as CommandError<TopologyError>: self.init(error) { CommandFailure($0) }
    case let error as CommandError<VolumesError>: self.init(error) { CommandFailure($0) }
    case let error as CommandError<SyncError>: self.init(error) { CommandFailure($0) }
    default: return nil
    }
  }

  private init<DomainError>(
    _ error: CommandError<DomainError>, refused: (DomainError) -> CommandFailure
  ) {
    switch error {
    case .refused(let refusal): self = refused(refusal)
    case .overloaded: self.init(.temporary, error.description)
    case .tooLarge, .badIdentifier: self.init(.usage, error.description)
    case .unavailable(let cause, _): self.init(CommandFailure(cause).code, error.description)
    }
  }

  private init(_ error: AccessError) {
    switch error {
    case .invalid: self.init(.usage, error.description)
    case .exceedsGrantor: self.init(.permission, error.description)
    case .unknown:
      self = .notFound(error.description, hint: "`varve access list` lists all")
    case .exists:
      self.init(
        .data, error.description,
        hint: "`varve access change` changes its rights, and `varve access rotate` its secret",
        reason: "exists")
    case .signInTaken, .full: self.init(.data, error.description)
    }
  }

  init(_ error: LogError) {
    self.init(
      Self.code(of: error), error.description, hint: Self.hint(for: error), reason: Self.reason(for: error))
  }

  private static func reason(for error: LogError) -> String? {
    switch error {
    case .unknownTopic, .unknownPartition, .unknownConsumer: "not_found"
    case .topicExists: "exists"
    case .notLeader: noLeaderReason
    case .file(let cause), .stopped(_, let cause): cause.isOutOfSpace ? "no_space" : nil
    default: nil
    }
  }

  private static func code(of error: LogError) -> ExitCode {
    switch error {
    case .invalidTopicName, .invalidSetting, .invalidConsumerName, .internalTopic, .noRecords: .usage
    case .topicExists, .unknownTopic, .unknownPartition, .unknownConsumer, .recordTooLarge, .tooManyHeaders,
      .batchTooLarge, .conflict, .producerFenced, .sequenceGap, .sequenceTooOld, .offsetOutOfRange, .damaged,
      .record, .malformedFile, .keyRequired:
      .data
    case .remote, .notLeader: .unavailable
    case .file(.locked), .overloaded, .cancelled, .notRun, .thread: .temporary
    case .file(let error) where error.number == .accessDenied || error.number == .notPermitted: .permission
    case .notAllowed: .permission
    case .file, .stopped: .inputOutput
    case .readOnly, .closed: .internalError
    }
  }

  private static func hint(for error: LogError) -> String? {
    switch error {
    case .unknownTopic: "`varve log topic list` lists the topics, `varve log topic create` creates one"
    case .unknownPartition: "`varve log topic describe` lists the partitions"
    case .unknownConsumer:
      "`varve log consumers list` lists the consumers; to remove a Kafka consumer group, add --group"
    case .file(let error) where error.number == .accessDenied:
      "run the command as the user of the node, who must own the data directory and be able to read the files that you name"
    case .file(.locked):
      "this command needs the data directory for itself: stop the node, or wait until the other command has ended"
    default: nil
    }
  }

  private static func hint(for error: ExportError) -> String? {
    switch error {
    case .endsEarly, .wrongCount:
      "nothing was imported; import the complete file"
    case .fewerPartitions: "add partitions with `varve log topic alter`, or use --by-key"
    case .unknownVersion: "use the release that wrote the export, or a newer one"
    case .notJSON, .malformed:
      "fix the line and import the file again"
    }
  }

  private static func hint(for effect: DumpImportError.Effect) -> String {
    switch effect {
    case .nothing: "nothing was imported"
    case .columns: "no rows were imported, but the tables may have the columns of the dump: repeat the import"
    case .unknown: "either all rows were imported or none: repeat the import before the tables are used"
    }
  }

  private init(_ error: BridgeError) {
    switch error {
    case .log(let error): self.init(error)
    case .kafka: self.init(.unavailable, error.description, hint: "see the keys bridges.<bridge>.…")
    default: self.init(.data, error.description)
    }
  }

  private init(_ error: EngineError) {
    switch error {
    case .log(let error): self.init(error)
    case .file(let error): self.init(LogError.file(error))
    case .database(.cannotOpen(let target, _)) where target.hasPrefix("postgres://"):
      self.init(
        .unavailable, error.description, hint: "see the keys projections.postgres.… of the configuration")
    case .unsuitableTopic(let topic, _):
      self.init(
        .configuration, error.description,
        hint:
          "see topics.\(topic) in the configuration and `varve log topic alter`, or the topic's settings in the Kafka cluster"
      )
    case .migration(.database(let cause)): self.init(EngineError.database(cause))
    case .database(.damaged), .damagedCatalogue:
      self.init(.inputOutput, error.description, hint: "`varve replay` builds new tables from the log")
    case .database(.storage), .database(.cannotOpen):
      self.init(.inputOutput, error.description)
    case .database(.busy), .database(.overloaded), .database(.disconnected), .thread, .unsynced, .closed:
      self.init(.temporary, error.description)
    default: self.init(.data, error.description)
    }
  }

  private init(_ error: QueryError) {
    switch error {
    case .database(let error): self.init(EngineError.database(error))
    case .tooEarly, .outdated: self.init(.temporary, error.description)
    case .foreignPosition: self.init(.usage, error.description)
    }
  }

  // MARK: Errors of domains

  private init(_ error: TopologyError) {
    let code: ExitCode = if case .invalid = error { .usage } else { .data }
    self.init(code, error.description, hint: Self.hint(for: error))
  }

  private static func hint(for error: TopologyError) -> String? {
    switch error {
    case .noCluster: "`varve cluster init NAME` creates one"
    case .clusterExists: "`varve cluster status` shows it"
    case .unknownNode, .nodeNameTaken: "`varve cluster node list` lists the nodes"
    case .nodeExists: "`varve cluster node show` shows the node, `varve cluster node update` changes it"
    case .notDrained:
      "`varve cluster node drain` moves its data to other nodes; --force loses data that only this node has"
    case .unknownDisk, .diskExists, .diskNameTaken, .diskPathTaken, .diskRetired:
      "`varve cluster node show NODE` lists the disks of a node"
    case .noPolicy: "`varve cluster policy get` shows the effective policy"
    case .rootPolicy: "`varve cluster policy set /` changes it"
    case .invalid, .full, .lastNode, .nodeRemoved: nil
    }
  }

  private init(_ error: VolumesError) {
    switch error {
    case .unknownServer:
      self.init(.data, "\(error)", hint: "`varve volumes list` lists the servers and their volumes")
    default: self.init(.usage, "\(error)")
    }
  }

  private init(_ error: SyncError) {
    let hint: String? =
      if case .noFederationKey = error { "`varve sync federation-keys` lists them" } else { nil }
    self.init(.data, "\(error)", hint: hint)
  }
}
