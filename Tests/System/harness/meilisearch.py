"""A Meilisearch server."""

import json
import urllib.error
from pathlib import Path

from .ports import free_port
from .process import ROOT, Process
from .web import get


class Meilisearch:
    """A server in a folder of its own."""

    def __init__(self, folder):
        self.folder, self.port, self.process = Path(folder), free_port(), None
        self.url = f"http://127.0.0.1:{self.port}"
        self.folder.mkdir(parents=True)

    def start(self):
        command = [ROOT / ".peers/meilisearch/bin/meilisearch", "--http-addr", f"127.0.0.1:{self.port}", "--no-analytics"]
        self.process = Process(command, self.folder / "meilisearch.log", cwd=self.folder)
        self.process.wait_until("Meilisearch to start", lambda: get(self.port, "/health"), ignoring=OSError)
        return self

    def kill(self):
        self.process.kill()

    def document(self, index, key):
        """The document, or None if it or its index does not exist."""
        try:
            return json.loads(get(self.port, f"/indexes/{index}/documents/{key}"))
        except urllib.error.HTTPError as error:
            if error.code != 404:
                raise
            return None
