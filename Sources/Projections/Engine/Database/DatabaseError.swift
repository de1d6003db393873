import Core
import Runtime

/// An error of a store. The cases differ by how a caller can react: retry, check the disk, fix the SQL, or
/// give up.
public enum DatabaseError: Error, Equatable, Sendable {
  /// The store could not be opened: `target` is a path, or a server with its database, never a password.
  case cannotOpen(target: String, reason: String)
  /// The integrity check failed; `findings` holds its first messages.
  case damaged(target: String, findings: [String])
  /// Another connection held a lock for longer than the busy timeout.
  case busy(target: String)
  /// A unique, check, foreign key or not-null constraint failed.
  case constraint(sql: String, reason: String)
  /// The SQL or its parameters are invalid.
  case statement(sql: String, reason: String)
  /// A column has an unexpected type, or its value does not fit the requested type.
  case column(sql: String, index: Int, expected: String, found: String)
  /// A row has an unexpected number of columns.
  case columns(sql: String, expected: Int, found: Int)
  /// A string contains a zero byte, which PostgreSQL cannot store. SQLite rejects it too, for consistency.
  case zeroInText(sql: String)
  /// An event does not fit the tables: a row that it changes is missing, or a row that it adds already
  /// exists.
  case inconsistent(reason: String)
  /// A serialization conflict or deadlock rolled the transaction back. A retry may succeed.
  case conflict(reason: String)
  /// The connection was lost. If that happened during a commit, the outcome is unknown; otherwise nothing was
  /// kept.
  case disconnected(target: String, reason: String)
  /// The disk is full or failed; the transaction was rolled back.
  case storage(target: String, reason: String)
  /// The connection pool is exhausted, or the server ended a statement for lack of time or memory.
  case overloaded(target: String, reason: String)
  /// A user's statement has failed because of its values, as it would on any store and at any time.
  case rejected(Rejection)
  /// A user's statement has reached a limit, which it might not on another store or at another time.
  case exceeded(ExceededLimit)
  /// Something that has to be dropped is still needed by the listed views, which users have created.
  case dependents([String])
  case closed
  /// The task was cancelled before the work began.
  case cancelled

  /// True if an immediate retry of the same transaction may succeed.
  public var isTransient: Bool {
    switch self {
    case .busy, .conflict: true
    default: false
    }
  }

  /// True if the disk is full. Both databases distinguish this from other storage failures only in their
  /// messages.
  public var isOutOfSpace: Bool {
    guard case .storage(_, let reason) = self else { return false }
    return ["disk is full", "No space left on device", "quota exceeded"].contains { reason.contains($0) }
  }

  /// True if the request itself is invalid, so that a retry fails again.
  public var isFaultOfRequest: Bool {
    switch self {
    case .constraint, .statement, .column, .columns, .zeroInText, .inconsistent, .rejected: true
    default: false
    }
  }
}

extension DatabaseError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .cannotOpen(let target, let reason): "cannot open \(target): \(reason)"
    case .damaged(let target, let findings): "\(target) is damaged: \(findings.joined(separator: "; "))"
    case .busy(let target): "\(target) is locked by another connection"
    case .constraint(let sql, let reason): "\(reason), in: \(sql)"
    case .statement(let sql, let reason): "\(reason), in: \(sql)"
    case .column(let sql, let index, let expected, let found):
      "column \(index + 1) is \(found) where \(expected) was expected, of: \(sql)"
    case .columns(let sql, let expected, let found):
      "rows have \(found) columns where \(expected) were expected, of: \(sql)"
    case .zeroInText(let sql): "text contains a zero byte, in: \(sql)"
    case .inconsistent(let reason): reason
    case .conflict(let reason): "transaction conflict: \(reason)"
    case .disconnected(let target, let reason): "the connection to \(target) was lost: \(reason)"
    case .storage(let target, let reason): "\(target) cannot be written: \(reason)"
    case .overloaded(let target, let reason): "\(target) is overloaded: \(reason)"
    case .rejected(let rejection): rejection.description
    case .exceeded(let limit): limit.description
    case .dependents(let views):
      "other views depend on what has to be dropped; drop them first: \(views.joined(separator: ", "))"
    case .closed: "the store is closed"
    case .cancelled: "cancelled"
    }
  }
}

/// The reason why the tables do not accept an event.
public enum Rejection: String, Sendable, CustomStringConvertible {
  case constraint, overflow, requirement, decision
  case tooManyRows = "too_many_rows"

  public var description: String {
    switch self {
    case .constraint: "a row violates a primary key, unique, not null or check constraint"
    case .overflow: "a calculated number is out of range"
    case .requirement: "a requirement is not met"
    case .decision: "a value cannot be decided"
    case .tooManyRows: "the event changes too many rows"
    }
  }
}

/// A limit that a user's statement has reached.
public enum ExceededLimit: Hashable, Sendable, CustomStringConvertible {
  case time(Duration)
  case memory(bytes: Int)
  case size(bytes: Int)

  public var description: String {
    switch self {
    case .time(let timeout): "a statement took longer than \(timeout)"
    case .memory(let bytes): "a statement needs more than \(ByteSize(bytes: bytes)) of memory"
    case .size(let bytes): "the tables have reached their maximum size of \(ByteSize(bytes: bytes))"
    }
  }
}
