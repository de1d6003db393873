import Foundation
import IdleClients

/// An idle connection row: memory per connection, compared with nginx. Clients connect, send one request each and
/// stay connected; the server's memory is measured before and after.
struct IdleRow {
  let name: String
  let manner: IdleClientProtocol
  let connections: Int

  static let all = [
    IdleRow(name: "idle-plain", manner: .plain, connections: 10_000),
    IdleRow(name: "idle-tls", manner: .tls, connections: 4_000),
    IdleRow(name: "idle-http2", manner: .http2, connections: 10_000),
  ]

  func measure(_ servers: Servers) throws {
    // Use new servers: memory freed by earlier rows would be reused and not counted.
    servers.stop()
    let mine = try bytes(try servers.ours(), servers)
    let theirs = try bytes(try servers.nginx(), servers)
    servers.stop()
    print("\(name): \(mine) bytes a connection  vs  \(theirs) bytes (nginx)")
  }

  private func bytes(_ server: ServerProcess, _ servers: Servers) throws -> Int {
    // Warm up: the first connections allocate shared state.
    try connectClients(100, at: server, servers).end()
    let before = try server.residentBytes()
    let clients = try connectClients(connections, at: server, servers)
    defer { clients.end() }
    let held = try clients.number()
    // Wait until the servers consider all connections idle.
    sleep(2)
    if held < connections { print("  no more than \(held) descriptors are allowed here") }
    return (try server.residentBytes() - before) / held
  }

  private func connectClients(_ count: Int, at server: ServerProcess, _ servers: Servers) throws
    -> IdleClientsProcess
  {
    let port =
      switch manner {
      case .plain: server.port
      case .tls: server.tlsPort
      case .http2: server.http2Port
      }
    return try IdleClientsProcess(
      "taskset",
      [
        "-c", "1", URL(fileURLWithPath: "/proc/self/exe").resolvingSymlinksInPath().path, "clients",
        "\(count)", "\(port)", manner.rawValue, servers.folder.certificate,
      ])
  }

  /// Runs in the client process.
  static func holdClients(_ arguments: [String]) async throws {
    guard let count = Int(arguments[0]), let port = UInt16(arguments[1]),
      let manner = IdleClientProtocol(rawValue: arguments[2])
    else { throw BenchmarkFailure("invalid client arguments: \(arguments)") }
    try await IdleClients.hold(count, port: port, manner: manner, authority: arguments[3])
  }
}
