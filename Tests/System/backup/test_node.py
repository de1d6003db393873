"""Backups of a single node: under load, interrupted, damaged, pruned, and restored to a moment."""

import contextlib
import ctypes
import itertools
import json
import os
import random
import re
import shutil
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..files.files_node import BAD_CONFIGURATION, BAD_DATA, DATA_LOST, TRY_LATER, read, write
from ..files.test_stalls import hanging
from ..harness import VARVE, Node, Process, free_port, run, wait
from ..harness.clock import Clock
from ..harness.moments import moment
from ..harness.node import BACKUP_ENVIRONMENT, BACKUP_KEY
from ..harness.postgres import Postgres
from ..harness.s3 import S3
from .commands import NOT_EMPTY, backup, create, files_node, listed, recover, values, verify_node

METRIC = "varve_backup_last_success_timestamp_seconds"
# A node removes no deleted file during its first lease.
DELETE_AT_ONCE = {"files.keep_deleted": "0s", "files.lease": "1s"}
UNENCRYPTED = "--set=backup.encryption_key=none"


def begin(node, *words):
    return Process([VARVE, "backup", "create", *words], node.folder / "backup.log", cwd=node.folder, env=BACKUP_ENVIRONMENT)


def flip(path, position):
    content = bytearray(read(path))
    content[position] ^= 1
    write(path, content)


def damage_piece(place, marker):
    """Damages the first piece with some bytes in an unencrypted backup, whose pack is a sequence of Zstandard frames."""
    [pack], zstd, piece = place.glob("packs/*"), ctypes.CDLL("libzstd.so.1"), ctypes.create_string_buffer(1 << 20)
    content, position = read(pack), 0
    while True:
        length = zstd.ZSTD_findFrameCompressedSize(content[position:], len(content) - position)
        assert length > 0, "no piece has these bytes"
        count = zstd.ZSTD_decompress(piece, len(piece), content[position:], length)
        if marker in piece[:count]:
            return flip(pack, position)
        position += length


class Load:
    """Appends records, stores files and replaces one, and remembers what the node has acknowledged."""

    def __init__(self, node):
        self.node, self.records, self.files, self.numbers = node, [], {}, itertools.count()

    def step(self):
        number, content = next(self.numbers), os.urandom(300_000)
        self.node.run("log", "append", "jobs", f"job {number}")
        self.records.append(f"job {number}")
        self.node.store(f"/{number}", content)
        self.files[f"/{number}"] = content
        self.node.store("/replaced", content, "--replace")

    @contextlib.contextmanager
    def running(self):
        def work():
            while not ended.is_set():
                # A request fails when the node is killed.
                with contextlib.suppress(AssertionError):
                    self.step()

        ended = threading.Event()
        with ThreadPoolExecutor() as pool:
            worker = pool.submit(work)
            try:
                yield
            finally:
                ended.set()
            worker.result()


def test_backups_under_load_and_kills_have_all_that_was_acknowledged(folder, seed, long):
    chance, place = random.Random(seed), folder / "backups"
    node = files_node(folder / "node", settings=DELETE_AT_ONCE | {"topics": {"jobs": {}}}).start()
    load = Load(node)
    load.step()
    for turn in range(8 if long else 1):
        with load.running():
            records, files = list(load.records), dict(load.files)
            create(node, place, "--keep=2", "--rate=2MiB")
            doomed = begin(node, place, "--keep=2", "--full", "--rate=20MiB")
            time.sleep(chance.random())
            node.kill()
            doomed.kill()
        backup(node, "verify", place, "--replay=files")
        with files_node(folder / f"restored-{turn}", disks=4) as restored:
            recover(restored, place)
            restored.start()
            assert set(records) <= set(values(restored, "jobs"))
            assert all(restored.retrieve(path) == content for path, content in files.items())
            verify_node(restored)
        node.start()


def test_chunks_of_a_file_that_is_deleted_meanwhile_wait_for_the_backup(folder):
    node, content = files_node(folder / "node", settings=DELETE_AT_ONCE).start(), os.urandom(12 << 20)
    node.store("/video", content)
    running = begin(node, folder / "backups", "--rate=2MiB")
    wait("the copying", lambda: "copying files" in node.run("jobs", "list", "--json").stdout or running.poll() is not None)
    node.files("delete", "/video")
    running.finish()
    wait("the removal of the chunks", lambda: not node.chunks())
    restored = files_node(folder / "restored")
    recover(restored, folder / "backups")
    assert restored.retrieve("/video") == content


def test_only_new_data_is_copied_and_pruning_frees_the_old(folder):
    node, place = files_node(folder / "node", settings=DELETE_AT_ONCE).start(), folder / "backups"
    node.store("/large", os.urandom(3 << 20))
    assert METRIC not in node.metrics()
    assert create(node, place)["copied_bytes"] > 3 << 20
    node.store("/small", small := os.urandom(100_000))
    assert 100_000 < create(node, place)["copied_bytes"] < 150_000
    node.files("delete", "/large")
    wait("the removal of the chunks", lambda: len(node.chunks()) == 3)
    create(node, place)
    last = create(node, place, "--keep=2")
    assert "removed 1 backup " in backup(node, "prune", place, "--keep=1").stdout
    assert listed(node, place) == [last]
    assert sum(path.stat().st_size for path in place.glob("*/*")) < 300_000
    success = node.metrics()[METRIC]
    node.stop()
    assert node.start().metrics()[METRIC] == success > 0
    restored = files_node(folder / "restored")
    recover(restored, place)
    assert restored.retrieve("/small") == small


def test_the_backup_after_a_kill_takes_over_what_was_written(folder):
    node, place, content = files_node(folder / "node").start(), folder / "backups", os.urandom(60 << 20)
    node.store("/video", content)
    begin(node, place, "--rate=2MiB")
    wait("a pack", lambda: list(place.glob("packs/*_0")))
    assert "is running already" in backup(node, "create", place, code=TRY_LATER).stderr
    node.kill()
    assert "has no backup" in backup(node, "list", place, code=BAD_DATA).stderr
    assert create(node, place, "--keep=1")["copied_bytes"] < 45 << 20
    restored = files_node(folder / "restored")
    recover(restored, place)
    assert restored.retrieve("/video") == content


@pytest.mark.basic
def test_a_changed_byte_is_named_and_costs_only_its_file(folder, seed):
    node, place, chance = files_node(folder / "node"), folder / "backups", random.Random(seed)
    node.store("/damaged", os.urandom(50_000))
    node.store("/intact", b"intact")
    create(node, place)
    [pack], [manifest] = place.glob("packs/*"), place.glob("backups/*")
    for path in (pack, manifest):
        for position in (-9, chance.randrange(path.stat().st_size)):
            flip(path, position)
            assert str(path) in backup(node, "verify", place, code=BAD_DATA).stderr
            flip(path, position)
    assert "cluster replayed" in backup(node, "verify", place).stdout
    flip(pack, pack.stat().st_size // 2)
    refused, misplaced = files_node(folder / "refused"), files_node(folder / "misplaced")
    misplaced.settings["files.disks"]["extra"] = {"path": misplaced.data / "jobs/disk"}
    assert "has other data" in recover(misplaced, place, "--dry-run", code=BAD_CONFIGURATION).stderr
    assert "cannot restore /damaged" in recover(refused, place, code=BAD_DATA).stderr
    assert "has not finished" in refused.launch().process.finish(BAD_DATA)
    assert "has not finished" in backup(refused, "create", place, "--keep=1", code=BAD_DATA).stderr
    assert "has not finished" in refused.run("log", "topic", "create", "jobs", code=BAD_DATA).stderr
    assert "/damaged" in recover(refused, place, "--accept-loss", code=DATA_LOST).stderr
    assert refused.retrieve("/intact") == b"intact"
    create(node, place, "--full", "--keep=1")
    backup(node, "verify", place)


def test_a_backup_of_damaged_data_fails_and_prunes_nothing(folder):
    node, place = files_node(folder / "node"), folder / "backups"
    node.store("/lost", b"content")
    create(node, place)
    for chunk in node.chunks():
        os.remove(chunk)
    assert "/lost cannot be read" in backup(node, "create", place, "--full", "--keep=1", code=BAD_DATA).stderr
    backup(node, "prune", place, "--keep=1")
    assert [entry["complete"] for entry in listed(node, place)] == [True, False]


def test_nothing_is_overwritten_or_left_out_silently(folder):
    node, other, place = files_node(folder / "node"), files_node(folder / "other"), folder / "backups"
    node.store("/file", b"content")
    assert "--config" in node.run("backup", "create", place, code=BAD_CONFIGURATION).stderr
    create(node, place)
    assert "restored" not in recover(node, place).stdout
    assert "--config" in other.run("recover", "--yes", place, code=BAD_CONFIGURATION).stderr
    write(other.folder / "d1/notes", "mine")
    assert "d1 is not empty" in recover(other, place, code=NOT_EMPTY).stderr
    assert not other.data.exists()
    other.run("log", "topic", "create", "jobs")
    assert "backups of other data" in backup(other, "create", place, "--keep=1", code=BAD_DATA).stderr


@pytest.mark.basic
def test_a_moment_has_what_was_deleted_after_it_and_not_the_next_event(folder):
    node, place = files_node(folder / "node", settings=DELETE_AT_ONCE).start(), folder / "backups"
    for topic in ("jobs", "dropped"):
        node.run("log", "topic", "create", topic)
        node.run("log", "append", topic, "first")
    node.store("/report", b"old")
    create(node, place)
    node.run("log", "append", "jobs", "second")
    node.run("log", "append", "dropped", "in no backup")
    node.store("/between", b"between")
    before_the_mistake = moment(node)
    node.run("log", "append", "jobs", "third")
    node.run("log", "topic", "delete", "dropped", "--yes")
    node.run("log", "topic", "create", "later")
    node.store("/report", b"new", "--replace")
    wait(
        "the removal of the old chunks",
        lambda: not any(read(chunk).endswith(b"old") for chunk in node.chunks()),
        ignoring=OSError,
    )
    create(node, place)
    restored = files_node(folder / "restored")
    losses = recover(restored, place, "--as-of", before_the_mistake, code=DATA_LOST).stderr
    assert "the records of dropped-0 from offset 1 on" in losses
    restored.start()
    assert (values(restored, "jobs"), values(restored, "dropped")) == (["first", "second"], ["first"])
    assert "later" not in restored.run("log", "topic", "list").stdout
    assert (restored.retrieve("/report"), restored.retrieve("/between")) == (b"old", b"between")
    verify_node(restored)


@pytest.mark.needs("root", "fuse")
def test_a_file_that_was_edited_around_the_moment_returns_as_in_the_earlier_backup(folder):
    def edit(*positions):
        with open(mount / "database", "r+b") as file:
            for position in positions:
                os.pwrite(file.fileno(), os.urandom(100), position)
            os.fsync(file)
        return read(mount / "database")

    mount, place = folder / "mnt", folder / "backups"
    mount.mkdir()
    with files_node(folder / "node", settings={"files.mounts": [str(mount)]}).start() as node:
        node.store("/database", os.urandom(600_000))
        earlier = edit(5000)
        create(node, place)
        edit(0, 300_000, 900_000)
        wanted = moment(node)
        edit(0)
        create(node, place)
        node.stop()
    restored = files_node(folder / "restored")
    warnings = recover(restored, place, "--as-of", wanted, code=DATA_LOST).stderr
    assert "the last edits of /database" in warnings
    assert restored.start().retrieve("/database") == earlier
    verify_node(restored)


def remove_packs(node):
    for packs in node.folder.glob("d*/packs-v2"):
        shutil.rmtree(packs)
    assert not node.chunks()


@pytest.mark.needs("root", "fuse")
def test_an_older_version_with_the_same_checksum_is_not_taken_for_the_content(folder):
    def pages(text):
        page = text.ljust(4092, b".")
        return (page + zlib.crc32(page).to_bytes(4, "little")) * 64

    mount, place = folder / "mnt", folder / "backups"
    mount.mkdir()
    with files_node(folder / "node", settings={"files.mounts": [str(mount)]}).start() as node:
        write(mount / "ledger", pages(b"balance 100"))
        create(node, place)
        with open(mount / "ledger", "r+b", 0) as file:
            file.write(pages(b"balance 0"))
        node.stop()
    remove_packs(node)
    assert "/ledger has too few chunks" in recover(node, place, code=DATA_LOST).stderr


@pytest.mark.needs("root", "fuse")
def test_a_stripe_that_was_merged_after_the_backup_is_made_from_its_patches(folder):
    mount, place, content = folder / "mnt", folder / "backups", os.urandom(200_000)
    mount.mkdir()
    with files_node(folder / "node", settings={"files.mounts": [str(mount)]}).start() as node:
        with open(write(mount / "database", content), "r+b", 0) as file:
            file.write(b"patch")
        create(node, place)
        node.stop()
        patched, node.settings["files.merge_delay"] = set(node.chunks()), "1s"
        node.start().wait_until("the merge", lambda: patched.isdisjoint(node.chunks()))
        node.stop()
    remove_packs(node)
    recover(node, place)
    assert node.retrieve("/database") == b"patch" + content[5:]


def test_a_moment_names_the_partitions_whose_records_are_in_no_backup(folder):
    node, place = Node(folder / "node", {"event_log.maintenance_interval": "1s"}).start(), folder / "backups"
    node.run("log", "topic", "create", "compacted", "--cleanup=compact", "--segment-age=1s")
    node.run("log", "topic", "create", "expiring", "--segment-age=1s")
    node.run("log", "append", "compacted", "--key=k", "first")
    create(node, place)
    for topic in ("compacted", "expiring"):
        node.run("log", "append", topic, "--key=k", "wanted")
    before_the_mistake = moment(node)
    node.run("log", "append", "compacted", "--key=k", "mistake")
    node.run("log", "topic", "alter", "expiring", "--retention-age=1s")

    def are_removed():
        node.run("log", "compact", "compacted")
        node.run("log", "retention", "expiring")
        return "wanted" not in values(node, "compacted") + values(node, "expiring")

    wait("compaction and retention", are_removed)
    last = create(node, place)
    cases = (("both", [], "from offset 0 on", DATA_LOST), ("later", ["--backup", last["id"]], "is empty", 0))
    for name, options, state, code in cases:
        warnings = recover(Node(folder / name), place, "--as-of", before_the_mistake, *options, code=code).stderr
        assert "compacted-0 may lack values" in warnings and f"expiring-0 {state}" in warnings


def status(node):
    return node.run("status", code=None).stdout


def test_the_schedule_reports_a_vanished_location_and_damage(folder):
    clock, place = Clock(folder), folder / "backups"
    clock.control()
    node = Node(folder / "node", {"backup.location": str(place), "backup.interval": "7d", "backup.history": "1s"})
    node.run("log", "topic", "create", "jobs")
    node.run("log", "append", "jobs", os.urandom(20_000).hex())
    node.start(env=clock.environment).wait_for_lines("backup complete")
    assert re.search(r"last point: \S+Z, 0 h \d+ min ago", status(node))
    [pack] = place.glob("packs/*")
    flip(pack, pack.stat().st_size // 2)
    place.rename(folder / "unmounted")
    clock.advance(7 * 86_400)
    node.wait_until("the report", lambda: "no longer has the backup" in status(node))
    assert "--full" in backup(node, "create", code=BAD_DATA).stderr and not place.exists()
    (folder / "unmounted").rename(place)
    clock.advance(300)
    node.wait_until("the verification", lambda: f"{pack} is damaged" in status(node))
    assert len(listed(node)) == 2
    clock.advance(300)
    node.wait_for_lines("backup complete", count=2)
    assert "1 backup intact" in backup(node, "verify", "--backup", listed(node)[-1]["id"]).stdout
    node.wait_until("the end of the report", lambda: "warning: backup" not in status(node))


def test_a_backup_that_hangs_is_a_job_that_ends_at_its_deadline(folder):
    def jobs():
        return [json.loads(line)["state"] for line in node.run("jobs", "list", "--json").stdout.splitlines()]

    clock, place = Clock(folder), folder / "backups"
    clock.control()
    with Node(folder / "node", {"backup.location": str(place), "backup.interval": "1h"}) as node:
        node.start(env=clock.environment).wait_for_lines("backup complete")
        with hanging(list(place.glob("backups/*"))):
            clock.advance(3600)
            node.wait_until("the job", lambda: sorted(jobs()) == ["running", "succeeded"])
            create(node, folder / "other")
            node.wait_until("the report", lambda: clock.advance(600) or "has made no progress" in status(node))
            assert "failed" in jobs()
        node.wait_until("its end", lambda: clock.advance(30) or "warning: backup" not in status(node))


@pytest.mark.needs("root")
def test_a_backup_into_a_private_directory_of_the_node_is_no_success(folder):
    (folder / "private").mkdir()
    node = Node(folder / "node").start(["unshare", "-m", "sh", "-c", 'mount -t tmpfs tmpfs ../private && exec "$@"', "sh"])
    assert "the node sees another directory" in backup(node, "create", folder / "private/backups", code=NOT_EMPTY).stderr


def test_a_restored_copy_does_not_continue_the_backups_of_its_original_by_itself(folder):
    settings = {"backup.location": str(folder / "backups"), "backup.interval": "1s", "backup.keep": 1}
    original, copy = Node(folder / "original", settings), Node(folder / "copy", settings)
    original.run("log", "topic", "create", "jobs")
    last = create(original)
    recover(copy)
    (folder / "backups").rename(folder / "unmounted")
    assert "no longer has the backup" in backup(copy, "create", code=BAD_DATA).stderr
    shutil.rmtree(folder / "backups", ignore_errors=True)
    (folder / "unmounted").rename(folder / "backups")
    copy.start().wait_until("the report", lambda: "run `varve backup create` once" in status(copy))
    assert listed(copy) == [last]
    create(copy)
    copy.wait_for_lines("backup complete", count=2)


def test_restored_records_do_not_expire_until_retention_is_resumed(folder):
    node, restored, clock = Node(folder / "node"), Node(folder / "restored"), Clock(folder)
    node.run("log", "topic", "create", "jobs", "--retention-age=1h")
    node.run("log", "append", "jobs", "first")
    create(node, folder / "backups")
    assert "the retention of jobs is suspended" in recover(restored, folder / "backups").stderr
    clock.control()
    clock.advance(7200)
    # Nodes that join get the records of the log, but none of the files beside them.
    assert not list(restored.data.glob("log/*.hold"))
    restored.start(env=clock.environment)
    restored.run("log", "retention", "jobs")
    assert values(restored, "jobs") == ["first"] and "varve log retention jobs --resume" in status(restored)
    restored.run("log", "retention", "jobs", "--resume")
    assert values(restored, "jobs") == [] and "--resume" not in status(restored)


def test_a_lost_revocation_is_named(folder):
    node, place = Node(folder / "node"), folder / "backups"
    node.run("access", "add", "a-former-user")
    node.run("access", "revoke", "a-former-user")
    create(node, place, UNENCRYPTED)
    damage_piece(place, b"PrincipalRevoked")
    warnings = recover(Node(folder / "restored"), place, UNENCRYPTED, "--accept-loss", code=DATA_LOST).stderr
    assert "check `varve access list`" in warnings


def test_the_last_backup_with_the_right_key_is_not_pruned(folder):
    with Node(folder / "node", {"sync.http.listen": f"127.0.0.1:{free_port()}", "sync.trial_accounts": True}) as node:
        node.run("sync", "federation-keygen", "--domain=sync.example.com")
        node.start().run("access", "add", "anna")
        create(node, folder / "backups")
        for key in ("access.key", "federation.seal", "trial-accounts.json"):
            for damage in (os.unlink, lambda path: write(path, "0" * 64)):
                place = shutil.copytree(folder / "backups", folder / "copy")
                shutil.copy(node.data / key, folder / "intact")
                damage(node.data / key)
                errors = backup(node, "create", place, "--keep=1", code=BAD_DATA).stderr
                assert f"{key} is missing or damaged" in errors
                assert [entry["complete"] for entry in listed(node, place)] == [True, False]
                os.replace(folder / "intact", node.data / key)
                shutil.rmtree(place)


def test_a_log_with_limited_history_is_restored_from_its_baseline(folder):
    node, place = files_node(folder / "node", settings={"history.files": "1h"}), folder / "backups"
    clock = Clock(folder)
    clock.control()
    node.start().store("/old", b"old")
    node.stop()
    too_early = moment()
    node.start(env=clock.environment).store("/trimmed", b"trimmed")
    clock.advance(3 * 3600)
    node.wait_for_lines("history trimmed", topic="files")
    node.store("/new", b"new")
    last = create(node, place)
    backup(node, "verify", place, "--replay=files")
    refused = recover(files_node(folder / "refused"), place, "--as-of", too_early, code=BAD_DATA)
    assert "the history of files is limited" in refused.stderr
    for name, options in (("whole", []), ("moment", ["--as-of", last["time"]])):
        restored = files_node(folder / name)
        recover(restored, place, *options)
        restored.start()
        assert (restored.retrieve("/old"), restored.retrieve("/new")) == (b"old", b"new")
        verify_node(restored)


def test_a_broken_baseline_costs_only_its_domain_and_prunes_nothing(folder):
    node, place = files_node(folder / "node", settings={"history.files": "1h"}), folder / "backups"
    node.run("log", "topic", "create", "jobs")
    node.run("log", "append", "jobs", "first")
    node.store("/in-the-baseline", b"old")
    clock = Clock(folder)
    clock.control()
    node.start(env=clock.environment)
    clock.advance(3 * 3600)
    node.wait_for_lines("history trimmed", topic="files")
    node.stop()
    create(node, place)
    for segment in node.data.glob("log/varve.baseline.files-0/*.log"):
        write(segment, read(segment).replace(b"in-the-baseline", b"in-the-baselime"))
    node.run("log", "repair", "varve.baseline.files", "--yes", "--ignore-copies")
    assert "the baseline of files" in backup(node, "create", place, "--keep=1", code=BAD_DATA).stderr
    assert [entry["complete"] for entry in listed(node, place)] == [True, False]
    restored = files_node(folder / "restored")
    assert "all data of files" in recover(restored, place, "--accept-loss", code=DATA_LOST).stderr
    assert values(restored.start(), "jobs") == ["first"]


def test_a_damaged_list_of_topics_costs_no_record(folder):
    node, restored, place = files_node(folder / "node"), files_node(folder / "restored"), folder / "backups"
    node.run("log", "topic", "create", "invoices")
    node.run("log", "append", "invoices", "first")
    node.store("/file", b"content")
    create(node, place, UNENCRYPTED)
    damage_piece(place, b"invoices")
    assert "the settings of invoices" in recover(restored, place, UNENCRYPTED, "--accept-loss", code=DATA_LOST).stderr
    assert (values(restored, "invoices"), restored.retrieve("/file")) == (["first"], b"content")


def test_damaged_events_of_the_cluster_cost_no_file(folder):
    node, restored, place = files_node(folder / "node"), files_node(folder / "restored"), folder / "backups"
    node.store("/file", b"content")
    create(node, place, UNENCRYPTED)
    damage_piece(place, read(min(node.data.glob("log/cluster-0/*.log")))[:61])
    assert "the records of cluster-0" in recover(restored, place, UNENCRYPTED, "--accept-loss", code=DATA_LOST).stderr
    assert restored.retrieve("/file") == b"content"


def test_only_restorable_backups_count_and_a_command_prunes_only_on_request(folder):
    place = folder / "backups"
    node = files_node(folder / "node", settings={"backup.location": str(place), "backup.keep": 1})
    node.run("log", "topic", "create", "jobs")
    _, good, missing, short, damaged = (create(node, "--full")["id"] for _ in range(5))
    os.remove(place / f"packs/{missing}_0")
    os.truncate(place / f"packs/{short}_0", 1)
    flip(place / f"backups/{damaged}", -9)
    assert [entry["complete"] for entry in listed(node)] == [True, True, False, False]
    assert "removed 1 backup " in backup(node, "prune", "--keep=1").stdout
    backup(node, "verify", "--backup", good)
    node.settings["backup.location"] = str(folder / "elsewhere")
    assert node.start().metrics()[METRIC] == 0


def test_a_moment_between_two_timelines_needs_a_choice(folder):
    (old, new, chosen), place = (files_node(folder / name) for name in ("old", "new", "chosen")), folder / "backups"
    old.run("log", "topic", "create", "jobs")
    create(old, place)
    early = moment()
    old.run("log", "append", "jobs", "first")
    last = create(old, place)["id"]
    late = moment()
    recover(new, place, "--as-of", early)
    create(new, place)
    assert last in recover(chosen, place, "--as-of", late, code=BAD_DATA).stderr
    assert "leave out --as-of" in recover(chosen, place, "--as-of", late, "--backup", last, code=BAD_DATA).stderr
    recover(chosen, place, "--backup", last)
    assert values(chosen, "jobs") == ["first"]


def test_a_backup_has_the_secrets_and_is_compressed_and_encrypted(folder):
    node, restored, place = files_node(folder / "node").start(), files_node(folder / "restored"), folder / "backups"
    node.run("access", "add", "billing", "--right=append")
    node.store("/random", content := os.urandom(1000))
    node.store("/text", b"a line that repeats\n" * 100_000)
    secrets = {name: read(node.data / name) for name in ("access.key", "identities/local.psk")}
    assert "encryption_key=none" in run([VARVE, "backup", "create", place], cwd=node.folder, code=BAD_CONFIGURATION).stderr
    create(node, place)
    create(node, folder / "plain", UNENCRYPTED)
    stored, plain = (b"".join(map(read, where.glob("*/*"))) for where in (place, folder / "plain"))
    assert len(stored) < 100_000 and content in plain and content not in stored
    assert not any(BACKUP_KEY.encode() in read(path) for path in [node.log, *node.data.glob("log/varve.audit-0/*.log")])
    other_key = f"--set=backup.encryption_key={'x' * 32}"
    assert "another key" in recover(restored, place, other_key, "--accept-loss", code=BAD_CONFIGURATION).stderr
    recover(restored, place)
    assert {name: read(restored.data / name) for name in secrets} == secrets
    assert not any(path.stat().st_mode & 0o077 for path in [*place.rglob("*"), restored.data / "access.key"])


def test_a_node_backs_up_to_a_bucket_on_its_schedule(folder):
    s3 = S3(folder / "s3").start()
    s3.client.create_bucket(Bucket="safe")
    settings = {"backup.location": "s3://safe/lake", "backup.endpoint": s3.url, "backup.access_key": s3.access_key}
    settings["backup.secret_key_file"] = write(folder / "secret", s3.secret_key)
    node = files_node(folder / "node", settings=settings | {"backup.interval": "1s", "backup.history": "1s"})
    node.store("/file", content := os.urandom(1_500_000))
    # The first point of each day stays.
    _, second, *_ = node.start().wait_for_lines("backup complete", count=4)
    node.stop()
    assert f"lake/backups/{second['backup']}" not in s3.keys("safe")
    backup(node, "verify")
    restored = files_node(folder / "restored", settings=settings)
    recover(restored)
    assert restored.retrieve("/file") == content


def test_tables_in_postgresql_are_computed_again_in_an_empty_schema(folder):
    with Postgres(folder / "postgres") as postgres:
        settings = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        node, restored = (files_node(folder / name, settings=settings) for name in ("node", "restored"))
        node.start().store("/file", b"content")
        create(node, folder / "backups")
        assert "in use by a running node" in recover(restored, folder / "backups", code=NOT_EMPTY).stderr
        restored.settings["projections.postgres.schema"] = "restored"
        recover(restored, folder / "backups")
        assert restored.start().retrieve("/file") == b"content"
        verify_node(restored)
