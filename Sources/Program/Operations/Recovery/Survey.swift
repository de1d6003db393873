import AdminGateway
package import Backup
import Chunks
import ClusterSettings
import CommandLine
import Core
import Disk
package import EventLog
import Features
import FileService
import LogReplication
import Membership
package import Node
import Runtime

/// Finds what is left of a node: its data directory, its disks, its backup and the other nodes. It changes nothing.
package struct Survey: Sendable {
  package private(set) var remains = Remains()
  /// For the operator, with a heading such as `disks`.
  package private(set) var findings: [(subject: String, text: String)] = []
  /// The numbers of records that only the log has, by topic.
  package private(set) var laterRecords: [TopicName: Int] = [:]

  private let configuration: NodeConfiguration
  private let source: RestoreSource?
  private var backup: Manifest? { source?.last }
  private let files = LocalFileSystem()
  private var isLogReadable = true
  /// The last state that the log shares with the backup, if the node has run on an old copy while it could not reach the backup.
  private var parting: LogMoment?

  package init(of configuration: NodeConfiguration, backup source: RestoreSource?) async throws {
    self.configuration = configuration
    self.source = source
    let data = configuration.dataPath
    try DataDirectory.requireNodeUser(of: data)
    let lock = data / DataDirectory.lockName
    remains.isRunning = try files.exists(lock) && FileLock.holder(files, of: lock) != nil
    remains.hasBackup = backup != nil
    remains.isOnKafka = configuration.isOnKafka
    if RestoreTarget.isUnfinished(data) {
      findings.append(
        ("data", "\(data) has an unfinished restore; any former content is in its folders aside-N"))
    } else {
      try configuration.logDirectories.requireOwnFormat()
      remains.isMember = try ClusterDirectory(in: data).exists
      try await examineLog()
    }
    try await examineDisks()
    findings.append(
      (
        "backup",
        backup.map(Self.describe) ?? "none"
      ))
    if !remains.isRunning { try await examineCluster() }
  }

  private static func describe(_ backup: Manifest) -> String {
    "\(backup.point), of a \(backup.source), with changes up to \(BackupID(milliseconds: backup.time).time)"
      + (backup.omissions.isEmpty ? "" : ", incomplete")
  }

  // MARK: The log

  private mutating func examineLog() async throws {
    let data = configuration.dataPath
    let path = configuration.logDirectories.log
    guard try ClusterDirectory(in: data).hasPartitions() else {
      return findings.append(("data", "\(data) has no log"))
    }
    remains.log = .current
    let (log, topics): (LogDirectory, [TopicDescription])
    do {
      log = try LogDirectory(path: path, files: files)
      topics = try log.topics()
    } catch {
      isLogReadable = false
      return findings.append(("data", "the log in \(data) cannot be read: \(error)"))
    }
    var ends: [PartitionID: Int64] = [:]
    for topic in topics where topic.name != .moments {
      // A partition that cannot be read may have any number of records. The last step of the recovery reports it.
      for id in topic.partitions { ends[id] = (try? log.partition(id, of: topic).extent().end.value) ?? .max }
    }
    let written = ends.values.filter { $0 != .max }.reduce(0, &+)
    let state = remains.isRunning ? "; its node is running" : ""
    findings.append(
      (
        "data",
        "\(data) has a log, to which \(Int(written).counted("record was", "records were")) written\(state)"
      ))
    if let partial = try configuration.logDirectories.partialPartitions().first {
      findings.append(
        ("", "the log is a cache: the older records of \(partial) are only in the Kafka cluster"))
    }
    guard let backup else { return }
    guard topics.contains(where: { backup.origins.contains("\($0.id)") }) else {
      // A start on an empty directory creates topics, and records the node's settings.
      let isUsed = ends.contains { $0.value > 0 && !Self.isWrittenByStart($0.key.topic) }
      remains.log = isUsed || remains.isMember ? .unrelated : .lost
      return
    }
    // A running follower may just be behind.
    if let source, !remains.isRunning { try await compare(log, with: source) }
  }

  private static func isWrittenByStart(_ topic: TopicName) -> Bool {
    topic.text.hasPrefix("varve.") || topic.text == CopiedTopic.cluster.rawValue
  }

  private mutating func compare(_ directory: LogDirectory, with source: RestoreSource) async throws {
    let log = try LogOutline(of: directory, comparedWith: source.last)
    let continuity = Continuity(of: log, after: source.last)
    // The last step of the recovery heals or reports damaged cuts.
    let cuts = (try? directory.moments()) ?? MomentTable()
    if case .isSetBack = continuity {
      parting = cuts.lastMoment(beforePartingFrom: try await source.recordedCuts().table)
    }
    let shared = parting?.ends ?? source.last.ends
    let later = log.records(after: shared, lastCut: cuts.latest).filter { !Self.isBookkeeping($0.key) }
    let lacking = log.records(onlyIn: source.last).filter { !Self.isBookkeeping($0.key) }
    // After a restore or a repair, the same offsets have other records.
    if continuity != .departs { laterRecords = later }
    // A follower that has stopped first lacks the last cuts of its leader, which is no reason to give up its log.
    if case .isSetBack = continuity, !remains.isMember || !lacking.isEmpty || parting != nil {
      remains.log = later.isEmpty ? .outdated : .behindBackup
    }
    let only = (log: later.values.reduce(0, &+), backup: lacking.values.reduce(0, &+))
    let bound = log.hasDiverged ? "at least " : ""
    findings.append(
      (
        "",
        "the log has \(bound)\(only.log.counted("record")) that the backup lacks, and lacks \(bound)\(only.backup) that the backup has"
      ))
  }

  /// True for a topic that a node writes for itself whenever it runs.
  static func isBookkeeping(_ topic: TopicName) -> Bool {
    [TopicName.moments.text, AuditTopic.text, SharedSettings.topicText, CopiedTopic.cluster.rawValue]
      .contains(topic.text)
  }

  // MARK: The disks

  private mutating func examineDisks() async throws {
    let paths = try configuration.files.diskSettings(data: configuration.dataPath).paths
    if paths.isEmpty { return findings.append(("disks", "the configuration names no disks")) }
    let isUnfinished = RestoreTarget.isUnfinished(configuration.dataPath)
    let found = try await FoundDisks(paths.filter { !isUnfinished || !RestoreTarget.isUnfinished($0.value) })
    if found.present.isEmpty { return findings.append(("disks", "all are empty, or not mounted")) }
    remains.disks = relation(of: found)
    let changes = found.lastChange.map { ", with changes up to \(BackupID(milliseconds: $0).time)" } ?? ""
    findings.append(("disks", "present: \(found.present.joined(separator: ", "))\(changes)"))
    if !found.missing.isEmpty {
      findings.append(("", "empty or not mounted: \(found.missing.joined(separator: ", "))"))
    }
  }

  private func relation(of found: FoundDisks) -> Remains.Disks {
    if found.isOfCluster { return .ofCluster }
    guard found.hasLogCopy else { return .withoutCopy }
    if parting != nil && laterRecords.keys.contains(where: { CopiedTopic(rawValue: $0.text) != nil }) {
      return .unrelated
    }
    guard let backup, !backup.diskOwner.isEmpty, !found.owner.isEmpty, found.owner != backup.diskOwner else {
      return .continuing
    }
    // A restore keeps the ID of the cluster, and gives the node a new one.
    return found.owner[0] == backup.diskOwner[0] && found.lastChange ?? 0 > backup.time
      ? .refilled : .unrelated
  }

  // MARK: The other nodes

  private mutating func examineCluster() async throws {
    var addresses = remains.log == .lost ? try (backup?.nodes ?? []).map { try HostPort(parsing: $0) } : []
    if remains.isMember {
      let directory = ClusterDirectory(in: configuration.dataPath)
      let known = try directory.leadership()
      let stored = try ReplicaRecord.read(in: directory.log, files: files)
      let names = known.inSync.map { known.roster.name(of: $0.node) }.joined(separator: ", ")
      let isWhole = try isLogReadable && !WriteAheadRepair(in: directory.log, files: files).hasLossMark()
      let isInSync = isWhole && known.inSync.contains { $0.replica == stored?.replica }
      findings += [
        (
          "cluster",
          "this is \(try directory.node().name), at epoch \(max(stored?.epoch ?? 0, known.epoch)) and version \(known.version)"
        ),
        ("", "in sync at that version: \(names); this log is \(isInSync ? "" : "not ")among them"),
      ]
      addresses = known.roster.nodes.map(\.address)
    }
    if addresses.isEmpty { return }
    remains.runningPeer = try await TemporaryEventLoop.with { [addresses] loop in
      await ClusterFounding.firstResponding(of: addresses, on: loop).map { "\($0)" }
    }
  }
}
