public import Capture
import EventLog
import KafkaClient
import MySQL

/// An error that ends an attempt to capture changes. Attempts are repeated.
enum CaptureError: Error, Sendable {
  case mysql(MySQLError)
  case log(LogError)
  /// A setting of the server that prevents complete events.
  case setting(name: String, value: String, remedy: String)
  /// The server no longer has the changes after the position.
  case binlogLost(position: String, reason: String)
  /// Another server than before, and no global ids to find the position there.
  case otherServer(was: String, is: String)
  /// The log has the only copy of its tables, which a source would replace.
  case ownRows(OwnRowsError)
  case kafka(KafkaClientError)
  /// The cluster no longer has the messages after the position.
  case messagesLost(position: String, first: Int64)
  /// A message that Debezium's JSON converter has not written.
  case malformedMessage(position: String, reason: String)
  /// A privilege that the snapshot needs.
  case privilege(MySQLError, remedy: String)
  /// Someone else has appended to the topic.
  case interrupted
  case cancelled

  static let snapshotCommand = "varve canal snapshot"

  /// True if the next attempt may succeed without an operator.
  var isTransient: Bool {
    switch self {
    case .mysql(let error): error.isTransient
    case .interrupted, .cancelled, .log, .kafka: true
    case .setting, .binlogLost, .otherServer, .ownRows, .messagesLost, .malformedMessage, .privilege:
      false
    }
  }

  /// The cause, if an error that arose while a table was read concerns only that table.
  var tableFailure: String? {
    switch self {
    case .log(.recordTooLarge): description
    case .mysql(.packetTooLarge), .mysql(.inexactKey): description
    case .mysql(let error) where error.serverCode != nil && !error.isTransient: description
    default: nil
    }
  }
}

/// The refusal to capture a source into a log that has the only copy of its rows: all tables of a node are in one topic, and those that the
/// source lacks would be dropped.
public struct OwnRowsError: Error, Sendable, CustomStringConvertible {
  private let tables: Int

  /// Nil if the source may be captured.
  public init?(_ captured: CapturedTables) {
    guard captured.hasOwnRows && !captured.areAllRequested else { return nil }
    tables = captured.tables.count
  }

  public var reason: String {
    "the data directory has \(tables) tables that were imported into its log or changed there, such as Bangumi's "
      + "catalogue, and capturing a server would drop or overwrite them"
  }

  public var remedy: String {
    "set canal.separate: true to capture other databases beside them; "
      + "if the server already has these rows from `varve bangumi export`, see `\(CaptureError.snapshotCommand)`"
  }

  public var description: String { "\(reason): \(remedy)" }
}

extension CaptureError: CustomStringConvertible {
  var description: String {
    switch self {
    case .mysql(let error): "\(error)"
    case .log(let error): "\(error)"
    case .setting(let name, let value, let remedy): "the server has \(name)=\(value); run there: \(remedy)"
    case .binlogLost(let position, let reason):
      "the server no longer has the binlog after \(position) (\(reason)): read all tables again with `\(Self.snapshotCommand)`"
    case .otherServer(let old, let new):
      "the server is \(new), but the position is of \(old), and there are no global transaction ids: read all tables again with `\(Self.snapshotCommand)`"
    case .ownRows(let error): "\(error)"
    case .kafka(let error): "\(error)"
    case .messagesLost(let position, let first):
      "the cluster no longer has \(position), but begins at \(first): `\(Self.snapshotCommand)` continues there; let Debezium make a snapshot for the rows that are missing"
    case .malformedMessage(let position, let reason): "the message at \(position) is malformed: \(reason)"
    case .privilege(let error, let remedy): "\(error); run there: \(remedy)"
    case .interrupted: "another writer appended to the topic"
    case .cancelled: "cancelled"
    }
  }
}
