import Chunks
import CommandLine
package import Disk
package import EventLog
import Namespace
package import Observability
import Projections
package import Runtime
import Topology

/// The operator's permissions for recovery steps that cannot be proved to lose nothing.
package struct RecoveryConsent: Equatable, Sendable {
  /// True to continue without a current copy of the log, although a missing disk may have such a copy.
  package var isForced = false
  /// True to replace topics that end before their copies begin.
  package var replacesLog = false
  /// The names of disks whose log copies are to be set aside, and the paths of copies that a node has set
  /// aside and that are to be given up.
  package var disregarded: [String] = []
  /// The directory of a copy that was set aside, and is to replace all other copies.
  package var chosenCopy: String?
  /// The directories of replaced disks whose chunks are copied to their replacements.
  package var merged: [String] = []

  package init() {}
}

/// Checks and recovers the log against its copies on a node's disks, before the file system uses the disks.
package struct FileLogCopies {
  private let time: any TimeSource
  private let paths: [String: FilePath]
  let copies: [String: DiskLogCopy]
  private let logger: Logger

  /// - Parameter paths: the directories of the disks, by their names.
  package init(on paths: [String: FilePath], time: any TimeSource, logger: Logger) throws {
    self.time = time
    self.paths = paths
    self.logger = logger
    copies = try paths.mapValues { try DiskLogCopy(onDisk: $0, time: time) }
  }

  private var recovery: LogRecovery { LogRecovery(from: copies, logger: logger) }

  /// Refuses a log that lacks the last events of a copy.
  func requireCurrent(_ log: EventLog) async throws {
    let (ahead, diverged) = try await recovery.disksNewer(than: log)
    if !diverged.isEmpty {
      let disks = diverged.joined(separator: ", ")
      throw CommandFailure(
        .configuration,
        "the disks \(disks) have other and later changes of the file system than the data directory",
        hint:
          "the disks have since been used with another data directory: name that directory with --data, or if it is lost, run `varve recover` "
          + "with an empty data directory; to discard the later changes, run `varve recover \(Self.disregard(diverged))`"
      )
    }
    if ahead.isEmpty { return }
    throw CommandFailure(
      .configuration,
      "the disks \(ahead.joined(separator: ", ")) have newer changes of the file system than the data directory",
      hint:
        "is --data the directory that belongs to these disks? If that was lost, damaged or restored from a backup, "
        + "run `varve recover`")
  }

  /// Refuses a log that is older than a log with which the disks were used, even if the disks with the copies
  /// are missing.
  func requireLatest(_ log: EventLog) async throws {
    guard let changes = try await recovery.changesLacking(in: log, onlyLater: true) else { return }
    throw CommandFailure(
      .configuration, "\(changes)",
      hint:
        "is --data the directory that belongs to these disks? If that was restored from a backup, \(Self.allDisks), "
        + "and run `varve recover`")
  }

  private static func groups(_ first: [String], _ second: [String]) -> String {
    "the disks \(first.joined(separator: ", ")) and the disks \(second.joined(separator: ", "))"
  }

  private static func disregard(_ disks: [String]) -> String {
    disks.map { "--disregard \($0)" }.joined(separator: " ")
  }

  private static let choice =
    "each group has been used without the other, and the names of only one can be kept. Run this again with --disregard for "
    + "each disk of the other group: its changes are then given up, so \(salvageFirst)"
  private static let salvageFirst =
    "first export the content of the files with `varve files salvage DIRECTORY`"
  private static let allDisks =
    "mount all disks and list them in files.disks, also those that `varve files disk add` has added"

  /// Refuses a log that was recovered without these copies, if one of them is newer.
  func requireRecovered(_ log: EventLog) async throws {
    let (ahead, diverged) = try await recovery.disksNewer(than: log)
    let newer = paths.filter { (ahead + diverged).contains($0.key) }.map { "\($0.key) at \($0.value)" }
    if newer.isEmpty { return }
    throw CommandFailure(
      .configuration,
      "files.disks lacks disks with a newer copy of the log: \(newer.sorted().joined(separator: ", "))",
      hint: "list them there, and run this again")
  }

  /// True if a recovery of the log in a directory was interrupted while it replaced a partition.
  package static func isReplacingPartitions(in log: FilePath, time: any TimeSource) throws -> Bool {
    try CopiedTopic.allCases.contains { try DamagedPartition($0, in: log, time: time).isBeingReplaced }
  }

  /// Sets aside the copies that the operator has decided against.
  ///
  /// - Parameter log: the absolute path of the log in its data directory.
  package func choose(forLogAt log: FilePath, _ consent: RecoveryConsent) async throws {
    if consent.disregarded.isEmpty && consent.chosenCopy == nil { return }
    let givenUp = consent.disregarded.filter { paths[$0] == nil }
    if let name = givenUp.first(where: { !$0.contains("/") }) {
      throw CommandFailure(.configuration, "files.disks has no disk \(name)", hint: Self.allDisks)
    }
    // A mistyped --data must not cost a file system its copies.
    let names = consent.chosenCopy == nil && givenUp.isEmpty ? consent.disregarded : paths.keys.sorted()
    let choice = CopyChoice(now: time.wall.milliseconds)
    let hasLog = try choice.files.exists(log / "\(NamespaceDomain.topicText)-0")
    try await requireNoOtherLog(on: names, than: log)
    if let chosen = consent.chosenCopy {
      if hasLog {
        throw CommandFailure(
          .configuration, "--use-copy needs an empty data directory, but \(log.parent) has a log",
          hint: "keep that directory under another name; to continue an earlier run, leave --use-copy out")
      }
      try choice.use(FilePath(chosen), on: paths.values.sorted())
    }
    for copy in givenUp { try choice.disregard(copy: FilePath(copy), on: paths.values.sorted()) }
    for disk in consent.disregarded.compactMap({ paths[$0] }) {
      try choice.disregard(disk)
      if try await DiskLabel.read(on: disk)?.isRetired == true {
        try choice.setAside(DiskLabel.path(on: disk))
      }
    }
  }

  /// Replaces partitions that have lost events with empty partitions, for `recover` to fill. The log must not
  /// be open.
  ///
  /// - Parameter path: the absolute path of the log in its data directory.
  package func replaceDamagedPartitions(ofLogAt path: FilePath, _ consent: RecoveryConsent) async throws {
    guard try LocalFileSystem().exists(path / PartitionID(.metadata, 0).directoryName) else { return }
    try await requireOwnDisks(ofLogAt: path, isForced: consent.isForced)
    var replaced: [DamagedPartition] = []
    for topic in CopiedTopic.allCases {
      let partition = try DamagedPartition(topic, in: path, time: time)
      let lost = try partition.lostOffsets()
      let copiedStart = await recovery.start(of: topic)
      let start = copiedStart ?? 0
      for offsets in lost where offsets.end.value > start {
        let needed = OffsetRange(first: max(offsets.first, LogOffset(start)), end: offsets.end)
        // The journal only fills the gaps of a topic that is restored from a copy.
        let recovery = recovery.adding(journaled: copiedStart == nil ? [] : try partition.journaledBatches())
        if await recovery.has(needed, of: topic, from: start) { continue }
        throw CommandFailure(
          .data,
          "the offsets \(offsets.first) to \(offsets.end.value - 1) of \(partition.id) are damaged, and the copies on "
            + "the disks do not have all of them",
          hint:
            "mount all disks and list them in files.disks, or restore the partition from a backup; otherwise "
            + "`varve log repair \(partition.id.topic) --ignore-copies` shows what is to be given up")
      }
      let isOutdated = try partition.ends(before: start)
      if isOutdated && !topic.isOfBaselines {
        try await requireReplaceable(partition, of: topic, in: path.parent, consent)
      }
      if isOutdated || !lost.isEmpty { replaced.append(partition) }
    }
    try DamagedPartition(.files, in: path, time: time).repairJournal()
    for partition in replaced { try partition.moveAway() }
    for topic in CopiedTopic.allCases {
      try DamagedPartition(topic, in: path, time: time).createReplacement()
    }
  }

  /// Throws unless a topic that ends before its copies begin may be replaced. The topic and the copies share
  /// no event, so only timestamps can show that the copies do not continue the topic.
  private func requireReplaceable(
    _ partition: DamagedPartition, of topic: CopiedTopic, in data: FilePath, _ consent: RecoveryConsent
  ) async throws {
    let advice = "name the right directory with --data, or an empty one if it is lost"
    if let last = try partition.lastTime(), let first = await recovery.firstTime(of: topic), last > first {
      throw CommandFailure(
        .configuration,
        "the topic \(topic.rawValue) in \(data) has changes of its own, which the copies on the disks do not continue",
        hint:
          "the data directory belongs to other disks, or a node has run on it without these disks: \(advice)")
    }
    if consent.replacesLog { return }
    throw CommandFailure(
      .configuration,
      "the topic \(topic.rawValue) in \(data) cannot be compared with the copies on the disks, because a limit of "
        + "history has deleted the events between them",
      hint:
        "if this is an old backup of the data directory of these disks, and no node has run on it since, --replace-log "
        + "replaces the topic. Otherwise that would give up its files: \(advice)")
  }

  /// The directories of the copies that a node has set aside, and that `recover` does not read.
  package var setAside: [FilePath] {
    paths.values.sorted().flatMap { disk in CopiedTopic.allCases.flatMap { $0.copiesSetAside(on: disk) } }
  }

  /// Continues the log from the copies.
  ///
  /// - Parameters:
  ///   - path: the absolute path of the log in its data directory.
  ///   - isForced: continues without a current copy, although a missing disk may have such a copy.
  package func recover(_ log: EventLog, at path: FilePath, isForced: Bool) async throws -> LogRecovery.Report
  {
    try await requireOwnDisks(ofLogAt: path, isForced: isForced)
    try await log.prepareTopic(of: try TopologyDomain())
    try await log.prepareTopic(of: try NamespaceDomain())
    for topic in CopiedTopic.allCases {
      guard let baselines = topic.baselines, await recovery.start(of: baselines) != nil else { continue }
      try await HistoryTrimmer.prepare(TopicName(topic.rawValue), in: log)
    }
    var damaged = [DamagedPartition]()
    var salvaged = [CopiedTopic: PartitionInspector]()
    for topic in CopiedTopic.allCases {
      let partition = try DamagedPartition(topic, in: log.path, time: time)
      salvaged[topic] = try partition.salvage()
      damaged.append(partition)
    }
    var report = try await restore(log, in: path.parent, salvaged: salvaged)
    // An empty file system would look healthy, and take the disks away from the real one.
    if try log.partition(of: .files).extent().end == .zero {
      throw CommandFailure(
        .lost, "nothing was recovered: neither the data directory nor the disks have the log of the files",
        hint:
          "\(Self.allDisks); if all copies are lost, `varve files salvage DIRECTORY` exports the content of the files"
      )
    }
    if !isForced, let changes = try await recovery.changesLacking(in: log, onlyLater: false) {
      throw CommandFailure(
        .configuration, "\(changes), and no copy of these was found",
        hint:
          "\(Self.allDisks); if the copies are lost, --force gives these changes up, so \(Self.salvageFirst)")
    }
    let unreadable = try await JournalCopies.unreadableFrames(
      in: Array(copies.values), continuing: log.partition(of: .files))
    report.endsAtDamage = report.endsAtDamage || unreadable > 0
    report.lacksSyncedChanges = unreadable > 1
    report.replaced = try damaged.compactMap { try $0.finish(replacedIn: log)?.string }
    return report
  }

  private func restore(_ log: EventLog, in data: FilePath, salvaged: [CopiedTopic: PartitionInspector])
    async throws -> LogRecovery.Report
  {
    let files = try DamagedPartition(.files, in: log.path, time: time)
    let recovery = recovery.adding(journaled: salvaged[.files] == nil ? [] : try files.journaledBatches())
    do { return try await recovery.run(into: log, salvaged: salvaged) } catch {
      switch error {
      case .log(let cause): throw cause
      case .otherLog(let disks, let agreeing):
        let options = agreeing.isEmpty ? "" : " and \(Self.disregard(agreeing))"
        throw CommandFailure(
          .configuration,
          "the log in \(data) has other events than its copies on the disks \(disks.joined(separator: ", "))",
          hint:
            "for the names in these copies, as after a recovery without their disks, run this again with an empty data "
            + "directory\(options); for those in the data directory, run it with \(Self.disregard(disks))")
      case .differentLogs(let first, let others, let offset):
        let disks = Self.groups(first, others)
        throw CommandFailure(
          .configuration,
          offset == 0
            ? "\(disks) have the logs of different file systems"
            : "\(disks) have different events from offset \(offset) on",
          hint: Self.choice
            + (offset == 0 ? "; otherwise remove the disks of the other file system from files.disks" : ""))
      }
    }
  }

  /// Refuses disks whose own data directory still exists, disks under names that the recovered log would not
  /// know, and a new log while the copies of the old log may be on missing disks.
  private func requireOwnDisks(ofLogAt log: FilePath, isForced: Bool) async throws {
    let files = LocalFileSystem()
    var hasCopy = false
    var formerHolders = [String]()
    for (name, copy) in copies.sorted(by: { $0.key < $1.key }) {
      let owner: FilePath?
      do {
        let isEmpty = try await copy.segments(of: .files).isEmpty
        hasCopy = hasCopy || !isEmpty
        owner = try await copy.dataDirectory()
        if isEmpty && owner != nil { formerHolders.append(name) }
        if isEmpty { continue }
      } catch {
        logger.warning("reading a log copy failed", ["disk": .string(name), "cause": .error(error)])
        continue
      }
      try requireNoOtherLog(in: owner, of: name, than: log)
    }
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) where hasCopy || !isForced {
      let marker: DiskMarker
      do { marker = try DiskMarker(at: path, in: files) } catch {
        // The recovery rewrites a malformed marker.
        if case .malformed = error { continue }
        // The disk is lost, and the file system reports that.
        if hasCopy { continue }
        throw CommandFailure(
          .configuration, "no copy of the log was found, and files.disks.\(name) is missing: \(error)",
          hint:
            "\(Self.allDisks), as in the place of retired ones; if those that are missing are lost, "
            + "--force goes on without a copy"
        )
      }
      if !hasCopy || marker.diskID == name { continue }
      let advice =
        "if disks are swapped, mount each at its own path; if they were renamed, give them the names that they had"
      throw CommandFailure(
        .configuration, "files.disks.\(name): \(path) is the disk \(marker.diskID)",
        hint: advice)
    }
    if let (later, others) = await recovery.disksThatWentOnAlone() {
      throw CommandFailure(
        .configuration, "\(Self.groups(later, others)) have different events", hint: Self.choice)
    }
    if hasCopy || isForced || formerHolders.isEmpty { return }
    throw CommandFailure(
      .configuration,
      "no copy of the log was found: those of the disks \(formerHolders.joined(separator: ", ")) were moved to others",
      hint:
        "list all disks in files.disks, also those that `varve files disk add` has added; if they are lost, --force goes on "
        + "without a copy")
  }

  func requireNoOtherLog(on disks: [String], than log: FilePath) async throws {
    // The recovery reports a disk that cannot be read.
    for name in disks {
      try requireNoOtherLog(in: try? await copies[name]?.dataDirectory(), of: name, than: log)
    }
  }

  private func requireNoOtherLog(in owner: FilePath?, of disk: String, than log: FilePath) throws {
    guard let owner, isOtherLog(in: owner, than: log) else { return }
    throw CommandFailure(
      .configuration, "files.disks.\(disk) belongs to the data directory \(owner), which still has its log",
      hint:
        "name that directory with --data; if it is beyond repair, move the whole data directory away first")
  }

  private func isOtherLog(in owner: FilePath, than log: FilePath) -> Bool {
    let files = LocalFileSystem()
    do {
      let other = try files.status(of: owner)
      let own = try? files.status(of: log.parent)
      if other.device == own?.device && other.inode == own?.inode { return false }
      return try files.exists(owner / log.name / "\(NamespaceDomain.topicText)-0")
    } catch {
      // The other data directory is gone, or its disk has failed.
      return false
    }
  }
}

extension CopiedTopic {
  /// The beginning of the name of a copy that was set aside.
  var asidePrefix: String { "\(rawValue).aside-" }

  /// Returns the directories of this topic's copies that were set aside on a disk. This call blocks.
  func copiesSetAside(on disk: FilePath) -> [FilePath] {
    let directory = disk / DiskLogCopy.directoryName
    // An unreadable disk is reported when its copy is read.
    let entries = (try? LocalFileSystem().list(directory)) ?? []
    return entries.filter { $0.name.hasPrefix(asidePrefix) }.map { directory / $0.name }
  }
}
