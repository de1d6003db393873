import CommandLine
import Configuration
import Core
import FileService
import Node
import Observability
import Operations
import Runtime

struct FileVerifyCommand: DataCommand {
  static let about = CommandDescription(
    "verify", "Check the stored chunks.",
    purpose: """
      By default the checksums of all chunks are read. --quick checks that the chunk files exist, --deep also that \
      parity matches the content.
      """,
    examples: [CommandExample("varve files verify --deep", "Check everything.")],
    exitCodes: [.found, .lost] + ExitCodes.projections)

  var check = FileCheckRun()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.check) }

  func execute(_ console: Console) async throws {
    try await check.run(console, repairs: false, removesOrphans: false)
  }
}

struct FileRepairCommand: DataCommand {
  static let about = CommandDescription(
    "repair", "Write missing and damaged chunks again.",
    purpose: """
      A node does this by itself, at a limited rate, but waits for disks that are offline. This command does not: their \
      chunks go to other disks, and a damaged marker is written again. Only `varve files disk add` replaces a disk.
      """,
    examples: [CommandExample("varve files repair", "Repair everything that can be repaired.")],
    exitCodes: [.found, .lost] + ExitCodes.projections)

  var check = FileCheckRun()
  var removesOrphans = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.check)
    arguments.flag(
      "orphans", \.removesOrphans, "Also remove chunk files older than an hour that belong to no file.")
  }

  func execute(_ console: Console) async throws {
    try await check.run(console, repairs: true, removesOrphans: removesOrphans)
  }
}

/// The step of `varve recover` that continues the log from its copies on the disks, with its options.
struct DiskRecovery: ArgumentGroup {
 var consent = RecoveryConsent()

 var hasOptions: Bool { consent != RecoveryConsent() }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    
    arguments.flag(
      "force", \.consent.isForced, "Go on without a current copy of the log, although disks may be missing.")
    arguments.flag(
      "replace-log", \.consent.replacesLog,
      "Replace the topics of a backup that is older than the limit of history.")
    arguments.repeatedOption(
      "disregard", \.consent.disregarded, .string(bytes: 1...4096).placeholder("DISK"),
      "Set aside this disk's copy of the log, if it contradicts the names to keep. Its chunks are still read. "
        + "With the path of a copy that the node has set aside, give up only that copy."
    )
    arguments.option(
      "use-copy", \.consent.chosenCopy, .directory,
      "Fill an empty data directory from a copy that was set aside, and set aside all others.")
    arguments.repeatedOption(
      "merge", \.consent.merged, .directory, "First copy the chunks of this replaced disk to its replacement."
    )
    arguments.rule("--disregard and --use-copy exclude each other") {
      $0.consent.disregarded.isEmpty || $0.consent.chosenCopy == nil
    }
  }

  func run(_ configuration: NodeConfiguration, hasBackup: Bool, _ console: Console) async throws {
 var restored = LogRecovery.Report()
    let report = try await FilesRecovery.with(configuration, consent) { recovery in
      for copy in recovery.copiesSetAside where consent.chosenCopy == nil {
        try console.note(
          "\(copy) was set aside and is not read, but may have events that the log lacks: "
            + "see \"If the log is lost\" in docs/guides/files/overview.md")
      }
      restored = try await recovery.recoverLog()
      try print(restored, console)
      return try await recovery.finish()
    }
    if let time = report.firstUnknownWrite {
      try console.note(
        "the disks have content that the log lacks, from later writes or from deleted files. To export that content, "
          + "run this before you start the node: varve files salvage DIRECTORY --since \(time)")
    }
    if !hasBackup { try judge(report, after: restored) }
    if !report.offlineDisks.isEmpty {
      try console.note(
        "the disks \(report.offlineDisks.joined(separator: ", ")) are offline: "
          + "`varve files verify --quick` checks that all files can be read without them")
    }
  }

  /// Throws unless all files are back.
  private func judge(_ report: RecoveredContent, after restored: LogRecovery.Report) throws {
    let offline =
      report.offlineDisks.isEmpty ? "" : " without the disks \(report.offlineDisks.joined(separator: ", "))"
    let remount = offline.isEmpty ? "" : "mount these disks and run this again; "
    if report.hasUndecidedWrites {
      throw CommandFailure(
        .lost, "the last writes cannot be read\(offline), so a node would keep all files read-only",
        hint: remount + "see \"Power failures\" in docs/guides/files/overview.md for disks that are lost")
    }
    if case let lost = report.unreadableStripes, lost > 0 {
      throw CommandFailure(
        .lost, "\(lost.counted("stripe has", "stripes have")) too few chunks\(offline)",
        hint: remount + "varve files verify names the files")
    }
    if restored.givenUp > 0 {
      throw CommandFailure(
        .lost,
        "the recovery is finished, but the log lacks \(restored.givenUp.counted("event")) that an earlier repair gave up",
        hint: "files may be missing, empty or outdated: compare them with a backup")
    }
  }

  private func print(_ report: LogRecovery.Report, _ console: Console) throws {
    if let last = report.last {
      try console.print(
        "\(report.events.counted("event")) restored from the copies of the log, the last of \(last)")
    }
    for path in report.replaced {
      try console.note("a partition was replaced from the copies; the former one is kept in \(path)")
    }
    if report.endsAtDamage {
      try console.print(
        "the copies end with bytes that are torn or damaged, so later changes may be missing")
    }
  }
}

/// The options of a check, and its run.
struct FileCheckRun: ArgumentGroup {
  var options = ReportOptions()
  var isQuick = false
  var isShallow = false
  var isDeep = false
  var file: String?

  private static let remountHint =
    "if disks were mounted again, have returned or were replaced while the node was running, restart it"

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("quick", \.isQuick, "Check only that chunk files exist.")
    arguments.flag("shallow", \.isShallow, "Check the checksums of chunks; the default.")
    arguments.flag("deep", \.isDeep, "Check also the content and the parity of stripes.")
    arguments.option("file", \.file, .string(bytes: 1...64), "Id of a file; default: all files.")
  }

  func run(_ console: Console, repairs: Bool, removesOrphans: Bool) async throws {
    var check = FilesAPI.Check()
    (check.file, check.removesOrphans) = (file, removesOrphans)
    check.depth = isDeep ? .deep : isQuick ? .quick : .shallow
    let operation = repairs ? FilesOperations.repair : FilesOperations.verify
    let result = try await options.node.call(operation, check, console)
    for issue in result.issues { try print(issue, console) }
    let last = result.summary
    if options.isJSON {
      try console.printJSON(last)
    } else {
      try console.print(
        "\(last.files.counted("file")) with \(last.stripes.counted("stripe")) checked: "
          + (last.issues == 0 ? "no issues" : "\(last.issues.counted("issue")), \(last.repaired) repaired"))
    }
    try Self.judge(result, repairs: repairs, removesOrphans: removesOrphans)
  }

  /// Throws if issues remain.
  static func judge(_ result: FilesAPI.CheckResult, repairs: Bool, removesOrphans: Bool = false) throws {
    let (last, unrepaired) = (result.summary, result.summary.issues - result.summary.repaired)
    if last.lostStripes > 0 {
      throw CommandFailure(
        .lost,
        "\(last.lostStripes.counted("stripe has", "stripes have")) lost more chunks than parity can replace"
          + (removesOrphans ? "; no orphans were removed, since they may be these chunks" : ""),
        hint:
          "bring back missing disks; \(Self.remountHint); \(FilesOperations.mergeHint); if the log was damaged or restored, stop the node and run: varve files recover (in a cluster: varve files repair, on its leader)"
      )
    }
    if unrepaired == 0 { return }
    let hasOrphans = result.issues.contains(where: \.isOrphan)
    let orphans = "; it leaves orphans alone: if no file is missing, --orphans removes them"
    let hint =
      result.logIsUnreadable
      ? "the log in the data directory cannot be read: stop the node and run: varve files recover"
      : repairs
        ? "\(Self.remountHint); otherwise mount the failed disk, replace it with `varve files disk add NAME PATH`, or retire it"
        : "run: varve files repair\(hasOrphans ? orphans : "")"
    throw CommandFailure(
      .found, repairs ? unrepaired.counted("issue remains", "issues remain") : unrepaired.counted("issue"),
      hint: hint)
  }

  private func print(_ issue: FilesAPI.Issue, _ console: Console) throws {
    if options.isJSON { return try console.printJSON(issue) }
    let place = issue.path.isEmpty ? "" : "\(issue.path), \(issue.place): "
    try console.print(
      TerminalText.sanitized(
        "\(issue.severity) \(issue.type)\(issue.repaired ? ", repaired" : ""): \(place)\(issue.description)"))
  }
}
