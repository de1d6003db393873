"""The page of performance and its chart are generated from the stored run of `make bench`."""

import json
import runpy
import types
from xml.etree import ElementTree

from ..harness import ROOT

performance = types.SimpleNamespace(**runpy.run_path(str(ROOT / "Benchmarks/performance.py")))


def test_page_and_chart_show_the_stored_run():
    results, advice = json.loads(performance.RESULTS.read_text()), "run make bench ARGUMENTS=--render"
    assert performance.PAGE.read_text() == performance.render_page(results), advice
    assert performance.CHART.read_text() == performance.render_chart(results), advice


def test_page_shows_losses_to_the_best_peer_and_what_was_not_measured():
    workloads = {
        "kafka p99 1x1000": {"varve": 20, "peers": {"kafka": 10}},
        "files varve untar": {"varve": 1000, "peers": {"weed": 100, "moosefs": 4000}},
    }
    peers = {"kafka": "1.0", "weed": "1.0", "moosefs": "1.0"}
    results = {"date": "2000-01-01", "version": "1.0", "machine": "2 cores", "peers": peers, "workloads": workloads}
    page = " ".join(performance.render_page(results).split())
    assert "| ms | 20 | Apache Kafka | 10 | 0.5 |" in page
    assert "| files/s | 1,000 | MooseFS | 4,000 | 0.25 |" in page
    assert 'GlusterFS, "Replay a million events"' in page.partition("Not measured")[2]
    assert "0.25× MooseFS" in ElementTree.fromstring(performance.render_chart(results)).itertext()
