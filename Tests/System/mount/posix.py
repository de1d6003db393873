"""Calls of POSIX and Linux on the files of a directory, one line for each result.

Usage: posix.py DIRECTORY [GROUP ...]

A line has the group, the case and the call, and then the call's result: a value or the name of its errno. The program judges
nothing: run it on two file systems and compare. It needs root, since it also works as other users.
"""

import os
import shutil
import sys

# Importing these adds their cases.
import posix_content  # noqa: F401
import posix_locks  # noqa: F401
import posix_names  # noqa: F401
import posix_permissions  # noqa: F401
from posix_calls import CASES


def main():
    if len(sys.argv) < 2 or os.geteuid() != 0:
        sys.exit(__doc__)
    directory, groups = os.path.abspath(sys.argv[1]), sys.argv[2:]
    os.umask(0o022)
    for group, case in CASES:
        if groups and group not in groups:
            continue
        os.chdir(directory)
        # Other users may search it, whoever owns the directories above.
        os.mkdir("case", 0o755)
        os.chdir("case")
        try:
            for call, result in case():
                print(f"{group} {case.__name__}, {call}: {result}", flush=True)
        finally:
            os.chdir(directory)
            shutil.rmtree("case")


if __name__ == "__main__":
    main()
