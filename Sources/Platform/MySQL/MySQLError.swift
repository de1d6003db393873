public import Runtime

/// An error of a MySQL or MariaDB connection.
public enum MySQLError: Error, Hashable, Sendable {
  case network(NetworkError)
  /// The server refused a command.
  case server(code: Int, state: String, message: String)
  /// The server does not accept the user, or the client cannot authenticate in the way that it demands.
  case authentication(String)
  /// The server's bytes do not follow the protocol.
  case malformed(String)
  /// Valid bytes that this client does not know.
  case unsupported(String)
  /// The server sent a packet that is larger than the limit.
  case packetTooLarge(bytesMaximum: Int)
  /// The binlog lacks the names or values of some columns, because a setting of the server was not FULL.
  case incompleteRows(setting: String)
  /// A value of a primary key may become the same text as another value.
  case inexactKey(column: String, characterSet: String)
}

/// Limits on what a server sends. They bound the memory and the time that a broken or hostile one can make this client use.
enum MySQLLimits {
  /// MySQL's own limit for a table.
  static let columnsMaximum = 4096
  /// The longest login has four: a change of the method, a request for the password, a public key, and the outcome.
  static let loginPacketsMaximum = 8
  /// The longest name of a column or a file, and the part of an error message that is kept.
  static let nameBytesMaximum = 1024
  /// The largest packet, and the largest size to which an event or a value is expanded.
  static let packetBytesMaximum = 64 << 20
  /// The memory for the rows of a query that are collected rather than streamed.
  static let resultBytesMaximum = 256 << 20
}

extension MySQLError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .network(.timedOut): "the server did not respond in time"
    case .network(let error): "\(error)"
    case .server(let code, let state, let message): "error \(code) (\(state)): \(message)"
    case .authentication(let reason): "authentication failed: \(reason)"
    case .malformed(let reason): "malformed response of the server: \(reason)"
    case .unsupported(let what): "\(what) is not supported"
    case .packetTooLarge(let bytesMaximum): "the server sent a packet of more than \(bytesMaximum) bytes"
    case .incompleteRows(let setting): "rows were written while \(setting) was not FULL"
    case .inexactKey(let column, let characterSet):
      "a value of the key column \(column) has U+0000, or bytes of \(characterSet) without a character of their own in Unicode, "
        + "so that rows could be confused: change that value, or make the column a binary string"
    }
  }
}

extension MySQLError {
  /// The server's error number; nil for other errors.
  public var serverCode: Int? { if case .server(let code, _, _) = self { code } else { nil } }

  /// True if the server refused a value, which another attempt would not change.
  public var isInvalidData: Bool {
    // Data exceptions; invalid characters, which have no state of their own.
    if case .server(let code, let state, _) = self {
      state.hasPrefix("22") || code == 1366 || code == 3988
    } else {
      false
    }
  }

  /// True if another attempt may succeed without a change by an operator.
  public var isTransient: Bool {
    switch self {
    case .network(let error):
      switch error {
      case .tls, .malformedAddress, .forbidden: false
      default: true
      }
    // Too many connections, server shutdown, lock wait timeout, deadlock, killed, too many connections of the user,
    // table definition changed, a replica with the same id.
    case .server(let code, _, _): [1040, 1053, 1203, 1205, 1213, 1317, 1412, 1927, 1928].contains(code)
    case .authentication, .malformed, .unsupported, .packetTooLarge, .incompleteRows, .inexactKey: false
    }
  }
}
