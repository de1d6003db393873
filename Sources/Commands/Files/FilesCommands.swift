import CommandLine

/// The commands under `varve files`.
enum FilesCommands {
  static let node = CommandNode.group(
    "files", "Store, list and check the files of the file system.",
    purpose: """
      The commands use the API of a node: by default that of the node with the data directory, otherwise the \
      one named with --node. If no node runs on the data directory, they open the file system themselves. To \
      use files with other programs, mount them: `varve mount`.
      """,
    [
      .command(FileStoreCommand.self), .command(FileRetrieveCommand.self), .command(FileListCommand.self),
      .command(FileDeleteCommand.self), .command(FileRestoreCommand.self), .command(FileStatsCommand.self),
      .command(FileChownCommand.self), .command(FileImportCommand.self), .command(FileHealthCommand.self),
      .command(FileVerifyCommand.self), .command(FileRepairCommand.self), .command(FileRecoverCommand.self),
      FileDiskCommands.node,
    ])
}
