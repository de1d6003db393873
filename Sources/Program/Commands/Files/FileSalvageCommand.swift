import CommandLine
import Configuration
import Core
import Disk
import Features
import FileService
import Node
import Operations
import Runtime

struct FileSalvageCommand: DataCommand {
  static let about = CommandDescription(
    "salvage", "Export the content of files directly from the disks, without the log.",
    purpose: """
      Use this command as a last resort, for files that `varve recover` cannot bring back. The command only reads the \
      disks in files.disks, and needs no data directory. Each file is named by its id, in one of the folders complete, \
      doubtful and incomplete, and report.txt has the reasons. The node must be stopped.
      """,
    examples: [CommandExample("varve files salvage /mnt/spare/salvaged -c varve.yaml", "Export all files.")],
    exitCodes: [.found, .lost] + ExitCodes.writingLog)

  var configuration = ConfigurationOptions()
  var since: ReadBound?
  var directory = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.configuration)
    arguments.option(
      "since", \.since, .pastTime, "Export only the files that were written from this time on.")
    arguments.argument("DIRECTORY", \.directory, .directory, "A new or empty directory outside the disks.")
  }

  func execute(_ console: Console) async throws {
    let node = try configuration.load(console).value
    try node.effectiveFiles.requireEnabled()
    let paths = try node.effectiveFiles.diskSettings(data: node.dataPath).paths
    for path in paths.values where try await DiskSettings.isInUse(path) {
      throw CommandFailure(.temporary, "a running node uses the disk \(path)", hint: "stop the node")
    }
    let salvage = try FileSalvage(from: paths.values.sorted(), into: try FilePath(absolute: directory))
    let progress = ProgressReporter(
      ProgressState("salvaging", unit: .items("directories"), total: FileSalvage.directories),
      console: console)
    defer { progress.stop() }
    let report = try salvage.run(
      since: since?.time(now: SystemTime().wall), progress: { progress.advance(to: $0) },
      warn: { try console.print($0) })
    let counts = FileSalvage.Verdict.allCases.map { "\(report.files[$0] ?? 0) \($0.rawValue)" }
    try console.print("files in \(directory): \(counts.joined(separator: ", "))")
    try judge(report, console)
  }

  private func judge(_ report: FileSalvage.Report, _ console: Console) throws {
    let allDisks =
      "mount all disks and list them in files.disks, also those that `varve files disk add` has added"
    if report.files.isEmpty { throw CommandFailure(.lost, "no file was found", hint: allDisks) }
    try console.note(
      "even a complete file may have been deleted or replaced, or its program may not have finished writing it"
    )
    let hint =
      "\(FilePath(directory) / FileSalvage.reportName) has the reasons; if disks are missing, \(allDisks)"
    if let count = report.files[.incomplete] {
      throw CommandFailure(.lost, "\(count.counted("file is", "files are")) incomplete", hint: hint)
    }
    if let count = report.files[.doubtful] {
      throw CommandFailure(.found, "\(count.counted("file is", "files are")) doubtful", hint: hint)
    }
    if report.gaps > 0 {
      throw CommandFailure(
        .found, "files may be missing, because parts of the disks gave no chunks", hint: hint)
    }
  }
}
