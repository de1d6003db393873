"""Runs real programs in a mounted directory and checks what they leave behind.

Usage, in the root of the repository: python3 -m Tests.System.mount.programs DIRECTORY [PROGRAM ...]

Each program works in a new folder of DIRECTORY, which is removed when all is well. What it is compared with, and what it reports
as committed, lies in the system's temporary folder. PostgreSQL runs as the user `postgres` if this program runs as root; the
directory must let other users in.
"""

import argparse
import os
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
import traceback

from ..harness import PATIENCE, run
from . import databases, trees


class Turn:
    """One program's turn: a folder in the mounted directory, one outside it, how long to go on, and the seed."""

    def __init__(self, directory, options):
        self.folder = pathlib.Path(directory)
        self.outside = pathlib.Path(tempfile.mkdtemp(prefix="mount-workload-"))
        self.is_short, self.seconds = options.short, options.seconds or (3 if options.short else 20)
        self.rng = random.Random(options.seed)

    def run(self, *command, **options):
        """Returns all that a command prints. At full length, a single command may take minutes."""
        return run(command, seconds=self.seconds + 10 * PATIENCE, stderr=subprocess.STDOUT, errors="replace", **options).stdout


def dbench(turn):
    """The operations of a file server's clients, from a trace."""
    text = turn.run("dbench", "-D", turn.folder, "-t", int(turn.seconds), 4)
    assert "Throughput" in text, f"no throughput in what dbench printed:\n{text[-2000:]}"
    return text[text.rindex("Throughput") :].splitlines()[0]


def fio(turn):
    """Random writes whose blocks carry checksums, which are read back."""
    size = "2m" if turn.is_short else "256m"
    jobs = {
        "writes": ["--rw=randwrite", "--bs=4k", "--ioengine=psync", "--fsync=64"],
        "sizes": ["--rw=randwrite", "--bsrange=512-128k", "--ioengine=psync"],
        "mapped": ["--rw=randwrite", "--bs=4k", "--ioengine=mmap"],
        "sequential": ["--rw=write", "--bs=1m", "--ioengine=psync", "--end_fsync=1"],
    }
    for name, arguments in jobs.items():
        turn.run(
            "fio",
            f"--name={name}",
            f"--directory={turn.folder}",
            f"--size={size}",
            "--verify=crc32c",
            "--verify_fatal=1",
            "--do_verify=1",
            f"--randseed={turn.rng.getrandbits(30)}",
            *arguments,
            cwd=turn.outside,
        )
    return f"{len(jobs)} files of {size}"


STRESSORS = """
    access chdir chmod chown copy-file dentry dir dirdeep dirmany fallocate fcntl fiemap filename flock fpunch fstat getdent hdd
    iomix link locka lockf lockofd mmap msync open readahead rename revio seek symlink sync-file touch utime xattr
""".split()


def stress_ng(turn):
    """Stressors of files, all at once, that verify what they do."""
    small = [f"--{name}-bytes=16m" for name in ("hdd", "fallocate", "iomix", "sync-file", "readahead", "mmap")]
    small += ["--copy-file-bytes=128m", "--seek-size=16m", "--mmap-file", "--dirdeep-inodes=1000", "--dentries=200"]
    stressors = [word for name in STRESSORS for word in (f"--{name}", "1")]
    command = ["stress-ng", "--temp-path", turn.folder, "--timeout", f"{int(turn.seconds)}s", "--verify", *small, *stressors]
    result = run(command, code=None, seconds=turn.seconds + 10 * PATIENCE, stderr=subprocess.STDOUT, errors="replace")
    text = result.stdout
    # Exit code 3 means that a stressor lacked a resource. With 2, the output names the one that failed.
    if result.returncode not in (0, 2, 3) or " successful run completed" not in text or "fail:" in text:
        raise AssertionError("\n".join(dict.fromkeys(line for line in text.splitlines() if "info:" not in line)) or text)
    return f"{len(STRESSORS)} stressors"


PROGRAMS = {
    "git": trees.git,
    "tar": trees.tar,
    "rsync": trees.rsync,
    "create": trees.create,
    "random": trees.random_operations,
    "sqlite": databases.sqlite_rollback,
    "sqlite-wal": databases.sqlite_wal,
    "postgres": databases.postgres,
    "dbench": dbench,
    "fio": fio,
    "stress-ng": stress_ng,
}


def main():
    parser = argparse.ArgumentParser(
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="programs:\n" + "\n".join(f"  {name:11} {program.__doc__}" for name, program in PROGRAMS.items()),
    )
    parser.add_argument("directory", help="a mounted directory")
    parser.add_argument("programs", nargs="*", help="the programs to run; all when there are none")
    parser.add_argument("--seconds", type=float, help="how long the programs run that could go on forever: 20, or 3 with --short")
    parser.add_argument("--short", action="store_true", help="less of everything, in less than a minute")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30), help="repeats the random choices of another run")
    parser.add_argument("--keep", action="store_true", help="keep the folders of programs that failed")
    options = parser.parse_intermixed_args()
    if unknown := set(options.programs) - set(PROGRAMS):
        parser.error(f"unknown programs: {', '.join(sorted(unknown))}; there are {', '.join(PROGRAMS)}")
    if not os.path.isdir(options.directory):
        parser.error(f"{options.directory} is not a directory")
    print(f"seed {options.seed}", flush=True)
    failed = []
    for name in options.programs or PROGRAMS:
        turn = Turn(tempfile.mkdtemp(prefix=f"{name}-", dir=os.path.abspath(options.directory)), options)
        began = time.monotonic()
        try:
            text, verdict = PROGRAMS[name](turn), "ok"
        except Exception:
            text, verdict = traceback.format_exc(), "FAILED"
        print(f"{name:11} {verdict:6} {time.monotonic() - began:6.1f} s  {text}", flush=True)
        if verdict != "ok":
            failed.append(name)
        if verdict == "ok" or not options.keep:
            shutil.rmtree(turn.outside, ignore_errors=True)
            # What remains undeleted is a finding, too.
            try:
                shutil.rmtree(turn.folder)
            except OSError as error:
                print(f"{name:11} FAILED  removing its folder: {error}", flush=True)
                failed.append(name)
        else:
            print(f"{'':11} kept: {turn.folder} and {turn.outside}", flush=True)
    if failed:
        sys.exit(f"failed: {', '.join(dict.fromkeys(failed))}")


if __name__ == "__main__":
    main()
