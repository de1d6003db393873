"""Moves Bangumi's API from a MySQL database to the log, and back: reads and changes work at each step.

Usage: catalogue_moving.py PROGRAM
"""

import os
import shutil
import subprocess
import sys
import tempfile

from catalogue import Client, create_tables
from workers import expect
from workload import Node, Server, free_port, wait


def main():
    program, folder = os.path.abspath(sys.argv[1]), tempfile.mkdtemp(prefix="varve-moving-")
    server, port = Server("mysql-8.0", f"{folder}/mysql", []), free_port()
    node, client = Node(program, f"{folder}/data", server), Client(port)
    node.settings |= {"canal.tables": "['bangumi.*']", "bangumi.http.listen": f"127.0.0.1:{port}"}

    def collections():
        with server.connect(database="bangumi", conv={}) as connection, connection.cursor() as cursor:
            cursor.execute("SELECT interest_subject_id, interest_rate FROM chii_subject_interests ORDER BY 1")
            return [(int(subject), int(rate)) for subject, rate in cursor.fetchall()]

    def start(is_ready=lambda: True):
        node.start()
        ready = ["curl", "-sf", "--unix-socket", f"{node.data}.sock", "http://node/readyz"]
        wait("the node", 60, lambda: subprocess.run(ready, capture_output=True).returncode == 0 and is_ready())

    def rates(token=None):
        found = client.status(200, "GET", "/v0/users/ni/collections", token=token)["data"]
        return sorted((item["subject_id"], item["rate"]) for item in found)

    try:
        server.start()
        with server.connect() as connection, connection.cursor() as cursor:
            create_tables(cursor)
        start(node.is_streaming)
        # The server has the truth, and the node follows it.
        client.status(202, "POST", "/v0/users/-/collections/7", {"type": 2, "rate": 8}, token="token")
        expect("the own change", rates("token"), [(7, 8)])
        expect("the rows of the server", collections(), [(7, 8)])
        wait("the change for others", 20, lambda: rates() == [(7, 8)])
        wait("the counter for others", 20, lambda: client("GET", "/v0/subjects/7")[2]["collection"]["collect"] == 1)
        node.stop()
        # The log has the truth.
        for name in [name for name in node.settings if name.startswith("canal.")]:
            del node.settings[name]
        start()
        expect("the collections after moving", rates(), [(7, 8)])
        client.status(202, "POST", "/v0/users/-/collections/8", {"type": 2, "rate": 9}, token="token")
        client.status(204, "PATCH", "/v0/users/-/collections/7", {"rate": 1}, token="token")
        expect("the collections on the log", rates(), [(7, 1), (8, 9)])
        expect("the rows of the server", collections(), [(7, 8)])
        # Back again.
        dump = subprocess.run([program, "catalogue", "export", "--data", node.data], check=True, capture_output=True).stdout
        subprocess.run(["mariadb", f"--socket={server.folder}/socket", "--user=root", "--default-character-set=utf8mb4", "bangumi"], input=dump, check=True)
        expect("the rows of the server after moving back", collections(), [(7, 1), (8, 9)])
        node.stop()
        print(f"{client.count} requests while moving to the log and back")
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        for process in (node.process, server.process):
            if process and process.poll() is None:
                process.kill()


if __name__ == "__main__":
    main()
