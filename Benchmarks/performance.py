"""Measures each workload against its best peer, stores the run in performance.json, and renders the page and its chart from it.

`make bench` runs it, as root. The disk of TMPDIR is measured, and needs 20 GB.
"""

import argparse
import datetime
import json
import math
import os
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
from pathlib import Path

from System.harness import ROOT, VARVE, run

HERE = ROOT / "Benchmarks"
RESULTS, PAGE, CHART = HERE / "performance.json", ROOT / "docs/operating/performance.md", ROOT / "docs/images/performance.svg"

SETUP, FILE_SETUP = "run scripts/setup bench", "run scripts/setup file-peers"
KAFKA_HOME = os.environ.get("KAFKA_HOME", "KAFKA_HOME")
SQLITE_VERSION = [sys.executable, "-c", "import sqlite3; print(sqlite3.sqlite_version)"]
# The name of each peer on the page, a command whose output has its version, and how to get the peer.
PEERS = {
    "kafka": ("Apache Kafka", ["find", f"{KAFKA_HOME}/libs/", "-name", "kafka_*.jar", "-printf", "%f"], "set KAFKA_HOME"),
    "debezium": ("Debezium", ["find", ROOT / ".peers/java", "-name", "debezium-embedded-*", "-printf", "%f"], SETUP),
    "c": ("SQLite from C", SQLITE_VERSION, SETUP),
    "python": ("SQLite from Python", SQLITE_VERSION, SETUP),
    "postgres": ("PostgreSQL", ["pgbench", "--version"], SETUP),
    "datasette": ("Datasette", [sys.executable, "-m", "datasette", "--version"], SETUP),
    "weed-volume": ("SeaweedFS", [ROOT / ".venv/bin/weed", "version"], SETUP),
    "weed": ("SeaweedFS mount", [ROOT / ".peers/seaweedfs/bin/weed", "version"], SETUP),
    "moosefs": ("MooseFS", ["mfsmaster", "-v"], FILE_SETUP),
    "gluster": ("GlusterFS", ["glusterd", "--version"], FILE_SETUP),
}
FILE_PEERS = ["weed", "moosefs", "gluster"]
TOOLS = ["cc", "git", "java", "kcat", "nginx", "wrk", ROOT / ".peers/etcd/etcd", ROOT / ".peers/mysql-9/bin/mysqld"]

FILE_SIZES = "--tree=Sources/Platform --size=256 --calls=500 --turns=3"
# Each command runs if one of its peers takes part.
COMMANDS = [
    (FILE_PEERS, "files.py untar write read poke --peers={peers},varve,cluster,write-behind --dir={folder} " + FILE_SIZES),
    (["debezium"], "canal.py {varve} --rows=3000000"),
    (["c", "python"], "tables.py {varve} --only=build --events=1000000"),
    (["datasette"], "tables.py {varve} --only=reads --events=1000000"),
    (["postgres"], "tables.py {varve} --only=guard --only=orders --only=notified --only=replicated --events=1000000"),
    (["kafka"], "tables.py {varve} --only=gateways --events=1000"),
    (["weed-volume"], "volume.py {varve} write-1k-durable read-1k cutting --connections=16 --turns=3 --short"),
    (["kafka"], "kafka_apache.py --short --nodes 1 --partitions 1 1000 --megabytes=200"),
    (["kafka"], "kafka_apache.py --short --nodes 3 --partitions 1 --megabytes=100"),
]

# The sections of the page, with their remarks and workloads. A benchmark records a workload under its name here.
USES = {
    "Replay the log to rebuild state": (
        "The C program has its values ready, and only runs the same SQL, so it shows the limit of SQLite. The Python program "
        "consumes the same events. Debezium converts each row to JSON, while Varve stores batches of rows in a binary form.",
        {
            "tables replay c": ("Replay a million events", "events/s"),
            "tables replay python": ("Replay a million events, against a consumer", "events/s"),
            "capture": ("MySQL: capture a large transaction", "rows/s"),
        },
    ),
    "Use projections from other services": (
        "Varve syncs each Kafka write before acknowledging it. Apache Kafka does so only in the rows that say so, where its "
        "topic has `flush.messages=1`. Kafka's Java clients take much of the CPU time.",
        {
            "tables read": ("Tables: read a row by its key", "reads/s"),
            "tables notified": ("Tables: a write reaches 500 live queries", "ms"),
            "tables guard": ("Tables: guarded writes", "writes/s"),
            "tables orders": ("Tables: TPC-C's New-Order", "orders/s"),
            "kafka produce 1x1": ("Kafka: produce", "MB/s"),
            "kafka produce 1x1 synced": ("Kafka: produce, both sync", "MB/s"),
            "kafka consume 1x1": ("Kafka: consume", "MB/s"),
            "kafka p99 1x1000": ("Kafka: p99 latency, 1,000 partitions", "ms"),
        },
    ),
    "Run gateways behind a load balancer": (
        "On three nodes, guarded writes are compared with PostgreSQL and a synchronous standby. The gateways on Kafka write to "
        "Apache Kafka and to PostgreSQL, while the peer is PostgreSQL alone. They commit one Kafka transaction for all writes "
        "that wait for a partition, so their rate grows with the number of clients, but not with further gateways on the same "
        "machine. The latencies are measured at 2 MB/s. If Apache Kafka cannot sync that much, its latency shows a queue.",
        {
            "tables guard replicated": ("Tables: guarded writes, three nodes", "writes/s"),
            "tables guard gateways": ("Tables: guarded writes, two gateways on Kafka", "writes/s"),
            "kafka produce 3x1": ("Kafka: produce, three nodes", "MB/s"),
            "kafka produce 3x1 synced": ("Kafka: produce, three nodes, both sync", "MB/s"),
            "kafka p99 3x1": ("Kafka: p99 latency, three nodes", "ms"),
            "kafka p99 3x1 synced": ("Kafka: p99 latency, three nodes, both sync", "ms"),
        },
    ),
    "Store volumes and files": (
        "Files are compared with the fastest of SeaweedFS, MooseFS and GlusterFS. Varve and GlusterFS store 4+2 chunks, MooseFS "
        "stores three copies, and SeaweedFS stores one copy. Where both sync, MooseFS has `HDD_FSYNC_BEFORE_CLOSE`, and a sync "
        "of the disk follows SeaweedFS's erasure coding. In the other rows of files and erasure coding, these two do not sync.",
        {
            "volume write-1k-durable": ("Volumes: write 1 KiB with fsync", "writes/s"),
            "volume read-1k": ("Volumes: read 1 KiB", "reads/s"),
            "volume cutting": ("Volumes: erasure-code a volume", "MiB/s"),
            "volume cutting synced": ("Volumes: erasure-code a volume, both sync", "MiB/s"),
            "files varve untar": ("Files: untar", "files/s"),
            "files varve write": ("Files: large write", "MiB/s"),
            "files cluster untar": ("Files: untar, three nodes", "files/s"),
            "files cluster untar synced": ("Files: untar, three nodes, both sync", "files/s"),
            "files write-behind untar": ("Files: untar, three nodes, with write_behind", "files/s"),
            "files cluster write": ("Files: large write, three nodes", "MiB/s"),
            "files cluster read": ("Files: large read, three nodes", "MiB/s"),
            "files cluster poke": ("Files: 4 KiB with fsync, three nodes", "writes/s"),
            "files cluster poke synced": ("Files: 4 KiB with fsync, three nodes, both sync", "writes/s"),
        },
    ),
}
WORKLOADS = {name: workload for _, workloads in USES.values() for name, workload in workloads.items()}

TEMPLATE = """<!-- `make bench` generates this page. Edit Benchmarks/performance.py instead. -->

# Performance

This page compares Varve with programs that you could use for the same work. All figures come from one run, and the workloads that
Varve loses are included.

{results}

## Repeat the run

[Benchmarks](../internals/benchmarks.md) describes each workload. Run these commands as root in the source tree, on an idle
machine. They take about 40 minutes after the build.

```sh
# On a machine with a release of Apache Kafka in /opt/kafka
scripts/setup bench file-peers
KAFKA_HOME=/opt/kafka make bench
```

To profile a node, use `perf record -g -p PID`. Varve has no built-in profiler, and `varve volume` ignores
SeaweedFS's pprof flags.
"""


# Measuring


def version(command):
    """The last version number in the first line of the command's output, or None if the command fails."""
    if not shutil.which(command[0]):
        return None
    done = run(command, code=None)
    numbers = re.findall(r"\d+(?:\.\d+)+", done.stdout.partition("\n")[0])
    return numbers[-1] if numbers and done.returncode == 0 else None


def file_system():
    return run(["findmnt", "--noheadings", "--output=FSTYPE", "--target", tempfile.gettempdir()]).stdout.split()[-1]


def machine():
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE") / 2**30
    system = re.search(r'PRETTY_NAME="(.*)"', Path("/etc/os-release").read_text())[1]
    cores = f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else os.uname().machine})"
    return f"{cores}, {memory:.0f} GiB of memory, {file_system()} and {system}"


def check_requirements(versions):
    problems = [
        f"{PEERS[peer][0]} is missing: {PEERS[peer][2]}, or pass --without={peer}" for peer in versions if not versions[peer]
    ]
    problems += [f"{tool} is missing: {SETUP}" for tool in TOOLS if not shutil.which(tool)]
    if not VARVE.exists():
        problems.append(f"{VARVE} is missing")
    if versions.keys() & FILE_PEERS and (os.geteuid() != 0 or not os.path.exists("/dev/fuse")):
        problems.append("the workloads with files need root and /dev/fuse")
    if file_system() == "tmpfs":
        problems.append(f"{tempfile.gettempdir()} is in memory: set TMPDIR to a folder on a disk")
    if problems:
        sys.exit("\n".join(f"bench: {problem}" for problem in [*problems, "nothing was measured"]))


def measure(without):
    versions = {peer: version(command) for peer, (_, command, _) in PEERS.items() if peer not in without}
    check_requirements(versions)
    results = {"date": str(datetime.date.today()), "version": version([VARVE, "--version"]), "machine": machine()}
    with tempfile.NamedTemporaryFile("r") as figures:
        for peers, command in COMMANDS:
            if present := [peer for peer in peers if peer in versions]:
                present += ["moosefs-sync"] if "moosefs" in present else []
                words = [
                    word.format(varve=VARVE, peers=",".join(present), folder=tempfile.gettempdir()) for word in command.split()
                ]
                print(f"\n== {datetime.datetime.now():%H:%M:%S}", *words, flush=True)
                os.sync()
                if subprocess.run(
                    [sys.executable, *words], cwd=HERE, env=os.environ | {"BENCHMARK_FIGURES": figures.name}
                ).returncode:
                    sys.exit(f"bench: {words[0]} has failed, so the page is unchanged")
        recorded = {row.pop("name"): row for row in map(json.loads, figures)}
    if not without and (missing := WORKLOADS.keys() - recorded.keys()):
        sys.exit(f"bench: no benchmark has recorded {', '.join(sorted(missing))}, so the page is unchanged")
    return results | {"peers": versions, "workloads": {name: recorded[name] for name in WORKLOADS if name in recorded}}


# Rendering


def comparisons(results, workloads=WORKLOADS):
    """The title, unit, Varve's figure, best peer, its figure, and ratio of each workload. A ratio above 1 is a win."""
    for name, (title, unit) in workloads.items():
        if not (row := results.get("workloads", {}).get(name)):
            continue
        is_time = unit == "ms"
        peer = (min if is_time else max)(row["peers"], key=row["peers"].get)
        ours, theirs = row["varve"], row["peers"][peer]
        yield title, unit, ours, PEERS[peer][0], theirs, theirs / ours if is_time else ours / theirs


def rounded(value, digits=3):
    return f"{float(f'{value:.{digits}g}'):,.10g}"


def render_page(results):
    if not results:
        return TEMPLATE.format(results="No run is recorded yet.")
    peers = ", ".join(f"{PEERS[peer][0]} {number}" for peer, number in results["peers"].items())
    facts = f"Varve {results['version']} was measured on {results['date']}, on a machine with {results['machine']}. "
    facts += f"The peers were {peers}."
    absent = [name for peer, (name, _, _) in PEERS.items() if peer not in results["peers"]]
    absent += [f'"{title}"' for name, (title, _) in WORKLOADS.items() if name not in results["workloads"]]
    if absent:
        facts += f" **Not measured:** {', '.join(absent)}."
    parts = [
        textwrap.fill(facts, 130, break_on_hyphens=False),
        "![The ratios of the tables below, on a logarithmic scale](../images/performance.svg)",
        "A ratio above 1 means that Varve is faster. All servers and their clients share one machine, even where a workload has\n"
        "three nodes. The ratios therefore say more than the absolute figures, and a ratio near 1 is a tie.",
    ]
    for use, (remarks, workloads) in USES.items():
        table = ["| Workload | Unit | Varve | Best peer | Peer's figure | Ratio |", "| --- | --- | ---: | --- | ---: | ---: |"]
        for title, unit, ours, peer, theirs, ratio in comparisons(results, workloads):
            table.append(f"| {title} | {unit} | {rounded(ours)} | {peer} | {rounded(theirs)} | {rounded(ratio, 2)} |")
        parts += [f"## {use}", "\n".join(table), textwrap.fill(remarks, 130, break_on_hyphens=False)]
    return TEMPLATE.format(results="\n\n".join(parts))


def render_chart(results):
    rows, top, step, left, right = list(comparisons(results)), 44, 24, 350, 620
    bottom = top + step * len(rows)
    powers = [math.log10(row[-1]) for row in rows]
    # The margins leave space for the labels of the bars.
    low, high = min([-1, *powers]) - 0.1, max([1, *powers]) + 0.1

    def position(power):
        return round(left + (right - left) * (power - low) / (high - low))

    def text(x, y, words, anchor="start"):
        return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{words}</text>'

    middle, shapes = position(0), []
    for power in range(math.ceil(low), math.floor(high) + 1):
        shapes.append(f'<path d="M{position(power)} {top - 6}V{bottom}" stroke="{"#ddd" if power else "#222"}"/>')
        shapes.append(text(position(power), bottom + 18, f"{rounded(10**power)}×", "middle"))
    shapes += [text(middle - 8, 26, "← Varve is slower", "end"), text(middle + 8, 26, "Varve is faster →")]
    for number, ((title, _, _, peer, _, ratio), power) in enumerate(zip(rows, powers)):
        y, end, color = top + step * number, position(power), "#2b6cb0" if ratio >= 1 else "#dd6b20"
        shapes.append(f'<rect x="{min(middle, end)}" y="{y}" width="{max(1, abs(end - middle))}" height="16" fill="{color}"/>')
        shapes += [text(12, y + 13, title), text(max(middle, end) + 6, y + 13, f"{rounded(ratio, 2)}× {peer}")]
    size = f'width="800" height="{bottom + 32}"'
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 800 {bottom + 32}" font-family="sans-serif" font-size="13">'
    )
    return "\n".join(
        [head, f'<rect {size} fill="white"/>', *(shapes if rows else [text(12, 42, "No run is recorded yet.")]), "</svg>\n"]
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--without", choices=PEERS, action="append", default=[], help="list this peer as not measured")
    parser.add_argument("--render", action="store_true", help="render the stored run again, without measuring")
    options = parser.parse_args()
    if not options.render:
        RESULTS.write_text(json.dumps(measure(options.without), indent=2) + "\n")
    results = json.loads(RESULTS.read_text())
    PAGE.write_text(render_page(results))
    CHART.write_text(render_chart(results))
    print(f"bench: wrote {PAGE.relative_to(ROOT)} and {CHART.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
