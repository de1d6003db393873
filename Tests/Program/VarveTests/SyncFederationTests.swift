// Sync servers among each other: others call ours, ours calls others, and two of ours are used by people who share a space.

import Foundation
import Glibc
import TestKit
import Testing

@Suite("Sync servers among each other") struct SyncFederationTests {
  @Test("Other servers come in, and have what their people may have", arguments: [false, true])
  func visitors(inPostgres: Bool) throws {
    let (bench, client) = (try PostgresFixture(isUsed: inPostgres), try SyncClient())
    let keys = try SyncClient.talk(.federation, ["keys"])
    let trusted = try (0..<3).map { _ in try keys.next() }.joined(separator: ",")
    let node = try SyncNode(
      bench, client,
      [
        "sync.federation.keys=\(trusted)", "sync.federation.token_secret=secret",
        "sync.federation.connections_maximum=1", "sync.federation.spaces_maximum=2",
        "sync.federation.records_per_hour_maximum=5", "sync.federation.invitations_per_hour_maximum=1",
      ])
    let said = try client.run("visit", of: .federation, at: node.port)
    #expect(said.split(separator: "\n").count == 3, "\(said)")
    try node.finish(bench)
  }

  @Test("A space of another server is used by way of this one") func home() throws {
    let (bench, client) = (try PostgresFixture(isUsed: false), try SyncClient())
    let space = "6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1"
    let made = try bench.must("sync", "federation-keygen", "--domain", "here.example.com", "--kid", "one")
    let entry = try #require(made.output.firstMatch(of: /trusted_keys_entry=(.*)/)).1
    let home = try SyncClient.talk(.federation, ["home", String(entry)])
    let there = "127.0.0.1:\(try home.next())"
    let root = try SyncClient.talk(.federation, ["root", "\(client.issuerPort)"]).next()
    try bench.must("sync", "home", space, there, "--root-key", root)
    let node = try SyncNode(
      bench, client, ["sync.federation.servers=\(there)"])
    try home.say("\(node.port) \(client.issuerPort) \(space)")
    #expect(try home.next().hasPrefix("ok: R23"))
    try node.finish(bench)
  }

  @Test("People with a server each share a space, through TLS, restarts and silence") func twoServers() throws
  {
    let client = try SyncClient()
    let certificates = try Certificates()
    try certificates.sign("server", serial: 1)
    let authority = certificates.path("authority.pem")
    let tls = [
      "sync.http.tls.certificate_file=\(certificates.path("server.pem"))",
      "sync.http.tls.key_file=\(certificates.path("server.key"))", "sync.federation.ca_file=\(authority)",
    ]
    let (hers, his) = (try PostgresFixture(isUsed: false), try PostgresFixture(isUsed: false))
    let made = try his.must("sync", "federation-keygen", "--domain", "localhost")
    let entry = try #require(made.output.firstMatch(of: /trusted_keys_entry=(.*)/)).1
    let trust = ["sync.federation.keys=\(entry)", "sync.federation.token_secret=secret"]
    var herNode = try SyncNode(hers, client, port: freePort(), tls + trust)
    let words = try client.run("make", of: .federation, at: herNode.port, authority: authority).split(
      separator: " ")
    let (space, root) = (String(words[0]), words[1].trimmingCharacters(in: .newlines))
    try his.must("sync", "home", space, "https://localhost:\(herNode.port)", "--root-key", root)
    let hisNode = try SyncNode(his, client, tls)
    let people = try SyncClient.talk(
      .federation, ["stay", "\(herNode.port)", "\(hisNode.port)", "\(client.issuerPort)", space],
      authority: authority)
    // Bob is only told that his subscription has failed; the reason is in the logs.
    try #require(
      (try? people.next()) == "ready", "\(hisNode.process.errorLines + herNode.process.errorLines)")
    herNode.kill()
    herNode = try SyncNode(hers, client, port: herNode.port, tls + trust)
    try people.say("go on")
    #expect(try people.next() == "ready")
    // Alice comes while her server does nothing, and is still there when it does.
    herNode.process.signal(SIGSTOP)
    try people.say("go on")
    herNode.process.signal(SIGCONT)
    #expect(try people.next() == "everything came")
    try hisNode.finish(his)
    try herNode.finish(hers)
  }
}
