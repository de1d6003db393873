import CommandLine

/// The commands under `varve log`.
enum LogCommands {
  static let node = CommandNode.group(
    "log", "Read, write, verify and repair the event log.",
    purpose: """
      A log has topics, a topic has partitions, and a partition is an append-only sequence of records with \
      offsets. Commands that read see all durable records. Only `repair` and `migrate` need the node stopped.
      """,
    [
      .group(
        "topic", "Create, alter, delete and list topics.",
        [
          .command(TopicCreateCommand.self), .command(TopicAlterCommand.self),
          .command(TopicDeleteCommand.self), .command(TopicListCommand.self),
          .command(TopicDescribeCommand.self),
        ]),
      .command(AppendCommand.self), .command(CatCommand.self), .command(TailCommand.self),
      .command(StatCommand.self), .command(VerifyCommand.self), .command(RepairCommand.self),
      .command(DumpCommand.self), .command(ExportCommand.self), .command(ImportCommand.self),
      .group(
        "consumers", "List, commit and remove consumer positions.",
        [
          .command(ConsumerListCommand.self), .command(ConsumerCommitCommand.self),
          .command(ConsumerRemoveCommand.self),
        ]),
      .command(RetentionCommand.self), .command(CompactCommand.self), .command(EraseCommand.self),
      .command(MigrateCommand.self),
    ])
}
