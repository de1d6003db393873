import Backup
import Chunks
import CommandLine
import Configuration
import Core
import Disk
import EventLog
import Features
import FileService
import Glibc
import Node
import Operations
import Runtime

/// Shows a `Survey` and its `RecoveryPlan`, asks, and carries the plan out.
struct RecoverCommand: DataCommand {
  static let about = CommandDescription(
    "recover", "Bring a node or a cluster back after a loss.",
    purpose: """
      Pass the node's configuration. The command examines the data directory, the disks, the backup and the other \
      nodes. It then shows what it can restore and what is lost, and asks for confirmation. It restores the newest \
      copy of all data, verifies the result, deletes nothing, and is safe to repeat. See docs/operating/recovery.md.
      """,
    examples: [
      CommandExample("varve recover -c varve.yaml", "Recover from whatever is left."),
      CommandExample(
        "varve recover /mnt/backup -c varve.yaml --as-of 15m", "Return to the moment before a mistake."),
    ], exitCodes: [.lost, .cannotCreate] + ExitCodes.projections)

  var options = BackupOptions()
  var isDryRun = false
  var isConfirmed = false
  var backup: BackupID?
  var moment: ReadBound?
  var prefersBackup = false
  var ignoresBackup = false
  var acceptsLoss = false
  var volumes: [String] = []
  var disks = DiskRecovery()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("dry-run", \.isDryRun, "Show the plan, and change nothing.")
    arguments.flag("yes", short: "y", \.isConfirmed, "Carry out the plan without asking.")
    arguments.option(
      "as-of", \.moment, .pastTime, "Restore the state at this time. Later data is moved aside, not deleted.")
    arguments.option("backup", \.backup, .backup, "Use this point instead of the newest state.")
    arguments.flag(
      "from-backup", \.prefersBackup, "Restore the backup even if the node's remaining data is newer.")
    arguments.flag("without-backup", \.ignoresBackup, "Do not read backup.location.")
    arguments.flag(
      "accept-loss", \.acceptsLoss, "Skip the damaged parts of the backup, and list them.")
    arguments.repeatedOption(
      "volumes", \.volumes, .directory, "Restore this directory of a volume server instead of a node.")
    arguments.group(\.disks)
    arguments.rule("--volumes excludes --as-of") { $0.volumes.isEmpty || $0.moment == nil }
    arguments.rule("--without-backup excludes a location, --backup and --volumes") {
      !$0.ignoresBackup || !$0.namesBackup
    }
  }

  private var namesBackup: Bool { options.location != nil || backup != nil || !volumes.isEmpty }
  private var goal: RecoveryPlan.Goal { moment != nil ? .moment : prefersBackup ? .backup : .newest }

  func execute(_ console: Console) async throws {
    var configuration = try options.configuration.load(console).value
    if ignoresBackup { configuration.backup = BackupConfiguration() }
    guard namesBackup || configuration.backup.location != nil else {
      return try await recover(configuration, from: nil, console)
    }
    try await console.observing { [configuration] observer in
      try await configuration.backup.withRepository(at: options.location, observer) { repository in
        let source = try await open(repository)
        if volumes.isEmpty { return try await recover(configuration, from: source, console) }
        let backup = VolumeBackup(try volumes.map { try FilePath(absolute: $0) })
        let steps =
          ["restore the volumes of the backup \(source.last.id)"] + (try backup.plan(restoring: source))
        try show(steps.map { ("plan", $0) }, console)
        guard try ask(console) else { return }
        try await backup.restore(source)
        try console.print("restored \(source.last.id)")
        try source.requireNoLosses()
      }
    }
  }

  private func open(_ repository: BackupRepository) async throws -> RestoreSource {
    if try await repository.backups().isEmpty {
      throw CommandFailure(
        .data, "\(repository.location) has no backup",
        hint: "mount the disk of the backups or name their location; if there are none, use --without-backup")
    }
    let time: Int64? =
      if case .time(let time)? = moment?.readEnd(now: SystemTime().wall) { time } else { nil }
    return try await RestoreSource(from: repository, backup: backup, moment: time, acceptsLoss: acceptsLoss)
  }

  private func recover(_ configuration: NodeConfiguration, from source: RestoreSource?, _ console: Console)
    async throws
  {
    let survey = try await Survey(of: configuration, backup: source)
    try show(survey.findings, console)
    if survey.remains.log == .unrelated && !prefersBackup { throw RecoveryPlan.otherLog }
    switch (try RecoveryPlan(for: survey.remains, goal), source) {
    case (.restore(let keepsDisks), let source?):
      try await restore(configuration, from: source, survey, keepsDisks: keepsDisks, console)
    case (.restore, nil): preconditionFailure("only a plan with a backup restores")
    case (.continueAlone, _):
      try refuseDiskOptions(ofMember: survey.remains)
      try await continueAlone(configuration, console)
    case (.complete, _):
      try refuseDiskOptions(ofMember: survey.remains)
      var copies: RestoreSource?
      if let source { copies = try await RestoreSource(allCopiesIn: source.repository, from: backup) }
      try await complete(configuration, from: copies, survey.remains, console)
    }
  }

  private func refuseDiskOptions(ofMember remains: Remains) throws {
    guard remains.isMember && disks.hasOptions else { return }
    throw CommandFailure(
      .usage,
      "--merge, --force, --replace-log, --disregard and --use-copy are for a single node, but this node belongs to a cluster",
      hint: "while the cluster is running, `varve files repair` rebuilds missing chunks from the other disks")
  }

  // MARK: The plans

  private func restore(
    _ configuration: NodeConfiguration, from source: RestoreSource, _ survey: Survey, keepsDisks: Bool,
    _ console: Console
  ) async throws {
    let remains = survey.remains
    if source.last.source == .cluster, let founder = configuration.cluster.bootstrap.founder,
      founder != configuration.cluster.nodeName
    {
      throw CommandFailure(
        .usage, "with cluster.bootstrap, only the node whose name sorts first may begin with data",
        hint: "restore the backup on \(founder); this node then copies the data from \(founder)")
    }
    let restore = try NodeRestore(source, into: configuration, keeping: keepsDisks ? remains.disks : nil)
    // Without remains of its own, this may be a drill whose configuration still names the stores of the real node.
    let isOriginal =
      keepsDisks || [.current, .outdated, .behindBackup].contains(remains.log)
      || RestoreTarget.isUnfinished(configuration.dataPath)
    let occupied = try await restore.check()
    let stores = try await restore.usedStores()
    if let store = stores.first, !isOriginal, !prefersBackup || remains.runningPeer != nil {
      throw CommandFailure(
        .cannotCreate, "\(store) is not empty",
        hint:
          "a restored copy needs its own database and blob store; if the original node is lost, pass --from-backup to take over its stores"
      )
    }
    let time = BackupID(milliseconds: source.moment?.cut.time ?? source.last.time).time
    var steps = occupied.map { "set the content of \($0) aside" } + stores.map { "take over \($0)" }
    steps.append("restore topics, keys and \(keepsDisks ? "tables" : "files") from the backup")
    if keepsDisks {
      steps.append("take the files from the disks, and only their lost content from the backup")
    }
    let losses =
      ["all changes after \(time)" + (keepsDisks ? ", except changes to files" : "")]
      + (source.moment?.omissions ?? [])
    try show(steps.map { ("plan", $0) } + (losses + disks.losses).map { ("lost", $0) }, console)
    guard try ask(console) else { return }

    if keepsDisks && ![.lost, .outdated].contains(remains.log) && !remains.isMember {
      try await disks.takeLastChanges(configuration, console)
    }
    try await restore.run()
    // An operator who names a moment or a point wants to lose the later records.
    for (topic, count) in survey.laterRecords.sorted(by: { $0.key < $1.key })
    where moment == nil && backup == nil && !(keepsDisks && CopiedTopic(rawValue: topic.text) != nil) {
      source.lack(
        "the last \(count.counted("record")) of \(topic), which only the log that was set aside has")
    }
    try console.print("restored \(source.last.point) up to \(time)")
    var report: RecoveryOperations.Report?
    if keepsDisks {
      var disks = disks
      // No node has run on this log, so it has no changes of its own.
      disks.consent.replacesLog = true
      report = try await disks.run(configuration, from: source, console)
    }
    let start =
      source.last.source == .cluster && !keepsDisks
      ? "start this node. For a cluster, first run `varve cluster init` unless cluster.bootstrap is set, and let the other nodes join with new data directories and disks"
      : "start the node"
    try show(
      [start, Self.revocationAdvice, "run `varve backup create`, except in a drill"].map { ("next", $0) },
      console)
    if let report { try conclude(report, console) }
    try source.requireNoLosses()
  }

  private func continueAlone(_ configuration: NodeConfiguration, _ console: Console) async throws {
    try show(
      [
        (
          "plan",
          "make this node the only member of its cluster; do this only if the other nodes can never elect a leader again"
        ),
        (
          "lost",
          "any records that the cluster accepted without this node; to find the most recent log, run this command with --dry-run on each surviving node"
        ),
      ], console)
    guard try ask(console) else { return }
    try await TemporaryEventLoop.with { try await ClusterFounding(configuration, on: $0).recover() }
    let next = [
      "start this node, and let the other nodes join again", Self.revocationAdvice,
      Self.contentAdvice,
    ]
    try show(next.map { ("next", $0) }, console)
  }

  private func complete(
    _ configuration: NodeConfiguration, from source: RestoreSource?, _ remains: Remains, _ console: Console
  ) async throws {
    let readsDisks = !remains.isRunning && remains.disks != .empty
    if disks.hasOptions && !readsDisks {
      throw CommandFailure(
        .usage, "these options are for the disks of a stopped single node",
        hint: "stop the node, and pass its configuration with --config")
    }
    var keys: LostKeys?
    // A node of a cluster restores its keys from its own copies.
    if let source, !remains.isMember { keys = try await LostKeys(of: configuration, in: source) }
    var steps = [readsDisks ? "complete the log from its copies on the disks" : "keep the log as it is"]
    steps += (keys?.names ?? []).map { "restore the key \($0) from the backup" }
    steps.append(
      source == nil ? "verify all data" : "verify all data, and take what is lost from the backup")
    steps += (keys?.absentUsers.sorted() ?? []).map {
      "leave out \($0); if you did not remove this key file on purpose, take it from a restored copy of the backup"
    }
    let losses =
      remains.log == .lost
      ? ["principals, keys and all topics except the file system's; only a backup can restore them"] : []
    try show(steps.map { ("plan", $0) } + (losses + disks.losses).map { ("lost", $0) }, console)
    guard try ask(console) else { return }

    try keys?.restore()
    if keys?.names.isEmpty == false && remains.isRunning {
      try show([("next", "restart the node, so that it uses the restored keys")], console)
    }
    let report =
      readsDisks
      ? try await disks.run(configuration, from: source, console)
      : try await callNode(configuration, from: source, console)
    if !remains.isRunning && remains.log == .current {
      // The data directory may be an older copy, which nothing in it would show.
      try await DataDirectory.withLock(of: configuration.dataPath) {
        try TopicTimelineMarks(in: configuration.logDirectories.log, files: LocalFileSystem()).place()
      }
      if ignoresBackup { try show([("next", "start the node, and run `varve backup create`")], console) }
    }
    try conclude(report, console)
  }

  private static let contentAdvice =
    "run `varve recover` again on the running cluster, to restore lost content of files"
  private static let revocationAdvice =
    "if you recently revoked a principal or replaced a key, do so again, because that change may be lost"

  private func callNode(_ configuration: NodeConfiguration, from source: RestoreSource?, _ console: Console)
    async throws -> RecoveryOperations.Report
  {
    var request = RecoveryOperations.Request()
    request.backup = source?.last.point.description
    request.encryptionKey = configuration.backup.encryptionKey?.reveal()
    request.location = try (options.location ?? configuration.backup.location).map(
      BackupConfiguration.absolute)
    return try await NodeOptions(configuration: options.configuration).call(
      RecoveryOperations.complete, request, console)
  }

  private func conclude(_ report: RecoveryOperations.Report, _ console: Console) throws {
    for part in report.restored { try console.print("restored \(part)") }
    guard report.lost.isEmpty else {
      throw CommandFailure(
        .lost, messages: report.lost.map(TerminalText.sanitized),
        hint:
          "everything else was recovered. If disks or nodes are only offline, bring them back and run this command again; "
          + "otherwise see \"Something is still lost\" in docs/operating/recovery.md")
    }
    try console.print("verified the log and the files; no record, file or table is missing")
  }

  // MARK: The dialogue

  private func show(_ lines: [(subject: String, text: String)], _ console: Console) throws {
    for (index, line) in lines.enumerated() {
      let subject = index > 0 && lines[index - 1].subject == line.subject ? "" : line.subject
      try console.print(
        subject + String(repeating: " ", count: 9 - subject.count) + TerminalText.sanitized(line.text))
    }
  }

  /// Returns false for a dry run, and throws unless the operator agrees.
  private func ask(_ console: Console) throws -> Bool {
    if isDryRun { return false }
    if isConfirmed { return true }
    if isatty(STDIN_FILENO) == 1 {
      try console.errors.write("Carry out this plan? [y/N] ")
      if ["y", "yes"].contains(readLine()?.lowercased()) { return true }
    }
    throw CommandFailure(.usage, "nothing was changed", hint: "--yes confirms the plan")
  }
}
