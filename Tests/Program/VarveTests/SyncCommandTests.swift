// `varve sync` on the command line.

import Foundation
import Glibc
import TestKit
import Testing

@Suite("The sync server from the command line") struct SyncCommandTests {
  private func keygen(_ bench: LogCommandFixture, _ arguments: String...) throws -> CommandOutcome {
    try bench.run(["sync", "federation-keygen", "--data", bench.data] + arguments)
  }

  private func keys(_ bench: LogCommandFixture) throws -> [String] {
    try bench.run(["sync", "federation-keys", "--data", bench.data]).output.split(separator: "\n").map {
      String($0.drop { $0 != "#" }.dropFirst())
    }
  }

  @Test("Keys are made, promoted and retired") func federationKeys() throws {
    let bench = try LogCommandFixture()
    #expect(try keygen(bench).code == 64)
    #expect(try keygen(bench, "--domain", "https://").code == 64)
    #expect(try keygen(bench, "--domain", "a.example.com", "--loud").code == 64)
    let first = try keygen(bench, "--domain", "https://A.example.com:443/", "--kid", "one", "--print-private")
    #expect(first.output.contains("key_id=https://a.example.com/.well-known/jwks.json#one\n"))
    #expect(first.output.contains("stored_in_database=true\npromoted_for_signing=true"))
    #expect(first.output.contains(/private_seed_base64url=[\w-]{43}\n/))
    let second = try keygen(bench, "--domain", "a.example.com", "--kid", "two", "--no-promote")
    #expect(second.output.contains("promoted_for_signing=false") && second.output.contains("=(hidden"))
    #expect(try keys(bench) == ["one signs", "two published"])
    #expect(try keygen(bench, "--domain", "a.example.com", "--if-missing").output.contains("already"))
    // The same name again is the same key.
    let again = try keygen(bench, "--domain", "a.example.com", "--kid", "two")
    let entry = /trusted_keys_entry=(.*)/
    #expect(again.output.firstMatch(of: entry)?.1 == second.output.firstMatch(of: entry)?.1)
    #expect(try keys(bench) == ["one published", "two signs"])
    let retired = "https://a.example.com/.well-known/jwks.json#one"
    #expect(try bench.run(["sync", "federation-retire", retired, "--data", bench.data]).code == 0)
    #expect(try keys(bench) == ["one retired", "two signs"])
    let unknown = try bench.run(["sync", "federation-retire", "\(retired)x", "--data", bench.data])
    #expect(unknown.code == 65 && unknown.errors.contains("there is no key"))
  }

  @Test("A server as the original's containers run it") func serve() throws {
    let (bench, client) = (try LogCommandFixture(), try SyncClient())
    #expect(try bench.run(["sync", "migrate", "--data", bench.data]).output == "migrations complete\n")
    let variables = [
      "TRUSTED_ISSUERS": "http://127.0.0.1:\(client.issuerPort)", "LISTEN_ADDR": "127.0.0.1:0",
      "METRICS_ADDR": "127.0.0.1:0",
    ]
    let node = try SyncNode(["sync", "serve", "--data", bench.data], environment: variables)
    let said = try client.run("plain", at: node.port)
    #expect(said.contains("ok: A1"), "\(said)")
    node.process.signal(SIGTERM)
    #expect(node.process.wait().ending == .exited(0))
    // A key that cannot be opened is found out at the start, and not when another server is called.
    #expect(try keygen(bench, "--domain", "a.example.com").code == 0)
    try Data("\(String(repeating: "0a", count: 32))\n".utf8).write(
      to: URL(fileURLWithPath: "\(bench.data)/federation.seal"))
    let refused = try NodeProcess(["sync", "serve", "--data", bench.data], environment: variables)
    #expect(refused.wait().ending == .exited(69))
    #expect(refused.errorLines.contains { $0.contains("cannot be decrypted") })
  }

  @Test func trialAccountsNeedNothingElse() throws {
    let bench = try LogCommandFixture()
    let command = ["sync", "try", "--data", bench.data, "--listen"]
    let refused = try bench.run(command + ["0.0.0.0:0"])
    #expect(refused.code == 78 && refused.errors.contains("must be a loopback address"))
    func example(_ name: String, _ arguments: String...) throws -> String {
      let script = try String(
        contentsOf: Repository.root.appendingPathComponent("docs/examples/\(name).py"), encoding: .utf8)
      return try InteropProgram.python(script, arguments, input: "")
    }
    for isFirst in [true, false] {
      let node = try SyncNode(command + ["127.0.0.1:0"], environment: ["VARVE_ADMIN_LISTEN": "127.0.0.1:0"])
      let token = try example("sync-login", "localhost:\(node.port)", "anna").filter { !$0.isNewline }
      let url = "ws://localhost:\(node.port)/api/v1/ws"
      if isFirst { _ = try example("sync-push", url, token, "hello") }
      // After a restart anna is the same user, although the port is another one.
      #expect(try example("sync-pull", url, token).contains("hello"))
      node.process.signal(SIGTERM)
      #expect(node.process.wait().ending == .exited(0))
    }
    let file = try FileManager.default.attributesOfItem(atPath: "\(bench.data)/trial-accounts.json")
    #expect(file[.posixPermissions] as? Int == 0o600)
  }

  @Test("Without its database the server says so, and comes back with it") func databaseAway() throws {
    let server = try PostgresServer()
    let (bench, client) = (try PostgresFixture(server), try SyncClient())
    let node = try SyncNode(bench, client)
    #expect(try PostgresFixture.get("/health", node.port).body == #"{"status":"healthy"}"#)
    try server.stop(.immediate)
    let sick = try PostgresFixture.get("/health", node.port) { $0.status == 503 }
    #expect(sick.body == #"{"status":"unhealthy","error":"database unavailable"}"#)
    #expect(try client.run("away", at: node.port).contains("ok: R11"))
    try server.start()
    _ = try PostgresFixture.get("/health", node.port) { $0.status == 200 }
    node.process.signal(SIGTERM)
    #expect(node.process.wait().ending == .exited(0))
  }
}
