"""Bangumi's workers with real services: MySQL, Redis, Meilisearch, an S3 service and clients of Kafka and gRPC.

Each worker runs in the node first, then as a process of its own that reads the node's topics as a Kafka client. In both cases
the services are down for a while (--seconds); afterwards all effects must have arrived, in order and once.
"""

import json
import re
import shutil
import signal
import sqlite3
import time
import urllib.request

import confluent_kafka
import confluent_kafka.admin
import grpc
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from ..capture.node import CaptureNode
from ..console.client import Client
from ..console.test_storage import showing
from ..harness import PATIENCE, ROOT, VARVE, Process, free_port, get, run, wait
from ..harness.debezium import PREFIX
from ..harness.meilisearch import Meilisearch
from ..harness.redis import Redis
from ..harness.s3 import S3

TABLES = """
CREATE TABLE chii_subjects (subject_id int unsigned PRIMARY KEY AUTO_INCREMENT,
  subject_type_id smallint unsigned NOT NULL DEFAULT 2, subject_name varchar(80) NOT NULL,
  subject_name_cn varchar(80) NOT NULL DEFAULT '', subject_platform smallint unsigned NOT NULL DEFAULT 1,
  subject_nsfw tinyint(1) NOT NULL DEFAULT 0, subject_ban tinyint unsigned NOT NULL DEFAULT 0,
  subject_wish int NOT NULL DEFAULT 3, subject_collect int NOT NULL DEFAULT 0, subject_doing int NOT NULL DEFAULT 0,
  subject_on_hold int NOT NULL DEFAULT 0, subject_dropped int NOT NULL DEFAULT 0, field_infobox mediumtext,
  field_meta_tags mediumtext);
CREATE TABLE chii_subject_fields (field_sid int unsigned PRIMARY KEY, field_tags mediumtext NOT NULL,
  field_rate_1 int NOT NULL DEFAULT 0, field_rate_8 int NOT NULL DEFAULT 2, field_rank int NOT NULL DEFAULT 7,
  field_date date NOT NULL DEFAULT '2008-04-06', field_redirect int NOT NULL DEFAULT 0);
CREATE TABLE chii_characters (crt_id int unsigned PRIMARY KEY, crt_name varchar(255) NOT NULL, crt_infobox mediumtext,
  crt_redirect int NOT NULL DEFAULT 0);
CREATE TABLE chii_persons (prsn_id int unsigned PRIMARY KEY, prsn_name varchar(255) NOT NULL,
  prsn_seiyu tinyint NOT NULL DEFAULT 1, prsn_redirect int NOT NULL DEFAULT 0);
CREATE TABLE chii_members (uid int unsigned PRIMARY KEY, password_crypt char(64) NOT NULL,
  new_notify smallint unsigned NOT NULL DEFAULT 0, avatar varchar(255) NOT NULL DEFAULT '');
CREATE TABLE chii_os_web_sessions (`key` char(64) PRIMARY KEY, user_id int unsigned NOT NULL, expired_at bigint NOT NULL);
CREATE TABLE chii_timeline (tml_id int unsigned PRIMARY KEY AUTO_INCREMENT, tml_uid mediumint unsigned NOT NULL,
  tml_cat smallint unsigned NOT NULL, tml_type smallint unsigned NOT NULL, tml_related char(255) NOT NULL,
  tml_memo mediumtext NOT NULL, tml_img mediumtext NOT NULL, tml_batch tinyint unsigned NOT NULL,
  tml_source tinyint unsigned NOT NULL, tml_replies mediumint unsigned NOT NULL, tml_dateline int unsigned NOT NULL,
  KEY query_tml_cat (tml_uid, tml_cat)) DEFAULT CHARSET=utf8mb4;
"""


class Site:
    """A node that captures the database, and the services of its workers. A test starts those that it needs."""

    def __init__(self, folder, database):
        self.folder, self.database, self.sql = folder, database, database.sql
        self.redis, self.search, self.s3 = Redis(folder / "redis"), Meilisearch(folder / "search"), S3(folder / "s3")
        self.kafka_port, self.grpc_port = free_port(), free_port()
        settings = {
            "canal.debezium_prefix": PREFIX,
            "access.anonymous_topics": ["*", f"{PREFIX}.*"],
            "kafka.listen": f"127.0.0.1:{self.kafka_port}",
            "bangumi.redis": self.redis.url,
            "bangumi.search_url": self.search.url,
            "bangumi.images.endpoint": self.s3.url,
            "bangumi.images.access_key": S3.access_key,
            "bangumi.images.secret_key": S3.secret_key,
        }
        self.node = CaptureNode(folder / "node", database.mysql, ["bangumi.*"], settings)
        self.sql(*TABLES.split(";\n")[:-1])

    def subscribe(self):
        self.notifications = self.redis.subscribe("event-user-notify-*")

    def move_out_of_node(self, name):
        """Restarts the node without a worker, and returns a process that does the work instead."""
        self.node.stop()
        self.node.settings[f"bangumi.{name}"] = False
        self.node.start_streaming()
        port, tables = free_port(), ("chii_subjects", "chii_subject_fields", "chii_members")
        env = {
            "MYSQL_PORT": self.database.mysql.port,
            "MYSQL_USER": "root",
            "MYSQL_PASS": "",
            "RUST_MYSQL_DSN": self.database.url,
            "REDIS_URI": self.redis.url,
            "KAFKA_BROKER": f"127.0.0.1:{self.kafka_port}",
            "KAFKA_TOPICS": ",".join(f"{PREFIX}.bangumi.{table}" for table in tables),
            "MEILISEARCH_URL": self.search.url,
            "S3_ENTRY_POINT": self.s3.url,
            "S3_ACCESS_KEY": S3.access_key,
            "S3_SECRET_KEY": S3.secret_key,
            "HTTP_PORT": port,
            "GRPC_PORT": self.grpc_port,
        }
        worker = Process([VARVE, "worker", name], self.folder / "worker.log", env=env, cwd=self.folder)
        worker.wait_until("the worker to start", lambda: "node ready" in worker.output())
        assert get(port, "/metrics")
        first = re.search(r"service (?:ready|not ready yet).*?service\W+(?!loops)([a-z-]+)", worker.output())
        assert first[1] == "admin", "the admin port opens first"
        return worker


# Effects of changed rows


def add_indexed_rows(site):
    """Returns the document that the search index must have for subject 8."""
    site.sql(
        "INSERT INTO chii_subjects (subject_id, subject_name, subject_name_cn, field_infobox, field_meta_tags) VALUES "
        "(8, 'Code &amp; Geass', '反叛的鲁路修', '{{Infobox animanga\\r\\n|别名={\\r\\n[R2]\\r\\n}\\r\\n}}', 'TV 原创'), "
        "(9, 'Locked', '', NULL, '')",
        "UPDATE chii_subjects SET subject_ban = 1 WHERE subject_id = 9",
        "INSERT INTO chii_subject_fields (field_sid, field_tags) VALUES "
        """(8, 'a:1:{i:0;a:2:{s:8:"tag_name";s:6:"机战";s:6:"result";s:2:"23";}}')""",
        "INSERT INTO chii_characters (crt_id, crt_name) VALUES (1, 'Lelouch')",
        "INSERT INTO chii_persons (prsn_id, prsn_name) VALUES (3, 'Jun')",
    )
    return {
        "id": 8,
        "tag": ["机战"],
        "meta_tag": ["TV", "原创"],
        "name": "Code & Geass",
        "aliases": ["反叛的鲁路修", "R2"],
        "date": 20080406,
        "score": 8,
        "rating_count": 2,
        "page_rank": 2,
        "heat": 3,
        "rank": 7,
        "platform": 1,
        "type": 2,
        "nsfw": False,
    }


def check_effects(site, round, outage):
    """Changes rows, some of them while services are down."""
    uid = 100 * round
    site.sql(
        f"INSERT INTO chii_members (uid, password_crypt, avatar) VALUES ({uid}, 'old', '0/{uid}.jpg')",
        f"INSERT INTO chii_os_web_sessions VALUES ('s{uid}', {uid}, 4000000000), ('t{uid}', {uid}, 4000000000), ('other{uid}', "
        "1, 4000000000)",
    )
    for name in (f"s{uid}", f"t{uid}", f"other{uid}"):
        site.redis.command("SET", f"chii:web:session:{name}", "{}")
    old = f"/pic/user/l/000/{uid}.jpg"
    for name in (f"{old}/100x100", f"{old}/200", f"/hd{old}", "/pic/user/l/another.jpg"):
        site.s3.client.put_object(Bucket="img-resize", Key=name, Body=b"image")
    site.sql(
        f"INSERT INTO chii_subjects (subject_id, subject_name) VALUES ({uid}, 'New')",
        f"UPDATE chii_members SET new_notify = 1 WHERE uid = {uid}",
    )
    notification = '{"user_id":%d,"new_notify":%d}'
    wait("a new document", lambda: (site.search.document("subjects", uid) or {}).get("name") == "New")
    wait("a notification", lambda: json.dumps(notification % (uid, 1)) in site.notifications())

    site.redis.kill()
    site.search.kill()
    # It has its objects in memory only, so it is suspended instead.
    site.s3.process.send_signal(signal.SIGSTOP)
    site.sql(
        f"UPDATE chii_subjects SET subject_name = 'Newer' WHERE subject_id = {uid}",
        f"UPDATE chii_subjects SET subject_name = 'Newest' WHERE subject_id = {uid}",
        f"INSERT INTO chii_subjects (subject_id, subject_name) VALUES ({uid + 1}, 'Gone')",
        f"DELETE FROM chii_subjects WHERE subject_id = {uid + 1}",
        f"UPDATE chii_members SET new_notify = 2 WHERE uid = {uid}",
        f"UPDATE chii_members SET password_crypt = 'new' WHERE uid = {uid}",
        f"UPDATE chii_members SET avatar = '000/{uid}.jpg?r=2' WHERE uid = {uid}",
        f"UPDATE chii_members SET new_notify = 3 WHERE uid = {uid}",
    )
    time.sleep(outage)
    site.s3.process.send_signal(signal.SIGCONT)
    # Redis drops a message without a subscriber, so the worker must not reach it first.
    site.redis.start(listens=False)
    site.subscribe()
    site.redis.listen()
    site.search.start()

    wait("the changed document", lambda: (site.search.document("subjects", uid) or {}).get("name") == "Newest")
    wait("the notifications", lambda: len(site.notifications()) == 2)
    assert site.search.document("subjects", uid + 1) is None, "a deleted subject"
    assert site.notifications() == [json.dumps(notification % (uid, count)) for count in (2, 3)], "notifications"
    assert site.redis.command("KEYS", f"chii:web:session:*{uid}") == f"chii:web:session:other{uid}", "the sessions in Redis"
    sessions = site.sql(
        f"SELECT `key`, expired_at < 4000000000 FROM chii_os_web_sessions WHERE `key` LIKE '%{uid}' ORDER BY `key`"
    )
    assert [(key, int(is_expired)) for key, is_expired in sessions] == [(f"other{uid}", 0), (f"s{uid}", 1), (f"t{uid}", 1)], (
        "the sessions"
    )
    assert site.s3.keys("img-resize") == [f"/hd{old}", "/pic/user/l/another.jpg"], "resized images"
    site.s3.client.delete_object(Bucket="img-resize", Key=f"/hd{old}")


def test_a_row_is_indexed_only_after_its_commit_has_ended(folder, database, mysql):
    site = Site(folder, database)
    for service in (site.redis, site.search):
        service.start()
    site.node.settings["bangumi.canal"] = True
    site.sql("INSERT INTO chii_subjects (subject_id, subject_name) VALUES (1, 'Indexed')")
    site.node.start_streaming()
    site.node.wait_for_lines("search index built", 3)
    site.node.stop()
    site.sql("UPDATE chii_subjects SET subject_name = 'Before'")

    def name():
        return site.search.document("subjects", 1)["name"]

    # This is the state within a commit: the binlog has a change of the row, whose new value other sessions do not see yet.
    with mysql.connect("bangumi") as connection, connection.cursor() as cursor:
        for statement in "SET sql_log_bin = 0", "BEGIN", "UPDATE chii_subjects SET subject_name = 'After'":
            cursor.execute(statement)
        site.node.start()
        reads = "SELECT 1 FROM information_schema.PROCESSLIST WHERE INFO LIKE 'SELECT * FROM chii_subjects%'"
        wait("the worker's read", lambda: mysql.sql(reads) or name() != "Indexed")
        connection.commit()
    wait("the document", lambda: name() != "Indexed")
    assert name() == "After"


def test_effects_of_changed_rows_arrive_after_an_outage(folder, database, duration):
    site = Site(folder, database)
    for service in (site.redis, site.search, site.s3):
        service.start()
    site.s3.client.create_bucket(Bucket="img-resize")
    site.subscribe()
    document = add_indexed_rows(site)
    site.node.settings["bangumi.canal"] = True
    site.node.start_streaming()
    indexed = {"persons": 3, "characters": 1, "subjects": 8}
    site.node.wait_until("the search indexes", lambda: all(site.search.document(*item) for item in indexed.items()))
    assert site.search.document("subjects", 8) == document
    assert site.search.document("subjects", 9) is None, "a locked subject"
    check_effects(site, 1, duration(3, 60))
    worker = site.move_out_of_node("canal")
    check_effects(site, 2, duration(3, 60))
    worker.stop()
    site.node.stop()


def test_a_row_that_the_search_engine_has_refused_is_indexed_by_a_retry(folder, database):
    site = Site(folder, database)
    site.redis.start()
    site.search.start()
    site.node.settings["bangumi.canal"] = True
    console = Client(site.node.start_streaming())
    showing(console, "/catalogue?tab=search", "subjects ready")
    showing(console, "/catalogue?tab=search", "persons ready")

    def set_primary_key(name):
        """The engine runs its tasks in order, so later documents meet the new key."""
        body, headers = json.dumps({"primaryKey": name}).encode(), {"Content-Type": "application/json"}
        urllib.request.urlopen(
            urllib.request.Request(f"{site.search.url}/indexes/persons", body, headers, method="PATCH")
        ).close()

    set_primary_key("absent")
    site.sql("INSERT INTO chii_persons (prsn_id, prsn_name) VALUES (3, 'Jun')")
    showing(console, "/catalogue", "Failed 1")
    assert "1 letter retried" in site.node.run("jobs", "retry", "bangumi-canal").stdout
    assert "Failed 1" in console.get("/catalogue").text
    set_primary_key("id")
    site.node.run("jobs", "retry", "bangumi-canal")
    assert site.search.document("persons", 3) and "Failed 0" in console.get("/catalogue").text
    assert [row[-1] for row in console.get("/catalogue?tab=search").rows] == ["0", "1", "0"]
    site.search.kill()
    assert "the search engine" in console.get("/catalogue?tab=search").text
    site.node.stop()


# The timeline


def check_timeline(site, user):
    producer = confluent_kafka.Producer({"bootstrap.servers": f"127.0.0.1:{site.kafka_port}"})
    start = 1_700_000_000

    def send(operation, seconds, **members):
        message = {"uid": user, **members, "createdAt": start + seconds, "source": 5}
        producer.produce(
            "timeline", key=str(user), value=json.dumps({"op": operation, "message": message}, separators=(",", ":"))
        )

    anime = {"id": 8, "type": 2}
    send("subject", 0, subject=anime, collect={"id": 4242, "type": 2, "rate": 8, "comment": "it's <fine>"})
    send("subject", 300, subject={"id": 9, "type": 2}, collect={"id": 4243, "type": 2, "rate": 0, "comment": ""})
    send("progressEpisode", 400, subject=anime, episode={"id": 1027, "status": 2})
    send("progressEpisode", 700, subject=anime, episode={"id": 1028, "status": 2})
    send("progressSubject", 800, subject={"id": 10, "type": 1, "eps": 12, "volumes": 0}, collect={"epsUpdate": 6})
    send("progressSubject", 900, subject={"id": 10, "type": 1, "eps": 12, "volumes": 0}, collect={"epsUpdate": 8})
    producer.produce("timeline", value="no JSON")
    send("future", 950)
    send("statusTsukkomi", 1000, text="汉 😀 'short' post\\")
    send("mono", 1100, cat=1, type=1, id=1, name="Lelouch")
    assert producer.flush(PATIENCE) == 0
    producer.close()

    def rows():
        columns = "tml_cat, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline"
        return site.sql(f"SELECT {columns} FROM chii_timeline WHERE tml_uid = {user} ORDER BY tml_id")

    wait("the timeline", lambda: len(rows()) >= 5)
    first = '{"subject_id":8,"collect_id":4242,"collect_comment":"it&#39;s &lt;fine&gt;","collect_rate":8}'
    second = '{"subject_id":9,"collect_id":4243,"collect_comment":"","collect_rate":0}'
    assert rows() == [
        ("3", "6", "8", f'{{"8":{first},"9":{second}}}', "1", "5", str(start)),
        ("4", "2", "8", '{"subject_id":8,"subject_type_id":2,"ep_id":1028}', "0", "5", str(start + 400)),
        (
            "4",
            "0",
            "10",
            '{"subject_id":10,"subject_type_id":1,"eps_total":"12","eps_update":8,"vols_total":"??"}',
            "0",
            "5",
            str(start + 800),
        ),
        ("5", "1", "", "汉 😀 'short' post\\", "0", "5", str(start + 1000)),
        ("8", "1", "1", '{"cat":1,"id":1,"name":"Lelouch"}', "0", "5", str(start + 1100)),
    ], "the timeline"


def check_grpc(site):
    """Calls the service as a client that was generated from its schema."""
    path = site.folder / "timeline.descriptors"
    run(["protoc", "-I", ROOT / "Schemas/bangumi", f"--descriptor_set_out={path}", "timeline.proto"])
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(path.read_bytes()).file:
        pool.Add(file)
    channel = grpc.insecure_channel(f"127.0.0.1:{site.grpc_port}")

    def call(name, /, **members):
        types = [
            message_factory.GetMessageClass(pool.FindMessageTypeByName(f"api.v1.{name}{end}")) for end in ("Request", "Response")
        ]
        method = channel.unary_unary(
            f"/api.v1.TimeLineService/{name}",
            request_serializer=types[0].SerializeToString,
            response_deserializer=types[1].FromString,
        )
        return method(types[0](**members), timeout=PATIENCE, wait_for_ready=True)

    assert call("Hello", name="nn").message == "hello from nn", "the greeting"
    subject = {"id": 800008, "type": 2, "eps_total": 12}
    call("SubjectCollect", user_id=77, subject=subject, collection=2, comment="it's good", rate=8, collection_id=4242)
    call("SubjectCollect", user_id=77, subject=subject, collection=2, comment="good", rate=8, collection_id=4242)
    call("SubjectProgress", user_id=77, subject=subject, eps_update=3)
    call("SubjectProgress", user_id=77, subject=subject, eps_update=4)
    call("EpisodeCollect", user_id=77, subject=subject, last={"id": 1027})
    with pytest.raises(grpc.RpcError) as refusal:
        call("SubjectCollect", user_id=77, subject=subject, collection=9)
    assert refusal.value.code() == grpc.StatusCode.UNKNOWN
    progress = (
        'a:7:{s:11:"vols_update";%s;s:10:"vols_total";%s;s:10:"eps_update";%s;s:9:"eps_total";%s;'
        's:10:"subject_id";s:6:"800008";s:15:"subject_type_id";s:1:"2";s:5:"ep_id";%s;}'
    )
    assert [row[0] for row in site.sql("SELECT tml_memo FROM chii_timeline WHERE tml_uid = 77 ORDER BY tml_id")] == [
        'a:4:{s:15:"collect_comment";s:4:"good";s:12:"collect_rate";i:8;s:10:"subject_id";s:6:"800008";s:10:"collect_id";i:4242;}',
        progress % ("i:0", 's:2:"??"', "i:4", 's:2:"12"', "N"),
        progress % ("N", "N", "N", "N", "i:1027"),
    ], "entries of the gRPC service"


def test_the_timeline_gets_each_action_once(folder, database):
    site = Site(folder, database)
    site.node.settings["bangumi.timeline"] = True
    site.node.start_streaming()
    check_timeline(site, 900001)
    worker = site.move_out_of_node("timeline")
    check_timeline(site, 900002)
    check_grpc(site)
    worker.stop()
    site.node.stop()


def post(text, user=1):
    return json.dumps({"op": "statusTsukkomi", "message": {"uid": user, "createdAt": 1_700_000_000, "text": text}})


def posts(site):
    return sorted(row[0] for row in site.sql("SELECT tml_memo FROM chii_timeline"))


def produce(site, value, partition=0, timestamp=0, **settings):
    producer = confluent_kafka.Producer({"bootstrap.servers": f"127.0.0.1:{site.kafka_port}"} | settings)
    if "transactional.id" in settings:
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
    errors = []
    producer.produce(
        "timeline", value, partition=partition, timestamp=timestamp, on_delivery=lambda error, _: errors.append(error)
    )
    assert producer.flush(PATIENCE) == 0 and errors == [None]
    return producer


def test_the_timeline_has_the_committed_messages_of_all_partitions(folder, database):
    site = Site(folder, database)
    node = site.node
    node.settings["bangumi.timeline"] = True
    node.start_streaming()
    produce(site, post("aborted"), **{"transactional.id": "a"}).abort_transaction(PATIENCE)
    produce(site, post("first"))
    node.wait_until("the first post", lambda: "first" in posts(site))
    transaction = produce(site, post("open"), **{"transactional.id": "b", "transaction.timeout.ms": 600_000})
    admin = confluent_kafka.admin.AdminClient({"bootstrap.servers": f"127.0.0.1:{site.kafka_port}"})
    admin.create_partitions([confluent_kafka.admin.NewPartitions("timeline", 2)])["timeline"].result(PATIENCE)
    assert posts(site) == ["first"]
    produce(site, post("second"), partition=1)
    node.wait_until("the post in the new partition", lambda: "second" in posts(site))
    assert posts(site) == ["first", "second"]
    transaction.commit_transaction(PATIENCE)
    transaction.close()
    del admin
    node.wait_until("the committed post", lambda: node.metrics()["varve_timeline_worker_actions_total"] == 3)
    node.stop()
    node.start_streaming()
    produce(site, post("third"), partition=1)
    node.wait_until("the post after a restart", lambda: node.metrics()["varve_timeline_worker_actions_total"] > 0)
    assert posts(site) == ["first", "open", "second", "third"]
    assert node.settle().metrics()["varve_timeline_worker_actions_total"] == 1, "the positions of both partitions are kept"
    node.stop()


def test_a_message_of_the_largest_size_becomes_a_dead_letter(folder, database):
    site = Site(folder, database)
    site.node.settings |= {
        "bangumi.timeline": True,
        "topics": {"timeline": {"record_bytes_maximum": "4 MiB", "batch_bytes_maximum": "4 MiB"}},
    }
    site.node.start_streaming()
    produce(site, "x" * 3_000_000, **{"message.max.bytes": 4_000_000})
    produce(site, post("after"))
    site.node.wait_until("the next post", lambda: posts(site) == ["after"])
    assert "0 letters retried, 1 skipped" in site.node.run("jobs", "retry", "bangumi-timeline").stdout
    site.node.stop()
    assert "varve_truncated" in site.node.run("log", "cat", "timeline.dead-letters", "--json").stdout


def test_a_worker_keeps_its_producer_of_dead_letters_until_it_is_fenced(folder, database):
    site = Site(folder, database)
    site.node.settings["bangumi.timeline"] = True
    site.node.start_streaming()
    worker, topic = site.move_out_of_node("timeline"), "go-timeline-worker.dead-letters"

    def refuse(count, then):
        for _ in range(count):
            produce(site, post("refused", user=1 << 24))
        produce(site, post(then))
        worker.wait_until("the next post", lambda: then in posts(site))

    def producers():
        return site.node.metrics()['varve_kafka_requests_total{call="InitProducerId"}']

    refuse(1, "first")
    before = producers()
    refuse(3, "second")
    assert producers() == before
    other = confluent_kafka.Producer({"bootstrap.servers": f"127.0.0.1:{site.kafka_port}", "transactional.id": topic})
    other.init_transactions(PATIENCE)
    other.close()
    refuse(1, "third")
    worker.stop()
    site.node.stop()
    assert site.node.run("log", "cat", topic, "--json").stdout.count("varve_error") == 5


@pytest.mark.parametrize("broker", ["running", "suspended", "killed"])
def test_a_worker_that_stops_leaves_its_group_if_the_broker_responds(folder, database, broker):
    site = Site(folder, database)
    node = site.node
    node.settings["bangumi.timeline"] = True
    node.start_streaming()
    worker = site.move_out_of_node("timeline")
    admin = confluent_kafka.admin.AdminClient({"bootstrap.servers": f"127.0.0.1:{site.kafka_port}"})
    worker.wait_until("the worker to read", lambda: node.metrics().get('varve_kafka_requests_total{call="Fetch"}'))

    def members():
        return admin.describe_consumer_groups(["go-timeline-worker"])["go-timeline-worker"].result(PATIENCE).members

    assert len(members()) == 1
    if broker != "running":
        node.process.send_signal(signal.SIGSTOP if broker == "suspended" else signal.SIGKILL)
    worker.stop()
    if broker == "running":
        wait("the request to leave", lambda: node.metrics().get('varve_kafka_requests_total{call="LeaveGroup"}'))
        wait("an empty group", lambda: members() == [])
    node.kill()


def test_a_worker_that_fails_is_reported_until_it_works_again(folder, database):
    site = Site(folder, database)
    node, gauge = site.node, 'varve_component_degraded{component="bangumi-timeline"}'
    node.settings["bangumi.timeline"] = True
    node.start_streaming()
    site.sql("ALTER TABLE chii_timeline RENAME COLUMN tml_img TO other")
    produce(site, post("late"))
    node.wait_until("the failure", lambda: node.lines("updating the timeline failed", cause="tml_img"))
    node.wait_until("the node to be ready", node.is_ready)
    node.wait_until("the worker to be reported", lambda: node.metrics()[gauge] == 1)
    site.sql("ALTER TABLE chii_timeline RENAME COLUMN other TO tml_img")
    node.wait_until("the post", lambda: posts(site) == ["late"])
    node.wait_until("the worker to recover", lambda: node.metrics()[gauge] == 0)
    node.stop()


def test_a_deleted_timeline_is_created_again(folder, database):
    site = Site(folder, database)
    node = site.node
    node.settings["bangumi.timeline"] = True
    node.start_streaming()
    produce(site, post("first"))
    node.wait_until("the first post", lambda: node.metrics()["varve_timeline_worker_actions_total"] == 1)
    node.run("log", "topic", "delete", "timeline", "--yes")
    node.wait_until("the topic", lambda: "timeline" in node.run("log", "topic", "list").stdout.split())
    # The clock of this producer is behind.
    produce(site, post("second"), timestamp=1_000_000_000_000)
    node.wait_until("the second post", lambda: posts(site) == ["first", "second"])
    node.stop()


def test_no_change_is_skipped_after_canal_is_restored_from_an_older_copy(folder, database):
    site = Site(folder, database)
    node, topic, backup = site.node, site.node.data / "log/canal-0", folder / "backup"
    site.redis.start()
    site.subscribe()
    site.sql("INSERT INTO chii_members (uid, password_crypt, avatar) VALUES (1, '', '')")
    node.settings["bangumi.canal"] = True
    del node.settings["bangumi.search_url"]

    def notify(count):
        site.sql(f"UPDATE chii_members SET new_notify = {count}")
        expected = json.dumps(f'{{"user_id":1,"new_notify":{count}}}')
        node.wait_until(f"notification {count}", lambda: expected in site.notifications())

    node.start_streaming().stop()
    shutil.copytree(topic, backup)
    # Newer moments would show that the partition has been put back.
    moments = shutil.copytree(node.data / "log/varve.moments-0", node.folder / "moments")
    # The events of a snapshot are not captured again, so that new changes get their offsets.
    node.run("canal", "snapshot", "--yes")
    node.start_streaming()
    notify(1)
    node.stop()
    shutil.rmtree(topic)
    backup.rename(topic)
    shutil.rmtree(node.data / "log/varve.moments-0")
    moments.rename(node.data / "log/varve.moments-0")
    node.run("replay", "--projection", "canal", "--accept-loss", *node.arguments())
    node.start_streaming()
    notify(2)
    node.stop()


def test_a_password_that_arrives_by_a_snapshot_ends_the_sessions_of_its_user(folder, database):
    site = Site(folder, database)
    node = site.node
    site.redis.start()
    site.sql("INSERT INTO chii_members (uid, password_crypt) VALUES (1, 'kept'), (2, 'old')")
    node.settings["bangumi.canal"] = True
    del node.settings["bangumi.search_url"]
    node.start_streaming()
    site.subscribe()
    site.sql("UPDATE chii_members SET password_crypt = 'changed earlier', new_notify = 1 WHERE uid = 1")
    node.wait_until("the notification", site.notifications)
    node.stop()
    site.sql("INSERT INTO chii_os_web_sessions VALUES ('a', 1, 4000000000), ('b', 2, 4000000000)")
    site.sql("UPDATE chii_members SET password_crypt = 'new' WHERE uid = 2")
    node.run("canal", "snapshot", "--yes")
    node.start_streaming()
    query = "SELECT user_id FROM chii_os_web_sessions WHERE expired_at < 4000000000"
    ended = node.wait_until(
        "the end of a session", lambda: node.tables("canal").execute(query).fetchall(), ignoring=sqlite3.Error
    )
    assert ended == [(2,)]
    node.stop()


def test_a_new_worker_misses_no_change_while_it_builds_the_search_index(folder, database):
    site = Site(folder, database)
    node = site.node
    site.redis.start()
    site.subscribe()
    site.sql("INSERT INTO chii_members (uid, password_crypt, avatar) VALUES (1, '', '')")
    node.settings["bangumi.canal"] = True
    node.start_streaming()
    node.wait_until("the build", lambda: node.lines("building the search index failed"))
    site.sql("UPDATE chii_members SET new_notify = 1")
    query = "SELECT new_notify FROM chii_members"
    node.wait_until("the change", lambda: node.tables("canal").execute(query).fetchall() == [(1,)], ignoring=sqlite3.Error)
    node.kill()
    del node.settings["bangumi.search_url"]
    node.start()
    node.wait_until("the notification", site.notifications)
    node.stop()


def test_a_removed_avatar_leaves_the_images_of_others(folder, database):
    site = Site(folder, database)
    site.redis.start()
    site.s3.start()
    site.subscribe()
    site.s3.client.create_bucket(Bucket="img-resize")
    site.s3.client.put_object(Bucket="img-resize", Key="/pic/user/l/another.jpg", Body=b"image")
    site.sql("INSERT INTO chii_members (uid, password_crypt, avatar) VALUES (1, '', 'own.jpg')")
    site.node.settings["bangumi.canal"] = True
    del site.node.settings["bangumi.search_url"]
    site.node.start_streaming()
    site.sql("UPDATE chii_members SET avatar = ''", "UPDATE chii_members SET new_notify = 1")
    site.node.wait_until("the later change", site.notifications)
    assert site.s3.keys("img-resize") == ["/pic/user/l/another.jpg"]
    site.node.stop()
