package import CommandLine

/// The parts of a node that a disaster has left, compared with its backup.
package struct Remains: Sendable {
  package enum Log: CaseIterable, Sendable {
    /// The data directory has no records, or only those of an unfinished restore.
    case lost
    /// The backup, if there is one, has no record that the log lacks.
    case current
    /// The backup has all that the log has, and more.
    case outdated
    /// Each of the two has records that the other lacks.
    case behindBackup
    /// The log and the backup have no topic in common.
    case unrelated
  }

  package enum Disks: CaseIterable, Sendable {
    case empty
    /// The disks have a copy of the log, which continues the log of the backup.
    case continuing
    /// A restore has filled the disks after the backup, so their copy of the log may contradict the backup.
    case refilled
    case withoutCopy
    /// The disks have only a part of the chunks of a cluster.
    case ofCluster
    /// The disks belong to another file system than the backup, or to an abandoned timeline.
    case unrelated
  }

  package var log = Log.lost
  package var disks = Disks.empty
  package var isRunning = false
  /// True if the data directory belongs to a cluster.
  package var isMember = false
  /// True if the configuration keeps the log in a Kafka cluster.
  package var isOnKafka = false
  package var hasBackup = false
  /// The address of a node of the cluster that still responds.
  package var runningPeer: String?

  package init() {}
}

/// The way back from a disaster.
///
/// A plan takes each kind of data from its newest source. It gives up something that may be newer than the backup only if the operator has
/// asked for the backup or for a moment. Even then nothing is deleted: see `RestoreTarget`.
package enum RecoveryPlan: Equatable, Sendable {
  package enum Goal: CaseIterable, Sendable { case newest, backup, moment }

  /// The log stays. The disks and the backup supply what is missing.
  case complete
  /// The node becomes the only member of its cluster.
  case continueAlone
  /// The log comes from the backup.
  case restore(keepsDisks: Bool)

  package init(for remains: Remains, _ goal: Goal) throws {
    guard goal == .newest || remains.hasBackup else {
      throw CommandFailure(
        .usage, "--as-of and --from-backup need a backup",
        hint: "name a directory or s3://BUCKET/FOLDER, or set backup.location")
    }
    if remains.isRunning && goal != .newest {
      throw CommandFailure(.temporary, "the node is running", hint: "stop all nodes, and run this again")
    }
    // A copy may be restored beside a running cluster, but none of its own nodes may go another way.
    if let peer = remains.runningPeer, !remains.isRunning,
      goal == .newest || remains.isMember || remains.disks == .ofCluster
    {
      throw CommandFailure(
        .data, "a node of the cluster is running at \(peer), and may have records that this node lacks",
        hint: "if the cluster has a leader, \(remains.isMember ? "just start this node" : Self.joinAdvice); "
          + "otherwise stop all nodes, and run this command on a node that still has its data directory"
          + (remains.isMember || remains.disks == .ofCluster
            ? "" : ". To restore a copy in a drill, add --from-backup"))
    }
    let keepsDisks = [.continuing, .refilled].contains(remains.disks)
    if goal != .newest {
      self = .restore(keepsDisks: keepsDisks && goal == .backup)
      return
    }
    if remains.isOnKafka && (remains.isMember || remains.log == .lost) && !remains.isRunning {
      throw CommandFailure(
        .configuration, "the Kafka cluster has the log and the keys, so this node needs no recovery",
        hint: "start the node; to go on without the Kafka cluster, set event_log.engine to segments")
    }
    if let refusal = Self.refusal(ofLog: remains) ?? Self.refusal(ofDisks: remains) { throw refusal }
    if remains.isMember && !remains.isRunning {
      self = .continueAlone
    } else {
      self =
        [.lost, .outdated].contains(remains.log) && remains.hasBackup
        ? .restore(keepsDisks: keepsDisks) : .complete
    }
  }

  package static let otherLog = CommandFailure(
    .data,
    "the log in the data directory is unrelated to the backup; perhaps the node was started without its data",
    hint: "check the location of the backups; \(choice)")

  private static let choice =
    "--from-backup sets the data directory aside and restores the backup, and --without-backup keeps the data directory"
  private static let joinAdvice = "let this node join with `varve cluster join --replace`"

  private static func refusal(ofLog remains: Remains) -> CommandFailure? {

    switch remains.log {
    case .current: return nil
    case .lost where remains.isRunning:
      return CommandFailure(
        .temporary, "a node without records is running on the data directory",
        hint: "stop the node, and run this again")
    case .lost where remains.isMember:
      return CommandFailure(
        .data, "this node has no copy of the log",
        hint: "run this command on a node that has a copy; if no such node is left, add --from-backup")
    case .lost: return nil
    case .outdated where !remains.isMember && !remains.isRunning && !remains.isOnKafka: return nil
    case .outdated, .behindBackup:
      return CommandFailure(.data, "the backup has records that the data directory lacks", hint: choice)
    case .unrelated:
      return otherLog
    }
  }

  private static func refusal(ofDisks remains: Remains) -> CommandFailure? {
    guard [.lost, .outdated].contains(remains.log) else { return nil }
    let lastResort = "--from-backup sets the content of the disks aside, and restores the files of the backup"
    switch remains.disks {
    case .ofCluster:
      return CommandFailure(
        .configuration, "a disk belongs to a cluster, whose other nodes have the log",
        hint: "\(joinAdvice); if all nodes have lost their data directories, \(lastResort)")
    case .withoutCopy where remains.hasBackup:
      return CommandFailure(
        .configuration, "the disks may have newer files than the backup, but no copy of the log was found",
        hint: "mount all disks and list them in files.disks; if the other disks are lost, \(lastResort)")
    case .unrelated:
      return CommandFailure(
        .configuration, "the disks and the backup belong to different file systems",
        hint: "check files.disks and the location of the backups; \(lastResort)")
    case .empty where !remains.hasBackup:
      return CommandFailure(
        .lost, "nothing was recovered: there is neither a log, nor a disk with content, nor a backup",
        hint:
          "pass the node's configuration with --config, mount its disks, and name the location of its backups"
      )
    default: return nil
    }
  }
}
