import Core
import Database
import EventLog
public import Projections
import Runtime
import TestKit

/// A client that submits commands one after the other. It submits some twice at once, and repeats some that
/// were accepted.
public struct AccountCaller: Sendable {
  /// The commands.
  public let plan: AccountPlan
  /// The number of the engine's session: the engine is opened again after each crash.
  public let session: Int
  /// The caller's number.
  public let index: Int
  /// Repeats a command with the same id until its outcome is known; otherwise the caller stops at the first
  /// failure.
  public var retriesUntilKnown = false
  /// Called with each acknowledgement, possibly more than once.
  public var onAcknowledgement: @Sendable (String, AccountLedger.Acknowledgement) throws -> Void

  /// A caller whose commands follow from the plan, the session and the index.
  public init(
    _ plan: AccountPlan, session: Int, index: Int, retriesUntilKnown: Bool = false,
    onAcknowledgement: @escaping @Sendable (String, AccountLedger.Acknowledgement) throws -> Void
  ) {
    self.plan = plan
    self.session = session
    self.index = index
    self.retriesUntilKnown = retriesUntilKnown
    self.onAcknowledgement = onAcknowledgement
  }

  /// The outcome of a submission.
  private enum Outcome {
    case known(AccountLedger.Acknowledgement)
    /// The engine is unavailable; the command may have been done.
    case failed(EngineError, AccountLedger.Acknowledgement)
  }

  /// Opens the accounts, as every caller does first in every session.
  ///
  /// - Returns: the error that stopped the caller.
  public func open(_ accounts: DomainService<Accounts>) async throws -> EngineError? {
    for id in AccountPlan.openings {
      if let error = try await submitUntilKnown(id, accounts).failure { return error }
    }
    return nil
  }

  /// Submits a number of commands.
  ///
  /// - Returns: the error that stopped the caller.
  public func run(
    _ accounts: DomainService<Accounts>, commands: Int
  ) async throws -> EngineError? {
    let random = SeededRandom(seed: plan.seed &+ UInt64(session) &* 1009 &+ UInt64(index))
    for number in 0..<commands {
      let id = AccountPlan.identifier(session: session, caller: index, number: number)
      let error: EngineError?
      switch random.next(below: 10) {
      case 0: error = try await submitTwiceAtOnce(id, accounts)
      case 1:
        let first = try await submitUntilKnown(id, accounts)
        // A refused command might be accepted now, so only accepted ones are repeated.
        error =
          first.acknowledgement.isAccepted ? try await submitUntilKnown(id, accounts).failure : first.failure
      default: error = try await submitUntilKnown(id, accounts).failure
      }
      if let error { return error }
    }
    return nil
  }

  /// Submits a command; repeats it until its outcome is known when `retriesUntilKnown` is set.
  private func submitUntilKnown(
    _ id: String, _ accounts: DomainService<Accounts>
  ) async throws -> (failure: EngineError?, acknowledgement: AccountLedger.Acknowledgement) {
    while true {
      switch try await sendRequest(id, accounts) {
      case .known(let acknowledgement):
        try onAcknowledgement(id, acknowledgement)
        return (nil, acknowledgement)
      case .failed(let error, let acknowledgement):
        if !retriesUntilKnown {
          try onAcknowledgement(id, acknowledgement)
          return (error, acknowledgement)
        }
        // An unavailable engine fails at once; other tasks need the thread meanwhile.
        await Task.yield()
      }
    }
  }

  /// Submits a command twice at once, as a client does after a timeout. One submission may be refused and the
  /// other accepted.
  private func submitTwiceAtOnce(
    _ id: String, _ accounts: DomainService<Accounts>
  ) async throws -> EngineError? {
    async let left = sendRequest(id, accounts)
    async let right = sendRequest(id, accounts)
    let outcomes = try await [left, right]
    var acknowledgements: [AccountLedger.Acknowledgement] = []
    var failure: EngineError?
    for outcome in outcomes {
      switch outcome {
      case .known(let acknowledgement): acknowledgements.append(acknowledgement)
      case .failed(let error, let acknowledgement):
        failure = error
        acknowledgements.append(acknowledgement)
      }
    }
    let accepted = acknowledgements.filter(\.isAccepted)
    if accepted.count == 2 && accepted[0] != accepted[1] {
      throw Violation("\(id), submitted twice, was acknowledged with \(accepted[0]) and \(accepted[1])")
    }
    if failure != nil && retriesUntilKnown && accepted.isEmpty {
      return try await submitUntilKnown(id, accounts).failure
    }
    try onAcknowledgement(
      id, accepted.first ?? (acknowledgements.contains(.unknown) ? .unknown : acknowledgements[0]))
    return retriesUntilKnown ? nil : failure
  }

  private func sendRequest(_ id: String, _ accounts: DomainService<Accounts>) async throws -> Outcome {
    do throws(CommandError<AccountError>) {
      let answer = try await accounts.submit(plan.command(id), id: ByteBuffer(id))
      return .known(.accepted(answer.reply, next: answer.position.next.value))
    } catch {
      switch error {
      case .refused: return .known(.refused)
      case .overloaded: return .known(.absent)
      // A command whose event cannot be applied is faulty.
      case .unavailable(.database(let error), isCertain: true) where error.isFaultOfRequest:
        guard case .rename = plan.command(id) else { throw Violation("\(id) was called faulty: \(error)") }
        return .known(.refused)
      case .unavailable(let error, let isCertain): return .failed(error, isCertain ? .absent : .unknown)
      case .tooLarge, .badIdentifier: throw Violation("\(id) was answered: \(error)")
      }
    }
  }
}

/// The commands of one seed. A command is determined by the seed and its id, so that it can be repeated after
/// a lost reply or a killed process.
public struct AccountPlan: Sendable {
  public let seed: UInt64

  /// The number of accounts.
  public static let accounts = 6
  /// The initial balance of each account.
  public static let openingBalance: Int64 = 1000

  /// The commands of a seed.
  public init(seed: UInt64) { self.seed = seed }

  /// The ids of the commands that open the accounts.
  public static let openings = (0..<accounts).map { "open/\($0)" }

  /// The id of a caller's command.
  public static func identifier(session: Int, caller: Int, number: Int) -> String {
    "\(session)/\(caller)/\(number)"
  }

  /// The command with an id.
  public func command(_ id: String) -> AccountCommand {
    if let index = Self.openings.firstIndex(of: id) {
      return .open(Self.account(index), balance: Self.openingBalance)
    }
    // FNV-1a, so that similar ids have unrelated commands.
    var hash: UInt64 = 0xcbf2_9ce4_8422_2325 ^ seed
    for byte in id.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
    let random = SeededRandom(seed: hash)
    func anyAccount() -> String { Self.account(Int(random.next(below: UInt64(Self.accounts)))) }
    switch random.next(below: 32) {
    case 0: return .open(anyAccount(), balance: 1)
    case 1: return .rename(anyAccount())
    case 2: return .move(from: "nobody", to: anyAccount(), cents: 1)
    case 3..<7: return .ensure(anyAccount())
    default:
      return .move(from: anyAccount(), to: anyAccount(), cents: 1 + Int64(random.next(below: 600)))
    }
  }

  private static func account(_ index: Int) -> String { "a\(index)" }
}

/// A reader of the tables: every position that it sees must survive a crash.
public enum AccountReader {
  /// Reads until the task is cancelled or the engine ends.
  ///
  /// - Parameter onSeen: called with the position of the tables whenever it has advanced.
  public static func run(
    _ accounts: DomainService<Accounts>, onSeen: @Sendable (Int64) throws -> Void
  ) async throws {
    var newest: Int64 = 0
    while !Task.isCancelled {
      let seen: Int64
      do throws(QueryError) {
        seen = try await accounts.read { tables throws(DatabaseError) in
          try await tables.first("SELECT next_offset FROM varve_positions") {
            row throws(DatabaseError) in try row.take(Int64.self)
          } ?? 0
        }
      } catch {
        return
      }
      if seen > newest {
        newest = seen
        try onSeen(seen)
      }
    }
  }
}
