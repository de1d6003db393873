"""Steps of the scenarios of Bangumi's API, and the servers on which they run."""

import base64
import glob
import http.server
import json
import sqlite3
import subprocess
import threading

from catalogue import Client
from workers import Service
from workload import free_port

IMAGES = "https://lain.bgm.tv"
NO_IMAGE = f"{IMAGES}/img/no_icon_subject.png"
# The folders of the sizes of images.
SUBJECT_IMAGES = {
    "small": "/r/200/pic/cover/l", "grid": "/r/100/pic/cover/l", "large": "/pic/cover/l", "medium": "/r/800/pic/cover/l", "common": "/r/400/pic/cover/l",
}
MONO_IMAGES = {"large": "/pic/crt/l", "grid": "/pic/crt/g", "medium": "/r/400/pic/crt/l", "small": "/r/100/pic/crt/l"}
AVATARS = {"large": "/pic/user/l", "medium": "/r/200/pic/user/l", "small": "/r/100/pic/user/l"}
# Lists of related entities.
MONO_LISTS = ("characters/{}/subjects", "characters/{}/persons", "persons/{}/subjects", "persons/{}/characters")
SUBJECT_LISTS = ("subjects/{}/persons", "subjects/{}/characters", "subjects/{}/subjects")
MISSING = "resource can't be found in the database or has been removed"


# Steps of scenarios. A step is a function that returns the differences it finds.

class Any:
    """Equals everything for which a condition is true."""

    def __init__(self, condition=lambda value: True, text="any"):
        self.condition, self.text = condition, text

    def __eq__(self, value):
        return self.condition(value)

    def __repr__(self):
        return self.text


def exact(value):
    """Without further members."""
    return Any(lambda found: found == value, repr(value))


def difference(expected, found, place=""):
    """The first place at which a value differs. Members that are not expected may be there."""
    if isinstance(expected, dict) and isinstance(found, dict):
        for name, value in expected.items():
            if name not in found:
                return f"{place}.{name}: expected {value!r}, found none"
            if text := difference(value, found[name], f"{place}.{name}"):
                return text
        return None
    if isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        return next(filter(None, (difference(*pair, f"{place}[{number}]") for number, pair in enumerate(zip(expected, found)))), None)
    return None if expected == found else f"{place or 'the value'}: expected {expected!r}, found {str(found)[:300]!r}"


def request(method, path, status=200, expected=None, body=None, token=None, headers=None, **options):
    """A request with its expected response: the status, and a part of the body or, for a redirect, the location."""
    path = path if path.startswith("/") else f"/v0/{path}"

    def step(world):
        found_status, fields, found = world.client(method, path, body, token=token, **options)
        found = fields["Location"] if 300 <= found_status < 400 else found
        texts = [f"status: expected {status}, found {found_status} {str(found)[:200]}"] if found_status != status else []
        if expected is not None and not texts:
            texts.append(difference(expected, found))
        texts += [difference(value, fields[name.replace("_", "-")], f"header {name}") for name, value in (headers or {}).items()]
        parts = [method, path, "" if body is None else json.dumps(body, ensure_ascii=False)[:200], f"token={token}" if token else "", str(options or "")]
        return [f"{' '.join(filter(None, parts))}: {text}" for text in texts if text]
    return step


def get(path, *arguments, **options):
    return request("GET", path, *arguments, **options)


def post(path, body=None, status=200, expected=None, **options):
    return request("POST", path, status, expected, body, **options)


def patch(path, body=None, status=204, expected=None, **options):
    return request("PATCH", path, status, expected, body, **options)


def put(path, body=None, status=200, expected=None, **options):
    return request("PUT", path, status, expected, body, **options)


def delete(path, status=200, expected=None, **options):
    return request("DELETE", path, status, expected, **options)


def error(description, title=None):
    return {"description": description} | ({"title": title} if title else {})


def page(*ids, **members):
    return {"data": [{"id": number} for number in ids], "total": len(ids)} | members


def ids(*expected):
    return Any(lambda found: isinstance(found, dict) and [item["id"] for item in found["data"]] == list(expected), f"a page with the ids {list(expected)}")


def stored(query, *rows):
    """Rows of the tables, as texts."""
    def step(world):
        found = [" ".join(str(value) for value in row) for row in world.sql(query)]
        return [] if found == list(rows) else [f"{query}: expected {list(rows)}, found {found}"]
    return step


def unchanged(query, *steps):
    """Steps that leave rows as they are."""
    def step(world):
        before = world.sql(query)
        texts = [text for inner in steps for text in inner(world)]
        return texts + ([] if world.sql(query) == before else [f"{query}: expected {before}, found {world.sql(query)}"])
    return step


def timeline(expected, *steps):
    """Steps that send these operations to the timeline."""
    def step(world):
        before = len(world.timeline())
        texts = [text for inner in steps for text in inner(world)]
        found = [message["op"] for message in world.timeline()[before:]]
        return texts + ([] if found == expected else [f"the timeline: expected {expected}, found {found}"])
    return step


def images(path, folders, kind="image"):
    return [get(f"{path}/{kind}?type={size}", 302, f"{IMAGES}{folder}/temp") for size, folder in folders.items()]


def all_of(path, values, status, *arguments, **options):
    return [get(path.format(value), status, *arguments, **options) for value in values]


# Servers

class World:
    """A server with its tables."""

    def __init__(self, program, folder, name, dumps, **settings):
        self.program, self.dumps, self.data, self.client = program, dumps, f"{folder}/{name}", Client(free_port())
        settings = {"admin.listen": f"unix:{self.data}.sock", "bangumi.http.listen": f"127.0.0.1:{self.client.port}", "bangumi.requests.maximum": 1000000} | {
            key.replace("__", "."): value for key, value in settings.items()}
        command = [program, "serve", "--data", self.data, *(word for key, value in settings.items() for word in ("--set", f"{key}={value}"))]
        self.service = Service(command, self.is_ready, folder, f"{name}-output")

    def start(self):
        subprocess.run([self.program, "catalogue", "import", *self.dumps, "--data", self.data], check=True, stdout=subprocess.DEVNULL)
        self.service.start()
        self.tables = sqlite3.connect(f"file:{sorted(glob.glob(f'{self.data}/projections/catalogue/*.sqlite'))[-1]}?mode=ro", uri=True)

    def is_ready(self):
        """The search indexes are the last that are ready."""
        try:
            return self.client("POST", "/v0/search/persons", {}, Cf_Connecting_Ip="192.0.2.254")[0] == 200
        except OSError:
            return False

    def sql(self, query):
        return self.tables.execute(query).fetchall()

    def timeline(self):
        """The messages for the timeline."""
        command = [self.program, "log", "cat", "canal", "--event", "varve.canal.MessageQueued.v1", "--json", "--data", self.data]
        lines = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
        return [json.loads(base64.b64decode(json.loads(line)["event"]["value"])) for line in lines]

    def run(self, sections):
        """Returns the number of scenarios, and of those that failed."""
        count = failed = 0
        for section, scenarios in sections.items():
            for name, *steps in scenarios:
                texts = [text for step in steps for text in step(self)]
                count, failed = count + 1, failed + bool(texts)
                if texts:
                    print(f"FAILED {section}: {name}", *texts, sep="\n  ")
        return count, failed

    def stop(self):
        """Servers end cleanly on a signal."""
        self.service.process.terminate()
        code = self.service.process.wait(20)
        if code != 0:
            print(f"FAILED the exit code after SIGTERM is {code}")
        return 1, int(code != 0)


class Engine:
    """Stands for Meilisearch: keeps the requests, and responds with the same ids."""

    def __init__(self):
        self.requests, self.status, engine = [], 200, self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                engine.requests.append((self.path, json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
                body = json.dumps({"hits": [{"id": 8}, {"id": 9999}, {"id": 7}], "estimatedTotalHits": 1000, "query": "", "processingTimeMs": 1}).encode()
                self.send_response(engine.status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
