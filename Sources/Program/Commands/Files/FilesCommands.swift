import CommandLine

/// The commands under `varve files`.
enum FilesCommands {
  static let node = CommandNode.group(
    "files", "Store, list and check the files of the file system.",
    purpose: """
      With --data, these commands use the running node, or open the file system themselves if no node is running. From \
      another machine, --node takes the URL of the admin port. The commands store, retrieve, list, delete and import \
      also take HOST:PORT of files.listen with --user and --key-file. To use files with other programs, mount them: \
      `varve mount`.
      """,
    [
      .command(FileStoreCommand.self), .command(FileRetrieveCommand.self), .command(FileListCommand.self),
      .command(FileDeleteCommand.self), .command(FileRestoreCommand.self),
      .command(FileWhoDeletedCommand.self),
      .command(FileStatsCommand.self),
      .command(FileChownCommand.self), .command(FileImportCommand.self), .command(FileHealthCommand.self),
      .command(FileVerifyCommand.self), .command(FileRepairCommand.self),
      .command(FileSalvageCommand.self), FileDiskCommands.node, FileSnapshotCommands.node,
    ])
}
