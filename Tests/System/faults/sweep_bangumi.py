"""Bangumi's API and the topic `timeline` for the boundary sweep.

The API must serve docs/examples/catalogue.sql, with a limit on requests that the sweep does not reach.
"""

import http.client
import json
import random
import urllib.parse

import confluent_kafka

from ..harness import PATIENCE, wait
from .sweep import changed, describe, variations

PAIRS = 100
TOKEN = "example-token"
# Valid values where the description only says "string" or "integer".
EXAMPLES = {
    "username": "alice",
    "type": "small",
    "sort": "rank",
    "year": 2019,
    "offset": 0,
    "air_date": ">=2019-01-01",
    "rating": ">=1.5",
    "rating_count": ">1",
    "rank": ">0",
}
# Only a book has volumes, and only subject 1 has episodes.
SUBJECTS = {"postUserCollection": 2, "patchUserCollection": 2}
# The example database has nothing for these to find.
NOT_FOUND = ("RevisionByRevisionId", "getUserCharacterCollection", "getUserPersonCollection")
METHODS = ["post", "put", "patch", "get", "delete"]


class API:
    def __init__(self, url):
        self.connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc, timeout=PATIENCE)
        self.document = json.loads(self.exchange("GET", "/openapi.json")[1])

    def exchange(self, method, target, body=None, token=TOKEN):
        headers = {"User-Agent": "varve-test/1", "Content-Type": "application/json"}
        self.connection.request(method, target, body, headers | ({"Authorization": f"Bearer {token}"} if token else {}))
        response = self.connection.getresponse()
        return response.status, response.read()

    def example(self, schema, name):
        """A valid value, with all optional members."""
        if "$ref" in schema:
            return self.example(self.document["components"]["schemas"][schema["$ref"].split("/")[-1]], name)
        for keyword in ("allOf", "anyOf", "oneOf"):
            if keyword in schema:
                return self.example(schema[keyword][0], name)
        if "enum" in schema:
            return 2 if 2 in schema["enum"] else schema["enum"][0]
        kind = schema["type"][0] if isinstance(schema["type"], list) else schema["type"]
        if kind == "object":
            return {member: self.example(part, member) for member, part in schema["properties"].items()}
        if kind == "array":
            return [self.example(schema["items"], name)]
        value = {"integer": 1, "boolean": False, "string": "ab"}[kind]
        return EXAMPLES[name] if type(EXAMPLES.get(name)) is type(value) else value

    def requests(self):
        """A valid request of each operation. Those that create something come before those that need it."""
        for method in METHODS:
            for path, item in self.document["paths"].items():
                if operation := item.get(method):
                    name, request = operation["operationId"], {"path": {}, "query": {}}
                    for parameter in operation.get("parameters", []):
                        request[parameter["in"]][parameter["name"]] = self.example(parameter["schema"], parameter["name"])
                    if name in SUBJECTS:
                        request["path"]["subject_id"] = SUBJECTS[name]
                    if name == "getSubjects":
                        request["query"]["cat"] = 1
                    if "requestBody" in operation:
                        request["body"] = self.example(operation["requestBody"]["content"]["application/json"]["schema"], "")
                    yield name, method.upper(), path, request

    def send(self, method, path, request, token=TOKEN):
        for name, value in (request["path"] or {}).items():
            path = path.replace(f"{{{name}}}", urllib.parse.quote(str(value), safe=""))
        query = urllib.parse.urlencode({name: value for name, value in (request["query"] or {}).items() if value is not None})
        try:
            return self.exchange(method, f"{path}?{query}", json.dumps(request["body"]) if "body" in request else None, token)
        except ConnectionError:
            # The server closes the connection after a head that is too large, maybe before all of it was sent.
            self.connection.close()
            if len(path + query) < 8000:
                raise
            return 414, b""


def sweep_api(url, long=False, seed=0):
    """Sends the variations of each operation in the server's OpenAPI document. None may get a server error."""
    api, choices, problems = API(url), random.Random(seed), []
    wait("the search indexes", lambda: api.exchange("POST", "/v0/search/persons", "{}")[0] == 200)
    assert api.exchange("POST", "/v0/users/-/collections/1", "{}")[0] == 202
    for name, method, path, valid in api.requests():
        status, body = api.send(method, path, valid)
        if status >= 400 and not (status == 404 and name.endswith(NOT_FOUND)):
            problems.append(f"{name}: the valid request {valid} got {status} {body}")
        for replacements in variations(valid, PAIRS * long, choices):
            for token in (TOKEN, None):
                try:
                    status, body = api.send(method, path, changed(valid, replacements), token)
                except OSError as error:
                    raise AssertionError(f"no response to {describe(name, replacements)}") from error
                if status >= 500 or status == 429:
                    problems.append(f"{describe(name, replacements)}: {status} {body[:200]}")
    api.connection.close()
    assert not problems, "\n".join(problems)


SUBJECT = {"id": 8, "type": 2}
ACTIONS = {
    "daily": {"type": 2, "mid": 5},
    "subject": {"subject": SUBJECT, "collect": {"id": 4, "type": 2, "rate": 8, "comment": "ab"}},
    "progressEpisode": {"subject": SUBJECT, "episode": {"id": 1, "status": 2}},
    "progressSubject": {"subject": SUBJECT | {"eps": 12, "volumes": 3}, "collect": {"epsUpdate": 6, "volsUpdate": 1}},
    "wiki": {"subject": SUBJECT},
    "statusSign": {"sign": "ab"},
    "statusTsukkomi": {"text": "ab"},
    "statusNickname": {"before": "ab", "after": "cd"},
    "mono": {"cat": 1, "type": 1, "id": 1, "name": "ab"},
}


def sweep_timeline(address, long=False, seed=0):
    """Produces the variations of each action to the topic `timeline`, which must exist. Returns their number.

    The worker has survived them when its counter `varve_timeline_worker_actions_total` has grown by that number.
    """
    producer, choices, errors = confluent_kafka.Producer({"bootstrap.servers": address}), random.Random(seed), []
    for operation, members in ACTIONS.items():
        valid = {"op": operation, "message": {"uid": 1, "createdAt": 1_700_000_000, "source": 5} | members}
        for replacements in [[], *variations(valid, PAIRS * long, choices)]:
            value = json.dumps(changed(valid, replacements))
            producer.produce("timeline", value, key="1", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(PATIENCE) == 0 and not any(errors), errors
    producer.close()
    return len(errors)
