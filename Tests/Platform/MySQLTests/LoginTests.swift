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
    (.mysql9, "caching_sha2_password"), (.mariaDB, "mysql_native_password"), (.mariaDB, "ed25519"),
  ]

  @Test(arguments: methods.indices) func acceptsPassword(_ index: Int) async throws {
    let (version, method) = Self.methods[index]
    let server = try SharedServer.of(version)
    let user = "u\(index)"
    try await server.connected { connection in
      if method == "ed25519" { _ = try await connection.execute("INSTALL SONAME 'auth_ed25519'") }
      let identified =
        version == .mariaDB ? "VIA \(method) USING PASSWORD('pass é')" : "WITH \(method) BY 'pass é'"
      _ = try await connection.execute("CREATE USER \(user)@'%' IDENTIFIED \(identified)")
    }
    var settings = server.settings
    settings.user = user
    settings.password = Secret("pass é")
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

  @Test(arguments: 0..<16) func aPasswordOf32BytesSignsLikeAKey(_ number: Int) throws {
    let password = String(String(repeating: "\(number)-", count: 16).prefix(32))
    let challenge = ByteBuffer((0..<32).map { UInt8(truncatingIfNeeded: $0 * number) })
    let expected = try Ed25519.PrivateKey(seed: SecretBytes(utf8: password)).sign(challenge.readable)
    var login = try Self.login(password: password)
    var request = ByteBuffer([0xfe] + Array("client_ed25519\0".utf8))
    request.append(challenge)
    guard case .send(let signature) = try login.next(request) else { throw TestFailure("no signature") }
    #expect(signature == expected.withUnsafeBytes { ByteBuffer(copying: $0) })
  }

  /// The server has the password in its cache, or requests it.
  @Test(arguments: [3, 4] as [UInt8]) func anotherMachineNeedsTLS(_ status: UInt8) throws {
    var login = try Self.login(password: "secret")
    #expect(throws: MySQLError.self) { try login.next(ByteBuffer([1, status])) }
  }

  @Test func aKeyFromAnotherMachineIsRefused() throws {
    let server = try SharedServer.of(.mysql80)
    let key = try server.sql("SHOW STATUS LIKE 'Rsa_public_key'").drop { $0 != "-" }.replacing(
      "\\n", with: "\n")
    var login = try Self.login(password: "secret")
    let error = #expect(throws: MySQLError.self) { try login.next(ByteBuffer([1] + Array(key.utf8))) }
    #expect(error?.description.contains("needs TLS") == true)
  }

  private static func login(password: String) throws -> Login {
    let greeting = try Greeting(parsing: ByteBuffer([10, 0] + [UInt8](repeating: 1, count: 44)))
    return Login(MySQLSettings(user: "varve", password: password), greeting, isLocal: false)
  }
}
