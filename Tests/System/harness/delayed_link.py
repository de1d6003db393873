"""delayed_link.py SECONDS ONE OTHER: creates two network interfaces, and passes frames between them after a delay.

It takes the place of netem, which not every kernel has.
"""

import collections
import contextlib
import fcntl
import os
import select
import struct
import sys
import time

TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0002, 0x1000
# Further frames wait in the queue of their interface.
FRAMES_MAXIMUM = 1000


def create_interface(name):
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return descriptor


def forward(delay, one, other):
    print("link ready", flush=True)
    targets, frames = {one: other, other: one}, collections.deque()
    while True:
        timeout = max(0, frames[0][0] - time.monotonic()) if frames else None
        for source in select.select(targets if len(frames) < FRAMES_MAXIMUM else [], [], [], timeout)[0]:
            frames.append((time.monotonic() + delay, targets[source], os.read(source, 1 << 16)))
        while frames and frames[0][0] <= time.monotonic():
            _, target, frame = frames.popleft()
            # An interface refuses frames until it is up.
            with contextlib.suppress(OSError):
                os.write(target, frame)


if __name__ == "__main__":
    # On a busy machine, waiting for a core would take longer than the delay.
    with contextlib.suppress(PermissionError):
        os.nice(-20)
    forward(float(sys.argv[1]), *map(create_interface, sys.argv[2:]))
