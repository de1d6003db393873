"""Steps of the scenarios of Bangumi's API, and the node on which they run."""

import base64
import json

from . import rows
from .servers import BangumiNode, wait_for_search

DISABLED_WORD = "test_content"
IMAGES = "https://lain.bgm.tv"
NO_IMAGE = f"{IMAGES}/img/no_icon_subject.png"
# The folders of the sizes of images.
SUBJECT_IMAGES = {
    "small": "/r/200/pic/cover/l",
    "grid": "/r/100/pic/cover/l",
    "large": "/pic/cover/l",
    "medium": "/r/800/pic/cover/l",
    "common": "/r/400/pic/cover/l",
}
MONO_IMAGES = {"large": "/pic/crt/l", "grid": "/pic/crt/g", "medium": "/r/400/pic/crt/l", "small": "/r/100/pic/crt/l"}
AVATARS = {"large": "/pic/user/l", "medium": "/r/200/pic/user/l", "small": "/r/100/pic/user/l"}
# Lists of related entities.
MONO_LISTS = ("characters/{}/subjects", "characters/{}/persons", "persons/{}/subjects", "persons/{}/characters")
SUBJECT_LISTS = ("subjects/{}/persons", "subjects/{}/characters", "subjects/{}/subjects")
MISSING = "the requested entry does not exist"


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
        return next(
            filter(None, (difference(*pair, f"{place}[{number}]") for number, pair in enumerate(zip(expected, found)))), None
        )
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
        parts = [
            method,
            path,
            "" if body is None else json.dumps(body, ensure_ascii=False)[:200],
            f"token={token}" if token else "",
            str(options or ""),
        ]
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
    return Any(
        lambda found: isinstance(found, dict) and [item["id"] for item in found["data"]] == list(expected),
        f"a page with the ids {list(expected)}",
    )


def stored(query, *expected):
    """Rows of the tables, as texts."""

    def step(world):
        found = [" ".join(str(value) for value in row) for row in world.sql(query)]
        return [] if found == list(expected) else [f"{query}: expected {list(expected)}, found {found}"]

    return step


def states(user, *expected):
    """The stored states of the episodes of subject 8: their ids and types."""

    def step(world):
        found_rows = world.sql(f"SELECT ep_stt_status FROM chii_ep_status WHERE ep_stt_uid = {user} AND ep_stt_sid = 8")
        found = {
            int(key): (value["eid"], value["type"]) for key, value in json.loads(found_rows[0][0] if found_rows else "{}").items()
        }
        return (
            []
            if found == {number: (str(number), kind) for number, kind in expected}
            else [f"the states of episodes: expected {expected}, found {found}"]
        )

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


class World:
    """A node with the rows of rows.py, or with those of the dump `sample`. As a context, it starts and stops."""

    def __init__(self, folder, settings=None, sample=None):
        self.node = BangumiNode(folder / "node", {"bangumi.disabled_words": DISABLED_WORD} | (settings or {}))
        self.client = self.node.client
        if not sample:
            rows.write_database(folder / "database.sql")
        rows.write_users(folder / "users.sql")
        self.node.import_dumps(sample.absolute() if sample else folder / "database.sql", folder / "users.sql")

    def __enter__(self):
        wait_for_search(self.node.start())
        self.tables = self.node.tables("catalogue")
        return self

    def __exit__(self, *error):
        self.tables.close()
        self.node.stop()

    def sql(self, query):
        return self.tables.execute(query).fetchall()

    def timeline(self):
        """The messages for the timeline."""
        lines = self.node.run("log", "cat", "canal", "--event", "varve.canal.MessageQueued.v1", "--json").stdout.splitlines()
        return [json.loads(base64.b64decode(json.loads(line)["event"]["value"])) for line in lines]

    def check(self, *tables):
        """Runs scenarios in order, since they build on each other's changes. It goes on after a difference and reports all.

        A table has the scenarios of each section, and a scenario is a sentence followed by its steps.
        """
        report = []
        for table in tables:
            for section, scenarios in table.items():
                for name, *steps in scenarios:
                    if texts := [text for step in steps for text in step(self)]:
                        report.append("\n  ".join([f"{section}: {name}", *texts]))
        if report:
            raise AssertionError("\n".join([f"{len(report)} scenarios failed", *report]))
