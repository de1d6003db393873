import Foundation
import HTTPServer
import Runtime
import SyncProtocol
import TestKit
import Testing

@testable import SyncGateway

@Suite("Interop with Python's websockets and cbor2", .timeLimit(.minutes(10))) struct PythonClientTests {
  static let script = """
    import asyncio, sys, cbor2
    from websockets.asyncio.client import connect
    from websockets.exceptions import ConnectionClosed

    SPACE = "11111111-1111-1111-1111-111111111111"

    async def enter(port, token):
        ws = await connect("ws://127.0.0.1:" + port + "/api/v1/ws", subprotocols=["less-rpc-v1", "betterbase-rpc-v1"])
        assert ws.subprotocol == "betterbase-rpc-v1", ws.subprotocol
        await send(ws, {"type": 2, "method": "auth", "params": {"token": token}})
        return ws

    async def send(ws, frame):
        await ws.send(cbor2.dumps(frame, canonical=True))

    async def receive(ws):
        return cbor2.loads(await ws.recv())

    async def call(ws, method, params):
        await send(ws, {"type": 0, "id": method, "method": method, "params": params})
        chunks = []
        while True:
            frame = await receive(ws)
            if frame["type"] == 3 and frame["id"] == method:
                chunks.append(frame)
            if frame["type"] == 1 and frame["id"] == method:
                return frame.get("result"), frame.get("error"), chunks

    async def main(port, alice, bob):
        a, b = await enter(port, alice), await enter(port, bob)
        for ws in a, b:
            # Optional members as the client library writes them.
            spaces = [{"id": SPACE, "since": 0, "ucan": cbor2.undefined, "presence": cbor2.undefined}]
            result, _, _ = await call(ws, "subscribe", {"spaces": spaces})
            assert result == {"spaces": [{"id": SPACE, "cursor": 0, "epoch": 0, "key_generation": 0}]}, result
        change = {"id": "019400e8-7b5d-7000-8000-000000000001", "blob": b"\\1\\2\\3", "expected_cursor": 0}
        result, _, _ = await call(a, "push", {"space": SPACE, "changes": [change]})
        assert result == {"ok": True, "cursor": 1}, result
        told = await receive(b)
        record = {"id": change["id"], "blob": b"\\1\\2\\3", "cursor": 1}
        assert told == {"type": 2, "method": "sync", "params": {
            "space": SPACE, "prev": 0, "cursor": 1, "epoch": 0, "key_generation": 0, "records": [record]}}, told
        result, _, chunks = await call(b, "pull", {"spaces": [{"id": SPACE, "since": 3}]})
        assert result == {"_chunks": 3} and len(chunks) == 3, result
        await send(a, {"type": 2, "method": "presence.set", "params": {"space": SPACE, "data": b"here"}})
        told = await receive(b)
        assert told["method"] == "presence" and told["params"]["data"] == b"here", told
        peer = told["params"]["peer"]
        _, error, _ = await call(a, "nope", {})
        assert error == {"code": "method_not_found", "message": "unknown method: nope"}, error
        await (await a.ping())
        await a.close()
        told = await receive(b)
        assert told == {"type": 2, "method": "presence.leave", "params": {"space": SPACE, "peer": peer}}, told
        await b.send("text")
        try:
            await b.recv()
        except ConnectionClosed as end:
            print(end.rcvd.code, end.rcvd.reason)

    asyncio.run(main(*sys.argv[1:]))
    """

  @Test func servesPythonClient() async throws {
    try await RealtimeFixture.withServer { fixture in
      let arguments = [
        "\(fixture.server.address.port ?? 0)", try fixture.issuer.token(for: "alice"),
        try fixture.issuer.token(for: "bob"),
      ]
      let output = try await blocking {
        try InteropProgram.python(Self.script, arguments, input: "")
      }
      #expect(output == "4005 expected binary rpc frame\n")
    }
  }
}
