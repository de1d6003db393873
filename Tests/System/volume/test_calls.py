"""The gRPC calls about volumes and needles: their life, vacuums, copies, queries and scrubbing."""

import os

import pytest

from ..harness import wait
from .servers import (
    ANY_REVISION,
    CHECKING_ENDPOINTS,
    COOKIE,
    IS_MANIFEST,
    MIB,
    WRONG_COOKIE,
    Volume,
    all_pairs,
    fails,
    only_varve,
    responses,
)

# MARK: The life of a volume

MISSING_VOLUME_ERRORS = {
    "VolumeSyncStatus": "not found volume",
    "ReadVolumeFileStatus": "not found volume",
    "VolumeIncrementalCopy": "not found volume",
    "VolumeTailSender": "not found volume",
    "VolumeTailReceiver": "receiver not found volume",
    "ReadNeedleBlob": "not found volume",
    "ReadNeedleMeta": "not found volume",
    "WriteNeedleBlob": "not found volume",
    "VolumeNeedleStatus": "volume not found",
    "VolumeMarkReadonly": "not found",
    "VacuumVolumeCheck": "is not found during check compact",
    "VacuumVolumeCompact": "is not found during compact",
    "VacuumVolumeCommit": "is not found during commit compact",
    "VacuumVolumeCleanup": "is not found during cleaning up",
    "VolumeTierMoveDatToRemote": "volume 9 not found",
    "VolumeTierMoveDatFromRemote": "volume 9 not found",
    "VolumeEcShardsGenerate": "not found",
    "VolumeEcShardRead": "not found",
    "VolumeEcShardsToVolume": "not found",
    "VolumeEcShardsInfo": "not found",
}


@pytest.mark.parametrize("call", MISSING_VOLUME_ERRORS)
def test_missing_volume_is_reported(server, call):
    with fails(MISSING_VOLUME_ERRORS[call]):
        server.call(call, volume_id=9)


def test_missing_files_and_needles_are_reported(server, volume):
    with fails("not found volume"):
        Volume(server, 9).file(".dat")
    with fails("not found volume"):
        Volume(server, 9).needles()
    with fails("not found"):
        volume.call("VolumeNeedleStatus")


def test_volume_is_unmounted_mounted_and_deleted(volume):
    assert volume.status().file_count == 0
    volume.call("VolumeUnmount")
    with fails("not found volume"):
        volume.status()
    for call in "VolumeUnmount", "VolumeMount", "VolumeMount":
        volume.call(call)
    volume.call("VolumeDelete", only_empty=True)
    with fails("not found volume"):
        volume.status()
    for call in "VolumeMount", "VolumeDelete":
        with fails("not found on disk"):
            volume.call(call)


def test_conditional_deletion_keeps_a_volume_with_files(volume):
    volume.put(1, "hello")
    for condition in "only_empty", "only_garbage":
        with fails("volume not empty"):
            volume.call("VolumeDelete", **{condition: True})
    assert volume.status().file_count == 1
    volume.call("VolumeDelete")
    with fails("not found volume"):
        volume.status()


def test_collections_that_leave_the_directory_are_refused(start):
    """The name of a collection is part of file names. SeaweedFS creates files outside its directory."""
    server = start("varve")
    calls = {f"VolumeEcShards{verb}": {} for verb in ("Mount", "Rebuild", "Copy", "Delete")} | {
        "AllocateVolume": {"replication": "000", "version": 3},
        "CopyFile": {"volume_id": server.allocate().id, "ext": ".ecx", "is_ec_volume": True},
        "VolumeEcShardsToVolume": {"from_staged": True},
    }
    files = set(server.folder.rglob("*"))
    for name in "../out", "..", ".", "a/b", "/out", "a\\b", "a\0b":
        for call, fields in calls.items():
            with fails(f'invalid collection "{name}"', code="INVALID_ARGUMENT"):
                server.call(call, collection=name, **{"volume_id": 9} | fields)
        assert "invalid collection" in Volume(server, 9).receive(".dat", collection=name, disk_type="hdd").error
    assert set(server.folder.rglob("*")) == files


def test_allocation_reports_errors(start, kind):
    server = start(kind, "-max=2")
    for fields, error in [
        ({"id": server.allocate().id, "version": 0}, "already exists"),
        ({"replication": "bad-replication"}, "replication type"),
        ({"replication": "999"}, "unexpected replication type: 999"),
        ({"ttl": "x"}, "parsing"),
        ({"disk_type": "nvme"}, "No more free space left"),
    ]:
        with fails(error):
            server.allocate(**fields)
    server.allocate()
    with fails("No more free space left"):
        server.allocate()


def test_master_learns_of_a_read_only_volume_before_the_response(start, kind, master):
    def is_offered():
        return any(volume.id in (layout["writables"] or []) for layout in master.ask("/dir/status")["Topology"]["Layouts"] or [])

    volume = start(kind).allocate().put_all("hello")
    # The heartbeat with the new volume would otherwise undo the mark.
    wait("the master to offer the volume", is_offered)
    for persist in False, True:
        volume.call("VolumeMarkReadonly", persist=persist)
        assert volume.status().is_read_only and not is_offered()
        with fails("read only"):
            volume.put(2, "no")
        volume.call("VolumeMarkWritable")
        assert not volume.status().is_read_only and is_offered()


def test_collection_is_deleted(server):
    deleted, kept = server.allocate("a"), server.allocate("b")
    for _ in range(2):
        server.call("DeleteCollection", collection="a")
    with fails("not found volume"):
        deleted.status()
    assert kept.status().volume_size == 8


def test_replication_is_configured(server, volume):
    assert "replication" in volume.call("VolumeConfigure", replication="bad-replication").error.lower()
    assert not volume.call("VolumeConfigure", replication="001").error
    assert volume.call("VolumeSyncStatus").replication == "001"
    volume.put(1, "still writable")
    error = server.call("VolumeConfigure", volume_id=9, replication="001").error.lower()
    assert "not found on disk" in error and "failed to restore mount" in error
    volume.call("VolumeConsolidateIndex")
    assert volume.needles() == ["still writable"]


def test_vacuum_removes_garbage_and_keeps_changes_between_copy_and_commit(volume):
    assert volume.call("VacuumVolumeCheck").garbage_ratio == 0
    volume.put_all(*(digit * 1000 for digit in "1234"))
    assert volume.batch_delete(1, 2) == [202, 202]
    assert 0.3 < volume.call("VacuumVolumeCheck").garbage_ratio <= 1
    assert volume.stream("VacuumVolumeCompact") == []
    volume.put(5, "late")
    assert volume.batch_delete(3) == [202]
    before, commit = volume.status(), volume.call("VacuumVolumeCommit")
    assert not commit.is_read_only and commit.volume_size < before.volume_size
    volume.call("VacuumVolumeCleanup")
    assert volume.needles() == ["4" * 1000, "late"]
    assert volume.call("VolumeSyncStatus").compact_revision == 1
    with fails("is compacted"):
        volume.call("CopyFile", ext=".dat", stop_offset=1)


@only_varve
def test_commit_without_a_copy_changes_nothing(volume):
    """SeaweedFS corrupts the volume."""
    volume.put(1, "hello")
    with fails("commit"):
        volume.call("VacuumVolumeCommit")
    assert volume.needles() == ["hello"]


# MARK: Needles


def test_records_are_read_and_written(volume):
    volume.put(5, "hello")
    [(needle, offset, size)] = volume.index()
    assert (needle, offset) == (5, 8)
    record = volume.call("ReadNeedleBlob", offset=offset, size=size).needle_blob
    meta = volume.call("ReadNeedleMeta", needle_id=5, offset=offset, size=size)
    assert (meta.cookie, meta.crc, meta.last_modified) == (COOKIE, 0x191C1FBB, 1_700_000_000) and meta.append_at_ns > 1
    volume.call("WriteNeedleBlob", needle_id=6, size=size, needle_blob=record)
    # The copied record has the original id.
    copy = volume.call("VolumeNeedleStatus", needle_id=6)
    assert (copy.needle_id, copy.cookie, copy.size, copy.ttl) == (5, COOKIE, size, "")
    for blob, error in (record, "does not match"), (b"\1\2\3", "write blob needle 6"):
        with fails(error):
            volume.call("WriteNeedleBlob", needle_id=6, size=size + 1, needle_blob=blob)
    with fails("read needle blob"):
        volume.call("ReadNeedleBlob", offset=1 << 40, size=size)
    with fails():
        volume.call("ReadNeedleMeta", needle_id=5, offset=1 << 40, size=size)


def test_upload_keeps_its_ttl_and_modification_time(volume):
    volume.upload(1, "hello", "?ttl=7d&ts=1700000000")
    status = volume.call("VolumeNeedleStatus", needle_id=1)
    assert (status.ttl, status.last_modified, status.cookie) == ("1w", 1_700_000_000, COOKIE)


def test_copied_record_is_served(volume):
    volume.upload(1, "hello")
    [(_, offset, size)] = volume.index()
    record = volume.call("ReadNeedleBlob", offset=offset, size=size).needle_blob
    volume.call("WriteNeedleBlob", needle_id=2, size=size, needle_blob=record)
    assert volume.get(2).text == "hello"


def test_live_needles_are_read_in_the_order_of_the_file(server, volume):
    volume.put_all("A", "B").put(1, "A2")
    assert volume.needles() == ["B", "A2"]
    needles = responses(server.channel, "ReadAllNeedles", [{"volume_ids": [volume.id, 9]}])
    assert [next(needles).needle_id for _ in range(2)] == [2, 1]
    with fails("not found volume id"):
        next(needles)


def test_deletion_writes_a_tombstone(volume):
    assert volume.put_all("hello").batch_delete(1) == [202]
    _, offset, size = volume.index()[-1]
    meta = volume.call("ReadNeedleMeta", needle_id=1, offset=offset, size=size)
    assert size < 0 and meta.cookie == COOKIE and meta.append_at_ns > 0
    with fails("already deleted"):
        volume.call("VolumeNeedleStatus", needle_id=1)


def test_batch_deletion_continues_after_errors(server, volume):
    delete, fid = server.batch_delete, volume.fid
    volume.put_all("one", "two", "three", "four").put(5, "{}", IS_MANIFEST)
    assert delete("bad-fid", fid(1), fid(9), "9,0112345678") == [400, 202, 404, 404]
    assert delete(fid(2, WRONG_COOKIE), fid(3)) == [400, 202]
    assert delete(fid(5)) == [406]
    assert delete(fid(2, WRONG_COOKIE), fid(3, WRONG_COOKIE), "9,0112345678", skip_cookie_check=True) == [202, 304, 500]
    assert "four" in volume.needles()
    assert delete(f"{volume.id},zz12345678", f"{volume.id},12", ",0112345678", str(volume.id)) == [400] * 4


def test_batch_deletion_removes_uploads_but_not_manifests(volume):
    volume.upload(1, "one")
    volume.upload(2, '{"chunks":[]}', "?cm=true")
    assert volume.batch_delete(1, 2) == [202, 406]
    assert (volume.get(1).status, volume.get(2, "?cm=false").status) == (404, 200)


# MARK: Copies


def test_status_calls_agree(server):
    volume = server.allocate("photos").put_all("hello")
    sync, files = volume.call("VolumeSyncStatus"), volume.call("ReadVolumeFileStatus")
    for status in sync, files:
        assert (status.volume_id, status.version, status.idx_file_size, status.collection) == (volume.id, 3, 17, "photos")
    assert sync.tail_offset == files.dat_file_size == len(volume.file(".dat")) > 8
    assert files.file_count == 1 and files.dat_file_timestamp_seconds > 0


def test_incremental_copy_starts_at_a_time(volume):
    def bytes_since(time):
        return sum(len(piece.file_content) for piece in volume.stream("VolumeIncrementalCopy", since_ns=time))

    first, second = volume.put_all("one", "two").index()
    end = volume.status().volume_size
    assert bytes_since(0) == end - 8
    assert bytes_since(volume.call("ReadNeedleMeta", needle_id=1, offset=8, size=first.size).append_at_ns) == end - second.offset
    assert volume.stream("VolumeIncrementalCopy", since_ns=2**64 - 1) == []


def test_file_is_copied_up_to_an_offset(volume):
    def copy(ending, stop=3, revision=ANY_REVISION, **fields):
        return volume.stream("CopyFile", ext=ending, stop_offset=stop, compaction_revision=revision, **fields)

    with fails("no such file"):
        copy(".missing")
    assert copy(".missing", ignore_source_file_not_found=True) == copy(".missing", stop=0) == []
    [about] = copy(".dat", stop=0)
    assert not about.file_content and about.modified_ts_ns
    assert [len(piece.file_content) for piece in copy(".dat")] == [3]
    with fails("is compacted"):
        copy(".dat", revision=1)
    for ending in "dat", ".", "./../x", "":
        with fails("invalid file extension"):
            copy(ending, revision=1)
    with fails("not found ec volume id"):
        copy(".ecx", revision=1, is_ec_volume=True)
    assert copy(".ecx", is_ec_volume=True, ignore_source_file_not_found=True) == []
    with fails("invalid collection"):
        copy(".ecx", is_ec_volume=True, ignore_source_file_not_found=True, collection="../x")


def test_file_is_received(server, volume):
    assert "file info must be sent first" in server.receive({"file_content": b"x"}).error
    assert "unknown message type" in server.receive({}).error
    assert server.receive().bytes_written == 0
    response = volume.receive(".tmprecv", b"one ", b"two")
    assert (response.error, response.bytes_written, volume.file(".tmprecv")) == ("", 7, b"one two")
    assert "invalid file extension" in volume.receive("x/../y").error
    missing = Volume(server, 8)
    assert "not found" in missing.receive(".dat").error
    assert "invalid disk_id" in missing.receive(".ec00", is_ec_volume=True, disk_id=7).error
    assert missing.receive(".ec00", b"shard", is_ec_volume=True, collection="a-b").bytes_written == 5


@all_pairs
def test_copy_replaces_an_older_one_and_follows_changes(server, shared, other_kind):
    def sizes(volume):
        status = volume.call("ReadVolumeFileStatus")
        return status.dat_file_size, status.idx_file_size

    original = server.allocate("c").put_all("one", "two", "three")
    assert original.batch_delete(2) == [202]
    copy = shared(other_kind, "second").allocate(id=original.id)
    copy.put(9, "old")
    time = copy.call("VolumeCopy", collection="c", source_data_node=server.grpc_address).last_append_at_ns
    assert time > 0 and copy.needles() == ["one", "three"] and sizes(copy) == sizes(original)
    original.put(4, "late")
    assert original.batch_delete(3) == [202]
    copy.call("VolumeTailReceiver", since_ns=time, idle_timeout_seconds=1, source_volume_server=server.grpc_address)
    assert copy.needles() == ["one", "late"] and sizes(copy) == sizes(original)
    with fails("read volume file status failed"):
        Volume(server, 9).copy_to(copy.server)


@all_pairs
def test_copy_keeps_the_modification_time(volume, shared, other_kind):
    os.utime(volume.put_all("old").path(".dat"), (1_500_000_000, 1_500_000_000))
    assert volume.copy_to(shared(other_kind, "second")).call("ReadVolumeFileStatus").dat_file_timestamp_seconds == 1_500_000_000


def test_local_sources_are_refused(start, kind, master):
    """Callers must not reach this machine or the metadata service of its cloud. Private addresses are those of clusters."""
    volume = Volume(start(kind, CHECKING_ENDPOINTS), 9)
    for source, reason in {
        master.address: "resolves to loopback address 127.0.0.1",
        f"{master.address}.1": "resolves to loopback address 127.0.0.1",
        "localhost:8080": "resolves to loopback address",
        "[::1]:8080": "resolves to loopback address ::1",
        "0.0.0.0:8080": "resolves to unspecified address 0.0.0.0",
        "169.254.1.1:8080": "resolves to link-local address 169.254.1.1",
        "169.254.169.254:80": "targets instance metadata service",
        "metadata:80": "targets instance metadata service",
        "": "replica target is empty",
        "host": "must be a bare host:port",
        "http://10.0.0.1:80": "must be a bare host:port",
    }.items():
        with fails(f"invalid source data node {source}: ", reason):
            volume.call("VolumeCopy", source_data_node=source)
        with fails(reason):
            volume.call("VolumeEcShardsCopy", source_data_node=source, shard_ids=[1])
        with fails(f"invalid source volume server {source}: ", reason):
            volume.call("VolumeTailReceiver", source_volume_server=source)


def test_tail_ends_when_it_is_idle(volume):
    [idle] = volume.stream("VolumeTailSender", idle_timeout_seconds=1)
    assert (idle.is_last_chunk, idle.needle_header, idle.version) == (True, b"", 3)
    volume.put(1, "x" * (2 * MIB + MIB // 8))
    pieces = [piece for piece in volume.stream("VolumeTailSender", idle_timeout_seconds=1) if piece.needle_header]
    assert [(piece.is_last_chunk, len(piece.needle_header)) for piece in pieces] == [(False, 16), (True, 16)]


# MARK: Queries


def query(server, *fids, operand=">", score=10, **fields):
    condition = {"field": "score", "operand": operand, "value": str(score)}
    fields = {"selections": ["score", "tag"], "filter": condition, "input_serialization": {"json_input": {}}} | fields
    return [stripe.records.decode() for stripe in server.stream("Query", from_file_ids=fids, **fields)]


def test_query_filters_lines_of_json(server, volume):
    fid = volume.put_all('{"score":3}\n{"score":12}\n{"score":18,"tag":"a"}\n', '{"score":99}').fid
    assert query(server, fid(1)) == ['{score:12,tag:}{score:18,tag:"a"}']
    assert query(server, fid(2), fid(1), score=20) == ["{score:99,tag:}", ""], "each needle has a result"
    assert query(server, fid(1, WRONG_COOKIE), fid(1)) == [], "a wrong cookie ends the query"
    assert query(server, fid(1), input_serialization={"csv_input": {}}) == [], "CSV needs an output format"


def test_query_reports_what_is_missing(server, volume):
    for fid, error in ("bad-fid", "Wrong fid format."), ("9,0112345678", "volume 9 not found"), (volume.fid(1), "not found"):
        with fails(error):
            query(server, fid)


@only_varve
def test_queries_that_seaweedfs_does_not_support(server, volume):
    """It crashes on the first two, and returns nothing for the others."""
    fid = volume.put_all("name,score\nAnn,12\nBob,9\n").fid(1)
    assert query(server, fid, input_serialization=None) == []
    assert query(server, fid, filter=None) == [""]
    csv = {"input_serialization": {"csv_input": {"file_header_info": "USE"}}, "output_serialization": {"csv_output": {}}}
    assert query(server, fid, selections=["name"], **csv) == ["Ann\n"]
    assert query(server, fid, selections=["_9", "score"], **csv) == [",12\n"]
    assert query(server, fid, selections=[], score=99, **csv) == []
    with fails("operand"):
        query(server, fid, selections=[], operand="~", **csv)


@only_varve
def test_large_results_are_split(server, volume):
    lines = "".join(f'{{"score":{score},"tag":"{"x" * 30}"}}\n' for score in range(60_000))
    stripes = query(server, volume.put_all(lines).fid(1), score=-1)
    assert len(stripes) > 1 and max(map(len, stripes)) < 2 * MIB
    assert "".join(stripes) == lines.replace('"score"', "score").replace('"tag"', "tag").replace("\n", "")


# MARK: Scrubbing


def small_volumes(server, count):
    return [server.allocate().put_all("hello 1", "hello 2", "hello 3") for _ in range(count)]


def test_scrub_finds_no_errors_in_valid_volumes(start, kind):
    server = start(kind)
    first, second = small_volumes(server, 2)
    server.allocate()
    assert second.batch_delete(1) == [202]
    for mode in "INDEX", "LOCAL", "FULL", "READS":
        found = server.call("ScrubVolume", mode=mode)
        assert (found.total_volumes, found.total_files, found.broken_volume_ids, found.details) == (3, 7, [], []), mode
    found = server.call("ScrubVolume", mode="FULL", volume_ids=[first.id], mark_broken_volumes_readonly=True)
    assert (found.total_volumes, found.total_files, found.broken_volume_ids) == (1, 3, [])
    assert not first.status().is_read_only


def test_scrub_reports_damage(start, kind):
    server = start(kind)
    truncated, padded, corrupt, repeated, _ = small_volumes(server, 5)
    os.truncate(truncated.path(".dat"), 8)
    padded.append(".idx", b"\1\2")
    corrupt.overwrite(".dat", 30)
    repeated.append(".idx", repeated.path(".idx").read_bytes()[:17])
    found = server.call("ScrubVolume", mode="FULL")
    assert found.total_volumes == 5 and found.broken_volume_ids == [truncated.id, padded.id, corrupt.id, repeated.id]
    for text in [
        f"failed to read needle 1 on volume {truncated.id}: ",
        f"failed to read needle 3 on volume {truncated.id}: ",
        "expected an index file of size 53, got 51",
        f"failed to read needle 1 on volume {corrupt.id}: ",
        "needle 1 (#4) at [8-55] overlaps needle 1 at [8-55]",
        f"data file for volume {repeated.id} is smaller (152) than the 4 needles it contains (200)",
    ]:
        assert any(detail.startswith(text) for detail in found.details), (text, found.details)
    assert server.call("ScrubVolume", mode="INDEX").broken_volume_ids == [padded.id, repeated.id]


def test_shell_finds_a_broken_volume_which_becomes_read_only_on_request(start, kind, master):
    server = start(kind)
    broken, whole = (volume.wait_until_registered() for volume in small_volumes(server, 2))
    broken.overwrite(".dat", 30)
    output = master.shell("volume.scrub", code=0)
    assert "Scrubbed 6 files and 2 volumes on 1 nodes" in output and f"Affected volumes: {server.address}:{broken.id}" in output
    assert server.call("ScrubVolume", mode="FULL").broken_volume_ids == [broken.id]
    assert not broken.status().is_read_only
    # This also works while the server is evacuated.
    server.set_maintenance(True)
    found = server.call("ScrubVolume", mode="FULL", mark_broken_volumes_readonly=True)
    assert found.broken_volume_ids == [broken.id] and found.details[-1] == f"volume {broken.id} is now read-only"
    assert broken.status().is_read_only and not whole.status().is_read_only


def test_scrub_rejects_unsupported_modes(start, kind):
    server = start(kind)
    assert server.call("ScrubVolume", mode=99).total_volumes == 0
    volume = server.allocate()
    for mode, number in ("UNKNOWN", 0), ("CHECKSUM", 4), (99, 99):
        with fails(f"unsupported volume scrub mode {number}"):
            server.call("ScrubVolume", mode=mode)
    with fails("volume id 9 not found"):
        server.call("ScrubVolume", mode="INDEX", volume_ids=[volume.id, 9])
