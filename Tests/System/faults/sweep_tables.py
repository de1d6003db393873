"""The tables' HTTP port for the boundary sweep."""

from ..tables.http_client import ITEMS
from .sweep_http import CONDITIONS, HTTP

FILTERS = {"shelf": "a", "amount.gte": 1, "weight.in": "1,2", "code.ne": "AA==", "note.null": "true"}
OPTIONS = {"_limit": 1, "_after": "swept-0@0", "_wait": "10ms", "_format": "csv", "_integers": "text"}
REQUESTS = {
    "GET of rows": {"path": ["swept", "tables", "items"], "query": FILTERS | OPTIONS | {"_select": "id", "_order": "-amount"}},
    "GET of a row": {"path": ["swept", "tables", "pairs", "a,1"], "headers": CONDITIONS},
    "GET of a query": {"path": ["swept", "queries", "on_shelf"], "query": {"shelf": "a"}, "headers": {"Accept": "text/csv;q=1"}},
    "GET of a moment": {"path": ["swept", "tables", "amounts"], "query": {"_as_of": "1000"}},
    "GET of the description": {"path": ["swept", "openapi.json"]},
    "HEAD of changes": {"path": ["swept", "changes"], "query": {"table": "items", "shelf": "a", "_from": "0-x"}},
    "HEAD of a live query": {"path": ["swept", "changes"], "query": {"query": "on_shelf", "shelf": "a"}},
    "POST": {
        "path": ["swept", "sql"],
        "headers": {"Content-Type": "application/json"},
        "body": {"sql": "select substr(:text, :n) as part from items limit :n offset 0", "parameters": {"text": "a", "n": 1}},
    },
}


class Tables(HTTP):
    def __init__(self, node):
        super().__init__(node.ports["projections.http"])
        self.prefix, declaration = "/projections/", node.folder / "swept.sql"
        if not declaration.exists():
            declaration.write_text(ITEMS.format(topic="swept", amount=":amount"))
            node.run("log", "topic", "create", "swept")
            node.run("log", "append", "swept", input='{"type": "Put", "id": "1", "shelf": "a"}\n')
            node.run("projections", "apply", declaration)

    def calls(self):
        return REQUESTS

    def request(self, call):
        return REQUESTS[call]

    def exchange(self, *arguments):
        self.response = super().exchange(*arguments)
        return self.response

    def is_fault(self, status):
        return super().is_fault(status) and b"too_early" not in self.response.body
