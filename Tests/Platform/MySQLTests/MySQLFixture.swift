import CBOR
import Core
import Runtime
import TestKit

@testable import MySQL

/// One server of each version, started at its first use and shared by the tests of this target.
enum SharedServer {
  private static let servers = LockedValue<[MySQLServer.Version: MySQLServer]>([:])

  static func of(_ version: MySQLServer.Version) throws -> MySQLServer {
    // Starting under the lock: two tests must not start the same version.
    try servers.withLock { servers in
      if let server = servers[version] { return server }
      let server = try MySQLServer(version)
      servers[version] = server
      return server
    }
  }
}

extension MySQLServer {
  var settings: MySQLSettings { MySQLSettings(port: port, user: "root") }

  /// Connects on a new event loop.
  func connected<Output: Sendable>(
    _ settings: MySQLSettings? = nil,
    _ body: @escaping @Sendable (inout MySQLConnection) async throws -> Output
  ) async throws -> Output {
    let settings = settings ?? self.settings
    let group = try EventLoopGroup()
    let loop = group.next()
    do {
      let output = try await loop.run { () async throws -> Output in
        var connection = try await MySQLConnection(settings, on: loop)
        let output = try await body(&connection)
        await connection.quit()
        return output
      }
      await group.shutdown()
      return output
    } catch {
      await group.shutdown()
      throw error
    }
  }
}
