// A node that is a sync server, as tests start it.

import Foundation
import Glibc
import TestKit
import Testing

/// A running node, and where clients find it.
struct SyncNode {
  let process: NodeProcess
  let port: UInt16
  /// Its folder is deleted with the last reference.
  private var bench: PostgresFixture?

  /// Starts a node, and waits until it is ready.
  init(_ arguments: [String], environment: [String: String] = [:]) throws {
    process = try NodeProcess(arguments, environment: environment)
    guard process.waitForError(containing: "node ready") != nil else {
      throw TestFailure("it did not get ready: \(process.errorLines)")
    }
    port = try Self.port(of: "sync", process)
  }

  /// The same on a bench, for clients with tokens of an identity provider.
  ///
  /// - Parameter settings: keys that the configuration has besides; stronger than those that stand here.
  init(
    _ bench: PostgresFixture, _ client: SyncClient, port: UInt16 = 0, _ settings: [String] = []
  ) throws {
    let all = [
      "admin.listen=127.0.0.1:0", "sync.http.listen=127.0.0.1:\(port)",
      "sync.issuers=http://127.0.0.1:\(client.issuerPort)",
    ]
    try self.init(["serve"] + (all + settings).flatMap { ["--set", $0] } + bench.place)
    self.bench = bench
  }

  private static func port(of module: String, _ process: NodeProcess) throws -> UInt16 {
    let line = process.errorLines.first { $0.contains("module=\(module) msg=listening") }
    return try #require(line?.firstMatch(of: /address=127\.0\.0\.1:(\d+)/).flatMap { UInt16($0.1) })
  }

  /// Kills it without warning.
  func kill() {
    process.signal(SIGKILL)
    _ = process.wait()
  }

  /// Ends it as an operator does, and has the log make its tables again.
  func finish(_ bench: PostgresFixture) throws {
    process.signal(SIGTERM)
    #expect(process.wait().ending == .exited(0))
    try bench.must("replay", "--verify")
  }
}
