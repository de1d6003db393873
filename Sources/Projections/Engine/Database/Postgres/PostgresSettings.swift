import CPostgres
public import Core
import Glibc

/// The connection settings of a PostgreSQL store. The connection string is libpq's; the properties hold
/// everything else.
public struct PostgresSettings: Sendable {
  /// The limits of unanswered requests per connection.
  public struct Pipeline: Hashable, Sendable {
    /// The maximum number of pending statements.
    public var statementsMaximum = 1000
    /// The maximum size of the pending statements' parameters, in bytes.
    public var bytesMaximum = 1 << 20
    public init() {}
  }

  /// The limits of a collected result. Streamed rows do not count.
  public struct ResultLimits: Hashable, Sendable {
    public var rowsMaximum = 100_000
    /// The maximum size of the rows' values, in bytes.
    public var bytesMaximum = 64 << 20
    public init() {}
  }

  /// Shown in `pg_stat_activity` and the server's log.
  static let applicationName = "varve"

  /// The schema of the tables; nil for the server's `search_path`.
  public var schema: String?
  /// The role that may read published views.
  public var readerRole: String?
  /// A fence that refuses connections once a later leader of the cluster uses the database.
  public var fence: PostgresFence?
  /// The timeout for connecting, over all addresses of the server together.
  public var connectTimeout = Duration.seconds(10)
  /// PostgreSQL's `statement_timeout`; zero for none.
  public var statementTimeout = Duration.seconds(30)
  /// PostgreSQL's `lock_timeout`; zero for none.
  public var lockTimeout = Duration.seconds(5)
  /// PostgreSQL's `idle_in_transaction_session_timeout`; zero for none.
  public var idleTransactionTimeout = Duration.seconds(60)
  /// The connection is closed if a reply is due and nothing arrives for this long. It must exceed
  /// `statementTimeout`, or a slow statement costs the connection.
  public var answerTimeout = Duration.seconds(45)
  /// TCP_USER_TIMEOUT: how long sent data may stay unacknowledged.
  public var unacknowledgedTimeout = Duration.seconds(20)
  /// False if the schema and the timeouts are set for each transaction, so that a connection can serve any schema.
  var keepsSession = true
  /// The maximum number of prepared statements per connection. With zero, each statement is sent with its text.
  public var preparedMaximum = 256
  /// The maximum number of connections for the reads of clients.
  public var readersMaximum = 8
  /// The parameters of a pooler through which clients read; nil if they read from the server itself.
  private var pooler: (parameters: [String: String], source: Secret)?
  var hasPooler: Bool { pooler != nil }
  public var pipeline = Pipeline()
  public var answer = ResultLimits()
  /// The maximum number of bytes that libpq may buffer from an untrusted server, which also limits the size
  /// of a row; nil for a trusted server.
  var heldBytesMaximum: Int?

  /// libpq's parameters by keyword, including the password.
  private(set) var parameters: [String: String]
  /// True to refuse a server that does not request the password, since such a server has trusted this machine
  /// instead.
  private(set) var requiresPassword = false

  /// The connection string from which each new connection takes its password, if that may change.
  public var passwordSource: Secret?

  /// Parses a connection string in one of libpq's forms, such as
  /// `postgres://user:password@host:port/database?sslmode=verify-full`. Missing parameters come from libpq's
  /// environment variables and files.
  public init(_ connectionString: String) throws(DatabaseError) {
    parameters = try Self.parse(connectionString)
    // libpq leaves this timeout to callers that connect without blocking.
    if let seconds = parameters["connect_timeout"].flatMap({ UInt16($0) }), seconds > 0 {
      connectTimeout = .seconds(seconds)
    }
    // A service names its own host, which these defaults would override.
    guard parameters["service"] == nil, let defaults = PQconndefaults() else { return }
    let inherited = Self.values(of: defaults)
    PQconninfoFree(defaults)
    let names =
      parameters["hostaddr"] == nil ? ["host", "port", "user", "dbname"] : ["port", "user", "dbname"]
    for name in names where parameters[name] == nil { parameters[name] = inherited[name] }
  }

  /// Parses a connection string from another machine. The string cannot name a file or socket of this
  /// machine, and its own password is the only credential that is used.
  public init(untrusted connectionString: String) throws(DatabaseError) {
    parameters = try Self.parse(connectionString)
    let required = ["host", "dbname", "user", "password"]
    if let other = parameters.keys.filter({ !(required + ["port", "sslmode"]).contains($0) }).min() {
      throw .cannotOpen(target: Self.unparsed, reason: "it may not set \(other)")
    }
    // libpq would take missing parameters from the environment and the password file.
    if let missing = required.first(where: { parameters[$0, default: ""].isEmpty }) {
      throw .cannotOpen(target: Self.unparsed, reason: "it must set \(missing)")
    }
    if parameters["host", default: ""].utf8.contains(where: "/@,".utf8.contains) {
      throw .cannotOpen(target: Self.unparsed, reason: "it must name one host, and no Unix socket")
    }
    if parameters["port", default: ""].isEmpty { parameters["port"] = "5432" }
    // Before version 16, libpq withholds the user's certificate and Kerberos ticket only if it cannot find them.
    parameters["sslcert"] = "/dev/null/none"
    parameters["krbsrvname"] = "none"
    requiresPassword = true
  }

  /// Makes clients read through a pooler, such as PgBouncer, that may give each transaction another session of the same server.
  public mutating func readThroughPooler(at connectionString: Secret) throws(DatabaseError) {
    pooler = (try PostgresSettings(connectionString.reveal()).parameters, connectionString)
  }

  /// The settings for the reads of clients.
  var throughPooler: PostgresSettings {
    guard let pooler else { return self }
    var settings = self
    settings.parameters = pooler.parameters
    settings.passwordSource = pooler.source
    // A prepared statement belongs to one session.
    settings.preparedMaximum = 0
    return settings
  }

  /// Takes the settings that may differ between the transactions of one connection.
  mutating func adoptSession(of other: PostgresSettings) {
    schema = other.schema
    statementTimeout = other.statementTimeout
    lockTimeout = other.lockTimeout
    idleTransactionTimeout = other.idleTransactionTimeout
    answerTimeout = other.answerTimeout
  }

  /// The parameters for a new connection.
  var currentParameters: [String: String] {
    // Parsing should not fail here, because a rotated string is validated before it replaces the old string.
    guard let passwordSource, let current = try? Self.parse(passwordSource.reveal()) else {
      return parameters
    }
    var parameters = parameters
    parameters["password"] = current["password"]
    return parameters
  }

  private static func parse(_ connectionString: String) throws(DatabaseError) -> [String: String] {
    if connectionString.utf8.contains(0) {
      throw .cannotOpen(target: unparsed, reason: "it contains a zero byte")
    }
    var errorMessage: UnsafeMutablePointer<CChar>?
    guard let options = PQconninfoParse(connectionString, &errorMessage) else {
      defer { PQfreemem(errorMessage) }
      let reason = errorMessage.map { String(cString: $0) } ?? "out of memory"
      throw .cannotOpen(target: unparsed, reason: removingQuotes(reason))
    }
    defer { PQconninfoFree(options) }
    return values(of: options)
  }

  /// The server and database, for logs and errors, without the password.
  public var target: String {
    let hosts = Self.list(parameters["host"] ?? parameters["hostaddr"])
    let ports = Self.list(parameters["port"])
    let addresses = hosts.enumerated().map { index, host in
      let port = ports.count == 1 ? ports[0] : index < ports.count ? ports[index] : ""
      let address = host.isEmpty ? "local" : host
      return port.isEmpty ? address : "\(address):\(port)"
    }
    let user = parameters["user"].map { "\($0)@" } ?? ""
    // The default database is named like the user.
    let database = parameters["dbname"] ?? parameters["user"] ?? ""
    // A database given as a nested connection string could contain a password.
    let shown = database.contains(where: { $0 == "=" || $0 == ":" }) ? "" : database
    return "postgres://\(user)\(addresses.joined(separator: ","))/\(shown)"
  }

  /// Stands for an unreadable connection string in errors, as the string may contain a password.
  private static let unparsed = "the connection string"

  /// Removes quoted parts from libpq's error messages, which may contain the password.
  static func removingQuotes(_ text: String) -> String {
    var shown = ""
    let parts = text.utf8.split(separator: UInt8(ascii: "\""), omittingEmptySubsequences: false)
    for (index, part) in parts.enumerated() {
      shown += index % 2 == 0 ? Substring(part) : "…"
    }
    while shown.last?.isNewline == true { shown.removeLast() }
    return shown
  }

  static func list(_ text: String?) -> [String] {
    guard let text else { return [""] }
    return text.split(separator: ",", omittingEmptySubsequences: false).map(String.init)
  }

  private static func values(of options: UnsafeMutablePointer<PQconninfoOption>) -> [String: String] {
    var values: [String: String] = [:]
    var option = options
    while let keyword = option.pointee.keyword {
      if let value = option.pointee.val { values[String(cString: keyword)] = String(cString: value) }
      option += 1
    }
    return values
  }
}

extension Duration {
  /// The duration in milliseconds, rounded up and limited to 32 bits, as libpq and the server require.
  var wholeMilliseconds: UInt64 {
    let (seconds, attoseconds) = components
    if seconds < 0 || (seconds == 0 && attoseconds <= 0) { return 0 }
    let milliseconds = UInt64(seconds).multipliedReportingOverflow(by: 1000)
    let rest = (UInt64(attoseconds) + 999_999_999_999_999) / 1_000_000_000_000_000
    if milliseconds.overflow { return UInt64(Int32.max) }
    return min(milliseconds.partialValue + rest, UInt64(Int32.max))
  }
}
