"""Two nodes serve Bangumi's API behind nginx: one has the log, and both share their tables in PostgreSQL."""

import time

from ..harness import ROOT, free_port, wait
from ..harness.balancer import Balancer
from ..harness.postgres import Postgres
from .servers import BangumiNode
from .writers import ADD_USERS, wait_for_changes, writing

SUBJECTS = [1, 2, 3, 4]
TOKEN = "a-token-for-this-test"


def test_no_change_is_lost_while_the_nodes_are_killed_in_turn(folder):
    with Postgres(folder / "postgres", settings={"max_connections": 200}) as postgres:
        store = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        address, tokens = f"127.0.0.1:{free_port()}", {"gateway": {"token": TOKEN, "right": "node"}}
        leader = BangumiNode(folder / "leader", store | {"grpc.listen": address, "access.tokens": tokens})
        follower = BangumiNode(folder / "follower", store | {"follow.node": address, "follow.token": TOKEN})
        (folder / "users.sql").write_text("".join(f"{statement};\n" for statement in ADD_USERS))
        leader.import_dumps(ROOT / "docs/examples/catalogue.sql", folder / "users.sql")
        leader.start()
        follower.start()
        balancer = Balancer(folder, {"bangumi": [f"127.0.0.1:{node.port}" for node in (leader, follower)]}).ports["bangumi"]
        with writing(balancer, SUBJECTS, retries=True) as writers:
            wait_for_changes(writers)
            follower.kill()
            wait_for_changes(writers)
            follower.start()
            wait_for_changes(writers)
            leader.kill()
            time.sleep(1)  # lint:allow-sleep: the follower is alone for a while, and cannot change anything
            leader.start()
            wait_for_changes(writers)

        for writer in writers:
            expected = {subject: (change["type"], change["rate"]) for subject, change in writer.collections.items()}
            for node in (leader, follower):
                found = node.client.status(200, "GET", f"/v0/users/u{writer.user}/collections?limit=100")["data"]
                assert {item["subject_id"]: (item["type"], item["rate"]) for item in found} == expected

        def counters():
            return [
                follower.client.status(200, "GET", f"/v0/subjects/{subject}")["collection"]["collect"] for subject in SUBJECTS
            ]

        done = [sum(writer.collections.get(subject, {}).get("type") == 2 for writer in writers) for subject in SUBJECTS]
        wait("the counters", lambda: counters() == done)
        follower.stop()
        leader.stop()
        leader.verify_replay()
