"""What the commands under `varve log` store and print. test_log.py compares the ways in which they reach the log."""

import re
import shutil
import signal
from subprocess import PIPE

import pytest

from ..harness import get
from .terminal import Terminal, column


@pytest.fixture(scope="module")
def unchanging(module_folder):
    """A log for the tests that change nothing."""
    varve = Terminal(module_folder)
    varve.enter("log topic create jobs --partitions 2")
    varve.enter("log topic create digits")
    digits = "".join(f"{'odd' if digit % 2 else 'even'}={digit}\n" for digit in range(10))
    varve.enter("log append digits --key-separator = --header of=shell", input=digits)
    return varve


# Topics and consumers


def test_a_topic_is_created_changed_shown_and_deleted(varve):
    varve.enter("log topic create jobs --partitions 2 --retention-age 7d")
    varve.enter("log topic create users --cleanup compact --segment-bytes '8 MiB'")
    assert "already exists" in varve.output("log topic create jobs --if-missing")
    assert column(varve.objects("log topic list"), "topic") == ["jobs", "users"]
    varve.enter("log topic alter jobs --retention-age forever --partitions 3")
    [jobs] = varve.objects("log topic describe jobs")
    assert jobs["settings"].items() >= {"partitions": 3, "retention_age": "forever", "cleanup": "delete"}.items()
    assert len(jobs["partitions"]) == 3
    assert re.search("segment_bytes +8 MiB", varve.output("log topic describe users"))
    varve.enter("log topic delete users --yes")
    assert len(varve.output("log topic list").splitlines()) == 2


def test_consumers_are_committed_listed_and_removed(varve):
    def consumers():
        return [(item["consumer"], item["lag"], item["kind"]) for item in varve.objects("log consumers list")]

    varve.enter("log topic create jobs")
    varve.enter("log append jobs", input="a\nb\nc\n")
    varve.enter("log consumers commit billing jobs 1")
    varve.enter("log consumers commit search jobs end --kind snapshot")
    assert consumers() == [("billing", 2, "consumer"), ("search", 0, "snapshot")]
    varve.enter("log consumers remove billing")
    assert consumers() == [("search", 0, "snapshot")]
    varve.enter("log consumers remove billing", code=65)
    varve.enter("log consumers commit billing jobs 9", code=65)


@pytest.mark.parametrize(
    "line, code, expected",
    [
        ("append nope x", 65, "topic nope does not exist"),
        ("append nope x", 65, "varve log topic create"),
        ("append jobs x --partition 5", 65, "topic jobs has no partition 5"),
        ("append jobs --tombstone", 64, "--tombstone needs --key"),
        ("append jobs x --key-separator :", 64, "--key-separator is for lines"),
        ("append jobs x --acks - --durability written", 64, "--acks requires --durability durable"),
        ("append jobs x --header novalue", 64, "has no name and ="),
        ("cat nope", 65, "topic nope does not exist"),
        ("cat", 64, "the argument TOPIC is required"),
        ("cat jobs --from yesterday", 64, "an age such as 15m"),
        ("cat jobs --from 2026-13-01T00:00:00Z", 64, "is not an RFC 3339 time"),
        ("cat jobs --from 99", 65, "offset 99 is out of range for jobs-0"),
        ("cat jobs --json --raw", 64, "exclude each other"),
        ("cat jobs --event nodots", 64, "is not an event type"),
        ("cat jobs --descriptors /etc/passwd", 65, "descriptor set"),
        ("cat jobs --partition-dir /tmp", 64, "--partition-dir excludes TOPIC"),
        ("cat --partition-dir /nowhere", 74, "/nowhere"),
        ("topic create jobs", 65, "topic jobs already exists"),
        ("topic create a/b", 64, "only letters, digits"),
        ("topic create __varve", 64, "is an internal topic"),
        ("topic create x --batch-bytes-maximum '1 GiB'", 64, "batch_bytes_maximum"),
        ("topic alter jobs", 64, "at least one setting"),
        ("topic alter jobs --partitions 1", 64, "cannot be decreased"),
        ("topic delete jobs", 64, "--yes"),
        ("compact jobs", 65, "is not compacted"),
        ("import /nowhere", 74, "/nowhere cannot be read"),
        ("dump jobs --segment 7", 65, "there is no segment 7"),
        ("verify --acks x", 64, "--acks needs a TOPIC"),
        ("verfy", 64, "did you mean verify?"),
    ],
)
def test_a_mistake_is_answered_with_its_exit_code_and_what_to_do(unchanging, line, code, expected):
    result = unchanging.enter(f"log {line}", code=code)
    assert expected in result.stderr and not result.stdout


@pytest.mark.parametrize("line", ["append jobs x", "cat jobs", "stat", "verify", "consumers list"])
def test_no_log_is_created_by_mistake(varve, line):
    assert "there is no log at" in varve.errors(f"log {line}", 65) and not varve.data.exists()


# Records


def test_every_part_of_a_record_is_stored(varve):
    varve.enter("log topic create users")
    varve.objects("log append users hello --key a --header h=1 --header h=")
    varve.enter("log append users --key a --tombstone")
    varve.enter("log append users --key-separator :", input="b:x:y\nc:\n")
    varve.enter("log append users", input=b"\xff\0\n", text=False)
    records = varve.objects("log cat users")
    assert column(records, "offset") == [0, 1, 2, 3, 4]
    assert column(records, "key") == ["a", "a", "b", "c", None]
    assert column(records, "value") == ["hello", None, "x:y", "", None]
    assert records[4]["value_base64"] == "/wA=" and "value" not in records[4]
    assert records[0]["headers"] == [{"name": "h", "value": "1"}, {"name": "h", "value": ""}]
    assert varve.output("log cat users --raw --to 1") == "hello"
    lines = varve.output("log cat users").splitlines()
    assert re.fullmatch(r"0:0 +\d{4}-.*Z +a +hello  h=1  h=", lines[0])
    assert lines[1].endswith("(deleted)") and lines[4].endswith("0xff00")


def test_a_line_without_the_separator_is_refused_with_its_number(varve):
    varve.enter("log topic create users")
    assert "line 2 has no separator" in varve.errors("log append users --key-separator : --batch 1", 65, input="a:1\nb\n")
    assert varve.output("log cat users --value-only") == "1\n"


@pytest.mark.parametrize(
    "options, expected",
    [
        ("--from 3", "3456789"),
        ("--to 3", "012"),
        ("--from 2 --to 5", "234"),
        ("--from end", ""),
        ("--from 1h", "0123456789"),
        ("--to 1h", ""),
        ("--from 2001-01-01T00:00:00Z --to 2200-01-01T00:00:00+02:00", "0123456789"),
        ("--limit 2", "01"),
        ("--key even", "02468"),
        ("--key-prefix o", "13579"),
        ("--key eve", ""),
        ("--header of=shell", "0123456789"),
        ("--header of=other", ""),
        ("--key odd --from 4 --limit 2", "57"),
    ],
)
def test_a_filter_gives_what_it_names(unchanging, options, expected):
    assert unchanging.output(f"log cat digits --value-only {options}").split() == list(expected)


def test_keys_choose_the_partition_and_tail_shows_the_end(varve):
    varve.enter("log topic create jobs --partitions 3")
    varve.enter("log append jobs --key-separator :", input="".join(f"k{number % 6}:{number}\n" for number in range(60)))
    places = {(record["key"], record["partition"]) for record in varve.objects("log cat jobs")}
    assert len(places) == len(dict(places)) == 6
    varve.enter("log append jobs last --partition 1")
    assert varve.output("log tail jobs -p 1 -n 1 --value-only") == "last\n"


def test_events_are_shown_as_json(varve):
    name = "varve.log.TopicSet.v1"
    varve.enter("log topic create jobs --partitions 4")
    [record] = varve.objects(f"log cat __varve --event {name}")
    assert record["event_type"] == name and "value" not in record
    assert (record["event"]["name"], record["event"]["settings"]["partitions"]) == ("jobs", 4)
    varve.enter(f"log append jobs \x01 -p 0 --header ce_type={name}")
    [broken] = varve.objects("log cat jobs")
    assert broken["value"] == "\x01" and broken["event_error"]


def test_an_export_is_imported_whole_and_once(varve):
    varve.enter("log topic create jobs --partitions 2 --compression lz4")
    lines = "".join(f"key{number % 50}:value {number}\n" for number in range(3000))
    varve.enter("log append jobs --key-separator : --header x=y", input=lines)
    varve.enter("log append jobs --key key1 --tombstone")
    varve.enter("log append jobs", input=b"\xfe\n", text=False)
    varve.enter("log export jobs --output export")
    # An export is never overwritten.
    varve.enter("log export jobs --output export", code=73)
    records = varve.objects("log cat jobs")
    for option, count in [("--create", "appended"), ("", "already_there")]:
        assert varve.objects(f"log import export {option} --log other/log")[0][count] == 3002
        assert varve.objects("log cat jobs --log other/log") == records


@pytest.mark.parametrize(("limit", "batches"), [("4MiB", range(30, 45)), ("16KiB", range(100, 200))])
def test_the_batches_of_a_long_input_grow_as_far_as_the_topic_allows(varve, folder, limit, batches):
    varve.enter(f"log topic create jobs --batch-bytes-maximum {limit} --record-bytes-maximum 1KiB")
    lines = "".join(f"{number:070}\n" for number in range(20_000))
    (folder / "load").write_text(lines)
    with open(folder / "load") as load:
        varve.enter("log append jobs --key some --header source=shell", stdin=load)
    assert varve.output("log cat jobs --value-only") == lines
    assert varve.objects("log verify jobs")[0]["batches"] in batches


def test_an_interrupted_import_of_two_partitions_is_repeated_without_doubles(varve):
    varve.enter("log topic create jobs --partitions 2")
    varve.enter("log append jobs --batch 7", input="\n".join(map(str, range(4000))))
    lines = varve.output("log export jobs").splitlines()
    assert "the export is truncated" in varve.errors("log import --topic copy --create", 65, input="\n".join(lines[:3000]))
    # An interruption leaves some whole batches.
    varve.enter("log import --topic copy --create", input="\n".join([*lines[:1001], '{"varve_export_end":1,"records":1000}']))
    [counts] = varve.objects("log import --topic copy", input="\n".join(lines))
    assert (counts["already_there"], counts["appended"]) == (1000, 3000)
    assert varve.output("log cat copy --value-only") == varve.output("log cat jobs --value-only")


@pytest.mark.parametrize(
    "text, expected",
    [
        ("", "is not an export"),
        ("x\n", "line 1 is not JSON"),
        ('{"partition":0,"offset":0,"timestamp":1,"value":"a"}\n', "is not an export"),
        ('{"varve_export":9}\n', "version 9"),
        ('{"varve_export":1,"id":"x"}\n', "line 1 has no id"),
    ],
)
def test_only_an_export_is_imported(unchanging, text, expected):
    assert expected in unchanging.errors("log import", 65, input=text)


# Several processes


def test_acknowledged_records_survive_kills_of_the_writer(varve, folder):
    varve.enter(
        "log topic create jobs --partitions 2 --segment-bytes 64KiB --batch-bytes-maximum 16KiB --record-bytes-maximum 16KiB"
    )
    # More than is ever read, so that the writer is busy when it is killed.
    (folder / "load").write_text(f"{'x' * 45}\n" * 200_000)
    acknowledged = []
    for _ in range(3):
        with (
            open(folder / "load") as load,
            varve.background("log append jobs --batch 3 --acks -", stdin=load, stdout=PIPE) as writer,
        ):
            acknowledged += [next(writer.stdout) for _ in range(600)]
            writer.kill()
            writer.finish(-signal.SIGKILL)
            acknowledged += [line for line in writer.stdout if line.endswith("\n")]
    (folder / "acks").write_text("".join(acknowledged))
    verified = varve.objects("log verify jobs --acks acks")
    assert sum(item.get("acknowledged", 0) for item in verified) == len(acknowledged)
    assert not any(column(verified, "missing") + column(verified, "damaged"))
    assert set(acknowledged) <= {f"{record['partition']} {record['offset']}\n" for record in varve.objects("log cat jobs")}
    (folder / "acks").write_text("0 99999999\n")
    assert "MISSING: offsets 99999999" in varve.output("log verify jobs --acks acks", code=65)
    varve.enter("log append jobs more")


def test_tail_follows_a_running_writer(varve):
    varve.enter("log topic create jobs --partitions 2")
    writer = varve.background("log append jobs --acks -", stdin=PIPE, stdout=PIPE)
    print("one", file=writer.stdin, flush=True)
    assert writer.stdout.readline()
    with varve.background("log tail jobs --follow --value-only --limit 4", stdout=PIPE) as follower:
        assert follower.stdout.readline() == "one\n"
        for value in ("two", "three", "four"):
            print(value, file=writer.stdin, flush=True)
            assert follower.stdout.readline() == f"{value}\n"
        follower.finish()
    assert f"locked by process {writer.pid} " in varve.errors("log append jobs x", 75)
    with varve.background("log tail jobs -f -p 0", stdout=PIPE) as idle:
        assert idle.stdout.readline()
        idle.send_signal(signal.SIGINT)
        idle.finish(-signal.SIGINT)
    writer.stdin.close()
    writer.finish()


def test_a_closed_pipe_ends_a_command_without_a_message(varve):
    varve.enter("log topic create jobs")
    varve.enter("log append jobs --batch 5000", input="line\n" * 50_000)
    reader = varve.background("log cat jobs --value-only", stdout=PIPE)
    assert reader.stdout.readline() == "line\n"
    reader.stdout.close()
    assert reader.finish(74) == ""


def test_a_node_opens_its_log_with_the_topics_of_its_configuration(varve, folder):
    varve.enter("log topic create jobs --retention-age 1d")
    varve.enter("log append jobs before")
    topics = "topics:\n  jobs: {partitions: 2}\n  clicks: {retention_age: 30d, compression: zstd}\n  plain:\n"
    (folder / "node.yaml").write_text(topics)
    node = Terminal(folder, options=["--config=node.yaml"]).start()
    assert varve.output("log cat jobs --value-only") == "before\n"
    refusal = varve.errors("log repair jobs --yes", 75)
    assert f"locked by process {node.process.pid} " in refusal and "stop the node" in refusal
    topics = varve.objects("log topic list")
    assert column(topics, "topic") == ["clicks", "cluster", "jobs", "plain", "varve.moments", "varve.settings"]
    assert column(column(topics, "settings"), "partitions") == [1, 1, 2, 1, 1, 1]
    assert column(column(topics, "settings"), "retention_age") == ["30d", "forever", "1d", "forever", "forever", "forever"]
    metrics = node.settle().metrics()
    assert metrics['varve_log_partition_stopped{topic="jobs",partition="1"}'] == 0
    assert metrics['varve_component_ready{component="log"}'] == 1
    node.stop()
    assert node.lines("log closed")
    varve.enter("log append jobs after")


# Files


def test_a_damaged_partition_is_reported_and_repaired(varve):
    varve.enter("log topic create jobs")
    for value in ("first", "second", "third"):
        varve.enter(f"log append jobs {value}")
    segment = varve.data / f"log/jobs-0/{0:020}.log"
    segment.write_bytes(segment.read_bytes().replace(b"second", b"Xecond"))
    # Otherwise the node would not look at the records.
    segment.with_name("clean-shutdown").unlink()
    finding = varve.objects("log verify jobs", code=65)[0]
    assert finding["severity"] == "damage" and finding["file"].endswith(segment.name)
    readiness = get(varve.start().settle().admin_port, "/readyz")
    assert b"degraded" in readiness and b"varve log repair jobs --partition 0" in readiness
    varve.stop()
    assert "would " in varve.output("log repair jobs --dry-run")
    assert "offset 1 is lost" in varve.output("log repair jobs", code=65)
    varve.enter("log append jobs x", code=65)
    varve.enter("log repair jobs --partition 0 --salvage")
    assert varve.output("log cat jobs --value-only") == "first\nthird\n"
    varve.enter("log verify jobs")
    varve.enter("log append jobs fourth")
    assert varve.output("log cat jobs --value-only") == "first\nthird\nfourth\n"


def test_the_files_of_a_partition_are_shown(varve, folder):
    varve.enter("log topic create jobs")
    varve.enter("log append jobs hello --key k")
    dump = varve.output("log dump jobs --records --hex")
    assert re.search("@0  offsets 0 to 0  1 record  .* crc [0-9a-f]{8} valid", dump)
    assert "key k  value hello" in dump and "high watermark 1" in dump and "topic_id: " in dump
    assert set(column(varve.objects("log dump jobs"), "part")) >= {"file", "batch", "time_index", "durable_end", "text"}
    (folder / f"{0:020}.log").write_text("not a segment, but long enough to hold what might be the header of a batch")
    assert "UNREADABLE" in varve.output(f"log dump --file {0:020}.log", code=None)
    shutil.move(varve.data / "log/jobs-0", folder)
    assert varve.output("log cat --partition-dir jobs-0 --value-only") == "hello\n"
