import AdminGateway
import CommandLine
import Configuration
import Core
import FilesProtocol
import GRPC
import Node
import Operations

struct FileListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List files by path.",
    purpose: "--as-of replays the event log into temporary tables.",
    examples: [
      CommandExample("varve files list --prefix /videos/", "List the files under a directory."),
      CommandExample("varve files list --as-of 2h", "List the files of two hours ago."),
    ],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var prefix = ""
  var end: ReadBound?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("prefix", \.prefix, .string(bytes: 0...4095), "Beginning of the paths.")
    arguments.option(
      "as-of", \.end, .readBound,
      "List the files as they were at this time, or at this offset of the topic `files`.")
    arguments.rule("--as-of excludes --node HOST:PORT") {
      $0.end == nil || $0.options.node.url == nil || $0.options.node.hasURL
    }
  }

  func execute(_ console: Console) async throws {
    var isFirst = true
    func show(_ file: FilesAPI.ListedFile) throws {
      if options.isJSON { return try console.printJSON(file) }
      if exchange(&isFirst, with: false) { try console.print(Self.head) }
      try console.print(
        Self.row(
          TerminalText.sanitized(file.fileId), TerminalText.sanitized(file.path), file.size.sizeText,
          "\(file.stripes)", "\(file.chunks)"))
    }
    if end != nil || options.node.hasURL {
      try await options.node.with(console) { session in
        // On the node's machine, the node is spared the replay.
        if !options.node.hasURL { try await session.stayLocal() }
        let listing = FilesAPI.Listing(prefix: prefix, asOf: end?.text)
        try await session.receiveItems(ContentOperations.list, listing, each: show)
      }
    } else {
      try await options.connect(console) { client in
        var request = Wormfs_ListFilesRequest()
        request.prefix = prefix
        request.pageSize = 1000
        for try await response in try await client.listFiles(request) {
          for file in response.files { try show(FilesAPI.ListedFile(file)) }
        }
      }
    }
    if isFirst && !options.isJSON { try console.print("No files stored.") }
  }

  private static let head =
    "Stored files:\n" + row("File ID", "Path", "Size", "Stripes", "Chunks") + "\n"
    + String(repeating: "-", count: 120)

  private static func row(_ id: String, _ path: String, _ size: String, _ stripes: String, _ chunks: String)
    -> String
  {
    let cells = zip([id, path, size, stripes, chunks], [36, 50, 12, 8, 10]).map { text, width in
      text + String(repeating: " ", count: max(0, width - text.count))
    }
    return cells.joined(separator: " ")
  }
}

struct FileHealthCommand: DataCommand {
  static let about = CommandDescription(
    "health-check", "Print OK if the file system responds and all files have their parity.",
    exitCodes: [.found] + ExitCodes.projections)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let health = try await options.node.call(FilesOperations.health, Nothing(), console)
    if !health.problems.isEmpty {
      try console.print(options.isJSON ? "{\"status\":\"DEGRADED\"}" : "DEGRADED")
      throw CommandFailure(.found, health.problems.joined(separator: "; "))
    }
    try console.print(options.isJSON ? "{\"status\":\"OK\"}" : "OK")
  }
}

struct FileStatsCommand: DataCommand {
  static let about = CommandDescription(
    "stats", "Show the number of files, their space, and the disk failures that they survive.",
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let status = try await options.node.call(FilesOperations.statistics, Nothing(), console)
    if options.isJSON { return try console.printJSON(status) }
    try console.print(
      """
      Storage Node Statistics:
        Node ID: \(status.nodeId)
        Total files: \(status.files)
        Total chunks: \(status.chunks)
        Total size: \(status.bytes.sizeText)
        Available space: \(status.freeBytes.sizeText)
        Erasure coding: \(status.dataShards)+\(status.parityShards) (data+parity chunks)
        Stripe size: \(status.stripeSize.sizeText)
        Stripes to repair: \(max(status.degradedStripes, status.repairBacklog))
        Narrow stripes: \(status.narrowStripes)
        Lost stripes: \(status.lostStripes)
      """)
    for level in status.redundancy {
      let disks = level.spareDisks.counted("disk")
      let label = level.spareDisks == 0 ? "At risk if a disk fails" : "Safe from the loss of \(disks)"
      try console.print("  \(label): \(level.stripes.counted("stripe")), \(level.bytes.sizeText)")
    }
    if status.activity.isEmpty { return }
    try console.print(
      "  In progress: \(status.activity), \(status.examinedStripes) of \(status.stripesToExamine.counted("stripe")) examined"
    )
  }
}
