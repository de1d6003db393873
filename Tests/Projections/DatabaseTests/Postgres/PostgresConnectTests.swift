import Foundation
import Runtime
import TestKit
import Testing

@testable import Database

@Suite struct PostgresConnectTests {
  /// A server that requires a password and TLS.
  static let guarded = Result { try PostgresServer(.guarded(password: "op€n se'same")) }
  static let password = "op%E2%82%ACn%20se'same"

  private func connect(
    _ address: String, on loop: EventLoop, _ change: (inout PostgresSettings) -> Void = { _ in }
  ) async throws(DatabaseError) -> PostgresConnection {
    var settings = try PostgresSettings(address)
    change(&settings)
    return try await PostgresConnection.connect(settings, on: loop)
  }

  /// The error of a failed connection attempt.
  private func connectError(
    _ address: String, _ change: @escaping @Sendable (inout PostgresSettings) -> Void = { _ in }
  ) async throws -> DatabaseError? {
    try await withLoops { group in
      let loop = group.next()
      return await loop.run {
        await failure { try await connect(address, on: loop, change).close() }
      }
    }
  }

  private func isTLS(_ connection: PostgresConnection) async throws(DatabaseError) -> Bool {
    let rows = try await connection.query("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()", [])
    return rows == [[.integer(1)]]
  }

  @Test func connectsOverTCPUnixSocketsAndNames() async throws {
    let server = try PostgresServer.shared.get()
    let addresses = [
      server.address(), server.localAddress, "postgres://varve@localhost:\(server.port)/postgres",
      "hostaddr=127.0.0.1 port=\(server.port) user=varve dbname=postgres",
      // The first address refuses connections.
      "postgres://varve@127.0.0.1:1,127.0.0.1:\(server.port)/postgres",
    ]
    try await withLoops { group in
      let loop = group.next()
      for address in addresses {
        try await loop.run { () async throws in
          let connection = try await connect(address, on: loop)
          let rows = try await connection.query("SELECT 1::int8", [])
          #expect(rows == [[.integer(1)]])
          connection.close()
          connection.close()
          #expect(await failure { try await connection.drain() } != nil)
        }
      }
      try await waitUntil { loop.statistics.sockets == 0 }
    }
  }

  @Test func reportsRefusedConnectionsAndUnknownNames() async throws {
    let error = try await connectError("postgres://varve@127.0.0.1:1/postgres")
    guard case .cannotOpen("postgres://varve@127.0.0.1:1/postgres", let reason)? = error else {
      Issue.record("\(String(describing: error))")
      return
    }
    #expect(reason.contains("refused"))
    let unknown = try await connectError("postgres://varve@nowhere.invalid/postgres")
    guard case .cannotOpen(_, let reason)? = unknown, reason.hasPrefix("nowhere.invalid: ") else {
      Issue.record("\(String(describing: unknown))")
      return
    }
    let none = try await connectError("postgres:///d?host=/nowhere&user=u")
    guard case .cannotOpen? = none else {
      Issue.record("\(String(describing: none))")
      return
    }
  }

  @Test func reportsUnknownDatabase() async throws {
    let server = try PostgresServer.shared.get()
    let error = try await connectError("postgres://varve@127.0.0.1:\(server.port)/nonesuch")
    guard case .cannotOpen(_, let reason)? = error else {
      Issue.record("\(String(describing: error))")
      return
    }
    #expect(reason.contains("nonesuch") && reason.hasSuffix("(3D000)"))
  }

  @Test func rejectsDatabaseWithOtherEncoding() async throws {
    let server = try PostgresServer.shared.get()
    _ = try server.psql("CREATE DATABASE plain ENCODING 'SQL_ASCII' TEMPLATE template0")
    let error = try await connectError("postgres://varve@127.0.0.1:\(server.port)/plain")
    guard case .cannotOpen(_, let reason)? = error else {
      Issue.record("\(String(describing: error))")
      return
    }
    #expect(reason.contains("SQL_ASCII"))
  }

  @Test func rejectsListsOfDifferentLengths() async throws {
    let error = try await connectError("host=a,b port=1,2,3 user=u")
    guard case .cannotOpen(_, "3 values of port do not match 2 hosts")? = error else {
      Issue.record("\(String(describing: error))")
      return
    }
  }

  @Test func limitsEachRowOfAnUntrustedServerButNotTheirSum() async throws {
    let guarded = "postgres://varve:\(Self.password)@localhost:\(try Self.guarded.get().port)/postgres"
    let plain = try PostgresServer.shared.get()
    try await withLoops { group in
      let loop = group.next()
      for address in [guarded, plain.address(), plain.localAddress] {
        try await loop.run { () async throws in
          let connection = try await connect(address, on: loop) { $0.heldBytesMaximum = 1 << 20 }
          let rows = try await connection.query("SELECT repeat('x', 1000) FROM generate_series(1, 5000)", [])
          #expect(rows.count == 5000)
          let text = SQLValue.text(String(repeating: "x", count: 500_000))
          for _ in 0..<5 { try await connection.execute("SELECT $1", [text]) }
          try await connection.drain()
          let error = await failure { _ = try await connection.query("SELECT repeat('x', 2000000)", []) }
          #expect("\(String(describing: error))".contains("more than 1048576 bytes"))
        }
      }
    }
  }

  @Test(arguments: [
    ("4096", true), ("1000000", true), ("1000001", false), ("-2147483649", false), (" 2147483647", false),
    ("99999999999999999999999", false),
  ])
  func refusesTooManyIterationsHoweverTheyArrive(count: String, isAccepted: Bool) {
    var check = AuthenticationCheck()
    let refusals = "r=a,s=c2FsdA==,i=\(count)".utf8.compactMap { check.add([$0]) }
    #expect(refusals.isEmpty == isAccepted)
  }

  @Test func supportsPasswordsAndTLS() async throws {
    let server = try Self.guarded.get()
    let trusted = "?sslmode=verify-full&sslrootcert=\(server.certificate)"
    let address = "postgres://varve:\(Self.password)@localhost:\(server.port)/postgres"
    try await withLoops { group in
      let loop = group.next()
      for options in [trusted, "?sslmode=require", ""] {
        try await loop.run { () async throws in
          let connection = try await connect(address + options, on: loop)
          #expect(try await isTLS(connection))
          // These sizes exceed what libpq reads at once, so that TLS buffers a part.
          for size in [1, 8191, 8192, 16_384, 16_385, 100_000, 1_000_003] {
            let rows = try await connection.query("SELECT repeat('x', $1::int)", [.integer(Int64(size))])
            #expect(rows == [[.text(String(repeating: "x", count: size))]])
          }
          for _ in 0..<300 { try await connection.execute("SELECT repeat('y', 9000)", []) }
          try await connection.drain()
          connection.close()
        }
      }
    }
    for wrong in [
      "postgres://varve:secret@localhost:\(server.port)/postgres?sslmode=require",
      "postgres://varve:\(Self.password)@localhost:\(server.port)/postgres?sslmode=disable",
      // The certificate has another name.
      "postgres://varve:\(Self.password)@127.0.0.1:\(server.port)/postgres\(trusted)",
      "postgres://varve@localhost:\(server.port)/postgres?passfile=/nowhere",
    ] {
      let error = try await connectError(wrong)
      guard case .cannotOpen(let target, let reason)? = error else {
        Issue.record("\(String(describing: error))")
        continue
      }
      #expect(!"\(target) \(reason)".contains("secret") && !reason.contains("se'same"))
      if wrong.contains("secret") { #expect(reason.hasSuffix("(28P01)")) }
    }
  }

  @Test func timesOutOnSilentServer() async throws {
    let silent = try SilentListener()
    let time = ManualTime()
    let dead = try SilentListener()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let address = "postgres://varve@127.0.0.1:\(silent.port),127.0.0.1:\(dead.port)/postgres"
      let task = Task {
        await loop.run {
          await failure { try await connect(address, on: loop) { $0.connectTimeout = .seconds(10) }.close() }
        }
      }
      // The first address gets half of the timeout, the second the rest.
      for _ in 0..<2 {
        try await waitUntil { loop.statistics.timers > 0 }
        let before = loop.statistics.timersFired
        time.advance(by: .seconds(5))
        try await waitUntil { loop.statistics.timersFired != before }
      }
      let error = await task.value
      guard case .cannotOpen(_, "connection timed out")? = error else {
        Issue.record("\(String(describing: error))")
        return
      }
      try await waitUntil { loop.statistics.sockets == 0 }
    }
  }

  @Test func stopsWhenTaskIsCancelled() async throws {
    let silent = try SilentListener()
    // The clock stands still, so that the attempt cannot time out before it is cancelled.
    try await withLoops(time: ManualTime()) { group in
      let loop = group.next()
      let task = Task {
        await loop.run {
          await failure { try await connect("postgres://u@127.0.0.1:\(silent.port)/d", on: loop).close() }
        }
      }
      try await waitUntil { loop.statistics.sockets > 0 }
      task.cancel()
      #expect(await task.value == .cancelled)
    }
  }
}
