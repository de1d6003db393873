"""The admin API for the boundary sweep. Its calls and their requests come from the OpenAPI document."""

import http.client

from ..admin.api import PREFIX, operations, send
from .sweep import DoesNotFit, Gateway, ServerFault


class Admin(Gateway):
    def __init__(self, port, principal, is_selected):
        self.port, self.principal, self.prepared = port, principal, None
        self.operations = {operation.name: operation for operation in operations(port, fills=True) if is_selected(operation)}
        # The examples show each operation by itself, so many name things that this node lacks.
        self.REFUSED = list(self.operations)

    def calls(self):
        return list(self.operations)

    def call(self, method, path, body=None):
        return send(self.port, method, PREFIX + path, self.principal, body)

    def request(self, call):
        request = self.operations[call].example
        if call != self.prepared:
            self.prepared = call
            self.call("POST", "/cluster", {"name": "lake"})
            if topic := request["path"].get("topic"):
                self.call("POST", "/topics", {"topic": topic})
        return request

    def check(self, call, request):
        if request["path"] is None or None in request["path"].values():
            raise DoesNotFit

    def send(self, call, request, seconds):
        operation = self.operations[call]
        try:
            response = send(
                self.port, operation.method, operation.target(request), self.principal, request.get("body"), seconds=seconds
            )
        except (ConnectionResetError, BrokenPipeError, http.client.RemoteDisconnected):
            # A server may refuse a long request before it has read all of it, but then it must still be there.
            return self.call("GET", "/jobs").status
        problem = response.json if response.status >= 400 else None
        if response.status == 202:
            job = f"/jobs/{response.json['id']}"
            problem = self.call("GET", f"{job}?wait_ms=1000").json["problem"]
            self.call("DELETE", job)
        if response.status == 500 or (problem or {}).get("status") == 500:
            raise ServerFault(problem)
        return response.status if response.status >= 400 else None
