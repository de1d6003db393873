"""The objects that Helm renders from the chart."""

import json

import yaml

from ..harness import ROOT, run
from .machine import guide
from .tools import from_conda

CHART = ROOT / "ops/helm/varve"
IMAGE = {"image": {"repository": "registry.example/varve"}}
EVERY_GATEWAY = {
    "gateways": ["bangumi", "webdav", "sync", "grpc", "tables", "kafka", "files"],
    "storage": {"disks": {"a": "1Gi", "b": "1Gi", "c": "1Gi"}},
    "config": {
        "access": {"anonymous": "read"},
        "files": {"data_chunks": 2, "parity_chunks": 1},
        "sync": {"issuers": ["https://accounts.example"]},
    },
}


def values_of_guide(section="Kubernetes"):
    return yaml.safe_load(guide("containers.md", section)[0].split("EOF")[1])


def helm(*arguments, values, code=0):
    return run([from_conda("helm"), *arguments, "--values", "-"], input=json.dumps(IMAGE | values), code=code)


def render(values, *options):
    """The objects of the release `lake` in the namespace `shore`, by `KIND/NAME`."""
    objects = yaml.safe_load_all(helm("template", "lake", CHART, "--namespace", "shore", *options, values=values).stdout)
    return {f"{item['kind']}/{item['metadata']['name']}": item for item in objects if item}
