"""Two nodes serve Bangumi's API behind nginx: one has the log, and both share their tables in PostgreSQL. Users change collections while each
node is killed and started again. No change is lost, and everybody sees the own ones at once.

Usage: catalogue_gateways.py PROGRAM
"""

import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time

from catalogue import NGINX, Client
from postgres import Postgres
from workers import Service, expect
from workload import ROOT, free_port, wait

USERS = range(100, 106)
SUBJECTS = [1, 2, 3, 4]


def add_users(path):
    with open(path, "w") as file:
        for user in USERS:
            file.write(f"INSERT INTO chii_members (uid, username, regdate) VALUES ({user}, 'u{user}', 1);\n")
            file.write(f"INSERT INTO chii_oauth_access_tokens (id, user_id, access_token, expires) VALUES ({user}, '{user}', 't{user}', '2100-01-01 00:00:00');\n")


class Writer(threading.Thread):
    """A user whose client repeats a request after an error of the server."""

    def __init__(self, user, port, is_over):
        super().__init__()
        self.user, self.client, self.is_over = user, Client(port), is_over
        self.collections, self.failure, self.repeated = {}, None, 0

    def request(self, expected, method, path, body=None):
        deadline = time.monotonic() + 60
        while True:
            try:
                status, _, found = self.client(method, path, body, token=f"t{self.user}")
            except OSError:
                status, found = 503, None
            if status < 500 or time.monotonic() > deadline:
                expect(f"{method} {path} {body}: {found}", status, expected)
                return found
            self.repeated += 1
            time.sleep(0.1)  # lint:allow-sleep: a client that tries again

    def run(self):
        rng = random.Random(self.user)
        try:
            while not self.is_over.is_set():
                subject, change = rng.choice(SUBJECTS), {"type": rng.randint(2, 5), "rate": rng.randint(1, 10), "tags": rng.sample(["aa", "bb", "cc"], 2)}
                self.request(202, "POST", f"/v0/users/-/collections/{subject}", change)
                self.collections[subject] = change
                found = self.request(200, "GET", f"/v0/users/u{self.user}/collections/{subject}")
                expect("the own change", (found["type"], found["rate"], found["tags"]), (change["type"], change["rate"], sorted(change["tags"])))
        except BaseException as error:
            self.failure = error


def main():
    program, folder = os.path.abspath(sys.argv[1]), tempfile.mkdtemp(prefix="varve-gateways-")
    postgres, grpc, ports, services = Postgres(), free_port(), [free_port(), free_port()], []
    store = ["--set", "projections.store=postgres", "--set", f"projections.postgres.connection={postgres.address}"]

    def node(name, port, *settings):
        command = [program, "serve", "--data", f"{folder}/{name}", *store, "--set", f"admin.listen=unix:{folder}/{name}.sock"]
        for setting in (f"bangumi.http.listen=127.0.0.1:{port}", "bangumi.requests.maximum=100000000", *settings):
            command += ["--set", setting]
        is_ready = lambda: subprocess.run(["curl", "-sf", "--unix-socket", f"{folder}/{name}.sock", "http://node/readyz"], capture_output=True).returncode == 0
        services.append(Service(command, is_ready, folder, name))
        return services[-1]

    try:
        add_users(f"{folder}/users.sql")
        dumps = [f"{ROOT}/docs/examples/catalogue.sql", f"{folder}/users.sql"]
        subprocess.run([program, "catalogue", "import", *dumps, "--data", f"{folder}/leader", *store], check=True, capture_output=True)
        leader = node("leader", ports[0], f"grpc.listen=127.0.0.1:{grpc}", "access.tokens={gateway: {token: a-token-for-this-test, right: node}}")
        follower = node("follower", ports[1], f"follow.node=127.0.0.1:{grpc}", "follow.token=a-token-for-this-test")
        leader.start()
        follower.start()
        port = free_port()
        addresses = " ".join(f"server 127.0.0.1:{port} max_fails=0;" for port in ports)
        with open(f"{folder}/nginx.conf", "w") as file:
            file.write(NGINX.replace("FOLDER", folder).replace("PORT", str(port)).replace("SERVERS", addresses))
        nginx = Service(
            ["nginx", "-c", f"{folder}/nginx.conf"], lambda: subprocess.run(["curl", "-s", f"http://127.0.0.1:{port}/"], capture_output=True).returncode == 0,
            folder, "nginx-output")
        services.append(nginx)
        nginx.start()
        is_over = threading.Event()
        writers = [Writer(user, port, is_over) for user in USERS]
        for writer in writers:
            writer.start()
        for service in (follower, leader):
            time.sleep(1)  # lint:allow-sleep: the node is killed at any moment
            service.kill()
            time.sleep(1)  # lint:allow-sleep: the other node is alone for a while
            service.start()
        time.sleep(1)  # lint:allow-sleep: both work again
        is_over.set()
        for writer in writers:
            writer.join()
            if writer.failure:
                raise writer.failure
        changes = 0
        for writer in writers:
            for port in ports:
                found = Client(port).status(200, "GET", f"/v0/users/u{writer.user}/collections?limit=100")["data"]
                expect("the collections", {item["subject_id"]: (item["type"], item["rate"]) for item in found},
                       {subject: (change["type"], change["rate"]) for subject, change in writer.collections.items()})
            changes += writer.client.count
        for subject in SUBJECTS:
            expected = sum(writer.collections.get(subject, {}).get("type") == 2 for writer in writers)
            wait("the counter", 10, lambda: Client(ports[1])("GET", f"/v0/subjects/{subject}")[2]["collection"]["collect"] == expected)
        for service in (follower, leader):
            service.process.terminate()
            expect("the exit code", service.process.wait(40), 0)
        subprocess.run([program, "replay", "--verify", "--projection", "catalogue", "--data", f"{folder}/leader", *store], check=True, capture_output=True)
        print(f"{changes} requests through two gateways: nothing was lost, {sum(writer.repeated for writer in writers)} were repeated")
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        for service in services:
            service.kill()
        postgres.stop()


if __name__ == "__main__":
    main()
