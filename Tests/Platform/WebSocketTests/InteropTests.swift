import Core
import Foundation
import Runtime
import TLS
import TestKit
import Testing

@testable import WebSocket
@testable import websocket_probe

@Suite("Interop with Python's websockets") struct PythonInteropTests {
  static let client = """
    import asyncio, ssl, sys, websockets
    from websockets.asyncio.client import connect
    from websockets.extensions.permessage_deflate import ClientPerMessageDeflateFactory as Deflate

    async def main(port, authority):
        scheme, context = "ws", None
        if authority:
            scheme, context = "wss", ssl.create_default_context(cafile=authority)
        for extensions in ([], [Deflate()]):
            async with connect(scheme + "://127.0.0.1:" + port, ssl=context, extensions=extensions,
                               compression=None, subprotocols=["b", "a"], max_size=None) as ws:
                assert ws.subprotocol == "a", ws.subprotocol
                assert not ws.protocol.extensions, ws.protocol.extensions
                for size in (0, 1, 125, 126, 1000, 65535, 65536, 500000):
                    text = ("wörds of %d " % size * size)[:size]
                    for message in (text, text.encode(), b"\\0" * size):
                        await ws.send(message)
                        assert await ws.recv() == message
                await ws.send(["frag", "ment", "ed"])
                assert await ws.recv() == "fragmented"
                await asyncio.gather(*[ws.send("m%d" % n) for n in range(500)])
                for n in range(500):
                    assert await ws.recv() == "m%d" % n
                await (await ws.ping(b"are you there"))
                await ws.close(4000, "done")
            assert ws.protocol.close_rcvd.code == 4000, ws.protocol.close_rcvd
        print("ok")

    asyncio.run(main(*sys.argv[1:]))
    """

  @Test(arguments: [false, true]) func pythonClient(isSecure: Bool) async throws {
    let script = Self.client
    let certificate = isSecure ? try TestCertificate() : nil
    let context = certificate?.server
    let authority = certificate?.path ?? ""
    try await withServer(
      loops: 1,
      {
        $0.handshake.subprotocols = ["a", "b"]
        $0.tls = context
      }
    ) { loop, address, _, closeStatuses in
      let port = "\(address.port ?? 0)"
      let printed = try await blocking {
        try InteropProgram.python(script, [port, authority], input: "")
      }
      #expect(printed == "ok\n")
      let all = try await closeStatuses.wait(for: 2)
      #expect(all.allSatisfy { $0.isClean && $0.code.rawValue == 4000 && $0.reason == "done" }, "\(all)")
    }
    // Keeps the certificate's file for Python.
    withExtendedLifetime(certificate) {}
  }

  /// A server that writes its port to a file and runs until its input ends.
  static let server = """
    import asyncio, ssl, sys, websockets
    from websockets.asyncio.server import serve

    async def echo(ws):
        try:
            async for message in ws:
                if message == "leave":
                    await ws.close(1001, "leaving")
                    return
                await ws.send(message)
        except websockets.ConnectionClosed:
            pass

    async def main():
        context = None
        if len(sys.argv) > 2:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*sys.argv[2:])
        async with serve(echo, "127.0.0.1", 0, ssl=context, subprotocols=["x"], max_size=None) as server:
            with open(sys.argv[1], "w") as file:
                file.write("%d\\n" % server.sockets[0].getsockname()[1])
            await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)

    asyncio.run(main())
    """

  @Test(arguments: [false, true]) func pythonServer(isSecure: Bool) async throws {
    let python = Repository.root.appendingPathComponent(".venv/bin/python")
    let folder = try TemporaryFolder()
    let file = folder.url("port")
    let certificate = isSecure ? try TestCertificate() : nil
    let client = certificate?.client
    let process = try Subprocess(
      python.path, ["-c", Self.server, file.path] + (certificate.map { [$0.path, $0.keyPath] } ?? []))
    defer { process.kill() }
    var port: UInt16?
    try await waitUntil {
      guard process.isRunning else {
        throw TestFailure("the server ended early: see scripts/dependencies.txt")
      }
      let text = (try? String(contentsOf: file, encoding: .utf8)) ?? ""
      if text.hasSuffix("\n") { port = UInt16(text.dropLast()) }
      return port != nil
    }
    let found = try #require(port)
    try await withLoops { group in
      let loop = group.next()
      try await loop.run { () async throws in try await Self.exchangeMessages(to: found, on: loop, client) }
    }
  }

  private static func exchangeMessages(
    to port: UInt16, on loop: EventLoop, _ tls: TLSClientContext?
  ) async throws {
    let closeStatus = try await connect(
      to: .ip(.loopbackV4, port: port), on: loop, tls: tls,
      { $0.subprotocols = ["y", "x"] }
    ) { connection throws(WebSocketError) in
      #expect(connection.negotiated.subprotocol == "x")
      for size in [0, 1, 125, 126, 65_535, 65_536, 500_000] {
        let text = String(repeating: "ä", count: size / 2) + String(repeating: "b", count: size % 2)
        try await connection.send(.text(text))
        #expect(try await connection.next() == .text(text))
        let bytes = ByteBuffer((0..<size).map { UInt8(truncatingIfNeeded: $0 % 251) })
        try await connection.send(.binary(bytes))
        #expect(try await connection.next() == .binary(bytes))
      }
      #expect(connection.socket.ping(ByteBuffer("there?")))
      try await connection.send(.text("leave"))
      #expect(try await connection.next() == nil)
    }
    #expect(
      closeStatus == WebSocketCloseStatus(code: .goingAway, reason: "leaving", isClean: true, error: nil))
  }

}
