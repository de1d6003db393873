"""Measures the console in Chromium, beside the limits that it is meant to keep. Run it with `make bench-console`."""

import argparse
import contextlib
import http.client
import itertools
import os
import statistics
import tempfile
import threading
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from System.console.browser import chromium, open_page
from System.console.client import Client, admit, url, visit
from System.harness import Node, free_port

SLOW_LINK = {"offline": False, "latency": 150, "downloadThroughput": 200_000, "uploadThroughput": 200_000}
FIRST_PAINT = """new Promise(resolve => new PerformanceObserver(list => {
  for (const entry of list.getEntriesByName("first-contentful-paint")) resolve(entry.startTime);
}).observe({type: "paint", buffered: true}))"""
WATCH_ROWS = """() => {
  window.seen = {draws: 0, longTasks: 0};
  new MutationObserver(() => seen.draws++).observe(document.getElementById("records"), {childList: true});
  new PerformanceObserver(list => seen.longTasks += list.getEntries().length).observe({type: "longtask"});
}"""


def report(name, value, limit, unit=""):
    print(f"{name:58} {value:9.1f} {unit:4} limit {limit:<5} {'EXCEEDED' * (value > limit)}", flush=True)


@contextlib.contextmanager
def traffic(kafka, per_second):
    producer, done = Producer(kafka), threading.Event()

    def produce():
        start = time.monotonic()
        for tick in itertools.count():
            for number in range(per_second // 10):
                producer.produce("orders", f'{{"order": {tick}, "line": {number}, "city": "Graz"}}', f"order-{tick}")
            producer.flush()
            if done.wait(start + (tick + 1) / 10 - time.monotonic()):
                return

    thread = threading.Thread(target=produce)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def first_visit(node, browser):
    paints = []
    for _ in range(3):
        with open_page(browser) as page:
            visit(page, node, "/version")
            paints.append(page.evaluate(FIRST_PAINT))
    print(f"the browser needs {statistics.median(paints):.0f} ms to paint one line of text")
    for name, link, limit in [("loopback", None, 200), ("1.6 Mbit/s and 150 ms", SLOW_LINK, 1000)]:
        paints = []
        for _ in range(3):
            with open_page(browser) as page:
                admit(page, node)
                if link:
                    page.context.new_cdp_session(page).send("Network.emulateNetworkConditions", link)
                page.goto(url(node), wait_until="networkidle")
                paints.append(page.evaluate(FIRST_PAINT))
                assets = dict(
                    page.evaluate("performance.getEntriesByType('resource').map(e => [e.name.split('#')[0], e.encodedBodySize])")
                )
        report(f"first paint of the overview, {name}", statistics.median(paints), limit, "ms")
    sizes = [size for name, size in assets.items() if "/assets/" in name]
    report("requests of a first visit", 1 + len(sizes), 8)
    report("its assets, compressed", sum(sizes) / 1024, 45, "KiB")


def page_sizes(node, browser):
    sizes, elements = [], []
    with open_page(browser) as page:
        for path in ("/", "/topics", "/topics/orders", "/charts?span=2d", "/logs", "/configuration?tab=all", "/audit"):
            visit(page, node, path)
            sizes.append((page.evaluate("performance.getEntriesByType('navigation')[0].encodedBodySize"), path))
            elements.append((page.evaluate("document.querySelectorAll('*').length"), path))
    report(f"largest HTML, as sent: {max(sizes)[1]}", max(sizes)[0] / 1024, 30, "KiB")
    report(f"most elements: {max(elements)[1]}", max(elements)[0], 3000)


def server_time(node, path, limit):
    client, times = Client(node), []
    client.get(path)
    headers = {"Cookie": "; ".join(map("=".join, client.cookies.items())), "Accept-Encoding": "gzip"}
    with contextlib.closing(http.client.HTTPConnection(node.admin_host, node.admin_port)) as connection:
        for _ in range(100):
            start = time.perf_counter()
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            assert response.read() and response.status == 200
            times.append(1000 * (time.perf_counter() - start))
    report(f"GET {path}, p99 (median {statistics.median(times):.1f})", sorted(times)[98], limit, "ms")


def open_overview(node, browser, kafka, seconds):
    def usage():
        """The percentage of a core over `seconds`, and then the allocated memory in MiB."""
        clock = ~node.process.pid << 3 | 2  # The ID that clock_getcpuclockid returns.
        before = time.clock_gettime(clock)
        time.sleep(seconds)
        with open(f"/proc/{node.process.pid}/statm") as file:
            resident, shared = map(int, file.read().split()[1:3])
        return 100 * (time.clock_gettime(clock) - before) / seconds, (resident - shared) * os.sysconf("SC_PAGESIZE") / 2**20

    with traffic(kafka, 10), open_page(browser) as page:
        closed = usage()
        visit(page, node)
        opened = usage()
    report(f"CPU for an open overview (without it {closed[0]:.1f})", opened[0] - closed[0], 1, "%")
    report("memory for an open overview", opened[1] - closed[1], 2, "MiB")


def following(node, browser, kafka, seconds):
    with open_page(browser) as page, traffic(kafka, 10_000):
        visit(page, node, "/topics/orders")
        tools = page.context.new_cdp_session(page)

        def heap():
            tools.send("HeapProfiler.collectGarbage")
            usage = tools.send("Runtime.getHeapUsage")
            return (usage["usedSize"] + usage.get("embedderHeapUsedSize", 0)) / 2**20

        before = heap()
        page.evaluate(WATCH_ROWS)
        page.wait_for_timeout(1000 * seconds)
        draws = page.evaluate("seen.draws")
        assert draws > 0, "the page does not follow"
        for distance in [400] * 5 + [-400] * 5:
            page.mouse.wheel(0, distance)
            page.wait_for_timeout(100)
        report("following 10,000 records a second: draws", draws / seconds, 4, "/s")
        report("  tasks over 50 ms, also while scrolling", page.evaluate("seen.longTasks"), 0)
        report("  rows", page.locator("#records tr").count(), 500)
        report(f"  growth of the page's heap in {seconds} s", heap() - before, 20, "MiB")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--topics", type=int, default=100_000, help="length of the list of topics")
    parser.add_argument("--seconds", type=int, default=30, help="duration of each measurement of an open page")
    parser.add_argument("--dir", help="directory for the node's data")
    options = parser.parse_args()
    kafka = {"bootstrap.servers": f"127.0.0.1:{free_port()}", "log_level": 0}
    settings = {"kafka.listen": kafka["bootstrap.servers"], "access.anonymous": "manage"}
    with tempfile.TemporaryDirectory(dir=options.dir) as folder, Node(folder, settings).start() as node, chromium() as browser:
        node.run("log", "topic", "create", "orders")
        first_visit(node, browser)
        open_overview(node, browser, kafka, options.seconds)
        server_time(node, "/", 10)
        following(node, browser, kafka, options.seconds)

        print(f"\nwith {options.topics:,} topics", flush=True)
        admin, names = AdminClient(kafka), [f"topic-{number}" for number in range(options.topics)]
        for first in range(0, len(names), 100):
            for created in admin.create_topics([NewTopic(name, 1) for name in names[first : first + 100]]).values():
                created.result()
        server_time(node, "/", 10)
        for query in ("", "?q=topic-7", "?order=-bytes"):
            server_time(node, f"/topics{query}", 50)
        page_sizes(node, browser)


if __name__ == "__main__":
    main()
