"""The pages of topics, records and consumers."""

import base64
import csv
import io
import json
import random
import re
import shlex
import urllib.parse

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from playwright.sync_api import expect

from ..cluster.history import LogClient
from ..harness import PATIENCE, Node, free_port, wait
from ..harness.cluster import Cluster
from .client import Client, visit

LARGEST = 9223372036854775807


@pytest.fixture
def console(full_node):
    return Client(full_node)


def create(node, topic, *options):
    node.run("log", "topic", "create", topic, *options)


def append(node, topic, values, *options):
    node.run("log", "append", topic, *options, input="".join(f"{value}\n" for value in values))


def change(console, path, body, content_type):
    token = console.get("/actions/create-topic").forms[-1].fields["csrf"]
    return console.request("POST", f"/api/v1{path}", body, {"X-Varve-CSRF": token, "Content-Type": content_type})


def append_batch(console, topic, records, partition=0):
    body = "".join(json.dumps(record) + "\n" for record in records)
    change(console, f"/topics/{topic}/records?partition={partition}", body, "application/x-ndjson").expect(200)


def search(console, topic, query):
    return console.get(f"/topics/{topic}?{urllib.parse.urlencode(query)}")


def values(response):
    return [row[-1] for row in response.rows]


def link(response, part):
    return next((link for link in response.links if part in link and "/actions/" not in link), None)


def shown(page):
    return page.locator("#records td:last-child")


# Topics


def test_a_topic_is_created_as_its_command_would(console, full_node):
    refused = console.act("create-topic", status=400, topic="no spaces", partitions="3")
    assert re.search("name='topic'[^>]*aria-invalid", refused.html)
    assert refused.forms[-1].fields["partitions"] == "3"
    assert ["twin-by-form", "3"] in [row[:2] for row in console.submit(refused, {"topic": "twin-by-form"}).rows]

    described = console.submit(refused, {"topic": "twin-by-command", "_describe": "true"})
    full_node.run(*shlex.split(re.search("varve (log topic .*?) Copy", described.text)[1]))
    first, second = console.get("/topics?q=twin-by-").rows
    assert first[1:] == second[1:]


def test_retention_is_counted_before_it_changes_and_waits_for_consumers(console, full_node):
    create(full_node, "expiring", "--segment-bytes=1MiB")
    for _ in range(4):
        append_batch(console, "expiring", [{"value": "x" * 700_000}])
    full_node.run("log", "consumers", "commit", "slow", "expiring", "2")
    preview = console.act("change-topic", {"topic": "expiring", "setting": "retention_bytes"}, retention_bytes="0")
    assert "will delete 2 records" in preview.text and "Another 68" in preview.text
    console.submit(preview)
    assert "Last changed by owner" in console.get("/topics/expiring?tab=settings").text
    assert "holds back 68" in console.get("/topics/expiring?tab=consumers").text

    console.act("apply-retention", {"topic": "expiring"})
    wait("retention", lambda: console.get("/topics/expiring/0/1", status=None).status == 404)
    assert link(search(console, "expiring", {"from": 1}), "from=2")
    assert "still stored is 2" in console.get("/topics/expiring/0/1", status=404).text

    form = console.get("/actions/delete-topic?topic=expiring")
    assert "2 records" in form.text and "slow" in form.text
    console.submit(form, {"_confirmation": "other"}, status=400)
    console.submit(form, {"_confirmation": "expiring"})
    console.get("/topics/expiring", status=404)


def test_an_old_form_does_not_delete_more_than_it_has_announced(console, full_node):
    create(full_node, "reused")
    form = console.get("/actions/delete-topic?topic=reused")
    full_node.run("log", "topic", "delete", "reused", "--yes")
    create(full_node, "reused")
    replaced = console.submit(form, {"_confirmation": "reused"}, status=409)
    assert "it was replaced" in replaced.text

    append(full_node, "reused", "ab")
    grown = console.submit(replaced, status=409)
    assert "more was added" in grown.text and "2 records" in grown.text
    append(full_node, "reused", "c")
    console.submit(grown)
    console.get("/topics/reused", status=404)


def test_the_second_of_two_editors_sees_both_values(console, full_node):
    create(full_node, "contested")
    form = console.get("/actions/change-topic?topic=contested&setting=compression")
    full_node.run("log", "topic", "alter", "contested", "--compression=lz4")
    assert console.submit(form, {"compression": "zstd"}, status=409).rows == [["compression", "lz4", "zstd"]]


def test_a_node_without_topics_offers_to_create_one(node):
    assert "Create your first topic" in Client(node).get("/topics").text


def test_a_damaged_partition_names_its_file_and_the_repair(node, folder):
    create(node, "broken")
    append(node, "broken", ["intact"])
    with open(next((folder / "data/log/broken-0").glob("*.log")), "r+b") as segment:
        segment.seek(70)
        segment.write(b"!")
    console = Client(node)
    assert not console.get("/topics/broken").rows
    text = console.get("/topics/broken?tab=partitions").text
    assert "broken-0/00000000000000000000.log" in text and "varve log repair broken --partition 0" in text


def test_long_lists_are_filtered_ordered_and_paged(folder):
    names = [f"many-{number:03}" for number in range(450)]
    with Node(folder, {"topics": {name: {"partitions": 1} for name in names}}).start() as node:
        append(node, "many-333", ["largest"])
        console, listed, address = Client(node), [], "/topics?q=many-&order=-bytes"
        while address:
            page = console.get(address)
            listed += [row[0] for row in page.rows]
            address = link(page, "cursor=")
        assert listed == ["many-333", *names[:333], *names[334:]]


def test_the_kept_index_of_many_topics_hides_no_change(folder):
    kafka = f"127.0.0.1:{free_port()}"
    with Node(folder, {"kafka.listen": kafka}).start() as node:
        console, admin = Client(node), AdminClient({"bootstrap.servers": kafka})
        for first in range(0, 5000, 100):
            for created in admin.create_topics([NewTopic(f"many-{first + n}", 1) for n in range(100)]).values():
                created.result()
        assert console.get("/topics?q=late").rows == []
        create(node, "late")
        assert console.get("/topics?q=late").rows[0][:3] == ["late", "1", "0"]
        append(node, "late", range(100))
        assert console.get("/topics?q=late").rows[0][2] == "100"
        wait("the new order", lambda: console.get("/topics?q=is_system=false,records>0").rows)


# Records


def test_events_are_appended_as_json_and_by_their_fields(console, full_node):
    create(full_node, "typed")
    event = {"topic": "typed", "type": "varve.cluster.ErasureCoding.v1"}
    assert "not a valid uint32" in console.act("append-record", event, status=400, value='{"data_shards": -1}').text
    console.act("append-record", event, key=LARGEST, value=json.dumps({"data_shards": 4, "stripe_bytes": LARGEST}))
    record = console.get("/topics/typed/0/0")
    assert ["stripe_bytes", str(LARGEST), "uint64", "The bytes of a file in one stripe."] in record.rows
    assert f"Key {LARGEST}" in record.text
    assert '"data_shards": 4' in console.get("/topics/typed/0/0?tab=text").text
    assert "08 04 18 ff" in console.get("/topics/typed/0/0?tab=bytes").text

    newest = values(console.act("append-record", {"topic": "typed", "offset": 0}, field1="2"))[0]
    assert json.loads(newest) == {"data_shards": 4, "parity_shards": 2, "stripe_bytes": str(LARGEST)}
    assert [row[0] for row in search(console, "typed", {"q": "parity_shards = 0"}).rows] == ["0:0"]

    console.act("append-record", {"topic": "typed"}, type="shop.Unknown.v1", value="opaque")
    assert "no protobuf message for the type shop.Unknown.v1" in console.get("/topics/typed/0/2").text


@pytest.mark.parametrize("topic", ["__varve", "cluster"])
def test_the_topics_of_the_node_are_only_read(console, topic):
    page = console.get(f"/topics/{topic}")
    assert page.rows and "append-record" not in page.html
    refusal = change(console, f"/topics/{topic}/events", '{"value": "x"}', "application/json")
    assert refusal.status in (400, 403, 422) and topic in json.loads(refusal.body)["detail"]


def test_markup_in_a_record_is_text(console, full_node):
    hostile = "<script>'\"><img onerror=x><a href=javascript:x>\u202e"
    create(full_node, "markup")
    headers = [{"name": name, "value": hostile} for name in ("ce_type", hostile)]
    append_batch(console, "markup", [{"key": hostile, "value": json.dumps({hostile: hostile}), "headers": headers}])
    paths = ["/topics/markup", "/topics/markup/0/0", "/actions/append-record?topic=markup&offset=0"]
    for page in [*map(console.get, paths), search(console, "markup", {"q": hostile})]:
        assert hostile.replace("\u202e", "\\u{202E}") in page.text and "<img onerror" not in page.html


def test_records_are_selected_by_terms_offsets_and_times(console, full_node):
    create(full_node, "found", "--partitions=2")
    append_batch(console, "found", ({"key": f"user/{n % 3}", "value": json.dumps({"n": n})} for n in range(6)))
    append_batch(console, "found", [{"value": "=1+1", "headers": [{"name": "city", "value": "Graz"}]}], partition=1)

    def offsets(page):
        return " ".join(row[0] for row in page.rows)

    for query, expected in [
        ({"q": "n > 1 -key:user/0"}, "0:5 0:4 0:2"),
        ({"q": "header.city:Graz"}, "1:0"),
        ({"from": 2, "to": 4, "partition": 0}, "0:2 0:3"),
        ({"from": "15h", "partition": 1}, "1:0"),
        ({"from": "2020-01-01 00:00:00.000001Z", "q": "graz"}, "1:0"),
        ({"from": LARGEST}, ""),
    ]:
        assert offsets(search(console, "found", query)) == expected, query
    assert "<mark>n &gt;</mark>" in search(console, "found", {"q": "user n >"}).html

    record = console.get("/topics/found/0/1")
    assert link(record, "/0/0") and link(record, "/0/2")
    assert offsets(console.get(link(record, "from="))) == "0:4"

    exported = console.get(link(search(console, "found", {"q": "n>1", "to": 5}), "format=jsonl")).html
    assert exported.count("\n") == 3
    assert exported == full_node.run("log", "cat", "found", "--json", "--search=n>1", "--to=5").stdout
    rows = list(csv.DictReader(io.StringIO(console.get("/topics/found/export?format=csv").html)))
    assert [row["value"] for row in rows[-2:]] == ['{"n": 5}', "'=1+1"]


@pytest.mark.parametrize("cursor", ["before", "after"])
def test_the_slices_of_a_search_have_each_match_once(console, full_node, cursor):
    topic, found = f"sliced-{cursor}", []
    create(full_node, topic, "--partitions=3")
    for turn in range(5):
        append_batch(console, topic, ({"value": str(n)} for n in range(turn * 200, turn * 200 + 200)), partition=turn % 3)
    query = {"filter": "7", "limit": 17, "oldest_first": json.dumps(cursor == "after")}
    while query.get(cursor, True):
        part = json.loads(console.get(f"/api/v1/topics/{topic}/search?{urllib.parse.urlencode(query)}").body)
        found += part["records"]
        query[cursor] = part["next"]
    assert sorted(int(record["value"]) for record in found) == [n for n in range(1000) if "7" in str(n)]
    times = [record["timestamp"] for record in found]
    assert times == sorted(times, reverse=cursor == "before")


def test_no_parameter_of_a_page_causes_a_server_error(console):
    pages = ["/topics/orders?", "/topics/orders/export?", "/topics/orders/matches?", "/actions/append-record?topic=orders&"]
    for value in [-1, LARGEST, -LARGEST - 1, f"{LARGEST}.0_0_{LARGEST}", "9999-12-31T23:59:59Z", "99999d", "%22%E4%B8%AD%5C"]:
        names = ["q", "from", "to", "partition", "offset", "cursor", "last_event_id"]
        paths = [f"{page}{name}={value}" for page in pages for name in names]
        for path in [*paths, f"/topics/orders/0/{value}", f"/topics/orders/{value}/0/value"]:
            assert console.get(path, status=None).status < 500, path


def test_large_records_are_previewed_and_downloaded_whole(node):
    console, value = Client(node), random.Random(1).randbytes(20_000_000)
    create(node, "large", *(f"--{limit}-bytes-maximum=32MiB" for limit in ("record", "batch", "queue")))
    for _ in range(3):
        append_batch(console, "large", [{"value_base64": base64.b64encode(value).decode()}])
    listed = console.get("/topics/large")
    assert values(listed)[0] == f"0x{value[:128].hex()}…"
    assert "Only the beginning" in console.get("/topics/large/0/0").text
    assert console.get("/topics/large/0/0/value").body == value


def test_a_long_search_is_stopped_continued_and_abandoned(node, page):
    create(node, "haystack")
    append(node, "haystack", ['{"n": 1}'])
    node.stop()
    address = f"127.0.0.1:{free_port()}"
    node.settings |= {"grpc.listen": address, "access.anonymous": "manage"}
    node.start()
    log = LogClient(address)
    hay = log.check(["Append"], {"topic": "haystack", "records": [{"value": b'{"n": 0}'}] * 10_000})
    for _ in range(250):
        log.channel.unary_unary("/varve.log.v1.Log/Append")(hay, timeout=PATIENCE)
    log.close()
    # The new process has read none of these bytes.
    node.stop()
    node.start()
    visit(page, node, "/topics/haystack?q=n>0")
    expect(page.get_by_label("Progress of the search")).to_be_visible()
    page.get_by_role("button", name="Stop").click()
    expect(page.locator("#tail-state")).to_have_text("Stopped")
    progress = page.locator("#tail").get_attribute("data-progress")
    with page.expect_request(f"**/matches?*last_event_id={progress}"):
        page.get_by_role("button", name="Continue").click()
    expect(shown(page)).to_have_text(['{"n": 1}'], timeout=5 * PATIENCE * 1000)
    expect(page.locator("#tail-state")).to_have_text("Following")

    def bytes_read():
        with open(f"/proc/{node.process.pid}/io") as file:
            return int(file.readline().split()[1])

    readings = []

    def has_stopped_reading():
        readings.append(bytes_read())
        return node.is_ready() and len(readings) > 20 and readings[-1] - readings[-20] < 100_000

    # Closing the page ends a search. Its many terms make this one far slower than the first.
    whole = bytes_read()
    visit(page, node, "/topics/haystack?q=" + "+".join(["n<1"] * 15 + ["n>0"]))
    expect(page.get_by_label("Progress of the search")).to_be_visible()
    page.close()
    wait("the end of the search", has_stopped_reading)
    assert 100_000 < bytes_read() - whole < whole / 2


# Following


def test_a_followed_topic_is_paused_and_resumed_in_order(full_node, page):
    create(full_node, "followed")
    visit(page, full_node, "/topics/followed")
    append(full_node, "followed", [0])
    expect(shown(page)).to_have_text(["0"])
    page.keyboard.press("Space")
    expect(page.locator("#tail-state")).to_have_text("Paused")
    append(full_node, "followed", range(1, 101))
    page.get_by_role("button", name="Resume (100 new)").click()
    expect(shown(page)).to_have_text([str(n) for n in range(100, -1, -1)])
    expect(page.locator("#announcer")).to_have_text("Following")
    shown(page).first.click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Record followed-0@101")


def test_following_outlasts_a_restart_and_a_hidden_page(folder, page):
    def hide(is_hidden):
        page.evaluate("value => { Object.defineProperty(document, 'hidden', {value, configurable: true}) }", is_hidden)
        page.evaluate("() => document.dispatchEvent(new Event('visibilitychange'))")

    with Node(folder).start() as node:
        create(node, "lasting")
        visit(page, node, "/topics/lasting")
        append(node, "lasting", "ab")
        expect(shown(page)).to_have_count(2)
        node.kill()
        append(node, "lasting", "c")
        node.start()
        expect(shown(page)).to_have_text(list("cba"))
        hide(True)
        append(node, "lasting", "de")
        hide(False)
        expect(shown(page)).to_have_text(list("edcba"))


@pytest.mark.any_engine
def test_a_follower_appends_and_follows_through_a_failover(folder, page):
    with Cluster(folder, fails_over=True).start() as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        console = Client(follower)
        console.act("create-topic", topic="shared")
        wait("the topic", lambda: console.get("/topics/shared", status=None).status == 200)
        visit(page, follower, "/topics/shared")
        console.act("append-record", {"topic": "shared"}, value="before")
        leader.kill()
        cluster.leader()
        form = console.get("/actions/append-record?topic=shared")
        wait("an append", lambda: console.submit(form, {"value": "after"}, status=None).status == 200)
        expect(shown(page)).to_have_text(["after", "before"])


def test_nine_pages_of_one_browser_follow(node, page):
    create(node, "popular")
    pages = [page.context.new_page() for _ in range(9)]
    for each in pages:
        visit(each, node, "/topics/popular")
    append(node, "popular", ["news"])
    for each in pages:
        expect(shown(each)).to_have_text(["news"])


def test_a_flood_is_thinned_out_and_old_rows_are_dropped(node, page):
    create(node, "flood")
    visit(page, node, "/topics/flood")
    for turn in range(8):
        append(node, "flood", [turn] * 10_000, "--batch=100")
        expect(shown(page).first).to_have_text(str(turn))
    expect(page.locator("#records tr")).to_have_count(300)
    page.get_by_role("link", name="records left out").first.click()
    expect(shown(page)).to_have_count(100)


def test_a_following_page_grows_by_less_than_20_mib_an_hour(node, page):
    """An event of the node with 25 rows is repeated as often as 100 records a second cause one in three minutes."""
    create(node, "steady")
    page.add_init_script("""window.EventSource = class extends EventSource {
      constructor(url) { super(url); this.addEventListener("rows", event => { if (event.data) window.latest = event; }); }
    }""")
    visit(page, node, "/topics/steady")
    append_batch(Client(node), "steady", [{"value": f"order {number}"} for number in range(25)])
    expect(shown(page)).to_have_count(25)
    tools = page.context.new_cdp_session(page)

    def memory_after(events):
        # The rows are hidden meanwhile, since their layout would take most of the time.
        repeat = """count => {
          const {target, data} = latest, rows = document.getElementById("records");
          rows.hidden = true;
          while (count--) target.dispatchEvent(new MessageEvent("rows", {data: data.replaceAll("order", `order ${count}`)}));
          rows.hidden = false;
          latest = {target, data};
        }"""
        page.evaluate(repeat, events)
        tools.send("HeapProfiler.collectGarbage")
        usage = tools.send("Runtime.getHeapUsage")
        return usage["usedSize"] + usage["embedderHeapUsedSize"]

    before = memory_after(40)
    assert memory_after(4 * 180) - before < 1 << 20
    expect(page.locator("#records tr")).to_have_count(300)


# Consumers


def test_positions_are_previewed_before_they_are_set(console, full_node):
    create(full_node, "consumed", "--partitions=2")
    for partition in (0, 1):
        append_batch(console, "consumed", [{"value": "x"}] * (3 + partition), partition)
        full_node.run("log", "consumers", "commit", "mailer", "consumed", "2", "--partition", partition)

    def lags():
        return [row[2] for row in console.get("/consumers/positions?consumer=mailer").rows]

    preview = console.act("reset-consumer", {"consumer": "mailer"}, position="15h")
    assert preview.rows == [[f"consumed-{partition}", "2", "0", "repeats 2"] for partition in (0, 1)]
    assert lags() == ["1", "2"]
    console.submit(preview)
    assert lags() == ["3", "4"]
    console.act("remove-consumer", {"consumer": "mailer"}, _confirmation="mailer")
    assert "No consumers" in console.get("/topics/consumed?tab=consumers").text


def test_a_group_is_changed_only_without_members(folder):
    address, group = f"127.0.0.1:{free_port()}", {"consumer": "<b>/..", "kind": "group"}

    def read_one():
        settings = {"bootstrap.servers": address, "group.id": group["consumer"], "client.id": "till"}
        consumer = Consumer(settings | {"auto.offset.reset": "earliest", "enable.auto.commit": False})
        consumer.subscribe(["sales"])
        message = consumer.poll(PATIENCE)
        consumer.commit(message, asynchronous=False)
        return consumer, message.value()

    with Node(folder, {"kafka.listen": address}).start() as node:
        create(node, "sales")
        append(node, "sales", "abc")
        console, (consumer, _) = Client(node), read_one()
        assert "till" in console.get(link(console.get("/consumers"), "kind=group")).text
        assert "has active members" in console.get(f"/actions/reset-consumer?{urllib.parse.urlencode(group)}").text
        path = f"/consumers/{urllib.parse.quote(group['consumer'], safe='')}/reset"
        change(console, path, json.dumps({"is_group": True, "position": "end"}), "application/json").expect(409)
        consumer.close()
        wait("the member to leave", lambda: "no members" in console.get("/consumers").text)
        console.submit(console.act("reset-consumer", group, position="2"))
        consumer, value = read_one()
        consumer.close()
        assert value == b"c"
        wait("the member to leave", lambda: "no members" in console.get("/consumers").text)
        assert not link(console.act("delete-group", group, _confirmation=group["consumer"]), "kind=group")


def test_many_groups_are_ordered_by_their_lag(folder, long):
    count = 10_000 if long else 250
    address = f"127.0.0.1:{free_port()}"
    with Node(folder, {"kafka.listen": address}).start() as node:
        create(node, "sales")
        append(node, "sales", range(count))
        admin = AdminClient({"bootstrap.servers": address})
        for n in range(count):
            offsets = ConsumerGroupTopicPartitions(f"g{n}", [TopicPartition("sales", 0, n)])
            admin.alter_consumer_group_offsets([offsets])[f"g{n}"].result(PATIENCE)
        page = Client(node).get("/topics/sales?tab=consumers&order=-lag")
        assert [row[0] for row in page.rows] == [f"g{n}" for n in range(100)]
        assert f"100 of {count:,}" in page.text
