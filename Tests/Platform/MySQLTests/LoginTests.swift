import Core
import Crypto
import TLS
import TestKit
import Testing

@testable import MySQL

@Suite("Authentication") struct LoginTests {
  /// The methods of each server with the version that has them.
  static let methods: [(MySQLServer.Version, String)] = [
    (.mysql80, "mysql_native_password"), (.mysql80, "caching_sha2_password"), (.mysql80, "sha256_password"),
    (.mysql9, "caching_sha2_password"), (.mariaDB, "mysql_native_password"),
  ]

  @Test(arguments: methods.indices) func acceptsPassword(_ index: Int) async throws {
    let (version, method) = Self.methods[index]
    let server = try SharedServer.of(version)
    let user = "u\(index)"
    try await server.connected { connection in
      let identified =
        version == .mariaDB ? "VIA \(method) USING PASSWORD('pass é')" : "WITH \(method) BY 'pass é'"
      _ = try await connection.execute("CREATE USER \(user)@'%' IDENTIFIED \(identified)")
    }
    var settings = server.settings
    (settings.user, settings.password) = (user, Secret("pass é"))
    // The second time, the server knows the password already.
    for _ in 0..<2 {
      let name = try await server.connected(settings) { try await $0.query("SELECT CURRENT_USER()") }
      #expect(name == [["\(user)@%"]])
    }
    settings.password = Secret("wrong")
    let refused = settings
    await #expect(throws: MySQLError.self) { () async throws -> Void in
      _ = try await server.connected(refused) { connection in try await connection.query("SELECT 1") }
    }
  }
}
