import AdminGateway
import CommandLine
import Core
import JSON
import Node
import Operations
import Runtime

struct AuditCommand: DataCommand {
  static let about = CommandDescription(
    "audit", "List the latest changes: who made them, from where, and with which outcome.",
    purpose: """
      A change has one entry when it begins and one when it ends. The table shows only the later one, so the outcome `begun` \
      means that the change is still running, or that its process was killed.
      """,
    examples: [
      CommandExample("varve audit --limit 1000 --json", "Print the last thousand entries, for programs.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var limit = 40

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "limit", \.limit, .integer(1...1_000_000),
      "Number of the newest changes to show; with --json, of entries.")
  }

  func execute(_ console: Console) async throws {
    // A row of the table stands for up to two entries.
    let wanted = options.isJSON ? limit : 2 * limit
    let entries = try await options.node.with(console) {
      try await $0.list(NodeOperations.audit, ListRequest(), limit: wanted)
    }
    try options.print(entries.reversed(), console) { entries in
      var table = TextTable(
        .text("TIME"), .text("ACTOR"), .text("FROM"), .text("OPERATION"), .text("SUBJECT"), .text("OUTCOME"))
      // Clients may choose their request IDs, so each end hides only one beginning, of the same change.
      var shown = [AuditEntry]()
      var ends = [[String]: Int]()
      for entry in entries.reversed() {
        let change = [entry.requestID, entry.actor, entry.operation, entry.subject]
        if entry.outcome == .begun, let count = ends[change], count > 0 {
          ends[change] = count - 1
          continue
        }
        if entry.outcome != .begun && entry.outcome != .refused { ends[change, default: 0] += 1 }
        shown.append(entry)
      }
      for entry in shown.prefix(limit).reversed() {
        table.append(
          entry.time.brief, entry.actor, entry.address, entry.operation,
          entry.subject.isEmpty ? "-" : entry.subject,
          entry.outcome.rawValue + (entry.outcome == .failed ? " (\(entry.code ?? ""))" : ""))
      }
      return table
    }
  }
}

/// The commands under `varve jobs`.
enum JobCommands {
  static let node = CommandNode.group(
    "jobs", "List, follow and stop the long operations of a running node.",
    purpose:
      "A command that starts a job waits for it. If that command is killed, the job goes on in the node.",
    [
      .command(JobListCommand.self), .command(JobWaitCommand.self), .command(JobStopCommand.self),
      .command(PeriodicJobsCommand.self), .command(WorkerListCommand.self), .command(WorkerPauseCommand.self),
      .command(WorkerResumeCommand.self), .command(WorkerRetryCommand.self),
    ])

  /// Waits for the end of a job, and prints it.
  fileprivate static func follow(
    _ job: Job, in node: OperationSession, _ options: ReportOptions, _ console: Console
  ) async throws -> Job {
    let job = try await node.wait(for: job, stopsOnInterrupt: false)
    try options.print([job], console, table: table)
    return job
  }

  fileprivate static func table(_ jobs: [Job]) -> TextTable {
    var table = TextTable(
      .text("ID"), .text("OPERATION"), .text("SUBJECT"), .text("ACTOR"), .text("STARTED"), .text("STATE"),
      .text("PROGRESS"))
    for job in jobs {
      let progress = job.progress.map { progress in
        "\(progress.step): \(progress.done)\(progress.total.map { " of \($0)" } ?? "") \(progress.unit)"
      }
      table.append(
        job.id, job.operation, job.subject.isEmpty ? "-" : job.subject, job.actor, job.startedAt.brief,
        job.state.rawValue,
        job.problem?.detail ?? progress ?? "-")
    }
    return table
  }
}

private struct JobListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the running and the latest jobs.",
    examples: [CommandExample("varve jobs list", "List the jobs.")],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.list(NodeOperations.listJobs, ListRequest(), console, table: JobCommands.table)
  }
}

/// The arguments of a command for one job.
private struct JobOptions: ArgumentGroup {
  var report = ReportOptions()
  var id = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.report)
    arguments.argument("JOB", \.id, .string(bytes: 1...64), "ID of the job.")
  }
}

private struct JobWaitCommand: DataCommand {
  static let about = CommandDescription(
    "wait", "Show the progress of a job until it ends.",
    purpose: """
      The command prints the job's result or its error. For `files verify`, `files repair`, `log verify` and `replay \
      --verify`, the exit code is the same as that command's. A volume scrub that has found damage also fails, as does \
      a check whose result was too long to keep. For other jobs, exit code 0 only means that the job has run to its \
      end. Ctrl-C leaves the job running.
      """,
    examples: [
      CommandExample("varve jobs wait 5d41402abc4b --json", "Wait for a job, and print it with its result.")
    ],
    exitCodes: [.found, .lost] + ExitCodes.projections)

  var options = JobOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.report.node.with(console) { node in
      let started = try await node.call(NodeOperations.showJob, NodeOperations.JobQuery(id: options.id))
      let job = try await JobCommands.follow(started, in: node, options.report, console)
      if let problem = job.problem { throw problem.failure }
      if let result = job.result, !options.report.isJSON {
        try console.print("result: \(TerminalText.sanitized(result.text()))")
      }
      func result() throws -> JSONValue {
        if let result = job.result { return result }
        throw CommandFailure(
          .unavailable, "the check may have found damage, but its result was too long to keep",
          hint: "run it again")
      }
      // A check succeeds as a job whatever it finds.
      switch job.operation {
      case FilesOperations.verify.route.name:
        try FileCheckRun.judge(try node.decode(result()), repairs: false)
      case FilesOperations.repair.route.name: try FileCheckRun.judge(try node.decode(result()), repairs: true)
      case RecordOperations.verify.route.name: try VerifyCommand.judge(try node.decode(result()))
      case VolumeMaintenance.scrub.route.name:
        let found: VolumeMaintenance.Scrubbed = try node.decode(result())
        if found.isDamaged { throw CommandFailure(.data, "the volume is damaged") }
      case ProjectionOperations.verify.route.name: try ReplayCommand.judge(try node.decode(result()))
      default: break
      }
    }
  }
}

private struct JobStopCommand: DataCommand {
  static let about = CommandDescription(
    "stop", "Stop a job, and wait until it has ended.",
    examples: [CommandExample("varve jobs stop 5d41402abc4b", "Stop a job.")],
    exitCodes: ExitCodes.runningNode + [.data])

  var options = JobOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.report.node.with(console) { node in
      let job = try await node.call(NodeOperations.stopJob, NodeOperations.JobName(id: options.id))
      _ = try await JobCommands.follow(job, in: node, options.report, console)
    }
  }
}

private struct PeriodicJobsCommand: DataCommand {
  static let about = CommandDescription(
    "periodic", "List the background work that the node repeats by itself.",
    examples: [CommandExample("varve jobs periodic", "Show when each job has last run, and its last error.")],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.list(NodeOperations.listPeriodicJobs, ListRequest(), console) { jobs in
      var table = TextTable(
        .text("NAME"), .number("INTERVAL"), .number("RUNS"), .number("FAILURES"), .text("LAST RUN"),
        .text("LAST ERROR"))
      for job in jobs {
        table.append(
          job.name, DurationFormat.approximate(.milliseconds(job.intervalMs)), String(job.runs),
          String(job.failures),
          job.lastRunAt?.brief ?? "-", job.lastError ?? "-")
      }
      return table
    }
  }
}
