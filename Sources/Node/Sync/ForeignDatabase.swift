import CommandLine
import Core
import Database
import HTTP
import Runtime

/// A PostgreSQL database that a caller on another machine has named.
///
/// libpq's URLs can name files and sockets, and what they leave out comes from the node's environment and home directory. So libpq never
/// sees this one, and gets settings in which the caller's password is the only credential.
struct ForeignDatabase {
  private static let hint =
    "with --node it is postgres://USER:PASSWORD@HOST[:PORT]/DATABASE[?sslmode=MODE]; other forms need --data, on the node's machine"

  private let server: HostPort
  private let user, password, name: String
  private let tls: PostgresSettings.TLSMode

  init(_ url: String) throws {
    let form =
      #/postgres(?:ql)?://([^:@/]+):([^@/]+)@([\w.-]+|\[[\w:.]+\])(:\d+)?/([^?]+)(?:\?sslmode=(.+))?/#
    func decoded(_ text: Substring) -> String? {
      ByteBuffer(String(text)).withReadableBytes { PercentEncoding.decode($0) }
    }
    guard url.utf8.count <= 4096, let parts = url.wholeMatch(of: form),
      let user = decoded(parts.1), let password = decoded(parts.2), let name = decoded(parts.5),
      let server = try? HostPort(parsing: String(parts.3 + (parts.4 ?? ":5432"))),
      let tls = PostgresSettings.TLSMode(rawValue: String(parts.6 ?? "prefer"))
    else { throw CommandFailure(.usage, "the URL of the database is invalid", hint: Self.hint) }
    (self.server, self.user, self.password, self.name, self.tls) = (server, user, password, name, tls)
  }

  /// Throws if the server admits the node without the password, as it may because of the node's address.
  func settings(on loop: EventLoop) async throws -> PostgresSettings {
    // The name is resolved once, or it could lead to another server after the check.
    let addresses = (try? await loop.resolve(server.host, port: server.port))?.compactMap(\.ip) ?? []
    if addresses.isEmpty { throw CommandFailure(.unavailable, "the node cannot resolve \(server.host)") }
    do {
      try await PostgresSession.with(
        try settings(addresses, password: "not \(password)"), on: loop, for: .reading
      ) { _ in }
    } catch DatabaseError.cannotOpen {
      return try settings(addresses, password: password)
    }
    throw CommandFailure(
      .permission, "the database at \(server) must ask for the password, but admits the node without it",
      hint: "change its pg_hba.conf, or run the command on the node's machine, with --data")
  }

  private func settings(_ addresses: [IPAddress], password: String) throws -> PostgresSettings {
    let parameters = [
      "host": addresses.map { _ in server.host }.joined(separator: ","),
      "hostaddr": addresses.map(\.description).joined(separator: ","), "port": "\(server.port)",
      "user": user, "password": password, "dbname": name, "sslmode": tls.rawValue,
      // Before version 16, libpq withholds the node's certificate and Kerberos ticket only if it cannot find them.
      "sslcert": "/dev/null/none", "krbsrvname": "none",
    ]
    // In a URL, libpq decodes values only after it has separated them.
    let query = parameters.map { "\($0)=\(PercentEncoding.encode($1))" }.joined(separator: "&")
    return try PostgresSettings("postgres://?\(query)")
  }
}
