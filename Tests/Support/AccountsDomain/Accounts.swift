public import Core
public import Database
public import EventLog
public import Projections
public import Protobuf
public import Runtime

/// Events of accounts.
public enum AccountEvent: DomainEvent {
  /// An account was opened.
  case opened(Varve_Testing_V1_AccountOpened)
  /// Money was transferred.
  case moved(Varve_Testing_V2_MoneyMoved)
  /// An event that cannot be applied.
  case renamed(Varve_Testing_V1_AccountRenamed)

  /// The stored event types, with an old version of one.
  public static let types = EventTypes(
    .init(Varve_Testing_V1_AccountOpened.self) { AccountEvent.opened($0) },
    .init(Varve_Testing_V2_MoneyMoved.self) { AccountEvent.moved($0) },
    .init(Varve_Testing_V1_AccountRenamed.self) { AccountEvent.renamed($0) },
    // The old version has whole units of a hundred cents.
    .init(Varve_Testing_V1_MoneyMoved.self) { old in
      var moved = Varve_Testing_V2_MoneyMoved()
      moved.from = old.from
      moved.to = old.to
      moved.cents = old.units * 100
      return AccountEvent.moved(moved)
    })

  /// The event as a message.
  public var message: any Message {
    switch self {
    case .opened(let message): message
    case .moved(let message): message
    case .renamed(let message): message
    }
  }
}

/// Commands of accounts.
public enum AccountCommand: Sendable {
  /// Opens an account.
  case open(String, balance: Int64)
  /// Transfers money if the balance suffices.
  case move(from: String, to: String, cents: Int64)
  /// Requires an existing account: accepted without an event.
  case ensure(String)
  /// Creates an event that cannot be applied.
  case rename(String)
}

/// Reasons to refuse a command.
public enum AccountError: Error, Equatable, Sendable {
  /// The account exists already.
  case exists(String)
  /// The account does not exist.
  case unknown(String)
  /// The balance is smaller than the transfer.
  case tooLittle(balance: Int64)
}

/// A small test domain: accounts with transfers between them, without overdraft.
public struct Accounts: Domain {
  /// The account and its balance.
  public typealias Reply = Varve_Testing_V1_AccountReply
  /// The reason of a refusal.
  public typealias DomainError = AccountError

  /// `accounts`.
  public let name: ProjectionName = "accounts"
  /// The version of the tables.
  public var version = 1
  /// The topic of the events.
  public let topic: TopicName
  /// Tests also run it on topics with several partitions or with retention.
  public var needsCompleteTopic: Bool { false }
  /// Accounts and transfers.
  public let schema = Schema(
    "accounts",
    [
      Migration(
        1, "accounts",
        """
        CREATE TABLE accounts (
          account TEXT NOT NULL, balance INTEGER NOT NULL CHECK (balance >= 0), opened INTEGER NOT NULL,
          PRIMARY KEY (account)
        ) STRICT, WITHOUT ROWID;
        CREATE TABLE moves (
          partition INTEGER NOT NULL, at_offset INTEGER NOT NULL, source TEXT NOT NULL, target TEXT NOT NULL,
          cents INTEGER NOT NULL,
          PRIMARY KEY (partition, at_offset)
        ) STRICT, WITHOUT ROWID
        """)
    ],
    indexes: "CREATE INDEX IF NOT EXISTS moves_by_source ON moves (source)")

  /// The accounts of a topic.
  public init(topic: TopicName) { self.topic = topic }

  /// The account whose balance decreases, or the only one.
  public func key(of command: AccountCommand) -> ByteBuffer {
    switch command {
    case .open(let account, _), .ensure(let account), .rename(let account): ByteBuffer(account)
    case .move(let from, _, _): ByteBuffer(from)
    }
  }

  /// Transfers from other accounts change an account's balance, but not whether the account exists.
  public func dependsOnKeyAlone(_ command: AccountCommand) -> Bool {
    if case .open = command { true } else { false }
  }

  /// Refuses transfers that exceed the balance.
  public func decide(
    _ command: AccountCommand, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<Accounts> {
    var reply = Varve_Testing_V1_AccountReply()
    switch command {
    case .open(let account, let balance):
      if try await self.balance(account, tables) != nil { return .refused(.exists(account)) }
      var event = Varve_Testing_V1_AccountOpened()
      event.account = account
      event.balance = balance
      reply.account = account
      reply.balance = balance
      return .accepted([NewEvent(.opened(event), about: account)], reply: reply)
    case .move(let from, let to, let cents):
      guard let balance = try await balance(from, tables) else { return .refused(.unknown(from)) }
      guard try await self.balance(to, tables) != nil else { return .refused(.unknown(to)) }
      if balance < cents { return .refused(.tooLittle(balance: balance)) }
      var event = Varve_Testing_V2_MoneyMoved()
      event.from = from
      event.to = to
      event.cents = cents
      reply.account = from
      reply.balance = balance - cents
      return .accepted([NewEvent(.moved(event), about: from)], reply: reply)
    case .ensure(let account):
      guard let balance = try await balance(account, tables) else { return .refused(.unknown(account)) }
      reply.account = account
      reply.balance = balance
      return .accepted([], reply: reply)
    case .rename(let account):
      var event = Varve_Testing_V1_AccountRenamed()
      event.account = account
      return .accepted([NewEvent(.renamed(event), about: account)], reply: reply)
    }
  }

  private func balance(_ account: String, _ tables: TableReader) async throws(DatabaseError) -> Int64? {
    try await tables.first("SELECT balance FROM accounts WHERE account = ?1", account) {
      row throws(DatabaseError) in try row.take()
    }
  }

  /// Changes balances. Fails for a negative balance, and for every renaming.
  public func apply(_ event: AccountEvent, at position: EventPosition, to tables: TableWriter)
    throws(DatabaseError)
  {
    switch event {
    case .opened(let event):
      try tables.write(
        "INSERT INTO accounts (account, balance, opened) VALUES (?1, ?2, ?3)", event.account, event.balance,
        position.time)
    case .moved(let event):
      try tables.write(
        "UPDATE accounts SET balance = balance - ?2 WHERE account = ?1", event.from, event.cents)
      try tables.write("UPDATE accounts SET balance = balance + ?2 WHERE account = ?1", event.to, event.cents)
      try tables.write(
        "INSERT INTO moves (partition, at_offset, source, target, cents) VALUES (?1, ?2, ?3, ?4, ?5)",
        position.partition, position.offset, event.from, event.to, event.cents)
    case .renamed(let event): throw .inconsistent(reason: "\(event.account) cannot be renamed")
    }
  }
}

extension DomainService<Accounts> {
  /// Every account with its balance.
  public func balances(
    atLeast position: ConsistencyToken? = nil, timeout: Duration = .seconds(10)
  ) async throws -> [String: Int64] {
    let rows = try await read(atLeast: position, timeout: timeout) { tables throws(DatabaseError) in
      try await tables.rows("SELECT account, balance FROM accounts ORDER BY account") {
        row throws(DatabaseError) in (try row.take(String.self), try row.take(Int64.self))
      }
    }
    return Dictionary(uniqueKeysWithValues: rows)
  }
}

extension Accounts {
  /// Rebuilds the tables from the log, and compares them with the live ones.
  public func verification(
    of models: any ReadModels, _ log: EventLog, pool: BlockingPool
  ) async throws -> Verification {
    let loop = try EventLoop.start(name: "verify", pool: pool)
    let outcome: Result<Verification, EngineError>
    do throws(EngineError) {
      outcome = .success(try await models.verify(self, from: LocalEventSource(log), on: loop))
    } catch {
      outcome = .failure(error)
    }
    await loop.shutdown()
    return try outcome.get()
  }
}

/// A projection of the amounts that left each account. It fails at a transfer of thirteen cents.
public struct MoveTotals: Projection {
  public typealias Event = AccountEvent

  /// `move_totals`.
  public let name: ProjectionName = "move_totals"
  /// The version of the tables.
  public var version = 1
  /// The topic of the events.
  public let topic: TopicName
  /// Tests also run it on topics with several partitions or with retention.
  public var needsCompleteTopic: Bool { false }
  public let schema = Schema(
    "move_totals",
    [
      Migration(
        1, "totals",
        """
        CREATE TABLE totals (source TEXT NOT NULL, cents INTEGER NOT NULL, PRIMARY KEY (source)) STRICT, WITHOUT ROWID
        """)
    ])

  /// The projection of a topic.
  public init(topic: TopicName) { self.topic = topic }

  /// Adds a transfer to its source's total.
  public func apply(_ event: AccountEvent, at position: EventPosition, to tables: TableWriter)
    throws(DatabaseError)
  {
    guard case .moved(let event) = event else { return }
    if event.cents == 13 { throw .inconsistent(reason: "thirteen cents bring bad luck") }
    try tables.write(
      """
      INSERT INTO totals (source, cents) VALUES (?1, ?2)
      ON CONFLICT (source) DO UPDATE SET cents = totals.cents + excluded.cents
      """, event.from, event.cents)
  }
}

extension ProjectionService<MoveTotals> {
  /// The total of every account.
  public func totals(atLeast position: ConsistencyToken? = nil) async throws -> [String: Int64] {
    let rows = try await read(atLeast: position, timeout: .seconds(20)) { tables throws(DatabaseError) in
      try await tables.rows("SELECT source, cents FROM totals") { row throws(DatabaseError) in
        (try row.take(String.self), try row.take(Int64.self))
      }
    }
    return Dictionary(uniqueKeysWithValues: rows)
  }
}
