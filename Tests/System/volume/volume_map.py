"""Reading the map of a volume server that was started with EVENT_LOG."""

import json

from ..harness import VARVE, run

EVENT_LOG = "-eventLog=events"


def varve(folder, command, **options):
    return run([VARVE, *command.split(), "--data", folder / "events"], **options).stdout


def read_map(folder, *fields):
    lines = map(json.loads, varve(folder, "volumes list --json").splitlines())
    return [(line["volume"], *(line[field] for field in fields)) for line in lines]


def wait_for_map(server, expected, fields=("state",)):
    """A server may respond before its event is written, or even its map created."""

    def is_as_expected():
        assert read_map(server.folder, *fields) == expected
        return True

    server.process.wait_until("the map", is_as_expected, ignoring=AssertionError)
