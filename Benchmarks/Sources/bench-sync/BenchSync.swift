// Sync server. With a program as the first argument, it measures that program through its network API; --short takes
// less time. Then, in this process, it measures notifying 5,000 subscribers of a changed record, compared with
// sending the same frame to as many bare WebSockets, and the memory of an idle subscribed connection. The server runs
// on core 0 in this process, the clients on core 1 in their own. Results are CPU times of the server's event loop.

import CEchoPeer
import Core
import Foundation
import IdleClients
import Measure
import Runtime
import SyncProtocol

@main
struct BenchSync {
  static let subscribers = 5_000
  static let space = SpaceID(.domainNames)

  static func main() async throws {
    let arguments = Array(CommandLine.arguments.dropFirst())
    if arguments.first == "clients" { return try SubscriberClients.hold(arguments.dropFirst()) }
    try IdleClients.raiseDescriptorLimit()
    try Verification.run()
    if let program = arguments.first(where: { !$0.hasPrefix("-") }) {
      let isShort = arguments.contains("--short")
      let node = try ServedNode(program)
      try await ServedPushes(node: node, runs: isShort ? 1 : 5, seconds: isShort ? 1 : 3).run()
      await node.end()
    }
    try await broadcasts()
  }

  private static func broadcasts() async throws {
    print("")
    let server = try SubscribedServer()
    let clock = await server.loop.run {
      echo_bind_to(0)
      return echo_thread_clock()
    }

    // Warm up: the first connections allocate shared state.
    for path in ["/sync", "/bare"] { try connectClients(100, at: path, server).end() }
    var clients: [IdleClientsProcess] = []
    for (path, name) in [("/sync", "subscribed connection"), ("/bare", "bare WebSocket")] {
      let before = try IdleClientsProcess.residentBytes(of: getpid())
      clients.append(try connectClients(subscribers, at: path, server))
      await server.settle()
      let each = (try IdleClientsProcess.residentBytes(of: getpid()) - before) / subscribers
      print("a \(name) at rest: \(grouped(Double(each))) bytes")
    }
    for bytes in [100, 10_000] {
      var ours: [Double] = []
      var theirs: [Double] = []
      for _ in 0..<10 {
        ours.append(await cost(clock, server) { server.broadcast(bytes) })
        theirs.append(await cost(clock, server) { server.offer(bytes) })
      }
      // The first iterations grow buffers that are kept.
      Comparison(
        "\(subscribers) subscribers, \(bytes) bytes", ours: Array(ours.dropFirst()),
        peer: Array(theirs.dropFirst())
      )
      .report(peerName: "bare WebSockets")
    }
    for process in clients { process.end() }
    await server.stop()
  }

  /// CPU nanoseconds of the server's loop per subscriber.
  private static func cost(_ clock: clockid_t, _ server: SubscribedServer, _ notify: @Sendable () -> Void)
    async
    -> Double
  {
    let rounds = 10
    let before = echo_clock_nanoseconds(clock)
    for _ in 0..<rounds {
      notify()
      await server.settle()
    }
    return Double(echo_clock_nanoseconds(clock) - before) / Double(rounds * subscribers)
  }

  private static func connectClients(_ count: Int, at path: String, _ server: SubscribedServer) throws
    -> IdleClientsProcess
  {
    let program = URL(fileURLWithPath: "/proc/self/exe").resolvingSymlinksInPath().path
    let process = try IdleClientsProcess(
      "taskset", ["-c", "1", program, "clients", "\(count)", "\(server.port)", path])
    let held = try process.number()
    precondition(held == count, "only \(held) clients are connected")
    return process
  }
}
