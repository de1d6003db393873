public import Foundation
import Glibc

/// A PostgreSQL server for tests, with its files in a temporary folder. It does not touch a server of the
/// system, and a watchdog stops it when this process ends.
///
/// `@unchecked Sendable`: it has only constants.
public final class PostgresServer: @unchecked Sendable {
  /// Access for clients.
  public enum Access: Sendable {
    /// Access without password and TLS.
    case open
    /// Access with a password (SCRAM) and TLS only. The certificate is self-signed, for the name "localhost".
    case guarded(password: String)
  }

  /// The shutdown mode.
  public enum Stop: String, Sendable {
    /// Closes connections, and writes all data.
    case fast
    /// Aborts without a checkpoint.
    case immediate
  }

  /// The superuser's name.
  public static let user = "varve"

  /// A shared server for tests that do not disturb others. It starts at the first use.
  public static let shared = Result { try PostgresServer() }

  /// The folder with its files and its socket.
  public let folder: String
  /// The port on 127.0.0.1.
  public let port: UInt16
  /// The path of the certificate, if there is one.
  public var certificate: String { "\(folder)/data/server.crt" }

  private let programs: String
  private let account: [String]
  /// The watchdog stops the server and removes the folder when this is closed.
  private let lifeline: Subprocess

  /// Creates a server, and starts it.
  public init(_ access: Access = .open) throws {
    try TestLength.requirePeers()
    programs = try Self.findPrograms()
    // PostgreSQL refuses to run as root, so the account of the Debian package is used.
    account =
      geteuid() == 0
      ? ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"] : []
    let folder = try TemporaryFolder.createForSocket(of: "pg")
    self.folder = folder
    if !account.isEmpty, let postgres = getpwnam("postgres") {
      guard chown(folder, postgres.pointee.pw_uid, postgres.pointee.pw_gid) == 0 else {
        throw TestFailure("chown of \(folder) failed with \(errno)")
      }
    }
    port = try freePort()
    lifeline = try Watchdog.start(
      """
      folder=$1; shift
      cat >/dev/null
      "$@" -D "$folder/data" -m immediate -w -t 30 -s stop
      rm -rf "$folder"
      """, [folder] + account + ["\(programs)/pg_ctl"])
    try initialize(access)
    try start()
  }

  // MARK: Start and stop

  /// Starts the server, and waits until it accepts connections.
  public func start() throws {
    _ = try InteropProgram.run(
      "env",
      ["-C", folder, "bash", "-c", Watchdog.lettingGo + "exec \"$@\"", "start"] + account + [
        "\(programs)/pg_ctl", "-D", "\(folder)/data", "-l", "\(folder)/log", "-w", "-t",
        "\(Patience.seconds)", "-s", "start",
      ])
  }

  /// Stops the server, and waits for its end.
  public func stop(_ how: Stop) throws {
    try run(
      "pg_ctl", ["-D", "\(folder)/data", "-m", how.rawValue, "-w", "-t", "\(Patience.seconds)", "-s", "stop"])
  }

  /// Starts the stopped server as a standby without a primary, which is read-only.
  public func startAsStandby() throws {
    try write("", to: "\(folder)/data/standby.signal")
    try start()
  }

  /// Makes a standby writable.
  public func promote() throws {
    try run("pg_ctl", ["-D", "\(folder)/data", "-w", "-t", "\(Patience.seconds)", "-s", "promote"])
  }

  /// Sends SIGKILL to the postmaster, and returns at once. Its children end when they notice.
  public func kill() throws {
    guard Glibc.kill(try process(), SIGKILL) == 0 else {
      throw TestFailure("the server could not be killed: \(errno)")
    }
  }

  /// Starts the server after `kill`, with retries while old processes still run.
  public func restart() throws {
    var patience = Patience()
    while true {
      do {
        return try start()
      } catch let failure {
        do { try patience.block() } catch { throw failure }
      }
    }
  }

  /// The process id of the postmaster.
  public func process() throws -> pid_t {
    let text = try String(contentsOfFile: "\(folder)/data/postmaster.pid", encoding: .utf8)
    guard let number = text.split(separator: "\n").first.flatMap({ pid_t($0) }) else {
      throw TestFailure("\(folder)/data/postmaster.pid names no process")
    }
    return number
  }

  /// A connection string for TCP.
  public func address(password: String? = nil, database: String = "postgres", options: String = "") -> String
  {
    let secret = password.map { ":\($0)" } ?? ""
    return "postgres://\(Self.user)\(secret)@127.0.0.1:\(port)/\(database)\(options)"
  }

  /// A connection string for the Unix socket.
  public var localAddress: String {
    "postgres:///postgres?host=\(folder)&port=\(port)&user=\(Self.user)"
  }

  /// Runs a statement with `psql`, and returns its output with fields separated by `|`.
  public func psql(_ sql: String, password: String? = nil, in database: String = "postgres") throws -> String
  {
    let text = String(
      decoding: try InteropProgram.run(
        "\(programs)/psql",
        [
          "-X", "-A", "-t", "-q", "-v", "ON_ERROR_STOP=1", "-d",
          address(password: password, database: database),
          "-c", sql,
        ]),
      as: UTF8.self)
    return text.trimmingCharacters(in: .newlines)
  }

  // MARK: Initialization

  private func initialize(_ access: Access) throws {
    var arguments = ["-D", "\(folder)/data", "-U", Self.user, "-E", "UTF8", "--locale=C", "--no-sync"]
    var settings = """
      listen_addresses = '127.0.0.1'
      port = \(port)
      unix_socket_directories = '\(folder)'
      max_connections = 500
      shared_buffers = 32MB
      fsync = off
      full_page_writes = off
      max_wal_size = 1GB

      """
    switch access {
    case .open:
      arguments += ["-A", "trust"]
    case .guarded(let password):
      // Not as an argument, because other users can read command lines.
      let file = "\(folder)/password"
      try write(password + "\n", to: file)
      arguments += ["-A", "scram-sha-256", "--pwfile=\(file)"]
      settings += "ssl = on\n"
    }
    try run("initdb", arguments)
    if case .guarded = access {
      try makeCertificate()
      try write("hostssl all all 127.0.0.1/32 scram-sha-256\n", to: "\(folder)/data/pg_hba.conf")
    }
    let file = try FileHandle(forWritingTo: URL(fileURLWithPath: "\(folder)/data/postgresql.conf"))
    try file.seekToEnd()
    try file.write(contentsOf: Data(settings.utf8))
    try file.close()
  }

  private func makeCertificate() throws {
    let key = "\(folder)/data/server.key"
    let certificate = "\(folder)/data/server.crt"
    _ = try InteropProgram.run(
      "env",
      account + [
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days",
        "2",
        "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-keyout", key, "-out",
        certificate,
      ])
    guard chmod(key, 0o600) == 0 && chmod(certificate, 0o644) == 0 else {
      throw TestFailure("chmod failed with \(errno)")
    }
  }

  /// Writes a file that the server's account can read. An existing file keeps its owner.
  private func write(_ text: String, to path: String) throws {
    try Data(text.utf8).write(to: URL(fileURLWithPath: path), options: [])
    if !account.isEmpty, let postgres = getpwnam("postgres") {
      guard chown(path, postgres.pointee.pw_uid, postgres.pointee.pw_gid) == 0, chmod(path, 0o600) == 0 else {
        throw TestFailure("chown of \(path) failed with \(errno)")
      }
    }
  }

  private func run(_ program: String, _ arguments: [String]) throws {
    _ = try InteropProgram.run("env", ["-C", folder] + account + ["\(programs)/\(program)"] + arguments)
  }

  private static func findPrograms() throws -> String {
    let all = "/usr/lib/postgresql"
    let versions = (try? FileManager.default.contentsOfDirectory(atPath: all)) ?? []
    let newest = versions.compactMap(Int.init).sorted().last { version in
      FileManager.default.isExecutableFile(atPath: "\(all)/\(version)/bin/initdb")
    }
    guard let newest else {
      throw TestFailure("no PostgreSQL server in \(all): see scripts/dependencies.txt")
    }
    return "\(all)/\(newest)/bin"
  }
}
