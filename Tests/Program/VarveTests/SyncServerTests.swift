// The sync server as its clients meet it: a node, and clients that share no code with it.

import Foundation
import Glibc
import TestKit
import Testing

@Suite("The sync server") struct SyncServerTests {
  @Test("A client of others finds everything as the protocol wants it", arguments: [false, true])
  func foreignClient(inPostgres: Bool) throws {
    let (bench, client) = (try PostgresFixture(isUsed: inPostgres), try SyncClient())
    let node = try SyncNode(bench, client)
    let said = try client.run("client", at: node.port)
    #expect(try client.run("repair", at: node.port, input: "\(bench.bench.data)/files\n").contains("ok: N-7"))
    #expect(said.split(separator: "\n").count == 9 && !said.contains("failed"), "\(said)")
    try node.finish(bench)
  }

  @Test("What was confirmed is there after the server was killed") func crash() throws {
    let (bench, client) = (try PostgresFixture(isUsed: false), try SyncClient())
    var confirmed = ""
    for round in 0..<3 {
      let node = try SyncNode(bench, client)
      if round > 0 {
        #expect(try client.run("check", at: node.port, input: confirmed).contains("records are there"))
      }
      if round == 2 { break }
      // Somewhere among the pushes: where does not matter, and no two runs have it at the same place.
      let pushing = try SyncClient.talk(.client, ["push", "\(node.port)", "\(client.issuerPort)"])
      for _ in 0..<TestSeed.number(in: 50...500, round: confirmed.utf8.count) {
        confirmed += try pushing.next() + "\n"
      }
      node.kill()
      confirmed += try pushing.rest()
    }
    #expect(confirmed.split(separator: "\n").count > 10)
    try bench.must("replay", "--verify")
  }
}
