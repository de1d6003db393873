import CommandLine
import Node
import Observability
import Operations

/// A command that works on the data of a node. Its errors become messages with a hint and an exit code.
protocol DataCommand: Command {
  func execute(_ console: Console) async throws
}

extension DataCommand {
  func run(_ console: Console) async throws {
    // `Varve.main` blocked the signals for a node; a command ends on Ctrl-C.
    ProcessSignals.unblock()
    do {
      try await execute(console)
    } catch {
      if let failure = CommandFailure(describing: error) { throw failure }
      throw error
    }
  }
}

/// The exit codes of groups of commands, for their help pages.
enum ExitCodes {
  static let readingLog: [ExitCode] = [.data, .inputOutput, .permission, .configuration]
  static let writingLog: [ExitCode] = [.data, .inputOutput, .temporary, .permission, .configuration]
  static let runningNode: [ExitCode] = [.unavailable, .temporary, .permission, .configuration]
  static let projections: [ExitCode] = [
    .data, .unavailable, .inputOutput, .temporary, .permission, .configuration,
  ]
}
