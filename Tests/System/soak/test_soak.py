"""`make soak`: all gateways of three nodes under a steady load with faults, for long enough to see what grows."""

import itertools
import random
import signal
import time

import pytest

from ..cluster import test_faults as faults
from ..cluster.pipeline import Pipeline
from ..cluster.test_files import FileHosts
from ..harness import ROOT, waiting
from ..harness.cluster import signal_with_etcd
from . import trends
from .load import PAUSE_SECONDS, Load, TimedHistory
from .sampler import Sampler

pytestmark = [pytest.mark.long, pytest.mark.needs("root", "fuse", "loop")]

SAMPLES = ROOT / ".build/soak/samples.jsonl"
FAULT_COUNT = 80
# A leader restarts when it steps down. For this share of the run faults hit one follower only, so that the other nodes grow old.
QUIET_SHARE = 0.8
# In a shorter run the caches are still filling, so its trends are only printed.
VERDICT_SECONDS_MINIMUM = 1800


def pause_follower(cluster, history, leader, followers):
    signal_with_etcd(followers[0], signal.SIGSTOP)
    history.wait_for_writes()
    signal_with_etcd(followers[0], signal.SIGCONT)


def destroy_follower(cluster, history, leader, followers):
    cluster.wait_for_redundancy()
    cluster.destroy(followers[0])
    cluster.replace(followers[0])
    cluster.wait_for_redundancy()


FOLLOWER_FAULTS = [faults.kill_follower, faults.cut_off_follower, pause_follower]
ALL_FAULTS = [destroy_follower if fault is faults.replace_follower else fault for fault in faults.FAULTS]


def test_nothing_grows_and_nothing_acknowledged_is_lost(folder, seed, duration, monkeypatch):
    # Most conditions run a command, which at the usual rate would cost more than the load.
    monkeypatch.setattr(waiting, "PAUSE_SECONDS_MINIMUM", waiting.PAUSE_SECONDS_MAXIMUM)
    seconds, quiet_faults = duration(120, 120), itertools.cycle(FOLLOWER_FAULTS)
    all_faults = itertools.cycle(random.Random(seed).sample(ALL_FAULTS, len(ALL_FAULTS)))
    print(f"\nseed {seed}, nodes in {folder}, samples in {SAMPLES}")
    with FileHosts(folder, 3) as cluster:
        load = Load(folder, cluster)
        pipeline = Pipeline(folder, [f"{node.host}:{faults.KAFKA_PORT}" for node in cluster.nodes], pause=PAUSE_SECONDS)
        history = TimedHistory([f"{node.host}:{faults.GRPC_PORT}" for node in cluster.nodes], load.latencies)
        with history, load, Sampler(SAMPLES, cluster.nodes, load.processes, load.latencies):
            start = time.monotonic()
            while (elapsed := time.monotonic() - start) < seconds:
                leader, fault = cluster.leader(), next(quiet_faults if elapsed < QUIET_SHARE * seconds else all_faults)
                print(
                    f"{time.strftime('%T')} {fault.__name__}, led by {leader.name}, after {len(history.writes)} writes",
                    flush=True,
                )
                faults.inflict(fault, cluster, history, leader, [node for node in reversed(cluster.nodes) if node is not leader])
                load.wait_for_changes()
                pipeline.wait_for_records(1)
                time.sleep(max(0, start + min(seconds, elapsed + seconds / FAULT_COUNT) - time.monotonic()))
        findings = trends.judge(trends.read(SAMPLES))
        print(*findings, sep="\n", flush=True)
        pipeline.check()
        load.check()
        faults.check_logs(cluster, history)
        cluster.verify()
        print("Nothing acknowledged is lost, and the logs, tables and files of all nodes verify.")
    assert seconds < VERDICT_SECONDS_MINIMUM or [finding.text for finding in findings if not finding.is_good] == []
