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
      A node repairs chunks by itself at a limited rate, and first waits for offline disks to return. This command \
      does not wait: it rebuilds the chunks of offline disks on the other disks. It also rewrites the marker file of a \
      disk if that file is damaged. To replace a disk, use `varve files disk add`.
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

/// The options of a check, and its run.
struct FileCheckRun: ArgumentGroup {
  var options = ReportOptions()
  var isQuick = false
  var isShallow = false
  var isDeep = false
  var file: String?

  private static let remountHint =
    "restart the node if disks were remounted or replaced while it was running"

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("quick", \.isQuick, "Check only that chunk files exist.")
    arguments.flag("shallow", \.isShallow, "Check the checksums of chunks; the default.")
    arguments.flag("deep", \.isDeep, "Check also the content and the parity of stripes.")
    arguments.option("file", \.file, .string(bytes: 1...64), "Id of a file; default: all files.")
  }

  func run(_ console: Console, repairs: Bool, removesOrphans: Bool) async throws {
    var check = FilesAPI.Check()
    check.file = file
    check.removesOrphans = removesOrphans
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
    let last = result.summary
    let unrepaired = result.summary.issues - result.summary.repaired
    if last.lostStripes > 0 {
      throw CommandFailure(
        .lost,
        "\(last.lostStripes.counted("stripe has", "stripes have")) lost more chunks than parity can replace"
          + (removesOrphans ? "; no orphans were removed, since they may be these chunks" : ""),
        hint:
          "bring back missing disks; \(Self.remountHint); \(FilesOperations.mergeHint); if the log was damaged or restored, stop the node and run: varve recover (in a cluster: varve files repair, on its leader)"
      )
    }
    if unrepaired == 0 { return }
    let hasOrphans = result.issues.contains(where: \.isOrphan)
    let orphans = "; it leaves orphans alone: if no file is missing, --orphans removes them"
    let hint =
      result.logIsUnreadable
      ? "the log in the data directory cannot be read: stop the node and run: varve recover"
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
