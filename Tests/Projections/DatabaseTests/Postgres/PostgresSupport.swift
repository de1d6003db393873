import Foundation
import Glibc
import Runtime
import Synchronization
import TestKit
import Testing

@testable import Database

/// A schema on the shared server, for one test.
struct TestSchema: Sendable {
  let server: PostgresServer
  let name: String
  var settings: PostgresSettings

  init(_ server: PostgresServer? = nil) throws {
    self.server = try server ?? PostgresServer.shared.get()
    name = "Test \(UUID().uuidString)"
    settings = try PostgresSettings(self.server.address())
    settings.schema = name
  }

  /// Creates the schema, and runs `script` in it.
  func make(_ script: String, on loop: EventLoop) async throws(DatabaseError) {
    // Creates the schema with the default timeouts, whatever the test's settings are.
    var settings = try PostgresSettings(server.address())
    settings.schema = name
    let connection = try await PostgresConnection.connect(settings, on: loop)
    try await connection.run(script: "CREATE SCHEMA \"\(name)\"; \(script)")
    connection.close()
  }
}

/// Runs `body` on an event loop, with a connection to a new schema in which `script` was run.
func withConnection(
  _ script: String = "", change: @Sendable (inout PostgresSettings) -> Void = { _ in },
  _ body: @escaping @Sendable (PostgresConnection, TestSchema) async throws -> Void
) async throws {
  var schema = try TestSchema()
  change(&schema.settings)
  let createdSchema = schema
  try await withLoops { group in
    let loop = group.next()
    try await loop.run { () async throws in
      try await createdSchema.make(script, on: loop)
      let connection = try await PostgresConnection.connect(createdSchema.settings, on: loop)
      try await body(connection, createdSchema)
      connection.close()
    }
  }
}

/// The `DatabaseError` that `body` throws.
func failure(_ body: () async throws -> Void) async -> DatabaseError? {
  do {
    try await body()
    return nil
  } catch let error as DatabaseError {
    return error
  } catch {
    Issue.record("threw \(error)")
    return nil
  }
}

/// A listener that accepts connections into its backlog, and never sends.
final class SilentListener: Sendable {
  let descriptor: Int32
  let port: UInt16

  init() throws {
    descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
    var address = sockaddr_in()
    address.sin_family = sa_family_t(AF_INET)
    address.sin_addr.s_addr = UInt32(0x7f00_0001).bigEndian
    var length = socklen_t(MemoryLayout<sockaddr_in>.size)
    let descriptor = descriptor
    let isBound = withUnsafeMutablePointer(to: &address) { pointer in
      pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
        bind(descriptor, $0, length) == 0 && listen(descriptor, 16) == 0
          && getsockname(descriptor, $0, &length) == 0
      }
    }
    try #require(isBound)
    port = UInt16(bigEndian: address.sin_port)
  }

  deinit { close(descriptor) }
}

/// A counter shared by several tasks.
final class Tally: Sendable {
  private let number = Atomic(0)
  var count: Int { number.load(ordering: .acquiring) }
  @discardableResult func add(_ more: Int = 1) -> Int {
    number.add(more, ordering: .acquiringAndReleasing).newValue
  }
  func raise(to least: Int) { number.max(least, ordering: .acquiringAndReleasing) }
}
