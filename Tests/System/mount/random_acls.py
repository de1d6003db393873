"""Random changes of files and their ACLs by several users, for comparing file systems. It needs root.

Prints JSON: the result of each step, the resulting tree, and what each user may do with each file in it.
"""

import argparse
import contextlib
import errno
import json
import os
import random
import stat
import struct

ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
OWNER, USER, OWNING_GROUP, GROUP, MASK, OTHERS = 1, 2, 4, 8, 16, 32
NO_ID = 2**32 - 1
STAFF, GUESTS = 61_001, 61_002
# The supplementary groups of each user. The primary group has the number of the user.
USERS = {60_001: [STAFF], 60_002: [STAFF, GUESTS], 60_003: [GUESTS], 60_004: []}
GROUPS = [STAFF, GUESTS, 60_001, 60_004]
OPEN_FLAGS = [os.O_RDONLY, os.O_WRONLY, os.O_RDWR]


def encoded(entries):
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)


def random_acl(choices):
    def bits():
        return choices.choice([0, 1, 2, 3, 4, 6, 5, 5, 5, 7, 7, 7, 7, 7, 7])

    def named(tag, ids):
        return [(tag, bits(), number) for number in sorted(choices.sample(ids, choices.randrange(3)))]

    users, groups = named(USER, list(USERS)), named(GROUP, GROUPS)
    mask = [(MASK, bits(), NO_ID)] if users or groups or choices.random() < 0.5 else []
    return encoded([(OWNER, bits(), NO_ID), *users, (OWNING_GROUP, bits(), NO_ID), *groups, *mask, (OTHERS, bits(), NO_ID)])


@contextlib.contextmanager
def acting_as(user):
    os.setgroups(USERS.get(user, []))
    os.setegid(user)
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


def outcome(user, call, *arguments):
    with acting_as(user):
        try:
            call(*arguments)
        except OSError as error:
            return errno.errorcode[error.errno]
    return "ok"


def opening(path, flags, mode=0):
    os.close(os.open(path, flags, mode))


def state(path):
    status = os.lstat(path)
    lists = {name: os.getxattr(path, name).hex() for name in sorted(os.listxattr(path)) if name in (ACCESS, DEFAULT)}
    return [stat.filemode(status.st_mode), status.st_uid, status.st_gid, lists]


def tree():
    return sorted(f"{parent}/{name}" for parent, directories, files in os.walk(".") for name in directories + files)


def step(choices, number, paths):
    """Makes one call, and keeps `paths` up to date. Directories are named d..., files f... and pipes p..."""
    path = choices.choice(paths)
    directory = choices.choice([".", *(path for path in paths if os.path.isdir(path) and path.count("/") < 3)])
    file = choices.choice([path for path in paths if "/f" in path] or ["./missing"])
    mode = choices.choice([0o777, 0o777, 0o775, 0o2777, choices.randrange(0o1000)])
    os.umask(choices.choice([0, 0, 0o022, 0o027]))
    user = choices.choice([0, os.lstat(path).st_uid, os.lstat(path).st_uid, *USERS])
    call, target, *arguments = choices.choice(
        [
            (os.mkdir, f"{directory}/d{number}", mode),
            (opening, f"{directory}/f{number}", os.O_CREAT | os.O_WRONLY, mode),
            (opening, f"{directory}/f{number}", os.O_CREAT | os.O_WRONLY, mode),
            (os.mkfifo, f"{directory}/p{number}", mode),
            (os.setxattr, path, ACCESS, random_acl(choices)),
            (os.setxattr, path, ACCESS, random_acl(choices)),
            (os.setxattr, choices.choice([path, directory]), DEFAULT, random_acl(choices)),
            (os.removexattr, path, choices.choice([ACCESS, DEFAULT])),
            (os.chmod, path, mode),
            (os.chown, path, choices.choice(list(USERS)), choices.choice(GROUPS)),
            (opening, file, choices.choice(OPEN_FLAGS)),
            (os.listdir, directory),
            (os.rename, file, f"{directory}/f{number}"),
        ]
    )
    # When an owner outside the group removes an ACL, tmpfs clears the set-group-ID bit, while ext4 and Varve keep it.
    if call is os.chown or (call is os.removexattr and os.lstat(path).st_mode & stat.S_ISGID):
        user = 0
    result = outcome(user, call, target, *arguments)
    if result == "ok" and call is os.rename:
        paths.remove(target)
        target = arguments[0]
    if result == "ok" and target not in (".", *paths):
        paths.append(target)
    return [f"{call.__name__} {target} {arguments} as {user}", result, state(target) if result == "ok" else None]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", help="a directory to create")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=200)
    options = parser.parse_args()
    os.umask(0)
    os.makedirs(f"{options.directory}/d")
    os.chdir(options.directory)
    choices, paths = random.Random(options.seed), ["./d"]
    steps = [step(choices, number, paths) for number in range(options.count)]
    opens = [
        [path, user, flags, outcome(user, opening, path, flags)]
        for path in paths
        if "/f" in path
        for user in USERS
        for flags in OPEN_FLAGS
    ]
    print(json.dumps({"steps": steps, "tree": [[path, state(path)] for path in tree()], "opens": opens}))


if __name__ == "__main__":
    main()
