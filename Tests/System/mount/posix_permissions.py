"""Cases of owners and permissions."""

import os
import stat

from posix_calls import (
    ALICE,
    BOB,
    GUESTS,
    PAST,
    STAFF,
    as_user,
    attempt,
    case,
    create,
    libc,
    make_directory,
    mode,
    opened,
    owner,
    times,
)
from posix_names import unusable_names


def write(name):
    with open(name, "r+b") as file:
        file.write(b"x")


@case("chmod")
def changing_modes():
    yield from unusable_names(lambda path: os.chmod(path, 0o600))
    for bits in (0o000, 0o7777, 0o644):
        os.chmod("file", bits)
        yield f"file {bits:o}", mode("file")
    os.mkdir("d")
    os.chmod("d", 0o7777)
    yield "directory", mode("d")
    yield "times", times(lambda: os.chmod("file", 0o640), "file", ".")
    create("own", owner=(ALICE, STAFF))
    yield "as its owner", (as_user(ALICE, GUESTS, [], os.chmod, "own", 0o2755), mode("own"))
    yield "as its owner in its group", (as_user(ALICE, GUESTS, [STAFF], os.chmod, "own", 0o2755), mode("own"))
    yield "as another user", as_user(BOB, STAFF, [], os.chmod, "own", 0o777)
    with open("own") as file:
        yield "open for reading", (attempt(os.fchmod, file.fileno(), 0o600), mode("own"))


@case("chown")
def changing_owners():
    yield from unusable_names(lambda path: os.chown(path, 0, 0))
    yield "by root", (attempt(os.chown, "file", ALICE, STAFF), owner("file"))
    yield "one only", (attempt(os.chown, "file", -1, GUESTS), owner("file"))
    yield "times", times(lambda: os.chown("file", ALICE, STAFF), "file", ".")
    os.symlink("file", "s")
    os.lchown("s", BOB, BOB)
    yield "of a link", (owner("s"), owner("file"))
    table = {
        "giving away": (ALICE, [STAFF], BOB, -1),
        "to an own group": (ALICE, [STAFF, GUESTS], -1, GUESTS),
        "to another group": (ALICE, [STAFF], -1, BOB),
        "no change": (ALICE, [STAFF], ALICE, GUESTS),
        "another's file": (BOB, [STAFF], -1, STAFF),
        "taking": (BOB, [STAFF], BOB, -1),
    }
    for name, (user, groups, new_user, new_group) in table.items():
        yield name, (as_user(user, user, groups, os.chown, "file", new_user, new_group), owner("file"))


@case("chown")
def privileges_are_dropped():
    def after(bits, change, user=ALICE):
        create("program", b"x", 0o755, (ALICE, ALICE))
        os.chmod("program", bits)
        result = as_user(user, user, [ALICE], change) if user else attempt(change)
        return result, mode("program")

    def truncate():
        os.truncate("program", 0)

    def open_truncating():
        opened("program", os.O_WRONLY | os.O_TRUNC)

    for bits in (0o6777, 0o6767, 0o4755):
        yield f"chown by root, {bits:o}", after(bits, lambda: os.chown("program", BOB, BOB), user=0)
        yield f"chown by the owner, {bits:o}", after(bits, lambda: os.chown("program", -1, ALICE))
        yield f"write, {bits:o}", after(bits, lambda: write("program"))
        yield f"write by root, {bits:o}", after(bits, lambda: write("program"), user=0)
        yield f"truncate, {bits:o}", after(bits, truncate)
        yield f"O_TRUNC, {bits:o}", after(bits, open_truncating)
    make_directory("d", 0o6755, (ALICE, ALICE))
    os.chown("d", BOB, BOB)
    yield "directory", mode("d")


CLASSES = {
    "owner": (ALICE, GUESTS, []),
    "group": (BOB, STAFF, []),
    "other group": (BOB, GUESTS, [STAFF]),
    "others": (BOB, GUESTS, []),
}


@case("permissions")
def files():
    create("f", b"content", owner=(ALICE, STAFF))
    for bits in (0o400, 0o200, 0o040, 0o020, 0o004, 0o002, 0o077, 0o707, 0o770):
        os.chmod("f", bits)
        for name, user in CLASSES.items():
            yield (
                f"{bits:03o}, {name}",
                " ".join(as_user(*user, opened, "f", flags) for flags in (os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_TRUNC)),
            )


@case("permissions")
def directories():
    make_directory("d", owner=(ALICE, STAFF))
    create("d/f", mode=0o666)
    for bits in (0o700, 0o500, 0o300, 0o600, 0o070, 0o050, 0o030, 0o060, 0o007, 0o005, 0o003, 0o006):
        os.chmod("d", bits)
        for name, user in CLASSES.items():
            yield (
                f"{bits:03o}, {name}",
                " ".join(
                    as_user(*user, call, *arguments)
                    for call, *arguments in (
                        (lambda: len(os.listdir("d")),),
                        (lambda: os.stat("d/f").st_size,),
                        (os.mkdir, "d/new"),
                        (os.rmdir, "d/new"),
                        (os.rename, "d/f", "d/f"),
                        (os.chdir, "d"),
                        (lambda: os.access("d", os.R_OK, effective_ids=True),),
                    )
                ),
            )


@case("permissions")
def programs():
    create("program", b"#!/bin/sh\nexit 0\n", owner=(ALICE, STAFF))
    for bits in (0o755, 0o644, 0o700, 0o055, 0o045):
        os.chmod("program", bits)
        for name, user in CLASSES.items():
            yield f"{bits:03o}, {name}", as_user(*user, os.access, "program", os.X_OK, effective_ids=True)
    os.chmod("program", 0o644)
    yield "root without any x", attempt(os.access, "program", os.X_OK)


@case("permissions")
def sticky_directories():
    make_directory("d", 0o1777, (ALICE, ALICE))
    make_directory("other", 0o777)
    users = {"owner of the file": BOB, "owner of the directory": ALICE, "another": GUESTS}
    for name, user in users.items():
        create("d/f", owner=(BOB, BOB))
        create("d/g", owner=(BOB, BOB))
        yield f"rename, {name}", as_user(user, user, [], os.rename, "d/f", "d/f2")
        create("d/mine", owner=(user, user))
        yield f"replace, {name}", as_user(user, user, [], os.rename, "d/mine", "d/g")
        yield f"unlink, {name}", as_user(user, user, [], os.unlink, "d/g")
        make_directory("d/d", owner=(BOB, BOB))
        yield f"rmdir, {name}", as_user(user, user, [], os.rmdir, "d/d")
        if os.path.exists("d/d"):
            os.rmdir("d/d")


@case("permissions")
def moving_directories():
    make_directory("a", 0o777)
    make_directory("b", 0o777)
    make_directory("a/mine", 0o755, (ALICE, ALICE))
    make_directory("a/not-mine", 0o755)
    yield "an own one", as_user(ALICE, ALICE, [], os.rename, "a/mine", "b/mine")
    yield "another's, which changes its parent", as_user(ALICE, ALICE, [], os.rename, "a/not-mine", "b/not-mine")
    yield "another's, in its directory", as_user(ALICE, ALICE, [], os.rename, "a/not-mine", "a/renamed")


@case("permissions")
def changes_without_permission():
    make_directory("closed")
    create("closed/f", b"x")
    table = {
        "mkdir": lambda: os.mkdir("closed/d"),
        "create": lambda: create("closed/new"),
        "unlink": lambda: os.unlink("closed/f"),
        "mkdir, existing": lambda: os.mkdir("closed/f"),
        "unlink, missing": lambda: os.unlink("closed/missing"),
        "symlink": lambda: os.symlink("x", "closed/s"),
        "link": lambda: os.link("own", "closed/l"),
        "mkfifo": lambda: os.mkfifo("closed/p"),
        "rename from": lambda: os.rename("closed/f", "f"),
        "rename to": lambda: os.rename("own", "closed/own"),
        "truncate": lambda: os.truncate("closed/f", 0),
        "mknod": lambda: os.mknod("closed/n", stat.S_IFREG | 0o600),
    }
    create("own", owner=(ALICE, ALICE))
    os.chmod(".", 0o777)
    for name, call in table.items():
        yield name, as_user(ALICE, ALICE, [], call)


@case("utimensat")
def times_of_another():
    create("f", mode=0o666, owner=(BOB, BOB))
    create("g", mode=0o644, owner=(BOB, BOB))
    for name in ("f", "g"):
        for user in (ALICE, BOB):
            yield f"{mode(name)}, explicit, {user}", as_user(user, user, [], os.utime, name, (PAST, PAST))
            yield f"{mode(name)}, now, {user}", as_user(user, user, [], os.utime, name)


@case("xattr")
def attributes_in_sticky_directories():
    make_directory("d", 0o1777)
    make_directory("plain", 0o777)
    yield "sticky", as_user(ALICE, ALICE, [], os.setxattr, "d", "user.a", b"1")
    yield "plain", as_user(ALICE, ALICE, [], os.setxattr, "plain", "user.a", b"1")
    yield "capabilities", as_user(ALICE, ALICE, [], lambda: libc("setxattr", "plain", "security.x", b"1", 1, 0))
