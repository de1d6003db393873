"""Decides from the samples of a soak whether anything grows. It can judge a run that is still going on:

python3 Tests/System/soak/trends.py .build/soak/samples.jsonl
"""

import itertools
import json
import sys
from typing import NamedTuple

# By what factor, and by how much beyond that, a quantity may rise from the second third of a process's life to the last.
# The first third is left to the caches.
LIMITS = {"memory_mib": (1.05, 2), "descriptors": (1, 8), "threads": (1, 4), "tasks": (1, 16), "milliseconds": (2, 5)}
# The share of the run that one process of each role must live through. A leak does not show in processes that keep restarting.
LIFE_MINIMUM = 0.25
ROLES = ("leader", "follower", "mount", "volume")


class Finding(NamedTuple):
    is_good: bool
    text: str

    def __str__(self):
        return f"{'ok  ' if self.is_good else 'FAIL'} {self.text}"


def level(values):
    """The lower quartile. Faults and a busy machine cause peaks, while a leak raises the floor."""
    return sorted(values)[len(values) // 4]


def trend(subject, quantity, values):
    if len(values) < 3:
        return Finding(False, f"{subject}: too few samples of {quantity}")
    first, second, last = (level(values[len(values) * part // 3 : len(values) * (part + 1) // 3]) for part in range(3))
    factor, margin = LIMITS[quantity]
    return Finding(last <= second * factor + margin, f"{subject}: {quantity} {first:g}, {second:g}, {last:g}")


def span(samples):
    return samples[-1]["second"] - samples[0]["second"] if samples else 0


def longest_life(samples, role):
    def identity(sample):
        return sample["name"], sample["life"]

    own = sorted((sample for sample in samples if sample["role"] == role), key=identity)
    return max((list(life) for _, life in itertools.groupby(own, identity)), key=span, default=[])


def judge(samples):
    findings = []
    for role in ROLES:
        life = longest_life(samples, role)
        findings.append(Finding(span(life) >= LIFE_MINIMUM * span(samples), f"{role}: lived {span(life)} of {span(samples)} s"))
        findings += [trend(role, name, [sample[name] for sample in life]) for name in LIMITS if life and name in life[0]]
    # Latency may also grow with the data, which outlives the processes.
    for client in sorted({sample["name"] for sample in samples if sample["role"] == "client"}):
        findings.append(trend(client, "milliseconds", [sample["milliseconds"] for sample in samples if sample["name"] == client]))
    return findings


def read(path):
    with open(path) as lines:
        return [json.loads(line) for line in lines]


if __name__ == "__main__":
    print(*judge(read(sys.argv[1])), sep="\n")
