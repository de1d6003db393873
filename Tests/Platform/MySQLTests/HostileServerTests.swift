import Foundation
import Runtime
import TestKit
import Testing

@testable import MySQL

@Suite("Hostile MySQL servers") struct HostileServerTests {
  /// Each connection gets the next response. `*` repeats the last part without an end.
  private static let script = #"""
    import socket, sys

    listener = socket.create_server(("127.0.0.1", 0))
    print(listener.getsockname()[1], flush=True)
    for line in sys.stdin:
        connection, _ = listener.accept()
        with connection:
            response, is_endless = bytes.fromhex(line.strip(" *\n")), "*" in line
            try:
                connection.sendall(response)
                while is_endless:
                    connection.sendall(b"\x00" * 65536)
                connection.shutdown(socket.SHUT_WR)
                while connection.recv(65536):
                    pass
            except OSError:
                pass
    """#

  private static func packet(_ number: Int, _ payload: [UInt8]) -> String {
    ([UInt8(payload.count & 255), UInt8(payload.count >> 8), 0, UInt8(number)] + payload)
      .map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
  }

  /// A greeting that is valid up to the name of the authentication method.
  private static let greeting: [UInt8] =
    [10] + Array("8.0.0".utf8) + [0, 1, 0, 0, 0] + Array("12345678".utf8) + [
      0, 0xff, 0xf7, 45, 2, 0, 0xff, 0xdf, 21,
    ]
    + [UInt8](repeating: 0, count: 10) + Array("123456789012".utf8) + [0]

  /// A login that succeeds, and the packets in response to a query.
  private static func result(_ packets: [UInt8]...) -> String {
    packet(0, greeting + Array("mysql_native_password\0".utf8)) + packet(2, [0, 0, 0, 0, 0, 0, 0])
      + packets.enumerated().map { packet($0 + 1, $1) }.joined()
  }

  private static let end: [UInt8] = [0xfe, 0, 0, 0, 0]
  private static let column: [UInt8] = [0, 0, 0, 0, 1, 0x61]

  static let cases: [(name: String, response: String, error: String)] = [
    ("nothing", "", "network"), ("a length without its bytes", "ffff0f00", "network"),
    ("a length above the limit", "ffffff00*", "the server sent a packet of more than"),
    ("an endless greeting", "ffff0f00*", "version 0"), ("a wrong number", packet(5, [10]), "malformed"),
    ("an empty packet", packet(0, []), "malformed"),
    ("a text without its end", packet(0, [10, 56, 46, 48]), "malformed"),
    ("an unknown version", packet(0, [9, 0, 0, 0]), "version 9"),
    ("half a greeting", packet(0, Array(greeting.prefix(20))), "malformed"),
    ("an unknown method", packet(0, greeting + Array("secret_handshake\0".utf8)), "network"),
    (
      "an endless response to the login",
      packet(0, greeting + Array("mysql_native_password\0".utf8)) + "ffffff02*",
      "the server sent a packet of more than"
    ),
    ("refused", packet(0, [0xff, 0x10, 0x04] + Array("Too many connections".utf8)), "error 1040"),
    ("no columns", result([0], end, [], end), "a result with 0 columns"),
    ("2^62 columns", result([254, 0, 0, 0, 0, 0, 0, 0, 0x40]), "a result with 4611686018427387904 columns"),
    ("fewer columns than requested", result([1], column, end, [1, 0x31], end), "1 columns in response"),
    (
      "a long name", result([1], [0, 0, 0, 0, 252, 0, 8] + [UInt8](repeating: 0x61, count: 2048)),
      "a name of 2048 bytes"
    ),
    (
      "a value of 2^62 bytes", result([1], column, end, [254, 0, 0, 0, 0, 0, 0, 0, 0x40], end),
      "ends too early"
    ),
  ]

  @Test func failsWithErrors() async throws {
    let input = Self.cases.map(\.response).joined(separator: "\n") + "\n"
    let folder = try TemporaryFolder()
    try Data(Self.script.utf8).write(to: folder.url("server.py"))
    try Data(input.utf8).write(to: folder.url("responses"))
    let server = try Subprocess(
      "sh", ["-c", "exec python3 \(folder.path("server.py")) <\(folder.path("responses"))"])
    let port = try #require(UInt16(try server.next()))
    let group = try EventLoopGroup()
    let loop = group.next()
    for item in Self.cases {
      let outcome = await loop.run { () async -> String in
        var settings = MySQLSettings(port: port, user: "root")
        settings.connectTimeout = .seconds(20)
        do throws(MySQLError) {
          var connection = try await MySQLConnection(settings, on: loop)
          _ = try await connection.variables(["log_bin"])
          return "connected"
        } catch {
          return "\(error)"
        }
      }
      #expect(outcome != "connected", "\(item.name)")
      #expect(
        outcome.contains(item.error) || item.error == "network" && !outcome.contains("malformed"),
        "\(item.name): \(outcome)")
    }
    await group.shutdown()
  }
}
