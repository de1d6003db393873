import CommandLine
import Configuration
import Core
import FilesProtocol
import GRPC
import JSON
import Runtime

struct FileListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List files by path.",
    examples: [CommandExample("varve files list --prefix /videos/", "List the files under a directory.")],
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()
  var prefix = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("prefix", \.prefix, .string(bytes: 0...4095), "Beginning of the paths.")
  }

  func execute(_ console: Console) async throws {
    var isFirst = true
    try await options.connect(console) { client in
      var request = Wormfs_ListFilesRequest()
      (request.prefix, request.pageSize) = (prefix, 1000)
      for try await response in try await client.listFiles(request) {
        for file in response.files {
          if isFirst && !options.isJSON { try console.print(Self.head) }
          isFirst = false
          try print(file, console)
        }
      }
    }
    if isFirst && !options.isJSON { try console.print("No files stored.\n") }
  }

  private static let head =
    row("File ID", "Path", "Size", "Stripes", "Chunks") + String(repeating: "-", count: 120) + "\n"

  private static func row(_ id: String, _ path: String, _ size: String, _ stripes: String, _ chunks: String)
    -> String
  {
    let cells = zip([id, path, size, stripes, chunks], [36, 50, 12, 8, 10]).map { text, width in
      text + String(repeating: " ", count: max(0, width - text.count))
    }
    return cells.joined(separator: " ") + "\n"
  }

  private func print(_ file: Wormfs_FileInfo, _ console: Console) throws {
    let id = UUID(bytes: file.fileID.readable)?.description ?? ""
    if options.isJSON {
      return try console.printJSON { writer in
        writer.beginObject()
        writer.member("file_id", id)
        writer.member("path", file.path)
        writer.member("size", file.size)
        writer.member("stripes", file.stripeCount)
        writer.member("chunks", file.chunkCount)
        writer.member("created", file.created.sec)
        writer.endObject()
      }
    }
    try console.print(
      Self.row(
        id, TerminalText.sanitized(file.path), FileSize.text(file.size), "\(file.stripeCount)",
        "\(file.chunkCount)"))
  }
}

struct FileStatsCommand: DataCommand {
  static let about = CommandDescription(
    "stats", "Show the number of files, their space, and the state of the disks.",
    exitCodes: ExitCodes.projections)

  var options = FilesOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let (space, status, policy) = try await options.connect(console) { client in
      var root = Wormfs_StoragePolicyRequest()
      root.scopePath = "/"
      return (
        try await client.statFs(Wormfs_Empty()), try await client.getClusterStatus(Wormfs_Empty()),
        try await client.getStoragePolicy(root).policy
      )
    }
    let coding = "\(policy.dataShards)+\(policy.parityShards) (data+parity shards)"
    if options.isJSON {
      return try console.printJSON { writer in
        writer.beginObject()
        writer.member("files", space.files - space.ffree)
        writer.member("free_bytes", space.bavail * UInt64(space.bsize))
        writer.member("total_bytes", space.blocks * UInt64(space.bsize))
        writer.member("data_shards", policy.dataShards)
        writer.member("parity_shards", policy.parityShards)
        writer.member("stripe_size", policy.stripeSize)
        writer.member("repair_backlog", status.repairBacklog)
        writer.endObject()
      }
    }
    var text = ""
    for node in status.nodes { text += "Node ID: \(node.nodeID)\n" }
    text += "Total files: \(space.files - space.ffree)\n"
    text += "Available space: \(FileSize.text(space.bavail * UInt64(space.bsize)))\n"
    text += "Erasure coding: \(coding)\nStripe size: \(FileSize.text(policy.stripeSize))\n"
    text += "Stripes to repair: \(status.repairBacklog)\n"
    try console.print(text)
  }
}
