"""The verdict of a soak, on made-up samples."""

import pytest

from .trends import ROLES, judge

STEADY = {"life": 0, "memory_mib": 100, "descriptors": 90}


@pytest.mark.parametrize(
    ("role", "name", "value", "failure"),
    [
        ("leader", "memory_mib", lambda minute: min(100, 3 * minute), None),
        ("leader", "descriptors", lambda minute: 900 if minute > 100 else 90, None),
        ("leader", "memory_mib", lambda minute: 100 + minute / 4, "leader: memory_mib"),
        ("mount", "descriptors", lambda minute: 90 + minute // 4, "mount: descriptors"),
        ("follower", "life", lambda minute: minute // 20, "follower: lived"),
        ("client", "milliseconds", lambda minute: minute * minute, "client: milliseconds"),
    ],
    ids=["cache", "peak", "memory", "descriptors", "restarts", "latency"],
)
def test_leaks_and_short_lives_fail_but_caches_and_peaks_do_not(role, name, value, failure):
    samples = [
        {"second": 60 * minute, "name": other, "role": other, **STEADY} | ({name: value(minute)} if other == role else {})
        for minute in range(120)
        for other in {*ROLES, role}
    ]
    found = [" ".join(finding.text.split()[:2]) for finding in judge(samples) if not finding.is_good]
    assert found == ([failure] if failure else [])
