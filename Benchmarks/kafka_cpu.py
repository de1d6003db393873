"""The CPU time that the Kafka port takes for each MB of records of 1 KiB, with librdkafka's default batches.

`make bench-kafka` runs it. Given several programs, it measures them in turns and compares each with the first.
"""

import argparse
import base64
import os
import pathlib
import statistics
import subprocess
import tempfile

from System.harness import Node, free_port, run
from System.harness.process import kill_processes

RECORD_BYTES = 1024


class Broker(Node):
    def __init__(self, folder, command):
        self.address, self.figures = f"127.0.0.1:{free_port()}", {"produce": [], "consume": []}
        program, *options = command.split()
        super().__init__(folder, {"kafka.listen": self.address}, options, program)

    def measure(self, name, megabytes, *arguments):
        before = self.cpu_nanoseconds("")
        run(["kcat", "-b", self.address, "-q", *arguments], stdout=subprocess.DEVNULL, seconds=600)
        self.figures[name].append((self.cpu_nanoseconds("") - before) / 1e6 / megabytes)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", help="each may be followed by options, in the same argument")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--megabytes", type=int, default=300)
    parser.add_argument("--dir", help="a folder on the disk to measure")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        folder, count = pathlib.Path(name), options.megabytes * 10**6 // RECORD_BYTES
        (folder / "records").write_bytes((base64.b64encode(os.urandom(RECORD_BYTES * 3 // 4)) + b"\n") * count)
        try:
            brokers = [Broker(folder / str(number), program).start() for number, program in enumerate(options.programs)]
            for turn in range(options.turns):
                for broker in brokers:
                    topic = ["-t", f"turn-{turn}"]
                    broker.measure(
                        "produce", options.megabytes, "-P", *topic, "-Xenable.idempotence=true", "-l", folder / "records"
                    )
                    broker.measure("consume", options.megabytes, "-C", *topic, "-c", count, "-f", "")
        finally:
            kill_processes()
    for kind in ("produce", "consume"):
        medians = [statistics.median(broker.figures[kind]) for broker in brokers]
        for program, median in zip(options.programs, medians):
            print(f"{kind} {median:6.2f} ms/MB {median / medians[0]:6.2f}x  {program}")


if __name__ == "__main__":
    main()
