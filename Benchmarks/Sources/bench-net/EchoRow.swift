import Core
import Foundation
import Measure
import Runtime
import Synchronization
import TestKit
import WebSocket

/// A WebSocket row: CPU time per echoed message, compared with Python's most common server on its fastest event loop,
/// and with one that handles frames in C.
struct EchoRow {
  let name: String
  let peerName: String
  /// A Python program that echoes messages on the port in its arguments.
  let peerScript: String

  static let all = [
    EchoRow(
      name: "websocket-echo-websockets", peerName: "Python's websockets on uvloop",
      peerScript: """
        import asyncio, logging, sys, uvloop
        from websockets.asyncio.server import serve
        from websockets.exceptions import ConnectionClosedError
        async def echo(ws):
            try:
                async for message in ws:
                    await ws.send(message)
            except ConnectionClosedError:
                pass
        async def main():
            async with serve(echo, "127.0.0.1", int(sys.argv[1]), compression=None, backlog=4096) as server:
                await server.serve_forever()
        logging.disable()
        uvloop.run(main())
        """),
    EchoRow(
      name: "websocket-echo-picows", peerName: "Python's picows on uvloop",
      peerScript: """
        import asyncio, logging, sys, uvloop
        from picows import WSListener, WSMsgType, ws_create_server
        class Echo(WSListener):
            def on_ws_frame(self, transport, frame):
                if frame.msg_type == WSMsgType.CLOSE:
                    transport.send_close(frame.get_close_code())
                    transport.disconnect()
                else:
                    transport.send(frame.msg_type, frame.get_payload_as_memoryview())
        async def main():
            server = await ws_create_server(lambda request: Echo(), "127.0.0.1", int(sys.argv[1]), backlog=4096)
            await server.serve_forever()
        logging.disable()
        uvloop.run(main())
        """),
  ]

  func measure(_ ours: ServerProcess, seconds: Int) throws {
    let peer = try ServerProcess.python(peerScript, port: 18_088)
    defer { peer.stop() }
    var mine: [Double] = []
    var theirs: [Double] = []
    for _ in 0..<turns {
      mine.append(try cost(ours, seconds: seconds))
      theirs.append(try cost(peer, seconds: seconds))
    }
    Comparison(name, ours: mine, peer: theirs).report(peerName: peerName)
  }

  /// CPU nanoseconds of `server` per message with a thousand busy connections.
  private func cost(_ server: ServerProcess, seconds: Int) throws -> Double {
    let load = try EchoLoad(port: server.port)
    defer { load.stop() }
    // Warm up every connection.
    while try load.echoed() < 5 * EchoLoad.connections { usleep(10_000) }
    let time = try server.cpuNanoseconds()
    let count = try load.echoed()
    sleep(UInt32(seconds))
    let spent = try server.cpuNanoseconds() - time
    let echoed = try load.echoed() - count
    guard echoed > 0 else { throw BenchmarkFailure("nothing was echoed") }
    return Double(spent) / Double(echoed)
  }
}

/// State shared by all clients.
private final class EchoCount: Sendable {
  let connected = Atomic<Int>(0)
  let echoed = Atomic<Int>(0)
}

/// Load of the WebSocket rows: a process on core 1 with a thousand of our clients, each of which sends the next
/// message after the previous one was echoed. The process reports the number of echoes on request.
final class EchoLoad {
  static let connections = 1000
  static let messageBytes = 100

  private let process: Subprocess

  /// Returns once every client has received its first echo.
  init(port: Int) throws {
    let program = URL(fileURLWithPath: "/proc/self/exe").resolvingSymlinksInPath().path
    process = try .load([program, "echo-load", "\(port)"])
    // The process reports only after all clients have connected.
    while try echoed() < Self.connections { usleep(10_000) }
  }

  /// The number of echoes so far.
  func echoed() throws -> Int {
    try process.say("")
    let text = try process.next()
    guard let count = Int(text) else {
      throw BenchmarkFailure("unexpected output of the load process: \(text)")
    }
    return count
  }

  func stop() { process.kill(SIGTERM) }

  /// Runs in the load process.
  static func run(port: String) throws {
    guard let port = UInt16(port) else { throw BenchmarkFailure("invalid port \(port)") }
    let group = try EventLoopGroup(.init(loops: 1))
    let loop = group.loops[0]
    let count = EchoCount()
    loop.post { loop in
      for _ in 0..<connections {
        _ = loop.spawn {
          do {
            try await converse(with: port, on: loop, count)
            print("a connection ended")
          } catch {
            print("a connection failed: \(error)")
          }
          exit(1)
        }
      }
    }
    while count.connected.load(ordering: .relaxed) < connections { usleep(1000) }
    while readLine() != nil {
      print(count.echoed.load(ordering: .relaxed))
      fflush(nil)
    }
  }

  private static func converse(
    with port: UInt16, on loop: EventLoop, _ count: EchoCount
  ) async throws(WebSocketError) {
    let message = WebSocketMessage.binary(ByteBuffer(repeatElement(0x61, count: messageBytes)))
    let request = ClientHandshake.Request(authority: "127.0.0.1:\(port)", target: "/echo")
    var configuration = WebSocketConfiguration()
    configuration.timeouts.connect = .seconds(60)
    _ = try await WebSocketClient.connect(
      toHost: "127.0.0.1", port: port, request, on: loop, configuration: configuration
    ) { connection throws(WebSocketError) in
      count.connected.add(1, ordering: .relaxed)
      repeat {
        try await connection.send(message)
        guard try await connection.next() == message else { throw .closed }
        count.echoed.add(1, ordering: .relaxed)
      } while true
    }
  }
}
