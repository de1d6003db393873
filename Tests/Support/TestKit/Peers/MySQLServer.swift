import Foundation
import Glibc

/// A MySQL or MariaDB server for tests, with its files in a temporary folder. A watchdog stops it when this process ends.
///
/// `@unchecked Sendable`: only one thread at a time starts and stops it.
public final class MySQLServer: @unchecked Sendable {
  public enum Version: String, CaseIterable, Sendable {
    case mysql80 = "mysql-8.0"
    case mysql84 = "mysql-8.4"
    case mysql9 = "mysql-9"
    case mariaDB = "mariadb"

    /// MySQL 9 has a type that the others lack; 8.4 has nothing of its own.
    public static let tested = allCases.filter { TestLength.isLong || $0 != .mysql84 }

    public var isMariaDB: Bool { self == .mariaDB }
  }

  public let version: Version
  /// The folder with its files and its socket.
  public let folder: String
  /// The port on 127.0.0.1. The user root has no password.
  public let port: UInt16
  private let options: [String]
  private let lifeline: Subprocess
  private var process: Subprocess?

  /// Creates a server with a binlog as change data capture needs it, and starts it.
  ///
  /// - Parameter options: further options of the server.
  public init(_ version: Version, options: [String] = []) throws {
    self.version = version
    self.options = options
    let folder = try TemporaryFolder.createForSocket(of: "mysql")
    self.folder = folder
    port = try freePort()
    lifeline = try Watchdog.start(
      """
      cat >/dev/null
      kill -KILL "$(cat "$1/pid")"
      rm -rf "$1"
      """, [folder])
    if version.isMariaDB {
      _ = try InteropProgram.run(
        "mariadb-install-db",
        [
          "--no-defaults", "--datadir=\(folder)/data", "--auth-root-authentication-method=normal",
          "--skip-test-db", "--user=root", "--innodb-log-file-size=16M",
        ])
    } else {
      _ = try InteropProgram.run(
        try program(),
        ["--no-defaults", "--initialize-insecure", "--user=root", "--datadir=\(folder)/data"] + redoLog)
    }
    try start()
  }

  private var redoLog: [String] { ["--innodb-redo-log-capacity=64M"] }

  private func program() throws -> String {
    if version.isMariaDB { return "/usr/sbin/mariadbd" }
    let path = Repository.root.appendingPathComponent(".peers/\(version.rawValue)/bin/mysqld").path
    guard FileManager.default.isExecutableFile(atPath: path) else {
      throw TestFailure("\(path) is missing: see scripts/dependencies.txt")
    }
    return path
  }

  // MARK: Start and stop

  /// Starts the server, and waits until it accepts connections.
  public func start() throws {
    var arguments = [
      "--no-defaults", "--user=root", "--datadir=\(folder)/data", "--port=\(port)",
      "--socket=\(folder)/socket",
      "--bind-address=127.0.0.1", "--pid-file=\(folder)/pid", "--log-error=\(folder)/log", "--server-id=1",
      "--binlog-row-metadata=FULL", "--innodb-buffer-pool-size=64M", "--sync-binlog=0",
      "--innodb-flush-log-at-trx-commit=2", "--character-set-server=utf8mb4",
    ]
    arguments +=
      version.isMariaDB
      ? [
        "--log-bin=binlog", "--binlog-format=ROW",
        "--plugin-dir=\(Repository.root.path)/.peers/mariadb",
      ]
      : ["--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency", "--performance-schema=OFF"] + redoLog
    let process = try Subprocess(
      try program(), arguments + options, input: .null, output: .null, errors: .null)
    self.process = process
    try blockUntil { try !process.isRunning || answers() }
    if process.isRunning { return }
    let log = try String(contentsOfFile: "\(folder)/log", encoding: .utf8)
    throw TestFailure("\(version.rawValue) did not start: \(log.suffix(2000))")
  }

  private func answers() throws -> Bool {
    do {
      try sql("SELECT 1")
      return true
    } catch is TestFailure {
      return false
    }
  }

  /// Stops the server, and waits for its end.
  public func stop() { process?.kill(SIGTERM) }

  /// Kills the server, and waits for its end.
  public func kill() { process?.kill() }

  // MARK: Statements

  /// Runs statements with MySQL's client, and returns its output with fields separated by tabs.
  @discardableResult
  public func sql(_ statements: String, in database: String? = nil) throws -> String {
    let client = Repository.root.appendingPathComponent(".peers/mysql-9/bin/mysql").path
    let output = try InteropProgram.run(
      client,
      [
        "--no-defaults", "--socket=\(folder)/socket", "--user=root", "--batch", "--skip-column-names",
        "--default-character-set=utf8mb4", "--binary-as-hex=0",
      ] + (database.map { ["--database=\($0)"] } ?? []), input: Data(statements.utf8))
    return String(decoding: output, as: UTF8.self)
  }
}
