"""Users who change their collections while servers are killed."""

import contextlib
import http.client
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from ..harness import PATIENCE, wait
from .servers import Client

RETRY_SECONDS = 0.1
USERS = range(100, 108)
# The statements that add them to a database.
ADD_USERS = [
    statement
    for user in USERS
    for statement in (
        f"INSERT INTO chii_members (uid, username, regdate) VALUES ({user}, 'u{user}', 1)",
        "INSERT INTO chii_oauth_access_tokens (id, user_id, access_token, expires) "
        f"VALUES ({user}, '{user}', 't{user}', '2100-01-01 00:00:00')",
    )
]


class Writer:
    """A user who reads each change back. After a server error it repeats all requests or one method, as `retries` says."""

    def __init__(self, user, port, subjects, retries, pause=0):
        self.user, self.client, self.subjects, self.retries = user, Client(port), subjects, retries
        self.collections, self.changes, self.future, self.pause = {}, 0, None, pause

    def request(self, expected, method, path, body=None):
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                status, _, found = self.client(method, path, body, token=f"t{self.user}")
            except (OSError, http.client.HTTPException) as error:
                status, found = 503, error
            if status < 500 or self.retries not in (True, method) or time.monotonic() > deadline:
                assert status == expected, f"{method} {path} {body}: {found}"
                return found
            time.sleep(RETRY_SECONDS)

    def run(self, is_over):
        rng = random.Random(self.user)
        while not is_over.wait(self.pause):
            subject, tags = rng.choice(self.subjects), rng.sample(["aa", "bb", "cc", "dd"], 2)
            change = {"type": rng.randint(2, 5), "rate": rng.randint(1, 10), "tags": tags}
            self.request(202, "POST", f"/v0/users/-/collections/{subject}", change)
            self.collections[subject] = change
            found = self.request(200, "GET", f"/v0/users/u{self.user}/collections/{subject}")
            assert (found["type"], found["rate"], found["tags"]) == (change["type"], change["rate"], sorted(tags))
            self.changes += 1


@contextlib.contextmanager
def writing(port, subjects, retries=False):
    """A context in which a writer for each user is at work."""
    writers, is_over = [Writer(user, port, subjects, retries) for user in USERS], threading.Event()
    with ThreadPoolExecutor(len(writers)) as pool:
        try:
            for writer in writers:
                writer.future = pool.submit(writer.run, is_over)
            yield writers
        finally:
            is_over.set()
    for writer in writers:
        writer.future.result()


def wait_for_changes(writers, count=5):
    """Waits until each writer has made that many further changes, and raises the error of one that fails."""
    goals = [writer.changes + count for writer in writers]

    def is_reached():
        for writer in writers:
            if writer.future.done():
                writer.future.result()
        return all(writer.changes >= goal for writer, goal in zip(writers, goals))

    wait("further changes", is_reached)
