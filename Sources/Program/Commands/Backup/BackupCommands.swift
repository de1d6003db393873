import AdminGateway
import Backup
import CommandLine
import Configuration
import Core
import Damage
import Disk
import EventLog
import Features
import Node
import Operations
import Runtime

enum BackupCommands {
  static let node = CommandNode.group(
    "backup", "Back up a node, a cluster or a volume server.",
    [
      .command(BackupCreateCommand.self), .command(BackupListCommand.self),
      .command(BackupVerifyCommand.self),
      .command(BackupPruneCommand.self),
    ])
}

/// The arguments that name the backups.
struct BackupOptions: ArgumentGroup {
  var configuration = ConfigurationOptions()
  var location: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.configuration)
    arguments.argument(
      "LOCATION", \.location, .path, "A directory, or s3://BUCKET/FOLDER; default: backup.location.")
  }

  func withRepository<Output: Sendable>(_ console: Console, _ body: (BackupRepository) async throws -> Output)
    async throws -> Output
  {
    try await console.observing {
      try await configuration.load(console).value.backup.withRepository(at: location, $0, body)
    }
  }
}

struct BackupCreateCommand: DataCommand {
  static let about = CommandDescription(
    "create", "Make a point, copying only the data that the last point lacks.",
    purpose: """
      The backup has every record and file that was acknowledged before it began. A running node keeps serving while \
      it writes the backup. In a cluster the leader writes the backup, so a directory must be on the leader's machine. \
      The backup includes the node's secret keys. It is encrypted with backup.encryption_key, which is taken from the \
      node unless you set the key for this command.
      """,
    examples: [
      CommandExample("varve backup create /mnt/backup --keep 14", "Make a backup, and keep the newest 14."),
      CommandExample("varve backup create /mnt/volumes --volumes /srv/volumes", "Back up a volume server."),
    ], exitCodes: ExitCodes.projections)

  var options = BackupOptions()
  var request = BackupOperations.Request()
  var volumes: [String] = []
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "rate", \.request.bytesPerSecond, .bytes(BackupConfiguration.rates),
      "Bytes to read per second; default: backup.rate.")
    arguments.option(
      "keep", \.request.keep, .integer(BackupConfiguration.counts),
      "Afterwards, keep only the newest N backups.")
    arguments.flag("full", \.request.full, "Copy everything again, and share nothing with earlier backups.")
    arguments.repeatedOption(
      "volumes", \.volumes, .directory, "Back up this directory of a volume server instead of a node.")
    arguments.flag("json", \.isJSON, "Print JSON.")
  }

  func execute(_ console: Console) async throws {
    var request = request
    request.location = try options.location.map(BackupConfiguration.absolute)
    let configuration = try options.configuration.load(console.environment).value.backup
    request.encryptionKey = configuration.encryptionKey?.reveal()
    let summary: BackupOperations.Summary
    if volumes.isEmpty {
      summary = try await NodeOptions(configuration: options.configuration).call(
        BackupOperations.create, request, console)
      if let location = request.location { try await requireVisible(summary, at: location, console) }
    } else {
      let backup = VolumeBackup(volumes.map { FilePath($0) })
      summary = try await console.observing { observer in
        try warnOfDamagedVolumes(observer)
        return try await request.run(
          configuration, beside: FilePath(volumes[0]), observer
        ) {
          try await backup.create(in: $0, $1)
        }
      }
    }
    if isJSON { return try console.printJSON(summary) }
    try console.print(
      "backup \(summary.id) has \(size(summary.bytes)), of which \(size(summary.copiedBytes)) are new")
  }

  private func warnOfDamagedVolumes(_ observer: BackupObserver) throws {
    let files = LocalFileSystem()
    for path in volumes.map({ FilePath($0) / DamageList.volumeServerFileName }) where try files.exists(path) {
      let list = DamageList.parse(try files.contents(of: path, bytesMaximum: 16 << 20)).list
      for case .volume(let id) in list.all(.volume).keys {
        observer.warn(
          "volume \(id) is damaged, and is copied as it is; keep the earlier backups until it is repaired")
      }
    }
  }

  /// A service can have directories of its own, such as a private /var/tmp that vanishes when the service stops.
  private func requireVisible(_ summary: BackupOperations.Summary, at location: String, _ console: Console)
    async throws
  {
    guard !BackupConfiguration.isURL(location), let id = BackupID(summary.id),
      try !LocalFileSystem().exists(FilePath(location) / BackupRepository.path(id))
    else { return }
    if let writer = summary.node {
      let own = try await NodeOptions(configuration: options.configuration).call(
        NodeOperations.overview, Nothing(), console)
      // A warning has said that the leader uses the paths of its own machine.
      if own.name != writer { return }
    }
    throw CommandFailure(
      .cannotCreate,
      "the backup \(id) is not in \(location), because the node sees another directory at that path",
      hint: "choose a directory that the service shares with this command, such as /var/backups/varve")
  }
}

struct BackupListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the points, oldest first, and the time of the last change.",
    examples: [CommandExample("varve backup list /mnt/backup", "Show the backups in a directory.")],
    exitCodes: ExitCodes.projections)

  var options = BackupOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("json", \.isJSON, "Print JSON, one object per line.")
  }

  func execute(_ console: Console) async throws {
    var table = TextTable(
      .text("BACKUP"), .text("SOURCE"), .number("SIZE"), .number("NEW"), .text("STATE"))
    let head = try await options.withRepository(console) { repository in
      for id in try await repository.requireBackups() {
        guard let manifest = try await repository.intactManifest(of: id) else { continue }
        var backup = BackupOperations.Summary(manifest)
        if try await !repository.hasPacks(of: manifest) { backup.complete = false }
        if isJSON { try console.printJSON(backup) }
        table.append(
          backup.id, backup.source, size(backup.bytes), size(backup.copiedBytes),
          backup.complete ? "complete" : "incomplete")
      }
      return try await repository.head()?.manifest
    }
    if isJSON { return }
    try console.print(table)
    if let head, head.id != head.point {
      try console.print(
        "the changes after these points reach up to \(BackupID(milliseconds: head.time).time)")
    }
  }
}

struct BackupVerifyCommand: DataCommand {
  static let about = CommandDescription(
    "verify", "Read every byte of the backups, and name the files that are damaged.",
    purpose: """
      As a further check, the command rebuilds the tables of a projection from the newest backup, in a temporary \
      directory. No node is needed.
      """,
    examples: [
      CommandExample(
        "varve backup verify /mnt/backup --replay files",
        "Verify all backups, and rebuild the tables of the file system.")
    ],
    exitCodes: ExitCodes.projections)

  var options = BackupOptions()
  var backup: BackupID?
  var projections: [String] = []

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("backup", \.backup, .backup, "Verify only this backup.")
    arguments.repeatedOption(
      "replay", \.projections, .string(bytes: 1...64).placeholder("PROJECTION"),
      "Built-in projection to rebuild as a check; default: cluster.")
  }

  func execute(_ console: Console) async throws {
    for name in projections { _ = try Features.projection(named: name) }
    let text = try await options.withRepository(console) { repository in
      let ids = if let backup { [backup] } else { try await repository.requireBackups() }
      var (problems, bytes) = try await repository.verify(ids)
      if backup == nil, problems.isEmpty, let newest = ids.last {
        let found = try await repository.verifyIncrements(
          requiredFrom: try await repository.manifest(of: newest).nextIncrement)
        problems += found.problems
        bytes += found.bytes
      }
      guard problems.isEmpty else {
        throw CommandFailure(
          .data, messages: problems,
          hint: "`varve backup create --full` makes a new backup that does not depend on the damaged files")
      }
      let source = try await RestoreSource(from: repository, backup: backup)
      let text = "\(ids.count.counted("backup")) intact, \(size(bytes)) read"
      try source.loseOmissions()
      if source.last.source == .volumes { return text }
      let replayed = try await NodeRestore.replay(projections.isEmpty ? ["cluster"] : projections, of: source)
      if let missing = projections.first(where: { !replayed.contains($0) }) {
        throw CommandFailure(.data, "the backup \(source.last.id) has no events of \(missing)")
      }
      return ([text] + replayed.map { "\($0) replayed" }).joined(separator: "; ")
    }
    try console.print(text)
  }
}

struct BackupPruneCommand: DataCommand {
  static let about = CommandDescription(
    "prune", "Remove old backups, and the data that only they need.",
    examples: [CommandExample("varve backup prune /mnt/backup --keep 7", "Keep the newest seven.")],
    exitCodes: ExitCodes.projections)

  var options = BackupOptions()
  var keep = 1

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "keep", \.keep, .integer(BackupConfiguration.counts), "Number of complete backups to keep.")
  }

  func execute(_ console: Console) async throws {
    let removed = try await options.withRepository(console) { try await $0.prune(.newest(keep)) }
    try console.print("removed \(removed.backups.count.counted("backup")) and \(size(removed.bytes))")
  }
}

private func size(_ bytes: Int) -> String { ByteSize(bytes: max(0, bytes)).approximate }

extension Console {
  /// Shows the progress and the warnings of `body`.
  func observing<Output>(_ body: (BackupObserver) async throws -> Output) async throws -> Output {
    let shown = LockedValue<ProgressReporter?>(nil)
    defer { shown.withLock { $0 }?.stop() }
    let observer = BackupObserver { step, bytes in
      let reporter = ProgressReporter(ProgressState(step, unit: .bytes, total: bytes), console: self)
      shown.withLock { exchange(&$0, with: reporter) }?.stop()
      return { reporter.advance(by: $0) }
    } warn: {
      // A closed terminal must not end a restore.
      try? self.note("varve: warning: \(TerminalText.sanitized($0))")
    }
    return try await body(observer)
  }
}

extension ValueFormat where Value == BackupID {
  static var backup: ValueFormat {
    ValueFormat(
      name: "backup", accepted: "a name that `varve backup list` shows", placeholder: "BACKUP",
      read: { text throws(ValueFormatError) in
        guard let id = BackupID(text) else { throw .malformed("is not the name of a backup") }
        return id
      }, write: { $0.description })
  }
}
