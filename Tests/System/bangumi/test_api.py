"""Bangumi's API server on a MySQL database with few rows: reads, writes, errors, and the messages for the timeline.

Usage: catalogue.py PROGRAM
"""

import http.client
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import zlib

import confluent_kafka

from workers import Service, expect
from workload import Node, Server, free_port, wait

# Numbers, then texts, of each table. The first number is the primary key, unless there is none.
TABLES = {
    "chii_subjects": ("subject_id subject_type_id subject_platform field_volumes field_eps subject_wish subject_collect subject_doing "
                      "subject_on_hold subject_dropped subject_series subject_nsfw subject_ban",
                      "subject_name subject_name_cn subject_image field_infobox field_meta_tags field_summary"),
    "chii_subject_fields": ("field_sid field_rate_1 field_rate_2 field_rate_3 field_rate_4 field_rate_5 field_rate_6 field_rate_7 "
                            "field_rate_8 field_rate_9 field_rate_10 field_rank field_redirect field_year field_mon", "field_tags field_date"),
    "chii_characters": ("crt_id crt_role crt_comment crt_collects crt_ban crt_redirect crt_nsfw", "crt_name crt_infobox crt_summary crt_img"),
    "chii_persons": ("prsn_id prsn_type prsn_producer prsn_mangaka prsn_artist prsn_seiyu prsn_writer prsn_illustrator prsn_actor "
                     "prsn_comment prsn_collects prsn_ban prsn_redirect prsn_nsfw", "prsn_name prsn_infobox prsn_summary prsn_img"),
    "chii_person_fields": ("prsn_id gender bloodtype birth_year birth_mon birth_day", "prsn_cat"),
    "chii_episodes": ("ep_id ep_subject_id ep_type ep_disc ep_comment ep_ban", "ep_sort ep_name ep_name_cn ep_duration ep_airdate ep_desc"),
    "chii_ep_status": ("ep_stt_id ep_stt_uid ep_stt_sid ep_stt_lasttouch", "ep_stt_status"),
    "chii_subject_interests": ("interest_id interest_uid interest_subject_id interest_subject_type interest_rate interest_type "
                               "interest_has_comment interest_ep_status interest_vol_status interest_wish_dateline interest_doing_dateline "
                               "interest_collect_dateline interest_on_hold_dateline interest_dropped_dateline interest_lasttouch interest_private",
                               "interest_comment interest_tag interest_create_ip interest_lasttouch_ip"),
    "chii_person_collects": ("prsn_clt_id prsn_clt_mid prsn_clt_uid prsn_clt_dateline", "prsn_clt_cat"),
    "chii_crt_cast_index": ("id crt_id prsn_id subject_id", ""), "chii_crt_subject_index": ("id crt_id subject_id crt_type", "crt_appear_eps"),
    "chii_person_cs_index": ("id prsn_id subject_id prsn_position", "prsn_type prsn_appear_eps"),
    "chii_subject_relations": ("id rlt_subject_id rlt_related_subject_id rlt_relation_type rlt_order", ""),
    "chii_index": ("idx_id idx_replies idx_subject_total idx_collects idx_dateline idx_lasttouch idx_uid idx_ban", "idx_title idx_desc idx_stats"),
    "chii_index_related": ("idx_rlt_id idx_rlt_cat idx_rlt_rid idx_rlt_type idx_rlt_sid idx_rlt_order idx_rlt_dateline idx_rlt_ban",
                           "idx_rlt_award idx_rlt_comment"),
    "chii_index_collects": ("idx_clt_id idx_clt_mid idx_clt_uid idx_clt_dateline", ""),
    "chii_members": ("uid groupid regdate new_notify", "username nickname avatar timeoffset sign email acl"),
    "chii_oauth_access_tokens": ("id user_id", "access_token expires scope"), "chii_usergroup": ("usr_grp_id", "usr_grp_perm"),
    "chii_rev_history": ("rev_id rev_type rev_mid rev_text_id rev_dateline rev_creator", "rev_edit_summary"),
    "chii_subject_revisions": ("rev_id rev_type rev_subject_id rev_type_id rev_creator rev_dateline rev_field_eps rev_platform",
                               "rev_name rev_name_cn rev_field_infobox rev_field_summary rev_vote_field rev_edit_summary"),
    "chii_tag_neue_index": ("tag_id tag_cat tag_type tag_results tag_dateline tag_lasttouch", "tag_name"),
    "chii_tag_neue_list": ("- tlt_tid tlt_uid tlt_cat tlt_type tlt_mid tlt_dateline", ""),
}
ROWS = """
chii_members uid=7 username=ni nickname=Ni regdate=1000000000 groupid=10 avatar=temp timeoffset=8
chii_members uid=9 username=new nickname=New regdate=4000000000 groupid=10
chii_members uid=10 username=banned nickname=Banned regdate=1 groupid=5
chii_usergroup usr_grp_id=5 usr_grp_perm=a:1:{s:8:"user_ban";s:1:"1";}
chii_oauth_access_tokens id=1 user_id=7 access_token=token expires=2100-01-01+00:00:00
chii_oauth_access_tokens id=2 user_id=9 access_token=young expires=2100-01-01+00:00:00
chii_oauth_access_tokens id=3 user_id=7 access_token=expired expires=2000-01-01+00:00:00
chii_oauth_access_tokens id=4 user_id=7 access_token=reader expires=2100-01-01+00:00:00 scope={"write:collection":false,"write:indices":true}
chii_oauth_access_tokens id=5 user_id=10 access_token=banned expires=2100-01-01+00:00:00
chii_subjects subject_id=7 subject_type_id=2 subject_platform=1 subject_name=a&amp;b subject_image=temp field_eps=3 field_infobox={{Infobox\\n|a=b\\n}}
chii_subject_fields field_sid=7 field_date=2008-04-06 field_rate_8=2 field_rate_9=1 field_rank=5 field_year=2008 field_tags=a:1:{i:0;a:3:{s:8:"tag_name";s:3:"tag";s:6:"result";s:2:"10";s:11:"tag_results";s:3:"100";}}
chii_subjects subject_id=8 subject_type_id=1 subject_name=Book field_volumes=12
chii_subject_fields field_sid=8 field_date=0000-00-00
chii_subjects subject_id=2 subject_type_id=2 subject_name=Merged
chii_subject_fields field_sid=2 field_redirect=7
chii_subjects subject_id=3 subject_type_id=2 subject_name=Adult subject_nsfw=1
chii_subject_fields field_sid=3
chii_subjects subject_id=4 subject_type_id=2 subject_name=Locked subject_ban=2
chii_subject_relations id=1 rlt_subject_id=7 rlt_related_subject_id=8 rlt_relation_type=1
chii_subject_relations id=2 rlt_subject_id=7 rlt_related_subject_id=3 rlt_relation_type=2
chii_characters crt_id=7 crt_name=L crt_img=temp crt_role=1
chii_characters crt_id=6 crt_name=M crt_redirect=8
chii_characters crt_id=5 crt_name=N crt_nsfw=1
chii_persons prsn_id=7 prsn_name=P prsn_type=1 prsn_seiyu=1 prsn_writer=1
chii_crt_subject_index id=1 crt_id=7 subject_id=7 crt_type=1
chii_crt_cast_index id=1 crt_id=7 prsn_id=7 subject_id=7
chii_episodes ep_id=1 ep_subject_id=7 ep_sort=13 ep_duration=1:02:3
chii_episodes ep_id=2 ep_subject_id=7 ep_sort=14.5 ep_duration=24m
chii_episodes ep_id=3 ep_subject_id=7 ep_sort=1 ep_type=1
chii_index idx_id=7 idx_uid=7 idx_title=Open
chii_index idx_id=8 idx_uid=7 idx_title=Private idx_ban=2
chii_index idx_id=9 idx_uid=7 idx_title=Deleted idx_ban=1
chii_rev_history rev_id=348475 rev_type=3 rev_mid=9 rev_text_id=1 rev_creator=7 rev_dateline=1
chii_subject_revisions rev_id=665556 rev_type=1 rev_subject_id=26 rev_creator=7 rev_name=S
"""
REVISION = 'a:1:{i:348475;a:3:{s:9:"prsn_name";s:1:"P";s:5:"extra";a:0:{}s:10:"profession";a:1:{s:5:"seiyu";s:1:"1";}}}'


def create_tables(cursor):
    cursor.execute("CREATE DATABASE bangumi CHARACTER SET utf8mb4")
    cursor.execute("USE bangumi")
    for table, (numbers, texts) in TABLES.items():
        numbers = numbers.split()
        columns = [f"{name} bigint NOT NULL DEFAULT 0" for name in numbers[1:]]
        columns += [f"{name} {'float' if name == 'ep_sort' else 'varchar(500)'} NOT NULL DEFAULT {0 if name == 'ep_sort' else repr('')}" for name in texts.split()]
        key = [] if numbers[0] == "-" else [f"{numbers[0]} bigint PRIMARY KEY AUTO_INCREMENT"]
        cursor.execute(f"CREATE TABLE {table} ({', '.join(key + columns)})")
    cursor.execute("CREATE TABLE chii_rev_text (rev_text_id int PRIMARY KEY, rev_text blob)")
    for line in ROWS.strip().splitlines():
        table, *values = line.split(" ")
        pairs = [value.split("=", 1) for value in values]
        names, texts = [pair[0] for pair in pairs], [pair[1].replace("+", " ").replace("\\n", "\n") for pair in pairs]
        cursor.execute(f"INSERT INTO {table} ({', '.join(names)}) VALUES ({', '.join(['%s'] * len(texts))})", texts)
    compressor = zlib.compressobj(wbits=-15)
    cursor.execute("INSERT INTO chii_rev_text VALUES (1, %s)", (compressor.compress(REVISION.encode()) + compressor.flush(),))


class Client:
    def __init__(self, port):
        self.port, self.count = port, 0

    def __call__(self, method, path, body=None, token=None, agent="varve-test/1", **headers):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if agent:
            headers["User-Agent"] = agent
        if token:
            headers["Authorization"] = f"Bearer {token}"
        if body is not None:
            headers.setdefault("Content-Type", "application/json")
        connection.request(method, path, None if body is None else body if isinstance(body, str) else json.dumps(body), headers)
        response = connection.getresponse()
        text = self.raw = response.read()
        self.count += 1
        is_json = response.headers.get("Content-Type", "").startswith("application/json")
        return response.status, response.headers, json.loads(text) if text and is_json else text

    def status(self, expected, method, path, body=None, **options):
        status, headers, found = self(method, path, body, **options)
        expect(f"{method} {path} {body or ''} {options or ''}: {found}", status, expected)
        return found if not 300 <= expected < 400 else headers["Location"]


def check_reads(client):
    get = lambda expected, path, **options: client.status(expected, "GET", f"/v0/{path}", **options)
    subject = get(200, "subjects/7")
    expect("the subject", (subject["id"], subject["name"], subject["total_episodes"], subject["platform"]), (7, "a&b", 3, "TV"))
    expect("its tags", subject["tags"], [{"name": "tag", "count": 10, "total_count": 100}])
    expect("its rating", (subject["rating"]["score"], subject["rating"]["total"], subject["rating"]["rank"]), (8.3, 3, 5))
    expect("its infobox", subject["infobox"], [{"key": "a", "value": "b"}])
    expect("a merged subject", get(302, "subjects/2"), "/v0/subjects/7")
    for path in ("0", "-1", "a", "4294967296"):
        get(400, f"subjects/{path}")
    get(404, "subjects/3"), get(404, "subjects/3", token="young"), get(200, "subjects/3", token="token")
    for kind, folder in (("small", "/r/200/pic/cover/l"), ("grid", "/r/100/pic/cover/l"), ("large", "/pic/cover/l"), ("common", "/r/400/pic/cover/l")):
        expect(kind, get(302, f"subjects/7/image?type={kind}"), f"https://lain.bgm.tv{folder}/temp")
    expect("no image", get(302, "subjects/8/image?type=large"), "https://lain.bgm.tv/img/no_icon_subject.png")
    for path in ("subjects/7/image", "characters/7/image", "persons/7/image", "users/ni/avatar", "subjects/7/image?type=x"):
        get(400, path)
    expect("visible relations", [item["id"] for item in get(200, "subjects/7/subjects")], [8])
    expect("the actors", get(200, "subjects/7/characters")[0]["actors"][0]["career"], ["writer", "seiyu"])
    expect("a merged character", get(302, "characters/6"), "/v0/characters/8")
    get(404, "characters/5"), get(200, "characters/5", token="token")
    expect("the casts", get(200, "characters/7/persons")[0]["staff"], "主角")
    expect("browsing", [item["id"] for item in get(200, "subjects?type=2&year=2008")["data"]], [7])
    for query in ("type=5", "type=2&sort=x", "type=2&cat=99999", "limit=0", "limit=101", "offset=-1", "limit=a", "type=2&month=13"):
        get(400, f"subjects?{query}")
    episode = get(200, "episodes/2")
    expect("an episode", (episode["ep"], episode["sort"], episode["duration_seconds"]), (2.5, 14.5, 1440))
    expect("episodes", [item["duration_seconds"] for item in get(200, "episodes?subject_id=7&type=0")["data"]], [3723, 1440])
    expect("a revision", get(200, "revisions/persons/348475")["data"]["348475"]["profession"], {"seiyu": "1"})
    expect("revisions", get(200, "revisions/persons?person_id=9")["data"][0]["id"], 348475)
    expect("a revision of a subject", get(200, "revisions/subjects/665556")["data"]["name"], "S")
    for value in ("-1", "a", "0"):
        get(400, f"revisions/persons?person_id={value}"), get(400, f"revisions/subjects?subject_id={value}")
    expect("the own account", get(200, "me", token="token")["id"], 7)
    expect("an avatar", get(302, "users/ni/avatar?type=large"), "https://lain.bgm.tv/pic/user/l/temp")
    get(401, "me"), get(200, "users/NI"), get(404, "users/nobody"), get(404, "users/%F0%9F%98%80")
    for token in ("unknown", "TOKEN", "expired"):
        get(401, "subjects/7", token=token)
    get(200, "indices/7"), get(404, "indices/8"), get(200, "indices/8", token="token"), get(404, "indices/9", token="token")


def check_search(client):
    """Without a search engine, the server has its own index."""
    def search(expected, body, kind="subjects", **options):
        found = client.status(200, "POST", f"/v0/search/{kind}?limit=100", body, **options)
        expect(f"search {body}", ([item["id"] for item in found["data"]], found["total"], found["limit"]), (expected, len(expected), 20))

    wait("the search index", 20, lambda: client("POST", "/v0/search/persons", {})[0] == 200)
    search([7], {"keyword": "A&B"}), search([8], {"keyword": "bo"}), search([], {"keyword": "locked"}), search([], {"keyword": "adult"})
    search([3], {"keyword": "adult"}, token="token"), search([], {"keyword": "adult", "filter": {"nsfw": False}}, token="token")
    search([8], {"filter": {"type": [1, 3]}, "sort": "rank"}), search([7], {"filter": {"tag": ["tag"], "air_date": [">=2008-01-01"], "rating": [">8"]}})
    search([7], {"keyword": "l"}, "characters"), search([7], {"filter": {"career": ["seiyu", "writer"]}}, "persons")
    for body in ({"sort": "x"}, {"filter": {"rank": ["5"]}}, {"filter": []}, {"keyword": 1}, "[", "[]"):
        client.status(400, "POST", "/v0/search/subjects", body)


def check_rules(client):
    for agent in (None, "undici", "python-requests/2.3", "Go-http-client/1.1", "open-ani/ani/4.8.1", "open-ani/ani/x"):
        client.status(403, "GET", "/v0/subjects/7", agent=agent)
    client.status(200, "GET", "/v0/subjects/7", agent="open-ani/ani/4.8.2")
    status, headers, body = client("GET", "/v0/subjects/0?a=1", Cf_Ray="8abc", Origin="https://example.com")
    expect("an error", body, {
        "title": "Bad Request", "details": {"path": "/v0/subjects/0", "method": "GET", "query_string": "a=1"}, "request_id": "8abc",
        "description": '"0" is not valid ID'})
    expect("its headers", (headers["Access-Control-Allow-Origin"], headers["x-server-version"] is None), ("*", False))
    expect("another method", client.status(404, "DELETE", "/v0/subjects/7")["title"], "Not Found")
    expect("a preflight request", client("OPTIONS", "/v0/subjects/7", Origin="https://example.com")[0], 204)
    expect("the cache header", client("GET", "/v0/subjects/7")[1]["Cache-Control"], "public, max-age=3600")
    for character in "'\"\\;%-":
        client.status(400, "GET", f"/v0/subjects?type=1{urlquote(character)}--")


def urlquote(text):
    return "".join(f"%{byte:02X}" for byte in text.encode())


def check_writes(client, sql):
    path = "/v0/users/-/collections/7"
    client.status(404, "PATCH", path, {"type": 2}, token="token")
    for body in ({"rate": 11}, {"type": 0}, {"tags": "x"}, {"comment": "x" * 1000}, {"tags": ["x"]}, {"tags": ["a b"]}, {"comment": "\u0001"}, {"x": 1}, "{"):
        client.status(400, "POST", path, body, token="token")
    for name in ("abc", "123_", "0"):
        client.status(400, "POST", f"/v0/users/-/collections/{name}", {}, token="token")
    client.status(415, "POST", path, "{}", token="token", Content_Type="text/plain")
    client.status(401, "POST", path, {}), client.status(403, "POST", path, {}, token="reader"), client.status(403, "POST", path, {}, token="banned")
    client.status(404, "POST", "/v0/users/-/collections/4", {}, token="token")
    client.status(202, "POST", path, {"type": 2, "comment": " it's <fine>\n", "rate": 8, "tags": ["ｑｑ", "vv", "vv"], "private": True}, token="token")
    stored = "SELECT interest_type, interest_rate, interest_comment, interest_tag, interest_private, interest_lasttouch_ip FROM chii_subject_interests WHERE interest_uid = 7"
    expect("the stored collection", sql(stored), [("2", "8", "it&#39;s &lt;fine&gt;", "qq vv", "1", "127.0.0.1")])
    client.status(404, "GET", "/v0/users/ni/collections/7")
    client.status(204, "PATCH", path, {"private": False, "tags": ["vv"]}, token="token")
    collection = client.status(200, "GET", "/v0/users/ni/collections/7")
    expect("the collection", (collection["comment"], collection["tags"], collection["type"]), ("it's <fine>", ["vv"], 2))
    expect("the list", client.status(200, "GET", "/v0/users/ni/collections?limit=10")["total"], 1)
    expect("the counters", sql("SELECT subject_collect, subject_doing FROM chii_subjects WHERE subject_id = 7"), [("1", "0")])
    expect("the rating", sql("SELECT field_rate_8, field_tags FROM chii_subject_fields WHERE field_sid = 7"),
           [("1", '[{"tag_name":"vv","result":"1","tag_results":"1"}]')])
    client.status(204, "PATCH", path, {"type": 1}, token="token")
    expect("a wish", sql("SELECT interest_rate FROM chii_subject_interests"), [("0",)])

    episodes = f"{path}/episodes"
    client.status(204, "PATCH", episodes, {"episode_id": [1, 2, 3], "type": 2}, token="token")
    client.status(400, "PATCH", episodes, {"episode_id": [99], "type": 2}, token="token")
    client.status(400, "PATCH", episodes, {"episode_id": [], "type": 2}, token="token")
    client.status(204, "PUT", "/v0/users/-/collections/-/episodes/1", {"type": 0}, token="token")
    states = client.status(200, "GET", episodes, token="token")
    expect("the episodes", sorted((item["episode"]["id"], item["type"]) for item in states["data"]), [(1, 0), (2, 2), (3, 2)])

    for kind in ("characters", "persons"):
        client.status(400, "POST", f"/v0/{kind}/abc/collect"), client.status(401, "POST", f"/v0/{kind}/7/collect")
        client.status(404, "POST", f"/v0/{kind}/99/collect", token="token")
        client.status(204, "POST", f"/v0/{kind}/7/collect", token="token"), client.status(204, "POST", f"/v0/{kind}/7/collect", token="token")
        expect("collected", client.status(200, "GET", f"/v0/users/ni/collections/-/{kind}")["total"], 1)
        client.status(204, "DELETE", f"/v0/{kind}/7/collect", token="token"), client.status(404, "DELETE", f"/v0/{kind}/7/collect", token="token")

    index = client.status(200, "POST", "/v0/indices", {"title": "汉", "description": ""}, token="token")["id"]
    client.status(401, "POST", "/v0/indices", {}, token="unknown"), client.status(400, "POST", "/v0/indices", {"title": "\u0000"}, token="token")
    client.status(401, "PUT", f"/v0/indices/{index}", {"title": "x"}, token="young"), client.status(400, "PUT", f"/v0/indices/{index}", {}, token="token")
    client.status(200, "PUT", f"/v0/indices/{index}", {"title": "x"}, token="token"), client.status(404, "PUT", "/v0/indices/99", {"title": "x"}, token="token")
    client.status(200, "POST", f"/v0/indices/{index}/subjects", {"subject_id": 7, "sort": 48, "comment": "test123"}, token="token")
    client.status(200, "PUT", f"/v0/indices/{index}/subjects/7", {"comment": "new"}, token="token")
    expect("its subjects", [item["comment"] for item in client.status(200, "GET", f"/v0/indices/{index}/subjects")["data"]], ["new"])
    client.status(200, "DELETE", f"/v0/indices/{index}/subjects/7", token="token")
    expect("the total", client.status(200, "GET", f"/v0/indices/{index}")["total"], 0)
    client.status(200, "POST", "/v0/indices/7/collect", token="token"), client.status(200, "DELETE", "/v0/indices/7/collect", token="token")
    client.status(404, "POST", "/v0/indices/8/collect", token="young"), client.status(404, "DELETE", "/v0/indices/7/collect", token="token")

    client.status(202, "POST", "/v0/users/-/collections/8", {"type": 3, "vol_status": 3}, token="token")
    client.status(400, "POST", path, {"vol_status": 3}, token="token")


def check_timeline(port):
    """The messages that the writes above have sent."""
    consumer = confluent_kafka.Consumer({"bootstrap.servers": f"127.0.0.1:{port}", "group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["timeline"])
    messages = []
    deadline = time.monotonic() + 20
    while len(messages) < 4 and time.monotonic() < deadline:
        message = consumer.poll(1)
        if message and not message.error():
            messages.append((message.key(), json.loads(message.value())))
    consumer.close()
    expect("operations", [message["op"] for _, message in messages], ["subject", "progressEpisode", "subject", "progressSubject"])
    expect("keys", {key for key, _ in messages}, {b"7"})
    expect("progress", {key: value for key, value in messages[3][1]["message"].items() if key != "createdAt"}, {
        "uid": 7, "subject": {"id": 8, "type": 1, "eps": 0, "volumes": 12}, "collect": {"epsUpdate": 0, "volsUpdate": 3}, "source": 5})


def check_limit(start, port):
    """Two servers share the limit on requests."""
    servers = [start(f"limit{number}", REDIS_URI=f"redis://127.0.0.1:{port}/0", RATE_LIMIT_COUNT="5") for number in range(2)]
    clients = [Client(server.port) for server in servers]
    statuses = [clients[number % 2]("GET", "/v0/subjects/7")[0] for number in range(7)]
    expect("statuses at the limit", statuses, [200] * 5 + [429] * 2)
    clients[0].status(200, "GET", "/v0/subjects/7", Cf_Connecting_Ip="192.0.2.1")
    clients[0].status(200, "GET", "/v0/subjects/7", token="token")
    for server in servers:
        server.kill()


NGINX = """
daemon off; master_process off; pid FOLDER/nginx.pid; error_log FOLDER/nginx.log;
events { worker_connections 256; }
http {
  access_log off; client_body_temp_path FOLDER/body; proxy_temp_path FOLDER/proxy; fastcgi_temp_path FOLDER/f; uwsgi_temp_path FOLDER/u; scgi_temp_path FOLDER/s;
  upstream api { SERVERS }
  server { listen 127.0.0.1:PORT; location / { proxy_pass http://api; proxy_next_upstream error timeout non_idempotent; } }
}
"""
USERS = range(100, 108)


def check_failover(start, folder, sql, execute):
    """Users change collections through two servers behind nginx, one of which is killed and started again."""
    execute([f"INSERT INTO chii_members (uid, username, regdate) VALUES ({user}, 'u{user}', 1)" for user in USERS])
    execute([f"INSERT INTO chii_oauth_access_tokens (user_id, access_token, expires) VALUES ({user}, 't{user}', '2100-01-01')" for user in USERS])
    servers = [start("first"), start("second")]
    port = free_port()
    # nginx must not avoid a server that is back: the other one may be killed by then.
    addresses = " ".join(f"server 127.0.0.1:{server.port} max_fails=0;" for server in servers)
    with open(f"{folder}/nginx.conf", "w") as file:
        file.write(NGINX.replace("FOLDER", folder).replace("PORT", str(port)).replace("SERVERS", addresses))
    nginx = Service(
        ["nginx", "-c", f"{folder}/nginx.conf"], lambda: subprocess.run(["curl", "-s", f"http://127.0.0.1:{port}/"], capture_output=True).returncode == 0,
        folder, "nginx-output")
    nginx.start()
    expected, failures, is_over = {}, [], threading.Event()

    def write(user):
        client, rng = Client(port), random.Random(user)
        try:
            while not is_over.is_set():
                subject, change = rng.choice([7, 8]), {"type": rng.randint(2, 5), "rate": rng.randint(1, 10), "tags": rng.sample(["aa", "bb", "cc", "dd"], 2)}
                client.status(202, "POST", f"/v0/users/-/collections/{subject}", change, token=f"t{user}")
                expected[user, subject] = change
                found = client.status(200, "GET", f"/v0/users/u{user}/collections/{subject}")
                expect("the own change", (found["type"], found["rate"], found["tags"]), (change["type"], change["rate"], sorted(change["tags"])))
        except BaseException as error:
            failures.append(error)

    threads = [threading.Thread(target=write, args=(user,)) for user in USERS]
    for thread in threads:
        thread.start()
    for server in servers:
        time.sleep(1)  # lint:allow-sleep: the server is killed at any moment
        server.kill()
        time.sleep(1)  # lint:allow-sleep: the other server is alone for a while
        server.restart()
    is_over.set()
    for thread in threads:
        thread.join()
    nginx.kill()
    if failures:
        raise failures[0]
    rows = sql("SELECT interest_uid, interest_subject_id, interest_type, interest_rate FROM chii_subject_interests WHERE interest_uid >= 100 ORDER BY 1, 2")
    expect("the collections", rows, [
        (str(user), str(subject), str(change["type"]), str(change["rate"])) for (user, subject), change in sorted(expected.items())])
    wrong = sql("""SELECT subject_id FROM chii_subjects WHERE subject_collect <> (SELECT COUNT(*) FROM chii_subject_interests WHERE interest_subject_id = subject_id AND interest_type = 2)
      UNION ALL SELECT field_sid FROM chii_subject_fields WHERE field_rate_8 <> (SELECT COUNT(*) FROM chii_subject_interests WHERE interest_subject_id = field_sid AND interest_rate = 8 AND interest_private = 0) AND field_sid IN (7, 8)
      UNION ALL SELECT tag_id FROM chii_tag_neue_index WHERE tag_results <> (SELECT COUNT(*) FROM chii_tag_neue_list WHERE tlt_tid = tag_id)""")
    expect("wrong counters", wrong, [])
    for server in servers:
        server.kill()
    return len(expected)


def main():
    program = os.path.abspath(sys.argv[1])
    folder = tempfile.mkdtemp(prefix="varve-catalogue-")
    server = Server("mysql-8.0", f"{folder}/mysql", [])
    kafka, port = free_port(), free_port()
    node = Node(program, f"{folder}/data", server)
    node.settings = {"admin.listen": f"unix:{node.data}.sock", "kafka.listen": f"127.0.0.1:{kafka}"}
    api = Service(
        [program, "server"], lambda: subprocess.run(["curl", "-s", f"http://127.0.0.1:{port}/"], capture_output=True).returncode == 0, folder, "server")
    client = Client(port)

    started = []

    def start(name, **environment):
        """Starts another server on the same database."""
        other = Service([program, "server"], None, folder, name)
        other.port = free_port()
        other.is_ready = lambda: subprocess.run(["curl", "-s", f"http://127.0.0.1:{other.port}/"], capture_output=True).returncode == 0
        other.restart = lambda: other.start(
            MYSQL_DSN=f"mysql://root@127.0.0.1:{server.port}/bangumi", HTTP_PORT=str(other.port),
            **{"RATE_LIMIT_COUNT": "1000000"} | environment)
        other.restart()
        started.append(other)
        return other

    def execute(statements):
        with server.connect(database="bangumi") as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)

    def sql(query):
        with server.connect(database="bangumi", conv={}) as connection, connection.cursor() as cursor:
            cursor.execute(query)
            return list(cursor.fetchall())

    try:
        server.start()
        with server.connect() as connection, connection.cursor() as cursor:
            create_tables(cursor)
        subprocess.run([program, "log", "topic", "create", "timeline", "--data", node.data], check=True, capture_output=True)
        node.start()
        wait("the broker", 20, lambda: subprocess.run(["curl", "-sf", "--unix-socket", f"{node.data}.sock", "http://node/readyz"], capture_output=True).returncode == 0)
        api.start(MYSQL_DSN=f"mysql://root@127.0.0.1:{server.port}/bangumi", HTTP_PORT=str(port), KAFKA_BROKER=f"127.0.0.1:{kafka}")
        check_reads(client)
        check_search(client)
        check_rules(client)
        check_writes(client, sql)
        check_timeline(kafka)
        api.process.terminate()
        expect("the exit code", api.process.wait(12), 0)
        node.stop()
        redis_port = free_port()
        redis = Service(
            ["redis-server", "--port", str(redis_port), "--bind", "127.0.0.1", "--save", ""],
            lambda: subprocess.run(["redis-cli", "-p", str(redis_port), "PING"], capture_output=True).stdout == b"PONG\n", folder, "redis", "/usr/bin/redis-check-rdb")
        started.append(redis)
        redis.start()
        check_limit(start, redis_port)
        check_failover(start, folder, sql, execute)
        print(f"{client.count} requests have the expected responses; two servers behind nginx lost nothing")
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        for process in [api.process, node.process, server.process] + [service.process for service in started]:
            if process and process.poll() is None:
                process.kill()


if __name__ == "__main__":
    main()
