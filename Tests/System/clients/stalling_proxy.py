"""Passes connections on to a port until clients have sent so many bytes, and then nothing until the file `go-on` exists.

Usage: stalling_proxy.py PORT TARGET BYTES
"""

import asyncio
import os
import sys

port, target, limit = map(int, sys.argv[1:])
passed = 0


async def pump(reader, writer, from_client):
    global passed
    try:
        while data := await reader.read(1 << 16):
            if from_client:
                if passed <= limit < passed + len(data):
                    print("stalled", flush=True)
                passed += len(data)
            while passed > limit and not os.path.exists("go-on"):
                await asyncio.sleep(0.05)
            writer.write(data)
            await writer.drain()
    except ConnectionError:
        pass
    finally:
        writer.close()


async def serve(reader, writer):
    try:
        there_reader, there_writer = await asyncio.open_connection("127.0.0.1", target)
    except ConnectionError:
        return writer.close()
    await asyncio.gather(pump(reader, there_writer, True), pump(there_reader, writer, False))


async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", port)
    print("listening", flush=True)
    await server.serve_forever()


asyncio.run(main())
