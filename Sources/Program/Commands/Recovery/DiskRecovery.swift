import Backup
import CommandLine
import Core
import Disk
import Features
import FileService
import Node
import Operations
import Runtime

/// The step of `varve recover` that continues the log from its copies on the disks, with its options.
struct DiskRecovery: ArgumentGroup {
  var consent = RecoveryConsent()

  var hasOptions: Bool { consent != RecoveryConsent() }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.flag(
      "force", \.consent.isForced,
      "Continue even if no disk has a current copy of the log. Missing disks may have a newer copy.")
    arguments.flag(
      "replace-log", \.consent.replacesLog,
      "Replace restored topics with the copies on the disks, if the backup is older than the history that the node keeps."
    )
    arguments.repeatedOption(
      "disregard", \.consent.disregarded, .string(bytes: 1...4096).placeholder("DISK"),
      "Ignore this disk's copy of the log, if the copies contradict each other. The disk's chunks are still read. To ignore only a copy that the node has set aside, give the path of that copy."
    )
    arguments.option(
      "use-copy", \.consent.chosenCopy, .directory,
      "Fill an empty data directory from this copy of the log, which was set aside. All other copies are set aside."
    )
    arguments.repeatedOption(
      "merge", \.consent.merged, .directory,
      "Directory of a replaced disk that works again. Its chunks are first copied to its replacement."
    )
    arguments.rule("--disregard and --use-copy exclude each other") {
      $0.consent.disregarded.isEmpty || $0.consent.chosenCopy == nil
    }
  }

  /// The plan's line on what these options give up.
  var losses: [String] {
    guard consent.isForced || !consent.disregarded.isEmpty || consent.chosenCopy != nil else { return [] }
    return [
      "changes to files that are only in the other copies of the log; to keep the content of those files, run `varve files salvage` first"
    ]
  }

  /// Makes a checkpoint before the data directory is set aside, since only that directory has the changes that were not synced.
  func takeLastChanges(_ configuration: NodeConfiguration, _ console: Console) async throws {
    do { try await Features.with(configuration) { _ = try await $0.running(FilesFeature.self) } } catch {
      try console.note(
        "changes of files that were not synced may be lost, since the data directory fails: \(error)")
    }
  }

  func run(_ configuration: NodeConfiguration, from source: RestoreSource?, _ console: Console) async throws
    -> RecoveryOperations.Report
  {
    try await FilesRecovery.with(configuration, consent) { recovery in
      for copy in recovery.copiesSetAside where consent.chosenCopy == nil {
        try console.note(
          "\(copy) was set aside, but may have events that the log lacks; use that copy with --use-copy, or ignore it with --disregard"
        )
      }
      let restored = try await recovery.recoverLog()
      try print(restored, console)
      try judge(try await recovery.finish(), console)
      var report = try await RecoveryCompletion(recovery.features, from: source).run()
      if restored.givenUp > 0 {
        report.lost.append(
          "the log lacks \(restored.givenUp.counted("event")) that an earlier repair gave up, so files may be missing or outdated"
        )
      }
      if restored.lacksSyncedChanges {
        report.lost.append(
          "all copies of the journal are damaged, so the last synced changes of files may be missing")
      }
      return report
    }
  }

  private func judge(_ content: RecoveredContent, _ console: Console) throws {
    if let time = content.firstUnknownWrite {
      try console.note(
        "the disks have content that the log lacks, from later writes or from deleted files. To export that content, "
          + "run this before you start the node: varve files salvage DIRECTORY --since \(time)")
    }
    let offline = content.offlineDisks.joined(separator: ", ")
    if !offline.isEmpty {
      try console.note(
        "the disks \(offline) are offline: mount them, or replace them with `varve files disk add`")
    }
  }

  private func print(_ report: LogRecovery.Report, _ console: Console) throws {
    if let last = report.last {
      try console.print(
        "\(report.events.counted("event")) restored from the copies of the log; the last event is from \(last)"
      )
    }
    for path in report.replaced {
      try console.note("a partition was replaced from the copies; the old partition is kept in \(path)")
    }
    if report.endsAtDamage {
      try console.print(
        "the copies end with bytes that are torn or damaged, so later changes may be missing")
    }
  }
}
