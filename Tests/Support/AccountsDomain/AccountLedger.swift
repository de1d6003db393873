import Core
import Database
public import EventLog
public import Projections
import Protobuf
public import Runtime

/// A broken invariant.
public struct Violation: Error, CustomStringConvertible, Sendable {
  /// The invariant, and how it was broken.
  public let description: String
  /// A violation with a description.
  public init(_ description: String) { self.description = description }
}

/// Acknowledgements of all commands, and the invariants that log and tables must keep after every crash.
public struct AccountLedger: Sendable {
  /// The outcome of a command as its caller knows it.
  public enum Acknowledgement: Equatable, Sendable {
    /// Done, with this reply.
    case accepted(Varve_Testing_V1_AccountReply, next: Int64)
    /// Refused by the domain.
    case refused
    /// Not done, because the engine was unavailable.
    case absent
    /// Unknown: the command may have been done.
    case unknown

    /// True when the command was done.
    public var isAccepted: Bool { if case .accepted = self { true } else { false } }
  }

  /// The acknowledgements by command id.
  public private(set) var acknowledgements: [String: Acknowledgement] = [:]

  /// The newest position of the tables that a reader has seen.
  public private(set) var seen: Int64 = 0

  /// Records a position of the tables that a reader has seen.
  public mutating func recordSeen(_ next: Int64) { seen = max(seen, next) }

  /// An empty ledger.
  public init() {}

  /// The commands that were accepted.
  public var accepted: [String] {
    acknowledgements.filter(\.value.isAccepted).keys.sorted()
  }

  /// Records an acknowledgement. A repeated command must have the same outcome, or an unknown one.
  public mutating func record(_ id: String, _ acknowledgement: Acknowledgement) throws(Violation) {
    switch (acknowledgements[id], acknowledgement) {
    case (.accepted?, .absent), (.accepted?, .unknown): return
    case (.accepted?, _) where acknowledgements[id] != acknowledgement:
      throw Violation(
        "\(id) was acknowledged with \(acknowledgements[id]!), and later with \(acknowledgement)")
    // An unknown outcome remains unknown.
    case (.unknown?, .absent), (.unknown?, .refused): return
    default: acknowledgements[id] = acknowledgement
    }
  }

  // MARK: Invariants

  /// Compares the acknowledgements with the reopened log. Commands in the log are accepted from then on; the
  /// others are lost.
  ///
  /// - Returns: the expected tables.
  public mutating func reconcile(
    with log: EventLog, _ topic: TopicName, plan: AccountPlan
  ) throws -> AccountModel {
    let (model, replies) = try AccountModel.read(log, topic, plan: plan)
    guard model.next >= seen else {
      throw Violation("a reader saw the tables at \(seen), and the log ends at \(model.next)")
    }
    for (id, acknowledgement) in acknowledgements {
      switch (acknowledgement, replies[id]) {
      case (.accepted(let reply, let next), let found?):
        guard found.reply == reply && found.next == next else {
          throw Violation("\(id) was answered \(reply) at \(next), and the log has \(found)")
        }
      case (.accepted, nil): throw Violation("\(id), accepted with \(acknowledgement), is not in the log")
      case (.absent, let found?), (.refused, let found?):
        throw Violation("\(id) was not done (\(acknowledgement)), and the log has it before \(found.next)")
      case (.unknown, nil): acknowledgements[id] = .absent
      case (.unknown, _?), (.absent, nil), (.refused, nil): break
      }
    }
    for (id, found) in replies { acknowledgements[id] = .accepted(found.reply, next: found.next) }
    return model
  }

  /// Repeats every accepted command: it must get the same reply, and no new event.
  public func repeatAccepted(_ accounts: DomainService<Accounts>, plan: AccountPlan) async throws {
    let acknowledgements = acknowledgements
    let ids = accepted
    for group in stride(from: 0, to: ids.count, by: 500) {
      try await withThrowingTaskGroup(of: Void.self) { tasks in
        for id in ids[group..<min(group + 500, ids.count)] {
          tasks.addTask {
            let again = try await accounts.submit(plan.command(id), id: ByteBuffer(id))
            let acknowledgement = Acknowledgement.accepted(again.reply, next: again.position.next.value)
            guard again.isRepeated && acknowledgement == acknowledgements[id] else {
              throw Violation(
                "\(id) was acknowledged with \(acknowledgements[id]!), and when repeated with \(again)")
            }
          }
        }
        try await tasks.waitForAll()
      }
    }
  }
}

/// The expected tables, computed from the log.
public struct AccountModel: Equatable, Sendable {
  public private(set) var balances: [String: Int64] = [:]
  /// The number of transfers.
  public private(set) var moves = 0
  /// The offset after the last event.
  public private(set) var next: Int64 = 0

  /// A command's reply, as the log has it.
  struct StoredReply: Equatable, Sendable {
    let reply: Varve_Testing_V1_AccountReply
    let next: Int64
  }

  /// Reads all events, and checks that each is valid after those before it.
  static func read(
    _ log: EventLog, _ topic: TopicName, plan: AccountPlan
  ) throws -> (AccountModel, [String: StoredReply]) {
    var model = AccountModel()
    var replies: [String: StoredReply] = [:]
    var opened: Int64 = 0
    var reader = try log.topic(topic).partitions[0].reader(from: .beginning)
    while let batch = try reader.next() {
      for stored in try batch.records() {
        guard stored.offset == model.next else {
          throw Violation("after \(model.next - 1) comes \(stored.offset)")
        }
        model.next += 1
        func header(_ name: String) -> ByteBuffer? { stored.record.headers.first { $0.key == name }?.value }
        guard let command = header("varve_command"), let id = String(validating: command),
          let answer = header("varve_reply")
        else {
          throw Violation("the event at \(stored.offset) is of no command")
        }
        let reply = try Varve_Testing_V1_AccountReply(serializedBytes: answer)
        guard replies.updateValue(StoredReply(reply: reply, next: model.next), forKey: id) == nil else {
          throw Violation("\(id) was done twice, the second time at \(stored.offset)")
        }
        let type = header("ce_type").flatMap { String(validating: $0) }
        switch (plan.command(id), type) {
        case (.open(let account, let balance), "varve.testing.AccountOpened.v1"):
          guard model.balances.updateValue(balance, forKey: account) == nil else {
            throw Violation("\(account) was opened twice, the second time by \(id)")
          }
          opened += balance
        case (.move(let from, let to, let cents), "varve.testing.MoneyMoved.v2"):
          guard let source = model.balances[from], model.balances[to] != nil, source >= cents else {
            throw Violation("\(id) moved \(cents) from \(from) to \(to), of \(model.balances)")
          }
          model.balances[from] = source - cents
          model.balances[to, default: 0] += cents
          model.moves += 1
          guard reply.balance == source - cents else {
            throw Violation("\(id) left \(source - cents), and the reply has \(reply.balance)")
          }
        case (.ensure(let account), "varve.projections.CommandAnswered.v1"):
          guard reply.balance == model.balances[account] else {
            throw Violation("\(id) has the reply \(reply.balance), with \(model.balances)")
          }
        case (let command, _):
          throw Violation("\(id), \(command), gave \(type ?? "an event without a type") at \(stored.offset)")
        }
      }
    }
    guard model.balances.values.reduce(0, +) == opened else {
      throw Violation("\(opened) was paid in, and \(model.balances) is there")
    }
    return (model, replies)
  }

  /// Compares the tables with the model.
  public func check(_ accounts: DomainService<Accounts>, _ topic: TopicName) async throws {
    let position = ConsistencyToken(PartitionID(topic, 0), next: LogOffset(next))
    let balances = try await accounts.balances(atLeast: position)
    guard balances == self.balances else {
      throw Violation("the log makes \(self.balances), the tables have \(balances)")
    }
    let moves = try await accounts.read { tables throws(DatabaseError) in
      try await tables.first("SELECT count(*) FROM moves") { row throws(DatabaseError) in
        try row.take(Int.self)
      }
    }
    guard moves == self.moves else {
      throw Violation("the log has \(self.moves) moves, the tables \(moves ?? 0)")
    }
  }
}

extension AccountLedger {
  /// Opens the engine on a log that was reopened after a crash, and compares log, tables and replies with the
  /// acknowledgements.
  public mutating func check(
    _ log: EventLog, _ models: any ReadModels, _ domain: Accounts, plan: AccountPlan, pool: BlockingPool
  ) async throws {
    let partition = try log.topic(domain.topic).partitions[0]
    guard partition.status == .open else { throw Violation("the log opened as \(partition.status)") }
    let model = try reconcile(with: log, domain.topic, plan: plan)
    let engine = ProjectionEngine(ProjectionEngine.Configuration(readModels: models), log: log, pool: pool)
    do {
      let accounts = try await engine.open(domain)
      if let refusal = accounts.refusal { throw refusal }
      try await check(accounts, model, domain.topic, plan: plan)
      guard partition.extent().end.value == model.next else {
        throw Violation("asking again made \(partition.extent().end.value - model.next) events")
      }
    } catch {
      try await engine.close()
      throw error
    }
    try await engine.close()
    let verification = try await domain.verification(of: models, log, pool: pool)
    if let table = verification.tables.first(where: { !$0.isSame }) {
      throw Violation("live and replayed differ: \(table)")
    }
  }

  /// Compares the tables with the model, and the replies with the acknowledgements.
  public func check(
    _ accounts: DomainService<Accounts>, _ model: AccountModel, _ topic: TopicName, plan: AccountPlan
  ) async throws {
    try await model.check(accounts, topic)
    try await repeatAccepted(accounts, plan: plan)
  }
}
