"""A py-libp2p host for LibP2PTests. It prints its peer ID and port, then a line of JSON for each command that it reads."""

import hashlib
import json
import random
import sys

import trio
from libp2p import new_host
from libp2p.crypto import ed25519, secp256k1
from libp2p.host.ping import PingService
from libp2p.identity.identify.identify import parse_identify_response
from libp2p.network.stream.exceptions import StreamEOF
from libp2p.peer.id import ID
from libp2p.peer.peerinfo import info_from_p2p_addr
from multiaddr import Multiaddr

ECHO = "/test/echo/1"
PIECE_BYTES = 1 << 16


async def pieces(stream):
    try:
        while piece := await stream.read(PIECE_BYTES):
            yield piece
    except StreamEOF:
        return


async def serve_echo(stream):
    async for piece in pieces(stream):
        await stream.write(piece)
    await stream.close()


async def dial(host, peer, port):
    await host.connect(info_from_p2p_addr(Multiaddr(f"/ip4/127.0.0.1/tcp/{port}/p2p/{peer}")))
    return "connected"


async def ping(host, peer, count):
    return len(await PingService(host).ping(peer, int(count)))


async def identify(host, peer):
    stream = await host.new_stream(peer, ["/ipfs/id/1.0.0"])
    message = parse_identify_response(b"".join([piece async for piece in pieces(stream)]))
    listening = [str(Multiaddr(address)) for address in message.listen_addrs]
    observed = Multiaddr(message.observed_addr).value_for_protocol("ip4")
    return [message.agent_version, *listening, observed, *message.protocols]


async def echo(host, peer, count):
    """Proposes an unknown protocol first, as a newer release would."""
    stream = await host.new_stream(peer, ["/test/echo/2", ECHO])
    sent, received = random.randbytes(int(count)), hashlib.sha256()

    async def send():
        await stream.write(sent)
        await stream.close_write()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send)
        async for piece in pieces(stream):
            received.update(piece)
    return received.digest() == hashlib.sha256(sent).digest()


async def main(key_type, seed):
    host = new_host(key_pair={"ed25519": ed25519, "secp256k1": secp256k1}[key_type].create_new_key_pair(bytes.fromhex(seed)))
    host.set_stream_handler(ECHO, serve_echo)
    async with host.run([Multiaddr("/ip4/127.0.0.1/tcp/0")]):
        print(host.get_id(), host.get_addrs()[0].value_for_protocol("tcp"), flush=True)
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            name, peer, *arguments = line.split()
            try:
                command = {"dial": dial, "ping": ping, "identify": identify, "echo": echo}[name]
                result = await command(host, ID.from_base58(peer), *arguments)
            except Exception as error:
                result = f"failed: {error!r}"
            print(json.dumps(result), flush=True)


trio.run(main, *sys.argv[1:])
