// Several servers of the same spaces: one has the log, the others are gateways to it, and clients may come to any.

import Foundation
import Glibc
import TestKit
import Testing

@Suite("Gateways to one log") struct SyncGatewayTests {
  private static let settings = ["sync.files.store=none"]

  private func serveLog(_ bench: PostgresFixture, _ client: SyncClient, port: UInt16) throws -> SyncNode {
    let grant = "access.tokens={gateway: {token: a-token-for-a-gateway, right: node}}"
    return try SyncNode(bench, client, Self.settings + ["grpc.listen=127.0.0.1:\(port)", grant])
  }

  @Test("What is pushed at one reaches those who are at another", arguments: [false, true])
  func gateways(sharingTables: Bool) throws {
    let client = try SyncClient()
    let bench = try PostgresFixture(isUsed: sharingTables)
    let log = try freePort()
    var first = try serveLog(bench, client, port: log)
    let follow = ["follow.node=127.0.0.1:\(log)", "follow.token=a-token-for-a-gateway"]
    // Gateways have tables of their own in files, or all share those in PostgreSQL.
    let others = try (0..<2).map { _ in
      let own = try PostgresFixture(isUsed: sharingTables, schema: sharingTables ? bench.schema : nil)
      return try SyncNode(own, client, Self.settings + follow)
    }
    let ports = ([first] + others).map(\.port)
    let people = try SyncClient.talk(
      .client, ["everywhere", ports.map(String.init).joined(separator: ","), "\(client.issuerPort)"])
    #expect(try people.next() == "told everywhere")
    // The log is away for a while: nothing is taken, and nothing that was taken is lost.
    first.kill()
    first = try serveLog(bench, client, port: log)
    try people.say("\(first.port)")
    #expect(try people.next() == "everything is there")
    for gateway in others {
      gateway.process.signal(SIGTERM)
      #expect(gateway.process.wait().ending == .exited(0))
    }
    try first.finish(bench)
  }
}
