"""A client of the admin API that knows its operations from the OpenAPI document."""

import dataclasses
import http.client
import json
import urllib.parse

from ..harness import PATIENCE, get

PREFIX = "/api/v1"


def token(name):
    return f"{name}-0123456789abcdef"


def principals(**entries):
    """The setting `access.tokens`, with the token that `token` returns for each name."""
    return {name: {"token": token(name), **entry} for name, entry in entries.items()}


@dataclasses.dataclass
class Operation:
    name: str
    method: str
    path: str
    right: str
    # The members of the example, by their places: `path`, `query` and `body`.
    example: dict

    def target(self, request):
        names = {name: urllib.parse.quote(str(value), safe="") for name, value in (request.get("path") or {}).items()}
        query = {name: value for name, value in (request.get("query") or {}).items() if value is not None}
        texts = {name: json.dumps(value) if isinstance(value, bool) else value for name, value in query.items()}
        return self.path.format(**names) + "?" * bool(query) + urllib.parse.urlencode(texts, doseq=True)


def example(schema, fills):
    """The example of a schema. With `fills`, optional members that the example leaves out get a value of their type."""
    if "examples" in schema and "properties" not in schema:
        return schema["examples"][0]
    if "properties" in schema:
        known = schema.get("examples", [{}])[0]
        return {name: example(member, fills) for name, member in schema["properties"].items() if fills} | known
    schema = schema.get("anyOf", [schema])[0]
    types = schema.get("type", [])
    values = {"integer": 1, "number": 1, "string": "a", "boolean": False}
    return next(iter(schema.get("enum") or [value for name, value in values.items() if name in types]), None) if fills else None


def operations(port, fills=False):
    found = []
    for path, item in json.loads(get(port, "/openapi.json"))["paths"].items():
        for method, described in item.items() if path.startswith(PREFIX) else ():
            request = {"path": {}, "query": {}}
            for parameter in described["parameters"]:
                request.get(parameter["in"], {})[parameter["name"]] = example(parameter["schema"], fills)
            if body := described.get("requestBody", {}).get("content", {}).get("application/json"):
                request["body"] = example(body["schema"], fills)
            found.append(Operation(described["operationId"], method.upper(), path, described["security"][0]["token"][0], request))
    return found


def send(port, method, target, name=None, body=None, headers=None, source="127.0.0.1", seconds=PATIENCE):
    """Returns the response with its `json`. A stream is not read, since it may have no end."""
    headers = dict(headers or {}) | ({"Authorization": f"Bearer {token(name)}"} if name else {})
    if body is not None:
        headers["Content-Type"] = "application/json"
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=seconds, source_address=(source, 0))
    try:
        connection.request(method, target, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        is_json = response.getheader("Content-Type", "").endswith(("/json", "+json"))
        response.json = json.loads(response.read()) if is_json else None
        return response
    finally:
        connection.close()
