import Core
import Observability
import Runtime

/// A command on its way through a command processor, with its caller.
final class SubmittedCommand<Decider: Domain>: PendingCommand, @unchecked Sendable {
  typealias Failure = CommandError<Decider.DomainError>
  typealias Response = Result<AcceptedCommand<Decider.Reply>, Failure>

  /// The result of reading the tables for a command, before anything is written.
  enum Verdict {
    case decided(Decision<Decider>)
    case repeated(EngineTables.StoredReply)
  }

  enum Outcome {
    case accepted(Decider.Reply, next: Int64, isRepeated: Bool)
    case refused(Failure)
    /// The batch was full, so the next batch decides the command.
    case postponed

    var isPostponed: Bool { if case .postponed = self { true } else { false } }
  }

  let command: Decider.Command
  let waiter: Waiter<Response>
  /// The verdict that was reached while the command was queued, and the position of the tables that the
  /// verdict is based on.
  var early: (verdict: Verdict, position: Int64)?
  /// The outcome of the last attempt.
  var outcome = Outcome.postponed

  init(
    _ command: Decider.Command, id: ByteBuffer?, key: ByteBuffer, since: MonotonicInstant,
    provenance: Provenance,
    waiter: Waiter<Response>
  ) {
    self.command = command
    self.waiter = waiter
    super.init(id: id, key: key, since: since, provenance: provenance)
  }

  /// Casts a command from an inbox, which holds the commands of one domain only.
  @inline(__always)
  static func cast(_ command: PendingCommand) -> SubmittedCommand {
    unsafeDowncast(command, to: SubmittedCommand.self)
  }
}
