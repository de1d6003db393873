import CommandLine
import Disk
import EventLog
import Membership
import Node
import Operations
import Runtime

struct RepairCommand: DataCommand {
  static let about = CommandDescription(
    "repair", "Repair a damaged partition, or the topic list.",
    purpose: """
      Keeps every intact batch at its offset, rebuilds indexes and removes leftover files. If records are lost or \
      uncertain, the command shows their offsets and changes nothing until it is repeated with --yes. The original of \
      each changed segment stays in the directory `aside` of the partition. A missing partition is created without \
      records. Repairing __varve rebuilds the list of topics from the directories of the partitions, and corrects the \
      names of those directories. For the topics `files` and `cluster`, use `varve recover`, which restores their \
      records from the copies on the disks of the file system. The node must be stopped.
      """,
    examples: [
      CommandExample("varve log repair jobs -p 0 --dry-run", "Show the repair without changes."),
      CommandExample("varve log repair jobs -p 0", "Repair the partition unless records are lost."),
      CommandExample("varve log repair jobs -p 0 --yes", "Accept the loss of the damaged batches."),
      CommandExample("varve log repair __varve", "Rebuild the topic list."),
    ],
    exitCodes: ExitCodes.writingLog)

  var selection = LogSelection<LogLocationOptions>()
  var isDryRun = false
  var isConfirmed = false
  var salvages = false
  var truncates = false
  var ignoresCopies = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.selection)
    arguments.flag("dry-run", \.isDryRun, "Show the repair without changes; needs no lock.")
    arguments.flag(
      "yes", short: "y", \.isConfirmed,
      "Confirm that the records which the command names are lost or uncertain.")
    arguments.flag("salvage", \.salvages, "The same as --yes, but never together with --truncate.")
    arguments.flag(
      "truncate", \.truncates,
      "Also drop all intact batches after the damage, so that the offsets have no gap.")
    arguments.flag(
      "ignore-copies", \.ignoresCopies,
      "Accept the loss of records in the topic `files` or `cluster`, if `varve recover` cannot restore them.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per step and per partition.")
    arguments.rule("--salvage and --truncate exclude each other") { !$0.salvages || !$0.truncates }
  }

  private var allowsLoss: Bool { isConfirmed || salvages }

  func execute(_ console: Console) async throws {
    let topic = try selection.topic.map { try TopicName(readable: $0) }
    if !isDryRun {
      try CommandFailure.requireOnlyCopy(
        ofLog: try selection.partitionDirectory.map { FilePath($0).parent }
          ?? selection.location.directories(console).log)
    }
    if topic == .metadata && !isDryRun {
      try createMissingTopicList(console)
      if allowsLoss { try acceptWriteAheadLoss(console) }
    }
    let log = try topic.map { _ in try selection.location.directories(console).openForReading() }
    if let log, topic == .metadata, try !repairDirectories(of: log, console) { return }
    if let log, let topic, try !createMissing(of: topic, in: log, console) {
      return try requireConfirmation()
    }
    var options = PartitionRepair.Options()
    options.salvage = !truncates
    var refused: [RepairPlan] = []
    for partition in try await selection.inspectors(console) {
      let mayHaveCopies = try !ignoresCopies && Self.belongsToFileSystem(partition)
      options.allowsLoss = allowsLoss && !mayHaveCopies
      let repair = PartitionRepair(partition, options: options)
      let plan = try ProgressTask.run("repair \(partition.id)", console) { progress in
        try isDryRun ? repair.plan(progress: progress) : repair.run(progress: progress)
      }
      if isJSON { try write(plan, console) } else { try show(plan, console) }
      if mayHaveCopies && !plan.isExecuted && !isDryRun {
        throw CommandFailure(
          .data, "the disks of the file system may have these records, so the repair has not been made",
          hint:
            "run `varve recover` with the node's configuration; only if that fails, add --ignore-copies"
        )
      }
      if let log, partition.id.topic.isInternal { try await repairTopicList(of: log, after: plan, console) }
      if !plan.isExecuted { refused.append(plan) }
    }
    if refused.isEmpty || isDryRun { return }
    guard refused.allSatisfy(\.lost.isEmpty) else { return try requireConfirmation() }
    throw CommandFailure(
      .data, "batches next to the damage may be bytes of a record, so the repair has not been made",
      hint:
        "repeat the command with --yes and check the records around the named offsets. \(Self.backupAdvice)"
    )
  }

  private static let backupAdvice =
    "If you have a backup, run `varve recover` first, which takes the records from there"

  private static func belongsToFileSystem(_ partition: PartitionInspector) throws -> Bool {
    let copied = ["files", "cluster"].flatMap { [$0, TopicName.baselinePrefix + $0] }
    guard copied.contains(partition.id.topic.text) else { return false }
    return try LocalFileSystem().exists(partition.directory.path.parent / "files-0")
  }

  private func requireConfirmation() throws {
    if isDryRun { return }
    throw CommandFailure(
      .data, "records are lost, so the repair has not been made",
      hint:
        "repeat the command with --yes to go on without these records. \(Self.backupAdvice)"
    )
  }

  // MARK: Missing partitions and the topic list

  private func createMissingTopicList(_ console: Console) throws {
    let directories = try selection.location.directories(console)
    try directories.requireLog()
    guard try LogDirectory.createMissingTopicList(at: directories.log, files: LocalFileSystem()) else {
      return
    }
    try console.note("the topic list was missing, so the positions of consumers are lost")
  }

  private func acceptWriteAheadLoss(_ console: Console) throws {
    let log = try selection.location.directories(console).log
    for path in try WriteAheadRepair(in: log, files: LocalFileSystem()).acceptLoss() {
      try console.note(
        "the damaged entries of \(path) are given up; `varve log verify` names the partitions that need a repair"
      )
    }
  }

  /// Returns false if a dry run cannot go on, because the remaining steps depend on the new names.
  private func repairDirectories(of log: LogDirectory, _ console: Console) throws -> Bool {
    let repair = DirectoryRepair(log)
    let (moves, isDone) =
      try isDryRun ? (moves: repair.plan(), isExecuted: false) : repair.run(allowsLoss: allowsLoss)
    if moves.isEmpty { return true }
    for move in moves {
      guard isJSON else {
        let place = move.aside.map { " as \($0)" } ?? ""
        let action = move.to.map { "renamed to \($0)" } ?? "set aside\(place), since it has no free place"
        try console.print(
          "\(move.from): \(isDone ? "" : "would be ")\(action)\(move.isLoss ? "; its records leave the log" : "")"
        )
        continue
      }
      try console.printJSON(
        RepairReport.Moved(
          directory: move.from.directoryName, renamedTo: move.to?.directoryName, aside: move.aside?.string,
          losesRecords: move.isLoss, done: isDone))
    }
    if isDryRun {
      try console.note("the topic list is checked once the directories have their names")
      return false
    }
    guard isDone else {
      throw CommandFailure(
        .data, "records would leave the log, so the repair has not been made",
        hint: "repeat the command with --yes to set these directories aside; nothing is deleted")
    }
    // Another partition may have had the name of the list.
    try createMissingTopicList(console)
    return true
  }

  /// Returns false if some partitions remain missing.
  private func createMissing(of topic: TopicName, in log: LogDirectory, _ console: Console) throws -> Bool {
    let missing = try log.missingPartitions(of: topic).filter { selection.partition ?? $0.index == $0.index }
    if missing.isEmpty { return true }
    let creates = allowsLoss && !isDryRun
    if creates { try log.createMissing(missing) }
    for partition in missing {
      guard isJSON else {
        try console.print(
          "\(partition): the directory is missing, so all its records are lost; "
            + (creates ? "created" : "would create") + " an empty one, whose offsets begin at 0")
        continue
      }
      try console.printJSON(
        RepairReport.Missing(topic: topic.text, partition: partition.index, done: creates))
    }
    return creates
  }

  private func repairTopicList(of log: LogDirectory, after plan: RepairPlan, _ console: Console) async throws
  {
    let repair = TopicListRepair(log, hasLostRecords: !plan.lost.isEmpty)
    let wasReplicated = try repair.isReplicated
    let restorations = plan.isExecuted ? try await run(repair) : try repair.plan()
    if wasReplicated, try !repair.isReplicated {
      try console.note("the log has left its cluster: run `varve recover` before you start the node")
    }
    for restoration in restorations {
      let topic = restoration.topic
      guard isJSON else {
        let settings =
          restoration.hasSettings
          ? "with its settings"
          : "but its settings are unknown: it keeps all records until `varve log topic alter` sets them"
        try console.print(
          "topic \(topic.name): \(plan.isExecuted ? "restored" : "would be restored") \(settings)")
        for position in restoration.droppedPositions {
          try console.print(
            "  position \(position.position) of \(position.name) in \(position.partition) "
              + "\(plan.isExecuted ? "is" : "would be") dropped: it does not belong to the restored records")
        }
        continue
      }
      try console.printJSON(
        RepairReport.Restored(
          restoredTopic: topic.name.text, partitions: topic.partitionCount,
          hasSettings: restoration.hasSettings, held: restoration.isHeld,
          droppedPositions: restoration.droppedPositions.count, done: plan.isExecuted))
    }
    if !plan.lost.isEmpty && !isJSON {
      try console.print("the lost records may be positions of consumers: see `varve log consumers list`")
    }
    guard plan.isExecuted else { return }
    if !isJSON && (!plan.lost.isEmpty || restorations.contains(where: \.isHeld)) {
      try console.print(
        "settings may be outdated, so retention and compaction are suspended: commit lost positions of consumers again, "
          + "see `varve log topic list`, then change each topic's retention or cleanup with `varve log topic alter`"
      )
    }
    try log.checkRestoredDirectories()
  }

  private func run(_ repair: TopicListRepair) async throws -> [TopicListRepair.Restoration] {
    let pool = try BlockingPool(name: "log-pool", threads: 1, queueLimit: 16)
    return try await withCleanup {
      try await repair.run(pool: pool)
    } cleanup: {
      await pool.shutdown()
    }
  }

  // MARK: Output

  private func show(_ plan: RepairPlan, _ console: Console) throws {
    if plan.isEmpty { return try console.print("\(plan.partition): nothing to repair") }
    for finding in plan.issues { try console.print("  \(TerminalText.sanitized(finding.description))") }
    for step in plan.steps {
      try console.print("  \(plan.isExecuted ? "" : "would ")\(TerminalText.sanitized(step.description))")
    }
    for lost in plan.lost {
      let offsets =
        lost.count == 1 ? "offset \(lost.first) is" : "offsets \(lost.first) to \(lost.end.value - 1) are"
      try console.print("  \(offsets) lost")
    }
    for doubt in plan.doubts { try console.print("  \(doubt)") }
    if let aside = plan.aside { try console.print("  removed data is in \(aside)") }
    try console.print(
      "\(plan.partition): \(plan.isExecuted ? "repaired, holds" : "would hold") offsets \(plan.extent.first) to "
        + "\(plan.extent.end)")
  }

  private func write(_ plan: RepairPlan, _ console: Console) throws {
    for finding in plan.issues {
      try console.printJSON(LogAPI.Issue(finding, in: plan.partition))
    }
    for step in plan.steps {
      try console.printJSON(
        RepairReport.Step(step: step.action.rawValue, file: step.file.string, reason: step.reason))
    }
    try console.printJSON(
      RepairReport.Summary(
        topic: plan.partition.topic.text, partition: plan.partition.index, done: plan.isExecuted,
        steps: plan.steps.count, firstOffset: plan.extent.first.value, endOffset: plan.extent.end.value,
        lost: plan.lost.map { RepairReport.Lost(firstOffset: $0.first.value, endOffset: $0.end.value) },
        doubts: plan.doubts, aside: plan.aside?.string))
  }
}

/// The lines of `--json`.
private enum RepairReport {
  struct Missing: Encodable {
    let topic: String
    let partition: Int
    let missing = true
    let done: Bool
  }

  struct Moved: Encodable {
    let directory: String
    let renamedTo, aside: String?
    let losesRecords, done: Bool
  }

  struct Restored: Encodable {
    let restoredTopic: String
    let partitions: Int
    let hasSettings, held: Bool
    let droppedPositions: Int
    let done: Bool
  }

  struct Step: Encodable {
    let step, file, reason: String
  }

  struct Lost: Encodable {
    let firstOffset, endOffset: Int64
  }

  struct Summary: Encodable {
    let topic: String
    let partition: Int
    let done: Bool
    let steps: Int
    let firstOffset, endOffset: Int64
    let lost: [Lost]
    let doubts: [String]
    let aside: String?
  }
}
