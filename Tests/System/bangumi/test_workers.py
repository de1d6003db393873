"""Bangumi's workers with real services: MySQL, Redis, Meilisearch, an S3 service and clients of Kafka and gRPC.

The workers run in the node first, then as processes of their own that read the node's topics as Kafka clients. In both cases Redis and
Meilisearch are down for a while; afterwards all effects must have arrived, in order and once.

Usage: workers.py PROGRAM [--outage SECONDS]
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request

import boto3
import confluent_kafka
import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from workload import ROOT, Node, Server, free_port, wait

PREFIX = "debezium.chii"
TABLES = """
CREATE TABLE chii_subjects (subject_id int unsigned PRIMARY KEY AUTO_INCREMENT, subject_type_id smallint unsigned NOT NULL DEFAULT 2,
  subject_name varchar(80) NOT NULL, subject_name_cn varchar(80) NOT NULL DEFAULT '', subject_platform smallint unsigned NOT NULL DEFAULT 1,
  subject_nsfw tinyint(1) NOT NULL DEFAULT 0, subject_ban tinyint unsigned NOT NULL DEFAULT 0, subject_wish int NOT NULL DEFAULT 3,
  subject_collect int NOT NULL DEFAULT 0, subject_doing int NOT NULL DEFAULT 0, subject_on_hold int NOT NULL DEFAULT 0,
  subject_dropped int NOT NULL DEFAULT 0, field_infobox mediumtext, field_meta_tags mediumtext);
CREATE TABLE chii_subject_fields (field_sid int unsigned PRIMARY KEY, field_tags mediumtext NOT NULL, field_rate_1 int NOT NULL DEFAULT 0,
  field_rate_8 int NOT NULL DEFAULT 2, field_rank int NOT NULL DEFAULT 7, field_date date NOT NULL DEFAULT '2008-04-06',
  field_redirect int NOT NULL DEFAULT 0);
CREATE TABLE chii_characters (crt_id int unsigned PRIMARY KEY, crt_name varchar(255) NOT NULL, crt_infobox mediumtext, crt_redirect int NOT NULL DEFAULT 0);
CREATE TABLE chii_persons (prsn_id int unsigned PRIMARY KEY, prsn_name varchar(255) NOT NULL, prsn_seiyu tinyint NOT NULL DEFAULT 1, prsn_redirect int NOT NULL DEFAULT 0);
CREATE TABLE chii_members (uid int unsigned PRIMARY KEY, password_crypt char(64) NOT NULL, new_notify smallint unsigned NOT NULL DEFAULT 0, avatar varchar(255) NOT NULL DEFAULT '');
CREATE TABLE chii_os_web_sessions (`key` char(64) PRIMARY KEY, user_id int unsigned NOT NULL, expired_at bigint NOT NULL);
CREATE TABLE chii_timeline (tml_id int unsigned PRIMARY KEY AUTO_INCREMENT, tml_uid mediumint unsigned NOT NULL, tml_cat smallint unsigned NOT NULL,
  tml_type smallint unsigned NOT NULL, tml_related char(255) NOT NULL, tml_memo mediumtext NOT NULL, tml_img mediumtext NOT NULL,
  tml_batch tinyint unsigned NOT NULL, tml_source tinyint unsigned NOT NULL, tml_replies mediumint unsigned NOT NULL, tml_dateline int unsigned NOT NULL,
  KEY query_tml_cat (tml_uid, tml_cat)) DEFAULT CHARSET=utf8mb4;
"""


class Service:
    """A process that is killed and started again."""

    def __init__(self, command, is_ready, folder, name, executable=None):
        self.command, self.is_ready, self.executable, self.process = command, is_ready, executable, None
        self.log = open(f"{folder}/{name}.log", "ab")
        self.folder, self.name = folder, name

    def start(self, **environment):
        self.process = subprocess.Popen(
            self.command, executable=self.executable, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log, cwd=self.folder,
            env=os.environ | environment)
        wait(self.name, 30, self.is_ready)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class World:
    """The services, and what the test reads from them."""

    def __init__(self, program, folder):
        self.program, self.folder = program, folder
        self.mysql = Server("mysql-8.0", f"{folder}/mysql", [])
        self.ports = {name: free_port() for name in ("redis", "search", "s3", "kafka", "http", "grpc")}
        self.redis = Service(
            ["redis-server", "--port", str(self.ports["redis"]), "--bind", "127.0.0.1", "--appendonly", "yes", "--appendfsync", "always"],
            lambda: self.redis_cli("PING") == "PONG", folder, "redis", "/usr/bin/redis-check-rdb")
        self.search = Service(
            [f"{ROOT}/.peers/bin/meilisearch", "--http-addr", f"127.0.0.1:{self.ports['search']}", "--no-analytics", "--db-path", f"{folder}/search"],
            lambda: self.get("/health") is not None, folder, "meilisearch")
        self.s3 = Service([f"{os.path.dirname(sys.executable)}/moto_server", "-p", str(self.ports["s3"])], self.has_s3, folder, "s3")
        self.subscriber = None
        self.processes = []

    def start(self):
        self.mysql.start()
        for service in (self.redis, self.search, self.s3):
            service.start()
        self.bucket = boto3.client(
            "s3", endpoint_url=f"http://127.0.0.1:{self.ports['s3']}", region_name="us-east-1", aws_access_key_id="key",
            aws_secret_access_key="secret")
        self.bucket.create_bucket(Bucket="img-resize")
        with self.mysql.connect() as connection, connection.cursor() as cursor:
            cursor.execute("CREATE DATABASE bangumi CHARACTER SET utf8mb4")
        for statement in TABLES.split(";\n")[:-1]:
            self.sql(statement)

    def stop(self):
        for service in (self.redis, self.search, self.s3):
            service.kill()
        for process in self.processes + [self.subscriber, self.mysql.process]:
            if process and process.poll() is None:
                process.kill()

    # Services

    def sql(self, *statements):
        with self.mysql.connect(database="bangumi") as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return cursor.fetchall()

    def redis_cli(self, *command):
        return subprocess.run(["redis-cli", "-p", str(self.ports["redis"]), *command], capture_output=True, text=True).stdout.strip()

    def subscribe(self):
        """Prints messages as they are published, without the subscriber's other output."""
        self.published = open(f"{self.folder}/published", "w+")
        self.subscriber = subprocess.Popen(
            ["redis-cli", "-p", str(self.ports["redis"]), "--csv", "PSUBSCRIBE", "event-user-notify-*"], stdout=self.published, stderr=subprocess.DEVNULL)
        wait("the subscription", 10, lambda: self.redis_cli("PUBSUB", "NUMPAT") == "1")

    def notifications(self):
        self.published.seek(0)
        return [line.split(",", 3)[3].strip() for line in self.published if line.startswith('"pmessage"')]

    def get(self, path):
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.ports['search']}{path}", timeout=5) as response:
                return json.load(response)
        except OSError:
            return None

    def has_s3(self):
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{self.ports['s3']}/moto-api/", timeout=5).close()
            return True
        except OSError:
            return False

    def document(self, index, number):
        return self.get(f"/indexes/{index}/documents/{number}")

    def images(self):
        return [item["Key"] for item in self.bucket.list_objects_v2(Bucket="img-resize").get("Contents", [])]


def expect(what, found, expected):
    if found != expected:
        raise SystemExit(f"{what}:\nexpected: {expected}\nfound:    {found}")


# Effects of changed rows


def check_index(world):
    world.sql(
        "INSERT INTO chii_subjects (subject_id, subject_name, subject_name_cn, field_infobox, field_meta_tags) VALUES "
        "(8, 'Code &amp; Geass', '反叛的鲁路修', '{{Infobox animanga\\r\\n|别名={\\r\\n[R2]\\r\\n}\\r\\n}}', 'TV 原创'), (9, 'Locked', '', NULL, '')",
        "UPDATE chii_subjects SET subject_ban = 1 WHERE subject_id = 9",
        """INSERT INTO chii_subject_fields (field_sid, field_tags) VALUES (8, 'a:1:{i:0;a:2:{s:8:"tag_name";s:6:"机战";s:6:"result";s:2:"23";}}')""",
        "INSERT INTO chii_characters (crt_id, crt_name) VALUES (1, 'Lelouch')", "INSERT INTO chii_persons (prsn_id, prsn_name) VALUES (3, 'Jun')")
    return {
        "id": 8, "tag": ["机战"], "meta_tag": ["TV", "原创"], "name": "Code & Geass", "aliases": ["反叛的鲁路修", "R2"], "date": 20080406, "score": 8,
        "rating_count": 2, "page_rank": 2, "heat": 3, "rank": 7, "platform": 1, "type": 2, "nsfw": False,
    }


def check_effects(world, round, outage):
    """Changes rows, some of them while services are down."""
    uid = 100 * round
    world.sql(
        f"INSERT INTO chii_members (uid, password_crypt, avatar) VALUES ({uid}, 'old', '0/{uid}.jpg')",
        f"INSERT INTO chii_os_web_sessions VALUES ('s{uid}', {uid}, 4000000000), ('t{uid}', {uid}, 4000000000), ('other{uid}', 1, 4000000000)")
    for name in (f"s{uid}", f"t{uid}", f"other{uid}"):
        world.redis_cli("SET", f"chii:web:session:{name}", "{}")
    old = f"/pic/user/l/000/{uid}.jpg"
    for name in (f"{old}/100x100", f"{old}/200", f"/hd{old}", "/pic/user/l/another.jpg"):
        world.bucket.put_object(Bucket="img-resize", Key=name, Body=b"image")
    world.sql(
        f"INSERT INTO chii_subjects (subject_id, subject_name) VALUES ({uid}, 'New')", f"UPDATE chii_members SET new_notify = 1 WHERE uid = {uid}")
    notification = '{"user_id":%d,"new_notify":%d}'
    wait("a new document", 20, lambda: (world.document("subjects", uid) or {}).get("name") == "New")
    wait("a notification", 20, lambda: json.dumps(notification % (uid, 1)) in world.notifications())

    world.redis.kill()
    world.search.kill()
    world.subscriber.kill()
    # It has its objects in memory only, so that it is not killed.
    world.s3.process.send_signal(signal.SIGSTOP)
    world.sql(
        f"UPDATE chii_subjects SET subject_name = 'Newer' WHERE subject_id = {uid}", f"UPDATE chii_subjects SET subject_name = 'Newest' WHERE subject_id = {uid}",
        f"INSERT INTO chii_subjects (subject_id, subject_name) VALUES ({uid + 1}, 'Gone')", f"DELETE FROM chii_subjects WHERE subject_id = {uid + 1}",
        f"UPDATE chii_members SET new_notify = 2 WHERE uid = {uid}", f"UPDATE chii_members SET password_crypt = 'new' WHERE uid = {uid}",
        f"UPDATE chii_members SET avatar = '000/{uid}.jpg?r=2' WHERE uid = {uid}", f"UPDATE chii_members SET new_notify = 3 WHERE uid = {uid}")
    time.sleep(outage)
    world.s3.process.send_signal(signal.SIGCONT)
    world.redis.start()
    world.subscribe()
    world.search.start()

    wait("the changed document", 60, lambda: (world.document("subjects", uid) or {}).get("name") == "Newest")
    wait("the notifications", 60, lambda: len(world.notifications()) == 2)
    expect("a deleted subject", world.document("subjects", uid + 1), None)
    expect("notifications", world.notifications(), [json.dumps(notification % (uid, count)) for count in (2, 3)])
    expect("the sessions in Redis", world.redis_cli("KEYS", f"chii:web:session:*{uid}"), f"chii:web:session:other{uid}")
    sessions = world.sql(f"SELECT `key`, expired_at < 4000000000 FROM chii_os_web_sessions WHERE `key` LIKE '%{uid}' ORDER BY `key`")
    expect("the sessions", [(key, int(is_expired)) for key, is_expired in sessions], [(f"other{uid}", 0), (f"s{uid}", 1), (f"t{uid}", 1)])
    expect("resized images", world.images(), [f"/hd{old}", "/pic/user/l/another.jpg"])
    world.bucket.delete_object(Bucket="img-resize", Key=f"/hd{old}")


# The timeline


def check_timeline(world, user):
    producer = confluent_kafka.Producer({"bootstrap.servers": f"127.0.0.1:{world.ports['kafka']}"})
    start = 1_700_000_000

    def send(operation, seconds, **members):
        message = {"uid": user, **members, "createdAt": start + seconds, "source": 5}
        producer.produce("timeline", key=str(user), value=json.dumps({"op": operation, "message": message}, separators=(",", ":")))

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
    if producer.flush(20):
        raise SystemExit("the messages were not delivered")
    rows = lambda: world.sql(
        f"SELECT tml_cat, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline FROM chii_timeline WHERE tml_uid = {user} ORDER BY tml_id")
    wait("the timeline", 30, lambda: len(rows()) >= 5)
    first = '{"subject_id":8,"collect_id":4242,"collect_comment":"it&#39;s &lt;fine&gt;","collect_rate":8}'
    second = '{"subject_id":9,"collect_id":4243,"collect_comment":"","collect_rate":0}'
    expect("the timeline", [tuple(map(str, row)) for row in rows()], [
        ("3", "6", "8", f'{{"8":{first},"9":{second}}}', "1", "5", str(start)),
        ("4", "2", "8", '{"subject_id":8,"subject_type_id":2,"ep_id":1028}', "0", "5", str(start + 400)),
        ("4", "0", "10", '{"subject_id":10,"subject_type_id":1,"eps_total":"12","eps_update":8,"vols_total":"??"}', "0", "5", str(start + 800)),
        ("5", "1", "", "汉 😀 'short' post\\", "0", "5", str(start + 1000)),
        ("8", "1", "1", '{"cat":1,"id":1,"name":"Lelouch"}', "0", "5", str(start + 1100)),
    ])


def check_grpc(world):
    """Calls the service as a client that was generated from its schema."""
    path = f"{world.folder}/timeline"
    subprocess.run(["protoc", "-I", f"{ROOT}/Schemas/bangumi", f"--descriptor_set_out={path}", "timeline.proto"], check=True)
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(open(path, "rb").read()).file:
        pool.Add(file)
    channel = grpc.insecure_channel(f"127.0.0.1:{world.ports['grpc']}")

    def call(name, /, **members):
        types = [message_factory.GetMessageClass(pool.FindMessageTypeByName(f"api.v1.{name}{end}")) for end in ("Request", "Response")]
        method = channel.unary_unary(
            f"/api.v1.TimeLineService/{name}", request_serializer=types[0].SerializeToString, response_deserializer=types[1].FromString)
        return method(types[0](**members), timeout=10)

    expect("the greeting", call("Hello", name="nn").message, "hello from nn")
    subject = {"id": 800008, "type": 2, "eps_total": 12}
    call("SubjectCollect", user_id=77, subject=subject, collection=2, comment="it's good", rate=8, collection_id=4242)
    call("SubjectCollect", user_id=77, subject=subject, collection=2, comment="good", rate=8, collection_id=4242)
    call("SubjectProgress", user_id=77, subject=subject, eps_update=3)
    call("SubjectProgress", user_id=77, subject=subject, eps_update=4)
    call("EpisodeCollect", user_id=77, subject=subject, last={"id": 1027})
    try:
        call("SubjectCollect", user_id=77, subject=subject, collection=9)
        raise SystemExit("an invalid collection was accepted")
    except grpc.RpcError as error:
        expect("the status of an invalid collection", error.code(), grpc.StatusCode.UNKNOWN)
    progress = 'a:7:{s:11:"vols_update";%s;s:10:"vols_total";%s;s:10:"eps_update";%s;s:9:"eps_total";%s;s:10:"subject_id";s:6:"800008";s:15:"subject_type_id";s:1:"2";s:5:"ep_id";%s;}'
    expect("entries of the gRPC service", [row[0] for row in world.sql("SELECT tml_memo FROM chii_timeline WHERE tml_uid = 77 ORDER BY tml_id")], [
        'a:4:{s:15:"collect_comment";s:4:"good";s:12:"collect_rate";i:8;s:10:"subject_id";s:6:"800008";s:10:"collect_id";i:4242;}',
        progress % ("i:0", 's:2:"??"', "i:4", 's:2:"12"', "N"), progress % ("N", "N", "N", "N", "i:1027"),
    ])


# Runs


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("program")
    parser.add_argument("--outage", type=float, default=5)
    options = parser.parse_args()
    program = os.path.abspath(options.program)
    folder = tempfile.mkdtemp(prefix="varve-workers-")
    world = World(program, folder)
    node = Node(program, f"{folder}/data", world.mysql)
    try:
        world.start()
        world.subscribe()
        document = check_index(world)
        node.settings |= {
            "canal.tables": "['bangumi.*']", "canal.debezium_prefix": PREFIX, "kafka.listen": f"127.0.0.1:{world.ports['kafka']}",
            "bangumi.canal": "true", "bangumi.timeline": "true", "bangumi.redis": f"redis://127.0.0.1:{world.ports['redis']}/0",
            "bangumi.search_url": f"http://127.0.0.1:{world.ports['search']}", "bangumi.images.endpoint": f"http://127.0.0.1:{world.ports['s3']}",
            "bangumi.images.access_key": "key", "bangumi.images.secret_key": "secret",
        }
        node.start()
        wait("the search index", 60, lambda: world.document("persons", 3) and world.document("characters", 1) and world.document("subjects", 8))
        expect("the subject's document", world.document("subjects", 8), document)
        expect("a locked subject", world.document("subjects", 9), None)
        wait("the snapshot", 60, node.is_streaming)
        check_effects(world, 1, options.outage)
        check_timeline(world, 900001)
        node.stop()
        print("workers in the node: all effects arrived")

        node.settings |= {"bangumi.canal": "false", "bangumi.timeline": "false"}
        node.start()
        wait("the node", 30, node.is_streaming)
        environment = {
            "MYSQL_PORT": str(world.mysql.port), "MYSQL_USER": "root", "MYSQL_PASS": "", "RUST_MYSQL_DSN": f"mysql://root@127.0.0.1:{world.mysql.port}/bangumi",
            "REDIS_URI": f"redis://127.0.0.1:{world.ports['redis']}/0", "KAFKA_BROKER": f"127.0.0.1:{world.ports['kafka']}",
            "KAFKA_TOPICS": ",".join(f"{PREFIX}.bangumi.{table}" for table in ("chii_subjects", "chii_subject_fields", "chii_members")),
            "MEILISEARCH_URL": f"http://127.0.0.1:{world.ports['search']}", "S3_ENTRY_POINT": f"http://127.0.0.1:{world.ports['s3']}",
            "S3_ACCESS_KEY": "key", "S3_SECRET_KEY": "secret",
        }
        workers = []
        for name, port in (("canal", world.ports["http"]), ("timeline", free_port())):
            metrics = f"http://127.0.0.1:{port}/metrics"
            service = Service(
                [program, "worker", name], lambda: subprocess.run(["curl", "-sf", metrics], capture_output=True).returncode == 0, folder, name)
            service.start(**environment, HTTP_PORT=str(port), GRPC_PORT=str(world.ports["grpc"]))
            workers.append(service)
            world.processes.append(service.process)
        check_effects(world, 2, options.outage)
        check_timeline(world, 900002)
        check_grpc(world)
        for worker in workers:
            start = time.monotonic()
            worker.process.send_signal(signal.SIGTERM)
            expect(f"the exit code of the worker {worker.name}", worker.process.wait(10), 0)
            print(f"the worker {worker.name} ended after {time.monotonic() - start:.1f} s")
        node.stop()
        print("workers as processes: all effects arrived")
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        if node.process and node.process.poll() is None:
            node.process.kill()
        world.stop()


if __name__ == "__main__":
    main()
